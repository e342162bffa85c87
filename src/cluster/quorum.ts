/**
 * Counts replicas, and decides whether a request can reach its quorum. All functions are pure.
 *
 * A request has a **level**, such as `quorum`, and must meet it in each of its **groups** of
 * replicas. Usually there is one group. While a partition moves, the old replicas are one group and
 * the new ones another. Groups and other sets of replicas are bit masks (masks.ts).
 */

import { SunwiseError } from '../base/errors.ts'
import { acksNeeded } from '../cluster/topology/replica-sets.ts'
import type { QuorumLevel, ResolvedBucket } from '../model/requests.ts'
import { countOf } from './masks.ts'

export { acksNeeded }

/**
 * The level in a request frame (engine/frames/request-frame.ts) is one of these codes, or a number
 * of replicas. The field has four bits, so the codes use its highest values, which no number of
 * replicas reaches. Their order matters: codes from `eachLevel` on count every site.
 */
export const quorumLevel = 0
export const preferQuorumLevel = 13
export const eachLevel = 14
export const allLevel = 15

export function levelCodeOf(level: QuorumLevel): number {
  if (level === 'prefer-quorum') return preferQuorumLevel
  if (typeof level === 'number') return level
  if (level === 'quorum') return quorumLevel
  if (level === 'one') return 1
  return level === 'each' ? eachLevel : allLevel
}

/** Like `acksNeeded`, for the level code of a request frame. */
export function acksOfLevel(level: number, replicas: number): number {
  if (level === allLevel) return replicas
  return level === quorumLevel || level >= preferQuorumLevel ? (replicas >>> 1) + 1 : level
}

/** Returns the sum of the acks that groups need. */
export function acksOfGroups(groups: readonly number[], level: number): number {
  return groups.reduce((sum, group) => sum + acksOfLevel(level, countOf(group)), 0)
}

/** Returns whether the replicas of a mask are enough for a level in every group. */
export function meetsLevel(groups: readonly number[], level: number, mask: number): boolean {
  for (let at = 0; at < groups.length; at++)
    if (countOf(groups[at]! & mask) < acksOfLevel(level, countOf(groups[at]!))) return false
  return true
}

/** Returns the union of the groups in which the replicas of a mask do not meet a level. */
export function shortGroups(groups: readonly number[], level: number, mask: number): number {
  let short = 0
  for (let at = 0; at < groups.length; at++)
    if (countOf(groups[at]! & mask) < acksOfLevel(level, countOf(groups[at]!))) short |= groups[at]!
  return short
}

/**
 * Returns the replicas of a group that `prefer-quorum` needs a majority of. That is the whole
 * group, unless too many are silent for a majority. Then it is the remaining replicas, if there are
 * any.
 *
 * If a replica is silent, the resyncing replicas do not count as remaining. Their resync cannot end
 * without the silent replica, so a read that needed them would fail until it returns.
 */
export function degradedGroup(group: number, silent: number, resyncing: number): number {
  const left = (group & silent) === 0 ? group : group & ~(silent | resyncing)
  return left !== 0 && 2 * countOf(left) <= countOf(group) ? left : group
}

/**
 * What a node knows about the replicas of a request, as masks. cluster/membership/reachability.ts
 * defines silent and gone.
 */
export class ReplicaHealth {
  /** The replicas that this node can reach. The others are **silent**. */
  up = 0
  /** Silent, but not known to be down. */
  suspect = 0
  /** Unreachable for long enough that a request may skip them. */
  gone = 0
  /** See `NodeSpeed` in replica/replica-map.ts. Each of these three masks includes the next. */
  straggling = 0
  slow = 0
  stalled = 0
  /** They have told this request that they lost data, and are being refilled. */
  resyncing = 0
  /** They have refused this request permanently, for example because they are full. */
  refused = 0
}

/**
 * How long a request waits for suspect replicas. A live node refutes a suspicion within this time.
 * Usual deadlines are much longer.
 */
export const suspectWaitMs = 1000
/** The pause before a request tries again. A new epoch spreads faster than this. */
export const retryDelayMs = 50

export type QuorumDecision = 'proceed' | 'degrade' | 'wait' | 'fail'

/**
 * Decides what a request does now. With the replicas A, B and C, of which A is up:
 *
 *     B            C        quorum           prefer-quorum
 *
 *     up           silent   proceed          proceed
 *     suspect      silent   wait, briefly    wait, until B and C respond or are gone
 *     gone         gone     fail             degrade: A alone is enough
 *     resyncing    gone     proceed          degrade: the resync cannot end without C
 *     refused      silent   fail             fail: a replica that responds is never left out
 *
 * A resyncing replica counts as able, because it takes writes, and a read that it refuses makes it
 * repair that partition first.
 *
 * A request that degrades counts the replicas of `countedGroups`. `waitedMs` is how long it has
 * waited for suspects, and `leftMs` the time until its deadline. Without that wait, a node that is
 * slow for a moment would fail requests while another node restarts.
 */
export function decideQuorum(
  groups: readonly number[],
  level: number,
  health: ReplicaHealth,
  waitedMs: number,
  leftMs: number,
): QuorumDecision {
  const able = health.up & ~health.refused
  const counted = countedGroups(groups, level, health)
  if (meetsLevel(counted, level, able)) return counted === groups ? 'proceed' : 'degrade'
  // Waiting is useless if the deadline comes before the next try.
  if (leftMs <= retryDelayMs) return 'fail'
  // Once the silent replicas are gone, the request will degrade. Until then, they may still return.
  if (meetsLevel(groupsWithout(groups, level, ~health.up, health.resyncing), level, able)) return 'wait'
  const hopedFor = able | (health.suspect & ~health.refused)
  return waitedMs < suspectWaitMs && meetsLevel(counted, level, hopedFor) ? 'wait' : 'fail'
}

/** Returns the groups without the replicas that a request leaves out. That is the same array unless it degrades. */
export function countedGroups(groups: readonly number[], level: number, health: ReplicaHealth): readonly number[] {
  return health.gone === 0 ? groups : groupsWithout(groups, level, health.gone, health.resyncing)
}

function groupsWithout(groups: readonly number[], level: number, silent: number, resyncing: number): readonly number[] {
  if (level !== preferQuorumLevel) return groups
  const left = groups.map((group) => degradedGroup(group, silent, resyncing))
  return left.some((group, at) => group !== groups[at]) ? left : groups
}

/**
 * Returns the slow replicas of a group, if the others that are up are a majority of it. Otherwise
 * each request waits for a slow one anyway, so it is no use to move leaders or origins.
 */
export function slowMinorityOf(group: number, { up, slow }: ReplicaHealth): number {
  return slow !== 0 && 2 * countOf(group & up & ~slow) > countOf(group) ? group & slow : 0
}

/** Returns the replicas with stalled disks, if the healthy ones can meet a level without them. */
export function bypassedReplicas(groups: readonly number[], level: number, { up, stalled }: ReplicaHealth): number {
  return stalled !== 0 && meetsLevel(groups, level, up & ~stalled) ? stalled : 0
}

/**
 * Checks a level against the replication factor and the current number of replicas.
 *
 * @returns BAD_QUORUM if a number is not from 1 to the factor. QUORUM_NOT_MET (outcome none) if it
 * exceeds the current number of replicas.
 */
export function checkLevel(
  level: QuorumLevel,
  replicationFactor: number,
  replicas: number,
  name: 'r' | 'w',
): SunwiseError | undefined {
  if (typeof level === 'string') return undefined
  if (!Number.isInteger(level) || level < 1 || level > replicationFactor) {
    const message = `Cannot use ${name}=${level}: it must be an integer from 1 to the number of replicas, ${replicationFactor}`
    return new SunwiseError('BAD_QUORUM', message)
  }
  if (level <= replicas) return undefined
  const message = `Cannot reach ${name}=${level}: ${replicas} of ${replicationFactor} replicas exist now`
  return new SunwiseError('QUORUM_NOT_MET', message, { outcome: 'none', extra: { needed: level, replicas } })
}

/** Returns the nodes of all groups, each once. */
export function nodesOf(groups: readonly (readonly string[])[]): readonly string[] {
  return groups.length === 1 ? groups[0]! : [...new Set(groups.flat())]
}

/** @throws BAD_QUORUM if a request needs more replicas than the replication factor */
export function checkQuorum(
  name: 'r' | 'w',
  level: QuorumLevel | undefined,
  { replicationFactor }: Pick<ResolvedBucket, 'replicationFactor'>,
): void {
  const error = level === undefined ? undefined : checkLevel(level, replicationFactor, replicationFactor, name)
  if (error !== undefined) throw error
}
