/** Sunwise through each interface, and Valkey with lmdb, for the case `every-call`. A round times each call once. */
import { mkdtempSync } from 'node:fs'
import { join } from 'node:path'
import { Redis } from 'ioredis'
import { open as openLmdb } from 'lmdb'
import type * as Keyv from '../../src/client/adapters/keyv.ts'
import type * as Lock from '../../src/client/adapters/lock.ts'
import type * as RateLimit from '../../src/client/adapters/rate-limit.ts'
import type { Store } from '../../src/client/api/store.ts'
import { unusedPort } from '../../test/support/unused-port.ts'
import { builtFile, connect, open } from '../harness/build.ts'
import type { Measurement, System } from '../harness/case.ts'
import { threadMicrosOf, threadTimesOf } from '../harness/thread-times.ts'
import { type Call, type CallSizes, numbered, smallValue } from '../load/call-kind.ts'
import { closedLoop } from '../load/calls.ts'
import { loadRedisKeys, redisCalls } from '../load/redis-calls.ts'
import {
  type Adapters,
  adapterCalls,
  cartMembers,
  httpCalls,
  type Lmdb,
  storeCalls,
  storeKeys,
} from '../load/store-calls.ts'
import { Processes } from './processes.ts'
import { type RedisProgram, startOne } from './redis.ts'
import { oneShard, SunwiseNode } from './sunwise-servers.ts'

export type EveryCallOptions = CallSizes & { readonly directory: string; readonly roundMs: number }

/** The interface whose calls run in the process, and are compared with lmdb. */
const library = 'library'

/** `metric` is the name of the interface and that of the call, with a colon between them. */
type Timed = { readonly metric: string; readonly inFlight: number; readonly call: (index: number) => Promise<unknown> }
type Kind = { readonly name: string; readonly inFlight?: number }

const connections = 4
const carts = numbered('cart:', 10)
/** V8 needs thousands of calls to optimize one kind. */
const warmUpRounds = 4

function timed<Target, Each extends Kind>(
  name: string,
  kinds: readonly Each[],
  callOf: (kind: Each) => Call<Target>,
  targets: readonly Target[],
): Timed[] {
  return kinds.map((kind) => ({
    metric: `${name}: ${kind.name}`,
    inFlight: kind.inFlight ?? 32,
    call: (index) => callOf(kind)(targets[index % targets.length]!, index),
  }))
}

/** Its value is the geometric mean of the CPU times per call. */
function systemOf(calls: readonly Timed[], servers: Processes, roundMs: number, close: () => Promise<void>): System {
  const run = async (): Promise<Measurement> => {
    const metrics: Record<string, number> = {}
    for (const { metric, inFlight, call } of calls) {
      const pids = metric.startsWith(library) ? [process.pid] : servers.pids
      const before = threadTimesOf(pids)
      const loop = await closedLoop({ durationMs: roundMs }, inFlight, call)
      const { main, compiler, other } = threadMicrosOf(pids, before)
      metrics[metric] = (main + compiler + other) / loop.calls
    }
    const logs = Object.values(metrics).map(Math.log)
    return { value: Math.exp(logs.reduce((sum, log) => sum + log) / logs.length), metrics }
  }
  const warmUp = async (): Promise<undefined> => {
    for (let round = 0; round < warmUpRounds; round++) await run()
  }
  return { warmUp, run, close: () => close().finally(() => servers.close()) }
}

const clientsOf = (port: number): Redis[] =>
  Array.from({ length: connections }, () => new Redis({ host: '127.0.0.1', port }))

async function fill(store: Store, sizes: CallSizes): Promise<void> {
  for (const keys of storeKeys(sizes)) await store.batch(keys.map((key) => ({ op: 'put', key, value: smallValue })))
  const merging = await store.putBucket('merging', { conflict: 'merge' })
  for (const cart of carts) await merging.edit(cart, { add: cartMembers(sizes) })
}

async function adaptersOf(store: Store): Promise<Adapters> {
  const { acquireLock }: typeof Lock = await import(builtFile('lock.js'))
  const { expressRateLimitStore }: typeof RateLimit = await import(builtFile('rate-limit.js'))
  const { keyvAdapter }: typeof Keyv = await import(builtFile('keyv.js'))
  return {
    lockAndRelease: async (name) => void (await (await acquireLock(store, name)).release()),
    limiter: expressRateLimitStore(store),
    cache: keyvAdapter(store),
  }
}

export function sunwise(options: EveryCallOptions): Promise<System> {
  const { directory, roundMs } = options
  return Processes.start(async (servers) => {
    const port = await unusedPort()
    const node = await SunwiseNode.start(servers, directory, [...oneShard, `--redis=127.0.0.1:${port}`])
    await node.ready()
    const client = connect({ endpoints: [node.origin] })
    const embedded = await open({ dir: mkdtempSync(join(directory, 'library-')), shards: 1, durability: 'os' })
    await client.putBucket('db0', { consistency: 'strong', nonAtomicMulti: true })
    const redis = clientsOf(port)
    await Promise.all([loadRedisKeys(redis[0]!, options), fill(client, options), fill(embedded, options)])
    const calls = [
      ...timed('Redis', redisCalls(options), ({ call }) => call, redis),
      ...timed('client', storeCalls(options), ({ call }) => call, [client]),
      ...timed('adapter', adapterCalls, ({ call }) => call, [await adaptersOf(client)]),
      ...timed('HTTP', httpCalls(options), ({ call }) => call, [`${node.origin}/v1/kv/default/`]),
      ...timed(library, storeCalls(options), ({ call }) => call, [embedded]),
    ]
    return systemOf(calls, servers, roundMs, async () => {
      for (const each of redis) each.disconnect()
      await Promise.all([client.close(), embedded.close()])
    })
  })
}

export function peers(options: EveryCallOptions & { readonly program: RedisProgram }): Promise<System> {
  const { directory, roundMs, program } = options
  return Processes.start(async (servers) => {
    const redis = clientsOf(await startOne(servers, program, directory))
    const database: Lmdb = openLmdb({ path: mkdtempSync(join(directory, 'lmdb-')), encoding: 'string', noSync: true })
    await loadRedisKeys(redis[0]!, options)
    for (const keys of storeKeys(options)) {
      await redis[0]!.mset(keys.flatMap((key) => [key, smallValue]))
      await Promise.all(keys.map((key) => database.put(key, smallValue)))
    }
    for (const cart of carts) {
      await redis[0]!.sadd(cart, cartMembers(options))
      await database.put(cart, JSON.stringify(cartMembers(options)))
    }
    const calls = [
      ...timed('Redis', redisCalls(options), ({ call }) => call, redis),
      ...timed('client', storeCalls(options), ({ valkey }) => valkey, redis),
      ...timed('adapter', adapterCalls, ({ valkey }) => valkey, redis),
      ...timed('HTTP', httpCalls(options), ({ valkey }) => valkey, redis),
      ...timed(library, storeCalls(options), ({ lmdb }) => lmdb, [database]),
    ]
    return systemOf(calls, servers, roundMs, async () => {
      for (const each of redis) each.disconnect()
      await database.close()
    })
  })
}
