/**
 * Decodes pages of keys that replicas return, and merges them by key. The bytes are not trusted.
 * All functions are pure. Lists use them (../coordinator/quorum-list.ts).
 */
import { compareBytes, copyOf, noBytes } from '../../base/bytes.ts'
import { compareKeys, isInRange, type KeySelection, rangeOf } from '../../engine/shard/key-range.ts'
import { EntryReader } from '../../engine/storage/page-entries.ts'
import { partitionOfSlot, slotOfKey } from '../../model/slots.ts'
import type { StoredPage } from './local-lists.ts'

/** A key and its version set on one replica. */
export type PageEntry = { readonly key: Uint8Array; readonly set: Uint8Array }

/**
 * The next keys of a partition on one replica. They are checked, but stay encoded until they are
 * used. An object for each waiting key would survive garbage collections, and make them slow.
 */
export type ReplicaPage = Pick<StoredPage, 'entries' | 'end' | 'isDurable'> & {
  /** The list needs values, but another replica sends them. */
  readonly isValueless?: boolean | undefined
  /** The replica has left out dead keys, so it may have a record of a key that the page lacks. */
  readonly hasSkipped?: boolean | undefined
}

/** A key and its version sets on all replicas that have it. `valueless` has the sets that were sent without values. */
export type MergedKey = {
  readonly key: Uint8Array
  readonly sets: Uint8Array[]
  readonly valueless: Uint8Array[]
  /** A replica that has skipped dead keys did not send this one, so it may have deleted it. */
  mayBeDeleted: boolean
}

type KeyOrder = (a: Uint8Array, b: Uint8Array) => number

const descending: KeyOrder = (a, b) => compareKeys(b, a)

/**
 * Returns the key up to which all pages are complete, or undefined if each covers the rest of the
 * partition. Say the page of A ends at "k" and that of B at "p". The reach is then "k", because A
 * may have newer versions of the keys after it.
 */
export function reachOf(pages: readonly Pick<ReplicaPage, 'end'>[], compare: KeyOrder): Uint8Array | undefined {
  let reach: Uint8Array | undefined
  for (const { end } of pages) if (end !== undefined && (reach === undefined || compare(end, reach) < 0)) reach = end
  return reach
}

/** Merges pages by key, in order, up to their `reach`. */
export function mergePages(
  pages: readonly ReplicaPage[],
  isReverse = false,
): {
  readonly keys: readonly MergedKey[]
  readonly reach: Uint8Array | undefined
} {
  const compare = isReverse ? descending : compareKeys
  const reach = reachOf(pages, compare)
  const decoded = pages.map(entriesOf)
  const positions = pages.map(() => 0)
  const keys: MergedKey[] = []
  for (;;) {
    const least = nextKeyOf(decoded, positions, compare)
    if (least === undefined || (reach !== undefined && compare(least, reach) > 0)) return { keys, reach }
    const merged: MergedKey = { key: least, sets: [], valueless: [], mayBeDeleted: false }
    for (const [index, entries] of decoded.entries()) {
      const entry = entries[positions[index]!]
      if (entry === undefined || compare(entry.key, least) !== 0) {
        merged.mayBeDeleted ||= pages[index]!.hasSkipped === true
        continue
      }
      merged[pages[index]!.isValueless ? 'valueless' : 'sets'].push(entry.set)
      positions[index]!++
    }
    keys.push(merged)
  }
}

/** Returns the first of the keys at which the pages stand, or undefined if all are used up. */
function nextKeyOf(
  decoded: readonly (readonly PageEntry[])[],
  positions: readonly number[],
  compare: KeyOrder,
): Uint8Array | undefined {
  let least: Uint8Array | undefined
  for (let index = 0; index < decoded.length; index++) {
    const key = decoded[index]![positions[index]!]?.key
    if (key !== undefined && (least === undefined || compare(key, least) < 0)) least = key
  }
  return least
}

/** The range of keys that was requested from a replica. */
export type PageRange = KeySelection & {
  /** The partitions in ascending order. `after` applies to the first one. */
  readonly partitions: readonly number[]
  readonly isValueless?: boolean | undefined
}

/**
 * Splits a response into one page for each partition that it covers. Returns undefined if it does
 * not match the request, because the bytes of peers are not trusted.
 */
export function readPages(
  { partitions, prefix, after, bounds, isValueless }: PageRange,
  { entries: bytes, covered, end, skipped = 0, isDurable }: StoredPage,
): readonly ReplicaPage[] | undefined {
  if (covered < 1 || covered > partitions.length) return undefined
  const reader = new EntryReader(bytes)
  const range = rangeOf({ prefix, after: undefined, bounds })
  const sign = range.isReverse ? -1 : 1
  const pageStarts = [0]
  // The previous key of the partition is `previous[previousStart..previousEnd)`.
  let previous = after ?? noBytes
  let previousStart = 0
  let previousEnd = previous.length
  const compareToPrevious = (key: Uint8Array, start: number, end: number): number =>
    previousStart === previousEnd ? 1 : sign * compareBytes(key, start, end, previous, previousStart, previousEnd)
  while (reader.next()) {
    const { keyStart, keyEnd } = reader
    const partition = partitionOfSlot(slotOfKey(bytes, keyStart, keyEnd))
    // Skip the partitions without keys. A key whose partition is out of order, or not covered, runs
    // past `covered`.
    while (partitions[pageStarts.length - 1] !== partition) {
      if (pageStarts.push(reader.start) > covered) return undefined
      // A new partition has no previous key.
      previousEnd = previousStart
    }
    if (compareToPrevious(bytes, keyStart, keyEnd) <= 0) return undefined
    if (!isInRange(range, bytes, keyStart, keyEnd)) return undefined
    previous = bytes
    previousStart = keyStart
    previousEnd = keyEnd
  }
  if (reader.failed) return undefined
  if (end !== undefined) {
    // An end before the last key, or one without progress, would make the list loop forever.
    const isBeforeLastKey = compareToPrevious(end, 0, end.length) < 0
    if (pageStarts.length === covered && isBeforeLastKey) return undefined
    if (covered === 1 && after !== undefined && sign * compareKeys(end, after) <= 0) return undefined
  }
  const empty = { entries: noBytes, end: undefined, isDurable, isValueless, hasSkipped: skipped > 0 }
  return partitions.slice(0, covered).map((_, index) => {
    const start = pageStarts[index] ?? bytes.length
    const stop = pageStarts[index + 1] ?? bytes.length
    const pageEnd = index === covered - 1 ? end : undefined
    if (start === stop && pageEnd === undefined) return empty
    // A copy, so that the keys of one partition do not keep those of all others in memory.
    return { ...empty, entries: covered === 1 ? bytes : copyOf(bytes, start, stop), end: pageEnd }
  })
}

/** Decodes the entries of a page from `readPages`. The sets are views of the page. */
export function entriesOf({ entries }: ReplicaPage): readonly PageEntry[] {
  const reader = new EntryReader(entries)
  const decoded: PageEntry[] = []
  while (reader.next()) {
    // Copy the key, so that it does not keep the sets in memory. A page without sets is mostly
    // keys, so there a view is enough.
    if (reader.end === reader.keyEnd) decoded.push({ key: reader.key, set: noBytes })
    else decoded.push({ key: copyOf(entries, reader.keyStart, reader.keyEnd), set: reader.set })
  }
  return decoded
}
