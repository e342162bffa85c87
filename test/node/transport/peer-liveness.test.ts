/** Liveness under bulk traffic: probes overtake queued messages, dead peers are detected, and memory stays bounded. */

import assert from 'node:assert/strict'
import { createServer } from 'node:net'
import { test } from 'node:test'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { supportedVersions } from '../../../src/cluster/cluster-version.ts'
import { PeerLimits } from '../../../src/config.ts'
import { encodeFrame, FrameType } from '../../../src/node/transport/frame.ts'
import { welcomeCodec } from '../../../src/node/transport/handshake.ts'
import { peerQueueBytesMax } from '../../../src/node/transport/outbound-connection.ts'
import { SimClock } from '../../sim/sim-clock.ts'
import { lacksMemoryUsage } from '../../support/facilities.ts'
import { until } from '../../support/wait.ts'
import { clusterId, helloFrame, idOf, listening, pair, rawConnection, textOf, ways } from './peer-fixture.ts'

for (const [way, optionsOf] of ways) {
  test(`PeerTransport ${way}: who is alive is heard past all that waits to be sent (slow)`, async (t) => {
    // The clock stands still, so that no connection is closed as idle or dead on a busy machine.
    const clock = new SimClock()
    const [a, b] = await pair(t, [
      { ...optionsOf(1), clock },
      { ...optionsOf(2), clock },
    ])
    const { address } = b.transport
    a.transport.send(address, textOf('bulk'), 'bulk')
    a.transport.send(address, textOf('probe'), 'probe')
    await until('both ways are open', () => b.come.length === 2)
    const bulk = new Uint8Array(1_000_000)
    for (let probe = 0; probe < 5; probe++) {
      b.come.length = 0
      let waiting = 0
      while (a.transport.send(address, bulk, 'bulk')) waiting++
      assert.ok(waiting >= 14, `${waiting} messages wait`)
      a.transport.send(address, textOf('alive'), 'probe')
      const indexOfProbe = (): number => b.come.findIndex(({ bytes }) => bytes.length === 5)
      await until('the probe has come', () => indexOfProbe() >= 0)
      assert.ok(indexOfProbe() < waiting / 2, `${indexOfProbe()} of ${waiting} came before it`)
      await until('and so has the rest', () => b.come.length === waiting + 1)
    }
  })
}

/** Returns the bytes of live buffers, after a garbage collection. */
function bufferBytes(): number {
  setFlagsFromString('--expose-gc')
  runInNewContext('gc')()
  return process.memoryUsage().arrayBuffers
}

test('PeerTransport: a peer that stops reading uses bounded memory and is declared dead (slow)', {
  skip: lacksMemoryUsage(),
}, async (t) => {
  const clock = new SimClock()
  const [a] = await pair(t, [{ clock }])
  const server = createServer((socket) => {
    socket.once('data', () => {
      socket.pause()
      socket.write(
        encodeFrame(
          0,
          FrameType.welcome,
          welcomeCodec.encode({ version: supportedVersions.newest, clusterId, nodeId: idOf(9) }),
        ),
      )
    })
  })
  const address = await listening(t, server)
  a.transport.send(address, textOf('x'), 'bulk')
  await until('it is connected', () => a.transport.peers()[0]!.isUp)
  const bytes = new Uint8Array(1_000_000)
  const before = bufferBytes()
  let refused = 0
  await until('the queue is full', () => {
    for (let tries = 0; tries < 100; tries++) if (!a.transport.send(address, bytes, 'bulk')) refused++
    return refused > 1000
  })
  assert.ok(a.transport.peers()[0]!.queueBytes <= peerQueueBytesMax)
  // V8 frees collected buffers on other threads, so the count drops a moment later.
  await until('no other memory is held', () => bufferBytes() - before <= 1.1 * peerQueueBytesMax)
  a.transport.tick()
  clock.advance(PeerLimits.deadMs + 1)
  a.transport.tick()
  assert.equal(a.transport.counters.problems('out', 'dead'), 1)
  assert.equal(a.transport.peers()[0]!.queueBytes, 0)
})

test('PeerTransport: a peer that stalls within a frame is closed after a timeout', async (t) => {
  const clock = new SimClock()
  const [, b] = await pair(t, [{}, { clock }])
  const { socket, closed, came } = await rawConnection(t, b.transport.port)
  socket.write(helloFrame())
  await until('it is welcome', () => came.length === 1)
  socket.write(encodeFrame(supportedVersions.newest, FrameType.messages, new Uint8Array(1000)).subarray(0, 500))
  await until('it has begun', () => b.transport.counters.bytesReceived > 500)
  clock.advance(PeerLimits.pingMs + 2 * PeerLimits.deadMs)
  b.transport.tick()
  assert.ok(!closed())
  clock.advance(1)
  b.transport.tick()
  await until('it is closed', closed)
  assert.equal(b.transport.counters.problems('in', 'dead'), 1)
})

test('PeerTransport: a lost peer is reported even if a proxy still accepts connections', async (t) => {
  const broken: string[] = []
  const [a] = await pair(t, [{ lost: (address) => broken.push(address) }])
  let isThere = true
  const server = createServer((socket) => {
    socket.on('error', () => {})
    socket.once('data', () => {
      if (!isThere) {
        socket.end()
        return
      }
      socket.write(
        encodeFrame(
          0,
          FrameType.welcome,
          welcomeCodec.encode({ version: supportedVersions.newest, clusterId, nodeId: idOf(9) }),
        ),
      )
      // The peer receives the query and closes without a response.
      socket.once('data', () => {
        isThere = false
        socket.end()
      })
    })
  })
  const address = await listening(t, server)
  assert.ok(a.transport.send(address, textOf('query'), 'bulk'))
  await until('it is reported', () => broken.length > 0)
  assert.deepEqual(broken, [address])
})
