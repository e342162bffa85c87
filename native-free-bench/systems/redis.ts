/** Servers of Redis or Valkey that sync every write before they respond, and the data for them. */
import { mkdtempSync } from 'node:fs'
import { join } from 'node:path'
import { Redis } from 'ioredis'
import { unusedPort } from '../../test/support/unused-port.ts'
import type { System } from '../harness/case.ts'
import type { Dataset } from '../load/dataset.ts'
import { benchmarkKey } from '../load/redis-requests.ts'
import { type ClientLoad, clientUnderLoad } from './client-under-load.ts'
import { Processes, waitUntil } from './processes.ts'
import type { Servers } from './server-under-load.ts'

export type RedisProgram = 'redis-server' | 'valkey-server'

const host = '127.0.0.1'

async function withClient<Result>(port: number, use: (redis: Redis) => Promise<Result>): Promise<Result> {
  const redis = new Redis({ host, port, retryStrategy: () => null })
  // A call that fails still rejects.
  redis.on('error', () => {})
  try {
    return await use(redis)
  } finally {
    redis.disconnect()
  }
}

/** Starts a server, and returns its port when it responds. */
export async function startOne(processes: Processes, program: RedisProgram, directory: string): Promise<number> {
  const port = await unusedPort()
  processes.spawn(program, [
    ...['--bind', host, '--port', String(port), '--dir', mkdtempSync(join(directory, 'redis-'))],
    ...['--appendonly', 'yes', '--appendfsync', 'always', '--save', ''],
  ])
  await waitUntil(`${program} responds`, () => withClient(port, async (redis) => (await redis.ping()) === 'PONG'))
  return port
}

/** One redis-server, used through ioredis. */
export function oneServer(options: ClientLoad & { readonly autoPipelining: boolean }): Promise<System> {
  return Processes.start(async (processes) => {
    const port = await startOne(processes, 'redis-server', options.directory)
    const redis = new Redis({ host, port, enableAutoPipelining: options.autoPipelining })
    return clientUnderLoad(
      {
        get: (key) => redis.getBuffer(key),
        put: (key, value) => redis.set(key, value),
        close: () => redis.disconnect(),
      },
      processes,
      options,
    )
  })
}

/** Starts a server, and loads `data`. */
export function startRedis(program: RedisProgram, directory: string, data: Dataset): Promise<Servers> {
  return Processes.start(async (processes) => {
    const port = await startOne(processes, program, directory)
    await loadRecords(port, data)
    return { ports: [port], processes }
  })
}

/** Writes all records through a Redis port. Reads them back, because the load generators do not. */
export async function loadRecords(port: number, data: Dataset): Promise<void> {
  await withClient(port, async (redis) => {
    for (const indexes of data.batches(500)) {
      // On a busy machine, a node that has just started may miss the time limit of some writes.
      await waitUntil('the records are written', async () => {
        await Promise.all(indexes.map((index) => redis.set(benchmarkKey(index), data.value(index))))
        return true
      })
      const values = await redis.mgetBuffer(indexes.map(benchmarkKey))
      if (!indexes.every((index, at) => values[at]?.equals(data.value(index))))
        throw new Error('The server did not return the values that were written')
    }
  })
}

/** Throws if the server has counted reads of missing keys. */
export async function checkNoMisses(port: number): Promise<void> {
  const misses = /keyspace_misses:([1-9]\d*)/.exec(await withClient(port, (redis) => redis.info('stats')))?.[1]
  if (misses !== undefined) throw new Error(`${misses} reads found no value`)
}
