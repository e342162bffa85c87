/**
 * Random reads of ten times as much data as memory, against RocksDB and the device itself. The
 * page cache is dropped before each round. A round ends long before the files are back in it.
 */
import { type Case, type Settings, type System, scaled } from '../harness/case.ts'
import { checkCold, dropPageCache } from '../harness/page-cache.ts'
import { inChild } from '../systems/child-process.ts'
import * as rocksdb from '../systems/rocksdb.ts'

/** Drops the cache here, because starting `dd` would slow the measured process for a while. */
function cold(settings: Settings, system: System): System {
  const run = async () => {
    dropPageCache(settings.directory)
    const measurement = await system.run()
    checkCold(measurement.metrics, settings)
    return measurement
  }
  return { ...system, run }
}

const inFlight = 64

const optionsOf = (settings: Settings) => ({
  ...settings,
  keys: scaled(1_000_000, settings),
  valueBytes: 1000,
  memoryBytes: 96 * 2 ** 20,
  reads: scaled(10_000, settings),
  inFlight,
})

export const coldGetConcurrent: Case = {
  name: 'cold-get-concurrent',
  title: `In the process: read 1 KB from disk, ${inFlight} at a time`,
  setup: `1M keys of 1 KB, 96 MiB of memory, ${inFlight} in flight. The page cache is dropped before each round of 10,000 reads. RocksDB has a thread for each read in flight, and starts each round with an empty block cache.`,
  unit: 'op/s',
  estimatedSeconds: 75,
  startsCold: true,
  sunwise: async (settings) => cold(settings, await inChild('sunwise-library', 'randomGet', optionsOf(settings))),
  baselines: [
    {
      name: 'RocksDB',
      usage: 'db_bench readrandom',
      program: 'db_bench',
      start: async (settings) => cold(settings, await rocksdb.randomGet(optionsOf(settings))),
    },
    {
      name: 'disk',
      usage: 'fs.read of 4 KiB',
      target: 0.5,
      start: async (settings) => cold(settings, await inChild('disk', 'randomRead', optionsOf(settings))),
    },
  ],
}
