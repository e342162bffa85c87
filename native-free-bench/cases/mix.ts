/**
 * The mix on three nodes. The servers share the cores with the load generator, so CPU time says
 * more than the peak rate does.
 */

import { type Baseline, type Case, type Settings, type Start, scaled, type WarmUp } from '../harness/case.ts'
import { warmUpLimitsOf, warmUpUntilLevel } from '../harness/warm-up.ts'
import { Dataset, mixValueBytes } from '../load/dataset.ts'
import { httpMix } from '../load/http-requests.ts'
import { percentBelowMs } from '../load/latency.ts'
import { startFastify } from '../systems/fastify.ts'
import {
  type Concurrency,
  pipelined,
  type Servers,
  sendChecked,
  serverCpu,
  unpipelined,
} from '../systems/server-under-load.ts'
import { Cluster } from '../systems/sunwise-servers.ts'
import { timingOf } from './cluster-get-put.ts'

export const latencyPerSecond = 2000

const mix = '200K keys of 1,000 bytes in memory, zipfian, 10 reads to 1 synced write.'
const connections = 'Sunwise has 12 connections with 32 requests each, fastify 64 connections with one.'

const dataOf = (settings: Settings): Dataset => new Dataset(scaled(200_000, settings), mixValueBytes, 'zipfian')

class MixLoad {
  readonly #servers: Servers
  readonly #requests: readonly Uint8Array[]
  /** Each run continues the sample. Otherwise a short one would always use the same few keys. */
  #sent = 0

  constructor(servers: Servers, data: Dataset) {
    this.#servers = servers
    this.#requests = httpMix(data)
  }

  static async ofCluster(settings: Settings): Promise<MixLoad> {
    const data = dataOf(settings)
    return new MixLoad(
      await Cluster.start(settings.directory, data, 'default', { flagsOf: () => ['--memory=1gb'] }),
      data,
    )
  }

  /** Returns the result, and the CPU time per request. */
  async send(concurrency: Concurrency, durationMs: number, perSecond?: number) {
    const { ports, processes } = this.#servers
    const requests = () => this.#requests[this.#sent++ % this.#requests.length]!
    const [sent, before] = [this.#sent, processes.cpuMicros()]
    for (;;) {
      const result = await sendChecked({ ...concurrency, ports, requests }, durationMs, perSecond)
      const micros = processes.cpuMicros() - before
      // Linux counts in steps of 10 ms, which a smoke run may not reach.
      if (micros > 0) return { ...result, micros: micros / (this.#sent - sent) }
    }
  }

  /** Returns the number of requests. */
  async work(concurrency: Concurrency, durationMs: number): Promise<number> {
    const sent = this.#sent
    await this.send(concurrency, durationMs)
    return this.#sent - sent
  }

  warmUp(concurrency: Concurrency, settings: Settings): Promise<WarmUp> {
    const work = (durationMs: number): Promise<number> => this.work(concurrency, durationMs)
    return warmUpUntilLevel(this.#servers.processes, work, warmUpLimitsOf(settings))
  }

  readonly close = (): Promise<void> => this.#servers.processes.close()
}

/** Measures the CPU time of all threads of the servers. */
function cpuTime(start: (settings: Settings) => Promise<MixLoad>, concurrency: Concurrency): Start {
  return async (settings) => {
    const load = await start(settings)
    const run = async () => {
      const { micros, perSecond } = await load.send(concurrency, timingOf(settings).roundMs)
      return { value: micros, metrics: { 'op/s': perSecond } }
    }
    const warmUp = () => load.warmUp(concurrency, settings)
    return { warmUp, run, work: (durationMs) => load.work(concurrency, durationMs), close: load.close }
  }
}

export function fastify(target: number): Baseline {
  const start = async (settings: Settings) => new MixLoad(await startFastify(mixValueBytes), dataOf(settings))
  return { name: 'bare fastify', usage: 'stores nothing', target, start: cpuTime(start, unpipelined) }
}

export const mixCpu: Case = {
  name: 'mix-cpu',
  title: 'Three nodes: CPU time, 1 KB, 10 reads to 1 write, pipelined',
  setup: `${mix} The time is that of all three nodes, with one shard each. ${connections}`,
  unit: 'µs/op',
  estimatedSeconds: 90,
  sunwise: cpuTime(MixLoad.ofCluster, pipelined),
  baselines: [fastify(1)],
}

export const mixCpuUnpipelined: Case = {
  name: 'mix-cpu-unpipelined',
  title: 'Three nodes: CPU time, 1 KB, 10 reads to 1 write, not pipelined',
  setup: `${mix} The time is that of all three nodes, with one shard each. 64 connections with one request each.`,
  unit: 'µs/op',
  estimatedSeconds: 90,
  sunwise: cpuTime(MixLoad.ofCluster, unpipelined),
  baselines: [fastify(1 / 2.8)],
}

export const mixLatency: Case = {
  name: 'mix-latency',
  title: 'Three nodes: latency at 2,000 requests per second, 1 KB, 10 reads to 1 write',
  setup: `${mix} One shard per node, no pipelining. Latency counts from the time when a request was due.`,
  unit: '% below 1 ms',
  estimatedSeconds: 70,
  limit: 80,
  async sunwise(settings) {
    const load = await MixLoad.ofCluster(settings)
    const { roundMs } = timingOf(settings)
    const run = async () => {
      const { latency, micros } = await load.send(unpipelined, 2 * roundMs, latencyPerSecond)
      const [p50, p99] = [latency.percentile(50) / 1e6, latency.percentile(99) / 1e6]
      const metrics = { 'p50 ms': p50, 'p99 ms': p99, [serverCpu]: micros }
      return { value: percentBelowMs(latency, 1), metrics }
    }
    return { warmUp: () => load.warmUp(unpipelined, settings), run, close: load.close }
  },
  baselines: [],
}
