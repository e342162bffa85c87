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
import { endedChildrenMicros } from '../harness/machine.ts'
import { threadMicrosOf, threadTimesOf } from '../harness/thread-times.ts'
import { type Call, type CallSizes, numbered, smallValue } from '../load/call-kind.ts'
import { closedLoop } from '../load/calls.ts'
import { commandCalls, type Program } from '../load/command-calls.ts'
import { countedCalls, countedDatabase, loadCountedKeys, loadRedisKeys, redisCalls } from '../load/redis-calls.ts'
import {
  type Adapters,
  adapterCalls,
  cartMembers,
  httpCalls,
  type Lmdb,
  storeCalls,
  storeKeys,
} from '../load/store-calls.ts'
import { Processes, runProgram } from './processes.ts'
import { type RedisProgram, startOne } from './redis.ts'
import { Cluster, oneShard, runCommand, SunwiseNode } from './sunwise-servers.ts'

/** One node with its data in `memory` or mostly in `tables`, or three nodes. A `cluster` has no calls of the library. */
export type Deployment = 'memory' | 'tables' | 'cluster'
export type EveryCallOptions = CallSizes & {
  readonly directory: string
  readonly roundMs: number
  readonly deployment: Deployment
}

/** The interface whose calls run in the process, and are compared with lmdb. */
const library = 'library'
/** The interface whose calls are processes. Their time counts too. */
const commandLine = 'command line'

/** `metric` is the name of the interface and that of the call, with a colon between them. */
type Timed = { readonly metric: string; readonly inFlight: number; readonly call: (index: number) => Promise<unknown> }
type Kind = { readonly name: string; readonly inFlight?: number }
/** Functions that close the clients and stores of a system. */
type Opened = (() => unknown)[]

const connections = 4
/** The memory of the server and of the library, if the data is in tables. */
const smallMemoryBytes = 256 * 2 ** 20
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
function systemOf(calls: readonly Timed[], servers: Processes, roundMs: number, opened: Opened): System {
  const run = async (): Promise<Measurement> => {
    const metrics: Record<string, number> = {}
    for (const { metric, inFlight, call } of calls) {
      const pids = metric.startsWith(library) ? [process.pid] : servers.pids
      const before = threadTimesOf(pids)
      const commandsBefore = endedChildrenMicros()
      const loop = await closedLoop({ durationMs: roundMs }, inFlight, call)
      const { main, compiler, other } = threadMicrosOf(pids, before)
      metrics[metric] = (main + compiler + other + endedChildrenMicros() - commandsBefore) / loop.calls
    }
    const logs = Object.values(metrics).map(Math.log)
    return { value: Math.exp(logs.reduce((sum, log) => sum + log) / logs.length), metrics }
  }
  const warmUp = async (): Promise<undefined> => {
    for (let round = 0; round < warmUpRounds; round++) await run()
  }
  const close = async (): Promise<void> => {
    await Promise.all(opened.map((each) => each())).finally(() => servers.close())
  }
  return { warmUp, run, close }
}

function clientsOf(port: number, opened: Opened, db = 0): Redis[] {
  const clients = Array.from({ length: connections }, () => new Redis({ host: '127.0.0.1', port, db }))
  for (const client of clients) opened.push(() => client.disconnect())
  return clients
}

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

type Servers = { readonly processes: Processes; readonly origins: string[]; readonly redisPort: number }

/** Only the first node has a Redis port, as for a client that is not in cluster mode. */
async function startServers({ directory, deployment }: EveryCallOptions): Promise<Servers> {
  const redisPort = await unusedPort()
  const redis = `--redis=127.0.0.1:${redisPort}`
  if (deployment === 'cluster') {
    const flagsOf = (node: number): string[] => (node === 0 ? [redis] : [])
    const { processes, origins } = await Cluster.found(directory, { tuning: oneShard, flagsOf })
    return { processes, origins, redisPort }
  }
  return Processes.start(async (processes) => {
    const memory = deployment === 'tables' ? [`--memory=${smallMemoryBytes / 2 ** 20}mb`] : []
    const node = await SunwiseNode.start(processes, directory, [...oneShard, redis, ...memory])
    await node.ready()
    return { processes, origins: [node.origin], redisPort }
  })
}

/** Loads the keys of the Redis commands, which are the same for both systems. */
async function redisCallsOn(port: number, sizes: CallSizes, opened: Opened): Promise<Timed[]> {
  const [redis, counted] = [clientsOf(port, opened), clientsOf(port, opened, countedDatabase)]
  await Promise.all([loadRedisKeys(redis[0]!, sizes), loadCountedKeys(counted[0]!, sizes)])
  return [
    ...timed('Redis', redisCalls(sizes), ({ call }) => call, redis),
    ...timed('Redis', countedCalls(sizes), ({ call }) => call, counted),
  ]
}

export async function sunwise(options: EveryCallOptions): Promise<System> {
  const { directory, roundMs, deployment } = options
  const { processes, origins, redisPort } = await startServers(options)
  const client = connect({ endpoints: origins })
  const opened: Opened = [() => client.close()]
  for (const name of ['db0', `db${countedDatabase}`])
    await client.putBucket(name, { consistency: 'strong', nonAtomicMulti: true })
  await fill(client, options)
  const command: Program = (args, input) => runCommand([...args, `--endpoint=${origins[0]}`], input)
  const calls = [
    ...(await redisCallsOn(redisPort, options, opened)),
    ...timed('client', storeCalls(options), ({ call }) => call, [client]),
    ...timed('adapter', adapterCalls, ({ call }) => call, [await adaptersOf(client)]),
    ...timed('HTTP', httpCalls(options), ({ call }) => call, [`${origins[0]}/v1/kv/default/`]),
    ...timed(commandLine, commandCalls(options), ({ call }) => call, [command]),
  ]
  if (deployment !== 'cluster') {
    const dir = mkdtempSync(join(directory, 'library-'))
    const memory = deployment === 'tables' && { memoryBytes: smallMemoryBytes }
    const embedded = await open({ dir, shards: 1, durability: 'os', ...memory })
    opened.push(() => embedded.close())
    await fill(embedded, options)
    calls.push(...timed(library, storeCalls(options), ({ call }) => call, [embedded]))
  }
  return systemOf(calls, processes, roundMs, opened)
}

export function peers(options: EveryCallOptions & { readonly program: RedisProgram }): Promise<System> {
  const { directory, roundMs, program, deployment } = options
  return Processes.start(async (servers) => {
    const port = await startOne(servers, program, directory)
    const opened: Opened = []
    const redis = clientsOf(port, opened)
    for (const keys of storeKeys(options)) await redis[0]!.mset(keys.flatMap((key) => [key, smallValue]))
    for (const cart of carts) await redis[0]!.sadd(cart, cartMembers(options))
    // In its own database, the command line's KEYS has no other keys to skip.
    const command: Program = (args, input) =>
      runProgram(program.replace('server', 'cli'), ['-p', `${port}`, '-n', '2', ...args], input)
    const calls = [
      ...(await redisCallsOn(port, options, opened)),
      ...timed('client', storeCalls(options), ({ valkey }) => valkey, redis),
      ...timed('adapter', adapterCalls, ({ valkey }) => valkey, redis),
      ...timed('HTTP', httpCalls(options), ({ valkey }) => valkey, redis),
      ...timed(commandLine, commandCalls(options), ({ valkey }) => valkey, [command]),
    ]
    if (deployment !== 'cluster') {
      const database: Lmdb = openLmdb({ path: mkdtempSync(join(directory, 'lmdb-')), encoding: 'string', noSync: true })
      opened.push(() => database.close())
      for (const keys of storeKeys(options)) await Promise.all(keys.map((key) => database.put(key, smallValue)))
      for (const cart of carts) await database.put(cart, JSON.stringify(cartMembers(options)))
      calls.push(...timed(library, storeCalls(options), ({ lmdb }) => lmdb, [database]))
    }
    return systemOf(calls, servers, roundMs, opened)
  })
}
