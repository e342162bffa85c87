/**
 * What three nodes cost from no load to full load, compared with three etcd members. At a low rate,
 * requests share no wake-up, message or sync, so each costs several times as much as at the peak.
 */

import { setTimeout as delay } from 'node:timers/promises'
import { type Case, type Measurement, type Settings, type Start, type System, scaled } from '../harness/case.ts'
import { warmUpLimitsOf } from '../harness/warm-up.ts'
import { Dataset, isWriteOfMix, mixValueBytes } from '../load/dataset.ts'
import { httpGets, httpPuts } from '../load/http-requests.ts'
import type { LoadOptions } from '../load/socket-load.ts'
import { putMethod, putRequest, rangeMethod, rangeRequest, startEtcd } from '../systems/etcd.ts'
import { type Servers, sendChecked, unpipelined, warmUpWith } from '../systems/server-under-load.ts'
import { Cluster, type ClusterOptions } from '../systems/sunwise-servers.ts'

/** Requests per second. */
export const fixedRates = [0, 400, 1100]
export const coresAt = (perSecond: number): string => `busy cores at ${perSecond}/s`
export const strongUsage = 'strong bucket'
export const mergingUsage = 'merging bucket'

const dataOf = (settings: Settings): Dataset => new Dataset(scaled(2000, settings), mixValueBytes)

const mixOf = (gets: readonly Uint8Array[], puts: readonly Uint8Array[]): Uint8Array[] =>
  gets.map((get, call) => (isWriteOfMix(call) ? puts[call]! : get))

/** Starts servers with their data, and returns the requests of the mix for them. */
export type StartMix = (settings: Settings) => Promise<Mix>

type Mix = { readonly servers: Servers; readonly load: Pick<LoadOptions, 'requests' | 'grpcMethodOf'> }

function atEachRate({ servers: { ports, processes }, load }: Mix, settings: Settings): System {
  const { roundMs } = settings
  const options = { ...load, ...unpipelined, ports }
  const send = async (durationMs: number, rate?: number) => {
    const before = processes.cpuMicros()
    const { responses, perSecond } = await sendChecked(options, durationMs, rate)
    return { micros: (processes.cpuMicros() - before) / responses, perSecond }
  }
  const busyCores = async (rate: number): Promise<number> => {
    // Counts per request, so that servers which fall behind the rate do not look cheaper.
    if (rate > 0) return (rate * (await send(5 * roundMs, rate)).micros) / 1e6
    const [startMs, before] = [performance.now(), processes.cpuMicros()]
    await delay(8 * roundMs)
    return (processes.cpuMicros() - before) / (1000 * (performance.now() - startMs))
  }
  const run = async (): Promise<Measurement> => {
    const metrics: Record<string, number> = {}
    // The rates rise, so that the work that the peak leaves behind does not count for a low rate.
    for (const rate of fixedRates) metrics[coresAt(rate)] = await busyCores(rate)
    // Linux counts in steps of 10 ms, which a shorter smoke run may not reach.
    const peak = await send(Math.max(500, 3 * roundMs))
    return { value: peak.micros, metrics: { ...metrics, 'op/s': peak.perSecond } }
  }
  const warmUp = () => warmUpWith(processes, options, warmUpLimitsOf(settings))
  return { warmUp, run, close: () => processes.close() }
}

type Bucket = 'default' | 'strong' | 'merging'

export function sunwiseMix(bucket: Bucket, options: ClusterOptions): StartMix {
  return async (settings) => {
    const data = dataOf(settings)
    const cluster = await Cluster.found(settings.directory, options)
    await cluster.load(data, bucket, bucket === 'merging' ? { conflict: 'merge' } : undefined)
    const requests = mixOf(httpGets(data, undefined, bucket), httpPuts(data, undefined, bucket))
    return { servers: cluster, load: { requests } }
  }
}

export const etcdMix: StartMix = async (settings) => {
  const data = dataOf(settings)
  const gets = Array.from(data.sample, (index) => rangeRequest(index, false))
  const puts = new Set(Array.from(data.sample, (index) => putRequest(data, index)))
  const load: Mix['load'] = {
    requests: mixOf(gets, [...puts]),
    grpcMethodOf: (request) => (puts.has(request) ? putMethod : rangeMethod),
  }
  return { servers: await startEtcd(settings.directory, data), load }
}

function sunwise(bucket: Bucket): Start {
  const start = sunwiseMix(bucket, { flagsOf: () => ['--shards=2', '--memory=1gb'] })
  return async (settings) => atEachRate(await start(settings), settings)
}

const etcd: Start = async (settings) => atEachRate(await etcdMix(settings), settings)

export const mixRates: Case = {
  name: 'mix-rates',
  title: 'Three nodes: CPU time from no load to the peak, 1 KB, 10 reads to 1 write',
  setup:
    '2K keys of 1,000 bytes in memory, 10 reads to 1 synced write. Two shards per node, no pipelining. ' +
    'The peak has 64 requests in flight. The times include all threads.',
  unit: 'µs/op',
  estimatedSeconds: 560,
  sunwise: sunwise('default'),
  baselines: [
    { name: 'Sunwise', usage: strongUsage, start: sunwise('strong') },
    { name: 'Sunwise', usage: mergingUsage, start: sunwise('merging') },
    { name: 'etcd', usage: 'gRPC, linearizable', program: 'etcd', start: etcd },
  ],
}
