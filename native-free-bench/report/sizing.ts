/** Computes the tables of docs/operations/sizing.md from measured CPU times. */
import {
  latencyPerSecond,
  mixFiveNodes,
  mixLatency,
  nodeThreadsCpu,
  sizingNodes,
  withoutPipelining,
} from '../cases/mix.ts'
import { markdownTable, numberText } from '../format/text.ts'
import type { CaseResult } from '../harness/run-case.ts'
import { mixValueBytes } from '../load/dataset.ts'
import { serverCpu } from '../systems/server-under-load.ts'

/** Cores to plan for each busy one, so that requests do not queue and a node can fail. */
const headroom = 2
const replicas = 3
/** Requests per second of the large load. It has the proportions of the mix. */
const large = { reads: 120_000, writes: 12_000 }

/** Reads and writes per second, for the sizing table. */
const exampleLoads = [
  [1000, 100],
  [10_000, 1000],
  [10_000, 10_000],
] as const

/** Extrapolates from the CPU time of a cluster's requests to the cores that a load needs. */
export function sizingTable(results: readonly CaseResult[]): string {
  const microsOf = (name: string): number => results.find((each) => each.name === name)!.sunwise.metrics[serverCpu]!
  const [read, write] = [microsOf('cluster-get'), microsOf('cluster-put')]
  const rows = exampleLoads.map(([reads, writes]) => {
    const cores = (reads * read + writes * write) / 1e6
    return [numberText(reads), numberText(writes), cores.toFixed(1), String(Math.ceil(headroom * cores))]
  })
  return [
    `Measured CPU time of all nodes together: ${numberText(read)} µs per read, ${numberText(write)} µs per write.`,
    markdownTable(['Reads per second', 'Writes per second', 'Busy cores', 'Cores to plan'], rows),
  ].join('\n\n')
}

/** Returns the machines for the large load, from the CPU microseconds of one request. */
function machinesFor(micros: number, nodeThreadMicros: number): Record<string, string> {
  const { reads, writes } = large
  const [cores, nodeThreadCores] = [((reads + writes) * micros) / 1e6, ((reads + writes) * nodeThreadMicros) / 1e6]
  const nodes = Math.max(replicas, Math.ceil(headroom * nodeThreadCores))
  const megabytesPerNode = (values: number): string => numberText((values * mixValueBytes) / 1e6 / nodes)
  // A node that is no replica of a key passes its value on.
  const forwarded = (1 - replicas / nodes) * (reads + writes)
  return {
    'Busy cores of all nodes': cores.toFixed(1),
    'Of these, node threads': nodeThreadCores.toFixed(1),
    '**Nodes**': nodes > sizingNodes ? `at least ${nodes}` : String(nodes),
    '**Cores per node**': String(Math.ceil((headroom * cores) / nodes)),
    'Values that a node writes to its log, MB/s': megabytesPerNode(replicas * writes),
    'Values that a node sends, MB/s': megabytesPerNode(reads + (replicas - 1) * writes + forwarded),
  }
}

/** Shows what the mix costs, and the machines that follow from it for the large load. */
export function machinesTable(results: readonly CaseResult[]): string {
  const [costs, latency] = [mixFiveNodes, mixLatency].map(({ name }) => results.find((each) => each.name === name))
  if (costs === undefined || latency === undefined) return 'These benchmarks have no published results yet.'
  const both = (metric: string): number[] =>
    [metric, withoutPipelining(metric)].map((name) => costs.sunwise.metrics[name]!)
  const [all, nodeThreads] = [both(serverCpu), both(nodeThreadsCpu)]
  const machines = all.map((micros, index) => machinesFor(micros, nodeThreads[index]!))
  const columns = ['Pipelined', 'Not pipelined']
  return [
    markdownTable(
      ['Measured: CPU time per request', ...columns],
      [
        [`All threads of ${sizingNodes} nodes, µs`, ...all.map(numberText)],
        ['Of this, node threads, µs', ...nodeThreads.map(numberText)],
      ],
    ),
    markdownTable(
      [`Computed: ${numberText(large.reads)} reads and ${numberText(large.writes)} writes per second`, ...columns],
      Object.keys(machines[0]!).map((row) => [row, ...machines.map((each) => each[row]!)]),
    ),
    `Latency was measured only on three nodes, at ${numberText(latencyPerSecond)} requests per second: ` +
      `${numberText(latency.sunwise.value)} % took less than 1 ms.`,
  ].join('\n\n')
}
