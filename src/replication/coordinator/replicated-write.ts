/**
 * Coordinates a write in an available or a merging bucket. No step of such a write
 * depends on a particular replica:
 *
 * 1. The write waits until it can reach its quorum, or may degrade (quorum-call.ts). If it fails
 *    here, no replica has seen it.
 * 2. One replica assigns a dot, and returns the key's record. If it fails or is slow, the next gets
 *    the same request, and the first response counts. So several replicas may each assign a dot,
 *    and the write then has **duplicates**.
 * 3. The other replicas merge that record, until W of them have it (replications.ts).
 *
 * A subclass may read the key before step 2, and repeat steps 2 and 3.
 *
 * The outcome of a failure is exact: `none` only if no replica can have the write, `partial` if at
 * least one has it.
 */

import { assert } from '../../base/assert.ts'
import { type Outcome, SunwiseError, withOutcome } from '../../base/errors.ts'
import { transferTimeMs } from '../../base/transfer-time.ts'
import { versionSetBytesMax } from '../../config.ts'
import { FrameKind } from '../../frames/frame.ts'
import { RequestFrame, type Service } from '../../frames/request-frame.ts'
import { ResponseFrame } from '../../frames/response-frame.ts'
import type { Span } from '../../storage/record-cursor.ts'
import type { CoordinatorParts } from '../coordinator-parts.ts'
import { bitOf, countOf, firstPosition, hasPosition, maskOf } from '../masks.ts'
import { holdsBack } from '../pause-guard.ts'
import { acksOfLevel, preferQuorumLevel, quorumLevel, suspectWaitMs } from '../quorum.ts'
import type { PartitionRoute } from '../replica/routes.ts'
import { bucketsChanged, clientGone, concernsOneReplica, tooLate } from '../request-errors.ts'
import type { ResolvedBucket } from '../requests.ts'
import type { ResponseTimes } from '../response-times.ts'
import { QuorumCall } from './quorum-call.ts'
import type { Replications } from './replications.ts'

/** What the writes of one kind share. */
export type WriteServices = {
  /** Runs the reads before a write. */
  readonly reads: Service
  readonly replications: Pick<Replications, 'replicate'>
  /** How long other nodes take to assign a dot. */
  readonly times: ResponseTimes
}

type Found = (result: ResponseFrame | SunwiseError) => void

/**
 * How long this node's own shard gets to assign the dot before another replica is asked. It is
 * long, because a slow shard usually means that the node is busy, and more requests would not help.
 */
const ownHedgeMs = 1000

export abstract class ReplicatedWrite extends QuorumCall {
  readonly #services: WriteServices
  /** The least time that another node gets to assign the dot, before the next one is asked too. */
  protected abstract readonly hedgeMsMin: number
  /**
   * Whether the key recognizes duplicates of the write. If not, the write goes to a second replica
   * only if the first has certainly not applied it.
   */
  protected mayDuplicate = true
  protected bucket!: ResolvedBucket
  /** The outcome to report if the write fails now. */
  protected outcome: Outcome = 'none'
  #step: 'preparing' | 'reading' | 'assigning' | 'replicating' = 'preparing'
  /** When the client sent the write. */
  #sentMs = 0
  #afterReading: Found | undefined = undefined
  /** The only group while a dot is assigned. One ack meets its level. */
  readonly #assigners = [0]
  /** The response of the replica that has assigned the dot. */
  #assigned: ResponseFrame | undefined = undefined
  /** That replica. If the write needs another dot, it is asked first. */
  #primary: string | undefined = undefined

  constructor(services: WriteServices, parts: CoordinatorParts) {
    super(parts, services.times)
    this.#services = services
  }

  /**
   * Called when enough replicas can be reached. It may read the key, and must then call
   * `assignDot`.
   */
  protected abstract run(nowMs: number): void
  protected abstract onDotAssigned(result: ResponseFrame, replica: string): void
  protected abstract onReplicated(result: ResponseFrame): void

  protected begin(): void {
    const nowMs = this.parts.pauses.poll()
    this.bucket = this.parts.bucketOf(this.frame.bucketId)!
    this.outcome = 'none'
    this.#step = 'preparing'
    this.#sentMs = this.frame.beganMs(nowMs)
    this.#primary = undefined
    this.open(nowMs, true)
    this.awaitQuorum(nowMs)
  }

  protected override clear(): void {
    super.clear()
    this.#afterReading = this.#assigned = undefined
  }

  protected override onReachable(nowMs: number): void {
    // The router built the mutation from the bucket's settings, such as its time to live. If this
    // node learned of new settings while the write waited, the write would store the outdated ones.
    if (this.hasWaited && this.parts.bucketOf(this.frame.bucketId) !== this.bucket) this.fail(bucketsChanged())
    else if (this.mayTakeStamp(nowMs, this.awaitQuorum)) this.run(nowMs)
  }

  /**
   * Returns whether the write may take a new stamp now. If not, this method has failed the write,
   * or will call `again` later.
   *
   * A client that has stopped waiting may have written the key again, and this older write must not
   * replace that one. After a pause of this process, the client may have disconnected unnoticed. So
   * the write waits until the listeners have read their sockets.
   */
  protected mayTakeStamp(nowMs: number, again: (nowMs: number) => void): boolean {
    if (this.deadlineMs <= nowMs) this.fail(tooLate())
    else if (this.isAborted()) this.fail(clientGone())
    else if (!holdsBack(this.parts.pauses.lastPause, this.#sentMs, nowMs)) return true
    else if (!this.postpone(again)) this.fail(tooLate())
    return false
  }

  protected override receive(response: ResponseFrame | SunwiseError, position: number): void {
    const step = this.#step
    if (step === 'assigning') return super.receive(response, position)
    assert(step !== 'preparing', 'A write must make no call before it may run')
    this.#step = 'preparing'
    if (step === 'reading') this.#afterReading!(response)
    else if (response instanceof ResponseFrame) this.onReplicated(response)
    else this.fail(response)
  }

  protected override fail(error: SunwiseError): void {
    this.#stopAssigning()
    this.finish(withOutcome(error, this.outcome))
  }

  // Reads before the write.

  /**
   * Reads the key from a quorum. A write whose level is below a quorum must not fail for lack of
   * one. So if no quorum responds soon, it reads one replica instead.
   */
  protected read(deadlineMs: number, done: Found): void {
    const { level, partition } = this.frame
    // This level degrades by itself if no quorum can be reached.
    if (level === preferQuorumLevel) return this.readAt(preferQuorumLevel, deadlineMs, done)
    const replicas = countOf(this.parts.routes.of(partition, 'site').readers)
    if (acksOfLevel(level, replicas) >= acksOfLevel(quorumLevel, replicas))
      return this.readAt(quorumLevel, deadlineMs, done)
    const nowMs = this.parts.clock.monotonicMs()
    // The quorum gets at most half of the remaining time, so that the second read and the write can
    // still meet the deadline.
    this.readAt(quorumLevel, nowMs + Math.min(suspectWaitMs, (deadlineMs - nowMs) / 2), (found) =>
      found instanceof SunwiseError ? this.readAt(1, deadlineMs, done) : done(found),
    )
  }

  protected readAt(level: number, deadlineMs: number, done: Found): void {
    const read = new RequestFrame().deriveRead(this.frame, FrameKind.read, 0)
    read.level = level
    read.deadline = deadlineMs
    this.#enter('reading')
    this.#afterReading = done
    this.call(this.#services.reads, read)
    read.release()
  }

  #enter(step: 'reading' | 'assigning' | 'replicating'): void {
    assert(this.#step === 'preparing', 'A write must take one step at a time')
    this.#step = step
  }

  // The dot.

  /** Returns the replicas that may assign the dot. */
  protected assignersOf(route: PartitionRoute): number {
    return route.writers
  }

  protected assignDot(nowMs: number): void {
    const { valueBytesMax, replicationFactor } = this.bucket
    const route = this.currentRoute
    // The size limit grows with the number of replicas. After the replication factor was lowered, a
    // partition still has its former replicas until it has moved, so use the larger number.
    const replicas = Math.max(replicationFactor, countOf(route.groups[0]!)) * (1 + route.otherSites.length)
    this.frame.bytesMax = versionSetBytesMax(valueBytesMax, replicas)
    this.#enter('assigning')
    this.#assigners[0] = this.assignersOf(route)
    this.select(route, this.#assigners, 1)
    this.refresh()
    this.callReplicas(nowMs)
  }

  protected override nextOf(mask: number): number {
    const primary = this.#primary === undefined ? -1 : this.nodes.indexOf(this.#primary)
    return primary >= 0 && hasPosition(mask, primary) ? primary : super.nextOf(mask)
  }

  protected override get hedgeDelayMs(): number {
    return Math.max(this.hedgeMsMin, 1.5 * super.hedgeDelayMs)
  }

  protected override send(position: number): void {
    const bit = bitOf(position)
    assert(this.mayDuplicate || (this.waiting === bit && this.outcome === 'none'), 'The write must have no duplicate')
    const nowMs = this.parts.clock.monotonicMs()
    const delayMs = bit === this.route.self ? ownHedgeMs : this.hedgeDelayMs
    this.hedgeAtMs = nowMs + delayMs + transferTimeMs(this.frame.bodyBytes, this.deadlineMs - nowMs)
    // The route may be outdated, because the record is then replicated by the current one.
    this.call(this.parts.replicas.of(this.nodes[position]!), this.frame, position)
  }

  protected override onSlow(nowMs: number): void {
    if (!this.mayDuplicate) return
    // Say A is silent, and B and C were at another epoch. `retry` waits for A, so ask them again.
    if ((this.groups[0]! & this.askable) === 0) {
      const due = this.toRetry & maskOf(this.nodes, this.currentRoute.nodes)
      this.toRetry &= ~due
      this.asked &= ~due
    }
    super.onSlow(nowMs)
  }

  /**
   * Starts over only after all replicas have refused, because each further call may make a
   * duplicate.
   */
  protected override retry(nowMs: number): void {
    if (this.waiting !== 0) return
    this.#stopAssigning()
    this.assignDot(nowMs)
  }

  protected override mayRetry(failure: SunwiseError): boolean {
    return (failure.code === 'OVERLOADED' && failure.outcome === 'none') || super.mayRetry(failure)
  }

  protected override interpret(response: ResponseFrame | SunwiseError, position: number): SunwiseError | undefined {
    if (response instanceof ResponseFrame) {
      this.#assigned = response
      return undefined
    }
    const { code, outcome } = response
    // A replica with a slow disk refuses what it cannot queue, and another replica can then assign
    // the dot.
    const isBusy = code === 'OVERLOADED' || (code === 'CLOSED' && bitOf(position) !== this.route.self)
    if (outcome !== 'none') this.#mayHaveDuplicates()
    // If the replica has certainly not applied the write, another one helps only if the error was
    // specific to this one. If it may have applied it, asking another may make a duplicate.
    const mayTryAnother = outcome === 'none' ? isBusy || concernsOneReplica(response) : this.mayDuplicate
    if (!mayTryAnother) this.fail(response)
    return response
  }

  #mayHaveDuplicates(): void {
    if (this.outcome === 'none') this.outcome = 'unknown'
  }

  /** Ignores the replicas that have not responded. They may still assign a dot. */
  #stopAssigning(): void {
    if (this.waiting !== 0) this.#mayHaveDuplicates()
    this.stopCalling()
    this.#step = 'preparing'
  }

  protected onQuorum(): void {
    this.#stopAssigning()
    this.#primary = this.nodes[firstPosition(this.acks)]!
    this.onDotAssigned(this.#assigned!, this.#primary)
  }

  // The other replicas.

  /** See `Replications.replicate`. */
  protected replicate(record: Span, holder: string | undefined, holderFlags: number, stampUs: number): void {
    this.#enter('replicating')
    this.#services.replications.replicate(this.frame, record, holder, holderFlags, stampUs, this, this.tokenFor(0))
  }
}
