/**
 * Caches the time for a burst: the requests that a shard takes from a ring buffer together. Reading
 * the monotonic clock and the store time is a noticeable part of the cost of a write, so the
 * requests of a burst share one reading of each.
 *
 * A clock is read when the first request needs it. The whole burst has arrived by then, and none of
 * its later requests has a response yet. So the reading lies between the arrival and the response
 * of each request that uses it, as a separate reading would.
 */
import type { ShardClock } from './shard-responses.ts'

export class BurstClock {
  readonly #clock: ShardClock
  #isInBurst = false
  /** The readings of the burst, or NaN. */
  #monotonicMs = Number.NaN
  #epochMs = Number.NaN

  constructor(clock: ShardClock) {
    this.#clock = clock
  }

  beginBurst(): void {
    this.#isInBurst = true
    this.forget()
  }

  /** Until the next burst, each call reads its clock. */
  endBurst(): void {
    this.#isInBurst = false
  }

  /** Makes later requests read the clocks again. Call it for work that takes long, or that reads them itself. */
  forget(): void {
    this.#monotonicMs = this.#epochMs = Number.NaN
  }

  monotonicMs(): number {
    if (!this.#isInBurst || Number.isNaN(this.#monotonicMs)) this.#monotonicMs = this.#clock.monotonicMs()
    return this.#monotonicMs
  }

  epochMs(): number {
    if (!this.#isInBurst || Number.isNaN(this.#epochMs)) this.#epochMs = this.#clock.epochMs()
    return this.#epochMs
  }
}
