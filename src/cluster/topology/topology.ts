/**
 * What the cluster agrees on in one epoch: its members, buckets and users, and which nodes hold
 * which partitions. No node computes this for itself. The members decide it together
 * (topology-log.ts). The result of placement.ts stands until a later epoch changes it.
 *
 * A partition has two lists of replicas, `old` and `new`. They are equal unless the partition
 * moves. If they differ in a stable partition, a move is planned. Each stage of a move is an epoch
 * of its own, with a barrier before the next (Scylla, "topology over raft"; Cassandra,
 * "transactional cluster metadata"):
 *
 *   stable            reads and writes go to old
 *   writeBothReadOld  a write needs W acknowledgements in old and W in new; reads go to old. A new
 *                     replica opens its storage when it receives this epoch, and refuses requests
 *                     before that. Barrier: all requests that began earlier have ended
 *   streaming         as before, while data is copied to the new replicas. Up to here the move can
 *                     be rolled back
 *   writeBothReadNew  the new replicas have everything: reads go to them, writes still to both.
 *                     Barrier: all reads from old have ended
 *   cleanUp           reads and writes go to new. Nodes that lost the partition hand over what may
 *                     be left, and delete it
 *   stable            old is now what new was
 *
 * Nodes may be at different epochs, but at most one stage apart for each partition. `since` and
 * `minEpoch` enforce that (replica-sets.ts).
 *
 * Topologies are immutable, and share the parts that they have in common.
 */
import { SunwiseError } from '../../base/errors.ts'
import type { Infer } from '../../base/shape.ts'
import { Limits } from '../../config.ts'
import { placeReplicas } from './placement.ts'
import type { bucketShape, memberShape, topologyShape, waitingNodeShape } from './topology-shapes.ts'

export type TopologyMember = Infer<typeof memberShape>
export type WaitingNode = Infer<typeof waitingNodeShape>
export type TopologyBucket = Infer<typeof bucketShape>

export const stages = ['stable', 'writeBothReadOld', 'streaming', 'writeBothReadNew', 'cleanUp'] as const
export type Stage = (typeof stages)[number]

export type PartitionState = {
  readonly stage: Stage
  /** Preference lists, the coordinator first. */
  readonly old: readonly string[]
  readonly new: readonly string[]
  /**
   * `since` is the epoch in which the partition reached this stage, `minEpoch` that of the stage
   * before. Requests from epochs before `minEpoch` are refused.
   */
  readonly since: number
  readonly minEpoch: number
}

export type Topology = Infer<typeof topologyShape> & {
  /** Indexed by partition. The length is a power of two. */
  readonly partitions: readonly PartitionState[]
}

/** The part of a topology that a node outside a cluster has too, and that each thread copies. */
export type Metadata = Pick<Topology, 'replicationFactor' | 'buckets' | 'nextBucketId' | 'users' | 'tokens'>
/** Returns the fields that change. */
export type MetadataChange = (before: Metadata) => Partial<Omit<Metadata, 'replicationFactor'>> | TopologyRefusal

/** Returns the member with this name, unless it is leaving. */
export function memberNamed(members: readonly TopologyMember[], name: string): TopologyMember | undefined {
  return members.find((member) => member.name === name && member.state !== 'leaving')
}

/** Returns the name of a member for people, or its id if it has none. */
export function memberLabel(members: readonly (TopologyMember | WaitingNode)[], nodeId: string): string {
  return members.find((member) => member.nodeId === nodeId)?.name ?? nodeId
}

/** Orders members by the epoch in which they joined, then by id. */
export function compareMembers(a: TopologyMember, b: TopologyMember): number {
  return a.joinedAt - b.joinedAt || (a.nodeId < b.nodeId ? -1 : a.nodeId > b.nodeId ? 1 : 0)
}

/** Returns the members that data is placed on: those that are not leaving. */
export function placedMembers({ members }: Pick<Topology, 'members'>): readonly TopologyMember[] {
  return members.filter(({ state }) => state !== 'leaving')
}

/**
 * Returns the members that can become voters. Joining and leaving members cannot, because a
 * majority must not depend on them. A member also needs an acceptor id, unless no member that has
 * finished joining has one.
 */
export function electableMembers(members: readonly TopologyMember[]): readonly TopologyMember[] {
  const isAnyNamed = members.some(({ state, acceptor }) => state !== 'joining' && acceptor !== undefined)
  return members.filter(({ state, acceptor }) => state === 'normal' && (acceptor !== undefined || !isAnyNamed))
}

/**
 * Returns the voters: the first 1, 3 or 5 electable members in join order, taking one from every
 * zone before a second from any zone.
 */
export function votersOf(members: readonly TopologyMember[]): readonly string[] {
  const normal = [...electableMembers(members)].sort(compareMembers)
  const count = normal.length >= 5 ? 5 : normal.length >= 3 ? 3 : 1
  const inZone = new Map<string, number>()
  const ranked = normal.map(({ nodeId, zone }) => {
    const rank = inZone.get(zone) ?? 0
    inZone.set(zone, rank + 1)
    return { nodeId, rank }
  })
  // The sort is stable: members of equal rank stay in join order.
  ranked.sort((a, b) => a.rank - b.rank)
  return ranked.slice(0, count).map(({ nodeId }) => nodeId)
}

/** Whether a bucket had this id and was deleted. */
export function isRetiredBucket({ buckets, nextBucketId }: Topology, id: number): boolean {
  return id < nextBucketId && !buckets.some((bucket) => bucket.id === id)
}

/** Whether a partition neither moves nor is planned to move. */
export function isSettled({ stage, old, new: planned }: PartitionState): boolean {
  return stage === 'stable' && isSameList(old, planned)
}

export function isSameList(a: readonly string[], b: readonly string[]): boolean {
  return a === b || (a.length === b.length && a.every((nodeId, index) => nodeId === b[index]))
}

/** Returns the epoch after `topology`, with these changes. */
export function nextOf(topology: Topology, changed: Partial<Topology>): Topology {
  const next = { ...topology, ...changed, epoch: topology.epoch + 1 }
  if (changed.members === undefined) return next
  const members = [...changed.members].sort(compareMembers)
  return { ...next, members, voters: votersOf(members) }
}

/**
 * Plans where each partition goes, for the current members and replication factor. Moves in
 * progress are left alone: they end as planned, and the new plan is made then.
 */
export function planned(topology: Topology): Topology {
  if (topology.batch !== 0) return topology.isPlanDue ? topology : { ...topology, isPlanDue: true }
  // A member that replaces another one takes over its replicas, so that no other data moves.
  const heirs = new Map(
    topology.members.flatMap(({ nodeId, replaces }) => (replaces === undefined ? [] : [[replaces, nodeId] as const])),
  )
  const before = topology.partitions.map(({ old }) => old.map((nodeId) => heirs.get(nodeId) ?? nodeId))
  const lists = placeReplicas(placedMembers(topology), topology.replicationFactor, before, topology.partitions.length)
  const partitions = topology.partitions.map((partition, index) => {
    const list = isSameList(lists[index]!, partition.old) ? partition.old : lists[index]!
    return isSameList(list, partition.new) ? partition : { ...partition, new: list }
  })
  return { ...topology, partitions, isPlanDue: false }
}

/** Records the id of the change that made this epoch. */
export function signed(topology: Topology, change: string): Topology {
  return { ...topology, changes: [...topology.changes, change].slice(-Limits.topologyChangesMax) }
}

/**
 * Why a topology was not changed. This is an expected outcome, so it is returned, not thrown. Codes
 * are for programs, texts for people.
 */
export type RefusalCode =
  /** The node is a member already, or is leaving. */
  | 'MEMBER_EXISTS'
  | 'MEMBER_UNKNOWN'
  | 'MEMBER_LEAVING'
  | 'BAD_MEMBER'
  | 'TOO_MANY_MEMBERS'
  /** No member would be left that can vote. */
  | 'LAST_MEMBER'
  /** The member may hold data that no other reachable node has. */
  | 'FORCE_NEEDED'
  /** The topology is already in the requested state. */
  | 'NO_CHANGE'
  | 'TOO_MANY_WAITING'
  /** The replication factor is out of range, or below the `r` or `w` of a bucket. */
  | 'BAD_REPLICATION_FACTOR'
  | 'BAD_BUCKET'
  | 'BUCKET_IMMUTABLE'
  | 'BUCKET_NEEDED'
  | 'BUCKET_UNKNOWN'
  | 'TOO_MANY_BUCKETS'
  | 'BAD_USER'
  | 'USER_UNKNOWN'
  | 'TOKEN_UNKNOWN'
  | 'TOO_MANY_USERS'
  | 'TOO_MANY_TOKENS'
  /** No admin of all buckets would be left. */
  | 'ADMIN_NEEDED'
  /** The users have changed since the request was accepted (requester.ts). */
  | 'CREDENTIALS_INVALID'
  | 'RIGHTS_LOST'
  | 'MOVES_UNDER_WAY'
  | 'NOTHING_TO_MOVE'
  | 'MOVES_LEFT'
  | 'NOTHING_TO_FINISH'
  /** The batch has ended, or has left the stage that the transition starts from. */
  | 'STAGE_PASSED'

export type TopologyRefusal = { readonly refused: RefusalCode; readonly why: string }

export function refusal(refused: RefusalCode, why: string): TopologyRefusal {
  return { refused, why }
}

export function isRefusal(outcome: object): outcome is TopologyRefusal {
  return 'refused' in outcome
}

/** Converts a refusal to the client's error. */
export function errorOfRefusal({ refused, why }: TopologyRefusal): SunwiseError {
  const extra = { refused }
  switch (refused) {
    case 'BAD_BUCKET':
    case 'BAD_USER':
    case 'TOO_MANY_BUCKETS':
      return new SunwiseError(refused, why)
    case 'BUCKET_UNKNOWN':
      return new SunwiseError('BUCKET_NOT_FOUND', why)
    case 'USER_UNKNOWN':
      return new SunwiseError('USER_NOT_FOUND', why)
    case 'TOKEN_UNKNOWN':
      return new SunwiseError('TOKEN_NOT_FOUND', why)
    case 'CREDENTIALS_INVALID':
      return new SunwiseError('UNAUTHENTICATED', why)
    case 'RIGHTS_LOST':
      return new SunwiseError('FORBIDDEN', why)
    default:
      return new SunwiseError('CONFLICT', why, { extra })
  }
}
