/**
 * Random reads in the application's process, with more data than memory. Both stores are filled
 * with random keys, so 63 % of the reads find a value. RocksDB is then compacted into one level.
 * Sunwise has no such command, and reads its tables as its own compaction leaves them.
 */
import { type Case, type Settings, scaled } from '../harness/case.ts'
import { inChild } from '../systems/child-process.ts'
import * as rocksdb from '../systems/rocksdb.ts'

const optionsOf = (settings: Settings, reads: number) => ({
  ...settings,
  keys: scaled(2_000_000, settings),
  memoryBytes: 64 * 2 ** 20,
  reads: scaled(reads, settings),
})

const readrandom = { name: 'RocksDB', usage: 'db_bench readrandom', program: 'db_bench' } as const

export const tableGet: Case = {
  name: 'table-get',
  title: 'In the process: read from files',
  setup: '2M keys, 64 MiB of memory, after compaction. The files are in the page cache.',
  unit: 'op/s',
  estimatedSeconds: 45,
  sunwise: (settings) => inChild('sunwise-library', 'tableGet', optionsOf(settings, 0)),
  baselines: [{ ...readrandom, target: 1.2, start: (settings) => rocksdb.tableGet(optionsOf(settings, 150_000)) }],
}

/** A round must end long before its reads have brought the files back into the page cache. */
const coldReads = 3000

export const tableGetCold: Case = {
  name: 'table-get-cold',
  title: 'In the process: read from disk',
  setup:
    'As `table-get`, but the page cache is dropped before each round of 3,000 reads. Sunwise has up to 32 in flight, db_bench one.',
  unit: 'op/s',
  estimatedSeconds: 40,
  startsCold: true,
  sunwise: (settings) =>
    inChild('sunwise-library', 'coldTableGet', { ...optionsOf(settings, coldReads), inFlight: 32 }),
  baselines: [
    {
      ...readrandom,
      target: 0.7,
      start: (settings) => rocksdb.tableGet({ ...optionsOf(settings, coldReads), isCold: true }),
    },
  ],
}
