import type { HttpClient } from '../../client/http-client.ts'

/** Returns the name of the first of these buckets that has a key. It asks a majority, so that it misses none. */
export async function bucketWithKeys(
  client: HttpClient,
  buckets: readonly { readonly name: string }[],
  prefix?: string,
): Promise<string | undefined> {
  const options = { values: false, limit: 1, r: 'quorum', ...(prefix === undefined ? {} : { prefix }) } as const
  for (const { name } of buckets) if (!(await client.bucket(name).list(options).next()).done) return name
  return undefined
}
