/**
 * Decides when a shard compacts tables, and which. compaction-policy.ts finds worthwhile
 * compactions. This class decides whether one may start now. It tracks the running and the
 * postponed compactions, and limits their size when disk space is low. It has no thread.
 *
 * After a failure, all compactions pause, and they wait until suspect tables are checked. Single
 * compactions are postponed for two reasons:
 *
 *   too large    Even the smallest compaction of the range does not fit on the disk. It waits for space.
 *   over limit   The output would exceed the maximum table size. It waits a day, or for new inputs.
 *
 * A compaction may have to keep records although their purge time is due, because a replica lacks
 * them. They are due again once the horizon has passed that compaction: see `purgeTimesAfter`.
 */
import { ExponentialBackoff } from '../../../../base/backoff.ts'
import type { SunwiseError } from '../../../../base/errors.ts'
import { Limits } from '../../../../config.ts'
import { ControlWord } from '../../shard-memory.ts'
import { partitionsOf } from '../partition-range.ts'
import { type PurgeTimes, postponed, purgeableShare } from '../purge-times.ts'
import type { ManifestEntry, TableManifest } from '../table-manifest.ts'
import type { StatsById, TableStats } from '../table-stats.ts'
import { compactionDefaults } from './compaction-parameters.ts'
import { type BusyRange, type Compaction, type CompactionState, pickCompaction } from './compaction-policy.ts'
import { compactionSpaceBytes, rewriteWithin } from './compaction-space.ts'

/** A shard's view of the disk. */
export type DiskState = {
  /** This shard's share of the free bytes. Infinite if free space is not monitored. */
  readonly freeBytes: number
  readonly isLowOnSpace: boolean
  readonly isFull: boolean
}

export type CompactionSettings = {
  /** Number of threads free to start another compaction. If undefined, a shard runs one compaction at a time. */
  readonly idleThreads?: (() => number) | undefined
  /**
   * Input size below which neighbouring partitions are compacted together: see
   * compaction-parameters.ts. Undefined: the default.
   */
  readonly sliceBytesMin?: number | undefined
  /** Maximum input of a compaction. With a low one, a small store is compacted in slices like a large one. */
  readonly sliceBytesMax?: number | undefined
}

export type CompactionSchedulerOptions = CompactionSettings & {
  /** The shard's control block. It shows how many compactions are running. */
  readonly control: Int32Array
  /** Whether filters and indexes take so much memory that dead records matter, however small. */
  readonly isShortOfMemory: () => boolean
  /**
   * Returns the horizon of a partition (model/versions/stability.ts). 0: unknown. Undefined: the
   * partition has no other replicas.
   */
  readonly stableMsOf: (partition: number) => number | undefined
}

/** What can be compacted. */
export type CompactionCandidates = {
  readonly manifest: TableManifest
  readonly stats: StatsById
  /** Ranges with damaged or growing tables, which compactions must not cross. */
  readonly reservedRanges: readonly BusyRange[]
  /** How far compaction is behind. 0: it keeps up. 1: writers must wait. */
  readonly debt: number
}

/** A shard is idle after this long without a flush. */
const idleAfterMs = 5_000
/** Pause after a failed job. It doubles with each further failure. */
const retryMs = { first: 1_000, max: 60_000 } as const
const picksEveryMs = 5_000
/** On a full disk, writes wait for space. So compactions start at smaller shares of dead data. */
const fullDisk = { deadShareMax: 0.05, idleDeadShareMax: 0.02, rewriteShare: 0.02 } as const
/**
 * On a nearly full disk, an idle shard does not compact only to speed up reads. The old files stay
 * until their last partition is compacted, so the copies could fill the disk.
 */
const nearlyFullDisk = { idleYoungShare: Number.POSITIVE_INFINITY } as const
/**
 * When a fourth node joins, a quarter of each table becomes waste, and a rewrite would write three
 * bytes for each that it frees. While the free space is several times the size of the tables, that
 * much waste is left to the compactions that later writes cause anyway.
 */
const ampleSpace = { timesTables: 4, wasteShareMax: 1 / 3 } as const
/** Share of the free disk space that one compaction may write. */
const sliceSpaceShare = 1 / 4
/** On a full disk, a compaction that frees little may use this share of the free space. */
const lowYieldSpaceShare = 1 / 4
const debtHigh = 0.5
const picksPerTick = 8
/** Maximum number of ranges remembered as too large. With more, compaction waits for space. */
const tooLargeMax = 64
/**
 * Retry interval of compactions whose output would exceed the maximum table size. Meanwhile values
 * expire and buckets are deleted.
 */
const overLimitRetryMs = 24 * 3_600_000
/** A compaction that leaves more than this share of its input has purged almost nothing. */
const futileShare = 0.99
/**
 * Delay of the next attempt to purge, by the number of futile ones in a row. A record that has
 * replaced a lost write never becomes stable, and must not keep the disk busy.
 */
const purgeDelaysMs = [0, 0, 300_000, 3_600_000, 86_400_000] as const
/** While all replicas are up, the horizon is less than this behind the clock. */
const horizonLagMsMax = 300_000
/** Minimum input of a compaction, in bytes. Smaller slices are not tried when space is short. */
const sliceBytesFloor = 256 * 1024

export class CompactionScheduler {
  readonly #options: CompactionSchedulerOptions
  /** Running compactions. No two overlap in both partitions and age, so they may end in any order. */
  readonly #inFlight = new Set<Compaction>()
  /** For each compaction: when it began, and the horizons of its partitions at that time. */
  readonly #began = new WeakMap<Compaction, { readonly epochMs: number; readonly horizonsMs: number[] }>()
  #lastFlushMs = Number.NEGATIVE_INFINITY
  #nextPickMs = 0
  readonly #retry = new ExponentialBackoff(retryMs)
  /** Whether there may be something new to compact. */
  #mayHaveWork = true
  /** Whether partitions were dropped since compaction last had nothing to do. */
  #hasDropped = false
  #isDiskFull = false
  /**
   * Whether compactions also drop the records that memory replaces or deletes. They do on a full
   * disk, and while the shard is idle and no flush writes the newer records to tables.
   */
  readsMemory = false
  #isLowOnSpace = false
  #failedForSpace = false
  /** Maximum input of one compaction, in bytes. It shrinks after a compaction has filled the disk. */
  #sliceBytes = compactionDefaults.sliceBytesMax
  /** Ranges whose smallest compaction did not fit on the disk. They are skipped until there may be space. */
  readonly #tooLarge: Compaction[] = []
  /**
   * Compactions whose output would exceed the maximum table size. While their inputs are unchanged,
   * only newer runs of their partitions are compacted. Each covers gigabytes, so there are few.
   */
  #overLimit: { readonly compaction: Compaction; readonly againAtMs: number }[] = []
  /** By partition: how many attempts to purge in a row were futile. */
  readonly #futilePurges = new Uint8Array(Limits.partitions)
  /** Number of times that a needed compaction did not fit on the disk. */
  spaceShortages = 0

  constructor(options: CompactionSchedulerOptions) {
    this.#options = options
  }

  /** Number of compactions postponed because their output would exceed the maximum table size. */
  get overLimit(): number {
    return this.#overLimit.length
  }

  get isIdle(): boolean {
    return this.#inFlight.size === 0
  }

  /** Whether compactions may still free space on a full disk. Writes that need space wait for them. */
  get isFreeingSpace(): boolean {
    return this.#isDiskFull && (!this.isIdle || (this.#mayHaveWork && !this.#failedForSpace))
  }

  /** Call when the entries, or what is known of their tables, have changed. */
  changed(): void {
    this.#mayHaveWork = true
  }

  /** Call when dropped partitions have left the entries without a compaction. */
  dropped(): void {
    this.#hasDropped = true
  }

  flushBegan(monotonicMs: number): void {
    this.#lastFlushMs = monotonicMs
  }

  /** Call when the dead space of tables has changed, and with it which compactions are due and fit. */
  deadSpaceChanged(): void {
    this.#mayHaveWork = true
    this.#tooLarge.length = 0
  }

  /** Retries compactions that lacked disk space at the next `update`. */
  retrySpace(): void {
    if (!this.#failedForSpace) return
    this.#failedForSpace = false
    this.#tooLarge.length = 0
    this.#mayHaveWork = true
    this.#retry.reset()
  }

  /**
   * Takes the state of the disk. Returns whether another compaction may start now. `mustReadMemory`
   * overrides the usual choice of `readsMemory`.
   */
  update(monotonicMs: number, { isLowOnSpace, isFull }: DiskState, mustReadMemory?: boolean): boolean {
    const readsMemory = mustReadMemory ?? (isFull || this.#hasNoRecentFlush(monotonicMs))
    if ((readsMemory && !this.readsMemory) || (isFull && !this.#isDiskFull)) this.deadSpaceChanged()
    this.readsMemory = readsMemory
    if (this.#isLowOnSpace && !isLowOnSpace) this.retrySpace()
    this.#isDiskFull = isFull
    this.#isLowOnSpace = isLowOnSpace
    if (!this.#retry.isDue(monotonicMs)) return false
    if (this.isIdle) return true
    // When disk space is low, only one compaction runs. A `salvage` compaction covers all tables of
    // its partitions.
    if (isLowOnSpace || isFull || [...this.#inFlight].some(({ reason }) => reason === 'salvage')) return false
    return (this.#options.idleThreads?.() ?? 0) > 0
  }

  #hasNoRecentFlush(monotonicMs: number): boolean {
    return monotonicMs - this.#lastFlushMs > idleAfterMs
  }

  /**
   * Returns the compaction to start now, or undefined. Compactions are limited to the free disk
   * space, and when space is low they start only if they fit. On a full disk, compactions that free
   * space may use all of it, others only a part.
   */
  pick(
    candidates: CompactionCandidates,
    monotonicMs: number,
    removalMs: number,
    { freeBytes }: DiskState,
  ): Compaction | undefined {
    if (!this.#mayHaveWork && monotonicMs < this.#nextPickMs) return undefined
    this.#mayHaveWork = false
    this.#nextPickMs = monotonicMs + picksEveryMs
    const { manifest, stats, reservedRanges, debt } = candidates
    const [isDiskFull, isLowOnSpace] = [this.#isDiskFull, this.#isLowOnSpace]
    const parameters = this.#parameters(freeBytes, stats)
    const state = this.#state(monotonicMs, removalMs)
    this.#overLimit = this.#overLimit.filter(
      ({ compaction, againAtMs }) =>
        monotonicMs < againAtMs && compaction.inputs.every((entry) => isPresent(entry, manifest)),
    )
    const claimed = [...this.#inFlight, ...this.#overLimit.map(({ compaction }) => compaction)].map((compaction) => ({
      ...compaction,
      newestSequence: compaction.outputSequence,
    }))
    for (let picks = 0; picks < picksPerTick && this.#tooLarge.length < tooLargeMax; picks++) {
      const busy = [...reservedRanges, ...this.#tooLarge, ...claimed]
      const picked = pickCompaction(manifest, stats, { ...state, busy, hasDropped: this.#hasDropped }, parameters)
      if (picked === undefined && this.isIdle) this.#hasDropped = false
      if (picked === undefined) return undefined
      const isFreeing =
        picked.reason === 'dead' || picked.reason === 'rewrite' || picked.droppedBytes > picked.inputBytes / 2
      const compactionBytes = freeBytes * (isDiskFull && !isFreeing ? lowYieldSpaceShare : 1)
      const fits = !isLowOnSpace || compactionSpaceBytes(picked, manifest, stats) <= compactionBytes
      const chosen = fits
        ? picked
        : rewriteWithin(freeBytes, candidates, [...reservedRanges, ...claimed], this.readsMemory)
      if (chosen !== undefined) {
        // Another thread may find another compaction.
        this.#mayHaveWork = true
        return chosen
      }
      // Count a lack of space only if the disk is full or compaction is far behind.
      if (!this.#failedForSpace && (isDiskFull || debt > debtHigh)) this.spaceShortages++
      this.#failedForSpace = true
      this.#tooLarge.push(picked)
    }
    this.#mayHaveWork = this.#tooLarge.length < tooLargeMax
    return undefined
  }

  /** Returns the time before which records of a partition can be purged. */
  #horizonMsOf(partition: number, removalMs: number): number {
    return this.#options.stableMsOf(partition) ?? removalMs - Limits.expiryGraceMs
  }

  #parameters(freeBytes: number, stats: StatsById): typeof compactionDefaults {
    const takenBytes = [...this.#inFlight].reduce((sum, { inputBytes }) => sum + inputBytes, 0)
    const leftBytes = Math.max(0, freeBytes - takenBytes)
    const outputBytesMax = Math.min(compactionDefaults.outputBytesMax, leftBytes * sliceSpaceShare)
    // On a full disk even small compactions help.
    const leastBytes = this.#options.sliceBytesMin ?? compactionDefaults.sliceBytesMin
    const sliceBytesMin = this.#isLowOnSpace || this.#isDiskFull ? 0 : leastBytes
    const wasteBytesMin = Math.min(compactionDefaults.wasteBytesMin, sliceBytesMin)
    const sliceBytesMax = Math.min(this.#sliceBytes, this.#options.sliceBytesMax ?? Number.POSITIVE_INFINITY)
    const slices = { sliceBytesMin, sliceBytesMax, outputBytesMax, wasteBytesMin }
    const tableBytes = stats.values().reduce((sum, { fileBytes }) => sum + fileBytes, 0)
    // Free space that is not monitored may be short.
    const isAmple = Number.isFinite(freeBytes) && !this.#isLowOnSpace && freeBytes > ampleSpace.timesTables * tableBytes
    const { wasteShareMax } = isAmple ? ampleSpace : compactionDefaults
    const whileNotFull = this.#isLowOnSpace ? nearlyFullDisk : {}
    return { ...compactionDefaults, ...(this.#isDiskFull ? fullDisk : whileNotFull), ...slices, wasteShareMax }
  }

  #state(monotonicMs: number, removalMs: number): Omit<CompactionState, 'busy'> {
    const isIdle = this.#isDiskFull || this.#hasNoRecentFlush(monotonicMs)
    const horizonMsOf = (partition: number): number => this.#horizonMsOf(partition, removalMs)
    return { isIdle, horizonMsOf, readsMemory: this.readsMemory, isShortOfMemory: this.#options.isShortOfMemory() }
  }

  begin(compaction: Compaction, epochMs: number, removalMs: number): void {
    const horizonsMs = partitionsOf(compaction).map((partition) => this.#horizonMsOf(partition, removalMs))
    this.#hasDropped ||= compaction.reason === 'drop'
    this.#inFlight.add(compaction)
    this.#began.set(compaction, { epochMs, horizonsMs })
    this.#show()
  }

  /**
   * Returns the purge times to store for the outputs of a compaction. Records that it could not
   * purge, although they were due, get a later time. Otherwise the same compaction would start
   * again at once.
   */
  purgeTimesAfter(
    compaction: Compaction,
    outputs: readonly Pick<TableStats, 'purgeTimes' | 'fileBytes'>[],
  ): PurgeTimes[] {
    if (!compaction.isLast) return outputs.map(({ purgeTimes }) => purgeTimes)
    const { epochMs, horizonsMs } = this.#began.get(compaction)!
    const horizonMs = Math.max(...horizonsMs)
    const isFutile =
      outputs.some(({ purgeTimes }) => purgeableShare(purgeTimes, horizonMs) > 0) &&
      outputs.reduce((sum, { fileBytes }) => sum + fileBytes, 0) > futileShare * compaction.inputBytes &&
      // A lagging horizon means that a replica is down. The attempt then does not count as futile,
      // so that the records are purged soon after the replica returns.
      horizonsMs.every((each) => each > epochMs - horizonLagMsMax)
    const counts = this.#futilePurges.subarray(compaction.firstPartition, compaction.endPartition)
    const count = isFutile ? Math.min(Math.min(...counts) + 1, purgeDelaysMs.length - 1) : 0
    counts.fill(count)
    const againMs = Math.max(epochMs, horizonMs) + purgeDelaysMs[count]!
    return outputs.map(({ purgeTimes }) => postponed(purgeTimes, horizonMs, againMs))
  }

  /** Call when a compaction job has succeeded. Allows larger compactions again and resets the retry pause. */
  wrote(): void {
    // Another compaction may have failed meanwhile, so its wait goes on.
    this.#retry.delayMs = retryMs.first
    this.#sliceBytes = Math.min(compactionDefaults.sliceBytesMax, this.#sliceBytes * 2)
  }

  /** Call when a compaction is committed. */
  ended(compaction: Compaction): void {
    this.#inFlight.delete(compaction)
    this.#show()
  }

  /** Call when a compaction has failed. */
  failed(compaction: Compaction, { code }: SunwiseError, monotonicMs: number): void {
    this.ended(compaction)
    this.#mayHaveWork = true
    if (code === 'CLOSED') return
    if (code === 'DISK_FULL' && compaction.reason !== 'salvage' && compaction.reason !== 'drop')
      this.#onOutOfSpace(compaction)
    this.#retry.wait(monotonicMs)
    // The next compaction will be a different or smaller one, so the pause does not grow.
    if (code === 'TABLE_TOO_LARGE') this.#overLimit.push({ compaction, againAtMs: monotonicMs + overLimitRetryMs })
    else if (code !== 'DISK_FULL') this.#retry.grow()
  }

  /** Halves the size of future compactions. If this one was already the smallest, skips its range instead. */
  #onOutOfSpace(compaction: Compaction): void {
    this.#failedForSpace = true
    const isLeast =
      compaction.inputBytes <= sliceBytesFloor || compaction.endPartition === compaction.firstPartition + 1
    if (isLeast) this.#tooLarge.push(compaction)
    else this.#sliceBytes = Math.floor(Math.min(this.#sliceBytes, compaction.inputBytes) / 2)
  }

  #show(): void {
    Atomics.store(this.#options.control, ControlWord.runningCompactions, this.#inFlight.size)
  }
}

/** Whether all partitions in the entry's range still use its table. */
function isPresent({ tableId, firstPartition, endPartition }: ManifestEntry, manifest: TableManifest): boolean {
  for (let partition = firstPartition; partition < endPartition; partition++) {
    if (!manifest.stackOf(partition).some((entry) => entry.tableId === tableId)) return false
  }
  return true
}
