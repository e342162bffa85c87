/** Sends changes of buckets and users, and requests for status and metrics, to the node thread. */
import { SunwiseError } from '../base/errors.ts'
import type { Callback } from '../model/requests.ts'
import type { AdminHandlers, AdminRequest } from './messages.ts'
import type { ThreadCalls } from './thread-calls.ts'

const waitingMax = 64

/** The calls of any thread to the node thread. */
export type AdminCaller = Pick<ThreadCalls<AdminHandlers>, 'send' | 'fail'>

export class AdminCalls {
  readonly #calls: AdminCaller
  #failure: SunwiseError | undefined
  /** Requests in progress. */
  waitingCount = 0

  constructor(calls: AdminCaller) {
    this.#calls = calls
  }

  send<Result>(request: AdminRequest, done: Callback<Result>): void {
    if (this.#failure !== undefined) return done(this.#failure, undefined)
    // Every user may poll the status, which must not keep admins from making changes.
    const isQuery = request.op === 'status' || request.op === 'load' || request.op === 'slowLog'
    if (this.waitingCount >= (isQuery ? waitingMax / 2 : waitingMax)) {
      const what = isQuery ? 'gather the status' : 'change buckets or users'
      const message = `Cannot ${what} now: ${this.waitingCount} such requests are in progress; try again`
      return done(new SunwiseError('OVERLOADED', message), undefined)
    }
    this.waitingCount++
    this.#calls.send('admin', request, (error, result) => {
      this.waitingCount--
      if (error === undefined || error !== this.#failure) return done(error, result as Result | undefined)
      // The node thread may have made the change before it ended.
      done(new SunwiseError(error.code, error.message, { outcome: 'unknown' }), undefined)
    })
  }

  /** Fails all pending and later changes, because the node thread has ended or is stopping. */
  fail(error: SunwiseError): void {
    this.#failure = error
    this.#calls.fail(error)
  }
}
