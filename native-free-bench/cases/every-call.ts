import { type Case, type Settings, scaled } from '../harness/case.ts'
import { inChild } from '../systems/child-process.ts'
import type { Deployment, EveryCallOptions } from '../systems/every-call.ts'
import { redisBaseline } from './redis.ts'

type Variant = Pick<Case, 'name' | 'title' | 'setup' | 'estimatedSeconds'> & {
  readonly deployment: Deployment
  /** The number of user keys. There are as many keys in feeds. */
  readonly keys: number
}

function everyCallCase({ deployment, keys, setup, ...description }: Variant): Case {
  const optionsOf = (settings: Settings): EveryCallOptions => ({
    directory: settings.directory,
    roundMs: settings.roundMs,
    deployment,
    keys: scaled(keys, settings),
    members: scaled(6000, settings),
    records: scaled(10_000, settings),
    countedKeys: scaled(200_000, settings),
  })
  const { name, program } = redisBaseline
  return {
    ...description,
    setup: `${setup} The figure is the geometric mean of all calls.`,
    unit: 'µs/op',
    sunwise: (settings) => inChild('every-call', 'sunwise', optionsOf(settings)),
    baselines: [
      {
        ...(deployment === 'cluster'
          ? { name, usage: 'one server, appendfsync always' }
          : { name: `${name} and lmdb`, usage: 'appendfsync always, and noSync' }),
        program,
        start: (settings) => inChild('every-call', 'peers', { ...optionsOf(settings), program }),
      },
    ],
  }
}

export const everyCallCases: readonly Case[] = [
  everyCallCase({
    name: 'every-call',
    title: 'Each kind of call, through each interface: CPU time',
    setup: 'One node with one shard, and 100K keys of 100 bytes in memory.',
    estimatedSeconds: 660,
    deployment: 'memory',
    keys: 50_000,
  }),
  everyCallCase({
    name: 'cluster-every-call',
    title: 'Each kind of call on three nodes: CPU time',
    setup: 'Three nodes with one shard each, and 100K keys of 100 bytes in memory. The time is that of all nodes.',
    estimatedSeconds: 620,
    deployment: 'cluster',
    keys: 50_000,
  }),
  everyCallCase({
    name: 'table-every-call',
    title: 'Each kind of call, with data in tables: CPU time',
    setup:
      'One node with one shard and little memory, and 4M keys of 100 bytes. The few keys of the ' +
      'Redis commands and the adapters are in constant use, so most of those stay in memory.',
    estimatedSeconds: 900,
    deployment: 'tables',
    keys: 2_000_000,
  }),
]
