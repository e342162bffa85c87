/**
 * Runs the entries that this node received from its clients on a quorum of their keys' replicas
 * (Dynamo, DeCandia et al., SOSP 2007). A cluster member has one coordinator, on its node thread.
 *
 *     read    R replicas that agree complete it (reads.ts)
 *     write   one replica applies it, and W acks complete it (writes.ts, replications.ts)
 *             In a merging bucket, the writes of a key share rounds (edits.ts)
 *     apply   goes to the leader of its partition (../strong/leader-requests.ts)
 *
 * The leader of this node uses the same reads and replications, with its terms. Other sites get the
 * records in the background (../site-links.ts).
 *
 * The class has no thread: the caller submits entries, and drives them with `tick`.
 */
import { ByteBudget } from '../base/byte-budget.ts'
import { SunwiseError } from '../base/errors.ts'
import type { Handler, KeyEntry, Service } from '../batch/entry.ts'
import { EntryFlag } from '../batch/entry.ts'
import { FrameKind } from '../batch/frame.ts'
import { OperationPool } from '../batch/operation.ts'
import { Limits } from '../config.ts'
import { ReadServices } from '../replication/coordinator/quorum-read.ts'
import { Replications } from '../replication/coordinator/replications.ts'
import type { CoordinatorOptions, CoordinatorParts } from '../replication/coordinator-parts.ts'
import { countOf } from '../replication/masks.ts'
import { PauseGuard } from '../replication/pause-guard.ts'
import { checkLevel } from '../replication/quorum.ts'
import { scopeOfLevelCode } from '../replication/replica/routes.ts'
import { bucketNotHere } from '../replication/request-errors.ts'
import type { ResolvedBucket } from '../replication/requests.ts'
import { SiteLinks } from '../replication/site-links.ts'
import { ActorRegistry } from '../versions/actor-registry.ts'
import { AvailableReads } from './available/reads.ts'
import { Writes } from './available/writes.ts'
import { Edits } from './merging/edits.ts'
import { ReadBeforeEdit } from './merging/read-before-edit.ts'
import { Leader, type LeaderOptions } from './strong/leader.ts'
import { LeaderRequests, type LeaderRequestsOptions } from './strong/leader-requests.ts'
import { Prepares } from './strong/prepare.ts'
import { StrongRead } from './strong/strong-read.ts'

export class Coordinator implements Service {
  readonly leader: Leader
  readonly siteLinks: SiteLinks
  /** Replicates the records that other sites send to this node. */
  readonly relays: Service = { submit: (entry, handler, token) => this.#replications.relay(entry, handler, token) }
  readonly settledReads: Readonly<ReadServices['settled']>
  readonly #parts: CoordinatorParts
  readonly #reads: AvailableReads
  readonly #readsBeforeWrites: AvailableReads
  readonly #readsBeforeEdits: OperationPool<ReadBeforeEdit>
  readonly #strongReads: OperationPool<StrongRead>
  readonly #prepares: Prepares
  readonly #replications: Replications
  readonly #writes: Writes
  readonly #edits: Edits
  readonly #leaderRequests: LeaderRequests

  constructor(options: CoordinatorOptions & LeaderOptions & LeaderRequestsOptions) {
    this.siteLinks = new SiteLinks(options)
    const parts = {
      ...options,
      siteLinks: this.siteLinks,
      actors: new ActorRegistry(),
      budget: new ByteBudget(options.pendingBytesMax ?? Limits.pendingBytesMax),
      pauses: new PauseGuard(options.clock),
      refusal: (bytes: number) => this.#refusal(bytes),
    }
    this.#parts = parts
    this.#leaderRequests = new LeaderRequests(parts, {
      submit: (entry, handler, token) => this.leader.submit(entry, handler, token),
    })
    const services = new ReadServices(parts.actors)
    this.settledReads = services.settled
    this.#reads = new AvailableReads(parts, services, 'forClients')
    this.#readsBeforeWrites = new AvailableReads(parts, services, 'beforeWrites')
    this.#readsBeforeEdits = new OperationPool(() => new ReadBeforeEdit(parts, services), parts.budget)
    this.#strongReads = new OperationPool(() => new StrongRead(parts, services, this.#leaderRequests), parts.budget)
    this.#prepares = new Prepares(parts, services)
    this.#replications = new Replications(parts)
    this.#writes = new Writes(parts, this.#readsBeforeWrites, this.#replications)
    this.#edits = new Edits(parts, this.#readsBeforeEdits, this.#replications)
    this.leader = new Leader(parts, this.#prepares, this.#replications)
  }

  /** Number of unfinished requests, including completed writes that still wait for replicas. */
  get pendingCount(): number {
    return this.#parts.budget.requests
  }

  /** Memory that unfinished requests hold. */
  get pendingBytes(): number {
    return this.#parts.budget.bytes
  }

  /** Runs an entry of the router, which has checked it. */
  submit(entry: KeyEntry, handler: Handler, token: number): void {
    // The router's copy of the bucket may be older or newer than the topology.
    const bucket = this.#parts.bucketOf(entry.bucketId)
    const problem =
      bucket === undefined
        ? bucketNotHere(entry.bucketId, true)
        : (this.#checkLevel(entry, bucket) ?? this.#refusal(entry.bytes) ?? this.#farRefusal(entry, bucket))
    if (problem !== undefined) handler.onResult(problem, token)
    else if (entry.has(EntryFlag.inTerm)) this.#strongReads.submit(entry, handler, token)
    else if (entry.kind === FrameKind.read) this.#reads.submit(entry, handler, token)
    else if (entry.kind !== FrameKind.write) this.#leaderRequests.submit(entry, handler, token)
    else if (bucket!.conflict === 'merge') this.#edits.submit(entry, handler, token)
    else this.#writes.submit(entry, handler, token)
  }

  /** Checks a level against the number of replicas that the key has now. */
  #checkLevel({ level, kind, partition }: KeyEntry, { replicationFactor }: ResolvedBucket): SunwiseError | undefined {
    if (level <= 1 || level > Limits.replicasMax) return undefined
    const { groups, readGroups } = this.#parts.routes.of(partition, 'site')
    const isRead = kind === FrameKind.read
    return checkLevel(
      level,
      replicationFactor,
      Math.min(...(isRead ? readGroups : groups).map(countOf)),
      isRead ? 'r' : 'w',
    )
  }

  /** Requests in progress are never refused, although they may grow, for example by the records of replicas. */
  #refusal(bytes: number): SunwiseError | undefined {
    const { budget } = this.#parts
    if (budget.requests >= Limits.pendingRequestsMax) {
      const message = `Cannot accept the request: ${Limits.pendingRequestsMax} requests are already in progress; try again`
      return new SunwiseError('OVERLOADED', message, { outcome: 'none' })
    }
    if (budget.admits(bytes)) return undefined
    const message = `Cannot accept the request: pending requests already use ${budget.bytes} of ${budget.bytesMax} bytes; try again`
    return new SunwiseError('OVERLOADED', message, { outcome: 'none' })
  }

  /** Keeps half of the budget from requests that wait for another site, so that a slow link fails no others. */
  #farRefusal({ partition, level }: KeyEntry, { consistency }: ResolvedBucket): SunwiseError | undefined {
    const { budget, routes } = this.#parts
    if (2 * budget.requests < Limits.pendingRequestsMax && 2 * budget.bytes < budget.bytesMax) return undefined
    const { writers, near } = routes.of(partition, consistency === 'strong' ? 'strong' : scopeOfLevelCode(level))
    if ((writers & ~near) === 0) return undefined
    const message = `Cannot accept a request that needs another site: ${budget.requests} requests are in progress; try again`
    return new SunwiseError('OVERLOADED', message, { outcome: 'none' })
  }

  /** Handles deadlines, retries and hedges. */
  tick(): void {
    const nowMs = this.#parts.pauses.now()
    this.#writes.tick(nowMs)
    this.#edits.tick(nowMs)
    this.#replications.tick(nowMs)
    this.siteLinks.tick(nowMs)
    this.#reads.tick(nowMs)
    this.#readsBeforeWrites.tick(nowMs)
    this.#readsBeforeEdits.tick(nowMs)
    this.#strongReads.tick(nowMs)
    this.#prepares.tick(nowMs)
    this.leader.tick(nowMs)
    this.#leaderRequests.tick(nowMs)
  }
}
