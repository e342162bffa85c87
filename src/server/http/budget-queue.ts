/**
 * Limits the memory and the operations of running lists and batches. Each can be large, so without a limit a few
 * at once could exhaust the node's memory. A request reserves memory before it reads anything. If
 * none is free, the request waits, and is refused after a time limit. It waits only behind requests
 * of its own user.
 *
 * Finished responses that a client has not received yet are counted elsewhere
 * (`NodeRequest.reserveResponse`), so a slow client blocks no request here.
 */
import { SunwiseError } from '../../base/errors.ts'
import { Limits } from '../../config.ts'
import { mayPipeline } from '../admission.ts'
import { SharedBudget } from '../shared-budget.ts'

/** What a list or a batch needs while it runs. */
export type Need = { readonly user: string; readonly bytes: number; readonly operations: number }

type Waiting = {
  readonly need: Need
  readonly begin: () => void
  readonly timer: NodeJS.Timeout
}

/** Memory of a request besides what it reads. */
const requestBytes = 1024

export class BudgetQueue {
  readonly #budget: SharedBudget
  readonly #requests: SharedBudget
  readonly #waiting = new Set<Waiting>()
  /** Counts the waiting requests of each user. */
  readonly #places = new SharedBudget(Limits.responseBudgetWaitingMax)

  /** `requests` counts the operations, together with the thread's other requests. */
  constructor(bytesMax: number, requests: SharedBudget) {
    this.#budget = new SharedBudget(bytesMax)
    this.#requests = requests
  }

  /**
   * Reserves what a request needs and calls `begin`, at once or when it becomes free. `end` releases
   * it. One request of a user is always allowed, whatever its size. If nothing is free within
   * `waitMs`, calls `refuse` with OVERLOADED instead.
   */
  take(need: Need, waitMs: number, begin: () => void, refuse: (error: SunwiseError) => void): void {
    if (this.#places.heldBy(need.user) === 0 && this.#tryReserve(need)) return begin()
    if (!this.#places.fits(need.user, 1)) return refuse(overloaded())
    const timer = setTimeout(() => {
      this.#remove(waiting)
      refuse(overloaded())
      // The next requests may need less.
      this.#beginNext()
    }, waitMs)
    const waiting = { need, begin, timer }
    this.#waiting.add(waiting)
    this.#places.reserve(need.user, 1)
  }

  /** Releases what `take` reserved. */
  end({ user, bytes, operations }: Need): void {
    this.#budget.release(user, bytes + requestBytes)
    this.#requests.release(user, operations)
    if (this.#waiting.size > 0) this.#beginNext()
  }

  #tryReserve({ user, bytes, operations }: Need): boolean {
    // The user's first request here ignores the limit on operations. Only `end` wakes a waiting
    // request, so it may wait only if another request of its user is running here.
    const hasOperations = this.#budget.heldBy(user) === 0 || mayPipeline(this.#requests, user, operations)
    if (!hasOperations || !this.#budget.admits(user, bytes + requestBytes)) return false
    this.#budget.reserve(user, bytes + requestBytes)
    this.#requests.reserve(user, operations)
    return true
  }

  #beginNext(): void {
    const blocked = new Set<string>()
    for (const waiting of this.#waiting) {
      if (blocked.has(waiting.need.user)) continue
      if (this.#tryReserve(waiting.need)) {
        this.#remove(waiting)
        waiting.begin()
      } else blocked.add(waiting.need.user)
    }
  }

  #remove(waiting: Waiting): void {
    this.#waiting.delete(waiting)
    this.#places.release(waiting.need.user, 1)
    clearTimeout(waiting.timer)
  }
}

function overloaded(): SunwiseError {
  return new SunwiseError('OVERLOADED', 'Too many large responses are in progress; try again, or request less data')
}
