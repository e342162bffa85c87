/** Random reads in the application's process, with all data in memory. */
import { type Case, type Settings, scaled } from '../harness/case.ts'
import { inChild } from '../systems/child-process.ts'

const optionsOf = (settings: Settings) => ({ ...settings, keys: scaled(1_000_000, settings) })

export const memoryGet: Case = {
  name: 'memory-get',
  title: 'In the process: read from memory',
  setup: '1M keys. `getSync` takes a string and returns a new buffer.',
  unit: 'ns/op',
  estimatedSeconds: 20,
  sunwise: (settings) => inChild('sunwise-library', 'get', optionsOf(settings)),
  baselines: [
    { name: 'lmdb', usage: 'getBinary', target: 1.5, start: (settings) => inChild('lmdb', 'get', optionsOf(settings)) },
  ],
}
