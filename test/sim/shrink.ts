/**
 * Shrinks a failing run: fewer operations, features, faults and nodes, as long as the same
 * guarantee still breaks. The search is greedy. It keeps each change that still fails, and starts
 * over until no change fails or time is up.
 */
import type { FaultKind } from './cluster/faults/fault-kinds.ts'
import type { Feature } from './cluster/workload.ts'

export type Trial = {
  readonly operations: number
  readonly nodes: number
  readonly faults: readonly FaultKind[]
  /** What clients do beside plain reads and writes. */
  readonly features: readonly Feature[]
}

/** Returns the smallest trial that failed. `fails` runs a trial. `isTimeUp` is called before each. */
export function shrink(trial: Trial, fails: (trial: Trial) => boolean, isTimeUp: () => boolean): Trial {
  let smallest = trial
  for (;;) {
    const next = candidatesOf(smallest).find((candidate) => !isTimeUp() && fails(candidate))
    if (next === undefined) return smallest
    smallest = next
  }
}

/** Returns smaller trials to test. Fewer operations come first, since they save the most time. */
function candidatesOf(trial: Trial): Trial[] {
  const { operations, nodes, faults, features } = trial
  const counts = [0.1, 0.5, 0.8, 0.95].map((share) => Math.floor(operations * share))
  return [
    ...[...new Set(counts)]
      .filter((count) => count > 0 && count < operations)
      .map((count) => ({ ...trial, operations: count })),
    ...(faults.length > 2 ? [faults.slice(0, faults.length >> 1), faults.slice(faults.length >> 1)] : []).map(
      (some) => ({ ...trial, faults: some }),
    ),
    ...faults.map((_, index) => ({ ...trial, faults: faults.toSpliced(index, 1) })),
    ...features.map((_, index) => ({ ...trial, features: features.toSpliced(index, 1) })),
    ...(nodes > 1 ? [{ ...trial, nodes: nodes - 1 }] : []),
  ]
}

/** Returns the kind of a violation: the text before the first colon, digit or brace. */
export function kindOf(violation: string): string {
  return /^[^0-9{]*/.exec(violation)![0].split(':')[0]!.trim()
}
