/**
 * Selects the slices in which a manual compaction (../../manual-compaction.ts) rewrites the tables
 * of a shard. A cursor moves through the partitions, and each slice compacts whole stacks. If
 * disk space is short, the pass first splits large tables (table-splits.ts).
 *
 * A file goes only when none of its partitions needs it. So the pass rewrites every partition of a
 * table that may have the bucket, and other compactions must not cross the cursor. They could
 * otherwise put old values into a file that the partitions behind the cursor keep alive.
 */

import { sumOf } from '../../../../base/collections/sum.ts'
import { SunwiseError } from '../../../../base/errors.ts'
import { hintBucketId } from '../../../../config.ts'
import { isRetired, type KnownBuckets } from '../../known-buckets.ts'
import { clip, type PartitionRange } from '../partition-range.ts'
import type { ReadTables } from '../reads/table-reads.ts'
import { partitionBytes, type StatsById, statsOf, type TableStats } from '../table-stats.ts'
import type { CompactionOutput } from './compaction.ts'
import { compactionDefaults } from './compaction-parameters.ts'
import { type Compaction, fullCompaction } from './compaction-policy.ts'
import type { DiskState } from './compaction-scheduler.ts'
import type { ResponseErasure } from './response-eraser.ts'
import { TableSplits } from './table-splits.ts'

export type ManualPassOptions = Pick<ReadTables, 'manifest' | 'health'> & {
  readonly stats: StatsById
  readonly buckets: () => KnownBuckets
  readonly sliceBytesMax: number | undefined
  /** Makes the node release its reserve (../../space/disk-reserve.ts). */
  readonly wantSpace: () => void
}

/** Share of the free disk space that the input of one slice may have. */
const sliceSpaceShare = 1 / 4
const sliceBytesMin = 256 * 1024
/**
 * A table that spans many slices keeps its file until the last, so the pass may need space before
 * it frees any. On a full disk it leaves this share of the free space to deletes.
 */
const keptSpaceShare = 1 / 4
/** Time for which a manual compaction waits for disk space, which another shard may be about to free. */
export const spaceWaitMs = 10_000
const attemptsMax = 3
/** The free space includes the released reserve by then. */
const reserveWaitMs = 1_000

export function noSpaceToCompact(): SunwiseError {
  const message = 'The disk is too full to write the data that stays. Free some space, or delete more keys'
  return new SunwiseError('DISK_FULL', message)
}

export class ManualPass {
  readonly #options: ManualPassOptions
  readonly #bucketId: number | undefined
  readonly erasure: ResponseErasure | undefined
  /** The first partition that is not rewritten yet. */
  #cursor: number
  /** Undefined once the cursor moves. */
  #splits: TableSplits | undefined
  #slice: Compaction | undefined
  #sliceBytesMax: number
  #attempts = 0
  /** The latest reading of the free space, what the pass has written since, and the highest reading on a full disk. */
  readonly #space = { freeBytes: 0, writtenBytes: 0, mostBytes: -1 }
  #shortSinceMs: number | undefined
  #notBeforeMs = 0
  /** See `ResponseEraser`. */
  keptUntilMs = 0
  failure: SunwiseError | undefined

  constructor(options: ManualPassOptions, bucketId: number | undefined, erasure: ResponseErasure | undefined) {
    this.#options = options
    this.#bucketId = bucketId
    this.erasure = erasure
    this.#splits = new TableSplits(options.manifest(), options.stats)
    this.#cursor = options.manifest().firstPartition
    this.#sliceBytesMax = options.sliceBytesMax ?? compactionDefaults.sliceBytesMax
  }

  get partitionsDone(): number {
    return this.#cursor - this.#options.manifest().firstPartition
  }

  get isSplitting(): boolean {
    return this.#splits !== undefined
  }

  get isDone(): boolean {
    return this.#cursor === this.#options.manifest().endPartition
  }

  /** The ranges that other compactions must leave alone. A running slice is such a border itself. */
  get reservedRanges(): readonly PartitionRange[] {
    return this.#slice === undefined ? [{ firstPartition: this.#cursor, endPartition: this.#cursor + 1 }] : []
  }

  /** Returns the next slice, if it can start now. No compaction may be running. */
  next(monotonicMs: number, disk: DiskState): Compaction | undefined {
    if (disk.isFull && this.#space.mostBytes < 0) {
      this.#options.wantSpace()
      this.#notBeforeMs = monotonicMs + reserveWaitMs
    }
    if (disk.isFull) this.#space.mostBytes = Math.max(this.#space.mostBytes, disk.freeBytes)
    if (monotonicMs < this.#notBeforeMs || this.failure !== undefined) return undefined
    const manifest = this.#options.manifest()
    const slice = this.#splits
      ? this.#splits.next(manifest, disk.freeBytes, disk.isFull)
      : this.#nextSlice(monotonicMs, disk)
    if (slice === undefined) this.#splits = undefined
    if (slice === undefined || clip(this.#options.health.damagedRanges(manifest), slice).length === 0) return slice
    this.failure = new SunwiseError('TABLE_CORRUPT', 'A table is damaged. See "sunwise status"')
    return undefined
  }

  #nextSlice(monotonicMs: number, disk: DiskState): Compaction | undefined {
    const manifest = this.#options.manifest()
    while (!this.isDone && !this.#isWanted(this.#cursor)) this.#cursor++
    if (this.isDone) return undefined
    const freeBytes = this.#usableBytes(monotonicMs, disk)
    if (freeBytes === undefined) return undefined
    const bytesMax = Math.min(this.#sliceBytesMax, Math.max(sliceBytesMin, freeBytes * sliceSpaceShare))
    const range = { firstPartition: this.#cursor, endPartition: this.#cursor + 1 }
    for (let at = range.endPartition, bytes = this.#bytesOf(this.#cursor); at < manifest.endPartition; at++) {
      if (manifest.stackOf(at).length === 0) continue
      bytes += this.#bytesOf(at)
      if (bytes > bytesMax || !this.#isWanted(at)) break
      range.endPartition = at + 1
    }
    return fullCompaction('manual', manifest.entries, this.#options.stats, range)
  }

  began(slice: Compaction): void {
    this.#slice = slice
  }

  committed(compaction: Compaction, { tables, keptUntilMs = 0 }: CompactionOutput): void {
    if (compaction !== this.#slice) return
    this.#slice = undefined
    this.keptUntilMs = Math.max(this.keptUntilMs, keptUntilMs)
    if (this.#splits !== undefined) return this.#splits.committed()
    this.#cursor = compaction.endPartition
    this.#attempts = 0
    this.#space.writtenBytes += sumOf(tables.map(({ fileBytes }) => fileBytes))
  }

  failed(compaction: Compaction, error: SunwiseError): void {
    if (compaction !== this.#slice) return
    this.#slice = undefined
    if (error.code !== 'DISK_FULL') this.failure = error
    else if (this.#splits !== undefined) this.#splits.failed(compaction)
    else if (++this.#attempts === attemptsMax) this.failure = noSpaceToCompact()
    else this.#sliceBytesMax = Math.max(sliceBytesMin, compaction.inputBytes / 4)
  }

  /** Returns the free space, or undefined while the pass must not use more of it. */
  #usableBytes(monotonicMs: number, { freeBytes, isFull }: DiskState): number | undefined {
    const space = this.#space
    // The node reads the free space only twice a second.
    if (freeBytes !== space.freeBytes) Object.assign(space, { freeBytes, writtenBytes: 0 })
    const leftBytes = freeBytes - space.writtenBytes
    if (!isFull || leftBytes >= keptSpaceShare * space.mostBytes) {
      this.#shortSinceMs = undefined
      return leftBytes
    }
    this.#shortSinceMs ??= monotonicMs
    if (monotonicMs - this.#shortSinceMs > spaceWaitMs) this.failure = noSpaceToCompact()
    // The slices may have freed as much as they wrote, so that the reading stays the same.
    else if (monotonicMs - this.#shortSinceMs > spaceWaitMs / 4) space.writtenBytes = 0
    return undefined
  }

  #tablesOf(partition: number): TableStats[] {
    const { manifest, stats } = this.#options
    return manifest()
      .stackOf(partition)
      .map((entry) => statsOf(stats, entry))
  }

  #bytesOf(partition: number): number {
    return sumOf(this.#tablesOf(partition).map((table) => partitionBytes(table, partition)))
  }

  #isWanted(partition: number): boolean {
    return this.#tablesOf(partition).some((table) => this.#mayHaveBucket(table))
  }

  /** Hints may have values of any bucket, and a deleted bucket may have had the same name. */
  #mayHaveBucket({ buckets, records }: TableStats): boolean {
    if (this.#bucketId === undefined || sumOf(buckets.map((each) => each.records)) < records) return true
    const known = this.#options.buckets()
    return buckets.some(({ bucketId: id }) => id === this.#bucketId || id === hintBucketId || isRetired(known, id))
  }
}
