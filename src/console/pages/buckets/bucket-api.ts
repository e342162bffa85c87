import { getJson } from '../../api.ts'
import type { Bucket } from './guarantees.ts'

/** Returns the buckets in which the user has a role, by name. */
export async function listBuckets(signal: AbortSignal): Promise<readonly Bucket[]> {
  const { buckets } = await getJson<{ buckets: Bucket[] }>('/v1/buckets', { signal })
  return buckets.sort((a, b) => a.name.localeCompare(b.name))
}
