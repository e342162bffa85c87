/** How much one faulty node of three slows a client: its p99 with the fault over that without. */

import { type Case, type Settings, scaled } from '../harness/case.ts'
import { warmUpLimitsOf } from '../harness/warm-up.ts'
import { inChild } from '../systems/child-process.ts'

const optionsOf = (settings: Settings) => ({
  directory: settings.directory,
  keys: scaled(10_000, settings),
  perSecond: 1000,
  phaseMs: 10 * settings.roundMs,
  warmUp: warmUpLimitsOf(settings),
})

const load = '`sunwise/client` sends 500 gets and 500 puts per second.'

export const clusterKill: Case = {
  name: 'cluster-kill',
  title: 'Three nodes: latency while one is killed',
  setup: `${load} One node is killed, and restarted 5 s later.`,
  unit: 'x normal p99',
  estimatedSeconds: 300,
  limit: 5,
  sunwise: (settings) => inChild('sunwise-client', 'killedNode', optionsOf(settings)),
  baselines: [],
}

export const clusterSlowNode: Case = {
  name: 'cluster-slow-node',
  title: 'Three nodes: latency while one is slow',
  setup: `${load} One node is paused for 40 of every 50 ms.`,
  unit: 'x normal p99',
  estimatedSeconds: 120,
  limit: 5,
  sunwise: (settings) => inChild('sunwise-client', 'slowNode', optionsOf(settings)),
  baselines: [],
}
