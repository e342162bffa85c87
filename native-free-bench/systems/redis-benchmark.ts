/** Measures a server with `redis-benchmark`, which exits with an error at the first error reply. */

import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import type { Measurement, System } from '../harness/case.ts'
import { warmUpUntilLevel } from '../harness/warm-up.ts'
import type { Dataset } from '../load/dataset.ts'
import { fixedWindow } from '../load/redis-calls.ts'
import { checkNoMisses } from './redis.ts'
import { type ServerLoad, type Servers, serverCpu } from './server-under-load.ts'

export type BenchmarkLoad = Pick<ServerLoad, 'roundMs' | 'warmUp'> & {
  /** `script` is a rate limit in Lua. */
  readonly command: 'get' | 'set' | 'script'
  readonly connections: number
  /** Commands in a pipeline. */
  readonly depth: number
  readonly data: Dataset
}

/** The program measures whole milliseconds, so fewer requests may seem to take no time. */
const requestsMin = 5000
const timeoutMs = 120_000

export function underRedisBenchmark({ ports, processes }: Servers, load: BenchmarkLoad): System {
  const { command, connections, depth, data } = load
  let perSecond = 0
  // The program takes a number of requests, so the previous rate sets the duration.
  const send = async (durationMs: number): Promise<Measurement & { requests: number }> => {
    const pipelines = Math.ceil(Math.max(requestsMin, (perSecond * durationMs) / 1000) / depth)
    const requests = depth * Math.max(connections, pipelines)
    const flags = { p: ports[0], c: connections, P: depth, n: requests, r: data.count, d: data.valueBytes }
    const args = ['--csv', ...Object.entries(flags).flatMap(([name, value]) => [`-${name}`, String(value)])]
    args.push(...(command === 'script' ? ['EVAL', fixedWindow, '1', 'limit:__rand_int__'] : ['-t', command]))
    const before = processes.cpuMicros()
    const { stdout } = await promisify(execFile)('redis-benchmark', args, { timeout: timeoutMs })
    const serverMicros = processes.cpuMicros() - before
    const [names, row] = stdout.split('\n').map((line) => line.slice(1, -1).split('","'))
    const column = (name: string): number => Number(row![names!.indexOf(name)])
    perSecond = column('rps')
    const latency = { 'p50 ms at full load': column('p50_latency_ms'), 'p99 ms at full load': column('p99_latency_ms') }
    return { requests, value: perSecond, metrics: { ...latency, [serverCpu]: serverMicros / requests } }
  }
  // Several short runs keep to the duration even if the rate changes.
  const work = async (durationMs: number): Promise<number> => {
    const endMs = performance.now() + durationMs
    let requests = 0
    while (performance.now() < endMs) requests += (await send(load.roundMs / 3)).requests
    return requests
  }
  const run = async (): Promise<Measurement> => {
    const { requests: _, ...measurement } = await send(load.roundMs)
    if (command === 'get') await checkNoMisses(ports[0]!)
    return measurement
  }
  return { warmUp: () => warmUpUntilLevel(processes, work, load.warmUp), run, work, close: () => processes.close() }
}
