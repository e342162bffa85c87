/**
 * Finds the next keys of a bucket in one partition, in ascending or descending order.
 *
 * The hash table in memory is not sorted. If the partition has a key order (sorted-keys-cache.ts),
 * a page seeks its first key there. Otherwise a pass over the table keeps only the first keys.
 * key-page.ts then merges the records from tables into those from memory. A record is **dead** if
 * it is deleted or expired.
 *
 * A page ends early after too many dead records, or if it would need another read from a slow disk.
 * All of this happens within one iteration, so a page is a snapshot.
 *
 * A **key order** is a sorted index of the keys in memory, divided into **leaves** of neighbouring
 * keys. It is **truncated** if only a part of it fitted into its memory budget.
 */

import { PoolingAllocator } from '../../base/memory/buffer-allocator.ts'
import { type Arena, offsetInSlab } from '../storage/memory/arena.ts'
import type { HashIndex } from '../storage/memory/hash-index.ts'
import { compareRecords, compareTo, type RecordVisitor, type SortedKeys } from '../storage/memory/sorted-keys.ts'
import { bucketIdAt } from '../storage/record.ts'
import { MergingIterator, mergeOfAll } from '../storage/tables/reads/merging-iterator.ts'
import type { PageReads } from '../storage/tables/reads/page-reads.ts'
import type { Tables } from '../storage/tables/tables.ts'
import {
  isListed,
  isWithin,
  type KeyPage,
  type KeySearch,
  keyOf,
  type ListedRecord,
  mergePage,
  RecordCopies,
  type ResidentRecords,
  signOf,
} from './key-page.ts'
import { greaterKey, startOf } from './key-range.ts'
import { passEntriesMax } from './sorted-keys-cache.ts'

/** Maximum records from memory per page, which keeps the sorting short. */
export const residentMax = 1024
/** The same, with the dead records. Without this bound, a long run of them would block the shard. */
const residentVisitsMax = 2 * residentMax
/** Memory for reading tables that is kept between pages. */
const buffersBytesKept = 512 * 1024

export type ListSearch = KeySearch & {
  /** A page may have the outline of a record instead (../storage/record-outline.ts). */
  readonly outlines?: boolean
  /** A page has only the keys in memory. */
  readonly skipsTables?: boolean
}

export class KeyLister {
  readonly #arena: Arena
  readonly #index: HashIndex
  readonly #tables: Tables
  readonly #copies = new RecordCopies()
  readonly #buffers = new PoolingAllocator(buffersBytesKept)

  constructor(arena: Arena, index: HashIndex, tables: Tables) {
    this.#arena = arena
    this.#index = index
    this.#tables = tables
  }

  /**
   * Returns the page with the first keys of the range. Returns undefined if `reads` ended before
   * the first record. `order` is needed if the partition is too large for a pass.
   *
   * @throws TABLE_CORRUPT, DISK_FAILED
   */
  firstKeys(partition: number, range: ListSearch, order?: SortedKeys, reads?: PageReads): KeyPage | undefined {
    try {
      return this.#search(partition, range, order, reads)
    } finally {
      // A page holds copies of the records from tables.
      this.#buffers.end()
    }
  }

  /**
   * Returns all keys of the range that are in memory, unsorted, or undefined if there are `limit` or
   * more. The partition must be small enough for a pass, and have no such keys in tables.
   */
  unsortedKeys(partition: number, range: KeySearch, limit: number): KeyPage | undefined {
    const arena = this.#arena
    const records: ListedRecord[] = []
    let skipped = 0
    const addresses: number[] = []
    this.#visitAll(partition, (address) => void addresses.push(address))
    // Most records are not in the CPU's cache. A loop that does little else fetches several at once.
    let count = 0
    for (const address of addresses)
      if (bucketIdAt(arena.i32Of(address), offsetInSlab(address)) === range.bucketId) addresses[count++] = address
    for (let index = 0; index < count; index++) {
      const record = listedRecordAt(arena, addresses[index]!)
      if (!isWithin(record.u8, record.i32, record.at, range)) continue
      if (isListed(record.u8, record.i32, record.at, range)) records.push(record)
      else skipped++
    }
    const visits = this.#index.entriesOf(partition)
    return records.length < limit ? { records, visits, skipped, stoppedAt: undefined } : undefined
  }

  /** Lets the next pages reuse the memory of all earlier ones. */
  releasePages(): void {
    this.#copies.rewind()
  }

  #search(partition: number, range: ListSearch, order?: SortedKeys, reads?: PageReads): KeyPage | undefined {
    const { bucketId, isReverse, outlines } = range
    const options = { reads, isReverse, outlines, bounds: range, memory: this.#buffers }
    const inputs = range.skipsTables ? [] : this.#tables.reads.sourcesOf(partition, bucketId, startOf(range), options)
    const tables = inputs.length === 0 ? undefined : new MergingIterator(mergeOfAll(inputs, isReverse))
    // `isCut`: a block was left out because the disk is slow. The caller must fetch it first.
    if (reads?.isCut === true) return undefined
    const limit = Math.min(range.residentLimit ?? range.limit, residentMax)
    const collector = () => new ResidentCollector(this.#arena, range, limit, tables !== undefined)
    let resident =
      order && (isReverse ? this.#inReverseOrder(order, range, collector()) : this.#inOrder(order, range, collector()))
    // A search in the key order stops early at too many dead keys. For a small partition, fall back
    // to a full pass, so that the partition still fits into one page.
    const isCut = resident?.through !== undefined && resident.records.length < limit
    if (resident === undefined || (isCut && this.#index.entriesOf(partition) <= passEntriesMax))
      resident = this.#inPartition(partition, range, collector())
    return mergePage(partition, resident, tables, range, reads, this.#copies)
  }

  /** Searches with a pass over the whole partition. */
  #inPartition(partition: number, range: KeySearch, found: ResidentCollector): ResidentRecords {
    const arena = this.#arena
    const sign = signOf(range)
    const compare = (a: number, b: number): number => sign * compareRecords(arena, a, b)
    /** Address of the last key that can still be chosen, or 0 if there is no bound yet. */
    let bound = 0
    const visit = (address: number): void => {
      if (!isWithin(arena.u8Of(address), arena.i32Of(address), offsetInSlab(address), range)) return
      if (bound !== 0 && compare(address, bound) > 0) return
      found.add(address)
      // Sorting at twice the limit bounds the memory, and needs only one sort per `limit` keys.
      if (found.fullness >= 2) bound = found.keepFirst(compare)
    }
    this.#visitAll(partition, visit)
    bound = found.keepFirst(compare)
    return found.toResident(
      this.#index.entriesOf(partition),
      bound === 0 ? undefined : keyOf(listedRecordAt(arena, bound)),
    )
  }

  #visitAll(partition: number, visit: (address: number) => void): void {
    for (let position = 0; position < this.#index.directorySize(partition); )
      position = this.#index.visitChunk(partition, position, visit)
  }

  #inOrder(order: SortedKeys, range: KeySearch, found: ResidentCollector): ResidentRecords {
    const { bucketId, low, high } = range
    const { lookups } = order
    for (let leaf = order.leafOf(bucketId, low, 0, low.length); leaf < order.leaves; leaf++) {
      const isFull = order.visitLeaf(leaf, range, found.addUntilFull)
      const visits = order.lookups - lookups
      if (isFull) return found.toResident(visits, found.lastKey)
      const last = order.lastOf(leaf)
      if (last === undefined || last.bucketId > bucketId) break
      if (high !== undefined && compareTo(last, bucketId, high, 0, high.length) >= 0) break
      // A truncated key order may end before the partition does.
      if (visits >= residentVisitsMax || leaf + 1 === order.leaves) return found.toResident(visits, last.key)
    }
    return found.toResident(order.lookups - lookups, undefined)
  }

  /**
   * Searches a key order backwards. A partial result that is not full ends with the greatest key of
   * a leaf, because a leaf does not store its least key.
   */
  #inReverseOrder(order: SortedKeys, range: KeySearch, found: ResidentCollector): ResidentRecords {
    const { bucketId, low } = range
    const high = startOf(range)
    const first = order.leafOf(bucketId, high, 0, high.length)
    const { lookups } = order
    let visits = 0
    for (let leaf = first; leaf >= 0; leaf--) {
      const last = order.lastOf(leaf)
      if (last !== undefined && compareTo(last, bucketId, low, 0, low.length) < 0) break
      // A truncated key order may begin after the partition does.
      if (visits >= residentVisitsMax || (leaf === 0 && !order.includes(bucketId, low))) {
        // The page must end at a known key, and the order knows only the greatest key of this leaf.
        // So take that key's record, and leave the rest of the leaf to the next page.
        order.visitLeaf(leaf, { ...range, low: greaterKey(low, last!.key) }, found.addUntilFull)
        return found.toResident(order.lookups - lookups, last!.key)
      }
      const isFull = order.visitLeaf(leaf, range, found.addUntilFull)
      visits = order.lookups - lookups
      if (isFull) return found.toResident(visits, found.lastKey)
    }
    return found.toResident(visits, undefined)
  }
}

/**
 * Collects the records of a page that are in memory. If there are tables, it also keeps the dead
 * records that the page will skip, or a deleted key would be listed with its old value from a
 * table. They do not count for the limit, because a small limit would then end a search after a few
 * of them.
 */
class ResidentCollector {
  readonly #arena: Arena
  readonly #search: KeySearch
  readonly #limit: number
  readonly #hasTables: boolean
  #addresses: number[] = []
  #listed = 0
  #skipped = 0

  constructor(arena: Arena, search: KeySearch, limit: number, hasTables: boolean) {
    this.#arena = arena
    this.#search = search
    this.#limit = limit
    this.#hasTables = hasTables
  }

  /** Reaches 1 when there are enough records for a page. */
  get fullness(): number {
    return Math.max(this.#listed / this.#limit, this.#addresses.length / residentVisitsMax)
  }

  add(address: number): void {
    const arena = this.#arena
    const listed = isListed(arena.u8Of(address), arena.i32Of(address), offsetInSlab(address), this.#search)
    if (listed) this.#listed++
    if (listed || this.#hasTables) this.#addresses.push(address)
    else this.#skipped++
  }

  readonly addUntilFull: RecordVisitor = (address) => {
    this.add(address)
    return this.fullness >= 1
  }

  /** The key of the last record. The collector must have one. */
  get lastKey(): Uint8Array {
    return keyOf(listedRecordAt(this.#arena, this.#addresses.at(-1)!))
  }

  /** Sorts the records, and keeps enough for a page. Returns the last one, or 0 if there are too few. */
  keepFirst(compare: (a: number, b: number) => number): number {
    const sorted = this.#addresses.sort(compare)
    if (this.fullness < 1) return 0
    this.#addresses = []
    this.#listed = 0
    for (let index = 0; this.fullness < 1; index++) this.add(sorted[index]!)
    return this.#addresses.at(-1)!
  }

  toResident(visits: number, through: Uint8Array | undefined): ResidentRecords {
    const records = this.#addresses.map((address) => listedRecordAt(this.#arena, address))
    return { records, visits, skipped: this.#skipped, through }
  }
}

function listedRecordAt(arena: Arena, address: number): ListedRecord {
  return { u8: arena.u8Of(address), i32: arena.i32Of(address), at: offsetInSlab(address) }
}
