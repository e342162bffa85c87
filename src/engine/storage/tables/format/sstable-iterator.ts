/**
 * Iterates in order over the records in a range of an SSTable's partitions. It reads several blocks
 * at a time, and checks each block before it returns a record of it. It blocks on the disk, so use
 * it only on threads that may wait.
 */

import { assert } from '../../../../base/assert.ts'
import { SunwiseError } from '../../../../base/errors.ts'
import { type BufferAllocator, plainAllocator } from '../../../../base/memory/buffer-allocator.ts'
import type { Crc32, DiskFile } from '../../../../env.ts'
import type { PartitionRange } from '../partition-range.ts'
import {
  type BlockCodec,
  blockBytesAt,
  blockHeaderBytes,
  blockPartition,
  blockPayloadOffset,
  blockRawBytes,
  blockRecords,
  bytesThroughOutline,
  compareRecordKey,
  hasOutline,
  isBlock,
  isBlockInOrder,
  isBlockOutline,
  MetaWord,
  startInBlock,
} from './sstable.ts'
import {
  blockOffset,
  findBlock,
  firstBlockOf,
  firstReadBytes,
  partitionOfBlock,
  planRead,
  tableCorrupt,
} from './sstable-meta.ts'

export type TableIteratorOptions = PartitionRange & {
  readonly file: Pick<DiskFile, 'path' | 'readNow'>
  /** The table's meta, with or without its filter. */
  readonly meta: Int32Array
  readonly crc32: Crc32
  readonly codec?: BlockCodec | undefined
  /** Ends a reverse iteration with this block. Default: the first one of `firstPartition`. */
  readonly firstBlock?: number
  /** Ends the iteration before this block. Default: the first one of `endPartition`. */
  readonly endBlock?: number
  /** Yields the outline of a record (../../record-outline.ts) if its block has one, and skips the rest of that block. */
  readonly outlines?: boolean | undefined
  /** Bytes to read at a time. A larger block is read whole. */
  readonly portionBytes: number
  /** Lets portions grow up to this size, for a reader that may stop early or read on for long. */
  readonly portionBytesMax?: number | undefined
  /** Called with the size of each block before the block is checked. It may wait, to slow the reader down. */
  readonly throttle: (bytes: number) => void
  /** Partitions whose damaged blocks are skipped. Any other damaged block throws TABLE_CORRUPT. */
  readonly skipsDamageIn?: readonly number[] | undefined
  /**
   * Returns the end of the blocks that may be read now, given the next block and the range's end.
   * If it returns `block`, the iteration ends there. Default: `end`.
   */
  readonly reach?: ((block: number, end: number) => number) | undefined
  /** Where buffers come from. Default: new memory. */
  readonly memory?: BufferAllocator | undefined
}

const portionGrowth = 4

export class TableIterator {
  readonly #options: TableIteratorOptions
  readonly #memory: BufferAllocator
  readonly #metaU8: Uint8Array
  readonly #firstBlock: number
  readonly #endBlock: number
  /** The block that `next` opens after the current one. */
  #nextBlock: number

  // The part of the file in memory: the blocks [#portionBlock, #portionEnd). With `outlines`, it may
  // have only the beginning of the last one.
  #portionU8: Uint8Array
  #portionI32: Int32Array
  #portionBlock = 0
  #portionEnd = 0
  #portionBytes = 0
  #nextPortionBytes: number

  // The current block.
  #payload = 0
  #payloadEnd = 0
  #records = 0
  #record = 0

  /** Position of the current record. Valid until the next call of `next` or `seek`. */
  u8: Uint8Array
  i32: Int32Array
  at = -1
  partition = -1

  constructor(options: TableIteratorOptions) {
    this.#options = options
    const { meta, firstPartition, endPartition, portionBytes } = options
    assert(firstPartition < endPartition, 'An iterator must cover at least one partition')
    this.#metaU8 = new Uint8Array(meta.buffer, meta.byteOffset, meta.byteLength)
    this.#firstBlock = options.firstBlock ?? firstBlockOf(meta, 0, firstPartition)
    this.#nextBlock = this.#firstBlock
    this.#endBlock = options.endBlock ?? firstBlockOf(meta, 0, endPartition)
    this.#memory = options.memory ?? plainAllocator
    this.#nextPortionBytes = portionBytes
    this.#portionU8 = this.#memory.allocate(portionBytes)
    this.#portionI32 = new Int32Array(this.#portionU8.buffer)
    this.u8 = this.#portionU8
    this.i32 = this.#portionI32
  }

  /**
   * Moves to the next record; the first call moves to the first one. Returns false at the end.
   *
   * @throws TABLE_CORRUPT, DISK_FAILED
   */
  next(): boolean {
    if (this.#record + 1 < this.#records) {
      this.at = this.#startOf(++this.#record)
      return true
    }
    return this.#open(this.#nextBlock)
  }

  /** Moves to the first record from (partition, bucketId, key) on. Returns false if there is none. */
  seek(partition: number, bucketId: number, key: Uint8Array): boolean {
    const { meta, firstPartition } = this.#options
    const from = Math.max(partition, firstPartition)
    const block = from === partition ? findBlock(this.#metaU8, meta, 0, partition, bucketId, key, 0, key.length) : -1
    this.#records = 0
    if (block < 0) return this.#open(firstBlockOf(meta, 0, from))
    if (!this.#open(block) || this.partition !== partition) return this.at >= 0
    const record = this.#seekInBlock(bucketId, key)
    if (record === this.#records) return this.#open(block + 1)
    this.#record = record
    this.at = this.#startOf(record)
    return true
  }

  /**
   * Moves to the last record before (partition, bucketId, key). Returns false if the partition has
   * none. The iterator must cover only this partition.
   */
  seekBefore(partition: number, bucketId: number, key: Uint8Array): boolean {
    const block = findBlock(this.#metaU8, this.#options.meta, 0, partition, bucketId, key, 0, key.length)
    if (block < 0 || !this.#openChecked(block)) return false
    this.#record = this.#seekInBlock(bucketId, key)
    return this.previous()
  }

  /** Moves to the previous record, after `seekBefore`. Returns false at the start. */
  previous(): boolean {
    if (this.#record === 0) {
      const block = this.#nextBlock - 2
      if (block < this.#firstBlock || !this.#openChecked(block)) return false
      this.#record = this.#records
    }
    this.at = this.#startOf(--this.#record)
    return true
  }

  /** Releases the iterator's buffers. The iterator must not be used afterwards. */
  close(): void {
    this.#memory.release(this.#portionU8)
  }

  /** Partition of the next block. After `next` has thrown, that is the block that it failed to read. */
  get nextPartition(): number {
    return partitionOfBlock(this.#options.meta, 0, Math.min(this.#nextBlock, this.#endBlock - 1))
  }

  /** Whether the current record is the last one of its block. */
  get isLastOfBlock(): boolean {
    return this.#record + 1 === this.#records
  }

  /** Returns where a record of the current block starts. */
  #startOf(record: number): number {
    if (record === 0) return this.#payload
    return startInBlock(this.u8, this.#payload, this.#payloadEnd, this.#records, record)
  }

  /** Returns the first record of the current block that is not before a key, or else `#records`. */
  #seekInBlock(bucketId: number, key: Uint8Array): number {
    let low = 0
    let high = this.#records
    while (low < high) {
      const middle = (low + high) >>> 1
      if (compareRecordKey(this.u8, this.i32, this.#startOf(middle), bucketId, key, 0, key.length) < 0) low = middle + 1
      else high = middle
    }
    return low
  }

  #open(block: number): boolean {
    const { meta, skipsDamageIn } = this.#options
    for (let next = block; ; next++) {
      try {
        return this.#openChecked(next)
      } catch (error) {
        if (!(error instanceof SunwiseError) || error.code !== 'TABLE_CORRUPT') throw error
        if (!skipsDamageIn?.includes(partitionOfBlock(meta, 0, next))) throw error
      }
    }
  }

  #openChecked(block: number): boolean {
    this.at = -1
    this.#records = 0
    if (block >= this.#endBlock) return false
    if ((block < this.#portionBlock || block >= this.#portionEnd) && !this.#readPortion(block)) return false
    const { meta, file, throttle, outlines = false } = this.#options
    const bytes = this.#sizeOf(block)
    const neededBytes = outlines ? bytesThroughOutline(this.#portionI32, this.#startInPortion(block), bytes) : bytes
    throttle(neededBytes)
    if (this.#startInPortion(block) + neededBytes > this.#portionBytes) {
      this.#read(block, block + 1, neededBytes)
      if (this.#portionBytes < neededBytes) throw this.#damaged(block)
    }
    const start = this.#startInPortion(block)
    const u8 = this.#portionU8
    const i32 = this.#portionI32
    const isOutline = neededBytes < bytes && hasOutline(i32, start)
    if (!isOutline) this.#check(block, isBlock)
    if (hasOutline(i32, start)) this.#check(block, isBlockOutline)
    this.partition = blockPartition(i32, start)
    this.#records = blockRecords(i32, start)
    const rawBytes = blockRawBytes(i32, start)
    if (isOutline || rawBytes === 0) {
      this.u8 = u8
      this.i32 = i32
      this.#payload = start + (isOutline ? blockHeaderBytes : blockPayloadOffset(i32, start))
      this.#payloadEnd = start + neededBytes
    } else {
      const raw = decompressBlock(u8, i32, start, this.#options.codec, file.path)
      this.u8 = raw
      this.i32 = new Int32Array(raw.buffer)
      this.#payload = 0
      this.#payloadEnd = rawBytes
    }
    const isInOrder = isOutline
      ? this.#records === 1
      : this.#records > 0 && isBlockInOrder(this.u8, this.i32, this.#payload, this.#payloadEnd, this.#records)
    if (!isInOrder || this.partition !== partitionOfBlock(meta, 0, block)) throw this.#damaged(block)
    this.#record = 0
    this.#nextBlock = block + 1
    this.at = this.#payload
    return true
  }

  #sizeOf(block: number): number {
    const { meta } = this.#options
    return blockOffset(meta, 0, block + 1) - blockOffset(meta, 0, block)
  }

  #startInPortion(block: number): number {
    const { meta } = this.#options
    return blockOffset(meta, 0, block) - blockOffset(meta, 0, this.#portionBlock)
  }

  /** @throws TABLE_CORRUPT */
  #check(block: number, isIntact: typeof isBlock): void {
    const { meta, crc32 } = this.#options
    const start = this.#startInPortion(block)
    const tableIdLow = meta[MetaWord.tableIdLow]!
    if (!isIntact(this.#portionU8, this.#portionI32, start, this.#sizeOf(block), tableIdLow, block, crc32))
      throw this.#damaged(block)
  }

  /** Reads blocks from `block` on. False: `reach` does not allow it. */
  #readPortion(block: number): boolean {
    const { meta, portionBytesMax, reach, outlines = false } = this.#options
    const reachEnd = reach === undefined ? this.#endBlock : reach(block, this.#endBlock)
    if (reachEnd === block) return false
    const portionBytes = this.#nextPortionBytes
    if (portionBytesMax !== undefined) this.#nextPortionBytes = Math.min(portionBytesMax, portionGrowth * portionBytes)
    const { endBlock, bytes } = planRead(meta, block, reachEnd, portionBytes, outlines)
    this.#read(block, endBlock, bytes)
    // The blocks before the end of a truncated file are still intact.
    for (let last = endBlock - 1; last >= block; last--) {
      if (this.#startInPortion(last) + firstReadBytes(meta, last, outlines) <= this.#portionBytes) return true
      this.#portionEnd = last
    }
    throw this.#damaged(block)
  }

  /** Reads `bytes` of the blocks [block, end) as the portion, or fewer if the file ends. */
  #read(block: number, end: number, bytes: number): void {
    const { meta, file } = this.#options
    if (bytes > this.#portionU8.length) {
      this.#memory.release(this.#portionU8)
      this.#portionU8 = this.#memory.allocate(bytes)
      this.#portionI32 = new Int32Array(this.#portionU8.buffer)
    }
    this.#portionBlock = block
    this.#portionEnd = end
    this.#portionBytes = file.readNow(this.#portionU8, 0, bytes, blockOffset(meta, 0, block))
  }

  #damaged(block: number): SunwiseError {
    const { meta, file } = this.#options
    return tableCorrupt(file.path, `block ${block} at byte ${blockOffset(meta, 0, block)} is damaged`)
  }
}

/** Decompresses the payload of a checked block into new memory. @throws TABLE_CORRUPT */
export function decompressBlock(
  u8: Uint8Array,
  i32: Int32Array,
  start: number,
  codec: BlockCodec | undefined,
  path: string,
): Uint8Array {
  if (codec === undefined) throw tableCorrupt(path, 'it is compressed, and this runtime does not support zstd')
  const rawBytes = blockRawBytes(i32, start)
  let raw: Uint8Array
  try {
    raw = codec.decompress(
      u8.subarray(start + blockPayloadOffset(i32, start), start + blockBytesAt(i32, start)),
      rawBytes,
    )
  } catch (error) {
    throw new SunwiseError('TABLE_CORRUPT', `Cannot read table "${path}": a compressed block is damaged`, {
      cause: error,
      extra: { path },
    })
  }
  if (raw.length !== rawBytes) throw tableCorrupt(path, 'a compressed block has the wrong length')
  // The result is also read as words, so it must be aligned to 4 bytes.
  return raw.byteOffset === 0 && raw.buffer.byteLength % 4 === 0 ? raw : raw.slice()
}
