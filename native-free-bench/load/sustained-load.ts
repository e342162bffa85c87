/**
 * The load generator for long runs. Unlike socket-load.ts, it continues after failures, and takes
 * new servers while it runs. It decides when a request starts, and a `Sender` sends and checks it.
 *
 * A timer drives it, which leaves the cores to the servers. Latency counts from the time when a
 * request was due, so it includes up to a millisecond of waiting for that timer.
 */
import { createHistogram, type RecordableHistogram } from 'node:perf_hooks'
import { recordMs } from './latency.ts'

export type Failure = {
  readonly operation: string
  /** The code of Sunwise's error, or WRONG_VALUE, CONNECTION_LOST, NO_RESPONSE or NOT_SENT. */
  readonly code: string
  readonly message: string
}

/** The failures of one operation with one code. The message is that of the first. */
export type Failures = Failure & { count: number }

export type Sender = Disposable & {
  /** Whether another request can start now. */
  readonly hasCapacity: boolean
  /** Starts the next request. Calls `done` later, without an argument if the request succeeded. */
  send(done: (failure?: Failure) => void): void
  /** Also sends requests to the server at this port of 127.0.0.1. */
  addServer(port: number): void
}

export type Interval = {
  readonly successes: number
  /** Of all requests, also the failed ones, in nanoseconds. */
  readonly latency: RecordableHistogram
  readonly failures: readonly Failures[]
}

/** A request fails if the sender has no capacity for this long after the request was due. */
const sendTimeoutMs = 5000

export class SustainedLoad implements Disposable {
  readonly sender: Sender
  #inFlight = 0
  #successes = 0
  #latency = createHistogram()
  readonly #failures = new Map<string, Failures>()
  #sendDue = (): void => {}
  #isClosed = false

  constructor(sender: Sender) {
    this.sender = sender
  }

  /** Keeps `inFlight` requests running. Resolves after the last response, with the rate of successes. */
  async closedLoop(durationMs: number, inFlight: number): Promise<number> {
    const endMs = performance.now() + durationMs
    // Waiting for the slowest of the last requests would lower the rate, so they do not count.
    let successes = 0
    const onSuccess = (): void => {
      if (performance.now() < endMs) successes++
    }
    await this.#drive((nowMs) => {
      while (nowMs < endMs && this.#inFlight < inFlight && this.sender.hasCapacity) this.#send(nowMs, onSuccess)
      return nowMs >= endMs
    })
    return (1000 * successes) / durationMs
  }

  /**
   * Sends requests at the rate that `perSecond` returns, however slow the responses are, until
   * `isOver` returns true. It gets the number of requests so far, and the time when the next one is
   * due. Resolves after the last response.
   */
  openLoop(perSecond: () => number, isOver: (started: number, dueMs: number) => boolean): Promise<void> {
    let dueMs = performance.now()
    let started = 0
    return this.#drive((nowMs) => {
      for (; !isOver(started, dueMs); started++, dueMs += 1000 / perSecond()) {
        if (nowMs - dueMs > sendTimeoutMs) {
          const message = `No connection was free for ${sendTimeoutMs} ms`
          this.#count(dueMs, { operation: 'any', code: 'NOT_SENT', message })
        } else if (dueMs <= nowMs && this.sender.hasCapacity) this.#send(dueMs)
        else return false
      }
      return true
    })
  }

  /** Returns the requests that have ended since the previous call. */
  takeInterval(): Interval {
    const interval = { successes: this.#successes, latency: this.#latency, failures: [...this.#failures.values()] }
    this.#successes = 0
    this.#latency = createHistogram()
    this.#failures.clear()
    return interval
  }

  [Symbol.dispose](): void {
    this.#isClosed = true
    this.sender[Symbol.dispose]()
  }

  /** Calls `send` every millisecond and after every response. It returns true when all is sent. */
  #drive(send: (nowMs: number) => boolean): Promise<void> {
    return new Promise((resolve) => {
      this.#sendDue = () => {
        const isOver = this.#isClosed || (send(performance.now()) && this.#inFlight === 0)
        if (!isOver) return
        clearInterval(timer)
        resolve()
      }
      const timer = setInterval(this.#sendDue, 1)
    })
  }

  #send(dueMs: number, onSuccess?: () => void): void {
    this.#inFlight++
    this.sender.send((failure) => {
      this.#inFlight--
      this.#count(dueMs, failure)
      if (failure === undefined) onSuccess?.()
      this.#sendDue()
    })
  }

  #count(dueMs: number, failure: Failure | undefined): void {
    recordMs(this.#latency, performance.now() - dueMs)
    if (failure === undefined) this.#successes++
    else {
      const key = `${failure.operation} ${failure.code}`
      const failures = this.#failures.get(key) ?? { ...failure, count: 0 }
      failures.count++
      this.#failures.set(key, failures)
    }
  }
}

export function failureCount(failures: readonly Failures[]): number {
  return failures.reduce((sum, { count }) => sum + count, 0)
}
