/** Formats the stored results for docs/reference/benchmarks.md and the READMEs. A row without a result is left out. */

import { microCases } from '../cases/micro.ts'
import { markdownTable, numberText, wrapped } from '../format/text.ts'
import type { Unit } from '../harness/case.ts'
import type { CaseResult } from '../harness/run-case.ts'
import { charts } from './charts.ts'
import type { PublishedResult } from './published.ts'
import { type Figures, questions, type Row } from './questions.ts'
import { readmeRows } from './readme-rows.ts'
import { type Comparison, comparisonsOf, labelOf, spreadText, valueText } from './terminal.ts'

/** Rounds can agree by chance, so a smaller difference never counts. */
const differenceMin = 0.1
/** The page says that a case has this many rounds, unless its setup names another number. */
const usualRounds = 5

type MeasuredRow = {
  readonly row: Row
  readonly result: PublishedResult
  readonly comparison: Comparison | undefined
}

function measuredRows(rows: readonly Row[], results: readonly PublishedResult[]): MeasuredRow[] {
  return rows.flatMap((row): MeasuredRow[] => {
    const result = results.find(({ name }) => name === row.caseName)
    if (result === undefined) return []
    const comparisons = comparisonsOf(result).filter(({ baseline }) => row.against?.test(baseline.name))
    if (row.showsEachBaseline) return comparisons.map((comparison) => ({ row, result, comparison }))
    return [{ row, result, comparison: comparisons.toSorted((left, right) => left.ratio - right.ratio)[0] }]
  })
}

/** Names a winner only if the difference is larger than the spread of the rounds. */
function speedOf({ baseline, ratio }: Comparison): string {
  const factor = Math.max(ratio, 1 / ratio)
  if (factor <= 1 + Math.max(baseline.spread ?? 0, differenceMin)) return 'about as fast'
  return `${numberText(Number(factor.toPrecision(2)))} times ${ratio > 1 ? 'as fast' : 'slower'}`
}

const plainText = (value: number, unit: Unit): string =>
  valueText(value, unit).replace('op/s', 'per second').replace('/op', '')

function figuresOf({ result: { name, sunwise } }: MeasuredRow): Figures {
  return {
    value: sunwise.value,
    metric(metric) {
      const value = sunwise.metrics[metric]
      if (value === undefined) throw new Error(`The result of ${name} has no metric "${metric}". Measure it again`)
      return value
    },
  }
}

/** Returns Sunwise's figure, the figure that it is compared with, and their ratio. */
function cellsOf(measured: MeasuredRow): [string, string, string] {
  const { row, result, comparison } = measured
  if (row.cells !== undefined) return [...row.cells(figuresOf(measured)), '']
  const own = plainText(result.sunwise.value, result.unit)
  if (comparison === undefined) return [own, '', '']
  const { baseline, value } = comparison
  return [own, `${labelOf(baseline)}: ${plainText(value, result.unit)}`, speedOf(comparison)]
}

/** Returns a paragraph for each chart of the results. */
function chartParagraphs(results: readonly CaseResult[]): string[] {
  return charts
    .filter(({ caseName }) => results.some(({ name }) => name === caseName))
    .map(({ description, path }) => `![${description}](../../${path})`)
}

/** Returns each question as a heading, with its answer and its table. */
export function questionSections(results: readonly PublishedResult[]): string {
  const paragraphs = questions.flatMap(({ question, settings, rows }) => {
    const measured = measuredRows(rows, results)
    if (measured.length === 0) return []
    // A row that is repeated for each baseline may have the same answer each time.
    const answer = [...new Set(measured.flatMap((each) => each.row.answer?.(figuresOf(each)) ?? []))]
    const cells = measured.map((each) => [
      each.row.work,
      ...cellsOf(each),
      each.comparison === undefined ? '' : spreadText(each.comparison.baseline),
      `\`${each.result.name}\``,
    ])
    const work = settings === undefined ? 'Work' : `Work with ${settings}`
    const ownResults = measured.map(({ result }) => result)
    return [
      `## ${question}`,
      ...(answer.length === 0 ? [] : [wrapped(answer.join(' '))]),
      markdownTable([work, 'Sunwise', 'Compared with', 'Sunwise is', 'Spread', 'Case'], cells),
      ...chartParagraphs(ownResults),
    ]
  })
  return paragraphs.join('\n\n')
}

/** Splits the text that `describeEnvironment` began. */
function runOf({ environment }: PublishedResult) {
  const [commit, machine, versions, rounds] = environment.split('; ') as [string, string, string, string]
  return {
    commit: commit.replace(/.*commit /, ''),
    machine,
    versions,
    rounds: Number.parseInt(rounds, 10),
  }
}

/** Returns the README's figures, each beside another store. */
export function readmeSummary(results: readonly PublishedResult[]): string {
  const measured = measuredRows(readmeRows, results)
  const cells = measured.map(({ row, result: { sunwise, unit }, comparison }) => {
    const figure = (value: number): string => plainText(value, unit).replace(' per second', '/s')
    const { baseline, value } = comparison!
    return [row.work, figure(sunwise.value), `${baseline.name}: ${figure(value)}`, speedOf(comparison!)]
  })
  const cores = new Set(measured.map(({ result }) => Number.parseInt(runOf(result).machine, 10)))
  const spread = Math.max(...measured.map(({ comparison }) => comparison!.baseline.spread ?? 0))
  const note =
    `Servers and clients shared ${[...cores].join(' or ')} cores. These [comparisons](docs/reference/benchmarks.md) ` +
    `are rough: their spread was up to ${Math.round(100 * spread)} % between rounds. ` +
    'Unless a row names its shards, Sunwise has its default settings. A single server then uses every core, ' +
    'whereas fastify and Valkey use one.'
  const table = markdownTable(['Work', 'Sunwise', 'Compared with', 'Sunwise is'], cells)
  return `${table}\n\n${wrapped(note)}`
}

const isMicro = (result: CaseResult): boolean => microCases.some(({ name }) => name === result.name)

function setupOf({ setup, sunwise: { warmUp } }: CaseResult): string {
  return warmUp === undefined ? setup : `${setup} Warm-up: ${numberText(warmUp.seconds)} s.`
}

/** Returns a paragraph for each warning, with the cases that have it. */
function warningsOf(results: readonly CaseResult[]): string[] {
  return [...Map.groupBy(results, ({ warning }) => warning)].flatMap(([warning, cases]) =>
    warning === undefined
      ? []
      : [wrapped(`Warning: ${warning}, in ${cases.map(({ name }) => `\`${name}\``).join(', ')}.`)],
  )
}

/** Returns the microbenchmarks, and the commits and the machines that measured them. */
export function microTable(all: readonly PublishedResult[]): string {
  const results = all.filter(isMicro)
  const rows = results.map((each) => [
    each.title,
    valueText(each.sunwise.value, each.unit),
    setupOf(each),
    `\`${each.name}\``,
  ])
  const runs = results
    .map(runOf)
    .map(({ commit, machine, versions }) => `Commit ${commit}: ${machine}, ${versions.split(', ')[0]}.`)
  return [
    markdownTable(['Work', 'Time', 'Setup', 'Case'], rows),
    ...warningsOf(results),
    ...new Set(runs.map(wrapped)),
  ].join('\n\n')
}

/** Returns the setup of each other case, and the commit and the machine that measured it. */
export function setupTable(all: readonly PublishedResult[]): string {
  const results = all.filter((result) => !isMicro(result))
  const machineOf = (result: PublishedResult): string => `${runOf(result).machine}. ${runOf(result).versions}.`
  const machines = [...new Set(results.map(machineOf))]
  const runTextOf = (result: PublishedResult): string =>
    `commit ${runOf(result).commit}, machine ${machines.indexOf(machineOf(result)) + 1}.`
  const runs = [...new Set(results.map(runTextOf))]
  const rows = results.map((result) => {
    const { rounds } = runOf(result)
    const setup = rounds === usualRounds ? setupOf(result) : `${setupOf(result)} Rounds: ${rounds}.`
    return [`\`${result.name}\``, setup, String(runs.indexOf(runTextOf(result)) + 1)]
  })
  if (runs.length === 1) {
    const setups = rows.map((cells) => cells.slice(0, 2))
    const origin = `All cases ran at commit ${runOf(results[0]!).commit}, on ${machines[0]}`
    return [markdownTable(['Case', 'Setup'], setups), ...warningsOf(results), wrapped(origin)].join('\n\n')
  }
  return [
    markdownTable(['Case', 'Setup', 'Run'], rows),
    ...warningsOf(results),
    wrapped(runs.map((run, index) => `Run ${index + 1}: ${run}`).join(' ')),
    ...machines.map((machine, index) => wrapped(`Machine ${index + 1}: ${machine}`)),
  ].join('\n\n')
}
