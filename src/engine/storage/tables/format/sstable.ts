/**
 * An SSTable is an immutable file of records (record.ts), sorted by (partition, bucket id, key
 * bytes). Each key occurs once. Numbers are little-endian. This is format 9. Format 8 differs only
 * in that it has no outlines, no shared tails of separators, and the magic 'SWM1' in its meta.
 *
 *   file    head | blocks | leaf blocks (leaf-index.ts) | meta | foot
 *
 *   head, 32 bytes:
 *      0 u32 magic 'SWT1'   4 u32 formatVersion   8 u32 x 2 table id (low, high)   16 zeros
 *
 *   block: as long as `fitsBlock` allows, or one larger record; a multiple of 4; of one partition:
 *      0 u32 crc32 of [4, blockBytes)
 *      4 u32 blockBytes      as stored
 *      8 u32 rawBytes        payload length before zstd compression; 0: not compressed
 *     12 u16 records, plus 0x8000 if the block has an outline   14 u16 partition
 *     16 u32 table id, low   20 u32 number of the block in the table: detects a misplaced block
 *     24 payload: the records, then for each record u16 (its offset in the payload / 4), zeros to 4
 *
 *   The block of one larger record has its outline (../../record-outline.ts) before the payload, so
 *   that a list of keys reads only the block's beginning. A lookup reads the block as a whole:
 *     24 outline, never compressed | u32 crc32 from byte 4 to the outline's end | payload
 *
 *   meta: loaded into memory unchanged; starts at a multiple of 4; a multiple of 64 long;
 *   its words have 4 bytes:
 *      0 magic 'SWM2'        1 crc32 of bytes [8, metaBytes)   2 metaBytes     3 dots
 *      4, 5 table id         6 firstPartition                  7 partitions
 *      8 blocks              9 filterLines                    10 filterProbes  11 actors
 *     12 directory          13 index                          14 heap          15 heapBytes
 *     16 filter             17 actor table                    18 bands         19 bandCount
 *     20 records            21 tombstones                     22 leafDirectory 23 keySample
 *     24 leafDirectoryWords; 0: the table has no leaf index   25 dotWords
 *     26, 27 end of the blocks, file offset (low, high)
 *     28 leastKeyBytes      29 greatestKeyBytes               30, 31 zeros (table-journal.ts)
 *
 *     3, 12-14, 16-18 and 22 are word offsets from the start of the meta:
 *     filter      at 32: filterLines x 64 bytes (bloom-filter.ts), of keys, of some of their
 *                 prefixes (range-filter.ts) and of marks (table-dots.ts)
 *     directory   (partitions + 1) x { first block, heap offset of the prefix, bytes of the
 *                 prefix }; the extra entry ends the last partition
 *     index       (blocks + 1) x { file offset / 4, separator (high, low), length };
 *                 the extra entry ends the last block
 *     actor table actors x { low, high }: the actors that the u16 indices in records refer to
 *     bands       the partitions in bandCount equal bands: bytes of blocks and leaf blocks in each
 *     leaf directory  see leaf-index.ts
 *     dots        see table-dots.ts
 *     heap        bytes of prefixes and long separators, and from its byte `keySample` on the
 *                 sample of the keys (key-sample.ts), then the least and the greatest sort key
 *
 *   foot, 32 bytes:
 *      0 u32 magic 'SWF1'   4 u32 crc32 of [8, 32)   8 u32 x 2 meta offset   16 u32 metaBytes
 *     20 u32 formatVersion  24 u32 x 2 table id
 *
 * The sort key of a record is its bucket id in big-endian order followed by the key. Comparing sort
 * keys by bytes gives the order (bucket, key).
 *
 * Each block has a separator: the shortest prefix of its first sort key that is greater than every
 * sort key of the block before. The first block of a partition has the empty separator. The
 * directory stores a prefix that all separators of a partition share. The index stores the rest:
 * its first eight bytes, big-endian in two words and padded with zeros, and its length. If the rest
 * is longer than eight bytes, `length` is `longSeparator` plus the heap offset of its tail
 * (separator-tails.ts).
 *
 * Each record replaces all older records of its key.
 */
import { pad4 } from '../../../../base/bytes.ts'
import { idOf } from '../../../../base/ids.ts'
import type { Crc32 } from '../../../../env.ts'
import { keyBytesAt, recordHeaderBytes, sizeAt } from '../../record.ts'
import { inlineBytes, type TailWriter } from './separator-tails.ts'

/** The formats that this program reads and writes. */
export type TableFormat = 8 | 9
export const tableFormatVersion = 9
const tableMagic = 0x31545753
export const metaMagics = { 8: 0x314d5753, 9: 0x324d5753 } as const
export const footMagic = 0x31465753
export const tableHeadBytes = 32
export const tableFootBytes = 32
export const blockHeaderBytes = 24
/** Maximum size of a block of small records in bytes, header and offsets included. */
export const blockBytesWanted = 2048
/**
 * A block grows up to this size to hold `blockRecordsWanted` records. Each block has an index entry
 * in memory, so blocks of a single record would need several times as much memory per key.
 */
export const sharedBlockBytesMax = 8192
const blockRecordsWanted = 4
export const outlineFlag = 0x8000
/** A `length` in the index of at least this value encodes a heap offset: `length - longSeparator`. */
export const longSeparator = 16
/** Maximum size of a table: the index stores file offsets as u32 counts of 4 bytes. */
export const tableBytesMax = 2 ** 34

/** Words of the meta's header. */
export const MetaWord = {
  magic: 0,
  crc: 1,
  bytes: 2,
  dots: 3,
  tableIdLow: 4,
  tableIdHigh: 5,
  firstPartition: 6,
  partitions: 7,
  blocks: 8,
  filterLines: 9,
  filterProbes: 10,
  actors: 11,
  directory: 12,
  index: 13,
  heap: 14,
  heapBytes: 15,
  filter: 16,
  actorTable: 17,
  bands: 18,
  bandCount: 19,
  records: 20,
  tombstones: 21,
  leafDirectory: 22,
  keySample: 23,
  leafDirectoryWords: 24,
  dotWords: 25,
  blocksEndLow: 26,
  blocksEndHigh: 27,
  leastKeyBytes: 28,
  greatestKeyBytes: 29,
  pieces: 30,
  pieceTable: 31,
} as const
export const metaHeaderWords = 32
export const directoryEntryWords = 3
export const indexEntryWords = 4

/** Unique id of a table, two u32. It is never reused. */
export type TableId = { readonly low: number; readonly high: number }

/** Returns the format in which new tables are written while a cluster version is active. */
export const tableFormatIn = (clusterVersion: number): TableFormat => (clusterVersion >= 3 ? 9 : 8)

/** Returns the format of the table whose meta starts at word `base`. */
export const formatOfMeta = (i32: Int32Array, base = 0): TableFormat =>
  i32[base + MetaWord.magic] === metaMagics[9] ? 9 : 8

/** Returns the first `tableHeadBytes` of a table's file. */
export function tableHeadOf({ low, high }: TableId, format: TableFormat): Uint8Array {
  return new Uint8Array(Int32Array.of(tableMagic, format, low, high, 0, 0, 0, 0).buffer)
}

/** Returns a byte of the sort key of (bucketId, key): the bucket id in big-endian order, then the key. */
export function sortByte(bucketId: number, u8: Uint8Array, keyStart: number, index: number): number {
  return index < 4 ? (bucketId >>> (24 - 8 * index)) & 0xff : u8[keyStart + index - 4]!
}

/**
 * Stores `bytes[start, end)`, a separator without its prefix, in the index entry at word `entry`.
 * The tail of a long one goes to `tails`.
 */
export function storeSeparator(
  index: Int32Array,
  entry: number,
  bytes: Uint8Array,
  start: number,
  end: number,
  tails: TailWriter,
): void {
  index[entry + 1] = bigEndianWord(bytes, start, end)
  index[entry + 2] = bigEndianWord(bytes, start + 4, end)
  const isLong = end - start > inlineBytes
  index[entry + 3] = isLong ? longSeparator + tails.add(bytes, start + inlineBytes, end) : end - start
}

/** Returns four bytes as a big-endian word, with zeros from `end` on. */
function bigEndianWord(bytes: Uint8Array, at: number, end: number): number {
  let word = 0
  for (let index = at; index < at + 4; index++) word = (word << 8) | (index < end ? bytes[index]! : 0)
  return word
}

/** Formats a table id as 16 lower-case hexadecimal characters. */
export function tableIdText(id: TableId): string {
  return idOf(id.low >>> 0, id.high >>> 0)
}

/** Parses what `tableIdText` returns. Undefined for any other text. */
export function tableIdOf(text: string): TableId | undefined {
  if (!/^[0-9a-f]{16}$/.test(text)) return undefined
  return { high: Number.parseInt(text.slice(0, 8), 16), low: Number.parseInt(text.slice(8), 16) }
}

/** Compresses and decompresses blocks. The node provides it, because it depends on the engine. */
export type BlockCodec = {
  compress(bytes: Uint8Array): Uint8Array
  /** Returns the original bytes. @throws any error if `bytes` is damaged or decompresses to more than `rawBytes` */
  decompress(bytes: Uint8Array, rawBytes: number): Uint8Array
}

/**
 * Whether the `bytes` at `start` are block `number` of the table and undamaged. Checks length,
 * position and checksum, but not the offsets and lengths of the records.
 */
export function isBlock(
  u8: Uint8Array,
  i32: Int32Array,
  start: number,
  bytes: number,
  tableIdLow: number,
  number: number,
  crc32: Crc32,
): boolean {
  return (
    isInPlace(i32, start, bytes, tableIdLow, number) && i32[start >>> 2]! >>> 0 === crc32(u8, start + 4, start + bytes)
  )
}

/** Like `isBlock`, but checks only the header and the outline, which the block must have. */
export function isBlockOutline(
  u8: Uint8Array,
  i32: Int32Array,
  start: number,
  bytes: number,
  tableIdLow: number,
  number: number,
  crc32: Crc32,
): boolean {
  if (!isInPlace(i32, start, bytes, tableIdLow, number)) return false
  const outline = start + blockHeaderBytes
  const end = outline + sizeAt(i32, outline)
  return (
    outline + recordHeaderBytes + keyBytesAt(u8, outline) <= end && i32[end >>> 2]! >>> 0 === crc32(u8, start + 4, end)
  )
}

function isInPlace(i32: Int32Array, start: number, bytes: number, tableIdLow: number, number: number): boolean {
  const word = start >>> 2
  return (
    bytes >= blockPayloadOffset(i32, start) + 4 &&
    i32[word + 1] === bytes &&
    i32[word + 4] === (tableIdLow | 0) &&
    i32[word + 5] === number
  )
}

export const hasOutline = (i32: Int32Array, start: number): boolean => (i32[(start >>> 2) + 3]! & outlineFlag) !== 0

/** Returns the size of all that a block has before its payload. */
export function blockPayloadOffset(i32: Int32Array, start: number): number {
  return hasOutline(i32, start) ? blockHeaderBytes + sizeAt(i32, start + blockHeaderBytes) + 4 : blockHeaderBytes
}

/** Returns how much of a block of `bytes` a reader of outlines needs. The block need not be checked. */
export function bytesThroughOutline(i32: Int32Array, start: number, bytes: number): number {
  return hasOutline(i32, start) ? Math.min(bytes, pad4(blockPayloadOffset(i32, start))) : bytes
}

/** Makes a block's header that of a copy which has only an uncompressed payload of `payloadBytes`. */
export function setPlainPayload(i32: Int32Array, payloadBytes: number): void {
  i32[1] = blockHeaderBytes + payloadBytes
  i32[2] = 0
  i32[3]! &= ~outlineFlag
}

/** Whether `records` records may share a block of `bytes`. */
export function fitsBlock(bytes: number, records: number): boolean {
  return bytes <= (records <= blockRecordsWanted ? sharedBlockBytesMax : blockBytesWanted)
}

export function blockRecords(i32: Int32Array, start: number): number {
  return i32[(start >>> 2) + 3]! & (outlineFlag - 1)
}

export function blockPartition(i32: Int32Array, start: number): number {
  return i32[(start >>> 2) + 3]! >>> 16
}

/** Returns the payload length before compression. 0: the payload is not compressed. */
export function blockRawBytes(i32: Int32Array, start: number): number {
  return i32[(start >>> 2) + 2]! >>> 0
}

/** Returns the bytes of the record offsets at the end of the payload. */
export function blockOffsetBytes(records: number): number {
  return pad4(2 * records)
}

/** Returns where record `index` starts in a block with `records` records and the payload [start, end). */
export function startInBlock(u8: Uint8Array, start: number, end: number, records: number, index: number): number {
  const at = end - blockOffsetBytes(records) + 2 * index
  return start + (u8[at]! | (u8[at + 1]! << 8)) * 4
}

/** Compares the key of the record at `at` with (bucketId, key). Negative: the record comes first. */
export function compareRecordKey(
  u8: Uint8Array,
  i32: Int32Array,
  at: number,
  bucketId: number,
  key: Uint8Array,
  keyStart: number,
  keyBytes: number,
): number {
  const bucket = i32[(at >>> 2) + 2]! >>> 0
  if (bucket !== bucketId) return bucket < bucketId ? -1 : 1
  const own = keyBytesAt(u8, at)
  const common = own < keyBytes ? own : keyBytes
  const from = at + recordHeaderBytes
  for (let index = 0; index < common; index++) {
    const difference = u8[from + index]! - key[keyStart + index]!
    if (difference !== 0) return difference
  }
  return own - keyBytes
}

/** Returns where a key's record starts in the payload [start, end) of a checked block. -1: not found. */
export function findInBlock(
  u8: Uint8Array,
  i32: Int32Array,
  start: number,
  end: number,
  records: number,
  bucketId: number,
  key: Uint8Array,
  keyStart: number,
  keyBytes: number,
): number {
  let low = 0
  let high = records - 1
  while (low <= high) {
    const middle = (low + high) >>> 1
    const at = startInBlock(u8, start, end, records, middle)
    const order = compareRecordKey(u8, i32, at, bucketId, key, keyStart, keyBytes)
    if (order === 0) return at
    if (order < 0) low = middle + 1
    else high = middle - 1
  }
  return -1
}

/** Whether all records of a checked block are within its payload and in order. Call it before reading a whole block. */
export function isBlockInOrder(u8: Uint8Array, i32: Int32Array, start: number, end: number, records: number): boolean {
  const recordsEnd = end - blockOffsetBytes(records)
  let next = start
  for (let index = 0; index < records; index++) {
    const at = startInBlock(u8, start, end, records, index)
    if (at !== next || at + recordHeaderBytes > recordsEnd) return false
    next = at + sizeAt(i32, at)
    if (next > recordsEnd || recordHeaderBytes + keyBytesAt(u8, at) > next - at) return false
    if (index === 0) continue
    const before = startInBlock(u8, start, end, records, index - 1)
    const bucketId = i32[(at >>> 2) + 2]! >>> 0
    const order = compareRecordKey(u8, i32, before, bucketId, u8, at + recordHeaderBytes, keyBytesAt(u8, at))
    if (order >= 0) return false
  }
  return next === recordsEnd
}

/** Returns the size in the header of the block at `start`. */
export const blockBytesAt = (i32: Int32Array, start: number): number => i32[(start >>> 2) + 1]!
