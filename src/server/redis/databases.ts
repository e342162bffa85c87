/** Redis databases are buckets: 0 is `strong`, and N is `dbN`, which the first write creates. */
import { strongBucketName } from '../../cluster/names.ts'
import type { ResolvedBucket } from '../../replication/requests.ts'
import type { RedisClient } from './client.ts'

export const databaseCount = 16
/** The database of a client whose SELECT has failed. */
export const noDatabase = -1

export function bucketNameOf(database: number): string {
  return database === 0 ? strongBucketName : `db${database}`
}

/** Returns undefined if nothing was ever written to the database. @throws NOT_READY */
export function findBucket(
  { server, database: selected }: RedisClient,
  database = selected,
): ResolvedBucket | undefined {
  const { buckets } = server.services
  const name = bucketNameOf(database)
  const bucket = buckets.find(name)
  const missing = bucket === undefined ? buckets.missing(name) : undefined
  if (missing !== undefined && missing.code !== 'BUCKET_NOT_FOUND') throw missing
  return bucket
}

/** Returns the bucket of the selected database, and creates it if necessary. The caller may write there. */
export async function ensureBucket(client: RedisClient): Promise<ResolvedBucket> {
  const { promise, resolve, reject } = Promise.withResolvers<ResolvedBucket>()
  const found = findBucket(client)
  if (found !== undefined) return found
  client.server.services.buckets.put(
    bucketNameOf(client.database),
    { consistency: 'strong' },
    undefined,
    (error, put) => (put === undefined ? reject(error) : resolve(put.bucket)),
  )
  return promise
}
