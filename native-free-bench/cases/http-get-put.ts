/**
 * One server over HTTP, compared with a fastify server that stores nothing, and with itself under
 * TLS. Every request has a token.
 */

import { type Case, type Settings, type System, scaled } from '../harness/case.ts'
import { warmUpLimitsOf } from '../harness/warm-up.ts'
import { Dataset, defaultValueBytes } from '../load/dataset.ts'
import { httpGets, httpPuts } from '../load/http-requests.ts'
import { startFastify } from '../systems/fastify.ts'
import { type Servers, underLoad, unpipelined } from '../systems/server-under-load.ts'
import { oneShard, type Security, startServer, type Tuning } from '../systems/sunwise-servers.ts'

type Work = Pick<Case, 'name' | 'title' | 'setup'> & {
  readonly tuning: Tuning
  readonly requestsOf: typeof httpGets
  readonly target: number
}

export function httpCase({ requestsOf, target, tuning, ...description }: Work): Case {
  const dataOf = (settings: Settings): Dataset => new Dataset(scaled(10_000, settings))
  const measure = (servers: Servers, settings: Settings): System =>
    underLoad(servers, {
      ...unpipelined,
      requests: requestsOf(dataOf(settings), servers.token),
      roundMs: 2 * settings.roundMs,
      warmUp: warmUpLimitsOf(settings),
    })
  const sunwise = (security: Security) => async (settings: Settings) =>
    measure(await startServer(settings.directory, dataOf(settings), security, tuning), settings)
  return {
    ...description,
    unit: 'op/s',
    estimatedSeconds: 100,
    sunwise: sunwise('token'),
    baselines: [
      {
        name: 'fastify',
        usage: 'stores nothing',
        target,
        start: async (settings) => measure(await startFastify(defaultValueBytes), settings),
      },
      { name: 'Sunwise', usage: 'TLS', start: sunwise('token and TLS') },
    ],
  }
}

const oneThread = {
  tuning: oneShard,
  setup: '10K keys, one serving thread, 64 connections with keep-alive, a token on every request.',
}

export const httpReads = { requestsOf: httpGets, target: 1.8 }

export const httpGet = httpCase({
  ...oneThread,
  ...httpReads,
  name: 'http-get',
  title: 'One server, HTTP: read',
})

export const httpPut = httpCase({
  ...oneThread,
  name: 'http-put',
  title: 'One server, HTTP: synced write',
  requestsOf: httpPuts,
  target: 1.4,
})
