/**
 * Decodes pages of keys that replicas return, and merges them by key. The bytes are not trusted.
 * All functions are pure. Lists (quorum-list.ts) and transfers to new replicas (transfers.ts) use
 * them.
 */
import { ByteReader, compareBytes, copyOf, equalBytes } from '../../base/bytes.ts'
import { partitionOfKey } from '../../cluster/slots.ts'
import { Limits } from '../../config.ts'
import type { HeldPage } from './local-shards.ts'

/** A key and its version set on one replica. */
export type PageEntry = { readonly key: Uint8Array; readonly set: Uint8Array }

/** The next keys of a partition on one replica. */
export type ReplicaPage = Pick<HeldPage, 'end' | 'isDurable'> & { readonly entries: readonly PageEntry[] }

/** A key and its version sets on all replicas that have it. */
export type MergedKey = { readonly key: Uint8Array; readonly sets: readonly Uint8Array[] }

const noSet = new Uint8Array(0)

/**
 * Merges pages by key, in order, up to the smallest `end`. `reach` is that end, or undefined if no
 * page has one.
 */
export function mergePages(pages: readonly ReplicaPage[]): {
  readonly keys: readonly MergedKey[]
  readonly reach: Uint8Array | undefined
} {
  let reach: Uint8Array | undefined
  for (const { end } of pages) if (end !== undefined && (reach === undefined || compare(end, reach) < 0)) reach = end
  if (pages.length === 1) return { keys: pages[0]!.entries.map(({ key, set }) => ({ key, sets: [set] })), reach }
  const places = pages.map(() => 0)
  const keys: MergedKey[] = []
  for (;;) {
    let least: Uint8Array | undefined
    for (const [index, { entries }] of pages.entries()) {
      const key = entries[places[index]!]?.key
      if (key !== undefined && (least === undefined || compare(key, least) < 0)) least = key
    }
    if (least === undefined || (reach !== undefined && compare(least, reach) > 0)) return { keys, reach }
    const sets: Uint8Array[] = []
    for (const [index, { entries }] of pages.entries()) {
      const entry = entries[places[index]!]
      if (entry === undefined || compare(entry.key, least) !== 0) continue
      sets.push(entry.set)
      places[index]!++
    }
    keys.push({ key: least, sets })
  }
}

/** The keys that a replica was asked for. */
export type PageRange = {
  /** In ascending order. */
  readonly partitions: readonly number[]
  readonly prefix: Uint8Array
  /** Only keys of the first partition after this one. */
  readonly after: Uint8Array | undefined
}

/**
 * Splits an answer into one page for each partition that it covers. Returns undefined if it does
 * not match the request, because the bytes of peers are not trusted.
 */
export function readPages(
  { partitions, prefix, after }: PageRange,
  { entries: bytes, covered, end, isDurable }: HeldPage,
): readonly ReplicaPage[] | undefined {
  if (covered < 1 || covered > partitions.length) return undefined
  const told: PageEntry[][] = Array.from({ length: covered }, () => [])
  // The sets are views of this one copy.
  const reader = new ByteReader(copyOf(bytes))
  let index = 0
  let before = after
  while (reader.remaining > 0) {
    const keyBytes = reader.u16()
    const setBytes = reader.u32()
    // A key that is a view keeps the whole answer in memory. That is harmless only if the answer has
    // nothing but wanted keys, like that of a sole replica without sets.
    const key = setBytes === 0 ? reader.view(keyBytes) : reader.raw(keyBytes)
    const set = setBytes === 0 ? noSet : reader.view(setBytes)
    if (reader.failed || keyBytes === 0 || keyBytes > Limits.keyBytesMax) return undefined
    const partition = partitionOfKey(key)
    while (partitions[index] !== partition) {
      if (++index === covered) return undefined
      before = undefined
    }
    if (before !== undefined && compare(key, before) <= 0) return undefined
    if (keyBytes < prefix.length || !equalBytes(key, 0, prefix, 0, prefix.length)) return undefined
    told[index]!.push({ key, set })
    before = key
  }
  if (end !== undefined) {
    // An end before the last key, or one without progress, would make the list loop forever.
    const last = told.at(-1)!.at(-1)?.key
    if (last !== undefined && compare(end, last) < 0) return undefined
    if (covered === 1 && after !== undefined && compare(end, after) <= 0) return undefined
  }
  // A copy, so that the end does not keep the whole message in memory.
  const lastEnd = end === undefined ? undefined : copyOf(end)
  return told.map((entries, place) => ({ entries, end: place === covered - 1 ? lastEnd : undefined, isDurable }))
}

function compare(a: Uint8Array, b: Uint8Array): number {
  return compareBytes(a, 0, a.length, b, 0, b.length)
}
