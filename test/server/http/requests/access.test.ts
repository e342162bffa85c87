import assert from 'node:assert/strict'
import { connect } from 'node:net'
import { test } from 'node:test'
import type { ClusterRequests } from '../../../../src/cluster/admin-requests.ts'
import { type Role, roles } from '../../../../src/model/names.ts'
import { createFastify } from '../../../../src/server/http/app.ts'
import type { Route } from '../../../../src/server/http/route.ts'
import { routes } from '../../../../src/server/http/routes/routes.ts'
import { until } from '../../../support/wait.ts'
import { Harness, problemCodeOf, statusesOf } from '../http-harness.ts'

const json = { 'Content-Type': 'application/json' }
const bearer = ({ secret }: { readonly secret: string }) => ({ Authorization: `Bearer ${secret}` })
const cluster: ClusterRequests = {
  query: (_, done) => done(undefined, {}),
  change: (_change, _requester, done) => done(undefined, {}),
}

/** Starts a server with an admin, and the buckets `mine` and `theirs`. */
async function start(): Promise<Harness> {
  const harness = await Harness.start({ cluster })
  harness.users.add('root', 'admin')
  createBuckets(harness)
  return harness
}

function createBuckets({ buckets }: Harness): void {
  for (const name of ['mine', 'theirs']) buckets.put(name, {}, undefined, (error) => assert.ifError(error))
}

/**
 * The lowest role for each operation, written down independently of the routes. A new route needs
 * `admin` unless it is listed here. The requests for users and tokens concern another user.
 */
const lowestRoles: Readonly<Record<Exclude<Role, 'admin'> | 'public', string>> = {
  public: 'getLiveness getReadiness getQuorumReadiness getConsole getConsoleScript getConsoleStyles getConsoleIcon',
  monitor: `getMetrics getVersion getLimits getOpenApi listBuckets getBucket putBucket listTokens getMe
    backUpBuckets createSession getCluster getRing getStatus getLoad`,
  read: 'getKey headKey listKeys countKeys scanRows scanChangedRows watchKeys batch transaction explainKey',
  write: 'putKey changeKey editKey deleteKey clearKeys',
}
const lowestRoleOf = ({ operationId }: Route): string =>
  Object.entries(lowestRoles).find(([, ids]) => ids.split(/\s+/).includes(operationId))?.[0] ?? 'admin'

const methodsOf = ({ method, isProbe }: Route): string[] =>
  method === 'GET' ? ['GET', 'HEAD', ...(isProbe ? ['OPTIONS'] : [])] : [method]

function call(harness: Harness, route: Route, method: string, bucket: string, headers: Record<string, string>) {
  const values: Record<string, string> = { bucket, key: 'k', name: 'other', id: '0123456789abcdef' }
  const bodies: Record<string, string> = { setPassword: '{"password":""}', createToken: '{"user":"other"}' }
  const body = bodies[route.operationId]
  const path = route.path.replace(/\{(\w+)\}/g, (_, name) => values[name]!)
  return harness.call(method, path, body === undefined ? { headers } : { headers: { ...headers, ...json }, body })
}

test('Every route admits exactly the roles and buckets that it should (slow)', async () => {
  await using harness = await start()
  for (const [rank, role] of roles.entries()) {
    for (const limit of [undefined, ['mine']]) {
      const headers = bearer(harness.users.add(`${role}-${limit ?? 'all'}`, role, limit))
      for (const route of routes) {
        const hasBucket = route.path.includes('{bucket}')
        for (const bucket of hasBucket ? ['mine', 'theirs', 'absent'] : ['']) {
          // The request has no properties, so it changes only a bucket that is absent.
          const creates = route.operationId === 'putBucket' && bucket === 'absent' && limit === undefined
          const lowest = creates ? 'admin' : lowestRoleOf(route)
          const isInScope = limit === undefined || (hasBucket ? bucket === 'mine' : lowest === 'monitor')
          const isAllowed = lowest === 'public' || (isInScope && rank >= roles.indexOf(lowest as Role))
          for (const method of methodsOf(route)) {
            const { status, body } = await call(harness, route, method, bucket, headers)
            const what = `${method} ${route.path} in "${bucket}" as ${role} of ${limit ?? 'all'}: ${status} ${body}`
            assert.ok(status !== 401 && status !== 405 && status < 500, what)
            assert.equal(status !== 403, isAllowed, what)
            if (!isAllowed && method !== 'HEAD') assert.equal(JSON.parse(String(body)).role, lowest, what)
            if (limit !== undefined && bucket !== 'theirs') assert.ok(!body.includes('theirs'), what)
            createBuckets(harness)
          }
        }
      }
    }
  }
})

test('A user who is not an admin may put a bucket only if that changes nothing (slow)', async () => {
  await using harness = await start()
  const properties = { consistency: 'strong', r: 'quorum', w: 'quorum', durability: 'sync', ttlMs: 60_000 } as const
  harness.buckets.put('exact', properties, undefined, (error) => assert.ifError(error))
  const headers = { ...bearer(harness.users.add('app', 'write', ['exact', 'new'])), ...json }
  const { httpStatus, ...present } = await harness.json('GET', '/v1/buckets/exact', { headers })
  const { name: _, ...all } = present
  for (const [name, body, status] of [
    ['exact', { consistency: 'strong' }, 200],
    ['exact', { ttl: '60000ms', durability: null }, 200],
    ['exact', all, 200],
    ['exact', { ttl: null }, 403],
    ['exact', { consistency: 'available' }, 403],
    ['new', {}, 403],
    ['theirs', {}, 403],
  ] as const) {
    const response = await harness.call('PUT', `/v1/buckets/${name}`, { headers, body: JSON.stringify(body) })
    assert.equal(response.status, status, `${name} ${JSON.stringify(body)}`)
  }
  assert.deepEqual(await harness.json('GET', '/v1/buckets', { headers }), {
    httpStatus,
    buckets: [present],
    redisBucket: 'db0',
  })
})

test('Without valid credentials, every route but the health checks responds with 401 (slow)', async () => {
  await using harness = await start()
  for (const headers of [{}, { Authorization: 'Digest abc' }]) {
    for (const route of routes) {
      for (const method of [...methodsOf(route), 'PATCH', 'PROPFIND']) {
        const response = await call(harness, route, method, 'absent', headers)
        const isPublic = lowestRoleOf(route) === 'public' && methodsOf(route).includes(method)
        assert.equal(response.status, isPublic ? 200 : 401, `${method} ${route.path}`)
        if (!isPublic) assert.match(String(response.headers['www-authenticate']), /^Basic .*, Bearer /)
      }
    }
  }
  for (const path of ['/nothing', '/readyz/../version', '/v1/kv/a%20b/%', '/version?x=1', '/healthz#/../metrics'])
    assert.equal((await harness.call('GET', path)).status, 401, path)
  assert.equal(harness.router.writes, 0)
})

test('A route without an access rule cannot be registered', () => {
  const { access: _, ...open } = routes[0]!
  assert.throws(() => createFastify([open as Route]), /must declare its access/)
  assert.throws(() => createFastify(routes).get('/new', () => 'open'), /must declare its access/)
})

test('The routes of buckets show a user the sizes of only its buckets, and a backup has none', async () => {
  await using harness = await start()
  const headers = bearer(harness.users.add('ada', 'read', ['mine', 'default']))
  harness.bucketSizes.set('mine', { keys: 3, bytes: 300 }).set('theirs', { keys: 777, bytes: 77_700 })
  const sizesAt = async (path: string) => {
    const { buckets } = await harness.json('GET', path, { headers })
    return (buckets as Record<string, unknown>[]).map(({ name, keys, bytes }) => [name, keys, bytes].join())
  }
  assert.deepEqual(await sizesAt('/v1/buckets'), ['default,0,0', 'mine,3,300'])
  assert.deepEqual(await sizesAt('/v1/backup/buckets'), ['default,,', 'mine,,'])
  for (const method of ['GET', 'PUT']) {
    const [mine, theirs] = await Promise.all(
      ['mine', 'theirs'].map((name) => harness.json(method, `/v1/buckets/${name}`, { headers })),
    )
    assert.deepEqual([mine!['keys'], mine!['bytes'], theirs!['httpStatus'], theirs!['keys']], [3, 300, 403, undefined])
  }
})

test('The limit to buckets holds however the name is encoded', async () => {
  await using harness = await start()
  const headers = bearer(harness.users.add('ada', 'write', ['mine']))
  for (const [path, status] of [
    ['%6Dine/k', 204],
    ['%74heirs/k', 403],
    ['mine%2F..%2Ftheirs/k', 400],
    ['%256Dine/k', 400],
    ['mine;/k', 400],
    ['/theirs/k', 400],
  ] as const) {
    assert.equal((await harness.call('PUT', `/v1/kv/${path}`, { headers, body: 'v' })).status, status, path)
  }
  const { buckets } = await harness.json('GET', '/v1/buckets', { headers })
  assert.deepEqual(
    (buckets as { name: string }[]).map(({ name }) => name),
    ['mine'],
  )
})

test('No odd target, and no earlier request of an admin, leads into another bucket (nightly)', async (t) => {
  await using harness = await start()
  const head = (line: string, secret?: string): string =>
    `${line} HTTP/1.1\r\nHost: localhost\r\n${secret === undefined ? '' : `Authorization: Bearer ${secret}\r\n`}`
  const ofAdmin = `${head('GET /v1/kv/default/k', harness.users.add('ada', 'admin').secret)}\r\n`
  const limited = harness.users.add('bea', 'admin', ['mine']).secret
  const { router } = harness
  const calls = (['get', 'mutate', 'list', 'batch', 'transact'] as const).map((name) => t.mock.method(router, name))
  const used = (): string[] => calls.flatMap(({ mock }) => mock.calls.map((call) => call.arguments[0]!.name))
  const joints = [
    '/',
    '//',
    '/../',
    '/%2e%2e/',
    '%2f',
    '%252f',
    '%2f..%2f',
    ';',
    '#',
    '#/',
    '?',
    '?/',
    '\\',
    '%00',
    ',',
  ]
  const paths = joints.flatMap((joint) => [`mine${joint}theirs`, `theirs${joint}mine`, `${joint}theirs`])
  const starts = ['/v1/kv/', '/v1/buckets/', '/healthz/../v1/kv/', '/readyz?/v1/kv/', 'http://localhost/v1/kv/']
  const targets = starts.flatMap((start) => paths.flatMap((path) => [start + path, `${start}${path}/k`]))
  for (const secret of [undefined, limited]) {
    for (const line of targets.flatMap((target) => ['GET', 'PUT', 'DELETE'].map((method) => `${method} ${target}`))) {
      const request = `${head(line, secret)}Content-Length: 0\r\n\r\n`
      const text = await harness.raw([ofAdmin + request], { enough: (text) => statusesOf(text).length === 2 })
      assert.ok(statusesOf(text)[1]! < 500, line)
      const allowed = secret === undefined ? ['default'] : ['default', 'mine']
      assert.ok(
        used().every((name) => allowed.includes(name)),
        line,
      )
      for (const { mock } of calls) mock.resetCalls()
    }
  }
  assert.ok(router.writes > 0)
  assert.ok(harness.buckets.find('theirs') !== undefined)
})

test('A refused request gets no 100 Continue', async () => {
  await using harness = await start()
  const reader = `Authorization: ${bearer(harness.users.add('ada', 'read')).Authorization}\r\n`
  for (const line of ['PUT /v1/kv/mine/k', 'PUT /v1/users/other', 'POST /v1/cluster/leave']) {
    for (const [header, status] of [
      ['', 401],
      [reader, 403],
    ] as const) {
      const head = `${line} HTTP/1.1\r\nHost: localhost\r\n${header}Expect: 100-continue\r\nContent-Length: 2\r\n\r\n`
      assert.deepEqual(statusesOf(await harness.raw([head], { enough: (text) => text.endsWith('}') })), [status])
    }
  }
})

test('A reader may batch gets, and its puts and deletes fail one by one', async () => {
  await using harness = await start()
  const headers = { ...json, ...bearer(harness.users.add('ada', 'read', ['mine'])) }
  const body = '[{"op":"put","key":"a","value":"v"},{"op":"get","key":"a"},{"op":"delete","key":"a"}]'
  const results = JSON.parse(String((await harness.call('POST', '/v1/batch/mine', { headers, body })).body))
  assert.deepEqual(
    results.map(({ status }: { status: number }) => status),
    [403, 404, 403],
  )
  assert.match(results[0].problem.detail, /role "write" for the bucket "mine"/)
  assert.equal(harness.router.writes, 0)
})

test('A reader may run only transactions that write nothing', async () => {
  await using harness = await start()
  harness.addStrongBucket()
  const headers = { ...json, 'Idempotency-Key': 'a', ...bearer(harness.users.add('ada', 'read', ['strong'])) }
  const statusOf = async (last: string): Promise<number> => {
    const body = `[{"op":"check","key":"a","ifNoneMatch":"*"},${last}]`
    return (await harness.call('POST', '/v1/transaction/strong?writeId=7', { headers, body })).status
  }
  assert.equal(await statusOf('{"op":"delete","key":"a"}'), 403)
  assert.equal(await statusOf('{"op":"touch","key":"a","ttl":"1s"}'), 403)
  assert.equal(await statusOf('{"op":"get","key":"a"}'), 200)
})

test('A request whose body arrives after its token was revoked changes nothing (slow)', async () => {
  await using harness = await start()
  const bodies = {
    'PUT /v1/kv/mine/a': 'v',
    'PUT /v1/buckets/new': '{}',
    'POST /v1/batch/mine': '[{"op":"put","key":"a","value":"v"}]',
    'POST /v1/transaction/mine': '[{"op":"put","key":"a","value":"v"}]',
  }
  for (const [line, body] of Object.entries(bodies)) {
    const { id, secret } = harness.users.add('ada', 'admin')
    await using socket = connect(harness.port, '127.0.0.1')
    let text = ''
    socket.on('error', () => {}).on('data', (chunk) => (text += chunk))
    socket.write(`${line} HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer ${secret}\r\nExpect: 100-continue\r\n`)
    socket.write(`Content-Type: application/json\r\nContent-Length: ${body.length}\r\n\r\n`)
    await until('the server asks for the body', () => text.includes('100 Continue'))
    harness.users.apply({ type: 'revokeToken', id })
    socket.write(body)
    await until('the server responds', () => statusesOf(text).length === 2)
    assert.deepEqual(statusesOf(text), [100, 401], line)
    harness.users.apply({ type: 'deleteUser', name: 'ada' })
  }
  assert.equal(harness.router.writes, 0)
  assert.equal(harness.buckets.find('new'), undefined)
})

test('A pipelined request that waits for an earlier one does not outlast a change of its user', async () => {
  await using harness = await start()
  const revoked = harness.users.add('ada', 'write')
  const demoted = harness.users.add('bea', 'write')
  const put = ({ secret }: { secret: string }): string =>
    `PUT /v1/kv/mine/a HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer ${secret}\r\nContent-Length: 1\r\n\r\nv`
  await using socket = connect(harness.port, '127.0.0.1')
  let text = ''
  socket.on('error', () => {}).on('data', (chunk) => (text += chunk))
  harness.router.holding = true
  // The write of another key shows that the server has parsed all requests before it.
  socket.write(put(revoked) + put(revoked) + put(demoted) + put(demoted).replace('mine/a', 'mine/b'))
  await until('the first write of each key runs', () => harness.router.held.length === 2)
  harness.users.apply({ type: 'revokeToken', id: revoked.id })
  harness.users.apply({ type: 'putUser', name: 'bea', role: 'read' })
  harness.router.holding = false
  for (const finish of harness.router.held.splice(0)) finish()
  await until('the server responds', () => statusesOf(text).length === 4)
  assert.deepEqual(statusesOf(text), [204, 401, 403, 204])
  assert.equal(harness.router.writes, 2)
})

test('A streamed list ends when its token is revoked (slow)', async () => {
  await using harness = await start()
  const { router, users } = harness
  for (let index = 100; index < 200; index++)
    router.mutate(
      harness.buckets.find('mine')!,
      { op: 'put', key: Buffer.from(`{k}${index}`), value: Buffer.from('v') },
      () => {},
    )
  const { id, secret } = users.add('ada', 'read')
  router.holding = true
  const fields = `Host: localhost\r\nAccept: application/x-ndjson\r\nAuthorization: Bearer ${secret}\r\nConnection: close`
  const received = harness.raw([`GET /v1/kv/mine?values=1&limit=100 HTTP/1.1\r\n${fields}\r\n\r\n`])
  await until('the first page is requested', () => router.held.length === 1)
  users.apply({ type: 'revokeToken', id })
  router.holding = false
  router.held[0]!()
  const text = await received
  assert.ok(text.includes('"{k}100"') && !text.includes('"{k}199"'), text)
  assert.equal(problemCodeOf(text), 'UNAUTHENTICATED')
  assert.ok(!text.endsWith('0\r\n\r\n'), 'The response does not look complete')
  assert.equal(router.lists, 1)
})
