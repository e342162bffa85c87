import assert from 'node:assert/strict'
import { test } from 'node:test'
import { etagOfBucket, storedBucketOf } from '../../../../src/server/metadata-conditions.ts'
import { Harness } from '../http-harness.ts'

const json = { 'Content-Type': 'application/json' }

test('Buckets are created, read, changed, listed and deleted', async () => {
  await using harness = await Harness.start()
  const put = (properties: unknown) =>
    harness.call('PUT', '/v1/buckets/carts', { body: JSON.stringify(properties), headers: json })
  const created = await put({
    r: 'one',
    w: 2,
    conflict: 'lww',
    durability: 'os',
    ttl: '1h',
    valueBytesMax: 10,
    nonAtomicMulti: true,
  })
  assert.equal(created.status, 201)
  assert.equal(created.headers.location, './carts')
  const bucket = {
    name: 'carts',
    consistency: 'available',
    r: 'one',
    w: 2,
    conflict: 'lww',
    durability: 'os',
    ttl: '1h',
    valueBytesMax: 10,
    nonAtomicMulti: true,
    nonExclusiveNx: false,
  }
  const etag = () => etagOfBucket(storedBucketOf(harness.buckets.find('carts')!))
  assert.deepEqual(JSON.parse(created.body.toString()), { ...bucket, etag: etag() })
  const changed = await put({ ttl: null, durability: null })
  assert.equal(changed.status, 200)
  assert.deepEqual(JSON.parse(changed.body.toString()), { ...bucket, ttl: null, durability: null, etag: etag() })
  const read = await harness.json('GET', '/v1/buckets/carts')
  assert.equal(read['ttl'], null)
  const all = await harness.json('GET', '/v1/buckets')
  assert.deepEqual(
    (all['buckets'] as { name: string }[]).map(({ name }) => name),
    ['default', 'carts'],
  )
  assert.equal((await put({ conflict: 'siblings' })).status, 409)
  assert.equal((await harness.call('DELETE', '/v1/buckets/carts')).status, 204)
  assert.equal((await harness.json('DELETE', '/v1/buckets/carts'))['code'], 'BUCKET_NOT_FOUND')
  assert.equal((await harness.json('GET', '/v1/buckets/carts'))['code'], 'BUCKET_NOT_FOUND')
  assert.equal((await harness.json('DELETE', '/v1/buckets/default'))['code'], 'CONFLICT')
})

test('A bucket without properties has the defaults', async () => {
  await using harness = await Harness.start()
  const response = await harness.call('PUT', '/v1/buckets/plain')
  assert.equal(response.status, 201)
  assert.equal(JSON.parse(response.body.toString()).conflict, 'siblings')
})

test('Invalid bucket properties, names and content types are refused with their own codes', async () => {
  await using harness = await Harness.start()
  const bad: [unknown, string | undefined][] = [
    [{ valueBytesMax: 0 }, 'valueBytesMax'],
    [{ valueBytesMax: 1.5 }, 'valueBytesMax'],
    [{ valueBytesMax: '3' }, 'valueBytesMax'],
    [{ r: 'some' }, 'r'],
    [{ w: 0 }, 'w'],
    [{ nonAtomicMulti: 1 }, 'nonAtomicMulti'],
    [{ consistency: 'eventual' }, 'consistency'],
    [{ conflict: 'last' }, 'conflict'],
    [{ durability: 'never' }, 'durability'],
    [{ valueBytesMax: -1 }, 'valueBytesMax'],
    [{ n: 3 }, 'n'],
    [[], undefined],
    [null, undefined],
    ['text', undefined],
  ]
  for (const [properties, property] of bad) {
    const response = await harness.json('PUT', '/v1/buckets/b', { body: JSON.stringify(properties), headers: json })
    assert.equal(response['httpStatus'], 422, JSON.stringify(properties))
    assert.equal(response['property'], property)
  }
  const put = (body: string, headers: Record<string, string> = json) =>
    harness.json('PUT', '/v1/buckets/b', { body, headers })
  assert.equal((await put('{"ttl":60000}'))['code'], 'BAD_TTL')
  assert.equal((await put('{"valueBytesMax":1e999}'))['code'], 'UNPROCESSABLE')
  assert.equal((await put('{"valueBytesMax":1,"valueBytesMax":2}'))['code'], 'BAD_REQUEST')
  assert.equal((await put('{"__proto__":{}}'))['code'], 'UNPROCESSABLE')
  assert.equal((await put('{}', {}))['code'], 'UNSUPPORTED_MEDIA_TYPE')
  assert.equal((await put(`{"valueBytesMax":${' '.repeat(70_000)}1}`))['code'], 'REQUEST_TOO_LARGE')
  assert.equal((await harness.json('PUT', '/v1/buckets/a%20b'))['code'], 'BAD_BUCKET')
  assert.equal((await harness.json('PUT', `/v1/buckets/${'b'.repeat(129)}`))['code'], 'BAD_BUCKET')
  assert.equal((await harness.json('GET', '/v1/buckets/b?x=1'))['code'], 'BAD_REQUEST')
  assert.equal(harness.buckets.all().length, 1)
})
