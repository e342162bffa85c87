import type { Row } from '../case.ts'
import { rangeMethod } from '../contenders/etcd-messages.ts'
import { etcdRanges, getRequests } from './http-requests.ts'
import { clusterCounts, clusterPlan } from './q1.ts'

const linearizable = 'etcd GET over gRPC, linearizable'
const serializable = 'etcd GET over gRPC, serializable'

/**
 * Q2: GET from three nodes, two of three replicas agreeing. That is less than etcd's linearizable GET promises, and more than its serializable one,
 * which is the answer of a single member.
 */
export const row: Row = {
  name: 'Q2',
  title: 'HTTP GET 100 B, 3 processes, N 3, R 2',
  group: 'cluster',
  cases: (size) => [
    {
      label: `${size.connections} in flight`,
      unit: 'op/s',
      higherIsBetter: true,
      gates: [
        { against: linearizable, atLeast: 4, stretch: 5 },
        { against: serializable, atLeast: 3, stretch: 4 },
      ],
      shownCounts: clusterCounts,
      contenders: [
        clusterPlan(size, {
          role: 'ours',
          name: 'sunwise GET',
          module: 'contenders/sunwise-cluster.ts',
          requests: getRequests(size.servedKeys),
        }),
        clusterPlan(size, {
          role: 'peer',
          name: linearizable,
          module: 'contenders/etcd-cluster.ts',
          requests: etcdRanges(size.servedKeys, false),
          grpcMethod: rangeMethod,
        }),
        clusterPlan(size, {
          role: 'peer',
          name: serializable,
          module: 'contenders/etcd-cluster.ts',
          requests: etcdRanges(size.servedKeys, true),
          grpcMethod: rangeMethod,
        }),
      ],
    },
  ],
}
