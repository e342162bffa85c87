/**
 * The stats of a table: what the catalog knows about it, so that compactions can be planned without
 * opening its file.
 *
 * To keep the stats small, sizes are stored for at most 64 **bands** of adjacent partitions. A
 * table of 512 partitions has 8 in each band, and each of them is estimated at an eighth of the
 * band's bytes.
 *
 * The catalog row, with little-endian numbers:
 *
 *   table/TABLEID                    the stats of one table
 *      0 u8  formatVersion (6)       1 u8 isGrowing
 *      2 u16 firstPartition          4 u16 endPartition
 *      6 u16 bands                   8 u48 fileBytes         14 u48 deadBytes
 *     20 u32 records                24 u32 tombstones        28 u32 retainedTombstones
 *     32 bands x u48 bandBytes
 *      then u16 count, count x u8 emptyBitmap
 *      then u8 buckets, and for each: u32 bucketId, u32 records
 *      then the purge times: u16 share, u8 count, count x u48 timeMs
 */

import { assert } from '../../../base/assert.ts'
import { ByteReader, ByteWriter } from '../../../base/bytes.ts'
import { isRange, type PartitionRange } from './partition-range.ts'
import { type PurgeTimes, purgeQuantilesMax, purgeShareUnit } from './purge-times.ts'

export const statsFormatVersion = 6
/** Maximum number of buckets whose records are counted in a table's stats. */
export const bucketsCountedMax = 32
/** Maximum number of bands. A table with fewer partitions has one band per partition. */
const bandsMax = 64
const u48Max = 2 ** 48 - 1

/** What is known about a table without opening it. Sizes are bytes of the file. */
export type TableStats = PartitionRange & {
  readonly tableId: string
  readonly fileBytes: number
  readonly records: number
  /** Number of records without a live version. */
  readonly tombstones: number
  /**
   * Tombstones that a compaction kept although nothing older was below them, because some replica
   * may still lack them.
   */
  readonly retainedTombstones: number
  /**
   * Bytes in older tables that this table's records replace or delete, if all values had the same
   * size. It tells how many records are dead (dead-bytes.ts). `deadShares` tells how many bytes are.
   */
  readonly deadBytes: number
  readonly purgeTimes: PurgeTimes
  /**
   * Bytes of records in equal bands of partitions. Partition p is in band `floor((p - first) x
   * bands / partitions)`.
   */
  readonly bandBytes: readonly number[]
  /** Bytes with one bit per partition, lowest bit first. A set bit: the partition has no record. */
  readonly emptyBitmap: readonly number[]
  /** Records per bucket, for the first buckets in the table. The other buckets are not counted. */
  readonly buckets: readonly BucketCount[]
  /** The table is not sealed (table-journal.ts). `fileBytes` counts its journal in place of the meta. */
  readonly isGrowing?: true
  /** Not in the catalog. Undefined until the shard has measured it (compaction/dead-space.ts). */
  readonly deadShares?: DeadShares
}

/** Shares of a table's stored bytes, from 0 to 1. No byte counts twice. */
export type DeadShares = {
  /** Belongs to no entry. This is a share of the file, and the others are shares of the rest. */
  readonly waste: number
  /** Deleted buckets and expired siblings, which every compaction drops. */
  readonly obsolete: number
  /** Records that a newer table replaces or deletes. */
  readonly replaced: number
  /** Records that memory replaces or deletes. */
  readonly hidden: number
  /** The transient records among the others. */
  readonly purgeTimes: PurgeTimes
}

type BucketCount = { readonly bucketId: number; readonly records: number }

/** Stats of tables by table id. */
export type StatsById = ReadonlyMap<string, TableStats>

/** Returns the stats of the table that an entry names. They must exist. */
export function statsOf(stats: StatsById, entry: { readonly tableId: string }): TableStats {
  const found = stats.get(entry.tableId)
  assert(found !== undefined, 'Every table with a row must have stats')
  return found
}

// Estimate sizes.

/** Returns the number of bands of a table with this many partitions. */
export function bandCountOf(partitions: number): number {
  return Math.min(bandsMax, partitions)
}

/** Estimates the bytes of a table's records in one partition. 0 if the table does not cover it. */
export function partitionBytes(stats: TableStats, partition: number): number {
  const { firstPartition, endPartition, bandBytes } = stats
  if (partition < firstPartition || partition >= endPartition) return 0
  const partitions = endPartition - firstPartition
  const bands = bandBytes.length
  const band = Math.floor(((partition - firstPartition) * bands) / partitions)
  return bandBytes[band]! / (bandStart(band + 1, bands, partitions) - bandStart(band, bands, partitions))
}

/** Returns the `emptyBitmap` of a table with these bytes in each of its partitions. */
export function emptyBitmapOf(sizes: readonly number[]): number[] {
  const bitmap = new Array<number>(Math.ceil((sizes.lastIndexOf(0) + 1) / 8)).fill(0)
  for (const [index, bytes] of sizes.entries()) if (bytes === 0) bitmap[index >> 3]! |= 1 << (index & 7)
  return bitmap
}

/** Whether a table has no record in a partition that it covers. Unlike `partitionBytes`, it is exact. */
export function isEmptyIn({ firstPartition, emptyBitmap }: TableStats, partition: number): boolean {
  const index = partition - firstPartition
  return ((emptyBitmap[index >> 3] ?? 0) & (1 << (index & 7))) !== 0
}

/**
 * Estimates how many bytes of the file belong to a range of partitions, in proportion to the bytes
 * of its bands. The results for ranges that divide up the whole table add up to `fileBytes`.
 */
export function rangeBytes(stats: TableStats, firstPartition: number, endPartition: number): number {
  const partitions = stats.endPartition - stats.firstPartition
  const bands = stats.bandBytes.length
  const first = Math.max(firstPartition - stats.firstPartition, 0)
  const end = Math.min(endPartition - stats.firstPartition, partitions)
  let inside = 0
  let all = 0
  for (let band = 0; band < bands; band++) {
    const bytes = stats.bandBytes[band]!
    const start = bandStart(band, bands, partitions)
    const stop = bandStart(band + 1, bands, partitions)
    inside += bytes * (Math.max(0, Math.min(end, stop) - Math.max(first, start)) / (stop - start))
    all += bytes
  }
  return all === 0 ? 0 : stats.fileBytes * (inside / all)
}

/** Returns the first partition of a band, relative to the table's first. */
function bandStart(band: number, bands: number, partitions: number): number {
  return Math.ceil((band * partitions) / bands)
}

/** Estimates how many bytes of its file belong to an entry. */
export function sizeOfEntry(stats: StatsById, entry: PartitionRange & { readonly tableId: string }): number {
  return rangeBytes(statsOf(stats, entry), entry.firstPartition, entry.endPartition)
}

/** Returns what is dead in a table. Until that is measured, only its purge times are known. */
export function deadSharesOf({ deadShares, purgeTimes }: TableStats): DeadShares {
  return deadShares ?? { waste: 0, obsolete: 0, replaced: 0, hidden: 0, purgeTimes }
}

// Check and encode.

/** Whether `text` has the format of a table id. */
export function isTableId(text: string): boolean {
  return /^[0-9a-f]{16}$/.test(text)
}

/** Returns what is wrong with stats, or undefined. */
export function statsProblem(stats: TableStats): string | undefined {
  const { firstPartition, endPartition, fileBytes, records, tombstones } = stats
  if (!isTableId(stats.tableId)) return 'its id is invalid'
  if (!isRange(stats)) return 'it covers no partitions'
  if (stats.isGrowing && endPartition > firstPartition + 1) return 'it grows in several partitions'
  if (stats.bandBytes.length !== bandCountOf(endPartition - firstPartition)) return 'it has a wrong number of bands'
  if (!isCount(fileBytes, u48Max) || fileBytes === 0 || !isCount(stats.deadBytes, u48Max))
    return 'its bytes are invalid'
  if (!isCount(records, 0xffff_ffff) || records === 0) return 'it has no records'
  if (!isCount(tombstones, records) || !isCount(stats.retainedTombstones, tombstones))
    return 'its tombstones are invalid'
  const { share, timesMs } = stats.purgeTimes
  const areInOrder = timesMs.every((timeMs, index) => isCount(timeMs, timesMs[index + 1] ?? u48Max))
  if (!isCount(share, purgeShareUnit) || timesMs.length > purgeQuantilesMax || !areInOrder) {
    return 'its purge times are invalid'
  }
  const ids = new Set(stats.buckets.map(({ bucketId }) => bucketId))
  const counted = stats.buckets.reduce((sum, bucket) => sum + bucket.records, 0)
  if (ids.size !== stats.buckets.length || ids.size > bucketsCountedMax || !isCount(counted, records))
    return 'its buckets are invalid'
  if (stats.buckets.some((bucket) => !isCount(bucket.bucketId, 0xffff_ffff) || !isCount(bucket.records, records))) {
    return 'its buckets are invalid'
  }
  let bytes = 0
  for (const each of stats.bandBytes) {
    if (!isCount(each, fileBytes)) return 'its bands are invalid'
    bytes += each
  }
  return bytes === 0 || bytes > fileBytes ? 'its bands are invalid' : undefined
}

/** Whether `value` is an integer from 0 to `max`. */
export function isCount(value: number, max: number): boolean {
  return Number.isSafeInteger(value) && value >= 0 && value <= max
}

/** Returns the catalog key of a table's stats. */
export function statsKey(tableId: string): string {
  return `table/${tableId}`
}

/** Encodes stats for the catalog. The table id is in the key. */
export function encodeStats(stats: TableStats): Uint8Array {
  assert(statsProblem(stats) === undefined, 'Stats must be valid before they are written')
  const writer = new ByteWriter(32 + 6 * stats.bandBytes.length)
  writer.u8(statsFormatVersion)
  writer.u8(stats.isGrowing ? 1 : 0)
  writer.u16(stats.firstPartition)
  writer.u16(stats.endPartition)
  writer.u16(stats.bandBytes.length)
  writer.u48(stats.fileBytes)
  writer.u48(stats.deadBytes)
  writer.u32(stats.records)
  writer.u32(stats.tombstones)
  writer.u32(stats.retainedTombstones)
  for (const bytes of stats.bandBytes) writer.u48(bytes)
  writer.u16(stats.emptyBitmap.length)
  for (const byte of stats.emptyBitmap) writer.u8(byte)
  writer.u8(stats.buckets.length)
  for (const { bucketId, records } of stats.buckets) {
    writer.u32(bucketId)
    writer.u32(records)
  }
  writer.u16(stats.purgeTimes.share)
  writer.u8(stats.purgeTimes.timesMs.length)
  for (const timeMs of stats.purgeTimes.timesMs) writer.u48(timeMs)
  return writer.toBytes()
}

/** Decodes the stats of a catalog row. Undefined if key or bytes are invalid. */
export function decodeStats(key: string, bytes: Uint8Array): TableStats | undefined {
  const tableId = /^table\/([0-9a-f]{16})$/.exec(key)?.[1]
  const reader = new ByteReader(bytes)
  if (tableId === undefined || reader.u8() !== statsFormatVersion) return undefined
  const growing = reader.u8()
  const firstPartition = reader.u16()
  const endPartition = reader.u16()
  const bands = reader.u16()
  if (growing > 1 || bands > bandsMax) return undefined
  const fileBytes = reader.u48()
  const deadBytes = reader.u48()
  const records = reader.u32()
  const tombstones = reader.u32()
  const retainedTombstones = reader.u32()
  const bandBytes = Array.from({ length: bands }, () => reader.u48())
  const bitmapBytes = reader.u16()
  if (bitmapBytes > Math.ceil((endPartition - firstPartition) / 8)) return undefined
  const emptyBitmap = Array.from({ length: bitmapBytes }, () => reader.u8())
  const counted = reader.u8()
  if (counted > bucketsCountedMax) return undefined
  const buckets = Array.from({ length: counted }, () => ({ bucketId: reader.u32(), records: reader.u32() }))
  const stats: TableStats = {
    tableId,
    firstPartition,
    endPartition,
    fileBytes,
    records,
    tombstones,
    retainedTombstones,
    deadBytes,
    bandBytes,
    emptyBitmap,
    buckets,
    ...(growing === 1 && { isGrowing: true }),
    purgeTimes: { share: reader.u16(), timesMs: Array.from({ length: reader.u8() }, () => reader.u48()) },
  }
  return reader.failed || reader.remaining > 0 || statsProblem(stats) !== undefined ? undefined : stats
}
