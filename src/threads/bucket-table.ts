/** This thread's copy of the bucket table. The node thread, which owns the catalog, makes the changes. */
import { SunwiseError } from '../base/errors.ts'
import type { Clock } from '../env.ts'
import { notJoined } from '../member/lifecycle/bootstrap-messages.ts'
import type { MemberStatus } from '../member/lifecycle/lifecycle-options.ts'
import type { RequestedBucketProperties } from '../model/bucket-shape.ts'
import type { BucketAdmin, Callback, MetadataCondition, Requester, ResolvedBucket } from '../model/requests.ts'
import type { AdminCalls } from './admin-calls.ts'
import type { ThreadMetadata } from './messages.ts'

type BucketMetadata = Pick<ThreadMetadata, 'knowsStore' | 'buckets' | 'redisBucket' | 'etagBase'>

/** The state of a cluster member, as a thread sees it. */
export type MemberProgress = { readonly memberStatus: MemberStatus; readonly currentUntilMs: number }

export class BucketTable implements BucketAdmin {
  /** Incremented at each change. Code that caches a bucket must then look it up again. */
  version = 0
  redisBucket = ''
  etagBase = 0
  /** Returns false if the node may have missed changes in its cluster. */
  #isCurrent: () => boolean = () => true
  #notJoined = (): SunwiseError => notJoined('waiting', '')
  /** Undefined while a member does not know its cluster. */
  #byName: Map<string, ResolvedBucket> | undefined
  readonly #calls: AdminCalls

  constructor(initial: BucketMetadata, calls: AdminCalls) {
    this.#calls = calls
    this.replace(initial)
  }

  /**
   * Call this if the node is a cluster member. After the monotonic time `currentUntilMs`, it may
   * have missed new buckets, so `missing` no longer claims that a bucket does not exist.
   * `initCommand` would found a cluster at this node.
   */
  attachMember(state: MemberProgress, clock: Clock, initCommand = ''): void {
    this.#isCurrent = () => clock.monotonicMs() < state.currentUntilMs
    this.#notJoined = () => notJoined(state.memberStatus, initCommand)
  }

  find(name: string): ResolvedBucket | undefined {
    return this.#byName?.get(name)
  }

  missing(name: string): SunwiseError {
    if (this.#byName === undefined) return this.#notJoined()
    if (this.#isCurrent()) return new SunwiseError('BUCKET_NOT_FOUND', `There is no bucket "${name}"; create it first`)
    const message = `This node knows no bucket "${name}", but may have missed changes in its cluster; try again, or use another node`
    return new SunwiseError('NOT_READY', message)
  }

  all(): readonly ResolvedBucket[] {
    if (this.#byName === undefined) throw this.#notJoined()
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

  replace({ knowsStore, buckets, redisBucket, etagBase }: BucketMetadata): void {
    this.version++
    this.etagBase = etagBase
    this.redisBucket = redisBucket
    this.#byName = knowsStore ? new Map(buckets.map((bucket) => [bucket.name, bucket])) : undefined
  }
}
