/** Ranges of adjacent partitions. A shard, a table and a compaction each cover one. */
import { Limits } from '../../../config.ts'

/** The partitions [firstPartition, endPartition). */
export type PartitionRange = {
  readonly firstPartition: number
  /** The partition after the last. */
  readonly endPartition: number
}

/** Whether a range has valid bounds and at least one partition. */
export function isRange({ firstPartition, endPartition }: PartitionRange): boolean {
  if (!Number.isInteger(firstPartition) || !Number.isInteger(endPartition)) return false
  return firstPartition >= 0 && firstPartition < endPartition && endPartition <= Limits.slots
}

/** Returns every partition of a range. */
export function partitionsOf({ firstPartition, endPartition }: PartitionRange): number[] {
  return Array.from({ length: endPartition - firstPartition }, (_, index) => firstPartition + index)
}

export function isWithin(inner: PartitionRange, outer: PartitionRange): boolean {
  return inner.firstPartition >= outer.firstPartition && inner.endPartition <= outer.endPartition
}

export function contains(range: PartitionRange, partition: number): boolean {
  return partition >= range.firstPartition && partition < range.endPartition
}

/** Returns the parts of `entries` inside `range`. Entries that are completely inside stay the same objects. */
export function clip<Entry extends PartitionRange>(entries: readonly Entry[], range: PartitionRange): Entry[] {
  const clipped: Entry[] = []
  for (const entry of entries) {
    const firstPartition = Math.max(entry.firstPartition, range.firstPartition)
    const endPartition = Math.min(entry.endPartition, range.endPartition)
    if (firstPartition >= endPartition) continue
    clipped.push(isWithin(entry, range) ? entry : { ...entry, firstPartition, endPartition })
  }
  return clipped
}
