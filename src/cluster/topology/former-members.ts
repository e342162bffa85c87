/**
 * What a cluster remembers of the nodes that have left it. Such a node may have writes that no
 * other has, but also old versions of keys that were deleted since. So there is one rule:
 *
 *   **The members accept the data of a former member only while they keep their tombstones for it**
 *   (../repair/held-horizons.ts), or if an operator has accepted the risk.
 *
 * Its **standing** decides what happens when a node returns:
 *
 *   evicted    It left because it stayed down. It hands over its data, and joins again.
 *   removed    An operator made it leave. It hands over its data, and stays out. It is on the list
 *              `removedWithData` until it says that it has none left, and then on `removed`.
 *   unknown    It never was a member, or the cluster has forgotten it. The tombstones may be gone,
 *              so the members refuse its data (../data-channel.ts).
 *
 * A node that may have data is forgotten after a day (../healing/forgetter.ts). Cluster version 1
 * lacks the list `removedWithData`, so it forgets a removed node as soon as that is down.
 *
 * All lists are bounded. A node that drops off one is unknown, which is the safe side.
 */
import type { Infer } from '../../base/shape.ts'
import { ClusterLimits } from '../../config.ts'
import { firstVersionWith } from '../cluster-version.ts'
import type { topologyShape } from './topology-shapes.ts'

type Fields = Infer<typeof topologyShape>
export type FormerMembers = Pick<Fields, 'evicted' | 'removed' | 'removedWithData'>
type Nodes = FormerMembers & Pick<Fields, 'members' | 'waiting' | 'clusterVersion'>

export type Standing = 'member' | 'evicted' | 'removed' | 'waiting' | 'unknown'

export function standingOf(nodes: Nodes, nodeId: string): Standing {
  const isIt = (node: { readonly nodeId: string }): boolean => node.nodeId === nodeId
  if (nodes.members.some(isIt)) return 'member'
  if (nodes.evicted.some(isIt)) return 'evicted'
  if (nodes.removed.includes(nodeId) || isRemovedWithData(nodes, nodeId)) return 'removed'
  return nodes.waiting.some(isIt) ? 'waiting' : 'unknown'
}

export function isRemovedWithData({ removedWithData }: FormerMembers, nodeId: string): boolean {
  return removedWithData.some((node) => node.nodeId === nodeId)
}

export const keepsTombstonesForRemoved = ({ clusterVersion }: Pick<Fields, 'clusterVersion'>): boolean =>
  clusterVersion >= firstVersionWith.removedWithData

/** By node for which the cluster keeps tombstones: the store time from which it may be forgotten. */
export function awaitedNodesOf({ evicted, removedWithData }: FormerMembers): Map<string, number> {
  const dayAfter = (timeMs = Number.POSITIVE_INFINITY): number => timeMs + ClusterLimits.rejoinMsMax
  return new Map([
    ...evicted.map(({ nodeId, eviction }) => [nodeId, dayAfter(eviction.atMs)] as const),
    ...removedWithData.map(({ nodeId, downAtMs }) => [nodeId, dayAfter(downAtMs)] as const),
  ])
}

/** Returns the lists after the members have changed. */
export function formerMembersAfter(before: Nodes, members: Nodes['members']): FormerMembers {
  const ids = members.map(({ nodeId }) => nodeId)
  const rest = withoutFormer(before, ids)
  const evicted = [...rest.evicted]
  const removed: string[] = []
  const staying = new Set(ids)
  for (const { joinedAt: _joinedAt, state: _state, replaces: _replaces, eviction, ...node } of before.members) {
    if (staying.has(node.nodeId)) continue
    if (eviction === undefined) removed.push(node.nodeId)
    else evicted.push({ ...node, eviction })
  }
  return withRemoved({ ...before, ...rest, evicted: evicted.slice(-ClusterLimits.evictedNodesMax) }, removed)
}

/** Returns the lists with these nodes, which are no members and may have data, as removed. */
export function withRemoved(before: Nodes, nodeIds: readonly string[]): FormerMembers {
  if (!keepsTombstonesForRemoved(before)) return withHandedOver(before, nodeIds)
  const rest = withoutFormer(before, nodeIds)
  const removedWithData = [...rest.removedWithData, ...[...new Set(nodeIds)].map((nodeId) => ({ nodeId }))]
  return { ...rest, removedWithData: removedWithData.slice(-ClusterLimits.evictedNodesMax) }
}

/** Returns the lists with these nodes as removed ones, for which no tombstone waits. */
export function withHandedOver(before: FormerMembers, nodeIds: readonly string[]): FormerMembers {
  const rest = withoutFormer(before, nodeIds)
  return { ...rest, removed: [...rest.removed, ...new Set(nodeIds)].slice(-ClusterLimits.removedNodesMax) }
}

export function withoutFormer(before: FormerMembers, nodeIds: readonly string[]): FormerMembers {
  const ids = new Set(nodeIds)
  return {
    evicted: before.evicted.filter(({ nodeId }) => !ids.has(nodeId)),
    removed: before.removed.filter((nodeId) => !ids.has(nodeId)),
    removedWithData: before.removedWithData.filter(({ nodeId }) => !ids.has(nodeId)),
  }
}
