/**
 * One Node process uses one server through its client library. Sunwise's client sends concurrent
 * calls in one write, so ioredis also runs with the option that does the same.
 */
import { type Baseline, type Case, type Settings, scaled } from '../harness/case.ts'
import { inChild } from '../systems/child-process.ts'
import type { ClientLoad } from '../systems/client-under-load.ts'

type Work = Pick<ClientLoad, 'operation' | 'inFlight'>

const loadOf = (work: Work, settings: Settings): ClientLoad => ({
  ...work,
  directory: settings.directory,
  keys: scaled(10_000, settings),
  roundMs: 2 * settings.roundMs,
  warmUpMs: 20 * settings.roundMs,
})

function redis(work: Work, autoPipelining = false): Baseline {
  return {
    name: 'Redis',
    usage: autoPipelining ? 'ioredis, auto-pipelining' : 'ioredis',
    program: 'redis-server',
    target: 1,
    start: (settings) => inChild('redis', 'oneServer', { ...loadOf(work, settings), autoPipelining }),
  }
}

function clientCase(operation: 'get' | 'put', title: string): Case {
  const work = { operation, inFlight: 64 }
  return {
    name: `client-${operation}`,
    title,
    setup: '10K keys, 64 calls in flight. Both servers sync every write. Sunwise checks a token.',
    unit: 'op/s',
    estimatedSeconds: 40,
    sunwise: (settings) => inChild('sunwise-client', 'oneServer', loadOf(work, settings)),
    baselines: [redis(work), redis(work, true)],
  }
}

export const clientGet = clientCase('get', 'One server, Node client: read')
export const clientPut = clientCase('put', 'One server, Node client: synced write')
