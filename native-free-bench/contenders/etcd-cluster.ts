/** Three members of etcd as processes of this machine, if it is on the PATH. */
import { type ClientHttp2Session, connect } from 'node:http2'
import { join } from 'node:path'
import { buffer } from 'node:stream/consumers'
import { freePort } from '../../src/cli/dev-ports.ts'
import { Unavailable } from '../case.ts'
import type { Hosted } from '../isolate.ts'
import { KeySet, keyText } from '../key-set.ts'
import { isOnPath } from '../machine.ts'
import { putMessage, putMethod, rangeMessage, rangeMethod } from './etcd-messages.ts'
import { NodeProcesses, until } from './node-processes.ts'

type Options = { readonly scratch: string; readonly keys: number }

const members = ['m1', 'm2', 'm3']
const putsInFlight = 64

export async function open({ scratch, keys }: Options): Promise<Hosted> {
  if (!isOnPath('etcd')) throw new Unavailable('etcd is not on the PATH')
  const processes = new NodeProcesses()
  try {
    const ports: { readonly client: number; readonly peer: number }[] = []
    for (const _ of members) ports.push({ client: (await freePort())!, peer: (await freePort())! })
    const cluster = members.map((name, index) => `${name}=http://127.0.0.1:${ports[index]!.peer}`).join(',')
    for (const [index, name] of members.entries()) {
      const { client, peer } = ports[index]!
      processes.start('etcd', [
        `--name=${name}`,
        `--data-dir=${join(scratch, `etcd-${process.pid}-${name}`)}`,
        `--listen-client-urls=http://127.0.0.1:${client}`,
        `--advertise-client-urls=http://127.0.0.1:${client}`,
        `--listen-peer-urls=http://127.0.0.1:${peer}`,
        `--initial-advertise-peer-urls=http://127.0.0.1:${peer}`,
        `--initial-cluster=${cluster}`,
        '--initial-cluster-state=new',
        '--log-level=error',
      ])
    }
    for (const { client } of ports) {
      await until(async () => (await fetch(`http://127.0.0.1:${client}/health`)).ok, 'etcd')
    }
    await load(ports[0]!.client, new KeySet(keys))
    const facts = Object.fromEntries(
      ports.map(({ client }, index) => [index === 0 ? 'port' : `port ${index + 1}`, client]),
    )
    return { facts, totals: () => processes.totals(), close: () => processes.close() }
  } catch (error) {
    await processes.close()
    throw error
  }
}

/** Writes all keys, and reads one back with the messages that the rows send. */
async function load(port: number, set: KeySet): Promise<void> {
  const session = connect(`http://127.0.0.1:${port}`)
  try {
    let next = 0
    const worker = async (): Promise<void> => {
      while (next < set.count) await call(session, putMethod, putMessage(keyText(next), set.value(next++)))
    }
    await Promise.all(Array.from({ length: putsInFlight }, worker))
    for (const serializable of [false, true]) {
      const response = await call(session, rangeMethod, rangeMessage(keyText(0), serializable))
      if (!response.includes(set.value(0))) throw new Error('etcd did not return the value that it was given')
    }
  } finally {
    session.destroy()
  }
}

async function call(session: ClientHttp2Session, method: string, message: Uint8Array): Promise<Buffer> {
  const headers = { ':method': 'POST', ':path': method, 'content-type': 'application/grpc', te: 'trailers' }
  const response = await buffer(session.request(headers).end(message))
  if (response.length === 0) throw new Error(`etcd refused a call of ${method}`)
  return response
}
