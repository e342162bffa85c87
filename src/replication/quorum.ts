/** Computes quorums, and the errors of requests that miss them. All functions are pure. */

import { type ErrorCode, type Outcome, SunwiseError } from '../base/errors.ts'
import { acksNeeded } from '../cluster/topology/replica-sets.ts'
import type { Routing } from './replica/routing.ts'
import type { QuorumLevel, ResolvedBucket } from './requests.ts'

export { acksNeeded }

/** A level in an entry (batch/entry.ts) is one of these, or a number of replicas. */
export const quorumLevel = 0
export const preferQuorumLevel = 13
export const eachLevel = 14
export const allLevel = 15

export function levelCodeOf(level: QuorumLevel): number {
  if (level === 'prefer-quorum') return preferQuorumLevel
  if (typeof level === 'number') return level
  return level === 'quorum' ? quorumLevel : level === 'one' ? 1 : level === 'each' ? eachLevel : allLevel
}

/** Like `acksNeeded`, for the level of an entry. */
export function acksOfLevel(level: number, replicas: number): number {
  if (level === allLevel) return replicas
  return level === quorumLevel || level >= preferQuorumLevel ? (replicas >>> 1) + 1 : level
}

/** Returns the number of replicas in a mask. */
export function countOf(mask: number): number {
  let count = 0
  for (let rest = mask; rest !== 0; rest &= rest - 1) count++
  return count
}

/**
 * The quorum counter of all requests. Each argument but `level` has masks of replicas
 * (replica/routes.ts). The level is `met` if every group has enough acks, and `pending` if it can
 * still be met with the replicas that have yet to respond.
 */
export function verdict(
  groups: readonly number[],
  level: number,
  acks: number,
  waiting: number,
): 'met' | 'pending' | 'missed' {
  let isMet = true
  for (let at = 0; at < groups.length; at++) {
    const group = groups[at]!
    const needed = acksOfLevel(level, countOf(group))
    if (countOf(group & (acks | waiting)) < needed) return 'missed'
    isMet &&= countOf(group & acks) >= needed
  }
  return isMet ? 'met' : 'pending'
}

/** Returns the union of the groups in which the replicas of a mask do not meet a level. */
export function shortGroups(groups: readonly number[], level: number, mask: number): number {
  let short = 0
  for (let at = 0; at < groups.length; at++)
    if (countOf(groups[at]! & mask) < acksOfLevel(level, countOf(groups[at]!))) short |= groups[at]!
  return short
}

/**
 * Returns the replicas of a group that `prefer-quorum` needs a majority of. That is the whole group,
 * unless silent replicas leave it without a majority. Then it is those that are left, if any. A resync
 * waits for the silent replicas, so a resyncing replica is not among them.
 */
export function degradedGroup(group: number, silent: number, resyncing: number): number {
  const left = (group & silent) === 0 ? group : group & ~(silent | resyncing)
  return left !== 0 && 2 * countOf(left) <= countOf(group) ? left : group
}

/** Returns whether the replicas of `able` will meet a level once it has left out those of `silent`. */
export function mayDegrade(
  groups: readonly number[],
  level: number,
  able: number,
  silent: number,
  resyncing = 0,
): boolean {
  if (level !== preferQuorumLevel) return false
  const left = groups.map((group) => degradedGroup(group, silent, resyncing))
  return left.some((group, at) => group !== groups[at]) && shortGroups(left, level, able) === 0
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
    return new SunwiseError(
      'BAD_QUORUM',
      `Cannot use ${name}=${level}: it must be an integer from 1 to the number of replicas, ${replicationFactor}`,
    )
  }
  if (level > replicas) {
    return new SunwiseError(
      'QUORUM_NOT_MET',
      `Cannot reach ${name}=${level}: ${replicas} of ${replicationFactor} replicas exist now`,
      {
        outcome: 'none',
        extra: { needed: level, replicas },
      },
    )
  }
  return undefined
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

/**
 * Delay before a request is retried after replicas disagreed on who holds a key. A new epoch
 * spreads faster than this.
 */
export const retryDelayMs = 50

/** Why a replica cannot store data until an operator acts, by error code. */
const capacityTexts: Readonly<Partial<Record<ErrorCode, string>>> = {
  DISK_FULL: 'has a full disk',
  STORE_FULL: 'has used up its --memory',
  VERSION_SET_TOO_LARGE: 'needs a higher --value-max',
}

/** Returns whether an error means that a replica works, but has no capacity for the data. */
export function lacksCapacity(code: ErrorCode): boolean {
  return capacityTexts[code] !== undefined
}

/** A replica that refused a write because it `lacksCapacity`. */
export type ReplicaRefusal = { readonly node: string; readonly code: ErrorCode }

/** Returns the message for a write that missed its quorum because replicas refused it. */
export function refusalsText(needed: number, replicas: number, refusals: readonly ReplicaRefusal[]): string {
  const reasons = refusals.map(({ node, code }) => `${node} ${capacityTexts[code]}`).join(', ')
  return `Cannot write to ${needed} of the key's ${replicas} replicas: ${reasons}. See "sunwise status"`
}

/** `site` is that of the replicas, unless it is the receiver's. */
export function quorumNotMet(
  needed: number,
  acks: number,
  replicas: number,
  outcome: Outcome,
  refusals?: readonly ReplicaRefusal[],
  site?: string,
): SunwiseError {
  if (refusals !== undefined) {
    const extra = { needed, acks, replicas, refusals }
    return new SunwiseError('QUORUM_NOT_MET', refusalsText(needed, replicas, refusals), { outcome, extra })
  }
  const where = site === undefined ? '' : ` in the site "${site}"`
  const message = `Only ${acks} of the key's ${replicas} replicas${where} responded, but the request needs ${needed}`
  const extra = { needed, acks, replicas, ...(site !== undefined && { site }) }
  return new SunwiseError('QUORUM_NOT_MET', message, { outcome, extra })
}

/**
 * Returns `error` with advice, if it is about `replicas` in another site that is gone as a whole. Its
 * member `siteUnreachable` tells clients that a quick retry will not help.
 */
export function withSiteAdvice(
  error: SunwiseError,
  routing: Routing,
  replicas: readonly string[],
  isStrong: boolean,
): SunwiseError {
  const site = error.extra?.['site']
  if (typeof site !== 'string' || routing.isSiteAlive(site) || !replicas.every((node) => routing.isGone(node)))
    return error
  const message = isStrong
    ? `Cannot reach the site "${site}", which is the home of the strong buckets. Read with r=one to accept an old ` +
      `value. If the site is lost for good, run "sunwise cluster remove --site ${site} --force"`
    : `Cannot reach the site "${site}", but the request needs every site. Use the level quorum to stay in this site`
  const { code, outcome, extra } = error
  return new SunwiseError(code, message, { outcome, extra: { ...extra, siteUnreachable: true } })
}

/** Moves the nodes with stalled disks to the end. Returns the same array if there are none. */
export function stalledLast<Nodes extends readonly string[]>(nodes: Nodes, routing: Routing): Nodes | string[] {
  for (const node of nodes) {
    if (routing.isStalled(node))
      return nodes.toSorted((a, b) => Number(routing.isStalled(a)) - Number(routing.isStalled(b)))
  }
  return nodes
}

export function wrongEpoch(): SunwiseError {
  return new SunwiseError('WRONG_EPOCH', 'The nodes disagree on the replicas of the key; try again')
}

/**
 * Returns the error for a request whose deadline has passed. The request must not run: the client
 * may have written the key again since.
 */
export function tooLate(): SunwiseError {
  const message = 'The deadline passed before the request started, and nothing was changed; try again'
  return new SunwiseError('TIMEOUT', message, { outcome: 'none' })
}

/**
 * Returns the error for a bucket that was deleted, or that this node has not learned of yet. New
 * buckets reach all nodes within moments.
 */
export function bucketNotHere(id: number, isRetired: boolean): SunwiseError {
  if (isRetired) return new SunwiseError('BUCKET_NOT_FOUND', `The bucket with id ${id} was deleted`)
  return new SunwiseError('NOT_READY', `This node does not know the bucket with id ${id} yet; try again`)
}

/** Returns the error for a request that was made with settings of its bucket that no longer hold. */
export function bucketsChanged(): SunwiseError {
  return new SunwiseError('NOT_READY', 'The buckets have changed while this node was away; try again')
}

/**
 * Returns whether a request failed only because the nodes do not agree yet on who holds the key.
 * Nothing was done, and a retry will soon succeed.
 */
export function isTransient(failure: { readonly code: SunwiseError['code'] } | undefined): boolean {
  return failure?.code === 'WRONG_EPOCH' || failure?.code === 'NOT_READY'
}

/**
 * Like `isTransient`, for reads. A replica that lost data can respond again once it is repaired.
 * Writes try the next replica instead.
 */
export function isTransientForRead(failure: { readonly code: SunwiseError['code'] } | undefined): boolean {
  return isTransient(failure) || failure?.code === 'RESYNCING'
}

/**
 * Returns whether a request waits for a replica that responds but does not serve yet. Otherwise a replica
 * that returns would fail requests that had degraded without it.
 */
export function isStarting(level: number, failure: { readonly code: ErrorCode } | undefined): boolean {
  return level === preferQuorumLevel && failure?.code === 'SHARD_UNAVAILABLE'
}

const replicaErrors: ReadonlySet<ErrorCode> = new Set<ErrorCode>([
  'TABLE_CORRUPT',
  'RESYNCING',
  'DISK_FAILED',
  'DISK_FULL',
  'STORE_FULL',
  'SHARD_UNAVAILABLE',
  'VALUE_TOO_LARGE',
  // These two mean that the call did not reach the replica.
  'QUORUM_NOT_MET',
  'TIMEOUT',
])

/** Returns whether another replica may be able to take a write that one has refused. */
export function concernsOneReplica(failure: { readonly code: ErrorCode }): boolean {
  return replicaErrors.has(failure.code) || isTransient(failure)
}

/**
 * Maximum time that a request waits for suspected nodes. A live node refutes a suspicion sooner.
 * Usual deadlines are much longer.
 */
export const suspectWaitMs = 1000

/** Returns the error with the outcome that its whole request has. */
export function withOutcome(error: SunwiseError, outcome: Outcome): SunwiseError {
  if (error.outcome === outcome) return error
  // Replace the message of a timeout, which may wrongly say that nothing was changed.
  const message = error.code === 'TIMEOUT' ? 'The deadline passed before the request was complete' : error.message
  return new SunwiseError(error.code, message, { outcome, extra: error.extra })
}
