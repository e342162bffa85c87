/** A redis-server that syncs every write before it answers, used through ioredis. */
import { mkdtempSync } from 'node:fs'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { freePort } from '../../src/cli/dev-ports.ts'
import { Unavailable } from '../case.ts'
import type { Hosted } from '../isolate.ts'
import { isOnPath } from '../machine.ts'
import { type ClientLoadOptions, prepareLoad } from './client-load.ts'
import { NodeProcesses, until } from './node-processes.ts'

/** The calls that the bench uses. With this type, the type check does not need the package. */
type RedisClient = {
  on(event: 'error', listener: () => void): void
  ping(): Promise<string>
  getBuffer(key: string): Promise<Buffer | null>
  set(key: string, value: Buffer): Promise<string>
  disconnect(): void
}

const { Redis } = createRequire(import.meta.url)('ioredis') as { Redis: new (options: object) => RedisClient }

export async function open(options: ClientLoadOptions & { readonly autoPipelining: boolean }): Promise<Hosted> {
  if (!isOnPath('redis-server')) throw new Unavailable('redis-server is not on the PATH')
  const port = (await freePort())!
  const processes = new NodeProcesses()
  processes.start('redis-server', [
    ...['--bind', '127.0.0.1', '--port', String(port), '--dir', mkdtempSync(join(options.scratch, 'redis-'))],
    ...['--appendonly', 'yes', '--appendfsync', 'always', '--save', ''],
  ])
  const redis = new Redis({ host: '127.0.0.1', port, enableAutoPipelining: options.autoPipelining })
  // The client reconnects until the server listens. A call that fails still rejects.
  redis.on('error', () => {})
  const close = (): Promise<void> => {
    redis.disconnect()
    return processes.close()
  }
  try {
    await until(async () => (await redis.ping()) === 'PONG', 'Redis')
    const run = await prepareLoad(options, {
      get: (key) => redis.getBuffer(key),
      put: (key, value) => redis.set(key, value),
    })
    return { run, totals: () => processes.totals(), close }
  } catch (error) {
    await close()
    throw error
  }
}
