/**
 * Estimates how much free disk space a compaction needs: what it writes before its inputs are
 * removed, and what the compactions that must follow add. A table that is compacted slice by slice
 * keeps its file until the last slice. Until then, the data that the slices kept exists twice on
 * disk. Those slices are expected to keep the same share of their input as this one.
 */
import type { TableManifest } from '../table-manifest.ts'
import { rangeBytes, type StatsById, statsOf, type TableStats } from '../table-stats.ts'
import type { Compaction } from './compaction-policy.ts'

/** Returns the bytes that `compaction` and the compactions after it may need at their peak. */
export function compactionSpaceBytes(compaction: Compaction, manifest: TableManifest, stats: StatsById): number {
  /** Bytes of the input tables in all their partitions. */
  let tableBytes = 0
  for (const entry of new Map(compaction.inputs.map((each) => [each.tableId, each])).values())
    tableBytes += entryBytes(manifest, statsOf(stats, entry))
  const { inputBytes, droppedBytes } = compaction
  return Math.ceil(tableBytes * Math.max(0, 1 - droppedBytes / Math.max(1, inputBytes)))
}

/** Returns the bytes of a table that its entries cover. */
function entryBytes(manifest: TableManifest, table: TableStats): number {
  const own = manifest.entries.filter(({ tableId }) => tableId === table.tableId)
  return own.reduce((sum, entry) => sum + rangeBytes(table, entry.firstPartition, entry.endPartition), 0)
}
