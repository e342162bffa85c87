/**
 * Selects the replicas for a request by the partition's stage, and detects stale epochs.
 *
 *   stage               reads   writes to      W acknowledgements in
 *   stable              old     old            old
 *   writeBothReadOld    old     old and new    old, and in new
 *   streaming           old     old and new    old, and in new
 *   writeBothReadNew    new     old and new    old, and in new
 *   cleanUp             new     new            new
 *
 * Within each list, the request's scope selects the groups that count (sites.ts).
 *
 * A coordinator and a replica may be one stage apart: each writes to the nodes that the other
 * reads. Two stages apart this fails: a coordinator at `stable` would not write to the new
 * replicas, which one at `writeBothReadNew` reads.
 *
 * Two coordinators can still be two stages apart, with replicas between them. Say a partition moves
 * from A, B and C to A, B and D. A write at `cleanUp` reaches A and D. If B and C, which are at
 * `writeBothReadNew`, served a read at `streaming`, it would miss that write. Likewise, B and C at
 * `writeBothReadOld` must not take a write at `stable`, because D may have copied their data
 * already. So these two stages are **fences**: they refuse the stage before them too.
 */

import type { TopologyBucket } from '../../model/bucket-shape.ts'
import { everySite, groupsIn, type Scope, type SiteOf, siteLookupOf, strongScope } from './sites.ts'
import type { PartitionState, Topology } from './topology.ts'

/**
 * `stability`: all nodes that may hold data of the partition. A tombstone must have reached them
 * before it is dropped.
 */
export type ReplicaUse = 'read' | 'write' | 'stability'

export type Group = readonly string[]

/** Returns how many of a group of `replicas` a level requires, unless it degrades. */
export function acksNeeded(level: TopologyBucket['r'], replicas: number): number {
  if (typeof level === 'number') return level
  if (level === 'one') return 1
  return level === 'all' ? replicas : Math.floor(replicas / 2) + 1
}

/** Returns the scope of a level in an available bucket, for a coordinator in `site`. */
export function scopeOfLevel(level: TopologyBucket['r'], site: string): Scope {
  return level === 'each' || level === 'all' ? everySite : { kind: 'site', site }
}

const readsNew = ({ stage }: PartitionState): boolean => stage === 'writeBothReadNew' || stage === 'cleanUp'

/** Returns the replicas of all sites that serve reads. */
export function readSet(partition: PartitionState): readonly string[] {
  return readsNew(partition) ? partition.new : partition.old
}

function groupsOf(partition: PartitionState, list: 'old' | 'new', scope: Scope, siteOf: SiteOf): readonly Group[] {
  return groupsIn(partition[list], (list === 'old' ? partition.oldSpans : partition.newSpans) ?? false, scope, siteOf)
}

/** Returns the groups of replicas that a read goes to. It merges R responses from each. */
export function readGroups(partition: PartitionState, scope: Scope, siteOf: SiteOf): readonly Group[] {
  return groupsOf(partition, readsNew(partition) ? 'new' : 'old', scope, siteOf)
}

/** Returns the lists that writes go to. */
function writtenLists({ stage }: PartitionState): readonly ('old' | 'new')[] {
  if (stage === 'stable') return ['old']
  return stage === 'cleanUp' ? ['new'] : ['old', 'new']
}

/**
 * Returns the groups of replicas that must acknowledge a write. It succeeds with W acknowledgements
 * from each group, where W depends on the length of the group. Two groups of the same nodes count
 * as one.
 */
export function ackGroups(partition: PartitionState, scope: Scope, siteOf: SiteOf): readonly Group[] {
  const groups = writtenLists(partition).flatMap((list) => groupsOf(partition, list, scope, siteOf))
  return groups.filter((group, index) => groups.findIndex((other) => isSameSet(other, group)) === index)
}

/** Returns the nodes of all sites that have a use. The read replicas come first. */
export function replicasOf(partition: PartitionState, purpose: ReplicaUse): readonly string[] {
  const readers = readSet(partition)
  if (purpose === 'read' || partition.stage === 'stable') return readers
  if (purpose === 'write' && partition.stage === 'cleanUp') return readers
  const others = readsNew(partition) ? partition.old : partition.new
  return readers.concat(others.filter((nodeId) => !readers.includes(nodeId)))
}

/** A move replaces the group `from` with the group `to`, which has other nodes. */
export type GroupChange = { readonly from: Group; readonly to: Group }

/** Caches `groupChangesOf`, which the driver of the moves needs for each partition at each step. */
const groupChanges = new WeakMap<
  PartitionState,
  { readonly siteOf: SiteOf; readonly changes: readonly GroupChange[] }
>()

/**
 * Returns the groups that a partition's move changes: those of single sites, and that of strong
 * buckets. A site that comes starts from the home's group, and one that goes ends there.
 */
export function groupChangesOf(partition: PartitionState, siteOf: SiteOf): readonly GroupChange[] {
  const known = groupChanges.get(partition)
  if (known?.siteOf === siteOf) return known.changes
  const sites = new Set([...partition.old, ...partition.new].map(siteOf))
  const changes: GroupChange[] = []
  for (const scope of [strongScope, ...sites.values().map((site): Scope => ({ kind: 'site', site }))]) {
    const [from, to] = [groupsOf(partition, 'old', scope, siteOf)[0]!, groupsOf(partition, 'new', scope, siteOf)[0]!]
    const isKnown = changes.some((change) => isSameSet(change.from, from) && isSameSet(change.to, to))
    if (!isKnown && !isSameSet(from, to)) changes.push({ from, to })
  }
  groupChanges.set(partition, { siteOf, changes })
  return changes
}

export function hasMajority(group: Group, isCounted: (nodeId: string) => boolean): boolean {
  let count = 0
  for (const nodeId of group) if (isCounted(nodeId)) count++
  return count * 2 > group.length
}

const noPartitions: readonly number[] = []
/** The latest result of `quorumsMissing`, which takes milliseconds and is needed on every tick. */
const missingQuorums = new WeakMap<Topology, { readonly inputs: string; readonly missing: readonly number[] }>()

/** Returns the partitions without a majority of a site's replicas that respond. Repeated calls return the same array. */
export function quorumsMissing(
  topology: Topology,
  isResponsive: (nodeId: string) => boolean,
  site: string,
): readonly number[] {
  let inputs = site
  for (const { nodeId } of topology.members) if (!isResponsive(nodeId)) inputs += `\n${nodeId}`
  if (inputs === site) return noPartitions
  const known = missingQuorums.get(topology)
  if (known?.inputs === inputs) return known.missing
  const siteOf = siteLookupOf(topology)
  const hasQuorum = (partition: PartitionState): boolean =>
    ackGroups(partition, { kind: 'site', site }, siteOf).every((group) => hasMajority(group, isResponsive))
  const missing = topology.partitions.flatMap((partition, id) => (hasQuorum(partition) ? [] : id))
  missingQuorums.set(topology, { inputs, missing })
  return missing
}

/** One node's view of a partition. Requests carry the sender's epochs, and the replica compares them with its own. */
export type Epochs = {
  readonly epoch: number
  /** The earliest epoch that this side accepts from the other. */
  readonly minEpoch: number
}

export function epochsAt({ epoch, partitions }: Topology, partition: number): Epochs {
  return { epoch, minEpoch: partitions[partition]!.minEpoch }
}

/**
 * Whether a replica accepts a request: neither side may be more than one stage of the partition
 * behind the other, or behind its fence. Otherwise the result names the side that has to catch up.
 */
export function checkEpochs(replica: Epochs, request: Epochs): 'accepted' | 'requestBehind' | 'replicaBehind' {
  if (request.epoch < replica.minEpoch) return 'requestBehind'
  return replica.epoch < request.minEpoch ? 'replicaBehind' : 'accepted'
}

export function isSameSet(a: readonly string[], b: readonly string[]): boolean {
  return a.length === b.length && a.every((nodeId) => b.includes(nodeId))
}
