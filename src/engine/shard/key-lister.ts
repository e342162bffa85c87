/**
 * Finds the next keys of a bucket in one partition, in ascending or descending order.
 *
 * The hash table in memory is not sorted. If the partition has a key order (sorted-keys-cache.ts),
 * a page seeks its first key there. Otherwise a pass over the table keeps only the first keys.
 * Records from tables are merged in. A record is **dead** if it is deleted or expired. A record in
 * memory, even a dead one, hides the older records of its key in tables.
 *
 * A page ends early after too many dead records, or if it would need another read from a slow disk.
 * All of this happens within one iteration, so a page is a snapshot.
 *
 * A **key order** is a sorted index of the keys in memory, divided into **leaves** of neighbouring
 * keys. It is **truncated** if only a part of it fitted into its memory budget.
 */

import { compareBytes, copyAligned, wordViewOf } from '../../base/bytes.ts'
import { PoolingAllocator } from '../../base/memory/buffer-allocator.ts'
import { type Arena, offsetInSlab } from '../storage/memory/arena.ts'
import type { HashIndex } from '../storage/memory/hash-index.ts'
import { compareRecords, compareTo, type SortedKeys } from '../storage/memory/sorted-keys.ts'
import {
  bucketIdAt,
  hasMetadataAt,
  isLiveRecord,
  keyEndAt,
  keyEndPadded,
  keyStartAt,
  recordHeadBytesMax,
  sizeAt,
} from '../storage/record.ts'
import { compareRecordKey } from '../storage/tables/format/sstable.ts'
import {
  type MergeInput,
  MergingIterator,
  type MergingIteratorOptions,
} from '../storage/tables/reads/merging-iterator.ts'
import type { PageReads } from '../storage/tables/reads/page-reads.ts'
import type { Tables } from '../storage/tables/tables.ts'
import { type BucketRange, compareKeys, isInRange, startOf } from './key-range.ts'
import { endOfIdempotencyRecords, isIdempotencyRecordKey } from './reserved-keys.ts'
import { isRevivableRecord } from './revivable-record.ts'
import { passEntriesMax } from './sorted-keys-cache.ts'

/** Selects the keys of a page. */
export type KeySearch = BucketRange & {
  /** Versions that expire at or before this are not live. */
  readonly nowMs: number
  /** Includes deleted and expired records. Another replica may still have their old values. */
  readonly withDead: boolean
  /** Whether the page will be merged with those of other replicas. */
  readonly isMerged: boolean
  /** Maximum number of keys. */
  readonly limit: number
  /** Maximum number of records from memory and tables to check, dead ones included. */
  readonly visitsMax: number
  /** Stops copying records from tables once they have this size. The last one may exceed it. */
  readonly bytesMax: number
}

/** The result of a search. */
export type KeyPage = {
  /** Live records, or all with `withDead`, in the order of the search. */
  readonly records: readonly ListedRecord[]
  /** Number of records checked. */
  readonly visits: number
  /** Number of dead records that were left out. */
  readonly skipped: number
  /**
   * Set if the search stopped before it reached the end of the range or the limit. The page is
   * complete up to this key.
   */
  readonly stoppedAt: Uint8Array | undefined
}

/** A record of a page. Valid until the end of the iteration, or until `releasePages`. */
export type ListedRecord = { readonly u8: Uint8Array; readonly i32: Int32Array; readonly at: number }

/** The first records of a range that are in memory. */
type Resident = {
  readonly records: readonly ListedRecord[]
  readonly visits: number
  /** Number of dead records that `records` lacks. */
  readonly skipped: number
  /** The records are complete up to this key, or to the end of the range if undefined. */
  readonly through: Uint8Array | undefined
}

/** Maximum records from memory per page, which keeps the sorting short. */
const residentMax = 1024
/** The same, with the dead records. Without this bound, a long run of them would block the shard. */
const residentVisitsMax = 2 * residentMax
/** Size of the blocks into which records of tables are copied. One holds a chunk of a transfer. */
const copiesBytes = 256 * 1024
/** Memory for reading tables that is kept between pages. */
const buffersBytesKept = 256 * 1024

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
  firstKeys(partition: number, range: KeySearch, order?: SortedKeys, reads?: PageReads): KeyPage | undefined {
    try {
      return this.#search(partition, range, order, reads)
    } finally {
      // A page holds copies of the records from tables.
      this.#buffers.end()
    }
  }

  /** Lets the next pages reuse the memory of all earlier ones. */
  releasePages(): void {
    this.#copies.rewind()
  }

  #search(partition: number, range: KeySearch, order?: SortedKeys, reads?: PageReads): KeyPage | undefined {
    const { bucketId, isReverse } = range
    const options = { reads, isReverse, bounds: range, memory: this.#buffers }
    const inputs = this.#tables.reads.sourcesOf(partition, bucketId, startOf(range), options)
    const tables = inputs.length === 0 ? undefined : new MergingIterator(mergeOptions(inputs, isReverse))
    // `isCut`: a block was left out because the disk is slow. The caller must fetch it first.
    if (reads?.isCut === true) return undefined
    const limit = Math.min(range.limit, residentMax)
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
  #inPartition(partition: number, range: KeySearch, found: ResidentCollector): Resident {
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
    for (let position = 0; position < this.#index.directorySize(partition); )
      position = this.#index.visitChunk(partition, position, visit)
    bound = found.keepFirst(compare)
    return found.toResident(
      this.#index.entriesOf(partition),
      bound === 0 ? undefined : keyOf(listedRecordAt(arena, bound)),
    )
  }

  #inOrder(order: SortedKeys, { bucketId, low, high }: KeySearch, found: ResidentCollector): Resident {
    const { lookups } = order
    for (let leaf = order.leafOf(bucketId, low, 0, low.length); leaf < order.leaves; leaf++) {
      for (const address of order.recordsOf(leaf, bucketId, low, high)) found.add(address)
      const visits = order.lookups - lookups
      const last = order.lastOf(leaf)
      if (last === undefined || last.bucketId > bucketId) break
      if (high !== undefined && compareTo(last, bucketId, high, 0, high.length) >= 0) break
      const isEnough = found.fullness >= 1 || visits >= residentVisitsMax
      // A truncated key order may end before the partition does.
      if (isEnough || leaf + 1 === order.leaves) return found.toResident(visits, last.key)
    }
    return found.toResident(order.lookups - lookups, undefined)
  }

  /**
   * Searches a key order backwards. A partial result ends with the greatest key of a leaf, because
   * a leaf does not store its least key.
   */
  #inReverseOrder(order: SortedKeys, range: KeySearch, found: ResidentCollector): Resident {
    const { bucketId, low } = range
    const high = startOf(range)
    const first = order.leafOf(bucketId, high, 0, high.length)
    const { lookups } = order
    let visits = 0
    for (let leaf = first; leaf >= 0; leaf--) {
      const last = order.lastOf(leaf)
      if (last !== undefined && compareTo(last, bucketId, low, 0, low.length) < 0) break
      // A truncated key order may begin after the partition does.
      const isEnd = found.fullness >= 1 || visits >= residentVisitsMax || (leaf === 0 && !order.includes(bucketId, low))
      const addresses = order.recordsOf(leaf, bucketId, low, high).reverse()
      visits = order.lookups - lookups
      if (isEnd) {
        // The page must end at a known key, and the order knows only the greatest key of this leaf.
        // So take that key's record, and leave the rest of the leaf to the next page.
        const { key } = last!
        const [greatest] = addresses
        if (greatest !== undefined && compareKeys(keyOf(listedRecordAt(this.#arena, greatest)), key) === 0)
          found.add(greatest)
        return found.toResident(visits, key)
      }
      for (const address of addresses) found.add(address)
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

  /** Sorts the records, and keeps enough for a page. Returns the last one, or 0 if there are too few. */
  keepFirst(compare: (a: number, b: number) => number): number {
    const sorted = this.#addresses.sort(compare)
    if (this.fullness < 1) return 0
    this.#addresses = []
    this.#listed = 0
    for (let index = 0; this.fullness < 1; index++) this.add(sorted[index]!)
    return this.#addresses.at(-1)!
  }

  toResident(visits: number, through: Uint8Array | undefined): Resident {
    const records = this.#addresses.map((address) => listedRecordAt(this.#arena, address))
    return { records, visits, skipped: this.#skipped, through }
  }
}

function listedRecordAt(arena: Arena, address: number): ListedRecord {
  return { u8: arena.u8Of(address), i32: arena.i32Of(address), at: offsetInSlab(address) }
}

/** Whether a page includes a record of its range, instead of skipping it. */
function isListed(u8: Uint8Array, i32: Int32Array, at: number, { withDead, isMerged, nowMs }: KeySearch): boolean {
  if (withDead) return true
  if (!isLiveRecord(u8, i32, at, nowMs)) return isMerged && isRevivableRecord(u8, i32, at)
  // A merged page ends at an idempotency record, to jump past all of them (`mergePage`).
  return isMerged || !isIdempotencyRecord(u8, at)
}

/** Whether one seek in a key order proves that memory has no record of an ascending range. */
export function hasNoKeys(order: SortedKeys, { bucketId, low, high, isReverse }: BucketRange): boolean {
  if (isReverse || high === undefined) return false
  const leaf = order.leafOf(bucketId, low, 0, low.length)
  if (leaf >= order.leaves || order.recordsOf(leaf, bucketId, low, high).length > 0) return false
  const last = order.lastOf(leaf)
  return last === undefined || compareTo(last, bucketId, high, 0, high.length) >= 0
}

const never = (): boolean => false

/** Returns the options of a merge that drops nothing. */
function mergeOptions(inputs: readonly MergeInput[], isReverse: boolean): MergingIteratorOptions {
  return { inputs, isReverse, nowMs: 0, graceMs: 0, dropsTombstones: false, isRetiredBucket: never }
}

/** Returns the factor for key comparisons: 1 for an ascending search, -1 for a descending one. */
const signOf = ({ isReverse }: BucketRange): number => (isReverse ? -1 : 1)

/** Whether the record's bucket and key are in the range. */
function isWithin(u8: Uint8Array, i32: Int32Array, at: number, range: BucketRange): boolean {
  if (bucketIdAt(i32, at) !== range.bucketId) return false
  const keyStart = keyStartAt(at)
  return isInRange(range, u8, keyStart, keyEndAt(u8, at))
}

/**
 * Merges records from memory and tables. For a key in both, the record in memory wins. Returns
 * undefined if `reads` ended before the first record.
 */
function mergePage(
  partition: number,
  resident: Resident,
  tables: MergingIterator | undefined,
  range: KeySearch,
  reads: PageReads | undefined,
  copies: RecordCopies,
): KeyPage | undefined {
  const records: ListedRecord[] = []
  const { through } = resident
  let { visits, skipped } = resident
  let taken = 0
  let next = 0
  let copiedBytes = 0
  /** The last record consumed, dead or alive. */
  let last: Pick<ListedRecord, 'u8' | 'at'> | undefined
  const sign = signOf(range)
  let hasTable = tables !== undefined && nextWithin(tables, range)
  while (records.length < range.limit) {
    // A table needs a block that was not fetched. Continuing could skip the keys in that block, so
    // the page ends at the last record consumed.
    if (reads?.isCut === true)
      return last === undefined ? undefined : { records, visits, skipped, stoppedAt: keyOf(last) }
    const own = resident.records[next]
    let order = own === undefined ? 1 : -1
    if (hasTable) {
      const { u8, at } = tables!
      const keyStart = keyStartAt(at)
      const keyEnd = keyEndAt(u8, at)
      if (own !== undefined)
        order = sign * compareRecordKey(own.u8, own.i32, own.at, range.bucketId, u8, keyStart, keyEnd - keyStart)
      // `resident` is complete only up to `through`. Beyond it, memory may have keys that the page
      // would skip, or newer records than those in the tables.
      else if (through !== undefined && sign * compareBytes(u8, keyStart, keyEnd, through, 0, through.length) > 0) break
    } else if (own === undefined) break
    const first = order <= 0 ? own! : tables!
    // Skip all idempotency records at once. These internal records keep the responses to writes
    // with an idempotency key. A partition may have many of them, which would fill the pages of a
    // list that merges replicas.
    if (range.isMerged && !range.isReverse && isIdempotencyRecord(first.u8, first.at)) {
      return { records, visits, skipped, stoppedAt: endOfIdempotencyRecords(partition) }
    }
    if (isListed(first.u8, first.i32, first.at, range)) {
      if (order > 0) copiedBytes += sizeAt(tables!.i32, tables!.at)
      last = order <= 0 ? own! : copies.copyOf(tables!)
      records.push(last as ListedRecord)
    } else {
      last = order <= 0 ? own! : headOf(tables!)
      skipped++
    }
    visits++
    const isCut = ++taken >= range.visitsMax || copiedBytes >= range.bytesMax
    if (isCut && records.length < range.limit) return { records, visits, skipped, stoppedAt: keyOf(last) }
    if (order <= 0) next++
    if (order >= 0) hasTable = nextWithin(tables!, range)
  }
  return { records, visits, skipped, stoppedAt: records.length < range.limit ? through : undefined }
}

/**
 * Whether this is an idempotency record of a strong bucket (reserved-keys.ts). The key alone does
 * not tell, because a client may use such a key in an available bucket, and a list must not skip
 * it. Only the records of strong buckets have key metadata.
 */
function isIdempotencyRecord(u8: Uint8Array, at: number): boolean {
  const keyStart = keyStartAt(at)
  return isIdempotencyRecordKey(u8, keyStart, keyEndAt(u8, at)) && hasMetadataAt(u8, at)
}

/** Returns a copy of the record's key. */
export function keyOf({ u8, at }: Pick<ListedRecord, 'u8' | 'at'>): Uint8Array {
  return u8.slice(keyStartAt(at), keyEndAt(u8, at))
}

/** Advances to the next record in the range. Returns false if there is none. */
function nextWithin(tables: MergingIterator, range: KeySearch): boolean {
  return tables.next() && isWithin(tables.u8, tables.i32, tables.at, range)
}

const headWords = wordViewOf(new Uint8Array(recordHeadBytesMax))
const head = { u8: new Uint8Array(headWords.buffer), at: 0 }

/**
 * Returns a copy of the record's header and key, which is valid until the next call. The page may
 * end at a dead record, whose key must then outlive the iterator's buffer.
 */
function headOf({ u8, i32, at }: MergingIterator): Pick<ListedRecord, 'u8' | 'at'> {
  copyAligned(i32, at, headWords, 0, keyEndPadded(u8, at))
  return head
}

/** Copies records into shared blocks. A block lives as long as a page that uses it. */
class RecordCopies {
  #u8 = new Uint8Array(0)
  #i32 = new Int32Array(0)
  #end = 0

  /** Reuses the current block, unless it was made for one large record. */
  rewind(): void {
    if (this.#u8.length === copiesBytes) this.#end = 0
  }

  copyOf({ i32, at }: MergingIterator): ListedRecord {
    const bytes = sizeAt(i32, at)
    if (this.#end + bytes > this.#u8.length) {
      this.#u8 = new Uint8Array(Math.max(copiesBytes, bytes))
      this.#i32 = new Int32Array(this.#u8.buffer)
      this.#end = 0
    }
    const copy = { u8: this.#u8, i32: this.#i32, at: this.#end }
    copyAligned(i32, at, this.#i32, this.#end, bytes)
    this.#end += bytes
    return copy
  }
}
