/**
 * Limits the pages of lists that one user has in progress. A member of a cluster prepares only
 * `Limits.listsPendingMax` at a time, for all its threads. Further pages of a user wait here. A
 * connection asks for one page at a time, so the connections limit how many wait.
 */
import { anonymous } from '../cluster/topology/requester.ts'
import { Limits } from '../config.ts'
import type { Callback, DataRequests, ListPage, ListRequestOptions, ResolvedBucket } from '../replication/requests.ts'
import { tooManyRequests } from './admission.ts'

type Waiting = { readonly sinceMs: number; readonly start: (waitedMs: number) => void }

export class ListQueue {
  readonly #router: Pick<DataRequests, 'list'>
  readonly #runningMax: number
  /** The running and waiting pages of each user. Only users with a running page have an entry. */
  readonly #byUser = new Map<string, { running: number; isStarting: boolean; readonly waiting: Waiting[] }>()

  /** `threads` is the number of the node's threads that serve clients. */
  constructor(router: Pick<DataRequests, 'list'>, threads: number) {
    this.#router = router
    this.#runningMax = Math.max(1, Math.floor((Limits.userShare * Limits.listsPendingMax) / threads))
  }

  /** Like `DataRequests.list`. Fails with OVERLOADED if the page has waited for all of its timeout. */
  list(user: string, bucket: ResolvedBucket, options: ListRequestOptions, done: Callback<ListPage>): void {
    if (user === anonymous.name) return this.#router.list(bucket, options, done)
    const own = this.#byUser.get(user) ?? { running: 0, isStarting: false, waiting: [] }
    this.#byUser.set(user, own)
    const start = (waitedMs: number): void => {
      if (waitedMs >= (options.timeoutMs ?? Limits.timeoutMsDefault)) return done(tooManyRequests, undefined)
      own.running++
      this.#router.list(bucket, options, (error, page) => {
        own.running--
        done(error, page)
        this.#startWaiting(user)
      })
    }
    own.waiting.push({ sinceMs: performance.now(), start })
    this.#startWaiting(user)
  }

  #startWaiting(user: string): void {
    const own = this.#byUser.get(user)
    // A page that ends at once calls this method again.
    if (own === undefined || own.isStarting) return
    own.isStarting = true
    while (own.running < this.#runningMax && own.waiting.length > 0) {
      const { sinceMs, start } = own.waiting.shift()!
      start(performance.now() - sinceMs)
    }
    own.isStarting = false
    if (own.running === 0) this.#byUser.delete(user)
  }
}
