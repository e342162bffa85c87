/**
 * Encodes and decodes **tallies**, which a replica sends for a count instead of its keys. A tally
 * stands for the records that a list would have sent of one partition. It is an entry of a page
 * (engine/storage/page-entries.ts), little-endian:
 *
 *     key   0 u16 partition
 *     set   0 u32 live keys   4 u32 x 2 digest (low, high)   12 u32 records with siblings
 *
 * A partition without such records has no tally. One that took several iterations of its shard has
 * several, which add up.
 */
import { type ByteWriter, putU16, putU32, u16At, u32At } from '../../base/bytes.ts'
import { EntryReader, writeEntry } from '../storage/page-entries.ts'

export class PartitionTally {
  keys = 0
  /** The sum of the hashes of all keys with their versions. Both halves are signed. */
  low = 0
  high = 0
  /** Number of records with several versions. In a merging bucket, only their join shows if the key is live. */
  withSiblings = 0
}

const key = new Uint8Array(2)
const set = new Uint8Array(16)

export function writeTally(
  writer: ByteWriter,
  partition: number,
  { keys, low, high, withSiblings }: PartitionTally,
): void {
  putU16(key, 0, partition)
  putU32(set, 0, keys)
  putU32(set, 4, low >>> 0)
  putU32(set, 8, high >>> 0)
  putU32(set, 12, withSiblings)
  writeEntry(writer, key, 0, key.length, set)
}

/** Returns the total tally of each partition that has one, or undefined if the entries are malformed. */
export function readTallies(entries: Uint8Array): Map<number, PartitionTally> | undefined {
  const tallies = new Map<number, PartitionTally>()
  const reader = new EntryReader(entries)
  while (reader.next()) {
    const { keyStart, keyEnd: at, end } = reader
    if (at - keyStart !== key.length || end - at !== set.length) return undefined
    const partition = u16At(entries, keyStart)
    const tally = tallies.get(partition) ?? new PartitionTally()
    tallies.set(partition, tally)
    tally.keys += u32At(entries, at)
    tally.low = (tally.low + u32At(entries, at + 4)) | 0
    tally.high = (tally.high + u32At(entries, at + 8)) | 0
    tally.withSiblings += u32At(entries, at + 12)
  }
  return reader.failed ? undefined : tallies
}
