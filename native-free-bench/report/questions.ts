/**
 * The rows of docs/reference/benchmarks.md, grouped by the question that they answer.
 *
 * A sentence says only what its row does not. It takes every figure from `Figures`, so that it stays
 * true after a new run.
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
  /** The settings that the rows share, where they are not the defaults. */
  readonly settings?: string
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
      },
    ],
  },
  {
    question: 'How fast is it in my process?',
    settings: 'one shard',
    rows: [
      {
        caseName: 'memory-get',
        work: 'read from memory with `getSync`',
        against: /lmdb/,
      },
      {
        caseName: 'ycsb-e',
        work: 'short scan with a `{tag}`',
        against: /lmdb/,
      },
      {
        caseName: 'ycsb-e-untagged',
        work: 'the same scan without a tag',
        against: /Sunwise/,
        answer: () =>
          `The scans have ${numberText(scannedKeys)} keys in memory. With millions on disk, a scan without a tag ` +
          'takes [far longer](../operations/sizing.md#see-how-one-node-grows).',
      },
    ],
  },
  {
    question: 'How fast is it as a server?',
    settings: 'one shard, unless the row says otherwise',
    rows: [
      {
        caseName: 'http-get',
        work: 'read over HTTP without TLS',
        against: /Sunwise/,
      },
      {
        caseName: 'client-get',
        work: 'read with the Node client',
        against: /Redis/,
      },
      { caseName: 'client-put', work: 'synced write with the Node client', against: /Redis/ },
      {
        caseName: 'redis-get-16',
        work: '`GET` over the Redis protocol, pipelines of 16',
        against: /Valkey|Redis/,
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
    settings: 'three nodes of one shard each',
    rows: [
      {
        caseName: 'strong-get',
        work: 'read in a strong bucket',
        against: /etcd/,
      },
      {
        caseName: 'strong-put',
        work: 'synced write in a strong bucket',
        against: /etcd/,
      },
      // An available bucket promises less than etcd, so this row has no baseline.
      { caseName: 'cluster-put', work: 'synced write in an available bucket, 64 in flight' },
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
        work: 'successful pipelined writes under overload',
        cells: ({ metric }) => [
          `${numberText(metric(rateMetric('successes', overloadFactor)))} per second of ` +
            `${numberText(metric(rateMetric('offered', overloadFactor)))} offered`,
          `peak: ${numberText(metric(peakMetric))} per second`,
        ],
        answer: ({ metric }) =>
          `When one client offers three nodes ${overloadFactor} times their peak, writes succeed at ` +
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
      },
      {
        caseName: 'sites-strong',
        work: 'strong write from outside the home site',
        cells: ({ metric }) => [
          p99(metric('p99 ms from the other site')),
          `in the home site: ${p99(metric('p99 ms at home'))}`,
        ],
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
    settings: 'one shard, in the process',
    rows: [
      {
        caseName: 'cold-get-concurrent',
        work: 'read 1 KB from the disk, 64 at a time',
        against: /RocksDB/,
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
      },
    ],
  },
]
