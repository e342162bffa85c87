/**
 * Admits the requests that this node received from its clients. A request waits until the node has
 * capacity for it, and then goes to the coordinator for its kind of bucket (kind.ts), which
 * runs it on the replicas of its key. A cluster member has one `Coordinator`, on its node thread.
 *
 * The class has no thread: the caller submits requests, and drives them with `tick`.
 */

import type { SunwiseError } from '../base/errors.ts'
import { ByteBudget } from '../base/memory/byte-budget.ts'
import { Relays } from '../cluster/coordinator/relays.ts'
import { type CoordinatorOptions, type CoordinatorParts, noSettlements } from '../cluster/coordinator-parts.ts'
import { countOf } from '../cluster/masks.ts'
import { checkLevel, levelCodeOf } from '../cluster/quorum.ts'
import type { ScopeKind } from '../cluster/replica/replica-map.ts'
import { ReplicaWaits } from '../cluster/replica-waits.ts'
import { bucketDeleted, bucketsChanged } from '../cluster/request-errors.ts'
import { ResponseTimes } from '../cluster/response-times.ts'
import { SiteLinks } from '../cluster/site-links.ts'
import { Limits, ThreadLimits } from '../config.ts'
import { FrameKind } from '../engine/frames/frame.ts'
import { KeyRecord } from '../engine/frames/key-record.ts'
import { OperationPool } from '../engine/frames/operation.ts'
import type { Handler, RequestFrame, Service } from '../engine/frames/request-frame.ts'
import type { ResolvedBucket } from '../model/requests.ts'
import { ActorRegistry } from '../model/versions/actor-registry.ts'
import { availableCoordinator } from './available/coordinator.ts'
import { CoordinatorQueue, hasCapacity, smallFrameBytesMax, tooManyRequests } from './coordinator-queue.ts'
import { type BucketCoordinator, type ByKind, forKind } from './kind.ts'
import { mergingCoordinator } from './merging/coordinator.ts'
import { type StrongCoordinator, type StrongOptions, strongCoordinator } from './strong/coordinator.ts'

/** Up to which multiple of the budget each kind of request may start. */
const Share = {
  /** Requests that need another site could pile up behind a slow link, and delay all others. */
  far: 1 / 2,
  near: 1,
  /**
   * Requests that a coordinator has admitted, and passed on. Without a reserve for them, nodes that
   * are full of requests for each other would deadlock.
   */
  forwarded: 3 / 2,
} as const

export class Coordinator implements Service {
  readonly kinds: ByKind<BucketCoordinator> & { readonly strong: StrongCoordinator }
  /** `siteLinks` sends records to other sites. `relays` replicates their records within this site. */
  readonly siteLinks: SiteLinks
  readonly relays: Relays
  readonly parts: CoordinatorParts
  readonly #pools: { tick(nowMs: number): void }[] = []
  readonly #near: CoordinatorQueue
  readonly #far: CoordinatorQueue

  constructor(options: CoordinatorOptions & StrongOptions) {
    const actors = new ActorRegistry()
    const budget = new ByteBudget(options.pendingBytesMax ?? ThreadLimits.pendingBytesMax)
    this.siteLinks = new SiteLinks(options)
    const parts: CoordinatorParts & StrongOptions = {
      ...options,
      actors,
      budget,
      record: new KeyRecord(actors),
      readTimes: new ResponseTimes(),
      replicaWaits: new ReplicaWaits(),
      settledReads: noSettlements(),
      confirmations: { dots: 0 },
      siteLinks: this.siteLinks,
      refusal: (bytes) => (hasCapacity(budget, bytes, Share.forwarded) ? undefined : tooManyRequests()),
      poolOf: (create, own = budget) => {
        const pool = new OperationPool(create, own)
        this.#pools.push(pool)
        return pool
      },
    }
    this.parts = parts
    this.#near = new CoordinatorQueue(parts, Share.near)
    this.#far = new CoordinatorQueue(parts, Share.far)
    this.relays = new Relays(parts)
    this.kinds = {
      available: availableCoordinator(parts),
      merging: mergingCoordinator(parts),
      strong: strongCoordinator(parts),
    }
  }

  /** Number of unfinished requests, including completed writes that still wait for replicas. */
  get pendingCount(): number {
    return this.parts.budget.requests + this.waitingCount
  }

  /** Number of requests that wait for capacity. */
  get waitingCount(): number {
    return this.#near.size + this.#far.size
  }

  /** Returns which replicas the reads of a bucket use by default. Undefined if there is no such bucket. */
  readScopeOf(bucketId: number): ScopeKind | undefined {
    const bucket = this.parts.bucketOf(bucketId)
    return bucket && forKind<BucketCoordinator>(bucket, this.kinds).scopeOf(levelCodeOf(bucket.r))
  }

  /** Runs a request of the router, which has checked it. */
  submit(frame: RequestFrame, handler: Handler, token: number): void {
    // The router has its own copy of the buckets, which may be older or newer than the topology. So
    // the bucket may be missing here, or be of another kind.
    const bucket = this.parts.bucketOf(frame.bucketId)
    if (bucket === undefined) return handler.onResult(bucketDeleted(frame.bucketId), token)
    const coordinator = forKind<BucketCoordinator>(bucket, this.kinds)
    const service = coordinator.serviceOf(frame)
    const problem = this.#checkLevel(frame, bucket)
    if (problem !== undefined || service === undefined) return handler.onResult(problem ?? bucketsChanged(), token)
    // Most requests would start at once in either queue, so there is no need to look up their
    // replica plan.
    const isPlain = frame.bytes <= smallFrameBytesMax && this.waitingCount === 0
    if (isPlain && hasCapacity(this.parts.budget, frame.bytes, Share.far)) return service.submit(frame, handler, token)
    // Loads have their own limits. In a queue, they would fill the window for the writes of other clients.
    if (frame.kind === FrameKind.load) return service.submit(frame, handler, token)
    // Both are bit masks of replicas: those that a write goes to, and those in this site.
    const { writers, near } = this.parts.replicaPlans.of(frame.partition, coordinator.scopeOf(frame.level))
    const queue = (writers & ~near) === 0 ? this.#near : this.#far
    queue.submit(service, frame, handler, token)
  }

  /** Checks a level against the number of replicas that the key has now. */
  #checkLevel(
    { level, kind, partition }: RequestFrame,
    { replicationFactor }: ResolvedBucket,
  ): SunwiseError | undefined {
    // Only a number of replicas can be too high. 0 and the codes above `replicasMax` stand for
    // named levels, such as `quorum`, which adapt to the number of replicas.
    if (level <= 1 || level > Limits.replicasMax) return undefined
    const { groups, readGroups } = this.parts.replicaPlans.of(partition, 'site')
    const isRead = kind === FrameKind.read
    // A request must meet its level in each group of replicas, so the smallest one decides. While a
    // partition moves, its old replicas are one group and its new ones another.
    const replicas = Math.min(...(isRead ? readGroups : groups).map(countOf))
    return checkLevel(level, replicationFactor, replicas, isRead ? 'r' : 'w')
  }

  /** Handles deadlines, retries and hedges, and starts waiting requests. */
  tick(): void {
    const nowMs = this.parts.pauses.poll()
    for (const pool of this.#pools) pool.tick(nowMs)
    for (const kind of Object.values(this.kinds)) kind.tick?.(nowMs)
    this.siteLinks.tick(nowMs)
    this.#far.tick()
    this.#near.tick()
  }
}
