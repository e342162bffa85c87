/** Three etcd members with default settings, and the gRPC calls that the cases send to them. */
import { mkdtempSync } from 'node:fs'
import { type ClientHttp2Session, connect } from 'node:http2'
import { join } from 'node:path'
import { buffer } from 'node:stream/consumers'
import { unusedPort } from '../../test/support/unused-port.ts'
import { closedLoop } from '../load/calls.ts'
import type { SwapProtocol } from '../load/compare-and-swap.ts'
import { type Dataset, keyText } from '../load/dataset.ts'
import { grpcMessage } from '../load/grpc-connection.ts'
import { Processes, waitUntilOk } from './processes.ts'
import type { Servers } from './server-under-load.ts'

export const putMethod = '/etcdserverpb.KV/Put'
export const rangeMethod = '/etcdserverpb.KV/Range'
export const txnMethod = '/etcdserverpb.KV/Txn'

const keyField = (number: number, index: number): Buffer => bytesField(number, Buffer.from(keyText(index)))
const putFields = (data: Dataset, index: number): Buffer[] => [keyField(1, index), bytesField(2, data.value(index))]

/** Returns a `PutRequest` for a record. */
export function putRequest(data: Dataset, index: number): Uint8Array {
  return grpcMessage(Buffer.concat(putFields(data, index)))
}

/** Returns a `RangeRequest` for a record. One member serves a serializable read alone. */
export function rangeRequest(index: number, isSerializable: boolean): Uint8Array {
  const key = keyField(1, index)
  return grpcMessage(isSerializable ? Buffer.concat([key, numberField(7, 1)]) : key)
}

/** A transaction that puts a record if its `mod_revision` is unchanged. That of a new key is 0. */
export const etcdSwap: SwapProtocol<number> = {
  request(data, index, revision = 0) {
    const targetIsModRevision = numberField(2, 2)
    const compare = bytesField(1, targetIsModRevision, keyField(3, index), numberField(6, revision))
    const success = bytesField(2, bytesField(2, ...putFields(data, index)))
    return grpcMessage(Buffer.concat([compare, success]))
  },
  versionOf(response) {
    if (typeof response === 'string') return undefined
    // A `TxnResponse` has `header` and `succeeded`. The header has the revision of the write.
    const { 1: header, 2: succeeded } = fieldsOf(response.subarray(5))
    return succeeded === 1 ? (fieldsOf(header as Buffer)[3] as number) : undefined
  },
}

const varint = (value: number): number[] => (value < 128 ? [value] : [(value & 127) | 128, ...varint(value >>> 7)])
const numberField = (number: number, value: number): Buffer => Buffer.from([number << 3, ...varint(value)])

/** Encodes a length-delimited field of a protocol buffer. */
function bytesField(number: number, ...parts: Uint8Array[]): Buffer {
  const length = parts.reduce((sum, part) => sum + part.length, 0)
  return Buffer.concat([Buffer.from([(number << 3) | 2, ...varint(length)]), ...parts])
}

/** Decodes a protocol buffer that has only varints and length-delimited fields. */
function fieldsOf(message: Buffer): (number | Buffer)[] {
  const fields: (number | Buffer)[] = []
  let at = 0
  const readVarint = (): number => {
    const byte = message.readUInt8(at++)
    return byte < 128 ? byte : byte - 128 + 128 * readVarint()
  }
  while (at < message.length) {
    const [tag, value] = [readVarint(), readVarint()]
    const isBytes = (tag & 7) === 2
    fields[tag >>> 3] = isBytes ? message.subarray(at, at + value) : value
    if (isBytes) at += value
  }
  return fields
}

export function startEtcd(directory: string, data: Dataset): Promise<Servers> {
  return Processes.start(async (processes) => {
    const members: { name: string; port: number; peerUrl: string }[] = []
    for (const name of ['m1', 'm2', 'm3']) {
      members.push({ name, port: await unusedPort(), peerUrl: `http://127.0.0.1:${await unusedPort()}` })
    }
    for (const { name, port, peerUrl } of members) {
      processes.spawn('etcd', [
        `--name=${name}`,
        `--data-dir=${mkdtempSync(join(directory, 'etcd-'))}`,
        `--listen-client-urls=http://127.0.0.1:${port}`,
        `--advertise-client-urls=http://127.0.0.1:${port}`,
        `--listen-peer-urls=${peerUrl}`,
        `--initial-advertise-peer-urls=${peerUrl}`,
        `--initial-cluster=${members.map((member) => `${member.name}=${member.peerUrl}`).join(',')}`,
        '--log-level=error',
      ])
    }
    const ports = members.map(({ port }) => port)
    for (const port of ports) await waitUntilOk(`http://127.0.0.1:${port}/health`)
    await load(ports[0]!, data)
    return { ports, processes }
  })
}

/** Writes all records. Reads one back, because the load generator does not decode responses. */
async function load(port: number, data: Dataset): Promise<void> {
  const session = connect(`http://127.0.0.1:${port}`)
  try {
    await closedLoop({ calls: data.count }, 64, (index) => call(session, putMethod, putRequest(data, index)))
    for (const isSerializable of [false, true]) {
      const response = await call(session, rangeMethod, rangeRequest(0, isSerializable))
      if (!response.includes(data.value(0))) throw new Error('etcd did not return the value that was written')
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
