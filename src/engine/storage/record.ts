/**
 * A record holds one key with its version set. The arena, the commit log and tables all use this
 * layout. Numbers are little-endian. A record starts at a multiple of 4 and its length is a
 * multiple of 4, so keys and values can be compared and copied by words.
 *
 *      0 u32 recordBytes       whole record, padding included
 *      4 u16 slot
 *      6 u16 keyBytes          1..2308 (up to 2048 except in hints); in a control record, its kind
 *      8 u32 bucketId
 *     12 u8  flags             RecordFlag; bits 4-5: bytes of padding after the value
 *     13 u8  contentTypeCode   model/versions/content-types.ts; 1: stored as text
 *     14 u16 actor             index into the log's actor table
 *     16 u32 counterLow
 *     20 u16 counterHigh       the dot's counter has 48 bits
 *     22 u8  contentTypeBytes  length of a content type stored as text
 *     23 u8  timeHigh          0, or bits 32 and up of the time, minus `timeHighBase`
 *     24 key, padded to 4
 *        u32 x 2 expiry        milliseconds since 1970, if flagged
 *        u32 x 4 stamp         model/versions/stamp.ts, if flagged
 *        u32 timeLow           if timeHigh is not 0: a stamp without id, in milliseconds
 *        content type, padded to 4
 *        value, padded to 4
 *
 * This is the simple form: one version, whose dot is the whole vector, and whose stamp is the set's
 * last blind stamp if the version is blind. It has no dedup ids and no key metadata. All other
 * records lack the flag `simple`. Their flag `expiry` means that some version expires, and
 * `tombstone` that no version is live. Their fields from 13 on are:
 *
 *     13 u8 SetFlag   14 u16 versionCount
 *     16 u16 vectorCount   18 u16 dedupIdCount   20 u32 metadataBytes
 *     24 key, padded to 4
 *        vectorCount  x { u16 actor, u16 counterHigh, u32 counterLow }
 *        (lastBlindStamp) stamp | dedupIdCount x { u64 expiresAtUs, u64 id }
 *        versionCount x { u16 actor, u16 counterHigh, u32 counterLow, u8 flags,
 *                         u8 contentTypeCode, u16 contentTypeBytes, u32 valueBytes,
 *                         expiry, stamp, content type padded, value padded }
 *        metadata (model/versions/strong/key-metadata.ts), padded to 4
 *
 * A control record (flag `control`) holds metadata about the log itself: see log-control.ts. The
 * format version is logFormatVersion in log-group.ts. Records have no checksums of their own, only
 * their group has: one call per record would cost more than the write.
 */
import { assert } from '../../base/assert.ts'
import {
  copyBytes,
  copyWords,
  noBytes,
  pad4,
  putTwoWords,
  putU16,
  putU32,
  twoWordsAt,
  u16At,
  u32At,
  u64At,
} from '../../base/bytes.ts'
import { pooledBytes } from '../../base/memory/byte-pool.ts'
import { ContentTypes, contentTypeCodeOf, contentTypeSpelledOut } from '../../model/versions/content-types.ts'
import { noId, type Stamp, stampBytes } from '../../model/versions/stamp.ts'
import { metadataPurgeTimeMs } from '../../model/versions/strong/key-metadata.ts'
import {
  type DedupId,
  hasValue,
  noDedupIds,
  renameActors,
  type Version,
  type VersionSet,
} from '../../model/versions/version-set.ts'

/** Bits of the flags byte. They are stored on disk: never change these values. */
export const RecordFlag = {
  simple: 1,
  tombstone: 2,
  expiry: 4,
  stamp: 8,
  paddingMask: 0x30,
  control: 0x40,
  blind: 0x80,
} as const

/** Bits of byte 13 in a record that is not simple. */
export const SetFlag = {
  /** The set has a last blind stamp that none of its versions has. */
  lastBlindStamp: 1,
  /** See `VersionSet.isAltered`. */
  altered: 2,
} as const

export const recordHeaderBytes = 24
const paddingShift = 4
export const versionHeaderBytes = 16
/**
 * Tells the encoder of a simple record to write a short stamp: a time in milliseconds, without an
 * id. The flag itself is not stored.
 */
const shortStampFlag = 0x100
/** A short stamp holds the times from 2019 to 2054. Others need a whole stamp. */
const timeHighBase = 364

const timeHighOf = (timeMs: number): number => Math.floor(timeMs / 0x1_0000_0000) - timeHighBase

/** Returns the flag that selects how a simple record stores a non-blind stamp: short or whole. */
export function stampFlagOf({ timeUs, id }: Stamp): number {
  const timeMs = timeUs / 1000
  const high = timeHighOf(timeMs)
  return id === noId && high > 0 && high <= 0xff && Math.floor(timeMs) * 1000 === timeUs
    ? shortStampFlag
    : RecordFlag.stamp
}

function optionalBytesOf(flags: number): number {
  const expiryBytes = flags & RecordFlag.expiry ? 8 : 0
  if (flags & RecordFlag.stamp) return expiryBytes + stampBytes
  return flags & shortStampFlag ? expiryBytes + 4 : expiryBytes
}

function asciiOf(bytes: Uint8Array, start: number, end: number): string {
  let text = ''
  for (let at = start; at < end; at++) text += String.fromCharCode(bytes[at]!)
  return text
}

/** Returns the size of a simple record, in bytes. */
export function simpleRecordBytes(flags: number, keyBytes: number, typeBytes: number, valueBytes: number): number {
  return recordHeaderBytes + pad4(keyBytes) + optionalBytesOf(flags) + pad4(typeBytes) + pad4(valueBytes)
}

/** Returns the offset of the first byte after the padded key, relative to the record's start. */
export function keyEndPadded(u8: Uint8Array, at: number): number {
  return recordHeaderBytes + pad4(u8[at + 6]! | (u8[at + 7]! << 8))
}

/** Returns where the value of the simple record at `at` starts. It ends at `at + recordBytes - padding`. */
export function simpleValueStart(u8: Uint8Array, at: number): number {
  const flags = u8[at + 12]! | (u8[at + 23] === 0 ? 0 : shortStampFlag)
  return at + keyEndPadded(u8, at) + optionalBytesOf(flags) + pad4(u8[at + 22]!)
}

/** Returns the number of padding bytes after the value of a simple record. */
export function valuePadding(flags: number): number {
  return (flags & RecordFlag.paddingMask) >>> paddingShift
}

/** Returns when the simple record at `at` expires, in milliseconds since 1970. 0: never. */
export function simpleExpiry(u8: Uint8Array, i32: Int32Array, at: number): number {
  if ((u8[at + 12]! & RecordFlag.expiry) === 0) return 0
  const word = (at + keyEndPadded(u8, at)) >>> 2
  return (i32[word]! >>> 0) + (i32[word + 1]! >>> 0) * 0x1_0000_0000
}

/** Returns the stamp of the simple record at `at`, if it has one. */
export function simpleStamp(u8: Uint8Array, i32: Int32Array, at: number): Stamp | undefined {
  const flags = u8[at + 12]!
  if (flags & RecordFlag.stamp) return stampAt(i32, stampWordOf(u8, at))
  return u8[at + 23] === 0 ? undefined : { timeUs: 1000 * simpleTimeMs(u8, i32, at), id: noId }
}

/** Returns the time of a simple record's stamp in milliseconds since 1970, or 0 if it has none. */
export function simpleTimeMs(u8: Uint8Array, i32: Int32Array, at: number): number {
  const word = stampWordOf(u8, at)
  if (u8[at + 12]! & RecordFlag.stamp) return Math.floor(((i32[word]! >>> 0) + i32[word + 1]! * 0x1_0000_0000) / 1000)
  return u8[at + 23] === 0 ? 0 : (u8[at + 23]! + timeHighBase) * 0x1_0000_0000 + (i32[word]! >>> 0)
}

function stampWordOf(u8: Uint8Array, at: number): number {
  return (at + keyEndPadded(u8, at) + (u8[at + 12]! & RecordFlag.expiry ? 8 : 0)) >>> 2
}

/** Whether the record at `at` has a value that a read would return at `nowMs`. */
export function isLiveRecord(u8: Uint8Array, i32: Int32Array, at: number, nowMs: number): boolean {
  const flags = u8[at + 12]!
  if (flags & RecordFlag.tombstone) return false
  if ((flags & RecordFlag.expiry) === 0) return true
  if (flags & RecordFlag.simple) return simpleExpiry(u8, i32, at) > nowMs
  return hasValue(decodeRecord(u8, i32, at, 'none'), nowMs)
}

/** Returns when the last value of the record at `at` expires. 0: never. */
export function expiryAt(u8: Uint8Array, i32: Int32Array, at: number): number {
  const flags = flagsAt(u8, at)
  if ((flags & RecordFlag.expiry) === 0) return 0
  if (flags & RecordFlag.simple) return simpleExpiry(u8, i32, at)
  const values = decodeRecord(u8, i32, at, 'views').versions.filter(({ tombstone }) => !tombstone)
  const expiries = values.map(({ expiresAtMs }) => expiresAtMs)
  return expiries.includes(0) ? 0 : Math.max(0, ...expiries)
}

/** Whether the record at `at` is neither a tombstone nor has a key of engine/shard/reserved-keys.ts. */
export function isClientValue(u8: Uint8Array, at: number): boolean {
  const key = at + recordHeaderBytes
  const isReserved = u8[key] === 0xff && u8[key + 1] === 0xff && u8[key + 2] === 0 && keyBytesAt(u8, at) > 2
  return !isReserved && (flagsAt(u8, at) & RecordFlag.tombstone) === 0
}

/** Returns the RecordFlag bits of the record at `at`. */
export function flagsAt(u8: Uint8Array, at: number): number {
  return u8[at + 12]!
}

/** Returns the number of dedup ids in the record at `at`. */
export function dedupIdCountAt(u8: Uint8Array, at: number): number {
  return flagsAt(u8, at) & RecordFlag.simple ? 0 : u8[at + 18]! | (u8[at + 19]! << 8)
}

/** Returns the number of stamps between the vector and the versions of a record that is not simple. */
function stampCountOf(u8: Uint8Array, at: number): number {
  return (u8[at + 13]! & SetFlag.lastBlindStamp) + dedupIdCountAt(u8, at)
}

export function isAlteredRecord(u8: Uint8Array, at: number): boolean {
  return (flagsAt(u8, at) & RecordFlag.simple) === 0 && (u8[at + 13]! & SetFlag.altered) !== 0
}

export function versionCountAt(u8: Uint8Array, at: number): number {
  return flagsAt(u8, at) & RecordFlag.simple ? 1 : u16At(u8, at + 14)
}

/** Whether the record at `at` has key metadata, which only records of strong buckets have. */
export function hasMetadataAt(u8: Uint8Array, at: number): boolean {
  return (flagsAt(u8, at) & RecordFlag.simple) === 0 && u32At(u8, at + 20) !== 0
}

export function sizeAt(i32: Int32Array, at: number): number {
  return i32[at >>> 2]! >>> 0
}

export function slotAt(u8: Uint8Array, at: number): number {
  return u8[at + 4]! | (u8[at + 5]! << 8)
}

export function keyBytesAt(u8: Uint8Array, at: number): number {
  return u8[at + 6]! | (u8[at + 7]! << 8)
}

export function bucketIdAt(i32: Int32Array, at: number): number {
  return i32[(at >>> 2) + 2]! >>> 0
}

export function simpleActor(u8: Uint8Array, at: number): number {
  return u8[at + 14]! | (u8[at + 15]! << 8)
}

export function simpleCounter(u8: Uint8Array, i32: Int32Array, at: number): number {
  return (i32[(at >>> 2) + 4]! >>> 0) + (u8[at + 20]! | (u8[at + 21]! << 8)) * 0x1_0000_0000
}

/** Writes the first 12 bytes and the key of a record. The caller writes the rest. */
export function encodeHead(
  u8: Uint8Array,
  i32: Int32Array,
  at: number,
  recordBytes: number,
  slot: number,
  bucketId: number,
  key: Uint8Array,
  keyStart: number,
  keyBytes: number,
): void {
  const word = at >>> 2
  i32[word] = recordBytes
  i32[word + 1] = slot | (keyBytes << 16)
  i32[word + 2] = bucketId
  i32[(at + recordHeaderBytes + pad4(keyBytes) - 4) >>> 2] = 0
  copyBytes(key, keyStart, u8, at + recordHeaderBytes, keyBytes)
}

/**
 * Writes the rest of a simple record up to its content type, after `encodeHead`. Returns the next
 * word. `flags` needs only `tombstone`, `expiry`, `blind`, and `stamp` or `stampFlagOf`.
 */
export function encodeSimpleFields(
  u8: Uint8Array,
  i32: Int32Array,
  at: number,
  flags: number,
  contentTypeCode: number,
  actor: number,
  counter: number,
  expiresAtMs: number,
  stamp: Stamp | undefined,
  typeBytes: number,
  valueBytes: number,
): number {
  const word = at >>> 2
  const padding = pad4(valueBytes) - valueBytes
  i32[word + 3] =
    (flags & 0xff) | RecordFlag.simple | (padding << paddingShift) | (contentTypeCode << 8) | (actor << 16)
  i32[word + 4] = counter
  i32[word + 5] = Math.floor(counter / 0x1_0000_0000) | (typeBytes << 16)
  let next = (at + keyEndPadded(u8, at)) >>> 2
  if (flags & RecordFlag.expiry) next = putTwoWords(i32, next, expiresAtMs)
  if (flags & RecordFlag.stamp) return putStamp(i32, next, stamp!)
  if ((flags & shortStampFlag) === 0) return next
  const timeMs = stamp!.timeUs / 1000
  u8[at + 23] = timeHighOf(timeMs)
  i32[next] = timeMs
  return next + 1
}

function isSimpleSet(set: VersionSet): boolean {
  if (set.versions.length !== 1 || set.vector.length !== 1) return false
  const version = set.versions[0]!
  const entry = set.vector[0]!
  if (set.dedupIds.length > 0 || set.metadata !== undefined || ownLastBlindStampOf(set) !== undefined) return false
  return version.actor === entry.actor && version.counter === entry.counter
}

/** Returns the last blind stamp of a set, unless it is the stamp of one of its versions. */
function ownLastBlindStampOf({ versions, lastBlindStamp }: VersionSet): Stamp | undefined {
  return lastBlindStamp === undefined || versions.some(({ isBlind }) => isBlind) ? undefined : lastBlindStamp
}

/** Writes a stamp at `word`, and returns the next word. */
function putStamp(i32: Int32Array, word: number, { timeUs, id }: Stamp): number {
  return putTwoWords(i32, putTwoWords(i32, word, timeUs), id)
}

function stampAt(i32: Int32Array, word: number): Stamp {
  return { timeUs: twoWordsAt(i32, word), id: twoWordsAt(i32, word + 2) }
}

function versionFlags(version: Version): number {
  return (
    (version.tombstone ? RecordFlag.tombstone : 0) |
    (version.expiresAtMs > 0 ? RecordFlag.expiry : 0) |
    (version.stamp === undefined ? 0 : RecordFlag.stamp) |
    (version.isBlind ? RecordFlag.blind : 0)
  )
}

function simpleFlags(version: Version): number {
  const { stamp, isBlind } = version
  const flags = versionFlags(version)
  return stamp === undefined || isBlind ? flags : (flags & ~RecordFlag.stamp) | stampFlagOf(stamp)
}

/** Stored length of the content type. 0 if it has a code. */
function typeBytesOf(version: Version): number {
  return contentTypeCodeOf(version.contentType) === contentTypeSpelledOut ? version.contentType.length : 0
}

/** Returns the size of the record that holds `set` under a key of `keyBytes`. */
export function sizeOfRecord(set: VersionSet, keyBytes: number): number {
  if (isSimpleSet(set)) {
    const version = set.versions[0]!
    return simpleRecordBytes(simpleFlags(version), keyBytes, typeBytesOf(version), version.value.length)
  }
  let bytes = recordHeaderBytes + pad4(keyBytes) + 8 * set.vector.length + pad4(set.metadata?.length ?? 0)
  bytes += stampBytes * (set.dedupIds.length + (ownLastBlindStampOf(set) === undefined ? 0 : 1))
  for (const version of set.versions) {
    const optional = (version.expiresAtMs > 0 ? 8 : 0) + (version.stamp === undefined ? 0 : stampBytes)
    bytes += versionHeaderBytes + optional + pad4(typeBytesOf(version)) + pad4(version.value.length)
  }
  return bytes
}

/**
 * Encodes a version set, in the simple form if possible. Allocates, so it is meant for siblings,
 * compactions and tests. Returns the record's size in bytes.
 */
export function encodeRecord(
  u8: Uint8Array,
  i32: Int32Array,
  at: number,
  slot: number,
  bucketId: number,
  key: Uint8Array,
  keyStart: number,
  keyBytes: number,
  set: VersionSet,
): number {
  assert(set.versions.length <= 0xffff && set.vector.length <= 0xffff, 'A record must hold at most 65535 versions')
  const recordBytes = sizeOfRecord(set, keyBytes)
  encodeHead(u8, i32, at, recordBytes, slot, bucketId, key, keyStart, keyBytes)
  if (isSimpleSet(set)) {
    const version = set.versions[0]!
    const { actor, counter, expiresAtMs, stamp, value } = version
    const flags = simpleFlags(version)
    const type = contentTypeCodeOf(version.contentType)
    const typeBytes = typeBytesOf(version)
    const next = encodeSimpleFields(
      u8,
      i32,
      at,
      flags,
      type,
      actor,
      counter,
      expiresAtMs,
      stamp,
      typeBytes,
      value.length,
    )
    putContent(u8, i32, next, version, typeBytes)
    return recordBytes
  }
  let word = at >>> 2
  const flags =
    (set.versions.some((version) => version.expiresAtMs > 0) ? RecordFlag.expiry : 0) |
    (set.versions.every((version) => version.tombstone) ? RecordFlag.tombstone : 0)
  const lastBlindStamp = ownLastBlindStampOf(set)
  const setFlags = (lastBlindStamp === undefined ? 0 : SetFlag.lastBlindStamp) | (set.isAltered ? SetFlag.altered : 0)
  i32[word + 3] = flags | (setFlags << 8) | (set.versions.length << 16)
  i32[word + 4] = set.vector.length | (set.dedupIds.length << 16)
  i32[word + 5] = set.metadata?.length ?? 0
  word = (at + recordHeaderBytes + pad4(keyBytes)) >>> 2
  for (const entry of set.vector) {
    i32[word++] = entry.actor | (Math.floor(entry.counter / 0x1_0000_0000) << 16)
    i32[word++] = entry.counter
  }
  if (lastBlindStamp !== undefined) word = putStamp(i32, word, lastBlindStamp)
  for (const { expiresAtUs, id } of set.dedupIds) word = putTwoWords(i32, putTwoWords(i32, word, expiresAtUs), id)
  for (const version of set.versions) {
    const typeBytes = typeBytesOf(version)
    i32[word++] = version.actor | (Math.floor(version.counter / 0x1_0000_0000) << 16)
    i32[word++] = version.counter
    i32[word++] = versionFlags(version) | (contentTypeCodeOf(version.contentType) << 8) | (typeBytes << 16)
    i32[word++] = version.value.length
    if (version.expiresAtMs > 0) word = putTwoWords(i32, word, version.expiresAtMs)
    if (version.stamp !== undefined) word = putStamp(i32, word, version.stamp)
    word = putContent(u8, i32, word, version, typeBytes)
  }
  if (set.metadata !== undefined) word = putPadded(u8, i32, word, set.metadata)
  assert(word << 2 === at + recordBytes, 'An encoded record must have its computed length')
  return recordBytes
}

/** Writes `typeBytes` of a version's content type and then its value at `word`. Returns the next word. */
function putContent(u8: Uint8Array, i32: Int32Array, word: number, version: Version, typeBytes: number): number {
  const valueWord = word + (pad4(typeBytes) >>> 2)
  if (typeBytes > 0) i32[valueWord - 1] = 0
  for (let index = 0; index < typeBytes; index++) u8[4 * word + index] = version.contentType.charCodeAt(index)
  return putPadded(u8, i32, valueWord, version.value)
}

/** Writes bytes at `word`, padded with zeros. Returns the next word. */
function putPadded(u8: Uint8Array, i32: Int32Array, word: number, bytes: Uint8Array): number {
  const next = word + (pad4(bytes.length) >>> 2)
  if (bytes.length > 0) i32[next - 1] = 0
  copyBytes(bytes, 0, u8, word << 2, bytes.length)
  return next
}

/** Returns an array of exactly `bytes`. Its old content does not matter. */
export type Allocate = (bytes: number) => Uint8Array

const allocateAlone: Allocate = (bytes) => new Uint8Array(bytes)

/**
 * Says how `decodeRecord` returns the values of a record.
 *
 * - `'none'`: all values are empty. Key metadata is still copied.
 * - `'views'`: they are views of the record, and valid as long as its memory.
 * - A function: they are copies, in the memory that it returns. A new array for each value would
 *   cost five times as much as a view of a pool.
 */
export type DecodedValues = 'none' | 'views' | Allocate

/**
 * Decodes the version set of the record at `at`. The record must be intact: checksummed, or a
 * validated copy.
 */
export function decodeRecord(
  u8: Uint8Array,
  i32: Int32Array,
  at: number,
  values: DecodedValues = allocateAlone,
): VersionSet {
  const flags = u8[at + 12]!
  if (flags & RecordFlag.simple) return decodeSimple(u8, i32, at, values)
  const versionCount = u8[at + 14]! | (u8[at + 15]! << 8)
  const vectorCount = u8[at + 16]! | (u8[at + 17]! << 8)
  let word = (at + keyEndPadded(u8, at)) >>> 2
  const vector: { actor: number; counter: number }[] = []
  for (let index = 0; index < vectorCount; index++) {
    vector.push({ actor: i32[word]! & 0xffff, counter: (i32[word]! >>> 16) * 0x1_0000_0000 + (i32[word + 1]! >>> 0) })
    word += 2
  }
  let lastBlindStamp = u8[at + 13]! & SetFlag.lastBlindStamp ? stampAt(i32, word) : undefined
  if (lastBlindStamp !== undefined) word += 4
  const dedupIds = dedupIdsAt(i32, word, dedupIdCountAt(u8, at))
  word += 4 * dedupIds.length
  const versions: Version[] = []
  for (let index = 0; index < versionCount; index++) {
    const head = i32[word]!
    const counterLow = i32[word + 1]! >>> 0
    const kinds = i32[word + 2]!
    const valueBytes = i32[word + 3]! >>> 0
    word += 4
    const expiresAtMs = kinds & RecordFlag.expiry ? (i32[word]! >>> 0) + (i32[word + 1]! >>> 0) * 0x1_0000_0000 : 0
    if (kinds & RecordFlag.expiry) word += 2
    const stamp = kinds & RecordFlag.stamp ? stampAt(i32, word) : undefined
    if (stamp !== undefined) word += 4
    const isBlind = (kinds & RecordFlag.blind) !== 0
    if (isBlind) lastBlindStamp = stamp
    const typeBytes = kinds >>> 16
    const code = (kinds >>> 8) & 0xff
    const contentType =
      code === contentTypeSpelledOut
        ? asciiOf(u8, word << 2, (word << 2) + typeBytes)
        : (ContentTypes[code] ?? ContentTypes[0]!)
    word += pad4(typeBytes) >>> 2
    versions.push({
      actor: head & 0xffff,
      counter: (head >>> 16) * 0x1_0000_0000 + counterLow,
      tombstone: (kinds & RecordFlag.tombstone) !== 0,
      expiresAtMs,
      stamp,
      isBlind,
      contentType,
      value: decodeBytes(u8, word << 2, valueBytes, values),
    })
    word += pad4(valueBytes) >>> 2
  }
  const metadataBytes = i32[(at >>> 2) + 5]!
  if (metadataBytes === 0) {
    const set = { versions, vector, lastBlindStamp, dedupIds }
    return isAlteredRecord(u8, at) ? { ...set, isAltered: true } : set
  }
  const metadata = decodeBytes(u8, word << 2, metadataBytes, values === 'none' ? pooledBytes : values)
  return { versions, vector, lastBlindStamp, dedupIds, metadata }
}

/**
 * Returns the time that the horizon (model/versions/stability.ts) must pass before a record can be
 * purged, in milliseconds since 1970: the latest of its expiries, its last blind stamp, its dedup
 * ids and the times in its key metadata. It is infinite if a value never expires. Unlike
 * `decodeRecord`, this function allocates nothing.
 */
export function purgeTimeMs(u8: Uint8Array, i32: Int32Array, at: number): number {
  const flags = u8[at + 12]!
  if ((flags & (RecordFlag.tombstone | RecordFlag.expiry)) === 0) return Number.POSITIVE_INFINITY
  findPurgeTime(u8, i32, at)
  return purgeTime[0]!
}

/** The result of `findPurgeTime`. That is too long to be inlined, so returning a time would allocate. */
const purgeTime = new Float64Array(1)

function findPurgeTime(u8: Uint8Array, i32: Int32Array, at: number): void {
  let field = at + keyEndPadded(u8, at)
  if (u8[at + 12]! & RecordFlag.simple) {
    purgeTime[0] = purgeTimeOfVersion(u8, field, u8[at + 12]!)
    return
  }
  let latestMs = 0
  field += 8 * u16At(u8, at + 16)
  for (let stamps = stampCountOf(u8, at); stamps > 0; stamps--, field += stampBytes) {
    latestMs = Math.max(latestMs, Math.floor(u64At(u8, field) / 1000))
  }
  for (let versions = versionCountAt(u8, at); versions > 0; versions--, field = versionEnd(i32, field)) {
    latestMs = Math.max(latestMs, purgeTimeOfVersion(u8, field + versionHeaderBytes, u8[field + 8]!))
  }
  purgeTime[0] = hasMetadataAt(u8, at) ? Math.max(latestMs, metadataPurgeTimeMs(u8, field)) : latestMs
}

/** Like `purgeTimeMs`, for one version, whose expiry and stamp start at `field`. */
function purgeTimeOfVersion(u8: Uint8Array, field: number, flags: number): number {
  const expires = (flags & RecordFlag.expiry) !== 0
  const blindStampMs = flags & RecordFlag.blind ? Math.floor(u64At(u8, field + (expires ? 8 : 0)) / 1000) : 0
  if (flags & RecordFlag.tombstone) return blindStampMs
  return expires ? Math.max(blindStampMs, u64At(u8, field)) : Number.POSITIVE_INFINITY
}

/** Returns where the first version of a record starts. The record must not be simple. */
export function firstVersionAt(u8: Uint8Array, at: number): number {
  return at + keyEndPadded(u8, at) + 8 * u16At(u8, at + 16) + stampBytes * stampCountOf(u8, at)
}

/** Returns the end of the version at `field`. The next version or the metadata starts there. */
export function versionEnd(i32: Int32Array, field: number): number {
  const kinds = i32[(field >>> 2) + 2]!
  return field + versionHeaderBytes + optionalBytesOf(kinds & 0xff) + pad4(kinds >>> 16) + pad4(i32[(field >>> 2) + 3]!)
}

/**
 * Copies a record to `target[to...]`, with all its values empty. Returns the words of the copy.
 * Without a target, it only counts them.
 */
export function copyWithoutValues(u8: Uint8Array, i32: Int32Array, at: number, target?: Int32Array, to = 0): number {
  const isSimple = (u8[at + 12]! & RecordFlag.simple) !== 0
  let field = isSimple ? simpleValueStart(u8, at) : firstVersionAt(u8, at)
  let words = (field - at) >>> 2
  if (target !== undefined) copyWords(i32, at >>> 2, target, to, words)
  for (let versions = isSimple ? 0 : u16At(u8, at + 14); versions > 0; versions--) {
    const end = versionEnd(i32, field)
    const headWords = (end - pad4(i32[(field >>> 2) + 3]!) - field) >>> 2
    if (target !== undefined) {
      copyWords(i32, field >>> 2, target, to + words, headWords)
      target[to + words + 3] = 0
    }
    words += headWords
    field = end
  }
  const metadataWords = isSimple ? 0 : pad4(i32[(at >>> 2) + 5]!) >>> 2
  if (target !== undefined) {
    copyWords(i32, field >>> 2, target, to + words, metadataWords)
    target[to] = (words + metadataWords) << 2
    target[to + 3]! &= ~RecordFlag.paddingMask
  }
  return words + metadataWords
}

function dedupIdsAt(i32: Int32Array, word: number, count: number): readonly DedupId[] {
  if (count === 0) return noDedupIds
  return Array.from({ length: count }, (_, index) => ({
    id: twoWordsAt(i32, word + 4 * index + 2),
    expiresAtUs: twoWordsAt(i32, word + 4 * index),
  }))
}

/** Returns the content type of the simple record at `at`. */
export function simpleContentType(u8: Uint8Array, at: number): string {
  const code = u8[at + 13]!
  if (code !== contentTypeSpelledOut) return ContentTypes[code] ?? ContentTypes[0]!
  const typeBytes = u8[at + 22]!
  const start = simpleValueStart(u8, at) - pad4(typeBytes)
  return asciiOf(u8, start, start + typeBytes)
}

function decodeBytes(u8: Uint8Array, start: number, bytes: number, values: DecodedValues): Uint8Array {
  if (typeof values === 'string') return values === 'views' ? u8.subarray(start, start + bytes) : noBytes
  const copy = values(bytes)
  copyBytes(u8, start, copy, 0, bytes)
  return copy
}

function decodeSimple(u8: Uint8Array, i32: Int32Array, at: number, values: DecodedValues): VersionSet {
  const flags = u8[at + 12]!
  const actor = simpleActor(u8, at)
  const counter = simpleCounter(u8, i32, at)
  const stamp = simpleStamp(u8, i32, at)
  const isBlind = (flags & RecordFlag.blind) !== 0
  const valueStart = simpleValueStart(u8, at)
  const valueBytes = at + sizeAt(i32, at) - valuePadding(flags) - valueStart
  const value = decodeBytes(u8, valueStart, valueBytes, values)
  const version: Version = {
    actor,
    counter,
    tombstone: (flags & RecordFlag.tombstone) !== 0,
    expiresAtMs: simpleExpiry(u8, i32, at),
    stamp,
    isBlind,
    contentType: simpleContentType(u8, at),
    value,
  }
  return {
    versions: [version],
    vector: [{ actor, counter }],
    lastBlindStamp: isBlind ? stamp : undefined,
    dedupIds: noDedupIds,
  }
}

/** Replaces the actors in the record at `at`: index `a` becomes `indices[a]`. Not for control records. */
export function translateActors(u8: Uint8Array, i32: Int32Array, at: number, indices: Uint16Array): void {
  const word = at >>> 2
  if (u8[at + 12]! & RecordFlag.simple) {
    i32[word + 3] = (i32[word + 3]! & 0xffff) | (indices[i32[word + 3]! >>> 16]! << 16)
    return
  }
  // Version sets are sorted by actor index, so their order may change.
  const set = renameActors(decodeRecord(u8, i32, at), (actor) => indices[actor]!)
  const keyStart = at + recordHeaderBytes
  const key = u8.slice(keyStart, keyStart + keyBytesAt(u8, at))
  const bytes = encodeRecord(u8, i32, at, slotAt(u8, at), bucketIdAt(i32, at), key, 0, key.length, set)
  assert(bytes === sizeAt(i32, at), 'Remapping actors must not change the length of a record')
}

export const keyStartAt = (at: number): number => at + recordHeaderBytes
export const keyEndAt = (u8: Uint8Array, at: number): number => at + recordHeaderBytes + keyBytesAt(u8, at)
/** Maximum size of a record's header and key. */
export const recordHeadBytesMax = pad4(recordHeaderBytes + 0xffff)

export const simpleTypeCode = (u8: Uint8Array, at: number): number => u8[at + 13]!
/** `field` is from `firstVersionAt` or `versionEnd`, here and in the next two functions. */
export const versionTypeCode = (u8: Uint8Array, field: number): number => u8[field + 9]!
export const versionValueBytes = (i32: Int32Array, field: number): number => i32[(field >>> 2) + 3]!
export const versionValueStart = (i32: Int32Array, field: number): number =>
  versionEnd(i32, field) - pad4(versionValueBytes(i32, field))

/** These read the vector of a record that is not simple. `field` is from `vectorEntryAt`. */
export const vectorCountAt = (u8: Uint8Array, at: number): number => u16At(u8, at + 16)
export const vectorEntryAt = (u8: Uint8Array, at: number, index: number): number =>
  at + keyEndPadded(u8, at) + 8 * index
export const vectorActor = (u8: Uint8Array, field: number): number => u16At(u8, field)
export const vectorCounter = (u8: Uint8Array, field: number): number =>
  u16At(u8, field + 2) * 0x1_0000_0000 + u32At(u8, field + 4)

/** Returns the expiry of a dedup id. The last one has the number 1, and the first the highest. */
export function dedupIdExpiresAtUs(u8: Uint8Array, at: number, fromEnd: number): number {
  return u64At(u8, firstVersionAt(u8, at) - fromEnd * stampBytes)
}

export function setSimpleActor(u8: Uint8Array, at: number, actor: number): void {
  putU16(u8, at + 14, actor)
}

/** The record need not be aligned. */
export function setSimpleCounter(u8: Uint8Array, at: number, counter: number): void {
  putU32(u8, at + 16, counter >>> 0)
  putU16(u8, at + 20, Math.floor(counter / 0x1_0000_0000))
}

// These take the position of a record in words, for readers that have no view of its bytes.

export function hasBucketAndKeyBytes(i32: Int32Array, word: number, bucketId: number, keyBytes: number): boolean {
  return i32[word + 2]! >>> 0 === bucketId && i32[word + 1]! >>> 16 === keyBytes
}

export const flagsAtWord = (i32: Int32Array, word: number): number => i32[word + 3]! & 0xff
export const typeCodeAtWord = (i32: Int32Array, word: number): number => (i32[word + 3]! >>> 8) & 0xff

/** Returns the first word of the value of a simple record without the flags `expiry` and `stamp`. */
export function plainValueWord(i32: Int32Array, word: number, keyBytes: number): number {
  const sizes = i32[word + 5]!
  const timeBytes = sizes >>> 24 === 0 ? 0 : 4
  return word + ((recordHeaderBytes + pad4(keyBytes) + timeBytes + pad4((sizes >>> 16) & 0xff)) >>> 2)
}
