/** The tables of a long run, and the runs that the documentation shows. */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { markdownTable, numberText } from '../format/text.ts'
import { root } from '../harness/machine.ts'
import { mixReadShare } from '../load/dataset.ts'
import { failureCount } from '../load/sustained-load.ts'
import type { NodeWork } from '../systems/node-usage.ts'
import { type Goal, goalsOf, isMet, samplesUnderLoad } from './goals.ts'
import {
  nodeSamplesOf,
  type Rate,
  type Recording,
  type RunName,
  readRecording,
  referenceTimesOf,
  type Sample,
  type Step,
  stepsOfRuns,
  sumOf,
} from './recording.ts'
import { meanOf } from './reference-work.ts'

export const runNames = Object.keys(stepsOfRuns) as RunName[]

/** Returns the path of a published run's recording or chart. */
export function evidencePath(name: RunName, extension: 'jsonl' | 'svg'): string {
  return join(root, 'docs', 'evidence', `${name}.${extension}`)
}

export function readPublishedRun(name: RunName): Recording | undefined {
  const path = evidencePath(name, 'jsonl')
  return existsSync(path) ? readRecording(path) : undefined
}

/** Returns a run's part of docs/contributing/long-runs.md. The tables of work are only in `runReport`. */
export function runSection(name: RunName): string {
  const recording = readPublishedRun(name)
  if (recording === undefined) return 'No run has been published yet.'
  const chart = `![Rate, p99, and the work and size of each node over time](../evidence/${name}.svg)`
  const loaded = new Set(
    samplesUnderLoad(recording)
      .filter(({ successes }) => successes > 0)
      .map(({ step }) => step),
  )
  const steps = recording.steps.filter(({ name }) => loaded.has(name))
  const table = markdownTable(
    ['Step', ...steps.map(({ name }) => name)],
    [
      ['Seconds', ...steps.map(({ seconds }) => numberText(seconds))],
      ['p99, ms', ...steps.map(({ samples }) => numberText(samples.at(-1)!.stepP99Ms))],
      ['Busy cores of the machine', ...steps.map(busyCoresText)],
      ...referenceColumnsOf(recording).map(({ title, textOf }) => [title, ...steps.map(textOf)]),
    ],
  )
  const duration = `The steady load lasted ${Math.round(sumOf(steps, ({ seconds }) => seconds) / 60)} minutes:`
  return [setupList(recording), goalTable(recording), ...failureTable(recording), duration, table, chart].join('\n\n')
}

const goalTable = (recording: Recording): string =>
  markdownTable(['What', 'Measured', 'Against', 'Ratio', 'Goal'], Object.values(goalsOf(recording)).map(goalRow))

const busyCoresText = ({ samples, seconds }: Step): string =>
  quotientText(sumOf(samples, (sample) => sample.machineCpuSeconds) / seconds)

/** Returns the goals, the setup, the steps, the nodes and the failed requests as Markdown. */
export function runReport(recording: Recording): string {
  return [
    goalTable(recording),
    setupList(recording),
    ...stepTable(recording),
    ...confirmationTable(recording),
    ...nodeTable(recording),
    ...failureTable(recording),
  ].join('\n\n')
}

/** Returns an empty text for a quotient whose divisor is 0. */
const quotientText = (value: number): string => (Number.isFinite(value) ? numberText(value) : '')
const megabytesText = (bytes: number): string => numberText(Math.round(bytes / 1e4) / 100)

function workOf({ samples }: Pick<Step, 'samples'>, figure: keyof NodeWork, node?: number): number {
  return sumOf(nodeSamplesOf(samples, node), (work) => work[figure])
}

function goalRow(goal: Goal): string[] {
  const { what, value, against, unit, ratioMax } = goal
  const text = (figure: number): string =>
    Number.isNaN(figure) ? 'not reached' : unit === '' ? figure.toLocaleString('en') : `${numberText(figure)} ${unit}`
  return [
    what,
    text(value),
    text(against),
    quotientText(value / against),
    `at most ${ratioMax}, ${isMet(goal) ? 'met' : '**missed**'}`,
  ]
}

function setupList({ setup, rate, samples, steps, isInterrupted }: Recording): string {
  const silent = samples.filter(({ nodes }) => nodes.includes('silent')).length
  const lines = [
    isInterrupted && `**The run was interrupted after ${numberText(samples.at(-1)!.second / 60)} minutes.**`,
    `Each node has ${setup.shards === 1 ? 'one shard' : `${setup.shards} shards`} and ${setup.memoryBytes / 2 ** 20} MiB of \`--memory\`.`,
    rate && `${numberText(rate.records)} records: ${numberText(rate.liveBytes / setup.memoryBytes)} times that memory.`,
    rate && rateText(rate, samples),
    ...steps.map(
      ({ name, end }) => end?.note && `${end.hasFailed ? `**\`${name}\` failed.**` : `\`${name}\`:`} ${end.note}`,
    ),
    silent > 0 && `In ${silent} of ${samples.length} samples, a running node did not report its figures.`,
    `Run: ${setup.environment.split('; ', 2).join('; ')}.`,
  ]
  return lines.flatMap((line) => (line ? `- ${line}` : [])).join('\n')
}

function rateText({ perSecond, peakPerSecond, referenceMs }: Rate, samples: readonly Sample[]): string {
  const [rate, peak] = [perSecond, peakPerSecond].map((value) => numberText(value))
  if (referenceMs === undefined) return `The fixed rate is ${rate} requests per second. The peak was ${peak}.`
  const rates = [perSecond, ...samples.flatMap((sample) => sample.perSecond ?? [])]
  const range = `${numberText(Math.min(...rates))} and ${numberText(Math.max(...rates))}`
  return `The peak was ${peak} requests per second, while the reference work took ${numberText(referenceMs)} ms. The steady load began at ${rate}, and followed the machine's speed between ${range}.`
}

/** Returns the figures of the reference work for the tables of steps, if the run has timed it. */
function referenceColumnsOf({ samples }: Recording): { title: string; textOf: (step: Step) => string }[] {
  if (referenceTimesOf(samples).length === 0) return []
  const titles = { runMs: 'Reference work on a core, ms', waitMs: 'Its wait for a core, ms' }
  return (['runMs', 'waitMs'] as const).map((part) => ({
    title: titles[part],
    textOf: (step) => quotientText(meanOf(referenceTimesOf(step.samples))?.[part] ?? Number.NaN),
  }))
}

function stepTable(recording: Recording): string[] {
  const ofReference = referenceColumnsOf(recording)
  const rows = recording.steps.map((step, index) => {
    const { name, samples, seconds, end } = step
    const successes = sumOf(samples, (sample) => sample.successes)
    const latencyText = (ms: number): string => (ms === 0 ? '' : numberText(ms))
    return [
      `${index + 1}. ${name}`,
      `${numberText(seconds)}${end === undefined ? ', **interrupted**' : end.hasFailed ? ', **failed**' : ''}`,
      failureCount(samples.flatMap(({ failures }) => failures)).toLocaleString('en'),
      latencyText(samples.at(-1)!.stepP99Ms),
      latencyText(Math.max(...samples.map(({ maxMs }) => maxMs))),
      numberText(workOf(step, 'cpuSeconds')),
      ...(['readBytes', 'compactedBytes', 'repairBytes'] as const).map((bytes) => megabytesText(workOf(step, bytes))),
      quotientText(workOf(step, 'recordsWritten') / (mixReadShare * successes)),
      busyCoresText(step),
      ...ofReference.map(({ textOf }) => textOf(step)),
    ]
  })
  const head = [
    ...['Step', 'Seconds', 'Failed requests', 'p99, ms', 'Slowest, ms', 'CPU, s', 'Read, MB', 'Compacted, MB'],
    ...['Repair, MB', 'Records written per read', 'Busy cores of the machine'],
    ...ofReference.map(({ title }) => title),
  ]
  return ['The steps, with the work of all nodes together:', markdownTable(head, rows)]
}

/** Shows how often a quorum read of a key in a table needed only one disk. */
function confirmationTable(recording: Recording): string[] {
  const all = samplesUnderLoad(recording)
  const groups = [...Map.groupBy(all, ({ step }) => step), ['all of these', all] as const]
  const rows = groups.flatMap(([name, samples]) => {
    const byDots = workOf({ samples }, 'confirmedByDots')
    const count = byDots + workOf({ samples }, 'confirmedByTable')
    return count > 0 ? [[name, count.toLocaleString('en'), numberText((100 * byDots) / count)]] : []
  })
  const title = 'Reads in the available bucket that a further replica confirmed for a key in its tables:'
  return rows.length === 0
    ? []
    : [title, markdownTable(['Step', 'Confirmations', 'By dots, without its disk, %'], rows)]
}

/** Compares the nodes before and after the changes, to show why the latency differs. */
function nodeTable({ steps }: Recording): string[] {
  const compared = steps.filter(({ name }) => name === 'early' || name === 'late')
  const rows = compared.flatMap((step) =>
    [...step.samples[0]!.nodes.keys()]
      .filter((node) => nodeSamplesOf(step.samples, node).length > 0)
      .map((node) => {
        const perSecond = (figure: keyof NodeWork): number => workOf(step, figure, node) / step.seconds
        const bytes = ['readBytes', 'deviceReadBytes', 'scrubbedBytes', 'compactedBytes', 'repairBytes'] as const
        return [
          `${step.name}, node ${node + 1}`,
          ...[100 * perSecond('cpuSeconds'), 100 * perSecond('compilerSeconds')].map(quotientText),
          ...[perSecond('recordsWritten'), perSecond('peerMessages')].map(quotientText),
          ...bytes.map((figure) => megabytesText(perSecond(figure))),
        ]
      }),
  )
  const head = [
    ...['Step and node', '% of a core', "Of this, V8's helpers", 'Records written', 'Peer messages', 'Read, MB'],
    ...['From the device, MB', 'Scrubbed, MB', 'Compacted, MB', 'Repair, MB'],
  ]
  return rows.length === 0 ? [] : ['The work of each node, per second:', markdownTable(head, rows)]
}

function failureTable({ samples }: Recording): string[] {
  const all = samples.flatMap(({ step, failures }) => failures.map((each) => ({ ...each, step })))
  const rows = [...Map.groupBy(all, ({ step, code }) => `${step} ${code}`).values()].map((failures) => [
    failures[0]!.step,
    failures[0]!.code,
    failureCount(failures).toLocaleString('en'),
  ])
  return rows.length === 0 ? [] : [markdownTable(['Step', 'Code', 'Failed requests'], rows)]
}
