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
import { type ErrorCode, SunwiseError } from '../../base/errors.ts'
import type { Infer } from '../../base/shape.ts'
import { ClusterLimits } from '../../config.ts'
import { formerMembersAfter } from './former-members.ts'
import { placeReplicas } from './placement.ts'
import { canSpan, siteLookupOf, siteNamesOf } from './sites.ts'
import type {
  evictedNodeShape,
  evictionShape,
  memberShape,
  topologyShape,
  waitingNodeShape,
} from './topology-shapes.ts'
import { unreplacedAfter } from './unreplaced-nodes.ts'

export type TopologyMember = Infer<typeof memberShape>
export type WaitingNode = Infer<typeof waitingNodeShape>
export type Eviction = Infer<typeof evictionShape>
export type EvictedNode = Infer<typeof evictedNodeShape>

export const stages = ['stable', 'writeBothReadOld', 'streaming', 'writeBothReadNew', 'cleanUp'] as const
export type Stage = (typeof stages)[number]

export type PartitionState = {
  readonly stage: Stage
  /** Preference lists of all sites, the home's first (sites.ts). The first node is the preferred leader. */
  readonly old: readonly string[]
  readonly new: readonly string[]
  /** Whether the quorums of strong buckets count the whole list, and not only its home. See `withSpans`. */
  readonly oldSpans?: true
  readonly newSpans?: true
  /**
   * `since` is the epoch in which the partition reached this stage, `minEpoch` that of the stage
   * before, or `since` at a fence (replica-sets.ts). Requests from before `minEpoch` are refused.
   */
  readonly since: number
  readonly minEpoch: number
}

export type Topology = Infer<typeof topologyShape> & {
  /** Indexed by partition. The length is a power of two. */
  readonly partitions: readonly PartitionState[]
}

/** The part of a topology that a node outside a cluster has too, and that each thread copies. */
export type Metadata = Pick<
  Topology,
  'replicationFactor' | 'buckets' | 'nextBucketId' | 'redisBucket' | 'etagBase' | 'users' | 'tokens'
>
/** Returns the fields that change. */
export type MetadataChange = (before: Metadata) => Partial<Omit<Metadata, 'replicationFactor'>> | TopologyRefusal

/** Returns the member with this name, unless it is leaving. */
export function memberNamed(members: readonly TopologyMember[], name: string): TopologyMember | undefined {
  return members.find((member) => member.name === name && member.state !== 'leaving')
}

type Nodes = readonly (TopologyMember | WaitingNode | EvictedNode | Topology['unreplaced'][number])[]

const isLeaving = (node: Nodes[number]): boolean => 'state' in node && node.state === 'leaving'

/** Returns whether a member is leaving, and another node has taken its name. */
function hasLostName(nodes: Nodes, node: Nodes[number]): boolean {
  if (!isLeaving(node) || node.name === undefined) return false
  return nodes.some((other) => other.name === node.name && !isLeaving(other))
}

/** Returns whether another member takes the place or the name of this one. */
export function isReplaced(members: readonly TopologyMember[], member: TopologyMember): boolean {
  return hasLostName(members, member) || members.some(({ replaces }) => replaces === member.nodeId)
}

/**
 * Returns the name of a node for people, or its id if it has none. While a new db3 replaces db3,
 * the one that leaves is "db3 (old)".
 */
export function nodeLabel(nodes: Nodes, node: Nodes[number]): string {
  return hasLostName(nodes, node) ? `${node.name} (old)` : (node.name ?? node.nodeId)
}

/** Like `nodeLabel`, for an id. */
export function memberLabel(nodes: Nodes, nodeId: string): string {
  const node = nodes.find((each) => each.nodeId === nodeId)
  return node === undefined ? nodeId : nodeLabel(nodes, node)
}

/** Returns the word that selects a node in a command: its name if that is still its own, or else its id. */
export function memberOperand(nodes: Nodes, nodeId: string): string {
  const node = nodes.find((each) => each.nodeId === nodeId)
  return node?.name === undefined || hasLostName(nodes, node) ? nodeId : node.name
}

/** Orders members by the epoch in which they joined, then by id. */
export function compareMembers(a: TopologyMember, b: TopologyMember): number {
  if (a.nodeId === b.nodeId) return a.joinedAt - b.joinedAt
  return a.joinedAt - b.joinedAt || (a.nodeId < b.nodeId ? -1 : 1)
}

/** Returns the members that data is placed on: those that are not leaving. */
export function placedMembers({ members }: Pick<Topology, 'members'>): readonly TopologyMember[] {
  return members.filter(({ state }) => state !== 'leaving')
}

/** Returns whether a site has a member that is not leaving. */
export function hasSite(topology: Topology, site: string): boolean {
  return placedMembers(topology).some((member) => member.site === site)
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
 * Returns the voters: 1, 3 or 5 electable members, taking one from every site before a second from
 * any. Of two sites, the home has the majority. Of more, none has, so the loss of any leaves one.
 */
export function votersOf(members: readonly TopologyMember[], home: string): readonly string[] {
  const electable = electableMembers(members).toSorted(compareMembers)
  const sites = siteNamesOf({ members: electable, home })
  const bySite = sites.flatMap((name) =>
    takingTurns(
      electable.filter(({ site }) => site === name),
      'zone',
    ),
  )
  const ranked = takingTurns(bySite, 'site')
  const isFit = (count: number): boolean => {
    const hasMajority = (name: string): boolean =>
      2 * ranked.slice(0, count).filter(({ site }) => site === name).length > count
    return count <= ranked.length && (sites.length > 2 ? !sites.some(hasMajority) : hasMajority(sites[0]!))
  }
  return ranked.slice(0, [5, 3].find(isFit) ?? 1).map(({ nodeId }) => nodeId)
}

/** Orders members so that each zone or site has one before any has a second. Otherwise keeps their order. */
function takingTurns(members: readonly TopologyMember[], by: 'zone' | 'site'): TopologyMember[] {
  const counts = new Map<string, number>()
  const ranked = members.map((member) => {
    const rank = counts.get(member[by]) ?? 0
    counts.set(member[by], rank + 1)
    return { member, rank }
  })
  return ranked.sort((a, b) => a.rank - b.rank).map(({ member }) => member)
}

/** Whether a bucket had this id and was deleted. */
export function isRetiredBucket({ buckets, nextBucketId }: Topology, id: number): boolean {
  return id < nextBucketId && !buckets.some((bucket) => bucket.id === id)
}

/** Whether a partition neither moves nor is planned to move. */
export function isSettled(partition: PartitionState): boolean {
  return partition.stage === 'stable' && !isChanging(partition)
}

/** Whether the two lists of a partition differ, or what they mean for strong buckets. */
export function isChanging({ old, new: planned, oldSpans, newSpans }: PartitionState): boolean {
  return oldSpans !== newSpans || !isSameList(old, planned)
}

/** Returns a partition with these flags. A flag that is not set is absent, so that equal partitions look alike. */
export function withSpans(partition: PartitionState, oldSpans = false, newSpans = false): PartitionState {
  const { oldSpans: _old, newSpans: _new, ...rest } = partition
  return { ...rest, ...(oldSpans && { oldSpans }), ...(newSpans && { newSpans }) }
}

export function isSameList(a: readonly string[], b: readonly string[]): boolean {
  return a === b || (a.length === b.length && a.every((nodeId, index) => nodeId === b[index]))
}

/**
 * Returns the epoch after `topology`, with these changes. If the home leaves, another site takes
 * its place. Strong buckets stop spanning sites if that no longer protects them. Members that are
 * gone are listed as evicted or removed.
 */
export function nextOf(topology: Topology, changed: Partial<Topology>): Topology {
  const next = { ...topology, ...changed, epoch: topology.epoch + 1 }
  if ((changed.members ?? changed.home ?? changed.replicationFactor) === undefined) return next
  const members = changed.members?.toSorted(compareMembers) ?? next.members
  const placed = placedMembers({ members })
  const home = placed.some(({ site }) => site === next.home) ? next.home : placed[0]!.site
  const spans = next.spans && canSpan(placed, next.replicationFactor)
  const former = { ...formerMembersAfter(topology, members), unreplaced: unreplacedAfter(topology, members) }
  return { ...next, ...former, members, home, spans, voters: votersOf(members, home) }
}

/**
 * Plans where each partition goes, for the current members, replication factor and home. Moves
 * in progress are left alone: they end as planned, and the new plan is made then.
 */
export function planned(topology: Topology): Topology {
  if (topology.wave !== 0) return topology.isPlanDue ? topology : { ...topology, isPlanDue: true }
  // A member that replaces another one takes over its replicas, so that no other data moves.
  const heirs = new Map(
    topology.members.flatMap(({ nodeId, replaces }) => (replaces === undefined ? [] : [[replaces, nodeId] as const])),
  )
  const before = topology.partitions.map(({ old }) => old.map((nodeId) => heirs.get(nodeId) ?? nodeId))
  const members = placedMembers(topology)
  const siteOf = siteLookupOf(topology)
  const placements = siteNamesOf({ members, home: topology.home }).map((name) =>
    placeReplicas(
      members.filter(({ site }) => site === name),
      topology.replicationFactor,
      before.map((list) => list.filter((nodeId) => siteOf(nodeId) === name)),
      before.length,
    ),
  )
  const partitions = topology.partitions.map((partition, index) => {
    const placed = placements.flatMap((lists) => lists[index]!)
    const list = isSameList(placed, partition.old) ? partition.old : placed
    const isKnown = isSameList(list, partition.new) && (partition.newSpans ?? false) === topology.spans
    return isKnown ? partition : withSpans({ ...partition, new: list }, partition.oldSpans, topology.spans)
  })
  return { ...topology, partitions, isPlanDue: false }
}

/** Records the id of the change that made this epoch. */
export function signed(topology: Topology, change: string): Topology {
  return { ...topology, changes: [...topology.changes, change].slice(-ClusterLimits.topologyChangesMax) }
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
  /** The site is unknown, there would be too many replicas in all sites, or strong buckets cannot span them. */
  | 'BAD_SITE'
  /** No member would be left that can vote. */
  | 'LAST_MEMBER'
  /** The member may hold data that no other reachable node has. */
  | 'FORCE_NEEDED'
  /** The topology is already in the requested state. */
  | 'NO_CHANGE'
  | 'TOO_MANY_WAITING'
  /** The replication factor is out of range, or below the `r` or `w` of a bucket. */
  | 'BAD_REPLICATION_FACTOR'
  | 'BAD_HEAL_AFTER'
  | 'BAD_BUCKET'
  | 'BUCKET_IMMUTABLE'
  | 'BUCKET_NEEDED'
  | 'BUCKET_UNKNOWN'
  | 'TOO_MANY_BUCKETS'
  | 'PRECONDITION_FAILED'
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
  /** A node has not confirmed the new cluster version. */
  | 'NOT_PREPARED'
  | 'MOVES_UNDER_WAY'
  | 'NOTHING_TO_MOVE'
  | 'MOVES_LEFT'
  | 'NOTHING_TO_FINISH'
  /** The wave has ended, or has left the stage that the transition starts from. */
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
  const code = errorCodes[refused]
  return code === undefined ? new SunwiseError('CONFLICT', why, { extra: { refused } }) : new SunwiseError(code, why)
}

/** The refusals that are not `CONFLICT`. */
const errorCodes: Readonly<Partial<Record<RefusalCode, ErrorCode>>> = {
  BAD_BUCKET: 'BAD_BUCKET',
  BAD_USER: 'BAD_USER',
  PRECONDITION_FAILED: 'PRECONDITION_FAILED',
  TOO_MANY_BUCKETS: 'TOO_MANY_BUCKETS',
  BUCKET_UNKNOWN: 'BUCKET_NOT_FOUND',
  USER_UNKNOWN: 'USER_NOT_FOUND',
  TOKEN_UNKNOWN: 'TOKEN_NOT_FOUND',
  CREDENTIALS_INVALID: 'UNAUTHENTICATED',
  RIGHTS_LOST: 'FORBIDDEN',
}
