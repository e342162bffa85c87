/**
 * Keeps writes back after this thread was paused or starved. A client may have gone meanwhile, and
 * written its key through another node. Its signal says so only once the listeners have caught up with
 * their sockets (server/pause-detector.ts). So a write that began before the end of a pause takes no
 * stamp and goes to no leader until then.
 */
import type { Clock } from '../env.ts'

/** The shortest gap that counts as a pause. The client library leaves a stalled node soon after. */
export const pauseMsMin = 200
/** The longest time that the listeners get after a pause to notice closed connections. */
const catchUpMsMax = 1000

export class PauseGuard {
  readonly #clock: Clock
  #awakeMs: number
  #endedMs = 0
  #caughtUpMs = 0

  constructor(clock: Clock) {
    this.#clock = clock
    this.#awakeMs = clock.monotonicMs()
  }

  /** Returns the monotonic time, and detects a pause that has just ended. Call it on every tick. */
  now(): number {
    const nowMs = this.#clock.monotonicMs()
    const pausedMs = nowMs - this.#awakeMs
    if (pausedMs >= pauseMsMin) {
      this.#endedMs = Math.floor(nowMs)
      this.#caughtUpMs = nowMs + Math.min(pausedMs, catchUpMsMax)
    }
    this.#awakeMs = nowMs
    return nowMs
  }

  /** Whether a request that began at `beganMs` must wait. Call `now` first. */
  holdsBack(beganMs: number): boolean {
    return this.#awakeMs < this.#caughtUpMs && beganMs < this.#endedMs
  }
}
