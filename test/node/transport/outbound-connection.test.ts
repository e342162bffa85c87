import assert from 'node:assert/strict'
import { EventEmitter } from 'node:events'
import type { Socket } from 'node:net'
import { test } from 'node:test'
import { ByteBudget } from '../../../src/base/memory/byte-budget.ts'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { membershipDefaults } from '../../../src/cluster/membership/membership.ts'
import type { Priority } from '../../../src/env.ts'
import { OutboundConnection, peerRedialMs } from '../../../src/node/transport/outbound-connection.ts'
import type { PeerContext } from '../../../src/node/transport/peer-context.ts'
import { PeerCounters } from '../../../src/node/transport/peer-counters.ts'
import { SimClock } from '../../sim/sim-clock.ts'

/** A socket that never connects. Everything written to it is lost. */
class LostSocket extends EventEmitter {
  isDestroyed = false
  connecting = true
  setNoDelay(): void {}
  destroy(): void {
    this.isDestroyed = true
    queueMicrotask(() => this.emit('close'))
  }
}

/** Returns a link whose connection attempts hang, and the clock that it reads. */
function hangingLink(priority: Priority) {
  const clock = new SimClock()
  const dialed: LostSocket[] = []
  const returned: Uint8Array[] = []
  const context: Partial<PeerContext> = {
    nowMs: () => clock.monotonicMs(),
    random: new SeededRandom('dial'),
    counters: new PeerCounters(),
    sendBudget: new ByteBudget(1 << 20),
    receiveBudget: new ByteBudget(1 << 20),
    dial: () => {
      const socket = new LostSocket()
      dialed.push(socket)
      return socket as unknown as Socket
    },
    returned: (_, message) => returned.push(message),
    lost: () => {},
  }
  return { link: new OutboundConnection(context as PeerContext, '10.0.0.2:7071', priority), clock, dialed, returned }
}

test('OutboundConnection replaces a connection attempt that hangs for the timeout of a probe', () => {
  const { link, clock, dialed } = hangingLink('probe')
  assert.ok(link.send(Uint8Array.of(1)))
  clock.advance(membershipDefaults.probeTimeoutMs)
  assert.ok(link.send(Uint8Array.of(2)))
  assert.deepEqual(
    dialed.map(({ isDestroyed }) => isDestroyed),
    [true, false],
  )
})

test('OutboundConnection keeps a slow probe connection whose handshake makes progress', () => {
  const { link, clock, dialed } = hangingLink('probe')
  assert.ok(link.send(Uint8Array.of(1)))
  clock.advance(0.6 * membershipDefaults.probeTimeoutMs)
  dialed[0]!.emit('connect')
  clock.advance(0.4 * membershipDefaults.probeTimeoutMs)
  assert.ok(link.send(Uint8Array.of(2)))
  assert.equal(dialed.length, 1)
})

test('OutboundConnection redials when the peer is heard again after a cut, and keeps queued messages', async () => {
  const { link, clock, dialed, returned } = hangingLink('bulk')
  assert.ok(link.send(Uint8Array.of(1)))
  clock.advance(peerRedialMs)
  link.heard()
  assert.equal(dialed.length, 1, 'No second connection is opened while the first is pending')
  clock.advance(1)
  link.heard()
  await new Promise((resolve) => setImmediate(resolve))
  assert.deepEqual(
    dialed.map(({ isDestroyed }) => isDestroyed),
    [true, false],
  )
  assert.deepEqual(returned, [])
  assert.ok(link.queueBytes > 0)
})

test('OutboundConnection lets a slow TLS handshake finish while the peer is heard', () => {
  const { link, clock, dialed } = hangingLink('bulk')
  assert.ok(link.send(Uint8Array.of(1)))
  dialed[0]!.connecting = false
  dialed[0]!.emit('connect')
  clock.advance(2 * peerRedialMs)
  link.heard()
  assert.equal(dialed.length, 1)
})
