/**
 * Every metric of a node. A new metric is one row here: `/metrics` and the page in the docs follow.
 *
 * The node thread reads all rows, except those of `shard`. Each shard thread reads these itself,
 * and publishes their values in its control block.
 */

import { getHeapStatistics } from 'node:v8'
import { assert } from '../../../base/assert.ts'
import { errorNumberOf } from '../../../base/errors.ts'
import { countOf } from '../../../base/memory/shared-counter.ts'
import { readSettlements } from '../../../cluster/coordinator-parts.ts'
import { type MemberState, memberStates, slowCauses } from '../../../cluster/membership/member-state.ts'
import { refusalReasons } from '../../../cluster/refusals.ts'
import { repairKinds } from '../../../cluster/repair/repair-budget.ts'
import type { SiteLag } from '../../../cluster/reports.ts'
import { type Impact, type ImpactOperation, impactOperations } from '../../../cluster/status.ts'
import { movesLeft } from '../../../cluster/topology/moves.ts'
import { siteNamesOf } from '../../../cluster/topology/sites.ts'
import type { Shard } from '../../../engine/shard/shard.ts'
import { keysIn } from '../../../engine/storage/bucket-usage.ts'
import { ControlWord, ShardState, shardMetricsOf, WriteRefusal } from '../../../engine/storage/shard-memory.ts'
import type { DiskReserve } from '../../../engine/storage/space/disk-reserve.ts'
import type { ClusterMember } from '../../../member/member.ts'
import { residentBytes } from '../../../os/resident-memory.ts'
import { version } from '../../../os/version.ts'
import {
  type ClientTotals,
  Counter,
  type DegradedOperation,
  degradedOperations,
  embeddedProtocol,
  operationNames,
} from '../../../server/client-counters.ts'
import { BucketColumn, durationBoundsMs, results } from '../../../server/load/bucket-counters.ts'
import { otherCommands } from '../../../server/load/refusal-ring.ts'
import type { PeerTraffic } from '../../transport/peer-counters.ts'
import type { RefusalTotal } from '../load/recent-refusals.ts'
import type { BucketShare } from '../status/bucket-sizes.ts'
import type { BucketSeries } from './bucket-labels.ts'
import type { HealingFigures } from './healing-figures.ts'
import { type Histogram, type Metric, rowsOf } from './metric.ts'

export type MetricSources = {
  /** The control block of each shard. */
  readonly controls: readonly SharedArrayBuffer[]
  readonly clients: readonly ClientTotals[]
  readonly buckets: readonly BucketSeries[]
  readonly bucketShares: readonly BucketShare[]
  readonly refusals: readonly RefusalTotal[]
  readonly disk: Pick<DiskReserve, 'isFull' | 'freeBytes' | 'reserveBytes'>
  readonly isDiskStalled: boolean
  readonly memoryBytesMax: number
  /** For the clients of this node's site. */
  readonly impacts: readonly Impact[]
  /** The kinds of the problems that this node has detected, each once. */
  readonly problems: readonly string[]
  readonly degradedCount: (operation: DegradedOperation) => number
  readonly crashes: number
  readonly droppedBroadcasts: number
  readonly certificateExpiryMs: Readonly<Record<'clients' | 'peers', number | undefined>>
  /** Only in a cluster, and only once the node has a topology. */
  readonly member: ClusterMember | undefined
  readonly healing: HealingFigures | undefined
  readonly peers: PeerTraffic | undefined
}

const byProtocol = { name: 'protocol', of: (totals: ClientTotals) => totals.protocol }
const byShard = { name: 'shard', of: (_: unknown, index: number) => String(index) }

const node = rowsOf((sources: MetricSources) => [sources])
const cluster = rowsOf(({ member }: MetricSources) => [member])
const site = rowsOf(({ member }: MetricSources) => (member === undefined ? [] : lagsOf(member)), {
  name: 'site',
  of: (lag) => lag.site,
})
const healing = rowsOf((sources: MetricSources) => [sources.healing])
const dueEviction = rowsOf((sources: MetricSources) => sources.healing?.due ?? [], {
  name: 'member',
  of: ({ name }) => name,
})
const otherMember = rowsOf((sources: MetricSources) => sources.healing?.outages ?? [], {
  name: 'member',
  of: ({ name }) => name,
})
const problem = rowsOf(({ problems }: MetricSources) => problems, { name: 'kind', of: (kind) => kind })
const waitReason = rowsOf((sources: MetricSources) => sources.healing?.waits ?? [], {
  name: 'reason',
  of: ({ reason }) => reason,
})
const peers = rowsOf((sources: MetricSources) => [sources.peers])
const protocol = rowsOf(({ clients }: MetricSources) => clients, byProtocol)
const listener = rowsOf(
  ({ clients }: MetricSources) => clients.filter((each) => each.protocol !== embeddedProtocol),
  byProtocol,
)
const bucket = rowsOf(({ buckets }: MetricSources) => buckets, { name: 'bucket', of: ({ label }) => label })
const bucketShare = rowsOf(({ bucketShares }: MetricSources) => bucketShares, {
  name: 'bucket',
  of: ({ name }) => name,
})
/** The series of `otherCommands` always exist, so that a query finds the metric before the first refusal. */
const refusedCommand = rowsOf(
  ({ refusals }: MetricSources) => {
    const zeros = refusalReasons.map((reason) => ({ command: otherCommands, reason, count: 0 }))
    return [...Map.groupBy([...refusals, ...zeros], ({ command }) => command)]
  },
  { name: 'command', of: ([command]) => command },
)
const control = rowsOf(({ controls }: MetricSources) => controls.map((memory) => new Int32Array(memory)), byShard)
const published = rowsOf(({ controls }: MetricSources) => controls.map(shardMetricsOf), byShard)

/** The rows of `shard`, in the order of their values in a control block. */
const shardRows: { readonly name: string; readonly read: (shard: Shard) => number }[] = []

function shard(name: string, help: string, read: (shard: Shard) => number): Metric<MetricSources> {
  const index = shardRows.push({ name, read }) - 1
  return published(name, help, (values) => values[index])
}

/** Includes the node's own site, so that a cluster of one site has the metric too. */
function lagsOf(member: ClusterMember): SiteLag[] {
  const lags = member.repair.siteLags.list()
  return siteNamesOf(member.topology!).map((name) => lags.find((lag) => lag.site === name) ?? { site: name, lagMs: 0 })
}

const failing = (impacts: readonly Impact[], operation: ImpactOperation): Impact[] =>
  impacts.filter(({ effect, operations }) => effect === 'fail' && operations.includes(operation))

const droppedHints = { full: 'droppedFull', old: 'droppedOld', moved: 'droppedMoved' } as const

/** The metrics, by their section in the docs. */
export const metricTable = {
  Clients: [
    node(
      'sunwise_failing_keys_ratio',
      'Share of the keys for which an operation lacks replicas, in the bucket where it is largest',
      ({ impacts }, { operation }) => failing(impacts, operation)[0]?.share ?? 0,
      { operation: impactOperations },
    ),
    node(
      'sunwise_failing_buckets',
      'Buckets in which an operation lacks replicas for some keys. The status names them',
      ({ impacts }, { operation }) => failing(impacts, operation).flatMap(({ buckets }) => buckets).length,
      { operation: impactOperations },
    ),
    node(
      'sunwise_degraded_operations_total',
      'Reads and writes of all protocols that succeeded without a majority of the replicas',
      ({ degradedCount }, { operation }) => degradedCount(operation),
      { operation: degradedOperations },
    ),
    protocol(
      'sunwise_requests_total',
      'Completed requests',
      (totals, { operation, result }) => totals.requests(operation, result),
      { operation: operationNames, result: results },
    ),
    protocol(
      'sunwise_batch_operations_total',
      'Operations within batches',
      (totals, { operation, result }) => totals.inBatches(operation, result),
      { operation: ['get', 'put', 'delete'], result: results },
    ),
    protocol(
      'sunwise_request_duration_seconds',
      'Time from the arrival of a request to its response',
      (totals, { operation }) => histogramOf(totals.durations(operation)),
      { operation: operationNames },
    ),
    protocol(
      'sunwise_request_errors_total',
      'Requests that ended with an error',
      (totals, { code }) => totals.errors(code),
      { code: [...errorNumberOf.keys()] },
    ),
    refusedCommand(
      'sunwise_refused_requests_total',
      'Requests that a single Redis would serve, but that were refused or dropped. The dropped writes of an HTTP connection count as one',
      ([, totals], { reason }) => totals.find((total) => total.reason === reason)?.count,
      { reason: refusalReasons },
    ),
    protocol('sunwise_slow_requests_total', 'Requests for a bucket that took at least --slow-request', (totals) =>
      totals.of(Counter.slow),
    ),
    bucket(
      'sunwise_bucket_requests_total',
      'Completed requests of all protocols for a bucket',
      ({ values }, { result }) => values[BucketColumn.requests + results.indexOf(result)],
      { result: results },
    ),
    bucket(
      'sunwise_bucket_batch_operations_total',
      'Operations within the batches for a bucket',
      ({ values }, { result }) => values[BucketColumn.inBatches + results.indexOf(result)],
      { result: results },
    ),
    bucket(
      'sunwise_bucket_request_duration_seconds',
      'Time from the arrival of a request for a bucket to its response',
      ({ values }) =>
        histogramOf({
          counts: values.subarray(BucketColumn.durations, BucketColumn.sumMs),
          sumMs: values[BucketColumn.sumMs]!,
        }),
    ),
    listener('sunwise_request_bytes_total', 'Bytes of request bodies', (totals) => totals.of(Counter.requestBytes)),
    listener('sunwise_response_bytes_total', 'Bytes of response bodies', (totals) => totals.of(Counter.responseBytes)),
    listener(
      'sunwise_requests_malformed_total',
      'Requests that could not be parsed, or did not arrive in time',
      (totals) => totals.of(Counter.malformed),
    ),
    listener('sunwise_requests_abandoned_total', 'Requests whose client disconnected before the response', (totals) =>
      totals.of(Counter.abandoned),
    ),
    listener('sunwise_requests_handed_over_total', 'Requests that did not take the fast path', (totals) =>
      totals.of(Counter.handedOver),
    ),
    listener('sunwise_connections', 'Open connections of clients', (totals) => totals.of(Counter.connections)),
    listener('sunwise_watchers', 'Connections that watch a key or a prefix', (totals) => totals.of(Counter.watchers)),
    listener('sunwise_connections_accepted_total', 'Connections accepted', (totals) =>
      totals.of(Counter.connectionsAccepted),
    ),
    listener('sunwise_connections_dropped_total', 'Connections refused or closed at a limit', (totals) =>
      totals.of(Counter.connectionsDropped),
    ),
    node('sunwise_auth_failures_total', 'Requests with a wrong password or token', ({ clients }) =>
      clients.reduce((sum, totals) => sum + totals.of(Counter.authFailures), 0),
    ),
    node(
      'sunwise_broadcasts_dropped_total',
      'Messages of pub/sub dropped because a thread or member fell behind',
      ({ droppedBroadcasts }) => droppedBroadcasts,
    ),
  ],
  Node: [
    node('sunwise_build_info', 'Always 1, with the version as a label', () => 1, { version: [version] }),
    problem(
      'sunwise_problems',
      '1 for each kind of problem that this node detects now. The status explains it',
      () => 1,
    ),
    node(
      'sunwise_certificate_expiry_timestamp_seconds',
      'When the certificate in use expires',
      ({ certificateExpiryMs }, { use }) => certificateExpiryMs[use] && certificateExpiryMs[use] / 1000,
      { use: ['clients', 'peers'] },
    ),
    node('sunwise_disk_full', '1 if the disk is full, and writes that add data are refused', ({ disk }) =>
      Number(disk.isFull),
    ),
    node('sunwise_disk_stalled', '1 if the disk hangs or is very slow', ({ isDiskStalled }) => Number(isDiskStalled)),
    node('sunwise_disk_free_bytes', 'Free bytes of the file system of the data directory', ({ disk }) =>
      Number.isFinite(disk.freeBytes) ? disk.freeBytes : undefined,
    ),
    node(
      'sunwise_disk_reserve_bytes',
      'Bytes kept for flushes and compactions on a full disk',
      ({ disk }) => disk.reserveBytes,
    ),
    node(
      'sunwise_memory_limit_bytes',
      'Resident memory to plan for: --memory plus the runtime, without an application',
      ({ memoryBytesMax }) => memoryBytesMax,
    ),
    node('sunwise_shard_crashes_total', 'Crashes of shard threads', ({ crashes }) => crashes),
    node('process_resident_memory_bytes', 'Resident memory of the process', () => residentBytes()),
    node('process_cpu_seconds_total', 'Processor time of all threads', () => cpuSeconds()),
    node('process_start_time_seconds', 'When the process started', () => Math.round(performance.timeOrigin / 1000)),
    node('nodejs_heap_used_bytes', 'JavaScript heap of the node thread', () => getHeapStatistics().used_heap_size),
  ],
  Storage: [
    bucketShare(
      'sunwise_bucket_keys',
      'Estimated keys of a bucket on this node, divided by the number of replicas. Sum it over all nodes',
      ({ keys }) => keys,
    ),
    bucketShare(
      'sunwise_bucket_bytes',
      'Estimated bytes of those keys and their values, without compression, divided likewise',
      ({ bytes }) => bytes,
    ),
    control('sunwise_shard_up', '1 if the shard serves', (words) =>
      Number(Atomics.load(words, ControlWord.state) === ShardState.up),
    ),
    shard('sunwise_shard_keys', 'Estimated number of keys that are neither deleted nor expired', ({ store }) =>
      keysIn(store.options.memory.usage),
    ),
    shard(
      'sunwise_shard_disk_bytes',
      'Bytes of the tables and of the live part of the commit log',
      ({ store }) => store.log.liveBytes + store.tables.fileBytes,
    ),
    shard(
      'sunwise_shard_write_refusal',
      '0 if writes are accepted, 1 if memory is full, 2 if the disk is full',
      ({ store }) => WriteRefusal[store.budget.writeRefusal ?? 'none'],
    ),
    shard('sunwise_shard_writes_total', 'Write commands received', ({ counts }) => counts.writes),
    shard(
      'sunwise_shard_refused_full_total',
      'Writes refused because memory was full',
      ({ counts }) => counts.refusedFull,
    ),
    shard(
      'sunwise_shard_sibling_warnings_total',
      'Writes that left many siblings',
      ({ counts }) => counts.siblingWarnings,
    ),
    shard(
      'sunwise_shard_thread_reads_total',
      'Reads that had to query the shard thread',
      ({ counts }) => counts.shardThreadReads,
    ),
    shard(
      'sunwise_shard_expired_total',
      'Records in memory whose expired values were removed',
      ({ store }) => store.purger.expired,
    ),
    shard('sunwise_shard_log_groups_total', 'Groups written to the commit log', ({ store }) => store.log.groups),
    shard('sunwise_shard_log_syncs_total', 'Syncs of the commit log', ({ store }) => store.log.syncs),
    shard('sunwise_shard_log_bytes_total', 'Bytes written to the commit log', ({ store }) => store.log.bytesWritten),
    shard('sunwise_shard_segments', 'Memory segments in use', ({ store }) => store.log.segmentsUsed),
    shard('sunwise_shard_recycled_segments_total', 'Memory segments recycled', ({ store }) => store.recycler.segments),
    shard(
      'sunwise_shard_live_bytes',
      'Bytes of records in memory that are not superseded',
      ({ store }) => store.live.bytes,
    ),
    shard(
      'sunwise_shard_records',
      'Records in memory and in tables, including overwritten, expired and deleted ones that are not purged yet',
      ({ store }) => store.index.entries + store.tables.storedRecords,
    ),
    shard(
      'sunwise_shard_index_entries',
      'Keys in the hash table, including deleted ones',
      ({ store }) => store.index.entries,
    ),
    shard('sunwise_shard_index_bytes', 'Bytes of the hash table', ({ store }) => store.index.bytesUsed),
    shard('sunwise_shard_tables', 'Tables', ({ store }) => store.tables.tableCount),
    shard('sunwise_shard_table_bytes', 'Bytes of tables on disk', ({ store }) => store.tables.fileBytes),
    shard(
      'sunwise_shard_table_index_bytes',
      'Bytes of the indexes and filters of tables in memory',
      ({ store }) => store.tables.bytesUsed - store.tables.view.cacheBytes,
    ),
    shard(
      'sunwise_shard_table_cache_bytes',
      'Capacity of the caches for tables',
      ({ store }) => store.tables.view.cacheBytes,
    ),
    shard(
      'sunwise_shard_table_slow_reads_total',
      'Table blocks read asynchronously because the disk was slow',
      ({ store }) => store.tables.view.loads,
    ),
    shard(
      'sunwise_shard_table_runs',
      'Greatest number of tables that one lookup may visit',
      ({ store }) => store.tables.runs,
    ),
    shard('sunwise_shard_flushes_total', 'Tables written from memory', ({ store }) => store.tables.flushes),
    shard(
      'sunwise_shard_flushed_bytes_total',
      'Bytes of tables written from memory',
      ({ store }) => store.tables.bytesFlushed,
    ),
    control('sunwise_shard_compactions_running', 'Compactions in progress', (words) =>
      Atomics.load(words, ControlWord.runningCompactions),
    ),
    shard('sunwise_shard_compactions_total', 'Compactions of tables', ({ store }) => store.tables.compactions),
    shard(
      'sunwise_shard_compacted_bytes_total',
      'Bytes of tables written by compactions',
      ({ store }) => store.tables.bytesCompacted,
    ),
    shard(
      'sunwise_shard_compaction_debt_ratio',
      'How far compaction is behind. Writes stop at 1',
      ({ store }) => store.tables.debt,
    ),
    shard(
      'sunwise_shard_compactions_over_limit',
      'Compactions skipped because the result would exceed the maximum table size',
      ({ store }) => store.tables.schedule.overLimit,
    ),
    shard(
      'sunwise_shard_tables_damaged',
      'Damaged tables. Reads of their keys may fail with TABLE_CORRUPT',
      ({ store }) => store.tables.health.damagedTables,
    ),
    shard('sunwise_shard_tables_checked_bytes_total', 'Bytes of tables checked for damage', ({ store }) =>
      countOf(store.tables.scrubber.bytesChecked),
    ),
    shard(
      'sunwise_shard_scrub_passes_total',
      'Completed checks of all tables for damage',
      ({ store }) => store.tables.health.passes,
    ),
    shard(
      'sunwise_shard_tree_checks_total',
      'Hash trees of partitions checked against the data',
      ({ store }) => store.partitions.trees.checker.checks,
    ),
    shard(
      'sunwise_shard_tree_differences_total',
      'Hash trees that did not match the data, because of a bug or damage',
      ({ store }) => store.partitions.trees.checker.differences,
    ),
  ],
  Cluster: [
    cluster(
      'sunwise_cluster_members',
      'Members of the cluster, as this node sees them',
      (member, { state }) => membersIn(member, state),
      { state: memberStates },
    ),
    cluster(
      'sunwise_cluster_member_failures_total',
      'Times that a member became suspect, or was declared dead',
      (member, { state }) => member.peers.membership.failures[state],
      { state: ['suspect', 'dead'] },
    ),
    otherMember(
      'sunwise_cluster_member_outages_total',
      'Times that another member returned after it was unreachable for seconds, without a clean stop',
      ({ count }) => count,
    ),
    healing(
      'sunwise_partitions_lacking_copy',
      'Partitions with a replica on an unreachable member',
      ({ lackingCopy }) => lackingCopy,
    ),
    healing(
      'sunwise_unreplaced_nodes',
      'Evicted nodes that no node has replaced, and that no operator has removed',
      ({ unreplaced }) => unreplaced,
    ),
    dueEviction(
      'sunwise_eviction_due_seconds',
      'Time until a member is evicted. Only on the node that decides',
      ({ dueInMs }) => dueInMs / 1000,
    ),
    waitReason(
      'sunwise_evictions_waiting',
      'Members whose eviction waits. 0 except on the node that decides',
      ({ count }) => count,
    ),
    site(
      'sunwise_site_lag_seconds',
      'Age of the oldest write of this node that a site has not confirmed. 0 for its own site',
      ({ lagMs }) => lagMs / 1000,
    ),
    cluster(
      'sunwise_node_slow',
      '1 if this resource of the node is much slower than that of the other nodes in its site',
      (member, { cause }) => Number(member.peers.slowNodes.slownessOf()?.cause === cause),
      { cause: slowCauses },
    ),
    cluster('sunwise_cluster_epoch', 'Epoch of the topology that this node uses', (member) => member.topology!.epoch),
    cluster(
      'sunwise_cluster_moves_left',
      'Partitions whose replicas, or only their order, have yet to change',
      (member) => movesLeft(member.topology!),
    ),
    cluster(
      'sunwise_led_partitions',
      'Partitions in which this node leads strong buckets',
      (member) => member.coordinator.kinds.strong.leader.leadership.ledCount,
    ),
    cluster(
      'sunwise_left_over_partitions',
      'Partitions that this node no longer owns and is still handing over',
      (member) => member.repair.replicaManager.leftOver.length,
    ),
    cluster(
      'sunwise_oversized_partitions',
      'Partitions with a key that is too large for the --value-max of this node',
      (member) => member.repair.oversized.countPartitions(),
    ),
    cluster(
      'sunwise_clock_offset_seconds',
      'How far the clocks of the other nodes are ahead of this node',
      (member) => member.peers.clockSync.offsetMs / 1000,
    ),
    cluster(
      'sunwise_reads_settled_total',
      'Times that a read needed more than its first replicas: another quorum, a median, a repair, a proof or the leader',
      (member, { by }) => member.coordinator.parts.settledReads[by],
      { by: readSettlements },
    ),
    cluster(
      'sunwise_cold_confirmations_total',
      'Times that a quorum read needed a further replica for a key in a table: its dots were enough, or it read the table. Sum it over all nodes',
      ({ localShards, coordinator }, { by }) =>
        localShards.reads.confirmations[by] + (by === 'dots' ? coordinator.parts.confirmations.dots : 0),
      { by: ['dots', 'table'] as const },
    ),
    cluster(
      'sunwise_exchanges_total',
      'Finished comparisons of a partition with another replica',
      (member) => member.repair.exchanges.ended,
    ),
    cluster(
      'sunwise_exchanges_partial_total',
      'Comparisons that left work for the next comparison',
      (member) => member.repair.exchanges.partial,
    ),
    cluster(
      'sunwise_exchanges_differing_total',
      'Comparisons that found a lasting difference, and searched for its keys',
      (member) => member.repair.exchanges.differing,
    ),
    cluster(
      'sunwise_exchange_keys_repaired_total',
      'Keys that differed between replicas and were repaired',
      (member) => member.repair.exchanges.keysRepaired,
    ),
    cluster(
      'sunwise_repair_pairs_dirty',
      'Partitions waiting for a priority comparison with another replica',
      (member) => member.repair.tracker.dirtyCount,
    ),
    cluster(
      'sunwise_repair_bytes_total',
      'Bytes charged to the repair budget: the traffic of each kind of repair, and its reads of tables',
      (member, { kind }) => member.repairBudget.used[kind],
      { kind: repairKinds },
    ),
    cluster(
      'sunwise_repair_yielded_seconds_total',
      'Time by which transfers to this node were delayed for clients',
      (member) => member.repairBudget.yieldedMs / 1000,
    ),
    cluster('sunwise_hints', 'Hints that wait for their node or site', (member) => member.repair.hints.count),
    cluster('sunwise_hint_bytes', 'Bytes of the hint budget in use', (member) => member.repair.hints.bytes),
    cluster(
      'sunwise_hints_kept_total',
      'Hints stored for unreachable nodes or sites',
      (member) => member.repair.hints.counters.kept,
    ),
    cluster(
      'sunwise_hints_delivered_total',
      'Hints delivered to their node or site',
      (member) => member.repair.hints.counters.delivered,
    ),
    cluster(
      'sunwise_hints_dropped_total',
      'Hints dropped and left to repair',
      (member, { reason }) => member.repair.hints.counters[droppedHints[reason]],
      { reason: ['full', 'old', 'moved'] },
    ),
    cluster(
      'sunwise_peer_messages_malformed_total',
      'Messages of other nodes that could not be read',
      (member) => member.peers.unreadable.count,
    ),
    peers('sunwise_peers_connected', 'Nodes that this node is connected to', ({ connected }) => connected),
    peers('sunwise_peer_queue_bytes', 'Bytes that wait to be sent to other nodes', ({ queueBytes }) => queueBytes),
    peers('sunwise_peer_sent_bytes_total', 'Bytes sent to other nodes', ({ counters }) => counters.bytesSent),
    peers(
      'sunwise_peer_received_bytes_total',
      'Bytes received from other nodes',
      ({ counters }) => counters.bytesReceived,
    ),
    peers('sunwise_peer_messages_sent_total', 'Messages sent to other nodes', ({ counters }) => counters.messagesSent),
    peers(
      'sunwise_peer_messages_received_total',
      'Messages received from other nodes',
      ({ counters }) => counters.messagesReceived,
    ),
    peers(
      'sunwise_peer_messages_refused_total',
      'Messages refused because the send queue was full',
      ({ counters }) => counters.messagesRefused,
    ),
    peers(
      'sunwise_peer_messages_dropped_total',
      'Messages that were lost with their connection',
      ({ counters }) => counters.messagesDropped,
    ),
    peers('sunwise_peer_connects_total', 'Connections established to other nodes', ({ counters }) => counters.connects),
    peers(
      'sunwise_peer_disconnects_total',
      'Connections to other nodes that closed or failed',
      ({ counters }) => counters.disconnects,
    ),
  ],
} satisfies Record<string, readonly Metric<MetricSources>[]>

export const allMetrics: readonly Metric<MetricSources>[] = Object.values(metricTable).flat()

/** Publishes the metrics of a shard in `values` (`shardMetricsOf`). Runs on the shard's thread. */
export function publishShardMetrics(own: Shard, values: Float64Array): void {
  assert(shardRows.length <= values.length, 'The control block must have space for all metrics')
  for (let index = 0; index < shardRows.length; index++) values[index] = shardRows[index]!.read(own)
}

/** Returns the sum of a `shard` row over these control blocks. */
export function sumOverShards(name: string, controls: readonly SharedArrayBuffer[]): number {
  const index = shardRows.findIndex((row) => row.name === name)
  assert(index >= 0, 'The name must be that of a shard row')
  return controls.reduce((sum, memory) => sum + shardMetricsOf(memory)[index]!, 0)
}

/** Counts only members. A removed node that has stopped would otherwise count as dead forever. */
function membersIn({ topology, peers: { reachability } }: ClusterMember, state: MemberState): number {
  return topology!.members.filter(({ nodeId }) => (reachability.stateOf(nodeId) ?? 'dead') === state).length
}

function histogramOf({ counts, sumMs }: { readonly counts: Float64Array; readonly sumMs: number }): Histogram {
  return { bounds: durationBoundsMs.map((boundMs) => boundMs / 1000), counts, sum: Math.round(sumMs * 1e6) / 1e9 }
}

function cpuSeconds(): number {
  const { user, system } = process.cpuUsage()
  return (user + system) / 1e6
}
