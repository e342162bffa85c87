/**
 * The file that a long run writes while it runs, with one JSON object per line. The chart and the
 * tables are computed from it alone, also for a run that failed or was interrupted.
 *
 *     setup  sample sample step  sample step  ...  rate  sample step  ...  end
 *
 * A run is a sequence of steps. The samples of a step come before its own line, which ends it.
 */
import { appendFileSync, readFileSync } from 'node:fs'
import type { Failures } from '../load/sustained-load.ts'
import type { NodeUsage, NodeWork } from '../systems/node-usage.ts'
import type { ReferenceTime } from './reference-work.ts'

const version = 2

/** The steps of the runs, by the name of their case and of their page in docs/. */
export const stepsOfRuns = {
  soak: ['fill', 'settle', 'warm-up', 'peak', 'start', 'early', 'before join', 'join', 'after join', 'late'],
  'large-cluster': [
    ...(['fill', 'settle', 'warm-up', 'peak', 'early', 'restart', 'outage', 'catch-up', 'join', 'leave'] as const),
    ...(['late', 'read back', 'rest'] as const),
  ],
} as const

export type RunName = keyof typeof stepsOfRuns
export type StepName = (typeof stepsOfRuns)[RunName][number]

export type Setup = {
  readonly type: 'setup'
  readonly name: RunName
  readonly environment: string
  /** The time of second 0, to find a sample in the nodes' log. */
  readonly startedAt: string
  /** The planned number of records. */
  readonly records: number
  readonly shards: number
  readonly memoryBytes: number
}

/** Marks the start of the steady load. */
export type Rate = {
  readonly type: 'rate'
  /** The records that the fill wrote within its time limit. */
  readonly records: number
  /** Keys and values of one copy of these records. */
  readonly liveBytes: number
  readonly peakPerSecond: number
  /** The rate while the machine is as fast as during the peak. */
  readonly perSecond: number
  /** The time of the reference work on a core during the peak. A run without it had a fixed rate. */
  readonly referenceMs?: number
}

/** Returns the rate that is the same share of the peak, on a machine whose reference work takes `nowMs`. */
export function rateAt({ perSecond, referenceMs }: Rate, nowMs: number): number {
  return referenceMs === undefined ? perSecond : (perSecond * referenceMs) / nowMs
}

/** What a node holds at the end of a sample, and what it did since its previous sample. */
export type NodeSample = NodeUsage &
  NodeWork & {
    /** The time of that work. After samples in which the node was silent, it includes theirs. */
    readonly seconds: number
  }

export type Sample = {
  readonly type: 'sample'
  readonly step: StepName
  /** The end and the length of the interval that the sample covers. */
  readonly second: number
  readonly seconds: number
  readonly successes: number
  /** Latencies are 0 without requests. */
  readonly p50Ms: number
  readonly p99Ms: number
  readonly maxMs: number
  /** Of all requests since the step began. Percentiles of samples cannot be combined later. */
  readonly stepP99Ms: number
  readonly failures: readonly Failures[]
  /** The CPU time of all processes of the machine. */
  readonly machineCpuSeconds: number
  /** The mean of the timings of reference-work.ts, if the sample has any. */
  readonly reference?: ReferenceTime | undefined
  /** The rate of the steady load at the end of the sample, if that load runs. */
  readonly perSecond?: number | undefined
  /** `stopped` if the node's process does not run, and `silent` if it did not respond in time. */
  readonly nodes: readonly (NodeSample | 'stopped' | 'silent')[]
}

export type StepEnd = {
  readonly type: 'step'
  readonly step: StepName
  readonly hasFailed: boolean
  /** A sentence about the step's result, or about its failure. */
  readonly note?: string | undefined
}

export type Line = Setup | Rate | Sample | StepEnd | { readonly type: 'end' }

export type Step = {
  readonly name: StepName
  readonly samples: readonly Sample[]
  readonly seconds: number
  /** Undefined if the run was interrupted during this step. */
  readonly end: StepEnd | undefined
}

export type Recording = {
  readonly setup: Setup
  /** Undefined if the run ended before the steady load began. */
  readonly rate: Rate | undefined
  readonly samples: readonly Sample[]
  readonly steps: readonly Step[]
  readonly isInterrupted: boolean
}

export function appendLine(path: string, line: Line): void {
  appendFileSync(path, `${JSON.stringify(line.type === 'setup' ? { ...line, version } : line)}\n`)
}

export function readRecording(path: string): Recording {
  // The text after the last line break is empty, or a line that was cut off.
  const texts = readFileSync(path, 'utf8').split('\n').slice(0, -1)
  const lines = texts.map((text) => JSON.parse(text))
  if (lines[0]?.version !== version)
    throw new Error(`${path} is not a recording of version ${version}. Run its case again`)
  return recordingOf(lines)
}

export function recordingOf(lines: readonly Line[]): Recording {
  const [setup] = lines
  const samples = lines.filter((line) => line.type === 'sample')
  if (setup?.type !== 'setup' || samples.length === 0) throw new Error('The recording has no samples')
  const ends = lines.filter((line) => line.type === 'step')
  const steps = [...Map.groupBy(samples, ({ step }) => step)].map(([name, own]) => ({
    name,
    samples: own,
    seconds: sumOf(own, ({ seconds }) => seconds),
    end: ends.find(({ step }) => step === name),
  }))
  const rate = lines.find((line) => line.type === 'rate')
  return { setup, rate, samples, steps, isInterrupted: lines.at(-1)!.type !== 'end' }
}

export function sumOf<Item>(items: readonly Item[], figureOf: (item: Item) => number): number {
  return items.reduce((sum, item) => sum + figureOf(item), 0)
}

/** Returns the timings of the reference work in these samples. */
export function referenceTimesOf(samples: readonly Sample[]): ReferenceTime[] {
  return samples.flatMap(({ reference }) => reference ?? [])
}

/** Returns what all nodes reported in these samples, or only the node with this index. */
export function nodeSamplesOf(samples: readonly Sample[], index?: number): NodeSample[] {
  const all = samples.flatMap(({ nodes }) => (index === undefined ? nodes : nodes.slice(index, index + 1)))
  return all.filter((node) => typeof node === 'object')
}
