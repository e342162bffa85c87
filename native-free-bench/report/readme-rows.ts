/**
 * The rows of the README's table. Each has a baseline, and a label that needs no other page. The
 * label names the shards of every case that does not use the default settings.
 */
import type { Row } from './questions.ts'

export type ReadmeRow = Row & {
  /** The most similar row, which is shown as long as this one has no stored result. */
  readonly substitute?: Row
}

export const readmeRows: readonly ReadmeRow[] = [
  // `memory-get` is no substitute, because `getSync` is far cheaper than `await get`.
  { caseName: 'everyday-get', work: 'Embedded `await get`', against: /lmdb/ },
  {
    caseName: 'everyday-put',
    work: 'Embedded synced writes, 64 writers',
    against: /lmdb|RocksDB/,
    substitute: { caseName: 'synced-put', work: 'Embedded synced writes, 64 writers, one shard', against: /RocksDB/ },
  },
  { caseName: 'cold-get-concurrent', work: 'Embedded reads from disk, one shard', against: /RocksDB/ },
  {
    caseName: 'everyday-http',
    work: 'HTTP reads',
    against: /fastify/,
    substitute: { caseName: 'http-get', work: 'HTTP reads, one shard', against: /fastify/ },
  },
  { caseName: 'client-get', work: 'Node client reads, one shard', against: /Redis/ },
  {
    caseName: 'everyday-redis',
    work: 'Redis `GET`',
    against: /Valkey|Redis/,
    substitute: { caseName: 'redis-get-16', work: 'Pipelined Redis `GET`, one shard', against: /Valkey|Redis/ },
  },
  {
    caseName: 'everyday-mix',
    work: 'Three nodes, ten reads per write, 1 KB, strongly consistent',
    against: /etcd/,
    substitute: {
      caseName: 'mix-rates',
      work: 'Three nodes, ten reads per write, 1 KB, two shards: CPU per request',
      against: /etcd/,
    },
  },
]
