/**
 * Estimates `deadBytes` of a new table: the bytes in older tables that its records replace or
 * delete. If a flush writes 10 MB, and older tables have 30% of its keys, a compaction would free
 * about 3 MB.
 *
 * The estimate assumes values of one size, so it really counts records. That suits the memory of
 * filters and indexes (../table-memory.ts). For disk space, see dead-space.ts.
 */

import { sumOf } from '../../../../base/collections/sum.ts'
import type { StatsById, TableStats } from '../table-stats.ts'
import { sizeOfEntry, statsOf } from '../table-stats.ts'
import type { Compaction } from './compaction-policy.ts'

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
  for (const entry of compaction.inputs) {
    const table = statsOf(stats, entry)
    dead += table.deadBytes * (sizeOfEntry(stats, entry) / table.fileBytes)
  }
  const deadPerByte = Math.max(0, dead - Math.max(0, compaction.inputBytes - allBytes)) / allBytes
  return outputBytes.map((bytes) => Math.round(bytes * deadPerByte))
}
