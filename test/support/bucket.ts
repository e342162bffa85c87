import { bucketIdOf } from '../../src/base/ids.ts'
import { newBucketProperties } from '../../src/cluster/topology/buckets.ts'
import { Limits } from '../../src/config.ts'
import type { ResolvedBucket } from '../../src/model/requests.ts'

/** Returns a bucket with the properties of a new one, except for `parts`. */
export const bucketOf = (parts: Partial<ResolvedBucket> = {}): ResolvedBucket => ({
  id: bucketIdOf(1),
  name: 'default',
  ...newBucketProperties,
  valueBytesMax: Limits.valueBytesDefault,
  replicationFactor: Limits.replicationFactorDefault,
  ...parts,
})
