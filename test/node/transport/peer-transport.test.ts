import assert from 'node:assert/strict'
import { test } from 'node:test'
import { supportedVersions } from '../../../src/cluster/cluster-version.ts'
import { ClusterLimits, ConnectionLimits, PeerLimits } from '../../../src/config.ts'
import { encodeFrame, FrameType, frameHeaderBytes, responseBytesMax } from '../../../src/node/transport/frame.ts'
import { decodeRefused, handshakeBytesMax, handshakeFormat } from '../../../src/node/transport/handshake.ts'
import { peerIdleMs, peerQueueBytesMax } from '../../../src/node/transport/outbound-connection.ts'
import { networkSuite } from '../../conformance/network-suite.ts'
import { SimClock } from '../../sim/sim-clock.ts'
import { until } from '../../support/wait.ts'
import {
  clusterId,
  helloFrame,
  idOf,
  openPeer,
  type PeerFixture,
  pair,
  rawConnection,
  textOf,
  ways,
} from './peer-fixture.ts'

for (const [way, optionsOf] of ways) {
  networkSuite(`PeerTransport ${way}`, async (t) => {
    const fixtures: PeerFixture[] = []
    for (const node of [1, 2, 3]) fixtures.push(await openPeer({ nodeId: idOf(node), ...optionsOf(node) }))
    t.after(() => Promise.all(fixtures.map(({ transport }) => transport.close(0))))
    const ports = fixtures.map(({ transport }) => transport.port)
    const underTest = (node: number) => ({
      address: fixtures[node]!.transport.address,
      network: {
        send: (...args: Parameters<PeerFixture['transport']['send']>) => fixtures[node]!.transport.send(...args),
      },
      take: () => fixtures[node]!.come.splice(0),
    })
    return {
      nodes: [underTest(0), underTest(1), underTest(2)],
      until,
      takeDown: (node) => fixtures[node]!.transport.close(0),
      bringUp: async (node) => {
        fixtures[node] = await openPeer({ nodeId: idOf(node + 1), ...optionsOf(node + 1), port: ports[node]! })
      },
      tooManyBytes: 2 * peerQueueBytesMax,
    }
  })
}

test('PeerTransport: messages of a connection arrive in order, many per frame', async (t) => {
  const [a, b] = await pair(t)
  const count = 20_000
  for (let number = 0; number < count; number++) a.transport.send(b.transport.address, textOf(String(number)), 'bulk')
  await until('all have come', () => b.come.length === count)
  assert.deepEqual(
    b.come.map(({ bytes }) => Number(Buffer.from(bytes).toString())),
    Array.from({ length: count }, (_, number) => number),
  )
  assert.ok(a.transport.counters.framesSent < 50, `${a.transport.counters.framesSent} frames`)
  assert.equal(b.come[0]!.nodeId, idOf(1))
  assert.equal(b.come[0]!.from, a.transport.address)
})

test('PeerTransport: a node of another cluster is refused, a node without a cluster accepted', async (t) => {
  const [a, b] = await pair(t, [{}, { clusterId: 'ffffffffffffffff' }])
  a.transport.send(b.transport.address, textOf('x'), 'bulk')
  a.transport.send(b.transport.address, textOf('x'), 'probe')
  await until('the dialer is notified', () => a.transport.counters.problems('out', 'cluster') === 2)
  assert.equal(b.transport.counters.problems('in', 'cluster'), 2)
  assert.match(a.warnings[0]!, /another cluster/)
  const c = await openPeer({ nodeId: idOf(3), clusterId: undefined })
  t.after(() => c.transport.close(0))
  c.transport.send(b.transport.address, textOf('joins'), 'bulk')
  await until('who knows none is let in', () => b.come.length === 1)
  assert.equal(b.come[0]!.nodeId, idOf(3))
  // After c joins the other cluster, its connection closes and the next one is refused.
  c.transport.setCluster(clusterId)
  await until('it is refused now', () => {
    c.transport.send(b.transport.address, textOf('x'), 'bulk')
    return b.transport.counters.problems('in', 'cluster') === 3
  })
  assert.equal(b.come.length, 1)
})

test('PeerTransport: a node with a copy of this directory is refused', async (t) => {
  const [a, b] = await pair(t, [{}, { nodeId: idOf(1) }])
  a.transport.send(b.transport.address, textOf('x'), 'bulk')
  await until('it is refused', () => a.transport.counters.problems('out', 'sameNode') === 1)
  assert.match(a.warnings[0]!, /data directory was copied/)
  assert.equal(b.come.length, 0)
  const c = await openPeer({ nodeId: idOf(3) })
  t.after(() => c.transport.close(0))
  assert.equal(await a.transport.hasDuplicateAt(b.transport.address), true)
  assert.equal(await a.transport.hasDuplicateAt(c.transport.address), false, 'Another node')
  assert.equal(await a.transport.hasDuplicateAt(a.transport.address), false, 'Itself')
  assert.equal(await c.transport.hasDuplicateAt(c.transport.address), false)
  assert.deepEqual(c.warnings, [], 'A node that connects to itself reports no duplicate node')
  await b.transport.close(0)
  assert.equal(await a.transport.hasDuplicateAt(b.transport.address), false, 'Nobody')
})

test('PeerTransport: dialing backs off while a peer is unreachable, and messages are refused', async (t) => {
  const clock = new SimClock()
  const [a, b] = await pair(t, [{ clock, random: { fill: () => {}, u32: () => 0xffff_ffff } }, {}])
  const { address } = b.transport
  await b.transport.close(0)
  const { counters } = a.transport
  for (const [failures, pauseMs] of [200, 400, 800, 1600, 3200, 5000, 5000].entries()) {
    assert.ok(a.transport.send(address, textOf('x'), 'bulk'))
    await until('the attempt has failed', () => counters.disconnects === failures + 1)
    clock.advance(pauseMs - 1)
    assert.ok(!a.transport.send(address, textOf('x'), 'bulk'), `The address is not dialled again for ${pauseMs} ms`)
    clock.advance(1)
  }
  assert.equal(counters.messagesDropped, 7)
  assert.equal(a.transport.peers()[0]!.queueBytes, 0)
})

test('PeerTransport: a peer that comes back gets its response without waiting for the backoff', async (t) => {
  const clock = new SimClock()
  const [a, b] = await pair(t, [{ clock, random: { fill: () => {}, u32: () => 0xffff_ffff } }, {}])
  const { address, port } = b.transport
  await b.transport.close(0)
  assert.ok(a.transport.send(address, textOf('x'), 'bulk'))
  await until('the attempt has failed', () => a.transport.counters.disconnects === 1)
  assert.ok(!a.transport.send(address, textOf('x'), 'bulk'), 'It rests')
  const again = await openPeer({ nodeId: idOf(2), port })
  t.after(() => again.transport.close(0))
  again.transport.send(a.transport.address, textOf('query'), 'bulk')
  await until('it is back, and queries', () => a.come.length === 1)
  assert.ok(a.transport.send(address, textOf('response'), 'bulk'))
  await until('it has its response', () => again.come.length === 1)
})

test('PeerTransport: pings measure the round trip, and an idle connection is closed', async (t) => {
  const clock = new SimClock()
  const [a, b] = await pair(t, [{ clock }, {}])
  a.transport.send(b.transport.address, textOf('x'), 'bulk')
  await until('it is connected', () => a.transport.peers()[0]!.isUp)
  a.transport.tick()
  clock.advance(7)
  await until('the response has come', () => a.transport.peers()[0]!.roundTripMs !== undefined)
  assert.ok(a.transport.peers()[0]!.roundTripMs! <= 7)
  clock.advance(peerIdleMs + 1)
  a.transport.tick()
  await until('it is closed', () => !a.transport.peers()[0]!.isUp)
})

test('PeerTransport: invalid bytes close their connection and leave others open', async (t) => {
  const [a, b] = await pair(t)
  const { counters, port } = b.transport
  const damaged = helloFrame()
  damaged[20]! ^= 1
  const tooLong = helloFrame()
  tooLong[14] = 0xff
  const messages = (payload: Uint8Array): Uint8Array =>
    Buffer.concat([helloFrame(), encodeFrame(supportedVersions.newest, FrameType.messages, payload)])
  const cases = [
    ['magic', Buffer.from('GET / HTTP/1.1\r\nHost: x\r\n\r\n')],
    ['magic', Buffer.concat([Buffer.from('\x16\x03\x01\r\n'), helloFrame()])],
    ['checksum', damaged],
    ['length', tooLong],
    ['type', encodeFrame(0, 9, new Uint8Array(4))],
    ['type', encodeFrame(0, FrameType.welcome, new Uint8Array(17))],
    ['version', encodeFrame(1, FrameType.messages, new Uint8Array(8))],
    ['content', encodeFrame(0, FrameType.hello, new Uint8Array(30))],
    ['content', messages(Uint8Array.of(9, 0, 0, 0, 1))],
    ['content', messages(Uint8Array.of(1, 0, 0, 0x80, 1))],
    ['type', Buffer.concat([helloFrame(), helloFrame()])],
  ] as const
  for (const [trouble, bytes] of cases) {
    const before = counters.problems('in', trouble)
    const { socket, closed } = await rawConnection(t, port)
    socket.write(bytes)
    await until(`${trouble}: the connection is closed`, closed)
    assert.equal(counters.problems('in', trouble), before + 1, trouble)
  }
  a.transport.send(b.transport.address, textOf('well'), 'bulk')
  await until('others go on', () => b.come.length === 1)
})

const speaks = (oldest: number, newest: number) => ({ versions: { oldest, newest } })

test('PeerTransport: nodes with overlapping version ranges agree on the newest, and others are refused', async (t) => {
  for (const [one, other, version] of [
    [speaks(1, 1), speaks(1, 2), 1],
    [speaks(1, 2), speaks(1, 2), 2],
    [speaks(1, 2), speaks(2, 3), 2],
  ] as const) {
    const fixtures = await pair(t, [one, other])
    for (const [from, to] of [fixtures, fixtures.toReversed()] as [PeerFixture, PeerFixture][]) {
      const { address } = to.transport
      for (const priority of ['bulk', 'probe'] as const) from.transport.send(address, textOf('hello'), priority)
      await until('both messages have arrived', () => to.come.length === 2)
      assert.equal(from.transport.versionWith(address), version)
    }
  }
  const [a, b] = await pair(t, [speaks(1, 1), speaks(2, 3)])
  a.transport.send(b.transport.address, textOf('hello'), 'bulk')
  await until('the dialer is refused', () => a.warnings.length > 0)
  assert.match(a.warnings[0]!, /\(it can use cluster versions 2 to 3, this node cluster version 1\)/)
  assert.match(b.warnings[0]!, /\(it can use cluster version 1, this node cluster versions 2 to 3\)/)
  assert.deepEqual(b.come, [])
})

test('PeerTransport: only a node of its own cluster can tell a node that its build is too old', async (t) => {
  for (const [otherCluster, expected] of [
    [clusterId, [{ oldest: 2, newest: 3 }]],
    ['00000000000000ee', []],
    [undefined, []],
  ] as const) {
    const found: unknown[] = []
    const dialer = { ...speaks(1, 1), foundOtherVersion: (_: string, versions: unknown) => void found.push(versions) }
    const [a, b] = await pair(t, [dialer, { ...speaks(2, 3), clusterId: otherCluster }])
    a.transport.send(b.transport.address, textOf('hello'), 'bulk')
    await until('the dialer is refused', () => a.warnings.length > 0)
    assert.deepEqual(found, expected)
  }
})

test('PeerTransport: a raised version ends the connections with older builds, and only those', async (t) => {
  for (const newest of [1, 2]) {
    const [a, b] = await pair(t, [speaks(1, 2), speaks(1, newest)])
    a.transport.send(b.transport.address, textOf('hello'), 'bulk')
    b.transport.send(a.transport.address, textOf('hello'), 'bulk')
    await until('both messages have arrived', () => a.come.length + b.come.length === 2)
    a.transport.setVersions({ oldest: 2, newest: 2 })
    assert.equal(a.transport.versionWith(b.transport.address), newest === 2 ? 2 : undefined)
    assert.equal(a.transport.counters.problems('in', 'clusterVersion'), newest === 2 ? 0 : 1)
  }
})

test('PeerTransport: a hello of another format is refused with the versions of this node', async (t) => {
  const [, b] = await pair(t, [{}, {}])
  const { socket, closed, came } = await rawConnection(t, b.transport.port)
  socket.write(encodeFrame(0, FrameType.hello, Uint8Array.of(handshakeFormat + 1, 2, 3)))
  await until('the connection is closed', closed)
  const refused = decodeRefused(Buffer.concat(came).subarray(frameHeaderBytes))
  assert.deepEqual(refused, { reason: 'version', versions: supportedVersions })
  assert.match(b.warnings[0]!, /no cluster version in common .* \(its handshake has another format\)/)
})

test('PeerTransport: the longest hello fits the limit of a handshake', () => {
  const address = 'a'.repeat(ClusterLimits.memberAddressBytesMax)
  const frame = helloFrame({ address, priority: 'probe', versions: { oldest: 255, newest: 255 } })
  assert.ok(frame.length - frameHeaderBytes <= handshakeBytesMax)
})

test('PeerTransport: a response uses the connection of the request, not the advertised address', async (t) => {
  const [a, b] = await pair(t, [{ advertised: '127.0.0.1:9' }, {}])
  const hasResponse: boolean[] = []
  const c = await openPeer({
    nodeId: idOf(3),
    receive: (_, message, response) =>
      hasResponse.push(response!(message), response!(new Uint8Array(responseBytesMax + 1))),
  })
  t.after(() => c.transport.close(0))
  a.transport.send(c.transport.address, textOf('who?'), 'bulk')
  await until('the response has come', () => a.come.length === 1)
  assert.deepEqual(hasResponse, [true, false])
  const { bytes, ...from } = a.come[0]!
  assert.deepEqual(from, { from: c.transport.address, nodeId: idOf(3) })
  assert.equal(Buffer.from(bytes).toString(), 'who?')
  assert.equal(b.come.length, 0)
})

test('PeerTransport: slow and surplus handshakes are closed', async (t) => {
  const clock = new SimClock()
  const [, b] = await pair(t, [{}, { clock }])
  const { counters } = b.transport
  const slow = await rawConnection(t, b.transport.port)
  slow.socket.write(helloFrame().subarray(0, 30))
  await until('it has begun', () => counters.bytesReceived === 30)
  clock.advance(PeerLimits.handshakeMs + 1)
  b.transport.tick()
  await until('it is closed', slow.closed)
  assert.equal(counters.problems('in', 'handshakeTimeout'), 1)
  const first = await rawConnection(t, b.transport.port)
  for (let more = 0; more < PeerLimits.unidentifiedMax; more++) await rawConnection(t, b.transport.port)
  await until('the oldest is closed', first.closed)
})

test('PeerTransport: a refused peer that keeps sending is closed by a timer or by newer peers (slow)', async (t) => {
  const [, b] = await pair(t)
  t.mock.timers.enable({ apis: ['setTimeout'] })
  const refusedOne = async () => {
    const one = await rawConnection(t, b.transport.port, true)
    one.socket.write(helloFrame({ versions: { oldest: 9, newest: 9 } }))
    await until('it knows', () => one.came.length === 1)
    const talk = setInterval(() => one.socket.write('x'), ConnectionLimits.lingerMs / 10)
    t.after(() => clearInterval(talk))
    return one
  }
  const first = await refusedOne()
  t.mock.timers.tick(ConnectionLimits.lingerMs)
  await until('its time is over', first.closed)
  const second = await refusedOne()
  for (let more = 0; more < PeerLimits.unidentifiedMax; more++) await rawConnection(t, b.transport.port)
  await until('the oldest is closed', second.closed)
})

test('PeerTransport: a peer that reconnects replaces its old connection', async (t) => {
  const [, b] = await pair(t)
  const one = await rawConnection(t, b.transport.port)
  one.socket.write(helloFrame())
  await until('it is welcome', () => one.came.length === 1)
  const other = await rawConnection(t, b.transport.port)
  other.socket.write(helloFrame())
  await until('the first one is closed', () => other.came.length === 1 && one.closed())
  const probe = await rawConnection(t, b.transport.port)
  probe.socket.write(helloFrame({ priority: 'probe' }))
  await until('the probe connection is admitted, too', () => probe.came.length === 1)
  assert.ok(!other.closed())
})

test('PeerTransport.close() sends queued messages and leaves no handles open', async (t) => {
  const openHandles = () => process.getActiveResourcesInfo().filter((name) => /TCP/.test(name)).length
  const before = openHandles()
  const [a, b] = await pair(t)
  for (let number = 0; number < 2000; number++) a.transport.send(b.transport.address, textOf(String(number)), 'bulk')
  await a.transport.close()
  await until('all have come', () => b.come.length === 2000)
  assert.ok(!a.transport.send(b.transport.address, textOf('x'), 'bulk'))
  await b.transport.close()
  await until(`nothing is left open: ${openHandles()}, not ${before}`, () => openHandles() <= before)
})

test('PeerTransport.listen() refuses non-loopback addresses and ports in use', async (t) => {
  await assert.rejects(openPeer({ host: '0.0.0.0' }), { code: 'ADDRESS_REFUSED' })
  const open = await openPeer({ host: '0.0.0.0', insecure: true, advertised: '127.0.0.1:7' })
  t.after(() => open.transport.close(0))
  assert.equal(open.transport.address, '127.0.0.1:7')
  const taken = { host: '0.0.0.0', insecure: true, advertised: '127.0.0.1:7', port: open.transport.port }
  await assert.rejects(openPeer(taken), { code: 'ADDRESS_IN_USE' })
  await assert.rejects(openPeer({ host: '0.0.0.0', insecure: true }), /set --advertise/)
  await assert.rejects(openPeer({ nodeId: 'me' }), { code: 'BAD_CONFIG' })
  await assert.rejects(openPeer({ advertised: 'here' }), { code: 'BAD_CONFIG' })
})

test('PeerTransport: messages queued for an unreachable peer are returned once, sent ones never (slow)', async (t) => {
  const back: [string, string][] = []
  const returned = (address: string, bytes: Uint8Array): void => {
    back.push([address, Buffer.from(bytes).toString('latin1')])
  }
  const broken: string[] = []
  const [a, b] = await pair(t, [{ returned, lost: (address) => broken.push(address) }, {}])
  const { address } = b.transport
  a.transport.send(address, textOf('taken'), 'bulk')
  await until('it has come', () => b.come.length === 1)
  assert.deepEqual(broken, [])
  await b.transport.close(0)
  await until('the lost connection is reported', () => broken.length > 0)
  assert.deepEqual([...new Set(broken)], [address])
  // The first attempts fail at once. During the backoff that follows, no message is accepted.
  const long = 'x'.repeat(3 * PeerLimits.frameBytesMax)
  await until('it dials again', () => a.transport.send(address, textOf('first'), 'bulk'))
  a.transport.send(address, textOf(long), 'bulk')
  a.transport.send(address, textOf('last'), 'bulk')
  await until('all are back', () => back.length >= 3)
  assert.deepEqual(back, [
    [address, 'first'],
    [address, long],
    [address, 'last'],
  ])
})
