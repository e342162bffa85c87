/** Computes the tables of docs/operations/sizing.md, and the README's cost, from measured CPU times. */
import { latencyPerSecond, mixLatency } from '../cases/mix.ts'
import {
  atLowRate,
  compilerShare,
  deviceReads,
  mixFiveNodes,
  mixSettings,
  nodeThreadsCpu,
  peerBytes,
  sizingNodes,
} from '../cases/mix-five-nodes.ts'
import { markdownTable, numberText } from '../format/text.ts'
import type { Metrics } from '../harness/case.ts'
import { deviceBytes } from '../harness/page-cache.ts'
import type { CaseResult } from '../harness/run-case.ts'
import { defaultValueBytes, mixValueBytes } from '../load/dataset.ts'
import { serverCpu } from '../systems/server-under-load.ts'
import type { Row } from './questions.ts'

/** The results that these tables and those of moving-data.ts need. */
export const sizingInputs: readonly Pick<Row, 'caseName' | 'against'>[] = [
  { caseName: 'cluster-get' },
  { caseName: 'cluster-put' },
  { caseName: 'strong-get' },
  { caseName: 'strong-put' },
  { caseName: mixFiveNodes.name, against: /Sunwise/ },
  { caseName: mixLatency.name },
  { caseName: 'moving-data' },
]

/** Cores to plan for each busy one, so that requests do not queue and a node can fail. */
const headroom = 2
const replicas = 3
/** Requests per second of the large load. It has the proportions of the mix. */
const large = { reads: 120_000, writes: 12_000 }
/** Requests per second of the README's load, in the same proportions. */
const moderatePerSecond = 10_000

/** Reads and writes per second, for the sizing table. */
const exampleLoads = [
  [1000, 100],
  [10_000, 1000],
  [10_000, 10_000],
] as const

const metricsOf = (results: readonly CaseResult[], name: string): Metrics =>
  results.find((each) => each.name === name)!.sunwise.metrics

/** Returns the CPU time in µs that three nodes need for a read and for a write of a small value. */
const smallValueMicros = (results: readonly CaseResult[], group: 'cluster' | 'strong'): [number, number] => [
  metricsOf(results, `${group}-get`)[serverCpu]!,
  metricsOf(results, `${group}-put`)[serverCpu]!,
]

/** Extrapolates from the CPU time of a cluster's requests to the cores that a load needs. */
export function sizingTable(results: readonly CaseResult[]): string {
  const [read, write] = smallValueMicros(results, 'cluster')
  const rows = exampleLoads.map(([reads, writes]) => {
    const cores = (reads * read + writes * write) / 1e6
    return [numberText(reads), numberText(writes), cores.toFixed(1), String(Math.ceil(headroom * cores))]
  })
  return [
    `Measured CPU time of all nodes together: ${numberText(read)} µs per read, ${numberText(write)} µs per write.`,
    markdownTable(['Reads per second', 'Writes per second', 'Busy cores', 'Cores to plan'], rows),
  ].join('\n\n')
}

/** Returns the cores to plan for a rate of requests that each take this CPU time. */
const coresFor = (perSecond: number, micros: number): number => Math.ceil((headroom * perSecond * micros) / 1e6)

/** Returns the nodes to plan for this CPU time of the node threads, each of which can use only one core. */
const nodesFor = (perSecond: number, micros: number): number => Math.max(replicas, coresFor(perSecond, micros))

/** Formats the figures for pipelined requests and for the low rate as a range. */
function rangeText(metrics: Metrics, metric: string, figureOf: (measured: number) => number): string {
  const ends = [metric, atLowRate(metric)].map((name) => figureOf(metrics[name]!)).sort((left, right) => left - right)
  return [...new Set(ends.map(numberText))].join(' to ')
}

/** Returns the ranges of nodes and of cores to plan for the mix at a rate. */
function machinesFor(perSecond: number, metrics: Metrics): { nodes: string; cores: string } {
  return {
    nodes: rangeText(metrics, nodeThreadsCpu, (micros) => nodesFor(perSecond, micros)),
    cores: rangeText(metrics, serverCpu, (micros) => coresFor(perSecond, micros)),
  }
}

function measuredRow(metrics: Metrics): string[] {
  const costs = (nameOf: (metric: string) => string): string[] =>
    [metrics[nameOf('op/s')]! / sizingNodes, metrics[nameOf(serverCpu)]!, metrics[nameOf(nodeThreadsCpu)]!].map(
      numberText,
    )
  return [...costs((metric) => metric), ...costs(atLowRate), numberText(metrics[deviceReads]!)]
}

function computedRow(metrics: Metrics): string[] {
  const perSecond = large.reads + large.writes
  const { nodes, cores } = machinesFor(perSecond, metrics)
  const rates = [metrics[peerBytes]! / 1e6, metrics[deviceReads]!, metrics[deviceBytes]! / 1e6]
  return [`**${nodes}**`, cores, ...rates.map((perRequest) => numberText(perSecond * perRequest))]
}

/** Shows the machines for the README's load with default settings, for small values and for the mix. */
export function costTable(results: readonly CaseResult[]): string {
  const readsPerWrite = large.reads / large.writes
  const planOf = (micros: number, nodes = replicas): string => {
    const cores = Math.ceil(coresFor(moderatePerSecond, micros) / nodes)
    return `${nodes} nodes with ${cores} ${cores === 1 ? 'core' : 'cores'} each`
  }
  const smallPlanOf = (group: 'cluster' | 'strong'): string => {
    const [read, write] = smallValueMicros(results, group)
    return planOf((readsPerWrite * read + write) / (readsPerWrite + 1))
  }
  const mix = metricsOf(results, mixFiveNodes.name)
  const mixPlanOf = (nameOf: (metric: string) => string): string =>
    planOf(mix[nameOf(serverCpu)]!, nodesFor(moderatePerSecond, mix[nameOf(nodeThreadsCpu)]!))
  const rows = [
    [`${numberText(defaultValueBytes)} bytes, in memory`, smallPlanOf('cluster')],
    ['the same, in a strong bucket', smallPlanOf('strong')],
    [`${numberText(mixValueBytes)} bytes, read from the disk, pipelined`, mixPlanOf((metric) => metric)],
    ['the same, without pipelining', `up to ${mixPlanOf(atLowRate)}`],
  ]
  return [
    `For ${numberText(moderatePerSecond)} requests per second, with ${readsPerWrite} reads for each synced write, plan:`,
    markdownTable(['Values', 'Machines'], rows),
  ].join('\n\n')
}

/** Shows what the mix costs with each setting, and the machines that follow from it for the large load. */
export function machinesTable(results: readonly CaseResult[]): string {
  const [costs, latency] = [mixFiveNodes, mixLatency].map(({ name }) => results.find((each) => each.name === name))
  if (costs === undefined || latency === undefined) return 'These benchmarks have no published results yet.'
  const settings = [
    { usage: mixSettings[0]!.usage, metrics: costs.sunwise.metrics },
    ...costs.baselines.flatMap(({ name, usage, medians }) => (name === 'Sunwise' ? [{ usage, ...medians! }] : [])),
  ]
  const rowsOf = (cellsOf: (metrics: Metrics) => string[]) =>
    settings.map(({ usage, metrics }) => [usage, ...cellsOf(metrics)])
  const costColumns = (load: string) => [`${load}: requests per second and node`, 'All threads, µs', 'Node threads, µs']
  const compilerPercent = Math.max(...settings.map(({ metrics }) => metrics[compilerShare]!))
  return [
    `Measured: the CPU time of all ${sizingNodes} nodes for one request. V8's helper threads are left out. With pipelined\n` +
      `requests they added at most ${Math.ceil(compilerPercent)} %.`,
    markdownTable(
      ['Setting', ...costColumns('Pipelined'), ...costColumns('Low rate'), 'Device reads per request'],
      rowsOf(measuredRow),
    ),
    `Computed: ${numberText(large.reads)} reads and ${numberText(large.writes)} writes per second. ` +
      `Their values are ${numberText(((large.reads + large.writes) * mixValueBytes) / 1e6)} MB/s between clients and\n` +
      `nodes, and ${numberText((replicas * large.writes * mixValueBytes) / 1e6)} MB/s in the logs of all nodes.`,
    markdownTable(
      [
        'Setting',
        'Nodes',
        'Cores of all nodes',
        'Between nodes, MB/s',
        'Device reads per second',
        'From devices, MB/s',
      ],
      rowsOf(computedRow),
    ),
    `Latency was measured only on three nodes, at ${numberText(latencyPerSecond)} requests per second: ` +
      `${numberText(latency.sunwise.value)} % took less than 1 ms.`,
  ].join('\n\n')
}
