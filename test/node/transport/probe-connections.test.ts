/** Probe connections: their limits, their idle time, and their replacement. */

import assert from 'node:assert/strict'
import { createServer, type Socket } from 'node:net'
import { type TestContext, test } from 'node:test'
import { supportedVersions } from '../../../src/cluster/cluster-version.ts'
import { membershipDefaults } from '../../../src/cluster/membership/membership.ts'
import { PeerLimits } from '../../../src/config.ts'
import { encodeFrame, FrameType } from '../../../src/node/transport/frame.ts'
import { peerProbeConnectionsInMax, peerProbeConnectionsOutMax } from '../../../src/node/transport/peer-transport.ts'
import { SimClock } from '../../sim/sim-clock.ts'
import { until } from '../../support/wait.ts'
import { helloFrame, idOf, listening, type PeerFixture, pair, rawConnection, textOf, ways } from './peer-fixture.ts'

const { probeTimeoutMs } = membershipDefaults

/** Starts a proxy to a transport. A frozen connection passes no data, as after a partition. */
async function proxyTo(t: TestContext, { transport }: PeerFixture) {
  const proxy = { address: '', accepted: 0, open: new Set<Socket>(), frozen: new Set<Socket>(), freezesNew: false }
  const server = createServer(async (socket) => {
    proxy.accepted++
    proxy.open.add(socket)
    if (proxy.freezesNew) proxy.frozen.add(socket)
    socket.on('error', () => {})
    const { socket: target } = await rawConnection(t, transport.port)
    socket.on('data', (bytes) => proxy.frozen.has(socket) || target.write(bytes))
    target.on('data', (bytes) => proxy.frozen.has(socket) || socket.write(bytes))
    socket.on('close', () => proxy.open.delete(socket))
    target.on('end', () => socket.end())
  })
  proxy.address = await listening(t, server)
  return proxy
}

/** Sends a probe from `a`, and waits until `b` has it and `a` has the pong that follows it. */
async function probe(a: PeerFixture, b: PeerFixture, address: string): Promise<void> {
  const arrived = b.come.length
  assert.ok(a.transport.send(address, textOf('ping'), 'probe'))
  await until('the probe has arrived', () => b.come.length > arrived)
  await settled(a, b)
}

function settled(a: PeerFixture, b: PeerFixture): Promise<void> {
  const [one, other] = [a.transport.counters, b.transport.counters]
  return until(
    'no frame is in transit',
    () => one.framesSent === other.framesReceived && other.framesSent === one.framesReceived,
  )
}

for (const [way, optionsOf] of ways) {
  test(`Probe priority ${way}: the largest ack returns on the connection of its probe`, async (t) => {
    const ack = new Uint8Array(1 + membershipDefaults.messageBytesMax)
    const [a, b] = await pair(t, [
      optionsOf(1),
      { ...optionsOf(2), receive: (_from, _bytes, respond) => respond!(ack) },
    ])
    a.transport.send(b.transport.address, textOf('ping'), 'probe')
    await until('the ack has arrived', () => a.come.length === 1)
    assert.equal(a.come[0]!.bytes.length, ack.length)
    assert.equal(b.transport.counters.connects, 0)
  })

  test(`Probe priority ${way}: a connection on which a probe timed out is replaced, a working one is kept`, async (t) => {
    const clock = new SimClock()
    const [a, b] = await pair(t, [
      { ...optionsOf(1), clock },
      { ...optionsOf(2), clock },
    ])
    const proxy = await proxyTo(t, b)
    await probe(a, b, proxy.address)
    clock.advance(10 * probeTimeoutMs)
    await probe(a, b, proxy.address)
    assert.equal(proxy.accepted, 1)
    proxy.frozen = new Set(proxy.open)
    const { framesSent } = a.transport.counters
    a.transport.send(proxy.address, textOf('lost'), 'probe')
    await until('the probe is written', () => a.transport.counters.framesSent > framesSent)
    clock.advance(probeTimeoutMs)
    a.transport.send(proxy.address, textOf('again'), 'probe')
    await until('the second ping has arrived', () => b.come.length === 3)
    assert.equal(proxy.accepted, 2)
    await until('the old connection is closed', () => proxy.open.size === 1)
  })

  test(`Probe priority ${way}: a handshake that hangs is replaced, with more patience each time`, async (t) => {
    const clock = new SimClock()
    const [a, b] = await pair(t, [
      { ...optionsOf(1), clock },
      { ...optionsOf(2), clock },
    ])
    const proxy = await proxyTo(t, b)
    const { counters } = a.transport
    proxy.freezesNew = true
    a.transport.send(proxy.address, textOf('lost'), 'probe')
    for (const [replaced, stallMs] of [400, 800, 1600, 1600].entries()) {
      await until('the proxy has accepted the connection', () => proxy.accepted === replaced + 1)
      // The dialer sees the connection no later than one turn of the event loop after the proxy.
      await new Promise((resolve) => setImmediate(() => setImmediate(resolve)))
      clock.advance(stallMs)
      a.transport.send(proxy.address, textOf('lost'), 'probe')
      assert.equal(counters.disconnects, replaced, `The connection must be kept for ${stallMs} ms`)
      clock.advance(1)
      proxy.freezesNew = replaced < 3
      a.transport.send(proxy.address, textOf('last'), 'probe')
      assert.equal(counters.disconnects, replaced + 1)
    }
    await until('a probe has arrived', () => b.come.length > 0)
    assert.deepEqual(
      b.come.map(({ bytes }) => Buffer.from(bytes).toString()),
      ['last'],
    )
  })
}

test('Probe priority: a refused connection causes no backoff', async (t) => {
  const [a, b] = await pair(t, [{ clock: new SimClock(), random: { fill: () => {}, u32: () => 0xffff_ffff } }])
  await b.transport.close(0)
  for (let failures = 1; failures <= 3; failures++) {
    assert.ok(a.transport.send(b.transport.address, textOf('ping'), 'probe'))
    await until('the attempt has failed', () => a.transport.counters.disconnects === failures)
  }
})

test('Probe priority: an idle connection is closed, and the next probe opens a new one', async (t) => {
  const clock = new SimClock()
  const [a, b] = await pair(t, [{ clock }, { clock }])
  const proxy = await proxyTo(t, b)
  await probe(a, b, proxy.address)
  clock.advance(PeerLimits.probeIdleMs)
  for (const { transport } of [a, b]) transport.tick()
  await probe(a, b, proxy.address)
  assert.equal(proxy.accepted, 1)
  clock.advance(PeerLimits.probeIdleMs + 1)
  a.transport.tick()
  await until('the connection is closed', () => proxy.open.size === 0)
  await probe(a, b, proxy.address)
  assert.deepEqual([...a.warnings, ...b.warnings], [])
})

test('Probe priority: an incoming connection whose peer has vanished is closed', async (t) => {
  const clock = new SimClock()
  const [, b] = await pair(t, [{}, { clock }])
  const { socket, came, closed } = await rawConnection(t, b.transport.port)
  socket.write(helloFrame({ priority: 'probe' }))
  await until('the peer is admitted', () => came.length > 0)
  clock.advance(PeerLimits.probeIdleMs + PeerLimits.deadMs + 1)
  b.transport.tick()
  await until('the connection is closed', closed)
  assert.equal(b.transport.counters.problems('in', 'dead'), 1)
})

test('Probe priority: at the limit of outgoing connections, the least recently used one is closed', async (t) => {
  const clock = new SimClock()
  const [a] = await pair(t, [{ clock }])
  const open = new Set<number>()
  const addresses: string[] = []
  for (let peer = 0; peer <= peerProbeConnectionsOutMax; peer++) {
    const server = createServer((socket) => {
      open.add(peer)
      socket
        .on('error', () => {})
        .on('close', () => open.delete(peer))
        .resume()
    })
    addresses.push(await listening(t, server))
  }
  const send = (address: string): void => {
    clock.advance(1)
    assert.ok(a.transport.send(address, textOf('ping'), 'probe'))
  }
  for (const address of addresses.slice(0, -1)) send(address)
  await until('the limit is reached', () => open.size === peerProbeConnectionsOutMax)
  send(addresses[0]!)
  send(addresses.at(-1)!)
  await until('the new connection has replaced the oldest', () => open.has(addresses.length - 1) && !open.has(1))
  assert.equal(open.size, peerProbeConnectionsOutMax)
})

test('Probe priority: at the limit of incoming connections, the least recently used one is closed (slow)', async (t) => {
  const clock = new SimClock()
  const [a, b] = await pair(t, [{}, { clock }])
  a.transport.send(b.transport.address, textOf('data'), 'bulk')
  await probe(a, b, b.transport.address)
  const admit = async (node: number) => {
    clock.advance(1)
    const peer = await rawConnection(t, b.transport.port)
    peer.socket.write(helloFrame({ priority: 'probe', nodeId: idOf(100 + node) }))
    await until('the peer is admitted', () => peer.came.length > 0)
    return peer
  }
  const peers = []
  for (let node = 1; node < peerProbeConnectionsInMax; node++) peers.push(await admit(node))
  const { came, socket } = peers[0]!
  const frames = came.length
  socket.write(encodeFrame(supportedVersions.newest, FrameType.ping, new Uint8Array(4)))
  await until('the pong has arrived', () => came.length > frames)
  assert.equal(a.transport.counters.disconnects, 0)
  peers.push(await admit(0))
  await until('the oldest connection is closed', () => a.transport.counters.disconnects === 1)
  peers.push(await admit(peerProbeConnectionsInMax))
  await until('the next oldest is closed', peers[1]!.closed)
  assert.equal(peers.filter(({ closed }) => closed()).length, 1)
  assert.equal(a.transport.counters.connects, 2, 'The dialer must not reconnect without a message')
  assert.ok(a.transport.peers()[0]!.isUp, 'The bulk connection must stay open')
})
