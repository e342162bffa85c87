/** How fast a new cluster writes when its nodes have just become ready, compared with a warm one. */
import { type Case, type Start, scaled } from '../harness/case.ts'
import { Dataset } from '../load/dataset.ts'
import { httpPuts } from '../load/http-requests.ts'
import { sendLoad } from '../load/socket-load.ts'
import { Cluster } from '../systems/sunwise-servers.ts'
import { sunwise } from './cluster-get-put.ts'

const newClusters: Start = async (settings) => {
  const requests = httpPuts(new Dataset(scaled(10_000, settings)))
  const run = async () => {
    const { ports, processes } = await Cluster.found(settings.directory)
    try {
      const { perSecond, failures, responses, latency } = await sendLoad({ ports, inFlight: 64, requests }, 1000)
      const metrics = { 'p99 ms': latency.percentile(99) / 1e6, 'failed requests': failures }
      return { value: perSecond * (1 - failures / responses), metrics }
    } finally {
      await processes.close()
    }
  }
  return { run, close: () => {} }
}

export const clusterFirstSecond: Case = {
  name: 'cluster-first-second',
  title: 'Three nodes: synced write in the first second',
  setup: '64 requests in flight, as soon as all nodes of a new cluster are ready.',
  unit: 'op/s',
  estimatedSeconds: 110,
  startsEmpty: true,
  sunwise: newClusters,
  baselines: [{ name: 'Sunwise', usage: 'steady rate', target: 0.5, start: sunwise(httpPuts) }],
}
