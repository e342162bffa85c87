/**
 * Runs the periodic work of a thread. Waking up costs more than that work, so all idle parts of a
 * thread share one timer. A part has a timer of its own only while it needs another rate. No timer
 * here keeps the thread alive.
 */

import { PauseMonitor } from '../base/pause-monitor.ts'
import { HostClock } from './clock.ts'

/** Interval of the shared timer. At a lower rate, each interval would look like a pause. */
export const idleTickMs = 100
/** The pause monitor of this thread. Every `Ticker` ticks it. */
export const threadPauses = new PauseMonitor(new HostClock())

const idle = new Set<() => void>()
let sharedTimer: NodeJS.Timeout | undefined

/** Calls `tick` every `idleTickMs`, until the returned function is called. */
export function onIdleTicks(tick: () => void): () => void {
  idle.add(tick)
  sharedTimer ??= setInterval(tickAll, idleTickMs).unref()
  return () => {
    idle.delete(tick)
    if (idle.size > 0) return
    clearInterval(sharedTimer)
    sharedTimer = undefined
  }
}

function tickAll(): void {
  for (const tick of idle) tick()
}

/** Ticks a part whose rate depends on how busy it is. */
export class Ticker {
  readonly #tick: (nowMs: number) => number
  #intervalMs = Number.POSITIVE_INFINITY
  #timer: NodeJS.Timeout | undefined
  #leaveShared: (() => void) | undefined
  #isStopped = false
  /** When the next tick is due at the latest, on the clock of `performance.now`. */
  #dueMs = 0
  #ticks = 0
  #lateMs = 0

  /** `tick` gets the monotonic time, and returns the longest time until its next call. The ticks begin with `wake`. */
  constructor(tick: (nowMs: number) => number) {
    this.#tick = tick
  }

  /** Ticks within `intervalMs`, even if the last tick asked for a longer time. */
  wake(intervalMs: number): void {
    if (intervalMs < this.#intervalMs) this.#schedule(intervalMs)
  }

  stop(): void {
    this.#isStopped = true
    this.#cancel()
  }

  /** Returns how late the ticks since the previous call were, on average. */
  takeLateMs(): number {
    const meanMs = this.#lateMs / Math.max(1, this.#ticks)
    this.#ticks = this.#lateMs = 0
    return meanMs
  }

  readonly #run = (): void => {
    this.#ticks++
    this.#lateMs += Math.max(0, performance.now() - this.#dueMs)
    this.#schedule(this.#tick(threadPauses.tick()))
  }

  #schedule(intervalMs: number): void {
    this.#dueMs = performance.now() + intervalMs
    if (this.#isStopped || (intervalMs === idleTickMs && this.#leaveShared !== undefined)) return
    this.#cancel()
    this.#intervalMs = intervalMs
    if (intervalMs === idleTickMs) this.#leaveShared = onIdleTicks(this.#run)
    else this.#timer = setTimeout(this.#run, intervalMs).unref()
  }

  #cancel(): void {
    clearTimeout(this.#timer)
    this.#leaveShared?.()
    this.#leaveShared = undefined
  }
}
