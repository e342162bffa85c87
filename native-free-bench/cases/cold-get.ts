/**
 * Random reads of ten times as much data as memory, against the random reads of the device. The
 * page cache is dropped before each round. A round ends long before the files are back in it.
 */
import { type Case, type Settings, type System, scaled } from '../harness/case.ts'
import { dropPageCache } from '../harness/data-directory.ts'
import { inChild } from '../systems/child-process.ts'

/** Drops the cache here, because starting `dd` would slow the measured process for a while. */
function cold({ directory }: Settings, system: System): System {
  const run = (): ReturnType<System['run']> => {
    dropPageCache(directory)
    return system.run()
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
  setup: `1M keys of 1 KB, 96 MiB of memory, ${inFlight} in flight. The page cache is dropped before each round of 10,000 reads.`,
  unit: 'op/s',
  estimatedSeconds: 60,
  startsCold: true,
  sunwise: async (settings) => cold(settings, await inChild('sunwise-library', 'randomGet', optionsOf(settings))),
  baselines: [
    {
      name: 'disk',
      usage: 'fs.read of 4 KiB',
      target: 0.5,
      start: async (settings) => cold(settings, await inChild('disk', 'randomRead', optionsOf(settings))),
    },
  ],
}
