/** The transitions that end an eviction. former-members.ts explains what the standings of nodes mean. */
import { ClusterLimits } from '../../config.ts'
import { removeFormer } from './removals.ts'
import {
  type EvictedNode,
  hasSite,
  isReplaced,
  memberNamed,
  refusal,
  type Topology,
  type TopologyMember,
  type TopologyRefusal,
} from './topology.ts'
import { changeMembers, type NewMember } from './transitions.ts'

/** Whether a member is being evicted, its site stays, and no other member has taken its place or name. */
function canStay(topology: Topology, nodeId: string): boolean {
  const { members } = topology
  const member = members.find((each) => each.nodeId === nodeId)
  return member?.eviction !== undefined && !isReplaced(members, member) && hasSite(topology, member.site)
}

/** Cancels the eviction of a member that has returned during the rebuild. An operator's removal stays. */
export function cancelEviction(topology: Topology, nodeId: string): Topology | TopologyRefusal {
  if (!canStay(topology, nodeId)) return refusal('NO_CHANGE', `Cannot let ${nodeId} stay: it is not being evicted`)
  return changeMembers(topology, [{ type: 'stay', nodeId }])
}

export type ReturningNode = Pick<NewMember, 'nodeId' | 'name' | 'address' | 'acceptor'>

/** Returns the entry with which an evicted node comes back: it has its former site, zone and weight. */
export function returningEntryOf({ members, evicted }: Topology, self: ReturningNode): NewMember | undefined {
  const former = [...members, ...evicted].find(({ nodeId }) => nodeId === self.nodeId)
  return former?.eviction && { ...former, ...self }
}

/**
 * Returns the **successor** of an evicted node: the member that has taken its name, or is taking its
 * place. For example, db3 has once booted without its volume, and that empty node has replaced it.
 * The old db3 can come back only by replacing its successor in turn (../healing/decision.ts).
 */
export function successorOf(topology: Topology, self: ReturningNode): TopologyMember | undefined {
  const entry = returningEntryOf(topology, self)
  if (entry === undefined) return undefined
  const heir = topology.members.find(({ replaces }) => replaces === self.nodeId)
  return heir ?? (entry.name === undefined ? undefined : memberNamed(topology.members, entry.name))
}

/**
 * Lets an evicted node join again. It becomes a removed node instead if its site is gone, or if it
 * still has a successor when its time to return is over, because tombstones must not wait for ever.
 */
export function rejoin(topology: Topology, self: ReturningNode, nowMs: number): Topology | TopologyRefusal {
  const cannot = `Cannot let ${self.nodeId} join again`
  const listed = topology.evicted.find(({ nodeId }) => nodeId === self.nodeId)
  if (listed === undefined) return refusal('NO_CHANGE', `${cannot}: it is not evicted`)
  const isTaken = successorOf(topology, self) !== undefined
  if (isTaken && mayReturn(listed, nowMs)) return refusal('NO_CHANGE', `${cannot}: a member has its name`)
  if (isTaken || !hasSite(topology, listed.site)) return removeFormer(topology, [self.nodeId], () => true)
  return changeMembers(topology, [{ type: 'join', ...returningEntryOf(topology, self)! }])
}

function mayReturn({ eviction }: EvictedNode, nowMs: number): boolean {
  return nowMs < eviction.atMs + ClusterLimits.rejoinMsMax
}
