/** Describes for the status what the cluster does about a member that is down, and about one that returns. */
import type { Outlook } from '../../cluster/healing/healing-report.ts'
import type { GatheredReports } from '../../cluster/reports.ts'
import type { NodeHealing } from '../../cluster/status.ts'
import { withNames } from '../../cluster/topology/member-names.ts'
import { blockedMovesOf, missingOf, unsettledOf } from '../../cluster/topology/moves.ts'
import { hasMajority } from '../../cluster/topology/replica-sets.ts'
import { siteLookupOf } from '../../cluster/topology/sites.ts'
import type { Topology, TopologyMember } from '../../cluster/topology/topology.ts'
import type { MemberLifecycle } from '../../member/lifecycle/member-lifecycle.ts'

/** See cluster/topology/former-members.ts. */
export type Departure = 'removed' | 'evicted' | 'forgotten'

type IsAlive = (nodeId: string) => boolean

const noMajority: NodeHealing = {
  state: 'waits',
  reason: 'noMajority',
  why: 'no majority of the voters responds',
  advice: 'Start the missing nodes, or check the network',
}

/**
 * Returns the outlook of a member that sent no report. Undefined if the node that decides still
 * reaches it, or if that node has only just failed and no other has taken over.
 */
export function healingOf(
  topology: Topology,
  { nodeId, state, eviction }: TopologyMember,
  reports: GatheredReports,
  isAlive: IsAlive,
): NodeHealing | undefined {
  // A busy node may miss one report. That is no reason to advise a forced removal.
  const responds: IsAlive = (each) => reports.has(each) || isAlive(each)
  if (eviction !== undefined) return { state: 'rebuilding', blocked: whyBlocked(topology, nodeId, responds) }
  if (state === 'leaving') return undefined
  const outlooks = outlooksIn(topology, reports)
  if (outlooks === undefined)
    return topology.healAfterMs === 0 || hasMajority(topology.voters, responds) ? undefined : noMajority
  const outlook = outlooks.find((each) => each.nodeId === nodeId)
  if (outlook?.wait === undefined) return outlook && { state: 'due', dueInMs: outlook.dueInMs }
  const { reason, why, advice } = outlook.wait
  return { state: 'waits', reason, why: withNames(why, topology), advice: withNames(advice, topology) }
}

/** Returns the outlooks of the first voter that has any, because two may decide while a link is broken. */
function outlooksIn({ voters }: Topology, reports: GatheredReports): readonly Outlook[] | undefined {
  return voters.map((voter) => reports.get(voter)?.healing?.outlooks).find((outlooks) => outlooks !== undefined)
}

/** Says which nodes the moves need, if some partition cannot move away from this member. */
function whyBlocked(topology: Topology, nodeId: string, isAlive: IsAlive): string | undefined {
  const siteOf = siteLookupOf(topology)
  const isBlocked = unsettledOf(topology).some(
    (partition) => partition.old.includes(nodeId) && missingOf(partition, isAlive, siteOf).length > 0,
  )
  return isBlocked ? withNames(blockedMovesOf(topology, isAlive)!.why, topology) : undefined
}

/** Returns why a node that was a member no longer is. */
export function departureOf(lifecycle: Pick<MemberLifecycle, 'state' | 'standing' | 'member'>): Departure {
  // A node that has stopped has no topology.
  if (lifecycle.member === undefined || lifecycle.state === 'removed') return 'removed'
  const { standing } = lifecycle
  if (standing === 'unknown') return 'forgotten'
  return standing === 'evicted' ? 'evicted' : 'removed'
}
