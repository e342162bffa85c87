/**
 * Reads and checks the meta of an SSTable (sstable.ts), and uses it to find the one block that may
 * hold a key. Except for loading, the functions take a buffer and the word where the meta starts.
 * They allocate nothing, and any thread may call them while the memory belongs to the table.
 */

import { isSameBytes } from '../../../../base/bytes.ts'
import { SunwiseError } from '../../../../base/errors.ts'
import { type BufferAllocator, plainAllocator } from '../../../../base/memory/buffer-allocator.ts'
import { Limits, StorageLimits } from '../../../../config.ts'
import type { Crc32, DiskFile } from '../../../../env.ts'
import type { ActorId } from '../../../../model/versions/version-set.ts'
import { filterLineBytes, mayContain } from './bloom-filter.ts'
import { isLeafDirectoryValid } from './leaf-index.ts'
import { compareTail, copyTail, inlineBytes, tailBytesAt } from './separator-tails.ts'
import {
  blockBytesWanted,
  blockHeaderBytes,
  directoryEntryWords,
  footMagic,
  formatOfMeta,
  indexEntryWords,
  longSeparator,
  MetaWord,
  metaHeaderWords,
  metaMagics,
  sharedBlockBytesMax,
  sortByte,
  type TableFormat,
  type TableId,
  tableBytesMax,
  tableFootBytes,
  tableFormatVersion,
  tableHeadBytes,
  tableHeadOf,
  tableIdText,
} from './sstable.ts'
import { areTableDotsValid } from './table-dots.ts'

/**
 * Maximum size of a meta in bytes. A table of 16 GiB with only the smallest records would need 8
 * GiB, but no table gets that large.
 */
const metaBytesMax = StorageLimits.slabBytesMax

/** Returns a TABLE_CORRUPT error for the table at `path`. */
export function tableCorrupt(path: string, what: string): SunwiseError {
  const message = `Cannot read table "${path}": ${what}; restore the data directory from a backup`
  return new SunwiseError('TABLE_CORRUPT', message, { extra: { path, damage: what } })
}

type TableFoot = {
  readonly format: TableFormat
  readonly tableId: TableId
  readonly metaOffset: number
  readonly metaBytes: number
}

/** Reads the head and foot of a file. Returns where its meta is. @throws TABLE_CORRUPT, DISK_FAILED */
export function readTableFoot(file: DiskFile, tableId: TableId | undefined, crc32: Crc32): TableFoot {
  const size = file.sizeNow()
  if (size < tableHeadBytes + tableFootBytes) throw tableCorrupt(file.path, `it has only ${size} bytes`)
  const foot = new Uint8Array(tableFootBytes)
  const words = new Int32Array(foot.buffer)
  const bytes = file.readNow(foot, 0, tableFootBytes, size - tableFootBytes)
  if (bytes !== tableFootBytes || words[0] !== footMagic || words[1]! >>> 0 !== crc32(foot, 8, tableFootBytes)) {
    throw tableCorrupt(file.path, 'its footer is damaged or missing')
  }
  const format = words[5]
  if (format !== 8 && format !== tableFormatVersion) {
    throw tableCorrupt(file.path, `it has format version ${format}, and this program reads 8 and ${tableFormatVersion}`)
  }
  const found = { low: words[6]! >>> 0, high: words[7]! >>> 0 }
  if (tableId !== undefined && (tableId.low !== found.low || tableId.high !== found.high)) {
    throw tableCorrupt(file.path, `it is table ${tableIdText(found)} and not ${tableIdText(tableId)}`)
  }
  const head = new Uint8Array(tableHeadBytes)
  file.readNow(head, 0, tableHeadBytes, 0)
  if (!isSameBytes(head, tableHeadOf(found, format))) throw tableCorrupt(file.path, 'its header is damaged')
  const metaOffset = (words[2]! >>> 0) + (words[3]! >>> 0) * 0x1_0000_0000
  const metaBytes = words[4]! >>> 0
  if (metaOffset + metaBytes + tableFootBytes !== size || metaBytes > metaBytesMax || metaBytes % 64 !== 0) {
    throw tableCorrupt(file.path, `it has ${size} bytes, which does not match its footer`)
  }
  return { format, tableId: found, metaOffset, metaBytes }
}

/**
 * Reads the meta of a file into `u8[at, at + metaBytes)` and checks all of it. `at` must be a
 * multiple of 4.
 *
 * @throws TABLE_CORRUPT, DISK_FAILED
 */
export function loadMeta(
  file: DiskFile,
  foot: TableFoot,
  u8: Uint8Array,
  i32: Int32Array,
  at: number,
  crc32: Crc32,
): void {
  const end = at + foot.metaBytes
  const bytes = foot.metaBytes < metaHeaderWords * 4 ? 0 : file.readNow(u8, at, end, foot.metaOffset)
  const base = at >>> 2
  if (
    bytes !== foot.metaBytes ||
    i32[base + MetaWord.magic] !== metaMagics[foot.format] ||
    i32[base + MetaWord.bytes] !== foot.metaBytes ||
    i32[base + MetaWord.crc]! >>> 0 !== crc32(u8, at + 8, end)
  ) {
    throw tableCorrupt(file.path, 'its index is damaged')
  }
  const wrong = contradiction(i32, base, foot.metaOffset)
  if (wrong !== undefined) throw tableCorrupt(file.path, `its index is inconsistent (${wrong})`)
}

/**
 * Returns how many actors a table names. Reads that from the meta before it is checked, to allocate
 * memory for them.
 *
 * @throws TABLE_CORRUPT, DISK_FAILED
 */
export function readActorCount(file: DiskFile, { metaOffset, metaBytes }: TableFoot): number {
  const word = new Uint32Array(1)
  const bytes = file.readNow(new Uint8Array(word.buffer), 0, 4, metaOffset + 4 * MetaWord.actors)
  const actors = word[0]!
  if (bytes !== 4 || 8 * actors > metaBytes) throw tableCorrupt(file.path, 'its index is damaged')
  return actors
}

/** Reads the meta of a file, into new memory by default. @throws TABLE_CORRUPT, DISK_FAILED */
export function readTableMeta(
  file: DiskFile,
  tableId: TableId | undefined,
  crc32: Crc32,
  memory: BufferAllocator = plainAllocator,
): Int32Array {
  const foot = readTableFoot(file, tableId, crc32)
  const u8 = memory.allocate(foot.metaBytes)
  const i32 = new Int32Array(u8.buffer, 0, foot.metaBytes >>> 2)
  loadMeta(file, foot, u8, i32, 0, crc32)
  return i32
}

/**
 * Reads the meta of a file without its filter. The filter is the largest part, and only lookups and
 * lists need it. A compaction holds the metas of many tables.
 *
 * @throws TABLE_CORRUPT, DISK_FAILED
 */
export function readTableIndex(
  file: DiskFile,
  tableId: TableId | undefined,
  crc32: Crc32,
  memory: BufferAllocator,
): Int32Array {
  const whole = readTableMeta(file, tableId, crc32, memory)
  const filter = whole[MetaWord.filter]!
  const directory = whole[MetaWord.directory]!
  const cut = directory - filter
  const words = whole.length - cut
  const index = new Int32Array(memory.allocate(words * 4).buffer, 0, words)
  index.set(whole.subarray(0, filter))
  index.set(whole.subarray(directory), filter)
  memory.release(whole)
  index[MetaWord.bytes] = words * 4
  index[MetaWord.filterLines] = 0
  for (const section of ['directory', 'index', 'actorTable', 'bands', 'leafDirectory', 'dots', 'heap'] as const) {
    index[MetaWord[section]]! -= cut
  }
  return index
}

/**
 * Looks for offsets and counts that lead outside the meta or the file, in case the checksum is
 * right but the content is not. Returns the name of the bad part, or undefined.
 */
export function contradiction(i32: Int32Array, base: number, metaOffset: number): string | undefined {
  const word: HeaderReader = (name) => i32[base + MetaWord[name]]! >>> 0
  const misplaced = misplacedSection(word)
  if (misplaced !== undefined) return misplaced
  const partitions = word('partitions')
  if (partitions === 0 || word('firstPartition') + partitions > Limits.slots || word('blocks') === 0)
    return 'partitions'
  if (word('filterLines') === 0 || word('filterProbes') === 0 || word('filterProbes') > 32) return 'filter'
  const blocksEnd = word('blocksEndLow') + word('blocksEndHigh') * 0x1_0000_0000
  if (metaOffset > tableBytesMax || !isLeafDirectoryValid(i32.subarray(base), blocksEnd, metaOffset)) return 'end'
  if (!areTableDotsValid(i32, base)) return 'dots'
  if (word('keySample') + 4 > word('heapBytes')) return 'sample'
  if (word('leastKeyBytes') + word('greatestKeyBytes') > word('heapBytes')) return 'key range'
  return directoryContradiction(i32, base, word) ?? indexContradiction(i32, base, word, blocksEnd)
}

/** Reads a word of the header of a meta. */
type HeaderReader = (name: keyof typeof MetaWord) => number

/**
 * Returns the first section that does not start where the previous one ends, or that ends beyond
 * the meta.
 */
function misplacedSection(word: HeaderReader): string | undefined {
  const partitions = word('partitions')
  const blocks = word('blocks')
  const parts = [
    ['filter', metaHeaderWords, (word('filterLines') * filterLineBytes) / 4],
    ['directory', word('filter') + (word('filterLines') * filterLineBytes) / 4, (partitions + 1) * directoryEntryWords],
    ['index', word('directory') + (partitions + 1) * directoryEntryWords, (blocks + 1) * indexEntryWords],
    ['actorTable', word('index') + (blocks + 1) * indexEntryWords, 2 * word('actors')],
    ['bands', word('actorTable') + 2 * word('actors'), word('bandCount')],
    ['leafDirectory', word('bands') + word('bandCount'), word('leafDirectoryWords')],
    ['dots', word('leafDirectory') + word('leafDirectoryWords'), word('dotWords')],
    ['heap', word('dots') + word('dotWords'), Math.ceil(word('heapBytes') / 4)],
  ] as const
  for (const [name, start, words] of parts) {
    if (word(name) !== start || (start + words) * 4 > word('bytes')) return name
  }
  return undefined
}

/**
 * The partitions must divide all blocks among them in order, and their prefixes must be in the
 * heap.
 */
function directoryContradiction(i32: Int32Array, base: number, word: HeaderReader): string | undefined {
  const partitions = word('partitions')
  const blocks = word('blocks')
  const directory = base + word('directory')
  if (i32[directory] !== 0 || i32[directory + partitions * directoryEntryWords] !== blocks) return 'directory'
  for (let entry = 0; entry < partitions; entry++) {
    const at = directory + entry * directoryEntryWords
    if (i32[at]! > i32[at + directoryEntryWords]!) return 'directory'
    if ((i32[at + 1]! >>> 0) + (i32[at + 2]! >>> 0) > word('heapBytes')) return 'prefix'
  }
  return undefined
}

/**
 * The blocks must fill the file from its head to `blocksEnd`, and their separators must be in the
 * heap.
 */
function indexContradiction(i32: Int32Array, base: number, word: HeaderReader, blocksEnd: number): string | undefined {
  const blocks = word('blocks')
  const index = base + word('index')
  if (i32[index]! !== tableHeadBytes / 4 || (i32[index + blocks * indexEntryWords]! >>> 0) * 4 !== blocksEnd)
    return 'index'
  for (let entry = 0; entry < blocks; entry++) {
    const at = index + entry * indexEntryWords
    const blockBytes = ((i32[at + indexEntryWords]! >>> 0) - (i32[at]! >>> 0)) * 4
    if (blockBytes < blockHeaderBytes + 4) return 'index'
    const length = i32[at + 3]! >>> 0
    if (length > 8 && (length < longSeparator || length - longSeparator + 2 > word('heapBytes'))) return 'separator'
  }
  return undefined
}

/** Returns the actors that a table's records name by index. */
export function metaActors(i32: Int32Array, base: number): ActorId[] {
  const actors: ActorId[] = []
  const table = base + i32[base + MetaWord.actorTable]!
  for (let index = 0; index < i32[base + MetaWord.actors]!; index++) {
    actors.push({ low: i32[table + 2 * index]! >>> 0, high: i32[table + 2 * index + 1]! >>> 0 })
  }
  return actors
}

/** Tests the filter. False: the table has no record of the key with this hash (a KeyHash with `filterSeed`). */
export function metaMayContain(i32: Int32Array, base: number, hashLow: number, hashHigh: number): boolean {
  return mayContain(
    i32,
    base + i32[base + MetaWord.filter]!,
    i32[base + MetaWord.filterLines]!,
    i32[base + MetaWord.filterProbes]!,
    hashLow,
    hashHigh,
  )
}

/** Returns the file offset of a block. If `block` is the block count, returns the end of the last block. */
export function blockOffset(i32: Int32Array, base: number, block: number): number {
  return (i32[base + i32[base + MetaWord.index]! + block * indexEntryWords]! >>> 0) * 4
}

/**
 * Returns how many bytes of a block a reader reads first. If it needs only `outlines`, that is the
 * beginning of a large block, which then tells whether it needs more (`bytesThroughOutline`).
 */
export function firstReadBytes(meta: Int32Array, block: number, outlines: boolean): number {
  const bytes = blockOffset(meta, 0, block + 1) - blockOffset(meta, 0, block)
  return outlines && bytes > sharedBlockBytesMax && formatOfMeta(meta) > 8 ? blockBytesWanted : bytes
}

/** The blocks before `endBlock` that one read gets, and its size. It may get only the beginning of the last one. */
export type BlockRead = { readonly endBlock: number; readonly bytes: number }

/** Plans one read of the blocks [first, end). It gets the first block, and more within `bytesMax`. */
export function planRead(meta: Int32Array, first: number, end: number, bytesMax: number, outlines: boolean): BlockRead {
  const from = blockOffset(meta, 0, first)
  let bytes = firstReadBytes(meta, first, outlines)
  let endBlock = first + 1
  for (; endBlock < end && from + bytes === blockOffset(meta, 0, endBlock); endBlock++) {
    const more = bytes + firstReadBytes(meta, endBlock, outlines)
    if (more > bytesMax) break
    bytes = more
  }
  return { endBlock, bytes }
}

/**
 * Returns the first block of a partition, or of the next partition that has one. Returns the number
 * of blocks if there is none.
 */
export function firstBlockOf(i32: Int32Array, base: number, partition: number): number {
  const entry = Math.max(
    0,
    Math.min(partition - i32[base + MetaWord.firstPartition]!, i32[base + MetaWord.partitions]!),
  )
  return i32[base + i32[base + MetaWord.directory]! + entry * directoryEntryWords]!
}

/** Returns the partition of a block, from the directory. */
export function partitionOfBlock(i32: Int32Array, base: number, block: number): number {
  const directory = base + i32[base + MetaWord.directory]!
  let low = 0
  let high = i32[base + MetaWord.partitions]! - 1
  while (low < high) {
    const middle = (low + high + 1) >>> 1
    if (i32[directory + middle * directoryEntryWords]! <= block) low = middle
    else high = middle - 1
  }
  return i32[base + MetaWord.firstPartition]! + low
}

/**
 * Returns the only block of a partition that can hold (bucketId, key). The next key is in this
 * block or at the start of the following one. Returns -1 if the table has no records of the
 * partition.
 */
export function findBlock(
  u8: Uint8Array,
  i32: Int32Array,
  base: number,
  partition: number,
  bucketId: number,
  key: Uint8Array,
  keyStart: number,
  keyBytes: number,
): number {
  const position = partition - i32[base + MetaWord.firstPartition]!
  if (position < 0 || position >= i32[base + MetaWord.partitions]!) return -1
  const directory = base + i32[base + MetaWord.directory]! + position * directoryEntryWords
  const first = i32[directory]!
  let high = i32[directory + directoryEntryWords]! - 1
  if (high <= first) return high < first ? -1 : first
  const heap = (base + i32[base + MetaWord.heap]!) << 2
  const prefixBytes = i32[directory + 2]!
  const prefix = heap + i32[directory + 1]!
  // A key that lacks the prefix of all separators sorts before or after all of them.
  for (let at = 0; at < prefixBytes; at++) {
    const order = at < 4 + keyBytes ? sortByte(bucketId, key, keyStart, at) - u8[prefix + at]! : -1
    if (order !== 0) return order < 0 ? first : high
  }
  const wantedHigh = sortKeyWord(bucketId, key, keyStart, keyBytes, prefixBytes)
  const wantedLow = sortKeyWord(bucketId, key, keyStart, keyBytes, prefixBytes + 4)
  const wantedBytes = 4 + keyBytes - prefixBytes
  const index = base + i32[base + MetaWord.index]!
  let low = first
  while (low < high) {
    const middle = (low + high + 1) >>> 1
    const entry = index + middle * indexEntryWords
    const separatorHigh = i32[entry + 1]! >>> 0
    let isAfter: boolean
    if (separatorHigh !== wantedHigh) isAfter = separatorHigh > wantedHigh
    else {
      const separatorLow = i32[entry + 2]! >>> 0
      if (separatorLow !== wantedLow) isAfter = separatorLow > wantedLow
      else isAfter = isLongerAfter(u8, i32[entry + 3]! >>> 0, heap, wantedBytes, prefixBytes, key, keyStart, keyBytes)
    }
    if (isAfter) high = middle - 1
    else low = middle
  }
  return low
}

/**
 * Returns the separator of a block as a bucket and a key. The block and all later ones of the
 * partition have no lesser key. It must not be the first block of its partition.
 */
export function separatorOf(meta: Int32Array, partition: number, block: number): { bucketId: number; key: Uint8Array } {
  const heap = new Uint8Array(meta.buffer, meta.byteOffset + 4 * meta[MetaWord.heap]!, meta[MetaWord.heapBytes])
  const directory = meta[MetaWord.directory]! + (partition - meta[MetaWord.firstPartition]!) * directoryEntryWords
  const entry = meta[MetaWord.index]! + block * indexEntryWords
  const length = meta[entry + 3]!
  const tailAt = length - longSeparator
  const restBytes = length < longSeparator ? length : inlineBytes + tailBytesAt(heap, 0, tailAt)
  const [prefixAt, prefixBytes] = [meta[directory + 1]!, meta[directory + 2]!]
  const sortKey = new Uint8Array(prefixBytes + Math.max(8, restBytes))
  const view = new DataView(sortKey.buffer)
  sortKey.set(heap.subarray(prefixAt, prefixAt + prefixBytes))
  view.setInt32(prefixBytes, meta[entry + 1]!)
  view.setInt32(prefixBytes + 4, meta[entry + 2]!)
  if (tailAt >= 0) copyTail(heap, 0, tailAt, restBytes - inlineBytes, sortKey, prefixBytes + inlineBytes)
  return { bucketId: view.getUint32(0), key: sortKey.subarray(4, prefixBytes + restBytes) }
}

/** Whether a separator sorts after a key when both have the same first eight bytes after the prefix. */
function isLongerAfter(
  u8: Uint8Array,
  length: number,
  heap: number,
  wantedBytes: number,
  prefixBytes: number,
  key: Uint8Array,
  keyStart: number,
  keyBytes: number,
): boolean {
  if (length < longSeparator) return length > wantedBytes
  if (wantedBytes <= 8) return true
  const tail = length - longSeparator
  // The bucket id takes the first four bytes of a sort key, so from here on only key bytes are
  // left.
  const from = keyStart + prefixBytes + 8 - 4
  return compareTail(u8, heap, tail, tailBytesAt(u8, heap, tail), key, from, keyStart + keyBytes) > 0
}

/** Returns four bytes of a sort key as a big-endian number, with zeros after its end. */
function sortKeyWord(bucketId: number, key: Uint8Array, keyStart: number, keyBytes: number, at: number): number {
  if (at >= 4) {
    const from = at - 4
    if (from + 4 <= keyBytes) {
      const byte = keyStart + from
      return ((key[byte]! << 24) | (key[byte + 1]! << 16) | (key[byte + 2]! << 8) | key[byte + 3]!) >>> 0
    }
  }
  let word = 0
  for (let index = at; index < at + 4; index++) {
    word = (word << 8) | (index < 4 + keyBytes ? sortByte(bucketId, key, keyStart, index) : 0)
  }
  return word >>> 0
}
