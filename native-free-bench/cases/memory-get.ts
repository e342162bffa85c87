/** Random reads in the application's process, with all data in memory. */
import { type Case, type Settings, type Start, scaled } from '../harness/case.ts'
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

export const memoryGetInto: Case = {
  name: 'memory-get-into',
  title: 'In the process: read from memory into a buffer',
  setup: '1M keys. `getInto` takes bytes and allocates nothing.',
  unit: 'ns/op',
  estimatedSeconds: 20,
  sunwise: (settings) => inChild('sunwise-library', 'getInto', optionsOf(settings)),
  baselines: [
    {
      name: 'lmdb',
      usage: 'getBinaryFast',
      target: 2,
      start: (settings) => inChild('lmdb', 'getFast', optionsOf(settings)),
    },
  ],
}

const asyncGet =
  (bucket: string): Start =>
  (settings) =>
    inChild('sunwise-library', 'getAsync', { ...settings, keys: scaled(200_000, settings), inFlight: 64, bucket })

export const memoryGetAsync: Case = {
  name: 'memory-get-async',
  title: 'In the process: read from memory, with its version',
  setup: '200K keys, 64 calls of `get` in flight.',
  unit: 'op/s',
  estimatedSeconds: 12,
  sunwise: asyncGet('default'),
  baselines: [{ name: 'Sunwise', usage: 'strong bucket', start: asyncGet('strong') }],
}
