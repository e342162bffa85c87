/** Some servers are paused, and the others are slow. */
import assert from 'node:assert/strict'
import { createServer, connect as dial } from 'node:net'
import { test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import type { HttpCall } from '../../src/client/call.ts'
import { HttpSender } from '../../src/client/http-sender.ts'
import { listen } from '../support/listen.ts'
import { FakeServer } from './fake-server.ts'

const pausedMs = Number.POSITIVE_INFINITY
const key = Uint8Array.of(1)
const read = { method: 'GET', path: '/call', isRead: true, accepted: [200], options: {} } as const
const write = { ...read, method: 'POST', isRead: false } as const
const calls = {
  get: { ...read, key, isPipelined: true, latencyClass: 'get' },
  put: { ...write, key, isPipelined: true, isRepeatable: true, latencyClass: 'write' },
  batch: { ...write, key, isRepeatable: true, latencyClass: 'batch' },
  list: { ...read, latencyClass: 'list' },
  watch: { ...read, isStream: true },
  status: read,
  'change of a bucket': write,
} satisfies Record<string, HttpCall>

/** Starts a server behind several links. Each delays the responses by its current entry of `delaysMs`. */
async function start(held: AsyncDisposableStack, delaysMs: readonly number[], timeoutMs = 20_000) {
  const server = held.use(await FakeServer.start())
  server.pipelines = true
  server.intercept = (_, response) => Boolean(response.end('{}'))
  const endpoints: string[] = []
  for (const index of delaysMs.keys()) {
    const link = createServer((front) => {
      const back = dial(Number(new URL(server.origin).port), '127.0.0.1').on('error', () => {})
      front.on('error', () => {}).on('close', () => back.destroy())
      front.on('data', (bytes) => delaysMs[index] !== pausedMs && back.write(bytes))
      back.on('data', (bytes) => delaysMs[index] !== pausedMs && setTimeout(() => front.write(bytes), delaysMs[index]))
    })
    held.defer(() => void link.close())
    endpoints.push(`http://127.0.0.1:${await listen(link)}`)
  }
  const sender = new HttpSender({ endpoints, timeoutMs, connectionsMax: 8, attemptsMax: 5 })
  held.defer(() => sender.close())
  return { server, sender }
}

test('Every kind of call finds the one slow server among paused ones (slow)', { concurrency: true }, async (t) => {
  const run = async (call: HttpCall, isWarm: boolean): Promise<void> => {
    await using held = new AsyncDisposableStack()
    const delaysMs = Array<number>(7).fill(0)
    const { sender } = await start(held, delaysMs)
    if (isWarm) for (const _ of delaysMs) await sender.call(call)
    delaysMs.fill(pausedMs)[5] = 700
    await Promise.all([1, 2, 3].map(() => sender.call(call)))
  }
  await Promise.all(
    Object.entries(calls).flatMap(([name, call]) => [
      t.test(`${name}, from a new client`, () => run(call, false)),
      t.test(`${name}, from a client in use`, () => run(call, true)),
    ]),
  )
})

test('A call returns to a server that it has left, if the next one pauses (slow)', async () => {
  await using held = new AsyncDisposableStack()
  const delaysMs = [0, 0]
  const { server, sender } = await start(held, delaysMs)
  server.intercept = async (_, response) => {
    if (server.requests.length === 2) delaysMs[1] = pausedMs
    if (server.requests.length > 2) response.end(await delay(300, '{}'))
    return true
  }
  await sender.call(calls.batch)
  assert.equal(server.requests.length, 3)
})

test('No call is sent twice if all servers take more than half of its time limit (slow)', async () => {
  await using held = new AsyncDisposableStack()
  const { server, sender } = await start(held, [3200, 3200, 3200], 6000)
  const sent = [calls.get, calls.put, calls.batch, calls.list, calls.status]
  await Promise.all(sent.map((call) => sender.call(call)))
  assert.equal(server.requests.length, sent.length)
})
