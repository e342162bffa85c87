/** The loads whose garbage `tools/profile.ts` counts, and test/process/clients/garbage.test.ts limits. */
import { Dataset } from '../load/dataset.ts'
import { httpGets, httpNewPuts, httpPuts } from '../load/http-requests.ts'
import { redisSets } from '../load/redis-requests.ts'
import type { StartCounted } from './counted-servers.ts'
import { Cluster, startRedisServer } from './sunwise-servers.ts'

/** With far fewer keys, the writes in flight would conflict, and need a second pass. */
const keys = 10_000

const redis: StartCounted = async (settings, environment, program) => {
  const data = new Dataset(keys)
  const servers = await startRedisServer(settings.directory, data, { env: environment, program })
  return { servers, members: [], ...redisSets(data) }
}

function http(size: number, requestsOf: typeof httpGets | typeof httpNewPuts, bucket = 'default'): StartCounted {
  return async (settings, environment, program) => {
    const data = new Dataset(keys)
    const options = { size, program, environmentOf: () => environment }
    const cluster = await Cluster.start(settings.directory, data, bucket, options)
    return { servers: cluster, members: cluster.nodes, requests: requestsOf(data, undefined, bucket) }
  }
}

export const countedLoads: Readonly<Record<string, StartCounted>> = {
  set: redis,
  get: http(3, httpGets),
  put: http(3, httpPuts),
  'strong-put': http(3, httpPuts, 'strong'),
  'strong-new': http(3, httpNewPuts, 'strong'),
  'five-get': http(5, httpGets),
  'five-put': http(5, httpPuts),
}
