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
import { putU16, putU32, putU64, u16At, u32At, u64At } from '../../base/bytes.ts'
import type { ErrorCode } from '../../base/errors.ts'
import { BucketLimits, Limits } from '../../config.ts'
import { metadataHeadBytes } from '../version-set.ts'
import {
  type KeyMetadata,
  MetadataAt,
  neededUntilMs,
  timeMsMax,
  WriterAt,
  type WriterResponses,
  writerBytes,
} from './key-metadata.ts'
import { decodeResponse, encodeResponse, type Writer } from './request-codec.ts'

/**
 * Returns the response to a request that was not run. Another attempt of the request may have run.
 */
export function refusal(code: ErrorCode, closedMs = 0): Uint8Array {
  return encodeResponse({ code, isFinal: false, operation: 0, etag: undefined, closedMs })
}

/** Whether a response of `earlierResponse` says that the key may have forgotten the request. */
export function saysForgotten(response: Uint8Array): boolean {
  const failure = response[0] === 0 ? undefined : decodeResponse(response)
  return failure !== undefined && 'code' in failure && failure.closedMs > 0
}

const notStored = refusal('RESPONSE_LIMIT').slice()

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

/** A change of a key by a request that is no repeat and has no idempotency key. */
export type NextChange = {
  /** The ETag of the change. */
  term: number
  sequence: number
  nowMs: number
  closedMs: number | undefined
  hasWriter: boolean
  readonly writer: { id: number; sequence: number; openFrom: number; timeMs: number }
}

type Bytes = { readonly u8: Uint8Array; readonly start: number; readonly length: number }

/**
 * Writes the key metadata after a change to the start of `into`, and returns its size. This is what the
 * functions above do together, without decoding. Returns -1 if they are needed: the request may have
 * run before, the reply cache may be full, or `old` is malformed. Changes `change.writer`.
 */
export function writeNextMetadata(old: Bytes, change: NextChange, response: Bytes, into: Uint8Array): number {
  let end = copyOtherWriters(old, change, into)
  if (end >= 0 && change.hasWriter) end = writeOwnWriter(old.u8, change, response, into, end)
  if (end >= 0) writeHead(change, into)
  return end
}

/**
 * What the parts of `writeNextMetadata` pass on. V8 would box the times as arguments or results.
 * `own` is the position of the request's writer in the old metadata, or -1.
 */
const found = { forgottenMs: 0, keptUntilMs: 0, own: -1 }
const keptMs = 2 * Limits.repeatMsMax

function copyOtherWriters({ u8, start, length }: Bytes, change: NextChange, into: Uint8Array): number {
  found.forgottenMs = length === 0 ? 0 : u64At(u8, start + MetadataAt.forgottenMs)
  found.keptUntilMs = 0
  found.own = -1
  let to = metadataHeadBytes
  for (let at = start + metadataHeadBytes, next = at, writers = 2; at < start + length; at = next, writers++) {
    next = endOfWriter(u8, at, start + length)
    const timeMs = u64At(u8, at + WriterAt.timeMs)
    if (next < 0 || u8[at + WriterAt.isKeyed] !== 0 || timeMs > timeMsMax || writers > BucketLimits.recentWritersMax)
      return -1
    if (timeMs + keptMs < change.nowMs) {
      if (timeMs > found.forgottenMs) found.forgottenMs = timeMs
    } else if (change.hasWriter && u64At(u8, at) === change.writer.id) found.own = at
    else {
      if (timeMs + keptMs > found.keptUntilMs) found.keptUntilMs = timeMs + keptMs
      for (let from = at; from < next; from++) into[to++] = u8[from]!
    }
  }
  return to
}

function writeOwnWriter(
  u8: Uint8Array,
  { writer, closedMs }: NextChange,
  response: Bytes,
  into: Uint8Array,
  head: number,
): number {
  const { own } = found
  if (closedMs !== undefined && (writer.timeMs <= found.forgottenMs || writer.timeMs <= closedMs)) return -1
  if (writer.openFrom > writer.sequence) writer.openFrom = writer.sequence
  if (own >= 0 && !joinsWriter(u8, own, writer)) return -1
  let count = 1
  let to = head + WriterAt.responses
  for (let left = own < 0 ? 0 : u16At(u8, own + WriterAt.count), at = own + WriterAt.responses; left > 0; left--) {
    const sequence = u64At(u8, at)
    const next = at + 12 + u32At(u8, at + 8)
    if (sequence === writer.sequence) return -1
    if (sequence >= writer.openFrom) count++
    if (sequence >= writer.openFrom) while (at < next) into[to++] = u8[at++]!
    at = next
  }
  writeWriter(writer, into, head, to)
  putU16(into, head + WriterAt.count, count)
  putU32(into, to + 8, response.length)
  to += 12
  for (let at = 0; at < response.length; at++) into[to++] = response.u8[response.start + at]!
  return to
}

/** Raises a writer to what the cache knows of it. False: the writer has ended the request. */
function joinsWriter(u8: Uint8Array, at: number, writer: NextChange['writer']): boolean {
  const knownFrom = u64At(u8, at + WriterAt.openFrom)
  const timeMs = u64At(u8, at + WriterAt.timeMs)
  if (knownFrom > writer.openFrom) writer.openFrom = knownFrom
  if (timeMs > writer.timeMs) writer.timeMs = timeMs
  return writer.sequence >= knownFrom
}

function writeWriter(writer: NextChange['writer'], into: Uint8Array, head: number, responseAt: number): void {
  putU64(into, head + WriterAt.id, writer.id)
  into[head + WriterAt.isKeyed] = 0
  putU64(into, head + WriterAt.openFrom, writer.openFrom)
  putU64(into, head + WriterAt.timeMs, writer.timeMs)
  putU64(into, responseAt, writer.sequence)
  if (writer.timeMs + keptMs > found.keptUntilMs) found.keptUntilMs = writer.timeMs + keptMs
}

function writeHead(change: NextChange, into: Uint8Array): void {
  const { forgottenMs, keptUntilMs } = found
  putU64(into, MetadataAt.keptUntilMs, keptUntilMs > forgottenMs ? keptUntilMs : forgottenMs)
  putU64(into, MetadataAt.term, change.term)
  putU64(into, MetadataAt.sequence, change.sequence)
  putU64(into, MetadataAt.modifiedAtMs, change.nowMs)
  putU64(into, MetadataAt.forgottenMs, forgottenMs)
  into[MetadataAt.isInTransaction] = 0
}

/** Returns where the writer at `at` of a reply cache ends, or -1 if that is beyond `end`. */
function endOfWriter(u8: Uint8Array, at: number, end: number): number {
  let next = at + WriterAt.responses
  for (let left = u16At(u8, at + WriterAt.count); left > 0 && next <= end; left--) next += 12 + u32At(u8, next + 8)
  return next <= end ? next : -1
}
