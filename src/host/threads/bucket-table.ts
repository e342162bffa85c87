/**
 * This thread's copy of the bucket table. The node thread, which owns the catalog, makes the
 * changes.
 */
import { SunwiseError } from '../../base/errors.ts'
import type { BucketProperties } from '../../cluster/topology/buckets.ts'
import type { Bucket, BucketAdmin, Callback } from '../../replication/requests.ts'
import type { AdminRequest, FromThread } from './messages.ts'
import { errorOf } from './thread-errors.ts'

export class BucketTable implements BucketAdmin {
  /** Incremented at each change. Code that caches a bucket must then look it up again. */
  version = 0
  /** Returns false if the node may have missed changes in its cluster. A member replaces it. */
  isCurrent: () => boolean = () => true
  #byName: Map<string, Bucket>
  #byId: Map<number, Bucket>
  readonly #post: (message: FromThread) => void
  readonly #waiting = new Map<number, Callback<unknown>>()
  #nextId = 1
  #failure: SunwiseError | undefined

  constructor(buckets: readonly Bucket[], post: (message: FromThread) => void) {
    this.#byName = new Map(buckets.map((bucket) => [bucket.name, bucket]))
    this.#byId = new Map(buckets.map((bucket) => [bucket.id, bucket]))
    this.#post = post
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
    done: Callback<{ readonly bucket: Bucket; readonly created: boolean }>,
  ): void {
    this.#sendRequest({ op: 'putBucket', name, properties }, done as Callback<unknown>)
  }

  delete(name: string, done: Callback<undefined>): void {
    this.#sendRequest({ op: 'deleteBucket', name }, done as Callback<unknown>)
  }

  replace(buckets: readonly Bucket[]): void {
    this.version++
    this.#byName = new Map(buckets.map((bucket) => [bucket.name, bucket]))
    this.#byId = new Map(buckets.map((bucket) => [bucket.id, bucket]))
  }

  /** Changes in progress. */
  get waitingCount(): number {
    return this.#waiting.size
  }

  /** Fails all pending and later changes, because the node thread has ended or is stopping. */
  fail(error: SunwiseError): void {
    this.#failure = error
    for (const done of this.#waiting.values()) {
      done(new SunwiseError(error.code, error.message, { outcome: 'unknown' }), undefined)
    }
    this.#waiting.clear()
  }

  settle(id: number, error: { code: SunwiseError['code']; message: string } | undefined, result: unknown): void {
    const done = this.#waiting.get(id)
    this.#waiting.delete(id)
    if (error !== undefined) done?.(errorOf(error), undefined)
    else done?.(undefined, result)
  }

  #sendRequest(request: AdminRequest, done: Callback<unknown>): void {
    if (this.#failure !== undefined) return done(this.#failure, undefined)
    if (this.#waiting.size >= 64) {
      return done(
        new SunwiseError('OVERLOADED', 'Cannot change buckets now: 64 changes are in progress; try again'),
        undefined,
      )
    }
    const id = this.#nextId++
    this.#waiting.set(id, done)
    this.#post({ type: 'admin', id, request })
  }
}
