/**
 * Visits all records of a partition, in slices between which the partition can be written to. At
 * the end of the pass, `collector` holds the newest record of every key. It stays current for as
 * long as the pass is notified of changes.
 *
 *   memory   first, in hash order: hashes from `#hashEnd` on are not visited yet
 *   tables   then, in key order: keys after `#key` are not visited yet; keys in memory are skipped
 *
 * A change at a visited position is applied at once. The pass picks up other changes when it
 * reaches them.
 *
 * Records also move: a flush moves them from memory to tables, and a write moves a key back. A
 * move counts as a removal at the old position and an addition at the new one. Each of them applies
 * only if the pass has visited that position.
 *
 * Tables never change, but compaction replaces them. The pass then continues in the new tables,
 * after the same key.
 */
import { noBytes } from '../../base/bytes.ts'
import { type HashSeed, KeyHash } from '../../base/key-hash.ts'
import type { FoundRecord } from '../found-record.ts'
import { type Arena, slabWordMask, wordsPerSlabBits } from '../memory/arena.ts'
import type { HashIndex } from '../memory/hash-index.ts'
import { recordBucket, recordBytesAt, recordHeaderBytes, recordKeyBytes } from '../record.ts'
import { MergingIterator } from '../tables/merging-iterator.ts'
import { compareRecordKey } from '../tables/sstable.ts'
import type { Tables } from '../tables/tables.ts'

/** Collects the records of a pass. The buffers of a record are valid only during the call. */
export type RecordCollector = {
  /** Discards everything, because the pass restarts. */
  clear(): void
  add(u8: Uint8Array, i32: Int32Array, at: number): void
  /** Removes a record that was added, because its key has changed. Its values may be left out. */
  remove(u8: Uint8Array, i32: Int32Array, at: number): void
}

/** The part of the store that a pass reads. */
export type PassSource = {
  readonly arena: Arena
  readonly index: HashIndex
  readonly tables: Tables
  readonly options: { readonly hashSeed: HashSeed }
}

const hashes = 2 ** 32
const neverDrops = { nowMs: 0, graceMs: 0, dropsTombstones: false, isRetiredBucket: () => false } as const
/** Cost of visiting a chunk of the hash table, in records. */
const chunkCost = 4
/** A table record costs one extra unit per 128 bytes, because the whole record is read. */
const bytesPerCostBits = 7

export class PartitionPass {
  readonly partition: number
  readonly collector: RecordCollector
  readonly #source: PassSource
  readonly #hash: KeyHash
  /** Hashes below this are visited in memory. */
  #hashEnd = 0
  /** The last key visited in tables. Undefined: none yet. */
  #key: Uint8Array | undefined
  #bucketId = 0
  /** Whether everything has been visited. */
  isDone = false
  /** Size of the records that were read from tables. */
  bytesRead = 0
  #iterator: MergingIterator | undefined
  #tablesVersion = -1
  #left = 0

  constructor(source: PassSource, partition: number, collector: RecordCollector) {
    this.#source = source
    this.#hash = new KeyHash(source.options.hashSeed)
    this.partition = partition
    this.collector = collector
  }

  /** Where the next slice starts in tables. Undefined while the pass is in memory or has ended. */
  get nextInTables(): { readonly bucketId: number; readonly key: Uint8Array } | undefined {
    if (this.isDone || this.#hashEnd < hashes) return undefined
    return { bucketId: this.#bucketId, key: this.#key ?? noBytes }
  }

  /** Starts the pass again. */
  restart(): void {
    this.collector.clear()
    this.#hashEnd = 0
    this.#key = undefined
    this.#bucketId = 0
    this.isDone = false
    this.#iterator = undefined
  }

  /**
   * Visits about `records` more records. If it reaches the end of memory or of the pass earlier,
   * returns how many are left.
   *
   * @throws TABLE_CORRUPT, DISK_FAILED; the pass must then be abandoned
   */
  advance(records: number): number {
    this.#left = records
    if (this.#hashEnd < hashes) this.#advanceInMemory()
    else if (!this.isDone) this.#advanceInTables()
    return this.#left
  }

  #advanceInMemory(): void {
    const { index } = this.#source
    while (this.#hashEnd < hashes && this.#left > 0) {
      const size = index.directorySize(this.partition)
      // The hash table may have been resized. The hash still tells what was visited.
      const position = Math.floor((this.#hashEnd / hashes) * size)
      const next = index.visitChunk(this.partition, position, this.#visit)
      this.#hashEnd = size === 0 ? hashes : (next / size) * hashes
      this.#left -= chunkCost
    }
  }

  readonly #visit = (address: number, hash: number): void => {
    if (hash >>> 0 < this.#hashEnd) return
    this.#add(address)
    this.#left--
  }

  #advanceInTables(): void {
    const { index } = this.#source
    const iterator = this.#openIterator()
    while (iterator.next()) {
      const { u8, i32, at } = iterator
      if (this.#isVisited(u8, i32, at)) continue
      const keyStart = at + recordHeaderBytes
      const keyBytes = recordKeyBytes(u8, at)
      const bucketId = recordBucket(i32, at)
      this.#hash.update(bucketId, u8, keyStart, keyStart + keyBytes)
      if (index.find(this.partition, this.#hash.low, bucketId, u8, keyStart, keyBytes) === 0) {
        this.collector.add(u8, i32, at)
      }
      this.bytesRead += recordBytesAt(i32, at)
      this.#left -= 1 + (recordBytesAt(i32, at) >>> bytesPerCostBits)
      if (this.#left > 0) continue
      this.#bucketId = bucketId
      this.#key = u8.slice(keyStart, keyStart + keyBytes)
      return
    }
    this.isDone = true
    this.#iterator = undefined
  }

  /** Opens the current tables at the position of the pass. */
  #openIterator(): MergingIterator {
    const { tables } = this.#source
    const { version } = tables
    if (this.#iterator !== undefined && this.#tablesVersion === version) return this.#iterator
    this.#tablesVersion = version
    const inputs = tables.reads.sourcesOf(this.partition, this.#bucketId, this.#key ?? noBytes)
    this.#iterator = new MergingIterator({ ...neverDrops, inputs })
    return this.#iterator
  }

  /**
   * Updates the pass after a record was published in memory. `gone` is the record that it replaced
   * there. If that is 0, `hidden` is the table record that it now hides, if any.
   */
  published(hash: number, address: number, gone: number, hidden: FoundRecord | undefined): void {
    const isBehind = hash >>> 0 < this.#hashEnd
    if (gone !== 0 && isBehind) this.#remove(gone)
    if (hidden !== undefined && (this.isDone || this.#isVisited(hidden.u8, hidden.i32, hidden.at))) {
      this.collector.remove(hidden.u8, hidden.i32, hidden.at)
    }
    if (isBehind) this.#add(address)
  }

  /** Updates the pass before a record leaves memory because a table has it now. */
  flushed(hash: number, address: number): void {
    if (this.isDone) return
    if (hash >>> 0 < this.#hashEnd) this.#remove(address)
    if (this.#isVisitedInTables(address)) this.#add(address)
  }

  #isVisitedInTables(address: number): boolean {
    const { arena } = this.#source
    const slab = address >>> wordsPerSlabBits
    return this.#isVisited(arena.u8[slab]!, arena.i32[slab]!, (address & slabWordMask) << 2)
  }

  #isVisited(u8: Uint8Array, i32: Int32Array, at: number): boolean {
    if (this.#key === undefined) return false
    return compareRecordKey(u8, i32, at, this.#bucketId, this.#key, 0, this.#key.length) <= 0
  }

  #add(address: number): void {
    const { arena } = this.#source
    const slab = address >>> wordsPerSlabBits
    this.collector.add(arena.u8[slab]!, arena.i32[slab]!, (address & slabWordMask) << 2)
  }

  #remove(address: number): void {
    const { arena } = this.#source
    const slab = address >>> wordsPerSlabBits
    this.collector.remove(arena.u8[slab]!, arena.i32[slab]!, (address & slabWordMask) << 2)
  }
}
