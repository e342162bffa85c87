/** The rules for changing buckets. topology-shapes.ts declares their properties. */
import * as v from 'valibot'
import { type BucketId, bucketIdOf } from '../../base/ids.ts'
import { isEqual, problemOf } from '../../base/shape.ts'
import { hintBucketId, Limits } from '../../config.ts'
import { builtInBucketNames, strongBucketName } from '../names.ts'
import { isRefusal, type Refusal, refusal, type Topology, type TopologyBucket } from './topology.ts'
import { bucketPropertiesShape, bucketShape, levelRule } from './topology-shapes.ts'

type Properties = Omit<TopologyBucket, 'id' | 'name'>

/**
 * Requested properties of a bucket. Undefined leaves a property as it is. Null clears it, so that
 * the server's default applies if there is one.
 */
export type BucketProperties = {
  readonly [Name in keyof Properties]?:
    | Properties[Name]
    | undefined
    | (undefined extends Properties[Name] ? null : never)
}

export const newBucketProperties: Properties = v.parse(bucketPropertiesShape, {})

/** All buckets in the order of their ids, and the id of the next one. */
export type BucketSet = Pick<Topology, 'buckets' | 'nextBucketId'>

/** Adds the buckets that always exist, if they are missing. */
export function withBuiltInBuckets(set: BucketSet): BucketSet {
  return builtInBucketNames.reduce((before, name) => {
    const after = withBucket(before, name, name === strongBucketName ? { consistency: 'strong' } : {})
    return isRefusal(after) ? before : after
  }, set)
}

/** Creates a bucket or changes its properties. */
export function withBucket(
  { buckets, nextBucketId }: BucketSet,
  name: string,
  properties: BucketProperties,
): BucketSet | Refusal {
  const present = buckets.find((bucket) => bucket.name === name)
  if (present === undefined && buckets.length >= Limits.bucketsMax)
    return refusal(
      'TOO_MANY_BUCKETS',
      `Cannot create bucket "${name}": the limit of ${Limits.bucketsMax} buckets is reached`,
    )
  if (present === undefined && nextBucketId >= hintBucketId)
    return refusal('TOO_MANY_BUCKETS', `Cannot create bucket "${name}": all bucket ids are used`)
  const base: TopologyBucket = present ?? { ...newBucketProperties, id: nextBucketId, name }
  // Ignore an id and a name in `properties`: clients may send back a whole bucket that they have
  // read.
  const bucket = { ...withProperties(base, properties), id: base.id, name }
  // The server's default does not apply to a strong bucket.
  if (bucket.consistency === 'strong') bucket.durability ??= 'sync'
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
  const problem = bucketProblem(bucket)
  if (problem !== undefined) return refusal('BAD_BUCKET', `Invalid bucket ${problem}`)
  if (present === undefined) {
    return { buckets: [...buckets, bucket], nextBucketId: nextBucketId + 1 }
  }
  if (bucket.n !== present.n || bucket.conflict !== present.conflict) {
    return refusal(
      'BUCKET_IMMUTABLE',
      `Cannot change n or conflict of bucket "${name}": create another bucket and copy the keys`,
    )
  }
  if (isEqual(bucketShape, bucket, present))
    return refusal('NO_CHANGE', `Cannot change bucket "${name}": it already has these properties`)
  return { buckets: buckets.map((other) => (other === present ? bucket : other)), nextBucketId }
}

/** Deletes a bucket. Its id is retired and never used again. */
export function withoutBucket({ buckets, nextBucketId }: BucketSet, name: string): BucketSet | Refusal {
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
): TopologyBucket & { readonly id: BucketId; readonly valueBytesMax: number } {
  return {
    ...bucket,
    id: bucketIdOf(bucket.id),
    valueBytesMax: Math.min(bucket.valueBytesMax ?? serverBytesMax, serverBytesMax),
  }
}

/** Returns the bucket with the requested properties. */
export function withProperties<Bucket extends object>(bucket: Bucket, properties: BucketProperties): Bucket {
  const requested = Object.entries(properties).filter(([, value]) => value !== undefined)
  // Null stays in a property that must have a value, so that the check refuses it.
  const cleared = (name: string): null | undefined =>
    newBucketProperties[name as keyof Properties] === undefined ? undefined : null
  return { ...bucket, ...Object.fromEntries(requested.map(([name, value]) => [name, value ?? cleared(name)])) }
}

/** Returns what is wrong with a bucket, or undefined. */
export function bucketProblem(bucket: TopologyBucket): string | undefined {
  return problemOf(bucketShape, bucket) ?? combinationProblem(bucket)
}

/** Returns which property of a bucket contradicts another one, or undefined. */
export function combinationProblem(bucket: TopologyBucket): string | undefined {
  return bucket.consistency === 'strong' ? strongProblem(bucket) : levelProblem(bucket)
}

function strongProblem({ r, w, sloppy, conflict, durability = 'sync' }: TopologyBucket): string | undefined {
  const problem = (property: string, rule: string): string =>
    `${property}: a strong bucket ${rule}. Leave it out, or use an available bucket`
  if (r !== 'quorum' && r !== 'one') return problem(`r=${r}`, 'reads with quorum or one')
  if (w !== 'quorum') return problem(`w=${w}`, 'always writes with quorum')
  if (sloppy) return problem('sloppy=true', 'writes only to its replicas')
  if (conflict === 'lww') return problem('conflict=lww', 'orders all writes, and has no conflicts')
  return durability === 'sync' ? undefined : problem(`durability=${durability}`, 'always syncs')
}

function levelProblem({ n, r, w }: TopologyBucket): string | undefined {
  if (typeof r === 'number' && r > n) return `r=${r}: ${levelRule}`
  return typeof w === 'number' && w > n ? `w=${w}: ${levelRule}` : undefined
}
