/** The buckets of a node in a map, for tests of the front end. */
import { SunwiseError } from '../../../src/base/errors.ts'
import { bucketIdOf } from '../../../src/base/ids.ts'
import { withProperties } from '../../../src/cluster/topology/buckets.ts'
import type { RequestedBucketProperties } from '../../../src/model/bucket-shape.ts'
import type { BucketAdmin, Callback, ResolvedBucket } from '../../../src/model/requests.ts'
import { bucketOf } from '../../support/bucket.ts'

export class FakeBuckets implements BucketAdmin {
  redisBucket = 'db0'
  readonly #buckets = new Map<string, ResolvedBucket>()

  constructor() {
    this.#create('default', {})
  }

  #create(name: string, properties: RequestedBucketProperties): ResolvedBucket {
    const made = bucketOf({ id: bucketIdOf(this.#buckets.size + 1), name, valueBytesMax: 1024 * 1024 })
    const bucket = withProperties(made, properties)
    this.#buckets.set(name, bucket)
    return bucket
  }

  find(name: string): ResolvedBucket | undefined {
    return this.#buckets.get(name)
  }

  all(): readonly ResolvedBucket[] {
    return [...this.#buckets.values()]
  }

  missing(name: string): SunwiseError {
    return new SunwiseError('BUCKET_NOT_FOUND', `There is no bucket "${name}"; create it first`)
  }

  put(
    name: string,
    properties: RequestedBucketProperties,
    _requester: unknown,
    done: Parameters<BucketAdmin['put']>[3],
  ): void {
    const present = this.#buckets.get(name)
    if (present === undefined) {
      done(undefined, { bucket: this.#create(name, properties), created: true })
      return
    }
    if (properties.conflict !== undefined && properties.conflict !== present.conflict) {
      done(new SunwiseError('CONFLICT', 'conflict cannot change'), undefined)
      return
    }
    const bucket = withProperties(present, properties)
    this.#buckets.set(name, bucket)
    done(undefined, { bucket, created: false })
  }

  setRedisBucket(name: string, _requester: unknown, done: Callback<undefined>): void {
    this.redisBucket = name
    done(undefined, undefined)
  }

  etagBase = 0

  raiseETags(backedUp: number, _requester: unknown, done: Callback<undefined>): void {
    this.etagBase = Math.max(this.etagBase, backedUp) + 1
    done(undefined, undefined)
  }

  delete(name: string, _requester: unknown, done: Callback<undefined>): void {
    if (name === 'default') {
      done(new SunwiseError('CONFLICT', 'The bucket default cannot be deleted'), undefined)
      return
    }
    this.#buckets.delete(name)
    done(undefined, undefined)
  }
}
