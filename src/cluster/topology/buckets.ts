/** The properties that a bucket may have, and the rules for changing buckets. */
import { type BucketId, bucketIdOf } from '../../base/ids.ts'
import { hintBucketId, Limits } from '../../config.ts'
import { type BucketLevel, type Refusal, refusal, type Topology, type TopologyBucket } from './topology.ts'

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

/** The bucket that always exists. */
export const defaultBucketName = 'default'

export const newBucketProperties = {
  n: 3,
  r: 'quorum',
  w: 'quorum',
  sloppy: false,
  conflict: 'siblings',
  durability: undefined,
  ttlMs: undefined,
  valueBytesMax: undefined,
} as const satisfies Omit<TopologyBucket, 'id' | 'name'>

/** All buckets in the order of their ids, and the id of the next one. */
export type BucketSet = Pick<Topology, 'buckets' | 'nextBucketId'>
export type BucketChange = (before: BucketSet) => BucketSet | Refusal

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
  const names = Object.keys(newBucketProperties) as (keyof BucketProperties)[]
  if (names.every((property) => bucket[property] === present[property]))
    return refusal('NO_CHANGE', `Cannot change bucket "${name}": it already has these properties`)
  return { buckets: buckets.map((other) => (other === present ? bucket : other)), nextBucketId }
}

/** Deletes a bucket. Its id is retired and never used again. */
export function withoutBucket({ buckets, nextBucketId }: BucketSet, name: string): BucketSet | Refusal {
  if (name === defaultBucketName)
    return refusal('BUCKET_NEEDED', `Cannot delete bucket "${defaultBucketName}": it always exists`)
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
  const asked = Object.entries(properties).filter(([, value]) => value !== undefined)
  return { ...bucket, ...Object.fromEntries(asked.map(([name, value]) => [name, value ?? undefined])) }
}

export const bucketNameRule = `1 to ${Limits.bucketNameBytesMax} of A-Z a-z 0-9 . _ -, without a dot at the end`

/** A name is a segment of a URL path. Proxies resolve `.` and `..`, and some remove a last dot. */
export function isBucketName(name: string): boolean {
  return name.length <= Limits.bucketNameBytesMax && /^[A-Za-z0-9._-]*[A-Za-z0-9_-]$/.test(name)
}

/**
 * Returns what is wrong with a bucket, or undefined. `bytesMax` is the limit of `valueBytesMax`.
 */
export function bucketProblem(
  bucket: Omit<TopologyBucket, 'id'>,
  bytesMax: number = Limits.valueBytesMax,
): string | undefined {
  const { name, n, r, w, sloppy, conflict, durability, ttlMs, valueBytesMax } = bucket
  if (!isBucketName(name)) {
    return `name "${name.slice(0, 200)}": use ${bucketNameRule}`
  }
  if (!isWhole(n, 1, Limits.replicasMax)) return `n=${n}: it must be 1 to ${Limits.replicasMax}`
  if (!isLevel(r, n)) return `r=${r}: it must be one, quorum, all, or 1 to n`
  if (!isLevel(w, n)) return `w=${w}: it must be one, quorum, all, or 1 to n`
  if (typeof sloppy !== 'boolean') return `sloppy=${String(sloppy)}: it must be true or false`
  if (conflict !== 'siblings' && conflict !== 'lww') return `conflict=${String(conflict)}: it must be siblings or lww`
  if (durability !== undefined && !['sync', 'interval', 'os'].includes(durability)) {
    return `durability=${String(durability)}: it must be sync, interval or os`
  }
  if (ttlMs !== undefined && !isWhole(ttlMs, 1, Limits.ttlMsMax)) {
    return `ttl=${ttlMs}: it must be a whole number of milliseconds from 1 to ${Limits.ttlMsMax}`
  }
  if (valueBytesMax !== undefined && !isWhole(valueBytesMax, 1, bytesMax)) {
    return `valueBytesMax=${valueBytesMax}: it must be 1 to ${bytesMax}`
  }
  return undefined
}

function isLevel(level: BucketLevel, n: number): boolean {
  return level === 'one' || level === 'quorum' || level === 'all' || (typeof level === 'number' && isWhole(level, 1, n))
}

function isWhole(value: number, least: number, most: number): boolean {
  return Number.isInteger(value) && value >= least && value <= most
}
