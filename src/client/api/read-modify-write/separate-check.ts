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
 * - It ends after a few runs, or half of the time limit, also that of a call whose function has
 *   started this one. The call then commits without it.
 * - Checked calls take turns among themselves, in queues of their own. They wait for the turns of
 *   other calls, but never the other way round. A function may need a pool of the application that
 *   an `update` occupies, so that update must not wait for the function.
 *
 * With so few runs, exponential backoff would starve a call while another process commits one call
 * after another. So while other processes compete, new calls pause longest, and leave gaps for those
 * that have had conflicts. Only a call that still loses tries to outwait the other writers.
 *
 * As in retry-loop.ts, a default limit starts again when the queue advances, and after a conflict,
 * which shows that the store serves another writer. The runs that had a conflict still add up.
 */
import { Limits } from '../../../config.ts'
import { partitionOfKey } from '../../../model/slots.ts'
import { awakeNow, deadlineOf, nowFor, onDeadline } from '../back-pressure/time-limit.ts'
import type { OwnKey } from '../to-bytes.ts'
import { type CallLimits, type RetriedCall, spareMsWithSignal } from './retried-call.ts'
import type { BucketOfStore } from './separate-calls.ts'
import type { TransactionKey } from './transaction-key.ts'
import { KeyTurn, TurnQueues } from './turns.ts'

/**
 * The number of the run that commits without the check. An increment rarely depends on what was
 * read, and a signal may abort the call at any time.
 */
const lastRun = { usual: 16, withSignal: 3, ofIncrement: 2 } as const
/** Once the check has ended, the function runs again only if the call has time for this many runs. */
const spareRunsMin = 4

/** The longest pause of a call, in durations of a run, by the number of its conflicts. */
const pauseRunsMax: readonly number[] = [8, 6, 4, 3, 2, 1, 0, 1, 0, 1, 32, 64, 128, 128, 128, 0]
/** Other writers count as competing for the duration of this many runs after a conflict. */
const contentionRuns = 64

/** What the checked calls of one store share. */
export class CheckedTurns extends TurnQueues {
  /**
   * Whether the latest call with conflicts has lost them all. Conflicts then extend no time limit,
   * because the calls for a key that is written constantly would use up their runs one after another.
   */
  isFutile = false
  /** By partition: when the latest conflict was, in awake time, and how long its run took. */
  readonly conflicts = new Map<number, { readonly atMs: number; readonly runMs: number }>()
}

export type CheckedCall = {
  readonly limits: CallLimits
  readonly bucket: BucketOfStore
  /** The turns of all other calls, and those of the checked ones. */
  readonly queues: { readonly turns: TurnQueues; readonly checkedTurns: CheckedTurns }
}

export class SeparateCheck {
  readonly #request: CheckedCall
  readonly #call: RetriedCall
  readonly #turn: KeyTurn
  /** Waits for the other calls, without claiming their keys. */
  #yielding: KeyTurn | undefined
  #conflicts = 0
  /** The duration of the latest run, and of all that had a conflict. */
  #runMs = 0
  #lostMs = 0
  #hasEnded = false
  /** When the default limit has last started again, in awake time. */
  #advancedAtMs = 0
  #stopTimer: (() => void) | undefined

  constructor(request: CheckedCall, call: RetriedCall) {
    this.#request = request
    this.#call = call
    this.#turn = new KeyTurn(request.queues.checkedTurns, request.bucket.name)
  }

  /** Returns those of the separately read `keys` that the commit of run number `run` checks. */
  select(keys: readonly TransactionKey[], run: number): readonly TransactionKey[] {
    const last = this.#request.limits.signal === undefined ? lastRun.usual : lastRun.withSignal
    if (run >= last || !this.#isActive) return []
    return keys.filter(({ isBlindIncrement }) => !isBlindIncrement || run < lastRun.ofIncrement)
  }

  /** Returns whether the call has the turn for `keys`. Otherwise its reads will be outdated. */
  claim(keys: readonly OwnKey[]): boolean {
    return this.#turn.claim(keys)
  }

  recordCommit({ wasChecked }: { readonly wasChecked: boolean }): void {
    if (wasChecked) this.#turn.recordProgress()
    if (wasChecked || this.#conflicts > 0) this.#request.queues.checkedTurns.isFutile = !wasChecked
  }

  /**
   * Waits until a further run has a chance, after one that lacked the turn or had a conflict, and
   * took `runMs`. Returns false if there is no time for it, so that the caller commits that run.
   */
  async waitForRepeat(keys: readonly OwnKey[], runMs: number): Promise<boolean> {
    const [call, { bucket, queues, limits }] = [this.#call, this.#request]
    this.#runMs = runMs
    if (this.#turn.wait === undefined) this.#recordConflict(keys)
    this.#stopTimer ??= onDeadline(
      () => this.#onTimer(),
      () => this.end(),
    )
    call.restart()
    if (this.#turn.wait !== undefined) {
      await call.waitFor(this.#turn.wait)
      this.#advancedAtMs = this.#turn.advancedAtMs
    }
    await this.pause(keys, runMs)
    while (this.#isActive) {
      this.#yielding = new KeyTurn(queues.turns, bucket.name)
      this.#yielding.yieldTo(keys)
      if (this.#yielding.wait === undefined) break
      await call.waitFor(this.#yielding.wait)
    }
    call.restart()
    return (
      this.#isActive || (limits.signal === undefined && Math.min(call.leftMs, call.outerSpareMs) > spareRunsMin * runMs)
    )
  }

  /** Ends the check, with its waits and its turn. */
  end(): void {
    this.#hasEnded = true
    this.#stopTimer?.()
    this.#turn.leave()
    this.#yielding?.leave()
  }

  /** Leaves a gap for other processes, if they compete for the partition of `keys`. */
  async pause(keys: readonly OwnKey[], ownRunMs: number): Promise<void> {
    const conflict = this.#request.queues.checkedTurns.conflicts.get(partitionOf(keys))
    if (conflict === undefined) return
    // The first run of a burst is slower than the others, and a slow function must not delay fast ones.
    const runMs = Math.min(ownRunMs, conflict.runMs)
    if (!this.#isActive || awakeNow() - conflict.atMs > contentionRuns * runMs) return
    const pauseMsMax = Math.min(runMs * pauseRunsMax[this.#conflicts]!, this.#leftMs / 4)
    if (pauseMsMax > 0) await this.#call.sleep(Math.random() * pauseMsMax)
  }

  #recordConflict(keys: readonly OwnKey[]): void {
    const { checkedTurns } = this.#request.queues
    checkedTurns.conflicts.set(partitionOf(keys), { atMs: awakeNow(), runMs: this.#runMs })
    this.#conflicts++
    this.#lostMs += this.#runMs
    if (checkedTurns.isFutile) return
    this.#advancedAtMs = awakeNow()
    this.#turn.recordProgress()
  }

  get #isActive(): boolean {
    if (!this.#hasEnded && (this.#call.isSettled || this.#leftMs <= 0)) this.end()
    return !this.#hasEnded
  }

  get #leftMs(): number {
    const { calledAtMs, timeoutMs, signal } = this.#request.limits
    if (this.#turn.wait !== undefined) this.#advancedAtMs = this.#turn.advancedAtMs
    const [nowMs, halfMs] = [nowFor(timeoutMs), (timeoutMs ?? Limits.timeoutMsDefault) / 2]
    const ownMs = deadlineOf(calledAtMs, timeoutMs, this.#advancedAtMs) - halfMs - nowMs
    const leftMs = Math.min(ownMs, this.#call.outerSpareMs - this.#runMs)
    if (this.#lostMs >= halfMs) return 0
    return signal === undefined ? leftMs : Math.min(leftMs, calledAtMs + spareMsWithSignal - this.#runMs - nowMs)
  }

  /** Returns the time until the check ends. The wait for the turn must not use up the call's default limit. */
  #onTimer(): number {
    if (this.#turn.wait !== undefined) this.#call.restart()
    return this.#leftMs
  }
}

/** All keys of a transaction are in one partition. */
const partitionOf = (keys: readonly OwnKey[]): number => partitionOfKey(Buffer.from(keys[0]!))
