/** When a bulk connection that passes no data is replaced. */
import assert from 'node:assert/strict'
import { createServer, type Socket } from 'node:net'
import { type TestContext, test } from 'node:test'
import { PeerLimits } from '../../../src/config.ts'
import { peerRedialMs, peerSilenceMs } from '../../../src/node/transport/outbound-connection.ts'
import { SimClock } from '../../sim/sim-clock.ts'
import { until } from '../../support/wait.ts'
import { idOf, listening, openPeer, rawConnection, textOf } from './peer-fixture.ts'

/** Connects `a` to `b` through a proxy. A frozen connection passes no data, as after a partition. */
async function connected(t: TestContext) {
  const clock = new SimClock()
  const sockets: Socket[] = []
  const frozen = new Set<Socket>()
  const lost: string[] = []
  const proxy = createServer(async (socket) => {
    sockets.push(socket)
    socket.on('error', () => {})
    const { socket: target } = await rawConnection(t, b.transport.port)
    socket.on('data', (bytes) => frozen.has(socket) || target.write(bytes))
    target.on('data', (bytes) => frozen.has(socket) || socket.write(bytes))
  })
  const address = await listening(t, proxy)
  const a = await openPeer({ clock, lost: (to) => lost.push(to) })
  const b = await openPeer({ clock, nodeId: idOf(2), advertised: address })
  t.after(() => Promise.all([a.transport.close(0), b.transport.close(0)]))
  const send = (): boolean => a.transport.send(address, textOf('request'), 'bulk')
  const hear = async (): Promise<void> => {
    const { length } = a.come
    b.transport.send(a.transport.address, textOf('probe'), 'probe')
    await until('the peer is heard', () => a.come.length > length)
  }
  const pass = (durationMs: number): void => {
    clock.advance(durationMs)
    a.transport.tick()
  }
  send()
  await until('the connection works', () => b.come.length === 1)
  pass(0)
  await until('its first ping has a response', () => a.transport.peers()[0]!.roundTripMs !== undefined)
  return { a, b, sockets, frozen, lost, send, hear, pass }
}

test('Bulk priority: a stalled connection is replaced soon after its silent peer is heard again', async (t) => {
  const { b, sockets, frozen, lost, send, hear, pass } = await connected(t)
  frozen.add(sockets[0]!)
  send()
  pass(2 * peerSilenceMs)
  assert.deepEqual(lost, [], 'The peer may only be paused')
  await hear()
  pass(peerRedialMs)
  assert.deepEqual(lost, [b.transport.address])
  await hear()
  assert.ok(send())
  await until('a new connection works', () => b.come.length === 2)
})

test('Bulk priority: a connection is reported as lost if it is reset, or silent for too long', async (t) => {
  const reset = await connected(t)
  reset.sockets[0]!.resetAndDestroy()
  await until('the connection is lost', () => reset.lost.length === 1)
  const { sockets, frozen, lost, pass } = await connected(t)
  frozen.add(sockets[0]!)
  pass(PeerLimits.pingMs + 1)
  pass(PeerLimits.deadMs + 1)
  await until('the connection is given up', () => lost.length === 1)
})

test('Bulk priority: a connection that works after a silence is kept', async (t) => {
  const { a, lost, send, hear, pass } = await connected(t)
  send()
  pass(2 * peerSilenceMs)
  const { framesReceived } = a.transport.counters
  await hear()
  // The hello, the probe and its ping arrive, and the pong.
  await until('the pong has arrived', () => a.transport.counters.framesReceived >= framesReceived + 4)
  pass(2 * peerRedialMs)
  assert.deepEqual(lost, [])
})

test('Bulk priority: a slow connection is kept while its peer is heard all the time', async (t) => {
  const { sockets, frozen, lost, send, hear, pass } = await connected(t)
  frozen.add(sockets[0]!)
  for (let second = 0; second < 8; second++) {
    send()
    pass(1000)
    await hear()
  }
  assert.deepEqual(lost, [])
})
