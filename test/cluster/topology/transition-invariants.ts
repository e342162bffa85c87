/** What must hold for every transition from one epoch to the next, and when the transitions have ended. */
import { canRollBack } from '../../../src/cluster/topology/moves.ts'
import { readSet, replicasOf } from '../../../src/cluster/topology/replica-sets.ts'
import {
  isSameList,
  isSettled,
  type PartitionState,
  type Stage,
  type Topology,
} from '../../../src/cluster/topology/topology.ts'

/** The stages that may follow each stage. */
const followers: Readonly<Record<Stage, readonly Stage[]>> = {
  stable: ['stable', 'writeBothReadOld'],
  writeBothReadOld: ['writeBothReadOld', 'streaming', 'stable'],
  streaming: ['streaming', 'writeBothReadNew', 'stable'],
  writeBothReadNew: ['writeBothReadNew', 'cleanUp'],
  cleanUp: ['cleanUp', 'stable'],
}

/** Returns what is wrong with the transition from one epoch to the next; empty if it is valid. */
export function transitionInvariantsOf(before: Topology, after: Topology): readonly string[] {
  const problems: string[] = []
  if (after.clusterId !== before.clusterId) problems.push('The cluster id has changed')
  if (after.epoch !== before.epoch + 1) problems.push(`Epoch ${after.epoch} follows ${before.epoch}`)
  if (after.partitions.length !== before.partitions.length) problems.push('The number of partitions has changed')
  if (after.nextBucketId < before.nextBucketId) problems.push('Bucket ids would be reused')
  for (const { id, consistency, conflict, name } of before.buckets) {
    const same = after.buckets.find((bucket) => bucket.id === id)
    if (same !== undefined && (same.consistency !== consistency || same.conflict !== conflict || same.name !== name))
      problems.push(`Bucket ${id} changed its consistency, conflict or name`)
  }
  const stayed = new Set(after.members.map(({ nodeId }) => nodeId))
  const gone = new Set(before.members.map(({ nodeId }) => nodeId).filter((nodeId) => !stayed.has(nodeId)))
  for (const [index, partition] of before.partitions.entries()) {
    const problem = partitionTransitionProblem(partition, after.partitions[index]!, after.epoch, gone)
    if (problem !== undefined) problems.push(`Partition ${index} ${problem}`)
  }
  return problems
}

function partitionTransitionProblem(
  before: PartitionState,
  after: PartitionState,
  epoch: number,
  gone: ReadonlySet<string>,
): string | undefined {
  if (before === after) return undefined
  const holders = canRollBack(before.stage) ? before.old : replicasOf(before, 'stability')
  if (holders.some((nodeId) => gone.has(nodeId))) {
    // A replica was removed by force. It holds nothing any more, and requests from earlier epochs
    // are refused.
    const left = readSet(before).filter((nodeId) => !gone.has(nodeId))
    if (after.stage !== 'stable') return 'keeps moving after a replica was removed'
    if (left.length > 0 && !isSameList(after.old, left)) return 'changes replicas other than the removed one'
    return after.minEpoch === epoch && after.since === epoch
      ? undefined
      : 'accepts earlier epochs after a replica was removed'
  }
  if (!followers[before.stage].includes(after.stage)) return `goes from ${before.stage} to ${after.stage}`
  const wantedOld = before.stage === 'cleanUp' && after.stage === 'stable' ? before.new : before.old
  if (!isSameList(after.old, wantedOld)) return `changes its list of old replicas at ${after.stage}`
  const isPlanned = after.stage === 'stable'
  if (!isPlanned && !isSameList(after.new, before.new)) return `changes its list of new replicas at ${after.stage}`
  if (after.stage === before.stage) {
    return after.since === before.since && after.minEpoch === before.minEpoch ? undefined : 'changes its minEpoch'
  }
  const minEpoch = after.stage.startsWith('writeBoth') ? epoch : before.since
  return after.since === epoch && after.minEpoch === minEpoch ? undefined : 'does not record its change of stage'
}

/** Whether nothing is planned to move, and no member joins or leaves. */
export function isAtRest({ partitions, members }: Topology): boolean {
  return partitions.every(isSettled) && members.every(({ state }) => state === 'normal')
}
