import assert from 'node:assert/strict'
import { SunwiseError } from '../../../../src/base/errors.ts'
import { Limits } from '../../../../src/config.ts'
import { fc } from '../../../support/property.ts'
import { until } from '../../../support/wait.ts'
import { scale } from '../../../tier.ts'
import { testEveryPath } from '../every-path.ts'
import { type Harness, limitsFor } from '../http-harness.ts'

function encodeKey(key: Uint8Array): string {
  return [...key].map((byte) => `%${byte.toString(16).padStart(2, '0')}`).join('')
}

/** Writes two siblings under a key: both writes use the same context. */
async function writeSiblings(harness: Harness, path: string): Promise<void> {
  const first = await harness.call('PUT', path, { body: 'zero' })
  const context = String(first.headers['sunwise-context'])
  await harness.call('PUT', path, { body: 'one', headers: { 'Sunwise-Context': context } })
  await harness.call('PUT', path, {
    body: 'two',
    headers: { 'Sunwise-Context': context, 'Content-Type': 'text/plain' },
  })
}

testEveryPath('GET returns the bytes, content type and version of the PUT', async (start) => {
  await using harness = await start()
  const written = await harness.call('PUT', '/v1/kv/default/user:1', {
    body: 'hello',
    headers: { 'Content-Type': 'text/plain' },
  })
  assert.equal(written.status, 204)
  assert.equal(written.body.length, 0)
  const read = await harness.call('GET', '/v1/kv/default/user:1')
  assert.equal(read.status, 200)
  assert.equal(read.body.toString(), 'hello')
  assert.equal(read.headers['content-type'], 'text/plain')
  assert.match(String(read.headers.etag), /^"[0-9a-f]{16}"$/)
  assert.equal(read.headers.etag, written.headers.etag)
  assert.equal(read.headers['sunwise-context'], written.headers['sunwise-context'])
  assert.equal(read.headers['sunwise-acks'], '1/1')
  assert.equal(read.headers['x-content-type-options'], 'nosniff')
  assert.match(String(read.headers['sunwise-request-id']), /^test-[0-9a-z]+$/)
  assert.notEqual(read.headers['sunwise-request-id'], written.headers['sunwise-request-id'])
  assert.equal(read.headers['sunwise-siblings'], undefined)
  assert.equal(read.headers['sunwise-expires'], undefined)
})

testEveryPath('HEAD responds with the headers of GET and no body', async (start) => {
  await using harness = await start()
  await harness.call('PUT', '/v1/kv/default/k', { body: 'x'.repeat(5000) })
  const get = await harness.call('GET', '/v1/kv/default/k')
  const head = await harness.call('HEAD', '/v1/kv/default/k')
  assert.equal(head.status, 200)
  assert.equal(head.body.length, 0)
  assert.equal(head.headers['content-length'], '5000')
  for (const name of ['content-type', 'content-length', 'etag', 'sunwise-context', 'sunwise-acks']) {
    assert.equal(head.headers[name], get.headers[name], name)
  }
  const missing = await harness.call('HEAD', '/v1/kv/default/none')
  assert.equal(missing.status, 404)
  assert.equal(missing.body.length, 0)
})

testEveryPath('Any key and any value round-trip, in the path and as base64url (slow)', async (start) => {
  await using harness = await start()
  const bytes = fc.uint8Array({ minLength: 1, maxLength: 80 })
  await fc.assert(
    fc.asyncProperty(bytes, fc.uint8Array({ maxLength: 6000 }), async (key, value) => {
      const path = `/v1/kv/default/${encodeKey(key)}`
      assert.equal((await harness.call('PUT', path, { body: value })).status, 204)
      const plain = await harness.call('GET', path)
      assert.deepEqual(new Uint8Array(plain.body), value)
      const coded = await harness.call('GET', `/v1/kv/default/${Buffer.from(key).toString('base64url')}?key64=1`)
      assert.deepEqual(new Uint8Array(coded.body), value)
    }),
    { numRuns: Math.ceil(60 * scale) },
  )
})

testEveryPath('Slashes and plus signs in a key mean the same raw or percent-encoded', async (start) => {
  await using harness = await start()
  await harness.call('PUT', '/v1/kv/default/a/b//c+d%00%ff', { body: 'v' })
  assert.equal((await harness.call('GET', '/v1/kv/default/a%2Fb%2f/c%2Bd%00%FF')).body.toString(), 'v')
  assert.equal((await harness.call('GET', '/v1/kv/default/a/b//c%20d%00%ff')).status, 404)
  const list = await harness.json('GET', '/v1/kv/default')
  assert.deepEqual(list['keys'], [{ key64: Buffer.from('a/b//c+d\0\xff', 'latin1').toString('base64url') }])
})

testEveryPath('Keys that are empty, too long or badly encoded are BAD_KEY', async (start) => {
  await using harness = await start()
  const bad = [
    '',
    '?key64=1',
    'a%',
    'a%2',
    'a%zz',
    'k'.repeat(Limits.keyBytesMax + 1),
    '%41'.repeat(Limits.keyBytesMax + 1),
    '_w==?key64=1',
    'a+b?key64=1',
    'a?key64=1',
    `${Buffer.alloc(Limits.keyBytesMax + 1).toString('base64url')}?key64=1`,
  ]
  for (const key of bad) {
    for (const method of ['GET', 'PUT', 'DELETE']) {
      const response = await harness.json(method, `/v1/kv/default/${key}`)
      assert.equal(response['httpStatus'], 400, `${method} ${key.slice(0, 40)}`)
      assert.equal(response['code'], 'BAD_KEY', `${method} ${key.slice(0, 40)}`)
    }
  }
  const longest = `/v1/kv/default/${'%6b'.repeat(Limits.keyBytesMax)}`
  assert.equal((await harness.call('PUT', longest, { body: 'v' })).status, 204)
  assert.equal((await harness.call('GET', `/v1/kv/default/${'k'.repeat(Limits.keyBytesMax)}`)).body.toString(), 'v')
  assert.equal(harness.router.writes, 1)
})

testEveryPath('A target longer than the limit is URI_TOO_LONG', async (start) => {
  await using harness = await start()
  const response = await harness.json('GET', `/v1/kv/default/${'k'.repeat(13_000)}`)
  assert.equal(response['httpStatus'], 414)
  assert.equal(response['code'], 'URI_TOO_LONG')
})

testEveryPath('An unknown bucket is 404, an invalid bucket name 400', async (start) => {
  await using harness = await start()
  const missing = await harness.json('GET', '/v1/kv/nothing/k')
  assert.equal(missing['code'], 'BUCKET_NOT_FOUND')
  assert.equal(missing['status'], 404)
  for (const name of ['a%20b', 'a%zz', 'x'.repeat(129), '%ff']) {
    const bad = await harness.json('PUT', `/v1/kv/${name}/k`, { body: 'v' })
    assert.equal(bad['code'], 'BAD_BUCKET', name)
  }
  assert.equal((await harness.call('PUT', '/v1/kv/def%61ult/k', { body: 'v' })).status, 204)
  assert.equal((await harness.call('GET', '/v1/kv/default/k')).status, 200)
})

testEveryPath('A deleted key is 404 with a context, and deleting it again succeeds', async (start) => {
  await using harness = await start()
  const never = await harness.call('GET', '/v1/kv/default/k')
  assert.equal(never.status, 404)
  assert.equal(typeof never.headers['sunwise-context'], 'string')
  assert.equal(never.headers['content-type'], 'application/problem+json')
  assert.equal((await harness.call('DELETE', '/v1/kv/default/k')).status, 204)
  await harness.call('PUT', '/v1/kv/default/k', { body: 'v' })
  assert.equal((await harness.call('DELETE', '/v1/kv/default/k')).status, 204)
  assert.equal((await harness.call('DELETE', '/v1/kv/default/k')).status, 204)
  const deleted = await harness.call('GET', '/v1/kv/default/k')
  assert.equal(deleted.status, 404)
  assert.equal(typeof deleted.headers['sunwise-context'], 'string')
  assert.equal(deleted.headers.etag, undefined)
  const problem = JSON.parse(deleted.body.toString())
  assert.deepEqual(
    { ...problem, requestId: typeof problem.requestId },
    {
      type: 'urn:sunwise:problem:not-found',
      title: 'There is no such key',
      status: 404,
      code: 'NOT_FOUND',
      detail: 'There is no value under this key',
      outcome: 'none',
      retryable: false,
      requestId: 'string',
      instance: '/v1/kv/default/k',
    },
  )
})

testEveryPath('Siblings are returned with 300, or with 200 if the query selects the winner or all', async (start) => {
  await using harness = await start()
  await writeSiblings(harness, '/v1/kv/default/k')
  const all = await harness.call('GET', '/v1/kv/default/k')
  assert.equal(all.status, 300)
  assert.equal(all.headers['sunwise-siblings'], '2')
  assert.equal(all.headers['content-type'], 'application/json')
  const modifiedAtMs = harness.router.clock.epochMs()
  assert.deepEqual(JSON.parse(all.body.toString()), [
    { value64: Buffer.from('two').toString('base64'), contentType: 'text/plain', modifiedAtMs },
    { value64: Buffer.from('one').toString('base64'), contentType: 'application/octet-stream', modifiedAtMs },
  ])
  const head = await harness.call('HEAD', '/v1/kv/default/k')
  assert.equal(head.status, 300)
  assert.equal(head.headers['content-length'], String(all.body.length))
  const winner = await harness.call('GET', '/v1/kv/default/k?siblings=winner')
  assert.equal(winner.status, 200)
  assert.equal(winner.body.toString(), 'two')
  assert.equal(winner.headers['sunwise-siblings'], '2')
  const list = await harness.call('GET', '/v1/kv/default/k?siblings=all')
  assert.equal(list.status, 200)
  assert.equal(list.body.toString(), all.body.toString())
  const context = String(all.headers['sunwise-context'])
  await harness.call('PUT', '/v1/kv/default/k', { body: 'merged', headers: { 'Sunwise-Context': context } })
  assert.equal((await harness.call('GET', '/v1/kv/default/k')).body.toString(), 'merged')
})

testEveryPath('If-None-Match responses 304 for a version the client has', async (start) => {
  await using harness = await start()
  const { etag } = (await harness.call('PUT', '/v1/kv/default/k', { body: 'v' })).headers
  for (const tags of [`${etag}`, `W/${etag}`, `"other", ${etag}`, '*']) {
    const response = await harness.call('GET', '/v1/kv/default/k', { headers: { 'If-None-Match': tags } })
    assert.equal(response.status, 304, tags)
    assert.equal(response.headers.etag, etag)
    assert.equal(typeof response.headers['sunwise-context'], 'string')
    assert.equal(response.body.length, 0)
  }
  const changed = await harness.call('GET', '/v1/kv/default/k', { headers: { 'If-None-Match': '"other"' } })
  assert.equal(changed.status, 200)
  for (const malformed of ['abc', '"open', '"a" "b"', '"a",', 'w/"a"']) {
    const response = await harness.json('GET', '/v1/kv/default/k', { headers: { 'If-None-Match': malformed } })
    assert.equal(response['code'], 'BAD_REQUEST', malformed)
  }
  const failed = await harness.json('GET', '/v1/kv/default/k', { headers: { 'If-Match': '"other"' } })
  assert.equal(failed['code'], 'PRECONDITION_FAILED')
})

testEveryPath('A failed precondition returns 412 with the current ETag', async (start) => {
  await using harness = await start()
  harness.addStrongBucket()
  const path = '/v1/kv/strong/k'
  const noMatch = await harness.json('PUT', path, { body: 'v', headers: { 'If-Match': '*' } })
  assert.equal(noMatch['httpStatus'], 412)
  const created = await harness.call('PUT', path, { body: 'v', headers: { 'If-None-Match': '*' } })
  assert.equal(created.status, 204)
  const again = await harness.json('PUT', path, { body: 'w', headers: { 'If-None-Match': '*' } })
  assert.equal(again['httpStatus'], 412)
  assert.equal(again['code'], 'PRECONDITION_FAILED')
  assert.equal(again['outcome'], 'none')
  assert.equal(`"${again['etag']}"`, created.headers.etag)
  assert.equal(again['context'], undefined, 'An error without values carries no context')
  const stale = { 'If-Match': 'W/"0000000000000000"' }
  assert.equal((await harness.call('DELETE', path, { headers: stale })).status, 412)
  const matching = { 'If-Match': `"0000000000000000", ${created.headers.etag}` }
  assert.equal((await harness.call('DELETE', path, { headers: matching })).status, 204)
  const tags = await harness.json('PUT', path, { body: 'w', headers: { 'If-None-Match': '"a"' } })
  assert.equal(tags['code'], 'BAD_REQUEST')
})

testEveryPath('TTL, quorum, timeout and durability parameters reach the router unchanged', async (start) => {
  await using harness = await start()
  const written = await harness.call('PUT', '/v1/kv/default/k?w=all&ttl=30s&timeout=20250ms&durability=os', {
    body: 'v',
  })
  assert.equal(written.headers['sunwise-expires'], String(harness.router.clock.epochMs() + 30_000))
  assert.deepEqual(harness.router.lastOptions, {
    w: 'all',
    timeoutMs: 20_250,
    context: undefined,
    ifMatch: undefined,
    ifNoneMatch: undefined,
    ttlMs: 30_000,
    expiresAtMs: undefined,
    contentType: undefined,
    durability: 'os',
    borrows: true,
    identity: undefined,
    idempotencyKey: undefined,
    user: undefined,
    signal: { aborted: false },
  })
  const read = await harness.call('GET', '/v1/kv/default/k?r=1&timeout=1500ms')
  assert.equal(read.headers['sunwise-expires'], String(harness.router.clock.epochMs() + 30_000))
  assert.deepEqual(harness.router.lastOptions, { r: 1, timeoutMs: 1500, borrows: true, user: undefined })
  await harness.call('PUT', '/v1/kv/default/k?ttl=none', { body: 'v' })
  assert.equal((await harness.call('GET', '/v1/kv/default/k')).headers['sunwise-expires'], undefined)
})

testEveryPath('Out-of-range parameters are refused with specific codes and write nothing', async (start) => {
  await using harness = await start()
  const cases: [string, string][] = [
    ['w=0', 'BAD_QUORUM'],
    ['w=4', 'BAD_QUORUM'],
    ['w=most', 'BAD_QUORUM'],
    ['w=-1', 'BAD_QUORUM'],
    ['w=', 'BAD_QUORUM'],
    ['ttl=0s', 'BAD_TTL'],
    ['ttl=5', 'BAD_TTL'],
    ['ttl=-5s', 'BAD_TTL'],
    ['ttl=', 'BAD_TTL'],
    ['ttl=1,5s', 'BAD_TTL'],
    ['ttl=36501d', 'BAD_TTL'],
    ['ttl=9007199254740993', 'BAD_TTL'],
    ['ttl=NaN', 'BAD_TTL'],
    ['timeout=0ms', 'BAD_TIMEOUT'],
    ['timeout=600001', 'BAD_TIMEOUT'],
    ['timeout=11m', 'BAD_TIMEOUT'],
    ['timeout=0.0ms', 'BAD_TIMEOUT'],
    ['timeout=5.s', 'BAD_TIMEOUT'],
    ['timeout=1.5e3ms', 'BAD_TIMEOUT'],
    ['timeout=600000.6ms', 'BAD_TIMEOUT'],
    ['durability=maybe', 'BAD_REQUEST'],
    ['key64=yes', 'BAD_REQUEST'],
    ['w=1&w=1', 'BAD_REQUEST'],
    ['siblings=1', 'BAD_REQUEST'],
    ['__proto__=1', 'BAD_REQUEST'],
    ['constructor=1', 'BAD_REQUEST'],
    ['w=1&', 'BAD_REQUEST'],
  ]
  for (const [query, code] of cases) {
    const response = await harness.json('PUT', `/v1/kv/default/k?${query}`, { body: 'v' })
    assert.equal(response['httpStatus'], 400, query)
    assert.equal(response['code'], code, query)
  }
  assert.equal(harness.router.writes, 0)
  for (const timeout of ['500', '3300.0000000000005ms', '0.5ms', '1.5s', '600000.4ms']) {
    assert.equal((await harness.call('PUT', `/v1/kv/default/k?timeout=${timeout}`, { body: 'v' })).status, 204, timeout)
  }
  const bare = await harness.json('PUT', '/v1/kv/default/k?ttl=5', { body: 'v' })
  assert.match(String(bare['detail']), /such as 5s for seconds or 5ms for milliseconds$/)
  const misspelt = await harness.json('PUT', '/v1/kv/default/k?tll=5', { body: 'v' })
  assert.match(String(misspelt['detail']), /did you mean 'ttl'\?/)
})

testEveryPath('A context that is not base64url, or too long, is BAD_CONTEXT', async (start) => {
  await using harness = await start()
  for (const context of ['***', 'AA==', 'A', 'A'.repeat(8200)]) {
    const headers = { 'Sunwise-Context': context }
    const response = await harness.json('PUT', '/v1/kv/default/k', { body: 'v', headers })
    assert.equal(response['code'], 'BAD_CONTEXT', context.slice(0, 10))
  }
  assert.equal(harness.router.writes, 0)
})

testEveryPath(
  'Values above the limit get 413 with or without Content-Length, values at the limit pass',
  async (start) => {
    await using harness = await start({
      limits: {
        ...limitsFor(0),
        valueBytesMax: 200_000,
        connectionsMax: 100,
        pendingBodyBytesMax: 10_000_000,
        pendingResponseBytesMax: 10_000_000,
      },
    })
    const path = '/v1/kv/default/k'
    const chunked = { 'Transfer-Encoding': 'chunked' }
    for (const headers of [{}, chunked]) {
      const over = await harness.json('PUT', path, { body: Buffer.alloc(200_001), headers })
      assert.equal(over['httpStatus'], 413)
      assert.equal(over['code'], 'VALUE_TOO_LARGE')
      assert.equal(over['bytesMax'], 200_000)
    }
    assert.equal(harness.router.writes, 0)
    for (const headers of [{}, chunked]) {
      const value = Buffer.alloc(200_000, 'ab')
      assert.equal((await harness.call('PUT', path, { body: value, headers })).status, 204)
      assert.deepEqual((await harness.call('GET', path)).body, value)
    }
  },
)

testEveryPath('A body far above the limit gets its response, not a reset connection', async (start) => {
  await using harness = await start()
  const response = await harness.json('PUT', '/v1/kv/default/k', { body: Buffer.alloc(8 * 1024 * 1024) })
  assert.equal(response['code'], 'VALUE_TOO_LARGE')
})

testEveryPath('A bucket may have a smaller limit than the server (slow)', async (start) => {
  await using harness = await start()
  harness.buckets.put('small', { valueBytesMax: 10 }, undefined, () => {})
  assert.equal((await harness.call('PUT', '/v1/kv/small/k', { body: 'x'.repeat(11) })).status, 413)
  assert.equal((await harness.call('PUT', '/v1/kv/small/k', { body: 'x'.repeat(10) })).status, 204)
})

testEveryPath('An empty value is a value', async (start) => {
  await using harness = await start()
  assert.equal((await harness.call('PUT', '/v1/kv/default/k', { body: '' })).status, 204)
  const read = await harness.call('GET', '/v1/kv/default/k')
  assert.equal(read.status, 200)
  assert.equal(read.headers['content-length'], '0')
})

testEveryPath('Prefer: return=representation returns the stored value', async (start) => {
  await using harness = await start()
  const headers = { Prefer: 'respond-async, return=representation', 'Content-Type': 'text/plain' }
  const response = await harness.call('PUT', '/v1/kv/default/k', { body: 'v', headers })
  assert.equal(response.status, 200)
  assert.equal(response.body.toString(), 'v')
  assert.equal(response.headers['preference-applied'], 'return=representation')
  assert.equal(response.headers['content-type'], 'text/plain')
})

testEveryPath('A write that may be a repeat does not return its body as the stored value', async (start) => {
  await using harness = await start()
  const headers = { Prefer: 'return=representation' }
  const response = await harness.call('PUT', '/v1/kv/default/k?writeId=7&repeat=1', { body: 'v', headers })
  assert.deepEqual([response.status, response.headers['preference-applied']], [204, undefined])
})

testEveryPath('Encoded bodies, partial bodies and invalid content types are refused', async (start) => {
  await using harness = await start()
  const put = (headers: Record<string, string>) => harness.json('PUT', '/v1/kv/default/k', { body: 'v', headers })
  assert.equal((await put({ 'Content-Encoding': 'gzip' }))['httpStatus'], 415)
  assert.equal((await put({ 'Content-Encoding': 'identity, br' }))['code'], 'UNSUPPORTED_MEDIA_TYPE')
  assert.equal((await put({ 'Content-Range': 'bytes 0-0/2' }))['code'], 'BAD_REQUEST')
  assert.equal((await put({ 'Content-Type': `a/${'b'.repeat(255)}` }))['code'], 'BAD_REQUEST')
  assert.equal((await put({ 'Content-Type': 'text/\xe4' }))['code'], 'BAD_REQUEST')
  assert.equal(harness.router.writes, 0)
  const identity = { 'Content-Encoding': 'identity' }
  assert.equal((await harness.call('PUT', '/v1/kv/default/k', { body: 'v', headers: identity })).status, 204)
})

testEveryPath('Stored HTML is served sandboxed, and an invalid content type never becomes a header', async (start) => {
  await using harness = await start()
  const headers = { 'Content-Type': 'text/html' }
  await harness.call('PUT', '/v1/kv/default/k', { body: '<script>', headers })
  const read = await harness.call('GET', '/v1/kv/default/k')
  assert.equal(read.headers['content-type'], 'text/html')
  assert.equal(read.headers['content-security-policy'], 'sandbox')
  // A stored content type that is not a valid header value is not sent.
  // The store refuses to write one, so the response is made up.
  const stored = harness.router.fixture.get(Buffer.from('k'))
  const values = [{ ...stored.values[0]!, contentType: 'a\r\nSet-Cookie: b' }]
  harness.router.get = (_bucket, _key, _options, done) => done(undefined, { ...stored, values })
  const odd = await harness.call('GET', '/v1/kv/default/odd')
  assert.equal(odd.headers['content-type'], 'application/octet-stream')
  assert.equal(odd.headers['set-cookie'], undefined)
})

testEveryPath('Unsupported methods on a key get 405 with Allow', async (start) => {
  await using harness = await start()
  for (const method of ['OPTIONS', 'TRACE', 'PROPFIND']) {
    const response = await harness.call(method, '/v1/kv/default/k')
    assert.equal(response.status, 405, method)
    assert.equal(response.headers.allow, 'GET, HEAD, PUT, DELETE, POST, PATCH')
    assert.equal(response.headers['access-control-allow-origin'], undefined)
  }
})

testEveryPath('A router error keeps its code, outcome and extra members', async (start) => {
  await using harness = await start()
  harness.router.nextError = new SunwiseError('QUORUM_NOT_MET', '1 of 2 responded', {
    outcome: 'partial',
    extra: { acks: 1, needed: 2, retryAfterMs: 2500, status: 200 },
  })
  const response = await harness.call('PUT', '/v1/kv/default/k', { body: 'v' })
  assert.equal(response.status, 503)
  assert.equal(response.headers['retry-after'], '3')
  const problem = JSON.parse(response.body.toString())
  assert.equal(problem.code, 'QUORUM_NOT_MET')
  assert.equal(problem.outcome, 'partial')
  assert.equal(problem.retryable, true)
  assert.equal(problem.acks, 1)
  assert.equal(problem.status, 503)
})

testEveryPath(
  'An unexpected exception becomes INTERNAL, is logged, and leaks no detail to the client',
  async (start) => {
    await using harness = await start()
    harness.router.get = () => {
      throw new TypeError('secret detail')
    }
    const response = await harness.call('GET', '/v1/kv/default/k')
    assert.equal(response.status, 500)
    const text = response.body.toString()
    assert.equal(JSON.parse(text).code, 'INTERNAL')
    assert.doesNotMatch(text, /secret|TypeError|\.ts/)
    assert.equal(harness.logged.length, 1)
  },
)

testEveryPath('A response for a disconnected client is dropped silently', async (start) => {
  await using harness = await start()
  harness.router.holding = true
  const request = 'GET /v1/kv/default/k HTTP/1.1\r\nHost: localhost\r\n\r\n'
  const gone = harness.raw([request], { end: false, enough: () => false })
  await until('the router holds a request', () => harness.router.held.length > 0)
  // Closes all connections while the response is still pending.
  const drained = harness.server.drain(0)
  await gone
  await drained
  await until('the server has closed its side', () => harness.server.connections === 0)
  harness.router.holding = false
  for (const finish of harness.router.held) finish()
  assert.deepEqual(harness.logged, [])
  assert.equal(harness.count('abandoned'), 1)
})

testEveryPath('An ETag that a compressing proxy marked still names its version, and no other', async (start) => {
  await using harness = await start()
  harness.addStrongBucket()
  const path = '/v1/kv/strong/k'
  for (const form of ['W/"#"', '"#-gzip"', '"#--gzip"', 'W/"#-br"', '"#;gzip"']) {
    const { etag } = (await harness.call('PUT', path, { body: 'v' })).headers
    const tag = form.replace('#', etag!.slice(1, -1))
    assert.equal((await harness.call('GET', path, { headers: { 'If-None-Match': tag } })).status, 304, form)
    assert.equal((await harness.call('GET', path, { headers: { 'If-Match': tag } })).status, 200, form)
    const write = () => harness.call('PUT', path, { body: 'w', headers: { 'If-Match': tag } })
    assert.deepEqual([(await write()).status, (await write()).status], [204, 412], form)
  }
})

testEveryPath('PATCH edits a key of a merging bucket, and a refused one changes nothing', async (start) => {
  await using harness = await start()
  harness.buckets.put('shop', { conflict: 'merge' }, undefined, (error) => assert.ifError(error))
  const path = '/v1/kv/shop/cart'
  const patch = (target: string, body: string, headers = {}) =>
    harness.call('PATCH', target, { body, headers: { 'Content-Type': 'application/json', ...headers } })
  const created = await patch(path, '{"set":{"note":"gift"}}')
  assert.deepEqual([created.status, created.body.length, created.headers['sunwise-existed']], [204, 0, '0'])
  const { status, body, headers } = await patch(`${path}?ttl=1h&w=one`, '{"increment":{"pear":2}}')
  assert.deepEqual([status, String(body), headers['content-type']], [200, '{"pear":2}', 'application/json'])
  assert.ok(Number(headers['sunwise-expires']) > 0)
  // A repeat of a numbered edit counts once.
  for (const query of ['writeId=7', 'writeId=7&repeat=1'])
    assert.equal(String((await patch(`${path}?${query}`, '{"increment":{"pear":1}}')).body), '{"pear":3}')

  const valid = '{"remove":["note"]}'
  for (const [code, send] of [
    ['BAD_REQUEST', () => patch(path, '')],
    ['BAD_REQUEST', () => patch(path, '["note"]')],
    ['BAD_REQUEST', () => patch(path, '{"remove":"note"}')],
    ['BAD_REQUEST', () => patch(`${path}?increment=1`, valid)],
    ['BAD_TTL', () => patch(`${path}?ttl=0s`, valid)],
    ['WRONG_TYPE', () => patch(path, '{"add":["red"]}')],
    ['NOT_AN_INTEGER', () => patch(path, '{"increment":{"pear":1,"note":1}}')],
    ['NEEDS_STRONG_BUCKET', () => patch(path, valid, { 'If-Match': '*' })],
    ['NEEDS_STRONG_BUCKET', () => patch(path, valid, { 'If-None-Match': '*' })],
    ['BAD_CONTEXT', () => patch(path, valid, { 'Sunwise-Context': 'any' })],
    ['NEEDS_STRONG_BUCKET', () => patch(path, valid, { 'Idempotency-Key': 'once' })],
    ['UNSUPPORTED_MEDIA_TYPE', () => patch(path, valid, { 'Content-Encoding': 'gzip' })],
    ['NEEDS_MERGING_BUCKET', () => patch('/v1/kv/default/cart', valid)],
  ] as const) {
    const problem = JSON.parse(String((await send()).body))
    assert.deepEqual([problem.code, problem.outcome], [code, 'none'], String(send))
  }
  const read = await harness.call('GET', path)
  assert.deepEqual(
    [String(read.body), read.headers['content-type'], read.headers['sunwise-context']],
    ['{"note":"gift","pear":3}', 'application/vnd.sunwise.hash+json', undefined],
  )
})
