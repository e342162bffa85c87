/** Encodes the commands of command.ts into reserved frames, and decodes pages. */

import { assert } from '../base/assert.ts'
import { copyBytes, pad4, u16At } from '../base/bytes.ts'
import { FrameKind } from '../batch/frame.ts'
import type { FrameTarget } from '../env.ts'
import {
  compareCommandBytes,
  highHalf,
  ListFlag,
  listCommandBytes,
  pageHeaderBytes,
  trackCommandBytes,
} from './command.ts'
import type { KeySelection } from './key-range.ts'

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

/** Keys of partitions with this replica's version sets, ordered by partition and key. */
export type ShardPage = {
  /** Concatenated, in the format of storage/page-entries.ts. */
  readonly entries: Uint8Array
  /** Number of requested partitions that are covered, at least 1. */
  readonly covered: number
  /** The last covered partition is complete only up to this key. Undefined: it is complete. */
  readonly end: Uint8Array | undefined
}

/** Decodes the response to a list. The result shares no memory with the frame. */
export function decodePage({ u8, i32, start }: FrameTarget): ShardPage {
  assert(u8[start] === FrameKind.page, 'A list must get a page')
  const at = start + pageHeaderBytes
  const bytes = i32[(start >>> 2) + 2]!
  const key = at + pad4(bytes)
  const end = u8[start + 14] === 0 ? undefined : u8.slice(key + 4, key + 4 + i32[key >>> 2]!)
  return { entries: u8.slice(at, at + bytes), covered: u16At(u8, start + 12), end }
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
