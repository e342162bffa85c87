/** Computes the tables of docs/operations/backup.md from the case `moving-data`. */
import { clientPerSecond, movingData, stepsAlone, stepsWithClient } from '../cases/moving-data.ts'
import { markdownTable, numberText } from '../format/text.ts'
import type { CaseResult } from '../harness/run-case.ts'

export function movingDataTables(results: readonly CaseResult[]): string {
  const metrics = results.find(({ name }) => name === movingData.name)?.sunwise.metrics
  if (metrics === undefined) return 'This benchmark has no published result yet.'
  const alone = stepsAlone.map((step) => {
    const rate = metrics[`${step}: MB/s`]!
    const coreHours = ['nodes', 'command'].map((part) => (1000 * metrics[`${step}: CPU s/GB of the ${part}`]!) / 3600)
    return [step, ...[rate, 1e6 / rate / 3600, ...coreHours].map(numberText)]
  })
  const figures = ['MB/s with a client', 'p99 ms before', 'p99 ms', 'failed requests']
  const withClient = stepsWithClient.map((step) => [
    step,
    ...figures.map((figure) => numberText(metrics[`${step}: ${figure}`]!)),
  ])
  return [
    markdownTable(
      ['Step', 'Measured MB/s', 'Hours for 1 TB', 'CPU hours of all nodes', 'CPU hours of the command'],
      alone,
    ),
    `While a client sends ${numberText(clientPerSecond)} requests per second:`,
    markdownTable(['Step', 'MB/s', 'p99 before, ms', 'p99 meanwhile, ms', 'Failed requests'], withClient),
  ].join('\n\n')
}
