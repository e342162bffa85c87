/** Computes the tables of docs/reference/benchmarks.md from the cases that move all data. */
import { clientPerSecond, movingData, stepsAlone, stepsWithClient } from '../cases/moving-data.ts'
import { largeSteps, movingLargePartitions } from '../cases/moving-large-partitions.ts'
import { markdownTable, numberText } from '../format/text.ts'
import type { CaseResult } from '../harness/run-case.ts'
import { stages } from '../harness/stage-times.ts'

const unpublished = 'This benchmark has no published result yet.'

const metricsOf = (results: readonly CaseResult[], caseName: string) =>
  results.find(({ name }) => name === caseName)?.sunwise.metrics

/** Converts CPU seconds per GB to CPU hours per TB. */
const cpuHoursOf = (secondsPerGb: number): number => (1000 * secondsPerGb) / 3600

/** Returns the hours that each step would take for a terabyte. */
export function terabyteTable(results: readonly CaseResult[]): string {
  const metrics = metricsOf(results, movingLargePartitions.name)
  if (metrics === undefined) return unpublished
  const rows = largeSteps.map((step) => {
    const [rate, ofCommand] = [metrics[`${step}: MB/s`]!, metrics[`${step}: CPU s/GB of the command`]!]
    const cpuHours = [metrics[`${step}: CPU s/GB`]! - ofCommand, ofCommand].map(cpuHoursOf)
    return [step, ...[rate, 1e6 / rate / 3600, ...cpuHours].map(numberText)]
  })
  return markdownTable(
    ['Step', 'Measured MB/s', 'Hours for 1 TB', 'CPU hours of all nodes', 'CPU hours of the command'],
    rows,
  )
}

/** Returns the CPU time of the steps that write, by stage. */
export function stageTable(results: readonly CaseResult[]): string {
  const metrics = metricsOf(results, movingLargePartitions.name)
  if (metrics === undefined) return unpublished
  const steps = ['join', 'rebuild', 'restore']
  const cellsOf = (figure: string): string[] => steps.map((step) => numberText(metrics[`${step}: ${figure}`]!))
  const rows = Object.entries({ ...stages, command: 'read, check and send the backup' }).map(([stage, work]) => [
    stage,
    work,
    ...cellsOf(`CPU s/GB of the ${stage}`),
  ])
  return [
    markdownTable(['CPU seconds per GB', 'Work', ...steps], [...rows, ['all', '', ...cellsOf('CPU s/GB')]]),
    `A plain copy of a file in Node takes ${numberText(metrics['plain copy: CPU s/GB']!)} CPU seconds per GB.`,
  ].join('\n\n')
}

/** Returns the rates with small partitions, and what a client notices. */
export function movingDataTables(results: readonly CaseResult[]): string {
  const metrics = metricsOf(results, movingData.name)
  if (metrics === undefined) return unpublished
  const figures = ['MB/s', 'MB/s with a client', 'p99 ms before', 'p99 ms', 'failed requests']
  const cellOf = (value: number | undefined): string => (value === undefined ? '' : numberText(value))
  const rows = [...new Set([...stepsAlone, ...stepsWithClient])].map((step) => [
    step,
    ...figures.map((figure) => cellOf(metrics[`${step}: ${figure}`])),
  ])
  const beside = `MB/s beside ${numberText(clientPerSecond)} requests per second`
  return markdownTable(['Step', 'MB/s alone', beside, 'Their p99 before, ms', 'Meanwhile, ms', 'Failed'], rows)
}
