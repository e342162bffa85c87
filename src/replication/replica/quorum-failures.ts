/** Errors for replicas that refuse a request, are too few, or send unreadable data. */
import { type Outcome, SunwiseError } from '../../base/errors.ts'
import type { ActorRegistry } from '../../versions/actor-registry.ts'
import { decodeSet } from '../../versions/set-codec.ts'
import type { VersionSet } from '../../versions/version-set.ts'

/**
 * Delay before a request is retried after replicas disagreed on who holds a key. A new epoch
 * spreads faster than this.
 */
export const askAgainMs = 50

export function quorumNotMet(needed: number, acks: number, replicas: number, outcome: Outcome): SunwiseError {
  const message = `Cannot reach ${needed} of the key's ${replicas} replicas: ${acks} ${acks === 1 ? 'answers' : 'answer'}`
  return new SunwiseError('QUORUM_NOT_MET', message, { outcome, extra: { needed, acks, replicas } })
}

export function wrongEpoch(): SunwiseError {
  return new SunwiseError('WRONG_EPOCH', 'This node no longer holds the key; try again')
}

/**
 * The client has stopped waiting, or is about to. The request must not be carried out any more: the
 * client may have written the key again since.
 */
export function tooLate(): SunwiseError {
  const message = 'The deadline passed before the request started, and nothing was changed; try again'
  return new SunwiseError('TIMEOUT', message, { outcome: 'none' })
}

/**
 * The bucket was deleted, or this node has not learned of it yet. New buckets reach all nodes
 * within moments.
 */
export function bucketNotHere(id: number, isRetired: boolean): SunwiseError {
  if (isRetired) return new SunwiseError('BUCKET_NOT_FOUND', `The bucket with id ${id} was deleted`)
  return new SunwiseError('NOT_READY', `This node does not know the bucket with id ${id} yet; try again`)
}

/**
 * Returns whether a request failed only because the nodes do not agree yet on who holds the key.
 * Nothing was done, and a retry will soon succeed.
 */
export function passesSoon(failure: { readonly code: SunwiseError['code'] } | undefined): boolean {
  return failure?.code === 'WRONG_EPOCH' || failure?.code === 'NOT_READY'
}

/**
 * Like `passesSoon`, for reads. A replica that lost data answers after it was compared. Writes try
 * the next replica instead.
 */
export function isReadLater(failure: { readonly code: SunwiseError['code'] } | undefined): boolean {
  return passesSoon(failure) || failure?.code === 'RESYNCING'
}

/** Decodes the versions that a replica sent, or returns INTERNAL. */
export function decodedSet(bytes: Uint8Array, actors: ActorRegistry): VersionSet | SunwiseError {
  const set = decodeSet(bytes, 0, bytes.length, actors.indexOf)
  if (typeof set !== 'string') return set
  return new SunwiseError('INTERNAL', `Cannot read the versions that a replica sent: ${set}`)
}
