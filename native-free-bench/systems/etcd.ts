/** Three etcd members with default settings, and the gRPC calls that the cases send to them. */
import { mkdtempSync } from 'node:fs'
import { type ClientHttp2Session, connect } from 'node:http2'
import { join } from 'node:path'
import { buffer } from 'node:stream/consumers'
import { unusedPort } from '../../test/support/unused-port.ts'
import { closedLoop } from '../load/calls.ts'
import { type Dataset, keyText } from '../load/dataset.ts'
import { grpcMessage } from '../load/grpc-connection.ts'
import { Processes, waitUntilOk } from './processes.ts'
import type { Servers } from './server-under-load.ts'

export const putMethod = '/etcdserverpb.KV/Put'
export const rangeMethod = '/etcdserverpb.KV/Range'

const keyField = (index: number): Buffer => bytesField(1, Buffer.from(keyText(index)))

/** Returns a `PutRequest` for a record. */
export function putRequest(data: Dataset, index: number): Uint8Array {
  return grpcMessage(Buffer.concat([keyField(index), bytesField(2, data.value(index))]))
}

/** Returns a `RangeRequest` for a record. One member serves a serializable read alone. */
export function rangeRequest(index: number, isSerializable: boolean): Uint8Array {
  const key = keyField(index)
  return grpcMessage(isSerializable ? Buffer.concat([key, numberField(7, 1)]) : key)
}

const varint = (value: number): number[] => (value < 128 ? [value] : [(value & 127) | 128, ...varint(value >>> 7)])
const numberField = (number: number, value: number): Buffer => Buffer.from([number << 3, ...varint(value)])

/** Encodes a length-delimited field of a protocol buffer. */
function bytesField(number: number, bytes: Uint8Array): Buffer {
  return Buffer.concat([Buffer.from([(number << 3) | 2, ...varint(bytes.length)]), bytes])
}

export function startEtcd(directory: string, data: Dataset): Promise<Servers & { readonly pids: readonly number[] }> {
  return Processes.start(async (processes) => {
    const members: { name: string; port: number; peerUrl: string }[] = []
    for (const name of ['m1', 'm2', 'm3']) {
      members.push({ name, port: await unusedPort(), peerUrl: `http://127.0.0.1:${await unusedPort()}` })
    }
    const pids: number[] = []
    for (const { name, port, peerUrl } of members) {
      const { pid } = processes.spawn('etcd', [
        `--name=${name}`,
        `--data-dir=${mkdtempSync(join(directory, 'etcd-'))}`,
        `--listen-client-urls=http://127.0.0.1:${port}`,
        `--advertise-client-urls=http://127.0.0.1:${port}`,
        `--listen-peer-urls=${peerUrl}`,
        `--initial-advertise-peer-urls=${peerUrl}`,
        `--initial-cluster=${members.map((member) => `${member.name}=${member.peerUrl}`).join(',')}`,
        '--log-level=error',
      ])
      pids.push(pid!)
    }
    const ports = members.map(({ port }) => port)
    for (const port of ports) await waitUntilOk(`http://127.0.0.1:${port}/health`)
    await load(ports[0]!, data)
    return { ports, pids, processes }
  })
}

/** Writes all records. Reads one back, because the load generator does not decode responses. */
async function load(port: number, data: Dataset): Promise<void> {
  const session = connect(`http://127.0.0.1:${port}`)
  try {
    await closedLoop({ calls: data.count }, 64, (index) => callEtcd(session, putMethod, putRequest(data, index)))
    for (const isSerializable of [false, true]) {
      const response = await callEtcd(session, rangeMethod, rangeRequest(0, isSerializable))
      if (!response.includes(data.value(0))) throw new Error('etcd did not return the value that was written')
    }
  } finally {
    session.destroy()
  }
}

export async function callEtcd(session: ClientHttp2Session, method: string, message: Uint8Array): Promise<Buffer> {
  const headers = { ':method': 'POST', ':path': method, 'content-type': 'application/grpc', te: 'trailers' }
  const response = await buffer(session.request(headers).end(message))
  if (response.length === 0) throw new Error(`etcd refused a call of ${method}`)
  return response
}
