/**
 * Which buckets a thread knows. Data of deleted buckets may be dropped. Data of buckets that the
 * thread does not know yet must be kept.
 */

/** The bucket ids that a thread knows, as plain data that can be posted between threads. */
export type KnownBuckets = {
  readonly live: ReadonlySet<number>
  /** Ids are assigned in order. Ids from this one on are not known yet. */
  readonly below: number
}

/** Whether a bucket was deleted: its id was assigned, and is no longer in use. */
export function isRetired({ live, below }: KnownBuckets, bucketId: number): boolean {
  return bucketId < below && !live.has(bucketId)
}

/**
 * Whether `after` has a deleted bucket that did not count as deleted in `before`. This includes
 * buckets created and deleted in between, since other threads may have sent data for them.
 */
export function retiresMore(before: KnownBuckets, after: KnownBuckets): boolean {
  for (const bucketId of before.live) if (isRetired(after, bucketId)) return true
  for (let bucketId = before.below; bucketId < after.below; bucketId++) if (!after.live.has(bucketId)) return true
  return false
}
