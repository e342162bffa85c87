/**
 * Encodes and decodes the requests and responses of lists. A `list` request frame
 * (engine/frames/request-frame.ts) asks for the next keys of partitions, until a limit is reached.
 * Its key is the prefix, which may be empty, and its slot is in its first partition. The body,
 * little-endian:
 *
 *     0 u8 ListFlag   1 u16 count   3 count x u16 partition
 *       u32 limit | u64 now, or 0 to include dead keys | after | from | to
 *
 * Each of the last three is a u32 length and a key, and is empty if it is not set. The body of the
 * response is a **page**:
 *
 *     0 u16 number of partitions covered   2 u16 endBytes   4 u32 checksum
 *     8 u32 number of dead keys skipped   12 end | entries
 *
 * The entries are those of engine/storage/page-entries.ts. They have values only with
 * `ListFlag.withValues`, and none with `ListFlag.valueless`. Otherwise they have outlines
 * (engine/storage/record-outline.ts), and with `ListFlag.sole`, the record of a live key with a
 * single version is left out. With `ListFlag.tallies`, the entries are those of tally-codec.ts.
 */
import { ByteReader, ByteWriter, copyBytes, copyOf, noBytes, u16At } from '../../base/bytes.ts'
import { Limits } from '../../config.ts'
import { FrameKind } from '../frames/frame.ts'
import { RequestFrame } from '../frames/request-frame.ts'
import type { ResponseFrame } from '../frames/response-frame.ts'
import type { KeySelection } from './key-range.ts'

/** `whole`: a partition is not split between pages, if it fits into one. */
const ListFlag = {
  withValues: 1,
  whole: 2,
  reverse: 4,
  valueless: 8,
  sole: 16,
  tallies: 32,
  withoutReserved: 64,
  chunk: 128,
} as const
const pageHeadBytes = 12
const writer = new ByteWriter()

/** Requests a replica's keys in order. */
export type ReplicaListRequest = KeySelection & {
  /** The partitions to list, in ascending order. `after` applies to the first one. */
  readonly partitions: readonly number[]
  readonly bucketId: number
  readonly limit: number
  /** Approximate size of the response. It has at least one key. */
  readonly bytesMax: number
  readonly withValues: boolean
  /** The caller uses the entries only during its callback, so they need no memory of their own. */
  readonly borrows?: boolean | undefined
  /**
   * Set if another replica sends the values. They still count against `bytesMax` here. Otherwise
   * this page would have many more keys than that replica's. The coordinator merges pages only as
   * far as both reach, so the extra records would be read in vain.
   */
  readonly isValueless?: boolean | undefined
  /** Skips the keys that are deleted or expired at this time. Without it, the response has them. */
  readonly liveAtMs?: number | undefined
  /**
   * Set if this node's own replica is the only one. Without `withValues`, the response may then
   * leave out the sets of keys. With `wholePartitions` it does not split partitions between
   * responses.
   */
  readonly sole?: { readonly wholePartitions: boolean } | undefined
  /**
   * Asks for tallies instead of keys (list-tallies.ts), which in a strong bucket leave out its
   * reserved keys. Only in ascending order, and from other nodes only with `firstVersionWith.tallies`.
   */
  readonly tallies?: 'all' | 'withoutReserved' | undefined
  /**
   * Asks for a chunk of a transfer (engine/storage/tables/chunk.ts): all records with their values, and a
   * checksum. The limit of keys applies only to those in memory.
   */
  readonly isChunk?: boolean | undefined
}

/** Whether the outlines of records are enough for a request. It then needs neither values nor their sizes. */
export function needsOnlyOutlines(request: Pick<ReplicaListRequest, 'withValues' | 'isValueless'>): boolean {
  return !request.withValues && request.isValueless !== true
}

/** Keys of partitions with this replica's version sets, ordered by partition and key. */
export type ShardPage = {
  /** Concatenated, in the format of engine/storage/page-entries.ts. */
  readonly entries: Uint8Array
  /** Number of requested partitions that are covered, at least 1. */
  readonly covered: number
  /** The last covered partition is complete only up to this key, which need not be in the page. */
  readonly end: Uint8Array | undefined
  /** Dead keys that the search passed. If there are none, a key that the page lacks has no record. */
  readonly skipped?: number | undefined
  /** The CRC-32 of `entries`, if they are a chunk of a transfer. */
  readonly checksum?: number | undefined
}

/** Returns the frame for a request. The caller sets its deadline, and releases it. */
export function encodeList(request: ReplicaListRequest): RequestFrame {
  const { partitions, bucketId, prefix, after, bounds, limit, bytesMax, withValues, isValueless, sole } = request
  writer.clear(Number.POSITIVE_INFINITY)
  writer.u8(
    (withValues ? ListFlag.withValues : 0) |
      (request.isChunk === true ? ListFlag.chunk : 0) |
      (isValueless === true ? ListFlag.valueless : 0) |
      (sole === undefined ? 0 : ListFlag.sole) |
      (request.tallies === undefined ? 0 : ListFlag.tallies) |
      (request.tallies === 'withoutReserved' ? ListFlag.withoutReserved : 0) |
      (sole?.wholePartitions === true ? ListFlag.whole : 0) |
      (bounds?.isReverse === true ? ListFlag.reverse : 0),
  )
  writer.u16(partitions.length)
  for (const partition of partitions) writer.u16(partition)
  writer.u32(limit)
  writer.u64(Math.floor(request.liveAtMs ?? 0))
  for (const key of [after, bounds?.from, bounds?.to]) writer.bytes(key ?? noBytes)
  const frame = new RequestFrame().create(FrameKind.list, bucketId, prefix, writer.length)
  frame.u8.set(writer.written, frame.bodyStart)
  frame.slot = partitions[0]! * (Limits.slots / Limits.partitions)
  frame.bytesMax = bytesMax
  return frame
}

/** Returns undefined if the frame is malformed. The request shares no memory with the frame. */
export function decodeList(frame: RequestFrame): ReplicaListRequest | undefined {
  const { u8, keyStart, bodyStart, bucketId, bytesMax } = frame
  const reader = new ByteReader(u8, bodyStart, bodyStart + frame.bodyBytes)
  const flags = reader.u8()
  const partitions = partitionsIn(reader)
  const limit = reader.u32()
  const liveAtMs = reader.u64() || undefined
  const [after, from, to] = [keyIn(reader), keyIn(reader), keyIn(reader)]
  if (reader.failed || reader.remaining > 0 || partitions[0] !== frame.partition) return undefined
  const prefix = copyOf(u8, keyStart, keyStart + frame.keyBytes)
  const bounds = from && to && { from, to, isReverse: (flags & ListFlag.reverse) !== 0 }
  const sole = (flags & ListFlag.sole) === 0 ? undefined : { wholePartitions: (flags & ListFlag.whole) !== 0 }
  const withValues = (flags & ListFlag.withValues) !== 0
  const isValueless = (flags & ListFlag.valueless) !== 0
  const request = {
    partitions,
    bucketId,
    prefix,
    after,
    bounds,
    limit,
    bytesMax,
    withValues,
    isValueless,
    liveAtMs,
    sole,
  }
  if ((flags & ListFlag.chunk) !== 0) return { ...request, isChunk: true }
  if ((flags & ListFlag.tallies) === 0) return request
  return { ...request, tallies: (flags & ListFlag.withoutReserved) === 0 ? 'all' : 'withoutReserved' }
}

/** Returns the partitions of a `list` request that is well formed. */
export function partitionsOfList({ u8, bodyStart }: RequestFrame): readonly number[] {
  return partitionsIn(new ByteReader(u8, bodyStart + 1))
}

function partitionsIn(reader: ByteReader): number[] {
  const partitions: number[] = []
  for (let left = reader.u16(); left > 0 && !reader.failed; left--) partitions.push(reader.u16())
  return partitions
}

function keyIn(reader: ByteReader): Uint8Array | undefined {
  const key = reader.view()
  return key.length === 0 ? undefined : copyOf(key)
}

/**
 * Whether another node may send this request. It must not set `sole` or `isChunk`, which are only for a node's
 * requests to its own shards.
 */
export function isWithinLimits({
  partitions,
  after,
  bounds,
  limit,
  bytesMax,
  sole,
  isChunk,
}: ReplicaListRequest): boolean {
  return (
    partitions.every((each, at) => each < Limits.partitions && (at === 0 || each > partitions[at - 1]!)) &&
    (after?.length ?? 0) <= Limits.keyBytesMax &&
    // A bound may be the successor of a key, which has one more byte.
    (bounds === undefined || Math.max(bounds.from.length, bounds.to.length) <= Limits.keyBytesMax + 1) &&
    limit >= 1 &&
    limit <= Limits.listLimitMax &&
    bytesMax <= Limits.listResponseBytesMax &&
    sole === undefined &&
    isChunk !== true
  )
}

/** Returns the size of a page whose entries are in `parts`. */
export function pageBytes(parts: readonly Uint8Array[], end: Uint8Array | undefined): number {
  return parts.reduce((bytes, part) => bytes + part.length, pageHeadBytes + (end?.length ?? 0))
}

/** Fills the body of a response, which has `pageBytes`. */
export function writePage(
  { u8, i32, bodyStart }: ResponseFrame,
  parts: readonly Uint8Array[],
  { covered, end = noBytes, checksum = 0, skipped = 0 }: Omit<ShardPage, 'entries'>,
): void {
  i32[bodyStart >>> 2] = covered | (end.length << 16)
  i32[(bodyStart >>> 2) + 1] = checksum
  i32[(bodyStart >>> 2) + 2] = skipped
  let at = bodyStart + pageHeadBytes
  for (const part of [end, ...parts]) {
    copyBytes(part, 0, u8, at, part.length)
    at += part.length
  }
}

/** Unless it `borrows`, the page shares no memory with the response. A malformed one covers no partition. */
export function decodePage({ u8, i32, bodyStart, bodyBytes }: ResponseFrame, borrows = false): ShardPage {
  const endBytes = bodyBytes < pageHeadBytes ? Number.POSITIVE_INFINITY : u16At(u8, bodyStart + 2)
  if (pageHeadBytes + endBytes > bodyBytes) return { entries: noBytes, covered: 0, end: undefined }
  const start = bodyStart + pageHeadBytes + endBytes
  return {
    entries: borrows ? u8.subarray(start, bodyStart + bodyBytes) : copyOf(u8, start, bodyStart + bodyBytes),
    covered: u16At(u8, bodyStart),
    end: endBytes === 0 ? undefined : copyOf(u8, start - endBytes, start),
    checksum: i32[(bodyStart >>> 2) + 1]! >>> 0,
    skipped: i32[(bodyStart >>> 2) + 2]! >>> 0,
  }
}
