/**
 * Maps a key to its slot, a slot to its partition, and a partition to its shard. The first two
 * mappings are part of the on-disk format and equal on every node. The third is local to a node and
 * changes with its number of shards.
 */
import { crc16, crc16Without } from '../base/hashing/crc16.ts'
import { Limits } from '../config.ts'

const openBrace = 0x7b
const closeBrace = 0x7d

/**
 * Returns the slot of a key: CRC16 & 16383 of the key, or of its tag if it has one. The tag is the
 * text between the first `{` and the next `}`, if not empty. Keys with the same tag share a slot
 * (Redis Cluster specification, "hash tags").
 */
export function slotOfKey(key: Uint8Array, start: number, end: number): number {
  const whole = crc16Without(key, start, end, openBrace)
  if (whole >= 0) return whole & (Limits.slots - 1)
  const tagged = slotOfTag(key, start, end)
  return tagged < 0 ? crc16(key, start, end) & (Limits.slots - 1) : tagged
}

/**
 * Returns the slot of all keys that begin with these bytes, if they contain a whole tag. Returns -1
 * otherwise: such keys can be in any slot.
 */
export function slotOfTag(prefix: Uint8Array, start: number, end: number): number {
  let open = start
  while (open < end && prefix[open] !== openBrace) open++
  let close = open + 1
  while (close < end && prefix[close] !== closeBrace) close++
  return close < end && close > open + 1 ? crc16(prefix, open + 1, close) & (Limits.slots - 1) : -1
}

/** Returns the part of a key that chooses its slot: a view of its tag, or the whole key if it has none. */
export function tagOrKeyOf(key: Uint8Array): Uint8Array {
  const open = key.indexOf(openBrace)
  const close = open < 0 ? -1 : key.indexOf(closeBrace, open)
  return close > open + 1 ? key.subarray(open + 1, close) : key
}

/** A partition has 2^4 slots: 16384 / 1024. */
const partitionShift = Math.log2(Limits.slots / Limits.partitions)

export function partitionOfSlot(slot: number): number {
  return slot >>> partitionShift
}

export function partitionOfKey(key: Uint8Array): number {
  return partitionOfSlot(slotOfKey(key, 0, key.length))
}

/**
 * Returns the shard that owns a partition on a node with `shards` shards. Each shard owns a
 * contiguous range. The sizes differ by at most one partition.
 */
export function shardOfPartition(partition: number, shards: number): number {
  return ((partition * shards) / Limits.partitions) | 0
}

/** Returns the first partition of a shard. The range ends before the first partition of `shard + 1`. */
export function firstPartitionOfShard(shard: number, shards: number): number {
  return Math.ceil((shard * Limits.partitions) / shards)
}

/** Returns the slot of a key, or -1 if the key does not belong to the partition. */
export function slotInPartition(partition: number, key: Uint8Array, start: number, end: number): number {
  const slot = slotOfKey(key, start, end)
  return partitionOfSlot(slot) === partition ? slot : -1
}
