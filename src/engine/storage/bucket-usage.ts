/** The estimated size of each bucket in a shard. The shard thread writes it, and any thread reads it. */
import { ClusterLimits } from '../../config.ts'

export type BucketUsage = {
  readonly bucketId: number
  /** Keys with a value that has not expired. */
  keys: number
  /** Size of their records, without compression. */
  bytes: number
  /** How many of the keys will expire, and the sum of the times that they have left. */
  expiring: number
  ttlSumMs: number
}

/** The memory holds 64-bit floats: the number of buckets, and then these fields for each. */
const fields = ['bucketId', 'keys', 'bytes', 'expiring', 'ttlSumMs'] as const
export const usageMemoryBytes: number = 8 * (1 + fields.length * ClusterLimits.bucketsMax)

export function noUsage(bucketId: number): BucketUsage {
  return { bucketId, keys: 0, bytes: 0, expiring: 0, ttlSumMs: 0 }
}

export function publishUsage(memory: SharedArrayBuffer, buckets: readonly BucketUsage[]): void {
  const rows = buckets.slice(0, ClusterLimits.bucketsMax)
  new Float64Array(memory).set([rows.length, ...rows.flatMap((usage) => fields.map((field) => usage[field]))])
}

/** Takes no lock, so the result may mix two consecutive estimates. */
export function readUsage(memory: SharedArrayBuffer): BucketUsage[] {
  const values = new Float64Array(memory)
  return Array.from({ length: values[0]! }, (_, row) => {
    const entries = fields.map((field, index) => [field, values[1 + row * fields.length + index]])
    return Object.fromEntries(entries) as BucketUsage
  })
}

/** Returns the total number of keys in all buckets. */
export function keysIn(memory: SharedArrayBuffer): number {
  const values = new Float64Array(memory)
  let keys = 0
  for (let row = 0; row < values[0]!; row++) keys += values[1 + row * fields.length + fields.indexOf('keys')]!
  return Math.round(keys)
}

/** Adds up the entries of each bucket, and leaves out empty buckets. */
export function sumUsage(parts: readonly BucketUsage[]): Map<number, BucketUsage> {
  const sums = new Map<number, BucketUsage>()
  for (const part of parts) {
    if (part.keys === 0) continue
    const sum = sums.get(part.bucketId) ?? noUsage(part.bucketId)
    for (const field of fields) if (field !== 'bucketId') sum[field] += part[field]
    sums.set(part.bucketId, sum)
  }
  return sums
}
