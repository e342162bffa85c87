/** Requests that waited in sockets during a pause. Writes of clients that left are not started. */
import assert from 'node:assert/strict'
import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import type { Socket } from 'node:net'
import { test } from 'node:test'
import type { EpochMs, MonotonicMs } from '../../../src/base/ids.ts'
import { pauseMsMin } from '../../../src/base/pause-monitor.ts'
import { Limits } from '../../../src/config.ts'
import { until, within } from '../../support/wait.ts'
import { type Start, testEveryPath } from './every-path.ts'
import { Harness, statusesOf } from './http-harness.ts'

/** Starts a server whose clock can jump. To the server, a jump looks like a pause. */
async function startPausable(start: Start): Promise<{ harness: Harness; pause: (ms: number) => void }> {
  let pausedMs = 0
  const clock = {
    monotonicMs: () => (performance.now() + pausedMs) as MonotonicMs,
    epochMs: () => Date.now() as EpochMs,
  }
  const pause = (ms: number): void => {
    pausedMs += ms
  }
  return { harness: await start({ clock }), pause }
}

const put = (key: string, body = 'v'): string =>
  `PUT /v1/kv/default/${key} HTTP/1.1\r\nHost: localhost\r\nContent-Length: ${body.length}\r\n\r\n${body}`
const get = (key: string): string => `GET /v1/kv/default/${key} HTTP/1.1\r\nHost: localhost\r\n\r\n`

/** A connection opened before the pause, and the text received on it. */
class Client {
  readonly socket: Socket
  readonly #harness: Harness
  text = ''
  isClosed = false

  constructor(harness: Harness) {
    this.#harness = harness
    this.socket = harness.connect()
    this.socket.on('error', () => {})
    this.socket.on('data', (chunk) => {
      this.text += chunk.toString('latin1')
    })
    this.socket.on('close', () => {
      this.isClosed = true
    })
  }

  async asks(request: string, status: number): Promise<void> {
    this.text = ''
    this.socket.write(this.#harness.onPath(request))
    await until(`${status} gets a response`, () => statusesOf(this.text).length > 0)
    assert.deepEqual(statusesOf(this.text), [status])
    this.text = ''
  }
}

testEveryPath(
  'HttpServer: after a pause, only writes of clients that are still connected are applied',
  async (start) => {
    const { harness, pause } = await startPausable(start)
    await using _ = harness
    const clients = Array.from({ length: 4 }, () => new Client(harness))
    for (const client of clients) await client.asks(put('before'), 204)
    harness.router.writes = 0
    // All requests are in the sockets before the server reads any.
    const [gone, reset, waits, reads] = clients as [Client, Client, Client, Client]
    gone.socket.end(harness.onPath(put('gone') + put('behind it')))
    reset.socket.write(harness.onPath(put('reset')), () => reset.socket.resetAndDestroy())
    waits.socket.write(harness.onPath(put('waits')))
    reads.socket.write(harness.onPath(get('before')))
    pause(pauseMsMin)
    await until('those who wait get responses', () => [waits, reads].every(({ text }) => statusesOf(text).length === 1))
    await until('the others are closed', () => gone.isClosed && reset.isClosed)
    assert.deepEqual([statusesOf(waits.text), statusesOf(reads.text)], [[204], [200]])
    assert.equal(harness.router.writes, 1)
    for (const { socket } of clients) socket.destroy()
  },
  { tls: false },
)

testEveryPath(
  'HttpServer: a write that expired during a pause gets 504, and later requests are dropped',
  async (start) => {
    const { harness, pause } = await startPausable(start)
    await using _ = harness
    for (const [query, ms] of [
      ['', Limits.timeoutMsDefault],
      ['?w=1&timeout=1500ms', 1500],
    ] as const) {
      const client = new Client(harness)
      await client.asks(put('before'), 204)
      harness.router.writes = 0
      client.socket.write(harness.onPath(put(`a${query}`) + get('before') + put('b')))
      pause(ms)
      await until('the connection is closed', () => client.isClosed)
      assert.deepEqual(statusesOf(client.text), [504])
      assert.match(client.text, /"outcome":"none"/)
      assert.equal(harness.router.writes, 0)
    }
    assert.equal((await harness.call('PUT', '/v1/kv/default/after', { body: 'v' })).status, 204)
  },
)

testEveryPath(
  'HttpServer: connections not yet accepted during a pause follow the same rules',
  async (start) => {
    const { harness, pause } = await startPausable(start)
    await using _ = harness
    const left = Array.from({ length: 20 }, (_, index) => harness.raw([put(`left${index}`)], { end: true }))
    pause(pauseMsMin)
    await within('all are closed', Promise.all(left))
    assert.equal(harness.router.writes, 0)
    const late = Array.from({ length: 20 }, (_, index) => harness.raw([put(`late${index}`)]))
    pause(Limits.timeoutMsDefault)
    for (const text of await within('all get responses', Promise.all(late))) assert.deepEqual(statusesOf(text), [504])
    assert.equal(harness.router.writes, 0)
  },
  { tls: false },
)

testEveryPath(
  'HttpServer: a write whose client left during a pause while sending the body is dropped',
  async (start) => {
    const { harness, pause } = await startPausable(start)
    await using _ = harness
    const client = new Client(harness)
    await client.asks(put('before'), 204)
    harness.router.writes = 0
    client.socket.write(harness.onPath(put('half', 'value')).slice(0, -2))
    await until('its head is read', async () => (await harness.call('GET', '/healthz')).status === 200)
    client.socket.end('ue')
    pause(pauseMsMin)
    await until('the connection is closed', () => client.isClosed)
    assert.equal(harness.router.writes, 0)
  },
)

test('HttpServer: a write that follows the first response after a pause is applied', async (t) => {
  const { harness, pause } = await startPausable((options) => Harness.start(options))
  await using _ = harness
  const client = new Client(harness)
  const health = 'GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n'
  await client.asks(health, 200)
  // A client in another process can answer this early.
  const writeAtOnce = () => client.socket.write(put('fresh'))
  subscribe('http.server.response.finish', writeAtOnce)
  t.after(() => unsubscribe('http.server.response.finish', writeAtOnce))
  client.socket.write(health)
  pause(Limits.timeoutMsDefault)
  await until('both get responses', () => statusesOf(client.text).length === 2)
  assert.deepEqual(statusesOf(client.text), [200, 204])
  client.socket.destroy()
})

test('HttpServer: after a pause, a write behind the unread body of an answered request counts as old', async () => {
  const { harness, pause } = await startPausable((options) => Harness.start(options))
  await using _ = harness
  const client = new Client(harness)
  await client.asks('GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n', 200)
  client.socket.write('GET /healthz HTTP/1.1\r\nHost: localhost\r\nContent-Length: 4\r\n\r\nbo')
  pause(Limits.timeoutMsDefault)
  await until('the first gets a response', () => statusesOf(client.text).length === 1)
  client.socket.write(`dy${put('old')}`)
  await until('the write gets a response', () => statusesOf(client.text).length === 2 || client.isClosed)
  assert.equal(statusesOf(client.text)[1], 504)
  assert.equal(harness.router.writes, 0)
  client.socket.destroy()
})

test('HttpServer: after a pause, the end of a connection behind many large writes is noticed before they start', async () => {
  const { harness, pause } = await startPausable((options) => Harness.start(options))
  await using _ = harness
  const client = new Client(harness)
  await client.asks(put('before'), 204)
  harness.router.writes = 0
  client.socket.end(['a', 'b', 'c', 'd', 'e'].map((key) => put(key, 'x'.repeat(60_000))).join(''))
  pause(pauseMsMin)
  await until('the connection is closed', () => client.isClosed)
  assert.equal(harness.router.writes, 0)
})

testEveryPath(
  'HttpServer: a write whose timeout passed behind earlier requests is not applied (slow)',
  async (start) => {
    const { harness, pause } = await startPausable(start)
    await using _ = harness
    const { router } = harness
    const client = new Client(harness)
    router.holding = true
    const health = 'GET /healthz HTTP/1.1\r\n\r\n'
    client.socket.write(harness.onPath(get('slow')) + health + harness.onPath(put('late?timeout=200ms')))
    await until('the read runs', () => router.held.length === 1)
    pause(200)
    router.holding = false
    router.held[0]!()
    await until('all get responses', () => statusesOf(client.text).length === 3)
    assert.deepEqual(statusesOf(client.text), [404, 200, 504])
    assert.equal(router.writes, 0)
    client.socket.destroy()
  },
)
