/**
 * The clock for the requests of an application that embeds a store. Its monotonic time stands still
 * while the application blocks its thread, because no request can advance then. So a default time
 * limit measures only the store, as in the client (client/api/back-pressure/time-limit.ts).
 */
import type { EpochMs, MonotonicMs } from '../base/ids.ts'
import { pauseMsMin } from '../base/pause-monitor.ts'
import type { StoreClock } from '../cluster/time/store-clock.ts'
import type { Clock } from '../env.ts'

export class ApplicationClock implements Clock {
  readonly #clock: StoreClock
  #tickMs: number
  /** The sum of all pauses until the latest tick, and until the time was last read. */
  #tickPausedMs = 0
  #pausedMs = 0

  constructor(clock: StoreClock) {
    this.#clock = clock
    this.#tickMs = clock.monotonicMs()
  }

  monotonicMs(): MonotonicMs {
    const nowMs = this.#clock.monotonicMs()
    this.#pausedMs = this.#tickPausedMs + Math.max(0, nowMs - this.#tickMs - pauseMsMin)
    return (nowMs - this.#pausedMs) as MonotonicMs
  }

  /** The sum of all pauses until the latest tick. */
  get tickPausedMs(): number {
    return this.#tickPausedMs
  }

  /** The time at which this clock will stand still, unless another tick comes first. */
  get limitMs(): number {
    return this.#tickMs + pauseMsMin - this.#tickPausedMs
  }

  /** As of the latest call of `monotonicMs` or `tick`. */
  pausedMs(): number {
    return this.#pausedMs
  }

  pausedMsNow(): number {
    this.monotonicMs()
    return this.#pausedMs
  }

  epochMs(): EpochMs {
    return this.#clock.epochMs()
  }

  storeTimeOffsetMsAt(epochMs: number): number {
    return this.#clock.storeTimeOffsetMsAt(epochMs)
  }

  tick(): void {
    this.#tickMs = this.monotonicMs() + this.#pausedMs
    this.#tickPausedMs = this.#pausedMs
  }
}
