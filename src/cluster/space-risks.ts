/** Estimates from the reports of the nodes whether they have space for a change of members. */
import type { GatheredReports } from './reports.ts'
import type { ChangePlan, Risk } from './topology/change-plan.ts'
import type { Topology } from './topology/topology.ts'

const resources = { disk: ['DISK_SPACE', 'disk'], memory: ['MEMORY', 'memory for table indexes'] } as const

/** Returns the average bytes of a partition's replica on the nodes that reported. Undefined if they hold none. */
export function replicaBytesOf({ partitions }: Topology, reports: GatheredReports): number | undefined {
  let replicas = 0
  for (const { old } of partitions) for (const nodeId of old) if (reports.has(nodeId)) replicas++
  const bytes = [...reports.values()].reduce((sum, { figures }) => sum + (figures['dataBytes'] ?? 0), 0)
  return replicas === 0 ? undefined : bytes / replicas
}

/** Returns a risk for each node that the data would take below its headroom (engine/storage/space/headroom.ts). */
export function spaceRisksOf(
  topology: Topology,
  { nodes }: Pick<ChangePlan, 'nodes'>,
  reports: GatheredReports,
): ReadonlyMap<string, Risk> {
  const replicaBytes = replicaBytesOf(topology, reports) ?? 0
  const risks = nodes.flatMap(({ nodeId, receives }): [string, Risk][] => {
    const spare = reports.get(nodeId)?.spare
    const bytes = receives * replicaBytes
    if (spare === undefined || receives === 0 || bytes < spare.bytes) return []
    const [risk, resource] = resources[spare.of]
    const fitting = spare.bytes < 2 ** 20 ? '' : `only ${Math.floor(spare.bytes / 2 ** 20)} MiB fit, and `
    const why = `${nodeId} would get about ${Math.ceil(bytes / 2 ** 20)} MiB, but ${fitting}clients need the rest of its ${resource}`
    return [[nodeId, { risk, why }]]
  })
  return new Map(risks)
}
