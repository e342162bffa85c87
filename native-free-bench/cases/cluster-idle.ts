/** The CPU time of three nodes that have data but no clients, compared with three etcd members. */
import { setTimeout as delay } from 'node:timers/promises'
import { type Case, type Settings, type Start, scaled } from '../harness/case.ts'
import { Dataset } from '../load/dataset.ts'
import { startEtcd } from '../systems/etcd.ts'
import { waitUntil } from '../systems/processes.ts'
import type { Servers } from '../systems/server-under-load.ts'
import { Cluster } from '../systems/sunwise-servers.ts'

function idle(start: (directory: string, data: Dataset) => Promise<Servers>): Start {
  return async (settings: Settings) => {
    const { processes } = await start(settings.directory, new Dataset(scaled(10_000, settings)))
    const run = async () => {
      const [startMs, before] = [performance.now(), processes.cpuMicros()]
      await delay(20 * settings.roundMs)
      // Linux counts in steps of 10 ms, which a smoke run may not reach.
      await waitUntil('the servers have used some CPU time', async () => processes.cpuMicros() > before)
      return { value: (processes.cpuMicros() - before) / (10 * (performance.now() - startMs)) }
    }
    return { run, close: () => processes.close() }
  }
}

export const clusterIdle: Case = {
  name: 'cluster-idle',
  title: 'Three nodes: CPU time without clients',
  setup: '10K keys. Sunwise goes on comparing its replicas in the background.',
  unit: '% of a core',
  estimatedSeconds: 140,
  sunwise: idle((directory, data) => Cluster.start(directory, data)),
  baselines: [{ name: 'etcd', usage: 'default settings', program: 'etcd', target: 1, start: idle(startEtcd) }],
}
