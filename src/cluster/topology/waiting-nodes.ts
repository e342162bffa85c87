/**
 * Nodes that wait for an operator to add them. The topology lists them, so every member shows the
 * same nodes, also after a restart. They hold no data and have no vote.
 */
import { ClusterLimits } from '../../config.ts'
import { nextOf, refusal, type Topology, type TopologyRefusal } from './topology.ts'
import { type MemberChange, membersAfter } from './transitions.ts'

/** A change that makes a node a member. */
export type JoinChange = Extract<MemberChange, { readonly type: 'join' | 'replace' }>

export function isWaiting({ waiting }: Topology, nodeId: string): boolean {
  return waiting.some((node) => node.nodeId === nodeId)
}

/** Lists the joining node as waiting. Refuses a node that could not join now. */
export function addWaiting(topology: Topology, change: JoinChange): Topology | TopologyRefusal {
  const { nodeId } = change.type === 'join' ? change : change.joiner
  if (isWaiting(topology, nodeId)) return refusal('NO_CHANGE', `Cannot let ${nodeId} wait: it already waits`)
  if (topology.waiting.length >= ClusterLimits.waitingNodesMax)
    return refusal(
      'TOO_MANY_WAITING',
      `Cannot let more than ${ClusterLimits.waitingNodesMax} nodes wait: add or remove some`,
    )
  const members = membersAfter(topology, [change])
  if ('refused' in members) return members
  const { joinedAt: _joinedAt, state: _state, ...node } = members.find((member) => member.nodeId === nodeId)!
  return nextOf(topology, { waiting: [...topology.waiting, node] })
}

/** Takes nodes off the list, without adding them. */
export function dropWaiting(topology: Topology, nodeIds: readonly string[]): Topology | TopologyRefusal {
  const other = nodeIds.find((nodeId) => !isWaiting(topology, nodeId))
  if (other !== undefined)
    return refusal('MEMBER_UNKNOWN', `Cannot remove ${other} together with waiting nodes: remove it separately`)
  return nextOf(topology, { waiting: topology.waiting.filter(({ nodeId }) => !nodeIds.includes(nodeId)) })
}
