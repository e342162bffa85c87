import { type Case, type Settings, scaled } from '../harness/case.ts'
import { inChild } from '../systems/child-process.ts'
import type { EveryCallOptions } from '../systems/every-call.ts'
import { redisBaseline } from './redis.ts'

const optionsOf = (settings: Settings): EveryCallOptions => ({
  directory: settings.directory,
  roundMs: settings.roundMs,
  keys: scaled(50_000, settings),
  members: scaled(6000, settings),
})

export const everyCall: Case = {
  name: 'every-call',
  title: 'Each kind of call, through each interface: CPU time',
  setup:
    'One node with one shard, and 100K keys of 100 bytes in memory. The figure is the geometric mean of all calls.',
  unit: 'µs/op',
  estimatedSeconds: 510,
  sunwise: (settings) => inChild('every-call', 'sunwise', optionsOf(settings)),
  baselines: [
    {
      name: `${redisBaseline.name} and lmdb`,
      usage: 'appendfsync always, and noSync',
      program: redisBaseline.program,
      start: (settings) => inChild('every-call', 'peers', { ...optionsOf(settings), program: redisBaseline.program }),
    },
  ],
}
