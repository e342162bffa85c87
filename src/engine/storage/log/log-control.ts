/**
 * Control records: metadata about the log, stored in the log. They start like any record
 * (record.ts), with flag `control`, bucket 0, and the kind in the place of keyBytes. The payload
 * starts at offset 24.
 *
 *   kind 1, segment head, the first record of every segment:
 *       u32 formatVersion, u32 segmentBytes, u32 previousSequence (0: none), u32 previousBytes (the
 *       length of the log in that segment), u32 oldestSequence (older segments are retired),
 *       u16 shard, u16 shards, u32 partitions
 *   kind 2, actors: u32 first index, u32 count, count x { u32 low, u32 high }
 *   kind 3, counters: u32 count, count x { u16 partition, u16 actor, u32 counterLow,
 *       u32 counterHigh }
 *       The highest counter of each actor in any earlier record. Because of it, retiring old
 *       segments never makes a counter go back.
 *   kind 4, tracked dot sets: u32 count, count x { u16 first, u16 partitions, u32 bytes, dotSet }
 *       For each partition with replicas on other nodes: the dots that had reached this node, or
 *       fewer (dot-set.ts). Adjacent partitions with the same dot set share an entry.
 *   kind 5, times: u64 horizonMs, u64 etagsUntilMs
 *       See logged-times.ts. The latest of each counts.
 *   kind 6, replaced dot sets: like kind 4, but replaces the earlier dot sets of these partitions.
 *       Written after damage, which destroyed data that the earlier dot sets cover.
 *   kind 7, dropped partitions: u8 x partitions / 8, bit p & 7 of byte p >> 3 for partition p
 *       Other nodes hold these partitions now. Their data in tables and in the log is void, except
 *       hints. Later records are void too, until one contains a dot set of the partition again.
 */

import { assert } from '../../../base/assert.ts'
import { ByteReader, ByteWriter, isSameBytes, pad4 } from '../../../base/bytes.ts'
import { Limits } from '../../../config.ts'
import type { ActorId } from '../../../model/versions/version-set.ts'
import { keyBytesAt, RecordFlag, recordHeaderBytes, sizeAt } from '../record.ts'
import { logFormatVersion } from './log-group.ts'
import type { Times } from './logged-times.ts'

/** Kinds of control records. On disk: never change these values. */
export const ControlKind = {
  segmentHead: 1,
  actors: 2,
  counters: 3,
  trackedDotSets: 4,
  times: 5,
  replacedDotSets: 6,
  dropped: 7,
} as const

/**
 * Whether the dot sets of a record are joined with the earlier ones in the log, or replace them.
 */
export type DotSetsKind = typeof ControlKind.trackedDotSets | typeof ControlKind.replacedDotSets

export type SegmentHead = {
  readonly formatVersion: number
  readonly segmentBytes: number
  readonly previousSequence: number
  readonly previousBytes: number
  readonly oldestSequence: number
  readonly shard: number
  readonly shards: number
  readonly partitions: number
}

/** One entry of a counters record. */
export type CounterEntry = { readonly partition: number; readonly actor: number; readonly counter: number }

/** The dot set of a partition with replicas elsewhere, encoded. */
export type TrackedDotSet = { readonly partition: number; readonly dotSet: Uint8Array }

/** The counters in a segment's head may take 1/8 of the segment, and so may the tracked dot sets. */
const headShare = 8
const counterEntryBytes = 12

/** Returns the maximum number of counter entries in the head of a segment. */
export function counterEntriesMax(segmentBytes: number): number {
  return Math.floor(segmentBytes / headShare / counterEntryBytes)
}

/** Bytes of an entry of tracked dot sets, without the dot set itself. */
export const trackedDotSetHeadBytes = 8

/** Returns the maximum size in bytes of the tracked dot sets in the head of a segment. */
export function trackedDotSetsBytesMax(segmentBytes: number): number {
  return Math.floor(segmentBytes / headShare)
}

/** Space for the rest of a segment's head, and for the header of a group. */
const segmentHeadBytes = 4096

/** Returns the size of the largest record that fits into an empty segment, whatever its head holds. */
export function sizeOfLargestRecord(segmentBytes: number): number {
  return segmentBytes - 2 * trackedDotSetsBytesMax(segmentBytes) - segmentHeadBytes
}

/** Wraps a payload into a control record, whose length is a multiple of 4. */
function controlRecord(kind: number, payload: Uint8Array): Uint8Array {
  const record = new Uint8Array(recordHeaderBytes + pad4(payload.length))
  const words = new Int32Array(record.buffer)
  words[0] = record.length
  words[1] = kind << 16
  words[3] = RecordFlag.control
  record.set(payload, recordHeaderBytes)
  return record
}

export function encodeSegmentHead(head: Omit<SegmentHead, 'formatVersion'>): Uint8Array {
  const writer = new ByteWriter(64)
  writer.u32(logFormatVersion)
  writer.u32(head.segmentBytes)
  writer.u32(head.previousSequence)
  writer.u32(head.previousBytes)
  writer.u32(head.oldestSequence)
  writer.u16(head.shard)
  writer.u16(head.shards)
  writer.u32(head.partitions)
  return controlRecord(ControlKind.segmentHead, writer.toBytes())
}

/** Encodes actors `first` to `first + ids.length - 1` of the log's table. */
export function encodeActors(first: number, ids: readonly ActorId[]): Uint8Array {
  const writer = new ByteWriter(8 + 8 * ids.length)
  writer.u32(first)
  writer.u32(ids.length)
  for (const id of ids) {
    writer.u32(id.low)
    writer.u32(id.high)
  }
  return controlRecord(ControlKind.actors, writer.toBytes())
}

export function encodeCounters(entries: readonly CounterEntry[]): Uint8Array {
  const writer = new ByteWriter(4 + 12 * entries.length)
  writer.u32(entries.length)
  for (const entry of entries) {
    writer.u16(entry.partition)
    writer.u16(entry.actor)
    writer.u64(entry.counter)
  }
  return controlRecord(ControlKind.counters, writer.toBytes())
}

/** `dotSets` must be in the order of their partitions. */
export function encodeTrackedDotSets(
  dotSets: readonly TrackedDotSet[],
  kind: DotSetsKind = ControlKind.trackedDotSets,
): Uint8Array {
  const runs: { readonly first: number; partitions: number; readonly dotSet: Uint8Array }[] = []
  for (const { partition, dotSet } of dotSets) {
    const last = runs.at(-1)
    const isNext = last !== undefined && last.first + last.partitions === partition && isSameBytes(last.dotSet, dotSet)
    if (isNext) last.partitions++
    else runs.push({ first: partition, partitions: 1, dotSet })
  }
  const writer = new ByteWriter()
  writer.u32(runs.length)
  for (const { first, partitions, dotSet } of runs) {
    writer.u16(first)
    writer.u16(partitions)
    writer.bytes(dotSet)
  }
  return controlRecord(kind, writer.toBytes())
}

export function encodeTimes({ horizonMs, etagsUntilMs }: Times): Uint8Array {
  const writer = new ByteWriter(16)
  writer.u64(horizonMs)
  writer.u64(etagsUntilMs)
  return controlRecord(ControlKind.times, writer.toBytes())
}

export function encodeDropped(partitions: Iterable<number>): Uint8Array {
  const bits = new Uint8Array(Limits.partitions / 8)
  for (const partition of partitions) {
    assert(partition < Limits.partitions, 'The partition must be in range')
    bits[partition >>> 3]! |= 1 << (partition & 7)
  }
  return controlRecord(ControlKind.dropped, bits)
}

export function isControl(u8: Uint8Array, at: number): boolean {
  return (u8[at + 12]! & RecordFlag.control) !== 0
}

/** Returns the kind of the control record at `at`. It is stored in place of the key's length. */
export const controlKind = keyBytesAt

/** Returns a reader of the control record at `at`, for one of the functions below. */
export function payloadReader(u8: Uint8Array, i32: Int32Array, at: number): ByteReader {
  return new ByteReader(u8, at + recordHeaderBytes, at + sizeAt(i32, at))
}

/** Returns the segment head, or undefined if the record is too short. */
export function decodeSegmentHead(reader: ByteReader): SegmentHead | undefined {
  const head: SegmentHead = {
    formatVersion: reader.u32(),
    segmentBytes: reader.u32(),
    previousSequence: reader.u32(),
    previousBytes: reader.u32(),
    oldestSequence: reader.u32(),
    shard: reader.u16(),
    shards: reader.u16(),
    partitions: reader.u32(),
  }
  return reader.failed ? undefined : head
}

export function decodeActors(
  reader: ByteReader,
): { readonly first: number; readonly ids: readonly ActorId[] } | undefined {
  const first = reader.u32()
  const count = reader.u32()
  if (reader.failed || count * 8 > reader.remaining) return undefined
  const ids: ActorId[] = []
  for (let index = 0; index < count; index++) ids.push({ low: reader.u32(), high: reader.u32() })
  return { first, ids }
}

export function decodeCounters(reader: ByteReader): readonly CounterEntry[] | undefined {
  const count = reader.u32()
  if (count * 12 > reader.remaining) return undefined
  const entries: CounterEntry[] = []
  for (let index = 0; index < count; index++) {
    entries.push({ partition: reader.u16(), actor: reader.u16(), counter: reader.u64() })
  }
  return reader.failed ? undefined : entries
}

/** Returns undefined if the record is malformed. Does not check the dot sets themselves. */
export function decodeTrackedDotSets(reader: ByteReader): readonly TrackedDotSet[] | undefined {
  const count = reader.u32()
  if (count * trackedDotSetHeadBytes > reader.remaining) return undefined
  const dotSets: TrackedDotSet[] = []
  for (let index = 0; index < count; index++) {
    const first = reader.u16()
    const partitions = reader.u16()
    const dotSet = reader.bytes()
    if (reader.failed || first + partitions > Limits.partitions || dotSets.length + partitions > Limits.partitions)
      return undefined
    for (let partition = first; partition < first + partitions; partition++) dotSets.push({ partition, dotSet })
  }
  return dotSets
}

/** Returns undefined if the record is malformed. */
export function decodeTimes(reader: ByteReader): Times | undefined {
  const times = { horizonMs: reader.u64(), etagsUntilMs: reader.u64() }
  return reader.failed ? undefined : times
}

/** Returns undefined if the record is too short for all partitions. */
export function decodeDropped(reader: ByteReader): readonly number[] | undefined {
  const bits = reader.raw(Limits.partitions / 8)
  if (reader.failed) return undefined
  const partitions: number[] = []
  for (let partition = 0; partition < Limits.partitions; partition++) {
    if ((bits[partition >>> 3]! & (1 << (partition & 7))) !== 0) partitions.push(partition)
  }
  return partitions
}
