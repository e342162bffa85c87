/**
 * Writes one SSTable (sstable.ts). Records are added in order, and blocks are written in portions
 * of 256 KiB. Directory, separators and filter hashes stay in memory until the end: about 25 bytes
 * per key. It blocks on the disk, so it runs on a job thread.
 *
 * The file is valid only after `finish` has returned and its directory is synced. After an error,
 * call `abandon` and remove it.
 */

import { assert } from '../../../../base/assert.ts'
import { ByteWriter, copyBytes, copyWords, noBytes, pad4 } from '../../../../base/bytes.ts'
import { SunwiseError } from '../../../../base/errors.ts'
import { KeyHash } from '../../../../base/hashing/key-hash.ts'
import { type BufferAllocator, plainAllocator } from '../../../../base/memory/buffer-allocator.ts'
import { StorageLimits } from '../../../../config.ts'
import type { Crc32, Disk, DiskFile } from '../../../../env.ts'
import type { ActorId } from '../../../../model/versions/version-set.ts'
import { bucketIdAt, keyBytesAt, purgeTimeMs, RecordFlag, recordHeaderBytes, sizeAt } from '../../record.ts'
import { encodeOutline } from '../../record-outline.ts'
import { PurgeTimeSampler } from '../purge-times.ts'
import { bandCountOf, bucketsCountedMax, emptyBitmapOf, type TableStats } from '../table-stats.ts'
import { addToFilter, filterLineBytes, filterLines, filterProbes, filterSeed } from './bloom-filter.ts'
import { KeySampler } from './key-sample.ts'
import { LeafIndexWriter } from './leaf-index-writer.ts'
import { RangeFilterBuilder } from './range-filter.ts'
import { SharingTailWriter, TailWriter } from './separator-tails.ts'
import {
  type BlockCodec,
  blockBytesWanted,
  blockHeaderBytes,
  blockOffsetBytes,
  compareRecordKey,
  directoryEntryWords,
  fitsBlock,
  footMagic,
  indexEntryWords,
  MetaWord,
  metaHeaderWords,
  metaMagics,
  outlineFlag,
  sharedBlockBytesMax,
  sortByte,
  storeSeparator,
  type TableFormat,
  type TableId,
  tableBytesMax,
  tableFootBytes,
  tableHeadBytes,
  tableHeadOf,
} from './sstable.ts'
import { markOf, TableDotsBuilder } from './table-dots.ts'
import { WordBuffer } from './word-buffer.ts'

export type TableWriterOptions = {
  /** A new, empty file, or that of a growing table (table-journal.ts). */
  readonly file: DiskFile
  /** The file offset and the number of the first block. Default: the file begins here. */
  readonly start?: { readonly offset: number; readonly block: number } | undefined
  /**
   * Returns the size of a block, if the file has all blocks already. The writer then writes only
   * what follows them. Add their records, and call `closeBlock` at the end of each.
   */
  readonly storedBytesOf?: (block: number) => number
  readonly tableId: TableId
  /** See `tableFormatIn`. All pieces of a growing table have one format. Default: 8, which every release reads. */
  readonly format?: TableFormat | undefined
  readonly crc32: Crc32
  /** Size of the filter, in bits per key. */
  readonly bitsPerKey: number
  /** The actors that the records name by index. */
  readonly actors: readonly ActorId[]
  /** Gives the table a leaf index, which may need a scratch file on the table's disk. Default: none. */
  readonly leafIndex?: { readonly disk: Disk } | undefined
  /** Compresses blocks that shrink by at least an eighth. Default: no compression. */
  readonly codec?: BlockCodec | undefined
  /** Called with the size of each block before it is written. It may wait, to slow the writer down. */
  readonly throttle: (bytes: number) => void
  /** Maximum file offset of the blocks' end. Default: the limit of the format. */
  readonly bytesMax?: number | undefined
  /** Where buffers come from. Default: new memory. */
  readonly memory?: BufferAllocator
}

/** Describes a finished table. */
export type WrittenTable = Omit<TableStats, 'tableId' | 'retainedTombstones' | 'deadBytes'>

/** The bytes [at, at + bytes) of the heap. */
type StoredPrefix = { readonly at: number; readonly bytes: number }

const noPrefix: StoredPrefix = { at: 0, bytes: 0 }
/** A partition stores its own prefix only if that takes at most this many bytes for each of its blocks. */
const prefixBytesPerBlockMax = 8
const portionBytes = 256 * 1024
/** Words in one chunk of `#hashes`. */
const hashWords = 8192
const sortKeyBytesMax = 4 + StorageLimits.storedKeyBytesMax

export class TableWriter {
  readonly #options: TableWriterOptions
  readonly #format: TableFormat
  readonly #memory: BufferAllocator
  readonly #hash = new KeyHash(filterSeed)
  readonly #rangeFilter = new RangeFilterBuilder((low, high) => this.#addHash(low, high))
  readonly #leafIndex: LeafIndexWriter | undefined

  // The portion that is not written yet. The open block is at its end.
  #u8: Uint8Array
  #i32: Int32Array
  /** Bytes of complete blocks in the portion, and the portion's file offset. */
  #portion = 0
  #written = 0

  // The open block.
  #blockRecords = 0
  /** Size of its header and outline, and of its records. */
  #payloadOffset = blockHeaderBytes
  #payload = 0
  #offsets = new Uint16Array(blockBytesWanted / recordHeaderBytes)
  /** Offset in the portion of the last added record. */
  #last = -1

  // The open partition.
  #partition = -1
  #firstPartition = -1
  /** Separators of the open partition's blocks, one after the other, and where each ends. The first one is empty. */
  #separators: Uint8Array
  #separatorEnds: number[] = []
  #partitionBlock = 0
  #lastKey = new Uint8Array(sortKeyBytesMax)
  #lastKeyBytes = 0

  // Contents of the meta.
  #blocks = 0
  /** An entry gets its file offset when the block ends, and its separator when the partition ends. */
  readonly #index: WordBuffer
  #directory: number[] = []
  readonly #heap = new ByteWriter(4096)
  readonly #tails: TailWriter
  /** The prefix that was added to the heap last. */
  #prefix: StoredPrefix = noPrefix
  /** Filter hashes, two words each. They are in chunks, because a table may have millions of keys. */
  readonly #hashes: Int32Array[] = []
  #hashCount = 0
  readonly #partitionBytes: number[] = []
  readonly #sampler = new KeySampler()
  readonly #dots = new TableDotsBuilder()
  records = 0
  readonly #buckets = new Map<number, number>()
  /** Bucket of the last record, and its records that `#buckets` does not include yet. */
  #bucketId = -1
  #bucketRecords = 0
  #tombstones = 0
  readonly #purgeTimes = new PurgeTimeSampler()

  constructor(options: TableWriterOptions) {
    this.#options = options
    this.#format = options.format ?? 8
    this.#tails = this.#format > 8 ? new SharingTailWriter(this.#heap) : new TailWriter(this.#heap)
    this.#memory = options.memory ?? plainAllocator
    this.#u8 = this.#memory.allocate(portionBytes + sharedBlockBytesMax)
    this.#i32 = new Int32Array(this.#u8.buffer)
    this.#separators = this.#memory.allocate(1 << 16)
    this.#index = new WordBuffer(this.#memory, 1 << 14)
    this.#u8.set(tableHeadOf(options.tableId, this.#format))
    this.#written = options.storedBytesOf === undefined ? (options.start?.offset ?? 0) : tableHeadBytes
    if (this.#written === 0) this.#portion = tableHeadBytes
    this.#leafIndex =
      options.leafIndex && new LeafIndexWriter({ ...options, ...options.leafIndex, memory: this.#memory })
  }

  /** Size of the file so far, in bytes, including the open block and the leaf index. */
  get bytes(): number {
    return (
      this.#written +
      this.#portion +
      (this.#leafIndex?.bytes ?? 0) +
      (this.#blockRecords === 0 ? 0 : this.#blockBytes(this.#payload, this.#blockRecords))
    )
  }

  /**
   * Copies the record at `at` into the table. Its key must sort after all previous ones.
   *
   * @throws TABLE_TOO_LARGE, and the file's errors
   */
  add(partition: number, u8: Uint8Array, i32: Int32Array, at: number): void {
    if (partition !== this.#partition) this.#beginPartition(partition)
    const bytes = sizeAt(i32, at)
    if (
      this.#blockRecords > 0 &&
      !fitsBlock(this.#blockBytes(this.#payload + bytes, this.#blockRecords + 1), this.#blockRecords + 1)
    ) {
      this.closeBlock()
    }
    const keyStart = at + recordHeaderBytes
    const keyBytes = keyBytesAt(u8, at)
    const bucketId = bucketIdAt(i32, at)
    if (this.#blockRecords === 0) this.#beginBlock(u8, i32, at)
    else {
      const order = compareRecordKey(this.#u8, this.#i32, this.#last, bucketId, u8, keyStart, keyBytes)
      assert(order < 0, 'Records of a table must come in order')
    }
    const to = this.#portion + this.#payloadOffset + this.#payload
    copyWords(i32, at >>> 2, this.#i32, to >>> 2, bytes >>> 2)
    this.#offsets[this.#blockRecords++] = this.#payload >>> 2
    this.#payload += bytes
    this.#purgeTimes.add(bytes, purgeTimeMs(u8, i32, at))
    this.#last = to
    this.#hash.update(bucketId, u8, keyStart, keyStart + keyBytes)
    this.#addHash(this.#hash.low, this.#hash.high)
    if (this.#dots.add(partition - this.#firstPartition, u8, i32, at)) this.#addHash(this.#hash.low, markOf(this.#hash))
    this.#sampler.add(partition, this.#hash.high, u8, i32, at)
    this.#rangeFilter.add(partition, bucketId, u8, keyStart, keyBytes)
    this.#leafIndex?.add(partition, u8, i32, at)
    if (bucketId !== this.#bucketId) this.#countBucket(bucketId)
    this.#bucketRecords++
    this.records++
    if (u8[at + 12]! & RecordFlag.tombstone) this.#tombstones++
  }

  /**
   * Writes the rest of the table and syncs the file. At least one record must have been added. The
   * writer must not be used afterwards.
   *
   * @throws TABLE_TOO_LARGE, and the file's errors
   */
  finish(): WrittenTable {
    const { file } = this.#options
    const blocksEnd = this.#endBlocks()
    const leafIndex = this.#leafIndex?.finish(blocksEnd, this.#firstPartition, this.#partition + 1)
    let metaOffset = blocksEnd
    for (const [position, bytes] of leafIndex?.bytes.entries() ?? []) {
      this.#partitionBytes[position]! += bytes
      metaOffset += bytes
    }
    this.#checkSize(metaOffset)
    const bandBytes = this.#bands()
    const { meta, metaBytes } = this.#meta(blocksEnd, bandBytes, leafIndex?.directory ?? [])
    this.#options.throttle(metaBytes)
    file.writeNow(meta, 0, metaBytes, metaOffset)
    const foot = this.#foot(metaOffset, metaBytes)
    file.writeNow(foot, 0, foot.length, metaOffset + metaBytes)
    for (const buffer of [this.#u8, meta, ...this.#hashes]) this.#memory.release(buffer)
    file.syncNow()
    return this.#describe(metaOffset + metaBytes + foot.length, bandBytes)
  }

  /**
   * Like `finish`, for a piece of a growing table: writes the meta at `offset` of the journal. The
   * result describes the piece as if it were a table.
   */
  finishPiece(journal: DiskFile, offset: number): WrittenTable {
    const blocksEnd = this.#endBlocks()
    const bandBytes = this.#bands()
    const { meta, metaBytes } = this.#meta(blocksEnd, bandBytes, [])
    journal.writeNow(meta, 0, metaBytes, offset)
    for (const each of [this.#options.file, journal]) each.syncNow()
    const fileBytes = tableHeadBytes + bandBytes[0]! + metaBytes + tableFootBytes
    return { ...this.#describe(fileBytes, bandBytes), isGrowing: true }
  }

  /** Writes the last blocks, and returns the file offset of their end. */
  #endBlocks(): number {
    assert(this.records > 0, 'A table must hold a record')
    this.#endPartition()
    this.#countBucket(-1)
    this.#flushPortion()
    return this.#written
  }

  #describe(fileBytes: number, bandBytes: readonly number[]): WrittenTable {
    return {
      firstPartition: this.#firstPartition,
      endPartition: this.#partition + 1,
      fileBytes,
      records: this.records,
      tombstones: this.#tombstones,
      buckets: [...this.#buckets].map(([bucketId, records]) => ({ bucketId, records })),
      bandBytes,
      emptyBitmap: emptyBitmapOf(this.#partitionBytes),
      purgeTimes: this.#purgeTimes.finish(),
    }
  }

  /** Removes what an unfinished table has left on the disk, except for its own file. */
  abandon(): void {
    this.#leafIndex?.abandon()
  }

  #checkSize(bytes: number): void {
    const { bytesMax = tableBytesMax } = this.#options
    if (bytes < bytesMax) return
    const message = `Cannot write a table of more than ${bytesMax} bytes: partition ${this.#partition} cannot be split across tables`
    throw new SunwiseError('TABLE_TOO_LARGE', message)
  }

  /** Adds the records of the last bucket to `#buckets`, and starts counting the next bucket. */
  #countBucket(next: number): void {
    const counted = this.#buckets.get(this.#bucketId)
    if (this.#bucketRecords > 0 && (counted !== undefined || this.#buckets.size < bucketsCountedMax)) {
      this.#buckets.set(this.#bucketId, (counted ?? 0) + this.#bucketRecords)
    }
    this.#bucketId = next
    this.#bucketRecords = 0
  }

  #addHash(low: number, high: number): void {
    const at = (2 * this.#hashCount++) % hashWords
    if (at === 0) this.#hashes.push(new Int32Array(this.#memory.allocate(4 * hashWords).buffer))
    const words = this.#hashes[this.#hashes.length - 1]!
    words[at] = low
    words[at + 1] = high
  }

  #blockBytes(payload: number, records: number): number {
    return this.#payloadOffset + payload + blockOffsetBytes(records)
  }

  #beginPartition(partition: number): void {
    assert(partition > this.#partition, 'Partitions of a table must come in order')
    if (this.#partition < 0) this.#firstPartition = partition
    else this.#endPartition()
    // A partition without records has an empty range of blocks.
    while (this.#directory.length / directoryEntryWords < partition - this.#firstPartition) {
      this.#directory.push(this.#blocks, 0, 0)
      this.#partitionBytes.push(0)
    }
    this.#partition = partition
    this.#partitionBlock = this.#blocks
    this.#partitionBytes.push(0)
    this.#separatorEnds = []
  }

  /** Begins a block for the record at `at`. */
  #beginBlock(u8: Uint8Array, i32: Int32Array, at: number): void {
    const bytes = sizeAt(i32, at)
    const isLarge = this.#format > 8 && !fitsBlock(this.#blockBytes(bytes, 1), 1)
    // A longer outline would save lists less than it costs on disk.
    const outline = isLarge ? encodeOutline(u8, i32, at, bytes / 2) : undefined
    if (outline !== undefined) this.#payloadOffset += outline.length + 4
    this.#ensureCapacity(this.#portion + this.#blockBytes(bytes, 1))
    if (outline !== undefined) this.#u8.set(outline, this.#portion + blockHeaderBytes)
    const isFirst = this.#blocks === this.#partitionBlock
    const keyStart = at + recordHeaderBytes
    this.#separatorEnds.push(isFirst ? 0 : this.#addSeparator(bucketIdAt(i32, at), u8, keyStart, keyBytesAt(u8, at)))
  }

  /**
   * Adds the shortest prefix of a sort key that is greater than the last key of the previous block.
   * Returns where the separator ends.
   */
  #addSeparator(bucketId: number, u8: Uint8Array, keyStart: number, keyBytes: number): number {
    const lastKey = this.#lastKey
    const bytes = 4 + keyBytes
    let same = 0
    while (same < this.#lastKeyBytes && same < bytes && lastKey[same] === sortByte(bucketId, u8, keyStart, same)) same++
    assert(
      same < bytes && (same === this.#lastKeyBytes || lastKey[same]! < sortByte(bucketId, u8, keyStart, same)),
      'Records of a table must come in order',
    )
    const start = this.#separatorEnds.at(-1)!
    const end = start + same + 1
    if (end > this.#separators.length) {
      this.#separators = this.#grown(this.#separators, 2 * end)
    }
    for (let index = 0; index <= same; index++) {
      this.#separators[start + index] = sortByte(bucketId, u8, keyStart, index)
    }
    return end
  }

  /** Ends the open block, which must have a record. `add` does so when the block is full. */
  closeBlock(): void {
    const { storedBytesOf } = this.#options
    const offset = this.#written + this.#portion
    this.#rememberLastKey()
    const bytes = storedBytesOf === undefined ? this.#encodeBlock() : storedBytesOf(this.#blocks)
    this.#checkSize(offset + bytes + (this.#leafIndex?.bytes ?? 0))
    const entry = this.#index.append(indexEntryWords)
    this.#index.i32[entry] = offset / 4
    this.#blocks++
    this.#partitionBytes[this.#partition - this.#firstPartition]! += bytes
    this.#blockRecords = 0
    this.#payloadOffset = blockHeaderBytes
    this.#payload = 0
    if (storedBytesOf !== undefined) {
      this.#written += bytes
      return
    }
    this.#portion += bytes
    if (this.#portion >= portionBytes) this.#flushPortion()
    this.#options.throttle(bytes)
  }

  /** Completes the open block in the portion, and returns its size. */
  #encodeBlock(): number {
    const start = this.#portion
    const payloadStart = start + this.#payloadOffset
    const hasOutline = this.#payloadOffset > blockHeaderBytes
    const rawPayload = this.#payload + blockOffsetBytes(this.#blockRecords)
    let at = payloadStart + this.#payload
    this.#i32[(payloadStart + rawPayload - 4) >>> 2] = 0
    for (let index = 0; index < this.#blockRecords; index++) {
      this.#u8[at++] = this.#offsets[index]!
      this.#u8[at++] = this.#offsets[index]! >>> 8
    }
    let rawBytes = 0
    let payload = rawPayload
    const packed = this.#options.codec?.compress(this.#u8.subarray(payloadStart, payloadStart + rawPayload))
    if (packed !== undefined && packed.length <= rawPayload - rawPayload / 8) {
      rawBytes = rawPayload
      payload = pad4(packed.length)
      this.#i32[(payloadStart + payload - 4) >>> 2] = 0
      this.#u8.set(packed, payloadStart)
    }
    const bytes = this.#payloadOffset + payload
    const word = start >>> 2
    this.#i32[word + 1] = bytes
    this.#i32[word + 2] = rawBytes
    this.#i32[word + 3] = this.#blockRecords | (hasOutline ? outlineFlag : 0) | (this.#partition << 16)
    this.#i32[word + 4] = this.#options.tableId.low
    this.#i32[word + 5] = (this.#options.start?.block ?? 0) + this.#blocks
    if (hasOutline) this.#i32[(payloadStart - 4) >>> 2] = this.#options.crc32(this.#u8, start + 4, payloadStart - 4)
    this.#i32[word] = this.#options.crc32(this.#u8, start + 4, start + bytes)
    return bytes
  }

  #rememberLastKey(): void {
    const keyBytes = keyBytesAt(this.#u8, this.#last)
    const bucketId = bucketIdAt(this.#i32, this.#last)
    for (let index = 0; index < 4; index++) this.#lastKey[index] = sortByte(bucketId, noBytes, 0, index)
    copyBytes(this.#u8, this.#last + recordHeaderBytes, this.#lastKey, 4, keyBytes)
    this.#lastKeyBytes = 4 + keyBytes
  }

  #flushPortion(): void {
    if (this.#portion === 0) return
    this.#options.file.writeNow(this.#u8, 0, this.#portion, this.#written)
    this.#written += this.#portion
    this.#portion = 0
  }

  /** Returns a buffer of at least `bytes` that starts with the content of `view`, and releases `view`. */
  #grown(view: ArrayBufferView, bytes: number): Uint8Array {
    const grown = this.#memory.allocate(bytes)
    grown.set(new Uint8Array(view.buffer, 0, view.byteLength))
    this.#memory.release(view)
    return grown
  }

  #ensureCapacity(bytes: number): void {
    if (bytes <= this.#u8.length) return
    const grown = this.#grown(this.#u8, bytes + blockBytesWanted)
    this.#u8 = grown
    this.#i32 = new Int32Array(grown.buffer)
  }

  #endPartition(): void {
    if (this.#blockRecords > 0) this.closeBlock()
    const separators = this.#separators
    const { at: prefixAt, bytes: prefixBytes } = this.#storePrefix(this.#commonPrefix())
    this.#directory.push(this.#partitionBlock, prefixAt, prefixBytes)
    const index = this.#index.i32
    for (let position = 0; position < this.#separatorEnds.length; position++) {
      const end = this.#separatorEnds[position]!
      const start = position === 0 ? end : this.#separatorEnds[position - 1]! + prefixBytes
      storeSeparator(index, (this.#partitionBlock + position) * indexEntryWords, separators, start, end, this.#tails)
    }
  }

  /**
   * Returns the prefix for the open partition, whose separators share `bytes`. A flush has few blocks
   * of each partition, so their prefixes could be most of its index. Such a partition takes as much
   * of the previous prefix as matches.
   */
  #storePrefix(bytes: number): StoredPrefix {
    if (bytes === 0) return noPrefix
    const previous = this.#prefix
    if (this.#format > 8 && previous !== noPrefix) {
      const heap = this.#heap.written
      let same = 0
      while (same < Math.min(bytes, previous.bytes) && heap[previous.at + same] === this.#separators[same]) same++
      const isTooLong = bytes > prefixBytesPerBlockMax * this.#separatorEnds.length
      if (same === bytes || isTooLong) return { at: previous.at, bytes: same }
    }
    this.#prefix = { at: this.#heap.length, bytes }
    this.#heap.raw(this.#separators, 0, bytes)
    return this.#prefix
  }

  /**
   * Returns the length of the prefix that all separators share, except the first, which is empty.
   * They are sorted, so comparing the second with the last is enough.
   */
  #commonPrefix(): number {
    const count = this.#separatorEnds.length
    if (count < 2) return 0
    const separators = this.#separators
    const last = this.#separatorEnds[count - 2]!
    const bytes = Math.min(this.#separatorEnds[1]!, this.#separatorEnds[count - 1]! - last)
    let same = 0
    while (same < bytes && separators[same] === separators[last + same]) same++
    return same
  }

  #bands(): number[] {
    const partitions = this.#partitionBytes.length
    const count = bandCountOf(partitions)
    const bands = new Array<number>(count).fill(0)
    for (const [partition, bytes] of this.#partitionBytes.entries()) {
      bands[Math.floor((partition * count) / partitions)]! += bytes
    }
    return bands
  }

  #meta(
    blocksEnd: number,
    bandBytes: readonly number[],
    leafDirectory: readonly number[],
  ): { readonly meta: Uint8Array; readonly metaBytes: number } {
    const { tableId, bitsPerKey, actors, crc32 } = this.#options
    const lines = filterLines(this.#hashCount, bitsPerKey)
    const probes = filterProbes(bitsPerKey)
    const partitions = this.#directory.length / directoryEntryWords
    const keySample = this.#heap.length
    this.#sampler.finish(this.#heap)
    const { least, greatest } = this.#rangeFilter.finish()
    this.#heap.raw(least)
    this.#heap.raw(greatest)
    const heap = this.#heap.toBytes()
    const filter = metaHeaderWords
    const directory = filter + (lines * filterLineBytes) / 4
    const index = directory + (partitions + 1) * directoryEntryWords
    const actorTable = index + (this.#blocks + 1) * indexEntryWords
    const bands = actorTable + 2 * actors.length
    const leafDirectoryWord = bands + bandBytes.length
    const dots = this.#dots.finish()
    const dotsWord = leafDirectoryWord + leafDirectory.length
    const heapWord = dotsWord + dots.length
    const bytes = Math.ceil((heapWord * 4 + heap.length) / 64) * 64
    const meta = this.#memory.allocate(bytes).fill(0)
    const words = new Int32Array(meta.buffer)
    words[MetaWord.magic] = metaMagics[this.#format]
    words[MetaWord.bytes] = bytes
    words[MetaWord.tableIdLow] = tableId.low
    words[MetaWord.tableIdHigh] = tableId.high
    words[MetaWord.firstPartition] = this.#firstPartition
    words[MetaWord.partitions] = partitions
    words[MetaWord.blocks] = this.#blocks
    words[MetaWord.filterLines] = lines
    words[MetaWord.filterProbes] = probes
    words[MetaWord.actors] = actors.length
    words[MetaWord.directory] = directory
    words[MetaWord.index] = index
    words[MetaWord.heap] = heapWord
    words[MetaWord.heapBytes] = heap.length
    words[MetaWord.keySample] = keySample
    words[MetaWord.leastKeyBytes] = least.length
    words[MetaWord.greatestKeyBytes] = greatest.length
    words[MetaWord.filter] = filter
    words[MetaWord.actorTable] = actorTable
    words[MetaWord.bands] = bands
    words[MetaWord.bandCount] = bandBytes.length
    words[MetaWord.leafDirectory] = leafDirectoryWord
    words[MetaWord.leafDirectoryWords] = leafDirectory.length
    words[MetaWord.dots] = dotsWord
    words[MetaWord.dotWords] = dots.length
    words[MetaWord.records] = this.records
    words[MetaWord.tombstones] = this.#tombstones
    words[MetaWord.blocksEndLow] = blocksEnd
    words[MetaWord.blocksEndHigh] = Math.floor(blocksEnd / 0x1_0000_0000)
    for (let key = 0; key < this.#hashCount; key++) {
      const at = (2 * key) % hashWords
      if (at === 0) this.#options.throttle(0)
      const hashes = this.#hashes[Math.floor((2 * key) / hashWords)]!
      addToFilter(words, filter, lines, probes, hashes[at]!, hashes[at + 1]!)
    }
    words.set(this.#directory, directory)
    words[directory + partitions * directoryEntryWords] = this.#blocks
    words.set(this.#index.i32.subarray(0, this.#index.end), index)
    words[index + this.#blocks * indexEntryWords] = blocksEnd / 4
    for (const [position, actor] of actors.entries()) {
      words[actorTable + 2 * position] = actor.low
      words[actorTable + 2 * position + 1] = actor.high
    }
    words.set(bandBytes, bands)
    words.set(leafDirectory, leafDirectoryWord)
    words.set(dots, dotsWord)
    meta.set(heap, heapWord * 4)
    words[MetaWord.crc] = crc32(meta, 8, bytes)
    return { meta, metaBytes: bytes }
  }

  #foot(metaOffset: number, metaBytes: number): Uint8Array {
    const { tableId, crc32 } = this.#options
    const foot = new Uint8Array(tableFootBytes)
    const words = new Int32Array(foot.buffer)
    words[0] = footMagic
    words[2] = metaOffset
    words[3] = Math.floor(metaOffset / 0x1_0000_0000)
    words[4] = metaBytes
    words[5] = this.#format
    words[6] = tableId.low
    words[7] = tableId.high
    words[1] = crc32(foot, 8, tableFootBytes)
    return foot
  }
}
