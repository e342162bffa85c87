/** Formats results for the terminal, with the project's targets. The pages share its cells. */
import { textTable } from '../../src/cli/text-table.ts'
import { numberText } from '../format/text.ts'
import type { Unit } from '../harness/case.ts'
import type { BaselineResult, CaseResult, Medians } from '../harness/run-case.ts'
import { ratio } from '../harness/statistics.ts'

/** Above this spread, a ratio is marked as noisy. */
const spreadMax = 0.15

export type Comparison = { readonly baseline: BaselineResult; readonly value: number; readonly ratio: number }

/** Returns the comparisons of Sunwise with each baseline that was measured. */
export function comparisonsOf({ unit, sunwise, baselines }: CaseResult): Comparison[] {
  return baselines.flatMap((baseline) => {
    const value = baseline.medians?.value
    return value === undefined ? [] : [{ baseline, value, ratio: ratio(unit, sunwise.value, value) }]
  })
}

export function valueText(value: number, unit: Unit): string {
  return `${numberText(value)}${unit.startsWith('x') ? '' : ' '}${unit}`
}

/** Formats a ratio in words: `2x as fast`. */
function speedText(ratio: number): string {
  return `${numberText(ratio)}x as fast`
}

export const labelOf = ({ name, usage }: BaselineResult): string => `${name} (${usage})`

const isNoisy = ({ spread = 0 }: BaselineResult): boolean => spread > spreadMax

export function spreadText(baseline: BaselineResult): string {
  if (baseline.spread === undefined) return ''
  return `${Math.round(100 * baseline.spread)} %${isNoisy(baseline) ? ', noisy' : ''}`
}

const goalText = (goal: string, isMissed: boolean): string => (isMissed ? `${goal}, missed` : goal)

function targetText({ target }: BaselineResult, ratio: number): string {
  return target === undefined ? '' : goalText(`${numberText(target)}x`, ratio < target)
}

function limitText({ limit, unit, sunwise }: CaseResult): string {
  if (limit === undefined) return ''
  const text = `${numberText(limit)}${unit.startsWith('x') ? 'x' : unit.startsWith('%') ? ' %' : ''}`
  return unit === '% below 1 ms' || unit === 'x the peak'
    ? goalText(`at least ${text}`, sunwise.value < limit)
    : goalText(`at most ${text}`, sunwise.value > limit)
}

/** Returns Sunwise's value and its limit, and then each metric that has a limit. */
function limitedFigures(result: CaseResult): [figure: string, limit: string][] {
  const { sunwise, unit, metricLimits = {} } = result
  const metrics = Object.entries(metricLimits).map(([metric, limit]): [string, string] => {
    const value = sunwise.metrics[metric]!
    return [`${numberText(value)} ${metric}`, goalText(`at most ${numberText(limit)}`, value > limit)]
  })
  return [[valueText(sunwise.value, unit), limitText(result)], ...metrics]
}

/** The table at the end of a run. */
export function terminalTable(results: readonly CaseResult[]): string {
  const rows = results.flatMap((result) => [
    ['', '', '', '', ''],
    [result.name, '', '', '', ''],
    ...limitedFigures(result).map(([figure, limit]) => ['  Sunwise', figure, '', limit, '']),
    ...comparisonsOf(result).map(({ baseline, value, ratio }) => [
      `  ${labelOf(baseline)}`,
      valueText(value, result.unit),
      speedText(ratio),
      targetText(baseline, ratio),
      spreadText(baseline),
    ]),
    ...result.baselines
      .filter(({ medians }) => medians === undefined)
      .map((baseline) => [`  ${labelOf(baseline)}`, 'not installed', '', '', '']),
  ])
  // The titles are added afterwards, so that they do not widen the first column.
  return results.reduce(
    (table, { name, title, warning }) =>
      table.replace(`\n${name}\n`, `\n${title} [${name}]${warning === undefined ? '' : `. Warning: ${warning}`}\n`),
    textTable(['', 'MEDIAN', 'SUNWISE IS', 'TARGET', 'SPREAD'], rows),
  )
}

/** Returns the case, the system and the metrics of each system that has some. */
export function metricRows(results: readonly CaseResult[]): string[][] {
  return results.flatMap(({ name, sunwise, baselines }) => {
    const rowOf = (system: string, medians: Medians | undefined): string[][] => {
      const texts = Object.entries(medians?.metrics ?? {}).map(([metric, value]) => `${metric}: ${numberText(value)}`)
      if (medians?.warmUp !== undefined) texts.push(`warm-up s: ${numberText(medians.warmUp.seconds)}`)
      return texts.length === 0 ? [] : [[name, system, texts.join(', ')]]
    }
    return [...rowOf('Sunwise', sunwise), ...baselines.flatMap((each) => rowOf(labelOf(each), each.medians))]
  })
}
