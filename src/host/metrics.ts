/** Renders `/metrics` as Prometheus text from counters in shared memory. Any thread can do so. */
import { ControlWord, ShardState } from '../storage/shard-memory.ts'

type Gauge = {
  readonly name: string
  readonly help: string
  readonly type: 'counter' | 'gauge'
  readonly word: number
  readonly scale?: number
}

const perShard: readonly Gauge[] = [
  {
    name: 'sunwise_shard_metric_updates_total',
    help: 'Times the shard published its metrics; ten per second when idle',
    type: 'counter',
    word: ControlWord.published,
  },
  { name: 'sunwise_shard_writes_total', help: 'Write commands received', type: 'counter', word: ControlWord.writes },
  {
    name: 'sunwise_shard_log_groups_total',
    help: 'Groups written to the commit log',
    type: 'counter',
    word: ControlWord.groups,
  },
  { name: 'sunwise_shard_log_syncs_total', help: 'Syncs of the commit log', type: 'counter', word: ControlWord.syncs },
  {
    name: 'sunwise_shard_log_bytes_total',
    help: 'Bytes written to the commit log',
    type: 'counter',
    word: ControlWord.logKiB,
    scale: 1024,
  },
  {
    name: 'sunwise_shard_keys',
    help: 'Keys in the hash table, including deleted keys that are not yet reclaimed',
    type: 'gauge',
    word: ControlWord.entries,
  },
  { name: 'sunwise_shard_segments', help: 'Memory segments in use', type: 'gauge', word: ControlWord.segmentsUsed },
  {
    name: 'sunwise_shard_live_bytes',
    help: 'Bytes of records that are not superseded',
    type: 'gauge',
    word: ControlWord.liveKiB,
    scale: 1024,
  },
  {
    name: 'sunwise_shard_index_bytes',
    help: 'Bytes of the hash table',
    type: 'gauge',
    word: ControlWord.indexKiB,
    scale: 1024,
  },
  {
    name: 'sunwise_shard_recycled_segments_total',
    help: 'Segments recycled',
    type: 'counter',
    word: ControlWord.recycledSegments,
  },
  {
    name: 'sunwise_shard_expired_total',
    help: 'Versions turned into tombstones by expiry',
    type: 'counter',
    word: ControlWord.expired,
  },
  {
    name: 'sunwise_shard_refused_full_total',
    help: 'Writes refused because memory was full',
    type: 'counter',
    word: ControlWord.refusedFull,
  },
  {
    name: 'sunwise_shard_sibling_warnings_total',
    help: 'Writes that left many siblings',
    type: 'counter',
    word: ControlWord.siblingWarnings,
  },
  {
    name: 'sunwise_shard_thread_reads_total',
    help: 'Reads that had to query the shard thread',
    type: 'counter',
    word: ControlWord.shardThreadReads,
  },
  {
    name: 'sunwise_shard_write_refusal',
    help: '0: writes are accepted, 1: memory is full, 2: disk is full',
    type: 'gauge',
    word: ControlWord.writeRefusal,
  },
  { name: 'sunwise_shard_tables', help: 'SSTables', type: 'gauge', word: ControlWord.tables },
  {
    name: 'sunwise_shard_table_bytes',
    help: 'Bytes of SSTables on disk',
    type: 'gauge',
    word: ControlWord.tableKiB,
    scale: 1024,
  },
  {
    name: 'sunwise_shard_table_index_bytes',
    help: 'Bytes of indexes and filters of SSTables in memory',
    type: 'gauge',
    word: ControlWord.tableMetaKiB,
    scale: 1024,
  },
  {
    name: 'sunwise_shard_table_cache_bytes',
    help: 'Capacity of the SSTable block and record caches, in bytes',
    type: 'gauge',
    word: ControlWord.tableCacheKiB,
    scale: 1024,
  },
  {
    name: 'sunwise_shard_table_slow_reads_total',
    help: 'SSTable blocks read asynchronously because the disk was slow',
    type: 'counter',
    word: ControlWord.tableLoads,
  },
  {
    name: 'sunwise_shard_compaction_debt_permille',
    help: 'Compaction backlog; writes stall at 1000',
    type: 'gauge',
    word: ControlWord.debtPermille,
  },
  {
    name: 'sunwise_shard_table_runs',
    help: 'Greatest number of SSTables that one key may be looked up in',
    type: 'gauge',
    word: ControlWord.tableRuns,
  },
  {
    name: 'sunwise_shard_tables_damaged',
    help: 'Damaged SSTables; reads of affected keys fail with TABLE_CORRUPT',
    type: 'gauge',
    word: ControlWord.tablesDamaged,
  },
  {
    name: 'sunwise_shard_compactions_over_limit',
    help: 'Compactions skipped because the result would exceed the maximum table size',
    type: 'gauge',
    word: ControlWord.compactionsOverLimit,
  },
  {
    name: 'sunwise_shard_tables_checked_bytes_total',
    help: 'Bytes of SSTables checked for damage',
    type: 'counter',
    word: ControlWord.checkedKiB,
    scale: 1024,
  },
  {
    name: 'sunwise_shard_scrub_passes_total',
    help: 'Completed checks of all SSTables for damage',
    type: 'counter',
    word: ControlWord.scrubPasses,
  },
  {
    name: 'sunwise_shard_tree_checks_total',
    help: 'Partition hash trees checked against the data',
    type: 'counter',
    word: ControlWord.treeChecks,
  },
  {
    name: 'sunwise_shard_tree_differences_total',
    help: 'Hash trees rebuilt because they did not match the data; indicates a bug or damage',
    type: 'counter',
    word: ControlWord.treeDifferences,
  },
  {
    name: 'sunwise_shard_flushes_total',
    help: 'SSTables written from memory',
    type: 'counter',
    word: ControlWord.flushes,
  },
  {
    name: 'sunwise_shard_compactions_total',
    help: 'Compactions of SSTables',
    type: 'counter',
    word: ControlWord.compactions,
  },
  {
    name: 'sunwise_shard_flushed_bytes_total',
    help: 'Bytes of SSTables written from memory',
    type: 'counter',
    word: ControlWord.flushedKiB,
    scale: 1024,
  },
  {
    name: 'sunwise_shard_compacted_bytes_total',
    help: 'Bytes of SSTables written by compactions',
    type: 'counter',
    word: ControlWord.compactedKiB,
    scale: 1024,
  },
]

/**
 * Metrics of the disk that all shards share. The node thread writes them to every shard's control
 * block.
 */
const perNode: readonly Gauge[] = [
  {
    name: 'sunwise_disk_full',
    help: '1: the disk is full, and writes that add data are refused',
    type: 'gauge',
    word: ControlWord.diskFull,
  },
  {
    name: 'sunwise_disk_free_bytes',
    help: 'Free bytes of the file system of the data directory, capped at 2 TiB',
    type: 'gauge',
    word: ControlWord.diskFreeKiB,
    scale: 1024,
  },
  {
    name: 'sunwise_disk_reserve_bytes',
    help: 'Bytes on the disk that are kept for flushes and compactions on a full disk',
    type: 'gauge',
    word: ControlWord.diskReserveKiB,
    scale: 1024,
  },
]

/** Returns the metrics of all shards, from their control blocks. */
export function renderShardMetrics(controls: readonly Int32Array[]): string {
  let text = '# HELP sunwise_shard_up Whether the shard serves\n# TYPE sunwise_shard_up gauge\n'
  for (const [shard, control] of controls.entries()) {
    const isUp = Atomics.load(control, ControlWord.state) === ShardState.up
    text += `sunwise_shard_up{shard="${shard}"} ${isUp ? 1 : 0}\n`
  }
  for (const { name, help, type, word, scale } of perShard) {
    text += `# HELP ${name} ${help}\n# TYPE ${name} ${type}\n`
    for (const [shard, control] of controls.entries()) {
      text += `${name}{shard="${shard}"} ${(Atomics.load(control, word) >>> 0) * (scale ?? 1)}\n`
    }
  }
  for (const { name, help, type, word, scale } of perNode) {
    const value = Atomics.load(controls[0]!, word) * (scale ?? 1)
    text += `# HELP ${name} ${help}\n# TYPE ${name} ${type}\n${name} ${value}\n`
  }
  return text
}

/** Returns the metrics of the process and of the calling thread. */
export function renderProcessMetrics(): string {
  const { rss, heapUsed } = process.memoryUsage()
  const { user, system } = process.cpuUsage()
  return (
    `# HELP process_resident_memory_bytes Resident memory\n# TYPE process_resident_memory_bytes gauge\nprocess_resident_memory_bytes ${rss}\n` +
    `# HELP nodejs_heap_used_bytes Heap of the thread that responds\n# TYPE nodejs_heap_used_bytes gauge\nnodejs_heap_used_bytes ${heapUsed}\n` +
    `# HELP process_cpu_seconds_total Processor time of all threads\n# TYPE process_cpu_seconds_total counter\nprocess_cpu_seconds_total ${(user + system) / 1e6}\n` +
    `# HELP process_uptime_seconds Time since the start\n# TYPE process_uptime_seconds gauge\nprocess_uptime_seconds ${process.uptime().toFixed(1)}\n`
  )
}
