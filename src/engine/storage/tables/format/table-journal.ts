/**
 * The format of a growing table (growing-tables.ts). It has one partition. Its file is the
 * beginning of an SSTable (sstable.ts), and a second file, its journal, takes the place of the
 * meta:
 *
 *   ID.sst           head | blocks of piece 1 | blocks of piece 2 ...
 *   ID.journal.sst   meta of piece 1 | meta of piece 2 ...
 *
 * A **piece** is what one ingest has appended. Its meta is an ordinary one without a leaf index,
 * and its actors begin with those of the piece before. The table's stats in the catalog say how
 * much of the journal is committed. Later bytes in either file mean nothing.
 *
 * In memory, the metas are joined into one, so that readers treat the table like any other. Bloom
 * filters cannot be joined. So the joined meta has a filter that passes every key, and a lookup
 * then tests the filter of the one piece that can have its key. It has no dots (table-dots.ts), so
 * all replicas read its keys until it is sealed.
 *
 *   header | filter | filters of the pieces | piece table | directory | index | actor table | heap
 *   piece table: (pieces + 1) x { first block, word of its filter }; the extra entry ends the last
 */

import { ByteWriter, compareBytes, u32At } from '../../../../base/bytes.ts'
import type { KeyHash } from '../../../../base/hashing/key-hash.ts'
import { type BufferAllocator, plainAllocator } from '../../../../base/memory/buffer-allocator.ts'
import { StorageLimits } from '../../../../config.ts'
import type { Crc32, Disk } from '../../../../env.ts'
import { withFile } from '../../files.ts'
import { indexBytesOf } from '../table-memory.ts'
import type { TableStats } from '../table-stats.ts'
import { filterLineBytes, mayContain } from './bloom-filter.ts'
import { joinKeySamples } from './key-sample.ts'
import { copyTail, inlineBytes, TailWriter, tailBytesAt } from './separator-tails.ts'
import {
  directoryEntryWords,
  indexEntryWords,
  longSeparator,
  MetaWord,
  metaHeaderWords,
  sortByte,
  storeSeparator,
  type TableId,
  tableHeadBytes,
} from './sstable.ts'
import { blockOffset, tableCorrupt } from './sstable-meta.ts'

const lineWords = filterLineBytes / 4
const pieceFilters = metaHeaderWords + lineWords

/** With the suffix of a table, a journal that the catalog does not name is removed by the next start. */
export const journalPathOf = (tablePath: string): string => tablePath.replace(/\.sst$/, '.journal.sst')

/** Returns the committed length of a table's journal. 0: it is an ordinary table. */
export const journalBytesOf = (stats: TableStats): number => (stats.isGrowing ? indexBytesOf(stats) : 0)

/** Returns the files of the table at `path`, with their committed lengths. */
export function filesOf(path: string, stats: TableStats): { readonly path: string; readonly bytes: number }[] {
  if (!stats.isGrowing) return [{ path, bytes: stats.fileBytes }]
  return [
    { path, bytes: tableHeadBytes + stats.bandBytes[0]! },
    { path: journalPathOf(path), bytes: journalBytesOf(stats) },
  ]
}

/** A growing table as of one commit. `path` is the table's file. */
export type JournaledTable = { readonly path: string; readonly tableId: TableId; readonly journalBytes: number }

/** Reads and checks the metas from byte `from` of a journal on. @throws TABLE_CORRUPT, DISK_FAILED */
export function readPieces(
  disk: Disk,
  { path, tableId, journalBytes }: JournaledTable,
  from: number,
  crc32: Crc32,
  memory: BufferAllocator = plainAllocator,
): Int32Array[] {
  const bytes = journalBytes - from
  const u8 = memory.allocate(bytes)
  const read = withFile(disk, journalPathOf(path), (file) => file.readNow(u8, 0, bytes, from))
  const pieces: Int32Array[] = []
  for (let at = 0; at < bytes; at += pieces.at(-1)!.byteLength) {
    const word = (name: keyof typeof MetaWord): number => u32At(u8, at + 4 * MetaWord[name])
    const end = at + word('bytes')
    const isWhole = end >= at + 4 * metaHeaderWords && end <= read
    if (!isWhole || word('crc') !== crc32(u8, at + 8, end) || word('tableIdLow') !== tableId.low) {
      throw tableCorrupt(path, `its journal is damaged at byte ${from + at}`)
    }
    pieces.push(new Int32Array(u8.buffer, at, (end - at) / 4))
  }
  return pieces
}

/** Reads a whole journal, and returns the joined meta. @throws TABLE_CORRUPT, DISK_FAILED */
export function readJoinedMeta(
  disk: Disk,
  table: JournaledTable,
  crc32: Crc32,
  memory: BufferAllocator = plainAllocator,
): Int32Array {
  const pieces = readPieces(disk, table, 0, crc32, memory)
  const meta = joinMetas(pieces, (bytes) => new Int32Array(memory.allocate(bytes).buffer, 0, bytes / 4))
  memory.release(pieces[0]!)
  return meta
}

/**
 * Joins the metas of consecutive pieces, in the memory that `allocate` returns. The first may be a
 * joined meta itself. It is then usually copied whole, without work for each of its blocks.
 */
export function joinMetas(metas: readonly Int32Array[], allocate: (bytes: number) => Int32Array): Int32Array {
  const last = metas.at(-1)!
  const [least, greatest] = [leastKeyOf(metas[0]!), greatestKeyOf(last)]
  let prefixBytes = 0
  while (prefixBytes < least.length && least[prefixBytes] === greatest[prefixBytes]) prefixBytes++
  const { filters, pieceTable } = joinFilters(metas)
  const { index, separators } = joinIndexes(metas, least.subarray(0, prefixBytes))
  const heap = [...separators, joinKeySamples(metas), least, greatest]
  const sum = (word: number): number => metas.reduce((all, meta) => all + meta[word]!, 0)
  // Every section has an even number of words, because shared memory is copied fastest in units of 8 bytes.
  const sections = [
    ['filter', [new Int32Array(lineWords).fill(-1), ...filters]],
    ['pieceTable', [pieceTable]],
    ['directory', [Int32Array.of(0, 0, prefixBytes, sum(MetaWord.blocks), 0, 0)]],
    ['index', [...index, Int32Array.of(blockOffset(last, 0, last[MetaWord.blocks]!) / 4, 0, 0, 0)]],
    ['actorTable', [sectionOf(last, 'actorTable', 2 * last[MetaWord.actors]!)]],
  ] as const
  const heapWord = metaHeaderWords + lengthOf(sections.flatMap(([, parts]) => parts))
  const joined = allocate(Math.ceil((4 * heapWord + lengthOf(heap)) / 64) * 64)
  joined.set(last.subarray(0, metaHeaderWords))
  let word = metaHeaderWords
  for (const [name, parts] of sections) {
    joined[MetaWord[name]] = word
    word = copyAll(parts, joined, word)
  }
  for (const count of [MetaWord.blocks, MetaWord.records, MetaWord.tombstones]) joined[count] = sum(count)
  joined[MetaWord.bytes] = joined.byteLength
  joined[MetaWord.filterLines] = 1
  joined[MetaWord.bandCount] = joined[MetaWord.dotWords] = 0
  joined[MetaWord.pieces] = pieceTable.length / 2 - 1
  joined[MetaWord.heap] = heapWord
  joined[MetaWord.heapBytes] = lengthOf(heap)
  joined[MetaWord.keySample] = lengthOf(separators)
  joined[MetaWord.leastKeyBytes] = least.length
  copyAll(heap, heapOf(joined), 0)
  return joined
}

function joinFilters(metas: readonly Int32Array[]): { filters: Int32Array[]; pieceTable: Int32Array } {
  let table = [0, pieceFilters]
  const filters = metas.map((meta) => {
    if (isJoined(meta)) {
      table = [...sectionOf(meta, 'pieceTable', 2 * meta[MetaWord.pieces]! + 2)]
      return meta.subarray(pieceFilters, table.at(-1))
    }
    const filter = sectionOf(meta, 'filter', meta[MetaWord.filterLines]! * lineWords)
    table.push(table.at(-2)! + meta[MetaWord.blocks]!, table.at(-1)! + filter.length)
    return filter
  })
  return { filters, pieceTable: Int32Array.from(table) }
}

/** Returns the parts of the joined index, and those of the heap's beginning. All keys have `prefix`. */
function joinIndexes(
  metas: readonly Int32Array[],
  prefix: Uint8Array,
): { index: Int32Array[]; separators: Uint8Array[] } {
  const first = metas[0]!
  const keepsFirst = isJoined(first) && prefixOf(first).length === prefix.length
  const kept = keepsFirst ? heapOf(first).subarray(0, first[MetaWord.keySample]) : prefix
  const added = new ByteWriter()
  const tails = new TailWriter(added, kept.length)
  const separator = new Uint8Array(4 + StorageLimits.storedKeyBytesMax + 8)
  const view = new DataView(separator.buffer)
  const index = metas.map((meta) => {
    const own = sectionOf(meta, 'index', meta[MetaWord.blocks]! * indexEntryWords)
    if (meta === first && keepsFirst) return own
    const [entries, heap, least, ownPrefix] = [own.slice(), heapOf(meta), leastKeyOf(meta), prefixOf(meta)]
    if (meta !== first) storeSeparator(entries, 0, least, prefix.length, least.length, tails)
    separator.set(ownPrefix)
    for (let entry = indexEntryWords; entry < own.length; entry += indexEntryWords) {
      const tail = own[entry + 3]! - longSeparator
      const restBytes = tail < 0 ? own[entry + 3]! : inlineBytes + tailBytesAt(heap, 0, tail)
      view.setInt32(ownPrefix.length, own[entry + 1]!)
      view.setInt32(ownPrefix.length + 4, own[entry + 2]!)
      if (tail >= 0) copyTail(heap, 0, tail, restBytes - inlineBytes, separator, ownPrefix.length + inlineBytes)
      storeSeparator(entries, entry, separator, prefix.length, ownPrefix.length + restBytes, tails)
    }
    return entries
  })
  return { index, separators: [kept, added.written] }
}

/**
 * Tests the filter of the piece that has `block`. False: the block has no record of the key with
 * this hash. Always true for an ordinary table.
 */
export function pieceMayContain(i32: Int32Array, base: number, block: number, hash: KeyHash): boolean {
  let high = i32[base + MetaWord.pieces]! - 1
  if (high < 0) return true
  const table = base + i32[base + MetaWord.pieceTable]!
  let low = 0
  while (low < high) {
    const middle = (low + high + 1) >>> 1
    if (i32[table + 2 * middle]! <= block) low = middle
    else high = middle - 1
  }
  const filter = i32[table + 2 * low + 1]!
  const lines = (i32[table + 2 * low + 3]! - filter) / lineWords
  return mayContain(i32, base + filter, lines, i32[base + MetaWord.filterProbes]!, hash.low, hash.high)
}

/** Whether a key sorts after all keys of a table. */
export function isAfterTable(
  u8: Uint8Array,
  i32: Int32Array,
  base: number,
  bucketId: number,
  key: Uint8Array,
  keyStart: number,
  keyBytes: number,
): boolean {
  const end = 4 * (base + i32[base + MetaWord.heap]!) + i32[base + MetaWord.heapBytes]!
  const start = end - i32[base + MetaWord.greatestKeyBytes]!
  for (let at = 0; at < 4; at++) {
    const order = sortByte(bucketId, key, keyStart, at) - u8[start + at]!
    if (order !== 0) return order > 0
  }
  return compareBytes(key, keyStart, keyStart + keyBytes, u8, start + 4, end) > 0
}

export const isJoined = (meta: Int32Array): boolean => meta[MetaWord.pieces] !== 0

const sectionOf = (meta: Int32Array, name: keyof typeof MetaWord, words: number): Int32Array =>
  meta.subarray(meta[MetaWord[name]], meta[MetaWord[name]]! + words)

const heapOf = (meta: Int32Array): Uint8Array =>
  new Uint8Array(meta.buffer, meta.byteOffset + 4 * meta[MetaWord.heap]!, meta[MetaWord.heapBytes])

const greatestKeyOf = (meta: Int32Array): Uint8Array => heapOf(meta).subarray(-meta[MetaWord.greatestKeyBytes]!)

function leastKeyOf(meta: Int32Array): Uint8Array {
  const end = -meta[MetaWord.greatestKeyBytes]!
  return heapOf(meta).subarray(end - meta[MetaWord.leastKeyBytes]!, end)
}

function prefixOf(meta: Int32Array): Uint8Array {
  const [, start, bytes] = sectionOf(meta, 'directory', directoryEntryWords)
  return heapOf(meta).subarray(start, start! + bytes!)
}

const lengthOf = (parts: readonly ArrayLike<number>[]): number => parts.reduce((sum, { length }) => sum + length, 0)

/** Copies `parts` into `target`, one after the other. Returns where they end. */
function copyAll(parts: readonly ArrayLike<number>[], target: Int32Array | Uint8Array, start: number): number {
  let end = start
  for (const part of parts) {
    target.set(part, end)
    end += part.length
  }
  return end
}
