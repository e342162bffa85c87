/**
 * Previews a change of the members or of the replication factor: how much each node would hold, what
 * would move, and what the risks are.
 */

import { type Overload, overloadsOf } from './fair-shares.ts'
import { blockedMovesOf, isAliveOrJoining } from './moves.ts'
import { acksNeeded, readSet } from './replica-sets.ts'
import {
  type PartitionState,
  placedMembers,
  type Topology,
  type TopologyBucket,
  type TopologyRefusal,
} from './topology.ts'
import { changedFrom, changeMembers, changeReplicationFactor, type MemberChange } from './transitions.ts'

/** How many partitions a node holds, before and after the changes. */
export type NodeShare = {
  readonly nodeId: string
  readonly before: number
  readonly after: number
  /** Partitions that the node must receive from other nodes. */
  readonly receives: number
}

export type RiskCode =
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
  /** A node that stays in the cluster does not respond. */
  | 'NODE_DOWN'
  /** Planned moves wait for nodes that are down. */
  | 'MOVES_BLOCKED'
  /** A node would receive more data than its disk has space for. */
  | 'DISK_SPACE'
  /** Keys or writes that only this node has are lost with it. */
  | 'DATA_LOSS'

/** Why a change is not safe: a code for programs, a text for people. */
export type Risk = { readonly risk: RiskCode; readonly why: string }

export type ChangePlan = {
  /** All nodes from before and after, in the order of members. */
  readonly nodes: readonly NodeShare[]
  /** Includes moves that were planned earlier. */
  readonly replicasToMove: number
  readonly risks: readonly Risk[]
}

/**
 * Returns the effect of the changes, or why they are refused. Without changes: what is already
 * planned to move.
 */
export function planOf(
  topology: Topology,
  changes: readonly MemberChange[],
  isAlive: (nodeId: string) => boolean,
): ChangePlan | TopologyRefusal {
  const before = withMovesEnded(changedFrom(topology, changes))
  const after = changeMembers(before, changes)
  return 'refused' in after ? after : planBetween(before, after, isAlive)
}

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

function replicationFactorRisks(before: Topology, factor: number): readonly Risk[] {
  const risks: Risk[] = []
  const nodes = placedMembers(before).length
  if (factor > nodes) {
    const why = `Keys get only ${nodes} of ${factor} replicas until the cluster has ${factor} nodes`
    risks.push({ risk: 'TOO_FEW_NODES', why })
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
  return { nodes, replicasToMove, risks: risksOf(before, after, nodes, isAlive) }
}

/** Returns what is lost if a node is removed by force. */
export function forceRisks(topology: Topology, nodeId: string): readonly Risk[] {
  const { partitions } = topology
  const held = partitions.map((partition) => readSet(partition)).filter((list) => list.includes(nodeId))
  const only = held.filter((list) => list.length === 1).length
  const oneOfTwo = held.filter((list) => list.length === 2).length
  const risks: Risk[] = []
  if (only > 0) {
    const why = `${only} of ${partitions.length} partitions have their only replica on ${nodeId}: all their keys are lost`
    risks.push({ risk: 'DATA_LOSS', why })
  }
  if (oneOfTwo > 0) {
    const why = `${oneOfTwo} of ${partitions.length} partitions have one other replica: writes that it missed are lost`
    risks.push({ risk: 'DATA_LOSS', why })
  }
  const why = `Writes that only ${nodeId} has are lost`
  return risks.length > 0 ? risks : [{ risk: 'DATA_LOSS', why }]
}

/**
 * Returns the topology as it will be when the moves in progress have ended. Further moves are
 * planned from there.
 */
function withMovesEnded(topology: Topology): Topology {
  const ended = (partition: PartitionState): PartitionState =>
    partition.stage === 'stable' ? partition : { ...partition, stage: 'stable', old: partition.new }
  return { ...topology, batch: 0, isPlanDue: false, partitions: topology.partitions.map(ended) }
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
  const risks: Risk[] = []
  const { replicationFactor } = after
  // A joining member does not count: if its join is cancelled, nothing is lost.
  const present = before.members.filter(({ state }) => state === 'normal')
  const left = placedMembers(after)
  if (left.length < replicationFactor && left.length < present.length) {
    const why =
      `Only ${left.length} of ${present.length} nodes would be left: the cluster is set to ${replicationFactor} replicas, ` +
      `but its keys would have ${left.length}`
    risks.push({ risk: 'TOO_FEW_NODES', why })
  }
  const [zones, zonesLeft] = [zonesOf(present), zonesOf(left)]
  const isNobodyLeaving = left.length === after.members.length
  // Losing one of two zones is no risk if the change corrects a mistake: either some nodes had no
  // zone, or a zone was too small and its nodes only change their zone.
  const isCorrection = zones.size === 2 && (zones.has('') || (isNobodyLeaving && overloadsIn(before).length > 0))
  if (!isCorrection && Math.min(zonesLeft.size, replicationFactor) < Math.min(zones.size, replicationFactor)) {
    const lost = [...zones].filter((zone) => !zonesLeft.has(zone)).map((zone) => `"${zone}"`)
    const why =
      `No node would be left in zone ${lost.join(', ')}: ` +
      `replicas of a key would span ${zonesLeft.size} instead of ${Math.min(zones.size, replicationFactor)} zones`
    risks.push({ risk: 'FEWER_ZONES', why })
  }
  risks.push(...unevenZoneRisks(before, after, nodes))
  for (const { nodeId } of nodes) {
    // A node that is not a member yet is not monitored, so its silence means nothing.
    const isMember = before.members.some((member) => member.nodeId === nodeId)
    if (!isMember || isAlive(nodeId) || !left.some((member) => member.nodeId === nodeId)) continue
    risks.push({ risk: 'NODE_DOWN', why: `${nodeId} does not respond: its keys have one replica fewer` })
  }
  return [...risks, ...blockedRisks(after, isAliveOrJoining(before, isAlive))]
}

function overloadsIn(topology: Topology): readonly Overload[] {
  return overloadsOf(placedMembers(topology), topology.replicationFactor, topology.partitions.length)
}

/** Returns a risk for each zone whose nodes would receive partitions, and be more overloaded than now. */
function unevenZoneRisks(before: Topology, after: Topology, nodes: readonly NodeShare[]): readonly Risk[] {
  const percentOf = ({ share, byWeight }: Overload): number => Math.round(100 * (share / byWeight - 1))
  const percents = new Map(overloadsIn(before).map((overload) => [overload.member.zone, percentOf(overload)]))
  const growing = new Set(nodes.flatMap((node) => (node.after > node.before ? node.nodeId : [])))
  const advice = zonesOf(placedMembers(after)).has('')
    ? 'Give a zone to all nodes or to none'
    : 'Give all zones about the same number of nodes'
  const risks = new Map<string, Risk>()
  for (const overload of overloadsIn(after)) {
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
