/** Records how the latency and the failures of a steady load change over time. */
import { setTimeout as delay } from 'node:timers/promises'
import type { Step } from '../harness/case.ts'
import { median, rounded } from '../harness/statistics.ts'

export type Schedule = {
  /** When the first call is due, on the clock of `performance.now()`. */
  readonly startMs: number
  readonly steps: number
  readonly stepMs: number
  readonly callsPerStep: number
}

/**
 * Starts calls at a fixed rate, however many are still running. A call belongs to the step in which
 * it was due, and its latency counts from then. A call that rejects is a failure.
 */
export async function recordSteps(schedule: Schedule, call: (index: number) => Promise<unknown>): Promise<Step[]> {
  const { startMs, steps, stepMs, callsPerStep } = schedule
  const calls: Promise<number | undefined>[] = []
  for (let index = 0; index < steps * callsPerStep; index++) {
    const dueMs = startMs + (index * stepMs) / callsPerStep
    while (performance.now() < dueMs) await delay(Math.ceil(dueMs - performance.now()))
    calls.push(
      call(index).then(
        () => performance.now() - dueMs,
        () => undefined,
      ),
    )
  }
  const outcomes = await Promise.all(calls)
  return Array.from({ length: steps }, (_, step) => {
    const latencies = outcomes.slice(step * callsPerStep, (step + 1) * callsPerStep).filter((ms) => ms !== undefined)
    const failures = callsPerStep - latencies.length
    if (latencies.length === 0) return { failures }
    return { failures, latencyMs: { median: rounded(median(latencies)), max: rounded(Math.max(...latencies)) } }
  })
}
