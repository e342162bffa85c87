/**
 * Finds a key in the tables of a shard, on any thread. It pins the view and visits the runs of the
 * key's partition, newest first. For each run it tests the filter, then looks for the record in the
 * record cache. Then it looks for the one block that can hold the key, first in the block cache and
 * then in the file. If that block is larger than a frame of the block cache, the cache gets only
 * the record: a value of 1 KB then takes one frame instead of three.
 *
 * `seek` reads the file only while reads are fast (inline-read-policy.ts). Otherwise it returns
 * that it needs a block, which `load` reads without blocking. Every block from the file is checked
 * before it is searched. A damaged block throws TABLE_CORRUPT, and is never mistaken for a value or
 * a missing key.
 *
 * table-view.ts explains why no table disappears during a search. There is one finder per thread
 * and shard.
 */

import { assert } from '../../../../base/assert.ts'
import { copyWords } from '../../../../base/bytes.ts'
import { SunwiseError } from '../../../../base/errors.ts'
import { KeyHash } from '../../../../base/hashing/key-hash.ts'
import type { Crc32, Disk } from '../../../../env.ts'
import type { DotBounds } from '../../../../model/versions/dot-bounds.ts'
import { SharedCache } from '../../memory/shared-cache.ts'
import { recordHeaderBytes, sizeAt, translateActors } from '../../record.ts'
import { filterSeed } from '../format/bloom-filter.ts'
import {
  type BlockCodec,
  blockBytesAt,
  blockHeaderBytes,
  blockPayloadOffset,
  blockRawBytes,
  blockRecords,
  compareRecordKey,
  findInBlock,
  isBlock,
  setPlainPayload,
  sharedBlockBytesMax,
} from '../format/sstable.ts'
import { decompressBlock } from '../format/sstable-iterator.ts'
import { blockOffset, findBlock, metaActors, metaMayContain } from '../format/sstable-meta.ts'
import { includeTableDots, markOf } from '../format/table-dots.ts'
import { isAfterTable, pieceMayContain } from '../format/table-journal.ts'
import type { ReadPolicy } from './inline-read-policy.ts'
import { type LoadedBlock, noBlocks, releaseBlocks, takeBlockBuffer } from './loaded-blocks.ts'
import { PartitionFlags } from './partition-flags.ts'
import { noHandle, pinWords, runsMax, SlotWord, slotWords, type TableMemory, ViewWord } from './table-view.ts'

export type TableFinderOptions = {
  readonly disk: Pick<Disk, 'readHandleNow' | 'readHandle'>
  readonly memory: TableMemory
  readonly crc32: Crc32
  readonly codec: BlockCodec | undefined
  /** Number of this thread among the shard's readers. It selects the thread's pin. */
  readonly reader: number
  /** Decides when `seek` may block on the file. Default: always. */
  readonly readPolicy?: ReadPolicy | undefined
}

/**
 * Results of `seek`. `waits`: a block must be read first, see `load`. `changing`: the shard
 * thread has been changing the view for too long. It is waiting for a CPU, or has crashed.
 */
export const Seek = { absent: 0, found: 1, waits: 2, changing: 3 } as const

/** A block that a search needs. */
export type WantedBlock = {
  handle: number
  opening: number
  block: number
  offset: number
  bytes: number
}

/** A cached record is named by its key's hash with this bit, which no block number has. */
const recordPieceBit = 1 << 31
/** Size of the buffer kept between reads, in bytes. A larger block gets a temporary one. */
const keptBytes = 64 * 1024
/**
 * Maximum attempts to pin the view. Together they take tens of milliseconds. A view change takes
 * less than a millisecond, but the shard thread may be preempted during it.
 */
const pinTriesMax = 1_000_000

export class TableFinder {
  readonly #options: TableFinderOptions
  readonly #control: Int32Array
  readonly #runs: Int32Array
  readonly #slots: Int32Array
  readonly #pins: Int32Array
  readonly #pin: number
  readonly #metaU8: readonly Uint8Array[]
  readonly #metaI32: readonly Int32Array[]
  readonly #hash = new KeyHash(filterSeed)
  readonly #found = new Int32Array(runsMax)
  readonly #blocks: SharedCache
  readonly #records: SharedCache
  /** Flags of the shard's partitions. */
  readonly flags: PartitionFlags
  // Allocated at the first use: jobs that only test filters create many finders.
  #buffer = new Uint8Array(0)
  #words = new Int32Array(this.#buffer.buffer)

  /** Position of the record that `seek` found. Valid until the next call. */
  u8: Uint8Array = this.#buffer
  i32: Int32Array = this.#words
  at = 0

  /** Version of the view that the last search used. */
  version = 0
  /** The block that the last `seek` needs, if it returned `waits`. */
  readonly wanted: WantedBlock = { handle: 0, opening: 0, block: 0, offset: 0, bytes: 0 }
  #loaded: readonly LoadedBlock[] = noBlocks

  /** Bytes that `seek` has read from files. */
  bytesRead = 0
  /** Counters for statistics and tests. */
  filterProbes = 0
  blockHits = 0
  recordHits = 0

  constructor(options: TableFinderOptions) {
    this.#options = options
    const { control, runs, slots, pins, metas } = options.memory
    this.#control = new Int32Array(control)
    this.#runs = new Int32Array(runs)
    this.#slots = new Int32Array(slots)
    this.#pins = new Int32Array(pins)
    this.#pin = options.reader * pinWords
    assert(this.#pin < this.#pins.length, 'Each reader must have a pin slot')
    this.#metaU8 = metas.map((slab) => new Uint8Array(slab))
    this.#metaI32 = metas.map((slab) => new Int32Array(slab))
    this.#blocks = new SharedCache(options.memory.blocks)
    this.#records = new SharedCache(options.memory.records)
    this.flags = new PartitionFlags(control)
  }

  /** Whether the shard has no tables. */
  get isEmpty(): boolean {
    return Atomics.load(this.#control, ViewWord.tables) === 0
  }

  /**
   * Finds the newest record of a key, and sets `u8`, `i32` and `at`. After Seek.waits, call `load`,
   * and call again with all blocks that were loaded for this search. The shard thread never gets
   * Seek.changing, but any other thread must expect it.
   *
   * @throws TABLE_CORRUPT, DISK_FAILED
   */
  seek(
    partition: number,
    bucketId: number,
    key: Uint8Array,
    keyStart: number,
    keyBytes: number,
    loaded: readonly LoadedBlock[] = noBlocks,
  ): number {
    this.#loaded = loaded
    return this.#lookup(partition, bucketId, key, keyStart, keyBytes, 'readBlocks')
  }

  /**
   * Reads the block that the last `seek` needs, without blocking. `done` runs later. The next
   * `seek` throws if the read has failed.
   *
   * The view is not pinned meanwhile, so the table may be closed and its handle reused. Whatever is
   * read then does no harm: the block is tagged with the table's `opening` number, which no other
   * table gets.
   */
  load(done: (loaded: LoadedBlock) => void): void {
    const { handle, opening, block, offset, bytes } = this.wanted
    const { version } = this
    const u8 = takeBlockBuffer(bytes)
    Atomics.add(this.#control, ViewWord.slowReads, 1)
    Atomics.add(this.#control, ViewWord.loads, 1)
    this.#options.disk.readHandle(handle, u8, 0, bytes, offset, (error, read) =>
      done({ version, opening, block, u8: read === bytes ? u8 : u8.subarray(0, read), error }),
    )
  }

  /** Takes back the blocks of a search that has ended. */
  release(loaded: readonly LoadedBlock[]): void {
    releaseBlocks(loaded)
  }

  /** Tests only the filters and reads no file. False: no table has the key. */
  mayHold(partition: number, bucketId: number, key: Uint8Array, keyStart: number, keyBytes: number): boolean {
    return this.#lookup(partition, bucketId, key, keyStart, keyBytes, 'probeFilters') === Seek.found
  }

  /**
   * Raises `bounds` to the dots of all tables that may have a key, and reads no file. Returns false
   * if no table has the key, or if only its record can tell (table-dots.ts).
   */
  includeDots(
    bounds: DotBounds,
    partition: number,
    bucketId: number,
    key: Uint8Array,
    keyStart: number,
    keyBytes: number,
  ): boolean {
    const hash = this.#hash
    hash.update(bucketId, key, keyStart, keyStart + keyBytes)
    const runs = this.#pinRuns(partition)
    try {
      let mayHold = false
      for (let run = 0; run < runs; run++) {
        const slot = this.#found[run]! * slotWords
        if (this.#slots[slot + SlotWord.handle] === noHandle) return false
        const i32 = this.#metaI32[this.#slots[slot + SlotWord.slab]!]!
        const base = this.#slots[slot + SlotWord.meta]!
        if (!metaMayContain(i32, base, hash.low, hash.high)) continue
        // The filter of a growing table passes every mark.
        if (metaMayContain(i32, base, hash.low, markOf(hash))) return false
        includeTableDots(bounds, i32, base, partition)
        mayHold = true
      }
      return mayHold
    } finally {
      Atomics.store(this.#pins, this.#pin, 0)
    }
  }

  /** The version of the view at this moment. */
  get currentVersion(): number {
    return Atomics.load(this.#control, ViewWord.version)
  }

  #lookup(
    partition: number,
    bucketId: number,
    key: Uint8Array,
    keyStart: number,
    keyBytes: number,
    method: 'readBlocks' | 'probeFilters',
  ): number {
    const isProbe = method === 'probeFilters'
    const runs = this.#pinRuns(partition)
    try {
      if (runs === 0) return Seek.absent
      if (runs < 0) return isProbe ? Seek.found : Seek.changing
      return this.#search(runs, partition, bucketId, key, keyStart, keyBytes, isProbe)
    } finally {
      Atomics.store(this.#pins, this.#pin, 0)
    }
  }

  /**
   * Pins the current view and copies the runs of a partition to `#found`. Returns their number.
   * Returns -1 after too many failed tries, which usually means that the shard thread has crashed.
   */
  #pinRuns(partition: number): number {
    for (let tries = 0; tries < pinTriesMax; tries++) {
      const version = Atomics.load(this.#control, ViewWord.version)
      Atomics.store(this.#pins, this.#pin, version)
      let runs = 0
      for (let at = partition * runsMax; runs < runsMax; at++, runs++) {
        const run = Atomics.load(this.#runs, at)
        if (run === 0) break
        this.#found[runs] = run - 1
      }
      // The version is even and unchanged, so the pin was set before any table named here could be
      // closed.
      if ((version & 1) === 0 && Atomics.load(this.#control, ViewWord.version) === version) {
        this.version = version
        return runs
      }
    }
    return -1
  }

  #search(
    runs: number,
    partition: number,
    bucketId: number,
    key: Uint8Array,
    keyStart: number,
    keyBytes: number,
    isProbe: boolean,
  ): number {
    this.#hash.update(bucketId, key, keyStart, keyStart + keyBytes)
    for (let run = 0; run < runs; run++) {
      const slot = this.#found[run]! * slotWords
      if (this.#slots[slot + SlotWord.handle] === noHandle) {
        if (isProbe) return Seek.found
        const idLow = this.#slots[slot + SlotWord.tableIdLow]!
        throw this.#damaged(slot, damagedTable(idLow))
      }
      const slab = this.#slots[slot + SlotWord.slab]!
      const base = this.#slots[slot + SlotWord.meta]!
      const i32 = this.#metaI32[slab]!
      const u8 = this.#metaU8[slab]!
      this.filterProbes++
      if (!metaMayContain(i32, base, this.#hash.low, this.#hash.high)) continue
      const opening = this.#slots[slot + SlotWord.opening]!
      if (!isProbe && this.#findAlone(this.#records, opening, bucketId, key, keyStart, keyBytes)) return Seek.found
      const block = findBlock(u8, i32, base, partition, bucketId, key, keyStart, keyBytes)
      if (block < 0 || !pieceMayContain(i32, base, block, this.#hash)) continue
      // Otherwise an ingest would have to merge the false positives of its own previous piece.
      if (isProbe && isAfterTable(u8, i32, base, bucketId, key, keyStart, keyBytes)) continue
      if (isProbe) return Seek.found
      const found = this.#findInTable(slot, i32, base, block, bucketId, key, keyStart, keyBytes)
      if (found !== Seek.absent) return found
    }
    return Seek.absent
  }

  /** Looks for a record that a cache holds without its block. Two keys may have the same hash. */
  #findAlone(
    cache: SharedCache,
    opening: number,
    bucketId: number,
    key: Uint8Array,
    keyStart: number,
    keyBytes: number,
  ): boolean {
    if (!cache.find(opening, this.#hash.low | recordPieceBit)) return false
    const { i32, start } = cache
    const bytes = sizeAt(i32, start)
    if (bytes > cache.frameBytes || bytes < recordHeaderBytes) return false
    if (compareRecordKey(cache.u8, i32, start, bucketId, key, keyStart, keyBytes) !== 0) return false
    if (!this.#copyOut(cache, start, bytes)) return false
    this.recordHits++
    return true
  }

  /** Stores the record that was found without its block, if it fits into a frame. */
  #cacheAlone(cache: SharedCache, opening: number): void {
    const words = sizeAt(this.i32, this.at) >>> 2
    cache.insert(opening, this.#hash.low | recordPieceBit, this.i32, 0, this.i32, this.at >>> 2, words)
  }

  /** Copies a record from a cache to the result buffer. False: it was evicted meanwhile. */
  #copyOut(cache: SharedCache, from: number, bytes: number): boolean {
    this.#ensureCapacity(bytes)
    copyWords(cache.i32, from >>> 2, this.#words, 0, bytes >>> 2)
    if (!cache.isUnchanged()) return false
    this.u8 = this.#buffer
    this.i32 = this.#words
    this.at = 0
    return true
  }

  /** Looks for a key's record in the one block that can hold it. */
  #findInTable(
    slot: number,
    meta: Int32Array,
    base: number,
    block: number,
    bucketId: number,
    key: Uint8Array,
    keyStart: number,
    keyBytes: number,
  ): number {
    const opening = this.#slots[slot + SlotWord.opening]!
    let found = this.#findInCache(opening, block, bucketId, key, keyStart, keyBytes)
    if (found === undefined && this.#findAlone(this.#blocks, opening, bucketId, key, keyStart, keyBytes)) found = true
    if (found === undefined) {
      const loaded = this.#loadedBlock(opening, block)
      const offset = blockOffset(meta, base, block)
      const bytes = blockOffset(meta, base, block + 1) - offset
      const read = loaded === undefined ? this.#read(slot, block, offset, bytes) : this.#take(slot, loaded)
      if (read < 0) return Seek.waits
      const idLow = this.#slots[slot + SlotWord.tableIdLow]!
      if (read !== bytes || !isBlock(this.#buffer, this.#words, 0, bytes, idLow, block, this.#options.crc32)) {
        throw this.#damaged(slot, damagedBlock(idLow, block, offset))
      }
      found = this.#findInBuffer(slot, block, loaded !== undefined, bucketId, key, keyStart, keyBytes)
    }
    if (!found) return Seek.absent
    this.#translate(slot, meta)
    this.#cacheAlone(this.#records, opening)
    return Seek.found
  }

  /** Like `#findInTable`, but only in the block cache. Undefined: the block is not cached. */
  #findInCache(
    opening: number,
    block: number,
    bucketId: number,
    key: Uint8Array,
    keyStart: number,
    keyBytes: number,
  ): boolean | undefined {
    const blocks = this.#blocks
    if (!blocks.find(opening, block)) return undefined
    const { u8, i32, start } = blocks
    const payload = start + blockHeaderBytes
    const blockBytes = blockBytesAt(i32, start)
    if (blockBytes > blocks.frameBytes) {
      if (!blocks.isUnchanged()) return undefined
      // The block spans several frames, so copy all of it.
      this.#ensureCapacity(blockBytes)
      if (!blocks.copyLarge(opening, block, blockBytes >>> 2, this.#words)) return undefined
      this.blockHits++
      this.u8 = this.#buffer
      this.i32 = this.#words
      const records = blockRecords(this.#words, 0)
      this.at = findInBlock(this.u8, this.i32, blockHeaderBytes, blockBytes, records, bucketId, key, keyStart, keyBytes)
      return this.at >= 0
    }
    const end = start + blockBytes
    const at = findInBlock(u8, i32, payload, end, blockRecords(i32, start), bucketId, key, keyStart, keyBytes)
    if (at < 0) {
      if (!blocks.isUnchanged()) return undefined
      this.blockHits++
      return false
    }
    const bytes = sizeAt(i32, at)
    if (bytes > blocks.frameBytes || !this.#copyOut(blocks, at, bytes)) return undefined
    this.blockHits++
    return true
  }

  #loadedBlock(opening: number, block: number): LoadedBlock | undefined {
    for (const loaded of this.#loaded) if (loaded.opening === opening && loaded.block === block) return loaded
    return undefined
  }

  /** Copies a loaded block into the buffer, and returns its length. */
  #take(slot: number, { u8, error }: LoadedBlock): number {
    if (error !== undefined) throw this.#damaged(slot, error)
    this.#ensureCapacity(u8.length)
    this.#buffer.set(u8)
    return u8.length
  }

  /**
   * Reads a block into the buffer, and returns the number of bytes read. -1: reading might block,
   * so `wanted` was set instead.
   */
  #read(slot: number, block: number, offset: number, bytes: number): number {
    const { disk, readPolicy } = this.#options
    if (readPolicy !== undefined && !readPolicy.mayWait()) {
      const { wanted } = this
      wanted.handle = this.#slots[slot + SlotWord.handle]!
      wanted.opening = this.#slots[slot + SlotWord.opening]!
      wanted.block = block
      wanted.offset = offset
      wanted.bytes = bytes
      return -1
    }
    this.#ensureCapacity(bytes)
    const startMs = readPolicy === undefined ? 0 : readPolicy.begin()
    let read: number
    try {
      read = disk.readHandleNow(this.#slots[slot + SlotWord.handle]!, this.#buffer, 0, bytes, offset)
    } catch (error) {
      throw error instanceof SunwiseError ? this.#damaged(slot, error) : error
    }
    this.bytesRead += read
    if (readPolicy?.end(startMs, bytes) === true) Atomics.add(this.#control, ViewWord.slowReads, 1)
    return read
  }

  /** Reports damage or a read error to the shard thread, which then checks the table. */
  #damaged(slot: number, error: SunwiseError): SunwiseError {
    Atomics.store(this.#control, ViewWord.damagedTable, this.#slots[slot + SlotWord.tableIdLow]!)
    Atomics.add(this.#control, ViewWord.damagedReads, 1)
    return error
  }

  /**
   * Looks for a key's record in the block in the buffer, and adds the block or the record to the
   * block cache. Both keep the table's actor indices there. Caches the block of one large record
   * only from a slow disk: otherwise the kernel's cache is as fast.
   */
  #findInBuffer(
    slot: number,
    block: number,
    wasLoaded: boolean,
    bucketId: number,
    key: Uint8Array,
    keyStart: number,
    keyBytes: number,
  ): boolean {
    const words = this.#words
    const rawBytes = blockRawBytes(words, 0)
    let start = blockPayloadOffset(words, 0)
    let end = blockBytesAt(words, 0)
    this.u8 = this.#buffer
    this.i32 = words
    if (rawBytes > 0) {
      const path = `table of handle ${this.#slots[slot + SlotWord.handle]}`
      this.u8 = decompressBlock(this.#buffer, words, 0, this.#options.codec, path)
      this.i32 = new Int32Array(this.u8.buffer)
      start = 0
      end = rawBytes
    }
    // The cache holds blocks uncompressed, and without outlines.
    setPlainPayload(words, end - start)
    const opening = this.#slots[slot + SlotWord.opening]!
    const headWords = blockHeaderBytes >>> 2
    const payloadWords = (end - start) >>> 2
    const { frameBytes } = this.#blocks
    this.at = findInBlock(this.u8, this.i32, start, end, blockRecords(words, 0), bucketId, key, keyStart, keyBytes)
    if ((headWords + payloadWords) * 4 <= frameBytes)
      this.#blocks.insert(opening, block, words, headWords, this.i32, start >>> 2, payloadWords)
    else if (this.at >= 0 && sizeAt(this.i32, this.at) <= frameBytes) this.#cacheAlone(this.#blocks, opening)
    else if (wasLoaded || end - start <= sharedBlockBytesMax)
      this.#blocks.insertLarge(opening, block, words, headWords, this.i32, start >>> 2, payloadWords)
    return this.at >= 0
  }

  /** Replaces the record's actor indices by those of this shard. */
  #translate(slot: number, meta: Int32Array): void {
    const indices = this.#slots[slot + SlotWord.actorIndices]!
    if (indices === 0) return
    const slab = this.#options.memory.metas[this.#slots[slot + SlotWord.slab]!]!
    const actors = metaActors(meta, this.#slots[slot + SlotWord.meta]!).length
    translateActors(this.u8, this.i32, this.at, new Uint16Array(slab, indices * 4, actors))
  }

  #ensureCapacity(bytes: number): void {
    const isLarge = this.#buffer.length > keptBytes
    if (bytes <= this.#buffer.length && !(isLarge && bytes <= keptBytes)) return
    this.#buffer = new Uint8Array(Math.max(keptBytes, (bytes + 4095) & ~4095))
    this.#words = new Int32Array(this.#buffer.buffer)
  }
}

/** Returns the error for a table that cannot be read at all. */
export function damagedTable(tableIdLow: number): SunwiseError {
  const low = (tableIdLow >>> 0).toString(16).padStart(8, '0')
  const message = `Cannot read the key: table ...${low}, which may have it, is damaged or missing; restore the data directory from a backup`
  return new SunwiseError('TABLE_CORRUPT', message)
}

/** Returns the error for a damaged block. */
function damagedBlock(tableIdLow: number, block: number, offset: number): SunwiseError {
  const low = (tableIdLow >>> 0).toString(16).padStart(8, '0')
  const message = `Cannot read the key: block ${block} at byte ${offset} of table ...${low} is damaged; restore the data directory from a backup`
  return new SunwiseError('TABLE_CORRUPT', message)
}
