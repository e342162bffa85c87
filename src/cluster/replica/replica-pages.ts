/**
 * Decodes pages of keys that replicas return, and merges them by key. The bytes are not trusted.
 * All functions are pure. Lists use them (../coordinator/quorum-list.ts).
 */
import { compareBytes, copyOf, noBytes } from '../../base/bytes.ts'
import { compareKeys, isInRange, type KeySelection, rangeOf } from '../../engine/shard/key-range.ts'
import type { PartitionTally } from '../../engine/shard/tally-codec.ts'
import { EntryReader } from '../../engine/storage/page-entries.ts'
import { partitionOfSlot, slotOfKey } from '../../model/slots.ts'
import type { StoredPage } from './local-lists.ts'

/**
 * The next keys of a partition on one replica. They are checked, but stay encoded until they are
 * used. An object for each waiting key would survive garbage collections, and make them slow.
 */
export type ReplicaPage = Pick<StoredPage, 'entries' | 'end' | 'isDurable'> & {
  /** The list needs values, but another replica sends them. */
  readonly isValueless?: boolean | undefined
  /** The replica has left out dead keys, so it may have a record of a key that the page lacks. */
  readonly hasSkipped?: boolean | undefined
  /** Stands for the entries, if the replica was asked for tallies and has keys. */
  readonly tally?: PartitionTally | undefined
}

/** A portable record within a page. It is empty if a sole replica has left it out. */
export type ListedSet = { readonly u8: Uint8Array; readonly start: number; readonly end: number }

export const listedSetOf = (u8: Uint8Array): ListedSet => ({ u8, start: 0, end: u8.length })

/** A key and its version sets on all replicas that have it. `valueless` has the sets that were sent without values. */
export type MergedKey = {
  readonly key: Uint8Array
  sets: readonly ListedSet[]
  valueless: readonly ListedSet[]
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

/** Merges pages by key, in order, up to their `reach`. A caller that `keepsPages` gets the keys as views of them. */
export function mergePages(
  pages: readonly ReplicaPage[],
  isReverse = false,
  keepsPages = false,
): {
  readonly keys: readonly MergedKey[]
  readonly reach: Uint8Array | undefined
} {
  const reach = reachOf(pages, isReverse ? descending : compareKeys)
  const sign = isReverse ? -1 : 1
  const inputs = pages.map((page) => new MergeInput(page, keepsPages))
  const keys: MergedKey[] = []
  for (;;) {
    let least: MergeInput | undefined
    for (const input of inputs)
      if (input.hasEntry && (least === undefined || sign * input.compareTo(least.key) < 0)) least = input
    if (least === undefined || (reach !== undefined && sign * least.compareTo(reach) > 0)) return { keys, reach }
    const merged: MergedKey = { key: least.key, sets: noSets, valueless: noSets, mayBeDeleted: false }
    for (const input of inputs) {
      if (input === least || (input.hasEntry && input.compareTo(merged.key) === 0)) input.moveEntryTo(merged)
      else merged.mayBeDeleted ||= input.page.hasSkipped === true
    }
    keys.push(merged)
  }
}

/** A page in a merge, and its next entry. */
class MergeInput {
  readonly page: ReplicaPage
  hasEntry: boolean
  readonly #reader: EntryReader
  readonly #isKept: boolean
  #key: Uint8Array | undefined = undefined

  constructor(page: ReplicaPage, isKept: boolean) {
    this.#isKept = isKept
    this.page = page
    this.#reader = new EntryReader(page.entries)
    this.hasEntry = this.#reader.next()
  }

  get key(): Uint8Array {
    this.#key ??= this.#isKept ? this.#reader.key : keyOf(this.page, this.#reader)
    return this.#key
  }

  compareTo(key: Uint8Array): number {
    return compareBytes(this.page.entries, this.#reader.keyStart, this.#reader.keyEnd, key, 0, key.length)
  }

  moveEntryTo(merged: MergedKey): void {
    const set = { u8: this.page.entries, start: this.#reader.keyEnd, end: this.#reader.end }
    if (this.page.isValueless === true) merged.valueless = withSet(merged.valueless, set)
    else merged.sets = withSet(merged.sets, set)
    this.#key = undefined
    this.hasEntry = this.#reader.next()
  }
}

const noSets: readonly ListedSet[] = []

/** Most keys have one set of each kind. `push` would reserve space for many more. */
const withSet = (sets: readonly ListedSet[], set: ListedSet): readonly ListedSet[] =>
  sets.length === 0 ? [set] : [...sets, set]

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
  response: StoredPage,
): readonly ReplicaPage[] | undefined {
  const { entries: bytes, covered, end } = response
  if (covered < 1 || covered > partitions.length) return undefined
  const reader = new EntryReader(bytes)
  const range = rangeOf({ prefix, after: undefined, bounds })
  const sign = range.isReverse ? -1 : 1
  const pageStarts = [0]
  let hasKeysAlone = false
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
    hasKeysAlone ||= reader.end === keyEnd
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
  return splitAt(pageStarts, response, isValueless, covered > 1 && hasKeysAlone)
}

/**
 * Returns the page of each covered partition. A key without a set is a view of its page, so such
 * pages are copies, or that key would keep all other partitions in memory.
 */
function splitAt(
  pageStarts: readonly number[],
  { entries: bytes, covered, end, skipped = 0, isDurable }: StoredPage,
  isValueless: boolean | undefined,
  copies: boolean,
): ReplicaPage[] {
  const empty = { entries: noBytes, end: undefined, isDurable, isValueless, hasSkipped: skipped > 0 }
  const pages = new Array<ReplicaPage>(covered).fill(empty)
  for (let index = 0; index < covered; index++) {
    const start = index < pageStarts.length ? pageStarts[index]! : bytes.length
    const stop = index + 1 < pageStarts.length ? pageStarts[index + 1]! : bytes.length
    const pageEnd = index === covered - 1 ? end : undefined
    if (start === stop && pageEnd === undefined) continue
    const entries = copies ? copyOf(bytes, start, stop) : bytes.subarray(start, stop)
    pages[index] = { entries, end: pageEnd, isDurable, isValueless, hasSkipped: empty.hasSkipped }
  }
  return pages
}

/**
 * Returns a copy of the current key, so that it does not keep the sets in memory. A page without
 * sets is mostly keys, so there a view is enough.
 */
function keyOf({ entries }: ReplicaPage, reader: EntryReader): Uint8Array {
  return reader.end === reader.keyEnd ? reader.key : copyOf(entries, reader.keyStart, reader.keyEnd)
}
