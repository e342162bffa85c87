/**
 * The binary form of a version set. It travels between nodes, and between threads if one of them
 * has no actor table. Actors are named by their 64-bit ids. So every node can read it, and equal
 * sets have equal bytes. Little-endian, version 3:
 *
 *     0 u8  format version  1 u8 flags: 1 lastBlindStamp, 2 metadata  2 u16 vectorCount
 *     4 u16 versionCount  6 u16 dedupIdCount
 *     8 vector, ascending by actor id as unsigned 64-bit numbers, each
 *         0 u32 actorLow  4 u32 actorHigh  8 u32 counterLow  12 u16 counterHigh
 *       versions, ascending by (actor id, counter), each
 *         0 u16 index of its actor in the vector  2 u16 counterHigh  4 u32 counterLow
 *         8 u8  flags: 1 tombstone, 2 expiry, 4 stamp, 8 blind
 *         9 u8  typeBytes  10 u16 0  12 u32 valueBytes
 *        16 (expiry) u64 expiresAtMs | (stamp) stamp | content type | value
 *       (lastBlindStamp) stamp, left out if a version is blind: then it is that version's stamp
 *       dedup ids, ascending by id, each u64 expiresAtUs, u64 id
 *       (metadata) u32 metadataBytes, metadata (strong/key-metadata.ts)
 *
 * The vector contains the actor of every version, because it covers the dots of its set. The
 * transport is responsible for a checksum. The decoder accepts only this form and never throws,
 * because a peer's bytes are not trusted.
 */
import { AsciiStringCache } from '../base/ascii-string-cache.ts'
import { pooledCopyOf } from '../base/byte-pool.ts'
import { ByteReader, ByteWriter } from '../base/bytes.ts'
import type { ActorIndexer } from './dot-set.ts'
import { compareStamps, readStamp, type Stamp, stampBytes, writeStamp } from './stamp.ts'
import {
  type ActorTable,
  type DedupId,
  metadataHeadBytes,
  noDedupIds,
  type VectorEntry,
  type Version,
  type VersionSet,
} from './version-set.ts'

export const setFormatVersion = 4

const entryBytes = 14
const versionBytes = 16
const typeBytesMax = 0xff
const SetFlag = { lastBlindStamp: 1, metadata: 2 } as const
const Flag = { tombstone: 1, expiry: 2, stamp: 4, blind: 8 } as const
const flagsKnown = Flag.tombstone | Flag.expiry | Flag.stamp | Flag.blind
/** Encoded as an empty content type. */
const defaultContentType = 'application/octet-stream'

/** Why bytes are not a version set. `actor`: the actor table has no space for one of its actors. */
export type SetFault = 'version' | 'length' | 'order' | 'form' | 'actor'

type Id = { readonly low: number; readonly high: number }
type Draft = { -readonly [Name in keyof Version]: Version[Name] }

function compareIds(a: Id, b: Id): number {
  return a.high - b.high || a.low - b.low
}

/**
 * Size of the reused buffer. It fits all but the largest sets. Without reuse, each page of a
 * transfer would allocate twice its size, and V8 would collect garbage more often.
 */
const scratchBytesMax = 512 * 1024
/** Every set is encoded here and copied once. */
const writer = new ByteWriter(scratchBytesMax)
const contentTypes = new AsciiStringCache()

export function encodeSet(set: VersionSet, actors: ActorTable): Uint8Array {
  const lastBlindStamp = set.versions.some(({ isBlind }) => isBlind) ? undefined : set.lastBlindStamp
  writer.clear(scratchBytesMax)
  writer.u8(setFormatVersion)
  writer.u8(
    (lastBlindStamp === undefined ? 0 : SetFlag.lastBlindStamp) | (set.metadata === undefined ? 0 : SetFlag.metadata),
  )
  writer.u16(set.vector.length)
  writer.u16(set.versions.length)
  writer.u16(set.dedupIds.length)
  // Indices of actors differ between nodes, so the format is sorted by their ids.
  const byId = (a: VectorEntry, b: VectorEntry): number =>
    (actors.highOf(a.actor) >>> 0) - (actors.highOf(b.actor) >>> 0) ||
    (actors.lowOf(a.actor) >>> 0) - (actors.lowOf(b.actor) >>> 0) ||
    a.counter - b.counter
  const vector = sorted(set.vector, byId)
  for (const entry of vector) writeEntry(entry, actors)
  for (const version of sorted(set.versions, byId)) {
    writeVersion(
      version,
      vector.findIndex(({ actor }) => actor === version.actor),
    )
  }
  if (lastBlindStamp !== undefined) writeStamp(writer, lastBlindStamp)
  for (const { expiresAtUs, id } of set.dedupIds) {
    writer.u64(expiresAtUs)
    writer.u64(id)
  }
  if (set.metadata !== undefined) writer.bytes(set.metadata)
  const bytes = pooledCopyOf(writer.written)
  writer.clear(scratchBytesMax)
  return bytes
}

/** Sorts by insertion, which is several times faster than `sort` for so few entries. */
function sorted<Item>(items: readonly Item[], compare: (a: Item, b: Item) => number): readonly Item[] {
  if (items.length < 2) return items
  const result = items.slice()
  for (let next = 1; next < result.length; next++) {
    const item = result[next]!
    let at = next
    for (; at > 0 && compare(result[at - 1]!, item) > 0; at--) result[at] = result[at - 1]!
    result[at] = item
  }
  return result
}

function byDot(a: VectorEntry, b: VectorEntry): number {
  return a.actor - b.actor || a.counter - b.counter
}

function writeEntry({ actor, counter }: VectorEntry, actors: ActorTable): void {
  writer.u32(actors.lowOf(actor) >>> 0)
  writer.u32(actors.highOf(actor) >>> 0)
  writer.u32(counter >>> 0)
  writer.u16(Math.floor(counter / 0x1_0000_0000))
}

function writeVersion(version: Version, position: number): void {
  const { counter, tombstone, expiresAtMs, stamp, isBlind, value } = version
  const contentType = version.contentType === defaultContentType ? '' : version.contentType
  writer.u16(position)
  writer.u16(Math.floor(counter / 0x1_0000_0000))
  writer.u32(counter >>> 0)
  writer.u8(
    (tombstone ? Flag.tombstone : 0) |
      (expiresAtMs > 0 ? Flag.expiry : 0) |
      (stamp === undefined ? 0 : Flag.stamp) |
      (isBlind ? Flag.blind : 0),
  )
  writer.u8(contentType.length)
  writer.u16(0)
  writer.u32(value.length)
  if (expiresAtMs > 0) writer.u64(expiresAtMs)
  if (stamp !== undefined) writeStamp(writer, stamp)
  writer.rawText(contentType)
  writer.raw(value)
}

/**
 * Returns the set that `encodeSet` wrote to `bytes[start, end)`, or why there is none. Values are
 * copies. Actors get an index only when everything else is valid, so that invalid bytes leave no
 * trace in the actor table.
 */
export function decodeSet(
  bytes: Uint8Array,
  start: number,
  end: number,
  actorIndex: ActorIndexer,
): VersionSet | SetFault {
  const reader = new ByteReader(bytes, start, end)
  const formatVersion = reader.u8()
  const flags = reader.u8()
  const vectorCount = reader.u16()
  const versionCount = reader.u16()
  const dedupIdCount = reader.u16()
  if (reader.failed) return 'length'
  if (formatVersion !== setFormatVersion) return 'version'
  if (flags > SetFlag.lastBlindStamp + SetFlag.metadata) return 'form'
  if (vectorCount * entryBytes + versionCount * versionBytes + dedupIdCount * stampBytes > reader.remaining)
    return 'length'
  const ids: (Id & { readonly counter: number })[] = []
  for (let position = 0; position < vectorCount; position++) {
    const low = reader.u32()
    const high = reader.u32()
    const counterLow = reader.u32()
    const counter = reader.u16() * 0x1_0000_0000 + counterLow
    const id = { low, high, counter }
    if (position > 0 && compareIds(ids[position - 1]!, id) >= 0) return 'order'
    if (counter === 0) return 'form'
    ids.push(id)
  }
  /** Until everything is valid, `actor` is an index into `ids`. */
  const versions: Draft[] = []
  for (let index = 0; index < versionCount; index++) {
    const version = readVersion(reader)
    if (typeof version === 'string') return version
    const before = versions.at(-1)
    if (before !== undefined && before.actor - version.actor >= 0) {
      if (before.actor !== version.actor || before.counter >= version.counter) return 'order'
    }
    const entry = ids[version.actor]
    if (entry === undefined || version.counter === 0 || version.counter > entry.counter) return 'form'
    versions.push(version)
  }
  const blind = versions.find(({ isBlind }) => isBlind)
  const lastBlindStamp = flags & SetFlag.lastBlindStamp ? readStamp(reader) : blind?.stamp
  const dedupIds = dedupIdCount === 0 ? noDedupIds : Array.from({ length: dedupIdCount }, () => readDedupId(reader))
  const metadata = flags & SetFlag.metadata ? pooledCopyOf(reader.view()) : undefined
  if (reader.failed || reader.remaining !== 0) return 'length'
  if (metadata !== undefined && (lastBlindStamp === undefined || metadata.length < metadataHeadBytes)) return 'form'
  if (blind !== undefined && (flags & SetFlag.lastBlindStamp || !areAllAt(versions, lastBlindStamp))) return 'form'
  if (dedupIdCount > 1 && dedupIds.some(({ id }, at) => at > 0 && id <= dedupIds[at - 1]!.id)) return 'order'
  const actors: number[] = []
  for (const { low, high } of ids) {
    const actor = actorIndex(low, high)
    if (actor < 0) return 'actor'
    actors.push(actor)
  }
  for (const version of versions) version.actor = actors[version.actor]!
  const vector = ids.map(({ counter }, position): VectorEntry => ({ actor: actors[position]!, counter }))
  const set = { versions: sorted(versions, byDot), vector: sorted(vector, byDot), lastBlindStamp, dedupIds }
  return metadata === undefined ? set : { ...set, metadata }
}

/** Whether an encoded set is of a strong bucket. */
export function hasKeyMetadata(bytes: Uint8Array): boolean {
  return (bytes[1]! & SetFlag.metadata) !== 0
}

/** Whether every blind version has the stamp `lastBlindStamp`. */
function areAllAt(versions: readonly Version[], lastBlindStamp: Stamp | undefined): boolean {
  return versions.every(({ isBlind, stamp }) => !isBlind || compareStamps(stamp, lastBlindStamp) === 0)
}

/** Returns the vector of an encoded set without reading the versions. Empty for other bytes. */
export function vectorOf(bytes: Uint8Array): readonly (Id & { readonly counter: number })[] {
  const reader = new ByteReader(bytes)
  const formatVersion = reader.u8()
  reader.u8()
  const count = reader.u16()
  reader.u32()
  if (reader.failed || formatVersion !== setFormatVersion || count * entryBytes > reader.remaining) return []
  return Array.from({ length: count }, () => {
    const low = reader.u32()
    const high = reader.u32()
    const counterLow = reader.u32()
    return { low, high, counter: reader.u16() * 0x1_0000_0000 + counterLow }
  })
}

function readDedupId(reader: ByteReader): DedupId {
  const expiresAtUs = reader.u64()
  return { id: reader.u64(), expiresAtUs }
}

function readVersion(reader: ByteReader): Draft | SetFault {
  const position = reader.u16()
  const counterHigh = reader.u16()
  const counter = counterHigh * 0x1_0000_0000 + reader.u32()
  const flags = reader.u8()
  const typeBytes = reader.u8()
  const reserved = reader.u16()
  const valueBytes = reader.u32()
  const tombstone = (flags & Flag.tombstone) !== 0
  const expiresAtMs = flags & Flag.expiry ? reader.u64() : 0
  const stamp = flags & Flag.stamp ? readStamp(reader) : undefined
  const isBlind = (flags & Flag.blind) !== 0
  if (reader.failed || typeBytes + valueBytes > reader.remaining) return 'length'
  if ((flags & ~flagsKnown) !== 0 || reserved !== 0) return 'form'
  if ((flags & Flag.expiry) !== 0 && expiresAtMs === 0) return 'form'
  if (isBlind && stamp === undefined) return 'form'
  // A tombstone has no content, and does not expire.
  if (tombstone && (typeBytes > 0 || valueBytes > 0 || expiresAtMs > 0)) return 'form'
  const contentType = reader.text(contentTypes, typeBytesMax, typeBytes)
  if (contentType === undefined || contentType === defaultContentType) return 'form'
  return {
    actor: position,
    counter,
    tombstone,
    expiresAtMs,
    stamp,
    isBlind,
    contentType: contentType === '' ? defaultContentType : contentType,
    value: pooledCopyOf(reader.view(valueBytes)),
  }
}
