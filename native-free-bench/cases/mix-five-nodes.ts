/**
 * The costs from which docs/operations/sizing.md computes the nodes for a large load. One warm cluster
 * serves the mix with each of the settings in turn.
 *
 * A request has no single price. Each turn of a thread has a fixed cost, which the requests of that turn
 * share. So every setting is measured twice: pipelined at full speed, and at a low fixed rate.
 */

import { createHistogram } from 'node:perf_hooks'
import type { Client, QuorumLevel } from '../../src/client/connect.ts'
import { connect } from '../harness/build.ts'
import { type Case, type Measurement, type Metrics, type Settings, type Start, scaled } from '../harness/case.ts'
import { threadMicrosOf, threadTimesOf } from '../harness/thread-times.ts'
import { closedLoop, openLoop } from '../load/calls.ts'
import { Dataset, isWriteOfMix, keyText, mixValueBytes } from '../load/dataset.ts'
import { httpMixRequest } from '../load/http-requests.ts'
import { fill } from '../systems/fill.ts'
import { readWork } from '../systems/node-usage.ts'
import { pipelined, sendChecked, serverCpu, unpipelined } from '../systems/server-under-load.ts'
import { untilAtRest, warmUp } from '../systems/steady-state.ts'
import { Cluster } from '../systems/sunwise-servers.ts'
import { fastify } from './mix.ts'

export const nodeThreadsCpu = 'node threads CPU µs/op'
export const compilerShare = "% more in V8's helpers"
export const peerBytes = 'peer bytes/op'
export const atLowRate = (metric: string): string => `${metric} at the low rate`
/** With more nodes than replicas, a node may receive requests for keys that it does not hold. */
export const sizingNodes = 5

export type MixSetting = {
  readonly usage: string
  /** Without levels, requests go to any node, as through a load balancer, and use the defaults. */
  readonly levels?: { readonly r: QuorumLevel; readonly w: QuorumLevel }
}

/** The first one is the case's own system, and the others are its baselines. */
export const mixSettings: readonly MixSetting[] = [
  { usage: 'any node, defaults' },
  { usage: 'client, defaults', levels: { r: 'prefer-quorum', w: 'prefer-quorum' } },
  { usage: 'client, R=1, W=all', levels: { r: 'one', w: 'all' } },
  { usage: 'client, R=1, W=quorum', levels: { r: 'one', w: 'quorum' } },
]

const lowPerSecond = 2000
const settleMsMax = 300_000

/** A cluster with its data, which sends the mix with any of the settings. */
class MixCluster {
  readonly #cluster: Cluster
  readonly #data: Dataset
  readonly #client: Client
  #sent = 0

  private constructor(cluster: Cluster, data: Dataset) {
    this.#cluster = cluster
    this.#data = data
    // A slow request must not end the measurement.
    this.#client = connect({ endpoints: cluster.origins, timeoutMs: 30_000 })
  }

  /** Fills the nodes, waits for their compactions, and warms up the code of all settings. */
  static async start(settings: Settings): Promise<MixCluster> {
    const { directory, roundMs } = settings
    const data = new Dataset(scaled(500_000, settings), mixValueBytes)
    // With one shard, the node thread would also serve the clients.
    const flagsOf = () => ['--shards=2', '--memory=256mb']
    const cluster = await Cluster.found(directory, { size: sizingNodes, flagsOf })
    const mix = new MixCluster(cluster, data)
    try {
      await fill(cluster.origins, data)
      await untilAtRest(cluster.nodes, 20 * roundMs, AbortSignal.timeout(settleMsMax))
      const sendAll = async (): Promise<void> => {
        for (const setting of mixSettings) await mix.send(setting, 6 * roundMs)
      }
      await warmUp(cluster.nodes, sendAll, AbortSignal.timeout(300 * roundMs))
      return mix
    } catch (error) {
      await mix.close()
      throw error
    }
  }

  /** Sends the mix at a fixed rate, or else pipelined at full speed. Returns the number of requests. */
  async send({ levels }: MixSetting, durationMs: number, perSecond?: number): Promise<number> {
    const [data, sentBefore] = [this.#data, this.#sent]
    const concurrency = perSecond === undefined ? pipelined : unpipelined
    if (levels === undefined) {
      const requests = () => httpMixRequest(data, data.nextIndex(), this.#sent++)
      await sendChecked({ ...concurrency, ports: this.#cluster.ports, requests }, durationMs, perSecond)
    } else {
      const call = () => this.#callClient(levels)
      if (perSecond === undefined) await closedLoop({ durationMs }, concurrency.inFlight, call)
      else await openLoop({ durationMs, perSecond }, concurrency.inFlight, createHistogram(), call)
    }
    return this.#sent - sentBefore
  }

  /** Like `send`, but returns the costs of one request. */
  async measure(setting: MixSetting, durationMs: number, perSecond?: number): Promise<Metrics> {
    const pids = this.#cluster.nodes.map(({ pid }) => pid)
    const bytesBefore = await this.#peerBytes()
    const [timesBefore, startMs] = [threadTimesOf(pids), performance.now()]
    const requests = await this.send(setting, durationMs, perSecond)
    const tookMs = performance.now() - startMs
    const { main, other, compiler } = threadMicrosOf(pids, timesBefore)
    return {
      'op/s': (1000 * requests) / tookMs,
      [serverCpu]: (main + other) / requests,
      [nodeThreadsCpu]: main / requests,
      [compilerShare]: (100 * compiler) / (main + other),
      [peerBytes]: ((await this.#peerBytes()) - bytesBefore) / requests,
    }
  }

  async close(): Promise<void> {
    await this.#client.close()
    await this.#cluster.processes.close()
  }

  async #callClient({ r, w }: NonNullable<MixSetting['levels']>): Promise<void> {
    const [data, index] = [this.#data, this.#data.nextIndex()]
    if (isWriteOfMix(this.#sent++)) await this.#client.put(keyText(index), data.value(index), { w })
    else data.checkLength((await this.#client.get(keyText(index), { r }))?.value?.length)
  }

  async #peerBytes(): Promise<number> {
    return (await Promise.all(this.#cluster.nodes.map(readWork))).reduce((sum, work) => sum + work.peerBytes, 0)
  }
}

/** The systems of one run share a cluster. */
const clusters = new WeakMap<Settings, Promise<MixCluster>>()

function sunwise(setting: MixSetting): Start {
  return async (settings) => {
    if (!clusters.has(settings)) clusters.set(settings, MixCluster.start(settings))
    const mix = await clusters.get(settings)!
    const run = async (): Promise<Measurement> => {
      const busy = await mix.measure(setting, 6 * settings.roundMs)
      const low = await mix.measure(setting, 4 * settings.roundMs, lowPerSecond)
      const ofLow = ['op/s', serverCpu, nodeThreadsCpu].map((metric) => [atLowRate(metric), low[metric]])
      return { value: busy[nodeThreadsCpu]!, metrics: { ...busy, ...Object.fromEntries(ofLow) } }
    }
    return { run, work: (durationMs) => mix.send(setting, durationMs), close: () => mix.close() }
  }
}

export const mixFiveNodes: Case = {
  name: 'mix-five-nodes',
  title: 'Five nodes: CPU time of the node threads, 1 KB, 10 reads to 1 write',
  setup:
    '500K keys of 1,000 bytes, uniform and mostly in tables, 10 reads to 1 synced write. Warm nodes with two shards and 256 MiB each. ' +
    "384 requests are in flight. They go to any node over 12 connections, or through `sunwise/client` to a replica. The times leave out V8's helper threads. " +
    'Fastify has 64 connections with one request each.',
  unit: 'µs/op',
  estimatedSeconds: 450,
  sunwise: sunwise(mixSettings[0]!),
  baselines: [
    ...mixSettings.slice(1).map((setting) => ({ name: 'Sunwise', usage: setting.usage, start: sunwise(setting) })),
    fastify(2.5),
  ],
}
