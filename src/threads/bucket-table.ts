/**
 * This thread's copy of the bucket table. The node thread, which owns the catalog, makes the
 * changes.
 */
import { SunwiseError } from '../base/errors.ts'
import type { BucketProperties } from '../cluster/topology/buckets.ts'
import type { Requester } from '../cluster/topology/requester.ts'
import type { Bucket, BucketAdmin, Callback } from '../replication/requests.ts'
import type { AdminCalls } from './admin-calls.ts'

export class BucketTable implements BucketAdmin {
  /** Incremented at each change. Code that caches a bucket must then look it up again. */
  version = 0
  /**
   * Returns false if the node may have missed changes in its cluster. A cluster member replaces
   * this function.
   */
  isCurrent: () => boolean = () => true
  #byName: Map<string, Bucket>
  #byId: Map<number, Bucket>
  readonly #calls: AdminCalls

  constructor(buckets: readonly Bucket[], calls: AdminCalls) {
    this.#byName = new Map(buckets.map((bucket) => [bucket.name, bucket]))
    this.#byId = new Map(buckets.map((bucket) => [bucket.id, bucket]))
    this.#calls = calls
  }

  find(name: string): Bucket | undefined {
    return this.#byName.get(name)
  }

  missing(name: string): SunwiseError {
    if (this.isCurrent()) return new SunwiseError('BUCKET_NOT_FOUND', `There is no bucket "${name}"; create it first`)
    const message = `This node knows no bucket "${name}", but may have missed changes in its cluster; try again, or use another node`
    return new SunwiseError('NOT_READY', message)
  }

  all(): readonly Bucket[] {
    return [...this.#byName.values()]
  }

  withId(id: number): Bucket | undefined {
    return this.#byId.get(id)
  }

  put(
    name: string,
    properties: BucketProperties,
    requester: Requester | undefined,
    done: Callback<{ readonly bucket: Bucket; readonly created: boolean }>,
  ): void {
    this.#calls.send({ op: 'putBucket', name, properties, requester }, done)
  }

  delete(name: string, requester: Requester | undefined, done: Callback<undefined>): void {
    this.#calls.send({ op: 'deleteBucket', name, requester }, done)
  }

  replace(buckets: readonly Bucket[]): void {
    this.version++
    this.#byName = new Map(buckets.map((bucket) => [bucket.name, bucket]))
    this.#byId = new Map(buckets.map((bucket) => [bucket.id, bucket]))
  }
}
