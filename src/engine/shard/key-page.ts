/**
 * Builds one page of a partition's keys from two sorted sources: the records in memory, which
 * key-lister.ts has collected, and the records in tables.
 *
 * Say memory has a value of `b` and a tombstone of `c`, and the tables have values of `a`, `b` and
 * `c`. The page then has `a` from the tables and `b` from memory, and skips `c`. That is because a
 * record in memory hides the older records of its key in tables, even if it is **dead**: deleted or
 * expired.
 */

import { compareBytes, copyAligned, copyOf, wordViewOf } from '../../base/bytes.ts'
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
import type { MergingIterator } from '../storage/tables/reads/merging-iterator.ts'
import type { PageReads } from '../storage/tables/reads/page-reads.ts'
import { type BucketRange, isInRange } from './key-range.ts'
import { endOfIdempotencyRecords, isIdempotencyRecordKey } from './reserved-keys.ts'
import { isRevivableRecord } from './revivable-record.ts'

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
  /** The page may end early after this many keys from memory. Default: `limit`. */
  readonly residentLimit?: number
  /** Maximum number of records from memory and tables to check, dead ones included. */
  readonly visitsMax: number
  /** Stops taking records from tables once they have this size. The last one may exceed it. */
  readonly bytesMax: number
  /**
   * Takes the records of the page, so that they need no copies. The page itself then keeps only its
   * first record, and has `stoppedAt` at its limit too.
   */
  readonly sink?: RecordSink | undefined
}

/** Reads each record during the call. */
export type RecordSink = { add(record: ListedRecord): void }

/** The result of a search. */
export type KeyPage = {
  /** Live records, or all with `withDead`, in the order of the search. */
  readonly records: readonly ListedRecord[]
  /** Number of records checked. */
  readonly visits: number
  /** Number of dead records that were left out. */
  readonly skipped: number
  /** Number of records from memory that the merge with the tables has reached. */
  readonly merged?: number
  /**
   * Set if the search stopped before it reached the end of the range or the limit. The page is
   * complete up to this key.
   */
  readonly stoppedAt: Uint8Array | undefined
}

/** A record of a page. Valid until the end of the iteration, or until `KeyLister.releasePages`. */
export type ListedRecord = { readonly u8: Uint8Array; readonly i32: Int32Array; readonly at: number }

/** The first records of a range that are in memory. */
export type ResidentRecords = {
  readonly records: readonly ListedRecord[]
  readonly visits: number
  /** Number of dead records that `records` lacks. */
  readonly skipped: number
  /** The records are complete up to this key, or to the end of the range if undefined. */
  readonly through: Uint8Array | undefined
}

/** Size of the blocks into which records of tables are copied. One holds a chunk of a transfer. */
const copiesBytes = 1024 * 1024

/**
 * Merges records from memory and tables. Returns undefined if `reads` ended before the first
 * record.
 */
export function mergePage(
  partition: number,
  resident: ResidentRecords,
  tables: MergingIterator | undefined,
  range: KeySearch,
  reads: PageReads | undefined,
  copies: RecordCopies,
): KeyPage | undefined {
  const page = new PageBuilder(range, resident, copies)
  let inTables = tables && nextWithin(tables, range)
  while (!page.isFull) {
    // A table needs a block that was not fetched. Continuing could skip the keys in that block.
    if (reads?.isCut === true) return page.stopAtLastRecord()
    const inMemory = resident.records[page.merged]
    const source = sourceOfNextKey(inMemory, inTables, resident.through, range)
    if (source === undefined) return page.stopAt(resident.through)
    const next = source === 'tables' ? inTables! : inMemory!
    if (jumpsOverIdempotencyRecords(next, range)) return page.stopAt(endOfIdempotencyRecords(partition))
    if (source === 'tables') page.addFromTables(inTables!)
    else page.addFromMemory(inMemory!)
    if (page.mustStopEarly) return page.stopAtLastRecord()
    if (source !== 'memory') inTables = nextWithin(inTables!, range)
  }
  return range.sink === undefined ? page : page.stopAtLastRecord()
}

/**
 * Compares the next records of memory and tables, and returns which of them has the next key of the
 * page. Returns undefined if the page must end.
 *
 * Say the records from memory are used up, and were collected only `through` the key `m`. The page
 * may still take `k` from the tables, but not `p`, because memory may have a newer record of `p`,
 * or a key between `m` and `p`.
 */
export function sourceOfNextKey(
  inMemory: ListedRecord | undefined,
  inTables: ListedRecord | undefined,
  through: Uint8Array | undefined,
  range: BucketRange,
): 'memory' | 'tables' | 'both' | undefined {
  if (inTables === undefined) return inMemory === undefined ? undefined : 'memory'
  const { u8, at } = inTables
  const start = keyStartAt(at)
  const end = keyEndAt(u8, at)
  const sign = signOf(range)
  if (inMemory === undefined) {
    const isBeyond = through !== undefined && sign * compareBytes(u8, start, end, through, 0, through.length) > 0
    return isBeyond ? undefined : 'tables'
  }
  const order = sign * compareRecordKey(inMemory.u8, inMemory.i32, inMemory.at, range.bucketId, u8, start, end - start)
  if (order === 0) return 'both'
  return order < 0 ? 'memory' : 'tables'
}

/**
 * Whether a page ends at this record, so that the list continues after all idempotency records.
 * These internal records keep the responses to writes with an idempotency key. A partition may have
 * many of them, which would fill the pages of a list that merges replicas.
 */
function jumpsOverIdempotencyRecords(next: ListedRecord, { isMerged, isReverse }: KeySearch): boolean {
  return isMerged && !isReverse && isIdempotencyRecord(next.u8, next.at)
}

/** A page under construction. It skips the records that are not listed, and counts its work. */
class PageBuilder implements KeyPage {
  readonly records: ListedRecord[] = []
  visits: number
  skipped: number
  merged = 0
  stoppedAt: Uint8Array | undefined = undefined
  readonly #search: KeySearch
  readonly #copies: RecordCopies
  /** Number of records that were added, listed or not. */
  #added = 0
  #listed = 0
  #tableBytes = 0
  /** The last record that was added, listed or not. */
  #last: Pick<ListedRecord, 'u8' | 'at'> | undefined

  constructor(search: KeySearch, { visits, skipped }: ResidentRecords, copies: RecordCopies) {
    this.#search = search
    this.#copies = copies
    this.visits = visits
    this.skipped = skipped
  }

  get isFull(): boolean {
    return this.#listed >= this.#search.limit
  }

  /** Whether the page has checked or taken as much as it may, although it is not full. */
  get mustStopEarly(): boolean {
    const { visitsMax, bytesMax } = this.#search
    return (this.#added >= visitsMax || this.#tableBytes >= bytesMax) && !this.isFull
  }

  addFromMemory(record: ListedRecord): void {
    if (!isListed(record.u8, record.i32, record.at, this.#search)) this.skipped++
    else if (this.#list(record)) this.records.push(record)
    this.merged++
    this.#onAdded(record)
  }

  /** Adds the current record of `tables`. The page keeps a copy, because the iterator reuses its buffer. */
  addFromTables(tables: MergingIterator): void {
    if (isListed(tables.u8, tables.i32, tables.at, this.#search)) {
      this.#tableBytes += sizeAt(tables.i32, tables.at)
      if (this.#list(tables)) {
        const copy = this.#copies.copyOf(tables)
        this.records.push(copy)
        this.#onAdded(copy)
        return
      }
    } else this.skipped++
    this.#onAdded(headOf(tables))
  }

  /** Counts a listed record and passes it to the sink. Returns whether the page must keep it. */
  #list(record: ListedRecord): boolean {
    const { sink } = this.#search
    sink?.add(record)
    return this.#listed++ === 0 || sink === undefined
  }

  #onAdded(record: Pick<ListedRecord, 'u8' | 'at'>): void {
    this.#last = record
    this.#added++
    this.visits++
  }

  /** Ends the page, which is complete up to `key`, or to the end of the range without one. */
  stopAt(key: Uint8Array | undefined): KeyPage {
    this.stoppedAt = key
    return this
  }

  /** Ends the page at the last record that was added. Returns undefined if there is none. */
  stopAtLastRecord(): KeyPage | undefined {
    return this.#last === undefined ? undefined : this.stopAt(keyOf(this.#last))
  }
}

/** Whether a page includes a record of its range, instead of skipping it. */
export function isListed(
  u8: Uint8Array,
  i32: Int32Array,
  at: number,
  { withDead, isMerged, nowMs }: KeySearch,
): boolean {
  if (withDead) return true
  if (!isLiveRecord(u8, i32, at, nowMs)) return isMerged && isRevivableRecord(u8, i32, at)
  // A merged page ends at an idempotency record, to jump past all of them (`mergePage`).
  return isMerged || !isIdempotencyRecord(u8, at)
}

/** Returns the factor for key comparisons: 1 for an ascending search, -1 for a descending one. */
export const signOf = ({ isReverse }: BucketRange): number => (isReverse ? -1 : 1)

/** Whether the record's bucket and key are in the range. */
export function isWithin(u8: Uint8Array, i32: Int32Array, at: number, range: BucketRange): boolean {
  if (bucketIdAt(i32, at) !== range.bucketId) return false
  const keyStart = keyStartAt(at)
  return isInRange(range, u8, keyStart, keyEndAt(u8, at))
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
  return copyOf(u8, keyStartAt(at), keyEndAt(u8, at))
}

/**
 * Advances `tables` and returns it, or returns undefined if it has no more records in the range.
 */
function nextWithin(tables: MergingIterator, range: KeySearch): MergingIterator | undefined {
  return tables.next() && isWithin(tables.u8, tables.i32, tables.at, range) ? tables : undefined
}

const headWords = wordViewOf(new Uint8Array(recordHeadBytesMax))
const head = { u8: new Uint8Array(headWords.buffer), at: 0 }

/**
 * Returns a copy of the record's header and key, which is valid until the next call. The page may
 * end at a record that it does not keep, whose key must then outlive the iterator's buffer.
 */
function headOf({ u8, i32, at }: MergingIterator): Pick<ListedRecord, 'u8' | 'at'> {
  copyAligned(i32, at, headWords, 0, keyEndPadded(u8, at))
  return head
}

/** Copies records into shared blocks. A block lives as long as a page that uses it. */
export class RecordCopies {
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
