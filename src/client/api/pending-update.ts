/**
 * One call of `update` or `merge`. The call ends at its own time limit or signal, even while it
 * waits for other calls.
 */

import { type ErrorCode, SunwiseError } from '../../base/errors.ts'
import { addAbortListener, removeAbortListener } from './abort-listeners.ts'
import type { UpdateSteps } from './back-pressure/queued-transport.ts'
import { deadlineOf, limitOf, nowFor, onDeadline, type RequestLimits } from './back-pressure/time-limit.ts'
import { quotedKey } from './key-bytes.ts'
import type { FoundValues } from './results.ts'
import type { CallOptions, Entry, GetOptions, MergeOptions, NextValue, StoredValue, Written } from './store.ts'
import type { CallTrace } from './tracing.ts'
import type { Replacement } from './update-write.ts'

/** The bucket operations that an update needs. */
export type UpdatedBucket = Pick<UpdateSteps, 'deferWrite'> & {
  readonly name: string
  /** Reads a key. Also returns the context of a deleted key. */
  find(key: UpdateRequest['key'], options: GetOptions): Promise<FoundValues>
  /** Applies writes to one key in order. Several need a strong bucket, and apply together or not at all. */
  write(key: UpdateRequest['key'], writes: readonly Replacement[], options: CallOptions): Promise<readonly Written[]>
}

export type UpdateRequest = {
  readonly bucket: UpdatedBucket
  /** The bytes of the key must not change while the call is pending. */
  readonly key: string | Uint8Array
  /** Calls the application's function with the values of the key. */
  readonly next: (values: readonly StoredValue[]) => NextValue
  readonly needsStrongBucket: boolean
  readonly options: MergeOptions
  readonly trace: CallTrace | undefined
  /** On the clock of its time limit (back-pressure/time-limit.ts). */
  readonly calledAtMs: number
  /** Undefined for the default limit, which does not count the wait in a queue that advances. */
  readonly timeoutMs: number | undefined
  /** Whether even the default limit counts that wait. */
  readonly isUrgent: boolean
}

/** The queue of a key, as its calls see it. */
export type KeyQueue = {
  /** When an attempt last settled its calls, or waited for the window, in awake time. */
  readonly advancedAtMs: number
  remove(call: PendingUpdate): void
}

export class PendingUpdate {
  readonly request: UpdateRequest
  /** The result for the caller. */
  readonly result: Promise<Entry | undefined>
  isSettled = false
  /** Whether this call's write has been sent and has no response yet. */
  isWriting = false
  /** Whether this call's write may be sent in one transaction with the writes of other calls. */
  mayShareWrite: boolean
  /** Number of attempts that failed because another writer changed the key first. */
  conflicts = 0
  readonly #resolvers = Promise.withResolvers<Entry | undefined>()
  readonly #queue: KeyQueue
  readonly #addedAtMs = nowFor(undefined)
  readonly #stopTimer: () => void

  constructor(request: UpdateRequest, queue: KeyQueue) {
    const { signal, r, w, durability, expiresAtMs } = request.options
    this.request = request
    this.result = this.#resolvers.promise
    // A transaction cannot carry these replication options. And an `expiresAtMs` in the past would
    // remove the value that the next call builds on.
    this.mayShareWrite = (r ?? w ?? durability ?? expiresAtMs) === undefined
    this.#queue = queue
    this.#stopTimer = onDeadline(
      () => this.leftMs,
      () => this.timeOut(),
    )
    if (signal !== undefined) addAbortListener(signal, this.#abort)
  }

  /** The time until the call times out. */
  get leftMs(): number {
    const { calledAtMs, timeoutMs, isUrgent } = this.request
    const advancedAtMs = isUrgent ? 0 : Math.max(this.#addedAtMs, this.#queue.advancedAtMs)
    return deadlineOf(calledAtMs, timeoutMs, advancedAtMs) - nowFor(timeoutMs)
  }

  /** Returns the time limit and the signal for a request of this call. */
  get limits(): RequestLimits {
    const { timeoutMs, options } = this.request
    const limit = limitOf(timeoutMs, Math.max(1, Math.floor(this.leftMs)))
    return options.signal === undefined ? limit : { ...limit, signal: options.signal }
  }

  /** Has no effect on a call that has settled. The same goes for `reject`. */
  resolve(entry: Entry | undefined): void {
    this.#settle()
    this.#resolvers.resolve(entry)
  }

  reject(error: unknown): void {
    this.#settle()
    this.#resolvers.reject(error)
  }

  timeOut(): void {
    if (this.isWriting) this.#fail('TIMEOUT', 'its write got no response in time. Read the key before you repeat it')
    else if (this.conflicts === 0) this.#fail('TIMEOUT', 'the time ran out before its write. Try again')
    else this.#fail('PRECONDITION_FAILED', 'other writers came first until the time ran out. Try again')
  }

  readonly #abort = (): void => this.#fail('ABORTED', 'the caller aborted it', this.request.options.signal!.reason)

  #fail(code: ErrorCode, reason: string, cause?: unknown): void {
    const message = `The change of the key ${quotedKey(this.request.key)} failed: ${reason}`
    this.reject(new SunwiseError(code, message, { outcome: this.isWriting ? 'unknown' : 'none', cause }))
  }

  #settle(): void {
    this.isSettled = true
    this.#stopTimer()
    const { signal } = this.request.options
    if (signal !== undefined) removeAbortListener(signal, this.#abort)
    this.#queue.remove(this)
  }
}
