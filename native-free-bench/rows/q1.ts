import type { ContenderPlan, Row, Size } from '../case.ts'
import { putMethod } from '../contenders/etcd-messages.ts'
import { type HttpPlan, overHttp } from '../http-contender.ts'
import { etcdPuts, putRequests } from './http-requests.ts'

const peer = 'etcd PUT over gRPC'

/** Latency at half of each contender's peak, and processor time of servers and load generator. */
export const clusterCounts: readonly string[] = [
  'p50 ms at 50 %',
  'p99 ms at 50 %',
  'nodes cpu us/op',
  'generator cpu us/op',
]

/** Three processes share the cores, so a round must be longer for as many operations. */
const timesAsLong = 6
/** V8 needs about twenty seconds to compile three servers on two cores. Peers get as long. */
const timesWarm = 50

/** Returns a contender whose load is spread over its processes. `options` go to its module. */
export function clusterPlan(
  { scratch, servedKeys: keys, connections, roundMs }: Size,
  plan: Pick<ContenderPlan, 'role' | 'name'> &
    Pick<HttpPlan, 'module' | 'requests' | 'grpcMethod'> & { readonly options?: object },
): ContenderPlan {
  const { role, name, module, requests, grpcMethod } = plan
  const options = { scratch, keys, ...plan.options }
  const longer = { roundMs: roundMs * timesAsLong, warmMs: roundMs * timesWarm, latency: true }
  return {
    role,
    name,
    open: overHttp({ module, options, requests, grpcMethod, replies: 'scanned', connections, ...longer }),
  }
}

/** Q1: PUT to three nodes, with two replicas on disk before the answer. Compared with etcd. */
export const row: Row = {
  name: 'Q1',
  title: 'HTTP PUT 100 B, 3 processes, N 3, W 2, durability sync',
  group: 'cluster',
  cases: (size) => [
    {
      label: `${size.connections} in flight`,
      unit: 'op/s',
      higherIsBetter: true,
      gates: [{ against: peer, atLeast: 3, stretch: 5 }],
      shownCounts: clusterCounts,
      contenders: [
        clusterPlan(size, {
          role: 'ours',
          name: 'sunwise PUT',
          module: 'contenders/sunwise-cluster.ts',
          requests: putRequests(size.servedKeys),
        }),
        clusterPlan(size, {
          role: 'peer',
          name: peer,
          module: 'contenders/etcd-cluster.ts',
          requests: etcdPuts(size.servedKeys),
          grpcMethod: putMethod,
        }),
      ],
    },
  ],
}
