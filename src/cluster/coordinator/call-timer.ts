/**
 * Keeps the times at which a call must act without a response: its deadline, its next retry and its
 * next hedge. Nothing fires by itself. The call checks them at each tick.
 */
import { retryDelayMs } from '../quorum.ts'

const never = Number.POSITIVE_INFINITY

export class CallTimer {
  #beganMs = 0
  #deadlineMs = never
  #retryAtMs = never
  #hedgeAtMs = never

  /** The wait for suspect replicas counts from this time. */
  get beganMs(): number {
    return this.#beganMs
  }

  get deadlineMs(): number {
    return this.#deadlineMs
  }

  start(beganMs: number, deadlineMs: number): void {
    this.#beganMs = beganMs
    this.#deadlineMs = deadlineMs
    this.#retryAtMs = this.#hedgeAtMs = never
  }

  /** Schedules a retry, unless an earlier one is scheduled. */
  retrySoon(nowMs: number): void {
    this.#retryAtMs = Math.min(this.#retryAtMs, nowMs + retryDelayMs)
  }

  cancelRetry(): void {
    this.#retryAtMs = never
  }

  /** Returns true once for each retry, when it is due. */
  takeRetry(nowMs: number): boolean {
    if (nowMs < this.#retryAtMs) return false
    this.cancelRetry()
    return true
  }

  /** Sets the time from which the replicas count as slow. */
  hedgeAt(atMs: number): void {
    this.#hedgeAtMs = atMs
  }

  isHedgeDue(nowMs: number): boolean {
    return this.#hedgeAtMs <= nowMs
  }
}
