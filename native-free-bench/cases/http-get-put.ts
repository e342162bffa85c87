/** One server over HTTP, compared with a fastify server that stores nothing. */
import { type Case, type Settings, scaled } from '../harness/case.ts'
import { Dataset } from '../load/dataset.ts'
import { httpGets, httpPuts } from '../load/http-requests.ts'
import { startFastify } from '../systems/fastify.ts'
import { type ServerLoad, underLoad } from '../systems/server-under-load.ts'
import { startServer } from '../systems/sunwise-servers.ts'

const dataOf = (settings: Settings): Dataset => new Dataset(scaled(10_000, settings))

function httpCase(name: string, title: string, requestsOf: typeof httpGets, target: number): Case {
  const loadOf = (settings: Settings): ServerLoad => ({
    requests: requestsOf(dataOf(settings)),
    inFlight: 64,
    roundMs: 2 * settings.roundMs,
    warmUpMs: 6 * settings.roundMs,
  })
  return {
    name,
    title,
    setup: '10K keys, one serving thread, 64 connections with keep-alive.',
    unit: 'op/s',
    estimatedSeconds: 30,
    sunwise: async (settings) => underLoad(await startServer(settings.directory, dataOf(settings)), loadOf(settings)),
    baselines: [
      {
        name: 'fastify',
        usage: 'stores nothing',
        target,
        start: async (settings) => underLoad(await startFastify(), loadOf(settings)),
      },
    ],
  }
}

export const httpGet = httpCase('http-get', 'One server, HTTP: read', httpGets, 0.85)
export const httpPut = httpCase('http-put', 'One server, HTTP: synced write', httpPuts, 0.6)
