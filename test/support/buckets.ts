/** Helpers for the buckets of a `Store`. */
import type { Bucket, BucketInfo, Store } from '../../src/client/api/store.ts'

/** Allows the methods of all kinds of buckets, to test what a caller without a compiler gets. */
export const ofAnyKind = (bucket: Pick<Bucket, 'name'>): Bucket => bucket as Bucket

export async function propertiesOf(store: Store, name: string): Promise<BucketInfo> {
  return (await store.buckets()).find((bucket) => bucket.name === name)!
}
