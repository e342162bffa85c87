/** The age of a message on arrival, and what a node learns about a lost connection. */
import assert from 'node:assert/strict'
import { connect, createServer, type Socket } from 'node:net'
import { type TestContext, test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import type { MonotonicMs } from '../../../src/base/ids.ts'
import { Limits } from '../../../src/config.ts'
import type { Clock } from '../../../src/env.ts'
import { PeerClock } from '../../../src/host/peer/peer-clock.ts'
import type { PeerTransportOptions } from '../../../src/host/peer/peer-transport.ts'
import { until } from '../../support/wait.ts'
import { idOf, listening, openPeer, type PeerFixture, textOf } from './peer-fixture.ts'

type Arrived = { readonly text: string; readonly ageMs: number }

/** A clock that started `sinceMs` before the clock of this process. */
class OldClock implements Clock {
  sinceMs: number
  constructor(sinceMs: number) {
    this.sinceMs = sinceMs
  }
  monotonicMs(): MonotonicMs {
    return (performance.now() + this.sinceMs) as MonotonicMs
  }
  epochMs(): ReturnType<Clock['epochMs']> {
    return Date.now() as ReturnType<Clock['epochMs']>
  }
}

/** Connects two nodes through a relay that can withhold data, as a cut link does. */
async function relayed(t: TestContext, options: readonly Partial<PeerTransportOptions>[] = []) {
  const arrived: Arrived[] = []
  const lost: boolean[] = []
  const clocks = [new OldClock(5e9), new OldClock(0)] as const
  const from = await openPeer({
    nodeId: idOf(1),
    clock: clocks[0],
    lost: (_, hasEnded) => lost.push(hasEnded),
    ...options[0],
  })
  const to: PeerFixture = await openPeer({
    nodeId: idOf(2),
    clock: clocks[1],
    receive: (_, message, ageMs) => arrived.push({ text: Buffer.from(message).toString(), ageMs }),
    ...options[1],
  })
  t.after(() => Promise.all([from.transport.close(0), to.transport.close(0)]))
  const sockets: Socket[] = []
  const relay = createServer((near) => {
    const far = connect({ port: to.transport.port, host: '127.0.0.1' })
    sockets.push(near, far)
    for (const socket of [near, far]) socket.on('error', () => {})
    near.pipe(far)
    far.pipe(near)
  })
  const address = await listening(t, relay)
  const send = (text: string): boolean => from.transport.send(address, textOf(text), 'bulk')
  const withhold = (): void => {
    for (const socket of sockets) socket.unpipe().pause()
  }
  const pass = (): void => {
    for (let index = 0; index < sockets.length; index += 2) {
      sockets[index]!.pipe(sockets[index + 1]!)
      sockets[index + 1]!.pipe(sockets[index]!)
    }
  }
  return { from, to, clocks, arrived, lost, sockets, send, withhold, pass }
}

test('PeerTransport: message age is correct although the clocks of the two nodes differ', async (t) => {
  const { arrived, send, withhold, pass } = await relayed(t)
  send('soon')
  await until('the first message has come', () => arrived.length === 1)
  withhold()
  send('late')
  await delay(300)
  send('later')
  await delay(300)
  pass()
  await until('all messages have come', () => arrived.length === 3)
  assert.deepEqual(
    arrived.map(({ text }) => text),
    ['soon', 'late', 'later'],
  )
  const [soon, late, later] = arrived.map(({ ageMs }) => ageMs) as [number, number, number]
  assert.ok(soon >= 0 && soon < 300, `${soon} ms`)
  assert.ok(late >= 599, `${late} ms`)
  assert.ok(later >= 299 && later < late - 200, `${later} ms`)
})

test('PeerTransport: message age includes the time in the send queue', async (t) => {
  const clock = new OldClock(0)
  const { arrived, send } = await relayed(t, [{ clock }])
  // Nothing is sent within this iteration.
  send('queued')
  clock.sinceMs += 2000
  send('new')
  await until('both have come', () => arrived.length === 2)
  const [queued, fresh] = arrived as [Arrived, Arrived]
  assert.deepEqual([queued.text, fresh.text], ['queued', 'new'])
  assert.ok(queued.ageMs >= 2000, `${queued.ageMs} ms`)
  assert.ok(fresh.ageMs < 2000, `${fresh.ageMs} ms`)
})

test('PeerTransport: messages of unknown age are dropped after the receiver clock stalled', async (t) => {
  const { to, clocks, arrived, send } = await relayed(t)
  send('before')
  await until('the first message has come', () => arrived.length === 1)
  clocks[1].sinceMs -= 5000
  send('of unknown age')
  await until('the connection is closed', () => to.transport.counters.problems('in', 'clock') === 1)
  await until('the next connection goes by the clock as it is now', () => {
    send('after')
    return arrived.length > 1
  })
  assert.equal(arrived[1]!.text, 'after')
})

test('PeerTransport: a closed peer is distinguished from a silent one', async (t) => {
  const ended = await relayed(t)
  ended.send('x')
  await until('they are connected', () => ended.arrived.length === 1)
  ended.sockets[0]!.resetAndDestroy()
  await until('the connection is lost', () => ended.lost.length === 1)
  assert.deepEqual(ended.lost, [true])

  const silent = await relayed(t)
  silent.send('x')
  await until('they are connected', () => silent.arrived.length === 1)
  silent.withhold()
  silent.from.transport.tick()
  silent.clocks[0].sinceMs += Limits.peerPingMs + 1
  silent.from.transport.tick()
  silent.clocks[0].sinceMs += Limits.peerDeadMs + 1
  silent.from.transport.tick()
  await until('the connection is given up', () => silent.lost.length === 1)
  assert.deepEqual(silent.lost, [false])
})

test('PeerClock: the best reading wins, with an allowance for clock drift', () => {
  const clock = new PeerClock()
  assert.equal(clock.aheadMs, undefined)
  clock.read(10_000, 1000)
  assert.equal(clock.aheadMs, 9000)
  // This reading took a second to arrive.
  clock.read(10_000, 2000)
  assert.equal(clock.aheadMs, 8999)
  clock.read(12_000, 2900)
  assert.equal(clock.aheadMs, 9100)
})
