/**
 * The etags of buckets and users, and the conditions that name them. An etag is computed from the
 * stored record, so all nodes agree on it. A bucket that is created again has another id, and a user
 * has another hash, even with the same password.
 */
import { createHmac, hash } from 'node:crypto'
import { quote } from '../base/suggestion.ts'
import { refusal, type TopologyRefusal } from '../cluster/topology/topology.ts'
import type { User } from '../cluster/topology/users.ts'
import { bucketShape, type TopologyBucket } from '../model/bucket-shape.ts'
import type { MetadataCondition, ResolvedBucket } from '../model/requests.ts'

const etagDigits = 32
const bucketMembers = Object.keys(bucketShape.entries)

export function etagOfBucket(stored: TopologyBucket): string {
  return hash('sha256', JSON.stringify(stored, bucketMembers)).slice(0, etagDigits)
}

/** The server's limit on values is no part of a bucket, and may differ between nodes. */
export const storedBucketOf = (bucket: ResolvedBucket): TopologyBucket => ({
  ...bucket,
  valueBytesMax: bucket.ownValueBytesMax,
})

/**
 * The stored hash is only the key of an HMAC, so the etag reveals nothing of it. The same key signs
 * sessions (auth/sessions.ts), whose text never starts with a bracket.
 */
export function etagOfUser({ name, role, buckets, passwordHash }: User): string {
  const text = JSON.stringify([name, role, buckets])
  return createHmac('sha256', passwordHash).update(text).digest('hex').slice(0, etagDigits)
}

export function checkBucket(
  buckets: readonly TopologyBucket[],
  name: string,
  condition: MetadataCondition | undefined,
): TopologyRefusal | undefined {
  const bucket = buckets.find((each) => each.name === name)
  return condition && check(`The bucket ${quote(name)}`, bucket && etagOfBucket(bucket), condition)
}

export function checkUser(
  users: readonly User[],
  name: string,
  condition: MetadataCondition | undefined,
): TopologyRefusal | undefined {
  const user = users.find((each) => each.name === name)
  return condition && check(`The user ${quote(name)}`, user && etagOfUser(user), condition)
}

function check(
  subject: string,
  etag: string | undefined,
  { ifMatch, ifNoneMatch }: MetadataCondition,
): TopologyRefusal | undefined {
  const refuse = (why: string): TopologyRefusal => refusal('PRECONDITION_FAILED', `${subject} ${why}`)
  if (etag === undefined) return ifMatch === undefined ? undefined : refuse('does not exist')
  if (ifNoneMatch !== undefined) return refuse('exists already')
  if (ifMatch === undefined || ifMatch === '*' || ifMatch.includes(etag)) return undefined
  return refuse('has changed since the given etag. Read it again')
}
