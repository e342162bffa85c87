import { type Case, type Settings, type Start, scaled } from '../harness/case.ts'
import { isOnPath, programVersion } from '../harness/machine.ts'
import { warmUpLimitsOf } from '../harness/warm-up.ts'
import { Dataset } from '../load/dataset.ts'
import { type RedisProgram, startRedis } from '../systems/redis.ts'
import { type BenchmarkLoad, underRedisBenchmark } from '../systems/redis-benchmark.ts'
import type { Servers } from '../systems/server-under-load.ts'
import { oneShard, startRedisServer, type Tuning } from '../systems/sunwise-servers.ts'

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

export const redisBaseline = baselineOf('6.2')
const titles = { get: 'GET', set: 'synced SET' }

type Work = Pick<Case, 'name' | 'title' | 'setup'> &
  Pick<BenchmarkLoad, 'command' | 'depth'> & { readonly target: number; readonly tuning: Tuning }

export function redisCase({ command, depth, target, tuning, ...description }: Work): Case {
  const measure =
    (start: StartServers): Start =>
    async (settings) => {
      const data = dataOf(settings)
      const timing = { roundMs: 2 * settings.roundMs, warmUp: warmUpLimitsOf(settings) }
      const servers = await start(settings.directory, data)
      return underRedisBenchmark(servers, { ...timing, command, connections, depth, data })
    }
  return {
    ...description,
    unit: 'op/s',
    estimatedSeconds: 65,
    program: 'redis-benchmark',
    sunwise: measure((directory, data) => startRedisServer(directory, data, { tuning })),
    baselines: [
      {
        ...redisBaseline,
        usage: command === 'get' ? 'redis-benchmark' : 'appendfsync always',
        target,
        start: measure((directory, data) => startRedis(redisBaseline.program, directory, data)),
      },
    ],
  }
}

function pipelinedCase(command: keyof typeof titles, target: number): Case {
  const depth = 16
  return redisCase({
    name: `redis-${command}-${depth}`,
    title: `Redis protocol: ${titles[command]}, pipelines of ${depth}`,
    setup: `redis-benchmark with ${connections} connections, 100K random keys, one serving thread.`,
    command,
    depth,
    target,
    tuning: oneShard,
  })
}

export const redisCases: readonly Case[] = [pipelinedCase('get', 0.8), pipelinedCase('set', 1)]
