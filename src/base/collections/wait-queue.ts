/**
 * Holds requests that wait for capacity, and starts them in order. It has no timer and no bound:
 * its owner calls `advance` when capacity is freed and `tick` periodically, and limits what it
 * adds.
 */
import { type Linked, LinkedList } from './linked-list.ts'

/**
 * Returns how long a request with this much time left may wait for capacity. If it started at the
 * last moment, it would use capacity in vain, and a write would end with an unknown outcome.
 */
export const waitMsOf = (leftMs: number): number => 0.75 * leftMs

/** The queue calls either `start` or `expire`, once. */
export type Waiter = {
  readonly mayStart: () => boolean
  readonly start: () => void
  readonly expire: () => void
}

interface Place extends Linked<Place> {
  readonly waiter: Waiter
  readonly untilMs: number
}

export class WaitQueue {
  readonly #clock: { monotonicMs(): number }
  readonly #places = new LinkedList<Place>()
  /** Prevents recursion when a request ends synchronously. */
  #isAdvancing = false

  constructor(clock: { monotonicMs(): number }) {
    this.#clock = clock
  }

  get size(): number {
    return this.#places.size
  }

  /** Adds a request that must have ended at `deadlineMs`. It may start at once. */
  add(deadlineMs: number, waiter: Waiter): void {
    const nowMs = this.#clock.monotonicMs()
    this.#places.push({ waiter, untilMs: nowMs + waitMsOf(deadlineMs - nowMs), previous: undefined, next: undefined })
    this.advance()
  }

  /** Starts the first requests, as far as there is capacity. */
  advance(): void {
    if (this.#isAdvancing) return
    this.#isAdvancing = true
    try {
      while (this.#places.first?.waiter.mayStart() === true) {
        const { waiter, untilMs } = this.#places.shift()!
        if (untilMs < this.#clock.monotonicMs()) waiter.expire()
        else waiter.start()
      }
    } finally {
      this.#isAdvancing = false
    }
  }

  /** Ends the requests whose time is over, and starts others. */
  tick(): void {
    if (this.size === 0) return
    const nowMs = this.#clock.monotonicMs()
    const late = this.#places.toArray().filter(({ untilMs }) => untilMs < nowMs)
    for (const place of late) this.#places.remove(place)
    for (const { waiter } of late) waiter.expire()
    this.advance()
  }
}
