/**
 * Exponential backoff: a delay that doubles with each failure, up to a maximum. With `first` 100
 * and `max` 500, the delays are 100, 200, 400, 500, 500 and so on. Callers that could retry in
 * lockstep multiply the delay by a random factor.
 */

export type BackoffBounds = { readonly first: number; readonly max: number }

/** Returns the delay that follows `failures` earlier ones. For callers that count their attempts anyway. */
export function backoffDelay({ first, max }: BackoffBounds, failures: number): number {
  return Math.min(max, first * 2 ** failures)
}

/** The current delay, and the time of the next attempt. */
export class ExponentialBackoff {
  /** The length of the next wait. */
  delayMs: number
  readonly #bounds: BackoffBounds
  #dueMs = Number.NEGATIVE_INFINITY

  constructor(boundsMs: BackoffBounds) {
    this.#bounds = boundsMs
    this.delayMs = boundsMs.first
  }

  isDue(nowMs: number): boolean {
    return nowMs >= this.#dueMs
  }

  /** Starts a wait, and doubles the next one. */
  failed(nowMs: number): void {
    this.wait(nowMs)
    this.grow()
  }

  /** Starts a wait of the current delay. */
  wait(nowMs: number): void {
    this.#dueMs = nowMs + this.delayMs
  }

  grow(): void {
    this.delayMs = Math.min(this.#bounds.max, 2 * this.delayMs)
  }

  /** Ends the wait, and returns to the first delay. */
  reset(): void {
    this.#dueMs = Number.NEGATIVE_INFINITY
    this.delayMs = this.#bounds.first
  }
}
