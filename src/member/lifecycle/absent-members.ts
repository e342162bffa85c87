/**
 * Probes the addresses at which a cluster expects a member that it cannot reach. Gossip probes only
 * the members that it has seen die, and not those that stopped cleanly, were evicted, or were down
 * when this node started. But a node at such an address may have lost its disk and founded another
 * cluster, and only a probe tells it so (empty-founding.ts).
 */

import type { Topology } from '../../cluster/topology/topology.ts'
import { awaitingReplacement } from '../../cluster/topology/unreplaced-nodes.ts'
import type { ClusterMember } from '../member.ts'
import type { LifecycleOptions } from './lifecycle-options.ts'

const probeIntervalMs = 500
/** The cluster may have removed a member while this node was away. It has this long to learn that. */
const catchUpMs = 3000

/** Returns the members, and the evicted nodes whose place no other node has taken. */
export function expectedNodesOf(topology: Topology): readonly { readonly nodeId: string; readonly address: string }[] {
  const unreplaced = new Set(awaitingReplacement(topology).map(({ nodeId }) => nodeId))
  return [...topology.members, ...topology.evicted.filter(({ nodeId }) => unreplaced.has(nodeId))]
}

export class AbsentMembers {
  readonly #network: LifecycleOptions['network']
  #nextProbeMs: number | undefined
  #probes = 0

  constructor(network: LifecycleOptions['network']) {
    this.#network = network
  }

  /** Probes one address in each interval. */
  tick(member: ClusterMember, nowMs: number): void {
    // The stored topology, because the member may not use it before other members have responded.
    const { topology } = member.topologyLog
    this.#nextProbeMs ??= nowMs + catchUpMs
    if (nowMs < this.#nextProbeMs || topology === undefined) return
    this.#nextProbeMs = nowMs + probeIntervalMs
    const network = this.#network()
    const absent = expectedNodesOf(topology).filter(
      ({ nodeId, address }) => address !== network.address && !member.isAlive(nodeId),
    )
    if (absent.length > 0) network.probe(absent[this.#probes++ % absent.length]!.address)
  }
}
