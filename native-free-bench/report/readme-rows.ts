/**
 * The rows of the README's table. Each has a baseline, and a label that needs no other page. The
 * label names the shards of every case that does not use the default settings.
 */
import type { Row } from './questions.ts'

export const readmeRows: readonly Row[] = [
  { caseName: 'everyday-get', work: 'Embedded `await get`', against: /lmdb/ },
  { caseName: 'everyday-put', work: 'Embedded synced writes, 64 writers', against: /lmdb|RocksDB/ },
  { caseName: 'cold-get-concurrent', work: 'Embedded reads from disk, one shard', against: /RocksDB/ },
  { caseName: 'everyday-http', work: 'HTTP reads', against: /fastify/ },
  { caseName: 'client-get', work: 'Node client reads, one shard', against: /Redis/ },
  { caseName: 'everyday-redis', work: 'Redis `GET`', against: /Valkey|Redis/ },
  { caseName: 'everyday-redis-set', work: 'Synced Redis `SET`', against: /Valkey|Redis/ },
  { caseName: 'everyday-redis-script', work: 'Rate limit in Lua', against: /Valkey|Redis/ },
  { caseName: 'everyday-mix', work: 'Three nodes, ten reads per write, 1 KB, strongly consistent', against: /etcd/ },
]
