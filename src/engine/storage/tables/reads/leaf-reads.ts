/**
 * Reads the leaf indexes (leaf-index.ts) of a partition's tables for the shard thread, some leaves
 * at a time, and merges them. No read blocks the thread.
 */
import { SunwiseError } from '../../../../base/errors.ts'
import type { DiskFile } from '../../../../env.ts'
import { treeLeaves } from '../../../../model/versions/hash-tree.ts'
import { compareEntries, entryEnd, entryLeaf, type LeafEntry } from '../format/leaf-entry.ts'
import { hasLeafIndex, LeafIndex, leafBlockHeaderWords } from '../format/leaf-index.ts'
import { tableCorrupt } from '../format/sstable-meta.ts'
import { clip } from '../partition-range.ts'
import { damagedTable } from './table-finder.ts'
import { hasBlocks, indicesOf, type ReadTables } from './table-reads.ts'
import type { OpenTable } from './table-view.ts'

export type LeafTables = Pick<ReadTables, 'manifest' | 'open' | 'health' | 'actors' | 'crc32'> & {
  /** Called when a read fails because this table has no leaf index yet. */
  readonly needsLeafIndex: (tableId: string) => void
}

/** Receives the bytes that were read from tables, also after an error. */
export type StepDone = (error: SunwiseError | undefined, bytesRead: number) => void

type Source = {
  readonly tableId: string
  readonly table: OpenTable
  readonly file: DiskFile
  readonly index: LeafIndex
}

/** The entries that were read from one table. The next one starts at `word`. */
type Cursor = {
  readonly u8: Uint8Array
  readonly i32: Int32Array
  readonly actorIndices: Uint16Array | undefined
  word: number
  end: number
}

/** A read counts as this many extra bytes, so that scattered leaves do not cause hundreds of seeks. */
const seekBytes = 4096

export class LeafReads {
  readonly #tables: LeafTables

  constructor(tables: LeafTables) {
    this.#tables = tables
  }

  /** Returns the number of entries that the tables have of a partition, also of replaced records. */
  entriesOf(partition: number): number {
    const { manifest, open } = this.#tables
    let entries = 0
    for (const { tableId } of manifest().stackOf(partition)) {
      const { file, meta } = open.get(tableId)!
      if (file !== undefined && hasLeafIndex(meta)) entries += new LeafIndex(meta, partition).entries
    }
    return entries
  }

  /**
   * Groups the first of these ascending leaves: as many as `bytesMax` of reads cover, but
   * at least one. @throws TABLE_CORRUPT, NOT_READY
   */
  groupOf(partition: number, leaves: Uint16Array, bytesMax: number): LeafGroup {
    const sources = sourcesOf(this.#tables, partition)
    let bytes = 0
    let count = 0
    while (count < leaves.length) {
      const bytesBefore = bytes
      for (const { index } of sources) {
        const block = index.blockOf(leaves[count]!)
        const distance = count === 0 ? Number.POSITIVE_INFINITY : block - index.blockOf(leaves[count - 1]!)
        if (distance > 0) bytes += index.sizeOfBlock(block) + (distance > 1 ? seekBytes : 0)
      }
      // Leaves in blocks that are read anyway cost nothing, even if the first leaf exceeds the limit.
      if (bytes > bytesMax && bytes > bytesBefore && count > 0) break
      count = positionOfLeaf(leaves, Math.min(...sources.map(({ index }) => index.endLeafOf(leaves[count]!))))
    }
    return new LeafGroup(this.#tables, partition, leaves.subarray(0, count))
  }
}

/** Returns how many of these ascending leaves are below `leaf`. */
export function positionOfLeaf(leaves: Uint16Array, leaf: number): number {
  let low = 0
  for (let high = leaves.length; low < high; ) {
    const middle = (low + high) >>> 1
    if (leaves[middle]! < leaf) low = middle + 1
    else high = middle
  }
  return low
}

/**
 * Returns the tables that have entries of a partition, newest first. It never leaves out a table
 * that it cannot use, because repair takes a missing key for a deleted one.
 */
function sourcesOf({ manifest, open, health, needsLeafIndex }: LeafTables, partition: number): Source[] {
  const sources: Source[] = []
  for (const { tableId } of manifest().stackOf(partition)) {
    const table = open.get(tableId)!
    const { file, meta } = table
    if (file === undefined) throw damagedTable(table.tableId.low)
    if (!hasBlocks(meta, partition)) continue
    // An intact index must not vouch for records that are lost.
    const [damage] = clip(health.damageOf(tableId), { firstPartition: partition, endPartition: partition + 1 })
    if (damage !== undefined) throw tableCorrupt(file.path, damage.detail)
    if (!hasLeafIndex(meta)) {
      needsLeafIndex(tableId)
      const message = `Cannot compare partition ${partition} yet: its tables are still being indexed; try again`
      throw new SunwiseError('NOT_READY', message)
    }
    const index = new LeafIndex(meta, partition)
    if (index.entries > 0) sources.push({ tableId, table, file, index })
  }
  return sources
}

/** The entries of some leaves. Call `refresh` in each iteration, before `visit`. */
export class LeafGroup {
  readonly #tables: LeafTables
  readonly #partition: number
  readonly #loaded = new Map<string, Cursor>()
  #missing: readonly Source[] = []
  /** The cursors of the current tables, newest first. */
  #cursors: readonly Cursor[] = []
  readonly leaves: Uint16Array

  constructor(tables: LeafTables, partition: number, leaves: Uint16Array) {
    this.#tables = tables
    this.#partition = partition
    this.leaves = leaves
  }

  /**
   * Switches to the partition's current tables. Returns false if some of them need `load` first.
   * @throws TABLE_CORRUPT, NOT_READY
   */
  refresh(): boolean {
    const sources = sourcesOf(this.#tables, this.#partition)
    this.#missing = sources.filter(({ tableId }) => !this.#loaded.has(tableId))
    this.#cursors = sources.flatMap(({ tableId }) => this.#loaded.get(tableId) ?? [])
    return this.#missing.length === 0
  }

  /** No leaf before this one has entries that were not visited. */
  get nextLeaf(): number {
    let least = treeLeaves
    for (const { i32, word, end } of this.#cursors) if (word < end) least = Math.min(least, entryLeaf(i32, word))
    return least
  }

  /** Reads the tables that `refresh` has just found missing. Errors: TABLE_CORRUPT, DISK_FAILED. */
  load(done: StepDone): void {
    let left = this.#missing.length
    let failure: SunwiseError | undefined
    let bytes = 0
    for (const source of this.#missing) {
      source.table.reads++
      this.#read(source, (error, bytesRead) => {
        source.table.reads--
        if (error !== undefined) this.#tables.health.suspect(source.tableId)
        failure ??= error
        bytes += bytesRead
        if (--left === 0) done(failure, bytes)
      })
    }
  }

  /** Reads the blocks of the leaves from one table, with one read for each series of adjacent ones. */
  #read({ tableId, table, file, index }: Source, done: StepDone): void {
    const { actors, crc32 } = this.#tables
    const blocks: number[] = []
    const { leaves } = this
    for (let at = 0; at < leaves.length; at = positionOfLeaf(leaves, index.endLeafOf(leaves[at]!)))
      blocks.push(index.blockOf(leaves[at]!))
    const u8 = new Uint8Array(blocks.reduce((sum, block) => sum + index.sizeOfBlock(block), 0))
    const i32 = new Int32Array(u8.buffer)
    const cursor = { u8, i32, actorIndices: indicesOf(table.actors, actors), word: 0, end: 0 }
    const readFrom = (first: number, start: number): void => {
      if (first === blocks.length) {
        this.#loaded.set(tableId, cursor)
        return done(undefined, start)
      }
      let last = first
      while (blocks[last + 1] === blocks[last]! + 1) last++
      const offset = index.offsetOf(blocks[first]!)
      const end = start + index.offsetOf(blocks[last]! + 1) - offset
      file.read(u8, start, end, offset, (error) => {
        if (error !== undefined) return done(error, start)
        for (const block of blocks.slice(first, last + 1)) {
          const word = (start + index.offsetOf(block) - offset) / 4
          // What a truncated file lacks has stayed zeros, and fails the check too.
          if (!index.isIntact(block, u8, i32, word, crc32))
            return done(tableCorrupt(file.path, index.damageOf(block)), end)
          const words = index.sizeOfBlock(block) / 4
          i32.copyWithin(cursor.end, word + leafBlockHeaderWords, word + words)
          cursor.end += words - leafBlockHeaderWords
        }
        readFrom(last + 1, end)
      })
    }
    readFrom(0, 0)
  }

  /**
   * Decodes the newest entry of each key in a leaf into `entry`, and calls `found`. Leaves must be
   * visited in ascending order. Returns the number of entries that it has passed.
   */
  visit(leaf: number, entry: LeafEntry, found: () => void): number {
    for (let passed = 0; ; passed++) {
      let first: Cursor | undefined
      for (const cursor of this.#cursors) {
        const { i32, end } = cursor
        while (cursor.word < end && entryLeaf(i32, cursor.word) < leaf) cursor.word = entryEnd(i32, cursor.word)
        if (cursor.word === end || entryLeaf(i32, cursor.word) > leaf) continue
        const order = first === undefined ? -1 : compareEntries(cursor, first)
        if (order < 0) first = cursor
        // A newer table hides this entry.
        else if (order === 0) cursor.word = entryEnd(i32, cursor.word)
      }
      if (first === undefined) return passed
      entry.decode(first.u8, first.i32, first.word, first.actorIndices)
      first.word = entryEnd(first.i32, first.word)
      found()
    }
  }
}
