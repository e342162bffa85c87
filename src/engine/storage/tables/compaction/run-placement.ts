/**
 * Chooses the sequence and the level of a run that a flush or an ingest adds to a stack
 * (../table-manifest.ts). They decide how soon a compaction rewrites the run.
 */

import { sumOf } from '../../../../base/collections/sum.ts'
import type { ManifestEntry, TableManifest } from '../table-manifest.ts'
import { partitionBytes, type StatsById, statsOf } from '../table-stats.ts'
import { compactionDefaults } from './compaction-parameters.ts'

/** Flushes count up from this sequence, and the tables that are put below them count down. */
const flushSequenceMin = 2 ** 32
/** What a typical flush adds to one partition. */
const flushedRunBytes = 64 * 1024

/** Returns the sequence of a table that is newer than all others. */
export function sequenceOfFlush(manifest: TableManifest): number {
  return Math.max(flushSequenceMin, manifest.newestSequence + 1)
}

/**
 * Returns the sequence of a growing table (growing-tables.ts). It will probably become the largest
 * run of its partition, so it goes to the bottom, where compactions of the other runs do not reach
 * it. But it goes on top of much data, which would otherwise be rewritten for every few tables
 * below it.
 */
export function sequenceOfIngested(manifest: TableManifest, stats: StatsById, partition: number): number {
  const { runsLate, sliceBytesMax } = compactionDefaults
  const stack = manifest.stackOf(partition)
  const flushed = stack.filter((entry) => !isBelowFlushes(entry))
  const flushedBytes = sumOf(flushed.map((entry) => partitionBytes(statsOf(stats, entry), partition)))
  if (stack.length - flushed.length >= runsLate || flushedBytes > sliceBytesMax) return sequenceOfFlush(manifest)
  // Below the entries of all partitions, because the output of a running compaction may span this
  // one.
  return Math.min(flushSequenceMin, manifest.oldestSequence) - 1
}

/**
 * Returns about the level that a run of this size would have if flushes had built it. At level 0,
 * the schedule would rewrite it together with the next few flushes.
 */
export function levelOfIngested(bytes: number): number {
  return Math.ceil(Math.log2(1 + bytes / flushedRunBytes))
}

/** Whether a run has only the records of growing tables. */
export function isBelowFlushes({ sequence }: ManifestEntry): boolean {
  return sequence < flushSequenceMin
}
