/**
 * Keeps the filters of prefixes (prefix-filter.ts) that the lists of a shard use, and chooses one for
 * each list.
 *
 * Say lists ask for `user:420`, `user:777` and so on. The delimited filter tests only `user:`, which
 * every partition has, so the first list searches many partitions in vain. It then adds a filter of
 * the length 8. Each new key must update all filters, so there are few, and idle ones are dropped.
 */
import type { Arena } from '../storage/memory/arena.ts'
import type { HashIndex } from '../storage/memory/hash-index.ts'
import { delimited, delimitedBytesOf, PrefixFilter } from './prefix-filter.ts'

/** Maximum number of filters besides the delimited one. */
const lengthsMax = 3
/** Share of the budget that the delimited filter may take, and that all others may take together. */
const budgetShare = { delimited: 1 / 2, lengths: 1 / 4 } as const

export class PrefixFilters {
  readonly #arena: Arena
  readonly #index: HashIndex
  readonly #budgetBytes: number
  readonly #onCreated: (nowMs: number) => void
  #filters: readonly PrefixFilter[] = []

  /** After `onCreated`, the filters may take more memory, and `add` must get every new key. */
  constructor(arena: Arena, index: HashIndex, budgetBytes: number, onCreated: (nowMs: number) => void) {
    this.#arena = arena
    this.#index = index
    this.#budgetBytes = budgetBytes
    this.#onCreated = onCreated
  }

  get isEmpty(): boolean {
    return this.#filters.length === 0
  }

  get bytes(): number {
    return this.#filters.reduce((sum, { bytes }) => sum + bytes, 0)
  }

  /** Returns the filter that tests the longest start of a prefix, and selects that prefix in it. */
  select(bucketId: number, prefix: Uint8Array, nowMs: number): PrefixFilter | undefined {
    let tested = delimitedBytesOf(prefix)
    let best = delimited
    for (const { prefixBytes } of this.#filters)
      if (prefixBytes > tested && prefixBytes <= prefix.length) best = tested = prefixBytes
    if (tested === 0) return undefined
    const known = this.#find(best)
    const filter = known === undefined || known.isFull ? this.#create(best, nowMs) : known
    filter.usedMs = nowMs
    filter.select(bucketId, prefix)
    return filter
  }

  /** Adds a filter for the length of a prefix, unless one tests all of it already, or there are too many. */
  addLengthOf(prefix: Uint8Array, nowMs: number): void {
    if (delimitedBytesOf(prefix) === prefix.length || this.#find(prefix.length) !== undefined) return
    const lengths = this.#filters.length - (this.#find(delimited) === undefined ? 0 : 1)
    if (lengths < lengthsMax) this.#create(prefix.length, nowMs)
  }

  /** Adds a key that had no record in memory before. */
  add(partition: number, address: number): void {
    for (const filter of this.#filters) filter.add(partition, address)
  }

  dropUnusedSince(sinceMs: number): void {
    this.#filters = this.#filters.filter(({ usedMs }) => usedMs >= sinceMs)
  }

  #find(bytes: number): PrefixFilter | undefined {
    return this.#filters.find(({ prefixBytes }) => prefixBytes === bytes)
  }

  /** Replaces any filter of the same length. */
  #create(bytes: number, nowMs: number): PrefixFilter {
    const share = bytes === delimited ? budgetShare.delimited : budgetShare.lengths / lengthsMax
    const filter = new PrefixFilter(this.#arena, this.#index, share * this.#budgetBytes, bytes)
    filter.usedMs = nowMs
    this.#filters = [...this.#filters.filter(({ prefixBytes }) => prefixBytes !== bytes), filter]
    this.#onCreated(nowMs)
    return filter
  }
}
