/**
 * The calls that the guides teach, for the table of the README. Sunwise gets no option but its
 * directory and its addresses, so it chooses its shards as it does for a new user.
 */
import { type Case, type Settings, type Start, scaled } from '../harness/case.ts'
import { warmUpLimitsOf } from '../harness/warm-up.ts'
import { inChild } from '../systems/child-process.ts'
import { underLoad, unpipelined } from '../systems/server-under-load.ts'
import { noTuning } from '../systems/sunwise-servers.ts'
import { httpCase, httpReads } from './http-get-put.ts'
import { etcdMix, type StartMix, sunwiseMix } from './mix-rates.ts'
import { redisCase } from './redis.ts'
import { rocksdbSyncedPut, writers } from './synced-put.ts'

const optionsOf = (settings: Settings) => ({ ...settings, keys: scaled(300_000, settings), inFlight: writers })

const everydayGet: Case = {
  name: 'everyday-get',
  title: 'Default settings, in the process: read',
  setup: 'Default settings. 300K strings in memory, one `(await get(key)).text()` at a time.',
  unit: 'op/s',
  estimatedSeconds: 20,
  sunwise: (settings) => inChild('sunwise-library', 'getText', optionsOf(settings)),
  baselines: [
    { name: 'lmdb', usage: 'get', target: 0.9, start: (settings) => inChild('lmdb', 'getText', optionsOf(settings)) },
  ],
}

const everydayPut: Case = {
  name: 'everyday-put',
  title: 'Default settings, in the process: synced write',
  setup: `Default settings. Random puts of strings, ${writers} in flight. db_bench has ${writers} threads.`,
  unit: 'op/s',
  estimatedSeconds: 30,
  sunwise: (settings) => inChild('sunwise-library', 'putText', optionsOf(settings)),
  baselines: [
    { name: 'lmdb', usage: 'put, synced', start: (settings) => inChild('lmdb', 'putText', optionsOf(settings)) },
    rocksdbSyncedPut,
  ],
}

const everydayHttp = httpCase({
  ...httpReads,
  name: 'everyday-http',
  title: 'Default settings, HTTP: read',
  setup: 'Default settings, otherwise as `http-get`. fastify has one thread.',
  tuning: noTuning,
})

const everydayRedis = redisCase({
  name: 'everyday-redis',
  title: 'Default settings, Redis protocol: GET',
  setup: 'Default settings and no pipelining, otherwise as `redis-get-16`.',
  command: 'get',
  depth: 1,
  target: 0.8,
  tuning: noTuning,
})

const everydayRedisSet = redisCase({
  name: 'everyday-redis-set',
  title: 'Default settings, Redis protocol: synced SET',
  setup: 'As `everyday-redis`. Both servers sync every write.',
  command: 'set',
  depth: 1,
  target: 0.7,
  tuning: noTuning,
})

const everydayRedisScript = redisCase({
  name: 'everyday-redis-script',
  title: 'Default settings, Redis protocol: rate limit in Lua',
  setup: 'As `everyday-redis-set`, with an `EVAL` of `INCR` and `EXPIRE`.',
  command: 'script',
  depth: 1,
  target: 1 / 3,
  tuning: noTuning,
})

function atThePeak(start: StartMix): Start {
  return async (settings) => {
    const { servers, load } = await start(settings)
    const timing = { roundMs: 6 * settings.roundMs, warmUp: warmUpLimitsOf(settings) }
    return underLoad(servers, { ...load, ...unpipelined, ...timing })
  }
}

/** The bucket is strong, because etcd promises as much. */
export const everydayMix: Case = {
  name: 'everyday-mix',
  title: 'Default settings, three nodes: 1 KB, 10 reads to 1 write',
  setup: 'Default settings and a strong bucket, otherwise as the peak of `mix-rates`.',
  unit: 'op/s',
  estimatedSeconds: 130,
  sunwise: atThePeak(sunwiseMix('strong', { tuning: noTuning })),
  baselines: [{ name: 'etcd', usage: 'gRPC, linearizable', program: 'etcd', target: 1, start: atThePeak(etcdMix) }],
}

export const everydayCases: readonly Case[] = [
  everydayGet,
  everydayPut,
  everydayHttp,
  everydayRedis,
  everydayRedisSet,
  everydayRedisScript,
  everydayMix,
]
