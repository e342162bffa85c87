/**
 * Estimates how much free disk space a compaction needs: what it writes before its inputs are
 * removed, and what the compactions that must follow add. A table that is compacted slice by slice
 * keeps its file until the last slice. Until then, the data that the slices kept exists twice on
 * disk. Those slices are expected to keep the same share of their input as this one.
 */
import { clip, type PartitionRange } from '../partition-range.ts'
import type { TableManifest } from '../table-manifest.ts'
import { deadSharesOf, rangeBytes, type StatsById, statsOf, type TableStats } from '../table-stats.ts'
import { type Compaction, fullCompaction } from './compaction-policy.ts'

/** A table with a smaller dead share is not rewritten alone. */
const rewriteShareMin = 0.05

/** Returns the bytes that `compaction` and the compactions after it may need at their peak. */
export function compactionSpaceBytes(compaction: Compaction, manifest: TableManifest, stats: StatsById): number {
  /** Bytes of the input tables in all their partitions. */
  let tableBytes = 0
  for (const entry of new Map(compaction.inputs.map((each) => [each.tableId, each])).values())
    tableBytes += entryBytes(manifest, statsOf(stats, entry))
  const { inputBytes, droppedBytes } = compaction
  return Math.ceil(tableBytes * Math.max(0, 1 - droppedBytes / Math.max(1, inputBytes)))
}

/**
 * Returns the rewrite of one run that frees the greatest share of it and fits into `freeBytes`, if
 * there is one. Say ten tables of 30 MB cover the same partitions, and half of each is deleted in
 * memory. To merge them takes 150 MB before the first file is removed, but to rewrite one takes 15.
 */
export function rewriteWithin(
  freeBytes: number,
  { manifest, stats }: { readonly manifest: TableManifest; readonly stats: StatsById },
  busy: readonly PartitionRange[],
  readsMemory: boolean,
): Compaction | undefined {
  let best: Compaction | undefined
  let bestShare = rewriteShareMin
  for (const entry of manifest.entries) {
    const { obsolete, hidden } = deadSharesOf(statsOf(stats, entry))
    const share = obsolete + (readsMemory ? hidden : 0)
    if (share <= bestShare || clip(busy, entry).length > 0) continue
    const { firstPartition, endPartition } = entry
    const whole = fullCompaction('rewrite', [entry], stats, { firstPartition, endPartition })
    const rewrite = { ...whole, droppedBytes: share * whole.inputBytes, isLast: false }
    if (compactionSpaceBytes(rewrite, manifest, stats) > freeBytes) continue
    best = rewrite
    bestShare = share
  }
  return best
}

/** Returns the bytes of a table that its entries cover. */
function entryBytes(manifest: TableManifest, table: TableStats): number {
  const own = manifest.entries.filter(({ tableId }) => tableId === table.tableId)
  return own.reduce((sum, entry) => sum + rangeBytes(table, entry.firstPartition, entry.endPartition), 0)
}
