/**
 * The values of reads count in a budget while they arrive, and are freed as soon as they are sent.
 */
import assert from 'node:assert/strict'
import type { Socket } from 'node:net'
import { test } from 'node:test'
import { noMemoryForValue } from '../../src/cluster/request-errors.ts'
import type { ReadResponse } from '../../src/model/requests.ts'
import { allocateTracked, discardBuffer } from '../../src/os/response-buffers.ts'
import { Output } from '../../src/server/output.ts'
import { range } from '../support/concurrency.ts'
import { until } from '../support/wait.ts'
import { testEveryPath } from './http/every-path.ts'
import { Harness } from './http/http-harness.ts'
import { RedisHarness } from './redis/redis-harness.ts'

const value = 'x'.repeat(50_000)
const keys = Array.from(range(8), (number) => `k${number}`)
const trackedValue = (): Buffer => allocateTracked(value.length).fill('x')
const isFreed = (bytes: Uint8Array): boolean => bytes.length === 0

/** Makes every key have `value`, in a new copy for each read. Returns the list of those copies. */
function copyOnRead({ router }: RedisHarness): Buffer[] {
  const copies: Buffer[] = []
  router.get = (_bucket, _key, { reserve }, done) => {
    if (reserve?.(value.length) === false) return done(noMemoryForValue, undefined)
    copies.push(trackedValue())
    setImmediate(done, undefined, { values: [{ value: copies.at(-1), contentType: '' }] } as unknown as ReadResponse)
  }
  return copies
}

test('Output frees a tracked value after its last write has completed, and no other bytes', () => {
  const socket = { cork() {}, uncork() {}, write() {} } as unknown as Socket
  const [tracked, shared] = [trackedValue(), Buffer.from(value)]
  const [output, early] = [new Output(), new Output()]
  output.raw(tracked)
  output.raw(shared)
  early.raw(tracked)
  assert.equal(discardBuffer(tracked), 0)
  output.sendTo(socket, () => {})
  early.moveTo(output)
  output.releaseSent()
  output.sendTo(socket, () => {})
  assert.equal(isFreed(tracked), false)
  output.releaseSent()
  assert.deepEqual([tracked, shared].map(isFreed), [true, false])
})

test('An MGET copies only the values that fit, frees them while it waits, and then reads all', async () => {
  await using harness = await RedisHarness.start()
  using client = await harness.connect()
  const copies = copyOnRead(harness)
  const { responses, responseQueue } = harness.admission
  const takenBytes = responses.max - 3 * value.length
  responses.reserve('', takenBytes)
  const reply = client.call('MGET', ...keys)
  await until('the command waits', () => responseQueue.hasWaiting(''))
  assert.deepEqual([copies.map(isFreed), responses.used], [[true, true, true], takenBytes])
  responses.release('', takenBytes)
  assert.deepEqual(await reply, Array(keys.length).fill(value))
  await until('all memory is free', () => copies.every(isFreed) && responses.used === 0)
  assert.equal(copies.length, 3 + keys.length)
})

test('Redis replies that share a value are all complete before it is freed', async () => {
  await using harness = await RedisHarness.start()
  using client = await harness.connect()
  const copies = copyOnRead(harness)
  client.write('GET a\r\nGET a\r\nGET b\r\nGET a\r\nMGET a b a\r\n')
  for (const reply of [value, value, value, value, [value, value, value]]) assert.deepEqual(await client.next(), reply)
  await until('the values are freed', () => copies.every(isFreed))
})

testEveryPath('A GET frees its value, whether it sends it or not', async (start) => {
  await using harness = await start()
  await harness.call('PUT', '/v1/kv/default/k', { body: 'small' })
  const copies: Buffer[] = []
  const get = harness.router.get.bind(harness.router)
  harness.router.get = (bucket, key, options, done) =>
    get(bucket, key, options, (_, response) => {
      const { etag, context, receipt, values } = response!
      copies.push(trackedValue())
      done(undefined, { etag, context, receipt, values: [{ ...values[0]!, value: copies.at(-1)! }] })
    })
  assert.equal((await harness.call('GET', '/v1/kv/default/k')).body.toString(), value)
  assert.equal((await harness.call('GET', '/v1/kv/default/k', { headers: { 'If-None-Match': '*' } })).status, 304)
  await until('the values are freed', () => copies.every(isFreed))
})

test('A batch stops reading when its values find no memory, and runs again when they do (slow)', async (t) => {
  await using harness = await Harness.start()
  for (const key of keys) await harness.call('PUT', `/v1/kv/default/${key}`, { body: value })
  const { responses, responseQueue } = harness.options.admission
  const valuesRead: number[] = []
  const batch = harness.router.batch.bind(harness.router)
  t.mock.method(harness.router, 'batch', (...[bucket, operations, options, done]: Parameters<typeof batch>) =>
    batch(bucket, operations, options, (error, results) => {
      valuesRead.push(results!.filter((result) => 'response' in result).length)
      done(error, results)
    }),
  )
  const takenBytes = responses.max - 3 * value.length
  responses.reserve('', takenBytes)
  const response = harness.call('POST', '/v1/batch/default?timeout=60s', {
    headers: { 'Content-Type': 'application/json' },
    body: JSON.stringify(keys.map((key) => ({ op: 'get', key }))),
  })
  await until('the batch waits', () => responseQueue.hasWaiting(''))
  responses.release('', takenBytes)
  const results: { value: string }[] = JSON.parse((await response).body.toString())
  assert.ok(results.every((result) => result.value === value))
  assert.deepEqual(valuesRead, [3, keys.length])
  await until('all memory is free', () => responses.used === 0)
})
