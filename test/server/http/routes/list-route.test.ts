import assert from 'node:assert/strict'
import { connect } from 'node:net'
import { test } from 'node:test'
import { SunwiseError } from '../../../../src/base/errors.ts'
import type { ListRequestOptions } from '../../../../src/model/requests.ts'
import { until, untilSteady } from '../../../support/wait.ts'
import { Harness, statusesOf } from '../http-harness.ts'

const lines = { Accept: 'application/x-ndjson' }

/** The keys have one tag, so lists return them in order. */
function fill(harness: Harness, count: number, valueBytes = 1): void {
  const bucket = harness.buckets.find('default')!
  for (let index = 0; index < count; index++) {
    const key = Buffer.from(`{key}:${String(index).padStart(6, '0')}`)
    harness.router.mutate(bucket, { op: 'put', key, value: Buffer.alloc(valueBytes, 'v') }, () => {})
  }
}

test('Pages chained by cursor return every key once', async () => {
  await using harness = await Harness.start()
  fill(harness, 25)
  const keys: string[] = []
  let query = 'limit=10'
  for (let page = 0; page < 3; page++) {
    const response = await harness.json('GET', `/v1/kv/default?${query}`)
    assert.equal(response['httpStatus'], 200)
    keys.push(...(response['keys'] as { key: string }[]).map(({ key }) => key))
    assert.equal(response['complete'], page === 2)
    assert.equal(response['cursor'] === undefined, page === 2)
    query = `limit=10&cursor=${response['cursor']}`
  }
  assert.equal(new Set(keys).size, 25)
  assert.deepEqual(keys, keys.toSorted())
})

test('A list passes r to the router and reports acks', async () => {
  await using harness = await Harness.start()
  harness.router.receipt = { acks: 2, replicas: 3, degraded: false, durable: true, epoch: 7 }
  const response = await harness.call('GET', '/v1/kv/default?r=all')
  assert.equal(response.headers['sunwise-acks'], '2/3')
  assert.equal((harness.router.lastOptions as ListRequestOptions).r, 'all')
  await harness.call('GET', '/v1/kv/default?r=1', { headers: lines })
  assert.equal((harness.router.lastOptions as ListRequestOptions).r, 1)
})

test('A list shows a key that contains U+FFFD as text', async () => {
  await using harness = await Harness.start()
  await harness.call('PUT', '/v1/kv/default/a%EF%BF%BD', { body: 'one' })
  assert.deepEqual((await harness.json('GET', '/v1/kv/default'))['keys'], [{ key: 'a\uFFFD' }])
})

test('A list prefix may be percent-encoded or base64url, and values=1 includes values', async () => {
  await using harness = await Harness.start()
  await harness.call('PUT', '/v1/kv/default/%ffa', { body: 'one', headers: { 'Content-Type': 'text/plain' } })
  await harness.call('PUT', '/v1/kv/default/b', { body: Buffer.from([0xff]) })
  for (const query of ['prefix=%ff', `prefix64=${Buffer.from([0xff]).toString('base64url')}`]) {
    const response = await harness.json('GET', `/v1/kv/default?${query}`)
    assert.deepEqual(response['keys'], [{ key64: '_2E' }])
  }
  const response = await harness.json('GET', '/v1/kv/default?values=1')
  const listed = response['keys'] as Record<string, unknown>[]
  const [b, other] = ['key', 'key64'].map((field) => listed.find((entry) => field in entry))
  assert.equal(b!['key'], 'b')
  assert.equal(b!['value64'], '/w==')
  assert.equal(typeof b!['etag'], 'string')
  assert.equal(other!['value'], 'one')
  assert.equal(other!['contentType'], 'text/plain')
})

test('List parameters out of range are refused', async () => {
  await using harness = await Harness.start()
  const cases: [string, string][] = [
    ['limit=0', 'BAD_REQUEST'],
    ['limit=10001', 'BAD_REQUEST'],
    ['limit=1e3', 'BAD_REQUEST'],
    ['cursor=', 'BAD_CURSOR'],
    ['cursor=%21', 'BAD_CURSOR'],
    ['prefix=%zz', 'BAD_KEY'],
    ['prefix=a+b', 'BAD_KEY'],
    ['prefix64=a=', 'BAD_KEY'],
    ['prefix=a&prefix64=YQ', 'BAD_REQUEST'],
    ['values=yes', 'BAD_REQUEST'],
    ['w=1', 'BAD_REQUEST'],
    ['r=0', 'BAD_QUORUM'],
    ['r=9', 'BAD_QUORUM'],
  ]
  for (const [query, code] of cases) {
    const response = await harness.json('GET', `/v1/kv/default?${query}`)
    assert.equal(response['httpStatus'], 400, query)
    assert.equal(response['code'], code, query)
  }
  assert.equal((await harness.json('GET', '/v1/kv/none'))['code'], 'BUCKET_NOT_FOUND')
  assert.equal((await harness.json('GET', '/v1/kv/'))['code'], 'BAD_BUCKET')
  assert.equal(harness.router.lists, 0)
})

test('HEAD of a list has no body', async () => {
  await using harness = await Harness.start()
  fill(harness, 3)
  const head = await harness.call('HEAD', '/v1/kv/default')
  assert.equal(head.status, 200)
  assert.equal(head.body.length, 0)
  const stream = await harness.call('HEAD', '/v1/kv/default', { headers: lines })
  assert.equal(stream.headers['content-type'], 'application/x-ndjson')
})

test('An NDJSON list streams every key as one line across pages (slow)', async () => {
  await using harness = await Harness.start()
  fill(harness, 2500, 100)
  const response = await harness.call('GET', '/v1/kv/default?values=1', { headers: lines })
  assert.equal(response.headers['content-type'], 'application/x-ndjson')
  const listed = response.body
    .toString()
    .trimEnd()
    .split('\n')
    .map((line) => JSON.parse(line))
  assert.equal(new Set(listed.map(({ key }) => key)).size, 2500)
  assert.equal(listed[0].value, 'v'.repeat(100))
  assert.ok(harness.router.lists > 10)
  const limited = await harness.call('GET', '/v1/kv/default?limit=1001', { headers: lines })
  assert.equal(limited.body.toString().trimEnd().split('\n').length, 1001)
  const empty = await harness.call('GET', '/v1/kv/default?prefix=none', { headers: lines })
  assert.equal(empty.status, 200)
  assert.equal(empty.body.length, 0)
  const page = await harness.call('GET', '/v1/kv/default?limit=1', { headers: { Accept: 'application/x-ndjson;q=0' } })
  assert.equal(page.headers['content-type'], 'application/json')
})

test('An NDJSON list waits for a slow reader and stops when the client disconnects (nightly)', async () => {
  await using harness = await Harness.start()
  fill(harness, 4000, 10_000)
  const socket = connect(harness.port, '127.0.0.1')
  socket.on('error', () => {})
  socket.pause()
  socket.write('GET /v1/kv/default?values=1 HTTP/1.1\r\nHost: localhost\r\nAccept: application/x-ndjson\r\n\r\n')
  // 40 MB exceed the socket buffers, so the calls must pause before the end of the bucket.
  await until('the first page is read', () => harness.router.lists > 0)
  await untilSteady('no more pages are read', () => harness.router.lists)
  const resting = harness.router.lists
  assert.ok(resting < 50, `${resting} of 63 pages were fetched although the client did not read`)
  socket.destroy()
  await until('all connections are closed', () => harness.count('connections') === 0)
  assert.ok(harness.router.lists <= resting + 1)
  assert.deepEqual(harness.logged, [])
})

test('An NDJSON list that fails midway does not look complete (slow)', async () => {
  await using harness = await Harness.start()
  fill(harness, 2500)
  const list = harness.router.list.bind(harness.router)
  harness.router.list = (bucket, options, done) => {
    if (harness.router.lists === 2) harness.router.nextError = new SunwiseError('QUORUM_NOT_MET', 'no')
    list(bucket, options, done)
  }
  const text = await harness.raw([
    'GET /v1/kv/default HTTP/1.1\r\nHost: localhost\r\nAccept: application/x-ndjson\r\n\r\n',
  ])
  assert.deepEqual(statusesOf(text), [200])
  assert.match(text, /\{"problem":\{.*"code":"QUORUM_NOT_MET"/)
  assert.ok(!text.endsWith('0\r\n\r\n'), 'the last chunk says that the response is complete')
  harness.router.nextError = new SunwiseError('OVERLOADED', 'no')
  assert.equal((await harness.json('GET', '/v1/kv/default', { headers: lines }))['httpStatus'], 503)
  harness.router.nextError = new SunwiseError('BAD_CURSOR', 'no')
  assert.equal((await harness.json('GET', '/v1/kv/default'))['code'], 'BAD_CURSOR')
})
