/**
 * Limits the tasks that run at a time, so that no user can keep the others waiting.
 *
 * Suppose the capacity is 3, and one user may have 2. Alice sends 100 tasks, and two of them start.
 * Bob's first task starts at once. When one of Alice's ends while Carol also waits, Carol goes
 * next, because free capacity goes to the user with the fewest running tasks. Among equals it goes
 * to the user that has waited longest. The tasks of one user start in order.
 */
import type { SunwiseError } from '../base/errors.ts'
import { ConnectionLimits } from '../config.ts'
import { tooManyRequests } from './admission.ts'
import { SharedBudget } from './shared-budget.ts'

export type FairQueueOptions = {
  /** Maximum number of running tasks. Default: infinite. */
  readonly capacity?: number
  /**
   * Maximum number of running tasks of one user, at least 1. Default: `ConnectionLimits.userShare`
   * of the capacity.
   */
  readonly userCapacity?: number
  /** Maximum number of waiting tasks. Users share it like any `SharedBudget`. Default: infinite. */
  readonly waitingMax?: number
  /** The error of a task that cannot wait, or has waited too long. Default: `tooManyRequests`. */
  readonly refusal?: SunwiseError
}

/**
 * Other resources that a task holds while it runs, such as memory. `tryReserve` may fail only while
 * other tasks of the queue are running. The queue retries when one of them ends, so a task that
 * fails to reserve in an idle queue would not be started.
 */
export type Resources = { tryReserve(): boolean; release(): void }

type Waiting = { readonly resources: Resources | undefined; readonly start: () => void }

export class FairQueue {
  readonly #options: FairQueueOptions
  readonly #running = new SharedBudget(Infinity)
  readonly #waitingCounts: SharedBudget
  /** The waiting tasks of each user that has any. The user that has waited longest is first. */
  readonly #waiting = new Map<string, Waiting[]>()

  constructor(options: FairQueueOptions) {
    this.#options = options
    this.#waitingCounts = new SharedBudget(options.waitingMax ?? Infinity)
  }

  /** Returns whether one more task of this user may run. */
  hasCapacity(user: string): boolean {
    const { capacity = Infinity, userCapacity = Math.floor(capacity * ConnectionLimits.userShare) } = this.#options
    return this.#running.used < capacity && this.#running.heldBy(user) < userCapacity
  }

  /**
   * Calls `task`, at once or in its turn. Rejects with the refusal if it has not started after
   * `waitMs`.
   */
  async run<Result>(
    user: string,
    task: () => Promise<Result>,
    waitMs?: number,
    resources?: Resources,
  ): Promise<Result> {
    if (this.#waiting.has(user) || !this.#tryStart(user, resources)) await this.#wait(user, waitMs, resources)
    try {
      return await task()
    } finally {
      this.#running.release(user, 1)
      resources?.release()
      this.#startWaiting()
    }
  }

  #tryStart(user: string, resources: Resources | undefined): boolean {
    const mayStart = this.hasCapacity(user) && (resources?.tryReserve() ?? true)
    if (mayStart) this.#running.reserve(user, 1)
    return mayStart
  }

  #wait(user: string, waitMs: number | undefined, resources: Resources | undefined): Promise<void> {
    const { refusal = tooManyRequests } = this.#options
    if (!this.#waitingCounts.fits(user, 1)) throw refusal
    const { promise, resolve, reject } = Promise.withResolvers<void>()
    const waiting = { resources, start: resolve }
    const queue = this.#waiting.get(user) ?? []
    queue.push(waiting)
    this.#waiting.set(user, queue)
    this.#waitingCounts.reserve(user, 1)
    if (waitMs === undefined) return promise
    const timer = setTimeout(() => {
      this.#remove(user, waiting)
      reject(refusal)
      // The removed task may have blocked a later one that needs fewer resources.
      this.#startWaiting()
    }, waitMs)
    return promise.then(() => clearTimeout(timer))
  }

  #startWaiting(): void {
    while (this.#waiting.size > 0) {
      const byRunning = [...this.#waiting].sort(([a], [b]) => this.#running.heldBy(a) - this.#running.heldBy(b))
      const next = byRunning.find(([user, [first]]) => this.#tryStart(user, first!.resources))
      if (next === undefined) return
      const [user, [first]] = next
      this.#remove(user, first!)
      first!.start()
    }
  }

  /** Removes a waiting task, and moves its user behind the other waiting users. */
  #remove(user: string, waiting: Waiting): void {
    const queue = this.#waiting.get(user)!
    queue.splice(queue.indexOf(waiting), 1)
    this.#waitingCounts.release(user, 1)
    this.#waiting.delete(user)
    if (queue.length > 0) this.#waiting.set(user, queue)
  }
}
