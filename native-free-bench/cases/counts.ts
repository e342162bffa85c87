/**
 * The garbage and the peer messages of one request, summed over all threads of all nodes. Unlike
 * rates, these counts hardly depend on the machine.
 */
import { type Case, type Settings, scaled } from '../harness/case.ts'
import { Dataset } from '../load/dataset.ts'
import { httpGets, httpNewPuts, httpPuts } from '../load/http-requests.ts'
import { setPipelines } from '../load/redis-pipelines.ts'
import { CountedServers, garbage, peerMessages, type StartCounted } from '../systems/counted-servers.ts'
import { Cluster, startRedisServer } from '../systems/sunwise-servers.ts'

export type CountCase = Case & { readonly startServers: StartCounted }

const dataOf = (settings: Settings): Dataset => new Dataset(scaled(10_000, settings))

const redisSets: StartCounted = async (settings, environment, program) => {
  const data = dataOf(settings)
  const servers = await startRedisServer(settings.directory, data, environment, program)
  return { servers, members: [], ...setPipelines(data, 1, false) }
}

function http(size: number, requestsOf: typeof httpGets | typeof httpNewPuts, bucket = 'default'): StartCounted {
  return async (settings, environment, program) => {
    const data = dataOf(settings)
    const options = { size, program, environmentOf: () => environment }
    const cluster = await Cluster.start(settings.directory, data, bucket, options)
    return { servers: cluster, members: cluster.nodes, requests: requestsOf(data, undefined, bucket) }
  }
}

function countCase(
  name: string,
  work: string,
  startServers: StartCounted,
  limits: { readonly bytes?: number; readonly messages?: number },
): CountCase {
  return {
    name: `count-${name}`,
    title: `Garbage and messages: ${work}`,
    setup: '10K keys, 12 connections with 32 requests each, one shard per node. Garbage includes buffers.',
    unit: 'bytes/op',
    estimatedSeconds: 20,
    ...(limits.bytes && { limit: limits.bytes }),
    ...(limits.messages && { metricLimits: { [peerMessages]: limits.messages } }),
    startServers,
    async sunwise(settings) {
      const servers = await CountedServers.start(startServers, settings)
      const run = async () => {
        const { [garbage]: value, ...metrics } = await servers.count(2 * settings.roundMs)
        return { value: value!, metrics }
      }
      return { run, close: () => servers.close() }
    },
    baselines: [],
  }
}

export const countCases: readonly CountCase[] = [
  countCase('set', 'Redis SET on one node', redisSets, { bytes: 1000 }),
  countCase('get', 'read on three nodes', http(3, httpGets), { bytes: 1000 }),
  countCase('put', 'write on three nodes', http(3, httpPuts), { bytes: 4000, messages: 0.4 }),
  countCase('strong-put', 'strong write on three nodes', http(3, httpPuts, 'strong'), { bytes: 4000, messages: 0.4 }),
  countCase('strong-new', 'strong write of a new key on three nodes', http(3, httpNewPuts, 'strong'), {
    messages: 0.6,
  }),
  countCase('five-get', 'read on five nodes', http(5, httpGets), { messages: 0.3 }),
  countCase('five-put', 'write on five nodes', http(5, httpPuts), { messages: 1 }),
]
