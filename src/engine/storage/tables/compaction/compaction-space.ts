/**
 * Estimates how much free disk space a compaction needs: what it writes before its inputs are
 * removed, and what the compactions that must follow add. A table that is compacted slice by slice
 * keeps its file until the last slice. Until then, the data that the slices kept exists twice on
 * disk. If the slices are expected to drop more than that, only this slice counts.
 *
 * Pure functions. They assume that a table's tombstones are spread evenly and that half of them
 * replace an older record. Records deleted in memory were counted (memory-deletions.ts).
 */
import { assert } from '../../../../base/assert.ts'
import { clip } from '../partition-range.ts'
import type { TableManifest } from '../table-manifest.ts'
import { rangeBytes, type StatsById, type TableStats } from '../table-stats.ts'
import type { Compaction } from './compaction-policy.ts'

const hitShare = 0.5

/** Returns the bytes that `compaction` and the compactions after it may need at their peak. */
export function compactionSpaceBytes(compaction: Compaction, manifest: TableManifest, stats: StatsById): number {
  let liveBytes = 0
  let liveRecords = 0
  let tombstones = 0
  /** Live bytes of tables that remain in use, inside and outside this compaction's range. */
  let keptBytes = 0
  let restBytes = 0
  for (const { tableId } of new Map(compaction.inputs.map((entry) => [entry.tableId, entry])).values()) {
    const table = stats.get(tableId)
    assert(table !== undefined, 'Every table with a row must have stats')
    const dropped = compaction.isLast ? table.tombstones / table.records : 0
    const inside = entryBytes(manifest, table, compaction.firstPartition, compaction.endPartition)
    const outside = entryBytes(manifest, table, 0, Number.MAX_SAFE_INTEGER) - inside
    const share = inside / table.fileBytes
    tombstones += table.tombstones * share
    liveRecords += (table.records - table.tombstones) * share
    liveBytes += inside * (1 - dropped)
    if (outside > 0) keptBytes += inside * (1 - dropped)
    restBytes += outside * (1 - dropped)
  }
  const hitBytes = liveRecords === 0 ? 0 : tombstones * hitShare * (liveBytes / liveRecords)
  const removedBytes = Math.min(liveBytes, hitBytes + compaction.hiddenBytes)
  const growthShare = keptBytes === 0 ? 0 : Math.max(0, keptBytes - removedBytes) / keptBytes
  return Math.ceil(liveBytes - removedBytes + restBytes * growthShare)
}

/** Returns the bytes of a table that its entries cover between two partitions. */
function entryBytes(manifest: TableManifest, table: TableStats, firstPartition: number, endPartition: number): number {
  const own = manifest.entries.filter(({ tableId }) => tableId === table.tableId)
  const parts = clip(own, { firstPartition, endPartition })
  return parts.reduce((sum, part) => sum + rangeBytes(table, part.firstPartition, part.endPartition), 0)
}
