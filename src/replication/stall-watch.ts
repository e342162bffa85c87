/**
 * Notices that this thread was paused or starved. A client may have gone meanwhile, and its signal
 * says so only once the listeners have caught up with their sockets.
 */
import type { Clock } from '../env.ts'

/** A gap between ticks of this length is a stall. */
const stallMsMin = 200
/** The longest time that the listeners get after a stall to notice closed connections. */
const catchUpMsMax = 1000

export class StallWatch {
  readonly #clock: Clock
  #awakeMs: number
  #endedMs = 0
  #caughtUpMs = 0

  constructor(clock: Clock) {
    this.#clock = clock
    this.#awakeMs = clock.monotonicMs()
  }

  /** Returns the monotonic time, and detects a stall that has just ended. Call it on every tick. */
  now(): number {
    const nowMs = this.#clock.monotonicMs()
    const stalledMs = nowMs - this.#awakeMs
    if (stalledMs >= stallMsMin) {
      this.#endedMs = nowMs
      this.#caughtUpMs = nowMs + Math.min(stalledMs, catchUpMsMax)
    }
    this.#awakeMs = nowMs
    return nowMs
  }

  /** Whether the signal of a request that began at `beganMs` may be out of date. */
  isCatchingUp(beganMs: number): boolean {
    return this.now() < this.#caughtUpMs && beganMs < this.#endedMs
  }
}
