/** Creates the errors of requests that need replicas, and decides which failures are worth a retry. */
import { type ErrorCode, type Outcome, SunwiseError } from '../base/errors.ts'
import { preferQuorumLevel } from './quorum.ts'
import type { ReplicaMap } from './replica/replica-map.ts'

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

/** Returns the error for a missed quorum. `site` is set if the replicas are in another site than the coordinator. */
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
 * Adds advice to `error` if its `replicas` are in another site, and that whole site is unreachable.
 * `extra.siteUnreachable` then tells clients that a quick retry will not help.
 */
export function withSiteAdvice(
  error: SunwiseError,
  replicaMap: ReplicaMap,
  replicas: readonly string[],
  isStrong: boolean,
): SunwiseError {
  const site = error.extra?.['site']
  if (typeof site !== 'string' || replicaMap.isSiteAlive(site) || !replicas.every((node) => replicaMap.isGone(node)))
    return error
  const message = isStrong
    ? `Cannot reach the site "${site}", which is the home of the strong buckets. Retry when it is back, or read ` +
      'an old value with r=one. If the site is lost for good, accept the loss of its last writes with ' +
      `"sunwise cluster remove --site ${site} --force"`
    : `Cannot reach the site "${site}", but the request needs every site. Use the level quorum to stay in this site`
  const { code, outcome, extra } = error
  return new SunwiseError(code, message, { outcome, extra: { ...extra, siteUnreachable: true } })
}

export function wrongEpoch(): SunwiseError {
  return new SunwiseError('WRONG_EPOCH', 'The nodes disagree on the replicas of the key; try again')
}

/**
 * Returns the error for a request whose deadline has passed. The request must not run: the client
 * may have written the key again since. `lateMs` marks a refusal that compares two nodes' clocks.
 */
export function tooLate(extra?: { readonly lateMs: number }): SunwiseError {
  const message = 'The deadline passed before the request started, and nothing was changed; try again'
  return new SunwiseError('TIMEOUT', message, { outcome: 'none', extra })
}

export function recovering(shard: number): SunwiseError {
  return new SunwiseError('SHARD_UNAVAILABLE', `Shard ${shard}, which owns the key, is recovering; try again`)
}

export function clientGone(): SunwiseError {
  return new SunwiseError('ABORTED', 'The client stopped waiting for the write', { outcome: 'none' })
}

export function bucketDeleted(id: number): SunwiseError {
  return new SunwiseError('BUCKET_NOT_FOUND', `The bucket with id ${id} was deleted`)
}

/**
 * Returns the error for a bucket that this node has not learned of yet. New buckets reach all nodes
 * within moments.
 */
export function bucketNotKnownYet(id: number): SunwiseError {
  return new SunwiseError('NOT_READY', `This node does not know the bucket with id ${id} yet; try again`)
}

/** Returns the error for a request that was made with settings of its bucket that no longer hold. */
export function bucketsChanged(): SunwiseError {
  return new SunwiseError('NOT_READY', 'The buckets have changed while this node was away; try again')
}

/**
 * Returns whether a request failed only because the nodes do not agree yet on the replicas of the
 * key. Nothing was done, and a retry will soon succeed.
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
 * Returns whether a request should wait for a replica that responds but does not serve yet. Say
 * requests at `prefer-quorum` succeed on A alone while B and C are gone. When B restarts, it counts
 * again as soon as it responds. Without the wait, requests would fail until its shards have
 * recovered.
 */
export function isStarting(level: number, failure: { readonly code: ErrorCode } | undefined): boolean {
  return level === preferQuorumLevel && failure?.code === 'SHARD_UNAVAILABLE'
}

/** Whether a replica that refused a request at `level` will probably accept it in a moment. */
export function passesSoon(failure: SunwiseError, level: number): boolean {
  return isTransient(failure) || isStarting(level, failure)
}

const replicaErrors: ReadonlySet<ErrorCode> = new Set<ErrorCode>([
  'TABLE_CORRUPT',
  'RESYNCING',
  'DISK_FAILED',
  'DISK_FULL',
  'STORE_FULL',
  'SHARD_UNAVAILABLE',
  // Each node has its own --value-max.
  'VALUE_TOO_LARGE',
  // These two mean that the call did not reach the replica.
  'QUORUM_NOT_MET',
  'TIMEOUT',
])

/** Returns whether another replica may accept a write that one replica has refused. */
export function concernsOneReplica(failure: { readonly code: ErrorCode }): boolean {
  return replicaErrors.has(failure.code) || isTransient(failure)
}

/** Returns the error of a request whose time has ended while it waited for `what`. */
export function waitedTooLong(what: string): SunwiseError {
  const message = `The request waited for ${what} until its time ended; try again, or send fewer at once`
  return new SunwiseError('OVERLOADED', message, { outcome: 'none' })
}

/**
 * The error of a read whose caller has refused the memory for its value (`ReadOptions.reserve`).
 */
export const noMemoryForValue = new SunwiseError('OVERLOADED', 'There is no memory for the value; try again', {
  outcome: 'none',
})

/** Tells a router that a record of `bytes` exceeds the allowance of its read (buckets/router/read-memory.ts). */
export function exceedsAllowance(bytes: number): SunwiseError {
  return new SunwiseError('RESPONSE_LIMIT', 'The record is larger than the read allows', {
    extra: { recordBytes: bytes },
  })
}

/** Returns the size in an error of `exceedsAllowance`, or 0 for any other error. */
export function sizeOfRefusedRecord({ extra }: SunwiseError): number {
  const bytes = extra?.['recordBytes']
  return typeof bytes === 'number' ? bytes >>> 0 : 0
}
