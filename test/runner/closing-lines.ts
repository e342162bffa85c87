/** The verdict on a run, and the last lines that it prints. */
import { isFailed, type TestResult } from './json-reporter.ts'
import type { TierResult } from './run-tier.ts'
import { tiers } from './tiers.ts'

const errorCharactersMax = 1200

const hasRunNothing = ({ tests }: TierResult): boolean => tests.every(({ outcome }) => outcome === 'skipped')

export const isPassed = (result: TierResult): boolean => !hasRunNothing(result) && !result.tests.some(isFailed)

function budgetLinesOf({ tier, seconds, fileSeconds }: TierResult): string[] {
  const { run, file } = tiers[tier].budgetSeconds
  const lineOf = (name: string, taken: number, budget: number): string[] =>
    Math.round(taken) > budget ? [`Over budget: ${name} took ${Math.round(taken)} s instead of ${budget} s`] : []
  const slowestFirst = Object.entries(fileSeconds).sort(([, a], [, b]) => b - a)
  return [...lineOf('this run', seconds, run), ...slowestFirst.flatMap(([name, taken]) => lineOf(name, taken, file))]
}

/** Repeats the error, because a log that is cut short keeps only these lines. */
function errorLinesOf({ name, error }: TestResult): string[] {
  if (error === undefined) return []
  const half = errorCharactersMax / 2
  const text = error.length > errorCharactersMax ? `${error.slice(0, half)}\n...\n${error.slice(-half)}` : error
  return [`Error in "${name}":`, text]
}

export function closingLines(result: TierResult): readonly string[] {
  const { tests, seconds, failedGroups } = result
  const { pass = [], fail = [], skipped = [] } = Object.groupBy(tests, ({ outcome }) => outcome)
  const reasons = [...Map.groupBy(skipped, ({ reason }) => reason)]
  const titleOf = ({ file, name }: TestResult): string => `${file}: ${name}`
  return [
    ...budgetLinesOf(result),
    ...fail.flatMap(errorLinesOf),
    ...failedGroups.flatMap(({ logs }) => logs).map((path) => `Details: ${path}`),
    ...reasons.map(([reason, { length }]) => `Skipped ${length}: ${reason}`),
    `ℹ tests ${tests.length}`,
    `ℹ pass ${pass.length}`,
    `ℹ fail ${fail.length}`,
    `ℹ skipped ${skipped.length}`,
    `ℹ time ${seconds} s`,
    ...fail.map((test) => `FAILED: ${titleOf(test)}`),
    ...(hasRunNothing(result)
      ? ['FAILED: no test ran. For the tests of all tiers, use: npm run test:all -- FILE']
      : []),
  ]
}
