/**
 * Detects when a listener has caught up after a pause of its thread (base/pause-monitor.ts).
 * Requests that arrived during the pause wait in the sockets. Their clients may have timed out and
 * written the same keys through another node. If the old writes were applied now, they could
 * replace the newer ones. Such clients have closed their connections, but the event loop reads the
 * end of a connection only after the request. Writes therefore wait until the loop has caught up.
 *
 * In each iteration the loop accepts one waiting connection per listening socket. It reads the request in the next
 * iteration, and the end of the connection in the iteration after that. So it has caught up after
 * two iterations in a row without a new connection.
 */

import { type PauseMonitor, pauseMsMin } from '../base/pause-monitor.ts'
import type { Clock } from '../env.ts'
import { onIdleTicks } from '../os/ticker.ts'

const quietIterations = 2
/**
 * A steady stream of new connections would keep the detector waiting forever, so it ignores those
 * after this many iterations. No more can have queued up at a socket during the pause, because this
 * is its maximum backlog.
 */
const iterationsMax = 512

/** The start of a pause, and the place of a chunk among all input that has waited through it. */
export type PausedArrival = { readonly epochMs: number; readonly place: number }

export class PauseDetector {
  readonly #clock: Clock
  readonly #pauses: PauseMonitor
  /** The sum of the thread's pauses at the latest poll. */
  #pausedMs = 0
  #stopTicks: (() => void) | undefined
  #latestPauseMs = 0
  #polledAtMs = 0
  #startedAtMs = 0
  #startedAtEpochMs = 0
  #arrivals = 0
  #iterations = 0
  #isQuiet = true
  #quietIterations = 0
  /** Callbacks of waiting writes, at most one per connection. */
  #waiting: ((waitedMs: number) => void)[] = []
  /** Whether requests that are read now may have waited through a pause. */
  isCatchingUp = false

  constructor(clock: Clock, pauses: PauseMonitor) {
    this.#clock = clock
    this.#pauses = pauses
  }

  start(): void {
    this.#polledAtMs = this.#clock.monotonicMs()
    this.#pausedMs = this.#pauses.pausedMs(this.#polledAtMs)
    this.#stopTicks = onIdleTicks(() => {
      this.#pauses.tick()
      this.poll()
    })
  }

  stop(): void {
    this.#stopTicks?.()
    this.#stopTicks = undefined
  }

  /** Updates `isCatchingUp`. Call this before handling input. */
  poll(): void {
    const ranAtMs = this.#polledAtMs
    this.#polledAtMs = this.#clock.monotonicMs()
    const pauseMs = this.#pauses.pausedMs(this.#polledAtMs) - this.#pausedMs
    this.#pausedMs += pauseMs
    // Without `#stopTicks`, the detector has not started yet or has stopped.
    if (pauseMs < pauseMsMin || this.#stopTicks === undefined) return
    // A request may have waited through both pauses if the second came before the loop caught up.
    this.#latestPauseMs = this.isCatchingUp ? this.#latestPauseMs + pauseMs : pauseMs
    this.#iterations = 0
    this.#quietIterations = 0
    if (this.isCatchingUp) return
    this.isCatchingUp = true
    this.#startedAtMs = ranAtMs
    this.#startedAtEpochMs = Math.floor(this.#clock.epochMs() - this.waitedMs)
    this.#arrivals = 0
    setImmediate(this.#iterationEnds)
  }

  /** How long input that is read now may have waited: since the thread last ran before its pause, or not at all. */
  get waitedMs(): number {
    return this.isCatchingUp ? this.#clock.monotonicMs() - this.#startedAtMs : 0
  }

  /** The sum of the thread's pauses, without those through which such input may have waited. */
  get earlierPausedMs(): number {
    return this.#pausedMs - (this.isCatchingUp ? this.#latestPauseMs : 0)
  }

  /** Returns when a chunk that is read now has arrived at the earliest. Undefined if it has waited through no pause. */
  nextArrival(): PausedArrival | undefined {
    return this.isCatchingUp ? { epochMs: this.#startedAtEpochMs, place: this.#arrivals++ } : undefined
  }

  /** Call this for each new connection. */
  accepted(): void {
    this.poll()
    this.#isQuiet = false
  }

  /** Calls `act` when the loop has caught up. `waitedMs` is the longest time that a request may have waited. */
  whenCaughtUp(act: (waitedMs: number) => void): void {
    this.#waiting.push(act)
  }

  readonly #iterationEnds = (): void => {
    this.#quietIterations = ++this.#iterations > iterationsMax || this.#isQuiet ? this.#quietIterations + 1 : 0
    this.#isQuiet = true
    if (this.#quietIterations < quietIterations) return void setImmediate(this.#iterationEnds)
    this.isCatchingUp = false
    const waiting = this.#waiting
    this.#waiting = []
    for (const act of waiting) act(this.#latestPauseMs)
  }
}
