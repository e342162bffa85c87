/**
 * Three nodes over HTTP, compared with three etcd members over gRPC. A quorum read promises less
 * than etcd's linearizable read. It promises more than a serializable one, which asks one member.
 */
import { type Baseline, type Case, type Settings, type Start, scaled } from '../harness/case.ts'
import { Dataset } from '../load/dataset.ts'
import { httpGets, httpPuts } from '../load/http-requests.ts'
import { putMethod, putRequest, rangeMethod, rangeRequest, startEtcd } from '../systems/etcd.ts'
import { underLoad } from '../systems/server-under-load.ts'
import { Cluster } from '../systems/sunwise-servers.ts'

const dataOf = (settings: Settings): Dataset => new Dataset(scaled(10_000, settings))

/** V8 needs about 20 s to compile three servers on two cores. etcd gets the same warm-up. */
const timingOf = ({ roundMs }: Settings) => ({ inFlight: 64, roundMs: 6 * roundMs, warmUpMs: 50 * roundMs })

export function sunwise(requestsOf: typeof httpGets, bucket = 'default'): Start {
  return async (settings) => {
    const data = dataOf(settings)
    return underLoad(await Cluster.start(settings.directory, data, bucket), {
      ...timingOf(settings),
      requests: requestsOf(data, undefined, bucket),
    })
  }
}

function etcd(usage: string, target: number, grpcMethod: string, requestOf: typeof putRequest): Baseline {
  const start: Start = async (settings) => {
    const data = dataOf(settings)
    const requests = Array.from(data.sample, (index) => requestOf(data, index))
    return underLoad(await startEtcd(settings.directory, data), { ...timingOf(settings), requests, grpcMethod })
  }
  return { name: 'etcd', usage, program: 'etcd', target, start }
}

export const clusterGet: Case = {
  name: 'cluster-get',
  title: 'Three nodes: read',
  setup: '10K keys, 64 requests in flight. Two of three replicas must respond.',
  unit: 'op/s',
  estimatedSeconds: 170,
  sunwise: sunwise(httpGets),
  baselines: [
    etcd('gRPC, linearizable', 4, rangeMethod, (_, index) => rangeRequest(index, false)),
    etcd('gRPC, serializable', 3, rangeMethod, (_, index) => rangeRequest(index, true)),
  ],
}

export const clusterPut: Case = {
  name: 'cluster-put',
  title: 'Three nodes: synced write',
  setup: '10K keys, 64 requests in flight. Two of three replicas must sync each write.',
  unit: 'op/s',
  estimatedSeconds: 115,
  sunwise: sunwise(httpPuts),
  baselines: [etcd('gRPC', 3, putMethod, putRequest)],
}
