/**
 * Works out which operations fail, in which buckets and partitions. It follows the quorum rules of
 * the coordinator, at the `r` and `w` of each bucket. All functions are pure.
 */
import { type Impact, type ImpactOperation, impactOperations } from '../../cluster/status.ts'
import { ackGroups, readSet } from '../../cluster/topology/replica-sets.ts'
import type { PartitionState } from '../../cluster/topology/topology.ts'
import { acksNeeded, nodesOf } from '../../replication/quorum.ts'
import type { NodeReport } from '../../replication/repair/reports.ts'
import type { ResolvedBucket } from '../../replication/requests.ts'
import { listOf } from './problems.ts'

export type BucketLevels = Pick<ResolvedBucket, 'name' | 'consistency' | 'r' | 'w' | 'sloppy'> & { readonly id: number }
export type NodeCondition = Pick<NodeReport, 'findings' | 'impaired'>

export type ImpactInput = {
  /** Empty on a node that waits for a cluster. */
  readonly partitions: readonly PartitionState[]
  readonly buckets: readonly BucketLevels[]
  /** A node without a report is down. */
  readonly nodes: readonly { readonly nodeId: string; readonly report: NodeCondition | undefined }[]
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

/** Returns what fails, the largest share first. */
export function impactsOf({ partitions, buckets, nodes }: ImpactInput): Impact[] {
  const faults = new Map(nodes.map(({ nodeId, report }) => [nodeId, faultsOf(report, partitions.length)]))
  const members = [...faults.keys()]
  // If all nodes are healthy, a request can fail only if a numeric `r` or `w` exceeds the number of
  // replicas.
  const atRisk = nodes.some(({ report }) => isImpaired(report))
    ? buckets
    : buckets.filter(({ r, w }) => typeof r === 'number' || typeof w === 'number')
  const alike = groupsOf(atRisk, ({ consistency, r, w, sloppy }) => [consistency, r, w, sloppy].join())
  const parts = alike.flatMap((same) => {
    const failures = impactOperations.map((operation) => {
      const failing = [...partitions.keys()].filter((id) => {
        const has = (nodeId: string, mask: number): boolean => ((faults.get(nodeId)?.[id] ?? Fault.offline) & mask) > 0
        return !succeeds(operation, same[0]!, partitions[id]!, members, has)
      })
      return { operation, failing }
    })
    return groupsOf(failures, ({ failing }) => failing.join())
      .map((group) => ({ same, operations: group.map(({ operation }) => operation), failing: group[0]!.failing }))
      .filter(({ failing }) => failing.length > 0)
  })
  const hasSlowDisk = nodes.some(({ report }) => isStalled(report))
  const impacts = groupsOf(parts, ({ operations, failing }) => `${operations} ${failing}`).map((group): Impact => {
    const { operations, failing } = group[0]!
    const names = group.flatMap(({ same }) => same.map(({ name }) => name)).sort()
    const share = failing.length / partitions.length
    const verb = hasSlowDisk && !operations.includes('read') ? 'fail or are slow' : 'fail'
    const keys = share === 1 ? 'all keys' : `${Math.min(99, Math.max(1, Math.round(100 * share)))} % of the keys`
    const named = `the bucket${names.length === 1 ? '' : 's'} ${listOf(names.map((name) => `"${name}"`))}`
    const where = names.length === buckets.length && names.length > 1 ? 'all buckets' : named
    const message = `${operationsText(operations)} ${verb} for ${keys} in ${where}`
    return { operations, buckets: names, share, partitions: failing, message }
  })
  return impacts.sort((a, b) => b.share - a.share || b.operations.length - a.operations.length)
}

function groupsOf<Item>(items: readonly Item[], keyOf: (item: Item) => string): Item[][] {
  return [...Map.groupBy(items, keyOf).values()]
}

/** Returns the `Fault` bits of a node in each partition. */
function faultsOf(report: NodeCondition | undefined, partitions: number): Uint8Array {
  const faults = new Uint8Array(partitions).fill(isStalled(report) ? Fault.stalled : 0)
  if (report === undefined) return faults.fill(Fault.offline)
  for (const kind of ['offline', 'full', 'resyncing'] as const)
    for (const partition of report.impaired[kind]) faults[partition]! |= Fault[kind]
  return faults
}

function succeeds(
  operation: ImpactOperation,
  { consistency, r, w, sloppy }: BucketLevels,
  partition: PartitionState,
  members: readonly string[],
  has: (nodeId: string, faults: number) => boolean,
): boolean {
  const groups = ackGroups(partition)
  const writers = nodesOf(groups)
  const responding = (nodes: readonly string[]): string[] => nodes.filter((node) => !has(node, silencing[operation]))
  // A request for a resyncing partition moves that resync to the front and waits for it. The resync
  // can end only if all other replicas are online.
  const canResync = !writers.some((node) => has(node, Fault.offline))
  const withAllData = (nodes: readonly string[]): number =>
    responding(nodes).filter((node) => canResync || !has(node, Fault.resyncing)).length
  const hasMajority = (group: readonly string[]): boolean => 2 * withAllData(group) > group.length
  if (consistency === 'strong' && (operation !== 'read' || (r !== 'one' && r !== 1))) return groups.every(hasMajority)
  if (operation === 'read') {
    const readers = readSet(partition)
    return withAllData(readers) >= acksNeeded(r, readers.length)
  }
  const fallbacks = sloppy ? responding(members).filter((node) => !writers.includes(node)).length : 0
  const hasAcks = (group: readonly string[]): boolean =>
    Math.min(group.length, responding(group).length + fallbacks) >= acksNeeded(w, group.length)
  // See `#mayMissEarlier` in replication/coordinator/replications.ts.
  const seesEarlierWrites = (group: readonly string[]): boolean =>
    sloppy || 2 * acksNeeded(w, group.length) <= group.length || hasMajority(group)
  return responding(writers).length > 0 && groups.every(hasAcks) && groups.some(seesEarlierWrites)
}

function operationsText(operations: readonly ImpactOperation[]): string {
  const write = operations.includes('delete') ? 'writes' : 'writes that add data'
  return listOf(operations.map((operation) => (operation === 'write' ? write : `${operation}s`)))
}
