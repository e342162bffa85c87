/**
 * Draws the README's cases as an SVG bar chart: one pair of bars per case, on a linear scale of its
 * own.
 */

import { margin, svgDocument, text } from '../format/svg.ts'
import type { CaseResult } from '../harness/run-case.ts'
import { headlines } from './published.ts'
import { speedText, valueText } from './tables.ts'

const width = 720
const headerHeight = 56
const caseHeight = 78
const barLeft = 96
const barWidthMax = 500

export function drawChart(results: readonly CaseResult[]): string {
  const groups = headlines(results).map(({ result: { title, sunwise, unit }, baseline, value, ratio }, index) => {
    const top = headerHeight + index * caseHeight
    return [
      text(margin, top + 14, title, 'font-weight="bold"'),
      text(width - margin, top + 14, `Sunwise is ${speedText(ratio)}`, 'text-anchor="end"'),
      bar(top + 24, 'sunwise', 'Sunwise', Math.min(1, ratio), valueText(sunwise.value, unit)),
      bar(top + 44, 'baseline', baseline.name, Math.min(1, 1 / ratio), valueText(value, unit)),
    ].join('\n')
  })
  const height = headerHeight + groups.length * caseHeight
  const title = 'Sunwise and other stores on the same machine. A longer bar is faster.'
  return svgDocument(width, height, title, groups)
}

/** `share` is the speed relative to the faster system of the pair. */
function bar(top: number, className: string, name: string, share: number, label: string): string {
  const length = Math.max(1, Math.round(share * barWidthMax))
  return [
    text(margin, top + 13, name),
    `<rect class="${className}" x="${barLeft}" y="${top}" width="${length}" height="16" rx="2"/>`,
    text(barLeft + length + 8, top + 13, label),
  ].join('\n')
}
