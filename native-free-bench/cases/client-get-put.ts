/**
 * One Node process uses one server through its client library. Sunwise's client combines concurrent
 * calls, so ioredis also runs with the option that does the same.
 */
import { type Baseline, type Case, type Settings, scaled } from '../harness/case.ts'
import { inChild } from '../harness/child-process.ts'
import type { ClientLoad } from '../systems/client-under-load.ts'

function clientCase(operation: ClientLoad['operation'], title: string): Case {
  const loadOf = (settings: Settings): ClientLoad => ({
    directory: settings.directory,
    keys: scaled(10_000, settings),
    operation,
    inFlight: 64,
    roundMs: 2 * settings.roundMs,
    warmUpMs: 20 * settings.roundMs,
  })
  const redis = (usage: string, autoPipelining: boolean): Baseline => ({
    name: 'Redis',
    usage,
    program: 'redis-server',
    target: 1,
    start: (settings) => inChild('redis', 'oneServer', { ...loadOf(settings), autoPipelining }),
  })
  return {
    name: `client-${operation}`,
    title,
    setup: '10K keys, 64 calls in flight. Both servers sync every write.',
    unit: 'op/s',
    estimatedSeconds: 40,
    sunwise: (settings) => inChild('sunwise-client', 'oneServer', loadOf(settings)),
    baselines: [redis('ioredis', false), redis('ioredis, auto-pipelining', true)],
  }
}

export const clientGet = clientCase('get', 'One server, Node client: read')
export const clientPut = clientCase('put', 'One server, Node client: synced write')
