/**
 * Changes of members and metadata, as pure functions. Each takes a topology and returns the next
 * one, or a refusal. If another change is decided first, the function is applied again to the new
 * topology. So two concurrent changes can both succeed (topology-log.ts).
 *
 * A change of members moves no data. It plans the moves, and moves.ts carries them out. If members
 * join or leave during moves, the plan is updated when the moves have ended.
 */

import { assert } from '../../base/assert.ts'
import { formatDurationMs } from '../../base/duration.ts'
import { problemOf } from '../../base/shape.ts'
import { ClusterLimits, Limits } from '../../config.ts'
import { defaultSiteName } from '../../model/names.ts'
import { termsPerEpoch } from '../../model/versions/ballot.ts'
import { firstVersionWith, supportedVersions } from '../cluster-version.ts'
import { levelAbove, withBuiltInBuckets } from './buckets.ts'
import { canRollBack, movesLeft, rolledBack, stageOfMoves, unsettledOf } from './moves.ts'
import { readSet, replicasOf } from './replica-sets.ts'
import { canSpan, everySite, groupsIn, siteLookupOf, siteNamesOf } from './sites.ts'
import {
  type Eviction,
  electableMembers,
  type Metadata,
  type MetadataChange,
  memberNamed,
  nextOf,
  type PartitionState,
  placedMembers,
  planned,
  type RefusalCode,
  refusal,
  type Topology,
  type TopologyMember,
  type TopologyRefusal,
  votersOf,
  withSpans,
} from './topology.ts'
import { impliedInVersion1, nodeShape } from './topology-shapes.ts'

export type NewMember = {
  readonly nodeId: string
  readonly name?: string
  readonly address: string
  readonly weight?: number
  readonly site?: string
  readonly zone?: string
  /** If absent, the node registers its acceptor once it learns that it is a member. */
  readonly acceptor?: string | undefined
}

/** How a member leaves. */
type Departure = {
  /** The member cannot hand over its data. */
  readonly isDown?: boolean
  /** Set if the cluster has decided this, and no operator. */
  readonly eviction?: Eviction
}

export type MemberChange =
  | ({ readonly type: 'join' } & NewMember)
  /** For a member that is being evicted, this makes its removal final. */
  | ({ readonly type: 'leave'; readonly nodeId: string } & Departure)
  /** A new member takes the place of a leaving one. */
  | ({ readonly type: 'replace'; readonly leaver: string; readonly joiner: NewMember } & Departure)
  | {
      readonly type: 'adjust'
      readonly nodeId: string
      readonly weight?: number | undefined
      readonly zone?: string | undefined
      readonly address?: string
      readonly name?: string
    }
  /** Cancels the removal of a member. If it was being replaced, the replacement leaves instead. */
  | { readonly type: 'stay'; readonly nodeId: string }

/** The metadata is that of the founding node. The built-in buckets are added if they are missing. */
export type Creation = Partial<Omit<Metadata, 'replicationFactor'>> & {
  readonly clusterId: string
  readonly member: NewMember
  /** Default: the oldest that this build supports. */
  readonly clusterVersion?: number
  /** A power of two up to 16384. */
  readonly partitions?: number
}

/** Returns the topology of a cluster of one node. */
export function create(creation: Creation): Topology | TopologyRefusal {
  const { partitions = Limits.partitions, buckets = [], nextBucketId = 1, users = [], tokens = [] } = creation
  assert(
    Number.isInteger(Math.log2(partitions)) && partitions <= ClusterLimits.partitionsMax,
    'A topology must have 2^k partitions',
  )
  const epoch = 1
  const member = memberOf(creation.member, epoch, undefined)
  const problem = problemOf(nodeShape, member)
  if (problem !== undefined) return refusal('BAD_MEMBER', `Cannot create a cluster with invalid node ${problem}`)
  const founder: TopologyMember = { ...member, state: 'normal' }
  const list = [member.nodeId]
  // The founder's buckets may come from a cluster with more replicas.
  const levels = buckets.flatMap(({ r, w }) => [r, w]).filter((level) => typeof level === 'number')
  return {
    clusterId: creation.clusterId,
    epoch,
    clusterVersion: creation.clusterVersion ?? supportedVersions.oldest,
    members: [founder],
    voters: votersOf([founder], founder.site),
    home: founder.site,
    spans: false,
    replicationFactor: Math.max(Limits.replicationFactorDefault, ...levels),
    ...withBuiltInBuckets({ buckets, nextBucketId }),
    redisBucket: creation.redisBucket ?? impliedInVersion1.redisBucket,
    ...(creation.etagBase !== undefined && { etagBase: creation.etagBase }),
    users,
    tokens,
    waiting: [],
    healAfterMs: ClusterLimits.healAfterMsDefault,
    evicted: [],
    removed: [],
    removedWithData: [],
    unreplaced: [],
    wave: 0,
    isPlanDue: false,
    partitions: Array.from({ length: partitions }, () => settledAt(list, epoch)),
    changes: [],
  }
}

/** Adds members to a cluster that is being founded. No member has data yet, so nothing has to move. */
export function foundedWith(founded: Topology, others: readonly NewMember[]): Topology | TopologyRefusal {
  const joining = changeMembers(
    founded,
    others.map((other) => ({ type: 'join', ...other })),
  )
  if ('refused' in joining) return joining
  const members = joining.members.map((member) => ({ ...member, state: 'normal' as const }))
  const partitions = joining.partitions.map((partition) => settledAt(partition.new, joining.epoch))
  return { ...joining, members, partitions }
}

/**
 * Lets members join, leave, replace one another or change, all in one transition and with one plan.
 * Waiting nodes that join no longer wait. A cancelled join or removal also rolls back the moves in
 * progress, unless their new replicas already serve reads. Such moves finish first.
 */
export function changeMembers(topology: Topology, changes: readonly MemberChange[]): Topology | TopologyRefusal {
  const members = membersAfter(topology, changes)
  if ('refused' in members) return members
  if (members === topology.members)
    return refusal('NO_CHANGE', 'Cannot change the members: the request changes nothing')
  const waiting = topology.waiting.filter(({ nodeId }) => !members.some((member) => member.nodeId === nodeId))
  return planned(nextOf(changedFrom(topology, changes), { members, waiting }))
}

/**
 * Returns the topology to apply these changes to. If one of them cancels a join or a removal, the
 * moves in progress are rolled back, where that is still possible.
 */
export function changedFrom(topology: Topology, changes: readonly MemberChange[]): Topology {
  const isRolledBack = changes.some((change) => takesBack(topology, change))
  return isRolledBack && canRollBack(stageOfMoves(topology)) ? withoutMoves(topology) : topology
}

/** Returns the members after these changes, or the same list if nothing changes. */
export function membersAfter(topology: Topology, changes: readonly MemberChange[]): Members | TopologyRefusal {
  let { members } = topology
  for (const change of changes) {
    const outcome = changedMembers(topology, members, change)
    if ('refused' in outcome) return outcome
    members = outcome
  }
  if (members.length > ClusterLimits.clusterMembersMax) {
    return refusal(
      'TOO_MANY_MEMBERS',
      `Cannot have ${members.length} members: the limit is ${ClusterLimits.clusterMembersMax}`,
    )
  }
  if (electableMembers(members).length === 0) {
    return refusal('LAST_MEMBER', 'Cannot remove the last member that can vote')
  }
  return tooManyReplicas(members, topology.replicationFactor, 'BAD_SITE') ?? members
}

function tooManyReplicas(members: Members, factor: number, code: RefusalCode): TopologyRefusal | undefined {
  const sites = new Set(placedMembers({ members }).map(({ site }) => site)).size
  if (sites * factor <= ClusterLimits.replicasInAllSitesMax) return undefined
  const why = `Cannot have ${factor} replicas in each of ${sites} sites: the limit is ${ClusterLimits.replicasInAllSitesMax} in all`
  return refusal(code, why)
}

type Members = readonly TopologyMember[]

function takesBack({ members }: Topology, change: MemberChange): boolean {
  const isJoining = (nodeId: string): boolean =>
    members.some((member) => member.nodeId === nodeId && member.state === 'joining')
  if (change.type === 'replace') return isJoining(change.leaver)
  return change.type === 'stay' || (change.type === 'leave' && isJoining(change.nodeId))
}

/** Returns the same epoch with the moves in progress rolled back. */
function withoutMoves(topology: Topology): Topology {
  const partitions = topology.partitions.map((partition) => rolledBack(partition, topology.epoch + 1))
  return { ...topology, partitions, wave: 0, isPlanDue: false }
}

function changedMembers(topology: Topology, members: Members, change: MemberChange): Members | TopologyRefusal {
  switch (change.type) {
    case 'join':
      return joined(topology, members, change, undefined)
    case 'leave':
      return left(topology, members, change.nodeId, change)
    case 'replace': {
      // A node repeats its request if the response to the first one was late.
      const heir = members.find(({ replaces }) => replaces === change.leaver)?.nodeId
      if (heir !== undefined && heir !== change.joiner.nodeId)
        return refusal('MEMBER_LEAVING', `Cannot replace ${change.leaver}: ${heir} is already replacing it`)
      const without = heir === undefined ? left(topology, members, change.leaver, change) : members
      return 'refused' in without ? without : joined(topology, without, change.joiner, change.leaver)
    }
    case 'stay':
      return stayed(members, change.nodeId)
    default:
      return adjusted(members, change)
  }
}

function joined(
  topology: Topology,
  members: Members,
  joiner: NewMember,
  replaces: string | undefined,
): Members | TopologyRefusal {
  const present = members.find(({ nodeId }) => nodeId === joiner.nodeId)
  if (present?.state === 'leaving')
    return refusal('MEMBER_LEAVING', `Cannot let ${joiner.nodeId} join: it has not yet left`)
  if (present !== undefined) return refusal('MEMBER_EXISTS', `Cannot let ${joiner.nodeId} join: it is already a member`)
  const member = memberOf(joiner, topology.epoch + 1, replaces)
  const problem = problemOf(nodeShape, member)
  if (problem !== undefined) return refusal('BAD_MEMBER', `Cannot let a node join with invalid ${problem}`)
  const leaver = members.find(({ nodeId }) => nodeId === replaces)
  if (leaver !== undefined && leaver.site !== member.site)
    return refusal('BAD_SITE', `Cannot replace ${replaces} from the site "${member.site}": use --site ${leaver.site}`)
  return nameTaken(members, member) ?? [...members, member]
}

function left(topology: Topology, members: Members, nodeId: string, departure: Departure): Members | TopologyRefusal {
  const leaver = members.find((member) => member.nodeId === nodeId)
  if (leaver === undefined) return refusal('MEMBER_UNKNOWN', `Cannot let ${nodeId} leave: it is not a member`)
  const { isDown = false, eviction } = departure
  if (leaver.eviction !== undefined && eviction === undefined) return withoutEvictions(members, [nodeId])
  if (leaver.state === 'leaving') return refusal('MEMBER_LEAVING', `Cannot let ${nodeId} leave: it is already leaving`)
  if (isDown && mayHoldOnlyCopy(topology, nodeId)) {
    return refusal(
      'FORCE_NEEDED',
      `Cannot remove ${nodeId} while it is down: ` +
        'it may hold the only copy of some writes. Start it. ' +
        `Only if it is lost for good, use force and lose them: sunwise cluster remove ${nodeId} --force`,
    )
  }
  // If this node was replacing another member, that member still leaves.
  const leaving: TopologyMember = { ...leaver, state: 'leaving', replaces: undefined, ...(eviction && { eviction }) }
  return members.map((member) => (member === leaver ? leaving : member))
}

/** Returns the members, of which these no longer count as evicted. */
function withoutEvictions(members: Members, nodeIds: readonly string[]): Members {
  return members.map((member) => {
    const { eviction: _, ...rest } = member
    return nodeIds.includes(member.nodeId) ? rest : member
  })
}

function stayed(members: Members, nodeId: string): Members | TopologyRefusal {
  const leaver = members.find((member) => member.nodeId === nodeId)
  if (leaver === undefined) return refusal('MEMBER_UNKNOWN', `Cannot let ${nodeId} stay: it is not a member`)
  if (leaver.state !== 'leaving') return members
  const state = leaver.eviction?.wasJoining === true ? 'joining' : 'normal'
  const after = withoutEvictions(members, [nodeId]).map((member): TopologyMember => {
    if (member.nodeId === nodeId) return { ...member, state }
    return member.replaces === nodeId ? { ...member, state: 'leaving', replaces: undefined } : member
  })
  const others = after.filter((member) => member.nodeId !== nodeId)
  return nameTaken(others, leaver) ?? after
}

/** Returns whether, in some partition, the other replicas of its site form no majority and so may lack writes. */
function mayHoldOnlyCopy(topology: Topology, nodeId: string): boolean {
  return topology.partitions.some(({ stage, old, new: added }) =>
    (stage === 'stable' ? [old] : [old, added])
      .flatMap((list) => groupsIn(list, false, everySite, siteLookupOf(topology)))
      .some((group) => group.length <= 2 && group.includes(nodeId)),
  )
}

function nameTaken(members: Members, { nodeId, name }: TopologyMember): TopologyRefusal | undefined {
  const other = name === undefined ? undefined : memberNamed(members, name)
  if (other === undefined || other.nodeId === nodeId) return undefined
  return refusal('BAD_MEMBER', `Cannot use the name "${name}": the member at ${other.address} has that name`)
}

function adjusted(members: Members, change: MemberChange & { readonly type: 'adjust' }): Members | TopologyRefusal {
  const member = members.find(({ nodeId }) => nodeId === change.nodeId)
  if (member === undefined) return refusal('MEMBER_UNKNOWN', `Cannot change ${change.nodeId}: it is not a member`)
  const { weight = member.weight, zone = member.zone, address = member.address } = change
  const name = change.name ?? member.name
  const isSame = weight === member.weight && zone === member.zone && address === member.address && name === member.name
  if (isSame) return members
  const after = { ...member, ...(name === undefined ? {} : { name }), weight, zone, address }
  const taken = nameTaken(members, after)
  if (taken !== undefined) return taken
  const problem = problemOf(nodeShape, after)
  if (problem !== undefined) return refusal('BAD_MEMBER', `Cannot change ${change.nodeId}: invalid ${problem}`)
  return members.map((other) => (other === member ? after : other))
}

/**
 * Removes members at once, and loses all data that only they hold. Meant for nodes that are down
 * and will not come back, when nothing else helps.
 *
 * A partition that only they held starts empty on another node. Moves are rolled back if their new
 * replicas do not serve reads yet. Otherwise the replicas that serve reads keep the partition, and
 * nothing waits for the removed members. If none of these is left, the old replicas keep the
 * partition, provided that they still acknowledge every write.
 */
export function forceRemove(topology: Topology, ...nodeIds: readonly string[]): Topology | TopologyRefusal {
  const unknown = nodeIds.find((nodeId) => !topology.members.some((member) => member.nodeId === nodeId))
  if (unknown !== undefined) return refusal('MEMBER_UNKNOWN', `Cannot remove ${unknown}: it is not a member`)
  const isRemoved = (nodeId: string | undefined): boolean => nodeIds.includes(nodeId!)
  const rest = topology.members
    .filter(({ nodeId }) => !isRemoved(nodeId))
    .map((member) => (isRemoved(member.replaces) ? { ...member, replaces: undefined } : member))
  if (rest.length === 0)
    return refusal('LAST_MEMBER', `Cannot remove ${nodeIds.length === 1 ? 'the only member' : 'all members'}`)
  const hasNormal = electableMembers(rest).length > 0
  // If no member can vote any more, all remaining members become normal, so that the cluster can
  // still decide.
  const members = hasNormal
    ? rest
    : rest.map(({ eviction: _, ...member }) => ({ ...member, state: 'normal' as const, replaces: undefined }))
  const next = nextOf({ ...topology, members: withoutEvictions(topology.members, nodeIds) }, { members })
  const spare = placedMembers(next)[0]!.nodeId
  const siteOf = siteLookupOf(topology)
  const partitions = topology.partitions.map((partition) => {
    const back = canRollBack(partition.stage) ? rolledBack(partition, next.epoch) : partition
    if (!replicasOf(back, 'stability').some(isRemoved)) {
      // The partition cannot move to a removed member. `planned` finds another place for it, but
      // only after the moves in progress have ended.
      return back.new.some(isRemoved) ? withSpans({ ...back, new: back.old }, back.oldSpans, back.oldSpans) : back
    }
    const readers = readSet(back)
    const list = readers.every(isRemoved) && back.stage === 'writeBothReadNew' ? back.old : readers
    const left = list.filter((nodeId) => !isRemoved(nodeId))
    if (left.length === 0) return settledAt([spare], next.epoch)
    // Only a move may take the strong buckets away from replicas that are still there.
    const home = siteOf(left[0]!) === siteOf(list[0]!) ? siteOf(list[0]!) : next.home
    const homeFirst = left.toSorted((a, b) => Number(siteOf(b) === home) - Number(siteOf(a) === home))
    return settledAt(homeFirst, next.epoch, back.stage === 'stable' || list !== readers ? back.oldSpans : back.newSpans)
  })
  const wave = partitions.some(({ stage }) => stage !== 'stable') ? topology.wave : 0
  return planned({ ...next, partitions, wave })
}

/**
 * Records the id under which a member votes and proposes from now on. The member may have forgotten
 * the votes that it cast under an earlier id.
 */
export function nameAcceptor(topology: Topology, nodeId: string, acceptor: string): Topology | TopologyRefusal {
  const member = topology.members.find((other) => other.nodeId === nodeId)
  if (member === undefined) return refusal('MEMBER_UNKNOWN', `Cannot let ${nodeId} vote: it is not a member`)
  if (member.acceptor === acceptor) return refusal('NO_CHANGE', `Cannot let ${nodeId} vote: it is already a voter`)
  return nextOf(topology, { members: withAcceptor(topology.members, nodeId, acceptor) })
}

export function withAcceptor(members: Members, nodeId: string, acceptor: string): Members {
  return members.map((member) => (member.nodeId === nodeId ? { ...member, acceptor } : member))
}

/** Returns the members with one of them as a normal member, which no other replaces. */
export function withNormal(members: Members, nodeId: string): Members {
  return withoutEvictions(members, [nodeId]).map((member) => {
    if (member.nodeId === nodeId) return { ...member, state: 'normal', replaces: undefined }
    return member.replaces === nodeId ? { ...member, replaces: undefined } : member
  })
}

/** Completes a change of members: joining members become normal, leaving ones are removed. */
export function finish(topology: Topology): Topology | TopologyRefusal {
  const { members } = topology
  if (movesLeft(topology) > 0)
    return refusal('MOVES_LEFT', 'Cannot finish the change of members: some partitions have not moved yet')
  if (members.every(({ state }) => state === 'normal'))
    return refusal('NOTHING_TO_FINISH', 'Cannot finish the change of members: no node is joining or leaving')
  const stayed = members
    .filter(({ state }) => state !== 'leaving')
    .map((member) => ({ ...member, state: 'normal' as const, replaces: undefined }))
  return nextOf(topology, { members: stayed })
}

/**
 * Completes what can be completed while the remaining moves are blocked. The joining members that
 * are alive become normal, so that they can vote. Leaving members without partitions are removed.
 */
export function finishUnblocked(topology: Topology, isAlive: (nodeId: string) => boolean): Topology | TopologyRefusal {
  const cannot = 'Cannot finish the change of members'
  if (topology.wave !== 0) return refusal('MOVES_UNDER_WAY', `${cannot}: partitions are moving`)
  // A leaving member is only in the old lists of partitions that have yet to move.
  const holders = new Set(unsettledOf(topology).flatMap(({ old }) => old))
  const isGone = ({ nodeId, state }: TopologyMember): boolean => state === 'leaving' && !holders.has(nodeId)
  const hasJoined = ({ nodeId, state }: TopologyMember): boolean => state === 'joining' && isAlive(nodeId)
  if (!topology.members.some((member) => isGone(member) || hasJoined(member)))
    return refusal('NOTHING_TO_FINISH', `${cannot}: all of it waits for nodes that are down`)
  const members = topology.members
    .filter((member) => !isGone(member))
    .map((member) => ({
      ...member,
      state: hasJoined(member) ? ('normal' as const) : member.state,
      replaces: holders.has(member.replaces!) ? member.replaces : undefined,
    }))
  return nextOf(topology, { members })
}

/** Sets how long a member is down before it is evicted. 0 turns healing off. */
export function changeHealAfter(topology: Topology, healAfterMs: number): Topology | TopologyRefusal {
  const { healAfterMsMin: least, healAfterMsMax: most } = ClusterLimits
  if (healAfterMs !== 0 && !(Number.isInteger(healAfterMs) && healAfterMs >= least && healAfterMs <= most)) {
    const range = `${formatDurationMs(least)} to ${formatDurationMs(most)}`
    return refusal('BAD_HEAL_AFTER', `Cannot set heal-after to ${healAfterMs} ms: it must be ${range}, or off`)
  }
  const isMarked = topology.clusterVersion >= firstVersionWith.restoredSettings
  if (healAfterMs === topology.healAfterMs && (!isMarked || isHealAfterSet(topology)))
    return refusal('NO_CHANGE', 'Cannot set heal-after: it has this value')
  return nextOf(topology, { healAfterMs, ...(isMarked && { isHealAfterSet: true }) })
}

/** Whether an operator has set `heal-after`. In cluster version 1, only its value can show that. */
export function isHealAfterSet(topology: Topology): boolean {
  return topology.isHealAfterSet === true || topology.healAfterMs !== ClusterLimits.healAfterMsDefault
}

/** Changes buckets, users or the ETag base. */
export function changeMetadata(topology: Topology, change: MetadataChange): Topology | TopologyRefusal {
  const changed = change(topology)
  if ('refused' in changed) return changed
  const next = nextOf(topology, changed)
  if (next.etagBase === undefined || next.etagBase === topology.etagBase) return next
  // Until a cluster has a base, its ETags begin with its terms.
  return { ...next, etagBase: Math.max(next.etagBase, next.epoch * termsPerEpoch), etagEpoch: next.epoch }
}

/**
 * Sets the number of replicas of each partition. This only plans longer or shorter replica lists.
 * Partitions reach them by ordinary moves, so read and write quorums overlap at every stage.
 */
export function changeReplicationFactor(topology: Topology, replicationFactor: number): Topology | TopologyRefusal {
  const cannot = `Cannot set the number of replicas to ${replicationFactor}`
  if (!Number.isInteger(replicationFactor) || replicationFactor < 1 || replicationFactor > Limits.replicasMax)
    return refusal('BAD_REPLICATION_FACTOR', `${cannot}: it must be 1 to ${Limits.replicasMax}`)
  if (replicationFactor === topology.replicationFactor)
    return refusal('NO_CHANGE', `${cannot}: that is the current number`)
  for (const bucket of topology.buckets) {
    const level = levelAbove(bucket, replicationFactor)
    if (level !== undefined)
      return refusal(
        'BAD_REPLICATION_FACTOR',
        `${cannot}: bucket "${bucket.name}" has ${level}. Change the bucket first`,
      )
  }
  return (
    tooManyReplicas(topology.members, replicationFactor, 'BAD_REPLICATION_FACTOR') ??
    planned(nextOf(topology, { replicationFactor }))
  )
}

/**
 * Makes a site the home of the strong buckets. If they span sites, their quorums count the replicas
 * of all sites, and the home only provides the leaders. Partitions follow by ordinary moves.
 */
export function changeHome(topology: Topology, home: string, spans: boolean): Topology | TopologyRefusal {
  const members = placedMembers(topology)
  const sites = siteNamesOf({ members, home })
  if (!sites.includes(home))
    return refusal('BAD_SITE', `Cannot make "${home}" the home: the sites are ${sites.join(', ')}`)
  if (spans && !canSpan(members, topology.replicationFactor)) {
    const why = 'one site has half of the replicas or more, so its loss would stop them. Add a third site'
    return refusal('BAD_SITE', `Cannot let the strong buckets span sites: ${why}`)
  }
  if (home === topology.home && spans === topology.spans)
    return refusal('NO_CHANGE', `Cannot make "${home}" the home: it is the home already`)
  return planned(nextOf(topology, { home, spans }))
}

function memberOf(
  { nodeId, name, address, weight = 1, site = defaultSiteName, zone = '', acceptor }: NewMember,
  joinedAt: number,
  replaces: string | undefined,
): TopologyMember {
  const named = name === undefined ? {} : { name }
  return { nodeId, ...named, address, weight, site, zone, joinedAt, state: 'joining', replaces, acceptor }
}

function settledAt(list: readonly string[], epoch: number, spans = false): PartitionState {
  return withSpans({ stage: 'stable', old: list, new: list, since: epoch, minEpoch: epoch }, spans, spans)
}
