/**
 * Draws the case `sites-partition` as SVG, with a panel for each kind of bucket in each site. All
 * panels have the same axes.
 */
import { box, margin, rounded, svgDocument, text } from '../format/svg.ts'
import { numberText } from '../format/text.ts'
import type { Step, Timeline } from '../harness/case.ts'

const width = 720
const headerHeight = 140
const plotWidth = 300
const plotHeight = 84
const columnLefts = [76, 400]
const panelHeight = 140
const gray = '#8c959f'
const latencyColor = '#3b82f6'
const failureColor = '#e5484d'
const paint = {
  median: `fill="${latencyColor}"`,
  slowest: `fill="${latencyColor}" fill-opacity="0.3"`,
  failed: `fill="${failureColor}" fill-opacity="0.8"`,
  partition: `fill="${gray}" fill-opacity="0.2"`,
}

/** The chart is for newcomers, so it cannot assume that the reader knows the kinds of buckets. */
const headings: Readonly<Record<string, string>> = {
  available: 'Plain values (available bucket): each region accepts writes by itself',
  merging: 'Counters (merging bucket): each region counts, and the counts add up afterwards',
  strong: 'Strongly consistent values (strong bucket): the west must ask the east',
}

export function drawPartitionChart(timeline: Timeline): string {
  const { series, fault, stepMs, callsPerStep } = timeline
  const sites = [...new Set(series.map(({ site }) => site))]
  const kinds = [...new Set(series.map(({ kind }) => kind))]
  const slowestMs = Math.max(...series.flatMap(({ steps }) => steps.map(({ latencyMs }) => latencyMs?.max ?? 0)))
  const decades = Math.max(3, Math.ceil(Math.log10(slowestMs)))
  const panels = series.flatMap(({ site, kind, steps }) => {
    const [column, row] = [sites.indexOf(site), kinds.indexOf(kind)]
    const [left, top] = [columnLefts[column]!, headerHeight + row * panelHeight]
    const failures = steps.reduce((sum, step) => sum + step.failures, 0)
    const outcome = `${numberText(failures)} of ${numberText(steps.length * callsPerStep)} writes failed`
    return [
      ...(column === 0 ? [text(margin, top - 27, headings[kind]!, 'font-weight="bold"')] : []),
      text(left, top - 7, `In the ${site}`, 'font-size="12"'),
      text(left + plotWidth, top - 7, outcome, 'text-anchor="end" font-size="12"'),
      ...panel(timeline, steps, { left, top, decades }, column === 0),
      ...(row === kinds.length - 1 ? timeLabels(timeline, steps.length, left, top + plotHeight + 17) : []),
    ]
  })
  const title = `Two regions lose their connection for ${numberText(((fault.to - fault.from) * stepMs) / 1000)} seconds`
  const load = `${numberText((1000 * callsPerStep) / stepMs)} writes per second in each panel`
  return svgDocument(width, headerHeight + kinds.length * panelHeight - 24, title, [
    text(margin, 54, `How long a write takes, at ${load}. The regions are simulated on one machine.`, 'font-size="12"'),
    ...legend(),
    ...panels,
  ])
}

function legend(): string[] {
  const entries = [
    [margin, box(margin, 74, 14, 3, paint.median), 'median write'],
    [160, box(160, 69, 14, 12, paint.slowest), 'slowest write'],
    [300, box(300, 69, 14, 12, paint.failed), 'share of failed writes'],
    [490, box(490, 69, 14, 12, paint.partition), 'network partition'],
  ] as const
  return entries.flatMap(([x, sample, label]) => [sample, text(x + 20, 80, label)])
}

/** The latency axis is logarithmic, from 1 ms to 10 ** `decades` ms. */
type Plot = { readonly left: number; readonly top: number; readonly decades: number }

function panel({ fault, callsPerStep }: Timeline, steps: readonly Step[], plot: Plot, hasLabels: boolean): string[] {
  const { left, top, decades } = plot
  const [stepWidth, bottom] = [plotWidth / steps.length, top + plotHeight]
  const yOf = (ms: number): number => bottom - (plotHeight * Math.log10(Math.max(1, ms))) / decades
  const grid = Array.from({ length: decades + 1 }, (_, decade) => 10 ** decade).flatMap((ms) => {
    const label = ms < 1000 ? `${ms} ms` : `${ms / 1000} s`
    return [
      box(left, yOf(ms), plotWidth, 1, `fill="${gray}" fill-opacity="0.35"`),
      ...(hasLabels ? [text(left - 6, rounded(yOf(ms) + 4), label, 'text-anchor="end" font-size="11"')] : []),
    ]
  })
  const marks = steps.flatMap(({ failures, latencyMs }, index) => {
    const x = left + index * stepWidth
    // A single failure must be visible too.
    const failedHeight = Math.max(4, (plotHeight * failures) / callsPerStep)
    const failed = failures === 0 ? [] : [box(x, bottom - failedHeight, stepWidth, failedHeight, paint.failed)]
    if (latencyMs === undefined) return failed
    const [medianY, maxY] = [yOf(latencyMs.median), yOf(latencyMs.max)]
    return [
      ...failed,
      box(x, maxY, stepWidth, medianY - maxY, paint.slowest),
      box(x, medianY - 1.5, stepWidth, 3, paint.median),
    ]
  })
  const partition = box(
    left + fault.from * stepWidth,
    top,
    (fault.to - fault.from) * stepWidth,
    plotHeight,
    paint.partition,
  )
  const middle = rounded(left + ((fault.from + fault.to) / 2) * stepWidth)
  return [partition, ...grid, ...marks, text(middle, top + 14, 'disconnected', 'text-anchor="middle" font-size="11"')]
}

function timeLabels({ fault, stepMs }: Timeline, steps: number, left: number, y: number): string[] {
  return [0, fault.from, fault.to, steps].map((step) => {
    const anchor = step === 0 ? 'start' : step === steps ? 'end' : 'middle'
    const label = `${numberText((step * stepMs) / 1000)} s`
    return text(rounded(left + (step * plotWidth) / steps), y, label, `text-anchor="${anchor}" font-size="11"`)
  })
}
