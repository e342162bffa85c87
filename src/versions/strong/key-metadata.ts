/**
 * The metadata that a key of a strong bucket keeps beside its value. The key's record is one blind
 * version, whose stamp is the leader's term and a sequence within that term. So the later record
 * wins every merge, together with its metadata. The version of the set format (storage/portable-record.ts)
 * covers this layout. Little-endian:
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

import { ByteReader, ByteWriter, u64At } from '../../base/bytes.ts'
import { pooledCopyOf } from '../../base/memory/byte-pool.ts'
import { BucketLimits, Limits } from '../../config.ts'
import { type Ballot, readBallot, writeBallot } from '../ballot.ts'
import { DigestSum, digestText, metadataHeadBytes } from '../version-set.ts'

export type KeyMetadataHead = {
  /**
   * The term and the sequence of the last change. A step that only rewrites the record leaves the
   * ETag unchanged.
   */
  readonly etag: Ballot
  readonly modifiedAtMs: number
  /** The responses to requests of this time or earlier may be forgotten. */
  readonly forgottenMs: number
  /** A transaction wrote the key, and the transaction's other keys may not be written yet. */
  readonly isInTransaction: boolean
}

/**
 * The cached responses of one writer, which is a client or node that may still retry its requests.
 */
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

export const emptyKeyMetadata: KeyMetadata = {
  etag: { term: 0, sequence: 0 },
  modifiedAtMs: 0,
  forgottenMs: 0,
  isInTransaction: false,
  replyCache: [],
}

/** Offsets in the head, and in a writer of the reply cache. */
export const MetadataAt = {
  keptUntilMs: 0,
  term: 8,
  sequence: 16,
  modifiedAtMs: 24,
  forgottenMs: 32,
  isInTransaction: 40,
} as const
export const WriterAt = { id: 0, isKeyed: 8, openFrom: 9, timeMs: 17, count: 25, responses: 27 } as const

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
  if (!/^(00[01][0-9a-f]{13}){2}$/.test(text)) return undefined
  return { term: Number.parseInt(text.slice(0, 16), 16), sequence: Number.parseInt(text.slice(16), 16) }
}
