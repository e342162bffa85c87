/** Reads the buckets of a store, as a backup keeps them. */
import type { HttpClient } from '../../client/http-client.ts'
import { redisBucketIn, rowsOf } from '../document.ts'
import type { BucketSettings } from './backup-format.ts'

export type StoreBuckets = {
  readonly buckets: readonly BucketSettings[]
  readonly redisBucket: string
  /** 0 unless the store has been restored. */
  readonly etagBase: number
}

export async function storeBucketsOf(client: HttpClient): Promise<StoreBuckets> {
  const { document } = await client.admin<Partial<StoreBuckets>>('GET', 'backup/buckets')
  return {
    buckets: rowsOf(document, 'buckets'),
    redisBucket: redisBucketIn(document),
    etagBase: document.etagBase ?? 0,
  }
}
