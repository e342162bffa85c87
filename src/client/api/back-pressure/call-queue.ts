/**
 * A window of requests in flight, and the calls that wait for it in order. A call that ends while
 * it waits was never sent, so its outcome is `none`.
 *
 * **A call that cannot be served must not hold up those that can.** Suppose two of five nodes are
 * down, so that some partitions lack a quorum. Their requests are retried for seconds, and would
 * soon fill the window. Three rules prevent that:
 *
 * 1. A late request leaves the window once the store has promptly served one that was sent after
 *    it. The store is then not busy, so the request waits for a reason of its own.
 * 2. Its partition is then **blocked**. The queue holds back the other calls for that partition,
 *    and sends one at a time until one is served. So a burst adds few retries to a store in
 *    trouble.
 * 3. While such requests fill the window, the newest call for another partition is sent as a probe.
 *    That gives rule 1 its evidence.
 *
 * A write never passes an earlier one of its key (waiting-call.ts).
 *
 * **Under a lasting overload, the queue sheds calls as they arrive.** If it served 20,000 of 100,000
 * calls a second, keeping the others until their time ran out would cost more than the requests do.
 *
 * A waiting call has no timer. One timer of the queue checks them all, and keeps the process alive.
 */

import { LinkedList } from '../../../base/collections/linked-list.ts'
import { SunwiseError } from '../../../base/errors.ts'
import { Limits } from '../../../config.ts'
import { clearTimeout, performance, setImmediate, setTimeout, type Timer } from '../../../os/real-time.ts'
import { addAbortListener, removeAbortListener } from '../abort-listeners.ts'
import { checkTimeout } from '../option-checks.ts'
import type { CallOptions } from '../store.ts'
import { CongestionWindow, type Flight } from './congestion-window.ts'
import { awakeClock, awakeNow, limitOf, type RequestLimits } from './time-limit.ts'
import { type KeyOrder, type Progress, partitionOf, type Subject, WaitingCall } from './waiting-call.ts'

/** What the queues of one store share. */
export interface QueueGroup {
  /** Number of queues with requests in flight. */
  busyQueues: number
  /** When the store has last served a request of any queue, in awake time. */
  servedAtMs: number
  /** Counts the memory of a waiting call, whose keys and values have `bytes`. @throws OVERLOADED */
  reserve(bytes: number): void
  release(bytes: number): void
}

export type QueueOptions = {
  readonly burstSize: number
  /** Whether the default limit of a call includes its whole wait. */
  readonly isUrgent: boolean
  /** Undefined for a queue of reads. */
  readonly order?: KeyOrder
}

/** A check of the deadlines visits all calls, so a long queue pauses for a millisecond per this many. */
const callsPerPauseMs = 4000
/** The interval of the checks, each of which may send a probe. */
const checkMs = 100
/** Probes begin when the store has served no request of a full window, or of a blockage, for this long. */
const stuckMs = 300
/** The search for a probe ends after this many calls. */
const probeCandidatesMax = 1000
const never = Number.POSITIVE_INFINITY

/** A request in flight. */
type Sent = {
  previous: Sent | undefined
  next: Sent | undefined
  readonly flight: Flight
  readonly subject: Subject
  /** Defined once the request has left the window. */
  blockage: Blockage | undefined
}

/** The requests of a partition that have left the window, and the calls that are held back for them. */
type Blockage = Progress & { readonly partition: number | undefined; requests: number; readonly held: Set<WaitingCall> }

export class CallQueue {
  readonly #group: QueueGroup
  readonly #options: QueueOptions
  readonly #window: CongestionWindow
  /** The requests in the window, oldest first. */
  readonly #sent = new LinkedList<Sent>()
  readonly #waiting = new LinkedList<WaitingCall>()
  /** The calls whose turn has come, but which wait for a blockage or for an earlier write of their key. */
  readonly #held = new LinkedList<WaitingCall>()
  /** By partition. A blockage lasts until its last request is served, or until no call waits. */
  readonly #blockages = new Map<number | undefined, Blockage>()
  readonly #progress: Progress = { advancedAtMs: 0, failure: undefined }
  /** When the latest request was sent that the store has served promptly. */
  #promptAtMs = 0
  #isDispatchDue = false
  #timer: Timer | undefined = undefined
  #checkAtMs = never
  /** No call times out before this time. */
  #deadlineMs = never
  /** The `timeoutMs` of the latest call whose turn came too late. 0 once no call waits. */
  #missedLimitMs = 0
  /** Fails the shed calls at the next check, so that a caller that retries at once does not spin. */
  #shedCalls: PromiseWithResolvers<never> | undefined = undefined

  constructor(group: QueueGroup, options: QueueOptions) {
    this.#group = group
    this.#options = options
    this.#window = new CongestionWindow(options.burstSize)
  }

  /** Whether a new call must `wait` before it sends its request. */
  get isBlocked(): boolean {
    const waiting = this.#options.order?.size ?? this.#waiting.size
    return waiting > 0 || this.#window.isFull || this.#blockages.size > 0
  }

  /** Whether even a call that has had its turn must wait before its next request. */
  get isOverfull(): boolean {
    return this.#window.used >= 2 * this.#window.size
  }

  get hasWaitingCalls(): boolean {
    return this.#waiting.size + this.#held.size > 0
  }

  /** Whether a call waits, or a request is in flight. */
  get hasCalls(): boolean {
    return (
      this.hasWaitingCalls || this.#window.used > 0 || this.#blockages.values().some(({ requests }) => requests > 0)
    )
  }

  get isIdle(): boolean {
    return !this.hasWaitingCalls && this.#window.used === 0 && this.#blockages.size === 0
  }

  /**
   * Calls `start` in its turn, with the time that the call has left. `start` must `track` its
   * request before it returns. Rejects with TIMEOUT or ABORTED if the call ends before that. A call
   * that `hasBegun` goes to the front, so that no new call starts before it.
   *
   * @throws OVERLOADED, BAD_TIMEOUT, ABORTED
   */
  wait<Result>(
    limits: CallOptions,
    subject: Subject,
    bytes: number,
    start: (limit: RequestLimits) => Promise<Result>,
    hasBegun = false,
  ): Promise<Result> {
    const { timeoutMs, signal } = limits
    if (timeoutMs !== undefined) checkTimeout(timeoutMs)
    if (signal?.aborted) throw abortedBy(signal)
    const shed = hasBegun ? undefined : this.shed(timeoutMs, signal)
    if (shed !== undefined) return shed
    this.#group.reserve(bytes)
    const call = new WaitingCall(limits, subject, bytes, start, this.#progress)
    this.#options.order?.add(this.#waiting)
    if (hasBegun) this.#waiting.unshift(call)
    else this.#waiting.push(call)
    if (signal !== undefined) {
      call.onAbort = () => this.#fail(call, abortedBy(signal))
      addAbortListener(signal, call.onAbort)
    }
    const nowMs = performance.now()
    this.#deadlineMs = Math.min(this.#deadlineMs, nowMs + (timeoutMs ?? Limits.timeoutMsDefault))
    this.#checkSoon(nowMs)
    if (!this.#window.isFull) this.#dispatchSoon()
    return new Promise<unknown>((resolve, reject) => {
      call.resolve = resolve
      call.reject = reject
    }) as Promise<Result>
  }

  /**
   * Returns a promise that rejects with TIMEOUT, if calls with this limit have missed their turn,
   * and a new one might miss it too. Otherwise the call may `wait`.
   */
  shed(timeoutMs: number | undefined, signal: AbortSignal | undefined): Promise<never> | undefined {
    if (timeoutMs === undefined || !(timeoutMs >= 1 && timeoutMs <= this.#missedLimitMs) || signal?.aborted)
      return undefined
    // Late requests may have reasons of their own, and a probe then needs the newest calls.
    const isServing = this.#progress.failure === undefined && awakeNow() - this.#progress.advancedAtMs < stuckMs
    // The estimate is rough, and a queue of half the length keeps the store just as busy.
    const waitMs = 2 * this.#window.drainMs(this.#waiting.size)
    if (!isServing || timeoutMs - waitMs >= this.#window.neededMs(timeoutMs, timeoutMs)) return undefined
    this.#shedCalls ??= Promise.withResolvers()
    // Each call gets its own promise, so that a rejection which nobody handles is still reported.
    return this.#shedCalls.promise.then()
  }

  #failShedCalls(): void {
    this.#shedCalls?.reject(new Timeouts().of({ progress: this.#progress }))
    this.#shedCalls = undefined
  }

  /**
   * Counts a request of `cost` operations as in flight until it settles, and adapts the window to
   * its duration. `limitMs` is the time limit of its call. `failureOf` finds a failure inside a
   * result.
   */
  track<Result>(
    request: Promise<Result>,
    subject: Subject,
    cost: number,
    limitMs: number = Limits.timeoutMsDefault,
    failureOf?: (result: Result) => SunwiseError | undefined,
  ): Promise<Result> {
    return this.#track(request, this.#occupy(subject, cost), limitMs, failureOf)
  }

  /** Like `track`, for a read in a queue of writes. Its duration does not count as their latency. */
  trackUntimed<Result>(request: Promise<Result>, subject: Subject): Promise<Result> {
    return this.#track(request, this.#occupy(subject, 1), undefined)
  }

  #track<Result>(
    request: Promise<Result>,
    sent: Sent,
    limitMs: number | undefined,
    failureOf?: (result: Result) => SunwiseError | undefined,
  ): Promise<Result> {
    // `finally` would create two more promises.
    return request.then(
      (result) => {
        this.#onSettled(sent, limitMs, failureOf?.(result))
        return result
      },
      (error: SunwiseError) => {
        this.#onSettled(sent, limitMs, error)
        throw error
      },
    )
  }

  #occupy(subject: Subject, cost: number): Sent {
    const nowMs = awakeClock.at(performance.now())
    if (this.#window.used === 0) this.#group.busyQueues++
    // All queues lead to the same store, so a burst over ten buckets sends a tenth as much to each.
    const flight = this.#window.occupy(cost * this.#group.busyQueues, nowMs)
    const sent: Sent = { previous: undefined, next: undefined, flight, subject, blockage: undefined }
    this.#sent.push(sent)
    if (this.#blockageOf(subject) !== undefined) this.#markBlocked(sent, nowMs)
    return sent
  }

  #leaveWindow(sent: Sent, nowMs: number): void {
    this.#sent.remove(sent)
    this.#window.release(sent.flight, nowMs)
    if (this.#window.used === 0) this.#group.busyQueues--
  }

  #onSettled(sent: Sent, limitMs: number | undefined, error: SunwiseError | undefined): void {
    const nowMs = awakeClock.at(performance.now())
    const { flight, blockage } = sent
    const isServed = error === undefined || (error.status < 500 && !isCallersFault(error))
    if (blockage === undefined) this.#leaveWindow(sent, nowMs)
    if (isServed) {
      this.#group.servedAtMs = nowMs
      if (nowMs - flight.sentAtMs < this.#window.lateMs) this.#promptAtMs = Math.max(this.#promptAtMs, flight.sentAtMs)
      if (limitMs !== undefined) this.#window.recordResponse(flight, limitMs, nowMs)
      else this.#window.recordThroughput(flight, Limits.timeoutMsDefault, nowMs)
    } else if (blockage === undefined && (error.code === 'TIMEOUT' || error.code === 'OVERLOADED'))
      this.#window.recordOverload(flight)
    if (isServed || !isCallersFault(error)) {
      const failure = isServed ? undefined : error
      recordProgress(this.#progress, failure, nowMs)
      recordProgress(this.#options.order, failure, nowMs)
      recordProgress(blockage, failure, nowMs)
    }
    if (blockage !== undefined && --blockage.requests === 0 && isServed) this.#endBlockage(blockage)
    this.#dispatchSoon()
  }

  // Blockages.

  /** Returns the blockage that a request has to respect. One with several partitions respects none. */
  #blockageOf(subject: Subject): Blockage | undefined {
    const partition = this.#blockages.size === 0 ? undefined : partitionOf(subject)
    return partition === undefined ? undefined : this.#blockages.get(partition)
  }

  #markBlocked(sent: Sent, nowMs: number): void {
    const partition = partitionOf(sent.subject)
    const fresh = { partition, requests: 0, held: new Set<WaitingCall>(), advancedAtMs: nowMs, failure: undefined }
    sent.blockage = this.#blockages.get(partition) ?? fresh
    sent.blockage.requests++
    this.#blockages.set(partition, sent.blockage)
    this.#leaveWindow(sent, nowMs)
  }

  /** Releases all calls of a blockage whose last request was served. After a failure, `#dispatch` releases one. */
  #endBlockage(blockage: Blockage): void {
    this.#blockages.delete(blockage.partition)
    for (const call of [...blockage.held].reverse()) {
      call.progress = this.#progress
      call.resume!()
    }
  }

  /** Resumes one call of each blockage without requests. That causes a further dispatch, in case it sends none. */
  #resumeFailedBlockages(): void {
    for (const { requests, held } of this.#blockages.values())
      if (requests === 0) held.values().next().value?.resume?.()
  }

  /** Holds the first call back if it may not start, and returns whether it did. */
  #holdBack(call: WaitingCall): boolean {
    const { order } = this.#options
    const found = this.#blockageOf(call.subject)
    const blockage = found?.requests === 0 ? undefined : found
    if (blockage === undefined && order?.isFirst(call) !== false) return false
    order?.index(call)
    this.#waiting.remove(call)
    this.#held.push(call)
    blockage?.held.add(call)
    call.progress = found ?? order!
    call.resume = () => {
      call.resume = undefined
      blockage?.held.delete(call)
      this.#held.remove(call)
      this.#waiting.unshift(call)
      this.#dispatchSoon()
    }
    return true
  }

  #isStuck(nowMs: number): boolean {
    if (!this.#window.isFull) return false
    const stuckAtMs = awakeClock.at(nowMs) - stuckMs
    // Short blockages are common under overload, when one server is a little behind the others.
    if (this.#blockages.values().some(({ advancedAtMs }) => advancedAtMs <= stuckAtMs)) return true
    return Math.max(this.#progress.advancedAtMs, this.#sent.first!.flight.sentAtMs) <= stuckAtMs
  }

  /** Sends the newest call that needs no partition of a late request. */
  #probe(nowMs: number): void {
    const { order } = this.#options
    const late = this.#sent.toArray().filter(({ flight }) => awakeClock.at(nowMs) - flight.sentAtMs >= stuckMs)
    const busy = new Set(late.map(({ subject }) => partitionOf(subject)))
    let call = this.#waiting.last
    for (let left = probeCandidatesMax; call !== undefined && left > 0; call = call.previous, left--) {
      const partition = partitionOf(call.subject)
      if (partition !== undefined && (busy.has(partition) || this.#blockages.has(partition))) continue
      order?.indexAll()
      if (order?.isFirst(call) !== false && this.#hasEnoughTime(call, nowMs)) return this.#start(call, nowMs)
    }
  }

  // Waiting calls.

  #dispatchSoon(): void {
    if (this.#isDispatchDue || (this.#waiting.size === 0 && this.#blockages.size === 0)) return
    this.#isDispatchDue = true
    // Not at once, because calls that need no I/O would then keep the event loop from running.
    setImmediate(this.#dispatch)
  }

  /** Starts calls until the window is full. */
  readonly #dispatch = (): void => {
    this.#isDispatchDue = false
    const window = this.#window
    const awakeMs = awakeClock.at(performance.now())
    const overtakenAtMs = Math.min(awakeMs - window.lateMs, this.#promptAtMs)
    while (this.#waiting.size > 0 && (this.#sent.first?.flight.sentAtMs ?? never) < overtakenAtMs)
      this.#markBlocked(this.#sent.first!, awakeMs)
    if (!window.isFull) this.#resumeFailedBlockages()
    const timeouts = new Timeouts()
    for (let call = this.#waiting.first; call !== undefined && !window.isFull; call = this.#waiting.first) {
      const nowMs = performance.now()
      if (this.#holdBack(call)) continue
      if (this.#hasEnoughTime(call, nowMs)) this.#start(call, nowMs)
      else if (window.used > 0 && this.#mayGainTime(call, nowMs)) return
      else {
        this.#missedLimitMs = call.timeoutMs ?? 0
        this.#fail(call, timeouts.of(call))
      }
    }
    if (this.hasWaitingCalls) return
    for (const { partition, requests } of this.#blockages.values())
      if (requests === 0) this.#blockages.delete(partition)
  }

  /**
   * Under a lasting overload, the oldest call always has almost no time left. If it were sent, it
   * would use the store and still fail, with an unknown outcome.
   */
  #hasEnoughTime(call: WaitingCall, nowMs: number): boolean {
    const { isUrgent } = this.#options
    const laterLeftMs = this.#waiting.last!.leftMs(nowMs, isUrgent)
    return call.leftMs(nowMs, isUrgent) >= this.#window.neededMs(call.timeoutMs ?? Limits.timeoutMsDefault, laterLeftMs)
  }

  /** Whether the next response would start the time limit of a call again. */
  #mayGainTime({ timeoutMs, calledAtMs, progress }: WaitingCall, nowMs: number): boolean {
    const followsQueue = progress === this.#progress || progress === this.#options.order
    if (timeoutMs !== undefined || this.#options.isUrgent || !followsQueue) return false
    return awakeClock.at(nowMs) - calledAtMs < Limits.callWaitMsMax
  }

  #start(call: WaitingCall, nowMs: number): void {
    const { isUrgent } = this.#options
    // A probe leaves a queue that has not advanced, and must not lose that time from its default limit.
    const countsWait = call.timeoutMs !== undefined || isUrgent
    const leftMs = countsWait ? Math.ceil(call.leftMs(nowMs, isUrgent)) : Limits.timeoutMsDefault
    const limit = limitOf(call.timeoutMs, leftMs)
    this.#remove(call)
    try {
      call.start(limit).then(call.resolve, call.reject)
    } catch (error) {
      call.reject(error)
    }
  }

  #fail(call: WaitingCall, error: SunwiseError): void {
    this.#remove(call)
    call.reject(error)
    this.#dispatchSoon()
  }

  #remove(call: WaitingCall): void {
    call.resume?.()
    this.#waiting.remove(call)
    this.#options.order?.remove(call)
    this.#group.release(call.bytes)
    if (call.onAbort !== undefined) removeAbortListener(call.signal!, call.onAbort)
    if (this.hasWaitingCalls) return
    clearTimeout(this.#timer)
    this.#checkAtMs = this.#deadlineMs = never
    this.#missedLimitMs = 0
    this.#failShedCalls()
  }

  /** Makes sure that `#check` runs when a call may time out, and at its usual interval. */
  #checkSoon(nowMs: number): void {
    const dueMs = Math.min(this.#deadlineMs, nowMs + checkMs)
    const checkAtMs = Math.max(dueMs, nowMs + (this.#waiting.size + this.#held.size) / callsPerPauseMs)
    if (checkAtMs >= this.#checkAtMs) return
    clearTimeout(this.#timer)
    this.#checkAtMs = checkAtMs
    // If the application has blocked the event loop, responses are read before the immediate runs.
    this.#timer = setTimeout(() => setImmediate(this.#check), Math.ceil(checkAtMs - nowMs))
  }

  readonly #check = (): void => {
    const nowMs = performance.now()
    this.#checkAtMs = never
    this.#failShedCalls()
    if (nowMs >= this.#deadlineMs) this.#failExpired(nowMs)
    if (this.#isStuck(nowMs)) this.#probe(nowMs)
    this.#dispatch()
    if (this.hasWaitingCalls) this.#checkSoon(nowMs)
  }

  #failExpired(nowMs: number): void {
    const timeouts = new Timeouts()
    let earliestMs = never
    for (const call of [...this.#held.toArray(), ...this.#waiting.toArray()]) {
      const leftMs = call.leftMs(nowMs, this.#options.isUrgent)
      if (leftMs > 0) earliestMs = Math.min(earliestMs, nowMs + leftMs)
      else this.#fail(call, timeouts.of(call))
    }
    this.#deadlineMs = earliestMs
  }
}

/** Calls that time out together share an error, because its stack costs more than a waiting call. */
class Timeouts {
  #latest: SunwiseError | undefined = undefined

  of({ progress: { failure: cause } }: Pick<WaitingCall, 'progress'>): SunwiseError {
    if (this.#latest !== undefined && this.#latest.cause === cause) return this.#latest
    const advice = cause ? `They failed: ${cause.message}` : 'Make fewer calls at once, use batch, or raise timeoutMs'
    const message = `The call was not sent, because its time ran out behind earlier calls. ${advice}`
    this.#latest = new SunwiseError('TIMEOUT', message, { outcome: 'none', cause })
    return this.#latest
  }
}

function recordProgress(progress: Progress | undefined, failure: SunwiseError | undefined, nowMs: number): void {
  if (progress === undefined) return
  progress.failure = failure
  if (failure === undefined) progress.advancedAtMs = nowMs
}

/** Such an error says nothing about the store. */
const isCallersFault = ({ code }: SunwiseError): boolean => code === 'ABORTED' || code === 'BAD_TIMEOUT'

const abortedBy = ({ reason }: AbortSignal): SunwiseError =>
  new SunwiseError('ABORTED', 'The caller aborted the call before it was sent', { outcome: 'none', cause: reason })
