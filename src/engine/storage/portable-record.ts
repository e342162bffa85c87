/**
 * A record (record.ts) in the form in which it leaves its shard: in packets, hints, lists and
 * transfers. It has no key, and names actors by their 64-bit ids, so every node can read it. Equal
 * version sets have equal bytes. Version 6:
 *
 *     0 a record without a key. Its slot is the format version, and its bucket id is 0.
 *       Each actor index is a position in the list that follows
 *       for each entry of the vector { u32 actorLow, u32 actorHigh }, ascending as u64
 *
 * The functions here convert any version set. record-cursor.ts converts the single-version record
 * without allocating. The decoders never throw, because a peer's bytes are not trusted.
 */

import { noBytes, pad4, putU32, u16At, u32At } from '../../base/bytes.ts'
import { returnBuffer, takeBuffer } from '../../base/memory/buffer-pool.ts'
import { pooledBytes, pooledCopyOf } from '../../base/memory/byte-pool.ts'
import { Limits } from '../../config.ts'
import type { ActorIndexer } from '../../model/versions/dot-set.ts'
import { compareStamps, type Stamp, stampBytes } from '../../model/versions/stamp.ts'
import {
  type ActorTable,
  compareDots,
  counterOf,
  emptyVersionSet,
  inIdOrder,
  metadataHeadBytes,
  renameActors,
  type Version,
  type VersionSet,
} from '../../model/versions/version-set.ts'
import {
  decodeRecord,
  encodeRecord,
  firstVersionAt,
  RecordFlag,
  recordHeaderBytes,
  simpleValueStart,
  sizeOfRecord,
  valuePadding,
  versionCountAt,
} from './record.ts'

export const portableRecordVersion = 6
export const portableBucketId = 0
export const actorIdBytes = 8

/** Why bytes are not a portable record. `actor`: the actor table has no space for one of its actors. */
export type RecordFault = 'version' | 'length' | 'order' | 'form' | 'actor'

const printable = /^[ -~]+$/

const wordsOf = (bytes: Uint8Array): Int32Array => new Int32Array(bytes.buffer, bytes.byteOffset, bytes.length >>> 2)

/** Returns the portable record of a version set, in pooled memory. */
export function encodeSet(set: VersionSet, actors: ActorTable): Uint8Array {
  const order = inIdOrder(set.vector, actors).map(({ actor }) => actor)
  const portable = renameActors(set, (actor) => order.indexOf(actor))
  const u8 = pooledBytes(sizeOfRecord(portable, 0) + actorIdBytes * order.length)
  const i32 = wordsOf(u8)
  let word =
    encodeRecord(u8, i32, 0, portableRecordVersion, portableBucketId, noBytes, 0, noBytes.length, portable) >>> 2
  for (const actor of order) {
    i32[word++] = actors.lowOf(actor)
    i32[word++] = actors.highOf(actor)
  }
  return u8
}

/** The portable record of a key that was never written. */
export const emptyRecord: Uint8Array = encodeSet(emptyVersionSet, { lowOf: () => 0, highOf: () => 0 }).slice()

/** Returns the number of actors of the record at `at`. */
export function actorCountOf(u8: Uint8Array, at: number): number {
  return u8[at + 12]! & RecordFlag.simple ? 1 : u16At(u8, at + 16)
}

/** Returns the size that the portable record at `at` claims to have. */
export function portableBytesAt(u8: Uint8Array, at: number): number {
  return u32At(u8, at) + actorIdBytes * actorCountOf(u8, at)
}

/**
 * Returns the version set in `bytes[start, end)`, or why there is none. Values are copies. Actors
 * get an index only when everything else is valid, so that invalid bytes leave no trace in the
 * actor table.
 */
export function decodeSet(
  bytes: Uint8Array,
  start: number,
  end: number,
  actorIndex: ActorIndexer,
): VersionSet | RecordFault {
  if (end - start < recordHeaderBytes) return 'length'
  if (u32At(bytes, start + 4) !== portableRecordVersion) return 'version'
  if (portableBytesAt(bytes, start) !== end - start || (end - start) % 4 !== 0) return 'length'
  const u8 = pooledCopyOf(bytes, start, end)
  const recordBytes = u32At(u8, 0)
  if (!hasLength(u8, recordBytes)) return 'length'
  const i32 = wordsOf(u8)
  const set = decodeRecord(u8, i32, 0, 'views')
  const fault = faultOf(set) ?? (isEncodingOf(set, i32, recordBytes) ? undefined : 'form')
  if (fault !== undefined) return fault
  for (let at = recordBytes + actorIdBytes; at < u8.length; at += actorIdBytes) {
    if ((u32At(u8, at + 4) - u32At(u8, at - 4) || u32At(u8, at) - u32At(u8, at - 8)) <= 0) return 'order'
  }
  const actors: number[] = []
  for (let at = recordBytes; at < u8.length; at += actorIdBytes)
    actors.push(actorIndex(u32At(u8, at), u32At(u8, at + 4)))
  return actors.includes(-1) ? 'actor' : renameActors(set, (position) => actors[position]!)
}

/** Whether the parts of a record fill exactly `recordBytes`, so that it is safe to decode. */
function hasLength(u8: Uint8Array, recordBytes: number): boolean {
  if (recordBytes < recordHeaderBytes) return false
  if (u8[12]! & RecordFlag.simple) return simpleValueStart(u8, 0) + valuePadding(u8[12]!) <= recordBytes
  let at = firstVersionAt(u8, 0)
  for (let left = versionCountAt(u8, 0); left > 0; left--) {
    if (at + 16 > recordBytes || u32At(u8, at + 12) > recordBytes) return false
    const timesBytes = (u8[at + 8]! & RecordFlag.expiry ? 8 : 0) + (u8[at + 8]! & RecordFlag.stamp ? stampBytes : 0)
    at += 16 + timesBytes + pad4(u16At(u8, at + 10)) + pad4(u32At(u8, at + 12))
  }
  return u32At(u8, 20) <= recordBytes && at + pad4(u32At(u8, 20)) === recordBytes
}

/** Whether a record is the one that `encodeSet` writes for a set. Unused bits could differ. */
function isEncodingOf(set: VersionSet, record: Int32Array, recordBytes: number): boolean {
  if (sizeOfRecord(set, 0) !== recordBytes) return false
  const encoded = takeBuffer(recordBytes)
  encodeRecord(encoded.u8, encoded.i32, 0, portableRecordVersion, portableBucketId, noBytes, 0, noBytes.length, set)
  const words = recordBytes >>> 2
  let word = 0
  while (word < words && encoded.i32[word] === record[word]) word++
  returnBuffer(encoded)
  return word === words
}

/** Returns which invariant of model/versions/version-set.ts a decoded set breaks, if any. */
function faultOf({ versions, vector, lastBlindStamp, dedupIds, metadata }: VersionSet): RecordFault | undefined {
  if (vector.some(({ actor }, position) => actor !== position)) return 'order'
  if (versions.some((version, at) => at > 0 && compareDots(versions[at - 1]!, version) >= 0)) return 'order'
  if (dedupIds.some(({ id }, at) => at > 0 && id <= dedupIds[at - 1]!.id)) return 'order'
  const isValid =
    vector.every(({ counter }) => counter > 0) &&
    versions.every((version) => version.counter <= counterOf(vector, version.actor) && isVersion(version)) &&
    versions.every(({ isBlind, stamp }) => !isBlind || (stamp && compareStamps(stamp, lastBlindStamp) === 0)) &&
    dedupIds.every(({ id, expiresAtUs }) => isU53(id) && isU53(expiresAtUs)) &&
    isStamp(lastBlindStamp) &&
    (metadata === undefined || (lastBlindStamp !== undefined && metadata.length >= metadataHeadBytes))
  return isValid ? undefined : 'form'
}

export const isU53 = (value: number): boolean => value >= 0 && value <= Number.MAX_SAFE_INTEGER
const isStamp = (stamp: Stamp | undefined): boolean => stamp === undefined || (isU53(stamp.timeUs) && isU53(stamp.id))

function isVersion({ counter, tombstone, expiresAtMs, stamp, contentType, value }: Version): boolean {
  const isType = contentType.length <= Limits.contentTypeBytesMax && printable.test(contentType)
  // A tombstone has no content, and does not expire.
  const isEmpty = value.length === 0 && expiresAtMs === 0
  return counter > 0 && isU53(expiresAtMs) && isStamp(stamp) && isType && (!tombstone || isEmpty)
}

/** Returns the vector of a portable record, with its actors by their ids. Empty for other bytes. */
export function vectorOf(bytes: Uint8Array): readonly { low: number; high: number; counter: number }[] {
  const ids: { low: number; high: number }[] = []
  const set = decodeSet(bytes, 0, bytes.length, (low, high) => ids.push({ low, high }) - 1)
  return typeof set === 'string' ? [] : set.vector.map(({ actor, counter }) => ({ ...ids[actor]!, counter }))
}

/** Returns where the record at `start` ends, but at most `end`. The bytes may be malformed. */
export function portableEnd(u8: Uint8Array, start: number, end: number): number {
  return end - start < recordHeaderBytes ? end : Math.min(end, start + portableBytesAt(u8, start))
}

/** Sets the last actor id of the record that ends at `end`. */
export function setLastActorId(u8: Uint8Array, end: number, low: number, high: number): void {
  putU32(u8, end - actorIdBytes, low)
  putU32(u8, end - 4, high)
}
