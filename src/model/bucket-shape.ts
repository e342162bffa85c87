/**
 * The properties of a bucket. They are part of the topology, so a change needs a new cluster
 * version (CONTRIBUTING.md). cluster/topology/buckets.ts has the rules for changing them.
 */
import * as v from 'valibot'
import type { BucketId } from '../base/ids.ts'
import { flag, type Infer, integer, maybe, oneOf, textWhere, u32 } from '../base/shape.ts'
import { Limits } from '../config.ts'
import { bucketNameRule, isBucketName, levelNames } from './names.ts'

export const replicaCount = integer(1, Limits.replicasMax)
const levelRule = `it must be ${levelNames.join(', ')}, or 1 to the number of replicas`
const level = v.union([oneOf(levelNames), replicaCount], levelRule)

/** What users can set for a bucket, with the defaults for a new one. */
export const bucketPropertiesShape = v.object({
  /** In a `strong` bucket a leader orders the writes of a key (buckets/strong/). */
  consistency: v.optional(oneOf(['available', 'strong']), 'available'),
  /** The levels of reads and writes (model/requests.ts). In a strong bucket, the default is `quorum`. */
  r: v.optional(level, 'prefer-quorum'),
  w: v.optional(level, 'prefer-quorum'),
  conflict: v.optional(oneOf(['siblings', 'lww', 'merge']), 'siblings'),
  /** Undefined: the server's default. */
  durability: maybe(oneOf(['sync', 'interval', 'os'])),
  /** Default time to live of the bucket's values. Undefined: they do not expire. */
  ttlMs: maybe(integer(1, Limits.ttlMsMax)),
  /** Undefined: the server's default. */
  valueBytesMax: maybe(integer(1, Limits.valueBytesMax)),
  /** If true, a Redis `MULTI`, `MSET` or `RENAME` that cannot be atomic runs step by step, and is not refused. */
  nonAtomicMulti: v.optional(flag, false),
  /** If true, a merging bucket allows Redis `SET NX`, although two clients can both win it. */
  nonExclusiveNx: v.optional(flag, false),
})

export const bucketName = textWhere(isBucketName, `use ${bucketNameRule}`)

export const bucketShape = v.object({ id: u32, name: bucketName, ...bucketPropertiesShape.entries })

export type TopologyBucket = Infer<typeof bucketShape>
export type StoredBucketProperties = Omit<TopologyBucket, 'id' | 'name'>

/**
 * Requested properties of a bucket. Undefined leaves a property as it is. Null clears it, so that
 * the server's default applies if there is one.
 */
export type RequestedBucketProperties = {
  readonly [Name in keyof StoredBucketProperties]?:
    | StoredBucketProperties[Name]
    | undefined
    | (undefined extends StoredBucketProperties[Name] ? null : never)
}

/** A bucket together with the limits that the server and the cluster set for its requests. */
export type BucketInForce = TopologyBucket & {
  readonly id: BucketId
  readonly valueBytesMax: number
  /** The bucket's own setting, if it has one. */
  readonly ownValueBytesMax?: number
  /** The cluster's setting, which limits `r` and `w`. Only the replica map knows a key's replicas. */
  readonly replicationFactor: number
}
