/**
 * Remembers ranges in which a list found only dead (deleted or expired) keys. Say a worker polls an
 * outbox whose first 50,000 keys are deleted. Its first list checks them all, and later lists jump
 * to the end of their range.
 *
 * A key can become live in two ways. A write shortens the range, so that it ends before the key. A
 * new table, as from a transfer, makes all ranges of its partitions invalid.
 *
 * The ranges take at most 1 MiB per shard. The least recently used ones are dropped first.
 */
import { Limits } from '../../config.ts'
import type { ShardStore } from '../storage/store.ts'
import { type KeyPage, type KeySearch, keyOf } from './key-page.ts'
import { compareKeys, greaterKey, isInRange, lesserKey, positionBefore, successorOf } from './key-range.ts'
import { listOrderIdleMs } from './sorted-keys-cache.ts'

/** A search like this one lists no key in [low, high), at `nowMs` or later. */
type DeadRange = Pick<KeySearch, 'bucketId' | 'isMerged' | 'nowMs'> & {
  readonly low: Uint8Array
  high: Uint8Array
  readonly isReverse: false
  /** The partition's stack of tables during the search. Every change makes a new array. */
  readonly tables: readonly unknown[]
  usedMs: number
}

/** Checking fewer dead keys again costs about as much as a jump. */
const deadKeysMin = 256
const partitionsMax = 64
const rangesPerPartitionMax = 4

export class DeadRanges {
  readonly #store: ShardStore
  /** By partition, the least recently used first. */
  readonly #ranges = new Map<number, readonly DeadRange[]>()

  constructor(store: ShardStore) {
    this.#store = store
  }

  /** Returns an empty page that ends with the range in which a search starts, if there is one. */
  jump(partition: number, search: KeySearch, usedMs: number): KeyPage | undefined {
    const ranges = search.withDead ? undefined : this.#ranges.get(partition)
    const range = ranges?.find((each) => this.#holdsFor(partition, each, search) && startsIn(search, each))
    if (range === undefined) return undefined
    range.usedMs = usedMs
    this.#keep(partition, ranges!)
    // The coordinator must learn that keys were skipped. But the jump costs only as much as one.
    const page = { records: [], visits: 1, skipped: 1, stoppedAt: undefined }
    const { low, high, isReverse } = search
    if (compareKeys(range.low, low) <= 0 && high !== undefined && compareKeys(high, range.high) <= 0) return page
    const stoppedAt = isReverse ? range.low : positionBefore(range.high)
    // Next to a key of the maximum length, there may be no valid position that advances the list.
    const isValid =
      stoppedAt && stoppedAt.length <= Limits.keyBytesMax && isInRange(search, stoppedAt, 0, stoppedAt.length)
    return isValid ? { ...page, stoppedAt } : undefined
  }

  /** Remembers the range before the first record of a page, if its search has skipped many keys. */
  remember(partition: number, search: KeySearch, { records, skipped, stoppedAt }: KeyPage, usedMs: number): void {
    if (skipped < deadKeysMin) return
    const { bucketId, isMerged, nowMs } = search
    const first = records[0] && keyOf(records[0])
    let { low, high } = search
    if (search.isReverse) low = greaterKey(low, first ? successorOf(first) : stoppedAt)
    else {
      const end = first ?? (stoppedAt && successorOf(stoppedAt))
      if (end !== undefined) high = lesserKey(end, high)
    }
    if (high === undefined) return
    const others: DeadRange[] = []
    for (const other of this.#ranges.get(partition) ?? []) {
      const touches = compareKeys(other.low, high) <= 0 && compareKeys(low, other.high) <= 0
      if (touches && this.#holdsFor(partition, other, search)) {
        low = lesserKey(low, other.low)
        high = greaterKey(high, other.high)
      } else others.push(other)
    }
    const tables = this.#store.tables.stackOf(partition)
    this.#keep(partition, [{ bucketId, isMerged, nowMs, low, high, isReverse: false, tables, usedMs }, ...others])
  }

  /** Drops the ranges that no list has used for a while, because each write must check them. */
  forget(nowMs: number): void {
    for (const [partition, [latest]] of this.#ranges)
      if (nowMs - latest!.usedMs > listOrderIdleMs) this.#ranges.delete(partition)
    if (this.#ranges.size === 0) this.#store.onPublished = undefined
  }

  /** Ends the ranges before the key of a new record. Queues grow at their end, so little is lost. */
  shorten(partition: number, address: number): void {
    const ranges = this.#ranges.get(partition)
    if (ranges === undefined) return
    const { bucketId, u8, start, end } = this.#store.arena.keyAt(address)
    for (const range of ranges)
      if (range.bucketId === bucketId && isInRange(range, u8, start, end)) range.high = u8.slice(start, end)
  }

  #holdsFor(partition: number, range: DeadRange, { bucketId, isMerged, nowMs }: KeySearch): boolean {
    const isAlike = range.bucketId === bucketId && range.isMerged === isMerged
    return isAlike && range.nowMs <= nowMs && range.tables === this.#store.tables.stackOf(partition)
  }

  #keep(partition: number, ranges: readonly DeadRange[]): void {
    this.#ranges.delete(partition)
    this.#ranges.set(partition, ranges.toSorted((a, b) => b.usedMs - a.usedMs).slice(0, rangesPerPartitionMax))
    if (this.#ranges.size > partitionsMax) this.#ranges.delete(this.#ranges.keys().next().value!)
    this.#store.onPublished ??= (written, address) => this.shorten(written, address)
  }
}

function startsIn(search: KeySearch, { low, high }: DeadRange): boolean {
  return search.isReverse
    ? compareKeys(low, search.high) < 0 && compareKeys(search.high, high) <= 0
    : compareKeys(low, search.low) <= 0 && compareKeys(search.low, high) < 0
}
