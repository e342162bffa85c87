/**
 * Describes the effects of member changes as plain data for documents. Bytes and times are
 * estimates, based on what members hold now.
 */

import { compareNames } from '../../cluster/names.ts'
import { blockedRisks, type ChangePlan, forceRisks, planOf, type Risk } from '../../cluster/topology/change-plan.ts'
import { durationMsOf } from '../../cluster/topology/move-driver.ts'
import { movesLeft } from '../../cluster/topology/moves.ts'
import { isRefusal, type Topology, type TopologyRefusal } from '../../cluster/topology/topology.ts'
import { forceRemove, type MemberChange } from '../../cluster/topology/transitions.ts'
import type { GatheredReports } from '../../replication/repair/reports.ts'
import { changeDocument } from './cluster-report.ts'
import { explainedWithNames } from './member-names.ts'

export type PlanContext = {
  readonly topology: Topology
  readonly reports: GatheredReports
  readonly isAlive: (nodeId: string) => boolean
  /** Bytes per second that a node spends on moves. */
  readonly bytesPerSecond: number
}

/**
 * Returns the document of a preview: the changes, the data that they move, how long that
 * takes, and the risks.
 */
export function planDocument(
  { topology, reports, isAlive, bytesPerSecond }: PlanContext,
  changes: readonly MemberChange[],
  plan: ChangePlan | TopologyRefusal = planOf(topology, changes, isAlive),
): Record<string, unknown> {
  const head = {
    epoch: topology.epoch,
    changes: changes.map(changeDocument),
    movesLeft: movesLeft(topology),
    silent: silentOf(topology, reports),
  }
  if (isRefusal(plan)) return { ...head, isPossible: false, ...explainedWithNames(plan, topology) }
  const replicaBytes = replicaBytesOf(topology, reports)
  const bytesOf = (replicas: number): number | null =>
    replicaBytes === undefined ? null : Math.round(replicas * replicaBytes)
  // Nodes that have yet to join come last.
  const nameOf = (nodeId: string): string => topology.members.find((each) => each.nodeId === nodeId)?.name ?? '~'
  const nodes = plan.nodes
    .map((share) => ({ ...share, bytes: bytesOf(share.receives) }))
    .sort((a, b) => compareNames(nameOf(a.nodeId), nameOf(b.nodeId)))
  const risks = [...plan.risks, ...nodes.flatMap((node) => diskRisk(node, reports))].map((risk) =>
    explainedWithNames(risk, topology),
  )
  const most = Math.max(0, ...plan.nodes.map(({ receives }) => receives))
  return {
    ...head,
    isPossible: true,
    isSafe: risks.length === 0,
    risks,
    replicasToMove: plan.replicasToMove,
    bytesToMove: bytesOf(plan.replicasToMove),
    etaMs: replicaBytes === undefined ? null : Math.round(durationMsOf(most, (replicaBytes / bytesPerSecond) * 1000)),
    nodes,
  }
}

/**
 * Returns the same document for a forced removal. It gives no bytes, because the data lost with the
 * node cannot be measured.
 */
export function forcePlanDocument(
  topology: Topology,
  nodeId: string,
  isAlive: (nodeId: string) => boolean,
): Record<string, unknown> {
  const { epoch } = topology
  const after = forceRemove(topology, nodeId)
  if (isRefusal(after)) return { epoch, isPossible: false, ...explainedWithNames(after, topology) }
  const risks = [...forceRisks(topology, nodeId), ...blockedRisks(after, isAlive)].map((risk) =>
    explainedWithNames(risk, topology),
  )
  return { epoch, isPossible: true, isSafe: false, risks, movesLeft: movesLeft(after) }
}

/** Returns the members that sent no report. */
export function silentOf({ members }: Topology, reports: GatheredReports): readonly string[] {
  return members.map(({ nodeId }) => nodeId).filter((nodeId) => !reports.has(nodeId))
}

/**
 * Returns the average bytes of a partition's replica on the nodes that reported. Undefined if they
 * hold none.
 */
function replicaBytesOf({ partitions }: Topology, reports: GatheredReports): number | undefined {
  let replicas = 0
  for (const { old } of partitions) for (const nodeId of old) if (reports.has(nodeId)) replicas++
  const bytes = [...reports.values()].reduce((sum, { figures }) => sum + (figures['dataBytes'] ?? 0), 0)
  return replicas === 0 ? undefined : bytes / replicas
}

function diskRisk(
  { nodeId, bytes }: { readonly nodeId: string; readonly bytes: number | null },
  reports: GatheredReports,
): readonly Risk[] {
  const report = reports.get(nodeId)
  if (report === undefined || bytes === null || bytes === 0) return []
  if (report.findings.some(({ kind }) => kind === 'diskFull'))
    return [{ risk: 'DISK_SPACE', why: `${nodeId} would get data, but its disk is full` }]
  // Zero without a full disk means that the free space is unknown.
  const free = report.figures['diskFreeBytes'] ?? 0
  if (free === 0 || bytes <= free) return []
  const why = `${nodeId} would get about ${mebibytes(bytes)} MiB, and its disk has ${mebibytes(free)} MiB free`
  return [{ risk: 'DISK_SPACE', why }]
}

function mebibytes(bytes: number): number {
  return Math.round(bytes / 1024 / 1024)
}
