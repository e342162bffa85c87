/**
 * Implements `Clock` with the clocks of the system. All threads of a process share the same
 * monotonic time, so deadlines can travel with commands between threads.
 */
import type { EpochMs, MonotonicMs } from '../base/ids.ts'
import type { Clock } from '../env.ts'
import { dateNow, performance } from './real-time.ts'

/** The monotonic time at the start of the process. It is far from 0, which often stands for "long ago". */
const processStartMs = 86_400_000

/** Start of this thread in the monotonic time of the process. `performance.now()` counts from there. */
const threadStartMs = measureStart()

/**
 * Reads both clocks several times. A pause between the two readings makes the result too small, so
 * the largest result is the best.
 */
function measureStart(): number {
  let startMs = 0
  for (let tries = 0; tries < 10; tries++) {
    // Fake timers replace `process.hrtime`, but not the uptime.
    const processMs = processStartMs + 1000 * process.uptime()
    startMs = Math.max(startMs, processMs - performance.now())
  }
  return startMs
}

/** Converts a reading of `performance.now()` on this thread to the monotonic time of the process. */
export const monotonicMsAt = (threadMs: number): number => threadStartMs + threadMs

/** The system's time, which can jump. Stored times come from cluster/time/store-clock.ts. */
export class HostClock implements Clock {
  monotonicMs(): MonotonicMs {
    return (threadStartMs + performance.now()) as MonotonicMs
  }

  epochMs(): EpochMs {
    return dateNow() as EpochMs
  }
}
