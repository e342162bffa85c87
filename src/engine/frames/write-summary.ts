/**
 * Encodes the **summary** of a write in an available bucket: what the client learns about the key.
 * It is the body of the response frame. On a single node the shard writes it, and in a cluster the
 * coordinator.
 *
 *     0 u32 siblings   4 u32 x 2 digest, which is the ETag   12 u64 expiresAtMs   20 u64 modifiedAtMs
 *    28 the context without its mac (model/versions/context.ts) | the key
 *
 * The body is empty if the key has no record. A time of 0 means none. The mac covers the key, which
 * the summary repeats so that a write need not keep its request while it waits.
 */
import { copyBytes, putTwoWords, u32At, u64At } from '../../base/bytes.ts'
import { ActorRegistry } from '../../model/versions/actor-registry.ts'
import { contextVectorOf, encodeSeen, seenBytes } from '../../model/versions/context.ts'
import { type Digest, DigestSum, digest, digestText } from '../../model/versions/digest.ts'
import type { Stamp } from '../../model/versions/stamp.ts'
import {
  type ActorTable,
  modifiedAtMsOf,
  type ReturnedSet,
  type Seen,
  type Version,
} from '../../model/versions/version-set.ts'
import type { RecordCursor } from '../storage/record-cursor.ts'
import type { RequestFrame } from './request-frame.ts'
import type { ResponseFrame } from './response-frame.ts'

const SummaryAt = { siblings: 0, digest: 4, expiresAtMs: 12, modifiedAtMs: 20, context: 28 } as const
const sum = new DigestSum()
const noActors = new ActorRegistry()

function write(
  result: ResponseFrame,
  frame: RequestFrame,
  seen: Seen,
  actors: ActorTable,
  siblings: number,
  etag: Digest,
): number {
  const keyAt = SummaryAt.context + seenBytes(seen)
  const { u8, i32, bodyStart } = result.create(0, keyAt + frame.keyBytes)
  const word = bodyStart >>> 2
  i32[word] = siblings
  i32[word + 1] = etag.low
  i32[word + 2] = etag.high
  encodeSeen(u8, bodyStart + SummaryAt.context, frame.partition, seen, actors)
  copyBytes(frame.u8, frame.keyStart, u8, bodyStart + keyAt, frame.keyBytes)
  return word + 3
}

/** Writes the summary of a single-version record that a write has made. */
export function summarizeRecord(
  result: ResponseFrame,
  frame: RequestFrame,
  record: RecordCursor,
  isLive: boolean,
): ResponseFrame {
  record.digest(sum)
  const word = write(result, frame, record.seen, record, isLive ? 1 : 0, sum)
  const modifiedAtMs = record.isTombstone || !record.hasStamp ? 0 : Math.floor(record.stamp.timeUs / 1000)
  putTwoWords(result.i32, putTwoWords(result.i32, word, isLive ? record.expiresAtMs : 0), modifiedAtMs)
  return result
}

/**
 * Writes the summary of a blind write that a later one has replaced before any replica stored it.
 * Its context covers nothing, because that write may have the lower stamp, as a repeat does.
 */
export function summarizeReplaced(
  result: ResponseFrame,
  frame: RequestFrame,
  stamp: Stamp,
  isPut: boolean,
  expiresAtMs: number,
): ResponseFrame {
  const etag = { low: stamp.timeUs >>> 0, high: stamp.id >>> 0 }
  const word = write(result, frame, { vector: [], lastBlindStamp: undefined }, noActors, isPut ? 1 : 0, etag)
  const modifiedAtMs = isPut ? Math.floor(stamp.timeUs / 1000) : 0
  putTwoWords(result.i32, putTwoWords(result.i32, word, isPut ? expiresAtMs : 0), modifiedAtMs)
  return result
}

/** Writes the summary of any set. `returned` is from `returnedToWriter`, and `live` is what a read returns. */
export function summarizeSet(
  result: ResponseFrame,
  frame: RequestFrame,
  returned: ReturnedSet,
  actors: ActorTable,
  live: readonly Version[],
  written: Version | undefined,
): ResponseFrame {
  const seen = { ...returned, vector: contextVectorOf(returned) }
  const word = write(result, frame, seen, actors, live.length, digest(returned, actors))
  const expiresAtMs = live.length === 1 ? live[0]!.expiresAtMs : 0
  putTwoWords(result.i32, putTwoWords(result.i32, word, expiresAtMs), modifiedAtMsOf(written) ?? 0)
  return result
}

// The readers take a summary that is not empty.

export const summarySiblings = (summary: Uint8Array): number => u32At(summary, SummaryAt.siblings)
export const summaryExpiresAtMs = (summary: Uint8Array): number => u64At(summary, SummaryAt.expiresAtMs)
export const summaryModifiedAtMs = (summary: Uint8Array): number => u64At(summary, SummaryAt.modifiedAtMs)

export function summaryEtag(summary: Uint8Array): string {
  sum.low = u32At(summary, SummaryAt.digest) | 0
  sum.high = u32At(summary, SummaryAt.digest + 4) | 0
  return digestText(sum)
}

/** Returns the size of the context in a summary whose key begins at `keyStart`. */
export const summaryContextBytes = (keyStart: number): number => keyStart - SummaryAt.context

export function copySummaryContext(summary: Uint8Array, into: Uint8Array, bytes: number): void {
  for (let at = 0; at < bytes; at++) into[at] = summary[SummaryAt.context + at]!
}
