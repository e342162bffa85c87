/**
 * A client keeps working while one of three nodes is killed and restarted. A round has three phases
 * of equal length: undisturbed, after the kill, and after the restart.
 */

import type { Measurement } from '../case.ts'
import type { Hosted } from '../isolate.ts'
import { Histogram } from '../load/histogram.ts'
import { ClusterClient, type ClusterClientOptions, disturbance } from './cluster-client.ts'
import { until } from './node-processes.ts'

/** Failures that are closer together than this belong to one burst. */
const burstGapMs = 100

export async function open(options: ClusterClientOptions): Promise<Hosted> {
  const client = await ClusterClient.open(options)
  let killed = 0
  const run = async (): Promise<Measurement> => {
    const node = client.nodes[killed++ % client.nodes.length]!
    const undisturbed = new Histogram()
    const disturbed = new Histogram()
    const failedAtMs: number[] = []
    const beganMs = performance.now()
    let operations = await client.phase(undisturbed, failedAtMs)
    node.kill()
    operations += await client.phase(disturbed, failedAtMs)
    node.start()
    operations += await client.phase(disturbed, failedAtMs)
    const elapsedMs = performance.now() - beganMs
    await until(async () => (await fetch(`${node.origin}/readyz`)).ok, 'The node that was killed')
    return {
      value: (operations * 1000) / elapsedMs,
      operations,
      counts: {
        ...disturbance(undisturbed, disturbed),
        failures: failedAtMs.length,
        'longest error burst ms': longestBurstMs(failedAtMs),
      },
    }
  }
  return { run, totals: () => client.totals(), close: () => client.close() }
}

/** Returns the duration of the longest burst of failures. A single failure counts as 0. */
function longestBurstMs(failedAtMs: readonly number[]): number {
  let longest = 0
  let beganMs = failedAtMs[0] ?? 0
  for (const [index, atMs] of failedAtMs.entries()) {
    if (index > 0 && atMs - failedAtMs[index - 1]! > burstGapMs) beganMs = atMs
    longest = Math.max(longest, atMs - beganMs)
  }
  return longest
}
