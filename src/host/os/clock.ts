/**
 * Implements `Clock` with the clocks of the system. All threads of a process share the same
 * monotonic time, so deadlines can travel with commands between threads.
 */
import type { EpochMs, MonotonicMs } from '../../base/ids.ts'
import type { Clock } from '../../env.ts'

/** Start of this thread in the system's monotonic time. `performance.now()` counts from there. */
const threadStartMs = measureStart()

/**
 * Reads both clocks several times. A pause between the two readings makes the result too small, so
 * the largest result is the best.
 */
function measureStart(): number {
  let startMs = 0
  for (let tries = 0; tries < 10; tries++) {
    const systemMs = Number(process.hrtime.bigint()) / 1e6
    startMs = Math.max(startMs, systemMs - performance.now())
  }
  return startMs
}

/**
 * The system's time. A cluster member whose wall clock is far off uses the time of the other
 * members instead. Otherwise it would treat live values as expired and remove them from all
 * replicas.
 */
export class HostClock implements Clock {
  #aheadMs: (() => number) | undefined

  /**
   * `aheadMs` returns how many milliseconds the other members are ahead (shared-status.ts), or NaN
   * until one of them has reported its time.
   */
  follow(aheadMs: () => number): void {
    this.#aheadMs = aheadMs
  }

  monotonicMs(): MonotonicMs {
    return (threadStartMs + performance.now()) as MonotonicMs
  }

  epochMs(): EpochMs {
    return (Date.now() + Math.round(this.#aheadMs?.() || 0)) as EpochMs
  }

  /**
   * Time used to remove expired values permanently. 0, which removes nothing, until the time is
   * reliable.
   */
  removalMs(): number {
    return Number.isNaN(this.#aheadMs?.()) ? 0 : this.epochMs()
  }
}
