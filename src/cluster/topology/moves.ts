/**
 * How partitions move to other nodes, as pure functions. Each transition takes a topology and
 * returns the next one. move-driver.ts decides when a transition is due.
 *
 * Planned moves are carried out in waves. The partitions of a wave go through the stages of
 * topology.ts together. The next wave starts when this one has ended. A transition names the wave
 * and the stage that it starts from. So two drivers at once, or a late one, cannot skip a stage.
 *
 * Before a transition, nodes have work to do (`workOf`). The rules apply to each group of replicas
 * that changes (replica-sets.ts). So a move within one site needs no other site. If a list only
 * changes its order, no data moves, and the driver waits for no node.
 */

import { assert } from '../../base/assert.ts'
import type { Infer } from '../../base/shape.ts'
import { ClusterLimits } from '../../config.ts'
import type { moveProgressShape } from './move-messages.ts'
import { majorityOf } from './paxos.ts'
import { type GroupChange, groupChangesOf, hasMajority } from './replica-sets.ts'
import { replicasFor, type SiteOf, siteLookupOf } from './sites.ts'
import {
  isSettled,
  nextOf,
  type PartitionState,
  planned,
  refusal,
  type Stage,
  stages,
  type Topology,
  type TopologyRefusal,
  withSpans,
} from './topology.ts'

/** The moves that a transition applies to. */
export type MoveTransition = { readonly wave: number; readonly from: Stage }

/** Returns the stage of the moves in progress, or `stable` if there are none. */
export function stageOfMoves({ partitions }: Topology): Stage {
  return partitions.find(({ stage }) => stage !== 'stable')?.stage ?? 'stable'
}

/** Caches the results of `unsettledOf`, which ticks call often. A topology never changes. */
const unsettled = new WeakMap<Topology['partitions'], Topology['partitions']>()

/** Returns the partitions that move or are planned to. */
export function unsettledOf({ partitions }: Topology): Topology['partitions'] {
  let found = unsettled.get(partitions)
  if (found === undefined) {
    found = partitions.filter((partition) => !isSettled(partition))
    unsettled.set(partitions, found)
  }
  return found
}

export function movesLeft(topology: Topology): number {
  return unsettledOf(topology).length
}

/**
 * Starts to move up to `count` of the partitions that can move now. They are taken from all over
 * the ring, so that all shards of a node take part.
 */
export function beginMoves(
  topology: Topology,
  count: number = ClusterLimits.movingPartitionsMax,
  canMove: (partition: PartitionState) => boolean = () => true,
): Topology | TopologyRefusal {
  if (topology.wave !== 0)
    return refusal('MOVES_UNDER_WAY', 'Cannot start moving partitions: earlier moves are still in progress')
  const waiting = [...topology.partitions.entries()].flatMap(([index, partition]) =>
    !isSettled(partition) && canMove(partition) ? [index] : [],
  )
  if (waiting.length === 0)
    return refusal('NOTHING_TO_MOVE', 'Cannot start moving partitions: no planned move is possible')
  const taken = Math.min(Math.max(1, Math.floor(count)), ClusterLimits.movingPartitionsMax, waiting.length)
  const chosen = new Set(
    Array.from({ length: taken }, (_, position) => waiting[Math.floor((position * waiting.length) / taken)]!),
  )
  const epoch = topology.epoch + 1
  const partitions = topology.partitions.map((partition, index) =>
    chosen.has(index) ? atStage(partition, 'writeBothReadOld', epoch) : partition,
  )
  return nextOf(topology, { partitions, wave: epoch })
}

/** Takes the moves in progress to the next stage. After the last stage they have ended. */
export function advanceMoves(topology: Topology, transition: MoveTransition): Topology | TopologyRefusal {
  const stage = stageOfMoves(topology)
  if (topology.wave === 0 || topology.wave !== transition.wave || stage !== transition.from)
    return refusal(
      'STAGE_PASSED',
      `Cannot advance wave ${transition.wave}: it is no longer at stage ${transition.from}`,
    )
  assert(stage !== 'stable', 'A wave must have moving partitions')
  const epoch = topology.epoch + 1
  if (stage !== 'cleanUp') {
    const following = stages[stages.indexOf(stage) + 1]!
    return nextOf(topology, { partitions: moved(topology, (partition) => atStage(partition, following, epoch)) })
  }
  const settled = (partition: PartitionState): PartitionState =>
    withSpans({ ...atStage(partition, 'stable', epoch), old: partition.new }, partition.newSpans, partition.newSpans)
  return ended(topology, moved(topology, settled))
}

/** Rolls back the moves in progress, unless the new replicas are already read. They stay planned. */
export function abortMoves(topology: Topology, wave: number): Topology | TopologyRefusal {
  if (topology.wave === 0 || topology.wave !== wave)
    return refusal('STAGE_PASSED', `Cannot abort wave ${wave}: it has ended`)
  if (!canRollBack(stageOfMoves(topology)))
    return refusal('STAGE_PASSED', `Cannot abort wave ${wave}: the new replicas already serve reads`)
  return ended(
    topology,
    moved(topology, (partition) => rolledBack(partition, topology.epoch + 1)),
  )
}

/** Whether moves at this stage can be rolled back, because the new replicas are not read yet. */
export function canRollBack(stage: Stage): boolean {
  return stage === 'writeBothReadOld' || stage === 'streaming'
}

/** Whether a move has yet to fill the partition on one of these nodes. */
export function isMovingIn({ stage, old, new: added }: PartitionState, nodes: readonly string[]): boolean {
  return canRollBack(stage) && nodes.some((node) => added.includes(node) && !old.includes(node))
}

/** Returns the nodes that a planned or running move has yet to fill. */
export function receiversOf({ stage, old, new: added }: PartitionState): readonly string[] {
  return stage === 'stable' || canRollBack(stage) ? added.filter((nodeId) => !old.includes(nodeId)) : []
}

/**
 * Whether a planned or running move is a **rebuild**, which gives a partition a copy that it lacks.
 * A move from A, B and C to A, B and D is one if C is down, and so is a move from only A and B. The
 * first copies in a new site do not count, because the other sites have all of theirs.
 */
export function isRebuild(partition: PartitionState, isAlive: (nodeId: string) => boolean, siteOf: SiteOf): boolean {
  return receiversOf(partition).some((receiver) => {
    const isInSite = (nodeId: string): boolean => siteOf(nodeId) === siteOf(receiver)
    const old = partition.old.filter(isInSite)
    return old.length > 0 && old.filter(isAlive).length < partition.new.filter(isInSite).length
  })
}

/** Returns the partition with its move rolled back. */
export function rolledBack(partition: PartitionState, epoch: number): PartitionState {
  return partition.stage === 'stable' ? partition : atStage(partition, 'stable', epoch)
}

function ended(topology: Topology, partitions: readonly PartitionState[]): Topology {
  const next = nextOf(topology, { partitions, wave: 0 })
  return next.isPlanDue ? planned(next) : next
}

function moved(topology: Topology, change: (partition: PartitionState) => PartitionState): readonly PartitionState[] {
  return topology.partitions.map((partition) => (partition.stage === 'stable' ? partition : change(partition)))
}

/**
 * Moves a partition to `stage`. Refuses requests from before the previous stage began, and at a
 * fence also those of the previous stage (replica-sets.ts).
 */
function atStage(partition: PartitionState, stage: Stage, epoch: number): PartitionState {
  assert(epoch >= partition.since, 'A stage must not begin before the previous one')
  const isFence = stage === 'writeBothReadOld' || stage === 'writeBothReadNew'
  return { ...partition, stage, since: epoch, minEpoch: isFence ? epoch : partition.since }
}

/** The node must exchange data with `needed` of the `others`. */
export type MoveWork = { readonly others: readonly string[]; readonly needed: number }

/** Returns what the current stage requires of one replica besides the barrier. It must do all of it. */
export function workOf(partition: PartitionState, nodeId: string, siteOf: SiteOf): readonly MoveWork[] {
  const { stage, old, new: added } = partition
  if (stage === 'cleanUp' && old.includes(nodeId) && !added.includes(nodeId)) return [handOverTo(added, nodeId, siteOf)]
  if (stage !== 'streaming') return []
  return groupChangesOf(partition, siteOf)
    .filter((change) => catchesUp(change, nodeId))
    .map(({ from }) => ({
      others: from.filter((other) => other !== nodeId),
      needed: majorityOf(from.length) - (from.includes(nodeId) ? 1 : 0),
    }))
}

/** Returns the work of a node that gives its data to these replicas. It stays within its site if it can. */
export function handOverTo(replicas: readonly string[], nodeId: string, siteOf: SiteOf): MoveWork {
  const others = replicasFor(replicas, siteOf(nodeId), siteOf)
  return { others, needed: majorityOf(others.length) }
}

/**
 * Whether a majority of each changing group has reached the current stage. Requests at an earlier
 * stage can then no longer succeed. At `cleanUp` the old groups no longer count: the next stage
 * reads and writes the same nodes.
 */
export function isMajorityAt(partition: PartitionState, isThere: (nodeId: string) => boolean, siteOf: SiteOf): boolean {
  return groupChangesOf(partition, siteOf).every(
    ({ from, to }) => (partition.stage === 'cleanUp' || hasMajority(from, isThere)) && hasMajority(to, isThere),
  )
}

/**
 * Returns the unreachable nodes that block a partition's move: nodes that must catch up, and nodes
 * in a changing group that has no reachable majority. Such a node may hold data that no other has.
 */
export function missingOf(
  partition: PartitionState,
  isResponsive: (nodeId: string) => boolean,
  siteOf: SiteOf,
): readonly string[] {
  const { stage, old, new: added } = partition
  if (old.every(isResponsive) && added.every(isResponsive)) return []
  const isFilled = stage !== 'stable' && !canRollBack(stage)
  const changes = groupChangesOf(partition, siteOf)
  const isNeeded = (nodeId: string): boolean =>
    changes.some(
      (change) =>
        (change.to.includes(nodeId) && !hasMajority(change.to, isResponsive)) ||
        (stage !== 'cleanUp' && change.from.includes(nodeId) && !hasMajority(change.from, isResponsive)) ||
        (!isFilled && catchesUp(change, nodeId)),
    )
  const nodes = [...old, ...added.filter((nodeId) => !old.includes(nodeId))]
  return nodes.filter((nodeId) => !isResponsive(nodeId) && isNeeded(nodeId))
}

/**
 * Whether a node must catch up with a majority of the old group before reads go to the new one.
 * Every added node must. If the group gets smaller, so do its quorums. Then the remaining nodes
 * must too, because they may lack writes that a quorum of the larger group accepted.
 */
function catchesUp({ from, to }: GroupChange, nodeId: string): boolean {
  return to.includes(nodeId) && (to.length < from.length || !from.includes(nodeId))
}

export type MoveProgress = Infer<typeof moveProgressShape>

/** Partitions that cannot move until nodes that are down come back, or are removed by force. */
export type BlockedMoves = {
  readonly partitions: number
  readonly nodes: readonly string[]
  /** The problem and what to do about it, for people. */
  readonly why: string
}

/** Returns what cannot move while some nodes are down, or undefined. */
export function blockedMovesOf(
  topology: Topology,
  isResponsive: (nodeId: string) => boolean,
): BlockedMoves | undefined {
  if (topology.members.every(({ nodeId }) => isResponsive(nodeId))) return undefined
  const missing = unsettledOf(topology)
    .map((partition) => missingOf(partition, isResponsive, siteLookupOf(topology)))
    .filter((nodes) => nodes.length > 0)
  if (missing.length === 0) return undefined
  const nodes = [...new Set(missing.flat())].sort()
  const what = `${missing.length} of ${topology.partitions.length} partitions cannot move while`
  const [site, ...others] = new Set(nodes.map(siteLookupOf(topology)))
  const isSiteDown =
    others.length === 0 &&
    topology.members.some((member) => member.site !== site) &&
    topology.members.every((member) => member.site !== site || !isResponsive(member.nodeId))
  const [are, them] = nodes.length === 1 ? ['is', 'it'] : ['are', 'them']
  const why = isSiteDown
    ? `${what} the site "${site}" is unreachable; this change needs it, so check the link and its nodes`
    : `${what} ${nodes.join(' and ')} ${are} down; start ${them}, or see "sunwise status" for how to remove ${them}`
  return { partitions: missing.length, nodes, why }
}

/** Counts nodes that a change has just added as alive, because they are not monitored yet. */
export function isAliveOrJoining(before: Topology, isAlive: (nodeId: string) => boolean): (nodeId: string) => boolean {
  const known = new Set(before.members.map(({ nodeId }) => nodeId))
  return (nodeId) => !known.has(nodeId) || isAlive(nodeId)
}

/**
 * Returns the nodes that the moves wait for, without duplicates. If there are none, the next
 * transition is due. `reported`: the progress that nodes have reported.
 */
export function waitsOf(
  topology: Topology,
  reported: ReadonlyMap<string, MoveProgress>,
  isResponsive: (nodeId: string) => boolean,
): readonly string[] {
  const siteOf = siteLookupOf(topology)
  const isAwaited = (partition: PartitionState, nodeId: string): boolean => {
    if (!isResponsive(nodeId)) return missingOf(partition, isResponsive, siteOf).includes(nodeId)
    const progress = reported.get(nodeId)
    if (progress === undefined || progress.epoch < partition.since) return true
    const isDone = progress.epoch === topology.epoch && progress.isDone
    return !isDone && workOf(partition, nodeId, siteOf).length > 0
  }
  const waits = new Set<string>()
  for (const partition of new Set(unsettledOf(topology))) {
    if (topology.wave !== 0 && partition.stage === 'stable') continue
    for (const nodeId of new Set([...partition.old, ...partition.new])) {
      if (!waits.has(nodeId) && isAwaited(partition, nodeId)) waits.add(nodeId)
    }
  }
  return [...waits]
}
