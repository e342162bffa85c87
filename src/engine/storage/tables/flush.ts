/**
 * Writes the oldest segments of a memtable as one SSTable, as a job on a thread of the pool. Reads
 * the shard's shared memory directly.
 *
 * The job finds live records through the index, one partition at a time, like any lock-free reader.
 * The shard thread keeps working meanwhile, but it does not recycle or retire these segments until
 * it has the job's response. If an index entry changes during the job, the old record may be
 * written or left out. Both are correct, since readers look into memory first. But if it is left
 * out, the newer record must survive a crash, so the shard thread syncs its log before it commits
 * the table.
 *
 * The records of a partition are sorted by 21 bits of their keys, taken after the common prefix.
 * The bits and the record's position are packed into one number, because sorting numbers needs no
 * comparator. Ties are resolved by comparing whole keys.
 */

import { SunwiseError } from '../../../base/errors.ts'
import { StorageLimits } from '../../../config.ts'
import type { Crc32, JobWorld } from '../../../env.ts'
import type { Stable } from '../../../model/versions/stability.ts'
import type { ActorId } from '../../../model/versions/version-set.ts'
import { abandon } from '../files.ts'
import { isRetired, type KnownBuckets } from '../known-buckets.ts'
import { hasActorAt } from '../log/log-actors.ts'
import type { ReplicatedPartitions } from '../log/partition-dot-sets.ts'
import { Arena, slabWordMask, wordsPerSlabBits } from '../memory/arena.ts'
import {
  bucketsPerChunk,
  chunkSlabBits,
  chunkSlabMask,
  chunkWords,
  depthBits,
  entriesPerBucket,
} from '../memory/hash-index.ts'
import { compareRecords } from '../memory/sorted-keys.ts'
import { isPurgeable, isPurgeableAlone } from '../purgeable.ts'
import { bucketIdAt, keyBytesAt, keyStartAt } from '../record.ts'
import { ControlWord, type ShardMemory } from '../shard-memory.ts'
import type { BlockCodec, TableFormat, TableId } from './format/sstable.ts'
import { TableWriter, type WrittenTable } from './format/sstable-writer.ts'
import type { PartitionRange } from './partition-range.ts'
import { TableFinder } from './reads/table-finder.ts'
import { flushReader } from './reads/table-view.ts'

export type FlushInput = PartitionRange & {
  readonly memory: ShardMemory
  /** Full segments whose records are all published, failed or superseded. */
  readonly segments: readonly number[]
  /** `segments` includes those that the shard is still writing (../space/flusher.ts). */
  readonly isSnapshot?: boolean
  readonly path: string
  readonly directory: string
  readonly tableId: TableId
  readonly format: TableFormat
  readonly bitsPerKey: number
  readonly actors: readonly ActorId[]
  readonly buckets: KnownBuckets
  /** No table has data of the shard, so tombstones hide nothing. */
  readonly dropsTombstones: boolean
  /**
   * Partitions with replicas on other nodes. Their tombstones are kept until all replicas have
   * them. If there are any, the table gets a leaf index.
   */
  readonly replicated: ReplicatedPartitions
}

/** `table` is durable. It is undefined if the segments had no live records. */
export type FlushOutput = {
  readonly table: WrittenTable | undefined
  /** Estimated share of the records whose keys are also in older tables. */
  readonly deadShare: number
}

export type StorageTools = {
  readonly crc32: Crc32
  readonly codec: BlockCodec | undefined
}

const positionBits = 2 ** 31
/** One in this many records is looked up in the filters of older tables. */
const sampleEvery = 16

/**
 * Runs the flush. On an error it removes its file, if the disk allows.
 * @throws DISK_FULL, DISK_FAILED, or CLOSED if the job was cancelled
 */
export function flush(input: FlushInput, world: JobWorld, tools: StorageTools): FlushOutput {
  const { disk, memory } = world
  const { tableId, format, bitsPerKey, actors } = input
  const scanner = new SegmentScanner(input)
  const { crc32, codec } = tools
  const finder = new TableFinder({ disk, memory: input.memory.tables, crc32, codec, reader: flushReader })
  const control = new Int32Array(input.memory.control)
  const throttle = (bytes: number): void => {
    // Does not pause while writers wait for memory: they wait for this flush.
    if (Atomics.load(control, ControlWord.writersWait) === 0) world.throttle(bytes)
  }
  const leafIndex = input.replicated.size > 0 ? { disk } : undefined
  let sampled = 0
  let known = 0
  let writer: TableWriter | undefined
  const file = disk.createNow(input.path)
  try {
    for (let partition = input.firstPartition; partition < input.endPartition; partition++) {
      if (world.isCancelled) throw new SunwiseError('CLOSED', `Flush of "${input.path}" was cancelled`)
      const count = scanner.collect(partition)
      if (input.isSnapshot && hasActorAt(input.memory.actors, actors.length))
        throw new SunwiseError('OVERLOADED', 'Cannot flush: a record may name an actor that the table lacks; try again')
      throttle(0)
      for (let position = 0; position < count; position++) {
        scanner.moveTo(position)
        writer ??= new TableWriter({ file, tableId, format, crc32, bitsPerKey, actors, leafIndex, throttle, memory })
        const { u8, i32, at } = scanner
        writer.add(partition, u8, i32, at)
        if (writer.records % sampleEvery !== 1) continue
        sampled++
        const keyStart = keyStartAt(at)
        if (finder.mayHold(partition, bucketIdAt(i32, at), u8, keyStart, keyBytesAt(u8, at))) known++
      }
    }
    const table = writer?.finish()
    file.close()
    if (table === undefined) disk.removeNow(input.path)
    disk.syncDirectoryNow(input.directory)
    return { table, deadShare: sampled === 0 ? 0 : known / sampled }
  } catch (error) {
    writer?.abandon()
    abandon(disk, file, input.path)
    throw error
  }
}

/** Finds the live records of some segments through the index, one partition at a time, in the order of a table. */
export class SegmentScanner {
  readonly #input: Pick<FlushInput, 'segments' | 'buckets' | 'dropsTombstones' | 'replicated'>
  readonly #arena: Arena
  readonly #partitions: Int32Array
  readonly #directories: Int32Array
  readonly #chunks: readonly Int32Array[]
  readonly #isWanted: Uint8Array
  /** The stable writes of the current partition, if it has other replicas. */
  #stable: Stable | undefined
  #addresses = new Uint32Array(1024)
  #count = 0
  #order = new Float64Array(1024)

  /** The record that `moveTo` selected. */
  u8: Uint8Array
  i32: Int32Array
  at = 0

  constructor(input: Pick<FlushInput, 'memory' | 'segments' | 'buckets' | 'dropsTombstones' | 'replicated'>) {
    this.#input = input
    this.#arena = new Arena(input.memory.arena)
    this.#partitions = new Int32Array(input.memory.index.partitions)
    this.#directories = new Int32Array(input.memory.index.directories)
    this.#chunks = input.memory.index.chunks.map((slab) => new Int32Array(slab))
    this.#isWanted = new Uint8Array(this.#arena.segments)
    for (const segment of input.segments) this.#isWanted[segment] = 1
    this.u8 = this.#arena.u8[0]!
    this.i32 = this.#arena.i32[0]!
  }

  /** Collects and sorts the live records of a partition. Returns their number. */
  collect(partition: number): number {
    this.#stable = this.#input.replicated.get(partition)
    for (;;) {
      const version = Atomics.load(this.#partitions, partition * 4)
      this.#count = 0
      this.#scan(Atomics.load(this.#partitions, partition * 4 + 1))
      // Retries if a chunk was split meanwhile: the scan may have missed entries that moved.
      if (Atomics.load(this.#partitions, partition * 4) === version) break
    }
    this.#sort()
    return this.#count
  }

  /** Selects the record at a position of the sorted order. */
  moveTo(position: number): void {
    this.#show(this.#addresses[this.#order[position]! % positionBits]!)
  }

  #isPurgeable(): boolean {
    const { u8, i32, at } = this
    if (this.#stable !== undefined) return isPurgeable(u8, i32, at, this.#stable)
    // A flush has no clock, so a tombstone with dedup ids stays until a compaction.
    return isPurgeableAlone(u8, i32, at, 0)
  }

  #show(address: number): void {
    const slab = address >>> wordsPerSlabBits
    this.u8 = this.#arena.u8[slab]!
    this.i32 = this.#arena.i32[slab]!
    this.at = (address & slabWordMask) << 2
  }

  #scan(packed: number): void {
    if (packed === 0) return
    const size = 1 << (packed & ((1 << depthBits) - 1))
    const directory = packed >>> depthBits
    let before = -1
    for (let position = 0; position < size; position++) {
      const chunk = Atomics.load(this.#directories, directory + position)
      if (chunk === before) continue
      before = chunk
      const view = this.#chunks[chunk >>> chunkSlabBits]!
      const base = (chunk & chunkSlabMask) * chunkWords
      for (let bucket = base; bucket < base + bucketsPerChunk * 16; bucket += 16) {
        for (let entry = bucket + 9; entry < bucket + 9 + entriesPerBucket; entry++) {
          const address = Atomics.load(view, entry) >>> 0
          if (address !== 0 && this.#isWanted[this.#arena.segmentOfAddress(address)] === 1) this.#add(address)
        }
      }
    }
  }

  #add(address: number): void {
    this.#show(address)
    if (isRetired(this.#input.buckets, bucketIdAt(this.i32, this.at))) return
    if (this.#input.dropsTombstones && this.#isPurgeable()) return
    if (this.#count === this.#addresses.length) {
      const grown = new Uint32Array(this.#count * 2)
      grown.set(this.#addresses)
      this.#addresses = grown
      this.#order = new Float64Array(this.#count * 2)
    }
    this.#addresses[this.#count++] = address
  }

  #sort(): void {
    const count = this.#count
    const common = this.#commonBytes()
    for (let position = 0; position < count; position++) {
      this.#show(this.#addresses[position]!)
      this.#order[position] = this.#sortBits(common) * positionBits + position
    }
    const order = this.#order.subarray(0, count).sort()
    for (let from = 0; from < count; ) {
      const bits = Math.floor(order[from]! / positionBits)
      let end = from + 1
      while (end < count && Math.floor(order[end]! / positionBits) === bits) end++
      if (end - from > 1) this.#settle(from, end)
      from = end
    }
    this.#dropDuplicates()
  }

  /**
   * Removes duplicates. A split clears moved entries only after it has incremented the version. A
   * scan in between sees them twice.
   */
  #dropDuplicates(): void {
    let kept = 0
    let last = 0
    for (let position = 0; position < this.#count; position++) {
      const address = this.#addresses[this.#order[position]! % positionBits]!
      if (address === last) continue
      last = address
      this.#order[kept++] = this.#order[position]!
    }
    this.#count = kept
  }

  /** Sorts records with the same bits by their whole keys. */
  #settle(from: number, end: number): void {
    const positions = [...this.#order.subarray(from, end)]
    positions.sort((a, b) =>
      compareRecords(this.#arena, this.#addresses[a % positionBits]!, this.#addresses[b % positionBits]!),
    )
    this.#order.set(positions, from)
  }

  /** Returns the length of the prefix that all sort keys have in common, in bytes. */
  #commonBytes(): number {
    if (this.#count === 0) return 0
    this.#show(this.#addresses[0]!)
    const { u8, i32, at } = this
    const bucketId = bucketIdAt(i32, at)
    let common = 4 + StorageLimits.storedKeyBytesMax
    for (let position = 0; position < this.#count && common > 0; position++) {
      this.#show(this.#addresses[position]!)
      if (bucketIdAt(this.i32, this.at) !== bucketId) return 0
      const keyBytes = Math.min(keyBytesAt(this.u8, this.at), keyBytesAt(u8, at))
      let same = 0
      while (
        same < keyBytes &&
        4 + same < common &&
        this.u8[keyStartAt(this.at) + same] === u8[keyStartAt(at) + same]
      ) {
        same++
      }
      common = Math.min(common, 4 + same)
    }
    return common
  }

  /**
   * Returns 21 bits of the current record's sort key, from byte `from` on. A double has space for
   * them beside the position.
   */
  #sortBits(from: number): number {
    return (this.#sortByte(from) << 13) | (this.#sortByte(from + 1) << 5) | (this.#sortByte(from + 2) >>> 3)
  }

  #sortByte(index: number): number {
    if (index < 4) return (bucketIdAt(this.i32, this.at) >>> (24 - 8 * index)) & 0xff
    return index - 4 < keyBytesAt(this.u8, this.at) ? this.u8[keyStartAt(this.at) + index - 4]! : 0
  }
}
