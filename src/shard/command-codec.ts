/**
 * Encodes the commands of command.ts into reserved frames, and decodes their parts of variable
 * length.
 */
import { pooledCopyOf } from '../base/byte-pool.ts'
import { copyBytes, pad4 } from '../base/bytes.ts'
import { hintBucketId } from '../config.ts'
import type { FrameTarget } from '../env.ts'
import { ContentTypes, contentTypeSpelledOut } from '../storage/record.ts'
import type { ContextEntry } from '../versions/context.ts'
import type { ActorIndex, Digest, Vector, VectorEntry, Version } from '../versions/version-set.ts'
import {
  compareCommandBytes,
  dotBit,
  FrameKind,
  highHalf,
  joinHalves,
  ListFlag,
  listCommandBytes,
  trackCommandBytes,
  vectorEntryBytes,
  writeCommandBytes,
} from './command.ts'

const emptyBytes = new Uint8Array(0)

/**
 * Returns the length of a content type that a command must spell out, or 0 if a code represents it.
 */
export function spelledBytes(typeCode: number, contentType: string): number {
  return typeCode === contentTypeSpelledOut ? contentType.length : 0
}

/** Returns the size of a write command. */
export function writeCommandSize(
  keyBytes: number,
  contextEntries: number,
  matches: number,
  typeBytes: number,
  valueBytes: number,
): number {
  const context = contextEntries * vectorEntryBytes
  return writeCommandBytes + pad4(keyBytes) + context + matches * 8 + pad4(typeBytes) + pad4(valueBytes)
}

/**
 * Encodes a put or delete. `typeBytes` comes from `spelledBytes`. `notBeforeMs` is the minimum
 * timestamp for a last-write-wins bucket, else 0. `deadlineMs` is on the monotonic clock: the shard
 * refuses to start the write after it.
 */
export function encodeWriteCommand(
  { u8, i32, start }: FrameTarget,
  kind: number,
  flags: number,
  slot: number,
  requestId: number,
  bucketId: number,
  hash: number,
  versionSetBytesMax: number,
  key: Uint8Array,
  context: readonly ContextEntry[],
  matches: readonly Digest[],
  typeCode: number,
  contentType: string,
  typeBytes: number,
  durability: number,
  expiresAtMs: number,
  notBeforeMs: number,
  deadlineMs: number,
  value: Uint8Array,
): void {
  const word = start >>> 2
  i32[word] = kind | (flags << 8) | (slot << 16)
  i32[word + 1] = requestId
  i32[word + 2] = bucketId
  i32[word + 3] = hash
  i32[word + 4] = versionSetBytesMax
  i32[word + 5] = key.length | (context.length << 16)
  i32[word + 6] = value.length
  i32[word + 7] = typeCode | (typeBytes << 8) | (durability << 16) | (matches.length << 24)
  i32[word + 8] = expiresAtMs
  i32[word + 9] = highHalf(expiresAtMs)
  i32[word + 10] = notBeforeMs
  i32[word + 11] = highHalf(notBeforeMs)
  i32[word + 12] = deadlineMs
  copyBytes(key, 0, u8, start + writeCommandBytes, key.length)
  let at = start + writeCommandBytes + pad4(key.length)
  for (const entry of context) {
    i32[at >>> 2] = entry.low
    i32[(at >>> 2) + 1] = entry.high
    i32[(at >>> 2) + 2] = entry.counter
    i32[(at >>> 2) + 3] = highHalf(entry.counter) | (entry.isDot === true ? dotBit : 0)
    at += vectorEntryBytes
  }
  for (const match of matches) {
    i32[at >>> 2] = match.low
    i32[(at >>> 2) + 1] = match.high
    at += 8
  }
  for (let index = 0; index < typeBytes; index++) u8[at + index] = contentType.charCodeAt(index)
  copyBytes(value, 0, u8, at + pad4(typeBytes), value.length)
}

/** Maps the id of an actor to its index, or to -1 if the table is full. */
type Actors = { indexOf(low: number, high: number): ActorIndex }

/**
 * Decodes `count` entries of a write's context, and sorts them. Returns undefined if the actor
 * table is full.
 */
export function readContext(actors: Actors, i32: Int32Array, at: number, count: number): Vector | undefined {
  const entries: VectorEntry[] = []
  for (let index = 0; index < count; index++) {
    const word = (at >>> 2) + index * 4
    const actor = actors.indexOf(i32[word]! >>> 0, i32[word + 1]! >>> 0)
    if (actor < 0) return undefined
    entries.push({ actor, counter: joinHalves(i32[word + 2]!, i32[word + 3]! & ~dotBit) })
  }
  return entries.sort((a, b) => a.actor - b.actor)
}

/** Decodes the version that a put or delete creates. Its content type begins at `at`. */
export function readVersion(
  u8: Uint8Array,
  i32: Int32Array,
  start: number,
  at: number,
  isDelete: boolean,
  actor: ActorIndex,
  counter: number,
  timestamp: number,
): Version {
  const word = start >>> 2
  const typeBytes = u8[start + 29]!
  const code = u8[start + 28]!
  let contentType = ContentTypes[code] ?? ContentTypes[0]!
  if (code === contentTypeSpelledOut) {
    contentType = ''
    for (let index = 0; index < typeBytes; index++) contentType += String.fromCharCode(u8[at + index]!)
  }
  const valueStart = at + pad4(typeBytes)
  return {
    actor,
    counter,
    tombstone: isDelete,
    expiresAtMs: isDelete ? 0 : joinHalves(i32[word + 8]!, i32[word + 9]!),
    timestamp,
    contentType: isDelete ? ContentTypes[0]! : contentType,
    value: isDelete ? emptyBytes : pooledCopyOf(u8, valueStart, valueStart + (i32[word + 6]! >>> 0)),
  }
}

/**
 * Encodes a read by the shard thread. With `isBehindWrites`, it sees all writes that were sent
 * before it.
 */
export function encodeGetCommand(
  { u8, i32, start }: FrameTarget,
  slot: number,
  requestId: number,
  bucketId: number,
  hash: number,
  key: Uint8Array,
  isBehindWrites: boolean,
): void {
  const word = start >>> 2
  i32.fill(0, word, word + writeCommandBytes / 4)
  i32[word] = FrameKind.get | (isBehindWrites ? 1 << 8 : 0) | (slot << 16)
  i32[word + 1] = requestId
  i32[word + 2] = bucketId
  i32[word + 3] = hash
  i32[word + 5] = key.length
  copyBytes(key, 0, u8, start + writeCommandBytes, key.length)
}

/** Returns the size of a merge command. */
export function mergeCommandSize(keyBytes: number, setBytes: number, dotSetBytes: number): number {
  return writeCommandBytes + pad4(keyBytes) + pad4(setBytes) + pad4(dotSetBytes)
}

/**
 * Encodes a merge command. `set` is another replica's version set for the key, from
 * versions/set-codec.ts.
 */
export function encodeMergeCommand(
  { u8, i32, start }: FrameTarget,
  flags: number,
  slot: number,
  requestId: number,
  bucketId: number,
  hash: number,
  key: Uint8Array,
  durability: number,
  set: Uint8Array,
  dotSet: Uint8Array,
): void {
  const word = start >>> 2
  i32.fill(0, word, word + writeCommandBytes / 4)
  i32[word] = FrameKind.merge | (flags << 8) | (slot << 16)
  i32[word + 1] = requestId
  i32[word + 2] = bucketId
  i32[word + 3] = hash
  i32[word + 5] = key.length
  i32[word + 6] = set.length
  i32[word + 7] = durability << 16
  i32[word + 8] = dotSet.length
  copyBytes(key, 0, u8, start + writeCommandBytes, key.length)
  const setStart = start + writeCommandBytes + pad4(key.length)
  copyBytes(set, 0, u8, setStart, set.length)
  copyBytes(dotSet, 0, u8, setStart + pad4(set.length), dotSet.length)
}

/**
 * Encodes a command that stores a hint, or removes it if `value` is undefined. Its size is that of
 * a merge command.
 */
export function encodeHintCommand(
  { u8, i32, start }: FrameTarget,
  slot: number,
  requestId: number,
  hash: number,
  key: Uint8Array,
  value: Uint8Array | undefined,
  durability: number,
  storedAtMs: number,
): void {
  const word = start >>> 2
  i32.fill(0, word, word + writeCommandBytes / 4)
  i32[word] = (value === undefined ? FrameKind.dropHint : FrameKind.keepHint) | (slot << 16)
  i32[word + 1] = requestId
  i32[word + 2] = hintBucketId
  i32[word + 3] = hash
  i32[word + 5] = key.length
  i32[word + 6] = value?.length ?? 0
  i32[word + 7] = durability << 16
  i32[word + 10] = storedAtMs
  i32[word + 11] = highHalf(storedAtMs)
  copyBytes(key, 0, u8, start + writeCommandBytes, key.length)
  if (value !== undefined) copyBytes(value, 0, u8, start + writeCommandBytes + pad4(key.length), value.length)
}

/**
 * Encodes a command that lists a shard's hints with their values, starting after a key. The
 * response can exceed `bytesMax` slightly.
 */
export function encodeHintListCommand(
  { u8, i32, start }: FrameTarget,
  requestId: number,
  partition: number,
  isAlone: boolean,
  after: Uint8Array | undefined,
  limit: number,
  bytesMax: number,
): void {
  const word = start >>> 2
  i32.fill(0, word, word + listCommandBytes / 4)
  i32[word] = FrameKind.list | ((1 | (after === undefined ? 0 : 2) | (isAlone ? 4 : 0)) << 8) | (partition << 16)
  i32[word + 1] = requestId
  i32[word + 2] = hintBucketId
  i32[word + 3] = limit
  i32[word + 4] = bytesMax
  i32[word + 5] = (after?.length ?? 0) << 16
  if (after !== undefined) copyBytes(after, 0, u8, start + listCommandBytes, after.length)
}

/** A request for a replica's keys, in order. Includes dead keys unless `sole` is set. */
export type ReplicaListRequest = {
  /** In ascending order. */
  readonly partitions: readonly number[]
  readonly bucketId: number
  readonly prefix: Uint8Array
  /** Resumes after this key in the first partition. Undefined: starts at its first key. */
  readonly after: Uint8Array | undefined
  readonly limit: number
  /** Approximate size of the response. It has at least one key. */
  readonly bytesMax: number
  readonly withValues: boolean
  /**
   * Set if this node's own replica is the only one. The response then has only keys that are live
   * at `nowMs`, and without `withValues` it may leave out their sets. With `wholePartitions` it
   * does not split partitions between responses.
   */
  readonly sole?: { readonly nowMs: number; readonly wholePartitions: boolean }
}

/** Returns the size of a command that lists this replica's keys. */
export function replicaListSize({ partitions, prefix, after }: ReplicaListRequest): number {
  return listCommandBytes + pad4(prefix.length) + pad4(after?.length ?? 0) + pad4(2 * partitions.length)
}

/** Encodes a command that lists this replica's keys. */
export function encodeReplicaListCommand(
  { u8, i32, start }: FrameTarget,
  requestId: number,
  { partitions, bucketId, prefix, after, limit, bytesMax, withValues, sole }: ReplicaListRequest,
): void {
  const word = start >>> 2
  const flags =
    ListFlag.forReplica |
    (sole?.wholePartitions === true ? ListFlag.whole : 0) |
    (withValues ? ListFlag.withValues : 0) |
    (after === undefined ? 0 : ListFlag.afterKey)
  i32[word] = FrameKind.list | (flags << 8) | (partitions.length << 16)
  i32[word + 1] = requestId
  i32[word + 2] = bucketId
  i32[word + 3] = limit
  i32[word + 4] = bytesMax
  i32[word + 5] = prefix.length | ((after?.length ?? 0) << 16)
  i32[word + 6] = sole?.nowMs ?? 0
  i32[word + 7] = highHalf(sole?.nowMs ?? 0)
  let at = start + listCommandBytes
  copyBytes(prefix, 0, u8, at, prefix.length)
  at += pad4(prefix.length)
  if (after !== undefined) copyBytes(after, 0, u8, at, after.length)
  at += pad4(after?.length ?? 0)
  for (const partition of partitions) {
    u8[at++] = partition
    u8[at++] = partition >>> 8
  }
}

/** Returns the size of a track or drop command. */
export function partitionsCommandSize(partitions: number): number {
  return trackCommandBytes + pad4(2 * partitions)
}

/**
 * Encodes a track or drop command. `areEmpty`: the partitions are new to this replica, which has no
 * data for them. `needResync`: the replica lost its data for them.
 */
export function encodePartitionsCommand(
  { u8, i32, start }: FrameTarget,
  kind: typeof FrameKind.track | typeof FrameKind.drop,
  requestId: number,
  partitions: readonly number[],
  areEmpty: boolean,
  needResync: boolean,
): void {
  const word = start >>> 2
  i32[word] = kind | ((needResync ? 2 : areEmpty ? 1 : 0) << 8)
  i32[word + 1] = requestId
  i32[word + 2] = partitions.length
  for (const [index, partition] of partitions.entries()) {
    u8[start + trackCommandBytes + 2 * index] = partition
    u8[start + trackCommandBytes + 2 * index + 1] = partition >>> 8
  }
}

/** Decodes the partitions of a track or drop command. */
export function readPartitions(u8: Uint8Array, i32: Int32Array, start: number): number[] {
  return Array.from({ length: i32[(start >>> 2) + 2]! }, (_, index) => {
    const at = start + trackCommandBytes + 2 * index
    return u8[at]! | (u8[at + 1]! << 8)
  })
}

/** Returns the size of a compare command. */
export function compareCommandSize(payloadBytes: number): number {
  return compareCommandBytes + pad4(payloadBytes)
}

/** Encodes a query about a partition. `verb` is a CompareVerb. */
export function encodeCompareCommand(
  { u8, i32, start }: FrameTarget,
  verb: number,
  partition: number,
  requestId: number,
  payload: Uint8Array,
): void {
  const word = start >>> 2
  i32[word] = FrameKind.compare | (verb << 8) | (partition << 16)
  i32[word + 1] = requestId
  i32[word + 2] = payload.length
  i32[word + 3] = 0
  copyBytes(payload, 0, u8, start + compareCommandBytes, payload.length)
}
