/**
 * Caches the **key orders** that lists use: sorted indexes of a partition's keys in memory
 * (engine/storage/memory/sorted-keys.ts), whose hash table is not sorted. Orders are kept up to
 * date while lists use them, and their memory is bounded.
 *
 * A list of a large partition needs an order. The first list starts its construction, one slice per
 * iteration. The least recently used orders are dropped to make space. If a single order exceeds
 * the bound, it is truncated, and a list needs a new order for the remaining keys.
 *
 * A small partition gets an order at once when a list seeks a prefix in it, but only from free
 * memory. Lists visit partitions in a cycle, so evicting for small partitions would always drop the
 * orders that are needed next.
 *
 * The filters of prefixes (prefix-filters.ts) are kept up to date in the same way. The orders get the
 * memory that they leave.
 */
import { Limits } from '../../config.ts'
import type { Arena } from '../storage/memory/arena.ts'
import type { HashIndex } from '../storage/memory/hash-index.ts'
import { orderBytesOf, SortedKeys } from '../storage/memory/sorted-keys.ts'
import { type BucketRange, startOf } from './key-range.ts'
import { PrefixFilters } from './prefix-filters.ts'

/** A key order or prefix filter that no list has used for this long is dropped. */
export const listOrderIdleMs = 60_000

/**
 * A partition with more keys in memory is large. A pass, which visits every key instead of using an
 * order, fits into one iteration of the shard up to this size.
 */
export const passEntriesMax = 8192
/** A pass over this many keys is as fast as a search in an order. */
const tinyEntriesMax = 16
/** Hash table entries processed per slice, in about half a millisecond. */
const sliceEntries = 512

/** An order, and the direction of the list that it was made for. */
type Directed = { readonly order: SortedKeys; readonly isReverse: boolean }
type Build = Directed & { readonly waiting: (() => void)[] }

function covers(order: SortedKeys, range: BucketRange): boolean {
  const { bucketId, low } = range
  return range.isReverse ? order.coversBelow(bucketId, low, range.high) : order.covers(bucketId, low)
}

export class SortedKeysCache {
  readonly filters: PrefixFilters
  readonly #arena: Arena
  readonly #index: HashIndex
  readonly #budgetBytes: number
  /** Finished orders by partition, and when a list has last used each. */
  readonly #made = new Map<number, Directed>()
  readonly #usedMs = new Float64Array(Limits.partitions)
  /** Orders that lists wait for. The first one is under construction. */
  readonly #wanted: Build[] = []
  /** Memory of the orders. */
  #bytes = 0
  /** Whether keys were added since `#bytes` was counted. */
  #hasNewKeys = false

  constructor(arena: Arena, index: HashIndex, budgetBytes: number) {
    this.#arena = arena
    this.#index = index
    this.#budgetBytes = budgetBytes
    this.filters = new PrefixFilters(arena, index, budgetBytes, (nowMs) => this.forget(nowMs))
  }

  /** Memory of all orders and filters, in bytes. New keys count from the next `forget` on. */
  get bytes(): number {
    return this.#bytes + this.filters.bytes
  }

  /** Maximum memory of the orders. */
  get #bytesMax(): number {
    return this.#budgetBytes - this.filters.bytes
  }

  /** Whether a list waits for an order. */
  get isBuilding(): boolean {
    return this.#wanted.length > 0
  }

  /** Whether lists of a partition need an order, because a pass would take too long. */
  isNeeded(partition: number): boolean {
    return this.#index.entriesOf(partition) > passEntriesMax
  }

  /** Returns the order that covers the first keys of a range, or undefined if `make` must create it. */
  find(partition: number, range: BucketRange, nowMs: number): SortedKeys | undefined {
    const made = this.#made.get(partition)
    if (made === undefined || !covers(made.order, range)) return undefined
    this.#usedMs[partition] = nowMs
    return made.order
  }

  /**
   * Returns a new order of a small partition, or undefined if the partition is too small to gain
   * from one, or free memory is short.
   */
  makeNow(partition: number, nowMs: number): SortedKeys | undefined {
    const entries = this.#index.entriesOf(partition)
    if (entries <= tinyEntriesMax || this.#bytes + orderBytesOf(entries) > this.#bytesMax) return undefined
    const order = new SortedKeys(this.#arena, this.#index, partition, undefined)
    order.fillAtOnce()
    this.#made.set(partition, { order, isReverse: false })
    this.#usedMs[partition] = nowMs
    this.#bytes += order.bytes
    this.#watch()
    return order
  }

  /** Creates an order that `find` did not return. Calls `done` when it is finished. */
  make(partition: number, range: BucketRange, done: () => void): void {
    const same = this.#wanted.find(({ order }) => order.partition === partition && covers(order, range))
    if (same !== undefined) {
      same.waiting.push(done)
      return
    }
    // If the partition has an order that does not cover the range, that order was truncated. The
    // new order then begins where the range starts.
    const isSmall = orderBytesOf(this.#index.entriesOf(partition)) <= this.#bytesMax
    const isComplete = isSmall && !this.#made.has(partition)
    const { bucketId, isReverse } = range
    const start = isComplete ? undefined : { bucketId, key: startOf(range) }
    const [from, until] = isReverse ? [undefined, start] : [start, undefined]
    const order = new SortedKeys(this.#arena, this.#index, partition, from, until)
    this.#wanted.push({ order, isReverse, waiting: [done] })
    this.#watch()
  }

  /** Builds one more slice of the current order. */
  advance(nowMs: number): void {
    const making = this.#wanted[0]
    if (making === undefined) return
    const { order, isReverse, waiting } = making
    // An existing order of this partition ends too early or starts too late.
    this.#made.delete(order.partition)
    order.fill(sliceEntries)
    this.#keepWithin(making)
    if (!order.isBuilt) return
    this.#wanted.shift()
    this.#made.set(order.partition, { order, isReverse })
    this.#usedMs[order.partition] = nowMs
    for (const done of waiting) done()
  }

  /**
   * Drops the orders and the filters that no list has used for a while, because each new key must
   * update them. Also drops orders that no longer fit.
   */
  forget(nowMs: number): void {
    if (this.#made.size === 0 && this.filters.isEmpty) return
    this.filters.dropUnusedSince(nowMs - listOrderIdleMs)
    const before = this.#made.size
    let last: number | undefined
    for (const partition of this.#made.keys()) {
      if (nowMs - this.#usedMs[partition]! > listOrderIdleMs) this.#made.delete(partition)
      else if (last === undefined || this.#usedMs[partition]! >= this.#usedMs[last]!) last = partition
    }
    // Counting reads every order, which is too slow to repeat in each tick without a change.
    const hasChanged = this.#hasNewKeys || this.#made.size < before || this.#bytes > this.#bytesMax
    if (last === undefined) this.#countBytes()
    else if (hasChanged) this.#keepWithin(this.#made.get(last)!)
    this.#watch()
  }

  #countBytes(): void {
    this.#hasNewKeys = false
    this.#bytes = this.#wanted[0]?.order.bytes ?? 0
    for (const { order } of this.#made.values()) this.#bytes += order.bytes
  }

  /** Frees memory for an order. Truncates the order if nothing else can be dropped. */
  #keepWithin({ order, isReverse }: Directed): void {
    this.#countBytes()
    if (this.#bytes <= this.#bytesMax) return
    const oldestFirst = [...this.#made].sort(([a], [b]) => this.#usedMs[a]! - this.#usedMs[b]!)
    for (const [partition, other] of oldestFirst) {
      if (this.#bytes <= this.#bytesMax) return
      if (other.order === order) continue
      this.#made.delete(partition)
      this.#bytes -= other.order.bytes
    }
    // A reverse list cannot use the first leaf of an order whose start is truncated, so it needs at
    // least two leaves.
    if (isReverse) while (order.bytes > this.#bytesMax && order.leaves > 2) order.shortenStart()
    else while (order.bytes > this.#bytesMax && order.leaves > 1) order.shorten()
    this.#countBytes()
  }

  /**
   * Makes the hash table report new keys, but only while an order or a filter needs them, because
   * the call slows down writes.
   */
  #watch(): void {
    const isIdle = this.#made.size === 0 && this.#wanted.length === 0 && this.filters.isEmpty
    this.#index.added = isIdle ? undefined : this.#added
  }

  readonly #added = (partition: number, hash: number, address: number): void => {
    this.#hasNewKeys = true
    this.filters.add(partition, address)
    this.#made.get(partition)?.order.add(address, hash)
    const making = this.#wanted[0]?.order
    if (making?.partition === partition) making.add(address, hash)
  }
}
