/**
 * Limits the tasks that run at a time, so that no user can keep the others waiting.
 *
 * Suppose the capacity is 3, and one user may have 2. Alice sends 100 tasks, and two of them start.
 * Bob's first task starts at once. When one of Alice's ends while Carol also waits, Carol goes
 * next, because free capacity goes to the user with the fewest running tasks. Among equals it goes
 * to the user that has waited longest. The tasks of one user start in order.
 *
 * The queue needs no bound, because each connection has few tasks, and they leave when it closes.
 */

import { waitedTooLong } from '../cluster/request-errors.ts'
import { ConnectionLimits } from '../config.ts'
import { SharedBudget } from './shared-budget.ts'

export type FairQueueOptions = {
  /** Maximum number of running tasks. Default: infinite. */
  readonly capacity?: number
  /** Maximum number of running tasks of one user, at least 1. Default: `ConnectionLimits.userShare` of the capacity. */
  readonly userCapacity?: number
}

/**
 * Other resources that a task holds while it runs, such as memory. The queue retries `tryReserve`
 * when one of its tasks ends. If something else frees the resources, it must call `retry`.
 */
export type Resources = { tryReserve(): boolean; release?(): void }

export type WaitOptions = {
  /** Default: infinite. */
  readonly waitMs?: number
  readonly resources?: Resources
  /** Ends the wait early. */
  readonly signal?: AbortSignal
}

const refusal = waitedTooLong('other requests, or for slow clients,')

type Waiting = { readonly resources: Resources | undefined; readonly start: () => void }

export class FairQueue {
  readonly #options: FairQueueOptions
  readonly #running = new SharedBudget(Infinity)
  #isRetryPending = false
  /** The waiting tasks of each user that has any. The user that has waited longest is first. */
  readonly #waiting = new Map<string, Waiting[]>()

  constructor(options: FairQueueOptions = {}) {
    this.#options = options
  }

  /** Returns whether one more task of this user may run. */
  hasCapacity(user: string): boolean {
    const { capacity = Infinity, userCapacity = Math.floor(capacity * ConnectionLimits.userShare) } = this.#options
    return this.#running.used < capacity && this.#running.heldBy(user) < userCapacity
  }

  hasWaiting(user: string): boolean {
    return this.#waiting.has(user)
  }

  /** Starts the tasks whose resources have become free, but only after the caller has returned. */
  retry(): void {
    if (this.#waiting.size === 0 || this.#isRetryPending) return
    this.#isRetryPending = true
    queueMicrotask(() => {
      this.#isRetryPending = false
      this.#startWaiting()
    })
  }

  /** Like `run`, for a caller that releases the resources itself. */
  reserve(user: string, tryReserve: () => boolean, waitMs: number, signal: AbortSignal): Promise<void> {
    return this.run(user, async () => {}, { waitMs, signal, resources: { tryReserve } })
  }

  /** Calls `task`, at once or in its turn. Rejects with OVERLOADED if the wait ends before that. */
  async run<Result>(user: string, task: () => Promise<Result>, options: WaitOptions = {}): Promise<Result> {
    const { resources, signal } = options
    if (signal?.aborted === true) throw refusal
    if (this.#waiting.has(user) || !this.#tryStart(user, resources)) await this.#wait(user, options)
    try {
      return await task()
    } finally {
      this.#running.release(user, 1)
      resources?.release?.()
      this.#startWaiting()
    }
  }

  #tryStart(user: string, resources: Resources | undefined): boolean {
    const mayStart = this.hasCapacity(user) && (resources?.tryReserve() ?? true)
    if (mayStart) this.#running.reserve(user, 1)
    return mayStart
  }

  #wait(user: string, { waitMs, resources, signal }: WaitOptions): Promise<void> {
    const { promise, resolve, reject } = Promise.withResolvers<void>()
    const end = (settle: () => void): void => {
      clearTimeout(timer)
      signal?.removeEventListener('abort', refuse)
      this.#remove(user, waiting)
      settle()
    }
    const refuse = (): void => {
      end(() => reject(refusal))
      // The removed task may have blocked a later one that needs fewer resources.
      this.retry()
    }
    const waiting = { resources, start: () => end(resolve) }
    const timer = waitMs === undefined ? undefined : setTimeout(refuse, Math.max(0, waitMs))
    signal?.addEventListener('abort', refuse)
    const queue = this.#waiting.get(user) ?? []
    queue.push(waiting)
    this.#waiting.set(user, queue)
    return promise
  }

  #startWaiting(): void {
    while (this.#waiting.size > 0) {
      const byRunning = [...this.#waiting].sort(([a], [b]) => this.#running.heldBy(a) - this.#running.heldBy(b))
      const next = byRunning.find(([user, [first]]) => this.#tryStart(user, first!.resources))
      if (next === undefined) return
      const [, [first]] = next
      first!.start()
    }
  }

  /** Removes a waiting task, and moves its user behind the other waiting users. */
  #remove(user: string, waiting: Waiting): void {
    const queue = this.#waiting.get(user)!
    queue.splice(queue.indexOf(waiting), 1)
    this.#waiting.delete(user)
    if (queue.length > 0) this.#waiting.set(user, queue)
  }
}
