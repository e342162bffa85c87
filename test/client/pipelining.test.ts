import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { createAuthority, issueCertificate } from '../../src/cli/node/certificate-authority.ts'
import { initialSize } from '../../src/client/api/back-pressure/congestion-window.ts'
import type { StrongBucket } from '../../src/client/api/store.ts'
import { type Client, type ConnectOptions, connect } from '../../src/client/connect.ts'
import { rejectsWith } from '../support/errors.ts'
import { runProcess } from '../support/test-process.ts'
import { until } from '../support/wait.ts'
import { FakeServer } from './fake-server.ts'
import { withoutMoves } from './no-moves.ts'
import { type ScriptedRequest, ScriptedServer } from './scripted-server.ts'

const keysOf = (count: number, prefix = 'k'): string[] => Array.from({ length: count }, (_, index) => prefix + index)

/** Reads all keys at once, and checks that each call gets its own response. */
async function readAll(client: Client, keys: readonly string[]): Promise<void> {
  assert.deepEqual(await Promise.all(keys.map(async (key) => (await client.get(key))?.text())), keys)
}

/** Returns a client that has learned whether `server` pipelines. */
async function clientOf(server: ScriptedServer, options: Partial<ConnectOptions> = {}): Promise<Client> {
  const client = connect({ endpoints: [server.origin], timeoutMs: 30_000, ...options })
  await until('the client has asked the server', async () => {
    await readAll(client, keysOf(2))
    return server.probes > 0
  })
  await readAll(client, keysOf(2))
  server.requests.length = 0
  server.requestsPerRead.length = 0
  return client
}

const holding =
  (prefix: string) =>
  (request: ScriptedRequest): void => {
    if (!request.key.startsWith(prefix)) request.respond()
  }

const arrival = (server: ScriptedServer, count: number): Promise<void> =>
  until(`${count} requests have arrived`, () => server.requests.length >= count)

test('Client sends the gets of one iteration in one write, and the writes in another (slow)', async () => {
  using _ = withoutMoves()
  await using server = await ScriptedServer.start()
  await using client = await clientOf(server)
  await Promise.all([
    readAll(client, keysOf(58)),
    ...keysOf(3).flatMap((key) => [client.put(key, 'v'), client.delete(key)]),
  ])
  assert.deepEqual(server.requestsPerRead.slice(0, 2).sort(), [58, 6])
  await readAll(client, keysOf(3000))
})

test('Client gives each request its own connection through a proxy', async () => {
  using _ = withoutMoves()
  // What nginx and haproxy leave of the server's headers.
  for (const readyLines of ['Connection: keep-alive\r\n', 'keep-alive: pipeline=256\r\n']) {
    await using server = await ScriptedServer.start()
    server.readyLines = readyLines
    await using client = await clientOf(server)
    server.onRequest = () => {}
    const reads = readAll(client, keysOf(20))
    await arrival(server, 20)
    assert.equal(server.socketsUsed, 20)
    for (const request of server.requests) request.respond()
    await reads
  }
})

test('Transactions that get one value share a connection, if the server runs them concurrently', async () => {
  using _ = withoutMoves()
  const cases = [
    { offer: ', snapshots=1', op: 'get', gets: 1, sockets: 1 },
    { offer: ', snapshots=1', op: 'get', gets: 2, sockets: 5 },
    { offer: ', snapshots=1', op: 'delete', gets: 1, sockets: 5 },
    { offer: '', op: 'get', gets: 1, sockets: 5 },
  ] as const
  for (const { offer, op, gets, sockets } of cases) {
    await using server = await ScriptedServer.start()
    server.readyLines = `Connection: keep-alive\r\nKeep-Alive: pipeline=256${offer}\r\n`
    await using client = await clientOf(server)
    server.onRequest = () => {}
    const operations = keysOf(gets, '{t}').map((key) => ({ op, key }))
    const bucket = client.bucket('strong') as StrongBucket
    const calls = Promise.allSettled(
      keysOf(5).map(() => bucket.transaction([{ key: '{t}c', ifMatch: '*' }], operations)),
    )
    await arrival(server, 5)
    assert.equal(server.socketsUsed, sockets)
    for (const request of server.requests) request.refuse('PRECONDITION_FAILED')
    await calls
  }
})

test('After a large response to one of those transactions, each of the others gets its own connection', async () => {
  using _ = withoutMoves()
  await using server = await ScriptedServer.start()
  server.readyLines = 'Connection: keep-alive\r\nKeep-Alive: pipeline=256, snapshots=1\r\n'
  await using client = await clientOf(server)
  server.onRequest = () => {}
  const bucket = client.bucket('strong') as StrongBucket
  const calls = Promise.allSettled(
    keysOf(5).map(() => bucket.transaction([{ key: '{t}c', ifMatch: '*' }], [{ op: 'get', key: '{t}v' }])),
  )
  await arrival(server, 5)
  assert.equal(server.socketsUsed, 1)
  server.requests.splice(0)[0]!.refuse('PRECONDITION_FAILED', { detail: 'x'.repeat(100_000) })
  await arrival(server, 4)
  assert.equal(server.socketsUsed, 4)
  for (const request of server.requests) request.refuse('PRECONDITION_FAILED')
  const codes = (await calls).map((call) => call.status === 'rejected' && call.reason.code)
  assert.deepEqual(codes, Array(5).fill('PRECONDITION_FAILED'))
})

test('Writes do not share a connection with those of another bucket or level, which may hang', async () => {
  using _ = withoutMoves()
  await using server = await ScriptedServer.start()
  await using client = await clientOf(server)
  server.onRequest = holding('late')
  const job = new AbortController()
  const { signal } = job
  const late = Promise.allSettled([
    client.put('late1', 'v', { w: 'all', signal }),
    client.bucket('strong').put('late2', 'v', { signal }),
  ])
  await client.put('healthy', 'v')
  job.abort()
  await late
})

test('Reads that hang at one level leave connections for the others', async () => {
  using _ = withoutMoves()
  await using server = await ScriptedServer.start()
  await using client = await clientOf(server, { connectionsMax: 16 })
  server.onRequest = holding('late')
  const late = Promise.allSettled(keysOf(50, 'late').map((key) => client.get(key, { r: 'all' })))
  await until('the reads were repeated on further connections', () => server.socketsUsed >= 8)
  await readAll(client, keysOf(3))
  assert.ok(server.socketsUsed < 14, `${server.socketsUsed} connections`)
  await client.close()
  await late
})

test('Reads that wait behind a late read are repeated on other connections', async () => {
  await using server = await ScriptedServer.start()
  await using client = await clientOf(server)
  server.onRequest = holding('late')
  const late = [client.get('late1'), client.get('late2')]
  await readAll(client, keysOf(40))
  const { socket } = server.requests[0]!
  const before = server.requests.length
  await readAll(client, keysOf(40, 'new'))
  assert.ok(server.requests.slice(before).every((request) => request.socket !== socket))
  for (const request of server.requests) request.respond()
  assert.equal((await Promise.all(late))[1]?.text(), 'late2')
})

test('Reads that wait behind a late read keep their place if no connection is free', async () => {
  await using server = await ScriptedServer.start()
  await using client = await clientOf(server, { connectionsMax: 1 })
  server.onRequest = () => {}
  const reads = readAll(client, keysOf(5))
  await arrival(server, 5)
  await delay(200)
  server.onRequest = (request) => request.respond()
  for (const request of server.requests) request.respond()
  await reads
  assert.equal(server.requests.length, 5)
})

test('Waiting writes never hold all connections, and those that were not sent have no effect (slow)', async () => {
  for (const isProxy of [false, true]) {
    await using server = await ScriptedServer.start()
    if (isProxy) server.readyLines = ''
    await using client = await clientOf(server, { connectionsMax: 4 })
    server.onRequest = holding('late')
    const job = new AbortController()
    const failures: Promise<[string, string]>[] = []
    const write = (key: string): void => {
      failures.push(
        client.put(key, 'v', { signal: job.signal }).then(
          () => assert.fail(),
          ({ outcome }) => [key, outcome],
        ),
      )
    }
    const writes = (): ScriptedRequest[] => server.requests.filter(({ method }) => method === 'PUT')
    const sockets = (): number => new Set(writes().map(({ socket }) => socket)).size
    await until('a write waits although three connections carry writes', async () => {
      write(`late${failures.length}`)
      await readAll(client, keysOf(10))
      return sockets() >= 3 && writes().length < failures.length - 3
    })
    assert.equal(sockets(), 3)
    job.abort()
    await client.close()
    const sent = writes().map(({ key }) => key)
    for (const [key, outcome] of await Promise.all(failures)) {
      assert.equal(outcome, sent.includes(key) ? 'unknown' : 'none', key)
    }
  }
})

test('After a lost connection, reads are sent again, and only the writes that were sent are marked as repeats', async () => {
  await using server = await ScriptedServer.start()
  await using client = await clientOf(server, { connectionsMax: 2 })
  server.onRequest = () => {}
  const writes = Promise.allSettled(keysOf(300, 'w').map((key) => client.put(key, 'v', { ifMatch: '*' })))
  const reads = readAll(client, keysOf(10))
  await arrival(server, initialSize + 10)
  server.onRequest = (request) => request.respond()
  for (const { socket } of server.requests.slice()) socket.destroy()
  await reads
  const outcomes = (await writes).map((result) => (result.status === 'rejected' ? result.reason.outcome : 'done'))
  assert.deepEqual(outcomes, Array(300).fill('done'))
  const puts = server.requests.filter(({ method }) => method === 'PUT')
  assert.deepEqual(
    [puts.length, puts.filter(({ head }) => head.includes('repeat=1')).length],
    [300 + initialSize, initialSize],
  )
})

test('Requests behind a response that closes the connection are sent again, in order', async () => {
  await using server = await ScriptedServer.start()
  await using client = await clientOf(server, { attemptsMax: 1 })
  server.onRequest = (request) => request.respond(server.requests.length % 7 === 0 ? 'Connection: close\r\n' : '')
  await Promise.all(keysOf(100).map((value) => client.put('same', value)))
  assert.deepEqual(
    server.requests.map(({ body }) => body),
    keysOf(100),
  )
  await readAll(client, keysOf(100))
})

test('Writes of one key that start together arrive in order, whatever their size and route', async () => {
  using _ = withoutMoves()
  for (const isProxy of [false, true]) {
    await using server = await ScriptedServer.start()
    await using other = await ScriptedServer.start()
    if (isProxy) server.readyLines = other.readyLines = ''
    await using client = connect({ endpoints: [server.origin, other.origin], timeoutMs: 30_000 })
    const applied: string[] = []
    const running: ScriptedRequest[] = []
    let overlaps = 0
    server.onRequest = other.onRequest = (request) => {
      if (running.some(({ socket }) => socket !== request.socket)) overlaps++
      running.push(request)
      setImmediate(() => {
        applied.push(running.shift()!.body.trim())
        request.respond()
      })
    }
    const values = keysOf(400)
    await Promise.all(values.map((value, index) => client.put('same', value.padEnd(index % 150 === 20 ? 70_000 : 0))))
    assert.deepEqual([applied, overlaps], [values, 0])
  }
})

test('A large value and a list delay no small call', async () => {
  await using server = await ScriptedServer.start()
  await using client = await clientOf(server)
  server.onRequest = (request) => request.key.startsWith('k') && request.respond()
  const job = new AbortController()
  const { signal } = job
  const held = Promise.allSettled([client.put('large', new Uint8Array(100_000), { signal }), client.list().next()])
  await Promise.all([client.put('k', 'v'), readAll(client, keysOf(3)), arrival(server, 6)])
  assert.equal(server.socketsUsed >= 4, true)
  job.abort()
  await client.close()
  await held
})

const authority = await createAuthority()
const certificateFor = (address: string) =>
  issueCertificate(authority, { names: [{ type: 'ip', value: address }], isNode: false, days: 1 })

for (const isSecure of [false, true]) {
  const over = isSecure ? 'TLS' : 'TCP'
  test(`An abandoned write fails no other call, and its ${over} connection is reset`, async () => {
    await using server = await ScriptedServer.start(isSecure ? await certificateFor('127.0.0.1') : undefined)
    await using client = await clientOf(server, isSecure ? { ca: authority.certificate } : {})
    const hold = holding('held')
    server.onRequest = (request) => (request.head.includes('repeat=1') ? request.respond() : hold(request))
    const controller = new AbortController()
    const { signal } = controller
    const kept = client.put('held0', 'v', { ifMatch: '*' })
    const abandoned = [
      rejectsWith(client.put('held1', 'v', { signal }), 'ABORTED', 'unknown'),
      rejectsWith(client.get('held3', { signal }), 'ABORTED', 'none'),
    ]
    const read = client.get('k')
    await arrival(server, 4)
    const { socket } = server.requests.find(({ key }) => key === 'held1')!
    const errors: unknown[] = []
    socket.on('error', ({ code }: NodeJS.ErrnoException) => errors.push(code))
    abandoned.push(rejectsWith(client.put('never', 'v', { signal }), 'ABORTED', 'none'))
    controller.abort()
    server.requests.find(({ key }) => key === 'held3')!.respond()
    assert.equal((await read)?.text(), 'k')
    await Promise.all([kept, ...abandoned])
    await until('the connection is closed', () => socket.destroyed && errors.length > 0)
    assert.deepEqual(errors, ['ECONNRESET'])
    assert.ok(server.requests.every(({ key }) => key !== 'never'))
  })
}

test('Client refuses a certificate of another authority or host, sends nothing, and tries other servers', async () => {
  await using good = await ScriptedServer.start(await certificateFor('127.0.0.1'))
  await using misnamed = await ScriptedServer.start(await certificateFor('10.0.0.1'))
  await using plain = await FakeServer.start()
  const ca = Buffer.from(authority.certificate)
  const cases: [ConnectOptions, RegExp][] = [
    [{ endpoints: [good.origin] }, /certificate of https:.* was refused.*--ca/],
    [{ endpoints: [misnamed.origin], ca }, /ERR_TLS_CERT_ALTNAME_INVALID/],
    [{ endpoints: [plain.origin.replace('http', 'https')], ca }, /does not use TLS/],
  ]
  for (const [options, message] of cases) {
    await using client = connect({ ...options, token: 'secret', timeoutMs: 30_000 })
    await assert.rejects(client.put('k', 'v'), { code: 'BAD_CONFIG', outcome: 'none', message })
  }
  assert.equal(good.requests.length, 0)
  await using client = connect({ endpoints: [misnamed.origin, good.origin], ca, timeoutMs: 30_000 })
  for (const key of keysOf(4)) await client.put(key, 'x'.repeat(300_000))
  assert.deepEqual([misnamed.requests.length, good.requests.length], [0, 4])
})

test("Client reports the error that a server sends at the server's deadline (slow)", async () => {
  await using first = await FakeServer.start()
  await using second = await FakeServer.start()
  first.intercept = second.intercept = ({ query }, response) => {
    setTimeout(() => FakeServer.problem(response, 'RESYNCING'), Number.parseInt(query.get('timeout')!, 10))
    return true
  }
  await Promise.all(
    [[first.origin], [first.origin, second.origin]].map(async (endpoints) => {
      await using client = connect({ endpoints, timeoutMs: 2500 })
      await rejectsWith(client.get('k'), 'RESYNCING', 'none')
    }),
  )
})

test('A client keeps the process alive while a call is pending, and no longer (slow)', async () => {
  await using server = await ScriptedServer.start()
  server.onRequest = (request) => request.key !== 'never' && setTimeout(() => request.respond(), 100)
  const script = `
    import { connect } from ${JSON.stringify(join(import.meta.dirname, '../../src/client/connect.ts'))}
    const client = connect({ endpoints: ['${server.origin}'], timeoutMs: 600_000 })
    await Promise.all([client.put('a', 'v'), client.get('never', { timeoutMs: 300 }).catch(() => {})])
    console.log((await client.get('b')).text())`
  const { code, stdout } = await runProcess([process.execPath, '--input-type=module', '--eval', script])
  assert.deepEqual([code, String(stdout)], [0, 'b\n'])
})
