/**
 * Finds and stores responses in the reply cache of a record, so that a retried request is applied
 * only once (Lee et al., "Implementing Linearizability at Large Scale and Low Latency", SOSP 2015).
 * There are two places:
 *
 * - A request that a client or a node has numbered stores its response in the first key that it may
 *   change. That costs no further record, but the key has only a few KiB for all writers.
 * - A request with an idempotency key stores its response in an **idempotency record**, which
 *   commits with the request's keys. That record is a tombstone with key metadata. So no list or
 *   count includes it, and it is purged when its response is no longer needed.
 *
 * Responses are evicted by age and by size, but safety depends on neither. The key metadata stores
 * the time of the latest evicted request (`forgottenMs`). A request from that time or earlier may
 * already have run, so it is refused.
 */
import type { ErrorCode } from '../../../base/errors.ts'
import { BucketLimits, Limits } from '../../../config.ts'
import { type KeyMetadata, neededUntilMs, type WriterResponses, writerBytes } from './key-metadata.ts'
import { decodeResponse, encodeResponse, isSuccessAt, type Writer } from './request-codec.ts'

/** Returns the response to a request that was not run. Another attempt of the request may have run. */
export function refusal(code: ErrorCode, closedMs = 0): Uint8Array {
  return encodeResponse({ code, isFinal: false, operation: 0, etag: undefined, closedMs })
}

/** Whether a response of `earlierResponse` says that the key may have forgotten the request. */
export function saysForgotten(response: Uint8Array): boolean {
  const failure = isSuccessAt(response, 0) ? undefined : decodeResponse(response)
  return failure !== undefined && 'code' in failure && failure.closedMs > 0
}

/** Stands for a response that is not kept. */
export const notStored = refusal('RESPONSE_LIMIT').slice()

/**
 * Returns the response to a request that must not run, because it has run or may have. `closedMs`:
 * records with the responses up to this time may have been purged. `closedMs` is undefined on a
 * single node, where only a client repeats a request.
 */
export function earlierResponse(
  metadata: KeyMetadata,
  writer: Writer,
  closedMs: number | undefined,
): Uint8Array | undefined {
  const isKeyed = writer.recordKey !== undefined
  const known = metadata.replyCache.find(({ id }) => id === writer.id)
  const stored = known?.responses.find(({ sequence }) => sequence === writer.sequence)
  if (stored !== undefined) return stored.response
  if (isKeyed && metadata.replyCache.length > 0) return refusal('IDEMPOTENCY_KEY_REUSED')
  if (known !== undefined && writer.sequence < known.openFrom) return refusal('ABORTED')
  const isRepeat = writer.isRepeat && !isKeyed
  if (closedMs === undefined && !isRepeat) return undefined
  const forgottenMs = Math.max(metadata.forgottenMs, closedMs ?? 0)
  const firstMs = writer.timeMs - (isRepeat ? Limits.repeatMsMax : 0)
  if (firstMs > forgottenMs) return undefined
  // If this was the first attempt, the sender retries with a time after the one in this refusal. A
  // busy key evicts more writers meanwhile, so return the latest time of all its writers.
  return refusal('NOT_READY', latestMsOf(metadata.replyCache, forgottenMs))
}

/** Returns the key metadata without the cached responses that have expired at `nowMs`. */
export function withoutOldResponses(metadata: KeyMetadata, nowMs: number): KeyMetadata {
  return without(metadata, (each) => neededUntilMs(each) < nowMs)
}

/**
 * Evicts the least recent writers until the reply cache is within its size limits. Keeps the
 * writers in `active`, whose responses have not been sent yet, and the writer of an idempotency
 * record.
 *
 * Every write of a key stores the whole reply cache again, so clients that have left must not make
 * it large. The latest few writers may be busy clients with many open requests, and get more space.
 */
export function withoutExcessResponses(metadata: KeyMetadata, active: ReadonlySet<number>): KeyMetadata {
  const { replyCache } = metadata
  let recentBytes = 0
  let olderBytes = 0
  for (let index = replyCache.length - 1; index >= 0; index--) {
    const bytes = writerBytes(replyCache[index]!)
    if (replyCache.length - index <= BucketLimits.recentWritersMax) recentBytes += bytes
    else olderBytes += bytes
    if (recentBytes > BucketLimits.recentResponsesBytesMax || olderBytes > BucketLimits.olderResponsesBytesMax) {
      return without(metadata, ({ id, isKeyed }, at) => at <= index && !isKeyed && !active.has(id))
    }
  }
  return metadata
}

function without(metadata: KeyMetadata, isForgotten: (each: WriterResponses, index: number) => boolean): KeyMetadata {
  if (!metadata.replyCache.some(isForgotten)) return metadata
  const forgottenMs = latestMsOf(metadata.replyCache.filter(isForgotten), metadata.forgottenMs)
  return {
    ...metadata,
    forgottenMs,
    replyCache: metadata.replyCache.filter((each, index) => !isForgotten(each, index)),
  }
}

function latestMsOf(writers: readonly WriterResponses[], leastMs: number): number {
  return writers.reduce((latestMs, { timeMs }) => Math.max(latestMs, timeMs), leastMs)
}

/**
 * Returns the key metadata with a response added to its reply cache. Returns OVERLOADED if the
 * responses to the writer's open requests would exceed their size limit.
 */
export function withResponse(metadata: KeyMetadata, writer: Writer, response: Uint8Array): KeyMetadata | 'OVERLOADED' {
  const { id, sequence } = writer
  const isKeyed = writer.recordKey !== undefined
  const known = metadata.replyCache.find((each) => each.id === id)
  const openFrom = Math.max(Math.min(writer.openFrom, sequence), known?.openFrom ?? 0)
  const responses = known?.responses.filter((each) => each.sequence >= openFrom) ?? []
  const fits = isKeyed || response.length <= BucketLimits.storedResponseBytesMax
  responses.push({ sequence, response: fits ? response : notStored })
  const own = { id, isKeyed, openFrom, timeMs: Math.max(writer.timeMs, known?.timeMs ?? 0), responses }
  if (!isKeyed && writerBytes(own) > BucketLimits.recentResponsesBytesMax) return 'OVERLOADED'
  // The writers stay in the order of their last requests.
  const replyCache = metadata.replyCache.filter((each) => each !== known)
  replyCache.push(own)
  return { ...metadata, replyCache }
}
