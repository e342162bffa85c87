/**
 * Compacts parts of tables into new ones, as a job on a thread of the pool. Reads a range of
 * partitions of each input in order, and writes tables that end at partition borders.
 *
 * Nothing changes until the shard thread receives the response and commits it to the catalog. If
 * the job fails half-way or its response is lost, the next start removes its files.
 */

import { SunwiseError } from '../../../../base/errors.ts'
import { type HashSeed, KeyHash } from '../../../../base/hashing/key-hash.ts'
import { addTo, type SharedCounter } from '../../../../base/memory/shared-counter.ts'
import type { Crc32, DiskFile, JobWorld } from '../../../../env.ts'
import type { ActorId } from '../../../../model/versions/version-set.ts'
import { abandon } from '../../files.ts'
import { isRetired, type KnownBuckets } from '../../known-buckets.ts'
import type { ReplicatedPartitions } from '../../log/partition-dot-sets.ts'
import { assumeWeakOrder, MemtableReader } from '../../memory/memtable-reader.ts'
import { bucketIdAt, keyBytesAt, keyStartAt } from '../../record.ts'
import type { ShardMemory } from '../../shard-memory.ts'
import type { StorageTools } from '../flush.ts'
import type { TableFormat, TableId } from '../format/sstable.ts'
import { TableIterator, type TableIteratorOptions } from '../format/sstable-iterator.ts'
import { readTableIndex } from '../format/sstable-meta.ts'
import { TableWriter, type WrittenTable } from '../format/sstable-writer.ts'
import { readJoinedMeta } from '../format/table-journal.ts'
import {
  type LateMergeInput,
  type MergeCounts,
  MergingIterator,
  type MergingIteratorOptions,
} from '../reads/merging-iterator.ts'
import { BucketSource } from '../reads/table-sources.ts'
import { ResponseEraser, type ResponseErasure } from './response-eraser.ts'
import { SalvageReader } from './salvage-reader.ts'

export type CompactionInput = {
  /**
   * The input runs, newest first. A table can hold records outside its run. They were already
   * compacted into another table, and must not be read again.
   */
  readonly runs: readonly {
    readonly path: string
    readonly tableId: TableId
    /** Committed length of the journal, if the table is growing (table-journal.ts). */
    readonly journalBytes?: number
    readonly firstPartition: number
    readonly endPartition: number
    /** Maps the table's actor indices to `actors`. Undefined: they are the same. */
    readonly actorIndices: Uint16Array | undefined
    /**
     * The shard's open file and meta, if the file may be gone, or may have a damaged meta or
     * unreadable sectors. See salvage-reader.ts for `probePath`.
     */
    readonly opened?: { readonly handle: number; readonly meta: Int32Array; readonly probePath: string } | undefined
  }[]
  readonly actors: readonly ActorId[]
  /** Paths and ids for the output tables. The compaction writes at most this many. */
  readonly outputs: readonly { readonly path: string; readonly tableId: TableId }[]
  readonly directory: string
  /** A table ends at the first partition border after this many bytes. */
  readonly tableBytesWanted: number
  /** A larger table fails with TABLE_TOO_LARGE. Default: the limit of the format. */
  readonly tableBytesMax?: number | undefined
  readonly format: TableFormat
  readonly bitsPerKey: number
  readonly nowMs: number
  readonly graceMs: number
  /** The inputs include everything that tables have of the range, so tombstones may be dropped. */
  readonly dropsTombstones: boolean
  /** Partitions whose damaged blocks are left out. Damage in any other is TABLE_CORRUPT. */
  readonly skipsDamageIn?: readonly number[]
  /** Reads and keeps only this bucket. Undefined: keeps all buckets. */
  readonly onlyBucket?: number | undefined
  /** Whether to compress output blocks where that saves space. */
  readonly compresses: boolean
  readonly buckets: KnownBuckets
  /** Partitions that have replicas on other nodes. If there are any, tables get a leaf index. */
  readonly replicated: ReplicatedPartitions
  /**
   * Memory of the shard that owns the tables. Keys that it has a record of are left out. The log
   * must be on stable storage up to the end of the job before the result is committed. Undefined:
   * does not look into memory.
   */
  readonly memtable?: { readonly memory: ShardMemory; readonly hashSeed: HashSeed } | undefined
  /** The stored responses that a manual compaction removes. */
  readonly erasure?: ResponseErasure | undefined
  /** Increased while the job runs, because a large partition takes minutes. */
  readonly bytesWritten?: SharedCounter
}

export type CompactionOutput = {
  /** Durable tables in partition order. Each has the name at the same index of `outputs`. */
  readonly tables: readonly WrittenTable[]
  readonly counts: MergeCounts
  /** See `ResponseEraser`. */
  readonly keptUntilMs?: number
}

const portionBytes = 256 * 1024

/**
 * Runs the compaction. On an error it removes its files, if the disk allows.
 * @throws DISK_FULL, DISK_FAILED, TABLE_CORRUPT, TABLE_TOO_LARGE, CLOSED
 */
export function compact(input: CompactionInput, world: JobWorld, tools: StorageTools): CompactionOutput {
  const { disk, memory } = world
  const { crc32, codec } = tools
  const throttle = (bytes: number): void => {
    world.throttle(bytes)
    if (world.isCancelled) throw new SunwiseError('CLOSED', `Compaction in "${input.directory}" was cancelled`)
  }
  const tables = new InputTables(input.runs, world, crc32)
  const outputs: WrittenTable[] = []
  let writer: TableWriter | undefined
  let file: DiskFile | undefined
  try {
    const inputs = input.runs.map((run): LateMergeInput => {
      const { firstPartition, endPartition, actorIndices } = run
      let source: TableIterator | undefined
      return {
        fromPartition: firstPartition,
        open: () => {
          const { file, meta } = tables.open(run)
          throttle(0)
          const range = { firstPartition, endPartition, portionBytes, throttle }
          const { onlyBucket, skipsDamageIn } = input
          const options = { file, meta, crc32, codec, memory, ...range, skipsDamageIn }
          source = onlyBucket === undefined ? new TableIterator(options) : new BucketSource(options, onlyBucket)
          return { source, actorIndices }
        },
        close: () => {
          source?.close()
          tables.close(run)
        },
      }
    })
    const eraser = input.erasure && new ResponseEraser(input.erasure)
    const iterator = new MergingIterator({
      inputs,
      edit: eraser?.erase,
      nowMs: input.nowMs,
      graceMs: input.graceMs,
      dropsTombstones: input.dropsTombstones,
      isRetiredBucket: (bucketId) => isRetired(input.buckets, bucketId),
      replicated: input.replicated,
      isReplacedSince: input.memtable === undefined ? undefined : replacedIn(input.memtable),
    })
    const finish = (): void => {
      const table = writer!.finish()
      // Close first. If that fails, `outputs.length` must still be the index of this file's path.
      file!.close()
      outputs.push(table)
      writer = undefined
      file = undefined
    }
    let partition = -1
    while (iterator.next()) {
      const isBorder = iterator.partition !== partition
      partition = iterator.partition
      const isLastName = outputs.length + 1 === input.outputs.length
      if (writer !== undefined && isBorder && !isLastName && writer.bytes >= input.tableBytesWanted) finish()
      if (writer === undefined) {
        const { path, tableId } = input.outputs[outputs.length]!
        file = disk.createNow(path)
        const { actors, format, bitsPerKey } = input
        writer = new TableWriter({
          file,
          tableId,
          format,
          crc32,
          bitsPerKey,
          actors,
          leafIndex: input.replicated.size > 0 ? { disk } : undefined,
          bytesMax: input.tableBytesMax,
          codec: input.compresses ? codec : undefined,
          throttle: (bytes) => {
            addTo(input.bytesWritten, bytes)
            throttle(bytes)
          },
          memory,
        })
      }
      writer.add(partition, iterator.u8, iterator.i32, iterator.at)
    }
    if (writer !== undefined) finish()
    disk.syncDirectoryNow(input.directory)
    return { tables: outputs, counts: iterator.counts, ...(eraser && { keptUntilMs: eraser.keptUntilMs }) }
  } catch (error) {
    writer?.abandon()
    if (file !== undefined) abandon(disk, file, input.outputs[outputs.length]!.path)
    for (const { path } of input.outputs.slice(0, outputs.length)) abandon(disk, undefined, path)
    throw error
  } finally {
    tables.closeAll()
  }
}

/**
 * Returns a function that tells whether memory has a record of a key. That record replaces
 * everything that tables have of the key. It stays in memory until a newer table has it, or until
 * it is dead and no table has the key.
 *
 * A reader may look into memory just before the write, and into the tables after the compaction.
 * It then notices that the tables have changed, and looks into memory again (shard-reader.ts).
 */
function replacedIn({
  memory,
  hashSeed,
}: NonNullable<CompactionInput['memtable']>): MergingIteratorOptions['isReplacedSince'] {
  const hash = new KeyHash(hashSeed)
  const reader = new MemtableReader(memory, assumeWeakOrder)
  return (partition, u8, i32, at) => {
    const keyStart = keyStartAt(at)
    const keyBytes = keyBytesAt(u8, at)
    const bucketId = bucketIdAt(i32, at)
    hash.update(bucketId, u8, keyStart, keyStart + keyBytes)
    return reader.has(partition, hash.low, bucketId, u8, keyStart, keyBytes)
  }
}

type InputRun = CompactionInput['runs'][number]
type InputTable = { readonly file: DiskFile; readonly meta: Int32Array }

/**
 * The input tables. Each is open from its first run to its last. Old runs follow each other, so few
 * are open at once.
 */
class InputTables {
  readonly #world: JobWorld
  readonly #crc32: Crc32
  readonly #open = new Map<string, InputTable>()
  /** Number of unfinished runs of each table, by path. */
  readonly #runs = new Map<string, number>()

  constructor(runs: readonly InputRun[], world: JobWorld, crc32: Crc32) {
    this.#world = world
    this.#crc32 = crc32
    for (const { path } of runs) this.#runs.set(path, (this.#runs.get(path) ?? 0) + 1)
  }

  /** @throws TABLE_CORRUPT, DISK_FAILED */
  open({ path, tableId, opened, journalBytes = 0 }: InputRun): Pick<TableIteratorOptions, 'file' | 'meta'> {
    const known = this.#open.get(path)
    if (known !== undefined) return known
    const { disk, memory } = this.#world
    if (opened !== undefined) {
      return { file: new SalvageReader(this.#world, path, opened.handle, opened.probePath), meta: opened.meta }
    }
    const file = disk.openNow(path)
    try {
      const meta =
        journalBytes > 0
          ? readJoinedMeta(disk, { path, tableId, journalBytes }, this.#crc32, memory)
          : readTableIndex(file, tableId, this.#crc32, memory)
      const table = { file, meta }
      this.#open.set(path, table)
      return table
    } catch (error) {
      file.close()
      throw error
    }
  }

  /** Ends a run. Closes the table after its last run. */
  close({ path }: InputRun): void {
    const left = this.#runs.get(path)! - 1
    this.#runs.set(path, left)
    const table = this.#open.get(path)
    if (left > 0 || table === undefined) return
    this.#open.delete(path)
    this.#world.memory.release(table.meta)
    table.file.close()
  }

  closeAll(): void {
    for (const { file } of this.#open.values()) file.close()
    this.#open.clear()
  }
}
