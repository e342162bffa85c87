/** A simulated cluster with a strong bucket, for tests that go step by step. */
import { ClusterSim, type ClusterSimOptions } from './cluster-sim.ts'
import { SimClient } from './sim-client.ts'
import type { SimNode } from './sim-node.ts'

export const key = 'key'

/** Starts a cluster without exchanges, in which the first replica of `key` leads. */
export function simCluster(seed: string, options: Partial<ClusterSimOptions> = {}) {
  const common = { seed, nodes: 3, operations: 0, faults: [], keys: [key], exchangePauseMs: 1e9 }
  const sim = new ClusterSim({ ...common, consistency: 'strong', ...options })
  const client = new SimClient(sim).start()
  const [leader, second, third] = sim.replicasOf(key) as [SimNode, SimNode, SimNode]
  client.put(leader, key, 'first')
  sim.pass(1000)
  return { sim, client, leader, second, third }
}

export function isolate({ network, nodes }: ClusterSim, { name }: SimNode): void {
  for (const other of nodes) {
    network.cut(name, other.name)
    network.cut(other.name, name)
  }
}
