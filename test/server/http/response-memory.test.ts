/** Large responses that clients do not read: their memory is bounded, and released in the end. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import type { Socket } from 'node:net'
import { test } from 'node:test'
import { until, untilSteady, within } from '../../support/wait.ts'
import { type Start, testEveryPath } from './every-path.ts'
import { Harness, limitsFor } from './http-harness.ts'

const valueBytes = 100_000
const limits = { ...limitsFor(1024 * 1024), pendingResponseBytesMax: 10 * valueBytes }
const asks = 40

async function startWithValue(start: Start): Promise<Harness> {
  const harness = await start({ limits })
  const body = Buffer.alloc(valueBytes, 'x')
  assert.equal((await harness.call('PUT', '/v1/kv/default/large', { body })).status, 204)
  return harness
}

/** Sends all requests in one write, so that all are in progress before the first response has left. */
async function pipeline(harness: Harness, requests: readonly string[]): Promise<Socket> {
  const socket = harness.connect()
  await within('a connection', once(socket, 'connect'))
  socket.pause()
  socket.write(
    harness.onPath(requests.map((line) => `${line} HTTP/1.1\r\nHost: localhost\r\nAccept: */*\r\n\r\n`).join('')),
  )
  return socket
}

/** Reads until `count` responses have begun, and returns their statuses. */
function statusesOf(socket: Socket, count: number): Promise<readonly number[]> {
  return within(`${count} responses`, readStatuses(socket, count))
}

async function readStatuses(socket: Socket, count: number): Promise<readonly number[]> {
  let text = ''
  for await (const part of socket) {
    // Values are all x. Shortening them leaves the status lines.
    text += (part as Buffer).toString('latin1').replaceAll(/x{10,}/g, 'x')
    const statuses = [...text.matchAll(/HTTP\/1\.1 (\d{3}) /g)].map((match) => Number(match[1]))
    if (statuses.length === count) return statuses
  }
  return assert.fail('The connection ended early')
}

testEveryPath(
  'Pipelined reads wait for the client to read earlier responses instead of being refused (slow)',
  async (start) => {
    await using harness = await startWithValue(start)
    // More than the socket buffers hold.
    const requests = Array<string>(200).fill('GET /v1/kv/default/large')
    const socket = await pipeline(harness, requests)
    const responded = (): number =>
      harness.totals.requests('get', 'ok') + harness.totals.requests('get', 'server_error')
    await until('the first response has begun', () => responded() > 0)
    await untilSteady('responses wait for the reader', responded)
    assert.ok(responded() < requests.length, 'Some responses wait until the client reads')
    const statuses = await statusesOf(socket, requests.length)
    socket.destroy()
    assert.deepEqual(statuses, Array<number>(requests.length).fill(200))
  },
)

testEveryPath('Closing a connection releases the response memory that it reserved', async (start) => {
  await using harness = await startWithValue(start)
  for (let round = 0; round < 5; round++) {
    const socket = await pipeline(harness, Array<string>(asks).fill('GET /v1/kv/default/large'))
    socket.resume()
    await within('the first bytes of a response', once(socket, 'data'))
    socket.destroy()
  }
  await until('the cut connections are closed', async () => (await harness.server.connections) <= 1)
  const socket = await pipeline(harness, Array<string>(10).fill('GET /v1/kv/default/large'))
  const statuses = await statusesOf(socket, 10)
  socket.destroy()
  assert.deepEqual(statuses, Array<number>(10).fill(200))
})

testEveryPath('Small reads pipelined behind large ones succeed (slow)', async (start) => {
  await using harness = await startWithValue(start)
  await harness.call('PUT', '/v1/kv/default/small', { body: 'x' })
  const requests = [
    ...Array<string>(30).fill('GET /v1/kv/default/large'),
    ...Array<string>(10).fill('GET /v1/kv/default/small'),
  ]
  const socket = await pipeline(harness, requests)
  const statuses = await statusesOf(socket, requests.length)
  socket.destroy()
  assert.deepEqual(statuses.slice(30), Array<number>(10).fill(200))
})

testEveryPath(
  'While response memory is full, small responses and writes succeed and large reads wait (slow)',
  async (start) => {
    const large = 24 * 1024 * 1024
    const smallLimits = { ...limits, valueBytesMax: large, pendingResponseBytesMax: large + valueBytes / 2 }
    await using harness = await start({ limits: smallLimits })
    harness.buckets.put('large', { valueBytesMax: large }, undefined, () => {})
    assert.equal((await harness.call('PUT', '/v1/kv/large/large', { body: Buffer.alloc(large) })).status, 204)
    await harness.call('PUT', '/v1/kv/default/key', { body: Buffer.alloc(valueBytes, 'x') })
    // More than the socket buffers hold.
    const socket = await pipeline(harness, ['GET /v1/kv/large/large?timeout=30s'])
    // A small read that overtook the large one would make the large one fail.
    await within('the first bytes of the large response', once(socket, 'readable'))
    assert.equal(String(socket.read(12)), 'HTTP/1.1 200')
    const isFull = async (): Promise<boolean> =>
      (await harness.call('GET', '/v1/kv/default/key?timeout=200ms')).status === 503
    await until('the budget is full', isFull)
    const operations = [
      { op: 'put', key: 'written', value: 'v' },
      { op: 'get', key: 'key' },
      { op: 'get', key: 'none' },
    ]
    const headers = { 'Content-Type': 'application/json' }
    const body = JSON.stringify(operations)
    const batch = await harness.call('POST', '/v1/batch/default?timeout=200ms', { headers, body })
    const statuses = (JSON.parse(batch.body.toString()) as { status: number }[]).map(({ status }) => status)
    assert.deepEqual(statuses, [204, 503, 404])
    const waiting = Promise.all([
      harness.call('GET', '/v1/kv/default/key?timeout=1m'),
      harness.call('GET', '/v1/kv/default?values=1&timeout=1m'),
      harness.call('POST', '/v1/batch/default?timeout=1m', { headers, body: JSON.stringify(operations.slice(1)) }),
    ])
    const prefer = { Prefer: 'return=representation' }
    const put = await harness.call('PUT', '/v1/kv/default/put', { headers: prefer, body: Buffer.alloc(valueBytes) })
    assert.equal(put.status, 204, 'The write succeeds without returning its siblings')
    for (const accept of ['application/json', 'application/x-ndjson']) {
      const listed = await harness.call('GET', '/v1/kv/default?values=1&timeout=200ms', { headers: { Accept: accept } })
      assert.equal(listed.status, 503, accept)
      assert.equal(listed.headers['retry-after'], '1')
    }
    assert.equal((await harness.call('GET', '/v1/kv/default/key?siblings=all&timeout=200ms')).status, 503)
    assert.equal((await harness.call('GET', '/v1/kv/default')).status, 200)
    assert.equal((await harness.call('HEAD', '/v1/kv/default/key')).status, 200)
    const writing = harness.call('POST', '/v1/batch/default?timeout=1m', { headers, body })
    assert.ok(await isFull())
    socket.destroy()
    for (const response of [...(await waiting), await writing]) assert.ok(response.body.length >= valueBytes)
  },
)

test('Reads of many connections that arrive together do not exhaust response memory', async () => {
  await using harness = await startWithValue((options) => Harness.start(options))
  const sockets = await Promise.all(Array.from({ length: asks }, () => pipeline(harness, [])))
  await until('all connections are accepted', () => harness.count('connections') >= asks)
  for (const socket of sockets) socket.write('GET /v1/kv/default/large HTTP/1.1\r\nHost: localhost\r\n\r\n')
  const statuses = await Promise.all(sockets.map((socket) => statusesOf(socket, 1)))
  assert.deepEqual(statuses.flat(), Array<number>(asks).fill(200))
})

test('Large lists run one at a time, and lists that wait too long get 503', async () => {
  const least = { ...limits, pendingResponseBytesMax: 1024 * 1024 }
  await using harness = await Harness.start({ limits: least })
  for (let key = 0; key < 10; key++) await harness.call('PUT', `/v1/kv/default/${key}`, { body: 'value' })
  const { router } = harness
  const page = '/v1/kv/default?values=1&limit=10000'
  const get = async (path: string, accept = 'application/json'): Promise<number> =>
    (await harness.call('GET', path, { headers: { Accept: accept } })).status
  router.holding = true
  const served = [get(page), get(page, 'application/x-ndjson'), get(page)]
  const refused = [get(`${page}&timeout=200ms`), get(`${page}&timeout=200ms`, 'application/x-ndjson')]
  assert.deepEqual(await within('the refusals', Promise.all(refused)), [503, 503])
  assert.equal(router.lists, 1, 'The others are not read yet')
  router.holding = false
  router.held.shift()!()
  assert.deepEqual(await within('the responses', Promise.all(served)), [200, 200, 200])
})

test('A batch reserves response memory according to the size of recent reads', async () => {
  await using harness = await Harness.start({ limits })
  const { router } = harness
  await harness.call('PUT', '/v1/kv/default/key', { body: Buffer.alloc(valueBytes, 'x') })
  const read = async (query = ''): Promise<number> => {
    const body = JSON.stringify(Array(6).fill({ op: 'get', key: 'key' }))
    const headers = { 'Content-Type': 'application/json' }
    return (await harness.call('POST', `/v1/batch/default${query}`, { headers, body })).status
  }
  for (let batch = 0; batch < 10; batch++) assert.equal(await read(), 200)
  router.holding = true
  const first = read()
  await until('a batch is under way', () => router.held.length === 1)
  assert.equal(await read('?timeout=200ms'), 503)
  router.holding = false
  const second = read()
  router.held.shift()!()
  assert.deepEqual(await within('the responses', Promise.all([first, second])), [200, 200])
})

test('Overlapping batches release exactly the memory that they reserved', async () => {
  await using harness = await Harness.start()
  const { router } = harness
  // Values of different sizes make the average size of a read a fraction.
  for (let key = 0; key < 7; key++) await harness.call('PUT', `/v1/kv/default/${key}`, { body: 'x'.repeat(key ** 3) })
  const read = async (keys: number): Promise<number> => {
    const body = JSON.stringify(Array.from({ length: keys }, (_, key) => ({ op: 'get', key: String(key) })))
    const headers = { 'Content-Type': 'application/json' }
    return (await harness.call('POST', '/v1/batch/default', { headers, body })).status
  }
  router.holding = true
  for (let round = 0; round < 20; round++) {
    const statuses = Promise.all([read(3), read(6), read(7)])
    await until('three batches are under way', () => router.held.length === 3)
    for (const finish of router.held.splice(0)) finish()
    assert.deepEqual(await statuses, [200, 200, 200])
  }
})

test('Fewer pipelined reads run at once when their values are large (slow)', async () => {
  await using harness = await Harness.start()
  const { router } = harness
  await harness.call('PUT', '/v1/kv/default/large', { body: Buffer.alloc(1024 * 1024, 'x') })
  router.holding = true
  const count = 64
  const statuses = statusesOf(await pipeline(harness, Array<string>(count).fill('GET /v1/kv/default/large')), count)
  // The connection may need several turns to start them.
  await until('the first reads run', () => router.held.length >= 32)
  const running: number[] = []
  for (let finished = 0; finished < count; finished++) {
    await until('a read runs', () => router.held.length > 0)
    running.push(router.held.length)
    router.held.shift()!()
    await new Promise((resolve) => setImmediate(resolve))
  }
  assert.deepEqual(await statuses, Array<number>(count).fill(200))
  assert.equal(running[0], 32)
  assert.ok(Math.max(...running.slice(32)) <= 8, running.join(' '))
})

test('Responses that wait for an earlier one leave memory for it', async () => {
  await using harness = await startWithValue((options) => Harness.start(options))
  const { router } = harness
  router.holding = true
  const statuses = statusesOf(await pipeline(harness, Array<string>(20).fill('GET /v1/kv/default/large')), 20)
  await until('all reads run', () => router.held.length === 20)
  router.holding = false
  for (const finish of router.held.splice(0).reverse()) finish()
  assert.deepEqual(await statuses, Array<number>(20).fill(200))
})
