/**
 * Warms servers up until their CPU time per operation is level. V8 compiles the code of each thread
 * separately, so no fixed duration suits every number of shards and every machine. Baselines get
 * the same rule.
 */
import type { Settings, WarmUp } from './case.ts'
import { median, rounded } from './statistics.ts'

export type WarmUpLimits = { readonly stepMs: number; readonly stepsMax: number }

/** The median of three steps ignores one that a compaction or another process has disturbed. */
const comparedStepsMin = 3
const levelTolerance = 0.05

/** Returns steps of 2 s and a limit of two minutes, except in a smoke run. */
export function warmUpLimitsOf({ roundMs, isSmoke }: Settings): WarmUpLimits {
  return { stepMs: 4 * roundMs, stepsMax: isSmoke ? 10 : 60 }
}

/**
 * Compares the last quarter of the steps with the second quarter. The cost falls ever more slowly,
 * and pauses on its way, so two adjacent or short windows would find it level too early.
 */
function quartersAgree(costs: readonly number[]): boolean {
  const quarter = Math.floor(costs.length / 4)
  if (quarter < comparedStepsMin) return false
  const [earlier, later] = [median(costs.slice(-3 * quarter, -2 * quarter)), median(costs.slice(-quarter))]
  return Math.abs(later - earlier) <= levelTolerance * later
}

/** Calls `work`, which applies the full load and returns the number of operations, step by step. */
export async function warmUpUntilLevel(
  servers: { cpuMicros(): number },
  work: (durationMs: number) => Promise<number>,
  { stepMs, stepsMax }: WarmUpLimits,
): Promise<WarmUp> {
  const startMs = performance.now()
  const costs: number[] = []
  let isLevel = false
  while (!isLevel && costs.length < stepsMax) {
    const before = servers.cpuMicros()
    const operations = await work(stepMs)
    costs.push((servers.cpuMicros() - before) / operations)
    // Twice in a row, because a change in the machine's speed can hide a falling cost.
    isLevel = quartersAgree(costs) && quartersAgree(costs.slice(0, -1))
  }
  return { seconds: rounded((performance.now() - startMs) / 1000), isLevel, stepMicros: costs.map(rounded) }
}
