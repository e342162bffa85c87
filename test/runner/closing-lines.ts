/** The verdict on a run, and the last lines that it prints. */
import type { TestResult } from './json-reporter.ts'
import { isFailed, type TierResult } from './run-tier.ts'

const slowestFilesShown = 10
const errorCharactersMax = 1200

const hasRunNothing = ({ tests }: TierResult): boolean => tests.every(({ outcome }) => outcome === 'skipped')

export const isPassed = (result: TierResult): boolean => !hasRunNothing(result) && !result.tests.some(isFailed)

const secondsOf = (ms: number): string => `${Math.round(ms / 1000)} s`

/** Repeats the error, because a log that is cut short keeps only these lines. */
function errorLinesOf({ name, error }: TestResult): string[] {
  if (error === undefined) return []
  const half = errorCharactersMax / 2
  const text = error.length > errorCharactersMax ? `${error.slice(0, half)}\n...\n${error.slice(-half)}` : error
  return [`Error in "${name}":`, text]
}

export function closingLines(result: TierResult): readonly string[] {
  const { tests, flaky, durationMs } = result
  const { pass = [], fail = [], skipped = [] } = Object.groupBy(tests, ({ outcome }) => outcome)
  const slowest = [...Map.groupBy(tests, ({ file }) => file)]
    .map(([file, own]) => ({ file, ms: own.reduce((sum, test) => sum + test.durationMs, 0) }))
    .sort((a, b) => b.ms - a.ms)
    .slice(0, slowestFilesShown)
  const reasons = [...Map.groupBy(skipped, ({ reason }) => reason)]
  const titleOf = ({ file, name }: TestResult): string => `${file}: ${name}`
  return [
    'Slowest files:',
    ...slowest.map(({ file, ms }) => `${secondsOf(ms).padStart(7)}  ${file}`),
    ...[...flaky, ...fail].flatMap(errorLinesOf),
    ...reasons.map(([reason, { length }]) => `Skipped ${length}: ${reason}`),
    `ℹ tests ${tests.length}`,
    `ℹ pass ${pass.length}`,
    `ℹ fail ${fail.length}`,
    `ℹ skipped ${skipped.length}`,
    `ℹ flaky ${flaky.length}`,
    `ℹ time ${secondsOf(durationMs)}`,
    ...flaky.map((test) => `FLAKY, passed when repeated: ${titleOf(test)}`),
    ...fail.map((test) => `FAILED: ${titleOf(test)}`),
    ...(hasRunNothing(result) ? ['FAILED: no test ran'] : []),
  ]
}
