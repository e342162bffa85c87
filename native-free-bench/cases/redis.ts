import { type Case, type Settings, type Start, scaled } from '../harness/case.ts'
import { isOnPath, programVersion } from '../harness/machine.ts'
import { Dataset } from '../load/dataset.ts'
import { type RedisProgram, startRedis } from '../systems/redis.ts'
import { type BenchmarkLoad, underRedisBenchmark } from '../systems/redis-benchmark.ts'
import type { Servers } from '../systems/server-under-load.ts'
import { startRedisServer } from '../systems/sunwise-servers.ts'

type StartServers = (directory: string, data: Dataset) => Promise<Servers>

const connections = 64
const depth = 16
const dataOf = (settings: Settings): Dataset => new Dataset(scaled(100_000, settings))

/** Returns Valkey, or else Redis if it is installed and has at least the given version. */
function baselineOf(redisVersionMin: string): { readonly name: string; readonly program: RedisProgram } {
  const isRecent = (): boolean =>
    programVersion('redis-server').localeCompare(redisVersionMin, 'en', { numeric: true }) >= 0
  const usesRedis = !isOnPath('valkey-server') && isOnPath('redis-server') && isRecent()
  return usesRedis ? { name: 'Redis', program: 'redis-server' } : { name: 'Valkey', program: 'valkey-server' }
}

const baseline = baselineOf('6.2')
const titles = { get: 'GET', set: 'synced SET' }

function benchmarkCase(command: BenchmarkLoad['command'], target: number): Case {
  const measure =
    (start: StartServers): Start =>
    async (settings) => {
      const data = dataOf(settings)
      const timing = { roundMs: 2 * settings.roundMs, warmUpMs: 4 * settings.roundMs }
      const servers = await start(settings.directory, data)
      return underRedisBenchmark(servers, { ...timing, command, connections, depth, data })
    }
  return {
    name: `redis-${command}-${depth}`,
    title: `Redis protocol: ${titles[command]}, pipelines of ${depth}`,
    setup: `redis-benchmark with ${connections} connections, 100K random keys, one serving thread.`,
    unit: 'op/s',
    estimatedSeconds: 22,
    program: 'redis-benchmark',
    sunwise: measure(startRedisServer),
    baselines: [
      {
        ...baseline,
        usage: command === 'get' ? 'redis-benchmark' : 'appendfsync always',
        target,
        start: measure((directory, data) => startRedis(baseline.program, directory, data)),
      },
    ],
  }
}

export const redisCases: readonly Case[] = [benchmarkCase('get', 0.8), benchmarkCase('set', 1)]
