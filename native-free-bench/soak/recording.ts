/**
 * The file that a soak writes while it runs, with one JSON object per line. The chart and the tables
 * are computed from it alone, also for a run that was interrupted.
 */
import { appendFileSync, readFileSync } from 'node:fs'
import type { Failures } from '../load/sustained-load.ts'
import type { NodeUsage } from '../systems/node-usage.ts'

/** A run has this many periods of equal length. The goals compare the last with the second. */
export const periods = 6

export type Setup = {
  readonly type: 'setup'
  readonly environment: string
  /** The time of second 0, to find a sample in the nodes' log. */
  readonly startedAt: string
  readonly seconds: number
  readonly records: number
  /** Keys and values of one copy of the records. */
  readonly liveBytes: number
  readonly memoryBytes: number
  readonly residentBytesMax: number
  readonly peakPerSecond: number
  readonly perSecond: number
}

export type Sample = {
  readonly type: 'sample'
  /** The end of the interval that the sample covers. */
  readonly second: number
  /** Counts from 0. */
  readonly period: number
  readonly successes: number
  readonly perSecond: number
  readonly p50Ms: number
  readonly p99Ms: number
  readonly maxMs: number
  /** Of all requests since the period began. Percentiles of samples cannot be combined later. */
  readonly periodP99Ms: number
  readonly failures: readonly Failures[]
  /** Null for a node that did not respond. */
  readonly nodes: readonly (NodeUsage | null)[]
}

type JoinEvent = { readonly type: 'join started' | 'join ended'; readonly second: number }

export type Line = Setup | Sample | JoinEvent

export type Recording = {
  readonly setup: Setup
  readonly samples: readonly Sample[]
  readonly joinStartSecond: number | undefined
  readonly joinEndSecond: number | undefined
}

export function appendLine(path: string, line: Line): void {
  appendFileSync(path, `${JSON.stringify(line)}\n`)
}

export function readRecording(path: string): Recording {
  // The text after the last line break is empty, or a line that was cut off.
  const texts = readFileSync(path, 'utf8').split('\n').slice(0, -1)
  const lines = texts.map((text): Line => JSON.parse(text))
  const [setup] = lines
  const samples = lines.filter((line) => line.type === 'sample')
  if (setup?.type !== 'setup' || samples.length === 0) throw new Error(`${path} has no samples of a soak`)
  const secondOf = (type: JoinEvent['type']) => lines.find((line): line is JoinEvent => line.type === type)?.second
  return { setup, samples, joinStartSecond: secondOf('join started'), joinEndSecond: secondOf('join ended') }
}
