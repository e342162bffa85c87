/** The chart and the sentences of the case `cluster-slow-node`. */
import { box, margin, rounded, svgDocument, text } from '../format/svg.ts'
import { numberText } from '../format/text.ts'
import type { CaseResult } from '../harness/run-case.ts'
import { slowFaults } from '../systems/slow-faults.ts'
import { type BucketKind, callsPerSecond, noFault, onsetOf, onsetSeconds, p99Metric } from '../systems/slow-node.ts'

type Metric = (name: string) => number

const faultNames = slowFaults.map(({ name }) => name)

function worstP99(metric: Metric, kind: BucketKind, phases = faultNames): string {
  return numberText(Math.max(...phases.map((phase) => metric(p99Metric(kind, phase)))))
}

/** Says what a slow node costs. */
export function slowNodeCost(metric: Metric): string {
  const change = (kind: BucketKind): string =>
    `from ${numberText(metric(p99Metric(kind, noFault)))} to ${worstP99(metric, kind)} ms`
  return (
    `One of three nodes has a slow CPU or disk. After the first ${onsetSeconds.sunwise} s, the p99 ` +
    `latency rose at worst ${change('available')} in an available bucket, and ${change('strong')} in a strong one.`
  )
}

/** Continues that text with the time in which the cluster had not yet adapted. */
export function slowNodeOnset(metric: Metric): string {
  const worst = (kind: BucketKind): string => worstP99(metric, kind, faultNames.map(onsetOf))
  return (
    `In those first seconds, it was up to ${worst('available')} and ${worst('strong')} ms. ` +
    `In all rounds together, ${numberText(metric('failed requests'))} requests failed.`
  )
}

const width = 720
const plot = { left: 220, top: 104, width: 410 }
const lineHeight = 20

/** Draws a group of bars for each fault, all on one linear scale. */
export function drawSlowNodeChart({ sunwise, baselines }: CaseResult): string {
  const series = [
    { label: 'Sunwise, available bucket', kind: 'available', medians: sunwise, color: '#93c5fd' },
    { label: 'Sunwise, strong bucket', kind: 'strong', medians: sunwise, color: '#3b82f6' },
    ...baselines.map(({ name, usage, medians }) => ({
      label: `${name}, ${usage}`,
      kind: 'strong' as const,
      medians: medians!,
      color: '#8c959f',
    })),
  ] as const
  const groups = [
    { name: noFault, title: 'Before the faults' },
    ...slowFaults.map(({ name, description }) => ({ name, title: `One node ${description}` })),
  ].map(({ name, title }) => ({
    title,
    bars: series.map((each) => ({ ...each, ms: each.medians.metrics[p99Metric(each.kind, name)]! })),
  }))
  const highestMs = Math.max(...groups.flatMap(({ bars }) => bars.map(({ ms }) => ms)))
  const topOf = (group: number): number => plot.top + group * (series.length + 1.5) * lineHeight
  const elements = groups.flatMap(({ title, bars }, group) => [
    text(margin, topOf(group), title, 'font-weight="bold"'),
    ...bars.flatMap(({ label, color, ms }, line) => {
      const [y, length] = [topOf(group) + (line + 1) * lineHeight, (plot.width * ms) / highestMs]
      return [
        text(margin, y, label),
        box(plot.left, y - 12, length, 14, `fill="${color}"`),
        text(rounded(plot.left + length + 6), y, `${numberText(ms)} ms`),
      ]
    }),
  ])
  return svgDocument(width, topOf(groups.length), 'The p99 of requests while one of three nodes is slow', [
    text(margin, 54, `Each bar stands for ${callsPerSecond} calls per second, half of them puts. Shorter is better.`),
    text(margin, 72, `Sunwise had ${onsetSeconds.sunwise} s to adapt to each fault.`),
    ...elements,
  ])
}
