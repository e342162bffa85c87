/**
 * Finds the next keys of a bucket in one partition, in key order.
 *
 * The hash table in memory is not sorted. For a small partition, a pass over the table keeps only
 * the smallest keys. A large one has a sorted index, its key order (sorted-keys-cache.ts). So a
 * page costs one short pass or a few leaves, and no more memory or sorting than the page needs.
 * Records from tables are merged in. A record in memory, dead or alive, hides those in tables.
 *
 * A page ends early after too many dead records, or if it would need another read from a slow disk.
 * All of this happens within one iteration, so a page is a snapshot.
 */
import { compareBytes, copyWords } from '../base/bytes.ts'
import { plantedBug } from '../base/planted-bug.ts'
import { type Arena, slabWordMask, wordsPerSlabBits } from '../storage/memory/arena.ts'
import type { HashIndex } from '../storage/memory/hash-index.ts'
import { compareRecords, type KeyPosition, type SortedKeys } from '../storage/memory/sorted-keys.ts'
import {
  decodeRecord,
  RecordFlag,
  recordBucket,
  recordBytesAt,
  recordHeaderBytes,
  recordKeyBytes,
  simpleExpiry,
} from '../storage/record.ts'
import { MergingIterator } from '../storage/tables/merging-iterator.ts'
import type { PageReads } from '../storage/tables/page-reads.ts'
import { compareRecordKey } from '../storage/tables/sstable.ts'
import type { Tables } from '../storage/tables/tables.ts'
import { liveVersions } from '../versions/version-set.ts'

/** Selects the keys of a page. */
export type KeyRange = {
  readonly bucketId: number
  readonly prefix: Uint8Array
  /** Only keys after this one. */
  readonly after: Uint8Array | undefined
  /** Versions that expire at or before this are not live. */
  readonly nowMs: number
  /** Includes deleted and expired records. Another replica may still have their old values. */
  readonly withDead: boolean
  /** Maximum number of keys. */
  readonly limit: number
  /** Maximum number of records from memory and tables to check, dead ones included. */
  readonly visitsMax: number
  /** Stops copying records from tables once they have this size. The last one may exceed it. */
  readonly bytesMax: number
}

/** The result of a search. */
export type KeyPage = {
  /** Live records, or all with `withDead`, in key order. */
  readonly records: readonly ListedRecord[]
  /** Number of records checked. */
  readonly visits: number
  /**
   * Set if the search stopped before it reached the end of the range or the limit. The page is
   * complete up to this key.
   */
  readonly stoppedAt: Uint8Array | undefined
}

/** A record of a page. Valid until the end of the iteration. */
export type ListedRecord = { readonly u8: Uint8Array; readonly i32: Int32Array; readonly at: number }

/** Records of a range in memory, including dead ones if wanted. */
type Resident = {
  readonly records: readonly ListedRecord[]
  readonly visits: number
  /** The records are complete up to this key, or to the end of the range if undefined. */
  readonly through: Uint8Array | undefined
}

/** Maximum records from memory per page, which keeps the sorting short. */
const residentMax = 1024
/** Size of the blocks into which records of tables are copied. */
const copiesBytes = 64 * 1024

export class KeyLister {
  readonly #arena: Arena
  readonly #index: HashIndex
  readonly #tables: Tables
  readonly #copies = new RecordCopies()
  #found: number[] = []
  /** Address of the greatest key that can still be chosen, or 0 if there is no bound yet. */
  #bound = 0

  constructor(arena: Arena, index: HashIndex, tables: Tables) {
    this.#arena = arena
    this.#index = index
    this.#tables = tables
  }

  /**
   * Returns the page with the smallest keys of the range. Returns undefined if `reads` ended before
   * the first record. `order` is needed if the partition is too large for a pass.
   *
   * @throws TABLE_CORRUPT, DISK_FAILED
   */
  smallest(partition: number, range: KeyRange, order?: SortedKeys, reads?: PageReads): KeyPage | undefined {
    const inputs = this.#tables.reads.sourcesOf(partition, range.bucketId, firstKeyOf(range), reads)
    const tables = inputs.length === 0 ? undefined : new MergingIterator({ ...neverDrops, inputs })
    if (reads?.isCut === true) return undefined
    // Dead records in memory hide records in tables.
    const withDead = range.withDead || tables !== undefined
    const limit = Math.min(range.limit, residentMax)
    const resident =
      order === undefined
        ? this.#inPartition(partition, range, limit, withDead)
        : this.#inOrder(order, range, limit, withDead)
    return mergePage(resident, tables, range, reads, this.#copies)
  }

  /** Searches with a pass over the whole partition. */
  #inPartition(partition: number, range: KeyRange, limit: number, withDead: boolean): Resident {
    this.#found = []
    this.#bound = 0
    for (let position = 0; position < this.#index.directorySize(partition); ) {
      position = this.#index.visitChunk(partition, position, (address) => {
        if (!this.#belongs(address, range, withDead)) return
        if (this.#bound !== 0 && compareRecords(this.#arena, address, this.#bound) > 0) return
        this.#found.push(address)
        if (this.#found.length >= 2 * limit) this.#prune(limit)
      })
    }
    this.#prune(limit)
    const records = this.#found.map((address) => this.#recordAt(address))
    const visits = this.#index.entriesOf(partition)
    return { records, visits, through: records.length < limit ? undefined : keyOf(records.at(-1)!) }
  }

  #prune(limit: number): void {
    this.#found.sort((a, b) => compareRecords(this.#arena, a, b))
    if (this.#found.length < limit) return
    this.#found.length = limit
    this.#bound = this.#found[limit - 1]!
  }

  #inOrder(order: SortedKeys, range: KeyRange, limit: number, withDead: boolean): Resident {
    const first = firstKeyOf(range)
    const records: ListedRecord[] = []
    const belongs = (address: number): boolean => this.#belongs(address, range, withDead)
    let visits = 0
    for (let leaf = order.leafOf(range.bucketId, first, 0, first.length); leaf < order.leaves; leaf++) {
      visits += order.countOf(leaf)
      for (const address of order.recordsOf(leaf, belongs)) records.push(this.#recordAt(address))
      const last = order.lastOf(leaf)
      if (last === undefined || isBehind(last, range)) break
      const isEnough = records.length >= limit || visits >= 2 * residentMax
      BUG: if (plantedBug === 'ends a list at the end of a leaf' && isEnough) break
      // The order may end before the partition does.
      if (isEnough || leaf + 1 === order.leaves) return { records, visits, through: last.key }
    }
    return { records, visits, through: undefined }
  }

  #recordAt(address: number): ListedRecord {
    const slab = address >>> wordsPerSlabBits
    return { u8: this.#arena.u8[slab]!, i32: this.#arena.i32[slab]!, at: (address & slabWordMask) << 2 }
  }

  #belongs(address: number, range: KeyRange, withDead: boolean): boolean {
    const slab = address >>> wordsPerSlabBits
    const at = (address & slabWordMask) << 2
    const u8 = this.#arena.u8[slab]!
    const i32 = this.#arena.i32[slab]!
    return isWithin(u8, i32, at, range) && (withDead || isLiveRecord(u8, i32, at, range.nowMs))
  }
}

const neverDrops = {
  nowMs: 0,
  graceMs: 0,
  dropsTombstones: false,
  isRetiredBucket: () => false,
} as const

/** Returns a lower bound of the keys in the range. */
export function firstKeyOf({ prefix, after }: Pick<KeyRange, 'prefix' | 'after'>): Uint8Array {
  if (after === undefined || compareBytes(after, 0, after.length, prefix, 0, prefix.length) < 0) return prefix
  return after
}

/** Whether this position is past the end of the range. */
function isBehind({ bucketId, key }: KeyPosition, range: KeyRange): boolean {
  if (bucketId !== range.bucketId) return bucketId > range.bucketId
  const { prefix } = range
  return compareBytes(key, 0, Math.min(key.length, prefix.length), prefix, 0, prefix.length) > 0
}

/** Whether the record's bucket and key are in the range. */
function isWithin(u8: Uint8Array, i32: Int32Array, at: number, { bucketId, prefix, after }: KeyRange): boolean {
  if (recordBucket(i32, at) !== bucketId) return false
  const keyStart = at + recordHeaderBytes
  const keyEnd = keyStart + recordKeyBytes(u8, at)
  if (keyEnd - keyStart < prefix.length) return false
  if (compareBytes(u8, keyStart, keyStart + prefix.length, prefix, 0, prefix.length) !== 0) return false
  return after === undefined || compareBytes(u8, keyStart, keyEnd, after, 0, after.length) > 0
}

function isLiveRecord(u8: Uint8Array, i32: Int32Array, at: number, nowMs: number): boolean {
  const flags = u8[at + 12]!
  if (flags & RecordFlag.tombstone) return false
  if ((flags & RecordFlag.expiry) === 0) return true
  if (flags & RecordFlag.simple) return simpleExpiry(u8, i32, at) > nowMs
  return liveVersions(decodeRecord(u8, i32, at), nowMs).length > 0
}

/**
 * Merges records from memory and tables. For a key in both, the record in memory wins. Returns
 * undefined if `reads` ended before the first record.
 */
function mergePage(
  resident: Resident,
  tables: MergingIterator | undefined,
  range: KeyRange,
  reads: PageReads | undefined,
  copies: RecordCopies,
): KeyPage | undefined {
  const records: ListedRecord[] = []
  const { through } = resident
  let { visits } = resident
  BUG: if (plantedBug === 'does not count visits in memory') visits = 0
  let taken = 0
  let next = 0
  let copiedBytes = 0
  /** The last record consumed, dead or alive. */
  let last: Pick<ListedRecord, 'u8' | 'at'> | undefined
  let hasTable = tables !== undefined && nextWithin(tables, range)
  while (records.length < range.limit) {
    // The next record of the tables may come after one that could not be read.
    if (reads?.isCut === true) return last === undefined ? undefined : { records, visits, stoppedAt: keyOf(last) }
    const own = resident.records[next]
    let order = own === undefined ? 1 : -1
    if (hasTable) {
      const { u8, at } = tables!
      const keyStart = at + recordHeaderBytes
      const keyEnd = keyStart + recordKeyBytes(u8, at)
      if (own !== undefined)
        order = compareRecordKey(own.u8, own.i32, own.at, range.bucketId, u8, keyStart, keyEnd - keyStart)
      // Memory may have an earlier key that `resident` does not include.
      else if (through !== undefined && compareBytes(u8, keyStart, keyEnd, through, 0, through.length) > 0) break
    } else if (own === undefined) break
    const first = order <= 0 ? own! : tables!
    if (range.withDead || isLiveRecord(first.u8, first.i32, first.at, range.nowMs)) {
      if (order > 0) copiedBytes += recordBytesAt(tables!.i32, tables!.at)
      last = order <= 0 ? own! : copies.copyOf(tables!)
      records.push(last as ListedRecord)
    } else last = order <= 0 ? own! : headOf(tables!)
    visits++
    const isCut = ++taken >= range.visitsMax || copiedBytes >= range.bytesMax
    if (isCut && records.length < range.limit) return { records, visits, stoppedAt: keyOf(last) }
    if (order <= 0) next++
    if (order >= 0) hasTable = nextWithin(tables!, range)
  }
  return { records, visits, stoppedAt: records.length < range.limit ? through : undefined }
}

/** Returns a copy of the record's key. */
export function keyOf({ u8, at }: Pick<ListedRecord, 'u8' | 'at'>): Uint8Array {
  return u8.slice(at + recordHeaderBytes, at + recordHeaderBytes + recordKeyBytes(u8, at))
}

/** Advances to the next record in the range. Returns false if there is none. */
function nextWithin(tables: MergingIterator, range: KeyRange): boolean {
  while (tables.next()) {
    const { u8, i32, at } = tables
    if (isWithin(u8, i32, at, range)) return true
    // Only the key `after` can precede the range. Any other record outside is past its end.
    const { after } = range
    const isFirst = after !== undefined && compareRecordKey(u8, i32, at, range.bucketId, after, 0, after.length) <= 0
    if (!isFirst) return false
  }
  return false
}

/** Returns a copy of the record's header and key. */
function headOf({ u8, at }: MergingIterator): Pick<ListedRecord, 'u8' | 'at'> {
  return { u8: u8.slice(at, at + recordHeaderBytes + recordKeyBytes(u8, at)), at: 0 }
}

/** Copies records into shared blocks. A block lives as long as a page that uses it. */
class RecordCopies {
  #u8 = new Uint8Array(0)
  #i32 = new Int32Array(0)
  #end = 0

  copyOf({ i32, at }: MergingIterator): ListedRecord {
    const bytes = recordBytesAt(i32, at)
    if (this.#end + bytes > this.#u8.length) {
      this.#u8 = new Uint8Array(Math.max(copiesBytes, bytes))
      this.#i32 = new Int32Array(this.#u8.buffer)
      this.#end = 0
    }
    const copy = { u8: this.#u8, i32: this.#i32, at: this.#end }
    copyWords(i32, at >>> 2, this.#i32, this.#end >>> 2, bytes >>> 2)
    this.#end += bytes
    return copy
  }
}
