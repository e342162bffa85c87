/** Sends changes of buckets and users, and requests for status and metrics, to the node thread. */
import { SunwiseError } from '../base/errors.ts'
import type { Callback } from '../replication/requests.ts'
import type { AdminRequest, ErrorMessage, FromThread } from './messages.ts'
import { errorOf } from './thread-errors.ts'

const waitingMax = 64

export class AdminCalls {
  readonly #post: (message: FromThread) => void
  readonly #waiting = new Map<number, Callback<unknown>>()
  #nextId = 1
  #failure: SunwiseError | undefined

  constructor(post: (message: FromThread) => void) {
    this.#post = post
  }

  /** Requests in progress. */
  get waitingCount(): number {
    return this.#waiting.size
  }

  send<Result>(request: AdminRequest, done: Callback<Result>): void {
    if (this.#failure !== undefined) return done(this.#failure, undefined)
    // Every user may poll the status, which must not keep admins from making changes.
    if (this.#waiting.size >= (request.op === 'status' ? waitingMax / 2 : waitingMax)) {
      const what = request.op === 'status' ? 'gather the status' : 'change buckets or users'
      const message = `Cannot ${what} now: ${this.#waiting.size} such requests are in progress; try again`
      return done(new SunwiseError('OVERLOADED', message), undefined)
    }
    const id = this.#nextId++
    this.#waiting.set(id, done as Callback<unknown>)
    this.#post({ type: 'admin', id, request })
  }

  settle(id: number, error: ErrorMessage | undefined, result: unknown): void {
    const done = this.#waiting.get(id)
    this.#waiting.delete(id)
    if (error !== undefined) done?.(errorOf(error), undefined)
    else done?.(undefined, result)
  }

  /** Fails all pending and later changes, because the node thread has ended or is stopping. */
  fail(error: SunwiseError): void {
    this.#failure = error
    for (const done of this.#waiting.values()) {
      done(new SunwiseError(error.code, error.message, { outcome: 'unknown' }), undefined)
    }
    this.#waiting.clear()
  }
}
