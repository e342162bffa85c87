/**
 * Writes the entries (page-entries.ts) of a load (cluster/bulk/bulk-loads.ts). Each is the portable
 * record of one new value. It begins without a dot, and gets one in place once a replica has
 * reserved a range of them:
 *
 *   range   u16 partition, u32 actorLow, u32 actorHigh, u64 first counter, u32 count
 */
import { ByteReader, ByteWriter, noBytes, pad4 } from '../../base/bytes.ts'
import { Limits } from '../../config.ts'
import { contentTypeCodeOf, contentTypeSpelledOut } from '../../model/versions/content-types.ts'
import type { DotRange } from '../../model/versions/dot-set.ts'
import { dotsAheadMax } from '../../model/versions/dot-set.ts'
import { noId, type Stamp } from '../../model/versions/stamp.ts'
import { counterMax, type Version } from '../../model/versions/version-set.ts'
import { EntryReader } from './page-entries.ts'
import { actorIdBytes, portableBucketId, portableRecordVersion, setLastActorId } from './portable-record.ts'
import {
  encodeHead,
  encodeSimpleFields,
  RecordFlag,
  recordHeaderBytes,
  setSimpleCounter,
  simpleRecordBytes,
  stampFlagOf,
} from './record.ts'

/** The position of some entries of one partition. */
export type EntryRange = { readonly partition: number; readonly start: number; readonly end: number }

/** An entry needs at most this much beside its key, its type and its value. */
export const bulkEntryOverheadMax = 72

const head = new Uint8Array(bulkEntryOverheadMax)
const headWords = new Int32Array(head.buffer)
const zeros = new Uint8Array(4 + actorIdBytes)

/** Appends an entry. It is a blind write, unless the stamp has `noId`, as on a single node. */
export function writeBulkEntry(
  into: ByteWriter,
  key: Uint8Array,
  { value, contentType, expiresAtMs }: Pick<Version, 'value' | 'contentType' | 'expiresAtMs'>,
  stamp: Stamp,
): void {
  const code = contentTypeCodeOf(contentType)
  const type = code === contentTypeSpelledOut ? contentType : ''
  const flags =
    stampFlagOf(stamp) | (stamp.id === noId ? 0 : RecordFlag.blind) | (expiresAtMs > 0 ? RecordFlag.expiry : 0)
  const bytes = simpleRecordBytes(flags, 0, type.length, value.length)
  encodeHead(head, headWords, 0, bytes, portableRecordVersion, portableBucketId, noBytes, 0, noBytes.length)
  // The actor is the first of the record's list. `assignDots` sets its id and the counter later.
  const actor = 0
  const counter = 0
  const words = encodeSimpleFields(
    head,
    headWords,
    0,
    flags,
    code,
    actor,
    counter,
    expiresAtMs,
    stamp,
    type.length,
    value.length,
  )
  into.u16(key.length)
  into.u32(bytes + actorIdBytes)
  into.raw(key)
  into.raw(head, 0, 4 * words)
  into.rawText(type)
  into.raw(zeros, 0, pad4(type.length) - type.length)
  into.raw(value)
  into.raw(zeros, 0, pad4(value.length) - value.length + actorIdBytes)
}

/** Gives each entry the next dot of its partition's range. A malformed entry stays malformed. */
export function assignDots(bytes: Uint8Array, entryRanges: readonly EntryRange[], ranges: readonly DotRange[]): void {
  const byPartition = Map.groupBy(entryRanges, ({ partition }) => partition)
  for (const { partition, low, high, first } of ranges) {
    let counter = first
    for (const { start, end } of byPartition.get(partition) ?? []) {
      for (const entry = new EntryReader(bytes, start, end); entry.next(); counter++) {
        if (entry.end - entry.keyEnd < recordHeaderBytes + actorIdBytes) continue
        setSimpleCounter(bytes, entry.keyEnd, counter)
        setLastActorId(bytes, entry.end, low, high)
      }
    }
  }
}

export function encodeRanges(ranges: readonly DotRange[]): Uint8Array {
  const writer = new ByteWriter()
  for (const { partition, low, high, first, count } of ranges) {
    writer.u16(partition)
    writer.u32(low)
    writer.u32(high)
    writer.u64(first)
    writer.u32(count)
  }
  return writer.written
}

/** Returns undefined if the bytes are malformed. */
export function decodeRanges(bytes: Uint8Array): DotRange[] | undefined {
  const ranges: DotRange[] = []
  let dots = 0
  for (const from = new ByteReader(bytes); from.remaining > 0; ) {
    const range = { partition: from.u16(), low: from.u32(), high: from.u32(), first: from.u64(), count: from.u32() }
    const { partition, first, count } = range
    dots += count
    const areDots = first > 0 && count > 0 && first + count <= counterMax && dots <= dotsAheadMax
    if (from.failed || partition >= Limits.partitions || !areDots) return undefined
    ranges.push(range)
  }
  return ranges
}
