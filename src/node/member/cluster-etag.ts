/**
 * Makes a change of the cluster conditional. For example, an operator sees that n3 is down, and
 * decides to remove it by force. If n3 returns meanwhile, the etag differs, and the removal fails.
 */
import { refusal, type Topology, type TopologyRefusal } from '../../cluster/topology/topology.ts'
import { digestOfBytes } from '../../cluster/topology/topology-codec.ts'

type IsAlive = (nodeId: string) => boolean

/**
 * Returns a digest of what a plan depends on: the nodes, which of them are down, and the settings.
 * It leaves out the epoch, which also rises with moves, buckets and users. Nodes that reach the
 * same nodes compute the same etag.
 */
export function clusterETagOf(topology: Topology, isAlive: IsAlive): string {
  const { clusterId, replicationFactor, healAfterMs, home, spans, members, waiting, evicted, unreplaced } = topology
  const state = [
    [clusterId, replicationFactor, healAfterMs, home, spans],
    members.map(({ state, eviction }) => [state, eviction !== undefined]),
    [...members, ...waiting].map(({ weight, zone, replaces }) => [weight, zone, replaces]),
    [members, waiting, evicted, unreplaced].map((nodes) => nodes.map(({ nodeId }) => [nodeId, isAlive(nodeId)])),
  ]
  return digestOfBytes(new TextEncoder().encode(JSON.stringify(state)))
}

/** Refuses a change whose condition does not hold. */
export function checkETag(
  topology: Topology,
  isAlive: IsAlive,
  ifMatch: readonly string[] | undefined,
): TopologyRefusal | undefined {
  if (ifMatch === undefined || ifMatch.includes(clusterETagOf(topology, isAlive))) return undefined
  const why = 'a node or a setting of the cluster has changed meanwhile'
  return refusal('PRECONDITION_FAILED', `Cannot make the change: ${why}. Check the new state, and try again`)
}
