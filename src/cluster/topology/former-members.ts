/**
 * What a cluster remembers of the nodes that have left it. Such a node may have writes that no
 * other has, but also old versions of keys that were deleted since. Its **standing** decides what
 * happens when it returns:
 *
 *   evicted    It left because it stayed down. Its partitions keep their tombstones
 *              (../repair/held-horizons.ts), so it safely hands over its data, and joins again.
 *   removed    An operator made it leave, and accepted the risks. It hands over its data and stays out.
 *   unknown    It never was a member, or the cluster has forgotten it. The tombstones may be gone,
 *              so the members refuse its data (../data-channel.ts).
 *
 * Both lists are bounded. A node that drops off one is unknown, which is the safe side.
 */
import type { Infer } from '../../base/shape.ts'
import { ClusterLimits } from '../../config.ts'
import type { topologyShape } from './topology-shapes.ts'

type Nodes = Pick<Infer<typeof topologyShape>, 'members' | 'waiting' | 'evicted' | 'removed'>
type FormerMembers = Pick<Nodes, 'evicted' | 'removed'>

export type Standing = 'member' | 'evicted' | 'removed' | 'waiting' | 'unknown'

export function standingOf({ members, waiting, evicted, removed }: Nodes, nodeId: string): Standing {
  const isIt = (node: { readonly nodeId: string }): boolean => node.nodeId === nodeId
  if (members.some(isIt)) return 'member'
  if (evicted.some(isIt)) return 'evicted'
  if (removed.includes(nodeId)) return 'removed'
  return waiting.some(isIt) ? 'waiting' : 'unknown'
}

/** Returns both lists after the members have changed. */
export function formerMembersAfter(before: Nodes, members: Nodes['members']): FormerMembers {
  const ids = new Set(members.map(({ nodeId }) => nodeId))
  const evicted = before.evicted.filter(({ nodeId }) => !ids.has(nodeId))
  const removed = before.removed.filter((nodeId) => !ids.has(nodeId))
  for (const { joinedAt: _joinedAt, state: _state, replaces: _replaces, eviction, ...node } of before.members) {
    if (ids.has(node.nodeId)) continue
    if (eviction === undefined) removed.push(node.nodeId)
    else evicted.push({ ...node, eviction })
  }
  return {
    evicted: evicted.slice(-ClusterLimits.evictedNodesMax),
    removed: removed.slice(-ClusterLimits.removedNodesMax),
  }
}

/** Returns both lists with these nodes, which are no members, as removed. */
export function withRemoved({ evicted, removed }: FormerMembers, nodeIds: readonly string[]): FormerMembers {
  return {
    evicted: evicted.filter(({ nodeId }) => !nodeIds.includes(nodeId)),
    removed: [...new Set([...removed, ...nodeIds])].slice(-ClusterLimits.removedNodesMax),
  }
}
