/** Draws the recording of a long run as SVG: one panel per figure, over a common time axis. */

import { svgDocument, text } from '../format/svg.ts'
import { numberText } from '../format/text.ts'
import type { NodeUsage, NodeWork } from '../systems/node-usage.ts'
import { plannedBytesOf } from './goals.ts'
import {
  type NodeSample,
  nodeSamplesOf,
  type Recording,
  type RunName,
  referenceTimesOf,
  type Sample,
} from './recording.ts'

/** The line has a gap where a sample has no value. */
type Series = { readonly color: string; readonly figureOf: (sample: Sample) => number | undefined }

type Panel = {
  readonly title: string
  readonly series: readonly Series[]
  readonly isLogarithmic?: boolean
  /** Drawn as a dashed line. */
  readonly reference?: number | undefined
}

const titles: Record<RunName, string> = {
  soak: 'Three nodes under a steady load. A fourth joins halfway.',
  'large-cluster': 'Nodes restart, fail, join and leave under a steady load.',
}

const width = 720
const left = 72
const right = 696
const headerHeight = 128
const plotHeight = 96
const panelHeight = 140
const gray = '#8c959f'
const clusterColor = '#d97706'
const failureColor = '#e5484d'
const nodeColors = ['#3b82f6', '#10a37f', '#a371f7', '#db61a2']
/** The last sample of a step can be so short that its rates are mostly noise. */
const sampleSecondsMin = 1

/** Returns the panels that show the machine, if the run has timed the reference work. */
function machinePanelsOf({ rate, samples }: Recording): Panel[] {
  if (referenceTimesOf(samples).length === 0) return []
  return [
    {
      title: 'Slow machine: reference work on a core, in ms. Dashed: during the peak',
      series: [{ color: clusterColor, figureOf: ({ reference }) => reference?.runMs }],
      reference: rate?.referenceMs,
    },
    {
      title: 'Busy machine: its wait for a core, in ms',
      series: [{ color: clusterColor, figureOf: ({ reference }) => reference?.waitMs }],
    },
  ]
}

function panelsOf(recording: Recording): Panel[] {
  const { setup, rate } = recording
  const ofRequests = (figureOf: (sample: Sample) => number): Series[] => [
    { color: clusterColor, figureOf: (sample) => (sample.maxMs === 0 ? undefined : figureOf(sample)) },
  ]
  const ofNodes = (figure: keyof NodeUsage | keyof NodeWork, divisorOf: (node: NodeSample) => number): Series[] =>
    nodeColors.map((color, index) => ({
      color,
      figureOf: (sample) => nodeSamplesOf([sample], index).map((node) => node[figure] / divisorOf(node))[0],
    }))
  const held = (figure: keyof NodeUsage, unit: number): Series[] => ofNodes(figure, () => unit)
  const perSecond = (figure: keyof NodeWork, unit: number): Series[] => ofNodes(figure, ({ seconds }) => unit * seconds)
  return [
    { title: 'Successful requests per second', series: ofRequests(({ successes, seconds }) => successes / seconds) },
    { title: 'p99 in ms, logarithmic', series: ofRequests(({ p99Ms }) => p99Ms), isLogarithmic: true },
    ...machinePanelsOf(recording),
    { title: 'CPU time in % of a core', series: perSecond('cpuSeconds', 0.01) },
    {
      title: 'Read from files and sockets in MB/s, logarithmic',
      series: perSecond('readBytes', 1e6),
      isLogarithmic: true,
    },
    { title: 'Written by compactions in MB/s', series: perSecond('compactedBytes', 1e6) },
    { title: 'Hints, repair and moves in MB/s', series: perSecond('repairBytes', 1e6) },
    {
      title: 'Resident memory in MB. Dashed: the plan',
      series: held('residentBytes', 1e6),
      reference: plannedBytesOf(setup) / 1e6,
    },
    {
      title: 'Disk in MB, with log and reserve. Dashed: one copy of the live records',
      series: held('diskBytes', 1e6),
      reference: rate && rate.liveBytes / 1e6,
    },
    {
      title: 'Thousands of keys held, with old versions and tombstones. Dashed: the live records',
      series: held('keys', 1e3),
      reference: rate && rate.records / 1e3,
    },
  ]
}

export function drawRunChart(recording: Recording): string {
  const { setup, samples } = recording
  const panels = panelsOf(recording)
  const axisTop = headerHeight + (panels.length - 1) * panelHeight + plotHeight
  const failed = samples.filter(({ failures }) => failures.length > 0)
  const legend = [
    ...nodeColors.map((color, index) => [`node ${index + 1}`, color]),
    ...(failed.length > 0 ? [['failed requests', failureColor]] : []),
  ]
  const minutes = samples.at(-1)!.second / 60
  const ticks = gridOf(minutes, 8).filter((minute) => minute <= minutes)
  return svgDocument(width, axisTop + 52, titles[setup.name], [
    ...legend.flatMap(([name, color], index) => [
      `<rect x="${left + 90 * index}" y="47" width="12" height="12" fill="${color}"/>`,
      text(left + 90 * index + 18, 58, name!),
    ]),
    ...drawSteps(recording, axisTop),
    ...panels.flatMap((panel, index) => drawPanel(recording, panel, headerHeight + index * panelHeight)),
    ...failed.map(
      ({ second }) =>
        `<circle cx="${xOf(recording, second)}" cy="${headerHeight + plotHeight}" r="3" fill="${failureColor}"/>`,
    ),
    ...ticks.map((minute) =>
      text(xOf(recording, 60 * minute), axisTop + 20, numberText(minute), 'text-anchor="middle"'),
    ),
    text((left + right) / 2, axisTop + 40, 'minutes', 'text-anchor="middle"'),
  ])
}

const toTenths = (position: number): number => Math.round(10 * position) / 10

function xOf({ samples }: Recording, second: number): number {
  return toTenths(left + ((right - left) * second) / samples.at(-1)!.second)
}

/** Shades every second step. Each has its number from the table, in two rows because some are narrow. */
function drawSteps(recording: Recording, bottom: number): string[] {
  const top = 68
  const steps = recording.steps.flatMap(({ samples, seconds }, index) => {
    const [from, to] = [seconds, 0].map((before) => xOf(recording, samples.at(-1)!.second - before)) as [number, number]
    const isShaded = index % 2 === 1
    const label = text(toTenths((from + to) / 2), top + (isShaded ? 28 : 14), `${index + 1}`, 'text-anchor="middle"')
    return isShaded
      ? [`<path d="M${from} ${top}V${bottom}H${to}V${top}z" fill="${gray}" opacity="0.15"/>`, label]
      : label
  })
  return [text(left - 16, top + 21, 'step', 'text-anchor="end"'), ...steps]
}

/** Returns round values from 0 to at least `highest`, with at most `gapsMax` gaps between them. */
function gridOf(highest: number, gapsMax: number): number[] {
  const magnitude = 10 ** Math.floor(Math.log10(highest / gapsMax))
  const step = magnitude * [1, 2, 5, 10].find((factor) => gapsMax * factor * magnitude >= highest)!
  return Array.from({ length: Math.ceil(highest / step) + 1 }, (_, index) => index * step)
}

function logarithmicGridOf(highest: number): number[] {
  return Array.from({ length: Math.ceil(Math.log10(highest)) + 1 }, (_, power) => 10 ** power)
}

function drawPanel(recording: Recording, { title, series, isLogarithmic, reference }: Panel, top: number): string[] {
  const samples = recording.samples.filter(({ seconds }) => seconds >= sampleSecondsMin)
  const lines = series.map(({ color, figureOf }) => ({ color, values: samples.map(figureOf) }))
  const highest = Math.max(2, reference ?? 0, ...lines.flatMap(({ values }) => values.map((value) => value ?? 0)))
  const grid = isLogarithmic ? logarithmicGridOf(highest) : gridOf(highest, 4)
  const scaled = (value: number): number => (isLogarithmic ? Math.log10(Math.max(1, value)) : value)
  const yOf = (value: number): number => toTenths(top + plotHeight * (1 - scaled(value) / scaled(grid.at(-1)!)))
  const rule = (value: number, style: string): string =>
    `<path d="M${left} ${yOf(value)}H${right}" stroke="${gray}" ${style}/>`
  const elements = [text(left, top - 12, title, 'font-weight="bold"')]
  for (const value of grid) {
    elements.push(rule(value, 'opacity="0.3"'), text(left - 8, yOf(value) + 4, numberText(value), 'text-anchor="end"'))
  }
  if (reference !== undefined) elements.push(rule(reference, 'stroke-width="1.5" stroke-dasharray="6 4"'))
  for (const { color, values } of lines) {
    const points = values.map((value, index) => {
      const command = values[index - 1] === undefined ? 'M' : 'L'
      return value === undefined ? '' : `${command}${xOf(recording, samples[index]!.second)} ${yOf(value)}`
    })
    elements.push(
      `<path d="${points.join('')}" fill="none" stroke="${color}" stroke-width="1.5" stroke-linejoin="round"/>`,
    )
  }
  return elements
}
