/**
 * Manages the buckets on the node thread. A change gets a response once the catalog has it and all
 * threads use it. A single node decides changes itself. A cluster decides them in its topology.
 */
import { SunwiseError } from '../base/errors.ts'
import type { BucketProperties } from '../cluster/topology/buckets.ts'
import {
  type BucketChange,
  type BucketSet,
  bucketInForce,
  defaultBucketName,
  withBucket,
  withoutBucket,
} from '../cluster/topology/buckets.ts'
import { errorOfRefusal, isRefusal, type Refusal } from '../cluster/topology/topology.ts'
import type { Bucket } from '../replication/requests.ts'
import type { NodeRecord } from './directory/node-record.ts'

export class BucketRegistry {
  readonly #record: NodeRecord
  readonly #valueBytesMax: number
  readonly #changed: (buckets: readonly Bucket[]) => Promise<void>
  #stored: BucketSet
  /** Resolves when all changes so far have been stored, or have failed. */
  #queue: Promise<unknown> = Promise.resolve()

  /**
   * Decides a change, and resolves when the registry has adopted it. A cluster member replaces this
   * function.
   */
  decide: (change: BucketChange) => Promise<Refusal | undefined> = (change) => this.#apply(change)

  /** `changed` sends the buckets to all threads, and resolves when all of them use the buckets. */
  constructor(record: NodeRecord, valueBytesMax: number, changed: (buckets: readonly Bucket[]) => Promise<void>) {
    this.#record = record
    this.#valueBytesMax = valueBytesMax
    this.#changed = changed
    this.#stored = { buckets: record.buckets().sort((a, b) => a.id - b.id), nextBucketId: record.nextBucketId }
  }

  /** The buckets, each with the value size limit currently in force. */
  get all(): readonly Bucket[] {
    return this.#stored.buckets.map((bucket) => bucketInForce(bucket, this.#valueBytesMax))
  }

  /** The buckets with the properties that were requested. */
  get stored(): BucketSet {
    return this.#stored
  }

  async ensureDefault(): Promise<void> {
    await this.put(defaultBucketName, {})
  }

  async put(name: string, properties: BucketProperties): Promise<{ bucket: Bucket; created: boolean }> {
    // Check only a newly requested limit. A stored limit that is now too large is capped instead.
    const { valueBytesMax } = properties
    if ((valueBytesMax ?? 0) > this.#valueBytesMax) {
      const problem = `valueBytesMax=${valueBytesMax}: it must be 1 to ${this.#valueBytesMax}`
      throw new SunwiseError('BAD_BUCKET', `Invalid bucket ${problem}`)
    }
    const isNamed = (bucket: { readonly name: string }): boolean => bucket.name === name
    let [created, result] = [false, this.#stored]
    await this.#change((before) => {
      const after = withBucket(before, name, properties)
      created = !before.buckets.some(isNamed)
      result = isRefusal(after) ? before : after
      return after
    })
    return { bucket: bucketInForce(result.buckets.find(isNamed)!, this.#valueBytesMax), created }
  }

  delete(name: string): Promise<void> {
    return this.#change((before) => withoutBucket(before, name))
  }

  /** Replaces all buckets by those that the cluster agreed on. */
  async adopt(buckets: BucketSet): Promise<void> {
    await this.#apply(() => buckets)
  }

  async #change(change: BucketChange): Promise<void> {
    const refusal = await this.decide(change)
    if (refusal !== undefined && refusal.refused !== 'NO_CHANGE') throw errorOfRefusal(refusal)
  }

  #apply(change: BucketChange): Promise<Refusal | undefined> {
    const result = this.#queue.then(async () => {
      const after = change(this.#stored)
      if (isRefusal(after)) return after
      const { buckets, nextBucketId } = after
      await this.#record.replaceBuckets(this.#stored, after)
      this.#stored = { buckets, nextBucketId }
      await this.#changed(this.all)
      return undefined
    })
    this.#queue = result.catch(() => undefined)
    return result
  }
}
