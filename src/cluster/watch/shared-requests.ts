/**
 * Queues the reads and lists of watchers, and lets equal ones share a request. So a change costs
 * one read, however many watchers the key has. A caller joins only a request that has not started
 * yet. One that is already running may have read the key before the change, and the watcher would
 * never report the new value.
 *
 * Each watcher has few requests here, so the limit on watchers bounds the queue.
 */
import type { Later } from '../../engine/notifications/topic.ts'
import type { Callback } from '../../model/requests.ts'

type Waiting<Response> = { readonly start: (done: Callback<Response>) => void; readonly callers: Callback<Response>[] }

export class SharedRequests<Response> {
  readonly #runningMax: number
  readonly #later: Later
  readonly #waiting = new Map<string, Waiting<Response>>()
  #running = 0
  #isStartDue = false

  constructor(runningMax: number, later: Later) {
    this.#runningMax = runningMax
    this.#later = later
  }

  /** Requests with the same `name` must be equal. `done` is called after this method has returned. */
  request(name: string, start: Waiting<Response>['start'], done: Callback<Response>): void {
    const waiting = this.#waiting.get(name)
    if (waiting === undefined) this.#waiting.set(name, { start, callers: [done] })
    else waiting.callers.push(done)
    this.#startLater()
  }

  #startLater(): void {
    if (this.#isStartDue || this.#waiting.size === 0 || this.#running >= this.#runningMax) return
    this.#isStartDue = true
    this.#later(this.#start)
  }

  readonly #start = (): void => {
    this.#isStartDue = false
    // Take a copy, because a request that ends synchronously may queue further ones, and the loop
    // might never end. Those wait for the next turn.
    const next = [...this.#waiting.entries().take(this.#runningMax - this.#running)]
    this.#running += next.length
    for (const [name, { start, callers }] of next) {
      this.#waiting.delete(name)
      start((error, response) => {
        this.#running--
        for (const done of callers) done(error, response)
        this.#startLater()
      })
    }
  }
}
