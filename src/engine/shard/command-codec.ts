/** Encodes and decodes the track, drop and compare commands. command.ts has their layouts. */
import { copyBytes, pad4, u16At, u32At } from '../../base/bytes.ts'
import { SunwiseError } from '../../base/errors.ts'
import type { FrameTarget } from '../../env.ts'
import { FrameKind } from '../frames/frame.ts'
import { EntryReader } from '../storage/page-entries.ts'
import { compareCommandBytes, trackCommandBytes } from './command.ts'

/** What a replica has of the partitions of a track command. */
const TrackFlag = { hasData: 0, isEmpty: 1, needsResync: 2 } as const

function trackFlagOf(areEmpty: boolean, needResync: boolean): number {
  if (needResync) return TrackFlag.needsResync
  return areEmpty ? TrackFlag.isEmpty : TrackFlag.hasData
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
  i32[word] = kind | (trackFlagOf(areEmpty, needResync) << 8)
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

/** Decodes the flag of a track command. Partitions that need a resync count as empty too. */
export function readTrackFlag(u8: Uint8Array, start: number): { areEmpty: boolean; needResync: boolean } {
  const flag = u8[start + 1]
  return { areEmpty: flag !== TrackFlag.hasData, needResync: flag === TrackFlag.needsResync }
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

export const compareVerbAt = (u8: Uint8Array, start: number): number => u8[start + 1]!
export const comparePartitionAt = (u8: Uint8Array, start: number): number => u16At(u8, start + 2)

/** Returns a view of the payload of a compare command. */
export function comparePayloadAt(u8: Uint8Array, start: number): Uint8Array {
  return u8.subarray(start + compareCommandBytes, start + compareCommandBytes + u32At(u8, start + 8))
}

/** These read the payloads of `trace` and `isComplete`. */
export const traceCountIn = (payload: Uint8Array): number => payload[0] ?? 1
export const resyncActionIn = (payload: Uint8Array): number | undefined => payload[0]

/** These read the responses to `buildTree` and `leafKeys`. */
export const bytesReadIn = (response: Uint8Array): number => u32At(response, 0)
export const afterBytesRead = (response: Uint8Array): Uint8Array => response.subarray(4)

/** Reads the response to `resync`. */
export const resyncGenerationIn = (response: Uint8Array): number => u32At(response, 0)

/** These read the response to `unmerged`. */
export const unmergedBucketIn = (response: Uint8Array): number => u32At(response, 0)
export const unmergedEntriesIn = (response: Uint8Array): EntryReader => new EntryReader(response, 4)

/** Decodes the payload of `children` or `leafKeys`. Each node must be below `bound`. */
export function treeNodesIn(payload: Uint8Array, bound: number): number[] {
  const numbers: number[] = []
  for (let at = 0; at + 1 < payload.length; at += 2) {
    const number = u16At(payload, at)
    if (number >= bound) throw new SunwiseError('UNPROCESSABLE', `Hash tree node ${number} is out of range`)
    numbers.push(number)
  }
  return numbers
}
