/** The tables of a soak, and the run that docs/soak.md shows. */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { markdownTable, numberText } from '../format/text.ts'
import { root } from '../harness/machine.ts'
import { failureCount } from '../load/sustained-load.ts'
import { type Goal, goalsOf, isMet } from './goals.ts'
import { type Recording, readRecording } from './recording.ts'

export const publishedSoakPath = join(root, 'docs', 'evidence', 'soak.jsonl')

export function readPublishedSoak(): Recording | undefined {
  return existsSync(publishedSoakPath) ? readRecording(publishedSoakPath) : undefined
}

export function soakSection(recording: Recording | undefined): string {
  if (recording === undefined) return 'No run has been published yet.'
  return `![Rate, p99, resident memory, disk and keys over time](evidence/soak.svg)\n\n${soakReport(recording)}`
}

/** Returns the goals, the failed requests and the setup as Markdown. */
export function soakReport(recording: Recording): string {
  const goals = markdownTable(
    ['What', 'Measured', 'Against', 'Ratio', 'Goal'],
    Object.values(goalsOf(recording)).map(goalRow),
  )
  return [goals, ...failureTable(recording), setupList(recording)].join('\n\n')
}

function goalRow(goal: Goal): string[] {
  const { what, value, against, unit, ratioMax } = goal
  const text = (figure: number): string =>
    Number.isNaN(figure) ? 'not reached' : unit === '' ? figure.toLocaleString('en') : `${numberText(figure)} ${unit}`
  const ratio = Number.isFinite(value / against) ? numberText(value / against) : ''
  const limit = ratioMax === 0 ? 'none' : `at most ${ratioMax}`
  return [what, text(value), text(against), ratio, `${limit}, ${isMet(goal) ? 'met' : '**missed**'}`]
}

function failureTable({ samples }: Recording): string[] {
  const all = samples.flatMap(({ second, failures }) => failures.map((each) => ({ ...each, second })))
  const rows = [...Map.groupBy(all, ({ code }) => code)].map(([code, failures]) => [
    code,
    failureCount(failures).toLocaleString('en'),
    `${Math.round(failures[0]!.second)} s`,
    `${Math.round(failures.at(-1)!.second)} s`,
  ])
  return rows.length === 0 ? [] : [markdownTable(['Code', 'Failed requests', 'First sample', 'Last sample'], rows)]
}

function setupList({ setup, samples }: Recording): string {
  const { records, liveBytes, memoryBytes, perSecond, peakPerSecond, seconds, environment } = setup
  const lastSecond = samples.at(-1)!.second
  const silent = samples.filter(({ nodes }) => nodes.slice(0, 3).includes(null)).length
  return [
    `- ${numberText(perSecond)} requests per second for ${numberText(seconds / 60)} minutes. The peak was ${numberText(peakPerSecond)}.`,
    ...(lastSecond < seconds - 1
      ? [`- **The run was interrupted after ${numberText(lastSecond / 60)} minutes.**`]
      : []),
    ...(silent > 0 ? [`- **In ${silent} of ${samples.length} samples, a node did not report its figures.**`] : []),
    `- ${numberText(records)} records: ${numberText(liveBytes / memoryBytes)} times a node's \`--memory\` of ${memoryBytes / 2 ** 20} MiB.`,
    `- The slowest request took ${numberText(Math.max(...samples.map(({ maxMs }) => maxMs)))} ms.`,
    `- Run: ${environment}.`,
  ].join('\n')
}
