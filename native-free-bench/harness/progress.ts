/** Prints one line for each step of a run, with an estimate of the time left. */
import { formatDuration } from '../../src/cli/quantity.ts'
import type { Case } from './case.ts'

/** Returns the `onStep` callback of `runCase` for the case at `index`. */
export function progressOf(
  cases: readonly Case[],
  index: number,
  rounds: number,
  print: (line: string) => void,
): (step: string, roundsDone: number) => void {
  const { name, estimatedSeconds } = cases[index]!
  const laterMs = cases.slice(index + 1).reduce((sum, each) => sum + 1000 * each.estimatedSeconds, 0)
  const startMs = performance.now()
  let firstRoundMs = startMs
  return (step, roundsDone) => {
    const nowMs = performance.now()
    if (roundsDone === 0) firstRoundMs = nowMs
    // After the first round, its duration is a better guide than the case's estimate.
    const caseLeftMs =
      roundsDone === 0
        ? Math.max(1000 * estimatedSeconds - (nowMs - startMs), 250 * estimatedSeconds)
        : ((nowMs - firstRoundMs) / roundsDone) * (rounds - roundsDone)
    print(`[${index + 1}/${cases.length}] ${name}: ${step}, about ${formatDuration(caseLeftMs + laterMs)} left`)
  }
}
