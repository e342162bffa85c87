import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect } from 'node:net'
import { networkInterfaces } from 'node:os'
import { test } from 'node:test'
import { BucketLimits, ConnectionLimits, Limits } from '../../../src/config.ts'
import { probeBind } from '../../../src/os/address.ts'
import { pipelineDepthMax } from '../../../src/server/reply-queue.ts'
import { hasCode } from '../../support/errors.ts'
import { until, within } from '../../support/wait.ts'
import { authenticatorOf, FakeUsers } from '../auth/fake-users.ts'
import { Harness, limitsFor, problemCodeOf, statusesOf } from './http-harness.ts'

test('Health, readiness, version, limits and metrics are served', async () => {
  await using harness = await Harness.start()
  assert.deepEqual(await harness.json('GET', '/healthz'), { ok: true, reasons: [], httpStatus: 200 })
  harness.ready.push('shard 1 is restarting')
  const ready = await harness.call('GET', '/readyz')
  assert.equal(ready.status, 503)
  assert.equal(ready.headers['retry-after'], '1')
  assert.deepEqual(JSON.parse(ready.body.toString()), { ok: false, reasons: ['shard 1 is restarting'] })
  harness.ready.length = 0
  harness.warnings.push('the disk is full')
  const warned = await harness.json('GET', '/readyz')
  assert.deepEqual(warned, { ok: true, reasons: [], warnings: ['the disk is full'], httpStatus: 200 })
  harness.live.push('a worker hangs')
  assert.equal((await harness.call('GET', '/healthz')).status, 503)
  const version = await harness.json('GET', '/version')
  assert.deepEqual(version, { name: 'sunwise', version: '1.2.3', api: 'v1', nodeId: 'n1', httpStatus: 200 })
  const limits = await harness.json('GET', '/v1/limits')
  assert.equal(limits['keyBytesMax'], Limits.keyBytesMax)
  assert.equal(limits['valueBytesMax'], 1024 * 1024)
  assert.equal(limits['transactionBytesMax'], BucketLimits.transactionBytesDefault)
  const metrics = await harness.call('GET', '/metrics')
  assert.match(String(metrics.headers['content-type']), /^text\/plain; version=0\.0\.4/)
  assert.equal(metrics.body.toString(), 'metric 1\n')
  assert.equal(harness.totals.requests('other', 'server_error'), 2)
  const head = await harness.call('HEAD', '/version')
  assert.equal(head.status, 200)
  assert.equal(head.body.length, 0)
})

test('An unknown route is 404, a known route with another method 405', async () => {
  await using harness = await Harness.start()
  for (const path of ['/v1', '/v1/kv', '/nothing', '/v1/batch', '/healthz/', '/V1/limits']) {
    const response = await harness.json('GET', path)
    assert.equal(response['httpStatus'], 404, path)
    assert.equal(response['code'], 'ROUTE_NOT_FOUND', path)
  }
  const post = await harness.call('POST', '/v1/buckets', { body: '{}' })
  assert.equal(post.status, 405)
  assert.equal(post.headers.allow, 'GET, HEAD')
})

test('The Host header must be an IP address or a known name, against DNS rebinding', async () => {
  await using harness = await Harness.start()
  const request = (host: string) => harness.call('GET', '/version', { headers: { Host: host } })
  for (const host of [
    'localhost',
    'localhost:1',
    'LOCALHOST',
    '127.0.0.1:80',
    '[::1]',
    '[::1]:99',
    'kv.example:7070',
    '10.0.0.1',
  ]) {
    assert.equal((await request(host)).status, 200, host)
  }
  for (const host of [
    'evil.example',
    'localhost.evil.example',
    'localhost:',
    'localhost:99999999',
    'localhost:8x',
    '[::1',
    '[::1]x',
    '10.0.0.1.evil.example',
    '[localhost]',
    ':80',
    ' ',
  ]) {
    const response = await request(host)
    assert.equal(response.status, 400, host)
    assert.equal(JSON.parse(response.body.toString()).code, 'BAD_HOST', host)
  }
})

test('Writes from another web origin are refused, writes from the same origin accepted', async () => {
  await using harness = await Harness.start()
  const headers = { Origin: 'http://evil.example' }
  for (const [method, path] of [
    ['PUT', '/v1/kv/default/k'],
    ['DELETE', '/v1/kv/default/k'],
    ['POST', '/v1/batch/default'],
    ['PUT', '/v1/buckets/b'],
  ] as const) {
    const response = await harness.json(method, path, { headers, body: '' })
    assert.equal(response['httpStatus'], 403, method)
    assert.equal(response['code'], 'ORIGIN_REFUSED')
  }
  assert.equal((await harness.call('PUT', '/v1/kv/default/k', { headers: { Origin: 'null' }, body: 'v' })).status, 403)
  assert.equal(harness.router.writes, 0)
  const read = await harness.call('GET', '/healthz', { headers })
  assert.equal(read.status, 200)
  assert.equal(read.headers['access-control-allow-origin'], undefined)
  const own = { Origin: 'http://localhost:7070', Host: 'localhost:7070' }
  assert.equal((await harness.call('PUT', '/v1/kv/default/k', { headers: own, body: 'v' })).status, 204)
})

test('A server on all addresses accepts each of them as Host, but no unknown name', async () => {
  const open = new Harness()
  const address = await open.server.listen({ host: '0.0.0.0', port: 0 })
  open.port = address.port
  try {
    const own = Object.values(networkInterfaces())
      .flatMap((entries) => entries ?? [])
      .find((entry) => entry.family === 'IPv4')
    assert.equal((await open.call('GET', '/version', { headers: { Host: own!.address } })).status, 200)
    assert.equal((await open.call('GET', '/version', { headers: { Host: 'evil.example' } })).status, 400)
  } finally {
    await open.server.drain(0)
  }
})

test('The first bind is exclusive: a second process finds the port in use', async () => {
  const port = await probeBind('127.0.0.1', 0)
  assert.ok(port > 0)
  const first = new Harness()
  const second = new Harness()
  const shared = await first.server.listen({ host: '127.0.0.1', port, reusePort: true })
  try {
    assert.equal(shared.port, port)
    await assert.rejects(probeBind('127.0.0.1', port), hasCode('ADDRESS_IN_USE'))
    await assert.rejects(new Harness().server.listen({ host: '127.0.0.1', port }), hasCode('ADDRESS_IN_USE'))
    if (shared.reusePort) {
      assert.equal((await second.server.listen({ host: '127.0.0.1', port, reusePort: true })).port, port)
    }
  } finally {
    await first.server.drain(0)
    await second.server.drain(0)
  }
  assert.equal(await probeBind('127.0.0.1', port), port)
})

test('Draining finishes what is in flight, closes idle connections and takes no new ones (slow)', async () => {
  const harness = await Harness.start()
  const idle = connect(harness.port, '127.0.0.1')
  const idleClosed = new Promise<void>((resolve) => idle.on('close', () => resolve()))
  idle.resume()
  idle.write('GET /version HTTP/1.1\r\nHost: localhost\r\n\r\n')
  await until('one connection is open', () => harness.count('connections') === 1)
  harness.router.holding = true
  const inFlight = harness.raw(['PUT /v1/kv/default/k HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\n\r\nv'])
  await until('the router holds one request', () => harness.router.held.length === 1)
  const drained = harness.server.drain(10_000)
  await idleClosed
  await assert.rejects(harness.call('GET', '/version'))
  harness.router.held[0]!()
  const text = await inFlight
  assert.deepEqual(statusesOf(text), [204])
  assert.match(text, /Connection: close/)
  await drained
  assert.equal(harness.router.writes, 1)
})

test('A write that arrives while the server closes the connection gets 503 with outcome none (slow)', async () => {
  const harness = await Harness.start()
  const socket = connect({ port: harness.port, host: '127.0.0.1', allowHalfOpen: true })
  let text = ''
  socket.on('data', (chunk) => {
    text += chunk.toString('latin1')
  })
  const closed = new Promise<void>((resolve) => socket.on('close', () => resolve()))
  socket.write('GET /version HTTP/1.1\r\nHost: localhost\r\n\r\n')
  await until('the first response has come', () => text.includes('"api"'))
  const drained = harness.server.drain(10_000)
  await until('the server says that it is not ready', () => text.includes('NOT_READY'))
  socket.end('PUT /v1/kv/default/k HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\n\r\nv')
  await closed
  await drained
  assert.deepEqual(statusesOf(text), [200, 503])
  assert.match(text, /Connection: close\r\n\r\n.*"outcome":"none"/)
  assert.equal(harness.router.writes, 0)
})

test('A write behind a slowly read response is served although the server drains meanwhile (slow)', async () => {
  // More than the socket buffers hold.
  const bytes = 16 * 1024 * 1024
  const harness = await Harness.start({ limits: limitsFor(bytes) })
  harness.buckets.put('large', { valueBytesMax: bytes }, undefined, () => {})
  assert.equal((await harness.call('PUT', '/v1/kv/large/k', { body: Buffer.alloc(bytes) })).status, 204)
  const slow = connect(harness.port, '127.0.0.1')
  slow.pause()
  const requests = ['GET', 'DELETE'].map((method) => `${method} /v1/kv/large/k HTTP/1.1\r\nHost: localhost\r\n\r\n`)
  slow.write(requests.join(''))
  await until('the reads are counted', () => harness.totals.requests('get', 'ok') === 1)
  const idle = connect(harness.port, '127.0.0.1').resume()
  await within('a connection', once(idle, 'connect'))
  const drained = harness.server.drain(10_000)
  await within('the idle connection is closed', once(idle, 'close'))
  const statuses: number[] = []
  for await (const part of slow) statuses.push(...statusesOf((part as Buffer).toString('latin1')))
  await drained
  assert.deepEqual(statuses, [200, 204])
  assert.equal(harness.router.writes, 2)
})

test('While draining, /readyz is 503 and the last pipelined response closes the connection (slow)', async () => {
  const harness = await Harness.start()
  harness.router.holding = true
  const socket = connect(harness.port, '127.0.0.1')
  let text = ''
  socket.on('data', (chunk) => {
    text += chunk.toString('latin1')
  })
  const closed = new Promise<void>((resolve) => socket.on('close', () => resolve()))
  socket.write('GET /v1/kv/default/k HTTP/1.1\r\nHost: localhost\r\n\r\n')
  await until('the router holds one request', () => harness.router.held.length === 1)
  const drained = harness.server.drain(10_000)
  socket.write(
    'GET /readyz HTTP/1.1\r\nHost: localhost\r\n\r\nGET /v1/kv/default/k HTTP/1.1\r\nHost: localhost\r\n\r\n',
  )
  // Another connection is served only after the server has read this one.
  assert.equal((await harness.call('GET', '/readyz')).status, 503)
  harness.router.holding = false
  harness.router.held[0]!()
  await closed
  await drained
  assert.deepEqual(statusesOf(text), [404, 503, 404])
  assert.match(text, /The node is stopping/)
  assert.equal([...text.matchAll(/Connection: close/g)].length, 1)
})

test('Draining cuts connections that outlast the grace period', async () => {
  const harness = await Harness.start()
  harness.router.holding = true
  const hanging = harness.raw(['GET /v1/kv/default/k HTTP/1.1\r\nHost: localhost\r\n\r\n'])
  await until('the router holds one request', () => harness.router.held.length === 1)
  await harness.server.drain(20)
  assert.equal(await hanging, '')
  harness.router.held[0]!()
})

test('Connections above the limit are closed at once', async () => {
  await using harness = await Harness.start({
    limits: { ...limitsFor(1000), connectionsMax: 2 },
  })
  const first = [connect(harness.port, '127.0.0.1'), connect(harness.port, '127.0.0.1')]
  await until('two connections are open', () => harness.count('connections') === 2)
  assert.equal(await harness.raw([]), '')
  assert.equal(harness.count('connectionsDropped'), 1)
  for (const socket of first) socket.destroy()
  await until('all connections are closed', () => harness.count('connections') === 0)
  assert.equal((await harness.call('GET', '/version')).status, 200)
})

test('Pipelined reads of a key run in parallel, and a write waits for them and blocks later ones', async () => {
  await using harness = await Harness.start()
  const { router } = harness
  router.holding = true
  const key = (method: string, extra = '') => `${method} /v1/kv/default/k HTTP/1.1\r\nHost: localhost\r\n${extra}\r\n`
  const text = harness.raw([
    key('GET') +
      key('GET') +
      key('PUT', 'Content-Length: 1\r\n') +
      'v' +
      key('GET') +
      key('GET') +
      'GET /healthz HTTP/1.1\r\nConnection: close\r\n\r\n',
  ])
  const finish = (): void => router.held.shift()!()
  await until('the router holds two requests', () => router.held.length === 2)
  assert.equal(router.writes, 0)
  finish()
  assert.equal(router.held.length, 1)
  finish()
  await until('the write has begun', () => router.writes === 1)
  assert.equal(router.held.length, 1, 'the reads after the write wait for it')
  finish()
  await until('the router holds two requests', () => router.held.length === 2)
  finish()
  finish()
  assert.deepEqual(statusesOf(await text), [404, 404, 204, 200, 200, 200])
})

test('Pipelined requests beyond the limit of a connection wait, and none is refused', async () => {
  await using harness = await Harness.start()
  const { router } = harness
  router.holding = true
  const count = 4 * pipelineDepthMax
  const requests = Array.from(
    { length: count },
    (_, key) => `DELETE /v1/kv/default/${key} HTTP/1.1\r\nHost: localhost\r\n\r\n`,
  )
  const text = harness.raw([requests.join('')], { enough: (received) => statusesOf(received).length === count })
  await until('the pipeline is full', () => router.held.length >= pipelineDepthMax)
  assert.equal((await harness.call('GET', '/healthz')).status, 200)
  assert.equal(router.held.length, pipelineDepthMax)
  router.holding = false
  for (const finish of router.held) finish()
  assert.deepEqual(statusesOf(await text), Array(count).fill(204))
})

test('Health checks and scrapes work as balancers send them, and data still needs a known Host', async () => {
  await using harness = await Harness.start()
  const send = (line: string, host?: string) =>
    harness.raw([`${line}\r\n${host === undefined ? '' : `Host: ${host}\r\n`}Connection: close\r\n\r\n`])
  for (const isReady of [true, false]) {
    if (!isReady) harness.ready.push('shard 1 is restarting')
    for (const target of ['/readyz', '/readyz?t=1', '/', '*', '/healthz', '/metrics']) {
      const expected = isReady || target === '/healthz' || target === '/metrics' ? 200 : 503
      for (const method of target === '*' ? ['OPTIONS'] : ['GET', 'HEAD', 'OPTIONS']) {
        for (const [version, host] of [['1.0'], ['1.1'], ['1.1', 'my_upstream']]) {
          const line = `${method} ${target} HTTP/${version}`
          assert.deepEqual(statusesOf(await send(line, host)), [expected], `${line} ${host}`)
        }
      }
    }
  }
  for (const target of ['/v1/kv/default/k', '/v1/buckets', '/readyz/../v1/kv/default', '/version']) {
    for (const version of ['1.0', '1.1']) {
      const refusal = await send(`GET ${target} HTTP/${version}`, 'my_upstream:80')
      assert.match(refusal, /"BAD_HOST".*'my_upstream'.*--allowed-hosts/, target)
    }
  }
  assert.deepEqual(statusesOf(await send('GET /v1/buckets HTTP/1.0')), [200])
  const foreign = await send('DELETE /v1/kv/default/k HTTP/1.0\r\nOrigin: http://undefined')
  assert.equal(problemCodeOf(foreign), 'ORIGIN_REFUSED')
})

test('Every response tells caches to query the server again', async () => {
  await using harness = await Harness.start()
  const key = '/v1/kv/default/k'
  const responses = [
    await harness.call('GET', key),
    await harness.call('PUT', key, { body: 'x'.repeat(100_000) }),
    await harness.call('GET', key),
    await harness.call('GET', key, { headers: { 'If-None-Match': '*' } }),
    await harness.call('GET', '/v1/kv/default?values=1', { headers: { Accept: 'application/x-ndjson' } }),
    await harness.call('GET', '/readyz'),
    await harness.call('GET', '/nothing'),
    await harness.call('GET', key, { headers: { Large: 'x'.repeat(ConnectionLimits.headerBytesMax) } }),
  ]
  assert.deepEqual(
    responses.map(({ status, headers }) => `${status} ${headers['cache-control']}`),
    [404, 204, 200, 304, 200, 200, 404, 431].map((status) => `${status} no-cache`),
  )
})

test('A long pipeline of requests for fastify lets the event loop run between them', async () => {
  let iteration = 0
  let timer = setImmediate(function count() {
    iteration++
    timer = setImmediate(count)
  })
  const servedIn = new Set<number>()
  const liveProblems = (): string[] => {
    servedIn.add(iteration)
    return []
  }
  await using harness = await Harness.start({ health: { liveProblems, readyProblems: () => [] } })
  const enough = (text: string): boolean => statusesOf(text).length === 50
  await harness.raw(['GET /healthz HTTP/1.1\r\n\r\n'.repeat(50)], { enough }).finally(() => clearImmediate(timer))
  assert.equal(servedIn.size, 50)
})

test('A client that sends single bytes but never reads is disconnected (slow)', async () => {
  await using harness = await Harness.start({ timeouts: { idleMs: 200, checkMs: 50 } })
  await harness.call('PUT', '/v1/kv/default/big', { body: Buffer.alloc(1024 * 1024) })
  const socket = connect(harness.port, '127.0.0.1').pause()
  let isCut = false
  socket.on('error', () => {
    isCut = true
  })
  socket.write('GET /v1/kv/default/big HTTP/1.1\r\nHost: localhost\r\n\r\n'.repeat(64))
  // Too few bytes for the server to stop reading.
  for (let sent = 0; sent < 50 && !isCut; sent++) {
    socket.write('G')
    await new Promise((resolve) => setTimeout(resolve, 100))
  }
  socket.destroy()
  assert.ok(isCut)
})

test('A pipeline with a wrong token is delayed once, and closed after a few requests', async () => {
  let checks = 0
  const users = new FakeUsers()
  users.add('root', 'admin')
  await using harness = await Harness.start({ authenticator: authenticatorOf(users, { onFailure: () => checks++ }) })
  const request = 'GET /v1/kv/default/k HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer wrong\r\n\r\n'
  const text = await harness.raw([request.repeat(300)])
  assert.deepEqual([statusesOf(text), checks], [Array(ConnectionLimits.unauthenticatedRequestsMax).fill(401), 1])
  assert.match(text.slice(text.lastIndexOf('HTTP/1.1 401')), /^Connection: close\r$/m)
})

test('A node that sheds clients closes their connections once, and keeps those that come back', async () => {
  let isShedding = false
  const health = { liveProblems: () => [], readyProblems: () => [], shedsClients: () => isShedding }
  await using harness = await Harness.start({ health })
  const isClosedAfterGet = async (socket: ReturnType<Harness['connect']>): Promise<boolean> => {
    socket.write('GET /v1/kv/default/key HTTP/1.1\r\nHost: localhost\r\n\r\n')
    return /connection: close/i.test(String((await once(socket, 'data'))[0]))
  }
  const earlier = harness.connect()
  assert.equal(await isClosedAfterGet(earlier), false)
  isShedding = true
  const later = harness.connect()
  assert.deepEqual([await isClosedAfterGet(earlier), await isClosedAfterGet(later)], [true, false])
  for (const socket of [earlier, later]) socket.destroy()
})
