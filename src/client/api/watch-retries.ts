/**
 * Decides whether a watch opens another stream after one has failed, and when. It reads no clock.
 *
 * Suppose a server restarts, and the watch has a limit of 30 s. The watch retries until a new
 * stream has listed all keys, and fails if that takes more than 30 s from the first failure. The
 * time that the application spends on events does not count.
 */
import { backoffDelay } from '../../base/backoff.ts'
import type { SunwiseError } from '../../base/errors.ts'
import type { StreamEvent } from './transport.ts'

/** Long enough for the restart of a single server. */
export const watchTimeoutMsDefault = 30_000
/** Bounds of the random pause before the next stream. It doubles each time. */
const pauseMs = { first: 100, max: 2000 } as const
/** Bounds of the time at a node without a quorum. It doubles, because all nodes may lack one. */
const degradedMs = { first: 500, max: 30_000 } as const

export class WatchRetries {
  readonly #timeoutMs: number
  /** With the default limit, a watch fails at once until a server has sent a key or a complete list. */
  #mayWait: boolean
  /** Streams that failed since the last complete list. */
  #failures = 0
  /** Streams that began since the last list with a quorum. */
  #streams = 0
  /** The time from which the limit counts. */
  #lostAtMs = 0
  /** The time of the latest event of a list that is not complete. */
  #listedAtMs: number | undefined

  constructor(timeoutMs: number | undefined) {
    this.#timeoutMs = timeoutMs ?? watchTimeoutMsDefault
    this.#mayWait = timeoutMs !== undefined
  }

  /** The upper bound of the random pause before the next stream. */
  get pauseMsMax(): number {
    return Math.min(backoffDelay(pauseMs, this.#failures), this.#timeoutMs)
  }

  /** Returns how long the new stream may stay at a node without a quorum. */
  beginStream(): number {
    this.#listedAtMs = undefined
    return backoffDelay(degradedMs, this.#streams++)
  }

  /** Records an event that the application has handled from `beganMs` until `nowMs`. */
  recordEvent(event: StreamEvent, beganMs: number, nowMs: number): void {
    this.#mayWait ||= event.type !== 'reset'
    this.#lostAtMs += nowMs - beganMs
    if (event.type === 'ready') {
      this.#failures = 0
      if (!event.isDegraded) this.#streams = 0
      this.#listedAtMs = undefined
    } else if (event.type === 'reset' || this.#listedAtMs !== undefined) this.#listedAtMs = nowMs
  }

  /** Records that a stream has failed. @throws `error` if the watch must not retry */
  recordFailure(error: SunwiseError, nowMs: number): void {
    if (this.#failures++ === 0) this.#lostAtMs = this.#listedAtMs ?? nowMs
    if (!error.retryable || !this.#mayWait || nowMs - this.#lostAtMs >= this.#timeoutMs) throw error
  }
}
