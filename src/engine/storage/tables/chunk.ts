/**
 * Reads a **chunk** for another node's transfer (cluster/repair/transfers.ts), as a job on a thread
 * of the pool. A chunk has the next keys of one bucket in some partitions, also the deleted and
 * expired ones. page-entries.ts has the format.
 *
 * The shard has copied the keys that are in its memory, and pinned its tables in the same iteration
 * (reads/chunk-reads.ts). The job merges both. So a chunk shows the shard as of one moment, however
 * long the job waits for a core.
 */

import { ByteWriter, compareBytes, copyOf, noBytes } from '../../../base/bytes.ts'
import { sumOf } from '../../../base/collections/sum.ts'
import { type ErrorCode, SunwiseError } from '../../../base/errors.ts'
import type { JobWorld } from '../../../env.ts'
import { ActorRegistry } from '../../../model/versions/actor-registry.ts'
import type { ActorId } from '../../../model/versions/version-set.ts'
import { EntryReader } from '../page-entries.ts'
import { bucketIdAt, keyEndAt, keyStartAt, sizeAt } from '../record.ts'
import { writeRecordEntry } from '../record-entries.ts'
import type { StorageTools } from './flush.ts'
import { sharedBlockBytesMax } from './format/sstable.ts'
import { blockOffset } from './format/sstable-meta.ts'
import type { SlotIn } from './ingest.ts'
import type { BlockRange } from './reads/fetched-blocks.ts'
import { MergingIterator, mergeOfAll } from './reads/merging-iterator.ts'
import { SeekingSource } from './reads/table-sources.ts'

/** A table whose file stays open, and whose meta stays in place, until the job has ended. */
export type PinnedTable = {
  readonly path: string
  readonly handle: number
  readonly meta: Int32Array
  /** Maps the table's actor indices to those of the shard. Undefined: they are the same. */
  readonly actorIndices: Uint16Array | undefined
}

/** The blocks of a table that may have keys of the chunk. `table` is an index of `ChunkInput.tables`. */
export type ChunkRun = BlockRange & { readonly table: number }

/** Entries of the first `covered` partitions. The last of them is complete only up to `end`, if that is set. */
export type ChunkKeys = { readonly entries: Uint8Array; readonly covered: number; readonly end: Uint8Array | undefined }

export type ChunkInput = {
  readonly bucketId: number
  /** The least key of the first partition. */
  readonly low: Uint8Array
  /** Each partition with its runs, newest first. */
  readonly partitions: readonly { readonly partition: number; readonly runs: readonly ChunkRun[] }[]
  readonly tables: readonly PinnedTable[]
  readonly actors: readonly ActorId[]
  /** The keys in memory. The chunk ends where they do, at the latest. */
  readonly resident: ChunkKeys
  /** A chunk is no larger, unless it has only one key. */
  readonly bytesMax: number
  /** Shared memory for the chunk. One that does not fit gets memory of its own. */
  readonly buffer: Uint8Array
}

/** `checksum` is the CRC-32 of the entries. */
export type CheckedChunk = ChunkKeys & { readonly checksum: number }

/** The first partition cannot be read from a table. */
export type UnreadableTable = { readonly table: number; readonly code: ErrorCode; readonly message: string }

/** Reads of a table are about this share of what the chunk needs of it, so that little is read in vain. */
const portionShare = 1 / 4

/** Runs the job. A chunk ends before a partition that cannot be read, so the next request gets the error. */
export function readChunk(
  input: ChunkInput,
  world: JobWorld,
  tools: StorageTools,
  slotIn: SlotIn,
): CheckedChunk | UnreadableTable {
  const reader = new ChunkReader(input, world, tools, slotIn)
  const chunkOf = (entries: Uint8Array, covered: number, end?: Uint8Array): CheckedChunk => {
    return { entries, covered, end, checksum: tools.crc32(entries, 0, entries.length) }
  }
  const { entries } = reader
  const { covered, end } = input.resident
  for (let index = 0; index < covered; index++) {
    const start = entries.length
    try {
      if (reader.addPartition(index)) continue
    } catch (error) {
      if (!(error instanceof SunwiseError) || reader.failedTable === undefined) throw error
      if (index === 0) return { table: reader.failedTable, code: error.code, message: error.message }
      return chunkOf(entries.written.subarray(0, start), index)
    }
    return entries.length === start
      ? chunkOf(entries.written, index)
      : chunkOf(entries.written, index + 1, reader.lastKey)
  }
  return chunkOf(entries.written, covered, end)
}

class ChunkReader {
  readonly entries: ByteWriter
  failedTable: number | undefined
  readonly #input: ChunkInput
  readonly #world: JobWorld
  readonly #tools: StorageTools
  readonly #slotIn: SlotIn
  readonly #actors = new ActorRegistry()
  readonly #resident: EntryReader
  #hasResident: boolean
  /** Where the last entry starts. */
  #lastStart = 0

  constructor(input: ChunkInput, world: JobWorld, tools: StorageTools, slotIn: SlotIn) {
    this.#input = input
    this.#world = world
    this.#tools = tools
    this.#slotIn = slotIn
    this.entries = new ByteWriter(input.buffer)
    for (const { low, high } of input.actors) this.#actors.indexOf(low, high)
    this.#resident = new EntryReader(input.resident.entries)
    this.#hasResident = this.#resident.next()
  }

  get lastKey(): Uint8Array {
    const last = new EntryReader(this.entries.written, this.#lastStart)
    last.next()
    return copyOf(last.key)
  }

  /** Adds the keys of a partition. Returns false if the chunk is full before their end. */
  addPartition(index: number): boolean {
    const { partitions, resident, tables, low } = this.#input
    const { partition, runs } = partitions[index]!
    const sources = this.#sourcesOf(partition, runs, index === 0 ? low : noBytes)
    const inputs = sources.map((source, at) => ({ source, actorIndices: tables[runs[at]!.table]!.actorIndices }))
    const through = index + 1 === resident.covered ? resident.end : undefined
    const isComplete = this.#merge(partition, new MergingIterator(mergeOfAll(inputs)), through)
    for (const source of sources) source.close()
    return isComplete
  }

  /** A record in memory hides that of the tables. Beyond `through`, the keys in memory are unknown. */
  #merge(partition: number, stored: MergingIterator, through: Uint8Array | undefined): boolean {
    const { entries: bytes } = this.#input.resident
    const resident = this.#resident
    const compareStored = (key: Uint8Array, start: number, end: number): number =>
      compareBytes(stored.u8, keyStartAt(stored.at), keyEndAt(stored.u8, stored.at), key, start, end)
    const nextStored = (): boolean =>
      stored.next() &&
      bucketIdAt(stored.i32, stored.at) === this.#input.bucketId &&
      (through === undefined || compareStored(through, 0, through.length) <= 0)
    const isResidentHere = (): boolean =>
      this.#hasResident && this.#slotIn(partition, bytes, resident.keyStart, resident.keyEnd) >= 0
    for (let hasStored = nextStored(), hasResident = isResidentHere(); hasStored || hasResident; ) {
      let order = hasStored ? -1 : 1
      if (hasStored && hasResident) order = compareStored(bytes, resident.keyStart, resident.keyEnd)
      if (!this.#beginEntry(order < 0 ? sizeAt(stored.i32, stored.at) : resident.end - resident.start)) return false
      if (order < 0) writeRecordEntry(this.entries, stored, this.#actors, 'whole')
      else {
        this.entries.raw(bytes, resident.start, resident.end - resident.start)
        this.#hasResident = resident.next()
        hasResident = isResidentHere()
      }
      if (order <= 0) hasStored = nextStored()
    }
    return true
  }

  /** Returns false if an entry of about this size does not fit. */
  #beginEntry(bytes: number): boolean {
    const { length } = this.entries
    if (length > 0 && length + bytes > this.#input.bytesMax) return false
    this.#lastStart = length
    return true
  }

  #sourcesOf(partition: number, runs: readonly ChunkRun[], low: Uint8Array): SeekingSource[] {
    const { tables, bucketId, bytesMax } = this.#input
    const { disk, memory } = this.#world
    const sizes = runs.map((run) => bytesOfRun(tables[run.table]!.meta, run))
    const share = Math.min(1, (portionShare * bytesMax) / sumOf(sizes))
    return runs.map(({ table, firstBlock, endBlock }, at) => {
      const { path, handle, meta } = tables[table]!
      const options = {
        ...this.#tools,
        file: { path, readNow: disk.readHandleNow.bind(disk, handle) },
        meta,
        firstPartition: partition,
        endPartition: partition + 1,
        firstBlock,
        endBlock,
        portionBytes: Math.max(sharedBlockBytesMax, Math.ceil(share * sizes[at]!)),
        throttle: (bytes: number): void => this.#world.throttle(bytes),
        memory,
      }
      const isReverse = false
      return new SeekingSource(options, bucketId, low, isReverse, () => {
        this.failedTable = table
      })
    })
  }
}

export function bytesOfRun(meta: Int32Array, { firstBlock, endBlock }: BlockRange): number {
  return blockOffset(meta, 0, endBlock) - blockOffset(meta, 0, firstBlock)
}
