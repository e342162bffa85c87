/**
 * Asks as few replicas of a key as a level needs, and further ones if those fail or are slow.
 *
 * Say a call needs two of A, B and C. It asks A and B. If B fails, or takes longer than usual, it
 * asks C too (Dean, Barroso, "The Tail at Scale", CACM 2013). If B refused only because it is at
 * another epoch, it is asked again a moment later. If no replica is left to ask, ../quorum.ts:
 * decideQuorum decides whether the call waits or fails.
 *
 * A subclass starts the `timer`, takes these steps, and passes each response to `countResponse`:
 *
 *     quorum.select ──▶ awaitQuorum ──▶ callReplicas ──▶ onQuorum
 *           ▲                │             │   │
 *           └── startOver ◀──┴─────────────┘   └──▶ onTooFew, or the deadline ──▶ fail
 *
 * It writes no field of this class. It implements the first three hooks, and may replace the
 * others:
 *
 *     onQuorum    the acks meet the level
 *     onSlow      the time of `timer.hedgeAt` has come
 *     startOver   the call has waited, or other replicas count now
 *     nextOf      chooses the replica to ask
 *     send        sends it the request
 *     retry       a moment has passed since a transient failure
 *     onTooFew    the level cannot be met, and waiting would not help
 *     fail        ends the call with an error
 *
 * A replica may respond before the call to it returns (engine/frames/operation.ts). So any method
 * that asks one may end the operation.
 */
import { assert } from '../../base/assert.ts'
import { SunwiseError, withOutcome } from '../../base/errors.ts'
import { Operation } from '../../engine/frames/operation.ts'
import { ResponseFrame } from '../../engine/frames/response-frame.ts'
import type { CoordinatorParts } from '../coordinator-parts.ts'
import { bitOf, countOf, firstPosition, hasPosition } from '../masks.ts'
import { acksOfGroups, retryDelayMs, suspectWaitMs } from '../quorum.ts'
import type { PlanScope } from '../replica/replica-plan.ts'
import { tooLate, wrongEpoch } from '../request-errors.ts'
import type { ResponseTimes } from '../response-times.ts'
import { CallTimer } from './call-timer.ts'
import { QuorumTracker } from './quorum-tracker.ts'
import { Votes } from './votes.ts'

/** Returns whether a replica that refused will probably accept the same request in a moment. */
export type RetryRule = (failure: SunwiseError, level: number) => boolean

export abstract class QuorumCall extends Operation {
  /** Which replicas count. The owner of a call may query it, but only the call changes it. */
  readonly quorum: QuorumTracker
  protected readonly votes = new Votes()
  protected readonly timer = new CallTimer()
  readonly #parts: CoordinatorParts
  readonly #mayRetry: RetryRule
  readonly #times: ResponseTimes | undefined

  /**
   * `postponed`: the call waits, and has no request in flight. `calling`: it waits for replicas.
   * `idle`: a subclass runs another step, which enforces the deadline itself.
   */
  #phase: 'postponed' | 'calling' | 'idle' = 'idle'
  /** The error to report if the call fails: the most informative one that a replica has returned. */
  #failure: SunwiseError | undefined = undefined
  /** By position: when the replica was asked. */
  readonly #askedMs: number[] = []

  /** `times` collects the response times. Without a `scope`, the request's level decides it. */
  constructor(parts: CoordinatorParts, mayRetry: RetryRule, times?: ResponseTimes, scope?: PlanScope) {
    super()
    this.quorum = new QuorumTracker(parts, this.frame, this.votes, scope)
    this.#parts = parts
    this.#mayRetry = mayRetry
    this.#times = times
  }

  /** Called whenever a response leaves the level met. */
  protected abstract onQuorum(): void
  /** Called at each tick, until the subclass sets a later time for the next hedge. */
  protected abstract onSlow(nowMs: number): void
  /** Called with no request in flight. */
  protected abstract startOver(nowMs: number): void

  protected override clear(): void {
    this.stopCalling()
  }

  // Before the calls.

  /**
   * Returns whether enough of the selected replicas can be reached. If not, this method has failed
   * or postponed the call. `hasWaited` says that the call is starting over.
   */
  protected awaitQuorum(nowMs: number, hasWaited: boolean): boolean {
    const { quorum } = this
    const waitedMs = nowMs - this.timer.beganMs
    quorum.poll()
    const decision = quorum.decide(waitedMs, this.timer.deadlineMs - nowMs)
    // The replicas may have seemed silent because this node itself was isolated. Its buckets and
    // its topology may then be out of date, so the call also waits briefly for the node to catch
    // up.
    const isBehind = hasWaited && waitedMs < suspectWaitMs && this.#parts.isCatchingUp?.() === true
    if ((decision === 'wait' || isBehind) && this.postpone()) return false
    if (decision === 'proceed' || decision === 'degrade') return true
    this.fail(quorum.notMet(quorum.health.up & ~this.votes.refused))
    return false
  }

  /** Calls `startOver` a moment later. Returns false if the deadline comes first. */
  protected postpone(): boolean {
    assert(this.#phase !== 'calling', 'A call must not wait while replicas can respond to it')
    const nowMs = this.#parts.clock.monotonicMs()
    if (nowMs + retryDelayMs >= this.timer.deadlineMs) return false
    this.#phase = 'postponed'
    this.timer.retrySoon(nowMs)
    return true
  }

  // The calls.

  /**
   * Asks the replicas of `atOnce`, and as many others as the level still needs. Calls `onQuorum` if
   * the acks meet it already.
   */
  protected callReplicas(atOnce = 0): void {
    assert(this.#phase !== 'postponed', 'A postponed call must ask no replica')
    this.#phase = 'calling'
    if (atOnce === 0 || this.askAll(atOnce)) this.#advance()
  }

  /** Ignores the replicas that have not responded yet. */
  protected stopCalling(): void {
    const { votes } = this
    this.nextAttempt()
    this.#phase = 'idle'
    this.#failure = undefined
    this.timer.cancelRetry()
    votes.abandon(votes.waiting)
  }

  #advance(): void {
    const { quorum, votes } = this
    if (quorum.suffice(votes.acks)) return this.onQuorum()
    // A synchronous response may end these calls, or start others. `attempt` then changes.
    for (const { attempt } = this; this.attempt === attempt && !this.hasResponded; ) {
      const short = quorum.shortOf(votes.acks | votes.waiting)
      if (short === 0) return
      if (!this.askNext(short)) return this.#onNobodyLeft()
    }
  }

  /** Returns the position of the replica among `mask` to ask next, or -1 to ask none now. */
  protected nextOf(mask: number): number {
    const { plan, health } = this.quorum
    // Even a slow node reads its own replica faster than it reaches another.
    return plan.firstOf(mask, health.stalled, health.straggling & ~plan.self)
  }

  /**
   * Asks one more replica of a mask, by default of the groups that lack acks. Returns false if none
   * is left, or the deadline has passed.
   */
  protected askNext(mask = this.quorum.shortOf(this.votes.acks)): boolean {
    const nowMs = this.#parts.clock.monotonicMs()
    const position = this.nextOf(mask & this.quorum.askable)
    if (position < 0 || nowMs >= this.timer.deadlineMs) return false
    this.votes.ask(bitOf(position))
    this.#askedMs[position] = nowMs
    this.send(position)
    return true
  }

  /** Asks all replicas of a mask. Returns false if their responses have ended the calls already. */
  protected askAll(mask: number): boolean {
    const { attempt } = this
    // Mark all as waiting before the first is asked. If that one failed synchronously, `#advance`
    // would otherwise ask the others, and this loop would ask them a second time.
    this.votes.ask(mask)
    for (let left = mask; left !== 0 && this.attempt === attempt; left &= left - 1) {
      if (this.#times !== undefined) this.#askedMs[firstPosition(left)] = this.#parts.clock.monotonicMs()
      this.send(firstPosition(left))
    }
    return this.attempt === attempt
  }

  protected send(position: number): void {
    if (this.quorum.isOutdated) this.receive(wrongEpoch(), position)
    else this.call(this.quorum.replicaAt(position), this.frame, position)
  }

  // The responses.

  /** Counts a frame as an ack and an error as a failure, and continues the call. */
  protected countResponse(response: ResponseFrame | SunwiseError, position: number): void {
    assert(this.#phase === 'calling', 'Only a call that asks replicas can get a response')
    if (response instanceof ResponseFrame) {
      const { near, self } = this.quorum.plan
      this.votes.ack(position, response.flags)
      // Sample only the fast peers of this site. This node's own shard would shorten the delay after
      // which a call hedges, and a straggler would raise the very delay that should hide it.
      if (hasPosition(near & ~self & ~this.quorum.health.straggling, position))
        this.#times?.sample(this.#askedMs[position]!, this.#parts.clock)
    } else this.#countFailure(response, position)
    this.#advance()
  }

  #countFailure(failure: SunwiseError, position: number): void {
    const mayRetry = this.#mayRetry(failure, this.quorum.level)
    // Prefer a transient error, which tells the client that a retry may succeed. QUORUM_NOT_MET
    // from one replica says only that the request could not be sent to it.
    if (mayRetry || (this.votes.toRetry === 0 && failure.code !== 'QUORUM_NOT_MET')) this.#failure = failure
    if (this.quorum.recordFailure(failure, position, mayRetry)) this.timer.retrySoon(this.#parts.clock.monotonicMs())
    this.quorum.refresh()
  }

  #onNobodyLeft(): void {
    const nowMs = this.#parts.clock.monotonicMs()
    const leftMs = this.timer.deadlineMs - nowMs
    if (leftMs <= 0) this.#onDeadline()
    else if (this.quorum.refresh()) this.#advance()
    else if (this.quorum.mayRecover(leftMs)) this.timer.retrySoon(nowMs)
    else this.onTooFew(this.#failure)
  }

  // Time.

  protected override tick(nowMs: number, previousMs: number): void {
    if (this.#phase === 'idle') return
    const { quorum, timer } = this
    if (previousMs >= 0) quorum.recordWaits(previousMs, nowMs)
    if (timer.deadlineMs <= nowMs) this.#onDeadline()
    else if (this.#phase === 'postponed') {
      if (timer.takeRetry(nowMs)) this.#stopAndStartOver(nowMs)
    } else if (quorum.poll()) {
      // The replicas that count have changed. One that was gone may have returned, and now be
      // needed, but the request to it may have been lost. So the call starts over instead of
      // waiting until its deadline.
      if (quorum.suffice(this.votes.acks)) this.onQuorum()
      else this.#stopAndStartOver(nowMs)
    } else if (timer.takeRetry(nowMs)) this.retry(nowMs)
    else if (timer.isHedgeDue(nowMs)) this.onSlow(nowMs)
  }

  #stopAndStartOver(nowMs: number): void {
    this.stopCalling()
    this.startOver(nowMs)
  }

  /** Retries the replicas that failed transiently. Starts over if the topology has changed. */
  protected retry(nowMs: number): void {
    if (this.quorum.plan !== this.quorum.currentPlan) this.#stopAndStartOver(nowMs)
    else this.callReplicas(this.quorum.takeRetries())
  }

  // Failures.

  /** `failure` is the most informative error that a replica has returned. */
  protected onTooFew(failure: SunwiseError | undefined): void {
    this.fail(failure ?? this.quorum.notMet(this.votes.acks))
  }

  #onDeadline(): void {
    // A postponed call has no request in flight, so the error must not blame the replicas.
    if (this.#phase === 'postponed') return this.fail(tooLate())
    const { acks, waiting } = this.votes
    const needed = acksOfGroups(this.quorum.groups, this.quorum.level)
    const message = `${countOf(acks)} of the ${needed} required replicas responded before the deadline`
    // If all replicas have responded, their error says more than a timeout.
    this.fail((waiting === 0 && this.#failure) || new SunwiseError('TIMEOUT', message, { outcome: 'none' }))
  }

  /** Ends the call with an error. The owner of a call may do so too. */
  fail(error: SunwiseError): void {
    this.finish(withOutcome(error, 'none'))
  }
}
