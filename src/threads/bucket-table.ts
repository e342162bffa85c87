/** This thread's copy of the bucket table. The node thread, which owns the catalog, makes the changes. */
import { SunwiseError } from '../base/errors.ts'
import type { Clock } from '../env.ts'
import type { RequestedBucketProperties } from '../model/bucket-shape.ts'
import type { BucketAdmin, Callback, MetadataCondition, Requester, ResolvedBucket } from '../model/requests.ts'
import type { AdminCalls } from './admin-calls.ts'
import type { ThreadMetadata } from './messages.ts'

type BucketMetadata = Pick<ThreadMetadata, 'buckets' | 'redisBucket' | 'etagBase'>

export class BucketTable implements BucketAdmin {
  /** Incremented at each change. Code that caches a bucket must then look it up again. */
  version = 0
  redisBucket: string
  etagBase: number
  /** Returns false if the node may have missed changes in its cluster. */
  #isCurrent: () => boolean = () => true
  #byName: Map<string, ResolvedBucket>
  readonly #calls: AdminCalls

  constructor({ buckets, redisBucket, etagBase }: BucketMetadata, calls: AdminCalls) {
    this.#byName = new Map(buckets.map((bucket) => [bucket.name, bucket]))
    this.redisBucket = redisBucket
    this.etagBase = etagBase
    this.#calls = calls
  }

  /**
   * Call this if the node is a cluster member. After the monotonic time `currentUntilMs`, it may
   * have missed new buckets, so `missing` no longer claims that a bucket does not exist.
   */
  attachMember(status: { readonly currentUntilMs: number }, clock: Clock): void {
    this.#isCurrent = () => clock.monotonicMs() < status.currentUntilMs
  }

  find(name: string): ResolvedBucket | undefined {
    return this.#byName.get(name)
  }

  missing(name: string): SunwiseError {
    if (this.#isCurrent()) return new SunwiseError('BUCKET_NOT_FOUND', `There is no bucket "${name}"; create it first`)
    const message = `This node knows no bucket "${name}", but may have missed changes in its cluster; try again, or use another node`
    return new SunwiseError('NOT_READY', message)
  }

  all(): readonly ResolvedBucket[] {
    return [...this.#byName.values()]
  }

  put(
    name: string,
    properties: RequestedBucketProperties,
    requester: Requester | undefined,
    done: Callback<{ readonly bucket: ResolvedBucket; readonly created: boolean }>,
    condition?: MetadataCondition,
  ): void {
    this.#calls.send({ op: 'putBucket', name, properties, requester, condition }, done)
  }

  delete(
    name: string,
    requester: Requester | undefined,
    done: Callback<undefined>,
    condition?: MetadataCondition,
  ): void {
    this.#calls.send({ op: 'deleteBucket', name, requester, condition }, done)
  }

  setRedisBucket(name: string, requester: Requester | undefined, done: Callback<undefined>): void {
    this.#calls.send({ op: 'setRedisBucket', name, requester }, done)
  }

  raiseETags(backedUp: number, requester: Requester | undefined, done: Callback<undefined>): void {
    this.#calls.send({ op: 'raiseETags', backedUp, requester }, done)
  }

  replace({ buckets, redisBucket, etagBase }: BucketMetadata): void {
    this.version++
    this.etagBase = etagBase
    this.redisBucket = redisBucket
    this.#byName = new Map(buckets.map((bucket) => [bucket.name, bucket]))
  }
}
