/** What `cluster remove` and `cluster leave` do with nodes that have left already. */
import type { MemberIntent } from '../../cluster/admin-requests.ts'
import type { Risk } from '../../cluster/topology/change-plan.ts'
import { isRemovedWithData, standingOf } from '../../cluster/topology/former-members.ts'
import type { TopologyChange } from '../../cluster/topology/proposals.ts'
import { forget, removeFormer } from '../../cluster/topology/removals.ts'
import type { Topology } from '../../cluster/topology/topology.ts'

const oldDataRisk: Risk = {
  risk: 'OLD_DATA',
  why:
    'The cluster has kept no tombstones for this node. It will hand over the writes that only it has, ' +
    'which can bring back deleted values and count increments twice',
}

/** Returns undefined if the intent is about members. */
export function formerChangeOf(
  topology: Topology,
  intent: MemberIntent,
  isAlive: (nodeId: string) => boolean,
): { readonly apply: TopologyChange; readonly risks: readonly Risk[] } | undefined {
  if (intent.type !== 'remove' && intent.type !== 'leave') return undefined
  const { nodeIds } = intent
  const isRemoval = intent.type === 'remove'
  if (isRemoval && intent.force && nodeIds.length > 0 && nodeIds.every((id) => isRemovedWithData(topology, id)))
    return { apply: (before) => forget(before, nodeIds), risks: [] }
  // An unknown node counts only if it runs or is unreplaced, so that a mistyped id is still an error.
  const forgotten = nodeIds.filter(
    (id) =>
      isRemoval &&
      standingOf(topology, id) === 'unknown' &&
      (isAlive(id) || topology.unreplaced.some(({ nodeId }) => nodeId === id)),
  )
  if (forgotten.length === 0 && !nodeIds.some((id) => standingOf(topology, id) === 'evicted')) return undefined
  // The operator accepts the old data only of these, even if another node starts meanwhile.
  const running = forgotten.filter(isAlive)
  const apply: TopologyChange = (before) =>
    removeFormer(before, nodeIds, (id) => running.includes(id) || (isAlive(id) && standingOf(before, id) === 'evicted'))
  return { apply, risks: running.length > 0 ? [oldDataRisk] : [] }
}
