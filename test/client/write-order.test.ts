import assert from 'node:assert/strict'
import { test } from 'node:test'
import { awakeClock } from '../../src/client/api/back-pressure/time-limit.ts'
import type { WriteRequest } from '../../src/client/api/transport.ts'
import { HttpSender } from '../../src/client/http-sender.ts'
import { HttpTransport } from '../../src/client/http-transport.ts'
import { performance } from '../../src/os/real-time.ts'
import { until } from '../support/wait.ts'
import { withoutMoves } from './no-moves.ts'
import { ScriptedServer } from './scripted-server.ts'

/**
 * Starts a server that does not pipeline. All writes have one key, and are increments if their name
 * starts with `+`.
 */
async function start(held: AsyncDisposableStack) {
  held.use(withoutMoves())
  const server = held.use(await ScriptedServer.start())
  server.readyLines = ''
  server.onRequest = (request) => request.key === 'other' && request.respond()
  const sender = new HttpSender({ endpoints: [server.origin], timeoutMs: 60_000, connectionsMax: 16, attemptsMax: 5 })
  held.defer(() => sender.close())
  const common = { method: 'PUT', key: Uint8Array.of(1), isRead: false, isPipelined: true, accepted: [200] } as const
  const arrived = () => server.requests.map(({ key }) => key).filter((key) => key !== 'other')
  const results = new Map<string, Promise<unknown>>()
  return {
    write(name: string, signal?: AbortSignal): void {
      const call = { ...common, path: `/${name}`, commutes: name.startsWith('+'), options: { signal } }
      results.set(name, Promise.allSettled([sender.call(call)]))
    },
    async finish(name: string): Promise<void> {
      server.requests.find(({ key }) => key === name)!.respond()
      await results.get(name)
    },
    /** Checks which writes have arrived, after a write of the same key in another bucket has passed them. */
    async expect(...names: string[]): Promise<void> {
      await sender.call({ ...common, path: '/other', bucket: 'other', options: {} })
      await until('the writes have arrived', () => arrived().length >= names.length)
      assert.deepEqual(arrived().sort(), names.sort())
    },
  }
}

test('A write waits for one from an earlier iteration, also if a write between them is aborted', async () => {
  await using held = new AsyncDisposableStack()
  const { write, finish, expect } = await start(held)
  const controller = new AbortController()
  write('a')
  await expect('a')
  write('b', controller.signal)
  write('c')
  write('d', controller.signal)
  await expect('a')
  controller.abort()
  write('e')
  await expect('a')
  await finish('a')
  await expect('a', 'c')
  await finish('c')
  await expect('a', 'c', 'e')
})

test('Increments run together, but keep their place among other writes', async () => {
  await using held = new AsyncDisposableStack()
  const { write, finish, expect } = await start(held)
  for (const name of ['+1', '+2', 'put', '+3', '+4']) write(name)
  await expect('+1', '+2')
  await finish('+2')
  await expect('+1', '+2')
  await finish('+1')
  await expect('+1', '+2', 'put')
  await finish('put')
  await expect('+1', '+2', 'put', '+3', '+4')
})

test('A burst on one key leaves in rounds, and each confirms the one before it', async (t) => {
  const nowMs = performance.now()
  t.mock.method(performance, 'now', () => nowMs)
  await using held = new AsyncDisposableStack()
  held.use(withoutMoves())
  const server = held.use(await ScriptedServer.start())
  server.onRequest = (request) => request.respond()
  const sender = new HttpSender({ endpoints: [server.origin], timeoutMs: 60_000, connectionsMax: 16, attemptsMax: 5 })
  held.defer(() => sender.close())
  const transport = new HttpTransport(sender, 'default')
  await Promise.all(Array.from({ length: 300 }, () => transport.write('delete', 'key', undefined, {}, () => {})))
  const confirmed = server.requests.map(({ head }) => /openFrom=(\d+)/.exec(head)![1])
  assert.deepEqual([...new Set(confirmed)], ['1', '33', '161', '289'])
})

test('A write whose time has ended while it waited for its round is not sent', async (t) => {
  await using held = new AsyncDisposableStack()
  held.use(withoutMoves())
  const server = held.use(await ScriptedServer.start())
  server.onRequest = (request) => request.respond()
  const sender = new HttpSender({ endpoints: [server.origin], timeoutMs: 60_000, connectionsMax: 16, attemptsMax: 5 })
  held.defer(() => sender.close())
  const transport = new HttpTransport(sender, 'default')
  const write = (options: WriteRequest) => transport.write('delete', 'key', undefined, options, () => {})
  await write({})
  const controller = new AbortController()
  const round = Promise.allSettled(Array.from({ length: 128 }, () => write({ signal: controller.signal })))
  const late = write({ timeoutMs: 1000 })
  const patient = write({})
  const now = performance.now.bind(performance)
  t.mock.method(performance, 'now', () => now() + 1000)
  controller.abort()
  await assert.rejects(late, { code: 'TIMEOUT', outcome: 'none' })
  await Promise.all([round, patient])
  assert.equal(server.requests.length, 2)
})

test('Rounds pace the writes of a key that the server serves slowly, so that all succeed', async (t) => {
  await using held = new AsyncDisposableStack()
  held.use(withoutMoves())
  const server = held.use(await ScriptedServer.start())
  const sender = new HttpSender({ endpoints: [server.origin], connectionsMax: 16, attemptsMax: 5 })
  held.defer(() => sender.close())
  const transport = new HttpTransport(sender, 'default')
  const write = () => transport.write('delete', 'key', undefined, {}, () => {})
  await until('the client knows that the server pipelines', () =>
    Promise.all([write(), write()]).then(() => server.probes > 0),
  )
  let nowMs = performance.now()
  t.mock.method(performance, 'now', () => nowMs)
  t.mock.method(awakeClock, 'at', () => nowMs)
  server.onRequest = (request) => {
    nowMs += 100
    request.respond()
  }
  server.requestsPerRead.length = 0
  await Promise.all(Array.from({ length: 300 }, write))
  assert.ok(Math.max(...server.requestsPerRead) <= 32, server.requestsPerRead.join())
})

test('A write does not follow one that named no store yet, because the server refuses only that one', async () => {
  await using held = new AsyncDisposableStack()
  held.use(withoutMoves())
  const server = held.use(await ScriptedServer.start())
  // The server names no store until it refuses a request, as if its response to the survey were late.
  const endpoints = [server.origin, 'http://127.0.0.1:1']
  const sender = new HttpSender({ endpoints, timeoutMs: 60_000, connectionsMax: 16, attemptsMax: 5 })
  held.defer(() => sender.close())
  const transport = new HttpTransport(sender, 'default')
  const put = (key: string, value: string) => transport.write('put', key, Buffer.from(value), {}, () => {})
  await until('the client knows that the server pipelines', () =>
    Promise.all([put('a', ''), put('b', '')]).then(() => server.probes > 0),
  )
  const applied: string[] = []
  const refusals: (() => void)[] = []
  server.onRequest = (request) => {
    const refuse = () => request.refuse('WRONG_STORE', { storeId: 'store' })
    if (request.head.includes('sunwise-store: store')) {
      if (request.key === 'key') applied.push(request.body)
      request.respond()
    } else if (request.key === 'key') refusals.push(refuse)
    else refuse()
  }
  const first = put('key', 'first')
  await until('the first write has arrived', () => refusals.length > 0)
  const get = () => transport.has('other', {})
  await get()
  const second = put('key', 'second')
  await get()
  refusals[0]!()
  await Promise.all([first, second])
  assert.deepEqual(applied, ['first', 'second'])
})
