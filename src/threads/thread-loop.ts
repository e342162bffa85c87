/**
 * The main loop of a thread that serves ring buffers. It works while there are frames, then
 * announces sleep and waits for the bell. Sockets and timers run between iterations.
 *
 * A wake-up through the event loop takes 30 to 80 microseconds. So if its last sleep was very
 * short, the thread polls for a moment before the next one, like the haltpoll idle driver of Linux.
 * A thread that waits for a disk or the network would poll in vain.
 *
 * A thread whose frames have to wait for other threads does not keep looping, because those threads
 * may need the CPU. It checks again after `blockedRetryMs`, or when something schedules an
 * iteration.
 */

import { clearTimeout, performance, setImmediate, setTimeout, type Timer } from '../os/real-time.ts'
import type { Doorbell } from './doorbell.ts'
import type { ThreadLinks } from './thread-links.ts'

/**
 * How long an idle thread polls before it sleeps, in milliseconds. It is short, so that two polling
 * threads do not starve a third one on two cores.
 */
const pollMs = 0.02
/** Polling might have avoided a sleep of this length, which includes the wake-up. */
const shortSleepMs = 0.15

/** Delay before a thread that is blocked checks again, in milliseconds. */
const blockedRetryMs = 1

/**
 * The result of an iteration. `worked`: frames were handled. `idle`: there were none. `unfinished`:
 * another iteration must follow. `blocked`: frames have to wait for other threads.
 */
export type IterationResult = 'worked' | 'idle' | 'unfinished' | 'blocked'

/** Maximum time that an iteration spends on frames, in milliseconds. Sockets and timers run afterwards. */
export const iterationMsMax = 1

export class ThreadLoop {
  readonly #links: ThreadLinks
  readonly #work: () => IterationResult
  #timer: Timer | undefined
  #isScheduled = false
  #isWorking = false
  #isBlocked = false
  #isStopped = false
  /** When the thread announced its sleep. Undefined while it is awake. */
  #asleepSinceMs: number | undefined
  #shouldPoll = false
  #pollsUntilMs = 0
  iterations = 0

  /** `work` drains the ring buffers and handles the frames. */
  constructor(links: ThreadLinks, bell: Doorbell, work: () => IterationResult) {
    this.#links = links
    this.#work = work
    bell.onWake(() => this.#iterate())
  }

  /** Schedules an iteration in the event loop. */
  readonly schedule = (): void => {
    if (this.#isScheduled || this.#isStopped) return
    this.#isScheduled = true
    setImmediate(this.#scheduled)
  }

  /** Has frames published. A running iteration does that at its end anyway. */
  readonly publishSoon = (): void => {
    if (!this.#isWorking) this.schedule()
  }

  stop(): void {
    this.#isStopped = true
    clearTimeout(this.#timer)
  }

  readonly #scheduled = (): void => {
    this.#isScheduled = false
    this.#iterate()
  }

  readonly #retry = (): void => {
    this.#isBlocked = false
    this.#iterate()
  }

  #iterate(): void {
    if (this.#isStopped) return
    if (this.#asleepSinceMs !== undefined) {
      this.#shouldPoll = performance.now() - this.#asleepSinceMs < shortSleepMs
      this.#asleepSinceMs = undefined
      this.#links.awake()
    }
    this.#isWorking = true
    const result = this.#work()
    this.#isWorking = false
    this.#links.publish()
    const endMs = performance.now()
    this.iterations++
    if (result === 'worked' && this.#shouldPoll) this.#pollsUntilMs = endMs + pollMs
    if (this.#isScheduled) return
    if (result === 'blocked') this.#waitAMoment()
    else if (result === 'unfinished' || endMs < this.#pollsUntilMs || !this.#links.prepareSleep()) this.schedule()
    else this.#asleepSinceMs = endMs
  }

  #waitAMoment(): void {
    if (this.#isBlocked) return
    this.#isBlocked = true
    if (this.#timer === undefined) this.#timer = setTimeout(this.#retry, blockedRetryMs)
    else this.#timer.refresh()
  }
}
