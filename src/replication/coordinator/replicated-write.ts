/**
 * The steps that all writes to available buckets share, on the node that received them. No step depends
 * on a particular replica:
 *
 * 1. One replica assigns a dot, and returns the key's record. If it fails or is slow, the next gets the
 *    same entry, and the first result counts. So several replicas may each make a duplicate of the write.
 * 2. The other replicas merge that record, until W of them have it (replications.ts).
 *
 * writes.ts adds what a put or a delete needs, and edits.ts what a merging bucket needs.
 *
 * The outcome of a failure is exact: `none` only if no replica can have the write, `partial` if at
 * least one has it.
 */
import { type Outcome, SunwiseError } from '../../base/errors.ts'
import type { LatencyEstimate } from '../../base/latency-estimate.ts'
import { KeyEntry } from '../../batch/entry.ts'
import { FrameKind } from '../../batch/frame.ts'
import { Operation } from '../../batch/operation.ts'
import { Result } from '../../batch/result.ts'
import { versionSetBytesMax } from '../../config.ts'
import type { Span } from '../../storage/record-cursor.ts'
import type { CoordinatorParts } from '../coordinator-parts.ts'
import { countOf } from '../masks.ts'
import {
  acksOfLevel,
  eachLevel,
  planQuorum,
  preferQuorumLevel,
  quorumLevel,
  retryDelayMs,
  suspectWaitMs,
} from '../quorum.ts'
import { type PartitionRoute, scopeOfLevelCode } from '../replica/routes.ts'
import { healthOf } from '../replica/routing.ts'
import {
  bucketsChanged,
  concernsOneReplica,
  isTransient,
  quorumNotMet,
  tooLate,
  withOutcome,
} from '../request-errors.ts'
import type { ResolvedBucket } from '../requests.ts'
import type { ReadPurpose, Reads } from './reads.ts'
import type { Replications } from './replications.ts'

/** What the writes of one kind share. */
export type WriteServices = {
  readonly reads: Pick<Reads, 'read'>
  readonly replications: Pick<Replications, 'replicate'>
  /** How long other nodes take to assign a dot. */
  readonly latency: LatencyEstimate
}

type Found = (result: Result | SunwiseError) => void

/** If this node's own shard is slow, the node is usually just busy, and more requests would not help. */
const ownHedgeMs = 1000

export abstract class ReplicatedWrite extends Operation {
  readonly #services: WriteServices
  protected readonly parts: CoordinatorParts
  /** The least time that another node gets to assign the dot, before the next one is asked too. */
  protected abstract readonly hedgeMsMin: number
  /** Whether the key recognizes duplicates of the write. If not, at most one replica may get to apply it. */
  protected mayDuplicate = true
  protected bucket!: ResolvedBucket
  #phase: 'waiting' | 'reading' | 'assigning' | 'replicating' = 'waiting'
  /** Continues the write after waiting, or after a read. */
  #next: ((found?: Result | SunwiseError) => void) | undefined = undefined
  #beganMs = 0
  protected deadlineMs = 0
  /** When to hedge, or to end the waiting. */
  #wakeAtMs = 0
  /** What a failure must report now. */
  protected outcome: Outcome = 'none'
  /** The replica that assigned the dot. A second pass prefers it. */
  #primary: string | undefined = undefined

  // While a dot is assigned.
  #route!: PartitionRoute
  /** The replicas that can still be asked, and the number of those that have not responded. */
  #untried = 0
  #waitingCount = 0
  /** By position: when the replica was asked. */
  readonly #askedMs: number[] = []
  #failure: SunwiseError | undefined = undefined

  constructor(services: WriteServices, parts: CoordinatorParts) {
    super()
    this.#services = services
    this.parts = parts
  }

  /** Called when enough replicas can be reached. It may read the key, and must then call `assignDot`. */
  protected abstract run(route: PartitionRoute, nowMs: number): void
  /** Returns the position of the replica among `untried` that is asked for a dot next, or -1. */
  protected abstract nextReplicaOf(route: PartitionRoute, untried: number, stalled: number): number
  protected abstract onDotAssigned(result: Result, replica: string): void
  protected abstract onReplicated(result: Result): void

  protected begin(): void {
    const { entry } = this
    const nowMs = this.parts.pauses.now()
    this.bucket = this.parts.bucketOf(entry.bucketId)!
    this.#beganMs = entry.beganMs(nowMs)
    this.deadlineMs = entry.deadlineMs(nowMs)
    this.outcome = 'none'
    this.#primary = undefined
    this.#start(nowMs, nowMs + suspectWaitMs, false)
  }

  protected override clear(): void {
    this.#next = this.#failure = undefined
  }

  get #currentRoute(): PartitionRoute {
    return this.parts.routes.of(this.entry.partition, scopeOfLevelCode(this.entry.level))
  }

  /**
   * If too few replicas respond and others are only suspected, first waits for them until `untilMs`. A
   * write that may degrade waits until they respond or are gone.
   */
  #start(nowMs: number, untilMs: number, hasWaited: boolean): void {
    const { entry } = this
    const { routes, pauses, bucketOf, isCatchingUp } = this.parts
    const { level } = entry
    const route = this.#currentRoute
    const health = healthOf(this.parts.routing(), route.nodes)
    const plan = planQuorum(route.groups, level, health, nowMs - untilMs + suspectWaitMs, this.deadlineMs - nowMs)
    if (plan === 'wait' && this.#startLater(untilMs, this.deadlineMs)) return
    if (hasWaited && isCatchingUp?.() === true && this.#startLater(untilMs, Math.min(untilMs, this.deadlineMs))) return
    const isShort = plan === 'wait' || plan === 'fail'
    // The mutation depends on the bucket's settings, which this node may learn while the write waits.
    if (hasWaited && bucketOf(entry.bucketId) !== this.bucket) return this.fail(bucketsChanged())
    const problem =
      this.#whyTooLate(nowMs) ??
      (isShort ? routes.notMet(route.nodes, route.groups, level, health.up, 'none') : undefined)
    if (problem !== undefined) return this.fail(problem)
    // Its stamp may be newer than its client's signal.
    if (pauses.holdsBack(this.#beganMs)) return this.#startLater(0, this.deadlineMs) ? undefined : this.fail(tooLate())
    this.run(route, nowMs)
  }

  #startLater(untilMs: number, limitMs: number): boolean {
    return this.#postpone(() => this.#start(this.parts.pauses.now(), untilMs, true), limitMs)
  }

  /** Calls `next` after `retryDelayMs`. Returns false if `limitMs` comes first. */
  #postpone(next: () => void, limitMs = this.deadlineMs): boolean {
    this.#wakeAtMs = this.parts.clock.monotonicMs() + retryDelayMs
    if (this.#wakeAtMs >= limitMs) return false
    this.#phase = 'waiting'
    this.#next = next
    return true
  }

  /** Returns why the write must not take a stamp: its client may have written the key again since. */
  #whyTooLate(nowMs: number): SunwiseError | undefined {
    if (this.deadlineMs <= nowMs) return tooLate()
    if (!this.isAborted()) return undefined
    return new SunwiseError('ABORTED', 'The client stopped waiting for the write', { outcome: 'none' })
  }

  /**
   * Whether the write may take a new stamp now. If not, it fails, or calls `again` once the listeners
   * have caught up after a pause.
   */
  protected mayTakeStamp(nowMs: number, again: () => void): boolean {
    const problem = this.#whyTooLate(nowMs)
    if (problem === undefined && !this.parts.pauses.holdsBack(this.#beganMs)) return true
    if (problem !== undefined || !this.#postpone(again)) this.fail(problem ?? tooLate())
    return false
  }

  protected override tick(nowMs: number): void {
    if (this.#wakeAtMs > nowMs) return
    if (this.#phase === 'waiting') this.#next!()
    else if (this.#phase === 'assigning') this.#askNext(nowMs)
  }

  protected receive(result: Result | SunwiseError, position: number): void {
    const isReplicating = this.#phase === 'replicating'
    if (this.#phase === 'reading') this.#next!(result)
    else if (!(result instanceof Result)) return isReplicating ? this.fail(result) : this.#onNoDot(result, position)
    else if (isReplicating) this.onReplicated(result)
    else this.#onAssigned(result, position)
  }

  protected fail(error: SunwiseError): void {
    this.finish(withOutcome(error, this.outcome))
  }

  // Reads before the write.

  /** Reads a quorum. A write that can do without a quorum reads one replica if none responds soon. */
  protected read(purpose: ReadPurpose, deadlineMs: number, done: Found): void {
    const { entry } = this
    if (entry.level === preferQuorumLevel) return this.#readAt(purpose, preferQuorumLevel, deadlineMs, done)
    // The value that a context names may not have left another site yet.
    if (purpose === 'forWrite' && entry.level >= eachLevel) return this.#readAt(purpose, eachLevel, deadlineMs, done)
    const replicas = countOf(this.parts.routes.of(entry.partition, 'site').readers)
    if (acksOfLevel(entry.level, replicas) >= acksOfLevel(quorumLevel, replicas))
      return this.#readAt(purpose, quorumLevel, deadlineMs, done)
    const nowMs = this.parts.clock.monotonicMs()
    this.#readAt(purpose, quorumLevel, nowMs + Math.min(suspectWaitMs, (deadlineMs - nowMs) / 2), (found) =>
      found instanceof SunwiseError ? this.#readAt(purpose, 1, deadlineMs, done) : done(found),
    )
  }

  #readAt(purpose: ReadPurpose, level: number, deadlineMs: number, done: Found): void {
    const read = new KeyEntry().derive(this.entry, FrameKind.write, 0, 0)
    read.level = level
    read.deadline = deadlineMs
    this.#phase = 'reading'
    this.#next = (found) => done(found!)
    this.#services.reads.read(read, purpose, this, this.tokenFor(0))
    read.release()
  }

  // The dot.

  protected assignDot(nowMs: number): void {
    const { entry } = this
    const { routes } = this.parts
    const { valueBytesMax, replicationFactor } = this.bucket
    const route = this.#currentRoute
    // After the factor was lowered, a partition keeps its replicas until it has moved.
    const replicas = Math.max(replicationFactor, countOf(route.groups[0]!)) * (1 + route.otherSites.length)
    entry.bytesMax = versionSetBytesMax(valueBytesMax, replicas)
    this.#phase = 'assigning'
    this.#route = route
    this.#untried = routes.alive(route.nodes) & route.writers
    this.#waitingCount = 0
    this.#failure = undefined
    this.#askNext(nowMs, this.#primary === undefined ? -1 : route.nodes.indexOf(this.#primary))
  }

  get #mayAskAgain(): boolean {
    return this.mayDuplicate || (this.#waitingCount === 0 && this.outcome === 'none')
  }

  #askNext(nowMs: number, preferred = -1): void {
    const { routes, replicas } = this.parts
    const route = this.#route
    const untried = nowMs < this.deadlineMs && this.#mayAskAgain ? this.#untried : 0
    const position =
      preferred >= 0 && (untried >>> preferred) & 1
        ? preferred
        : this.nextReplicaOf(route, untried, routes.stalled(route.nodes))
    if (position < 0) {
      this.#wakeAtMs = Number.POSITIVE_INFINITY
      if (this.#waitingCount === 0) this.#retryOrFail(this.#failure ?? quorumNotMet(1, 0, 1, 'none'))
      return
    }
    this.#untried &= ~(1 << position)
    this.#waitingCount++
    this.#askedMs[position] = nowMs
    this.#wakeAtMs =
      nowMs +
      (1 << position === route.self ? ownHedgeMs : Math.max(this.hedgeMsMin, 1.5 * this.#services.latency.hedgeMs))
    this.call(replicas.of(route.nodes[position]!), this.entry, position)
  }

  #onNoDot(error: SunwiseError, position: number): void {
    this.#waitingCount--
    // A replica with a slow disk refuses what it cannot queue. If it is this node's own, the client must back off.
    const isBusy = 1 << position !== this.#route.self && (error.code === 'OVERLOADED' || error.code === 'CLOSED')
    if (error.outcome !== 'none') this.#mayHaveDuplicates()
    else if (!isBusy && !concernsOneReplica(error)) return this.#retryOrFail(error)
    // Report the error that says most: a transient one leads to a retry.
    if (!isTransient(this.#failure) && (error.code !== 'QUORUM_NOT_MET' || this.#failure === undefined))
      this.#failure = error
    this.#askNext(this.parts.clock.monotonicMs())
  }

  #mayHaveDuplicates(): void {
    if (this.outcome === 'none') this.outcome = 'unknown'
  }

  /** Ignores the replicas that have not responded. They may still assign a dot. */
  #endAssigning(): void {
    if (this.#waitingCount > 0) this.#mayHaveDuplicates()
    this.nextRound()
  }

  #retryOrFail(error: SunwiseError): void {
    this.#endAssigning()
    const again = (): void => {
      const nowMs = this.parts.clock.monotonicMs()
      if (this.deadlineMs - nowMs < 1) this.fail(error)
      else this.assignDot(nowMs)
    }
    if (!isTransient(error) || !this.#mayAskAgain || !this.#postpone(again)) this.fail(error)
  }

  #onAssigned(result: Result, position: number): void {
    this.#waitingCount--
    this.#endAssigning()
    if (1 << position !== this.#route.self)
      this.#services.latency.record(this.parts.clock.monotonicMs() - this.#askedMs[position]!)
    this.#primary = this.#route.nodes[position]!
    this.onDotAssigned(result, this.#primary)
  }

  // The other replicas.

  protected replicate(record: Span, holder: string | undefined, holderFlags: number, stampUs: number): void {
    this.#phase = 'replicating'
    this.#services.replications.replicate(this.entry, record, holder, holderFlags, stampUs, this, this.tokenFor(0))
  }
}
