/**
 * The bodies of `load` frames (bulk-loads.ts). engine/storage/bulk-entries.ts has the entries and
 * the ranges.
 *
 *   router to coordinator    u64 time of the stamp in ms | { u16 partition, u32 size, entries }*
 *   coordinator to replica   u64 id of the bulk load, u32 index of the frame | chunk or commit
 *     chunk                  u8 0, u32 checksum | entries of the frame's partition
 *     commit                 u8 1, u32 epoch, u64 time of the stamp | ranges, or none for a first replica
 *   outcome                  u32 size, ranges | { u32 size, key }*
 *
 * An outcome is the response to the router's frame, and to a commit.
 */
import { ByteReader, ByteWriter, keyText, noBytes, putU32 } from '../../base/bytes.ts'
import { Limits, RepairLimits } from '../../config.ts'
import { FrameKind } from '../../engine/frames/frame.ts'
import { RequestFlag, RequestFrame } from '../../engine/frames/request-frame.ts'
import { ResponseFlag, ResponseFrame } from '../../engine/frames/response-frame.ts'
import {
  bulkEntryOverheadMax,
  decodeRanges,
  type EntryRange,
  encodeRanges,
  writeBulkEntry,
} from '../../engine/storage/bulk-entries.ts'
import type { BulkOutcome, ParsedRow } from '../../model/requests.ts'
import type { DotRange } from '../../model/versions/dot-set.ts'
import type { Stamp } from '../../model/versions/stamp.ts'

export type BulkChunk = { readonly checksum: number; readonly entries: Uint8Array }
export type BulkCommit = { readonly epoch: number; readonly stampMs: number; readonly ranges: readonly DotRange[] }
export type BulkStep = { readonly id: number; readonly index: number } & (BulkChunk | BulkCommit)

const rangeHeadBytes = 6
const stepHeadBytesMax = 25

export const emptyOutcome = (): BulkOutcome => ({ ranges: [], heldKeys: new Set(), isCongested: false })

/** Returns the frame of a router, for sorted rows with one value each. `offsetMs` turns wall time into store time. */
export function encodeBulkLoad(
  bucketId: number,
  rows: readonly ParsedRow[],
  stamp: Stamp,
  offsetMs: number,
): RequestFrame {
  let bytesMax = 8
  for (const { key, values } of rows)
    bytesMax +=
      rangeHeadBytes + bulkEntryOverheadMax + key.length + values[0]!.contentType.length + values[0]!.value.length
  return frameOf(bucketId, 0, bytesMax, (writer, body) => {
    writer.u64(Math.floor(stamp.timeUs / 1000))
    for (let at = 0; at < rows.length; ) {
      const { partition } = rows[at]!
      writer.u16(partition)
      writer.u32(0)
      const start = writer.length
      while (rows[at]?.partition === partition && writer.length - start < RepairLimits.transferChunkBytesMax) {
        const { key, values } = rows[at++]!
        const { value, contentType, expiresAtMs: wallMs } = values[0]!
        writeBulkEntry(
          writer,
          key,
          { value, contentType, expiresAtMs: wallMs === undefined ? 0 : wallMs + offsetMs },
          stamp,
        )
      }
      putU32(body, start - 4, writer.length - start)
    }
  })
}

export function decodeBulkLoad(body: Uint8Array): {
  readonly stampMs: number
  readonly entryRanges: readonly EntryRange[]
} {
  const reader = new ByteReader(body)
  const stampMs = reader.u64()
  const entryRanges: EntryRange[] = []
  while (reader.remaining > 0) {
    const partition = reader.u16()
    const { length } = reader.view()
    const end = body.length - reader.remaining
    entryRanges.push({ partition, start: end - length, end })
  }
  return { stampMs, entryRanges }
}

export function encodeStep(bucketId: number, partition: number, step: BulkStep): RequestFrame {
  const rest = 'entries' in step ? step.entries : encodeRanges(step.ranges)
  // With the flag `repair`, its round trip does not count as the latency of a client.
  const frame = frameOf(bucketId, RequestFlag.repair, stepHeadBytesMax + rest.length, (writer) => {
    writer.u64(step.id)
    writer.u32(step.index)
    writer.u8('entries' in step ? 0 : 1)
    if ('entries' in step) writer.u32(step.checksum)
    else {
      writer.u32(step.epoch)
      writer.u64(step.stampMs)
    }
    writer.raw(rest)
  })
  frame.slot = partition * (Limits.slots / Limits.partitions)
  return frame
}

/** Returns undefined if the body is malformed. The entries are a view. */
export function decodeStep(body: Uint8Array): BulkStep | undefined {
  const reader = new ByteReader(body)
  const head = { id: reader.u64(), index: reader.u32() }
  if (reader.u8() === 0) {
    const chunk = { ...head, checksum: reader.u32(), entries: reader.view(reader.remaining) }
    return reader.failed ? undefined : chunk
  }
  const commit = { ...head, epoch: reader.u32(), stampMs: reader.u64() }
  const ranges = decodeRanges(reader.view(reader.remaining))
  return reader.failed || ranges === undefined ? undefined : { ...commit, ranges }
}

export function encodeOutcome({ ranges, heldKeys, isCongested }: BulkOutcome): ResponseFrame {
  const writer = new ByteWriter()
  writer.bytes(encodeRanges(ranges))
  for (const key of heldKeys) writer.text(key)
  return new ResponseFrame().createWith(isCongested ? ResponseFlag.congested : 0, writer.written)
}

/** Adds the outcome of a response to `into`. Returns false if it is malformed. */
export function readOutcome(response: ResponseFrame, into: BulkOutcome): boolean {
  const reader = new ByteReader(response.body)
  const ranges = decodeRanges(reader.view())
  into.ranges.push(...(ranges ?? []))
  while (reader.remaining > 0 && !reader.failed) into.heldKeys.add(keyText(reader.view()))
  into.isCongested ||= response.has(ResponseFlag.congested)
  return ranges !== undefined && !reader.failed
}

/** Returns a frame whose body `write` has written in place. */
function frameOf(
  bucketId: number,
  flags: number,
  bytesMax: number,
  write: (writer: ByteWriter, body: Uint8Array) => void,
): RequestFrame {
  const frame = new RequestFrame().create(FrameKind.load, bucketId, noBytes, bytesMax)
  const { body } = frame
  const writer = new ByteWriter(body)
  write(writer, body)
  frame.flags = flags
  return frame.truncateBody(writer.length)
}
