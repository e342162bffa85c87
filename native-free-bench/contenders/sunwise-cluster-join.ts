/**
 * A fourth node joins three while a client keeps working. The value is the number of keys that it
 * takes over per second, from its start until no data moves. Each round has its own cluster. The
 * nodes' processor time includes their work for the client during the join.
 */
import { setTimeout as delay } from 'node:timers/promises'
import type { Measurement } from '../case.ts'
import { perOperation } from '../counts.ts'
import type { Hosted } from '../isolate.ts'
import { Histogram } from '../load/histogram.ts'
import { ClusterClient, type ClusterClientOptions, disturbance } from './cluster-client.ts'
import { hasSettled } from './sunwise-cluster.ts'

export function open(options: ClusterClientOptions): Hosted {
  const run = async (): Promise<Measurement> => {
    const client = await ClusterClient.open(options)
    try {
      const undisturbed = new Histogram()
      const disturbed = new Histogram()
      const failedAtMs: number[] = []
      await client.phase(undisturbed, failedAtMs)
      const before = client.totals()
      const beganMs = performance.now()
      const joining = client.addNode()
      let endedMs: number | undefined
      let after = before
      const ended = (async () => {
        const { origin } = await joining
        while (!(await hasSettled(origin, client.nodes.length).catch(() => false))) await delay(20)
      })().finally(() => {
        endedMs = performance.now()
        after = client.totals()
      })
      const work = async (): Promise<void> => {
        while (endedMs === undefined) await client.phase(disturbed, failedAtMs)
      }
      await Promise.all([ended, work()])
      const taken = await client.keysOf(await joining)
      const counts = {
        ...perOperation(before, after, taken),
        ...disturbance(undisturbed, disturbed),
        failures: failedAtMs.length,
        'keys taken over': taken,
      }
      return { value: (taken * 1000) / (endedMs! - beganMs), operations: taken, counts }
    } finally {
      await client.close()
    }
  }
  return { run, close: () => {} }
}
