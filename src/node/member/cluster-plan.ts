/**
 * Describes the effects of member changes as plain data for documents. Bytes and times are
 * estimates, based on what members hold now.
 */

import type { PlanJson } from '../../cluster/documents.ts'
import type { GatheredReports } from '../../cluster/reports.ts'
import { replicaBytesOf, spaceRisksOf } from '../../cluster/space-risks.ts'
import { blockedRisks, type ChangePlan, forceRisks, planOf, type Risk } from '../../cluster/topology/change-plan.ts'
import { explainedWithNames } from '../../cluster/topology/member-names.ts'
import { durationMsOf } from '../../cluster/topology/move-driver.ts'
import { isAliveOrJoining, movesLeft } from '../../cluster/topology/moves.ts'
import { hasMajority, readSet } from '../../cluster/topology/replica-sets.ts'
import { siteLookupOf, siteNamesOf } from '../../cluster/topology/sites.ts'
import {
  isRefusal,
  type PartitionState,
  placedMembers,
  type Topology,
  type TopologyRefusal,
  withSpans,
} from '../../cluster/topology/topology.ts'
import { forceRemove, type MemberChange } from '../../cluster/topology/transitions.ts'
import { compareNames } from '../../model/names.ts'
import { fewCopiesNotesAfter } from '../monitoring/status/few-copies.ts'
import { changeDocument } from './cluster-report.ts'
import { waitingLabel } from './waiting-notes.ts'

export type PlanContext = {
  readonly topology: Topology
  readonly reports: GatheredReports
  readonly isAlive: (nodeId: string) => boolean
  /** Bytes per second that a node spends on moves. */
  readonly bytesPerSecond: number
}

/** Returns the document of a preview: the changes, the data that they move, how long that takes, and the risks. */
export function planDocument(
  { topology, reports, isAlive, bytesPerSecond }: PlanContext,
  changes: readonly MemberChange[],
  plan: ChangePlan | TopologyRefusal = planOf(topology, changes, isAlive),
): PlanJson {
  const head = {
    epoch: topology.epoch,
    changes: changes.map(changeDocument),
    movesLeft: movesLeft(topology),
    silent: silentOf(topology, reports),
  }
  if (isRefusal(plan)) return { ...head, isPossible: false, ...explainedWithNames(plan, topology) }
  const replicaBytes = replicaBytesOf(topology, reports)
  const sizeOfReplicas = (replicas: number): number | null =>
    replicaBytes === undefined ? null : Math.round(replicas * replicaBytes)
  // Nodes that have yet to join come last.
  const nameOf = (nodeId: string): string => topology.members.find((each) => each.nodeId === nodeId)?.name ?? '~'
  const nodes = plan.nodes
    .map((share) => ({ ...share, bytes: sizeOfReplicas(share.receives) }))
    .sort((a, b) => compareNames(nameOf(a.nodeId), nameOf(b.nodeId)))
  const spaceRisks = [...spaceRisksOf(topology, plan, reports)].map(([nodeId, { risk, why, toFree }]) => ({
    risk,
    why: toFree === undefined ? why : `${why}. Free ${toFree} on ${nodeId}`,
  }))
  const risks = [
    ...silentJoinerRisks(topology, plan, reports),
    ...siteRisks(topology, plan),
    ...plan.risks,
    ...spaceRisks,
  ].map((risk) => explainedWithNames(risk, topology))
  const most = Math.max(0, ...plan.nodes.map(({ receives }) => receives))
  return {
    ...head,
    isPossible: true,
    isSafe: risks.length === 0,
    risks,
    notes: fewCopiesNotesAfter(plan.changed, isAliveOrJoining(topology, isAlive)),
    replicasToMove: plan.replicasToMove,
    bytesToMove: sizeOfReplicas(plan.replicasToMove),
    etaMs: replicaBytes === undefined ? null : Math.round(durationMsOf(most, (replicaBytes / bytesPerSecond) * 1000)),
    nodes,
  }
}

/**
 * Returns the same document for a forced removal. It gives no bytes, because the data lost with the
 * node cannot be measured.
 */
function forcePlanDocument(
  topology: Topology,
  nodeIds: readonly string[],
  isAlive: (nodeId: string) => boolean,
  further: readonly Risk[],
): PlanJson {
  const { epoch } = topology
  const after = forceRemove(topology, ...nodeIds)
  if (isRefusal(after)) return { epoch, isPossible: false, ...explainedWithNames(after, topology) }
  const risks = [...forceRisks(topology, ...nodeIds), ...further, ...blockedRisks(after, isAlive)].map((risk) =>
    explainedWithNames(risk, topology),
  )
  return {
    epoch,
    isPossible: true,
    isSafe: false,
    risks,
    notes: fewCopiesNotesAfter(after, isAlive),
    movesLeft: movesLeft(after),
  }
}

/** Returns the document for the forced removal of single nodes. */
export function nodesPlanDocument(
  topology: Topology,
  { nodeIds, bypassesVoters }: Pick<LostSite, 'nodeIds' | 'bypassesVoters'>,
  isAlive: (nodeId: string) => boolean,
): PlanJson {
  const absent = new Set([...nodeIds, ...topology.voters.filter((voter) => !isAlive(voter))])
  const why =
    'No majority of the voters decides this removal. Nodes that are only isolated would continue as a second ' +
    `cluster, and both would accept writes. Make sure that these are stopped: ${[...absent].join(', ')}`
  return forcePlanDocument(topology, nodeIds, isAlive, bypassesVoters ? [{ risk: 'TWO_CLUSTERS', why }] : [])
}

/** What this node last knew about another site. */
export type LastContact = {
  /** When this node noticed that the site is unreachable. Undefined if a node of the site responds. */
  readonly sinceMs: number | undefined
  /** How far the other sites were behind it, in its last reports. Undefined without any. */
  readonly lagMs: number | undefined
}

export type LostSite = {
  readonly site: string
  readonly nodeIds: readonly string[]
  readonly lastContact: LastContact
  /** Whether the removal lacks a majority of the voters. No other change is possible then. */
  readonly bypassesVoters: boolean
}

/**
 * Returns the document for the forced removal of a site. `afterHomeMove` has the risks that remain
 * if strong buckets that span sites first move to the site that it names.
 */
export function sitePlanDocument(topology: Topology, lost: LostSite, isAlive: (nodeId: string) => boolean): PlanJson {
  const plan = forcePlanDocument(topology, lost.nodeIds, isAlive, [unsentRisk(lost)])
  const home = lost.bypassesVoters ? undefined : survivingHomeOf(topology, lost.site, isAlive)
  if (home === undefined) return plan
  const siteOf = siteLookupOf(topology)
  const partitions = topology.partitions.map((partition): PartitionState => {
    const list = readSet(partition).toSorted((a, b) => Number(siteOf(b) === home) - Number(siteOf(a) === home))
    return withSpans({ ...partition, stage: 'stable', old: list, new: list })
  })
  const moved = { ...topology, home, spans: false, wave: 0, partitions }
  const why = `The strong buckets first move to the site "${home}", and lose nothing. They then no longer span sites`
  const { risks = [] } = forcePlanDocument(moved, lost.nodeIds, isAlive, [unsentRisk(lost), { risk: 'SPAN_ENDS', why }])
  return { ...plan, afterHomeMove: { home, risks } }
}

/**
 * Returns a site to which strong buckets that span sites can move now, preferably their home. The
 * move needs a majority of their replicas, and all nodes of that site.
 */
function survivingHomeOf(topology: Topology, lost: string, isAlive: (nodeId: string) => boolean): string | undefined {
  const spanning = topology.partitions.filter(({ oldSpans }) => oldSpans)
  if (spanning.length === 0 || spanning.some(({ old }) => !hasMajority(old, isAlive))) return undefined
  const members = placedMembers(topology)
  const isComplete = (name: string): boolean => members.every(({ nodeId, site }) => site !== name || isAlive(nodeId))
  return siteNamesOf({ members, home: topology.home }).find((name) => name !== lost && isComplete(name))
}

function unsentRisk({ site, lastContact: { sinceMs, lagMs } }: LostSite): Risk {
  if (sinceMs === undefined) {
    const why = `The site "${site}" still responds. Without --force, it hands over all its writes`
    return { risk: 'DATA_LOSS', why }
  }
  const time = `${new Date(sinceMs).toISOString().slice(0, 19).replace('T', ' ')} UTC`
  const before =
    lagMs === undefined
      ? 'Earlier writes may be lost too, because this node has no report of its lag'
      : `So are those of the ${(lagMs / 1000).toFixed(1)} s before, which is the lag in its last report`
  const why =
    `The site "${site}" has been unreachable since ${time} or earlier: all writes that it took since are lost. ` +
    `${before}. Make sure that its nodes are stopped while they are isolated, or they continue as a second cluster`
  return { risk: 'DATA_LOSS', why }
}

/** Returns the members that sent no report. */
export function silentOf({ members }: Topology, reports: GatheredReports): readonly string[] {
  return members.map(({ nodeId }) => nodeId).filter((nodeId) => !reports.has(nodeId))
}

/** Returns a risk for each waiting node that would join, but has sent no report. */
function silentJoinerRisks(topology: Topology, { changed }: ChangePlan, reports: GatheredReports): readonly Risk[] {
  return topology.waiting
    .filter(({ nodeId }) => !reports.has(nodeId) && changed.members.some((member) => member.nodeId === nodeId))
    .map((node) => ({
      risk: 'NODE_DOWN',
      why: `${waitingLabel(topology, node)} does not respond, so its join would stall until it is back. Start it first`,
    }))
}

/** Returns a risk for each site that has replicas, and would have none. */
function siteRisks(topology: Topology, { nodes }: ChangePlan): readonly Risk[] {
  const siteOf = siteLookupOf({ members: [...topology.members, ...topology.waiting] })
  return [...Map.groupBy(nodes, ({ nodeId }) => siteOf(nodeId))].flatMap(([site, shares]): Risk[] => {
    const isPlaced = placedMembers(topology).some((member) => member.site === site && member.state === 'normal')
    if (!isPlaced || shares.some(({ after }) => after > 0)) return []
    const home = site === topology.home ? ', and the home of strong buckets would move to another site' : ''
    return [{ risk: 'FEWER_REPLICAS', why: `The site "${site}" would no longer have replicas${home}` }]
  })
}
