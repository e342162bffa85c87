/**
 * The binary form of a version set. It travels between nodes, and between threads if one of them
 * has no actor table. Actors are named by their 64-bit ids. So every node can read it, and equal
 * sets have equal bytes. Little-endian, version 1:
 *
 *     0 u8  format version  1 u8 0  2 u16 vectorCount  4 u16 versionCount  6 u16 0
 *     8 vector, ascending by actor id as unsigned 64-bit numbers, each
 *         0 u32 actorLow  4 u32 actorHigh  8 u32 counterLow  12 u16 counterHigh
 *       versions, ascending by (actor id, counter), each
 *         0 u16 index of its actor in the vector  2 u16 counterHigh  4 u32 counterLow
 *         8 u8  flags: 1 tombstone, 2 expiry, 4 timestamp
 *         9 u8  typeBytes  10 u16 0  12 u32 valueBytes
 *        16 (expiry) u64 expiresAtMs | (timestamp) u64 | content type | value
 *
 * The vector contains the actor of every version, because it covers the dots of its set. The
 * transport is responsible for a checksum. The decoder accepts only this form and never throws,
 * because a peer's bytes are not trusted.
 */
import { AsciiStringCache } from '../base/ascii-string-cache.ts'
import { pooledCopyOf } from '../base/byte-pool.ts'
import { ByteReader, ByteWriter } from '../base/bytes.ts'
import type { ActorIndexer } from './dot-set.ts'
import type { ActorIndex, ActorTable, VectorEntry, Version, VersionSet } from './version-set.ts'

export const setFormatVersion = 1

const entryBytes = 14
const versionBytes = 16
const typeBytesMax = 0xff
const Flag = { tombstone: 1, expiry: 2, timestamp: 4 } as const
const flagsKnown = Flag.tombstone | Flag.expiry | Flag.timestamp
/** Encoded as an empty content type. */
const defaultContentType = 'application/octet-stream'

/** Why bytes are not a version set. `actor`: the actor table has no space for one of its actors. */
export type SetFault = 'version' | 'length' | 'order' | 'form' | 'actor'

type Id = { readonly low: number; readonly high: number }
type Draft = { -readonly [Name in keyof Version]: Version[Name] }

function idOf({ actor }: VectorEntry, actors: ActorTable): Id {
  return { low: actors.lowOf(actor) >>> 0, high: actors.highOf(actor) >>> 0 }
}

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
  writer.clear(scratchBytesMax)
  writer.u8(setFormatVersion)
  writer.u8(0)
  writer.u16(set.vector.length)
  writer.u16(set.versions.length)
  writer.u16(0)
  // Most keys have a single writer, so there is nothing to sort.
  if (set.vector.length === 1 && set.versions.length <= 1) {
    writeEntry(set.vector[0]!, actors)
    for (const version of set.versions) writeVersion(version, 0)
  } else writeInOrder(set, actors)
  const bytes = pooledCopyOf(writer.written)
  writer.clear(scratchBytesMax)
  return bytes
}

/** Sorts by actor id, because the indices of actors differ between nodes. */
function writeInOrder(set: VersionSet, actors: ActorTable): void {
  const vector = [...set.vector].sort((a, b) => compareIds(idOf(a, actors), idOf(b, actors)))
  for (const entry of vector) writeEntry(entry, actors)
  const positionOf = (version: Version): number => vector.findIndex(({ actor }) => actor === version.actor)
  for (const version of inOrder(set, actors)) writeVersion(version, positionOf(version))
}

/** Returns the versions in the order of the format. */
function inOrder(set: VersionSet, actors: ActorTable): Version[] {
  return [...set.versions].sort((a, b) => compareIds(idOf(a, actors), idOf(b, actors)) || a.counter - b.counter)
}

/**
 * Returns the position of a version in the encoded set, starting at 1. Unlike an actor index, it is
 * the same on every node. Returns 0 if the set has no other version, or lacks this one.
 */
export function siblingIndexOf(set: VersionSet, actor: ActorIndex, counter: number, actors: ActorTable): number {
  if (set.versions.length <= 1) return 0
  return 1 + inOrder(set, actors).findIndex((version) => version.actor === actor && version.counter === counter)
}

/** Returns the dot at a position that `siblingIndexOf` returned, or undefined for any other. */
export function dotOfSibling(set: VersionSet, siblingIndex: number, actors: ActorTable): VectorEntry | undefined {
  return siblingIndex === 0 ? undefined : inOrder(set, actors)[siblingIndex - 1]
}

function writeEntry({ actor, counter }: VectorEntry, actors: ActorTable): void {
  writer.u32(actors.lowOf(actor) >>> 0)
  writer.u32(actors.highOf(actor) >>> 0)
  writer.u32(counter >>> 0)
  writer.u16(Math.floor(counter / 0x1_0000_0000))
}

function writeVersion(version: Version, position: number): void {
  const { counter, tombstone, expiresAtMs, timestamp, value } = version
  const contentType = version.contentType === defaultContentType ? '' : version.contentType
  writer.u16(position)
  writer.u16(Math.floor(counter / 0x1_0000_0000))
  writer.u32(counter >>> 0)
  writer.u8(
    (tombstone ? Flag.tombstone : 0) | (expiresAtMs > 0 ? Flag.expiry : 0) | (timestamp > 0 ? Flag.timestamp : 0),
  )
  writer.u8(contentType.length)
  writer.u16(0)
  writer.u32(value.length)
  if (expiresAtMs > 0) writer.u64(expiresAtMs)
  if (timestamp > 0) writer.u64(timestamp)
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
  const reserved = reader.u8()
  const vectorCount = reader.u16()
  const versionCount = reader.u16()
  const reservedToo = reader.u16()
  if (reader.failed) return 'length'
  if (formatVersion !== setFormatVersion) return 'version'
  if (reserved !== 0 || reservedToo !== 0) return 'form'
  if (vectorCount * entryBytes + versionCount * versionBytes > reader.remaining) return 'length'
  if (vectorCount === 1 && versionCount === 1) return readSingle(reader, actorIndex)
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
  if (reader.remaining !== 0) return 'length'
  const actors: number[] = []
  for (const { low, high } of ids) {
    const actor = actorIndex(low, high)
    if (actor < 0) return 'actor'
    actors.push(actor)
  }
  for (const version of versions) version.actor = actors[version.actor]!
  const vector = ids.map(({ counter }, position): VectorEntry => ({ actor: actors[position]!, counter }))
  if (vector.length > 1) {
    vector.sort((a, b) => a.actor - b.actor)
    versions.sort((a, b) => a.actor - b.actor || a.counter - b.counter)
  }
  return { versions, vector }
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

/** Reads a set with one version by one writer, as most keys have. There is no order to check. */
function readSingle(reader: ByteReader, actorIndex: ActorIndexer): VersionSet | SetFault {
  const low = reader.u32()
  const high = reader.u32()
  const counterLow = reader.u32()
  const counter = reader.u16() * 0x1_0000_0000 + counterLow
  if (counter === 0) return 'form'
  const version = readVersion(reader)
  if (typeof version === 'string') return version
  if (version.actor !== 0 || version.counter === 0 || version.counter > counter) return 'form'
  if (reader.remaining !== 0) return 'length'
  const actor = actorIndex(low, high)
  if (actor < 0) return 'actor'
  version.actor = actor
  return { versions: [version], vector: [{ actor, counter }] }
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
  const timestamp = flags & Flag.timestamp ? reader.u64() : 0
  if (reader.failed || typeBytes + valueBytes > reader.remaining) return 'length'
  if ((flags & ~flagsKnown) !== 0 || reserved !== 0) return 'form'
  if ((flags & Flag.expiry) !== 0 && expiresAtMs === 0) return 'form'
  if ((flags & Flag.timestamp) !== 0 && timestamp === 0) return 'form'
  // A tombstone has no content, and does not expire.
  if (tombstone && (typeBytes > 0 || valueBytes > 0 || expiresAtMs > 0)) return 'form'
  const contentType = reader.text(contentTypes, typeBytesMax, typeBytes)
  if (contentType === undefined || contentType === defaultContentType) return 'form'
  return {
    actor: position,
    counter,
    tombstone,
    expiresAtMs,
    timestamp,
    contentType: contentType === '' ? defaultContentType : contentType,
    value: pooledCopyOf(reader.view(valueBytes)),
  }
}
