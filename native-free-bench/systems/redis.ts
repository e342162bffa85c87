/** A redis-server that syncs every write before it responds, used through ioredis. */
import { mkdtempSync } from 'node:fs'
import { join } from 'node:path'
import { Redis } from 'ioredis'
import { unusedPort } from '../../test/support/unused-port.ts'
import type { System } from '../harness/case.ts'
import { type ClientLoad, clientUnderLoad } from './client-under-load.ts'
import { Processes, waitUntil } from './processes.ts'

export function oneServer(options: ClientLoad & { readonly autoPipelining: boolean }): Promise<System> {
  return Processes.start(async (processes) => {
    const port = await unusedPort()
    processes.spawn('redis-server', [
      ...['--bind', '127.0.0.1', '--port', String(port), '--dir', mkdtempSync(join(options.directory, 'redis-'))],
      ...['--appendonly', 'yes', '--appendfsync', 'always', '--save', ''],
    ])
    const redis = new Redis({ host: '127.0.0.1', port, enableAutoPipelining: options.autoPipelining })
    // The client reconnects until the server listens. A call that fails still rejects.
    redis.on('error', () => {})
    await waitUntil('Redis responds', async () => (await redis.ping()) === 'PONG')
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
