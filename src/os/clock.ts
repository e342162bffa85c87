/**
 * Implements `Clock` with the clocks of the system. All threads of a process share the same
 * monotonic time, so deadlines can travel with commands between threads.
 */
import { performance } from 'node:perf_hooks'
import type { EpochMs, MonotonicMs } from '../base/ids.ts'
import type { Clock } from '../env.ts'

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

/** The system's time, which can jump. Stored times come from cluster/time/store-clock.ts. */
export class HostClock implements Clock {
  monotonicMs(): MonotonicMs {
    return (threadStartMs + performance.now()) as MonotonicMs
  }

  epochMs(): EpochMs {
    return Date.now() as EpochMs
  }
}
