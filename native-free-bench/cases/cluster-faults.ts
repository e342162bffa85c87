/** How much one faulty node of three slows a client. */

import { type Case, type Settings, scaled } from '../harness/case.ts'
import { warmUpLimitsOf } from '../harness/warm-up.ts'
import { inChild } from '../systems/child-process.ts'
import { slowFaults } from '../systems/slow-faults.ts'
import { callsPerSecond, measuredSeconds, onsetSeconds, warmUpSeconds } from '../systems/slow-node.ts'

const optionsOf = (settings: Settings) => ({
  directory: settings.directory,
  keys: scaled(10_000, settings),
  perSecond: 1000,
  phaseMs: 10 * settings.roundMs,
  warmUp: warmUpLimitsOf(settings),
})

export const clusterKill: Case = {
  name: 'cluster-kill',
  title: 'Three nodes: latency while one is killed',
  setup: '`sunwise/client` sends 500 gets and 500 puts per second. One node is killed, and restarted 5 s later.',
  unit: 'x normal p99',
  estimatedSeconds: 300,
  limit: 5,
  sunwise: (settings) => inChild('sunwise-client', 'killedNode', optionsOf(settings)),
  baselines: [],
}

const withKeys = (settings: Settings) => ({ ...settings, keyCount: scaled(2000, settings) })

export const clusterSlowNode: Case = {
  name: 'cluster-slow-node',
  title: 'Three nodes: latency while one is slow',
  setup:
    `${callsPerSecond} calls per second with values of 1 KB, half of them puts. \`sunwise/client\` sends that load ` +
    "to an available and a strong bucket at once, and etcd's members get it in turn. " +
    `One node ${slowFaults.map(({ description }) => description).join(', or ')}. ` +
    'strace delays the syncs, which also slows the other system calls of that node. ' +
    `Each round has a new cluster, which warms up for ${warmUpSeconds.sunwise} s (etcd: ${warmUpSeconds.etcd} s). ` +
    `A fault is measured for ${measuredSeconds} s, after its first ${onsetSeconds.sunwise} s ` +
    `(etcd: ${onsetSeconds.etcd} s).`,
  unit: 'ms at p99',
  estimatedSeconds: 640,
  startsEmpty: true,
  metricLimits: { 'failed requests': 0 },
  program: 'strace',
  sunwise: (settings) => inChild('slow-node', 'sunwise', withKeys(settings)),
  baselines: (['follower', 'leader'] as const).map((victim) => ({
    name: 'etcd',
    usage: `slow ${victim}`,
    program: 'etcd',
    start: (settings) => inChild('slow-node', 'etcd', { ...withKeys(settings), victim }),
  })),
}
