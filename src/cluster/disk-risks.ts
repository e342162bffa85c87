/** Estimates from the reports of the nodes whether their disks have space for a change of members. */
import type { GatheredReports } from './reports.ts'
import type { ChangePlan, Risk } from './topology/change-plan.ts'
import type { Topology } from './topology/topology.ts'

/** Returns the average bytes of a partition's replica on the nodes that reported. Undefined if they hold none. */
export function replicaBytesOf({ partitions }: Topology, reports: GatheredReports): number | undefined {
  let replicas = 0
  for (const { old } of partitions) for (const nodeId of old) if (reports.has(nodeId)) replicas++
  const bytes = [...reports.values()].reduce((sum, { figures }) => sum + (figures['dataBytes'] ?? 0), 0)
  return replicas === 0 ? undefined : bytes / replicas
}

/** Returns a risk for each node that would receive more data than it has space for. */
export function diskRisksOf(topology: Topology, { nodes }: ChangePlan, reports: GatheredReports): readonly Risk[] {
  const replicaBytes = replicaBytesOf(topology, reports) ?? 0
  return nodes.flatMap(({ nodeId, receives }) => diskRisk(nodeId, Math.round(receives * replicaBytes), reports))
}

function diskRisk(nodeId: string, bytes: number, reports: GatheredReports): readonly Risk[] {
  const report = reports.get(nodeId)
  if (report === undefined || bytes === 0) return []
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
