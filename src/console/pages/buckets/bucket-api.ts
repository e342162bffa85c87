import type { BucketJson } from '../../../cluster/metadata-documents.ts'
import { getJson } from '../../api.ts'
import type { SubjectKind } from '../../components/conditions.ts'
import { formatBytes } from '../../format.ts'
import { sizeLimitsOf } from './guarantees.ts'

/** Returns the buckets in which the user has a role, by name. */
export async function listBuckets(signal?: AbortSignal): Promise<readonly BucketJson[]> {
  const { buckets } = await getJson<{ buckets: BucketJson[] }>('/v1/buckets', { signal })
  return buckets.sort((a, b) => a.name.localeCompare(b.name))
}

/** Returns the properties of a bucket, each in a few words. */
export function summaryOf(bucket: BucketJson): readonly string[] {
  const { consistency, r, w, conflict, nonAtomicMulti, nonExclusiveNx } = bucket
  const { put, edit } = sizeLimitsOf(bucket)
  return [
    consistency,
    `r = ${r}`,
    ...(consistency === 'strong' ? [] : [`w = ${w}`, conflict]),
    ...(nonAtomicMulti ? ['non-atomic MULTI'] : []),
    ...(nonExclusiveNx ? ['non-exclusive SET NX'] : []),
    `values up to ${formatBytes(edit)}`,
    ...(put > edit ? [`a put up to ${formatBytes(put)}`] : []),
  ]
}

export const bucketKind: SubjectKind<BucketJson> = {
  noun: 'bucket',
  list: listBuckets,
  describe: (bucket) =>
    `is now: ${summaryOf(bucket).join(', ')}, durability ${bucket.durability ?? 'as the server'}, time to live ${bucket.ttl ?? 'none'}`,
}
