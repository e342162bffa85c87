/**
 * Decides which runs of which partitions to compact next. A pure function of the manifest entries,
 * their stats and a little state. A **run** is one entry in the stack of a partition
 * (../table-manifest.ts).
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
 * For example, K is 3, and a flush leaves runs of the levels 0, 0, 0, 2, newest first. Compacting
 * the first two is enough, and gives a run of level 1. The third joins them, because the result
 * still has level 1. The fourth would raise it to 3, so it stays. The stack is then 1, 2.
 *
 * Each partition needs at most one of these compactions, the first that applies:
 *
 *   urgent     more than `runsWanted + runsLate` runs: compaction is late. Compacts as few of the newest
 *              runs as the schedule allows.
 *   crowded    more than `runsWanted` runs: the compaction of the binomial schedule.
 *   dead       a large share of the stack's bytes is dead (dead-space.ts): overwritten, ready to be
 *              purged, of deleted buckets, or replaced in memory if compactions read memory. If
 *              filters and indexes are short of memory, a large share of its records also counts.
 *              Compacts the whole stack. It also replaces a `crowded` compaction, which would
 *              otherwise starve it under sustained writes.
 *
 * Only while the shard is idle:
 *
 *   settle     the newer runs together exceed `idleYoungShare` of the size of the run below them:
 *              compacts them with it. A smaller dead share compacts the whole stack.
 *   rewrite    rewrites one run that has many bytes of deleted buckets, or a table whose file is
 *              mostly waste. After partitions have moved away, it also runs under load. So
 *              does the rewrite of an abandoned growing table (growing-tables.ts).
 *
 * The most urgent partition goes first, together with neighbours that need the same compaction, up
 * to `sliceBytesMax` of input. These partitions are a **slice**. A large compaction is therefore
 * many small atomic ones. An urgent compaction can run between them, and a crash loses one slice at
 * most.
 *
 * Sizes and dead bytes are estimated for a **partition range**: adjacent partitions that have the
 * same stack. In a small partition they vary by chance. If each partition decided alone, some would
 * be compacted and their neighbours not, and every round would cut the tables into smaller ones. A
 * small `dead` or `settle` compaction also takes its neighbours along, up to `sliceBytesMin`, so
 * partition ranges grow together.
 *
 * Tables also cover partitions in which they have no record, such as those of other nodes.
 * Estimates for such a partition are made from its neighbours, and mean nothing. So it starts no
 * `dead` or `settle` compaction, and it joins the compactions of its neighbours.
 *
 * An idle store eventually stops compacting. A compaction of several runs leaves one run in each of
 * its partitions, and only a flush adds runs, so the number of compactions is finite. A table that
 * was just rewritten does not trigger another rewrite: it has no waste, and none of its purge times
 * is due. This does not depend on accurate estimates. It depends on compactions that report correct
 * stats (`Compaction`).
 *
 * compaction-parameters.ts has the thresholds, and compaction.ts runs what this file picks.
 */
import { assert } from '../../../../base/assert.ts'
import { sumOf } from '../../../../base/collections/sum.ts'
import { clip, type PartitionRange, partitionsOf } from '../partition-range.ts'
import { purgeableShare } from '../purge-times.ts'
import { levelMax, type ManifestEntry, type TableManifest } from '../table-manifest.ts'
import {
  deadSharesOf,
  isEmptyIn,
  partitionBytes,
  rangeBytes,
  type StatsById,
  sizeOfEntry,
  statsOf,
  type TableStats,
} from '../table-stats.ts'
import { type CompactionParameters, compactionDefaults } from './compaction-parameters.ts'
import { isBelowFlushes } from './run-placement.ts'

/** A slice exists twice on disk while it is compacted, so it takes at most this share of a shard. */
const sliceShareMax = 1 / 8
/** `sliceShareMax` never cuts a slice below this size: many small compactions cost more than they save. */
const smallSliceBytes = 16 * 1024 * 1024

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
  /** No flush for a while: the shard has time for compactions that are only worthwhile when idle. */
  readonly isIdle: boolean
  /** Partitions have moved away. The rewrites that free their space do not wait for an idle shard. */
  readonly hasDropped?: boolean
  /** Returns the time before which records of a partition can be purged (model/versions/stability.ts). */
  readonly horizonMsOf: (partition: number) => number
  /** Compactions also drop the records that memory replaces or deletes. */
  readonly readsMemory?: boolean
  /** Filters and indexes take much memory, so dead records matter even if they are small. */
  readonly isShortOfMemory?: boolean
}

/** Why a compaction was picked; for metrics. */
export type CompactionReason =
  | 'urgent'
  | 'crowded'
  | 'dead'
  | 'settle'
  | 'rewrite'
  | 'salvage'
  | 'drop'
  | 'index'
  | 'manual'

/**
 * One compaction. Writes the newest record of each key in `inputs` to tables within
 * [firstPartition, endPartition), cut between partitions. There may be no output. Each output gets
 * one entry with `outputSequence` and `outputLevel`. The catalog edit removes exactly `inputs`.
 *
 * The outputs' stats must report what the compaction saw. With `isLast` none of their purge times
 * may be due. `deadBytes` comes from `deadBytesAfter`.
 */
export type Compaction = PartitionRange & {
  readonly reason: CompactionReason
  /** Parts of entries inside the range, newest first. In each partition they are adjacent in age. */
  readonly inputs: readonly ManifestEntry[]
  /** Estimated size of the inputs. */
  readonly inputBytes: number
  /** Estimated bytes of the inputs that the compaction leaves out. */
  readonly droppedBytes: number
  readonly outputLevel: number
  /** The largest sequence of the inputs. */
  readonly outputSequence: number
  /** The inputs include the oldest run of every partition: tombstones that no replica needs may go. */
  readonly isLast: boolean
  /** The size of the outputs, if they must be smaller than usual. */
  readonly tableBytes?: number
}

/** A compaction that a partition needs: entries `newest` to `oldest` of its stack. */
type Candidate = {
  readonly reason: CompactionReason
  /** Priority of the candidate. The greatest weight is compacted first. */
  readonly weight: number
  readonly newest: number
  readonly oldest: number
  readonly level: number
}

/** The estimated bytes of each entry in the stack of a partition range, and the dead share of all. */
type RangeEstimate = { readonly entryBytes: readonly number[]; readonly deadShare: number }

const weights = { urgent: 4000, crowded: 3000, dead: 2000, settle: 1000, rewrite: 0 } as const

/**
 * Returns the most urgent compaction, or undefined if none is needed. It never overlaps a
 * compaction in `state.busy`, so several can run at once. `stats` must include every table that a
 * entry names. Costs O(partitions x entries of a stack).
 */
export function pickCompaction(
  manifest: TableManifest,
  stats: StatsById,
  state: CompactionState,
  parameters: CompactionParameters = compactionDefaults,
): Compaction | undefined {
  return new CompactionPicker(manifest, stats, state, parameters).pick()
}

/**
 * Returns the compaction of all `entries` in a range, whatever the policy says. `salvage` replaces
 * damaged tables, `drop` removes unwanted data. A caller that leaves out older entries must reset
 * `isLast`.
 */
export function fullCompaction(
  reason: CompactionReason,
  entries: readonly ManifestEntry[],
  stats: StatsById,
  range: PartitionRange,
): Compaction {
  const inputs = clip(entries, range).sort((a, b) => b.sequence - a.sequence || a.firstPartition - b.firstPartition)
  assert(inputs.length > 0, 'A compaction must have input tables')
  const droppedBytes = inputs.map((entry) => {
    const { obsolete, replaced } = deadSharesOf(statsOf(stats, entry))
    return sizeOfEntry(stats, entry) * (obsolete + replaced)
  })
  return {
    ...range,
    reason,
    inputs,
    inputBytes: inputs.reduce((sum, entry) => sum + sizeOfEntry(stats, entry), 0),
    droppedBytes: sumOf(droppedBytes),
    outputLevel: Math.max(...inputs.map(({ level }) => level)),
    outputSequence: inputs[0]!.sequence,
    isLast: true,
  }
}

/** The state of one call of `pickCompaction`. */
class CompactionPicker {
  readonly #manifest: TableManifest
  readonly #stats: StatsById
  readonly #state: CompactionState
  readonly #parameters: CompactionParameters
  /** By table id: whether the table is worth a `rewrite`. */
  readonly #isStale = new Map<string, boolean>()
  readonly #estimates = new Map<number, RangeEstimate>()
  /** By table id: the bytes of its file that entries still name. */
  readonly #namedBytes: ReadonlyMap<string, number>

  constructor(manifest: TableManifest, stats: StatsById, state: CompactionState, parameters: CompactionParameters) {
    this.#manifest = manifest
    this.#stats = stats
    this.#state = state
    this.#parameters = parameters
    const entryBytes = new Map<string, number>()
    for (const entry of manifest.entries) {
      const bytes = rangeBytes(statsOf(stats, entry), entry.firstPartition, entry.endPartition)
      entryBytes.set(entry.tableId, (entryBytes.get(entry.tableId) ?? 0) + bytes)
    }
    this.#namedBytes = entryBytes
  }

  pick(): Compaction | undefined {
    let best: Candidate | undefined
    let at = -1
    for (let partition = this.#manifest.firstPartition; partition < this.#manifest.endPartition; partition++) {
      const candidate = this.#candidateOf(partition, undefined)
      if (candidate === undefined || (best !== undefined && candidate.weight <= best.weight)) continue
      best = candidate
      at = partition
    }
    return best === undefined ? undefined : this.#sliceAround(at, best)
  }

  // Find the compaction that one partition needs.

  /**
   * Returns the compaction that a partition needs. The thresholds are lower if it could join
   * `joined`, the compaction of a neighbour.
   */
  #candidateOf(partition: number, joined: Candidate | undefined): Candidate | undefined {
    const isJoining = joined !== undefined
    const stack = this.#manifest.stackOf(partition)
    if (stack.length === 0) return undefined
    const busySequence = this.#busySequence(partition)
    if (busySequence !== undefined) return this.#candidateAbove(stack, busySequence)
    const count = stack.length
    const { runsWanted, runsLate } = this.#parameters
    const scale = isJoining ? this.#parameters.joinShare : 1
    if (count > runsWanted + runsLate) return binomialCandidate(stack, 'urgent', 1)
    const scheduled = count > runsWanted ? binomialCandidate(stack, 'crowded', count - runsWanted) : undefined
    // Estimates of dead bytes differ between neighbours. They must not cut a scheduled slice short.
    if (scheduled !== undefined && isJoining && joined.reason !== 'dead') return scheduled
    const usesEstimates = !this.#isPassive(partition)
    if (usesEstimates && this.#isDead(partition, this.#parameters.deadShareMax * scale)) {
      // The stack that has waited longest goes first, because it keeps the oldest files on disk.
      const age = 1 / (2 + stack.at(-1)!.sequence - this.#manifest.oldestSequence)
      return { ...wholeStackCandidate(stack, 'dead'), weight: (scheduled?.weight ?? weights.dead) + age }
    }
    // A growing table that is not busy was abandoned. Repair waits for its leaf index.
    const abandoned = stack.findIndex((entry) => statsOf(this.#stats, entry).isGrowing)
    if (abandoned >= 0) {
      const { level } = stack[abandoned]!
      return { reason: 'rewrite', weight: weights.urgent, newest: abandoned, oldest: abandoned, level }
    }
    if (scheduled !== undefined) return scheduled
    if (!this.#state.isIdle) return this.#state.hasDropped ? this.#rewriteCandidate(stack) : undefined
    return (usesEstimates ? this.#settleCandidate(stack, partition, scale) : undefined) ?? this.#rewriteCandidate(stack)
  }

  /**
   * Whether a partition has no records, and so only follows its neighbours. On a full disk there is
   * no minimum slice. Compacting such a partition is then cheap, and releases the files of its
   * entries.
   */
  #isPassive(partition: number): boolean {
    if (this.#parameters.sliceBytesMin === 0) return false
    return this.#manifest.stackOf(partition).every((entry) => isEmptyIn(statsOf(this.#stats, entry), partition))
  }

  /** Newest sequence being compacted in a partition. Infinite: leave it alone. Undefined: no compaction. */
  #busySequence(partition: number): number | undefined {
    let busySequence: number | undefined
    for (const { firstPartition, endPartition, newestSequence } of this.#state.busy) {
      if (partition < firstPartition || partition >= endPartition) continue
      busySequence = Math.max(busySequence ?? 0, newestSequence ?? Number.POSITIVE_INFINITY)
    }
    return busySequence
  }

  /** While older runs are being compacted, compacts only newer ones, and only if they are late. */
  #candidateAbove(stack: readonly ManifestEntry[], busySequence: number): Candidate | undefined {
    const newer = stack.filter((entry) => entry.sequence > busySequence)
    return newer.length > this.#parameters.runsLate ? binomialCandidate(newer, 'urgent', 1) : undefined
  }

  #isDead(partition: number, share: number): boolean {
    return this.#estimateOf(partition).deadShare >= share
  }

  /** Returns the `settle` compaction of a partition, if it needs one. `scale` lowers the thresholds. */
  #settleCandidate(stack: readonly ManifestEntry[], partition: number, scale: number): Candidate | undefined {
    const { idleDeadShareMax, idleYoungShare, sliceBytesMax } = this.#parameters
    if (this.#isDead(partition, idleDeadShareMax * scale)) return wholeStackCandidate(stack, 'settle')
    let oldest = 0
    let newerBytes = 0
    for (const [index, bytes] of this.#estimateOf(partition).entryBytes.entries()) {
      if (index > 0 && newerBytes >= bytes * idleYoungShare * scale) oldest = index
      newerBytes += bytes
      // Such runs share no keys. Rewriting a large one would only save reads the test of a filter.
      if (isBelowFlushes(stack[index]!) && bytes > sliceBytesMax / 2) break
    }
    if (oldest === 0) return undefined
    const level = Math.max(1, levelOf(stack, oldest))
    return { reason: 'settle', weight: weights.settle, newest: 0, oldest, level }
  }

  /** Returns the `rewrite` of the newest run that has too much waste, or too many bytes of deleted buckets. */
  #rewriteCandidate(stack: readonly ManifestEntry[]): Candidate | undefined {
    const index = stack.findIndex((entry) => this.#needsRewrite(statsOf(this.#stats, entry)))
    if (index < 0) return undefined
    return { reason: 'rewrite', weight: weights.rewrite, newest: index, oldest: index, level: stack[index]!.level }
  }

  #needsRewrite(stats: TableStats): boolean {
    const known = this.#isStale.get(stats.tableId)
    if (known !== undefined) return known
    const { rewriteShare, wasteShareMax, wasteBytesMin } = this.#parameters
    const { waste, obsolete } = deadSharesOf(stats)
    const ownBytes = rangeBytes(stats, this.#manifest.firstPartition, this.#manifest.endPartition)
    // The bands are up to date, but only the sample sees one large partition among the small ones of its band.
    const wasteBytes = Math.max(ownBytes - this.#namedBytes.get(stats.tableId)!, waste * ownBytes)
    const isStale = obsolete >= rewriteShare || (wasteBytes > ownBytes * wasteShareMax && wasteBytes >= wasteBytesMin)
    this.#isStale.set(stats.tableId, isStale)
    return isStale
  }

  // Extend that compaction to a slice.

  /** Extends the compaction `candidate` of `partition` to neighbours that need the same, within the size limits. */
  #sliceAround(partition: number, candidate: Candidate): Compaction {
    const inputs = new Set<ManifestEntry>()
    let bytes = 0
    let droppedBytes = 0
    let level = 0
    let isLast = true
    const { outputBytesMax } = this.#parameters
    const shardBytes = sumOf([...this.#namedBytes.values()])
    const sliceBytesMax = Math.min(
      this.#parameters.sliceBytesMax,
      Math.max(smallSliceBytes, shardBytes * sliceShareMax),
    )
    const estimates = new Set([this.#estimateOf(partition)])
    /**
     * Adds a partition. A further partition range is begun only if all of it fits, because a cut
     * leaves one more table.
     */
    const take = (at: number, taken: Candidate, rangeBytesMax = sliceBytesMax - bytes): boolean => {
      const estimate = this.#estimateOf(at)
      if (!estimates.has(estimate) && sumOf(estimate.entryBytes.slice(taken.newest, taken.oldest + 1)) > rangeBytesMax)
        return false
      estimates.add(estimate)
      const stack = this.#manifest.stackOf(at)
      const window = stack.slice(taken.newest, taken.oldest + 1)
      const added = window.reduce((sum, entry) => sum + partitionBytes(statsOf(this.#stats, entry), at), 0)
      const dropped = this.#droppedBytes(at, taken)
      const isTooMuch = bytes + added > sliceBytesMax || bytes + added - droppedBytes - dropped > outputBytesMax
      if (at !== partition && isTooMuch) return false
      for (const entry of window) inputs.add(entry)
      bytes += added
      droppedBytes += dropped
      level = Math.max(level, taken.level)
      isLast &&= taken.oldest === stack.length - 1
      return true
    }
    const isInShard = (at: number): boolean => at >= this.#manifest.firstPartition && at < this.#manifest.endPartition
    const addIfMatching = (at: number): boolean => {
      const other = isInShard(at) ? this.#matchingCandidate(partition, candidate, at) : undefined
      return other !== undefined && take(at, other)
    }
    const addAsPadding = (at: number): boolean => {
      const { sliceBytesMin } = this.#parameters
      const isWanted = isInShard(at) && (bytes < sliceBytesMin || estimates.has(this.#estimateOf(at)))
      const other = isWanted ? this.#paddingCandidate(partition, candidate, at) : undefined
      return other !== undefined && take(at, other, sliceBytesMin)
    }
    take(partition, candidate)
    let firstPartition = partition
    let endPartition = partition + 1
    const before = (): number => this.#skipEmpty(firstPartition - 1, -1)
    const after = (): number => this.#skipEmpty(endPartition, 1)
    // Neighbours that need the compaction go first. Others may have just been compacted: they join
    // only while the slice is small.
    for (let isGrowing = true; isGrowing; ) {
      for (let at = before(); addIfMatching(at); at = before()) firstPartition = at
      for (let at = after(); addIfMatching(at); at = after()) endPartition = at + 1
      const next = after()
      const previous = before()
      isGrowing = addAsPadding(next)
      if (isGrowing) endPartition = next + 1
      else if (addAsPadding(previous)) {
        firstPartition = previous
        isGrowing = true
      }
    }
    const compaction = fullCompaction(candidate.reason, [...inputs], this.#stats, { firstPartition, endPartition })
    return { ...compaction, droppedBytes, outputLevel: level, isLast }
  }

  /**
   * Returns the next partition that has entries or is busy. If empty partitions ended a slice,
   * partitions that moved away would cut the rest into ever smaller tables.
   */
  #skipEmpty(from: number, direction: 1 | -1): number {
    const { firstPartition, endPartition } = this.#manifest
    let at = from
    while (at >= firstPartition && at < endPartition && this.#manifest.stackOf(at).length === 0) {
      if (this.#busySequence(at) !== undefined) break
      at += direction
    }
    return at
  }

  /** Returns the part that the neighbour `at` has in `candidate`, if it needs the same compaction. */
  #matchingCandidate(partition: number, candidate: Candidate, at: number): Candidate | undefined {
    const busySequence = this.#busySequence(partition)
    if (busySequence !== this.#busySequence(at)) return undefined
    const stack = this.#manifest.stackOf(partition)
    const otherStack = this.#manifest.stackOf(at)
    const { tableId, sequence } = stack[candidate.oldest]!
    if (candidate.reason === 'rewrite') {
      const index = otherStack.findIndex((entry) => entry.tableId === tableId)
      return index < 0 ? undefined : { ...candidate, newest: index, oldest: index }
    }
    if (busySequence === undefined && this.#isPassive(at))
      return { ...candidate, oldest: this.#oldestOfSameAge(partition, candidate, at) }
    const other = this.#candidateOf(at, candidate)
    if (other === undefined || other.reason === 'rewrite') return undefined
    // Both compact whole stacks, or both compact the same runs.
    const isWholeStack = candidate.oldest === stack.length - 1
    if (isWholeStack !== (other.oldest === otherStack.length - 1)) return undefined
    return isWholeStack || otherStack[other.oldest]!.sequence === sequence ? other : undefined
  }

  /**
   * Pads a small slice with the runs of the same age of a neighbour, whatever that needs itself.
   * Only compactions based on estimates do this. Compactions based on the exact number of runs
   * would just cost more.
   */
  #paddingCandidate(partition: number, candidate: Candidate, at: number): Candidate | undefined {
    if ((candidate.reason !== 'dead' && candidate.reason !== 'settle') || this.#busySequence(at) !== undefined)
      return undefined
    const other = this.#manifest.stackOf(at)
    // The oldest run has most of the data, so a compaction of newer runs leaves it alone.
    const isWholeStack = candidate.oldest === this.#manifest.stackOf(partition).length - 1
    const oldest = Math.min(this.#oldestOfSameAge(partition, candidate, at), other.length - (isWholeStack ? 1 : 2))
    return oldest < 0 ? undefined : { ...candidate, oldest, level: Math.max(candidate.level, levelOf(other, oldest)) }
  }

  /** Returns the index of the oldest entry of `at` that is no older than the inputs of `candidate`, or -1. */
  #oldestOfSameAge(partition: number, candidate: Candidate, at: number): number {
    const stack = this.#manifest.stackOf(partition)
    const sequenceMin = candidate.oldest === stack.length - 1 ? 0 : stack[candidate.oldest]!.sequence
    return this.#manifest.stackOf(at).findLastIndex(({ sequence }) => sequence >= sequenceMin)
  }

  // Estimate sizes and dead bytes.

  /** Returns the estimate of the partition range that contains a partition. */
  #estimateOf(partition: number): RangeEstimate {
    const known = this.#estimates.get(partition)
    if (known !== undefined) return known
    const stack = this.#manifest.stackOf(partition)
    const partitions = this.#partitionsAround(partition)
    const tables = stack.map((entry) => statsOf(this.#stats, entry))
    const entryBytes = tables.map((stats) => sumOf(partitions.map((at) => partitionBytes(stats, at))))
    const deadBytes = sumOf(partitions.map((at) => this.#droppedBytes(at, { newest: 0, oldest: stack.length - 1 })))
    const ofRecords = this.#state.isShortOfMemory ? replacedRecordShare(tables, entryBytes) : 0
    const estimate = { entryBytes, deadShare: Math.max(deadBytes / Math.max(1, sumOf(entryBytes)), ofRecords) }
    for (const at of partitions) this.#estimates.set(at, estimate)
    return estimate
  }

  /** Returns the partitions of a partition range. A compaction in progress divides it. */
  #partitionsAround(partition: number): readonly number[] {
    if (this.#parameters.sliceBytesMin === 0) return [partition]
    const busySequence = this.#busySequence(partition)
    return partitionsOf(this.#manifest.partitionRangeOf(partition, (at) => this.#busySequence(at) === busySequence))
  }

  /** Estimates how many bytes a compaction of some runs of a partition leaves out. */
  #droppedBytes(partition: number, { newest, oldest }: Pick<Candidate, 'newest' | 'oldest'>): number {
    const stack = this.#manifest.stackOf(partition)
    const horizonMs = oldest === stack.length - 1 ? this.#state.horizonMsOf(partition) : undefined
    let bytes = 0
    for (let index = newest; index <= oldest; index++) {
      const stats = statsOf(this.#stats, stack[index]!)
      const { obsolete, replaced, hidden, purgeTimes } = deadSharesOf(stats)
      // Only the stored purge times show that a purge has failed and was postponed.
      const isDue = horizonMs !== undefined && purgeableShare(stats.purgeTimes, horizonMs) > 0
      let share = obsolete + (isDue ? purgeableShare(purgeTimes, horizonMs) : 0)
      if (index > newest) share += replaced
      if (this.#state.readsMemory) share += hidden
      bytes += share * partitionBytes(stats, partition)
    }
    return bytes
  }
}

/** Estimates the share of a stack's records that newer ones replace. `entryBytes` are its bytes in each table. */
function replacedRecordShare(tables: readonly TableStats[], entryBytes: readonly number[]): number {
  const records = tables.map((stats, index) => (stats.records * entryBytes[index]!) / sumOf(stats.bandBytes))
  const replacing = tables.map((stats, index) => records[index]! * Math.min(1, stats.deadBytes / stats.fileBytes))
  return sumOf(replacing.slice(0, -1)) / Math.max(1, sumOf(records))
}

/**
 * Returns the compaction of the binomial schedule: the entries from the newest to index `least`,
 * and older ones that do not raise the level.
 */
function binomialCandidate(stack: readonly ManifestEntry[], reason: 'urgent' | 'crowded', least: number): Candidate {
  const level = levelOf(stack, least)
  let oldest = least
  while (oldest + 1 < stack.length && stack[oldest + 1]!.level <= level) oldest++
  return { reason, weight: weights[reason] + stack.length, newest: 0, oldest, level: Math.min(level + 1, levelMax) }
}

/** The compaction of a whole stack. The schedule did not request it, so the level does not grow. */
function wholeStackCandidate(stack: readonly ManifestEntry[], reason: 'dead' | 'settle'): Candidate {
  const oldest = stack.length - 1
  return { reason, weight: weights[reason], newest: 0, oldest, level: Math.max(1, levelOf(stack, oldest)) }
}

/** Returns the greatest level of the entries from the newest to `oldest`. */
function levelOf(stack: readonly ManifestEntry[], oldest: number): number {
  let level = 0
  for (let index = 0; index <= oldest; index++) level = Math.max(level, stack[index]!.level)
  return level
}
