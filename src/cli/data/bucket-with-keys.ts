import type { HttpClient } from '../../client/http-client.ts'

/** Returns the name of the first of these buckets that has a key. It asks a majority, so that it misses none. */
export async function bucketWithKeys(
  client: HttpClient,
  buckets: readonly { readonly name: string }[],
): Promise<string | undefined> {
  for (const { name } of buckets)
    if (!(await client.bucket(name).list({ values: false, limit: 1, r: 'quorum' }).next()).done) return name
  return undefined
}
