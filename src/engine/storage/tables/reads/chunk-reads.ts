/**
 * Starts the jobs that read chunks for transfers (../chunk.ts), and pins their tables. The shard
 * thread only looks at indexes, so the requests of clients never wait while a chunk is read.
 */

import { copyBytes, noBytes } from '../../../../base/bytes.ts'
import { sumOf } from '../../../../base/collections/sum.ts'
import { SunwiseError } from '../../../../base/errors.ts'
import type { Jobs } from '../../../../env.ts'
import { bytesOfRun, type CheckedChunk, type ChunkInput, type ChunkKeys, type UnreadableTable } from '../chunk.ts'
import { RangeProbe } from '../format/range-filter.ts'
import type { BlockRange } from './fetched-blocks.ts'
import { damagedTable } from './table-finder.ts'
import { blocksOfRead, indicesOf, isNeeded, type ReadTables } from './table-reads.ts'

export type ChunkReadsOptions = Pick<ReadTables, 'manifest' | 'open' | 'health' | 'actors' | 'crc32'> & {
  readonly jobs: Jobs
  readonly isClosed: () => boolean
}

type PlannedRun = BlockRange & { readonly tableId: string }

/** The blocks that a chunk may need. A plan is valid until the end of the iteration. */
export type ChunkPlan = Pick<ChunkInput, 'bucketId' | 'low' | 'bytesMax'> & {
  readonly partitions: readonly { readonly partition: number; readonly runs: readonly PlannedRun[] }[]
}

/** The chunk is valid only during the call. */
export type ChunkDone = (result: CheckedChunk | SunwiseError) => void

/** While one job runs, the next one waits at its thread. */
const jobsMax = 2
/** A request for more gets this much. */
const chunkBytesMax = 1024 * 1024
/** Holds the keys from memory and the chunk. Entries are up to twice as large as their records. */
const bufferBytes = 4 * chunkBytesMax
const spareIdleMs = 10_000

export class ChunkReads {
  readonly #options: ChunkReadsOptions
  #jobs = 0
  /** Buffers are reused, because shared memory is freed only after every thread has collected it. */
  #spare: Uint8Array[] = []
  #nowMs = 0
  #usedMs = 0

  constructor(options: ChunkReadsOptions) {
    this.#options = options
  }

  /** Whether the next chunk must wait until a job has ended. */
  get isBusy(): boolean {
    return this.#jobs >= jobsMax
  }

  /**
   * Plans a chunk that begins at the key `low` of the first partition. It takes further partitions
   * only if their tables probably fit.
   *
   * @throws TABLE_CORRUPT
   */
  plan(wanted: readonly number[], bucketId: number, low: Uint8Array, bytesWanted: number): ChunkPlan {
    const { manifest, open } = this.#options
    const bytesMax = Math.min(bytesWanted, chunkBytesMax)
    const partitions: ChunkPlan['partitions'][number][] = []
    const probe = new RangeProbe(bucketId, { low: noBytes, high: undefined })
    let bytes = 0
    for (const partition of wanted) {
      const isFirst = partitions.length === 0
      const stack = manifest()
        .stackOf(partition)
        .map(({ tableId }) => ({ tableId, table: open.get(tableId)! }))
      const unreadable = stack.find(({ table }) => table.file === undefined)
      if (unreadable !== undefined && isFirst) throw damagedTable(unreadable.table.tableId.low)
      if (unreadable !== undefined) break
      const runs = stack
        .filter(({ table }) => isNeeded(table.meta, partition, probe))
        .map(({ tableId, table: { meta } }) => {
          const { firstBlock } = blocksOfRead(meta, partition, bucketId, isFirst ? low : noBytes, {})
          const last = blocksOfRead(meta, partition, bucketId + 1, noBytes, {}).firstBlock
          return { tableId, firstBlock, endBlock: Math.max(firstBlock, last) + 1 }
        })
      bytes += sumOf(runs.map((run) => bytesOfRun(open.get(run.tableId)!.meta, run)))
      if (bytes > bytesMax && !isFirst) break
      partitions.push({ partition, runs })
    }
    return { bucketId, low, bytesMax, partitions }
  }

  /** Adds the keys of the tables to those from memory, which must be of the plan's iteration. */
  read(plan: ChunkPlan, resident: ChunkKeys, done: ChunkDone): void {
    const { open, actors, health, jobs, crc32, isClosed } = this.#options
    const { entries } = resident
    const planned = plan.partitions.slice(0, resident.covered)
    const ids = [...new Set(planned.flatMap(({ runs }) => runs.map(({ tableId }) => tableId)))]
    if (ids.length === 0) return done({ ...resident, checksum: crc32(entries, 0, entries.length) })
    const pinned = ids.map((tableId) => open.get(tableId)!)
    const shared = this.#spare.pop() ?? new Uint8Array(new SharedArrayBuffer(bufferBytes))
    // One very large record is cloned with the job instead.
    const residentBytes = entries.length <= bufferBytes / 2 ? entries.length : 0
    copyBytes(entries, 0, shared, 0, residentBytes)
    const input: ChunkInput = {
      ...plan,
      partitions: planned.map(({ partition, runs }) => ({
        partition,
        runs: runs.map(({ tableId, firstBlock, endBlock }) => ({ table: ids.indexOf(tableId), firstBlock, endBlock })),
      })),
      tables: pinned.map(({ file, meta, actors: own }) => {
        return { path: file!.path, handle: file!.handle, meta, actorIndices: indicesOf(own, actors) }
      }),
      actors: actors.ids(),
      resident: {
        ...resident,
        entries: residentBytes === entries.length ? shared.subarray(0, residentBytes) : entries.slice(),
      },
      buffer: shared.subarray(residentBytes),
    }
    for (const table of pinned) table.reads++
    this.#jobs++
    jobs.run('chunk', input, (error, output) => {
      for (const table of pinned) table.reads--
      this.#jobs--
      if (isClosed()) return
      const result = error ?? (output as CheckedChunk | UnreadableTable)
      if (!('table' in result)) done(result)
      else {
        health.suspect(ids[result.table]!)
        done(new SunwiseError(result.code, result.message))
      }
      this.#spare.push(shared)
      this.#usedMs = this.#nowMs
    })
  }

  /** Releases unused buffers. Call it every 20 to 100 ms. */
  tick(nowMs: number): void {
    this.#nowMs = nowMs
    if (this.#spare.length > 0 && nowMs - this.#usedMs > spareIdleMs) this.#spare = []
  }
}
