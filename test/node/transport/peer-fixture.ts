/** Transports for tests. They listen on free local ports and keep received messages. */

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect, type Server, type Socket } from 'node:net'
import { join } from 'node:path'
import type { TestContext } from 'node:test'
import { supportedVersions } from '../../../src/cluster/cluster-version.ts'
import { encodeFrame, FrameType } from '../../../src/node/transport/frame.ts'
import { type Hello, helloCodec } from '../../../src/node/transport/handshake.ts'
import { PeerTransport, type PeerTransportOptions } from '../../../src/node/transport/peer-transport.ts'
import { HostClock } from '../../../src/os/clock.ts'
import { HostRandom } from '../../../src/os/random.ts'
import { testLog } from '../../support/event-log.ts'
import { listen } from '../../support/listen.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { within } from '../../support/wait.ts'
import { Authority, writeCertificates } from './certificates.ts'

export type Come = { readonly from: string; readonly nodeId: string; readonly bytes: Uint8Array }

export type PeerFixture = {
  readonly transport: PeerTransport
  readonly come: Come[]
  readonly warnings: string[]
}

export const clusterId = 'c0ffee00c0ffee00'

export const textOf = (value: string): Uint8Array => Buffer.from(value)

export function idOf(node: number): string {
  return (0xa000 + node).toString(16).padStart(16, '0')
}

export async function openPeer(options: Partial<PeerTransportOptions> = {}): Promise<PeerFixture> {
  const come: Come[] = []
  const warnings: string[] = []
  const transport = await PeerTransport.listen({
    nodeId: idOf(1),
    clusterId,
    host: '127.0.0.1',
    port: 0,
    insecure: false,
    clock: new HostClock(),
    random: new HostRandom(),
    receive: ({ address, nodeId }, bytes) => come.push({ from: address, nodeId, bytes: bytes.slice() }),
    logger: testLog(warnings),
    ...options,
  })
  return { transport, come, warnings }
}

/** Opens two transports that close when the test ends. */
export async function pair(
  t: TestContext,
  options: readonly Partial<PeerTransportOptions>[] = [],
): Promise<[PeerFixture, PeerFixture]> {
  const a = await openPeer({ nodeId: idOf(1), ...options[0] })
  const b = await openPeer({ nodeId: idOf(2), ...options[1] })
  t.after(() => Promise.all([a.transport.close(0), b.transport.close(0)]))
  return [a, b]
}

const directory = temporaryDirectory()
const authority = new Authority('cluster')

/** Kinds of connections between nodes, each with the transport options of a node. */
export const ways: readonly (readonly [string, (node: number) => Partial<PeerTransportOptions>])[] = [
  ['without certificates', () => ({})],
  [
    'with certificates',
    (node) => {
      const issued = authority.issue([idOf(node)])
      return { certificates: writeCertificates(join(directory, String(node)), issued, [authority]) }
    },
  ],
]

/** Opens a raw connection to a transport. With `allowHalfOpen`, it stays writable after the other end has closed. */
export async function rawConnection(
  t: TestContext,
  port: number,
  allowHalfOpen = false,
): Promise<{ socket: Socket; closed: () => boolean; came: Buffer[] }> {
  const socket = connect({ port, host: '127.0.0.1', allowHalfOpen })
  const came: Buffer[] = []
  let isClosed = false
  socket.on('error', () => {})
  socket.on('close', () => {
    isClosed = true
  })
  socket.on('data', (bytes: Buffer) => came.push(bytes))
  t.after(() => socket.destroy())
  await within('a connection', once(socket, 'connect'))
  return { socket, closed: () => isClosed, came }
}

/** Starts a server on a free local port until the test ends. Returns its address. */
export async function listening(t: TestContext, server: Server): Promise<string> {
  const sockets = new Set<Socket>()
  server.on('connection', (socket) => sockets.add(socket))
  await listen(server)
  t.after(() => {
    for (const socket of sockets) socket.destroy()
    server.close()
  })
  const bound = server.address()
  assert.ok(typeof bound === 'object' && bound !== null)
  return `127.0.0.1:${bound.port}`
}

/** Encodes the first frame that a dialing peer sends. */
export function helloFrame(change: Partial<Hello> = {}): Uint8Array {
  const versions = supportedVersions
  const hello = { versions, priority: 'bulk', clusterId, nodeId: idOf(9), address: '127.0.0.1:9' } as const
  return encodeFrame(0, FrameType.hello, helloCodec.encode({ ...hello, ...change }))
}
