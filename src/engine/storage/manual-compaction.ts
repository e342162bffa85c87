/**
 * A shard's part of `sunwise compact`. When it succeeds, no log file or table of the shard has a
 * value that was deleted or replaced before it began. It takes these steps:
 *
 *   flush       moves the whole log into tables. The last flush is a snapshot (space/flusher.ts).
 *   tables      rewrites the tables that may have the bucket (tables/compaction/manual-pass.ts)
 *   responses   if strong keys still need stored responses with values, waits until these have
 *               expired, and starts again (tables/compaction/response-eraser.ts)
 *   files       waits until the replaced tables are removed, and wipes the log (log/log-wiper.ts)
 *
 * Nothing of this is stored. Each step consists of ordinary flushes and compactions, so a crash or a
 * cancellation is safe at any point.
 */
import { SunwiseError } from '../../base/errors.ts'
import type { Done } from '../../env.ts'
import { listSegments } from './log/log-recovery.ts'
import { type Steps, type WipedStore, wipeLog } from './log/log-wiper.ts'
import type { Flusher } from './space/flusher.ts'
import { runsMax } from './tables/compaction/compaction-parameters.ts'
import { type ManualPass, noSpaceToCompact, spaceWaitMs } from './tables/compaction/manual-pass.ts'
import type { ResponseErasure } from './tables/compaction/response-eraser.ts'
import type { Tables } from './tables/tables.ts'

/** The part of the store that a manual compaction uses. */
export type CompactedStore = WipedStore & {
  readonly tables: Tables
  readonly flusher: Flusher
  readonly budget: { readonly isDiskFull: boolean }
  readonly partitions: { readonly dropped: { readonly isActive: boolean } }
  readonly ingests: { readonly isWriting: boolean }
  readonly nextOrdinal: number
  beginSegment(): void
}

export type ShardProgress = {
  readonly step: 'flush' | 'tables' | 'responses' | 'files'
  /** Partitions whose tables are rewritten. */
  readonly partitions: number
}

/** Allows for the clocks of other nodes, and for their records that are still on the way. */
const clockSlackMs = 5_000
/** If a flush lacks space for this long, the tables are rewritten first. */
const flushWaitMs = 2_000

export class ManualCompaction {
  readonly #store: CompactedStore
  #run: { readonly steps: Steps; readonly done: Done } | undefined
  #step: ShardProgress['step'] = 'flush'
  #partitions = 0
  #monotonicMs = 0
  #epochMs = 0
  /** The flush through this segment is the snapshot that the next rewrite relies on. */
  #snapshotThrough: number | undefined
  #isFreeing = false

  constructor(store: CompactedStore) {
    this.#store = store
  }

  /** Whether it has work for every tick. */
  get isWorking(): boolean {
    return this.#run !== undefined && this.#step !== 'responses'
  }

  get progress(): ShardProgress {
    return { step: this.#step, partitions: this.#partitions }
  }

  /**
   * Whether compactions drop the records that memory replaces. Undefined: as usual. After the
   * snapshot they must not, or the rewrite could miss a stored response that the newer record has too.
   */
  get readsMemory(): boolean | undefined {
    if (this.#snapshotThrough === undefined) return this.#isFreeing || undefined
    return this.#store.tables.flushedThrough >= this.#snapshotThrough ? false : undefined
  }

  /** Starts to compact a bucket, or all. Cancels an earlier run. Calls `done` once. */
  start(bucketId: number | undefined, done: Done): void {
    this.cancel()
    this.#step = 'flush'
    this.#partitions = 0
    this.#run = { steps: this.#steps(bucketId), done }
  }

  cancel(): void {
    this.#run?.steps.return()
    this.#end(new SunwiseError('ABORTED', 'The compaction was cancelled'))
  }

  tick(monotonicMs: number, epochMs: number): void {
    this.#monotonicMs = monotonicMs
    this.#epochMs = epochMs
    try {
      if (this.#run?.steps.next().done !== true) return
    } catch (error) {
      if (!(error instanceof SunwiseError)) throw error
      return this.#end(error)
    }
    this.#end(undefined)
  }

  #end(error: SunwiseError | undefined): void {
    const run = this.#run
    this.#run = this.#snapshotThrough = undefined
    this.#isFreeing = false
    run?.done(error)
  }

  *#steps(bucketId: number | undefined): Steps {
    const store = this.#store
    const { tables, log } = store
    const beganMs = this.#epochMs + clockSlackMs
    const failedRemovals = tables.files.failedRemovals
    while (store.partitions.dropped.isActive || store.ingests.isWriting) yield
    for (;;) {
      const ordinal = store.nextOrdinal
      const expiredMs = this.#epochMs - clockSlackMs
      this.#step = 'flush'
      yield* this.#flushAll()
      this.#step = 'tables'
      // A kept response means that all must be rewritten again. Only a full disk gains from going on.
      const isEnough = (pass: ManualPass): boolean => pass.isDone || (pass.keptUntilMs > 0 && !store.budget.isDiskFull)
      const keptUntilMs = yield* this.#runPass(bucketId, { bucketId, beganMs, expiredMs }, isEnough)
      this.#snapshotThrough = undefined
      if (keptUntilMs === 0) {
        this.#step = 'files'
        // A write from before the snapshot may have copied a response that a later write dropped.
        if (store.nextOrdinal !== ordinal) yield* this.#flushAll()
        this.#snapshotThrough = undefined
        break
      }
      this.#step = 'responses'
      while (this.#epochMs - clockSlackMs <= keptUntilMs) yield
    }
    while (tables.hasReplacedFiles) yield
    if (tables.files.failedRemovals > failedRemovals)
      throw new SunwiseError('DISK_FAILED', 'A replaced table could not be removed. See the log of the node')
    while (log.removeFreeFiles(this.#segmentFiles)) yield
    yield* wipeLog(store)
  }

  get #segmentFiles(): number[] {
    const { disk, directory } = this.#store.options
    return listSegments(disk, directory)
  }

  /** Retires all present segments, and takes a snapshot. Frees disk space for that, if necessary. */
  *#flushAll(): Steps {
    const { tables } = this.#store
    // Deletes free space table by table only while their tombstones are in memory.
    yield* this.#freeSpace((pass) => !pass.isSplitting)
    for (let isRetry = false; ; isRetry = true) {
      const { flushes } = tables
      const obstacle = yield* this.#flush(isRetry ? spaceWaitMs : flushWaitMs)
      if (obstacle === undefined) return
      const isFull = obstacle.code === 'DISK_FULL'
      if (isRetry && tables.flushes === flushes) throw isFull ? noSpaceToCompact() : obstacle
      if (isFull) yield* this.#freeSpace((pass) => pass.isDone)
    }
  }

  *#freeSpace(isEnough: (pass: ManualPass) => boolean): Steps {
    this.#snapshotThrough = undefined
    this.#isFreeing = true
    yield* this.#runPass(undefined, undefined, isEnough)
    this.#isFreeing = false
  }

  /** Like `#flushAll`, but returns the error that has prevented all progress for `waitMs`. */
  *#flush(waitMs: number): Steps<SunwiseError | undefined> {
    const store = this.#store
    const { log, flusher, tables } = store
    try {
      while (log.segmentsUsed > 0) {
        const through = log.writtenEnd.sequence
        this.#snapshotThrough = flusher.forcedThrough = through
        for (let seen = -1, sinceMs = 0; (log.oldest ?? log.writtenEnd).sequence <= through; yield) {
          if (log.writtenEnd.sequence === through && flusher.mayEndSegment) store.beginSegment()
          log.removeFreeFiles(this.#segmentFiles)
          const progress = tables.flushes + tables.compactions
          if (progress !== seen) [seen, sinceMs] = [progress, this.#monotonicMs]
          const obstacle = this.#monotonicMs - sinceMs > waitMs ? this.#obstacle : undefined
          if (obstacle !== undefined) return obstacle
        }
        // Otherwise the recycler, or a flush that had begun before, has retired the last segment.
        if (flusher.snapshotThrough >= through) break
      }
      return undefined
    } finally {
      flusher.forcedThrough = 0
    }
  }

  /** The reason why no flush is running, unless it only waits for its turn. */
  get #obstacle(): SunwiseError | undefined {
    const { log, flusher, tables } = this.#store
    if (!flusher.isIdle) return flusher.isFlushing || log.hasSuccessor ? undefined : log.spaceError
    if (log.full.length === 0) return log.spaceError
    const hasTooManyRuns = tables.runs >= runsMax && tables.schedule.isIdle
    return flusher.failure ?? (flusher.willHelp && !hasTooManyRuns ? undefined : noSpaceToCompact())
  }

  /** Rewrites the tables of a bucket until `isEnough`. Returns until when it had to keep responses, or 0. */
  *#runPass(
    bucketId: number | undefined,
    erasure: ResponseErasure | undefined,
    isEnough: (pass: ManualPass) => boolean,
  ): Steps<number> {
    const { tables } = this.#store
    const pass = tables.beginManualPass(bucketId, erasure)
    try {
      while (!isEnough(pass)) {
        if (this.#isFreeing) this.#store.log.removeFreeFiles(this.#segmentFiles)
        yield
        if (pass.failure !== undefined) throw pass.failure
        if (erasure !== undefined) this.#partitions = pass.partitionsDone
      }
      return pass.keptUntilMs
    } finally {
      tables.endManualPass()
    }
  }
}
