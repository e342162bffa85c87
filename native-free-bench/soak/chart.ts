/** Draws the recording of a soak as SVG: one panel per figure, over a common time axis. */
import { svgDocument, text } from '../format/svg.ts'
import { numberText } from '../format/text.ts'
import type { NodeUsage } from '../systems/node-usage.ts'
import { periods, type Recording } from './recording.ts'

/** One value per sample. The line has a gap where it is undefined. */
type Series = { readonly color: string; readonly values: readonly (number | undefined)[] }

type Panel = {
  readonly title: string
  readonly series: readonly Series[]
  readonly isLogarithmic?: boolean
  /** Drawn as a dashed line. */
  readonly reference?: number
}

const width = 720
const left = 72
const right = 696
const headerHeight = 96
const plotHeight = 96
const panelHeight = 140
const gray = '#8c959f'
const clusterColor = '#d97706'
const failureColor = '#e5484d'
const nodeColors = ['#3b82f6', '#10a37f', '#a371f7', '#db61a2']

function panelsOf({ setup, samples }: Recording): Panel[] {
  const ofCluster = (figure: 'perSecond' | 'p99Ms'): Series[] => [
    { color: clusterColor, values: samples.map((sample) => sample[figure]) },
  ]
  const ofNodes = (figure: keyof NodeUsage, unit: number): Series[] =>
    nodeColors.map((color, index) => ({
      color,
      values: samples.map(({ nodes }) => (nodes[index] ? nodes[index][figure] / unit : undefined)),
    }))
  return [
    { title: 'Successful requests per second', series: ofCluster('perSecond') },
    { title: 'p99 in ms, logarithmic', series: ofCluster('p99Ms'), isLogarithmic: true },
    {
      title: 'Resident memory in MB. Dashed: the formula',
      series: ofNodes('residentBytes', 1e6),
      reference: setup.residentBytesMax / 1e6,
    },
    {
      title: 'Disk in MB, with log and reserve. Dashed: one copy of the live records',
      series: ofNodes('diskBytes', 1e6),
      reference: setup.liveBytes / 1e6,
    },
    {
      title: 'Thousands of keys held, with old versions and tombstones. Dashed: the live records',
      series: ofNodes('keys', 1e3),
      reference: setup.records / 1e3,
    },
  ]
}

export function drawSoakChart(recording: Recording): string {
  const { setup, samples } = recording
  const panels = panelsOf(recording)
  const axisTop = headerHeight + (panels.length - 1) * panelHeight + plotHeight
  const failed = samples.filter(({ failures }) => failures.length > 0)
  const legend = [
    ...nodeColors.map((color, index) => [`node ${index + 1}`, `fill="${color}"`]),
    ['the join', `fill="${gray}" opacity="0.25"`],
    ...(failed.length > 0 ? [['failed requests', `fill="${failureColor}"`]] : []),
  ]
  const ticks = Array.from({ length: periods + 1 }, (_, index) => (index * setup.seconds) / periods)
  return svgDocument(width, axisTop + 52, 'Three nodes at a fixed rate. A fourth joins halfway.', [
    ...legend.flatMap(([name, paint], index) => [
      `<rect x="${left + 90 * index}" y="47" width="12" height="12" ${paint}/>`,
      text(left + 90 * index + 18, 58, name!),
    ]),
    ...panels.flatMap((panel, index) => drawPanel(recording, panel, headerHeight + index * panelHeight)),
    ...failed.map(
      ({ second }) =>
        `<circle cx="${xOf(recording, second)}" cy="${headerHeight + plotHeight}" r="3" fill="${failureColor}"/>`,
    ),
    ...ticks.map((second) =>
      text(xOf(recording, second), axisTop + 20, numberText(second / 60), 'text-anchor="middle"'),
    ),
    text((left + right) / 2, axisTop + 40, 'minutes', 'text-anchor="middle"'),
  ])
}

const toTenths = (position: number): number => Math.round(10 * position) / 10

function xOf({ setup }: Recording, second: number): number {
  return toTenths(left + (right - left) * Math.min(1, second / setup.seconds))
}

/** Returns round values for the grid lines, from the bottom of a panel to at least `highest`. */
function gridOf(highest: number, isLogarithmic = false): number[] {
  if (isLogarithmic) return Array.from({ length: Math.ceil(Math.log10(highest)) + 1 }, (_, power) => 10 ** power)
  const magnitude = 10 ** Math.floor(Math.log10(highest / 4))
  const step = magnitude * [1, 2, 5, 10].find((factor) => 4 * factor * magnitude >= highest)!
  return Array.from({ length: Math.ceil(highest / step) + 1 }, (_, index) => index * step)
}

function drawPanel(recording: Recording, { title, series, isLogarithmic, reference }: Panel, top: number): string[] {
  const { samples, joinStartSecond, joinEndSecond = samples.at(-1)!.second } = recording
  const highest = Math.max(2, reference ?? 0, ...series.flatMap(({ values }) => values.map((value) => value ?? 0)))
  const grid = gridOf(highest, isLogarithmic)
  const scaled = (value: number): number => (isLogarithmic ? Math.log10(Math.max(1, value)) : value)
  const yOf = (value: number): number => toTenths(top + plotHeight * (1 - scaled(value) / scaled(grid.at(-1)!)))
  const rule = (value: number, style: string): string =>
    `<path d="M${left} ${yOf(value)}H${right}" stroke="${gray}" ${style}/>`
  const elements = [text(left, top - 12, title, 'font-weight="bold"')]
  if (joinStartSecond !== undefined) {
    const outline = `M${xOf(recording, joinStartSecond)} ${top}v${plotHeight}H${xOf(recording, joinEndSecond)}V${top}z`
    elements.push(`<path d="${outline}" fill="${gray}" opacity="0.25"/>`)
  }
  for (const value of grid) {
    elements.push(rule(value, 'opacity="0.3"'), text(left - 8, yOf(value) + 4, numberText(value), 'text-anchor="end"'))
  }
  if (reference !== undefined) elements.push(rule(reference, 'stroke-width="1.5" stroke-dasharray="6 4"'))
  for (const { color, values } of series) {
    const steps = values.map((value, index) => {
      const command = values[index - 1] === undefined ? 'M' : 'L'
      return value === undefined ? '' : `${command}${xOf(recording, samples[index]!.second)} ${yOf(value)}`
    })
    elements.push(
      `<path d="${steps.join('')}" fill="none" stroke="${color}" stroke-width="1.5" stroke-linejoin="round"/>`,
    )
  }
  return elements
}
