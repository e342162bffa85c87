/**
 * The leaf index of a table (sstable.ts) has an entry (leaf-entry.ts) for each record except hints,
 * sorted by (partition, leaf, bucket id, key). Repair reads it instead of the records, to build a
 * hash tree and to list the keys of a leaf. A store that is not a cluster member writes none.
 *
 * The entries of a partition are in 1, 2, 4 ... or 4,096 leaf blocks, each for an equal range of
 * leaves. So the block of a leaf is found without a search, and costs four bytes of memory.
 *
 *   leaf block:
 *      0 u32 crc32 of the rest   4 u32 table id, low   8 u32 number of the leaf block in the table
 *     12 entries
 *
 *   leaf directory, a part of the meta:
 *      (partitions + 1) x { first leaf block, entries }; the extra entry ends the last partition
 *      (leaf blocks + 1) x file offset / 4; the extra entry ends the last block
 */
import type { Crc32 } from '../../../../env.ts'
import { treeLeaves } from '../../../../model/versions/hash-tree.ts'
import { entryEnd } from './leaf-entry.ts'
import { MetaWord } from './sstable.ts'

export const leafBlockHeaderWords = 3
/** A partition gets as many leaf blocks as keep their average size below this. */
const leafBlockBytesWanted = 8192

/** Returns the number of leaf blocks for a partition whose entries take `bytes`. */
export function leafBlocksFor(bytes: number): number {
  let blocks = 1
  while (blocks < treeLeaves && bytes > blocks * leafBlockBytesWanted) blocks *= 2
  return blocks
}

export const hasLeafIndex = (meta: Int32Array): boolean => meta[MetaWord.leafDirectoryWords] !== 0

/** Locates the leaf blocks of one partition. The table must have a leaf index that covers it. */
export class LeafIndex {
  readonly #meta: Int32Array
  readonly #offsets: number
  readonly firstBlock: number
  readonly endBlock: number
  readonly entries: number

  constructor(meta: Int32Array, partition: number) {
    const directory = meta[MetaWord.leafDirectory]!
    const own = directory + 2 * (partition - meta[MetaWord.firstPartition]!)
    this.#meta = meta
    this.#offsets = directory + 2 * (meta[MetaWord.partitions]! + 1)
    this.firstBlock = meta[own]!
    this.entries = meta[own + 1]! >>> 0
    this.endBlock = meta[own + 2]!
  }

  /** Size of all blocks of the partition. */
  get bytes(): number {
    return this.offsetOf(this.endBlock) - this.offsetOf(this.firstBlock)
  }

  /** Returns the block that has a leaf. The partition must have entries. */
  blockOf(leaf: number): number {
    return this.firstBlock + Math.floor((leaf * (this.endBlock - this.firstBlock)) / treeLeaves)
  }

  /** Returns the first leaf behind the block of `leaf`. */
  endLeafOf(leaf: number): number {
    return Math.ceil(((this.blockOf(leaf) + 1 - this.firstBlock) * treeLeaves) / (this.endBlock - this.firstBlock))
  }

  offsetOf(block: number): number {
    return (this.#meta[this.#offsets + block]! >>> 0) * 4
  }

  sizeOfBlock(block: number): number {
    return this.offsetOf(block + 1) - this.offsetOf(block)
  }

  /** Whether a buffer has this block at `word`, undamaged. `u8` and `i32` are views of it. */
  isIntact(block: number, u8: Uint8Array, i32: Int32Array, word: number, crc32: Crc32): boolean {
    const end = word + this.sizeOfBlock(block) / 4
    if (i32[word + 1] !== this.#meta[MetaWord.tableIdLow] || i32[word + 2] !== block) return false
    if (i32[word]! >>> 0 !== crc32(u8, 4 * word + 4, 4 * end)) return false
    let next = word + leafBlockHeaderWords
    while (next < end) next = entryEnd(i32, next)
    return next === end
  }

  /** Describes the damage of a block. */
  damageOf(block: number): string {
    return `leaf block ${block} at byte ${this.offsetOf(block)} is damaged`
  }
}

/** Whether the leaf directory of a meta describes blocks that fill the file's bytes [start, end). */
export function isLeafDirectoryValid(meta: Int32Array, start: number, end: number): boolean {
  if (!hasLeafIndex(meta)) return start === end
  const partitions = meta[MetaWord.partitions]!
  const blocks = meta[MetaWord.leafDirectoryWords]! - 2 * (partitions + 1) - 1
  let block = 0
  let offset = start
  for (let position = 0; position < partitions; position++) {
    const index = new LeafIndex(meta, meta[MetaWord.firstPartition]! + position)
    if (index.firstBlock !== block || index.endBlock > blocks || index.offsetOf(block) !== offset) return false
    if (index.endBlock > block !== index.entries > 0) return false
    for (; block < index.endBlock; block++) {
      if (index.sizeOfBlock(block) < 4 * leafBlockHeaderWords) return false
      offset += index.sizeOfBlock(block)
    }
  }
  return block === blocks && offset === end
}
