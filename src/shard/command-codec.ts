/** Encodes the track, drop and compare commands for a shard. command.ts has their layouts. */
import { copyBytes, pad4 } from '../base/bytes.ts'
import type { FrameTarget } from '../env.ts'
import { FrameKind } from '../frames/frame.ts'
import { compareCommandBytes, trackCommandBytes } from './command.ts'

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
