/**
 * The thresholds at which compactions start (compaction-policy.ts), and at which writers slow down
 * (compaction-debt.ts). The policy's test measures the defaults and prints the figures.
 */

const MiB = 1024 * 1024
const GiB = 1024 * MiB

export type CompactionParameters = {
  /** Maximum runs of a partition while compaction keeps up. */
  readonly runsWanted: number
  /** With this many more runs compaction is late: the cheapest compactions go first. */
  readonly runsLate: number
  /** A stack with this share of dead bytes is compacted whole, also while flushes go on. */
  readonly deadShareMax: number
  /** Replaces `deadShareMax` while the shard is idle. */
  readonly idleDeadShareMax: number
  /** While idle, newer runs are compacted with the next one once they reach this share of its size. */
  readonly idleYoungShare: number
  /** Scales these thresholds for neighbours, so they join a compaction sooner. */
  readonly joinShare: number
  /** A run is rewritten if this share of its bytes can be dropped. */
  readonly rewriteShare: number
  /**
   * A table is rewritten if more than this share of its bytes, and at least `wasteBytesMin`,
   * belongs to no entry. Partitions that moved away leave such waste.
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
  /** Maximum output of one compaction: its input without the dead records. */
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
