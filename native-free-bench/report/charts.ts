/** The charts of the published cases. A chart exists once its case has a stored result. */

import type { CaseResult } from '../harness/run-case.ts'
import { drawOverloadChart } from './overload-chart.ts'
import { drawPartitionChart } from './partition-chart.ts'
import { drawSlowNodeChart } from './slow-node.ts'
import { drawWarmUpChart } from './warm-up-chart.ts'

export type Chart = {
  readonly caseName: string
  /** From the project's root. */
  readonly path: string
  readonly description: string
  draw(result: CaseResult): string
}

export const charts: readonly Chart[] = [
  {
    caseName: 'everyday-mix',
    path: 'docs/evidence/warm-up.svg',
    description: 'CPU time per request while Sunwise and etcd warm up',
    draw: drawWarmUpChart,
  },
  {
    caseName: 'sites-partition',
    path: 'docs/evidence/partition.svg',
    description: 'Latency and failed writes in two regions, before, during and after a network partition',
    draw: ({ timeline }) => drawPartitionChart(timeline!),
  },
  {
    caseName: 'cluster-slow-node',
    path: 'docs/evidence/slow-node.svg',
    description: 'The p99 of Sunwise and etcd while one of three nodes is starved, pauses or has a slow disk',
    draw: drawSlowNodeChart,
  },
  {
    caseName: 'cluster-overload',
    path: 'docs/evidence/overload.svg',
    description: 'Successful writes per second when three nodes are offered half, once and three times their peak',
    draw: ({ sunwise }) => drawOverloadChart(sunwise.metrics),
  },
]

/** Returns the SVG, or undefined if the chart's case has no result. */
export function drawChart(chart: Chart, results: readonly CaseResult[]): string | undefined {
  const result = results.find(({ name }) => name === chart.caseName)
  return result && chart.draw(result)
}
