/**
 * One server over HTTP, compared with a fastify server that stores nothing, and with itself under
 * TLS. Every request has a token.
 */
import { type Case, type Settings, type System, scaled } from '../harness/case.ts'
import { Dataset, defaultValueBytes, mixValueBytes } from '../load/dataset.ts'
import { httpGets, httpMix, httpPuts } from '../load/http-requests.ts'
import { startFastify } from '../systems/fastify.ts'
import { type Concurrency, pipelined, type Servers, underLoad, unpipelined } from '../systems/server-under-load.ts'
import { type Security, startServer } from '../systems/sunwise-servers.ts'

type Work = Pick<Case, 'name' | 'title' | 'setup'> & {
  readonly requestsOf: typeof httpGets
  readonly valueBytes: number
  /** For Sunwise. fastify always gets `unpipelined`. */
  readonly concurrency: Concurrency
  readonly target: number
}

function httpCase({ requestsOf, valueBytes, concurrency, target, ...description }: Work): Case {
  const dataOf = (settings: Settings): Dataset => new Dataset(scaled(10_000, settings), valueBytes)
  const measure = (servers: Servers, settings: Settings, concurrency: Concurrency): System =>
    underLoad(servers, {
      ...concurrency,
      requests: requestsOf(dataOf(settings), servers.token),
      roundMs: 2 * settings.roundMs,
      warmUpMs: 6 * settings.roundMs,
    })
  const sunwise = (security: Security) => async (settings: Settings) =>
    measure(await startServer(settings.directory, dataOf(settings), security), settings, concurrency)
  return {
    ...description,
    unit: 'op/s',
    estimatedSeconds: 45,
    sunwise: sunwise('token'),
    baselines: [
      {
        name: 'fastify',
        usage: 'stores nothing',
        target,
        start: async (settings) => measure(await startFastify(valueBytes), settings, unpipelined),
      },
      { name: 'Sunwise', usage: 'TLS', start: sunwise('token and TLS') },
    ],
  }
}

const small = {
  setup: '10K keys, one serving thread, 64 connections with keep-alive, a token on every request.',
  valueBytes: defaultValueBytes,
  concurrency: unpipelined,
}

export const httpGet = httpCase({
  ...small,
  name: 'http-get',
  title: 'One server, HTTP: read',
  requestsOf: httpGets,
  target: 1.8,
})

export const httpPut = httpCase({
  ...small,
  name: 'http-put',
  title: 'One server, HTTP: synced write',
  requestsOf: httpPuts,
  target: 1.4,
})

export const httpPipelined = httpCase({
  name: 'http-pipelined',
  title: 'One server, pipelined HTTP: 10 reads to 1 synced write',
  setup:
    '10K keys, values of 1,000 bytes, one serving thread, a token on every request. ' +
    'Sunwise has 12 connections with 32 requests each, fastify 64 connections with one.',
  requestsOf: httpMix,
  valueBytes: mixValueBytes,
  concurrency: pipelined,
  target: 4,
})
