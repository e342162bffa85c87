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
 * A coordinator and a replica may be one stage apart: each writes to the nodes that the other
 * reads. Two stages apart this fails: a coordinator at `stable` would not write to the new
 * replicas, which one at `writeBothReadNew` reads.
 */
import type { PartitionState, Topology, TopologyBucket } from './topology.ts'

/**
 * `stability`: all nodes that may hold data of the partition. A tombstone must have reached them
 * before it is dropped.
 */
export type ReplicaUse = 'read' | 'write' | 'stability'

/** Returns how many of `replicas` copies a level requires. `quorum` is a majority. */
export function acksNeeded(level: TopologyBucket['r'], replicas: number): number {
  if (level === 'one') return 1
  if (level === 'quorum') return Math.floor(replicas / 2) + 1
  if (level === 'all') return replicas
  return level
}

/** Returns the replicas that reads go to. A reader merges the responses of R of them. */
export function readSet({ stage, old, new: added }: PartitionState): readonly string[] {
  return stage === 'writeBothReadNew' || stage === 'cleanUp' ? added : old
}

/**
 * Returns the groups of replicas that must acknowledge a write. It succeeds with W acknowledgements
 * from each group, where W depends on the length of the group. Two groups of the same nodes count
 * as one.
 */
export function ackGroups({ stage, old, new: added }: PartitionState): readonly (readonly string[])[] {
  if (stage === 'stable') return [old]
  if (stage === 'cleanUp') return [added]
  return isSameSet(old, added) ? [old] : [old, added]
}

/** Returns the nodes that a request goes to. The read replicas come first. */
export function replicasOf(partition: PartitionState, purpose: ReplicaUse): readonly string[] {
  const readers = readSet(partition)
  switch (purpose) {
    case 'read':
      return readers
    case 'write':
      return [...new Set([...readers, ...ackGroups(partition).flat()])]
    default: {
      const { stage, old, new: added } = partition
      return stage === 'stable' ? readers : [...new Set([...readers, ...old, ...added])]
    }
  }
}

/**
 * Returns the number of partitions without a majority of replicas that respond. Some of their keys
 * cannot be read or written.
 */
export function quorumsMissing({ partitions }: Topology, isResponsive: (nodeId: string) => boolean): number {
  const hasQuorum = (partition: PartitionState): boolean =>
    ackGroups(partition).every((group) => group.filter(isResponsive).length * 2 > group.length)
  return partitions.filter((partition) => !hasQuorum(partition)).length
}

/**
 * One node's view of a partition. Requests carry the sender's epochs, and the replica compares them
 * with its own.
 */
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
 * behind the other. Otherwise the result names the side that has to catch up.
 */
export function checkEpochs(replica: Epochs, request: Epochs): 'accepted' | 'requestBehind' | 'replicaBehind' {
  if (request.epoch < replica.minEpoch) return 'requestBehind'
  return replica.epoch < request.minEpoch ? 'replicaBehind' : 'accepted'
}

export function isSameSet(a: readonly string[], b: readonly string[]): boolean {
  return a.length === b.length && a.every((nodeId) => b.includes(nodeId))
}
