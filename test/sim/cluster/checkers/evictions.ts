/** Finds the evictions of a run in its topologies. */
import type { Topology } from '../../../../src/cluster/topology/topology.ts'

/** Returns the nodes that are being evicted, or were and have not joined again. */
export function evictedIn({ members, evicted }: Topology): readonly string[] {
  return [...members, ...evicted].flatMap(({ nodeId, eviction }) => (eviction ? nodeId : []))
}

export class Evictions {
  /** The nodes that were evicted, once for each eviction. */
  readonly nodeIds: string[] = []
  #current: readonly string[] = []
  #epoch = 0

  /** Call this often, with the latest topology. Returns the nodes whose eviction has begun since. */
  note(topology: Topology): readonly string[] {
    // The nodes that know the latest epoch may be down.
    if (topology.epoch <= this.#epoch) return []
    const before = this.#current
    this.#epoch = topology.epoch
    this.#current = evictedIn(topology)
    const begun = this.#current.filter((nodeId) => !before.includes(nodeId))
    this.nodeIds.push(...begun)
    return begun
  }
}
