/**
 * Fills an empty store with about four times as much data as it has memory, so flushes and
 * compactions run meanwhile. Both stores write a log and do not sync it.
 */
import { type Case, type Settings, scaled } from '../harness/case.ts'
import { inChild } from '../systems/child-process.ts'
import * as rocksdb from '../systems/rocksdb.ts'

type Fill = { readonly keys: number; readonly valueBytes: number; readonly memoryMiB: number; readonly target: number }

function fillCase(name: string, title: string, { keys, valueBytes, memoryMiB, target }: Fill): Case {
  const optionsOf = (settings: Settings) => ({
    ...settings,
    keys: scaled(keys, settings),
    valueBytes,
    memoryBytes: memoryMiB * 2 ** 20,
  })
  return {
    name,
    title,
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
        target,
        start: (settings) => rocksdb.fill(optionsOf(settings)),
      },
    ],
  }
}

export const tableFill = fillCase('table-fill', 'In the process: fill a store', {
  keys: 2_000_000,
  valueBytes: 100,
  memoryMiB: 64,
  target: 3,
})

export const tableFill1kb = fillCase('table-fill-1kb', 'In the process: fill a store with 1 KB values', {
  keys: 800_000,
  valueBytes: 1000,
  memoryMiB: 194,
  target: 1,
})
