/** Reads what a running node uses: from its metrics, from Linux and from its directory. */
import { readdir, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { cpuMicrosOf, peakResidentBytes, procField } from '../harness/machine.ts'
import { threadMicrosOf } from '../harness/thread-times.ts'
import type { SunwiseNode } from './sunwise-servers.ts'

/** What a node holds now. */
export type NodeUsage = {
  readonly residentBytes: number
  /** The most since the process started. The kernel also counts peaks between two samples. */
  readonly residentBytesPeak: number
  /** All files of the data directory. */
  readonly diskBytes: number
  /** The part of `diskBytes` that the commit log and the reserve take. */
  readonly logAndReserveBytes: number
  /** Includes tombstones. A key counts once in memory, and once in each table that has it. */
  readonly keys: number
}

/** The work that a node's metrics count. Each figure is the sum over all labels, unless it names one. */
export const workMetrics = {
  compactedBytes: 'sunwise_shard_compacted_bytes_total',
  scrubbedBytes: 'sunwise_shard_tables_checked_bytes_total',
  /** Of hints, comparisons and moves. */
  repairBytes: 'sunwise_repair_bytes_total',
  recordsWritten: 'sunwise_shard_writes_total',
  peerMessages: 'sunwise_peer_messages_sent_total',
  peerBytes: 'sunwise_peer_sent_bytes_total',
  /** Reads in available and merging buckets for which a further replica did not need its table, or did. */
  confirmedByDots: 'sunwise_cold_confirmations_total{by="dots"}',
  confirmedByTable: 'sunwise_cold_confirmations_total{by="table"}',
}

/** What a node has done. */
export type NodeWork = Readonly<Record<keyof typeof workMetrics, number>> & {
  readonly cpuSeconds: number
  /** The part of `cpuSeconds` in V8's helper threads. It is high while the code is cold. */
  readonly compilerSeconds: number
  /** From files and sockets, also if the kernel had them in its cache. */
  readonly readBytes: number
  readonly deviceReadBytes: number
}

const metricsTimeoutMs = 4000

async function fetchMetrics({ origin }: SunwiseNode): Promise<string> {
  return (await fetch(`${origin}/metrics`, { signal: AbortSignal.timeout(metricsTimeoutMs) })).text()
}

function seriesOf(metrics: string, name: string): number[] {
  return [...metrics.matchAll(new RegExp(`^${name}(?:\\{.*\\})? (\\S+)$`, 'gm'))].map(([, value]) => Number(value))
}

const sum = (values: readonly number[]): number => values.reduce((total, value) => total + value, 0)

/** Returns the sum of a metric over all its labels. */
export async function readMetric(node: SunwiseNode, name: string): Promise<number> {
  const series = seriesOf(await fetchMetrics(node), name)
  if (series.length === 0) throw new Error(`${node.origin} has no metric ${name}`)
  return sum(series)
}

export async function readUsage(node: SunwiseNode): Promise<NodeUsage> {
  let [diskBytes, logAndReserveBytes] = [0, 0]
  for (const path of await readdir(node.directory, { recursive: true })) {
    // A compaction may have deleted the file.
    const bytes = 512 * ((await stat(join(node.directory, path)).catch(() => undefined))?.blocks ?? 0)
    diskBytes += bytes
    if (path.startsWith('log/') || path === 'reserve') logAndReserveBytes += bytes
  }
  return {
    residentBytes: 1024 * procField(node.pid, 'status', 'VmRSS'),
    residentBytesPeak: peakResidentBytes(node.pid),
    diskBytes,
    logAndReserveBytes,
    keys: await readMetric(node, 'sunwise_shard_records'),
  }
}

/** Returns the work since the process started. The metrics of a cluster are 0 until the node has joined. */
export async function readWork(node: SunwiseNode): Promise<NodeWork> {
  const metrics = await fetchMetrics(node)
  const counts = Object.entries(workMetrics).map(([figure, name]) => [figure, sum(seriesOf(metrics, name))])
  return {
    cpuSeconds: cpuMicrosOf(node.pid) / 1e6,
    compilerSeconds: threadMicrosOf([node.pid]).compiler / 1e6,
    readBytes: procField(node.pid, 'io', 'rchar'),
    deviceReadBytes: procField(node.pid, 'io', 'read_bytes'),
    ...Object.fromEntries(counts),
  }
}

/** Returns the work between two readings of one process, or since its start. */
export function workBetween(before: NodeWork | undefined, after: NodeWork): NodeWork {
  const figures = Object.keys(after) as (keyof NodeWork)[]
  return Object.fromEntries(figures.map((figure) => [figure, after[figure] - (before?.[figure] ?? 0)])) as NodeWork
}
