/** What a list by prefix costs on three nodes, compared with a page of as many keys without one. */
import { Agent, get, type IncomingMessage } from 'node:http'
import { json } from 'node:stream/consumers'
import { type Case, type Settings, type Start, scaled } from '../harness/case.ts'
import { closedLoop, type Throughput } from '../load/calls.ts'
import { Dataset, keyText } from '../load/dataset.ts'
import { serverCpu } from '../systems/server-under-load.ts'
import { Cluster } from '../systems/sunwise-servers.ts'

/** As many keys differ only in their last two digits. */
const pageKeys = 100

/** Both systems of a run only read, so they share one cluster. */
const clusters = new WeakMap<Settings, Promise<Cluster>>()

/** Requests one page at a time. `prefixOf` gets a random key. */
function pages(prefixOf: (key: string) => string): Start {
  return async (settings) => {
    const data = new Dataset(scaled(200_000, settings))
    if (!clusters.has(settings)) clusters.set(settings, Cluster.start(settings.directory, data))
    const { nodes, processes } = await clusters.get(settings)!
    const agent = new Agent({ keepAlive: true })
    const list = async (): Promise<void> => {
      const url = `${nodes[0]!.origin}/v1/kv/default?limit=${pageKeys}&prefix=${prefixOf(keyText(data.nextIndex()))}`
      const response = await new Promise<IncomingMessage>((resolve, reject) => {
        get(url, { agent }, resolve).on('error', reject)
      })
      const page = (await json(response)) as { keys?: unknown[] }
      if (page.keys?.length !== pageKeys) throw new Error(`A page lacks keys: ${JSON.stringify(page).slice(0, 200)}`)
    }
    const listFor = (durationMs: number): Promise<Throughput> => closedLoop({ durationMs }, 1, list)
    return {
      async run() {
        const before = processes.cpuMicros()
        const { calls, perSecond } = await listFor(6 * settings.roundMs)
        return { value: perSecond, metrics: { [serverCpu]: (processes.cpuMicros() - before) / calls } }
      },
      work: async (durationMs) => (await listFor(durationMs)).calls,
      close() {
        agent.destroy()
        return processes.close()
      },
    }
  }
}

export const clusterList: Case = {
  name: 'cluster-list',
  title: 'Three nodes: list by prefix',
  setup: '200K keys, of which 100 have the prefix. One request at a time. Two of three replicas must respond.',
  unit: 'op/s',
  estimatedSeconds: 90,
  sunwise: pages((key) => key.slice(0, -2)),
  baselines: [{ name: 'Sunwise', usage: 'a page of 100 keys without a prefix', target: 0.25, start: pages(() => '') }],
}
