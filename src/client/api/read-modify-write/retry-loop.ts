/**
 * The retry loop of optimistic concurrency control, for updates and transactions alike. An attempt
 * reads, runs the application's function, and writes on the condition that nothing it has read has
 * changed. After a conflict, the loop makes another attempt.
 *
 * Calls of this store that compete for a key take turns (turns.ts). A conflict within a turn comes
 * from a writer that cannot be asked to wait, such as another process, so a random pause follows.
 *
 * A slow function loses its turn. Suppose one awaits a web service for six seconds, or for ever.
 * After a second, the calls behind it pass. If it ends at all, it runs again, and may then keep the
 * turn for twice as long as it has needed. Otherwise a stream of fast calls would starve it.
 *
 * A call is never attempted again after a write that may have applied.
 */
import { backoffDelay } from '../../../base/backoff.ts'
import { LinkedList } from '../../../base/collections/linked-list.ts'
import { SunwiseError } from '../../../base/errors.ts'
import type { CallSteps } from '../back-pressure/queued-transport.ts'
import { awakeNow } from '../back-pressure/time-limit.ts'
import type { CallOptions } from '../store.ts'
import type { OwnKey } from '../to-bytes.ts'
import type { OperationOrCheck } from '../transport.ts'
import { type CallOwner, type RetriedCall, turnMsMin, unfinished } from './retried-call.ts'
import type { KeyTurn } from './turns.ts'

/** The pause after a conflict is at most a multiple of the attempt's duration, within these bounds. */
const pauseFactor = { first: 1, max: 32 } as const

/**
 * A conflict shows that the store serves another writer, so the first ones start a default time
 * limit again. On a slow store, a call could otherwise fail after losing just a few times.
 */
export const conflictsMin = 16

/** Whether a request has changed nothing, because a key is no longer as it was read. */
export const isConflict = (error: unknown): boolean =>
  error instanceof SunwiseError && error.code === 'PRECONDITION_FAILED' && error.outcome === 'none'

export type Attempts = {
  /** The keys for which every attempt needs the turn. */
  readonly keys: readonly OwnKey[]
  /** Makes one attempt, and returns the calls that had a conflict. @throws the error of the oldest call */
  attempt(): Promise<readonly RetriedCall[]>
  /** Whether the latest attempt has come further than all before it, so that its conflict does not count. */
  hasAdvanced?(): boolean
  /** Runs as soon as no call is left. */
  onEnd?(): void
}

export class RetryLoop<Call extends RetriedCall> implements CallOwner {
  /** The calls that have not settled, oldest first. */
  readonly calls = new LinkedList<Call>()
  readonly turn: KeyTurn
  #advancedAtMs = 0
  #isDeferred = false
  /** Whether the present attempt has had the turn since it began. */
  #isInTurn = false

  constructor(turn: KeyTurn) {
    this.turn = turn
  }

  get advancedAtMs(): number {
    if (this.#isDeferred) return awakeNow()
    return this.turn.wait === undefined ? this.#advancedAtMs : Math.max(this.#advancedAtMs, this.turn.advancedAtMs)
  }

  /** Starts the default time limits of the waiting calls again. */
  recordProgress(): void {
    this.#advancedAtMs = awakeNow()
    this.turn.recordProgress()
  }

  /**
   * Call this when the store has served a request of `call`. The next one then has a whole default
   * limit, because three reads and a commit of two seconds each do not show a store that hangs.
   */
  recordResponse(call: RetriedCall): void {
    if (call.conflicts <= conflictsMin) this.recordProgress()
    else this.turn.recordProgress()
  }

  remove(call: RetriedCall): void {
    if (call.previous !== undefined || call === this.calls.first) this.calls.remove(call as Call)
    if (this.calls.size === 0 && this.turn.wait !== undefined) this.turn.leave()
  }

  /** Makes attempts until no call is left. Never rejects. */
  async run(attempts: Attempts): Promise<void> {
    while (this.calls.size > 0) {
      if (this.turn.claim(attempts.keys)) await this.#attempt(attempts)
      else await this.waitForTurn()
    }
    this.turn.leave()
    attempts.onEnd?.()
  }

  /** Ends at once if the turn has come. A default limit does not count this wait while other turns advance. */
  async waitForTurn(): Promise<void> {
    if (this.turn.wait === undefined) return
    await this.turn.wait
    this.#advancedAtMs = Math.max(this.#advancedAtMs, this.turn.advancedAtMs)
  }

  /**
   * Waits for a run of the function of `call`, or until the call ends. If the function is too slow
   * for the calls behind it, releases the turn and calls `onLoss`. Those calls do not count the
   * wait until then towards a default limit, because that measures the store.
   */
  async waitForFunction<Value>(
    call: Call,
    run: Promise<Value>,
    onLoss?: () => void,
  ): Promise<Value | typeof unfinished> {
    call.countRun(1)
    try {
      if (!this.#isInTurn) return await call.waitFor(run)
      const beganMs = call.functionMs
      for (;;) {
        const result = await call.waitFor(run, awakeNow() + turnMsMin / 4)
        if (result !== unfinished || call.isSettled) return result
        if (!call.isInFunction) continue
        this.recordProgress()
        if (call.functionMs - beganMs >= call.turnMs && (this.calls.size > 1 || this.turn.isAwaited)) break
      }
      this.#isInTurn = false
      this.turn.leave()
      onLoss?.()
      const result = await call.waitFor(run)
      call.turnMs = 2 * (call.functionMs - beganMs)
      return result
    } finally {
      call.countRun(-1)
    }
  }

  /** Runs `send` when the window of writes allows it. A default limit does not count that wait. */
  inWindow<Result>(
    steps: Pick<CallSteps, 'defer'>,
    limits: CallOptions,
    operations: readonly OperationOrCheck[],
    send: () => Promise<Result>,
  ): Promise<Result> {
    const deferred = steps.defer(limits, operations, () => {
      this.#isDeferred = false
      this.recordProgress()
      return send()
    })
    if (deferred === undefined) return send()
    this.#isDeferred = true
    return deferred.finally(() => {
      this.#isDeferred = false
    })
  }

  async #attempt(attempts: Attempts): Promise<void> {
    const oldest = this.calls.first!
    this.#isInTurn = this.turn.hasKeys
    const beganMs = awakeNow()
    try {
      const losers = await attempts.attempt()
      if (losers.length === 0) return this.turn.leave()
      if (!this.#isInTurn || this.turn.wait !== undefined) return oldest.restart()
      // This happens at most once for each key that a transaction can have.
      if (attempts.hasAdvanced?.() === true) return this.recordProgress()
      for (const call of losers) call.conflicts++
      if (oldest.conflicts <= conflictsMin) this.recordProgress()
      await pause(oldest, awakeNow() - beganMs)
    } catch (error) {
      oldest.reject(error)
      this.turn.leave()
    }
  }
}

/** Waits after a conflict. More conflicts mean more writers, so it waits longer, but leaves time to try again. */
function pause(call: RetriedCall, attemptMs: number): Promise<void> {
  const { conflicts, leftMs } = call
  const spareMs = Math.max(0, leftMs - 2 * attemptMs)
  const pauseMsMax = Math.min(attemptMs * backoffDelay(pauseFactor, conflicts), spareMs / 4)
  return call.sleep(Math.random() * pauseMsMax)
}
