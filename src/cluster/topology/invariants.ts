/** What must hold for every topology. The decoder (topology-codec.ts) rejects any other. */
import { problemOf } from '../../base/shape.ts'
import { ClusterLimits, Limits } from '../../config.ts'
import { defaultBucketName } from '../../model/names.ts'
import { combinationProblem } from './buckets.ts'
import { replicaCountsOf, siteLookupOf } from './sites.ts'
import { compareMembers, isChanging, type PartitionState, placedMembers, type Topology } from './topology.ts'
import { impliedInVersion1, topologyShape } from './topology-shapes.ts'
import { userProblems } from './users.ts'

/** Returns the violations in a topology; empty if it is valid. */
export function invariantsOf(topology: Topology): readonly string[] {
  const problems: string[] = []
  const problem = problemOf(topologyShape, topology)
  if (problem !== undefined) problems.push(`The topology has ${problem}`)
  if (topology.clusterVersion === 1 && topology.redisBucket !== impliedInVersion1.redisBucket)
    problems.push('Cluster version 1 cannot choose the bucket of Redis database 0')
  if (topology.clusterVersion === 1 && topology.etagBase !== undefined)
    problems.push('Cluster version 1 has no ETag base')
  if (topology.clusterVersion === 1 && topology.removedWithData.length > 0)
    problems.push('Cluster version 1 cannot keep tombstones for a removed node')
  const { length } = topology.partitions
  if (length < 1 || length > ClusterLimits.partitionsMax || (length & (length - 1)) !== 0)
    problems.push(`There are ${length} partitions`)
  checkMembers(topology, problems)
  checkWaiting(topology, problems)
  checkFormerMembers(topology, problems)
  checkBuckets(topology, problems)
  problems.push(...userProblems(topology))
  checkPartitions(topology, problems)
  problems.push(...waveProblems(topology))
  return problems
}

function checkMembers({ members, voters, epoch, home }: Topology, problems: string[]): void {
  const ids = new Map(members.map((member) => [member.nodeId, member]))
  if (ids.size !== members.length) problems.push('A member is listed twice')
  for (const [index, member] of members.entries()) {
    const { nodeId, joinedAt, replaces } = member
    if (joinedAt > epoch) problems.push(`Member ${nodeId} joined in epoch ${joinedAt}`)
    if (index > 0 && compareMembers(members[index - 1]!, member) >= 0) problems.push(`Member ${nodeId} is out of order`)
    if (replaces !== undefined && ids.get(replaces)?.state !== 'leaving')
      problems.push(`Member ${nodeId} replaces ${replaces}, which is not leaving`)
    if (member.eviction !== undefined && member.state !== 'leaving')
      problems.push(`Member ${nodeId} is evicted, but not leaving`)
  }
  const replaced = members.flatMap(({ replaces }) => replaces ?? [])
  if (new Set(replaced).size !== replaced.length) problems.push('A member is replaced twice')
  if (!placedMembers({ members }).some(({ site }) => site === home)) problems.push(`The home ${home} has no member`)
  if (![1, 3, 5].includes(voters.length) || new Set(voters).size !== voters.length)
    problems.push(`There are ${voters.length} voters`)
  for (const voter of voters)
    if (ids.get(voter)?.state !== 'normal') problems.push(`Voter ${voter} is not a normal member`)
}

function checkWaiting({ waiting, members }: Topology, problems: string[]): void {
  const ids = new Set(waiting.map(({ nodeId }) => nodeId))
  if (ids.size !== waiting.length) problems.push('A waiting node is listed twice')
  for (const { nodeId } of members) if (ids.has(nodeId)) problems.push(`Member ${nodeId} waits to be added`)
}

function checkFormerMembers({ members, evicted, removed, removedWithData }: Topology, problems: string[]): void {
  const former = [...[...evicted, ...removedWithData].map(({ nodeId }) => nodeId), ...removed]
  const ids = new Set(former)
  if (ids.size !== former.length) problems.push('A former member is listed twice')
  for (const { nodeId } of members) if (ids.has(nodeId)) problems.push(`Member ${nodeId} is listed as a former one`)
}

function checkBuckets({ buckets, nextBucketId, replicationFactor }: Topology, problems: string[]): void {
  if (new Set(buckets.map(({ name }) => name)).size !== buckets.length) problems.push('Two buckets have the same name')
  if (!buckets.some(({ name }) => name === defaultBucketName)) problems.push('The default bucket is missing')
  for (const [index, bucket] of buckets.entries()) {
    const problem = combinationProblem(bucket, replicationFactor)
    if (problem !== undefined) problems.push(`Bucket ${bucket.id} has ${problem}`)
    if (bucket.id < 1 || bucket.id >= nextBucketId)
      problems.push(`Bucket ${bucket.id} has an id that was never assigned`)
    if (index > 0 && buckets[index - 1]!.id >= bucket.id) problems.push(`Bucket ${bucket.id} is out of order`)
  }
}

/** The members with which the lists of a partition were found valid. Most stay the same for many epochs. */
const validWith = new WeakMap<PartitionState, Topology['members']>()

function checkPartitions(topology: Topology, problems: string[]): void {
  const { partitions, members, isPlanDue } = topology
  const ids = new Set(members.map(({ nodeId }) => nodeId))
  const placed = new Set(placedMembers(topology).map(({ nodeId }) => nodeId))
  const replicaCount = replicaCountsOf(placedMembers(topology), topology.replicationFactor).reduce((a, b) => a + b, 0)
  const siteOf = siteLookupOf(topology)
  for (const partition of new Set(partitions)) {
    const report = (found: readonly string[]): void => {
      for (const problem of found) problems.push(`Partition ${partitions.indexOf(partition)} ${problem}`)
    }
    if (validWith.get(partition) !== members)
      for (const list of new Set([partition.old, partition.new])) report(replicaListProblems(list, ids, siteOf))
    if (problems.length === 0) validWith.set(partition, members)
    report(epochProblems(partition, topology.epoch))
    if (!isPlanDue) report(placementProblems(partition.new, placed, replicaCount))
    if (partition.stage !== 'stable') report(moveProblems(partition, topology.wave))
  }
}

/** A list of replicas has only members, each once, and a few of each site in a row. */
export function replicaListProblems(
  list: readonly string[],
  members: ReadonlySet<string>,
  siteOf: (nodeId: string) => string,
): string[] {
  const problems: string[] = []
  const sites = list.map(siteOf)
  const hasTooMany = sites.some((site, at) => sites[at + Limits.replicasMax] === site)
  if (list.length < 1 || list.length > ClusterLimits.replicasInAllSitesMax || hasTooMany)
    problems.push(`has ${list.length} replicas`)
  if (sites.some((site, at) => site !== sites[at - 1] && sites.indexOf(site) < at))
    problems.push('does not list the replicas of a site in a row')
  if (new Set(list).size !== list.length) problems.push('has a replica twice')
  if (!list.every((nodeId) => members.has(nodeId))) problems.push('has a replica that is not a member')
  return problems
}

/** The epochs of a partition are in order, and none is after that of the topology. */
export function epochProblems({ minEpoch, since }: PartitionState, epoch: number): string[] {
  return isEpoch(minEpoch) && minEpoch <= since && since <= epoch ? [] : [`has epochs ${minEpoch} and ${since}`]
}

/** Unless a plan is due, a partition has or gets all its replicas, on members that stay. */
export function placementProblems(
  planned: readonly string[],
  placed: ReadonlySet<string>,
  replicaCount: number,
): string[] {
  const problems: string[] = []
  if (planned.length !== replicaCount)
    problems.push(`has or gets ${planned.length} replicas instead of ${replicaCount}`)
  if (!planned.every((nodeId) => placed.has(nodeId))) problems.push('is placed on a leaving member')
  return problems
}

/** A partition that moves changes its replicas, and belongs to the current wave. */
export function moveProblems(partition: PartitionState, wave: number): string[] {
  const problems: string[] = []
  if (!isChanging(partition)) problems.push('moves to its current replicas')
  if (partition.since < wave) problems.push(`has been moving since epoch ${partition.since}, before wave ${wave}`)
  return problems
}

/** There is a wave exactly while partitions move. They are few, and all at the same stage. */
export function waveProblems({
  partitions,
  epoch,
  wave,
  isPlanDue,
}: Pick<Topology, 'partitions' | 'epoch' | 'wave' | 'isPlanDue'>): string[] {
  const problems: string[] = []
  const moved = partitions.filter(({ stage }) => stage !== 'stable')
  const moving = moved.length
  if (moving > ClusterLimits.movingPartitionsMax) problems.push(`${moving} partitions move at once`)
  if (moving > 0 !== wave > 0 || wave > epoch) problems.push(`${moving} partitions move in wave ${wave}`)
  if (isPlanDue && moving === 0) problems.push('A plan is due although no partition is moving')
  if (new Set(moved.map(({ stage }) => stage)).size > 1) problems.push('Partitions of a wave are at different stages')
  return problems
}

function isEpoch(value: number): boolean {
  return Number.isInteger(value) && value >= 0 && value <= 0xffff_ffff
}
