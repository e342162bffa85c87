/** Reads what a running node uses: from its metrics, from Linux and from its directory. */
import { readdir, readFile, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { cpuMicrosOf } from '../harness/machine.ts'
import type { SunwiseNode } from './sunwise-servers.ts'

export type NodeUsage = {
  readonly residentBytes: number
  /** The most since the process started. The kernel also counts peaks between two samples. */
  readonly residentBytesPeak: number
  readonly cpuSeconds: number
  /** All files of the data directory. */
  readonly diskBytes: number
  /** The part of `diskBytes` that the commit log and the reserve take. */
  readonly logAndReserveBytes: number
  /** Includes tombstones. A key counts once in memory, and once in each table that has it. */
  readonly keys: number
}

const metricsTimeoutMs = 4000

/** Returns the sum of a metric over all its labels. */
export async function readMetric({ origin }: SunwiseNode, name: string): Promise<number> {
  const response = await fetch(`${origin}/metrics`, { signal: AbortSignal.timeout(metricsTimeoutMs) })
  const lines = [...(await response.text()).matchAll(new RegExp(`^${name}(?:\\{.*\\})? (\\S+)$`, 'gm'))]
  if (lines.length === 0) throw new Error(`${origin} has no metric ${name}`)
  return lines.reduce((sum, [, value]) => sum + Number(value), 0)
}

export async function readUsage(node: SunwiseNode): Promise<NodeUsage> {
  const status = await readFile(`/proc/${node.pid}/status`, 'latin1')
  const bytesOf = (field: string): number => 1024 * Number(new RegExp(`^${field}:\\s+(\\d+)`, 'm').exec(status)![1])
  let [diskBytes, logAndReserveBytes] = [0, 0]
  for (const path of await readdir(node.directory, { recursive: true })) {
    // A compaction may have deleted the file.
    const bytes = 512 * ((await stat(join(node.directory, path)).catch(() => undefined))?.blocks ?? 0)
    diskBytes += bytes
    if (path.startsWith('log/') || path === 'reserve') logAndReserveBytes += bytes
  }
  return {
    residentBytes: bytesOf('VmRSS'),
    residentBytesPeak: bytesOf('VmHWM'),
    cpuSeconds: cpuMicrosOf(node.pid) / 1e6,
    diskBytes,
    logAndReserveBytes,
    keys: await readMetric(node, 'sunwise_shard_records'),
  }
}
