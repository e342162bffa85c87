/**
 * One Node process uses one server through its client library. Sunwise's client sends concurrent
 * calls in one write, so ioredis also runs with the option that does the same.
 */
import { type Baseline, type Case, type Settings, type Start, scaled } from '../harness/case.ts'
import { inChild } from '../systems/child-process.ts'
import type { ClientLoad } from '../systems/client-under-load.ts'
import type { ServerAccess } from '../systems/sunwise-client.ts'

type Work = Pick<ClientLoad, 'operation' | 'inFlight'>

const loadOf = (work: Work, settings: Settings): ClientLoad => ({
  ...work,
  directory: settings.directory,
  keys: scaled(10_000, settings),
  roundMs: 2 * settings.roundMs,
  warmUpMs: 20 * settings.roundMs,
})

function sunwise(work: Work, access: ServerAccess): Start {
  return (settings) => inChild('sunwise-client', 'oneServer', { ...loadOf(work, settings), ...access })
}

function redis(work: Work, target: number, autoPipelining = false): Baseline {
  return {
    name: 'Redis',
    usage: autoPipelining ? 'ioredis, auto-pipelining' : 'ioredis',
    program: 'redis-server',
    target,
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
    sunwise: sunwise(work, { security: 'token' }),
    baselines: [redis(work, 1), redis(work, 1, true)],
  }
}

function mixCase(name: string, calls: string, inFlight: number, target: number): Case {
  const work: Work = { operation: 'mix', inFlight }
  return {
    name,
    title: `One server, Node client: 10 reads to 1 synced write, ${calls}`,
    setup: '10K keys, values of 1,000 bytes. Both servers sync every write. Sunwise checks a token.',
    unit: 'op/s',
    estimatedSeconds: 40,
    sunwise: sunwise(work, { security: 'token' }),
    baselines: [
      redis(work, target),
      { name: 'Sunwise', usage: 'TLS', start: sunwise(work, { security: 'token and TLS' }) },
    ],
  }
}

export const clientGet = clientCase('get', 'One server, Node client: read')
export const clientPut = clientCase('put', 'One server, Node client: synced write')
export const clientMix = mixCase('client-mix', '64 calls in flight', 64, 1)
export const clientSerial = mixCase('client-serial', 'one call at a time', 1, 0.6)

const proxied: Work = { operation: 'mix', inFlight: 64 }

export const clientProxy: Case = {
  name: 'client-proxy',
  title: 'One server, Node client: direct, and through a proxy',
  setup: 'As `client-mix`, but without a token. The proxies have the documented configurations.',
  unit: 'op/s',
  estimatedSeconds: 40,
  sunwise: sunwise(proxied, { security: 'none' }),
  baselines: (['nginx', 'haproxy'] as const).map((proxy) => ({
    name: 'Sunwise',
    usage: `through ${proxy}`,
    program: proxy,
    start: sunwise(proxied, { security: 'none', proxy }),
  })),
}
