/** The transitions that end an eviction. former-members.ts explains what the standings of nodes mean. */
import { ClusterLimits } from '../../config.ts'
import { standingOf, withRemoved } from './former-members.ts'
import { hasSite, isReplaced, memberNamed, nextOf, refusal, type Topology, type TopologyRefusal } from './topology.ts'
import { changeMembers, type NewMember } from './transitions.ts'

/** Whether a member is being evicted, its site stays, and no other member has taken its place or name. */
export function canStay(topology: Topology, nodeId: string): boolean {
  const { members } = topology
  const member = members.find((each) => each.nodeId === nodeId)
  return member?.eviction !== undefined && !isReplaced(members, member) && hasSite(topology, member.site)
}

/** Cancels the eviction of a member that has returned during the rebuild. An operator's removal stays. */
export function cancelEviction(topology: Topology, nodeId: string): Topology | TopologyRefusal {
  if (!canStay(topology, nodeId)) return refusal('NO_CHANGE', `Cannot let ${nodeId} stay: it is not being evicted`)
  return changeMembers(topology, [{ type: 'stay', nodeId }])
}

/**
 * Lets an evicted node join again, with its former site, zone and weight. If a member has taken its
 * name, or its site is gone, it becomes a removed node instead.
 */
export function rejoin(
  topology: Topology,
  self: Pick<NewMember, 'nodeId' | 'name' | 'address' | 'acceptor'>,
): Topology | TopologyRefusal {
  const listed = topology.evicted.find(({ nodeId }) => nodeId === self.nodeId)
  if (listed === undefined) return refusal('NO_CHANGE', `Cannot let ${self.nodeId} join again: it is not evicted`)
  const { eviction: _, ...former } = listed
  const joiner = { ...former, ...self }
  const isTaken = joiner.name !== undefined && memberNamed(topology.members, joiner.name) !== undefined
  if (isTaken || !hasSite(topology, joiner.site)) return removeFormer(topology, [self.nodeId])
  return changeMembers(topology, [{ type: 'join', ...joiner }])
}

/** Makes evicted or forgotten nodes removed ones. They may hand over their data, and no tombstone waits for that. */
export function removeFormer(topology: Topology, nodeIds: readonly string[]): Topology | TopologyRefusal {
  const other = nodeIds.find((nodeId) => ['member', 'waiting'].includes(standingOf(topology, nodeId)))
  if (other !== undefined)
    return refusal('MEMBER_EXISTS', `Cannot remove ${other} together with evicted nodes: remove it separately`)
  const unreplaced = topology.unreplaced.filter(({ nodeId }) => !nodeIds.includes(nodeId))
  return nextOf(topology, { ...withRemoved(topology, nodeIds), unreplaced })
}

/** Forgets the evicted nodes whose time to return is over. A node that is back gets the time that it needs. */
export function forgetEvicted(
  topology: Topology,
  nowMs: number,
  isAlive: (nodeId: string) => boolean,
): Topology | TopologyRefusal {
  const evicted = topology.evicted.filter(
    ({ nodeId, eviction }) => nowMs < eviction.atMs + ClusterLimits.rejoinMsMax || isAlive(nodeId),
  )
  if (evicted.length === topology.evicted.length) return refusal('NO_CHANGE', 'Cannot forget a node: all may return')
  return nextOf(topology, { evicted })
}
