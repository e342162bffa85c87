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
 * Each kind of bucket has a class that owns a `ReplicatedWrite`, and starts steps 2 and 3. This
 * **owner** may read the key before them, and repeat them.
 *
 * The write ends in `complete`, which the owner calls after step 3. Or it ends in `fail`: if too
 * few replicas can be reached, if none assigns a dot before the deadline, or if step 3 fails. The
 * outcome of a failure is exact: `none` only if no replica can have the write, `partial` if at
 * least one has it, and otherwise `unknown`.
 */

import { assert } from '../../base/assert.ts'
import { type Outcome, SunwiseError, withOutcome } from '../../base/errors.ts'
import { transferTimeMs } from '../../base/transfer-time.ts'
import { versionSetBytesMax } from '../../config.ts'
import { FrameKind } from '../../engine/frames/frame.ts'
import { handlerOf } from '../../engine/frames/operation.ts'
import { RequestFrame, type Service } from '../../engine/frames/request-frame.ts'
import { ResponseFrame } from '../../engine/frames/response-frame.ts'
import type { ByteRange } from '../../engine/storage/byte-range.ts'
import type { ResolvedBucket } from '../../model/requests.ts'
import type { CoordinatorParts } from '../coordinator-parts.ts'
import { bitOf, countOf, firstPosition, hasPosition, maskOf } from '../masks.ts'
import { holdsBack } from '../pause-guard.ts'
import { acksOfLevel, preferQuorumLevel, quorumLevel, suspectWaitMs } from '../quorum.ts'
import type { ReplicaPlan } from '../replica/replica-plan.ts'
import { bucketsChanged, clientGone, concernsOneReplica, passesSoon, tooLate } from '../request-errors.ts'
import type { ResponseTimes } from '../response-times.ts'
import { QuorumCall, type RetryRule } from './quorum-call.ts'
import type { QuorumTracker } from './quorum-tracker.ts'
import type { Replications } from './replications.ts'
import type { Votes } from './votes.ts'

/** What the writes of one kind share. */
export type WriteServices = {
  /** Runs the reads before a write. */
  readonly reads: Service
  readonly replications: Pick<Replications, 'replicate'>
  /** How long other nodes take to assign a dot. */
  readonly times: ResponseTimes
  /** Whether each write counts as a pending request. If not, its owner counts the requests. */
  readonly countsWrites: boolean
}

/** Decides what a write does after each step. */
export type WriteOwner = {
  /** Called when enough replicas can be reached. It may `read`, and must then call `assignDot`. */
  run(nowMs: number, plan: ReplicaPlan): void
  onDotAssigned(result: ResponseFrame, replica: string): void
  onReplicated(result: ResponseFrame): void
  /** Called before the write responds with an error. */
  onFailure?(error: SunwiseError): void
  /** Called after the write has ended, before both objects are used for another. */
  clear(): void
}

/** Chooses the replica that assigns the dot. It only reads `quorum` and `votes`. */
export type AssignerPolicy = {
  /** The least time that another node gets to assign the dot, before the next one is asked too. */
  readonly hedgeMsMin: number
  /** Returns the replicas that may assign the dot. */
  candidatesOf(plan: ReplicaPlan): number
  /** Returns the position among `mask` to ask next, or -1 to ask none now. */
  choose(mask: number, quorum: QuorumTracker, votes: Votes): number
  /** Returns the position of a slow replica that gets the request of `askedMs` again, or -1. */
  chooseResend?(askedMs: number, nowMs: number, quorum: QuorumTracker, votes: Votes): number
  onResponse?(response: ResponseFrame | SunwiseError, position: number): void
}

type Found = (result: ResponseFrame | SunwiseError) => void

/**
 * How long this node's own shard gets to assign the dot before another replica is asked. It is
 * long, because a slow shard usually means that the node is busy, and more requests would not help.
 */
const ownHedgeMs = 1000

/** Arguments of `Replications.replicate`. With `unchecked` as the stamp, no replica reports a conflict. */
const noHolder = undefined
const noFlags = 0
const unchecked = 0

const mayRetry: RetryRule = (failure, level) =>
  (failure.code === 'OVERLOADED' && failure.outcome === 'none') || passesSoon(failure, level)

export class ReplicatedWrite<Owner extends WriteOwner> extends QuorumCall {
  readonly owner: Owner
  readonly #policy: AssignerPolicy
  readonly #services: WriteServices
  readonly #parts: CoordinatorParts
  #bucket!: ResolvedBucket
  #outcome: Outcome = 'none'
  #mayDuplicate = true
  #step: 'preparing' | 'reading' | 'assigning' | 'replicating' = 'preparing'
  /** When the client sent the write, and when a replica was last asked. */
  #sentMs = 0
  #askedMs = 0
  #afterWaiting: (() => void) | undefined = undefined
  #afterReading: Found | undefined = undefined
  /** The only group while a dot is assigned. One ack meets its level. */
  readonly #assigners = [0]
  /** The response of the replica that has assigned the dot. */
  #assigned: ResponseFrame | undefined = undefined

  constructor(owner: Owner, policy: AssignerPolicy, services: WriteServices, parts: CoordinatorParts) {
    super(parts, mayRetry, services.times)
    this.owner = owner
    this.#policy = policy
    this.#services = services
    this.#parts = parts
  }

  /** The bucket as it was when the write began. */
  get bucket(): ResolvedBucket {
    return this.#bucket
  }

  get deadlineMs(): number {
    return this.timer.deadlineMs
  }

  /** The outcome to report if the write fails now. */
  get outcome(): Outcome {
    return this.#outcome
  }

  /** Records that at least one replica has the write. */
  markApplied(): void {
    this.#outcome = 'partial'
  }

  /** Counts a buffer of the owner against the budget until the write ends. */
  holdBuffer({ capacity }: RequestFrame | ResponseFrame): void {
    this.hold(capacity)
  }

  protected begin(): void {
    this.count(this.#services.countsWrites)
    const nowMs = this.#parts.pauses.poll()
    this.#bucket = this.#parts.bucketOf(this.frame.bucketId)!
    this.#outcome = 'none'
    this.#step = 'preparing'
    this.#sentMs = this.frame.beganMs(nowMs)
    this.timer.start(nowMs, this.frame.deadlineMs(nowMs))
    this.#runIfReachable(nowMs, false)
  }

  protected override clear(): void {
    super.clear()
    this.#afterWaiting = this.#afterReading = this.#assigned = undefined
    this.owner.clear()
  }

  /** Continues a postponed write. Only step 1 and `mayTakeStamp` postpone it. */
  protected startOver(nowMs: number): void {
    if (this.#afterWaiting === undefined) this.#runIfReachable(nowMs, true)
    else this.#afterWaiting()
  }

  #runIfReachable(nowMs: number, hasWaited: boolean): void {
    const plan = this.quorum.currentPlan
    this.quorum.select(plan, plan.groups, this.frame.level)
    if (!this.awaitQuorum(nowMs, hasWaited)) return
    // The router built the mutation from the bucket's settings, such as its time to live. If this
    // node learned of new settings while the write waited, the write would store the outdated ones.
    if (hasWaited && this.#parts.bucketOf(this.frame.bucketId) !== this.#bucket) this.fail(bucketsChanged())
    else if (this.mayTakeStamp(nowMs)) this.owner.run(nowMs, plan)
  }

  /**
   * Returns whether the write may take a new stamp now. If not, this method has failed the write,
   * or will call `again` later. Without `again`, it repeats step 1.
   *
   * A client that has stopped waiting may have written the key again, and this older write must not
   * replace that one. After a pause of this process, the client may have disconnected unnoticed. So
   * the write waits until the listeners have read their sockets.
   */
  mayTakeStamp(nowMs: number, again?: () => void): boolean {
    if (this.timer.deadlineMs <= nowMs) this.fail(tooLate())
    else if (this.isAborted()) this.fail(clientGone())
    else if (!holdsBack(this.#parts.pauses.lastPause, this.#sentMs, nowMs)) return true
    else if (this.postpone()) this.#afterWaiting = again
    else this.fail(tooLate())
    return false
  }

  protected receive(response: ResponseFrame | SunwiseError, position: number): void {
    const step = this.#step
    if (step === 'assigning') return this.#onAssignerResponse(response, position)
    assert(step !== 'preparing', 'A write must make no call before it may run')
    this.#step = 'preparing'
    if (step === 'reading') this.#afterReading!(response)
    else if (response instanceof ResponseFrame) this.owner.onReplicated(response)
    else this.fail(response)
  }

  /** Ends the write with an error, which gets the write's `outcome`. */
  override fail(error: SunwiseError): void {
    this.#stopAssigning()
    this.complete(withOutcome(error, this.#outcome))
  }

  /** Ends the write with exactly this response. */
  complete(result: ResponseFrame | SunwiseError): void {
    if (!(result instanceof ResponseFrame)) this.owner.onFailure?.(result)
    this.finish(result)
  }

  // Reads before the write.

  /**
   * Reads the key from a quorum. A write whose level is below a quorum must not fail for lack of
   * one. So if no quorum responds soon, it reads one replica instead.
   */
  read(deadlineMs: number, done: Found): void {
    const { level, partition } = this.frame
    // This level degrades by itself if no quorum can be reached.
    if (level === preferQuorumLevel) return this.readAt(preferQuorumLevel, deadlineMs, done)
    const replicas = countOf(this.#parts.replicaPlans.of(partition, 'site').readers)
    if (acksOfLevel(level, replicas) >= acksOfLevel(quorumLevel, replicas))
      return this.readAt(quorumLevel, deadlineMs, done)
    const nowMs = this.#parts.clock.monotonicMs()
    // The quorum gets at most half of the remaining time, so that the second read and the write can
    // still meet the deadline.
    this.readAt(quorumLevel, nowMs + Math.min(suspectWaitMs, (deadlineMs - nowMs) / 2), (found) =>
      found instanceof SunwiseError ? this.readAt(1, deadlineMs, done) : done(found),
    )
  }

  readAt(level: number, deadlineMs: number, done: Found): void {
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

  /**
   * Starts step 2. `mayDuplicate` says whether the key recognizes duplicates of the write. If not,
   * the write goes to a second replica only if the first has certainly not applied it.
   */
  assignDot(nowMs: number, mayDuplicate = true): void {
    const { valueBytesMax, replicationFactor } = this.#bucket
    const plan = this.quorum.currentPlan
    // The size limit grows with the number of replicas. After the replication factor was lowered, a
    // partition still has its former replicas until it has moved, so use the larger number.
    const replicas = Math.max(replicationFactor, countOf(plan.groups[0]!)) * (1 + plan.otherSites.length)
    this.frame.bytesMax = versionSetBytesMax(valueBytesMax, replicas)
    this.#enter('assigning')
    this.#mayDuplicate = mayDuplicate
    this.#assigners[0] = this.#policy.candidatesOf(plan)
    this.quorum.select(plan, this.#assigners, 1)
    this.quorum.poll()
    this.timer.hedgeAt(nowMs + this.#hedgeDelayMs)
    this.callReplicas()
  }

  protected override nextOf(mask: number): number {
    return this.#policy.choose(mask, this.quorum, this.votes)
  }

  get #hedgeDelayMs(): number {
    return Math.max(this.#policy.hedgeMsMin, 1.5 * this.#services.times.hedgeMs)
  }

  protected override send(position: number): void {
    const bit = bitOf(position)
    const isOnlyCopy = this.votes.waiting === bit && this.#outcome === 'none'
    assert(this.#mayDuplicate || isOnlyCopy, 'The write must have no duplicate')
    const nowMs = this.#parts.clock.monotonicMs()
    const delayMs = bit === this.quorum.plan.self ? ownHedgeMs : this.#hedgeDelayMs
    this.#askedMs = nowMs
    this.timer.hedgeAt(nowMs + delayMs + transferTimeMs(this.frame.bodyBytes, this.timer.deadlineMs - nowMs))
    // An outdated replica plan does no harm here, because the replication uses the current plan.
    this.call(this.quorum.replicaAt(position), this.frame, position)
  }

  protected onSlow(nowMs: number): void {
    if (!this.#mayDuplicate) return
    const { quorum, votes } = this
    const slow = this.#policy.chooseResend?.(this.#askedMs, nowMs, quorum, votes) ?? -1
    if (slow >= 0) return this.#resend(slow, nowMs)
    // Say A is silent, and B and C were at another epoch. `retry` waits for A, so ask them again.
    if (this.nextOf(this.#assigners[0]! & quorum.askable) < 0)
      votes.forget(votes.toRetry & maskOf(quorum.nodes, quorum.currentPlan.nodes))
    this.timer.hedgeAt(nowMs + this.#hedgeDelayMs)
    this.askNext()
  }

  /** Sends a second copy to a replica that has not responded. The first ack of either counts. */
  #resend(position: number, nowMs: number): void {
    const { attempt } = this
    this.#askedMs = nowMs
    this.#mayHaveDuplicates()
    // Errors are ignored, because the first copy may still succeed.
    const handler = handlerOf((result) => {
      const isAwaited = this.attempt === attempt && hasPosition(this.votes.waiting, position)
      if (isAwaited && result instanceof ResponseFrame) this.onResult(result, this.tokenFor(position))
    })
    this.quorum.replicaAt(position).submit(this.frame, handler, 0)
  }

  /** Starts over only after all replicas have refused, because each further call may make a duplicate. */
  protected override retry(nowMs: number): void {
    if (this.votes.waiting !== 0) return
    this.#stopAssigning()
    this.assignDot(nowMs, this.#mayDuplicate)
  }

  #onAssignerResponse(response: ResponseFrame | SunwiseError, position: number): void {
    this.#policy.onResponse?.(response, position)
    if (response instanceof ResponseFrame) {
      this.#assigned = response
      return this.countResponse(response, position)
    }
    const { code, outcome } = response
    // A replica with a slow disk refuses what it cannot queue, and another replica can then assign
    // the dot.
    const isBusy = code === 'OVERLOADED' || (code === 'CLOSED' && bitOf(position) !== this.quorum.plan.self)
    if (outcome !== 'none') this.#mayHaveDuplicates()
    // If the replica has certainly not applied the write, another one helps only if the error was
    // specific to this one. If it may have applied it, asking another may make a duplicate.
    const mayTryAnother = outcome === 'none' ? isBusy || concernsOneReplica(response) : this.#mayDuplicate
    if (mayTryAnother) return this.countResponse(response, position)
    // A replica that still counted as waiting would make the outcome unknown.
    this.votes.refuse(position)
    this.fail(response)
  }

  #mayHaveDuplicates(): void {
    if (this.#outcome === 'none') this.#outcome = 'unknown'
  }

  /** Ignores the replicas that have not responded. They may still assign a dot. */
  #stopAssigning(): void {
    if (this.votes.waiting !== 0) this.#mayHaveDuplicates()
    this.stopCalling()
    this.#step = 'preparing'
  }

  protected onQuorum(): void {
    this.#stopAssigning()
    this.owner.onDotAssigned(this.#assigned!, this.quorum.nodes[firstPosition(this.votes.acks)]!)
  }

  // The other replicas.

  /** Starts step 3 for a record that `holder` has already. It has responded with `holderFlags`. */
  replicateToOthers(record: ByteRange, holder: string, holderFlags: number): void {
    this.#replicate(record, holder, holderFlags, unchecked)
  }

  /**
   * Like `replicateToOthers`, for the first pass of a blind write with a stamp of `stampUs`. Each
   * replica reports a conflict if it has seen writes that the record lacks.
   */
  replicateFirstPass(record: ByteRange, holder: string, holderFlags: number, stampUs: number): void {
    this.#replicate(record, holder, holderFlags, stampUs)
  }

  /** Starts step 3 for a record that no replica has yet, so that none counts as an ack in advance. */
  replicateToAll(record: ByteRange): void {
    this.#replicate(record, noHolder, noFlags, unchecked)
  }

  #replicate(record: ByteRange, holder: string | undefined, holderFlags: number, stampUs: number): void {
    this.#enter('replicating')
    this.#services.replications.replicate(this.frame, record, holder, holderFlags, stampUs, this, this.tokenFor(0))
  }
}
