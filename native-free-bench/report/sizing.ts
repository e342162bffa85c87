/** Computes the tables of docs/operations/sizing.md from measured CPU times. */
import { latencyPerSecond, mixLatency } from '../cases/mix.ts'
import {
  atLowRate,
  compilerShare,
  deviceReads,
  mixFiveNodes,
  mixSettings,
  nodeThreadsCpu,
  peerBytes,
} from '../cases/mix-five-nodes.ts'
import { coresAt, fixedRates, mergingUsage, mixRates, strongUsage } from '../cases/mix-rates.ts'
import { markdownTable, numberText, wrapped } from '../format/text.ts'
import type { Metrics } from '../harness/case.ts'
import { deviceBytes } from '../harness/page-cache.ts'
import type { CaseResult, Medians } from '../harness/run-case.ts'
import { pipelined, serverCpu, unpipelined } from '../systems/server-under-load.ts'
import type { Row } from './questions.ts'

/** The results that these tables and those of moving-data.ts and sign-up.ts need. */
export const sizingInputs: readonly Pick<Row, 'caseName' | 'against'>[] = [
  { caseName: mixRates.name, against: /Sunwise/ },
  { caseName: mixFiveNodes.name, against: /Sunwise/ },
  { caseName: mixLatency.name },
  { caseName: 'moving-data' },
  { caseName: 'moving-large-partitions' },
  { caseName: 'sign-up' },
]

/** Cores to plan for each busy one, so that requests do not queue and a node can fail. */
const headroom = 2
const replicas = 3
/** Requests per second of the example of a large load. It has the proportions of the mix. */
const large = { reads: 120_000, writes: 12_000 }

const resultOf = (results: readonly CaseResult[], name: string): CaseResult =>
  results.find((each) => each.name === name)!

/** Returns a text that needs the result of `mix-rates`, or says that there is none. */
export function ifRatesMeasured(results: readonly CaseResult[], textOf: () => string): string {
  const isMeasured = results.some(({ name }) => name === mixRates.name)
  return isMeasured ? textOf() : `The benchmark \`${mixRates.name}\` has no published result yet.`
}

function rateCostsOf(results: readonly CaseResult[]): Record<'available' | 'strong' | 'merging', Medians> {
  const { sunwise, baselines } = resultOf(results, mixRates.name)
  return {
    available: sunwise,
    strong: baselines.find(({ usage }) => usage === strongUsage)!.medians!,
    merging: baselines.find(({ usage }) => usage === mergingUsage)!.medians!,
  }
}

/** Shows what three nodes need at each measured rate. */
export function sizingTable(results: readonly CaseResult[]): string {
  const { available, strong, merging } = rateCostsOf(results)
  const columns = [available, strong, merging]
  const row = (title: string, cellOf: (medians: Medians) => string) => [title, ...columns.map(cellOf)]
  const rows = [
    ...fixedRates.map((rate) =>
      row(`Busy cores at ${numberText(rate)} requests per second`, ({ metrics }) => metrics[coresAt(rate)]!.toFixed(2)),
    ),
    row('Peak, requests per second', ({ metrics }) => numberText(metrics['op/s']!)),
    row('CPU µs per request at the peak', ({ value }) => numberText(value)),
  ]
  const table = markdownTable(['Measured', 'Available bucket', 'Strong bucket', 'Merging bucket'], rows)
  const { warning } = resultOf(results, mixRates.name)
  return warning === undefined ? table : `${table}\n\n**These figures are unreliable, because ${warning}.**`
}

/** Interpolates between the measured rates. Beyond them, each further request costs what it does at the peak. */
function busyCoresAt(perSecond: number, { value: peakMicros, metrics }: Medians): number {
  const points = [
    ...fixedRates.map((rate) => ({ rate, cores: metrics[coresAt(rate)]! })),
    { rate: metrics['op/s']!, cores: (metrics['op/s']! * peakMicros) / 1e6 },
  ].sort((left, right) => left.rate - right.rate)
  const below = points.findLast(({ rate }) => rate <= perSecond)!
  const above = points.find(({ rate }) => rate > perSecond)
  const slope = above === undefined ? peakMicros / 1e6 : (above.cores - below.cores) / (above.rate - below.rate)
  return below.cores + slope * (perSecond - below.rate)
}

/** The CPU time of one request in all threads, and in the node threads. */
type Cost = { readonly micros: number; readonly nodeThreadMicros: number }

/** Returns the costs in `mix-five-nodes` with and without pipelining. Adds the share of V8's helpers to both. */
function diskCostsOf(metrics: Metrics): [Cost, Cost] {
  const costOf = (nameOf: (metric: string) => string): Cost => ({
    micros: (metrics[nameOf(serverCpu)]! * (100 + metrics[compilerShare]!)) / 100,
    nodeThreadMicros: metrics[nameOf(nodeThreadsCpu)]!,
  })
  return [costOf((metric) => metric), costOf(atLowRate)]
}

/** Returns the cores to plan for a rate of requests that each take this CPU time. */
const coresFor = (perSecond: number, micros: number): number => Math.ceil((headroom * perSecond * micros) / 1e6)

/** Returns the nodes to plan for the CPU time of the node threads, each of which can use only one core. */
const nodesFor = (perSecond: number, cost: Cost): number =>
  Math.max(replicas, coresFor(perSecond, cost.nodeThreadMicros))

export type Load = { readonly perSecond: number; readonly readsFrom: 'memory' | 'disk' }

/** Plans for the mix in an available bucket, with default settings and without pipelining. */
export function machinesFor({ perSecond, readsFrom }: Load, results: readonly CaseResult[]) {
  const planOf = (nodes: number, busyCores: number) => ({
    nodes,
    busyCores,
    coresPerNode: Math.ceil((headroom * busyCores) / nodes),
  })
  if (readsFrom === 'memory') return planOf(replicas, busyCoresAt(perSecond, rateCostsOf(results).available))
  const [, cost] = diskCostsOf(resultOf(results, mixFiveNodes.name).sunwise.metrics)
  return planOf(nodesFor(perSecond, cost), (perSecond * cost.micros) / 1e6)
}

function settingRow(perSecond: number, metrics: Metrics): string[] {
  const range = (figureOf: (cost: Cost) => number): string => {
    const ends = diskCostsOf(metrics)
      .map(figureOf)
      .sort((left, right) => left - right)
    return [...new Set(ends.map(numberText))].join(' to ')
  }
  const traffic = [metrics[peerBytes]! / 1e6, metrics[deviceReads]!, metrics[deviceBytes]! / 1e6]
  return [
    range(({ micros }) => micros),
    range(({ nodeThreadMicros }) => nodeThreadMicros),
    `**${range((cost) => nodesFor(perSecond, cost))}**`,
    range(({ micros }) => coresFor(perSecond, micros)),
    ...traffic.map((perRequest) => numberText(perSecond * perRequest)),
  ]
}

/** Shows what the mix costs with each setting, and the machines that follow from it for the large load. */
export function machinesTable(results: readonly CaseResult[]): string {
  const perSecond = large.reads + large.writes
  const costs = resultOf(results, mixFiveNodes.name)
  const settings = [
    { usage: mixSettings[0]!.usage, metrics: costs.sunwise.metrics },
    ...costs.baselines.flatMap(({ name, usage, medians }) => (name === 'Sunwise' ? [{ usage, ...medians! }] : [])),
  ]
  const latency = resultOf(results, mixLatency.name).sunwise
  const highest = (metric: string): number => Math.max(...settings.map(({ metrics }) => metrics[metric]!))
  return [
    wrapped(
      `As an example, take ${numberText(large.reads)} reads and ${numberText(large.writes)} writes per second. ` +
        `**No cluster has been run at that load.** The benchmark \`${mixFiveNodes.name}\` measured the CPU times at up ` +
        `to ${numberText(highest('op/s'))} per second. The low figures had ${pipelined.inFlight} requests in flight, ` +
        `and the high ones at most ${unpipelined.inFlight}. They include up to ${Math.ceil(highest(compilerShare))} % for V8's helper threads.`,
    ),
    markdownTable(
      [
        ...['Setting', 'CPU µs per request', 'Of this, node threads', 'Nodes', 'Cores of all nodes'],
        ...['Between nodes, MB/s', 'Device reads per second', 'From devices, MB/s'],
      ],
      settings.map(({ usage, metrics }) => [usage, ...settingRow(perSecond, metrics)]),
    ),
    wrapped(
      `In \`${mixLatency.name}\`, three nodes served ${numberText(latencyPerSecond)} requests per second from memory: ` +
        `${numberText(latency.value)} % took less than 1 ms, and 99 % less than ${numberText(latency.metrics['p99 ms']!)} ms.`,
    ),
  ].join('\n\n')
}
