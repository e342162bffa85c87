/**
 * Three nodes over HTTP, compared with three etcd members over gRPC. A quorum read promises less
 * than etcd's linearizable read. It promises more than a serializable one, which asks one member.
 */

import { type Baseline, type Case, type Settings, type Start, scaled } from '../harness/case.ts'
import { warmUpLimitsOf } from '../harness/warm-up.ts'
import { Dataset } from '../load/dataset.ts'
import { httpGets, httpPuts } from '../load/http-requests.ts'
import { putMethod, putRequest, rangeMethod, rangeRequest, startEtcd } from '../systems/etcd.ts'
import { underLoad, unpipelined } from '../systems/server-under-load.ts'
import { Cluster } from '../systems/sunwise-servers.ts'

const dataOf = (settings: Settings): Dataset => new Dataset(scaled(10_000, settings))

export const timingOf = (settings: Settings) => ({ roundMs: 2 * settings.roundMs, warmUp: warmUpLimitsOf(settings) })

/** A merging bucket, which gets counters instead of the values. */
export const counterBucket = 'counters'

/** The systems of one case share a cluster. Each must use another bucket. */
const clusters = new WeakMap<Settings, Promise<Cluster>>()

export function sunwise(requestsOf: typeof httpGets, bucket = 'default', concurrency = unpipelined): Start {
  return async (settings) => {
    const data = dataOf(settings)
    if (!clusters.has(settings)) clusters.set(settings, Cluster.found(settings.directory))
    const cluster = await clusters.get(settings)!
    await (bucket === counterBucket ? cluster.loadCounters(data, bucket) : cluster.load(data, bucket))
    return underLoad(cluster, {
      ...timingOf(settings),
      ...concurrency,
      requests: requestsOf(data, undefined, bucket),
    })
  }
}

function etcd(usage: string, grpcMethod: string, requestOf: typeof putRequest): Baseline {
  const start: Start = async (settings) => {
    const data = dataOf(settings)
    const requests = Array.from(data.sample, (index) => requestOf(data, index))
    return underLoad(await startEtcd(settings.directory, data), {
      ...timingOf(settings),
      ...unpipelined,
      requests,
      grpcMethodOf: () => grpcMethod,
    })
  }
  return { name: 'etcd', usage, program: 'etcd', start }
}

const linearizableRange: typeof putRequest = (_, index) => rangeRequest(index, false)

export const etcdGet = (target: number): Baseline => ({
  ...etcd('gRPC, linearizable', rangeMethod, linearizableRange),
  target,
})

export const etcdPut = (target: number): Baseline => ({
  ...etcd('gRPC', putMethod, putRequest),
  target,
})

export const clusterGet: Case = {
  name: 'cluster-get',
  title: 'Three nodes: read',
  setup: '10K keys, 64 requests in flight. Two of three replicas must respond.',
  unit: 'op/s',
  estimatedSeconds: 110,
  sunwise: sunwise(httpGets),
  baselines: [etcdGet(3.5), etcd('gRPC, serializable', rangeMethod, (_, index) => rangeRequest(index, true))],
}

export const clusterPut: Case = {
  name: 'cluster-put',
  title: 'Three nodes: synced write',
  setup: '10K keys, 64 requests in flight. Two of three replicas must sync each write.',
  unit: 'op/s',
  estimatedSeconds: 80,
  sunwise: sunwise(httpPuts),
  baselines: [etcdPut(1)],
}
