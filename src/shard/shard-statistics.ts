/** Publishes the statistics of a shard in the control words of shard-memory.ts. */
import { ControlWord, WriteRefusal } from '../storage/shard-memory.ts'
import type { Store } from '../storage/store.ts'

/** Counters that the shard itself maintains. */
export type ShardCounts = {
  writes: number
  /** Reads that the shard thread had to respond, because a lock-free read could not. */
  shardThreadReads: number
  siblingWarnings: number
  /** Writes refused with STORE_FULL. */
  refusedFull: number
}

/**
 * Publishes the shard's statistics to other threads, for metrics and for decisions of the node
 * thread.
 */
export function publishStatistics(control: Int32Array, store: Store, counts: ShardCounts): void {
  control[ControlWord.writes] = counts.writes
  control[ControlWord.groups] = store.log.groups
  control[ControlWord.syncs] = store.log.syncs
  control[ControlWord.entries] = store.index.entries
  control[ControlWord.segmentsUsed] = store.log.segmentsUsed
  control[ControlWord.indexKiB] = store.index.bytesUsed >>> 10
  control[ControlWord.liveKiB] = Math.floor(store.live.bytes / 1024)
  control[ControlWord.recycledSegments] = store.recycler.segments
  control[ControlWord.expired] = store.sweep.expired
  control[ControlWord.refusedFull] = counts.refusedFull
  control[ControlWord.siblingWarnings] = counts.siblingWarnings
  control[ControlWord.shardThreadReads] = counts.shardThreadReads
  control[ControlWord.logKiB] = Math.floor(store.log.bytesWritten / 1024)
  control[ControlWord.diskFullErrors] = store.spaceErrors
  control[ControlWord.writeRefusal] = WriteRefusal[store.budget.writeRefusal ?? 'none']
  control[ControlWord.treeChecks] = store.partitions.trees.checks
  control[ControlWord.treeDifferences] = store.partitions.trees.differences
  const { tables } = store
  control[ControlWord.tables] = tables.tableCount
  control[ControlWord.tablesDamaged] = tables.damagedTables
  control[ControlWord.compactionsOverLimit] = tables.compactionsOverLimit
  control[ControlWord.checkedKiB] = Math.floor(tables.scrubber.bytesChecked / 1024)
  control[ControlWord.scrubPasses] = tables.scrubPasses
  control[ControlWord.tableKiB] = Math.floor(tables.fileBytes / 1024)
  control[ControlWord.tableMetaKiB] = (tables.bytesUsed - tables.cacheBytes) >>> 10
  control[ControlWord.tableCacheKiB] = tables.cacheBytes >>> 10
  control[ControlWord.tableLoads] = tables.reads.loads
  control[ControlWord.debtPermille] = Math.round(tables.debt * 1000)
  control[ControlWord.tableRuns] = tables.runs
  control[ControlWord.flushes] = tables.flushes
  control[ControlWord.compactions] = tables.compactions
  control[ControlWord.flushedKiB] = Math.floor(tables.bytesFlushed / 1024)
  control[ControlWord.compactedKiB] = Math.floor(tables.bytesCompacted / 1024)
  Atomics.add(control, ControlWord.published, 1)
}
