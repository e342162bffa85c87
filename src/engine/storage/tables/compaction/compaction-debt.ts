/**
 * Measures how far compaction is behind, so that a shard can slow its writers down before reads get
 * slow or the disk fills up. For example, with the defaults a partition with 8 runs has no debt,
 * one with 15 has a debt of 0.5, and at 22 writers must wait.
 */

import { partitionsOf } from '../partition-range.ts'
import type { TableManifest } from '../table-manifest.ts'
import { deadSharesOf, partitionBytes, rangeBytes, type StatsById, statsOf, type TableStats } from '../table-stats.ts'
import { type CompactionParameters, compactionDefaults, runsMax } from './compaction-parameters.ts'

/** `debt` is 1 at this many runs, since flushes in progress may still add some. */
const runsStop = runsMax - 2
/** `debt` treats a shard as at least this many flushes large, so that one flush cannot stop writers. */
const flushesMin = 3
/** `debt` is 1 when tables exceed the live data by this share. The rest up to 2x is for running jobs. */
const excessShareMax = 7 / 8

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
  manifest: TableManifest,
  stats: StatsById,
  parameters: CompactionParameters = compactionDefaults,
): number {
  const { runsWanted, runsLate, pendingBytesMax } = parameters
  let pendingBytes = 0
  for (let partition = manifest.firstPartition; partition < manifest.endPartition; partition++) {
    const pending = manifest.stackOf(partition).slice(0, -runsWanted)
    for (const entry of pending) pendingBytes += partitionBytes(statsOf(stats, entry), partition)
  }
  const runsEasy = runsWanted + runsLate
  const late = (manifest.runs - runsEasy) / (runsStop - runsEasy)
  return Math.min(1, Math.max(0, late, pendingBytes / pendingBytesMax, spaceDebt(manifest, stats, parameters)))
}

/**
 * Measures the bytes that were written over older data and are not compacted yet, against the live
 * data. It is 0 where `dead` compactions begin, and 1 at `excessShareMax`. So compactions
 * speed up with the bytes written, in a store of any size.
 *
 * Dead bytes count up to the size of the newer runs: deletes do not fill the disk, so slowing them
 * down would not help.
 */
function spaceDebt(
  manifest: TableManifest,
  stats: StatsById,
  { deadShareMax, liveBytesMin }: CompactionParameters,
): number {
  const deadShares = new Map<TableStats, number>()
  let liveBytes = 0
  let isDue = false
  for (let partition = manifest.firstPartition; partition < manifest.endPartition; ) {
    const stack = manifest.stackOf(partition)
    const partitions = partitionsOf(manifest.partitionRangeOf(partition))
    partition += partitions.length
    let all = 0
    let dead = 0
    for (const entry of stack) {
      const table = statsOf(stats, entry)
      const bytes = partitions.reduce((sum, at) => sum + partitionBytes(table, at), 0)
      const share = Math.min(deadSharesOf(table).replaced, (all - dead) / Math.max(1, bytes))
      deadShares.set(table, Math.max(share, deadShares.get(table) ?? 0))
      dead += bytes * share
      all += bytes
    }
    liveBytes += all - dead
    isDue ||= dead > all * deadShareMax
  }
  // Writers must not wait for a compaction that the policy will not start.
  if (!isDue) return 0
  // A file keeps its whole size until its last partition is compacted.
  let deadBytes = 0
  for (const [table, share] of deadShares)
    deadBytes += share * rangeBytes(table, manifest.firstPartition, manifest.endPartition)
  let fileBytes = 0
  for (const tableId of manifest.tableIds())
    fileBytes += rangeBytes(stats.get(tableId)!, manifest.firstPartition, manifest.endPartition)
  // Other waste counts only in part: it may be of partitions that moved away, which no writer caused.
  const excessBytes = Math.min(fileBytes - liveBytes, 1.5 * deadBytes)
  const flushBytes = Math.max(
    0,
    ...manifest.entries.map((entry) => (entry.level === 0 ? statsOf(stats, entry).fileBytes : 0)),
  )
  const allowed = deadShareMax / (1 - deadShareMax)
  const share = excessBytes / Math.max(liveBytes, liveBytesMin, flushesMin * flushBytes)
  return (share - allowed) / (excessShareMax - allowed)
}
