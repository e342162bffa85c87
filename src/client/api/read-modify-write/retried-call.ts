/**
 * One call of `update`, `resolve` or a transaction that is a function. The call ends at its own time
 * limit or signal, even while it waits for other calls.
 *
 * A default limit starts again whenever the store shows progress, for example when the queue of the
 * call advances. That must not help a slow function, so the **function time** has a limit of its
 * own. It counts while the function awaits anything but the reads of its transaction.
 */

import { type ErrorCode, SunwiseError } from '../../../base/errors.ts'
import { Limits } from '../../../config.ts'
import { clearTimeout, setTimeout } from '../../../os/real-time.ts'
import { addAbortListener, removeAbortListener } from '../abort-listeners.ts'
import { awakeNow, deadlineOf, limitOf, nowFor, onDeadline, type RequestLimits } from '../back-pressure/time-limit.ts'
import { quotedKey } from '../key-bytes.ts'
import { checkTimeout } from '../option-checks.ts'
import type { Key } from '../store.ts'

export type CallLimits = {
  /** On the clock of its time limit (back-pressure/time-limit.ts). */
  readonly calledAtMs: number
  /** Undefined for the default limit, which does not count the wait in a queue that advances. */
  readonly timeoutMs: number | undefined
  /** Whether even the default limit counts that wait. */
  readonly isUrgent: boolean
  readonly signal: AbortSignal | undefined
}

/** The retry loop that serves a call, as the call sees it. */
export type CallOwner = {
  /** When the queue in which the call waits has last advanced, in awake time. */
  readonly advancedAtMs: number
  remove(call: RetriedCall): void
}

/** @throws BAD_TIMEOUT, ABORTED */
export function checkLimits({ timeoutMs, signal }: CallLimits): void {
  if (timeoutMs !== undefined) checkTimeout(timeoutMs)
  if (signal?.aborted !== true) return
  throw new SunwiseError('ABORTED', 'The caller aborted the call', { outcome: 'none', cause: signal.reason })
}

/** The result of `RetriedCall.waitFor` if the work has not ended in time. */
export const unfinished = Symbol('unfinished')

/** A function keeps its turn for at least this long. The default limit of the calls behind it is five times that. */
export const turnMsMin = 1000

const separateWriteHint =
  'If the function writes a key that it has read with a separate call, it conflicts with itself, and each run repeats that write'

export class RetriedCall<Result = unknown> {
  /** The result for the caller. */
  readonly result: Promise<Result>
  isSettled = false
  /** Its neighbours among the calls of its owner. */
  previous: this | undefined
  next: this | undefined
  /** Number of attempts that failed because a writer outside this store changed a key first. */
  conflicts = 0
  /** A separate read that the call has to check. The error names it if the time runs out. */
  separateRead: { readonly key: Key; readonly method: string } | undefined
  /** Whether the call has sent a write that may apply, or has applied. */
  #mayHaveWritten = false
  /** The function time for which a run may keep other calls waiting (retry-loop.ts). */
  turnMs = turnMsMin
  /** The function time until `#functionSinceMs`. */
  #functionMs = 0
  /** Defined while the function time counts. */
  #functionSinceMs: number | undefined
  #runs = 0
  #requests = 0
  readonly #limits: CallLimits
  #owner: CallOwner
  readonly #key: Key | undefined
  readonly #resolvers = Promise.withResolvers<unknown>()
  #restartedAtMs = awakeNow()
  readonly #stopTimer: () => void

  /** `key` is for error messages. A transaction has none. */
  constructor(limits: CallLimits, owner: CallOwner, key?: Key) {
    this.result = this.#resolvers.promise as Promise<Result>
    this.#limits = limits
    this.#owner = owner
    this.#key = key
    this.#stopTimer = onDeadline(
      () => this.leftMs,
      () => this.timeOut(),
    )
    if (limits.signal !== undefined) addAbortListener(limits.signal, this.#abort)
  }

  /** The time until the call times out. */
  get leftMs(): number {
    const { calledAtMs, timeoutMs, isUrgent } = this.#limits
    const advancedAtMs = isUrgent ? 0 : Math.max(this.#restartedAtMs, this.#owner.advancedAtMs)
    const leftMs = deadlineOf(calledAtMs, timeoutMs, advancedAtMs) - nowFor(timeoutMs)
    return timeoutMs === undefined ? Math.min(leftMs, Limits.timeoutMsDefault - this.functionMs) : leftMs
  }

  get functionMs(): number {
    return this.#functionMs + (this.#functionSinceMs === undefined ? 0 : awakeNow() - this.#functionSinceMs)
  }

  /** Whether the function time counts now. */
  get isInFunction(): boolean {
    return this.#functionSinceMs !== undefined
  }

  /** Call this with 1 when a run of the function begins, and with -1 when it ends. */
  countRun(change: 1 | -1): void {
    this.#count(change, 0)
  }

  /** Like `countRun`, for a request of the call, during which the function time stops. */
  countRequest(change: 1 | -1): void {
    this.#count(0, change)
  }

  #count(runs: number, requests: number): void {
    this.#functionMs = this.functionMs
    this.#runs += runs
    this.#requests += requests
    this.#functionSinceMs = this.#runs > 0 && this.#requests === 0 ? awakeNow() : undefined
  }

  /** Gives the call its whole default limit again, after a run that was wasted because it lacked the turn. */
  restart(owner = this.#owner): void {
    this.#owner = owner
    this.#restartedAtMs = awakeNow()
    this.#functionMs = 0
  }

  /** Returns the time limit and the signal for a request of this call. */
  get limits(): RequestLimits {
    const { timeoutMs, signal } = this.#limits
    const limit = limitOf(timeoutMs, Math.max(1, Math.floor(this.leftMs)))
    return signal === undefined ? limit : { ...limit, signal }
  }

  /** Waits for the application's `work` until the call ends, and at most until `endMs` of awake time. */
  waitFor<Value>(work: Promise<Value>, endMs?: number): Promise<Value | typeof unfinished> {
    const { promise, resolve, reject } = Promise.withResolvers<Value | typeof unfinished>()
    const stop = (): void => resolve(unfinished)
    work.then(resolve, reject)
    this.result.then(stop, stop)
    if (endMs === undefined) return promise
    const timer = setTimeout(stop, Math.max(0, endMs - awakeNow()))
    return promise.finally(() => clearTimeout(timer))
  }

  /** Waits for `delayMs`, or until the call ends. */
  async sleep(delayMs: number): Promise<void> {
    await this.waitFor(new Promise(() => {}), awakeNow() + delayMs)
  }

  /** Call this when a write of the call leaves. The outcome of a later timeout or abort is then unknown. */
  recordWrite(): void {
    this.#mayHaveWritten = true
  }

  /** Call this when that write has failed. After a refusal, the outcome is known again. */
  recordWriteError(error: unknown): void {
    if (error instanceof SunwiseError && error.outcome === 'none') this.#mayHaveWritten = false
  }

  /** Has no effect on a call that has settled. The same goes for `reject`. */
  resolve(result: Result): void {
    this.#settle()
    this.#resolvers.resolve(result)
  }

  reject(error: unknown): void {
    this.#settle()
    this.#resolvers.reject(error)
  }

  timeOut(): void {
    // A function that conflicts with its own write can be at any step when the time runs out.
    const hint = this.#hint(this.conflicts > 0 || this.isInFunction)
    const fail = (code: ErrorCode, reason: string): void => void this.#fail(code, reason + hint)
    if (this.#mayHaveWritten) fail('TIMEOUT', 'its write got no response in time. Read the key before you repeat it')
    else if (this.conflicts > 0)
      fail('PRECONDITION_FAILED', 'other writers came first until the time ran out. Try again')
    else if (this.isInFunction)
      fail('TIMEOUT', 'its function was still running when the time ran out. Make it faster, or raise timeoutMs')
    else fail('TIMEOUT', 'the time ran out before it had written anything. Try again, or raise timeoutMs')
  }

  /** Returns the error to report for a failed request, whose timer may run just before that of the call. */
  errorOfRequest(error: unknown): unknown {
    const hint = this.#hint(this.conflicts > 0)
    if (hint === '' || !(error instanceof SunwiseError) || error.code !== 'TIMEOUT') return error
    const { message, outcome, extra } = error
    return new SunwiseError('TIMEOUT', message + hint, { outcome, extra, cause: error })
  }

  /** Returns the sentences that tell why a call may have needed so long. */
  #hint(mayConflictWithItself: boolean): string {
    const read = this.separateRead
    const ofRead =
      read === undefined
        ? ''
        : `. The function writes ${quotedKey(read.key)} after a separate read with ${read.method}, so it runs again ` +
          'whenever that key changes. If the write does not depend on that read, make the read before the call'
    return mayConflictWithItself ? `${ofRead}. ${separateWriteHint}` : ofRead
  }

  /** Fails the call for a mistake of its function, which may be found after the commit has left. */
  failByMistake(reason: string): SunwiseError {
    return this.#fail('BAD_REQUEST', this.#mayHaveWritten ? `${reason}. Its other writes may have applied` : reason)
  }

  readonly #abort = (): void =>
    void this.#fail('ABORTED', `the caller aborted it${this.#hint(false)}`, this.#limits.signal!.reason)

  #fail(code: ErrorCode, reason: string, cause?: unknown): SunwiseError {
    const subject = this.#key === undefined ? 'transaction' : `change of the key ${quotedKey(this.#key)}`
    const outcome = this.#mayHaveWritten ? 'unknown' : 'none'
    const error = new SunwiseError(code, `The ${subject} failed: ${reason}`, { outcome, cause })
    this.reject(error)
    return error
  }

  #settle(): void {
    this.isSettled = true
    this.#stopTimer()
    const { signal } = this.#limits
    if (signal !== undefined) removeAbortListener(signal, this.#abort)
    this.#owner.remove(this)
  }
}
