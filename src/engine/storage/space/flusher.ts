/**
 * Moves the oldest segments of a memtable into a table, and frees their memory and log. A state
 * machine:
 *
 *   idle         waits until memory runs short
 *   writing      a job writes the live records of the segments (flush.ts). The segments stay
 *                unchanged.
 *   syncing      syncs the log up to the end of the job. Records that replaced those of the
 *                segments must not be lost with them.
 *   committing   one catalog commit adds the table and advances the log's flushed end
 *   sweeping     readers see the table. Removes index entries that point into the segments, some
 *                chunks at a time.
 *   retiring     waits for responses that may use the segments' records, then retires the segments,
 *                oldest first
 *
 * A crash before the commit changes nothing. After the commit, recovery skips the segments
 * (log-replay.ts), and this machine starts with `retiring`. After an error it pauses and retries.
 *
 * A manual compaction forces flushes up to a segment, and the last of them is a **snapshot**: its
 * table gets all records of the index, also those that stay in memory. Say a table has version 1 of
 * a key, the forced segments have version 2, and a client now writes version 3. An ordinary flush
 * would write neither 2 nor 3, and a compaction would keep version 1.
 */
import { ExponentialBackoff } from '../../../base/backoff.ts'
import type { SunwiseError } from '../../../base/errors.ts'
import { Limits } from '../../../config.ts'
import type { CommitLog } from '../log/commit-log.ts'
import { isBefore, type LogPosition } from '../log/log-group.ts'
import type { Arena } from '../memory/arena.ts'
import type { HashIndex } from '../memory/hash-index.ts'
import type { LiveRecords } from '../memory/live-records.ts'
import type { StagedRecords } from '../memory/staged-records.ts'
import type { PartitionPasses } from '../partitions/partition-passes.ts'
import { runsMax } from '../tables/compaction/compaction-parameters.ts'
import type { PreparedFlush, Tables } from '../tables/tables.ts'

/** The part of the store that the flusher uses. */
export type FlushedStore = {
  readonly arena: Arena
  readonly index: HashIndex
  readonly live: LiveRecords
  readonly staged: StagedRecords
  readonly log: CommitLog
  readonly passes: PartitionPasses
  readonly budget: { segmentsAllowed(): number; readonly isDiskFull: boolean; readonly diskBytes: number }
  readonly recycler: { readonly willHelp: boolean }
  readonly ingests: { readonly isWriting: boolean }
  sync(): void
  hasSuccessor(): boolean
}

type Phase = 'idle' | 'writing' | 'syncing' | 'committing' | 'sweeping' | 'retiring'

/** Maximum size of one flush. */
const flushBytesMax = 64 * 1024 * 1024
/** Segments of the budget that data may not grow into (memory-budget.ts). */
export const growthReserve = 3
/** Share of the other segments that is kept free, so that writers can continue during a flush. */
const freeShare = 1 / 3
const freeSegmentsMin = 1
/** If a smaller share of the segments is live, copying it (recycler.ts) is cheaper than writing a table. */
const liveShareMin = 0.5
const chunksPerTick = 256
/** On a full disk, a flush waits for this multiple of its size, because compactions need space too. */
const flushSpaceFactor = 3
/** A forced flush needs less, because the files of its segments are removed. */
const forcedSpaceFactor = 1.25
const retryMs = { first: 500, max: 10_000 } as const

export class Flusher {
  readonly #store: FlushedStore
  readonly #tables: Tables
  readonly #isGone: Uint8Array
  #phase: Phase = 'idle'
  #segments: readonly number[] = []
  #through = 0
  #prepared: PreparedFlush | undefined
  #syncTarget: LogPosition = { sequence: 0, bytes: 0 }
  #sweepPartition = 0
  #sweepPosition = 0
  /** Size of the index directory of the partition being swept, at the last visit. */
  #sweepSize = 0
  #retireAfter = 0
  readonly #retry = new ExponentialBackoff(retryMs)
  #nowMs = 0
  /** Maximum segments per flush. Reduced after a DISK_FULL. */
  #segmentsMax = Number.POSITIVE_INFINITY
  #isSpaceWanted = false
  /** Number of times that a flush was due but did not fit on a full disk. */
  spaceShortages = 0
  /** Error of the last flush. Undefined after a success. */
  failure: SunwiseError | undefined
  /** Segments up to this sequence are flushed, however much memory is free. */
  forcedThrough = 0
  /** The last segment of the latest snapshot. */
  snapshotThrough = 0
  #isSnapshot = false

  constructor(store: FlushedStore, tables: Tables) {
    this.#store = store
    this.#tables = tables
    this.#isGone = new Uint8Array(store.arena.segments)
    const { oldest } = store.log
    if (oldest !== undefined && oldest.sequence <= tables.flushedThrough) {
      this.#phase = 'retiring'
      this.#through = tables.flushedThrough
    }
  }

  get isIdle(): boolean {
    return this.#phase === 'idle'
  }

  /** Whether the flusher waits for a job or the catalog. Until then `tick` does nothing. */
  get isWaiting(): boolean {
    return this.#phase === 'writing' || this.#phase === 'committing'
  }

  /**
   * Whether a flush is in progress whose table is not committed. It may write records that have
   * left the index since.
   */
  get isFlushing(): boolean {
    return this.isWaiting || this.#phase === 'syncing'
  }

  get isSweeping(): boolean {
    return this.#phase === 'sweeping'
  }

  /** Whether the flusher will free memory, so that waiting for it helps. */
  get willHelp(): boolean {
    return this.#phase !== 'idle' || (this.failure === undefined && !this.#isSpaceWanted)
  }

  /** Whether no flush is due. Slowing writers down now would only delay the flush that they need. */
  get hasNothingDue(): boolean {
    if (this.#phase !== 'idle' || this.failure !== undefined) return false
    const allowed = this.#store.budget.segmentsAllowed()
    return this.#store.log.segmentsUsed + freeSegments(allowed) <= allowed
  }

  /** Whether the active segment may end early. If memory or disk is short, the full ones must go first. */
  get mayEndSegment(): boolean {
    const { log, budget } = this.#store
    return log.full.length === 0 || (log.segmentsUsed + growthReserve < budget.segmentsAllowed() && !budget.isDiskFull)
  }

  get #isForced(): boolean {
    const { oldest } = this.#store.log
    return oldest !== undefined && oldest.sequence <= this.forcedThrough
  }

  /** Whether a flush is forced, or memory runs short and a flush frees it best, because most of the oldest data is live. */
  get isDue(): boolean {
    const { log } = this.#store
    const allowed = this.#store.budget.segmentsAllowed()
    const hasMemory = log.segmentsUsed + freeSegments(allowed) <= allowed && this.#store.index.hasCapacity()
    if (hasMemory && !this.#isForced) return false
    if (log.full.length === 0) return false
    const segments = this.#oldest()
    if (segments.length === 0) {
      this.#wantSpace()
      return false
    }
    if (this.#isForced) return true
    // Without free segments there is no space for recycling. This happens after a start with less
    // memory.
    if (!this.#store.index.hasCapacity() || log.segmentsUsed >= allowed) return true
    // If the recycler cannot free memory, a flush must. Otherwise writers would wait forever.
    if (!this.#store.recycler.willHelp) return true
    const live = segments.reduce((sum, segment) => sum + this.#store.live.sizeOfSegment(segment), 0)
    return live >= liveShareMin * segments.length * this.#store.arena.segmentBytes
  }

  /** Space for this shard on a full disk. Undefined while the disk is not full. */
  get #diskFreeBytes(): number | undefined {
    const { budget } = this.#store
    return budget.isDiskFull ? budget.diskBytes : undefined
  }

  /** Counts a flush that does not fit, once until `retrySpace`. */
  #wantSpace(): void {
    if (this.#isSpaceWanted || this.#diskFreeBytes === undefined) return
    this.#isSpaceWanted = true
    this.spaceShortages++
  }

  /** There may be new space on the disk. Retries a flush that failed with DISK_FULL on the next tick. */
  retrySpace(): void {
    this.#isSpaceWanted = false
    if (this.failure?.code === 'DISK_FULL') this.#retry.reset()
  }

  /** Advances the state machine. Call it every 20 to 100 ms, and more often the more is written. */
  tick(monotonicMs: number): void {
    const { log } = this.#store
    this.#nowMs = monotonicMs
    if (log.failure !== undefined) return
    switch (this.#phase) {
      case 'idle':
        if (this.#retry.isDue(monotonicMs) && this.isDue) this.#begin()
        return
      case 'syncing':
        this.#trySync()
        return
      case 'sweeping':
        this.sweep()
        return
      case 'retiring':
        this.#retire()
        return
      default:
    }
  }

  /** Continues a sweep, if there is one. Call at the end of each iteration. */
  sweep(): void {
    if (this.#phase !== 'sweeping') return
    const { index } = this.#store
    for (let chunks = 0; chunks < chunksPerTick; chunks++) {
      const partition = this.#sweepPartition
      if (partition >= Limits.partitions) {
        for (const segment of this.#segments) this.#store.live.removeSegment(segment)
        this.#isGone.fill(0)
        this.#retireAfter = this.#store.staged.end
        this.#phase = 'retiring'
        return
      }
      // The directory was rebuilt with other chunks: visit all of them again.
      const size = index.directorySize(partition)
      if (size < this.#sweepSize) this.#sweepPosition = 0
      this.#sweepSize = size
      if (this.#sweepPosition < size) {
        this.#store.passes.flushed(partition, this.#sweepPosition, this.#isGone)
        this.#sweepPosition = index.removeSegments(partition, this.#sweepPosition, this.#isGone)
      } else {
        index.shrink(partition)
        this.#sweepPartition++
        this.#sweepPosition = 0
        this.#sweepSize = 0
      }
    }
  }

  /** Returns the oldest full segments, as many as one flush takes. */
  #oldest(): number[] {
    const { log, arena } = this.#store
    const wanted = Math.min(
      freeSegments(this.#store.budget.segmentsAllowed()),
      Math.floor(flushBytesMax / arena.segmentBytes),
    )
    const most = Math.max(1, Math.min(wanted, this.#segmentsMax))
    return this.#fitting(log.full.slice(0, most).map(({ segment }) => segment))
  }

  /** Returns the first segments that fit on a full disk, with space left to compact them later. */
  #fitting(segments: number[]): number[] {
    const freeBytes = this.#diskFreeBytes
    if (freeBytes === undefined) return segments
    let leftBytes = freeBytes / (this.#isForced ? forcedSpaceFactor : flushSpaceFactor)
    const end = segments.findIndex((segment) => {
      leftBytes -= this.#store.live.sizeOfSegment(segment)
      return leftBytes < 0
    })
    return end < 0 ? segments : segments.slice(0, end)
  }

  #begin(): void {
    const { log } = this.#store
    const tables = this.#tables
    // Wait for the ingest. Its table could otherwise become the newer one, and hide what this flush
    // writes.
    if (this.#store.ingests.isWriting) return
    // One more run would make reads too slow. Writers wait until some runs are compacted.
    if (tables.runs >= runsMax) return
    // Leave the last free disk space to compactions that free more.
    if (tables.schedule.isFreeingSpace) return
    const segments = this.#oldest()
    this.#isGone.fill(0)
    for (const segment of segments) this.#isGone[segment] = 1
    if (this.#store.staged.isAnyIn(this.#isGone)) return
    this.#segments = segments
    this.#through = log.full[segments.length - 1]!.sequence
    this.#isSnapshot = this.#isForced && this.#through >= this.forcedThrough
    this.#phase = 'writing'
    tables.flush(this.#isSnapshot ? 'all' : segments, (error, prepared) => {
      if (error !== undefined) return this.#failed(error)
      this.#prepared = prepared
      this.#syncTarget = log.writtenEnd
      this.#phase = 'syncing'
      this.#trySync()
    })
  }

  #trySync(): void {
    const { log } = this.#store
    if (log.failure !== undefined) return
    if (isBefore(log.syncedEnd, this.#syncTarget) && log.hasUnsynced) {
      if (!log.syncing) this.#store.sync()
      // If the sync has already ended, the next tick continues.
      return
    }
    this.#phase = 'committing'
    this.#tables.commitFlush(this.#prepared!, this.#through, this.#nowMs, (error) => {
      this.#prepared = undefined
      if (error !== undefined) return this.#failed(error)
      this.failure = undefined
      if (this.#isSnapshot) this.snapshotThrough = this.#through
      this.#retry.reset()
      this.#segmentsMax *= 2
      this.#sweepPartition = 0
      this.#sweepPosition = 0
      this.#sweepSize = 0
      this.#phase = 'sweeping'
    })
  }

  #retire(): void {
    const { log } = this.#store
    if (log.retiring || this.#store.staged.published < this.#retireAfter) return
    const oldest = log.oldest
    if (oldest === undefined || oldest.sequence > this.#through) {
      this.#phase = 'idle'
      return
    }
    if (!this.#store.hasSuccessor()) return
    log.retireOldest((error) => {
      // The next tick retries if the marker could not be written yet. Any other error has failed
      // the log.
      if (error === undefined) this.#retire()
    })
  }

  #failed(error: SunwiseError): void {
    this.failure = error
    this.#phase = 'idle'
    // A smaller table may fit. The log can then reuse the files of its segments.
    if (error.code === 'DISK_FULL') this.#segmentsMax = Math.max(1, this.#segments.length >>> 1)
    this.#retry.failed(this.#nowMs)
  }
}

/** Returns the maximum size of one flush of a shard, without the table's index. The disk needs as much space. */
export function flushBytesOf(budgetBytes: number, segmentBytes: number): number {
  const segments = freeSegments(Math.floor(budgetBytes / segmentBytes))
  return Math.max(segmentBytes, Math.min(flushBytesMax, segments * segmentBytes))
}

/** Returns how many of the allowed segments to keep free. One flush takes at most as many. */
export function freeSegments(allowed: number): number {
  return growthReserve + Math.max(freeSegmentsMin, Math.floor((allowed - growthReserve) * freeShare))
}
