import type { Case, ContenderPlan, Row } from '../case.ts'
import { nodeMemoryBytes } from '../contenders/sunwise-cluster.ts'
import { inChild } from '../isolate.ts'
import { putRequests } from './http-requests.ts'
import { clusterPlan } from './q1.ts'

const simulated = 'simulated ring'
const alone = 'sunwise PUT, no cluster'
/** A simulated node has only a few MiB of memory, and each partition with keys needs some. */
const simulatedKeys = 200

/**
 * Q5: PUT to 1, 3 and 5 processes. They share one machine, so the rate does not show how the ring
 * scales. The processor time and the messages per operation do: with three replicas they do not
 * depend on the number of nodes. The simulator must count the same messages. A cluster of one must
 * be as fast as a node that is in no cluster.
 */
export const row: Row = {
  name: 'Q5',
  title: 'HTTP PUT 100 B, 1 to 5 processes, up to 3 replicas, durability sync',
  group: 'cluster',
  cases: (size) =>
    [1, 3, 5].map((nodes): Case => {
      const { servedKeys: keys, roundMs } = size
      const requests = putRequests(keys)
      const withoutCluster = clusterPlan(size, {
        role: 'peer',
        name: alone,
        module: 'contenders/sunwise-server.ts',
        requests,
        options: { workers: 1, durability: 'sync', memoryBytes: nodeMemoryBytes },
      })
      const simulation: ContenderPlan = {
        role: 'shown',
        name: simulated,
        open: inChild('contenders/simulated-ring.ts', { nodes, keys: simulatedKeys, roundMs }),
      }
      return {
        label: `${nodes} ${nodes === 1 ? 'process' : 'processes'}`,
        unit: 'op/s',
        higherIsBetter: true,
        gates: [
          nodes === 1
            ? { against: alone, atLeast: 0.95, stretch: 1 }
            : { count: 'peer messages/op', timesOf: simulated, atMost: 1.2, stretch: 1.05 },
        ],
        contenders: [
          clusterPlan(size, {
            role: 'ours',
            name: 'sunwise PUT',
            module: 'contenders/sunwise-cluster.ts',
            requests,
            options: { nodes },
          }),
          nodes === 1 ? withoutCluster : simulation,
        ],
      }
    }),
}
