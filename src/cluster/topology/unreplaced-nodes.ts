/**
 * Keeps the list of evicted nodes whose place no other node has taken. Say db4 of four nodes is
 * evicted. All keys soon have three copies again, but the next death cannot heal. So db4 stays on
 * this list, and the status warns, until a node joins its site or an operator removes db4.
 *
 * The list outlasts the day after which the cluster forgets an evicted node. It has no effect on the
 * node's standing (former-members.ts), so it holds back no tombstones.
 */
import type { Infer } from '../../base/shape.ts'
import { ClusterLimits } from '../../config.ts'
import type { topologyShape } from './topology-shapes.ts'

type Nodes = Pick<Infer<typeof topologyShape>, 'members' | 'unreplaced'>
type Member = Nodes['members'][number]
type Unreplaced = Nodes['unreplaced']

/** Returns the number of nodes that a site should have: its normal members, and those that it lacks. */
export function intendedSizeOf({ members, unreplaced }: Nodes, site: string): number {
  return [...members.filter(({ state }) => state === 'normal'), ...unreplaced].filter((node) => node.site === site)
    .length
}

/** Returns the list after the members have changed. */
export function unreplacedAfter(before: Nodes, members: Nodes['members']): Unreplaced {
  const current = new Map(members.map((member) => [member.nodeId, member]))
  let { unreplaced } = before
  for (const old of before.members) {
    const { nodeId, name, site } = old
    const member = current.get(nodeId)
    if (member?.state === 'normal') {
      if (old.state === 'joining' || old.eviction !== undefined)
        unreplaced = withPlaceTaken(unreplaced, old, before.members)
    } else if (member?.state !== 'joining' && (member ?? old).eviction === undefined) {
      // An operator has removed the node.
      unreplaced = unreplaced.filter((node) => node.nodeId !== nodeId)
    } else if (old.state === 'normal' && member?.eviction !== undefined) {
      // Another node may have joined while this one was down.
      if (intendedSizeOf({ members, unreplaced }, site) < member.eviction.siteSize)
        unreplaced = [...unreplaced, { nodeId, site, ...(name !== undefined && { name }) }]
    }
  }
  const sites = new Set(members.map(({ site }) => site))
  return unreplaced.filter(({ site }) => sites.has(site)).slice(-ClusterLimits.evictedNodesMax)
}

/** Returns the nodes to warn of: those that have left, and whose place no joining node is about to take. */
export function awaitingReplacement({ members, unreplaced }: Nodes): Unreplaced {
  return members
    .filter(({ state }) => state === 'joining')
    .reduce((left, joiner) => withPlaceTaken(left, joiner, members), unreplaced)
    .filter(({ nodeId }) => !members.some((member) => member.nodeId === nodeId))
}

/**
 * A node takes the place that it has asked for, or else its own, that of its name, or the oldest in
 * its site. A member that was evicted while it joined had no place yet, so the node that replaces it
 * counts as any other new node.
 */
function withPlaceTaken(unreplaced: Unreplaced, joiner: Member, members: Nodes['members']): Unreplaced {
  const { nodeId, name, site, replaces } = joiner
  const inSite = unreplaced.filter((node) => node.site === site)
  const own =
    inSite.find((node) => node.nodeId === nodeId) ?? inSite.find((node) => name !== undefined && node.name === name)
  const isAdded = replaces === undefined || members.find((each) => each.nodeId === replaces)?.eviction?.wasJoining
  const taken = isAdded ? (own ?? inSite[0]) : (inSite.find((node) => node.nodeId === replaces) ?? own)
  return unreplaced.filter((node) => node !== taken && node.nodeId !== nodeId)
}
