/** Converts an operator's request to a change of the current topology. */

import type { MemberIntent } from '../../cluster/admin-requests.ts'
import { hasMajority, readGroups } from '../../cluster/topology/replica-sets.ts'
import { forceFlagsOf } from '../../cluster/topology/silent-voters.ts'
import { siteLookupOf, siteNamesOf, strongScope } from '../../cluster/topology/sites.ts'
import {
  hasSite,
  isRefusal,
  type PartitionState,
  placedMembers,
  refusal,
  type Topology,
  type TopologyMember,
  type TopologyRefusal,
  type WaitingNode,
} from '../../cluster/topology/topology.ts'
import type { MemberChange, NewMember } from '../../cluster/topology/transitions.ts'
import { defaultSiteName } from '../../model/names.ts'

export type IntentContext = {
  /** The member entry with which the node that received the request would join. */
  readonly own: NewMember
  readonly isAlive: (nodeId: string) => boolean
}

/** Returns the members of a site that an operator wants to remove. */
export function membersToRemove(topology: Topology, site: string): readonly TopologyMember[] | TopologyRefusal {
  const members = topology.members.filter((member) => member.site === site)
  const cannot = `Cannot remove the site "${site}"`
  if (members.length === 0)
    return refusal('BAD_SITE', `${cannot}: the cluster has only ${siteNamesOf(topology).join(', ')}`)
  return members.length === topology.members.length ? refusal('BAD_SITE', `${cannot}: it is the only one`) : members
}

/** Refuses a move of the home that could not even begin, because a site that it needs is unreachable. */
export function homeRefusalOf(
  topology: Topology,
  site: string,
  isAlive: (nodeId: string) => boolean,
): TopologyRefusal | undefined {
  const { members, partitions, home } = topology
  if (!hasSite(topology, site)) return undefined
  const cannot = `Cannot make "${site}" the home`
  if (!members.some((member) => member.site === site && isAlive(member.nodeId)))
    return refusal('BAD_SITE', `${cannot}: it is unreachable. Check the network and its nodes`)
  const canMove = (partition: PartitionState): boolean =>
    readGroups(partition, strongScope, siteLookupOf(topology)).every((group) => hasMajority(group, isAlive))
  if (partitions.some(canMove)) return undefined
  const where = topology.spans ? 'all sites' : `their home "${home}"`
  const why = `the strong buckets need a majority of their replicas in ${where} to move, and have none`
  const advice = `If a site is lost for good, its removal moves the home: sunwise cluster remove --site ${topology.spans ? 'SITE' : home} ${forceFlagsOf(topology, isAlive)}`
  return refusal('FORCE_NEEDED', `${cannot}: ${why}. Check the network and the nodes. ${advice}`)
}

/** Returns the changes to make in one epoch. A forced removal does not come here. */
export function memberChangesOf(
  topology: Topology,
  intent: MemberIntent,
  { own, isAlive }: IntentContext,
): readonly MemberChange[] | TopologyRefusal {
  const waitingNode = (nodeId: string): WaitingNode | undefined =>
    topology.waiting.find((node) => node.nodeId === nodeId)
  const joinOf = ({ replaces: _, ...joiner }: WaitingNode, leaver: string | undefined): MemberChange =>
    leaver === undefined ? { type: 'join', ...joiner } : { type: 'replace', leaver, isDown: !isAlive(leaver), joiner }
  const joinsOf = (nodeIds: readonly string[]): readonly MemberChange[] =>
    nodeIds.map(waitingNode).map((node) => {
      if (node === undefined) return { type: 'join', ...own }
      // The member to replace may have left while the node waited.
      return joinOf(node, topology.members.find(({ nodeId }) => nodeId === node.replaces)?.nodeId)
    })
  const siteOf = (nodeId: string): string => (waitingNode(nodeId) ?? own).site ?? defaultSiteName
  const isMember = topology.members.some(({ nodeId }) => nodeId === own.nodeId)
  switch (intent.type) {
    case 'join': {
      const { nodeIds = [own.nodeId] } = intent
      const unknown = nodeIds.find((nodeId) => nodeId !== own.nodeId && waitingNode(nodeId) === undefined)
      if (unknown !== undefined) return unknownJoiner(unknown)
      const first = nodeIds.find((nodeId) => !(isMember && nodeId === own.nodeId) && !hasSite(topology, siteOf(nodeId)))
      return first === undefined ? joinsOf(nodeIds) : newSite(first, siteOf(first))
    }
    case 'addSite': {
      const { site } = intent
      const candidates = new Set([...topology.waiting, ...(isMember ? [] : [own])].map(({ nodeId }) => nodeId))
      const nodeIds = [...candidates].filter((nodeId) => siteOf(nodeId) === site)
      if (nodeIds.length > 0) return joinsOf(nodeIds)
      const advice = `Start its nodes with --site ${site} and --join`
      return refusal('BAD_SITE', `Cannot add the site "${site}": none of its nodes waits to join. ${advice}`)
    }
    case 'removeSite': {
      const { site } = intent
      const members = membersToRemove(topology, site)
      if (isRefusal(members)) return members
      if (!members.some(({ nodeId }) => isAlive(nodeId))) {
        const advice = 'If it is lost for good, add --force, which first says what is lost'
        return refusal('FORCE_NEEDED', `Cannot let the site "${site}" hand over its data: it is unreachable. ${advice}`)
      }
      return placedMembers({ members }).map(({ nodeId }) => ({ type: 'leave', nodeId, isDown: !isAlive(nodeId) }))
    }
    case 'leave':
      // A node that is down hands over no data, so the other replicas must be complete.
      return intent.nodeIds.map((nodeId) => ({ type: 'leave', nodeId, isDown: !isAlive(nodeId) }))
    case 'remove':
      return intent.nodeIds.map((nodeId) => ({ type: 'leave', nodeId, isDown: true }))
    case 'replace': {
      const node = waitingNode(intent.by)
      return node === undefined ? unknownJoiner(intent.by) : [joinOf(node, intent.nodeId)]
    }
    case 'adjust':
    case 'stay':
      return [intent]
  }
}

function newSite(nodeId: string, site: string): TopologyRefusal {
  const advice = `Correct its --site, or add the whole site: sunwise cluster add --site ${site}`
  return refusal('BAD_SITE', `Cannot add ${nodeId}: the cluster has no site "${site}". ${advice}`)
}

function unknownJoiner(nodeId: string): TopologyRefusal {
  return refusal('MEMBER_UNKNOWN', `Node ${nodeId} is not waiting to join: start it with --join and --manual-join`)
}
