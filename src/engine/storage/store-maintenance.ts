/**
 * Does the background work of a store in small slices: interval syncs, expiry, compactions, freeing
 * memory, and retries after a full disk.
 *
 * Two parts free memory. The recycler copies live records out of the oldest segment, and the
 * flusher moves the oldest segments into a table. While neither can, the store refuses to grow. It
 * still serves reads, and it accepts deletes from a reserve.
 */
import type { CommitLog } from './log/commit-log.ts'
import { encodeTimes } from './log/log-control.ts'
import type { LoggedTimes } from './log/logged-times.ts'
import type { ManualCompaction } from './manual-compaction.ts'
import type { Arena } from './memory/arena.ts'
import type { Ingests } from './partitions/ingests.ts'
import type { ShardPartitions } from './partitions/shard-partitions.ts'
import { ControlWord, type ShardMemory } from './shard-memory.ts'
import type { Flusher } from './space/flusher.ts'
import type { MemoryBudget } from './space/memory-budget.ts'
import type { Purger } from './space/purger.ts'
import type { Recycler } from './space/recycler.ts'
import type { Tables, TablesOptions } from './tables/tables.ts'

/** The part of the store that its maintenance uses. */
export type MaintainedStore = {
  readonly options: { readonly memory: ShardMemory; readonly syncIntervalMs: number; readonly tables: TablesOptions }
  readonly hasRecovered: boolean
  readonly arena: Arena
  readonly log: CommitLog
  readonly times: LoggedTimes
  readonly tables: Tables
  readonly partitions: ShardPartitions
  readonly ingests: Ingests
  readonly budget: MemoryBudget
  readonly flusher: Flusher
  readonly recycler: Recycler
  readonly purger: Purger
  readonly manualCompaction: ManualCompaction
  logControl(encode: () => Uint8Array): boolean
  sync(): void
}

/** The flusher or the recycler runs whenever this share of a segment has been written. */
const freeingIntervalShare = 1 / 128

export class StoreMaintenance {
  readonly #store: MaintainedStore
  readonly #control: Int32Array
  #lastIntervalSyncMs = 0
  /** The last value of `ControlWord.diskVersion` that was handled. */
  #diskVersion = 0
  #wasFull = false
  /** The times of the last `tick`, and the log's position when memory was last freed. */
  readonly #lastFreed = { monotonicMs: 0, removalMs: 0, position: Number.POSITIVE_INFINITY }

  constructor(store: MaintainedStore) {
    this.#store = store
    this.#control = new Int32Array(store.options.memory.control)
  }

  /**
   * Whether ticks may become rare. They must not while work is in progress that advances by a fixed
   * amount per tick.
   */
  get isAtRest(): boolean {
    const { purger, partitions, tables, recycler, flusher, budget } = this.#store
    const isScanning =
      purger.isActive ||
      partitions.trees.checker.isChecking ||
      partitions.dropped.isActive ||
      tables.deadSpace.isMeasuring
    const isFreeing = recycler.isBusy || !flusher.isIdle || budget.isDiskFull
    return !isScanning && !isFreeing && !this.#store.manualCompaction.isWorking
  }

  /**
   * Whether memory can only be freed by a job or catalog commit in progress. Until it ends, a
   * `tick` does not help.
   */
  get waitsForJob(): boolean {
    const { hasRecovered, flusher, ingests } = this.#store
    return hasRecovered && (flusher.isWaiting || (ingests.isWriting && flusher.isDue))
  }

  /** Number of times that the log or the tables ran out of disk space. */
  get spaceErrors(): number {
    const { log, tables, flusher } = this.#store
    return log.spaceErrors + tables.schedule.spaceShortages + flusher.spaceShortages
  }

  /** See `ShardStore.tick`, which calls this unless the log has failed. */
  tick(monotonicMs: number, epochMs: number, removalMs: number): void {
    const store = this.#store
    const { log, times, partitions, budget } = store
    this.#handleDiskChange()
    this.#syncIfDue(monotonicMs)
    log.prepare()
    // Log the times now, because a compaction may purge by the new horizon before the next write
    // logs it.
    if (!times.areLogged && store.logControl(() => encodeTimes(times.current))) times.onLogged()
    store.purger.tick(monotonicMs, removalMs)
    partitions.trees.tick(monotonicMs)
    partitions.dropped.tick()
    partitions.sharedDots.tick()
    store.ingests.tick(monotonicMs)
    store.manualCompaction.tick(monotonicMs, epochMs)
    store.tables.tick(monotonicMs, epochMs, removalMs, {
      freeBytes: budget.diskBytes,
      isLowOnSpace: Atomics.load(this.#control, ControlWord.diskLow) === 1,
      isFull: budget.isDiskFull,
    })
    budget.growCaches(monotonicMs, partitions.trees)
    this.#reportIfFull()
    this.#lastFreed.monotonicMs = monotonicMs
    this.#lastFreed.removalMs = removalMs
    this.#freeMemory()
  }

  /**
   * Frees memory as fast as clients fill it, however rare ticks are. Call `ShardStore.commit`
   * afterwards.
   */
  freeMemoryIfDue(): void {
    const { log, arena } = this.#store
    const isDue = log.position - this.#lastFreed.position >= freeingIntervalShare * arena.segmentBytes
    if (isDue && log.failure === undefined) this.#freeMemory()
  }

  #freeMemory(): void {
    const { log, recycler, flusher } = this.#store
    const last = this.#lastFreed
    const writtenBytes = log.position - last.position
    last.position = log.position
    // Recycling and flushing exclude each other. A recycling pass that has begun ends first.
    if (!recycler.isBusy) {
      flusher.tick(last.monotonicMs)
      if (!flusher.isIdle || flusher.isDue) return
    }
    recycler.tick(last.removalMs, writtenBytes, last.monotonicMs)
    // The recycler's own copies do not count as writes.
    last.position = log.position
  }

  #syncIfDue(monotonicMs: number): void {
    const { log, options } = this.#store
    const isDue = monotonicMs - this.#lastIntervalSyncMs >= options.syncIntervalMs
    if (!isDue) return
    this.#lastIntervalSyncMs = monotonicMs
    log.retrySpace()
    if (log.unsyncedSegments > 0 && !log.syncing) this.#store.sync()
  }

  /** Retries everything that failed with DISK_FULL as soon as the disk may have space again. */
  #handleDiskChange(): void {
    const version = Atomics.load(this.#control, ControlWord.diskVersion)
    if (version === this.#diskVersion) return
    this.#diskVersion = version
    const { log, flusher, tables } = this.#store
    log.retrySpace()
    flusher.retrySpace()
    tables.schedule.retrySpace()
  }

  /** Reports once that tables leave no space to grow. */
  #reportIfFull(): void {
    const { budget, options } = this.#store
    const isFull = budget.isFullOfTables
    if (isFull && !this.#wasFull) options.tables.report(budget.fullOfTables())
    this.#wasFull = isFull
  }
}
