/** A Sunwise server that syncs every write before it answers, used through `sunwise/client`. */
import { mkdtempSync } from 'node:fs'
import { join } from 'node:path'
import { freePort } from '../../src/cli/dev-ports.ts'
import { connect } from '../../src/client/connect.ts'
import type { Hosted } from '../isolate.ts'
import { type ClientLoadOptions, prepareLoad } from './client-load.ts'
import { NodeProcesses, until } from './node-processes.ts'

const program = join(import.meta.dirname, '..', '..', 'src', 'main.ts')

export async function open(options: ClientLoadOptions): Promise<Hosted> {
  const address = `127.0.0.1:${await freePort()}`
  const processes = new NodeProcesses()
  processes.start(process.execPath, [
    ...[...process.execArgv, program, 'start', `--data-dir=${mkdtempSync(join(options.scratch, 'server-'))}`],
    ...[`--http=${address}`, '--shards=1', '--durability=sync'],
  ])
  const client = connect({ endpoints: [`http://${address}`] })
  const close = async (): Promise<void> => {
    await client.close()
    await processes.close()
  }
  try {
    await until(async () => (await fetch(`http://${address}/readyz`)).ok, 'The server')
    const run = await prepareLoad(options, {
      get: async (key) => (await client.get(key))?.value,
      put: (key, value) => client.put(key, value),
    })
    return { run, totals: () => processes.totals(), close }
  } catch (error) {
    await close()
    throw error
  }
}
