/**
 * The rows of docs/reference/benchmarks.md, grouped by the question that they answer.
 *
 * A sentence takes every figure and every verdict from `Figures`, so that it stays true after a new
 * run.
 */
import { scannedKeys } from '../cases/ycsb.ts'
import { numberText } from '../format/text.ts'
import { overloadFactor, peakMetric, rateMetric } from '../systems/sunwise-overload.ts'
import { roundTripMs } from '../systems/sunwise-sites.ts'
import { slowNodeCost, slowNodeOnset } from './slow-node.ts'

/** The stored result of a row's case. */
export type Figures = {
  /** Sunwise's result, in the unit of the case. */
  readonly value: number
  metric(name: string): number
  /** Compares with the baseline, as in "2 times as fast as lmdb". `other` replaces the baseline's name. */
  verdict(other?: string): string
}

export type Row = {
  readonly caseName: string
  readonly work: string
  /** Selects baselines by their name. The row shows the fastest of them. */
  readonly against?: RegExp
  /** Repeats the row for each of these baselines instead. */
  readonly showsEachBaseline?: boolean
  /** For a row without a baseline: Sunwise's figure, and one to compare it with. */
  readonly cells?: (figures: Figures) => readonly [string, string]
  /** The row's part of the answer. */
  readonly answer?: (figures: Figures) => string
}

export type Question = {
  readonly question: string
  readonly rows: readonly Row[]
}

const perSecond = (value: number): string => `${numberText(value)} per second`
const p99 = (ms: number): string => `p99 of ${numberText(ms)} ms`
const failedOf = (failures: number, all: number): string => `${numberText(failures)} of ${numberText(all)} failed`

const nodeFaultCells: Row['cells'] = ({ metric }) => [
  `${p99(metric('p99 ms'))}, ${numberText(metric('failed requests'))} failed`,
  `before: ${p99(metric('p99 ms before'))}`,
]

export const questions: readonly Question[] = [
  {
    question: 'How fast is it with default settings?',
    rows: [
      {
        caseName: 'everyday-get',
        work: '`await get` in the process',
        against: /lmdb/,
        answer: ({ verdict }) => `In your process, \`await get\` is ${verdict()}.`,
      },
      { caseName: 'everyday-put', work: 'synced write in the process, 64 writers', against: /lmdb|RocksDB/ },
      { caseName: 'everyday-http', work: 'read over HTTP', against: /fastify/ },
      { caseName: 'everyday-redis', work: '`GET` over the Redis protocol', against: /Valkey|Redis/ },
      { caseName: 'everyday-redis-set', work: 'synced `SET` over the Redis protocol', against: /Valkey|Redis/ },
      { caseName: 'everyday-redis-script', work: 'rate limit in Lua', against: /Valkey|Redis/ },
      {
        caseName: 'everyday-mix',
        work: 'ten reads to one write of 1 KB, three nodes',
        against: /etcd/,
        answer: ({ verdict }) => `Once they are warm, three nodes are ${verdict()}.`,
      },
    ],
  },
  {
    question: 'How fast is it in my process?',
    rows: [
      {
        caseName: 'memory-get',
        work: 'read from memory with `getSync`',
        against: /lmdb/,
        answer: ({ value, verdict }) =>
          `A read from memory with \`getSync\` takes ${numberText(value)} ns, which is ${verdict()}.`,
      },
      {
        caseName: 'synced-put',
        work: 'synced write, 64 writers',
        against: /RocksDB/,
      },
      {
        caseName: 'ycsb-e',
        work: 'short scan with a `{tag}`',
        against: /lmdb/,
        answer: ({ verdict }) => `A scan within a \`{tag}\` is ${verdict()}.`,
      },
      {
        caseName: 'ycsb-e-untagged',
        work: 'the same scan without a tag',
        against: /Sunwise/,
        answer: ({ verdict }) =>
          `With ${numberText(scannedKeys)} keys in memory, a scan without a tag is ${verdict('with one')}. ` +
          'With millions on disk, it takes [far longer](../operations/sizing.md#see-how-one-node-grows).',
      },
    ],
  },
  {
    question: 'How fast is it as a server?',
    rows: [
      {
        caseName: 'http-get',
        work: 'read over HTTP',
        against: /fastify/,
        answer: ({ value, verdict }) =>
          `Reads over HTTP reach ${perSecond(value)} on one thread, ${verdict('a fastify server that stores nothing')}.`,
      },
      {
        caseName: 'http-get',
        work: 'the same, against itself with TLS',
        against: /Sunwise/,
      },
      {
        caseName: 'client-get',
        work: 'read with the Node client',
        against: /Redis/,
        answer: ({ verdict }) => `From a Node client, reads are ${verdict()}.`,
      },
      { caseName: 'client-put', work: 'synced write with the Node client', against: /Redis/ },
      {
        caseName: 'redis-get-16',
        work: '`GET` over the Redis protocol, pipelines of 16',
        against: /Valkey|Redis/,
        answer: ({ verdict }) => `Over the Redis protocol, pipelined reads are ${verdict()}.`,
      },
      {
        caseName: 'shard-scaling',
        work: 'pipelined reads and writes, one shard per core',
        against: /Sunwise/,
        showsEachBaseline: true,
      },
    ],
  },
  {
    question: 'How fast is it in a cluster?',
    rows: [
      {
        caseName: 'strong-get',
        work: 'read in a strong bucket',
        against: /etcd/,
        answer: ({ value, verdict }) => `On three nodes, strong reads reach ${perSecond(value)}, ${verdict()}.`,
      },
      {
        caseName: 'strong-put',
        work: 'synced write in a strong bucket',
        against: /etcd/,
        answer: ({ value, verdict }) => `Strong writes reach ${perSecond(value)}, ${verdict()}.`,
      },
      // An available bucket promises less than etcd, so this row has no baseline.
      { caseName: 'cluster-put', work: 'synced write in an available bucket' },
      {
        caseName: 'merging-increment',
        work: 'synced increment in a merging bucket, pipelined',
        against: /Sunwise/,
      },
      {
        caseName: 'merging-hot-key',
        work: 'synced increments of one key in a merging bucket',
        against: /Sunwise/,
      },
    ],
  },
  {
    question: 'What happens under overload?',
    rows: [
      {
        caseName: 'cluster-overload',
        work: 'successful writes under overload',
        cells: ({ metric }) => [
          `${numberText(metric(rateMetric('successes', overloadFactor)))} per second of ` +
            `${numberText(metric(rateMetric('offered', overloadFactor)))} offered`,
          `peak: ${numberText(metric(peakMetric))} per second`,
        ],
        answer: ({ metric }) =>
          `Three nodes serve one client up to ${numberText(metric(peakMetric))} writes per second. When it offers ` +
          `${perSecond(metric(rateMetric('offered', overloadFactor)))}, writes succeed at ` +
          `${Math.round((100 * metric(rateMetric('successes', overloadFactor))) / metric(peakMetric))} % of ` +
          `that peak. Of the others, ${perSecond(metric(rateMetric('none', overloadFactor)))} fail without writing, ` +
          `and ${perSecond(metric(rateMetric('unknown', overloadFactor)))} have an unknown outcome.`,
      },
    ],
  },
  {
    question: 'How fast is it across regions?',
    rows: [
      {
        caseName: 'sites-latency',
        work: `synced write in an available bucket, ${roundTripMs} ms round trips`,
        cells: ({ metric }) => [p99(metric('put p99 ms')), `one site: ${p99(metric('put p99 ms in one site'))}`],
        answer: ({ metric }) =>
          `With round trips of ${roundTripMs} ms between two sites, 99 % of the writes to an available bucket take ` +
          `at most ${numberText(metric('put p99 ms'))} ms.`,
      },
      {
        caseName: 'sites-strong',
        work: 'strong write from outside the home site',
        cells: ({ metric }) => [
          p99(metric('p99 ms from the other site')),
          `in the home site: ${p99(metric('p99 ms at home'))}`,
        ],
        answer: ({ metric }) =>
          `A strong write from outside the home site has a ${p99(metric('p99 ms from the other site'))}.`,
      },
      {
        caseName: 'sites-loss',
        work: 'requests to an available bucket during a network partition and the loss of a site',
        cells: ({ value, metric }) => [failedOf(value, metric('requests')), ''],
      },
      {
        caseName: 'sites-partition',
        work: 'available and merging writes in both sites, around a network partition',
        cells: ({ value, metric }) => [
          failedOf(value, metric('writes')),
          `strong writes: ${failedOf(metric('failed strong writes'), metric('strong writes'))}`,
        ],
      },
    ],
  },
  {
    question: 'What happens when a node fails?',
    rows: [
      {
        caseName: 'cluster-kill',
        work: 'requests while one of three nodes is killed and restarts',
        cells: nodeFaultCells,
      },
      {
        caseName: 'cluster-slow-node',
        work: 'strongly consistent requests with one slow node, under the worst fault of each round',
        against: /etcd/,
        showsEachBaseline: true,
        answer: ({ metric }) => `${slowNodeCost(metric)} ${slowNodeOnset(metric)}`,
      },
      {
        caseName: 'sites-last-node',
        work: "requests to the last of a site's three nodes",
        cells: ({ value, metric }) => [`${p99(metric('p99 ms'))}, ${failedOf(value, metric('requests'))}`, ''],
      },
    ],
  },
  {
    question: 'How fast is it with more data than memory?',
    rows: [
      {
        caseName: 'cold-get-concurrent',
        work: 'read 1 KB from the disk, 64 at a time',
        against: /RocksDB/,
        answer: ({ value, verdict }) =>
          `In your process, reads that need the disk reach ${perSecond(value)}, ${verdict()}.`,
      },
      {
        caseName: 'cold-get-concurrent',
        work: 'the same, against the disk itself',
        against: /disk/,
      },
      {
        caseName: 'table-get',
        work: 'read from files that the kernel has cached',
        against: /RocksDB/,
      },
      {
        caseName: 'table-fill-1kb',
        work: 'fill a store with 1 KB values, unsynced',
        against: /RocksDB/,
        answer: ({ verdict }) => `Filling a store is ${verdict()}.`,
      },
    ],
  },
]
