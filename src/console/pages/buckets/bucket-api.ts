import { getJson } from '../../api.ts'
import type { BucketJson } from './guarantees.ts'

/** Returns the buckets in which the user has a role, by name. */
export async function listBuckets(signal: AbortSignal): Promise<readonly BucketJson[]> {
  const { buckets } = await getJson<{ buckets: BucketJson[] }>('/v1/buckets', { signal })
  return buckets.sort((a, b) => a.name.localeCompare(b.name))
}
