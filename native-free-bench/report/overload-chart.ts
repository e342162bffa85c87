/** Draws the case `cluster-overload` as SVG: a bar of successes for each load, above a table of the other rates. */
import { box, margin, svgDocument, text } from '../format/svg.ts'
import { numberText } from '../format/text.ts'
import type { Metrics } from '../harness/case.ts'
import { loadFactors, peakMetric, rateMetric, timeoutMs } from '../systems/sunwise-overload.ts'

const width = 720
const plotLeft = 220
const plotWidth = width - margin - plotLeft
const plotBottom = 250
const plotHeight = 160
const barWidth = 90
const lineHeight = 22
const centered = 'text-anchor="middle"'
const tableRows = [
  ['offered', 'offered'],
  ['successes', 'succeeded'],
  ['none', 'failed, nothing written'],
  ['unknown', 'failed, outcome unknown'],
] as const

/** Line 0 is the head of the table. */
const lineY = (line: number): number => plotBottom + (line + 1) * lineHeight

export function drawOverloadChart(metrics: Metrics): string {
  const peak = metrics[peakMetric]!
  const successesAt = (factor: number): number => metrics[rateMetric('successes', factor)]!
  const highest = Math.max(peak, ...loadFactors.map(successesAt))
  const yOf = (rate: number): number => Math.round(plotBottom - (plotHeight * rate) / highest)
  const gridLine = (rate: number, label: string): string[] => [
    box(plotLeft, yOf(rate), plotWidth, 1, 'fill="#8c959f"'),
    text(plotLeft - 8, yOf(rate) + 4, label, 'text-anchor="end"'),
  ]
  const columns = loadFactors.flatMap((factor, column) => {
    const [x, top] = [plotLeft + ((column + 0.5) * plotWidth) / loadFactors.length, yOf(successesAt(factor))]
    return [
      box(x - barWidth / 2, top, barWidth, plotBottom - top, 'fill="#3b82f6"'),
      text(x, lineY(0), `${factor}x the peak`, `${centered} font-weight="bold"`),
      ...tableRows.map(([rate], row) =>
        text(x, lineY(row + 1), numberText(metrics[rateMetric(rate, factor)]!), centered),
      ),
    ]
  })
  return svgDocument(width, lineY(tableRows.length) + margin, 'Successful writes per second as the load grows', [
    text(margin, 54, `One client sends synced puts to three nodes, each with a time limit of ${timeoutMs / 1000} s.`),
    ...columns,
    ...gridLine(peak, `peak: ${numberText(peak)} per second`),
    ...gridLine(0, '0'),
    text(margin, lineY(0), 'Puts per second', 'font-weight="bold"'),
    ...tableRows.map(([, label], row) => text(margin, lineY(row + 1), label)),
  ])
}
