/** The Redis protocol, compared with Valkey or Redis. Both systems get the same load. */
import { unusedPort } from '../../test/support/unused-port.ts'
import { type Case, type Settings, type Start, scaled } from '../harness/case.ts'
import { isOnPath, programVersion } from '../harness/machine.ts'
import { Dataset } from '../load/dataset.ts'
import { setPipelines } from '../load/redis-pipelines.ts'
import { loadRecords, type RedisProgram, startRedis } from '../systems/redis.ts'
import { type BenchmarkLoad, underRedisBenchmark } from '../systems/redis-benchmark.ts'
import { type Servers, underLoad } from '../systems/server-under-load.ts'
import { Cluster, redisFlag, startRedisServer } from '../systems/sunwise-servers.ts'

type StartServers = (directory: string, data: Dataset) => Promise<Servers>

const connections = 64
const dataOf = (settings: Settings): Dataset => new Dataset(scaled(100_000, settings))

/** Returns Valkey, or else Redis if it is installed and has at least the given version. */
function baselineOf(redisVersionMin: string): { readonly name: string; readonly program: RedisProgram } {
  const isRecent = (): boolean =>
    programVersion('redis-server').localeCompare(redisVersionMin, 'en', { numeric: true }) >= 0
  const usesRedis = !isOnPath('valkey-server') && isOnPath('redis-server') && isRecent()
  return usesRedis ? { name: 'Redis', program: 'redis-server' } : { name: 'Valkey', program: 'valkey-server' }
}

const single = baselineOf('6.2')
const titles = { get: 'GET', set: 'synced SET', incr: 'synced INCR' }

function benchmarkCase(command: BenchmarkLoad['command'], depth: number, target: number): Case {
  const measure =
    (start: StartServers): Start =>
    async (settings) => {
      const data = dataOf(settings)
      const timing = { roundMs: 3 * settings.roundMs, warmUpMs: 4 * settings.roundMs }
      // INCR has keys of its own, which the warm-up creates.
      const servers = await start(settings.directory, command === 'incr' ? new Dataset(1) : data)
      return underRedisBenchmark(servers, { ...timing, command, connections, depth, data })
    }
  return {
    name: `redis-${command}-${depth}`,
    title: `Redis protocol: ${titles[command]}, ${depth === 1 ? 'no pipelining' : `pipelines of ${depth}`}`,
    setup: `redis-benchmark with ${connections} connections, 100K random keys, one serving thread.`,
    unit: 'op/s',
    estimatedSeconds: 30,
    program: 'redis-benchmark',
    sunwise: measure(startRedisServer),
    baselines: [
      {
        ...single,
        usage: command === 'get' ? 'redis-benchmark' : 'appendfsync always',
        target,
        start: measure((directory, data) => startRedis(single.program, directory, data)),
      },
    ],
  }
}

export const redisGet = benchmarkCase('get', 16, 0.8)
export const redisSet = benchmarkCase('set', 16, 1)

const startCluster: StartServers = async (directory, data) => {
  const ports = await Promise.all([unusedPort(), unusedPort(), unusedPort()])
  const flagsOf = (node: number): string[] => [redisFlag(ports[node]!)]
  const { processes } = await Cluster.found(directory, { flagsOf, prepare: () => loadRecords(ports[0], data) })
  return { ports, processes }
}

/** `redis-benchmark` cannot end a pipeline with another command, so the socket load generator runs. */
function replicatedSets(start: StartServers, waitsForReplica: boolean): Start {
  return async (settings) => {
    const [data, depth] = [dataOf(settings), 16]
    const load = { ...setPipelines(data, depth, waitsForReplica), inFlight: connections, operations: depth }
    const timing = { roundMs: 4 * settings.roundMs, warmUpMs: 30 * settings.roundMs }
    return underLoad(await start(settings.directory, data), { ...timing, ...load })
  }
}

/** WAITAOF is new in Redis 7.2. */
const replicated = baselineOf('7.2')

const redisClusterSet: Case = {
  name: 'redis-cluster-set',
  title: 'Redis protocol, three nodes: synced SET, pipelines of 16',
  setup: `${connections} connections, 100K random keys. Each pipeline goes to any node of Sunwise, or to the primary.`,
  unit: 'op/s',
  estimatedSeconds: 90,
  sunwise: replicatedSets(startCluster, false),
  baselines: [
    {
      ...replicated,
      usage: 'two replicas, WAITAOF 1 1 after each pipeline',
      target: 0.7,
      start: replicatedSets((directory, data) => startRedis(replicated.program, directory, data, 2), true),
    },
  ],
}

export const redisCases: readonly Case[] = [
  ...[benchmarkCase('get', 1, 0.8), redisGet, benchmarkCase('get', 64, 1)],
  ...[redisSet, benchmarkCase('set', 64, 1.2), benchmarkCase('incr', 16, 1), benchmarkCase('incr', 64, 1.2)],
  redisClusterSet,
]
