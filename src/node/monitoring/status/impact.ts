/**
 * Works out which operations fail or are degraded, in which sites, buckets and partitions. It
 * follows the quorum rules of the coordinator, at the `r` and `w` of each bucket. All functions are
 * pure.
 */

import { maskOf, nodesIn } from '../../../cluster/masks.ts'
import { acksNeeded, degradedGroup, nodesOf } from '../../../cluster/quorum.ts'
import type { NodeReport } from '../../../cluster/reports.ts'
import {
  type Impact,
  type ImpactEffect,
  type ImpactOperation,
  impactEffects,
  impactOperations,
} from '../../../cluster/status.ts'
import { ackGroups, type Group, readGroups, replicasOf, scopeOfLevel } from '../../../cluster/topology/replica-sets.ts'
import { type SiteOf, siteLookupOf, strongScope } from '../../../cluster/topology/sites.ts'
import type { PartitionState } from '../../../cluster/topology/topology.ts'
import type { ResolvedBucket } from '../../../model/requests.ts'
import { listOf, namedList } from './problems.ts'

export type BucketLevels = Pick<ResolvedBucket, 'name' | 'consistency' | 'r' | 'w'> & { readonly id: number }
export type NodeCondition = Pick<NodeReport, 'findings' | 'impaired'>

export type ImpactInput = {
  /** Empty on a node that waits for a cluster. */
  readonly partitions: readonly PartitionState[]
  readonly buckets: readonly BucketLevels[]
  /** A node without a report is down. */
  readonly nodes: readonly {
    readonly nodeId: string
    readonly site: string
    readonly report: NodeCondition | undefined
  }[]
}

export const unimpaired: NodeCondition = { findings: [], impaired: { offline: [], full: [], resyncing: [] } }

const Fault = { offline: 1, full: 2, resyncing: 4, stalled: 8 } as const
/**
 * For each operation, the faults that keep a replica from responding. Reads can be served from
 * memory, without the disk.
 */
const silencing = {
  read: Fault.offline,
  write: Fault.offline | Fault.stalled | Fault.full,
  delete: Fault.offline | Fault.stalled,
} as const

const isStalled = (report: NodeCondition | undefined): boolean =>
  report?.findings.some(({ kind }) => kind === 'diskStalled') ?? false

export function isImpaired(report: NodeCondition | undefined): boolean {
  return report === undefined || isStalled(report) || Object.values(report.impaired).some(({ length }) => length > 0)
}

/** The same effect on some operations in some partitions. */
type Outcome = Pick<Impact, 'effect' | 'operations' | 'partitions'>

/** The faults of the nodes in one partition. */
type PartitionFaults = {
  readonly siteOf: SiteOf
  isDown(nodeId: string): boolean
  has(nodeId: string, faults: number): boolean
}

/** Returns what fails and then what is degraded, the largest share first. */
export function impactsOf(input: ImpactInput): Impact[] {
  const { partitions, buckets, nodes } = input
  // If all nodes are healthy, a request can fail only if a numeric `r` or `w` exceeds the number of
  // replicas.
  const atRisk = nodes.some(({ report }) => isImpaired(report))
    ? buckets
    : buckets.filter(({ r, w }) => typeof r === 'number' || typeof w === 'number')
  if (atRisk.length === 0) return []
  const holders = new Set(partitions.flatMap((partition) => replicasOf(partition, 'write')))
  const sites = groupsOf(nodes, ({ site }) => site).filter((same) => same.some(({ nodeId }) => holders.has(nodeId)))
  // A site without any report may be cut off, and serve its own clients.
  const known = sites.flatMap((same) => (same.some(({ report }) => report !== undefined) ? same[0]!.site : []))
  const faultsIn = partitionFaultsOf(input)
  const alike = groupsOf(atRisk, ({ consistency, r, w }) => [consistency, r, w].join())
  const keyOf = ({ effect, operations, partitions }: Outcome): string => `${effect} ${operations} ${partitions}`
  const parts = known.sort().flatMap((site) => {
    const outcomes = alike.flatMap((same) =>
      outcomesOf(same[0]!, site, partitions, faultsIn).map((outcome) => ({ outcome, same })),
    )
    return groupsOf(outcomes, ({ outcome }) => keyOf(outcome)).map((group) => {
      const names = group.flatMap(({ same }) => same.map(({ name }) => name)).sort()
      return { outcome: group[0]!.outcome, names, site }
    })
  })
  const hasSlowDisk = nodes.some(({ report }) => isStalled(report))
  const impacts = groupsOf(parts, ({ outcome, names }) => `${keyOf(outcome)} ${names}`).map((group): Impact => {
    const { outcome, names } = group[0]!
    const { effect, operations } = outcome
    const affected = group.map(({ site }) => site)
    const share = outcome.partitions.length / partitions.length
    const failure = hasSlowDisk && !operations.includes('read') ? 'fail or are slow' : 'fail'
    const verb = effect === 'fail' ? failure : 'are degraded'
    const keys = share === 1 ? 'all keys' : `${Math.min(99, Math.max(1, Math.round(100 * share)))} % of the keys`
    const where = names.length === buckets.length && names.length > 1 ? 'all buckets' : namedList('bucket', names)
    const clients = affected.length === sites.length ? '' : `, for clients of ${namedList('site', affected)}`
    const message = `${operationsText(operations)} ${verb} for ${keys} in ${where}${clients}`
    return { ...outcome, sites: affected, buckets: names, share, message }
  })
  const rankOf = ({ effect }: Impact): number => impactEffects.indexOf(effect)
  return impacts.sort((a, b) => rankOf(a) - rankOf(b) || b.share - a.share || b.operations.length - a.operations.length)
}

/** Returns what happens to the requests that a site receives for a bucket. */
function outcomesOf(
  bucket: BucketLevels,
  site: string,
  partitions: readonly PartitionState[],
  faultsIn: (partition: number) => PartitionFaults,
): Outcome[] {
  const single = impactOperations.flatMap((operation) => {
    const effects = partitions.map((partition, id) => effectOf(operation, bucket, site, partition, faultsIn(id)))
    return impactEffects.map((effect) => ({
      effect,
      operation,
      ids: [...effects.keys()].filter((id) => effects[id] === effect),
    }))
  })
  return groupsOf(
    single.filter(({ ids }) => ids.length > 0),
    ({ effect, ids }) => `${effect} ${ids}`,
  ).map((group) => ({
    effect: group[0]!.effect,
    operations: group.map(({ operation }) => operation),
    partitions: group[0]!.ids,
  }))
}

function partitionFaultsOf({ partitions, nodes }: ImpactInput): (partition: number) => PartitionFaults {
  const faults = new Map(nodes.map(({ nodeId, report }) => [nodeId, report && faultsOf(report, partitions.length)]))
  const siteOf = siteLookupOf({ members: nodes })
  return (partition) => ({
    siteOf,
    isDown: (nodeId) => faults.get(nodeId) === undefined,
    has: (nodeId, mask) => ((faults.get(nodeId)?.[partition] ?? Fault.offline) & mask) > 0,
  })
}

function groupsOf<Item>(items: readonly Item[], keyOf: (item: Item) => string): Item[][] {
  return [...Map.groupBy(items, keyOf).values()]
}

/** Returns the `Fault` bits of a node in each partition. */
function faultsOf(report: NodeCondition, partitions: number): Uint8Array {
  const faults = new Uint8Array(partitions).fill(isStalled(report) ? Fault.stalled : 0)
  for (const kind of ['offline', 'full', 'resyncing'] as const)
    for (const partition of report.impaired[kind]) faults[partition]! |= Fault[kind]
  return faults
}

/** Returns undefined if the operation meets its level in full. */
function effectOf(
  operation: ImpactOperation,
  { consistency, r, w }: BucketLevels,
  site: string,
  partition: PartitionState,
  { siteOf, isDown, has }: PartitionFaults,
): ImpactEffect | undefined {
  const level = operation === 'read' ? r : w
  const isLinearizable = consistency === 'strong' && (operation !== 'read' || (r !== 'one' && r !== 1))
  const scope = isLinearizable ? strongScope : scopeOfLevel(level, site)
  const writers = ackGroups(partition, scope, siteOf)
  const responding = (group: Group): string[] => group.filter((node) => !has(node, silencing[operation]))
  // A request for a resyncing partition moves that resync to the front and waits for it. The resync
  // can end only if all other replicas are online.
  const canResync = !nodesOf(writers).some((node) => has(node, Fault.offline))
  const withAllData = (group: Group): number =>
    responding(group).filter((node) => canResync || !has(node, Fault.resyncing)).length
  const hasMajority = (group: Group): boolean => 2 * withAllData(group) > group.length
  if (isLinearizable) return writers.every(hasMajority) ? undefined : 'fail'

  // Only a node that is down is silent. One with a crashed shard or a full disk responds, and refuses.
  const withoutSilent = (group: Group): Group => {
    const maskWhere = (holds: (node: string) => boolean): number => maskOf(group, group.filter(holds))
    const resyncing = maskWhere((node) => has(node, Fault.resyncing))
    return nodesIn(group, degradedGroup(maskOf(group, group), maskWhere(isDown), resyncing))
  }
  const whole = operation === 'read' ? readGroups(partition, scope, siteOf) : writers
  const groups = level === 'prefer-quorum' ? whole.map(withoutSilent) : whole
  const needed = (group: Group): number => acksNeeded(level, group.length)
  // See `#mayMissEarlier` in cluster/coordinator/replications.ts.
  const seesEarlierWrites = (group: Group): boolean => 2 * needed(group) <= group.length || hasMajority(group)
  const succeeds =
    operation === 'read'
      ? groups.every((group) => withAllData(group) >= needed(group))
      : groups.every((group) => responding(group).length >= needed(group)) && groups.some(seesEarlierWrites)
  if (!succeeds) return 'fail'
  return groups.some((group, at) => group.length < whole[at]!.length) ? 'degrade' : undefined
}

export function operationsText(operations: readonly ImpactOperation[]): string {
  const write = operations.includes('delete') ? 'writes' : 'writes that add data'
  return listOf(operations.map((operation) => (operation === 'write' ? write : `${operation}s`)))
}
