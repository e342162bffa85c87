/**
 * The metadata that a key of a strong bucket keeps beside its value. The key's record is one blind
 * version, whose stamp is the leader's term and a sequence within that term. So the later record
 * wins every merge, together with its metadata. The version of the set format
 * (engine/storage/portable-record.ts) covers this layout. Little-endian:
 *
 *     0 u64 keptUntilMs   8 ballot etag  24 u64 modifiedAtMs   32 u64 forgottenMs
 *    40 u8 1: in a transaction
 *    41 writers, each { u64 id, u8 1: keyed, u64 openFrom, u64 timeMs, u16 count,
 *                       count x { u64 sequence, u32 responseBytes, response (request-codec.ts) } }
 *
 * The writers form the reply cache: a retried request finds its first response there, and is not
 * applied again. A tombstone stays until `keptUntilMs`, to preserve the reply cache and also
 * `forgottenMs`, which a fast clock may have set to a future time.
 */

import { ByteReader, ByteWriter, putU16, putU32, putU64, u16At, u32At, u64At } from '../../../base/bytes.ts'
import { pooledCopyOf } from '../../../base/memory/byte-pool.ts'
import { BucketLimits, Limits } from '../../../config.ts'
import { type Ballot, readBallot, writeBallot } from '../ballot.ts'
import { DigestSum, digestText } from '../digest.ts'
import { metadataHeadBytes } from '../version-set.ts'

export type KeyMetadataHead = {
  /** The term and the sequence of the last change. A step that only rewrites the record leaves the ETag unchanged. */
  readonly etag: Ballot
  readonly modifiedAtMs: number
  /** The responses to requests of this time or earlier may be forgotten. */
  readonly forgottenMs: number
  /** A transaction wrote the key, and the transaction's other keys may not be written yet. */
  readonly isInTransaction: boolean
}

/** The cached responses of one writer, which is a client or node that may still retry its requests. */
export type WriterResponses = {
  readonly id: number
  /** The entry belongs to an idempotency record, and `id` is the fingerprint of the request. */
  readonly isKeyed: boolean
  /** The writer has ended all its requests with lower sequences. */
  readonly openFrom: number
  /** When the writer's latest request was received, in milliseconds since 1970. */
  readonly timeMs: number
  readonly responses: readonly { readonly sequence: number; readonly response: Uint8Array }[]
}

export type KeyMetadata = KeyMetadataHead & { readonly replyCache: readonly WriterResponses[] }

/** The keys of intents and idempotency records begin with these bytes (engine/shard/reserved-keys.ts). */
export const reservedKeyPrefix: readonly number[] = [0xff, 0xff, 0x00]

export const emptyKeyMetadata: KeyMetadata = {
  etag: { term: 0, sequence: 0 },
  modifiedAtMs: 0,
  forgottenMs: 0,
  isInTransaction: false,
  replyCache: [],
}

/** Offsets in the head, and in a writer of the reply cache. */
const MetadataAt = {
  keptUntilMs: 0,
  term: 8,
  sequence: 16,
  modifiedAtMs: 24,
  forgottenMs: 32,
  isInTransaction: 40,
} as const
const WriterAt = { id: 0, isKeyed: 8, openFrom: 9, timeMs: 17, count: 25, responses: 27 } as const

const writerBytesKept = 64 * 1024
const writer = new ByteWriter()

/** Returns until when a writer's responses must be kept, in milliseconds since 1970. */
export function neededUntilMs({ isKeyed, timeMs }: WriterResponses): number {
  // Keep responses for twice the retry period, to allow for clocks that differ.
  return timeMs + (isKeyed ? BucketLimits.idempotencyMs : 2 * Limits.repeatMsMax)
}

/** Returns the size of encoded key metadata. */
export function metadataBytes({ replyCache }: KeyMetadata): number {
  let bytes = metadataHeadBytes
  for (const each of replyCache) bytes += writerBytes(each)
  return bytes
}

/** Returns the encoded size of one writer's entry in the reply cache. */
export function writerBytes({ responses }: WriterResponses): number {
  let bytes = 27
  for (const { response } of responses) bytes += 12 + response.length
  return bytes
}

export function encodeKeyMetadata({
  etag,
  modifiedAtMs,
  forgottenMs,
  isInTransaction,
  replyCache,
}: KeyMetadata): Uint8Array {
  writer.clear(writerBytesKept)
  writer.u64(replyCache.reduce((latest, each) => Math.max(latest, neededUntilMs(each)), forgottenMs))
  writeBallot(writer, etag)
  writer.u64(modifiedAtMs)
  writer.u64(forgottenMs)
  writer.u8(isInTransaction ? 1 : 0)
  for (const { id, isKeyed, openFrom, timeMs, responses } of replyCache) {
    writer.u64(id)
    writer.u8(isKeyed ? 1 : 0)
    writer.u64(openFrom)
    writer.u64(timeMs)
    writer.u16(responses.length)
    for (const { sequence, response } of responses) {
      writer.u64(sequence)
      writer.bytes(response)
    }
  }
  return pooledCopyOf(writer.written)
}

export function keptUntilMsOf(bytes: Uint8Array, at = 0): number {
  return u64At(bytes, at)
}

/**
 * Returns the time that the horizon must pass before the key metadata at `at` can be purged. All
 * clocks are then past `keptUntilMs`. The horizon itself is past the time of every request that the
 * reply cache has seen, so leaders refuse their repeats (responses.ts).
 */
export function metadataPurgeTimeMs(bytes: Uint8Array, at = 0): number {
  return Math.max(u64At(bytes, at) - Limits.expiryGraceMs, u64At(bytes, at + 32))
}

/** Whether a transaction wrote the key whose metadata is at `at`. */
export function isInTransactionAt(bytes: Uint8Array, at: number): boolean {
  return bytes[at + MetadataAt.isInTransaction] === 1
}

export function decodeKeyMetadataHead(metadata: Uint8Array): KeyMetadataHead {
  const reader = new ByteReader(metadata, 8)
  const etag = readBallot(reader)
  return { etag, modifiedAtMs: reader.u64(), forgottenMs: reader.u64(), isInTransaction: reader.u8() === 1 }
}

/** Decodes key metadata, and never throws. The cached responses are views of the input. */
export function decodeKeyMetadata(metadata: Uint8Array): KeyMetadata {
  const { etag, modifiedAtMs, forgottenMs, isInTransaction } = decodeKeyMetadataHead(metadata)
  const reader = new ByteReader(metadata, metadataHeadBytes)
  const replyCache: WriterResponses[] = []
  while (reader.remaining > 0 && !reader.failed) {
    const id = reader.u64()
    const isKeyed = reader.u8() === 1
    const openFrom = reader.u64()
    const timeMs = Math.min(reader.u64(), timeMsMax)
    const responses: WriterResponses['responses'][number][] = []
    for (let left = reader.u16(); left > 0 && !reader.failed; left--) {
      responses.push({ sequence: reader.u64(), response: reader.view() })
    }
    replyCache.push({ id, isKeyed, openFrom, timeMs, responses })
  }
  return { etag, modifiedAtMs, forgottenMs, isInTransaction, replyCache }
}

/** Bounds the times that peers send, so that sums of them stay safe integers. */
export const timeMsMax = 2 ** 50

/** Returns an ETag as 32 lower-case hexadecimal digits, which sort as the ETags do. */
export function etagText({ term, sequence }: Ballot): string {
  return hexOf(term) + hexOf(sequence)
}

const halves = new DigestSum()

function hexOf(value: number): string {
  halves.high = Math.floor(value / 0x1_0000_0000)
  halves.low = value >>> 0
  return digestText(halves)
}

/** Returns the ETag that `etagText` wrote, or undefined for any other text. */
export function etagOfText(text: string): Ballot | undefined {
  if (text.length !== 32) return undefined
  const term = numberOfHex(text, 0)
  const sequence = numberOfHex(text, 16)
  return Number.isSafeInteger(term) && Number.isSafeInteger(sequence) ? { term, sequence } : undefined
}

/** Returns the value of 16 lower-case hexadecimal digits, or NaN. */
function numberOfHex(text: string, start: number): number {
  let value = 0
  for (let at = start; at < start + 16; at++) {
    const code = text.charCodeAt(at)
    if (code >= 0x30 && code <= 0x39) value = 16 * value + (code - 0x30)
    else if (code >= 0x61 && code <= 0x66) value = 16 * value + (code - 0x57)
    else return Number.NaN
  }
  return value
}

/** Reads the ETag of encoded metadata. */
export function metadataEtag(u8: Uint8Array, at: number): Ballot {
  return { term: u64At(u8, at + MetadataAt.term), sequence: u64At(u8, at + MetadataAt.sequence) }
}

export const metadataModifiedAtMs = (u8: Uint8Array, at: number): number => u64At(u8, at + MetadataAt.modifiedAtMs)

/** A change of a key by a request that is not a repeat and has no idempotency key. */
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
 * Writes the key metadata after a change to the start of `into`, and returns its size. The
 * functions of responses.ts do the same, but must decode it. Returns -1 if they are needed: the
 * request may have run before, the reply cache may be full, or `old` is malformed. Changes
 * `change.writer`.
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
