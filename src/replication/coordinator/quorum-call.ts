/**
 * Calls the replicas of a key until enough of them have acknowledged. This base class selects the
 * replicas, hedges, retries and counts the acks. Its subclasses for reads and writes interpret the
 * responses.
 *
 *     awaitQuorum ──▶ onReachable ──▶ callReplicas ──▶ onQuorum
 *       │     ▲                         │      ▲
 *       ▼     │                         ▼      │
 *      postponed                       onSlow, retry ──▶ onTooFew, onDeadline
 *
 * Say a call needs two of A, B and C. It asks A and B. If B fails, or takes longer than usual, it
 * asks C too (Dean, Barroso, "The Tail at Scale", CACM 2013). If B refused only because it is at
 * another epoch, it is asked again a moment later. If no replica is left to ask, ../quorum.ts:
 * planQuorum decides whether the call waits or fails.
 *
 * At `prefer-quorum`, the call **degrades** once B and C are gone: it no longer counts them, so the
 * ack of A is enough. That can happen before the first replica is asked, or at any time after it.
 *
 * A replica may respond before the call to it returns. So any method that asks one may end the
 * operation.
 */
import { assert } from '../../base/assert.ts'
import { SunwiseError, withOutcome } from '../../base/errors.ts'
import { Operation } from '../../frames/operation.ts'
import { ResponseFlag, ResponseFrame } from '../../frames/response-frame.ts'
import type { CoordinatorParts } from '../coordinator-parts.ts'
import { bitOf, countOf, firstPosition, hasPosition, maskOf } from '../masks.ts'
import {
  acksOfGroups,
  countedGroups,
  meetsLevel,
  planQuorum,
  ReplicaHealth,
  retryDelayMs,
  shortGroups,
  suspectWaitMs,
} from '../quorum.ts'
import { type PartitionRoute, type RouteScope, scopeOfLevelCode } from '../replica/routes.ts'
import { healthOf } from '../replica/routing.ts'
import { isStarting, isTransient, tooLate, wrongEpoch } from '../request-errors.ts'
import type { ResponseTimes } from '../response-times.ts'

export const noNodes: readonly string[] = []
const never = Number.POSITIVE_INFINITY

export abstract class QuorumCall extends Operation {
  protected readonly parts: CoordinatorParts
  readonly #times: ResponseTimes | undefined
  /**
   * Replicas that the call must not use. When replicas refuse a read repair, the read is repeated
   * without some of them (buckets/available/read-repair.ts).
   */
  excluded = noNodes

  /**
   * `postponed`: the call waits, and has no request in flight. `calling`: it waits for replicas.
   * `idle`: a subclass runs another step, which enforces the deadline itself.
   */
  #phase: 'postponed' | 'calling' | 'idle' = 'idle'
  #afterWaiting: ((nowMs: number) => void) | undefined = undefined
  #beganMs = 0
  protected deadlineMs = 0
  protected hedgeAtMs = 0
  /** When to retry, or to end the waiting. */
  #wakeAtMs = 0
  /** Whether the call was delayed or repeated, so that what the router saw may be out of date. */
  protected hasWaited = false
  /**
   * The error to report if the call fails: the most informative one that a replica has returned.
   */
  protected failure: SunwiseError | undefined = undefined

  protected route!: PartitionRoute
  /** All masks refer to these nodes. */
  protected nodes!: readonly string[]
  protected level = 0
  /** The groups that must meet the level, and what is left of them if the call degrades. */
  protected wanted!: readonly number[]
  protected groups!: readonly number[]
  /** Whether `groups` has changed since the last tick. */
  #hasRegrouped = false
  protected readonly health = new ReplicaHealth()
  /** Each replica that was asked is `waiting`, among the `acks`, `refused`, or to be retried. */
  protected asked = 0
  protected waiting = 0
  protected acks = 0
  protected refused = 0
  protected toRetry = 0
  protected durable = 0
  /** By position: when the replica was asked. */
  readonly #askedMs: number[] = []

  constructor(parts: CoordinatorParts, times?: ResponseTimes) {
    super()
    this.parts = parts
    this.#times = times
  }

  /** Called whenever a response leaves the level met. */
  protected abstract onQuorum(): void

  protected override clear(): void {
    this.#afterWaiting = this.failure = undefined
  }

  protected get scope(): RouteScope {
    return scopeOfLevelCode(this.frame.level)
  }

  protected get currentRoute(): PartitionRoute {
    return this.parts.routes.of(this.frame.partition, this.scope)
  }

  /** The acks that count towards the level. */
  protected get counted(): number {
    return this.acks
  }

  /** Whether the replicas of a mask are enough for the call. */
  protected suffice(mask: number): boolean {
    return meetsLevel(this.groups, this.level, mask)
  }

  /** Whether the replicas of a mask suffice only because the call has degraded. */
  protected isDegraded(mask: number): boolean {
    return this.groups !== this.wanted && !meetsLevel(this.wanted, this.level, mask)
  }

  // Before the calls.

  /**
   * Starts the deadline and the wait for suspect replicas. Only the first step of a request waits
   * for suspects, so that a request with several steps does not wait in each.
   */
  protected open(nowMs: number, isFirstStep: boolean): void {
    this.deadlineMs = this.frame.deadlineMs(nowMs)
    // A later step counts as having waited long enough.
    this.#beganMs = isFirstStep ? nowMs : nowMs - suspectWaitMs
    this.hasWaited = false
  }

  /** Calls `onReachable` once enough replicas can be reached, or fails. */
  protected readonly awaitQuorum = (nowMs: number): void => {
    const route = this.currentRoute
    const waitedMs = nowMs - this.#beganMs
    this.select(route, this.groupsOf(route), this.frame.level)
    this.refresh()
    const plan = planQuorum(this.wanted, this.level, this.health, waitedMs, this.deadlineMs - nowMs)
    // The replicas may have seemed silent because this node itself was isolated. Its buckets and
    // its topology may then be out of date, so the call also waits briefly for the node to catch
    // up.
    const isBehind = this.hasWaited && waitedMs < suspectWaitMs && this.parts.isCatchingUp?.() === true
    if ((plan === 'wait' || isBehind) && this.postpone(this.awaitQuorum)) return
    if (plan === 'proceed' || plan === 'degrade') this.onReachable(nowMs)
    else this.fail(this.notMet(this.health.up & ~this.refused))
  }

  protected groupsOf(route: PartitionRoute): readonly number[] {
    return route.groups
  }

  protected onReachable(nowMs: number): void {
    this.callReplicas(nowMs)
  }

  /** Calls `next` a moment later. Returns false if the deadline comes first. */
  protected postpone(next: (nowMs: number) => void): boolean {
    assert(this.#phase !== 'calling', 'A call must not wait while replicas can respond to it')
    this.#wakeAtMs = this.parts.clock.monotonicMs() + retryDelayMs
    if (this.#wakeAtMs >= this.deadlineMs) return false
    this.#phase = 'postponed'
    this.#afterWaiting = next
    return true
  }

  /**
   * Sets the groups and the level that the next calls must meet, and forgets all responses so far.
   * Call `refresh` next.
   */
  protected select(route: PartitionRoute, groups: readonly number[], level: number): void {
    this.stopCalling()
    this.route = route
    this.nodes = route.nodes
    this.wanted = this.groups = groups
    this.level = level
    this.asked = this.refused = this.excluded.length === 0 ? 0 : maskOf(route.nodes, this.excluded)
    this.acks = this.toRetry = this.durable = this.health.resyncing = 0
    this.failure = undefined
  }

  /**
   * Updates which replicas can be reached, and with that the groups that count. Returns whether the
   * groups have changed.
   */
  protected refresh(): boolean {
    const { health, acks, groups: before } = this
    healthOf(this.parts.routing(), this.nodes, health)
    // A replica that has acknowledged counts, whatever has happened to it since.
    health.up |= acks
    health.gone &= ~acks
    // An ack that does not count is treated as a refusal, so that the plan does not rely on it.
    health.refused = this.refused | (acks & ~this.counted)
    this.groups = countedGroups(this.wanted, this.level, health)
    const hasChanged = this.groups !== before && this.groups.join() !== before.join()
    this.#hasRegrouped ||= hasChanged
    return hasChanged
  }

  // The calls.

  /** Asks the replicas of `atOnce`, and as many others as the level needs. */
  protected callReplicas(nowMs: number, atOnce = 0): void {
    assert(this.#phase === 'idle' && this.waiting === 0, 'A call must select its replicas before it asks them')
    this.#phase = 'calling'
    this.#hasRegrouped = false
    this.#wakeAtMs = never
    this.hedgeAtMs = nowMs + this.hedgeDelayMs
    if (this.askAll(atOnce)) this.advance()
  }

  /** Ignores the replicas that have not responded yet. */
  protected stopCalling(): void {
    this.nextAttempt()
    this.#phase = 'idle'
    this.waiting = 0
  }

  /** Calls `onQuorum`, or asks further replicas if those that may still acknowledge are too few. */
  protected advance(): void {
    if (this.suffice(this.counted)) return this.onQuorum()
    // A synchronous response may end these calls, or start others. `attempt` then changes.
    for (const { attempt } = this; this.attempt === attempt && !this.hasResponded; ) {
      const short = shortGroups(this.groups, this.level, this.counted | this.waiting)
      if (short === 0) return
      if (!this.askNext(short)) return this.#onNobodyLeft()
    }
  }

  /** The replicas that can be reached, and were not asked yet. */
  protected get askable(): number {
    return this.health.up & ~this.asked
  }

  /** Returns the position of the replica among `mask` to ask next. */
  protected nextOf(mask: number): number {
    return this.route.firstOf(mask, this.health.stalled)
  }

  /** Asks one more replica of a mask. Returns false if none is left, or the deadline has passed. */
  protected askNext(mask: number): boolean {
    const nowMs = this.parts.clock.monotonicMs()
    if ((mask & this.askable) === 0 || nowMs >= this.deadlineMs) return false
    const position = this.nextOf(mask & this.askable)
    this.#markAsked(bitOf(position))
    this.#askedMs[position] = nowMs
    this.send(position)
    return true
  }

  /** Asks all replicas of a mask. Returns false if their responses have ended the calls already. */
  protected askAll(mask: number): boolean {
    const { attempt } = this
    // Mark all as waiting before the first is asked. If that one failed synchronously, `advance`
    // would otherwise ask the others, and this loop would ask them a second time.
    this.#markAsked(mask)
    for (let left = mask; left !== 0 && this.attempt === attempt; left &= left - 1) {
      if (this.#times !== undefined) this.#askedMs[firstPosition(left)] = this.parts.clock.monotonicMs()
      this.send(firstPosition(left))
    }
    return this.attempt === attempt
  }

  #markAsked(mask: number): void {
    assert(this.#phase === 'calling' && (mask & this.asked) === 0, 'A replica must have one call at a time')
    this.asked |= mask
    this.waiting |= mask
  }

  protected send(position: number): void {
    // A request carries this node's current epoch, so the replica cannot tell that an outdated
    // route has chosen it.
    if (this.route.epoch < this.parts.routes.minEpochOf(this.frame.partition)) this.receive(wrongEpoch(), position)
    else this.call(this.parts.replicas.of(this.nodes[position]!), this.frame, position)
  }

  /** Discards the acks of replicas, so that they can be asked again. */
  protected forgetAcks(mask: number): void {
    assert((mask & ~this.acks) === 0, 'Only an ack can be forgotten')
    this.acks &= ~mask
    this.asked &= ~mask
  }

  // The responses.

  protected receive(response: ResponseFrame | SunwiseError, position: number): void {
    const { attempt } = this
    assert(
      this.#phase === 'calling' && hasPosition(this.waiting, position),
      'Only a replica that was asked can respond',
    )
    this.waiting &= ~bitOf(position)
    const failure = this.interpret(response, position)
    if (this.attempt !== attempt) return
    if (failure !== undefined) this.#recordFailure(failure, position)
    else {
      this.recordAck(position, response instanceof ResponseFrame ? response.flags : 0)
      // Sample only other nodes of this site. This node's own shard is much faster and other sites
      // are much slower, so both would distort the delay after which a call hedges.
      if (hasPosition(this.route.near & ~this.route.self, position))
        this.#times?.sample(this.#askedMs[position]!, this.parts.clock)
    }
    this.advance()
  }

  /** Reads a response. Returns undefined if it is an ack. */
  protected interpret(response: ResponseFrame | SunwiseError, _position: number): SunwiseError | undefined {
    return response instanceof ResponseFrame ? undefined : response
  }

  /**
   * Records the ack of a replica, which need not have been asked. `flags` are those of its
   * response.
   */
  protected recordAck(position: number, flags: number): void {
    const bit = bitOf(position)
    assert(((this.waiting | this.refused) & bit) === 0, 'A replica must not both acknowledge and wait or refuse')
    this.asked |= bit
    this.acks |= bit
    this.durable = flags & ResponseFlag.durable ? this.durable | bit : this.durable & ~bit
    this.health.resyncing = flags & ResponseFlag.resyncing ? this.health.resyncing | bit : this.health.resyncing & ~bit
  }

  /** Whether a replica that refused will probably accept the same request in a moment. */
  protected mayRetry(failure: SunwiseError): boolean {
    return isTransient(failure) || isStarting(this.level, failure)
  }

  #recordFailure(failure: SunwiseError, position: number): void {
    const bit = bitOf(position)
    const mayRetry = this.mayRetry(failure)
    // Prefer a transient error, which tells the client that a retry may succeed. QUORUM_NOT_MET
    // from one replica says only that the request could not be sent to it.
    if (mayRetry || (this.toRetry === 0 && failure.code !== 'QUORUM_NOT_MET')) this.failure = failure
    if (failure.code === 'RESYNCING') this.health.resyncing |= bit
    // A replica whose connection was lost has refused nothing. It may be asked again if it returns.
    if (!this.parts.routing().isAlive(this.nodes[position]!)) this.asked &= ~bit
    else if (!mayRetry) this.refused |= bit
    else {
      this.toRetry |= bit
      this.#retryLater()
    }
    this.refresh()
  }

  #onNobodyLeft(): void {
    const leftMs = this.deadlineMs - this.parts.clock.monotonicMs()
    if (leftMs <= 0) return this.onDeadline()
    if (this.refresh()) return this.advance()
    // Passing `suspectWaitMs` rules out a wait for suspects, which only `awaitQuorum` does.
    const plan = planQuorum(this.wanted, this.level, this.health, suspectWaitMs, leftMs)
    if (plan === 'fail' || leftMs <= retryDelayMs) this.onTooFew()
    else this.#retryLater()
  }

  #retryLater(): void {
    this.#wakeAtMs = Math.min(this.#wakeAtMs, this.parts.clock.monotonicMs() + retryDelayMs)
  }

  // Time.

  protected override tick(nowMs: number): void {
    if (this.#phase === 'idle') return
    if (this.tickedMs >= 0 && !this.hasResponded) this.#recordWaits(nowMs)
    if (this.deadlineMs <= nowMs) return this.onDeadline()
    const isDue = this.#wakeAtMs <= nowMs
    if (isDue) this.hasWaited = true
    if (this.#phase === 'postponed') {
      if (!isDue) return
      this.#phase = 'idle'
      return this.#afterWaiting!(nowMs)
    }
    this.refresh()
    if (this.#hasRegrouped) {
      this.#hasRegrouped = false
      // The replicas that count have changed. One that was gone may have returned, and now be
      // needed, but the request to it may have been lost. So the call starts over instead of
      // waiting until its deadline.
      if (this.suffice(this.counted)) this.advance()
      else this.startOver(nowMs)
    } else if (isDue) {
      this.#wakeAtMs = never
      this.retry(nowMs)
    } else if (this.hedgeAtMs <= nowMs) this.onSlow(nowMs)
  }

  /** Records the replicas that the call still needs, and that were asked or cannot be reached. */
  #recordWaits(nowMs: number): void {
    const needed = shortGroups(this.groups, this.level, this.counted) & ~this.acks
    const awaited = needed & (this.waiting === 0 ? this.toRetry | ~this.health.up : this.waiting)
    for (let left = awaited; left !== 0; left &= left - 1)
      this.parts.replicaWaits.record(this.frame, this.nodes[firstPosition(left)]!, this.tickedMs, nowMs)
  }

  /** Repeats the call with the replicas that count now. */
  protected startOver(nowMs: number): void {
    this.hasWaited = true
    this.awaitQuorum(nowMs)
  }

  /** Retries the replicas that failed transiently. Starts over if the topology has changed. */
  protected retry(nowMs: number): void {
    if (this.route !== this.currentRoute) return this.startOver(nowMs)
    const due = this.toRetry
    this.toRetry = 0
    this.asked &= ~due
    if (this.askAll(due & this.askable & shortGroups(this.groups, this.level, this.counted))) this.advance()
  }

  protected get hedgeDelayMs(): number {
    return this.#times!.hedgeMs
  }

  /** Called when the replicas take longer than usual. Asks one more. */
  protected onSlow(nowMs: number): void {
    this.hedgeAtMs = nowMs + this.hedgeDelayMs
    this.askNext(shortGroups(this.groups, this.level, this.counted))
  }

  // Failures.

  /** Called when the level cannot be met, and waiting would not help. */
  protected onTooFew(): void {
    this.fail(this.failure ?? this.notMet(this.acks))
  }

  protected onDeadline(): void {
    // A postponed call has no request in flight, so the error must not blame the replicas.
    if (this.#phase === 'postponed') return this.fail(tooLate())
    const needed = acksOfGroups(this.groups, this.level)
    const message = `${countOf(this.acks)} of the ${needed} required replicas responded before the deadline`
    // If all replicas have responded, their error says more than a timeout.
    this.fail((this.waiting === 0 && this.failure) || new SunwiseError('TIMEOUT', message, { outcome: 'none' }))
  }

  protected notMet(acks: number): SunwiseError {
    return this.parts.routes.notMet(this.nodes, this.groups, this.level, acks, 'none')
  }

  protected fail(error: SunwiseError): void {
    this.finish(withOutcome(error, 'none'))
  }
}
