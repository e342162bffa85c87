/**
 * Writes the leaf index of a table (leaf-index.ts). Records arrive in the order of their keys, so
 * their entries must be sorted by leaf, in bounded memory: an external merge sort.
 *
 * The entries of a partition are sorted in pieces of 1 MiB, which go to a scratch file. At the end,
 * the pieces of each partition are merged into its leaf blocks. Within a leaf, a piece keeps the
 * order of the keys, and all its keys come before those of the next piece. So the merge compares no
 * keys: for each leaf, it copies from one piece after the other.
 */

import { copyWords } from '../../../../base/bytes.ts'
import { SunwiseError } from '../../../../base/errors.ts'
import type { BufferAllocator } from '../../../../base/memory/buffer-allocator.ts'
import { hintBucketId } from '../../../../config.ts'
import type { Crc32, Disk, DiskFile } from '../../../../env.ts'
import { treeLeaves } from '../../../../model/versions/hash-tree.ts'
import type { ActorId, ActorTable } from '../../../../model/versions/version-set.ts'
import { bucketIdAt } from '../../record.ts'
import { entryEnd, entryLeaf, LeafEntry } from './leaf-entry.ts'
import { leafBlockHeaderWords, leafBlocksFor } from './leaf-index.ts'
import { ScratchFile } from './scratch-file.ts'
import type { TableId } from './sstable.ts'
import { WordBuffer } from './word-buffer.ts'

export type LeafIndexOptions = {
  /** The table's file, and the disk that has it. */
  readonly file: DiskFile
  readonly disk: Disk
  readonly tableId: TableId
  readonly crc32: Crc32
  readonly actors: readonly ActorId[]
  readonly throttle: (bytes: number) => void
  readonly memory: BufferAllocator
}

/** Sorted entries: the words [start, end) of the scratch file, and the sum of these words. */
type Piece = { readonly start: number; readonly end: number; readonly sum: number }
type SortedPartition = { readonly pieces: Piece[]; entries: number; words: number }

/** An entry's position in its piece has this many bits. With its leaf, that is an i32 to sort by. */
const pieceBits = 18
const pieceWords = 1 << pieceBits
/** The scratch file stays in memory up to 2 MiB. That is enough for 64 MB of values of 1 KB. */
const scratchWords = 1 << 19
/** All pieces of a merge together read this many words at a time, but each at least a kilobyte. */
const mergeWords = { all: 1 << 19, least: 256 } as const
const portionWords = 1 << 16

export class LeafIndexWriter {
  readonly #options: LeafIndexOptions
  readonly #actors: ActorTable
  readonly #entry = new LeafEntry()
  readonly #scratch: ScratchFile
  /** The entries of the open piece, and for each its leaf and position. */
  readonly #unsorted: WordBuffer
  readonly #order: WordBuffer
  readonly #partitions = new Map<number, SortedPartition>()
  #partition = -1

  constructor(options: LeafIndexOptions) {
    const { file, disk, actors, memory } = options
    this.#options = options
    this.#actors = { lowOf: (index) => actors[index]!.low, highOf: (index) => actors[index]!.high }
    // With the suffix of a table, the file is removed by the start after a crash.
    this.#scratch = new ScratchFile(disk, `${file.path}.scratch.sst`, memory, scratchWords)
    this.#unsorted = new WordBuffer(memory)
    this.#order = new WordBuffer(memory)
  }

  /** Size of the entries so far, in bytes. */
  get bytes(): number {
    return 4 * (this.#scratch.words + this.#unsorted.end)
  }

  /** Adds the entry of the table's next record. @throws DISK_FULL, DISK_FAILED */
  add(partition: number, u8: Uint8Array, i32: Int32Array, at: number): void {
    if (bucketIdAt(i32, at) === hintBucketId) return
    const entry = this.#entry.setRecord(u8, i32, at, this.#actors)
    const { words } = entry
    const unsorted = this.#unsorted
    if (partition !== this.#partition || unsorted.end + words > pieceWords) this.#closePiece()
    this.#partition = partition
    const word = unsorted.append(words)
    entry.encode(unsorted.u8, unsorted.i32, word)
    const position = this.#order.append(1)
    this.#order.i32[position] = (entry.leaf << pieceBits) | word
  }

  #closePiece(): void {
    const entries = this.#order.end
    if (entries === 0) return
    const scratch = this.#scratch
    const start = scratch.words
    const { i32, end: words } = this.#unsorted
    const order = this.#order.i32.subarray(0, entries).sort()
    let to = scratch.reserve(words)
    for (let position = 0; position < entries; position++) {
      const word = order[position]! & (pieceWords - 1)
      const length = entryEnd(i32, word) - word
      copyWords(i32, word, scratch.tail.i32, to, length)
      to += length
    }
    const sorted = this.#partitions.get(this.#partition) ?? { pieces: [], entries: 0, words: 0 }
    this.#partitions.set(this.#partition, sorted)
    sorted.pieces.push({ start, end: start + words, sum: sumOf(i32, 0, words) })
    sorted.entries += entries
    sorted.words += words
    this.#unsorted.end = this.#order.end = 0
  }

  /**
   * Writes the leaf blocks from file offset `start` on. Returns the leaf directory, and the bytes
   * of each partition's blocks. @throws DISK_FULL, DISK_FAILED
   */
  finish(start: number, firstPartition: number, endPartition: number): { directory: number[]; bytes: number[] } {
    this.#closePiece()
    const { file, memory } = this.#options
    const directory: number[] = []
    const offsets = [start / 4]
    const bytes: number[] = []
    const portion = this.#unsorted
    const writePortion = (): void => {
      file.writeNow(portion.u8, 0, 4 * portion.end, 4 * (offsets.at(-1)! - portion.end))
      portion.end = 0
    }
    for (let partition = firstPartition; partition < endPartition; partition++) {
      const { pieces = [], entries = 0, words = 0 } = this.#partitions.get(partition) ?? {}
      const blocks = entries === 0 ? 0 : leafBlocksFor(4 * words)
      directory.push(offsets.length - 1, entries)
      bytes.push(4 * (words + blocks * leafBlockHeaderWords))
      const readWords = Math.max(mergeWords.least, Math.floor(mergeWords.all / pieces.length))
      const readers = pieces.map((piece) => new PieceReader(this.#scratch, piece, readWords, memory))
      for (let block = 1; block <= blocks; block++) {
        offsets.push(
          offsets.at(-1)! + this.#addBlock(offsets.length - 1, readers, (block * treeLeaves) / blocks, portion),
        )
        if (portion.end >= portionWords) writePortion()
      }
      for (const reader of readers) reader.close(file.path)
    }
    if (portion.end > 0) writePortion()
    this.abandon()
    for (const buffer of [this.#unsorted, this.#order, this.#scratch.tail]) buffer.release()
    return { directory: directory.concat(offsets.length - 1, 0, offsets), bytes }
  }

  /** Appends a block with the entries before `endLeaf` to `portion`. Returns its size in words. */
  #addBlock(number: number, readers: readonly PieceReader[], endLeaf: number, portion: WordBuffer): number {
    const { tableId, crc32, throttle } = this.#options
    const start = portion.append(leafBlockHeaderWords)
    for (;;) {
      let leaf = endLeaf
      for (const reader of readers) leaf = Math.min(leaf, reader.leaf)
      if (leaf === endLeaf) break
      for (const reader of readers) while (reader.leaf === leaf) reader.moveEntry(portion)
    }
    portion.i32[start + 1] = tableId.low
    portion.i32[start + 2] = number
    portion.i32[start] = crc32(portion.u8, 4 * start + 4, 4 * portion.end)
    throttle(4 * (portion.end - start))
    return portion.end - start
  }

  /** Removes the scratch file. Call it after an error. */
  abandon(): void {
    this.#scratch.remove()
  }
}

/** Reads the entries of a piece in order. */
class PieceReader {
  readonly #scratch: ScratchFile
  readonly #piece: Piece
  readonly #readWords: number
  readonly #buffer: WordBuffer
  /** Where the next read starts in the scratch file, and the sum of the words that were read. */
  #next: number
  #sum = 0
  /** The current entry in the buffer. */
  #word = 0
  /** Leaf of the current entry. After the last one, `treeLeaves`. */
  leaf = 0

  constructor(scratch: ScratchFile, piece: Piece, readWords: number, memory: BufferAllocator) {
    this.#scratch = scratch
    this.#piece = piece
    this.#readWords = Math.min(readWords, piece.end - piece.start)
    this.#buffer = new WordBuffer(memory, this.#readWords)
    this.#next = piece.start
    this.#load()
  }

  /** Appends the current entry to `target`, and moves to the next. */
  moveEntry(target: WordBuffer): void {
    const { i32 } = this.#buffer
    const words = entryEnd(i32, this.#word) - this.#word
    const to = target.append(words)
    copyWords(i32, this.#word, target.i32, to, words)
    this.#word += words
    this.#load()
  }

  /** Reads until the buffer has the whole current entry. */
  #load(): void {
    const buffer = this.#buffer
    while (!this.#isLoaded() && this.#next < this.#piece.end) {
      buffer.i32.copyWithin(0, this.#word, buffer.end)
      buffer.end -= this.#word
      this.#word = 0
      const kept = buffer.end
      const words = kept < this.#readWords ? this.#readWords - kept : this.#readWords
      const end = Math.min(this.#piece.end, this.#next + words)
      this.#scratch.read(this.#next, end, buffer)
      this.#sum = (this.#sum + sumOf(buffer.i32, kept, buffer.end)) | 0
      this.#next = end
    }
    this.leaf = this.#isLoaded() ? entryLeaf(buffer.i32, this.#word) : treeLeaves
  }

  /** Stale words after the buffer's end do no harm: an entry that reaches them ends after it. */
  #isLoaded(): boolean {
    const { i32, end } = this.#buffer
    return this.#word < end && entryEnd(i32, this.#word) <= end
  }

  /**
   * Releases the buffer. Damage in the scratch file would get a valid checksum in the table.
   * @throws DISK_FAILED if the piece was not read as it was written
   */
  close(path: string): void {
    this.#buffer.release()
    if (this.#sum === this.#piece.sum) return
    throw new SunwiseError('DISK_FAILED', `Cannot write table "${path}": its scratch file is damaged; check the disk`)
  }
}

function sumOf(i32: Int32Array, start: number, end: number): number {
  let sum = 0
  for (let word = start; word < end; word++) sum = (sum + i32[word]!) | 0
  return sum
}
