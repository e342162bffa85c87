/**
 * The rules for the time limit of a call.
 *
 * An explicit `timeoutMs` is a promise to the caller, so it counts real time from the call. The
 * default limit only detects a store that hangs. Suppose the application starts 100 puts in a loop
 * that computes for six seconds. No request can leave until that loop ends, which is not the fault
 * of the store. So the default limit counts **awake time**, which leaves out the time in which this
 * thread was blocked or paused.
 */
import { PauseMonitor, pauseMsMin } from '../../../base/pause-monitor.ts'
import { Limits } from '../../../config.ts'
import { clearTimeout, performance, setImmediate, setInterval, setTimeout, type Timer } from '../../../os/real-time.ts'
import type { CallOptions } from '../store.ts'

/** The limits of one request of a call. Without `timeoutMs` and `defaultMs`, it has the whole default limit. */
export type RequestLimits = CallOptions & {
  /** What is left of the call's default limit, in awake time. */
  readonly defaultMs?: number | undefined
}

/** The ticks end this long after the last use, when every default limit has ended. */
const ticksAfterUseMs = 2 * Limits.timeoutMsDefault

class AwakeClock {
  readonly #pauses = new PauseMonitor({ monotonicMs: () => performance.now() })
  #timer: Timer | undefined = undefined
  #usedAtMs = 0

  /** Returns the awake time. `nowMs` is the present time of `performance.now()`. */
  at(nowMs: number): number {
    if (this.#timer === undefined) {
      this.#pauses.tick()
      this.#timer = setInterval(this.#tick, pauseMsMin / 2).unref()
    }
    this.#usedAtMs = this.#pauses.awakeAt(nowMs)
    return this.#usedAtMs
  }

  readonly #tick = (): void => {
    this.#pauses.tick()
    if (this.#pauses.awakeMs < this.#usedAtMs + ticksAfterUseMs) return
    clearTimeout(this.#timer)
    this.#timer = undefined
  }
}

export const awakeClock = new AwakeClock()

/** Returns the awake time, which is the clock of all default limits. */
export const awakeNow = (): number => awakeClock.at(performance.now())

/** Returns the time on the clock of a call with this `timeoutMs`. */
export function nowFor(timeoutMs: number | undefined, nowMs = performance.now()): number {
  return timeoutMs === undefined ? awakeClock.at(nowMs) : nowMs
}

/** Returns the limit for a request of a call that has `leftMs`. */
export function limitOf(timeoutMs: number | undefined, leftMs: number): RequestLimits {
  return timeoutMs === undefined ? { defaultMs: leftMs } : { timeoutMs: leftMs }
}

/**
 * Returns when a waiting call times out, on its own clock. The default limit starts again whenever
 * the call's queue advances, for up to `Limits.callWaitMsMax`. So a long burst succeeds, but a
 * store that hangs fails all its calls as soon as it fails a single one.
 */
export function deadlineOf(calledAtMs: number, timeoutMs: number | undefined, advancedAtMs: number): number {
  if (timeoutMs !== undefined) return calledAtMs + timeoutMs
  return Math.min(Math.max(calledAtMs, advancedAtMs), calledAtMs + Limits.callWaitMsMax) + Limits.timeoutMsDefault
}

/**
 * Calls `onEnd` once `leftMs` returns no time. If the application has blocked its thread, the
 * responses that have arrived are read first. Returns a function that stops the timer.
 */
export function onDeadline(leftMs: () => number, onEnd: () => void): () => void {
  let timer: Timer | undefined
  const start = (): void => {
    timer = setTimeout(() => setImmediate(check), Math.max(1, Math.ceil(leftMs())))
  }
  const check = (): void => {
    if (timer === undefined) return
    if (leftMs() > 0) start()
    else onEnd()
  }
  start()
  return () => {
    clearTimeout(timer)
    timer = undefined
  }
}
