/**
 * A window of requests in flight, and the calls that wait for it in order. A call that ends while
 * it waits was never sent, so its outcome is `none`.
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
import { deadlineOf } from './time-limit.ts'

/** What the queues of one store share. */
export interface QueueGroup {
  /** Number of queues with requests in flight. */
  busyQueues: number
  /** Counts the memory of a waiting call, whose keys and values have `bytes`. @throws OVERLOADED */
  reserve(bytes: number): void
  release(bytes: number): void
}

/** A check of the deadlines visits all calls, so a long queue pauses for a millisecond per this many. */
const callsPerPauseMs = 4000
const never = Number.POSITIVE_INFINITY

class WaitingCall {
  previous: WaitingCall | undefined = undefined
  next: WaitingCall | undefined = undefined
  readonly calledAtMs = performance.now()
  readonly timeoutMs: number | undefined
  readonly signal: AbortSignal | undefined
  readonly bytes: number
  readonly start: (leftMs: number) => Promise<unknown>
  resolve!: (result: unknown) => void
  reject!: (error: unknown) => void
  onAbort: (() => void) | undefined = undefined

  constructor({ timeoutMs, signal }: CallOptions, bytes: number, start: WaitingCall['start']) {
    this.timeoutMs = timeoutMs
    this.signal = signal
    this.bytes = bytes
    this.start = start
  }
}

export class CallQueue {
  readonly #group: QueueGroup
  readonly #window: CongestionWindow
  readonly #waiting = new LinkedList<WaitingCall>()
  /** When the store last served a request of this queue, and why it has failed one since then. */
  #advancedAtMs = 0
  #failure: SunwiseError | undefined = undefined
  #isDispatchDue = false
  #timer: Timer | undefined = undefined
  #checkAtMs = never

  constructor(group: QueueGroup, initialSize: number) {
    this.#group = group
    this.#window = new CongestionWindow(initialSize)
  }

  /** Whether a new call must `wait` before it sends its request. */
  get isBlocked(): boolean {
    return this.hasWaitingCalls || this.#window.isFull
  }

  /** Whether even a call that has had its turn must wait before its next request. */
  get isOverfull(): boolean {
    return this.#window.used >= 2 * this.#window.size
  }

  get hasWaitingCalls(): boolean {
    return this.#waiting.size > 0
  }

  get isIdle(): boolean {
    return !this.hasWaitingCalls && this.#window.used === 0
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
    bytes: number,
    start: (leftMs: number) => Promise<Result>,
    hasBegun = false,
  ): Promise<Result> {
    const { timeoutMs, signal } = limits
    if (timeoutMs !== undefined) checkTimeout(timeoutMs)
    if (signal?.aborted) throw abortedBy(signal)
    this.#group.reserve(bytes)
    const call = new WaitingCall(limits, bytes, start)
    if (hasBegun) this.#waiting.unshift(call)
    else this.#waiting.push(call)
    if (signal !== undefined) {
      call.onAbort = () => this.#fail(call, abortedBy(signal))
      addAbortListener(signal, call.onAbort)
    }
    this.#checkBy(this.#deadlineOf(call), call.calledAtMs)
    return new Promise<unknown>((resolve, reject) => {
      call.resolve = resolve
      call.reject = reject
    }) as Promise<Result>
  }

  /**
   * Counts a request of `cost` operations as in flight until it settles, and adapts the window to
   * its duration. `limitMs` is the time limit of its call. `failureOf` finds a failure inside a
   * result.
   */
  track<Result>(
    request: Promise<Result>,
    cost: number,
    limitMs: number = Limits.timeoutMsDefault,
    failureOf?: (result: Result) => SunwiseError | undefined,
  ): Promise<Result> {
    const flight = this.#occupy(cost)
    // `finally` would create two more promises.
    return request.then(
      (result) => {
        this.#onSettled(flight, limitMs, failureOf?.(result))
        return result
      },
      (error: SunwiseError) => {
        this.#onSettled(flight, limitMs, error)
        throw error
      },
    )
  }

  /** Like `track`, for a read in a queue of writes. Its duration says nothing about theirs. */
  async trackUntimed<Result>(request: Promise<Result>): Promise<Result> {
    const flight = this.#occupy(1)
    try {
      const result = await request
      this.#recordProgress(performance.now())
      return result
    } finally {
      this.#release(flight, performance.now())
    }
  }

  #recordProgress(nowMs: number): void {
    this.#advancedAtMs = nowMs
    this.#failure = undefined
  }

  #occupy(cost: number): Flight {
    if (this.#window.used === 0) this.#group.busyQueues++
    // All queues lead to the same store, so a burst over ten buckets sends a tenth as much to each.
    return this.#window.occupy(cost * this.#group.busyQueues, performance.now())
  }

  #release(flight: Flight, nowMs: number): void {
    this.#window.release(flight, nowMs)
    if (this.#window.used === 0) this.#group.busyQueues--
    if (this.#isDispatchDue || !this.hasWaitingCalls) return
    this.#isDispatchDue = true
    // Not at once, because calls that need no I/O would then keep the event loop from running.
    setImmediate(this.#dispatch)
  }

  #onSettled(flight: Flight, limitMs: number, error: SunwiseError | undefined): void {
    const nowMs = performance.now()
    this.#release(flight, nowMs)
    if (error?.code === 'ABORTED' || error?.code === 'BAD_TIMEOUT') return
    if (error === undefined || error.status < 500) {
      this.#recordProgress(nowMs)
      this.#window.recordResponse(flight, limitMs, nowMs)
    } else {
      this.#failure = error
      if (error.code === 'TIMEOUT' || error.code === 'OVERLOADED') this.#window.recordOverload(flight)
    }
  }

  /**
   * Starts calls until the window is full. Under a lasting overload, the oldest call always has
   * almost no time left. If it were sent, it would use the store and still fail, with an unknown
   * outcome.
   */
  readonly #dispatch = (): void => {
    this.#isDispatchDue = false
    const window = this.#window
    let timeout: SunwiseError | undefined
    for (let call = this.#waiting.first; call !== undefined && !window.isFull; call = this.#waiting.first) {
      const nowMs = performance.now()
      const leftMs = this.#deadlineOf(call) - nowMs
      const laterLeftMs = this.#deadlineOf(this.#waiting.last!) - nowMs
      if (leftMs >= window.neededMs(call.timeoutMs ?? Limits.timeoutMsDefault, laterLeftMs)) this.#start(call, leftMs)
      else if (window.used > 0 && mayGainTime(call, nowMs)) return
      else {
        timeout ??= this.#timeoutError()
        this.#fail(call, timeout)
      }
    }
  }

  #start(call: WaitingCall, leftMs: number): void {
    this.#remove(call)
    try {
      call.start(Math.ceil(leftMs)).then(call.resolve, call.reject)
    } catch (error) {
      call.reject(error)
    }
  }

  #fail(call: WaitingCall, error: SunwiseError): void {
    this.#remove(call)
    call.reject(error)
  }

  #remove(call: WaitingCall): void {
    this.#waiting.remove(call)
    this.#group.release(call.bytes)
    if (call.onAbort !== undefined) removeAbortListener(call.signal!, call.onAbort)
    if (this.hasWaitingCalls) return
    clearTimeout(this.#timer)
    this.#checkAtMs = never
  }

  #deadlineOf({ calledAtMs, timeoutMs }: WaitingCall): number {
    return deadlineOf(calledAtMs, timeoutMs, this.#advancedAtMs)
  }

  /** Makes sure that the deadlines are checked soon after `atMs`. */
  #checkBy(atMs: number, nowMs: number): void {
    const checkAtMs = Math.max(atMs, nowMs + this.#waiting.size / callsPerPauseMs)
    if (checkAtMs >= this.#checkAtMs) return
    clearTimeout(this.#timer)
    this.#checkAtMs = checkAtMs
    // If the application has blocked the event loop, responses are read before the immediate runs.
    this.#timer = setTimeout(() => setImmediate(this.#checkDeadlines), Math.ceil(checkAtMs - nowMs))
  }

  readonly #checkDeadlines = (): void => {
    const nowMs = performance.now()
    let earliestMs = never
    let timeout: SunwiseError | undefined
    for (let call = this.#waiting.first, next = call?.next; call !== undefined; call = next, next = call?.next) {
      const deadlineMs = this.#deadlineOf(call)
      if (deadlineMs > nowMs) earliestMs = Math.min(earliestMs, deadlineMs)
      else {
        timeout ??= this.#timeoutError()
        this.#fail(call, timeout)
      }
    }
    this.#checkAtMs = never
    this.#checkBy(earliestMs, nowMs)
    this.#dispatch()
  }

  /** Calls that time out together share an error, because its stack costs more than a waiting call. */
  #timeoutError(): SunwiseError {
    const cause = this.#failure
    const advice = cause ? `They failed: ${cause.message}` : 'Make fewer calls at once, use batch, or raise timeoutMs'
    const message = `The call was not sent, because its time ran out behind earlier calls. ${advice}`
    return new SunwiseError('TIMEOUT', message, { outcome: 'none', cause })
  }
}

/** Whether the next response would start the time limit of a call again. */
const mayGainTime = ({ timeoutMs, calledAtMs }: WaitingCall, nowMs: number): boolean =>
  timeoutMs === undefined && nowMs - calledAtMs < Limits.callWaitMsMax

const abortedBy = ({ reason }: AbortSignal): SunwiseError =>
  new SunwiseError('ABORTED', 'The caller aborted the call before it was sent', { outcome: 'none', cause: reason })
