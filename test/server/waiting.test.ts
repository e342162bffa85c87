/** Requests of both protocols wait while a budget of their thread is full. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SunwiseError } from '../../src/base/errors.ts'
import { Limits } from '../../src/config.ts'
import { type Admission, socketReadBytes } from '../../src/server/admission.ts'
import type { SharedBudget } from '../../src/server/shared-budget.ts'
import { commandText } from '../support/redis.ts'
import { until } from '../support/wait.ts'
import { testEveryPath } from './http/every-path.ts'
import { Harness, limitsFor } from './http/http-harness.ts'
import { RedisHarness } from './redis/redis-harness.ts'

const value = 'x'.repeat(100_000)

/** Reserves a whole budget, and returns the function that releases it. */
function fill(budget: SharedBudget): () => void {
  budget.reserve('', budget.max)
  return () => budget.release('', budget.max)
}

function fillBodies({ bodies }: Admission): () => void {
  bodies.exemptUsers.add('')
  return fill(bodies)
}

const untilBodyWaits = ({ bodies }: Admission) =>
  until('the body waits', () => bodies.fresh.hasWaiting('') || bodies.begun.hasWaiting(''))

testEveryPath('Bodies that together exceed their memory all arrive (slow)', async (start) => {
  await using harness = await start({ limits: { ...limitsFor(1e6), pendingBodyBytesMax: 700_000 } })
  const puts = Array.from({ length: 12 }, (_, key) => {
    const headers = key % 2 === 0 ? {} : { 'Transfer-Encoding': 'chunked' }
    return harness.call('PUT', `/v1/kv/default/${key}?timeout=1m`, { body: Buffer.alloc(600_000), headers })
  })
  for (const { status } of await Promise.all(puts)) assert.equal(status, 204)
  const { bodies } = harness.options.admission
  assert.deepEqual([bodies.used, bodies.exemptUsers.size], [0, 0])
})

test('A waiting PUT never starts once its time is over or its client has gone (slow)', async () => {
  await using harness = await Harness.start()
  const { admission } = harness.options
  await harness.call('GET', '/v1/kv/default')
  const release = fillBodies(admission)
  assert.equal((await harness.call('PUT', '/v1/kv/default/small', { body: 'x' })).status, 204)
  const late = await harness.json('PUT', '/v1/kv/default/k?timeout=200ms', { body: value })
  assert.deepEqual([late['code'], late['outcome']], ['OVERLOADED', 'none'])
  const socket = harness.connect()
  socket.write(`PUT /v1/kv/default/k HTTP/1.1\r\nHost: localhost\r\nContent-Length: ${value.length}\r\n\r\n${value}`)
  await untilBodyWaits(admission)
  socket.destroy()
  release()
  await until('the write is dropped', () => harness.count('abandoned') === 1)
  assert.equal((await harness.call('GET', '/v1/kv/default/k')).status, 404)
  assert.equal(admission.bodies.used, 0)
})

test('The only request of a connection starts although others have used up the limit', async () => {
  await using harness = await Harness.start()
  fill(harness.options.admission.requests)
  assert.equal((await harness.call('PUT', '/v1/kv/default/k', { body: 'x' })).status, 204)
})

test('A waiting SET never starts once its client has gone and its time is over', async () => {
  await using harness = await RedisHarness.start()
  using client = await harness.connect()
  const release = fillBodies(harness.admission)
  client.write(`*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$${value.length}\r\n${value}\r\n`)
  await untilBodyWaits(harness.admission)
  harness.offsetMs += Limits.timeoutMsDefault
  client.close()
  release()
  await until('the connection closes', () => harness.listener.connectionCount === 0)
  assert.deepEqual([harness.writes, harness.admission.bodies.used], [0, 0])
})

test('Transactions that each wait for the memory of the others all finish', async () => {
  await using harness = await RedisHarness.start()
  await using open = new AsyncDisposableStack()
  const { bodies } = harness.admission
  bodies.reserve('', bodies.max - 3.5 * value.length)
  const run = async (key: string): Promise<void> => {
    const client = open.use(await harness.connect())
    await client.call('MULTI')
    for (let count = 0; count < 2; count++) assert.equal(await client.call('SET', key, value), 'QUEUED')
    assert.deepEqual(await client.call('EXEC'), ['OK', 'OK'])
  }
  await Promise.all([...'abcde'].map(run))
  assert.deepEqual([bodies.max - bodies.used, bodies.exemptUsers.size], [3.5 * value.length, 0])
})

test('A GET waits for the memory of its reply, and sees no later write of its connection', async () => {
  await using harness = await RedisHarness.start()
  using client = await harness.connect()
  await client.call('SET', 'k', value)
  const release = fill(harness.admission.responses)
  client.write('GET k\r\nGET k\r\nDEL k\r\nGET k\r\n')
  await until('the read waits', () => harness.admission.responseQueue.hasWaiting(''))
  release()
  for (const reply of [value, value, 1, null]) assert.equal(await client.next(), reply)
})

test('A command across slots waits for capacity', async () => {
  await using harness = await RedisHarness.start()
  harness.bucket.nonAtomicMulti = true
  using client = await harness.connect()
  const release = fill(harness.admission.requests)
  const reply = client.call('MSET', 'a', 1, 'b', 2)
  await until('the command waits', () => harness.admission.requestQueue.hasWaiting(''))
  release()
  assert.deepEqual([await reply, harness.admission.requests.used], ['OK', 0])
})

test('MSETs wait as a whole, long before the thread is full', async () => {
  await using harness = await RedisHarness.start()
  harness.bucket.nonAtomicMulti = true
  await using open = new AsyncDisposableStack()
  const { splitWrites, requestQueue } = harness.admission
  const held: (() => void)[] = []
  harness.held = held
  const args = Array.from({ length: 128 }, (_, at) => at)
  const replies = Array.from({ length: 9 }, async () => open.use(await harness.connect()).call('MSET', ...args))
  await until('one waits', () => requestQueue.hasWaiting('') && held.length === splitWrites.max)
  harness.held = undefined
  for (const run of held) run()
  assert.deepEqual([new Set(await Promise.all(replies)), splitWrites.used], [new Set(['OK']), 0])
})

test('An MSET of which nothing was written may be sent again', async () => {
  await using harness = await RedisHarness.start()
  harness.bucket.nonAtomicMulti = true
  using client = await harness.connect()
  harness.router.mutate = (_bucket, _write, done) => done(new SunwiseError('OVERLOADED', 'No'), undefined)
  assert.match(JSON.stringify(await client.call('MSET', 'a', 1, 'b', 2)), /TRYAGAIN/)
})

for (const [method, ...args] of [
  ['mutate', 'SET', 'k', value],
  ['runCommandSequence', 'APPEND', 'k', value],
  ['mutate', 'MSET', 'a', '1', 'b', '2'],
  ['get', 'GET', 'k'],
] as const) {
  test(`The wait of ${args[0]} counts against its time limit, and not against the next command's`, async (t) => {
    await using harness = await RedisHarness.start()
    harness.bucket.nonAtomicMulti = true
    using client = await harness.connect()
    const { admission } = harness
    await client.call('SET', 'k', value)
    const { mock } = t.mock.method(harness.router, method)
    const latestLimit = (): number | undefined => {
      const [, request, options] = mock.calls.at(-1)!.arguments as { options?: object }[]
      return ((request!.options ?? options) as { timeoutMs?: number }).timeoutMs
    }
    const releases = [fillBodies(admission), fill(admission.requests), fill(admission.responses)]
    const queues = [admission.bodies.fresh, admission.requestQueue, admission.responseQueue]
    const reply = client.call(...args)
    await until('the command waits', () => queues.some((queue) => queue.hasWaiting('')))
    harness.offsetMs += 1000
    for (const release of releases) release()
    await reply
    assert.ok(latestLimit()! <= Limits.timeoutMsDefault - 1000)
    await client.call(...args)
    assert.equal(latestLimit(), undefined)
  })
}

for (const [name, lines] of [
  ['MULTI', `MULTI\r\nSET {a}k v\r\nEXEC\r\n`],
  ['WATCH', `WATCH {a}k\r\nMULTI\r\nEXEC\r\n`],
] as const) {
  test(`A transaction fails as a whole if memory runs out at its ${name}`, async (t) => {
    await using harness = await RedisHarness.start()
    using client = await harness.connect()
    await client.call('WATCH', ...['x', 'y'].map((filler) => '{a}'.padEnd(600, filler)))
    const release = fillBodies(harness.admission)
    t.mock.method(harness.admission.bodies.begun, 'reserve', async () => {
      release()
      throw new SunwiseError('OVERLOADED', 'No')
    })
    client.write(lines)
    const replies = [await client.next(), await client.next(), await client.next()]
    assert.match(JSON.stringify(replies[2]), /EXECABORT/)
    assert.equal(harness.writes, 0)
  })
}

test('One of many connections that wait for memory has read its socket only once', async () => {
  await using harness = await RedisHarness.start()
  using client = await harness.connect()
  const release = fillBodies(harness.admission)
  const { buffers } = harness.admission
  buffers.reserve('', buffers.max / 8)
  client.write(commandText(['SET', 'k', value.repeat(3)]))
  await untilBodyWaits(harness.admission)
  assert.ok(buffers.used - buffers.max / 8 < 2 * socketReadBytes)
  release()
  assert.equal(await client.next(), 'OK')
})
