/** Describes for the status what the cluster does about a member that is down, and about one that returns. */
import { spaceWaitOf } from '../../cluster/healing/decision.ts'
import type { EvictionWait, Outlook } from '../../cluster/healing/healing-report.ts'
import type { Reachability } from '../../cluster/membership/reachability.ts'
import type { Peer } from '../../cluster/replica/peer-network.ts'
import type { GatheredReports } from '../../cluster/reports.ts'
import { freeingAdvice } from '../../cluster/space-risks.ts'
import type { HealingChange, NodeHealing } from '../../cluster/status.ts'
import { withNames } from '../../cluster/topology/member-names.ts'
import { missingOf, receiversOf, unsettledOf } from '../../cluster/topology/moves.ts'
import { hasMajority, quorumsMissing, replicasOf } from '../../cluster/topology/replica-sets.ts'
import { forceFlagsOf } from '../../cluster/topology/silent-voters.ts'
import { siteLookupOf } from '../../cluster/topology/sites.ts'
import {
  isRefusal,
  isReplaced,
  nextOf,
  placedMembers,
  type Topology,
  type TopologyMember,
} from '../../cluster/topology/topology.ts'
import { membersAfter } from '../../cluster/topology/transitions.ts'
import type { MemberLifecycle } from '../../member/lifecycle/member-lifecycle.ts'
import { plannedCopiesIn } from '../monitoring/status/few-copies.ts'
import { listOf } from '../monitoring/status/problems.ts'
import { replacementAdvice } from './waiting-notes.ts'

/** See cluster/topology/former-members.ts. */
export type Departure = 'removed' | 'evicted' | 'forgotten'

type IsAlive = (nodeId: string) => boolean

const noMajority = {
  reason: 'noMajority',
  why: 'no majority of the voters responds',
  advice: 'Start the missing nodes, or check the network',
}

/** The reasons to wait that a removal does not cure: the member still runs, or its data does not fit. */
const incurable: readonly string[] = ['stillReached', 'diskSpace', 'memory', 'noReport']

/**
 * Returns the outlook of a member that sent no report. Undefined if the node that decides still
 * reaches it, or if that node has only just failed and no other has taken over. `starting` are
 * the new nodes that have not said yet whether they can join.
 */
export function healingOf(
  topology: Topology,
  member: TopologyMember,
  reports: GatheredReports,
  reachability: Pick<Reachability, 'isAlive' | 'isSuspect'>,
  starting: readonly Peer[] = [],
): NodeHealing | undefined {
  // A busy node may miss one report. That is no reason to advise a forced removal.
  const responds: IsAlive = (each) => reports.has(each) || reachability.isAlive(each)
  // Nor is a missed probe, so the advice waits until gossip has decided about each member.
  const withRemoval = (advice: string): string =>
    responds(member.nodeId) || topology.members.some(({ nodeId }) => reachability.isSuspect(nodeId))
      ? advice
      : `${advice}. ${removalAdvice(topology, member, responds)}`
  const { nodeId, state } = member
  if (state === 'leaving') {
    const blocked = whyBlocked(topology, member, responds, withRemoval) ?? whyNoSpace(topology, member, reports)
    const change = changeOf(topology, member)
    const lacksNodes = change !== 'replacement' && plannedCopiesIn(topology, member.site) < topology.replicationFactor
    return {
      state: 'rebuilding',
      change,
      blocked: blocked && withNames(blocked, topology),
      ...(lacksNodes && { lacksNodes }),
    }
  }
  const waits = ({ reason, why, advice }: typeof noMajority): NodeHealing => {
    const replacement = isRemovable(topology, member, responds)
      ? replacementAdvice(topology, member, responds)
      : undefined
    const remedy = incurable.includes(reason) ? advice : (replacement ?? withRemoval(advice))
    return { state: 'waits', reason, why: withNames(why, topology), advice: withNames(remedy, topology) }
  }
  const outlooks = outlooksIn(topology, reports)
  if (outlooks === undefined && !hasMajority(topology.voters, responds)) return waits(noMajority)
  const outlook = outlooks?.find((each) => each.nodeId === nodeId)
  const evictionMs = outlook !== undefined && outlook.wait === undefined ? outlook.dueInMs : undefined
  const replacementMs = replacementMsOf(topology, nodeId, reports)
  // If the eviction comes first, the waiting node joins at that time.
  if (replacementMs !== undefined)
    return { state: 'due', change: 'replacement', dueInMs: Math.min(replacementMs, evictionMs ?? replacementMs) }
  if (outlook === undefined) return undefined
  if (outlook.wait === undefined) {
    const foreseen = foreseenWaitOf(topology, nodeId, reports)
    return foreseen ? waits(foreseen) : { state: 'due', change: 'eviction', dueInMs: outlook.dueInMs }
  }
  const lacksNodes = outlook.wait.reason === 'tooFewNodes'
  // A new node knows of its own join before this node does.
  const isSuccessor = (peer: Peer): boolean =>
    peer.address === member.address || (reports.get(peer.nodeId)?.epoch ?? 0) > topology.epoch
  if (lacksNodes && starting.some(isSuccessor)) return { state: 'due', change: 'replacement', dueInMs: outlook.dueInMs }
  const isJoinEnough = lacksNodes && hasEnoughAfterJoins(topology, member, responds)
  return isJoinEnough
    ? { state: 'due', change: 'eviction', dueInMs: outlook.dueInMs, afterJoin: true }
    : waits(outlook.wait)
}

/** The driver checks the space only when an eviction is due, but the operator can use the time until then. */
function foreseenWaitOf(topology: Topology, nodeId: string, reports: GatheredReports): EvictionWait | undefined {
  // A plan is costly, and a node seldom receives more than it already has.
  const isAmple = reports
    .values()
    .every(({ spare, figures }) => (spare?.bytes ?? Infinity) > (figures['dataBytes'] ?? 0))
  return isAmple
    ? undefined
    : spaceWaitOf(topology, [{ type: 'leave', nodeId, isDown: true }], reports, (other) => !reports.has(other))
}

/** Returns the time until a waiting node replaces a member. Undefined if none will. */
function replacementMsOf({ healAfterMs }: Topology, nodeId: string, reports: GatheredReports): number | undefined {
  const all = [...reports.values()]
  const dueInMs = all.find(({ refusedJoin }) => refusedJoin?.replaces === nodeId)?.refusedJoin?.dueInMs
  if (dueInMs === undefined) return undefined
  // That node learns only every few seconds how long the members have counted, so its time jumps.
  const silences = all.flatMap(({ healing }) => healing?.silent.find((each) => each.nodeId === nodeId) ?? [])
  return Math.max(0, Math.min(dueInMs, ...silences.map(({ totalMs }) => healAfterMs - totalMs)))
}

function changeOf({ members }: Topology, member: TopologyMember): HealingChange {
  if (isReplaced(members, member)) return 'replacement'
  return member.eviction === undefined ? 'removal' : 'eviction'
}

/** Returns whether a member can be evicted once the nodes that are joining its site have joined. */
function hasEnoughAfterJoins(topology: Topology, member: TopologyMember, isAlive: IsAlive): boolean {
  const up = placedMembers(topology).filter(({ nodeId, site }) => site === member.site && isAlive(nodeId))
  return up.length >= topology.replicationFactor && isRemovable(topology, member, isAlive)
}

/** Returns whether the cluster would accept the removal of a member without force, and could finish it. */
function isRemovable(topology: Topology, { nodeId, site }: TopologyMember, isAlive: IsAlive): boolean {
  if (!hasMajority(topology.voters, isAlive)) return false
  const isHeld = (partition: number): boolean => replicasOf(topology.partitions[partition]!, 'write').includes(nodeId)
  if (quorumsMissing(topology, isAlive, site).some(isHeld)) return false
  const members = membersAfter(topology, [{ type: 'leave', nodeId, isDown: true }])
  return !isRefusal(members) && hasMajority(nextOf(topology, { members }).voters, isAlive)
}

/**
 * Advises the mildest removal that works. Say db1 and db2 of three members are down. The removal of
 * db1 alone would be refused, and with force it would leave a cluster that still has no majority.
 * So a forced removal names all members of the site that are down, and the voters that it needs.
 */
function removalAdvice(topology: Topology, member: TopologyMember, isAlive: IsAlive): string {
  if (isRemovable(topology, member, isAlive))
    return `Only if a node is lost for good, start a new one with --replaces ${member.nodeId}, or run: sunwise cluster remove ${member.nodeId}`
  const voters = hasMajority(topology.voters, isAlive) ? [] : topology.voters
  const lost = topology.members.flatMap(({ nodeId, site }) =>
    !isAlive(nodeId) && (site === member.site || voters.includes(nodeId)) ? nodeId : [],
  )
  const are = lost.length === 1 ? 'is' : 'are'
  const operands = `${lost.join(' ')} ${forceFlagsOf(topology, isAlive)}`
  return `Only if ${listOf(lost)} ${are} lost for good, and not just unreachable from here: sunwise cluster remove ${operands}`
}

/** Returns the outlooks of the first voter that has any, because two may decide while a link is broken. */
function outlooksIn({ voters }: Topology, reports: GatheredReports): readonly Outlook[] | undefined {
  return voters.map((voter) => reports.get(voter)?.healing?.outlooks).find((outlooks) => outlooks !== undefined)
}

/** Says which nodes the moves need, if some partition cannot move away from this member. */
function whyBlocked(
  topology: Topology,
  member: TopologyMember,
  isAlive: IsAlive,
  withRemoval: (advice: string) => string,
): string | undefined {
  if (!hasMajority(topology.voters, isAlive)) return withRemoval(`${noMajority.why}. ${noMajority.advice}`)
  const siteOf = siteLookupOf(topology)
  const missing = unsettledOf(topology)
    .filter(({ old }) => old.includes(member.nodeId))
    .map((partition) => missingOf(partition, isAlive, siteOf))
    .filter((nodes) => nodes.length > 0)
  if (missing.length === 0) return undefined
  const nodes = [...new Set(missing.flat())].sort()
  const [are, them] = nodes.length === 1 ? ['is', 'it'] : ['are', 'them']
  const why = `${missing.length} of its partitions cannot move while ${listOf(nodes)} ${are} down. Start ${them}`
  // If only receivers are missing, no data is at stake, and their own problems say what to do.
  return nodes.includes(member.nodeId) ? withRemoval(why) : why
}

/** Names the nodes that lack the space for partitions of this member. */
function whyNoSpace(topology: Topology, member: TopologyMember, reports: GatheredReports): string | undefined {
  const held = unsettledOf(topology).filter(({ old }) => old.includes(member.nodeId))
  const waiting = movesWithoutSpace(held, reports)
  return waiting && `its data does not fit on ${listOf(waiting.nodes)}. ${waiting.advice}`
}

/** Returns how many of the partitions wait for nodes that report a lack of space, and what helps. Undefined if none. */
export function movesWithoutSpace(
  partitions: Topology['partitions'],
  reports: GatheredReports,
): { readonly partitions: number; readonly nodes: readonly string[]; readonly advice: string } | undefined {
  const detailOf = (nodeId: string): string | undefined =>
    reports.get(nodeId)?.findings.find(({ kind }) => kind === 'noHeadroom')?.detail
  const lacking = partitions.map((each) => receiversOf(each).filter((nodeId) => detailOf(nodeId) !== undefined))
  const nodes = [...new Set(lacking.flat())].sort()
  if (nodes.length === 0) return undefined
  const disks = nodes.map((nodeId) => [nodeId, detailOf(nodeId)!] as const).filter(([, detail]) => detail !== 'memory')
  const advice = disks.length > 0 ? freeingAdvice(disks) : `Restart ${listOf(nodes)} with more --memory, or add a node`
  return { partitions: lacking.filter(({ length }) => length > 0).length, nodes, advice }
}

/** Returns why a node that was a member no longer is. */
export function departureOf(lifecycle: Pick<MemberLifecycle, 'state' | 'standing' | 'member'>): Departure {
  // A node that has stopped has no topology.
  if (lifecycle.member === undefined || lifecycle.state === 'removed') return 'removed'
  const { standing } = lifecycle
  if (standing === 'unknown') return 'forgotten'
  return standing === 'evicted' ? 'evicted' : 'removed'
}
