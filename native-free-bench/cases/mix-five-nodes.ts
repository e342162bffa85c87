/**
 * The costs from which docs/operations/sizing.md computes the nodes for a large load. One warm
 * cluster serves the mix with each of the settings in turn. As with a billion keys, nearly every
 * request finds its key only in a table, and that table is not in the page cache.
 *
 * A request has no single price. Each turn of a thread has a fixed cost, which the requests of that
 * turn share. So every setting is measured twice: pipelined at full speed, and at a low fixed rate.
 */

import { createHistogram } from 'node:perf_hooks'
import type { Client, QuorumLevel } from '../../src/client/connect.ts'
import { connect } from '../harness/build.ts'
import {
  type Case,
  type Measurement,
  type Metrics,
  type Settings,
  type Start,
  scaled,
  type WarmUp,
} from '../harness/case.ts'
import { checkCold, deviceBytes, keepTablesEvicted, machineDeviceReads } from '../harness/page-cache.ts'
import { threadMicrosOf, threadTimesOf } from '../harness/thread-times.ts'
import { warmUpLimitsOf, warmUpUntilLevel } from '../harness/warm-up.ts'
import { closedLoop, openLoop } from '../load/calls.ts'
import { Dataset, isWriteOfMix, keyText, mixValueBytes } from '../load/dataset.ts'
import { httpMixRequest } from '../load/http-requests.ts'
import { fill, putAll } from '../systems/fill.ts'
import { type NodeWork, readWork, workBetween } from '../systems/node-usage.ts'
import { pipelined, sendChecked, serverCpu, unpipelined } from '../systems/server-under-load.ts'
import { untilAtRest } from '../systems/steady-state.ts'
import { Cluster } from '../systems/sunwise-servers.ts'
import { fastify } from './mix.ts'

export const nodeThreadsCpu = 'node threads CPU µs/op'
export const compilerShare = "% more in V8's helpers"
export const peerBytes = 'peer bytes/op'
export const deviceReads = 'device reads/op'
export const atLowRate = (metric: string): string => `${metric} at the low rate`
/** With more nodes than replicas, a node may receive requests for keys that it does not hold. */
const sizingNodes = 5

const keysOfBucket = { default: 220_000, strong: 110_000 }

export type MixSetting = {
  readonly usage: string
  readonly bucket: keyof typeof keysOfBucket
  /** The options of `sunwise/client`. Without them, requests go to any node, as through a load balancer. */
  readonly levels?: { readonly r?: QuorumLevel; readonly w?: QuorumLevel }
}

/** The first one is the case's own system, and the others are its baselines. */
export const mixSettings: readonly MixSetting[] = [
  { usage: 'any node, defaults', bucket: 'default' },
  { usage: 'client, defaults', bucket: 'default', levels: {} },
  { usage: 'client, strong bucket', bucket: 'strong', levels: {} },
  { usage: 'client, R=1, W=all', bucket: 'default', levels: { r: 'one', w: 'all' } },
  { usage: 'client, R=1, W=quorum', bucket: 'default', levels: { r: 'one', w: 'quorum' } },
]

const lowPerSecond = 2000
const settleMsMax = 300_000
/** Large records that are written last, and push all others out of the nodes' memory. */
const filler = { count: 2000, valueBytes: 100_000 }

/**
 * Chooses among the records of one bucket. Reads take the even ones and writes the odd ones, each
 * in a scattered cycle. Random keys of so few would often be in memory, because of an earlier
 * request.
 */
class ColdKeys {
  readonly #pairs: number
  #reads = 0
  #writes = 0

  constructor(count: number) {
    this.#pairs = count / 2
  }

  next(isWrite: boolean): number {
    // Multiplying by a prime permutes the numbers.
    const pair = ((isWrite ? this.#writes++ : this.#reads++) * 15_485_863) % this.#pairs
    return 2 * pair + Number(isWrite)
  }
}

/** A cluster with its data, which sends the mix with any of the settings. */
class MixCluster {
  readonly #cluster: Cluster
  readonly #settings: Settings
  readonly #data = new Dataset(1, mixValueBytes)
  readonly #keys = new Map<string, ColdKeys>()
  readonly #client: Client
  #sent = 0
  #warmUp: Promise<WarmUp> | undefined

  private constructor(cluster: Cluster, settings: Settings) {
    this.#cluster = cluster
    this.#settings = settings
    // A slow request must not end the measurement.
    this.#client = connect({ endpoints: cluster.origins, timeoutMs: 30_000 })
  }

  /** Fills the nodes, and waits for their compactions. */
  static async start(settings: Settings): Promise<MixCluster> {
    const { directory, roundMs } = settings
    // With one shard, the node thread would also serve the clients.
    // The scrub is off, because its reads would count as those of the requests.
    const flagsOf = () => ['--shards=2', '--memory=160mb', '--scrub-rate=0']
    const cluster = await Cluster.found(directory, { size: sizingNodes, flagsOf })
    const mix = new MixCluster(cluster, settings)
    try {
      await mix.#fill()
      await untilAtRest(cluster.nodes, 12 * roundMs, AbortSignal.timeout(settleMsMax))
      return mix
    } catch (error) {
      await mix.close()
      throw error
    }
  }

  /** Warms up the code of all settings, once. Each step sends them all in turn. */
  warmUp(): Promise<WarmUp> {
    const { nodes, processes } = this.#cluster
    const sendAll = async (stepMs: number): Promise<number> => {
      using _eviction = keepTablesEvicted(nodes.map(({ directory }) => directory))
      let requests = 0
      for (const setting of mixSettings) requests += await this.send(setting, stepMs / 3)
      return requests
    }
    this.#warmUp ??= warmUpUntilLevel(processes, sendAll, warmUpLimitsOf(this.#settings))
    return this.#warmUp
  }

  /** Sends the mix at a fixed rate, or else pipelined at full speed. Returns the number of requests. */
  async send({ bucket, levels }: MixSetting, durationMs: number, perSecond?: number): Promise<number> {
    const [data, sentBefore] = [this.#data, this.#sent]
    const nextIndex = (): number => this.#keys.get(bucket)!.next(isWriteOfMix(this.#sent))
    const concurrency = perSecond === undefined ? pipelined : unpipelined
    if (levels === undefined) {
      const requests = () => httpMixRequest(data, nextIndex(), this.#sent++)
      await sendChecked({ ...concurrency, ports: this.#cluster.ports, requests }, durationMs, perSecond)
    } else {
      const call = () => this.#callClient(bucket, nextIndex(), levels)
      if (perSecond === undefined) await closedLoop({ durationMs }, concurrency.inFlight, call)
      else await openLoop({ durationMs, perSecond }, concurrency.inFlight, createHistogram(), call)
    }
    return this.#sent - sentBefore
  }

  /** Like `send`, but with cold tables. Returns the costs of one request. */
  async measure(setting: MixSetting, durationMs: number, perSecond?: number): Promise<Metrics> {
    const { nodes } = this.#cluster
    const pids = nodes.map(({ pid }) => pid)
    using _eviction = keepTablesEvicted(nodes.map(({ directory }) => directory))
    const [workBefore, readsBefore] = [await Promise.all(nodes.map(readWork)), machineDeviceReads()]
    const [timesBefore, startMs] = [threadTimesOf(pids), performance.now()]
    const requests = await this.send(setting, durationMs, perSecond)
    const tookMs = performance.now() - startMs
    const { main, other, compiler } = threadMicrosOf(pids, timesBefore)
    const work = (await Promise.all(nodes.map(readWork))).map((after, node) => workBetween(workBefore[node], after))
    const perRequest = (figure: keyof NodeWork): number => work.reduce((sum, own) => sum + own[figure], 0) / requests
    return {
      'op/s': (1000 * requests) / tookMs,
      [serverCpu]: (main + other) / requests,
      [nodeThreadsCpu]: main / requests,
      [compilerShare]: (100 * compiler) / (main + other),
      [peerBytes]: perRequest('peerBytes'),
      [deviceBytes]: perRequest('deviceReadBytes'),
      [deviceReads]: (machineDeviceReads() - readsBefore) / requests,
      'confirmations by dots/op': perRequest('confirmedByDots'),
    }
  }

  async close(): Promise<void> {
    await this.#client.close()
    await this.#cluster.processes.close()
  }

  async #fill(): Promise<void> {
    for (const [bucket, keys] of Object.entries(keysOfBucket)) {
      const data = new Dataset(scaled(keys, this.#settings), mixValueBytes)
      await fill(this.#cluster.origins, data, () => bucket)
      this.#keys.set(bucket, new ColdKeys(data.count))
    }
    const fillers = new Dataset(this.#settings.isSmoke ? 1 : filler.count, filler.valueBytes)
    for (const batch of fillers.batches(20)) {
      const indexes = batch.map((index) => keysOfBucket.default + index)
      await putAll(this.#client, 'default', fillers, indexes)
    }
  }

  async #callClient(name: string, index: number, { r, w }: NonNullable<MixSetting['levels']>): Promise<void> {
    const [data, bucket] = [this.#data, this.#client.bucket(name)]
    if (isWriteOfMix(this.#sent++)) await bucket.put(keyText(index), data.value(index), { w })
    else data.checkLength((await bucket.get(keyText(index), { r }))?.value?.length)
  }
}

/** The systems of one run share a cluster. */
const clusters = new WeakMap<Settings, Promise<MixCluster>>()

function sunwise(setting: MixSetting): Start {
  return async (settings) => {
    if (!clusters.has(settings)) clusters.set(settings, MixCluster.start(settings))
    const mix = await clusters.get(settings)!
    const run = async (): Promise<Measurement> => {
      const busy = await mix.measure(setting, 4 * settings.roundMs)
      const low = await mix.measure(setting, 3 * settings.roundMs, lowPerSecond)
      for (const metrics of [busy, low]) checkCold(metrics, settings)
      const ofLow = ['op/s', serverCpu, nodeThreadsCpu].map((metric) => [atLowRate(metric), low[metric]])
      return { value: busy[nodeThreadsCpu]!, metrics: { ...busy, ...Object.fromEntries(ofLow) } }
    }
    const work = (durationMs: number): Promise<number> => mix.send(setting, durationMs)
    return { warmUp: () => mix.warmUp(), run, work, close: () => mix.close() }
  }
}

export const mixFiveNodes: Case = {
  name: 'mix-five-nodes',
  title: 'Five nodes: CPU time of the node threads, 1 KB from disk, 10 reads to 1 write',
  setup:
    '220K available and 110K strong keys of 1,000 bytes in tables, which are evicted from the page cache about twice a second. ' +
    '10 reads to 1 synced write, of different keys. Warm nodes with two shards and 160 MiB each, without a scrub. ' +
    "384 requests are in flight. They go to any node over 12 connections, or through `sunwise/client` to a replica. The times leave out V8's helper threads. " +
    'Fastify has 64 connections with one request each.',
  unit: 'µs/op',
  estimatedSeconds: 400,
  sunwise: sunwise(mixSettings[0]!),
  baselines: [
    ...mixSettings.slice(1).map((setting) => ({ name: 'Sunwise', usage: setting.usage, start: sunwise(setting) })),
    fastify(2.5),
  ],
}
