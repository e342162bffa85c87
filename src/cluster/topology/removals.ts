/** The transitions of nodes that are no members any more. former-members.ts explains their standings. */
import {
  isRemovedWithData,
  keepsTombstonesForRemoved,
  standingOf,
  withHandedOver,
  withoutFormer,
  withRemoved,
} from './former-members.ts'
import { nextOf, refusal, type Topology, type TopologyRefusal } from './topology.ts'

/**
 * Makes evicted or forgotten nodes removed ones. For a forgotten node that runs, this is the
 * operator's consent to its hand-over. One that is down stays forgotten, because its operator only
 * says that it is gone, and does not expect it to bring back deleted values.
 */
export function removeFormer(
  topology: Topology,
  nodeIds: readonly string[],
  isRunning: (nodeId: string) => boolean,
): Topology | TopologyRefusal {
  const other = nodeIds.find((nodeId) => ['member', 'waiting'].includes(standingOf(topology, nodeId)))
  if (other !== undefined)
    return refusal('MEMBER_EXISTS', `Cannot remove ${other} together with evicted nodes: remove it separately`)
  const former = nodeIds.filter((nodeId) => standingOf(topology, nodeId) !== 'removed')
  const accepted = former.filter(
    (nodeId) =>
      isRunning(nodeId) || (standingOf(topology, nodeId) === 'evicted' && keepsTombstonesForRemoved(topology)),
  )
  const unreplaced = topology.unreplaced.filter(({ nodeId }) => !nodeIds.includes(nodeId))
  return nextOf(topology, { ...withRemoved({ ...topology, ...withoutFormer(topology, former) }, accepted), unreplaced })
}

/** Records that a removed node has no data left, so that no tombstone waits for it. */
export function endHandOver(topology: Topology, nodeId: string): Topology | TopologyRefusal {
  if (isRemovedWithData(topology, nodeId)) return nextOf(topology, withHandedOver(topology, [nodeId]))
  return refusal('NO_CHANGE', `Cannot end the hand-over of ${nodeId}: nothing waits for it`)
}

/** Forgets former members. No tombstone waits for them any more, and their data waits for an operator. */
export function forget(topology: Topology, nodeIds: readonly string[]): Topology | TopologyRefusal {
  if (nodeIds.some((nodeId) => ['evicted', 'removed'].includes(standingOf(topology, nodeId))))
    return nextOf(topology, withoutFormer(topology, nodeIds))
  return refusal('NO_CHANGE', 'Cannot forget a node: none of them is a former member')
}

/** Begins the day of the removed nodes that are down for the first time. */
export function noteDown(
  topology: Topology,
  nowMs: number,
  isAlive: (nodeId: string) => boolean,
): Topology | TopologyRefusal {
  const isNew = ({ nodeId, downAtMs }: Topology['removedWithData'][number]): boolean =>
    downAtMs === undefined && !isAlive(nodeId)
  if (!topology.removedWithData.some(isNew)) return refusal('NO_CHANGE', 'Cannot begin a day: no further node is down')
  const removedWithData = topology.removedWithData.map((node) => (isNew(node) ? { ...node, downAtMs: nowMs } : node))
  return nextOf(topology, { removedWithData })
}
