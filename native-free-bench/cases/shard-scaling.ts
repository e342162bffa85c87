/**
 * How the throughput of one server grows with its shards. The load generators share the cores with
 * it, so the last doubling gains less than it would with clients on other machines.
 */
import { availableParallelism } from 'node:os'
import { ThreadLimits } from '../../src/config.ts'
import { type Case, type Measurement, type Start, scaled } from '../harness/case.ts'
import { closeAll, startAll } from '../harness/run-case.ts'
import { warmUpLimitsOf, warmUpUntilLevel } from '../harness/warm-up.ts'
import { Dataset, mixValueBytes } from '../load/dataset.ts'
import { inChild } from '../systems/child-process.ts'
import { startServer } from '../systems/sunwise-servers.ts'

const connectionsPerShard = 8
const depth = 32
const shardsPerGenerator = 2

/** Returns 1, 2, 4 and so on, and lastly one shard per core. A single core also gets two shards. */
export function shardCountsFor(cores: number): number[] {
  const most = Math.min(Math.max(2, cores), ThreadLimits.shardsMax)
  return [...Array.from({ length: Math.ceil(Math.log2(most)) }, (_, power) => 2 ** power), most]
}

const sum = (values: readonly number[]): number => values.reduce((total, value) => total + value, 0)

function withShards(shards: number): Start {
  return async (settings) => {
    const data = new Dataset(scaled(20_000, settings), mixValueBytes)
    const flags = [`--shards=${shards}`, `--memory=${Math.max(1024, 128 * shards)}mb`]
    const { ports, token, processes } = await startServer(settings.directory, data, 'token', flags)
    const count = Math.ceil(shards / shardsPerGenerator)
    const connections = Math.ceil((connectionsPerShard * shards) / count)
    const load = { ports, token, connections, inFlight: depth * connections, keys: data.count }
    const starts = Array.from(
      { length: count },
      (_, index) => () =>
        inChild('mix-generator', 'sendMix', { ...load, roundMs: 4 * settings.roundMs, startShare: index / count }),
    )
    const generators = await startAll(starts, settings).catch(async (error) => {
      await processes.close()
      throw error
    })
    const work = async (durationMs: number): Promise<number> =>
      sum(await Promise.all(generators.map((generator) => generator.work(durationMs))))
    const run = async (): Promise<Measurement> => {
      const [startMs, before] = [performance.now(), processes.cpuMicros()]
      const rates = await Promise.all(generators.map(async (generator) => (await generator.run()).value))
      const busyCores = (processes.cpuMicros() - before) / (1000 * (performance.now() - startMs))
      return { value: sum(rates), metrics: { shards, 'busy cores of the server': busyCores } }
    }
    const close = async (): Promise<void> => {
      await closeAll(generators)
      await processes.close()
    }
    return { warmUp: () => warmUpUntilLevel(processes, work, warmUpLimitsOf(settings)), run, close }
  }
}

const counts = shardCountsFor(availableParallelism())

export const shardScaling: Case = {
  name: 'shard-scaling',
  title: 'One server, HTTP: one shard per core, compared with fewer',
  setup:
    '20K keys of 1,000 bytes, 10 reads to 1 synced write. ' +
    `Each shard adds ${connectionsPerShard} connections with ${depth} requests in flight on each.`,
  unit: 'op/s',
  estimatedSeconds: 50 * counts.length,
  needsAllCores: true,
  sunwise: withShards(counts.at(-1)!),
  baselines: counts.slice(0, -1).map((shards) => ({
    name: 'Sunwise',
    usage: shards === 1 ? '1 shard' : `${shards} shards`,
    start: withShards(shards),
  })),
}
