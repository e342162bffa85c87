/** Draws the warm-up of a case as SVG: a line of the CPU time per request for each system. */
import { box, margin, rounded, svgDocument, text } from '../format/svg.ts'
import { numberText } from '../format/text.ts'
import type { WarmUp } from '../harness/case.ts'
import type { CaseResult } from '../harness/run-case.ts'

const width = 720
const plotLeft = 80
const plotWidth = width - 2 * margin - plotLeft
const plotTop = 80
const plotHeight = 180
const plotBottom = plotTop + plotHeight
const legendTop = plotBottom + 46
const lineHeight = 22
const colors = ['#3b82f6', '#d97706', '#16a34a']

/** Returns at most six round numbers from 0 to at least `highest`. */
function ticksUpTo(highest: number): number[] {
  const decade = 10 ** Math.floor(Math.log10(highest / 5))
  const step = decade * [1, 2, 5, 10].find((factor) => 5 * factor * decade >= highest)!
  return Array.from({ length: Math.ceil(highest / step) + 1 }, (_, index) => index * step)
}

const outcomeOf = ({ seconds, isLevel }: WarmUp): string =>
  `${isLevel ? 'found level' : 'still not level'} after ${numberText(seconds)} s`

export function drawWarmUpChart({ sunwise, baselines }: CaseResult): string {
  const systems = [{ name: 'Sunwise', medians: sunwise }, ...baselines]
  const lines = systems.map(({ name, medians }, index) => ({ name, color: colors[index], ...medians!.warmUp! }))
  const times = ticksUpTo(Math.max(...lines.map(({ seconds }) => seconds)))
  const costs = ticksUpTo(Math.max(...lines.flatMap(({ stepMicros }) => stepMicros)))
  const xOf = (seconds: number): number => rounded(plotLeft + (plotWidth * seconds) / times.at(-1)!)
  const yOf = (micros: number): number => rounded(plotBottom - (plotHeight * micros) / costs.at(-1)!)
  const pointsOf = ({ seconds, stepMicros }: WarmUp): string =>
    stepMicros.map((micros, step) => `${xOf((seconds * (step + 1)) / stepMicros.length)},${yOf(micros)}`).join(' ')
  return svgDocument(width, legendTop + lines.length * lineHeight, 'How long three new nodes take to warm up', [
    text(margin, 54, 'CPU time per request in all nodes, by the time under full load. Lower is better.'),
    ...costs.flatMap((micros) => [
      box(plotLeft, yOf(micros), plotWidth, 1, 'fill="#8c959f" fill-opacity="0.4"'),
      text(plotLeft - 8, yOf(micros) + 4, `${numberText(micros)} µs`, 'text-anchor="end"'),
    ]),
    ...times.map((seconds) => text(xOf(seconds), plotBottom + 18, `${numberText(seconds)} s`, 'text-anchor="middle"')),
    ...lines.flatMap((line, index) => [
      `<polyline points="${pointsOf(line)}" fill="none" stroke="${line.color}" stroke-width="2"/>`,
      box(plotLeft, legendTop + index * lineHeight - 6, 20, 3, `fill="${line.color}"`),
      text(plotLeft + 28, legendTop + index * lineHeight, `${line.name}: ${outcomeOf(line)}`),
    ]),
  ])
}
