import assert from 'node:assert/strict'
import { createServer } from 'node:net'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { type ErrorCode, type Outcome, SunwiseError } from '../../src/base/errors.ts'
import type { ListOptions } from '../../src/client/api/store.ts'
import { unchanged } from '../../src/client/api/transport.ts'
import { HttpClient } from '../../src/client/http-client.ts'
import { toBytes } from '../support/bytes.ts'
import { rejectsWith } from '../support/errors.ts'
import { listen } from '../support/listen.ts'
import { fc } from '../support/property.ts'
import { until } from '../support/wait.ts'
import { FakeServer } from './fake-server.ts'

test('HttpClient round-trips any key and value', async () => {
  await using server = await FakeServer.start()
  await using client = new HttpClient({ endpoint: server.origin })
  await fc.assert(
    fc.asyncProperty(
      fc.uint8Array({ minLength: 1, maxLength: 64 }),
      fc.uint8Array({ maxLength: 200 }),
      async (key, value) => {
        await client.bucket().put(key, value, { contentType: 'text/x-test' })
        const entry = (await client.bucket().get(key))!
        assert.equal(entry.values.length, 1)
        assert.deepEqual(Buffer.from(entry.values[0]!.value), Buffer.from(value))
        assert.equal(entry.values[0]!.contentType, 'text/x-test')
        assert.ok(server.values.has(Buffer.from(key).toString('latin1')))
      },
    ),
    { numRuns: 50 },
  )
})

test('HttpClient.get() distinguishes absent, single and sibling values', async () => {
  await using server = await FakeServer.start()
  await using client = new HttpClient({ endpoint: server.origin })
  const absent = await client.transport().get('nothing', {}, unchanged)
  assert.deepEqual([absent.values, absent.siblings, absent.etag, absent.context], [[], 0, undefined, 'gone'])
  const sibling = (text: string) => ({ value: Buffer.from(text), contentType: 'text/plain', etag: '9', expiresAtMs: 7 })
  server.values.set('two', [sibling('[1]'), sibling('b')])
  const both = await client.transport().get('two', {}, unchanged)
  assert.deepEqual([both.siblings, both.context, both.etag, both.receipt.acks], [2, 'ctx-9', '9', 1])
  assert.deepEqual(
    both.values.map(({ value }) => Buffer.from(value).toString()),
    ['[1]', 'b'],
  )
  assert.equal(both.values[1]!.expiresAtMs, 7)
  const winner = await client.transport().get('two', { siblings: 'winner' }, unchanged)
  assert.deepEqual([winner.siblings, winner.values.length], [2, 1])
  server.values.set('json', [{ ...sibling('[{"value64":"YQ=="}]'), contentType: 'application/json' }])
  assert.equal(
    Buffer.from((await client.transport().get('json', {}, unchanged)).values[0]!.value).toString(),
    '[{"value64":"YQ=="}]',
  )
})

test('HttpClient sends context, preconditions, TTL and deadline in the documented form', async () => {
  await using server = await FakeServer.start()
  await using client = new HttpClient({ endpoint: server.origin, bucket: 'default' })
  const { etag } = await client
    .bucket()
    .put('a/b', toBytes('1'), { context: 'c1', ttlMs: 1500, w: 'all', timeoutMs: 9000 })
  const sent = server.requests.at(-1)!
  assert.equal(sent.path, '/v1/kv/default/YS9i')
  const { timeout, writeId, ...others } = Object.fromEntries(sent.query)
  assert.match(writeId!, /^[1-9]\d*$/)
  const endsBeforeClient = (text: unknown): void => {
    const timeoutMs = Number(/^(\d+)ms$/.exec(String(text))![1])
    assert.ok(timeoutMs > 6000 && timeoutMs <= 8750, `${text}`)
  }
  endsBeforeClient(timeout)
  const { issuedAtMs, ...fixed } = others
  assert.ok(Math.abs(Date.now() - Number(issuedAtMs)) < 60_000, `${issuedAtMs}`)
  assert.deepEqual(fixed, {
    key64: '1',
    w: 'all',
    ttl: '1500ms',
    receipt: '1',
    sequence: '1',
    openFrom: '1',
  })
  assert.equal(sent.headers['sunwise-context'], 'c1')
  await client.bucket().put('a/b', toBytes('2'), { ifMatch: [etag!] })
  assert.equal(server.requests.at(-1)!.headers['if-match'], `"${etag}"`)
  await rejectsWith(client.bucket().put('a/b', toBytes('3'), { ifMatch: [etag!] }), 'PRECONDITION_FAILED', 'none')
  await rejectsWith(client.bucket().put('a/b', toBytes('3'), { ifNoneMatch: '*' }), 'PRECONDITION_FAILED')
  const failure = await client
    .bucket()
    .delete('a/b', { ifMatch: ['x'] })
    .catch((error: unknown) => error)
  assert.ok(failure instanceof SunwiseError)
  assert.equal(failure.extra?.['etag'], '2')
  await client.bucket().delete('a/b')
  assert.equal(server.values.size, 0)
  await client.bucket().list({ timeoutMs: 9000 }).next()
  endsBeforeClient(server.requests.at(-1)!.query.get('timeout'))
})

test('HttpClient.batch() returns one result per operation, in order', async () => {
  await using server = await FakeServer.start()
  await using client = new HttpClient({ endpoint: server.origin })
  const raw = new Uint8Array([0, 255, 10])
  const results = await client.bucket().batch([
    { op: 'put', key: raw, value: raw, ttlMs: 60_000, contentType: 'a/b' },
    { op: 'get', key: raw },
    { op: 'get', key: 'absent' },
    { op: 'delete', key: raw },
    { op: 'put', key: 'text', value: toBytes('grüß') },
  ])
  assert.deepEqual(
    results.map((result) => Object.keys(result).join()),
    ['written', 'entry', 'entry', 'written', 'written'],
  )
  assert.deepEqual(Buffer.from(results[1]!.entry!.values[0]!.value), Buffer.from(raw))
  assert.equal(results[2]!.entry, undefined)
  assert.equal(server.values.get('text')?.[0]?.value.toString(), 'grüß'.toString())
  server.intercept = (request, response) => {
    if (!request.path.startsWith('/v1/batch')) return false
    response.setHeader('content-type', 'application/json')
    response.end(JSON.stringify([{ status: 503, problem: FakeServer.problemOf('QUORUM_NOT_MET') }, { status: 507 }]))
    return true
  }
  const failures = await client.bucket().batchSettled([
    { op: 'put', key: 'a', value: raw, ifMatch: '*' },
    { op: 'get', key: 'b' },
  ])
  assert.equal(failures[0]!.error?.code, 'QUORUM_NOT_MET')
  assert.equal(failures[0]!.error?.outcome, 'unknown')
  assert.equal(failures[1]!.error?.outcome, 'none')
  await rejectsWith(client.bucket().batch([{ op: 'put', key: 'a', value: raw }]), 'INTERNAL', 'unknown')
})

test('HttpClient.list() reads all pages and respects prefix and limit', async () => {
  await using server = await FakeServer.start()
  await using client = new HttpClient({ endpoint: server.origin })
  for (let index = 0; index < 200; index++) {
    const key = index % 2 === 0 ? `p+${index}` : `q\xff${index}`
    server.values.set(key, [{ value: Buffer.from(`v${index}`), contentType: 'x/y', etag: '1' }])
  }
  const read = async (options: ListOptions): Promise<string[]> => {
    const keys: string[] = []
    for await (const entry of client.bucket().list(options)) {
      assert.equal(entry.value === undefined, options.values === false)
      keys.push(Buffer.from(entry.keyBytes).toString('latin1'))
    }
    return keys
  }
  assert.deepEqual((await read({})).sort(), [...server.values.keys()].sort())
  assert.deepEqual(
    server.requests.map(({ query }) => query.get('limit')),
    ['64', '128', '256'],
    'pages grow while their values are small',
  )
  assert.equal((await read({ prefix: 'p+' })).length, 100)
  assert.equal((await read({ prefix: Buffer.from('q\xff', 'latin1'), values: false })).length, 100)
  assert.equal((await read({ limit: 21 })).length, 21)
  assert.deepEqual(await read({ prefix: 'nothing' }), [])
})

test('HttpClient.list() requests smaller pages when a response was too large', async () => {
  await using server = await FakeServer.start()
  await using client = new HttpClient({ endpoint: server.origin })
  for (let index = 0; index < 20; index++) {
    server.values.set(`k${index}`, [{ value: Buffer.from('v'), contentType: 'x/y', etag: '1' }])
  }
  server.intercept = (request, response) => {
    if (Number(request.query.get('limit')) <= 4) return false
    FakeServer.problem(response, 'RESPONSE_LIMIT')
    return true
  }
  let count = 0
  for await (const listed of client.bucket().list({ values: true })) count += listed.values.length
  assert.equal(count, 20)
})

test('HttpClient retries only requests that are safe to repeat (slow)', async () => {
  await using server = await FakeServer.start()
  await using client = new HttpClient({ endpoint: server.origin, timeoutMs: 10_000 })
  const failFirst = (times: number, code: ErrorCode, extra: Record<string, unknown> = {}): void => {
    let left = times
    server.requests.length = 0
    server.intercept = (_, response) => {
      if (left-- <= 0) return false
      FakeServer.problem(response, code, extra)
      return true
    }
  }
  failFirst(2, 'OVERLOADED')
  await client.bucket().put('k', toBytes('v'))
  assert.equal(server.requests.length, 3)
  failFirst(1, 'QUORUM_NOT_MET')
  await rejectsWith(client.deleteBucket('default'), 'QUORUM_NOT_MET', 'unknown')
  assert.equal(server.requests.length, 1, 'a write without a number is not repeated after an unknown outcome')
  failFirst(1, 'QUORUM_NOT_MET', { outcome: 'none' })
  await client.bucket().put('k', toBytes('x'))
  assert.equal(server.requests.length, 2)
  failFirst(1, 'QUORUM_NOT_MET')
  assert.equal((await client.bucket().get('k'))?.values.length, 1, 'a read is repeated')
  failFirst(1, 'STORE_FULL')
  await rejectsWith(client.bucket().put('k', toBytes('y')), 'STORE_FULL', 'none')
  assert.equal(server.requests.length, 1, 'an error that is not retryable is not retried')
  failFirst(1000, 'OVERLOADED')
  await rejectsWith(client.bucket().put('k', toBytes('z')), 'OVERLOADED', 'none')
  assert.equal(server.requests.length, 5, 'attempts are bounded')
})

test('HttpClient does not wait for a Retry-After beyond its deadline', async () => {
  await using server = await FakeServer.start()
  await using client = new HttpClient({ endpoint: server.origin, timeoutMs: 5_000 })
  server.intercept = (_, response) => {
    FakeServer.problem(response, 'OVERLOADED', {}, { 'retry-after': '60' })
    return true
  }
  await rejectsWith(client.bucket().get('k'), 'OVERLOADED', 'none')
  assert.equal(server.requests.length, 1)
})

test('HttpClient calls settle by their deadline with the correct outcome', async () => {
  await using server = await FakeServer.start()
  await using client = new HttpClient({ endpoint: server.origin, timeoutMs: 60 })
  // Connects first. After a timeout while connecting, the outcome would be `none`.
  await client.bucket().put('k', toBytes('v'), { timeoutMs: 30_000 })
  server.intercept = () => true
  await rejectsWith(client.bucket().put('k', toBytes('v')), 'TIMEOUT', 'unknown')
  await rejectsWith(client.bucket().get('k'), 'TIMEOUT', 'none')
  await rejectsWith(client.bucket().get('k', { timeoutMs: 0 }), 'BAD_TIMEOUT', 'none')
})

test('HttpClient deadline covers a body that never ends', async () => {
  await using server = await FakeServer.start()
  await using client = new HttpClient({ endpoint: server.origin, timeoutMs: 60 })
  server.intercept = (_, response) => {
    response.writeHead(200, { 'content-length': 10 })
    response.write('abc')
    return true
  }
  await rejectsWith(client.bucket().get('k'), 'TIMEOUT', 'none')
})

test('An aborted HttpClient request ends and leaves no abort listener', async () => {
  await using server = await FakeServer.start()
  await using client = new HttpClient({ endpoint: server.origin })
  const controller = new AbortController()
  let listeners = 0
  const { signal } = controller
  const add = signal.addEventListener.bind(signal)
  const remove = signal.removeEventListener.bind(signal)
  signal.addEventListener = (...parameters: Parameters<typeof add>) => {
    listeners++
    add(...parameters)
  }
  signal.removeEventListener = (...parameters: Parameters<typeof remove>) => {
    listeners--
    remove(...parameters)
  }
  await client.bucket().get('k', { signal })
  assert.equal(listeners, 0)
  server.intercept = () => {
    controller.abort()
    return true
  }
  await rejectsWith(client.bucket().put('k', toBytes('v'), { signal }), 'ABORTED', 'unknown')
  assert.equal(listeners, 0)
  await rejectsWith(client.bucket().put('k', toBytes('v'), { signal }), 'ABORTED', 'none')
})

test('HttpClient reports that nothing was written when no server listens', async () => {
  const listener = createServer()
  const port = await listen(listener)
  await new Promise((resolve) => listener.close(resolve))
  await using client = new HttpClient({ endpoint: `http://127.0.0.1:${port}`, attemptsMax: 2 })
  await rejectsWith(client.bucket().put('k', toBytes('v')), 'NOT_READY', 'none')
})

test('HttpClient reports a write as unknown if each attempt loses its connection, and retries a read (slow)', async () => {
  await using server = await FakeServer.start()
  await using client = new HttpClient({ endpoint: server.origin })
  server.intercept = (_, response) => {
    response.socket!.destroy()
    return true
  }
  await rejectsWith(client.bucket().put('k', toBytes('v')), 'NOT_READY', 'unknown')
  assert.equal(server.requests.length, 5)
  let left = 2
  server.intercept = (_, response) => {
    if (left-- <= 0) return false
    response.socket!.destroy()
    return true
  }
  assert.equal(await client.bucket().get('k'), undefined)
})

test('HttpClient maps unexpected responses to error codes', async () => {
  await using server = await FakeServer.start()
  await using client = new HttpClient({ endpoint: server.origin, attemptsMax: 1 })
  const responses: [number, string, string, ErrorCode, Outcome][] = [
    [502, 'text/html', '<h1>Bad gateway</h1>', 'NOT_READY', 'unknown'],
    [500, 'application/problem+json', '{"code":"toString","detail":"x"}', 'INTERNAL', 'unknown'],
    [400, 'application/json', 'not json', 'BAD_REQUEST', 'none'],
    [404, 'text/plain', 'no', 'ROUTE_NOT_FOUND', 'none'],
    [418, 'application/problem+json', '[]', 'BAD_REQUEST', 'none'],
  ]
  for (const [status, type, body, code, outcome] of responses) {
    server.intercept = (_, response) => {
      response.writeHead(status, { 'content-type': type })
      response.end(body)
      return true
    }
    await rejectsWith(client.bucket().put('k', toBytes('v')), code, outcome)
  }
  server.intercept = (_, response) => {
    response.writeHead(200, { 'content-type': 'application/json' })
    response.end('{"keys":[{}]}')
    return true
  }
  await rejectsWith(client.bucket().list().next(), 'INTERNAL')
})

test('HttpClient reports a server that does not speak HTTP', async () => {
  const listener = createServer((socket) => {
    socket.on('error', () => {})
    socket.resume()
    socket.end('-ERR unknown command\r\n')
  })
  const port = await listen(listener)
  await using client = new HttpClient({ endpoint: `http://127.0.0.1:${port}`, attemptsMax: 1 })
  await rejectsWith(client.bucket().get('k'), 'INTERNAL')
  await new Promise((resolve) => listener.close(resolve))
})

test('HttpClient checks keys, endpoint and its own state before it sends', async () => {
  assert.throws(() => new HttpClient({ endpoint: 'ftp://x' }), { code: 'BAD_CONFIG' })
  assert.throws(() => new HttpClient({ endpoint: 'nonsense' }), { code: 'BAD_CONFIG' })
  await using server = await FakeServer.start()
  const client = new HttpClient({ endpoint: server.origin })
  await rejectsWith(client.bucket().get(''), 'BAD_KEY')
  await rejectsWith(client.bucket().get('\ud800'), 'BAD_KEY')
  await rejectsWith(client.bucket().get('k'.repeat(2049)), 'BAD_KEY')
  assert.equal(server.requests.length, 0)
  client.close()
  await rejectsWith(client.bucket().get('k'), 'CLOSED', 'none')
})

test('HttpClient rejects once and leaves no timer when Node refuses the request', async () => {
  await using server = await FakeServer.start()
  await using client = new HttpClient({ endpoint: server.origin })
  await rejectsWith(client.bucket().put('k', 'v', { timeoutMs: 50, contentType: 'a\r\nb' }), 'BAD_REQUEST', 'none')
  const signalOfWrongType = {} as never
  await rejectsWith(client.bucket().get('k', { timeoutMs: 50, signal: signalOfWrongType }), 'BAD_REQUEST', 'none')
  await sleep(100)
  assert.equal(await client.bucket().get('k'), undefined)
})

test('HttpClient manages buckets', async () => {
  await using server = await FakeServer.start()
  await using client = new HttpClient({ endpoint: server.origin })
  assert.deepEqual(await client.putBucket('carts', { conflict: 'lww' }), { isNew: true, bucket: { name: 'carts' } })
  assert.equal((await client.putBucket('carts', {})).isNew, false)
  assert.deepEqual(await client.buckets(), { buckets: ['default', 'carts'].map((name) => ({ name, ttl: null })) })
  assert.deepEqual(await client.buckets('carts'), { name: 'carts' })
  await client.deleteBucket('carts')
  await rejectsWith(client.buckets('carts'), 'BUCKET_NOT_FOUND')
  assert.deepEqual(await client.version(), { version: 'fake' })
})

test('HttpClient resets the connection of a timed-out write, so that it cannot arrive later (slow)', async () => {
  const ended: (string | undefined)[] = []
  const server = createServer((socket) => {
    socket.on('error', ({ code }: NodeJS.ErrnoException) => ended.push(code))
    socket.resume()
  })
  const port = await listen(server)
  try {
    await using client = new HttpClient({ endpoint: `http://127.0.0.1:${port}` })
    await rejectsWith(client.bucket().put(toBytes('k'), toBytes('v'), { timeoutMs: 500 }), 'TIMEOUT', 'unknown')
    await until('the server sees the end', () => ended.length > 0)
    assert.deepEqual(ended, ['ECONNRESET'])
  } finally {
    server.close()
  }
})

test('HttpClient sends no key or bucket name that a proxy could rewrite', async () => {
  await using server = await FakeServer.start()
  await using client = new HttpClient({ endpoint: server.origin })
  for (const key of ['user:42', '..', 'a.', 'a//b', 'a%2Fb', 'a\\b', 'a;b', 'a+b', 'a b', '\u00fc']) {
    await client.bucket().put(key, toBytes(key))
    const { path, query } = server.requests.at(-1)!
    const segment = /^\/v1\/kv\/default\/([\w:-]+)$/.exec(path)![1]!
    assert.equal(query.has('key64') ? Buffer.from(segment, 'base64url').toString() : segment, key)
  }
  const sent = server.requests.length
  for (const name of ['', '.', '..', 'a.', 'a/../default']) {
    await using named = new HttpClient({ endpoint: server.origin, bucket: name })
    const view = named.bucket()
    for (const call of [
      () => view.get('k'),
      () => named.explain('k'),
      () => view.list().next(),
      () => view.batch([{ op: 'get', key: 'k' }]),
      () => client.buckets(name),
      () => client.putBucket(name, {}),
      () => client.deleteBucket(name),
    ])
      await rejectsWith(call(), 'BAD_BUCKET', 'none')
  }
  assert.equal(server.requests.length, sent)
})

test('A server that does not know the bounds of a watch gets the advice to upgrade', async () => {
  await using server = await FakeServer.start()
  await using client = new HttpClient({ endpoint: server.origin })
  let detail = ''
  server.intercept = (_request, response) => {
    response.writeHead(400, { 'content-type': 'application/problem+json' })
    response.end(JSON.stringify({ code: 'BAD_REQUEST', detail, outcome: 'none', retryable: false }))
    return true
  }
  for (const bound of ['gt', 'gte', 'lt', 'lte']) {
    detail = `The query parameter '${bound}64' is not supported by this route; valid names are key, prefix`
    const events = client.bucket().watch({ prefix: '{t}', [bound]: '{t}1' })
    await assert.rejects(events.next(), { code: 'BAD_REQUEST', message: /too old .* "sunwise cluster upgrade"/ })
  }
  detail = 'Cannot list a range'
  await assert.rejects(client.bucket().watch({ prefix: 't', gt: 't1' }).next(), { message: detail })
})
