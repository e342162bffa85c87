/** Encodes the commands of command.ts into reserved frames. */
import { copyBytes, pad4 } from '../base/bytes.ts'
import { type Durability, DurabilityNumber, hintBucketId } from '../config.ts'
import type { FrameTarget } from '../env.ts'
import type { Mutation } from '../versions/mutation.ts'
import { mutationBytes, writeMutation } from '../versions/mutation-codec.ts'
import {
  compareCommandBytes,
  FrameKind,
  highHalf,
  ListFlag,
  listCommandBytes,
  trackCommandBytes,
  writeCommandBytes,
} from './command.ts'
import type { KeySelection } from './key-range.ts'

/** A write for a shard of this node. */
export type WriteCommand = {
  readonly bucketId: number
  readonly key: Uint8Array
  /** A sole replica passes the mutation itself, which saves a copy of its operand. */
  readonly mutation: Uint8Array | Mutation
  /** Maximum combined size of the key's versions, in bytes. */
  readonly versionSetBytesMax: number
  readonly durability: Durability
  /**
   * The user who is charged for the write's work (backlog.ts). If undefined, the bucket is charged.
   */
  readonly user?: string | undefined
}

/** Returns the 32-bit FNV-1a hash of a user's name, or 0 without one. Users with equal hashes share their turns. */
function hashOfUser(user: string | undefined): number {
  if (user === undefined || user === '') return 0
  let hash = 0x811c9dc5 | 0
  for (let at = 0; at < user.length; at++) hash = Math.imul(hash ^ user.charCodeAt(at), 0x01000193)
  return hash
}

/** Returns the size of a write command's mutation. */
export function mutationBytesOf({ mutation }: WriteCommand): number {
  return mutation instanceof Uint8Array ? mutation.length : mutationBytes(mutation)
}

/** Returns the size of a write, merge or hint command. */
export function keyCommandSize(keyBytes: number, payloadBytes: number, dotSetBytes = 0): number {
  return writeCommandBytes + pad4(keyBytes) + pad4(payloadBytes) + pad4(dotSetBytes)
}

/**
 * Encodes a write. `deadlineMs` is on the monotonic clock: the shard refuses to start the write
 * after it.
 */
export function encodeWriteCommand(
  { u8, i32, start }: FrameTarget,
  flags: number,
  slot: number,
  requestId: number,
  hash: number,
  deadlineMs: number,
  write: WriteCommand,
): void {
  const { key, mutation } = write
  const word = start >>> 2
  i32[word] = FrameKind.write | (flags << 8) | (slot << 16)
  i32[word + 1] = requestId
  i32[word + 2] = write.bucketId
  i32[word + 3] = hash
  i32[word + 4] = write.versionSetBytesMax
  i32[word + 5] = key.length | (DurabilityNumber[write.durability] << 16)
  i32[word + 6] = mutationBytesOf(write)
  i32[word + 7] = deadlineMs
  i32[word + 8] = hashOfUser(write.user)
  copyBytes(key, 0, u8, start + writeCommandBytes, key.length)
  const at = start + writeCommandBytes + pad4(key.length)
  if (mutation instanceof Uint8Array) copyBytes(mutation, 0, u8, at, mutation.length)
  else writeMutation(u8, at, mutation)
}

/** Encodes the header of a step command, and its `payload`. See `encodeWriteCommand`. */
export function encodeStepFrame(
  { u8, i32, start }: FrameTarget,
  slot: number,
  requestId: number,
  bucketId: number,
  hash: number,
  bytesMax: number,
  deadlineMs: number,
  payload: Uint8Array,
  user: string | undefined,
): void {
  const word = start >>> 2
  i32[word] = FrameKind.step | (slot << 16)
  i32[word + 1] = requestId
  i32[word + 2] = bucketId
  i32[word + 3] = hash
  i32[word + 4] = bytesMax
  i32[word + 5] = 0
  i32[word + 6] = payload.length
  i32[word + 7] = deadlineMs
  i32[word + 8] = hashOfUser(user)
  copyBytes(payload, 0, u8, start + writeCommandBytes, payload.length)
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

/**
 * Encodes a merge command. `set` is another replica's version set for the key, from
 * storage/portable-record.ts.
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
  i32[word + 5] = key.length | (durability << 16)
  i32[word + 6] = set.length
  i32[word + 7] = dotSet.length
  copyBytes(key, 0, u8, start + writeCommandBytes, key.length)
  const setStart = start + writeCommandBytes + pad4(key.length)
  copyBytes(set, 0, u8, setStart, set.length)
  copyBytes(dotSet, 0, u8, setStart + pad4(set.length), dotSet.length)
}

/** Encodes a command that stores a hint, or removes it if `value` is undefined. */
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
  i32[word + 5] = key.length | (durability << 16)
  i32[word + 6] = value?.length ?? 0
  i32[word + 7] = storedAtMs
  i32[word + 8] = highHalf(storedAtMs)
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
export type ReplicaListRequest = KeySelection & {
  /** The partitions to list, in ascending order. `after` applies to the first one. */
  readonly partitions: readonly number[]
  readonly bucketId: number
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
export function replicaListSize({ partitions, prefix, after, bounds }: ReplicaListRequest): number {
  const keys = [prefix, after, bounds?.from, bounds?.to]
  return keys.reduce((bytes, key) => bytes + pad4(key?.length ?? 0), listCommandBytes + pad4(2 * partitions.length))
}

/** Encodes a command that lists this replica's keys. */
export function encodeReplicaListCommand(
  { u8, i32, start }: FrameTarget,
  requestId: number,
  { partitions, bucketId, prefix, after, bounds, limit, bytesMax, withValues, sole }: ReplicaListRequest,
): void {
  const word = start >>> 2
  const flags =
    ListFlag.forReplica |
    (sole?.wholePartitions === true ? ListFlag.whole : 0) |
    (withValues ? ListFlag.withValues : 0) |
    (bounds?.isReverse === true ? ListFlag.reverse : 0) |
    (after === undefined ? 0 : ListFlag.afterKey)
  i32[word] = FrameKind.list | (flags << 8) | (partitions.length << 16)
  i32[word + 1] = requestId
  i32[word + 2] = bucketId
  i32[word + 3] = limit
  i32[word + 4] = bytesMax
  i32[word + 5] = prefix.length | ((after?.length ?? 0) << 16)
  i32[word + 6] = sole?.nowMs ?? 0
  i32[word + 7] = highHalf(sole?.nowMs ?? 0)
  i32[word + 8] = bounds === undefined ? 0 : bounds.from.length | (bounds.to.length << 16)
  let at = start + listCommandBytes
  for (const key of [prefix, after, bounds?.from, bounds?.to]) {
    if (key === undefined) continue
    copyBytes(key, 0, u8, at, key.length)
    at += pad4(key.length)
  }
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
