/**
 * Limits the memory that running lists and batches use. Each can be large, so without a limit a few
 * at once could exhaust the node's memory. A request reserves memory before it reads anything. If
 * none is free, the request waits, and is refused after a time limit.
 *
 * Finished responses that a client has not received yet are counted elsewhere
 * (`NodeRequest.reserveResponse`), so a slow client blocks no request here.
 */
import type { ByteBudget } from '../../base/byte-budget.ts'
import { SunwiseError } from '../../base/errors.ts'
import { Limits } from '../../config.ts'

type Waiting = {
  readonly bytes: number
  readonly begin: () => void
  readonly timer: NodeJS.Timeout
}

export class BudgetQueue {
  readonly #budget: ByteBudget
  readonly #waiting = new Set<Waiting>()

  constructor(budget: ByteBudget) {
    this.#budget = budget
  }

  /**
   * Reserves `bytes` and calls `begin`, at once or when memory becomes free. `end` releases the
   * bytes. One response is always allowed, whatever its size. If no memory is free within `waitMs`,
   * calls `refuse` with OVERLOADED instead.
   */
  take(bytes: number, waitMs: number, begin: () => void, refuse: (error: SunwiseError) => void): void {
    if (this.#waiting.size === 0 && this.#budget.admits(bytes)) {
      this.#budget.reserve(bytes)
      return begin()
    }
    if (this.#waiting.size >= Limits.responseBudgetWaitingMax) return refuse(overloaded())
    const timer = setTimeout(() => {
      this.#waiting.delete(waiting)
      refuse(overloaded())
      // The next requests may need less.
      this.#beginNext()
    }, waitMs)
    const waiting = { bytes, begin, timer }
    this.#waiting.add(waiting)
  }

  /** Releases what `take` reserved. */
  end(bytes: number): void {
    this.#budget.release(bytes)
    this.#beginNext()
  }

  #beginNext(): void {
    for (const waiting of this.#waiting) {
      if (!this.#budget.admits(waiting.bytes)) return
      this.#waiting.delete(waiting)
      clearTimeout(waiting.timer)
      this.#budget.reserve(waiting.bytes)
      waiting.begin()
    }
  }
}

function overloaded(): SunwiseError {
  return new SunwiseError('OVERLOADED', 'Too many large responses are in progress; try again, or request less data')
}
