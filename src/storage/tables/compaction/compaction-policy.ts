/**
 * Decides which runs of which partitions to compact next, and measures how far compaction is
 * behind. A pure function of the table rows, their stats and a little state.
 *
 * Young runs are tiered and the oldest is levelled (lazy levelling: Dayan, Idreos, "Dostoevsky",
 * SIGMOD 2018), without a configured fan-out. The policy bounds the cost of a read: the number of
 * runs in a partition. Within that bound it uses the binomial schedule, which writes the least
 * (Mathieu, Staelin, Young, Yousefi, "Bigtable Merge Compaction", 2014). With K runs allowed, C(K +
 * t, t) flushes rewrite no byte more than t times.
 *
 * The schedule's rule for a stack with more than K runs: compact the newest runs that bring it back
 * to K. Include older runs as long as that does not raise the level of the result. The level of a
 * run is the number of compactions that its most compacted byte went through.
 *
 * Each partition needs at most one of these compactions, the first that applies:
 *
 *   urgent     more than `runsWanted + runsLate` runs: compaction is late. Compacts as few of the newest
 *              runs as the schedule allows.
 *   crowded    more than `runsWanted` runs: the compaction of the binomial schedule.
 *   dead       a large share of the stack is dead by estimate: overwritten, ready to be purged, of
 *              deleted buckets, or deleted in memory if compactions read memory. Compacts the whole
 *              stack. It also replaces a `crowded` compaction, which would otherwise starve it
 *              under sustained writes.
 *
 * Only while the shard is idle:
 *
 *   settle     the newer runs together exceed `idleYoungShare` of the size of the run below them:
 *              compacts them with it. A smaller dead share compacts the whole stack.
 *   rewrite    rewrites one run that has many records of deleted buckets, or a table whose file is
 *              mostly waste. After partitions have moved away, it also runs under load. So
 *              does the rewrite of an abandoned growing table (growing-tables.ts).
 *
 * The most urgent partition goes first, together with neighbours that need the same compaction, up
 * to `sliceBytesMax` of input. A large compaction is therefore many small atomic ones. An urgent
 * compaction can run between them, and a crash loses one slice at most.
 *
 * Sizes and dead bytes are estimated for a **span**: adjacent partitions that have the same stack.
 * In a small partition they vary by chance. If each partition decided alone, some would be compacted
 * and their neighbours not, and every round would cut the tables into smaller ones. A small `dead`
 * or `settle` compaction also takes its neighbours along, up to `sliceBytesMin`, so spans grow together.
 *
 * Tables also cover partitions in which they have no record, such as those of other nodes. Estimates
 * for such a partition are made from its neighbours, and mean nothing. So it starts no `dead` or
 * `settle` compaction, and it joins the compactions of its neighbours.
 *
 * An idle store eventually stops compacting. A compaction of several runs leaves one run in each of
 * its partitions, and only a flush adds runs, so the number of compactions is finite. A table that
 * was just rewritten does not trigger another rewrite: it has no waste, and none of its purge times
 * is due. This does not depend on accurate estimates. It depends on compactions that report correct
 * stats (`Compaction`).
 *
 * Not here: compaction, throttling, and which partitions are served by other nodes.
 */
import { assert } from '../../../base/assert.ts'
import { isRetired, type KnownBuckets } from '../../known-buckets.ts'
import { purgeableShare } from '../purge-times.ts'
import {
  clip,
  isEmptyIn,
  levelMax,
  type PartitionRange,
  partitionBytes,
  partitionsOf,
  rangeBytes,
  type StatsById,
  type TableManifest,
  type TableRow,
  type TableStats,
} from '../table-manifest.ts'

const MiB = 1024 * 1024
const GiB = 1024 * MiB

/**
 * Thresholds of the policy. test/storage/tables/compaction/compaction-policy.test.ts measures the defaults and
 * prints the figures.
 */
export type CompactionParameters = {
  /** Maximum runs of a partition while compaction keeps up. */
  readonly runsWanted: number
  /** With this many more runs compaction is late: the cheapest compactions go first. */
  readonly runsLate: number
  /** A stack with this share of dead bytes is compacted whole, also while flushes go on. */
  readonly deadShareMax: number
  /** Replaces `deadShareMax` while the shard is idle. */
  readonly idleDeadShareMax: number
  /**
   * While idle, newer runs are compacted with the next one once they reach this share of its size.
   */
  readonly idleYoungShare: number
  /** Scales these thresholds for neighbours, so they join a compaction sooner. */
  readonly joinShare: number
  /** A run is rewritten if this share of its records can be dropped. */
  readonly rewriteShare: number
  /**
   * A table is rewritten if more than this share of its bytes, and at least `wasteBytesMin`,
   * belongs to no row. Partitions that moved away leave such waste.
   */
  readonly wasteShareMax: number
  readonly wasteBytesMin: number
  /**
   * Below this input, `dead` and `settle` compactions include neighbours that need no compaction.
   * 0: the disk is short of space, so each partition is estimated and compacted by itself.
   */
  readonly sliceBytesMin: number
  /** Maximum input of one compaction. Only a single larger partition exceeds it. */
  readonly sliceBytesMax: number
  /** Maximum output of one compaction: its input without records deleted in memory. */
  readonly outputBytesMax: number
  /** `debt` is 1 with this many bytes in runs beyond `runsWanted`. */
  readonly pendingBytesMax: number
  /** `debt` treats a shard as at least this large, so that a few overwrites do not slow it down. */
  readonly liveBytesMin: number
}

export const compactionDefaults: CompactionParameters = {
  runsWanted: 5,
  runsLate: 3,
  deadShareMax: 0.25,
  idleDeadShareMax: 0.1,
  idleYoungShare: 0.25,
  joinShare: 0.75,
  rewriteShare: 0.1,
  wasteShareMax: 0.2,
  wasteBytesMin: 1 * MiB,
  sliceBytesMin: 4 * MiB,
  sliceBytesMax: 64 * MiB,
  outputBytesMax: 64 * MiB,
  pendingBytesMax: 2 * GiB,
  liveBytesMin: 64 * MiB,
}

/** Maximum runs of a partition. Flushes wait at this limit. `debt` reaches 1 earlier. */
export const runsMax = 24
/** `debt` is 1 at this many runs, since flushes in progress may still add some. */
const runsStop = runsMax - 2
/** `debt` treats a shard as at least this many flushes large, so that one flush cannot stop writers. */
const flushesMin = 3
/** `debt` is 1 when tables exceed the live data by this share. The rest up to 2x is for running jobs. */
const excessShareMax = 7 / 8
/** A slice exists twice on disk while it is compacted, so it takes at most this share of a shard. */
const sliceShareMax = 1 / 8
/**
 * `sliceShareMax` never cuts a slice below this size: many small compactions cost more than they
 * save.
 */
const smallSliceBytes = 16 * MiB
/** Flushes count up from this sequence, and the tables that are put below them count down. */
const flushSequenceMin = 2 ** 32
/** What a typical flush adds to one partition. */
const flushedRunBytes = 64 * 1024

/** Partitions in which a compaction is in progress. */
export type BusyRange = PartitionRange & {
  /**
   * Largest sequence of the compaction's inputs. Newer runs of these partitions may be compacted
   * meanwhile. If undefined, the partitions are left alone.
   */
  readonly newestSequence?: number
}

export type CompactionState = {
  /** Compactions in progress. */
  readonly busy: readonly BusyRange[]
  /**
   * No flush for a while: the shard has time for compactions that are only worthwhile when idle.
   */
  readonly isIdle: boolean
  /** Partitions have moved away. The rewrites that free their space do not wait for an idle shard. */
  readonly hasDropped?: boolean
  /** Returns the time before which records of a partition can be purged (versions/stability.ts). */
  readonly horizonMsOf: (partition: number) => number
  /** Known buckets: records of deleted ones may be dropped. Undefined if no bucket was deleted. */
  readonly buckets?: KnownBuckets | undefined
  /**
   * Returns the number of records in a partition's tables that are deleted in memory, if
   * compactions read memory. It must not count records that a compaction has already left out, or
   * compaction never stops.
   */
  readonly hiddenRecords?: ((partition: number) => number) | undefined
}

/** Why a compaction was picked; for metrics. */
export type CompactionReason = 'urgent' | 'crowded' | 'dead' | 'settle' | 'rewrite' | 'salvage' | 'drop' | 'index'

/**
 * One compaction. Writes the newest record of each key in `inputs` to tables within
 * [firstPartition, endPartition), cut between partitions. There may be no output. Each output gets
 * one row with `outputSequence` and `outputLevel`. The catalog edit removes exactly `inputs`.
 *
 * The outputs' stats must report what the compaction saw. With `isLast` none of their purge times
 * may be due. `deadBytes` comes from `deadBytesAfter`.
 */
export type Compaction = PartitionRange & {
  readonly reason: CompactionReason
  /** Parts of rows inside the range, newest first. In each partition they are adjacent in age. */
  readonly inputs: readonly TableRow[]
  /** Estimated size of the inputs. */
  readonly inputBytes: number
  /** Estimated bytes of the inputs that are deleted in memory. */
  readonly hiddenBytes: number
  readonly outputLevel: number
  /** The largest sequence of the inputs. */
  readonly outputSequence: number
  /**
   * The inputs include the oldest run of every partition: tombstones that no replica needs may go.
   */
  readonly isLast: boolean
}

/** A compaction that a partition needs: rows `newest` to `oldest` of its stack. */
type Candidate = {
  readonly reason: CompactionReason
  /** Priority of the candidate. The greatest weight is compacted first. */
  readonly weight: number
  readonly newest: number
  readonly oldest: number
  readonly level: number
}

/** Figures that the policy derives from the stats of a table. */
type TableScore = {
  readonly stats: TableStats
  /** Average size of a record. */
  readonly recordBytes: number
  /** Estimated dead bytes in older tables, per byte of records. */
  readonly deadPerByte: number
  /** Share of records that belong to deleted buckets. Every compaction drops them. */
  readonly retiredShare: number
  /** Too much of this shard's part of the file belongs to no row. */
  readonly isWasteful: boolean
}

/** The estimated bytes of a span: of each row of its stack, and how many of all are dead. */
type SpanEstimate = { readonly rowBytes: readonly number[]; readonly deadBytes: number }

const weights = { urgent: 4000, crowded: 3000, dead: 2000, settle: 1000, rewrite: 0 } as const

/**
 * Returns the most urgent compaction, or undefined if none is needed. It never overlaps a
 * compaction in `state.busy`, so several can run at once. `stats` must include every table that a
 * row names. Costs O(partitions x rows of a stack).
 */
export function pickCompaction(
  rows: TableManifest,
  stats: StatsById,
  state: CompactionState,
  parameters: CompactionParameters = compactionDefaults,
): Compaction | undefined {
  return new CompactionPicker(rows, stats, state, parameters).pick()
}

/**
 * Returns the compaction of all `rows` in a range, whatever the policy says. `salvage` replaces
 * damaged tables, `drop` removes unwanted data. A caller that leaves out older rows must reset
 * `isLast`.
 */
export function fullCompaction(
  reason: CompactionReason,
  rows: readonly TableRow[],
  stats: StatsById,
  range: PartitionRange,
): Compaction {
  const inputs = clip(rows, range).sort((a, b) => b.sequence - a.sequence || a.firstPartition - b.firstPartition)
  assert(inputs.length > 0, 'A compaction must have input tables')
  return {
    ...range,
    reason,
    inputs,
    inputBytes: inputs.reduce((sum, row) => sum + bytesOf(stats, row), 0),
    hiddenBytes: 0,
    outputLevel: Math.max(...inputs.map(({ level }) => level)),
    outputSequence: inputs[0]!.sequence,
    isLast: true,
  }
}

/** Returns the sequence of a table that is newer than all others. */
export function sequenceOfFlush(rows: TableManifest): number {
  return Math.max(flushSequenceMin, rows.newestSequence + 1)
}

/**
 * Returns the sequence of a growing table (growing-tables.ts). It will probably become the largest run
 * of its partition, so it goes to the bottom, where compactions of the other runs do not reach it. But
 * it goes on top of much data, which would otherwise be rewritten for every few tables below it.
 */
export function sequenceOfIngested(rows: TableManifest, stats: StatsById, partition: number): number {
  const { runsLate, sliceBytesMax } = compactionDefaults
  const stack = rows.rowsOf(partition)
  const flushed = stack.filter((row) => !isBelowFlushes(row))
  const flushedBytes = sumOf(flushed.map((row) => partitionBytes(statsOf(stats, row), partition)))
  if (stack.length - flushed.length >= runsLate || flushedBytes > sliceBytesMax) return sequenceOfFlush(rows)
  // Below the rows of all partitions, because the output of a running compaction may span this one.
  return Math.min(flushSequenceMin, rows.oldestSequence) - 1
}

/**
 * Returns about the level that a run of this size would have if flushes had built it. At level 0, the
 * schedule would rewrite it together with the next few flushes.
 */
export function levelOfIngested(bytes: number): number {
  return Math.ceil(Math.log2(1 + bytes / flushedRunBytes))
}

/** Whether a run has only the records of growing tables. */
function isBelowFlushes({ sequence }: TableRow): boolean {
  return sequence < flushSequenceMin
}

/** The state of one call of `pickCompaction`. */
class CompactionPicker {
  readonly #rows: TableManifest
  readonly #stats: StatsById
  readonly #state: CompactionState
  readonly #parameters: CompactionParameters
  readonly #scores = new Map<string, TableScore>()
  readonly #estimates = new Map<number, SpanEstimate>()
  readonly #rowBytes: ReadonlyMap<string, number>

  constructor(rows: TableManifest, stats: StatsById, state: CompactionState, parameters: CompactionParameters) {
    this.#rows = rows
    this.#stats = stats
    this.#state = state
    this.#parameters = parameters
    const rowBytes = new Map<string, number>()
    for (const row of rows.rows) {
      const bytes = rangeBytes(statsOf(stats, row), row.firstPartition, row.endPartition)
      rowBytes.set(row.tableId, (rowBytes.get(row.tableId) ?? 0) + bytes)
    }
    this.#rowBytes = rowBytes
  }

  pick(): Compaction | undefined {
    let best: Candidate | undefined
    let at = -1
    for (let partition = this.#rows.firstPartition; partition < this.#rows.endPartition; partition++) {
      const candidate = this.#candidateOf(partition, undefined)
      if (candidate === undefined || (best !== undefined && candidate.weight <= best.weight)) continue
      best = candidate
      at = partition
    }
    return best === undefined ? undefined : this.#sliceAround(at, best)
  }

  /**
   * Returns the compaction that a partition needs. The thresholds are lower if it could join
   * `joined`, the compaction of a neighbour.
   */
  #candidateOf(partition: number, joined: Candidate | undefined): Candidate | undefined {
    const isJoining = joined !== undefined
    const stack = this.#rows.rowsOf(partition)
    if (stack.length === 0) return undefined
    const floor = this.#busySequence(partition)
    if (floor !== undefined) return this.#candidateAbove(stack, floor)
    const count = stack.length
    const { runsWanted, runsLate } = this.#parameters
    const ease = isJoining ? this.#parameters.joinShare : 1
    if (count > runsWanted + runsLate) return schedule(stack, 'urgent', 1)
    const scheduled = count > runsWanted ? schedule(stack, 'crowded', count - runsWanted) : undefined
    // Estimates of dead bytes differ between neighbours. They must not cut a scheduled slice short.
    if (scheduled !== undefined && isJoining && joined.reason !== 'dead') return scheduled
    const usesEstimates = !this.#isPassive(partition)
    if (usesEstimates && this.#isDead(partition, this.#parameters.deadShareMax * ease)) {
      // The stack that has waited longest goes first, because it keeps the oldest files on disk.
      const age = 1 / (2 + stack.at(-1)!.sequence - this.#rows.oldestSequence)
      return { ...whole(stack, 'dead'), weight: (scheduled?.weight ?? weights.dead) + age }
    }
    // A growing table that is not busy was abandoned. Repair waits for its leaf index.
    const abandoned = stack.findIndex((row) => statsOf(this.#stats, row).isGrowing)
    if (abandoned >= 0) {
      const { level } = stack[abandoned]!
      return { reason: 'rewrite', weight: weights.urgent, newest: abandoned, oldest: abandoned, level }
    }
    if (scheduled !== undefined) return scheduled
    if (!this.#state.isIdle) return this.#state.hasDropped ? this.#rewriting(stack) : undefined
    return (usesEstimates ? this.#settling(stack, partition, ease) : undefined) ?? this.#rewriting(stack)
  }

  /**
   * Whether a partition has no records, and so only follows its neighbours. On a full disk there is
   * no minimum slice. Compacting such a partition is then cheap, and releases the files of its rows.
   */
  #isPassive(partition: number): boolean {
    if (this.#parameters.sliceBytesMin === 0) return false
    return this.#rows.rowsOf(partition).every((row) => isEmptyIn(statsOf(this.#stats, row), partition))
  }

  /**
   * Newest sequence being compacted in a partition. Infinite: leave it alone. Undefined: no
   * compaction.
   */
  #busySequence(partition: number): number | undefined {
    let floor: number | undefined
    for (const { firstPartition, endPartition, newestSequence } of this.#state.busy) {
      if (partition < firstPartition || partition >= endPartition) continue
      floor = Math.max(floor ?? 0, newestSequence ?? Number.POSITIVE_INFINITY)
    }
    return floor
  }

  /** While older runs are being compacted, compacts only newer ones, and only if they are late. */
  #candidateAbove(stack: readonly TableRow[], floor: number): Candidate | undefined {
    const newer = stack.filter((row) => row.sequence > floor)
    return newer.length > this.#parameters.runsLate ? schedule(newer, 'urgent', 1) : undefined
  }

  #isDead(partition: number, share: number): boolean {
    const { rowBytes, deadBytes } = this.#estimateOf(partition)
    return deadBytes > 0 && deadBytes >= share * sumOf(rowBytes)
  }

  /** Returns the estimate of the span that contains a partition. */
  #estimateOf(partition: number): SpanEstimate {
    const known = this.#estimates.get(partition)
    if (known !== undefined) return known
    const stack = this.#rows.rowsOf(partition)
    const span = this.#spanOf(partition)
    const estimate = { rowBytes: stack.map(() => 0), deadBytes: this.#hiddenBytes(stack, span) }
    for (const at of span) {
      const horizonMs = this.#state.horizonMsOf(at)
      for (const [index, row] of stack.entries()) {
        const { stats, deadPerByte, retiredShare } = this.#scoreOf(row)
        const bytes = partitionBytes(stats, at)
        estimate.rowBytes[index]! += bytes
        estimate.deadBytes += bytes * (retiredShare + purgeableShare(stats.purgeTimes, horizonMs))
        if (index < stack.length - 1) estimate.deadBytes += bytes * deadPerByte
      }
      this.#estimates.set(at, estimate)
    }
    return estimate
  }

  /** Returns the partitions of a span. A compaction in progress divides it. */
  #spanOf(partition: number): readonly number[] {
    if (this.#parameters.sliceBytesMin === 0) return [partition]
    const floor = this.#busySequence(partition)
    return partitionsOf(this.#rows.spanOf(partition, (at) => this.#busySequence(at) === floor))
  }

  /** Estimates how many bytes of `rows` in some partitions are deleted in memory. */
  #hiddenBytes(rows: readonly TableRow[], partitions: readonly number[]): number {
    const hidden = sumOf(partitions.map((partition) => this.#state.hiddenRecords?.(partition) ?? 0))
    if (hidden === 0) return 0
    let bytes = 0
    let records = 0
    for (const row of rows) {
      const { stats, recordBytes } = this.#scoreOf(row)
      const rowBytes = sumOf(partitions.map((partition) => partitionBytes(stats, partition)))
      bytes += rowBytes
      records += rowBytes / recordBytes
    }
    return hidden >= records ? bytes : bytes * (hidden / records)
  }

  #settling(stack: readonly TableRow[], partition: number, ease: number): Candidate | undefined {
    const { idleDeadShareMax, idleYoungShare, sliceBytesMax } = this.#parameters
    if (this.#isDead(partition, idleDeadShareMax * ease)) return whole(stack, 'settle')
    let oldest = 0
    let newerBytes = 0
    for (const [index, bytes] of this.#estimateOf(partition).rowBytes.entries()) {
      if (index > 0 && newerBytes >= bytes * idleYoungShare * ease) oldest = index
      newerBytes += bytes
      // Such runs share no keys. Rewriting a large one would only save reads the test of a filter.
      if (isBelowFlushes(stack[index]!) && bytes > sliceBytesMax / 2) break
    }
    if (oldest === 0) return undefined
    const level = Math.max(1, levelOf(stack, oldest))
    return { reason: 'settle', weight: weights.settle, newest: 0, oldest, level }
  }

  #rewriting(stack: readonly TableRow[]): Candidate | undefined {
    for (const [index, row] of stack.entries()) {
      const { isWasteful, retiredShare } = this.#scoreOf(row)
      const isStale = retiredShare > 0 && retiredShare >= this.#parameters.rewriteShare
      if (!isWasteful && !isStale) continue
      return { reason: 'rewrite', weight: weights.rewrite, newest: index, oldest: index, level: row.level }
    }
    return undefined
  }

  /**
   * Extends the compaction `candidate` of `partition` to neighbours that need the same, within the
   * size limits.
   */
  #sliceAround(partition: number, candidate: Candidate): Compaction {
    const inputs = new Set<TableRow>()
    let bytes = 0
    let hiddenBytes = 0
    let level = 0
    let isLast = true
    const { outputBytesMax } = this.#parameters
    const shardBytes = sumOf([...this.#rowBytes.values()])
    const sliceBytesMax = Math.min(
      this.#parameters.sliceBytesMax,
      Math.max(smallSliceBytes, shardBytes * sliceShareMax),
    )
    const begun = new Set([this.#estimateOf(partition)])
    /** Adds a partition. A further span is begun only if all of it fits, because a cut leaves one more table. */
    const take = (at: number, taken: Candidate, spanBytesMax = sliceBytesMax - bytes): boolean => {
      const span = this.#estimateOf(at)
      if (!begun.has(span) && sumOf(span.rowBytes.slice(taken.newest, taken.oldest + 1)) > spanBytesMax) return false
      begun.add(span)
      const stack = this.#rows.rowsOf(at)
      const window = stack.slice(taken.newest, taken.oldest + 1)
      const added = window.reduce((sum, row) => sum + partitionBytes(this.#scoreOf(row).stats, at), 0)
      const hidden = this.#hiddenBytes(window, [at])
      const isTooMuch = bytes + added > sliceBytesMax || bytes + added - hiddenBytes - hidden > outputBytesMax
      if (at !== partition && isTooMuch) return false
      for (const row of window) inputs.add(row)
      bytes += added
      hiddenBytes += hidden
      level = Math.max(level, taken.level)
      isLast &&= taken.oldest === stack.length - 1
      return true
    }
    const isFree = (at: number): boolean => at >= this.#rows.firstPartition && at < this.#rows.endPartition
    const joins = (at: number): boolean => {
      const other = isFree(at) ? this.#joining(partition, candidate, at) : undefined
      return other !== undefined && take(at, other)
    }
    const comesAlong = (at: number): boolean => {
      const { sliceBytesMin } = this.#parameters
      const isWanted = isFree(at) && (bytes < sliceBytesMin || begun.has(this.#estimateOf(at)))
      const other = isWanted ? this.#along(partition, candidate, at) : undefined
      return other !== undefined && take(at, other, sliceBytesMin)
    }
    take(partition, candidate)
    let firstPartition = partition
    let endPartition = partition + 1
    const before = (): number => this.#past(firstPartition - 1, -1)
    const behind = (): number => this.#past(endPartition, 1)
    // Neighbours that need the compaction go first. Others may have just been compacted: they join
    // only while the slice is small.
    for (let isGrowing = true; isGrowing; ) {
      for (let at = before(); joins(at); at = before()) firstPartition = at
      for (let at = behind(); joins(at); at = behind()) endPartition = at + 1
      const next = behind()
      const last = before()
      isGrowing = comesAlong(next)
      if (isGrowing) endPartition = next + 1
      else if (comesAlong(last)) {
        firstPartition = last
        isGrowing = true
      }
    }
    const compaction = fullCompaction(candidate.reason, [...inputs], this.#stats, { firstPartition, endPartition })
    return { ...compaction, hiddenBytes, outputLevel: level, isLast }
  }

  /**
   * Returns the next partition that has rows or is busy. If empty partitions ended a slice,
   * partitions that moved away would cut the rest into ever smaller tables.
   */
  #past(from: number, direction: 1 | -1): number {
    const { firstPartition, endPartition } = this.#rows
    let at = from
    while (at >= firstPartition && at < endPartition && this.#rows.rowsOf(at).length === 0) {
      if (this.#busySequence(at) !== undefined) break
      at += direction
    }
    return at
  }

  /** Returns the part that the neighbour `at` has in `candidate`, if it needs the same compaction. */
  #joining(partition: number, candidate: Candidate, at: number): Candidate | undefined {
    const floor = this.#busySequence(partition)
    if (floor !== this.#busySequence(at)) return undefined
    const stack = this.#rows.rowsOf(partition)
    const otherStack = this.#rows.rowsOf(at)
    const { tableId, sequence } = stack[candidate.oldest]!
    if (candidate.reason === 'rewrite') {
      const index = otherStack.findIndex((row) => row.tableId === tableId)
      return index < 0 ? undefined : { ...candidate, newest: index, oldest: index }
    }
    if (floor === undefined && this.#isPassive(at))
      return { ...candidate, oldest: this.#oldestAlong(partition, candidate, at) }
    const other = this.#candidateOf(at, candidate)
    if (other === undefined || other.reason === 'rewrite') return undefined
    // Both compact whole stacks, or both compact the same runs.
    const isComplete = candidate.oldest === stack.length - 1
    if (isComplete !== (other.oldest === otherStack.length - 1)) return undefined
    return isComplete || otherStack[other.oldest]!.sequence === sequence ? other : undefined
  }

  /**
   * Lets a neighbour join `candidate` with its runs of the same age, whatever it needs itself. Only
   * compactions based on estimates do this. Compactions based on the exact number of runs would
   * just cost more.
   */
  #along(partition: number, candidate: Candidate, at: number): Candidate | undefined {
    if ((candidate.reason !== 'dead' && candidate.reason !== 'settle') || this.#busySequence(at) !== undefined)
      return undefined
    const other = this.#rows.rowsOf(at)
    // The oldest run has most of the data, so a compaction of newer runs leaves it alone.
    const isComplete = candidate.oldest === this.#rows.rowsOf(partition).length - 1
    const oldest = Math.min(this.#oldestAlong(partition, candidate, at), other.length - (isComplete ? 1 : 2))
    return oldest < 0 ? undefined : { ...candidate, oldest, level: Math.max(candidate.level, levelOf(other, oldest)) }
  }

  /** Returns the index of the oldest row of `at` that is no older than the inputs of `candidate`, or -1. */
  #oldestAlong(partition: number, candidate: Candidate, at: number): number {
    const stack = this.#rows.rowsOf(partition)
    const sequenceMin = candidate.oldest === stack.length - 1 ? 0 : stack[candidate.oldest]!.sequence
    return this.#rows.rowsOf(at).findLastIndex(({ sequence }) => sequence >= sequenceMin)
  }

  #scoreOf(row: TableRow): TableScore {
    let score = this.#scores.get(row.tableId)
    if (score === undefined) {
      score = this.#computeScore(statsOf(this.#stats, row))
      this.#scores.set(row.tableId, score)
    }
    return score
  }

  #computeScore(stats: TableStats): TableScore {
    const { firstPartition, endPartition } = this.#rows
    const ownBytes = rangeBytes(stats, firstPartition, endPartition)
    const wasteBytes = ownBytes - this.#rowBytes.get(stats.tableId)!
    return {
      stats,
      recordBytes: sumOf(stats.bandBytes) / stats.records,
      deadPerByte: deadPerByteOf(stats),
      retiredShare: retiredRecords(stats, this.#state.buckets) / stats.records,
      isWasteful:
        wasteBytes > ownBytes * this.#parameters.wasteShareMax && wasteBytes >= this.#parameters.wasteBytesMin,
    }
  }
}

/**
 * Returns the compaction of the binomial schedule: the rows from the newest to index `least`, and
 * older ones that do not raise the level.
 */
function schedule(stack: readonly TableRow[], reason: 'urgent' | 'crowded', least: number): Candidate {
  const level = levelOf(stack, least)
  let oldest = least
  while (oldest + 1 < stack.length && stack[oldest + 1]!.level <= level) oldest++
  return { reason, weight: weights[reason] + stack.length, newest: 0, oldest, level: Math.min(level + 1, levelMax) }
}

/** The compaction of a whole stack. The schedule did not request it, so the level does not grow. */
function whole(stack: readonly TableRow[], reason: 'dead' | 'settle'): Candidate {
  const oldest = stack.length - 1
  return { reason, weight: weights[reason], newest: 0, oldest, level: Math.max(1, levelOf(stack, oldest)) }
}

/** Returns the greatest level of the rows from the newest to `oldest`. */
function levelOf(stack: readonly TableRow[], oldest: number): number {
  let level = 0
  for (let index = 0; index <= oldest; index++) level = Math.max(level, stack[index]!.level)
  return level
}

function statsOf(stats: StatsById, row: TableRow): TableStats {
  const found = stats.get(row.tableId)
  assert(found !== undefined, 'Every table with a row must have stats')
  return found
}

function bytesOf(stats: StatsById, row: TableRow): number {
  return rangeBytes(statsOf(stats, row), row.firstPartition, row.endPartition)
}

function retiredRecords({ buckets }: TableStats, known: KnownBuckets | undefined): number {
  if (known === undefined) return 0
  return buckets.reduce((sum, { bucketId, records }) => sum + (isRetired(known, bucketId) ? records : 0), 0)
}

/** Returns the bytes that a table replaces in older ones, per byte of its own records. */
function deadPerByteOf(stats: TableStats): number {
  return stats.deadBytes / sumOf(stats.bandBytes)
}

function sumOf(numbers: readonly number[]): number {
  return numbers.reduce((sum, each) => sum + each, 0)
}

/**
 * Estimates `deadBytes` of a flushed table. `deadShare` of its keys are also in `older` tables. A
 * value probably replaces one of its own size. A tombstone is small, but replaces an average value.
 */
export function deadBytesOfFlush(
  table: Pick<TableStats, 'fileBytes' | 'records' | 'tombstones'>,
  deadShare: number,
  older: StatsById,
): number {
  let bytes = 0
  let records = 0
  for (const stats of older.values()) {
    // Tables of tombstones say nothing about the size of values.
    const valueShare = 1 - stats.tombstones / stats.records
    bytes += stats.fileBytes * valueShare
    records += stats.records * valueShare
  }
  const deletedBytes = records === 0 ? 0 : table.tombstones * (bytes / records)
  return Math.round(deadShare * ((table.tombstones < table.records ? table.fileBytes : 0) + deletedBytes))
}

/**
 * Estimates `deadBytes` of each output of a compaction, whose sizes are `outputBytes`. The total is
 * what the inputs replace in older tables, minus what the compaction saved. It is divided by size.
 */
export function deadBytesAfter(
  compaction: Compaction,
  stats: StatsById,
  outputBytes: readonly number[],
): readonly number[] {
  const allBytes = sumOf(outputBytes)
  if (compaction.isLast || allBytes === 0) return outputBytes.map(() => 0)
  let dead = 0
  for (const row of compaction.inputs) {
    const table = statsOf(stats, row)
    dead += table.deadBytes * (bytesOf(stats, row) / table.fileBytes)
  }
  const deadPerByte = Math.max(0, dead - Math.max(0, compaction.inputBytes - allBytes)) / allBytes
  return outputBytes.map((bytes) => Math.round(bytes * deadPerByte))
}

/**
 * Measures how far compaction is behind, from 0 (not at all) to 1 (writers must wait for a
 * compaction). Slow writers down in proportion well before 1, so that it is never reached. It is
 * the greatest of three linear measures, each capped at 1:
 *
 *   runs       of the worst partition, from `runsWanted + runsLate` (0) to two below `runsMax` (1)
 *   pending    bytes in runs beyond `runsWanted` of each partition, relative to `pendingBytesMax`
 *   space      see `spaceDebt`
 */
export function debt(
  rows: TableManifest,
  stats: StatsById,
  parameters: CompactionParameters = compactionDefaults,
): number {
  const { runsWanted, runsLate, pendingBytesMax } = parameters
  let pendingBytes = 0
  for (let partition = rows.firstPartition; partition < rows.endPartition; partition++) {
    const pending = rows.rowsOf(partition).slice(0, -runsWanted)
    for (const row of pending) pendingBytes += partitionBytes(statsOf(stats, row), partition)
  }
  const runsEasy = runsWanted + runsLate
  const late = (rows.runs - runsEasy) / (runsStop - runsEasy)
  return Math.min(1, Math.max(0, late, pendingBytes / pendingBytesMax, spaceDebt(rows, stats, parameters)))
}

/**
 * Measures the bytes that were written over older data and are not compacted yet, against the live
 * data. It is 0 where `dead` compactions begin, and 1 at `excessShareMax`. So compactions
 * speed up with the bytes written, in a store of any size.
 *
 * A table counts with at most its own size: deletes do not fill the disk, so slowing them down would
 * not help.
 */
function spaceDebt(
  rows: TableManifest,
  stats: StatsById,
  { deadShareMax, liveBytesMin }: CompactionParameters,
): number {
  const deadShares = new Map<TableStats, number>()
  let liveBytes = 0
  let isDue = false
  for (let partition = rows.firstPartition; partition < rows.endPartition; ) {
    const stack = rows.rowsOf(partition)
    const span = partitionsOf(rows.spanOf(partition))
    partition += span.length
    let all = 0
    let dead = 0
    for (const row of stack) {
      const table = statsOf(stats, row)
      const bytes = span.reduce((sum, at) => sum + partitionBytes(table, at), 0)
      all += bytes
      if (row === stack.at(-1)) continue
      if (!deadShares.has(table)) deadShares.set(table, Math.min(1, deadPerByteOf(table)))
      dead += bytes * deadShares.get(table)!
    }
    liveBytes += all - dead
    isDue ||= dead > all * deadShareMax
  }
  // Writers must not wait for a compaction that the policy will not start.
  if (!isDue) return 0
  // A file keeps its whole size until its last partition is compacted.
  let deadBytes = 0
  for (const [table, share] of deadShares)
    deadBytes += share * rangeBytes(table, rows.firstPartition, rows.endPartition)
  let fileBytes = 0
  for (const tableId of rows.tableIds())
    fileBytes += rangeBytes(stats.get(tableId)!, rows.firstPartition, rows.endPartition)
  // Other waste counts only in part: it may be of partitions that moved away, which no writer caused.
  const excessBytes = Math.min(fileBytes - liveBytes, 1.5 * deadBytes)
  const flushBytes = Math.max(0, ...rows.rows.map((row) => (row.level === 0 ? statsOf(stats, row).fileBytes : 0)))
  const allowed = deadShareMax / (1 - deadShareMax)
  const share = excessBytes / Math.max(liveBytes, liveBytesMin, flushesMin * flushBytes)
  return (share - allowed) / (excessShareMax - allowed)
}
