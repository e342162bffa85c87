/** Formats results for the terminal and for the pages. */
import { textTable } from '../../src/cli/text-table.ts'
import { markdownTable, numberText } from '../format/text.ts'
import type { Unit } from '../harness/case.ts'
import type { BaselineResult, CaseResult, Medians } from '../harness/run-case.ts'
import { comparisonsOf, headlines, type PublishedResult } from './published.ts'

/** Above this spread, a ratio is marked as noisy. */
const spreadMax = 0.15

export function valueText(value: number, unit: Unit): string {
  return `${numberText(value)}${unit.startsWith('x') ? '' : ' '}${unit}`
}

/** Formats a ratio in words: `2x as fast`. */
export function speedText(ratio: number): string {
  return `${numberText(ratio)}x as fast`
}

const labelOf = ({ name, usage }: BaselineResult): string => `${name} (${usage})`

function spreadText({ spread }: BaselineResult): string {
  return spread === undefined ? '' : `${Math.round(100 * spread)} %${spread > spreadMax ? ', noisy' : ''}`
}

const goalText = (goal: string, isMissed: boolean): string => (isMissed ? `${goal}, missed` : goal)

function targetText({ target }: BaselineResult, ratio: number): string {
  return target === undefined ? '' : goalText(`${numberText(target)}x`, ratio < target)
}

function limitText({ limit, unit, sunwise }: CaseResult): string {
  if (limit === undefined) return ''
  const text = `${numberText(limit)}${unit.startsWith('x') ? 'x' : unit.startsWith('%') ? ' %' : ''}`
  return unit === '% below 1 ms' || unit === 'x the rate before' || unit === 'x the peak rate'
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

/** The README's table. */
export function summaryTable(results: readonly CaseResult[]): string {
  const rows = headlines(results).map(({ result: { title, sunwise, unit }, baseline, value, ratio }) => [
    title,
    valueText(sunwise.value, unit),
    `${baseline.name}: ${valueText(value, unit)}`,
    `${numberText(ratio)}x`,
  ])
  return markdownTable(['Work', 'Sunwise', 'Compared with', 'Ratio'], rows)
}

/** Names the machines on which the README's cases ran. */
export function machinesText(results: readonly PublishedResult[]): string {
  const machines = headlines(results).map(({ result }) => (result as PublishedResult).environment.split('; ')[1])
  return `Measured on ${[...new Set(machines)].join(', and on ')}. The load and all nodes share that machine.`
}

/** One row for each comparison, or for a case without baselines. */
export function resultsTable(results: readonly CaseResult[]): string {
  const rows = results.flatMap((result) => {
    const { name, title, unit, sunwise } = result
    const own = [`\`${name}\``, title]
    if (result.baselines.length === 0)
      return limitedFigures(result).map(([figure, limit]) => [...own, figure, '', '', limit, ''])
    return comparisonsOf(result).map(({ baseline, value, ratio }) => [
      ...own,
      valueText(sunwise.value, unit),
      `${labelOf(baseline)}: ${valueText(value, unit)}`,
      `${numberText(ratio)}x`,
      targetText(baseline, ratio),
      spreadText(baseline),
    ])
  })
  return markdownTable(['Case', 'Work', 'Sunwise', 'Baseline', 'Ratio', 'Target', 'Spread'], rows)
}

/** Returns the case, the system and the metrics of each system that has some. */
export function metricRows(results: readonly CaseResult[]): string[][] {
  return results.flatMap(({ name, sunwise, baselines }) => {
    const rowOf = (system: string, medians: Medians | undefined): string[][] => {
      const texts = Object.entries(medians?.metrics ?? {}).map(([metric, value]) => `${metric}: ${numberText(value)}`)
      return texts.length === 0 ? [] : [[name, system, texts.join(', ')]]
    }
    return [...rowOf('Sunwise', sunwise), ...baselines.flatMap((each) => rowOf(labelOf(each), each.medians))]
  })
}

export function metricsTable(results: readonly CaseResult[]): string {
  const rows = metricRows(results).map(([name, ...cells]) => [`\`${name}\``, ...cells])
  return markdownTable(['Case', 'System', 'Metrics'], rows)
}

/** The setup of each case, and a list of the runs that measured them. */
export function setupTable(results: readonly PublishedResult[]): string {
  const runs = [...new Set(results.map(({ environment }) => environment))]
  const rows = results.map(({ name, setup, warning, environment }) => [
    `\`${name}\``,
    warning === undefined ? setup : `${setup} Warning: ${warning}.`,
    String(runs.indexOf(environment) + 1),
  ])
  const list = runs.map((run, index) => `- Run ${index + 1}: ${run}`)
  return `${markdownTable(['Case', 'Setup', 'Run'], rows)}\n\n${list.join('\n')}`
}
