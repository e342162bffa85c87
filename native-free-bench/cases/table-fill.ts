/**
 * Fills an empty store with about four times as much data as it has memory, so flushes and
 * compactions run meanwhile. Both stores write a log and do not sync it.
 */
import { type Case, type Settings, scaled } from '../harness/case.ts'
import { inChild } from '../systems/child-process.ts'
import * as rocksdb from '../systems/rocksdb.ts'

const keys = 800_000
const valueBytes = 1000
const memoryMiB = 194

const optionsOf = (settings: Settings) => ({
  ...settings,
  keys: scaled(keys, settings),
  valueBytes,
  memoryBytes: memoryMiB * 2 ** 20,
})

export const tableFill1kb: Case = {
  name: 'table-fill-1kb',
  title: 'In the process: fill a store with 1 KB values',
  setup: `${keys.toLocaleString('en')} random puts of ${valueBytes} bytes, ${memoryMiB} MiB of memory. Sunwise has 256 in flight, db_bench one.`,
  unit: 'op/s',
  estimatedSeconds: 90,
  startsEmpty: true,
  sunwise: (settings) => inChild('sunwise-library', 'fill', { ...optionsOf(settings), inFlight: 256 }),
  baselines: [
    {
      name: 'RocksDB',
      usage: 'db_bench fillrandom',
      program: 'db_bench',
      target: 1,
      start: (settings) => rocksdb.fill(optionsOf(settings)),
    },
  ],
}
