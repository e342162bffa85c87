import assert from 'node:assert/strict'
import { test } from 'node:test'
import { gunzipSync } from 'node:zlib'
import { etagOfUser } from '../../../../src/server/metadata-conditions.ts'
import { Harness } from '../http-harness.ts'

const paths = ['/', '/console/main.js', '/console/main.css', '/console/icon.svg']

test('The console needs no login, cannot be framed, and has less than 80 KB (slow)', async () => {
  await using harness = await Harness.start()
  harness.users.add('root', 'admin')
  let bytes = 0
  for (const path of paths) {
    const plain = await harness.call('GET', path, { headers: { 'Accept-Encoding': 'br, gzip;q=0' } })
    assert.equal(plain.status, 200, path)
    assert.match(String(plain.headers['content-security-policy']), /^default-src 'self';.* frame-ancestors 'none'/)
    assert.doesNotMatch(String(plain.headers['content-security-policy']), /unsafe/)
    const gzipped = await harness.call('GET', path, { headers: { 'Accept-Encoding': 'gzip, br' } })
    assert.deepEqual(gunzipSync(gzipped.body), plain.body)
    bytes += gzipped.body.length
    const cached = await harness.call('GET', path, { headers: { 'If-None-Match': String(plain.headers['etag']) } })
    assert.equal(cached.status, 304)
  }
  assert.ok(bytes < 80_000, `The console has ${bytes} bytes`)
  for (const path of ['/console/api.ts', '/console/../package.json', '/console/'])
    assert.equal((await harness.call('GET', path)).status, 401, path)
})

test('A node that is not ready still serves the console, with status 503', async () => {
  await using harness = await Harness.start()
  const ready = await harness.call('GET', '/')
  harness.ready.push('The node is waiting for a cluster')
  const waiting = await harness.call('GET', '/', { headers: { 'If-None-Match': String(ready.headers['etag']) } })
  assert.deepEqual([waiting.status, waiting.headers['content-type']], [503, 'text/html; charset=utf-8'])
  assert.deepEqual(waiting.body, ready.body)
})

test('/v1/me names the user of the credentials, and says whether the store is open', async () => {
  await using harness = await Harness.start()
  const me = async (headers = {}) => JSON.parse(String((await harness.call('GET', '/v1/me', { headers })).body))
  assert.partialDeepStrictEqual(await me(), { role: 'admin', buckets: null, isOpen: true })
  harness.users.add('root', 'admin')
  const headers = { Authorization: `Bearer ${harness.users.add('ada', 'read', ['carts']).secret}` }
  const etag = etagOfUser(harness.users.find('ada')!)
  assert.deepEqual(await me(headers), { name: 'ada', role: 'read', buckets: ['carts'], etag, isOpen: false })
})
