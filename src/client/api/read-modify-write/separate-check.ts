/**
 * Decides for how long the commits of one transaction check its separate reads (separate-calls.ts).
 *
 * Suppose 50 functions read a counter with `bucket.get`, and write the next number with `tx.put`.
 * Without a check, all of them store 1. So the commit checks the version of that read, and after a
 * conflict the function runs again.
 *
 * But the function may be correct without the check. It may only log what it has read, or the read
 * may belong to another caller. So the check must not fail any call, and has two safeguards:
 *
 * - It ends after a few runs, or half of the time limit. The call then commits without it.
 * - Checked calls take turns among themselves, in queues of their own. They wait for the turns of
 *   other calls, but never the other way round. A function may need a pool of the application that
 *   an `update` occupies, so that update must not wait for the function.
 */
import { Limits } from '../../../config.ts'
import { awakeNow, deadlineOf, nowFor, onDeadline } from '../back-pressure/time-limit.ts'
import type { OwnKey } from '../to-bytes.ts'
import type { CallLimits, RetriedCall } from './retried-call.ts'
import { pause } from './retry-loop.ts'
import type { BucketOfStore } from './separate-calls.ts'
import type { TransactionKey } from './transaction-key.ts'
import { KeyTurn, type TurnQueues } from './turns.ts'

/**
 * The number of the run that commits without the check. An increment rarely depends on what was
 * read, and a signal may abort the call at any time.
 */
const lastRun = { usual: 16, withSignal: 3, ofIncrement: 2 } as const
/** A signal does not reveal its deadline, so the check then delays a call by at most this time. */
const delayMsMaxWithSignal = 1000
/** Once the check has ended, the function runs again only if the call has time for this many runs. */
const spareRunsMin = 4

export type CheckedCall = CallLimits & {
  readonly bucket: BucketOfStore
  /** The turns of all other calls, and those of the checked ones. */
  readonly queues: { readonly turns: TurnQueues; readonly checkedTurns: TurnQueues }
}

export class SeparateCheck {
  readonly #request: CheckedCall
  readonly #call: RetriedCall
  readonly #turn: KeyTurn
  /** Waits for the other calls, without claiming their keys. */
  #yielding: KeyTurn | undefined
  #conflicts = 0
  #hasEnded = false
  /** When a checked call ahead of this one has last committed, in awake time. That restarts a default limit. */
  #advancedAtMs = 0
  #delayEndMs = Number.POSITIVE_INFINITY
  #stopTimer: (() => void) | undefined

  constructor(request: CheckedCall, call: RetriedCall) {
    this.#request = request
    this.#call = call
    this.#turn = new KeyTurn(request.queues.checkedTurns, request.bucket.name)
  }

  /** Returns those of the separately read `keys` that the commit of run number `run` checks. */
  select(keys: readonly TransactionKey[], run: number): readonly TransactionKey[] {
    const last = this.#request.signal === undefined ? lastRun.usual : lastRun.withSignal
    if (run >= last || !this.#isActive) return []
    return keys.filter(({ isBlindIncrement }) => !isBlindIncrement || run < lastRun.ofIncrement)
  }

  /** Returns whether the call has the turn for `keys`. Otherwise its reads will be outdated. */
  claim(keys: readonly OwnKey[]): boolean {
    return this.#turn.claim(keys)
  }

  recordCommit(): void {
    this.#turn.recordProgress()
  }

  /**
   * Waits until a further run has a chance, after one that lacked the turn or had a conflict, and
   * took `runMs`. Returns false if there is no time for it, so that the caller commits that run.
   */
  async waitForRepeat(keys: readonly OwnKey[], runMs: number): Promise<boolean> {
    const [call, { bucket, queues, signal }] = [this.#call, this.#request]
    if (signal !== undefined) this.#delayEndMs = Math.min(this.#delayEndMs, awakeNow() + delayMsMaxWithSignal)
    this.#stopTimer ??= onDeadline(
      () => this.#onTimer(),
      () => this.end(),
    )
    call.restart()
    if (this.#turn.wait !== undefined) {
      await call.waitFor(this.#turn.wait)
      this.#advancedAtMs = this.#turn.advancedAtMs
    } else if (this.#isActive) await pause(call, runMs, ++this.#conflicts)
    while (this.#isActive) {
      this.#yielding = new KeyTurn(queues.turns, bucket.name)
      this.#yielding.yieldTo(keys)
      if (this.#yielding.wait === undefined) break
      await call.waitFor(this.#yielding.wait)
    }
    call.restart()
    return this.#isActive || (signal === undefined && call.leftMs > spareRunsMin * runMs)
  }

  /** Ends the check, with its waits and its turn. */
  end(): void {
    this.#hasEnded = true
    this.#stopTimer?.()
    this.#turn.leave()
    this.#yielding?.leave()
  }

  get #isActive(): boolean {
    if (!this.#hasEnded && (this.#call.isSettled || this.#leftMs <= 0)) this.end()
    return !this.#hasEnded
  }

  get #leftMs(): number {
    const { calledAtMs, timeoutMs } = this.#request
    if (this.#turn.wait !== undefined) this.#advancedAtMs = this.#turn.advancedAtMs
    const endMs = deadlineOf(calledAtMs, timeoutMs, this.#advancedAtMs) - (timeoutMs ?? Limits.timeoutMsDefault) / 2
    return Math.min(endMs - nowFor(timeoutMs), this.#delayEndMs - awakeNow())
  }

  /** Returns the time until the check ends. The wait for the turn must not use up the call's default limit. */
  #onTimer(): number {
    if (this.#turn.wait !== undefined) this.#call.restart()
    return this.#leftMs
  }
}
