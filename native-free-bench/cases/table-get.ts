/**
 * Random reads in the application's process, with more data than memory. Both stores are filled
 * with random keys, so 63 % of the reads find a value. RocksDB is then compacted into one level.
 * Sunwise has no such command, and reads its tables as its own compaction leaves them.
 */
import { type Case, type Settings, scaled } from '../harness/case.ts'
import { inChild } from '../systems/child-process.ts'
import * as rocksdb from '../systems/rocksdb.ts'

const optionsOf = (settings: Settings) => ({
  ...settings,
  keys: scaled(2_000_000, settings),
  memoryBytes: 64 * 2 ** 20,
})

export const tableGet: Case = {
  name: 'table-get',
  title: 'In the process: read from files',
  setup: '2M keys, 64 MiB of memory, after compaction. The files are in the page cache.',
  unit: 'op/s',
  estimatedSeconds: 45,
  sunwise: (settings) => inChild('sunwise-library', 'tableGet', optionsOf(settings)),
  baselines: [
    {
      name: 'RocksDB',
      usage: 'db_bench readrandom',
      program: 'db_bench',
      target: 1.2,
      start: (settings) => rocksdb.tableGet({ ...optionsOf(settings), reads: scaled(150_000, settings) }),
    },
  ],
}
