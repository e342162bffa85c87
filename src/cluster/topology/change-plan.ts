/**
 * Previews a change of the members, the replication factor or the home: how much each node would
 * hold, what would move, and what the risks are.
 */

import type { TopologyBucket } from '../../model/bucket-shape.ts'
import { type Overload, overloadsOf } from './fair-shares.ts'
import { blockedMovesOf, isAliveOrJoining } from './moves.ts'
import { majorityOf } from './paxos.ts'
import { acksNeeded, type Group, readGroups, readSet } from './replica-sets.ts'
import { everySite, siteLookupOf, siteNamesOf, strongScope } from './sites.ts'
import {
  isRefusal,
  isSettled,
  type PartitionState,
  placedMembers,
  planned,
  type Topology,
  type TopologyMember,
  type TopologyRefusal,
  withSpans,
} from './topology.ts'
import {
  changedFrom,
  changeHome,
  changeMembers,
  changeReplicationFactor,
  finish,
  type MemberChange,
} from './transitions.ts'

/** How many partitions a node holds, before and after the changes. */
type NodeShare = {
  readonly nodeId: string
  readonly before: number
  readonly after: number
  /** Partitions that the node must receive from other nodes. */
  readonly receives: number
}

type RiskCode =
  /** Fewer nodes are left than the replication factor. */
  | 'TOO_FEW_NODES'
  /** Keys would have fewer replicas, because the replication factor is lowered. */
  | 'FEWER_REPLICAS'
  /** The reads of a bucket would no longer be sure to reach a replica of each write. */
  | 'NO_QUORUM_OVERLAP'
  /** The replicas of a key would be in fewer zones than now. */
  | 'FEWER_ZONES'
  /** The nodes of a small zone would hold more than their weights say. */
  | 'UNEVEN_ZONES'
  /** Strong buckets span sites now, and would no longer survive the loss of their home. */
  | 'SPAN_ENDS'
  /** A node that stays in the cluster, or waits to join it, does not respond. */
  | 'NODE_DOWN'
  /** Planned moves wait for nodes that are down. */
  | 'MOVES_BLOCKED'
  /** A node would receive more data than its disk has space for, or than its memory can index. */
  | 'DISK_SPACE'
  | 'MEMORY'
  /** Keys or writes that only this node has are lost with it. */
  | 'DATA_LOSS'
  /** A former member may hand over versions of keys whose tombstones are gone. */
  | 'OLD_DATA'
  /** The change bypasses the voters, which may continue as a second cluster. */
  | 'TWO_CLUSTERS'

/** Why a change is not safe: a code for programs, a text for people. */
export type Risk = { readonly risk: RiskCode; readonly why: string }

export type ChangePlan = {
  /** All nodes from before and after, in the order of members. */
  readonly nodes: readonly NodeShare[]
  /** Includes moves that were planned earlier. */
  readonly replicasToMove: number
  readonly risks: readonly Risk[]
  /** The topology with the changes, before any data has moved. */
  readonly changed: Topology
}

/** Returns the effect of the changes, or why they are refused. Without changes: what is already planned to move. */
export function planOf(
  topology: Topology,
  changes: readonly MemberChange[],
  isAlive: (nodeId: string) => boolean,
): ChangePlan | TopologyRefusal {
  const before = withMovesEnded(changedFrom(topology, changes))
  const after = changeMembers(before, changes)
  if ('refused' in after) return after
  const plan = planBetween(before, after, isAlive)
  return { ...plan, risks: [...unsentRisks(changes, isAlive), ...plan.risks] }
}

/** Returns the node that a change removes, if any. */
function leaverOf(change: MemberChange): string | undefined {
  if (change.type === 'leave') return change.nodeId
  return change.type === 'replace' ? change.leaver : undefined
}

/** Returns a risk for each node that leaves while it is unreachable, because it cannot hand over its writes. */
function unsentRisks(changes: readonly MemberChange[], isAlive: (nodeId: string) => boolean): readonly Risk[] {
  return changes.flatMap((change): Risk[] => {
    const nodeId = leaverOf(change)
    if (nodeId === undefined || isAlive(nodeId)) return []
    const writes = 'acknowledged writes that no other node has: degraded ones, or those with w below a majority'
    return [{ risk: 'DATA_LOSS', why: `${nodeId} does not respond, and may have ${writes}. ${howToSave([nodeId])}` }]
  })
}

const howToSave = (nodeIds: readonly string[]): string =>
  nodeIds.length === 1
    ? `To save the writes of ${nodeIds[0]} in available buckets, keep its data directory. Run it where it ` +
      'reaches the cluster, also after the removal, until its status says that it has handed over all data'
    : 'To save the writes of these nodes in available buckets, keep their data directories. Run them where they ' +
      'reach the cluster, also after the removal, until the status of each says that it has handed over all data'

/** Returns the effect of another replication factor, or why it is refused. */
export function planOfReplicationFactor(
  topology: Topology,
  replicationFactor: number,
  isAlive: (nodeId: string) => boolean,
): ChangePlan | TopologyRefusal {
  const before = withMovesEnded(topology)
  const after = changeReplicationFactor(before, replicationFactor)
  if ('refused' in after) return after
  const plan = planBetween(before, after, isAlive)
  return { ...plan, risks: [...replicationFactorRisks(before, replicationFactor), ...plan.risks] }
}

/** Returns the effect of another home for the strong buckets, or why it is refused. */
export function planOfHome(
  topology: Topology,
  home: string,
  spans: boolean,
  isAlive: (nodeId: string) => boolean,
): ChangePlan | TopologyRefusal {
  const before = withMovesEnded(topology)
  const after = changeHome(before, home, spans)
  return 'refused' in after ? after : planBetween(before, after, isAlive)
}

const membersIn = (members: readonly TopologyMember[], name: string): readonly TopologyMember[] =>
  members.filter(({ site }) => site === name)

/** Returns the words that name a site in a text, unless the cluster has only one. */
const inSite = (topology: Topology, site: string): string =>
  siteNamesOf(topology).length > 1 ? ` in the site "${site}"` : ''

function replicationFactorRisks(before: Topology, factor: number): readonly Risk[] {
  const risks: Risk[] = []
  for (const [site, { length }] of Map.groupBy(placedMembers(before), (member) => member.site)) {
    const why = `Keys get only ${length} of ${factor} replicas until the cluster has ${factor} nodes${inSite(before, site)}`
    if (factor > length) risks.push({ risk: 'TOO_FEW_NODES', why })
  }
  if (factor < before.replicationFactor) {
    const spare = factor - acksNeeded('quorum', factor)
    const effect = factor === 1 ? 'a lost disk loses its keys' : `a quorum fails with ${spare + 1} of them down`
    const why = `The replicas of each key drop from ${before.replicationFactor} to ${factor}: ${effect}`
    risks.push({ risk: 'FEWER_REPLICAS', why })
  }
  const overlaps = ({ r, w }: TopologyBucket, replicas: number): boolean =>
    acksNeeded(r, replicas) + acksNeeded(w, replicas) > replicas
  for (const bucket of before.buckets) {
    if (!overlaps(bucket, before.replicationFactor) || overlaps(bucket, factor)) continue
    const why = `Bucket "${bucket.name}" has r=${bucket.r} and w=${bucket.w}: with ${factor} replicas, its reads may miss acknowledged writes`
    risks.push({ risk: 'NO_QUORUM_OVERLAP', why })
  }
  return risks
}

function planBetween(before: Topology, after: Topology, isAlive: (nodeId: string) => boolean): ChangePlan {
  const nodes = sharesOf(before, after)
  const replicasToMove = nodes.reduce((sum, { receives }) => sum + receives, 0)
  return { nodes, replicasToMove, risks: risksOf(before, after, nodes, isAlive), changed: after }
}

/** Returns what is lost if nodes are removed by force. */
export function forceRisks(topology: Topology, ...nodeIds: readonly string[]): readonly Risk[] {
  const { partitions, members, buckets } = topology
  const siteOf = siteLookupOf(topology)
  const names = nodeIds.join(', ')
  const leftOf = (group: Group): number => group.filter((nodeId) => !nodeIds.includes(nodeId)).length
  // After an earlier removal, a write may be on only half of a group.
  const mayLose = (group: Group): boolean => {
    const left = leftOf(group)
    if (left === 0) return true
    return left < group.length && Math.ceil(group.length / 2) - (group.length - left) + majorityOf(left) <= left
  }
  const shareOf = (test: (partition: PartitionState) => boolean): string | undefined => {
    const { length } = partitions.filter(test)
    return length === 0 ? undefined : `${length} of ${partitions.length} partitions`
  }
  const only = shareOf((partition) => leftOf(readSet(partition)) === 0)
  const few = shareOf((partition) =>
    readGroups(partition, everySite, siteOf).some((group) => leftOf(group) > 0 && mayLose(group)),
  )
  const strong = shareOf((partition) => readGroups(partition, strongScope, siteOf).some(mayLose))
  const lostSites = siteNamesOf(topology).filter((site) =>
    membersIn(members, site).every(({ nodeId }) => nodeIds.includes(nodeId)),
  )
  const strongNames = buckets.flatMap(({ name, consistency }) => (consistency === 'strong' ? `"${name}"` : []))
  const hasMajority = partitions.every((partition) =>
    readGroups(partition, strongScope, siteOf).every((group) => leftOf(group) >= majorityOf(group.length)),
  )
  const texts = [
    only && `${only} have their only replica on ${names}: all their keys are lost`,
    few && `${few} have too few other replicas: writes that these missed are lost`,
    ...lostSites.map((site) => `Writes that the site "${site}" had not yet sent to another site are lost`),
    strong &&
      `In ${strong}, the strong buckets may lose acknowledged writes, or parts of transactions: ${strongNames.join(', ')}` +
        (hasMajority && topology.spans
          ? '. To keep them, first move the home to a site that is left, without --span'
          : '. A counter can go back, and a lock can have two holders'),
  ].filter((text) => text !== undefined)
  const isAlone = nodeIds.length === 1
  if (texts.length === 0) texts.push(`Writes that only ${names} ${isAlone ? 'has' : 'have'} are lost`)
  return [...texts, howToSave(nodeIds)].map((why) => ({ risk: 'DATA_LOSS', why }))
}

/** Returns the topology as it will be when the moves in progress have ended. Further moves are planned from there. */
function withMovesEnded(topology: Topology): Topology {
  const ended = (partition: PartitionState): PartitionState =>
    partition.stage === 'stable'
      ? partition
      : withSpans({ ...partition, stage: 'stable', old: partition.new }, partition.newSpans, partition.newSpans)
  return { ...topology, wave: 0, isPlanDue: false, partitions: topology.partitions.map(ended) }
}

/** Returns the topology as it will be when all planned moves have ended, and all members have joined or left. */
export function settledOf(topology: Topology): Topology {
  const isAtRest = topology.partitions.every(isSettled) && !topology.isPlanDue
  const moved = isAtRest ? topology : withSettled(planned(withMovesEnded(topology)))
  const finished = finish(moved)
  return isRefusal(finished) ? moved : finished
}

function withSettled(topology: Topology): Topology {
  const partitions = topology.partitions.map((partition) =>
    withSpans({ ...partition, old: partition.new }, partition.newSpans, partition.newSpans),
  )
  return { ...topology, partitions }
}

function sharesOf(before: Topology, after: Topology): readonly NodeShare[] {
  const shares = new Map<string, { before: number; after: number; receives: number }>()
  for (const { members } of [before, after])
    for (const { nodeId } of members) shares.set(nodeId, { before: 0, after: 0, receives: 0 })
  for (const [partition, { old }] of before.partitions.entries()) {
    for (const nodeId of old) shares.get(nodeId)!.before++
    for (const nodeId of after.partitions[partition]!.new) {
      const share = shares.get(nodeId)!
      share.after++
      if (!old.includes(nodeId)) share.receives++
    }
  }
  return [...shares].map(([nodeId, share]) => ({ nodeId, ...share }))
}

function risksOf(
  before: Topology,
  after: Topology,
  nodes: readonly NodeShare[],
  isAlive: (nodeId: string) => boolean,
): readonly Risk[] {
  const left = placedMembers(after)
  const risks = siteNamesOf({ ...after, members: left }).flatMap((site) => placementRisks(before, after, nodes, site))
  if (before.spans && !after.spans) {
    const why = `The strong buckets would no longer span sites: they stop if the site "${after.home}" is lost`
    risks.push({ risk: 'SPAN_ENDS', why })
  }
  for (const { nodeId } of nodes) {
    // A node that is not a member yet is not monitored, so its silence means nothing.
    const isMember = before.members.some((member) => member.nodeId === nodeId)
    if (!isMember || isAlive(nodeId) || !left.some((member) => member.nodeId === nodeId)) continue
    risks.push({ risk: 'NODE_DOWN', why: `${nodeId} does not respond: its keys have one replica fewer` })
  }
  return [...risks, ...blockedRisks(after, isAliveOrJoining(before, isAlive))]
}

/** Returns the risks for the replicas in one site. */
function placementRisks(before: Topology, after: Topology, nodes: readonly NodeShare[], site: string): readonly Risk[] {
  const risks: Risk[] = []
  const { replicationFactor } = after
  // A joining member does not count: if its join is cancelled, nothing is lost.
  const present = membersIn(before.members, site).filter(({ state }) => state === 'normal')
  const left = membersIn(placedMembers(after), site)
  if (left.length < replicationFactor && left.length < present.length) {
    const why =
      `Only ${left.length} of ${present.length} nodes would be left${inSite(after, site)}: ` +
      `the cluster is set to ${replicationFactor} replicas, but its keys would have ${left.length}`
    risks.push({ risk: 'TOO_FEW_NODES', why })
  }
  const [zones, zonesLeft] = [zonesOf(present), zonesOf(left)]
  const isNobodyLeaving = left.length === membersIn(after.members, site).length
  // Losing one of two zones is no risk if the change corrects a mistake: either some nodes had no
  // zone, or a zone was too small and its nodes only change their zone.
  const isCorrection = zones.size === 2 && (zones.has('') || (isNobodyLeaving && overloadsIn(before, site).length > 0))
  if (!isCorrection && Math.min(zonesLeft.size, replicationFactor) < Math.min(zones.size, replicationFactor)) {
    const lost = [...zones].filter((zone) => !zonesLeft.has(zone)).map((zone) => `"${zone}"`)
    const why =
      `No node would be left in zone ${lost.join(', ')}${inSite(after, site)}: ` +
      `replicas of a key would span ${zonesLeft.size} instead of ${Math.min(zones.size, replicationFactor)} zones`
    risks.push({ risk: 'FEWER_ZONES', why })
  }
  return [...risks, ...unevenZoneRisks(before, after, nodes, site)]
}

function overloadsIn(topology: Topology, site: string): readonly Overload[] {
  const members = membersIn(placedMembers(topology), site)
  return members.length === 0 ? [] : overloadsOf(members, topology.replicationFactor, topology.partitions.length)
}

/** Returns a risk for each zone whose nodes would receive partitions, and be more overloaded than now. */
function unevenZoneRisks(
  before: Topology,
  after: Topology,
  nodes: readonly NodeShare[],
  site: string,
): readonly Risk[] {
  const percentOf = ({ share, byWeight }: Overload): number => Math.round(100 * (share / byWeight - 1))
  const percents = new Map(overloadsIn(before, site).map((overload) => [overload.member.zone, percentOf(overload)]))
  const growing = new Set(nodes.flatMap((node) => (node.after > node.before ? node.nodeId : [])))
  const advice = zonesOf(membersIn(placedMembers(after), site)).has('')
    ? 'Give a zone to all nodes or to none'
    : 'Give all zones about the same number of nodes'
  const risks = new Map<string, Risk>()
  for (const overload of overloadsIn(after, site)) {
    const { nodeId, zone } = overload.member
    if (!growing.has(nodeId) || percentOf(overload) <= (percents.get(zone) ?? 0)) continue
    const why =
      `${nodeId} would hold ${Math.round(overload.share)} of ${after.partitions.length} partitions, ` +
      `${percentOf(overload)}% more than its share, because few nodes have ${zone === '' ? 'no zone' : `zone "${zone}"`}. ${advice}`
    risks.set(zone, { risk: 'UNEVEN_ZONES', why })
  }
  return [...risks.values()]
}

/** Returns a risk if nodes that are down block planned moves. */
export function blockedRisks(after: Topology, isAlive: (nodeId: string) => boolean): readonly Risk[] {
  const blocked = blockedMovesOf(after, isAlive)
  return blocked === undefined ? [] : [{ risk: 'MOVES_BLOCKED', why: blocked.why }]
}

function zonesOf(members: readonly { readonly zone: string }[]): ReadonlySet<string> {
  return new Set(members.map(({ zone }) => zone))
}
