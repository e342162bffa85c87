/** The rules for changing buckets. ../../model/bucket-shape.ts declares their properties. */
import * as v from 'valibot'
import { bucketIdOf } from '../../base/ids.ts'
import { isEqual, problemOf } from '../../base/shape.ts'
import { ClusterLimits, hintBucketId, Limits } from '../../config.ts'
import type { BucketInForce, RequestedBucketProperties, StoredBucketProperties } from '../../model/bucket-shape.ts'
import { bucketPropertiesShape, bucketShape, type TopologyBucket } from '../../model/bucket-shape.ts'
import { builtInBucketNames, strongBucketName } from '../../model/names.ts'
import { isRefusal, refusal, type Topology, type TopologyRefusal } from './topology.ts'

export const newBucketProperties: StoredBucketProperties = v.parse(bucketPropertiesShape, {})

/** All buckets in the order of their ids, and the id of the next one. */
export type BucketSet = Pick<Topology, 'buckets' | 'nextBucketId'>

/** Adds the buckets that always exist, if they are missing. */
export function withBuiltInBuckets(set: BucketSet): BucketSet {
  return builtInBucketNames.reduce((before, name) => {
    const { buckets, nextBucketId } = before
    const after = withBucket(
      { buckets, nextBucketId, replicationFactor: Limits.replicationFactorDefault },
      name,
      name === strongBucketName ? { consistency: 'strong' } : {},
    )
    return isRefusal(after) ? before : after
  }, set)
}

/** Creates a bucket or changes its properties. */
export function withBucket(
  { buckets, nextBucketId, replicationFactor }: BucketSet & Pick<Topology, 'replicationFactor'>,
  name: string,
  properties: RequestedBucketProperties,
): BucketSet | TopologyRefusal {
  const present = buckets.find((bucket) => bucket.name === name)
  if (present === undefined && buckets.length >= ClusterLimits.bucketsMax)
    return refusal(
      'TOO_MANY_BUCKETS',
      `Cannot create bucket "${name}": the limit of ${ClusterLimits.bucketsMax} buckets is reached`,
    )
  if (present === undefined && nextBucketId >= hintBucketId)
    return refusal('TOO_MANY_BUCKETS', `Cannot create bucket "${name}": all bucket ids are used`)
  const base: TopologyBucket = present ?? { ...newBucketProperties, id: nextBucketId, name }
  // Ignore an id and a name in `properties`: clients may send back a whole bucket that they have
  // read.
  const bucket = { ...withProperties(base, properties), id: base.id, name }
  if (bucket.consistency === 'strong') {
    // The server's default does not apply to a strong bucket, and its requests never degrade.
    bucket.durability ??= 'sync'
    for (const use of ['r', 'w'] as const)
      if (properties[use] === undefined && bucket[use] === 'prefer-quorum') bucket[use] = 'quorum'
  }
  if (
    present !== undefined &&
    bucket.consistency !== present.consistency &&
    problemOf(bucketShape, bucket) === undefined
  ) {
    const advice = 'create another bucket and copy the keys'
    return refusal(
      'BUCKET_IMMUTABLE',
      `Cannot make the ${present.consistency} bucket "${name}" ${bucket.consistency}: ${advice}`,
    )
  }
  const problem = problemOf(bucketShape, bucket) ?? combinationProblem(bucket, replicationFactor)
  if (problem !== undefined) return refusal('BAD_BUCKET', `Invalid bucket ${problem}`)
  if (present === undefined) {
    return { buckets: [...buckets, bucket], nextBucketId: nextBucketId + 1 }
  }
  if (bucket.conflict !== present.conflict) {
    return refusal(
      'BUCKET_IMMUTABLE',
      `Cannot change the property conflict of bucket "${name}": create another bucket and copy the keys`,
    )
  }
  if (isEqual(bucketShape, bucket, present))
    return refusal('NO_CHANGE', `Cannot change bucket "${name}": it already has these properties`)
  return { buckets: buckets.map((other) => (other === present ? bucket : other)), nextBucketId }
}

/** Deletes a bucket. Its id is retired and never used again. */
export function withoutBucket({ buckets, nextBucketId }: BucketSet, name: string): BucketSet | TopologyRefusal {
  if (builtInBucketNames.includes(name))
    return refusal('BUCKET_NEEDED', `Cannot delete bucket "${name}": it always exists`)
  if (!buckets.some((bucket) => bucket.name === name))
    return refusal('BUCKET_UNKNOWN', `Cannot delete bucket "${name}": it does not exist`)
  return { buckets: buckets.filter((bucket) => bucket.name !== name), nextBucketId }
}

/** Returns a bucket as requests use it: its value size limit is capped at the server's. */
export function bucketInForce(
  bucket: TopologyBucket,
  serverBytesMax: number,
  replicationFactor: number,
): BucketInForce {
  return {
    ...bucket,
    replicationFactor,
    id: bucketIdOf(bucket.id),
    valueBytesMax: Math.min(bucket.valueBytesMax ?? serverBytesMax, serverBytesMax),
    ...(bucket.valueBytesMax === undefined ? {} : { ownValueBytesMax: bucket.valueBytesMax }),
  }
}

/** Returns whether a request for these properties would leave a bucket as it is. */
export function hasProperties(
  { replicationFactor, ownValueBytesMax, ...inForce }: BucketInForce,
  properties: RequestedBucketProperties,
): boolean {
  const bucket = properties.valueBytesMax === null ? { ...inForce, valueBytesMax: ownValueBytesMax } : inForce
  const after = withBucket(
    { buckets: [bucket], nextBucketId: bucket.id + 1, replicationFactor },
    bucket.name,
    properties,
  )
  return isRefusal(after) && after.refused === 'NO_CHANGE'
}

/** Returns the bucket with the requested properties. */
export function withProperties<Bucket extends object>(bucket: Bucket, properties: RequestedBucketProperties): Bucket {
  const requested = Object.entries(properties).filter(([, value]) => value !== undefined)
  // Null stays in a property that must have a value, so that the check refuses it.
  const cleared = (name: string): null | undefined =>
    newBucketProperties[name as keyof StoredBucketProperties] === undefined ? undefined : null
  return { ...bucket, ...Object.fromEntries(requested.map(([name, value]) => [name, value ?? cleared(name)])) }
}

/** Returns which property of a bucket contradicts another one or the replication factor, if any. */
export function combinationProblem(bucket: TopologyBucket, replicationFactor: number): string | undefined {
  if (bucket.nonExclusiveNx && bucket.conflict !== 'merge')
    return 'nonExclusiveNx: only a bucket with conflict=merge takes it'
  if (bucket.consistency === 'strong') return strongProblem(bucket)
  const level = levelAbove(bucket, replicationFactor)
  return level && `${level}: it must be at most the number of replicas, ${replicationFactor}`
}

function strongProblem({ r, w, conflict, durability = 'sync' }: TopologyBucket): string | undefined {
  const problem = (property: string, rule: string): string =>
    `${property}: a strong bucket ${rule}. Leave it out, or use an available bucket`
  if (r !== 'quorum' && r !== 'one') return problem(`r=${r}`, 'reads with quorum or one')
  if (w !== 'quorum') return problem(`w=${w}`, 'always writes with quorum')
  if (conflict !== 'siblings') return problem(`conflict=${conflict}`, 'orders all writes, and has no conflicts')
  return durability === 'sync' ? undefined : problem(`durability=${durability}`, 'always syncs')
}

/** Returns a level of the bucket that needs more than `replicas`, as a text like `w=3`. */
export function levelAbove({ r, w }: TopologyBucket, replicas: number): string | undefined {
  if (typeof r === 'number' && r > replicas) return `r=${r}`
  return typeof w === 'number' && w > replicas ? `w=${w}` : undefined
}
