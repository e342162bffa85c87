/** Whether a cluster frees expired keys as fast as its clients write new ones. */
import type { Case, Measurement, Settings } from '../harness/case.ts'
import { Dataset, mixValueBytes } from '../load/dataset.ts'
import { httpRequest } from '../load/http-requests.ts'
import { type Operation, SocketSender } from '../load/socket-sender.ts'
import { failureCount, SustainedLoad } from '../load/sustained-load.ts'
import { type NodeUsage, readUsage } from '../systems/node-usage.ts'
import { unpipelined } from '../systems/server-under-load.ts'
import { Cluster } from '../systems/sunwise-servers.ts'

const reportMs = 20_000

/** Returns puts and increments in turn. Each creates a key. */
function churn(): () => Operation {
  const data = new Dataset(1, mixValueBytes)
  let key = 0
  return () =>
    key++ % 2 === 0
      ? { name: 'put', request: httpRequest('PUT', `/v1/kv/strong/session:${key}?ttl=5s`, data.value(key)) }
      : { name: 'increment', request: httpRequest('POST', `/v1/kv/strong/counter:${key}?increment=1&ttl=5s`) }
}

async function measure(cluster: Cluster, settings: Settings): Promise<Measurement> {
  const { durationMs = settings.isSmoke ? 2000 : 600_000 } = settings
  using load = new SustainedLoad(new SocketSender(cluster.ports, churn()))
  let [written, failed] = [0, 0]
  let usages: NodeUsage[] = []
  const most = (figure: keyof NodeUsage): number => Math.max(...usages.map((usage) => usage[figure]))
  const metrics = () => ({
    'keys written': written,
    'keys held': most('keys'),
    'disk MB': Math.round(most('diskBytes') / 1e6),
    'peak resident MB': Math.round(most('residentBytesPeak') / 1e6),
    'failed requests': failed,
  })
  const startMs = performance.now()
  for (let leftMs = durationMs; leftMs > 0; leftMs -= reportMs) {
    await load.closedLoop(Math.min(leftMs, reportMs), unpipelined.inFlight)
    const { successes, failures } = load.takeInterval()
    written += successes
    failed += failureCount(failures)
    usages = await Promise.all(cluster.nodes.map(readUsage))
    const figures = Object.entries(metrics()).map(([name, value]) => `${name}: ${value}`)
    console.error(`  ${Math.round((performance.now() - startMs) / 1000)} s, ${figures.join(', ')}`)
  }
  const writtenInTwoMinutes = (written * 120_000) / (performance.now() - startMs)
  return { value: most('keys') / writtenInTwoMinutes, metrics: metrics() }
}

export const steadyChurn: Case = {
  name: 'steady-churn',
  title: 'Three nodes: keys held under a churn of expiring keys',
  setup:
    'New keys at full speed, with a TTL of 5 s in a strong bucket: puts of 1,000 bytes, and increments. Two shards and 256 MiB per node. The fullest node after ten minutes, in one round.',
  unit: 'x the keys of two minutes',
  limit: 1,
  estimatedSeconds: 610,
  startsEmpty: true,
  runsOnce: true,
  sunwise: async (settings) => {
    const cluster = await Cluster.found(settings.directory, { flagsOf: () => ['--shards=2', '--memory=256mb'] })
    return { run: () => measure(cluster, settings), close: () => cluster.processes.close() }
  },
  baselines: [],
}
