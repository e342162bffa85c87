/** How the client leaves a server that fails or is stuck, and what it tells the next one. */

import assert from 'node:assert/strict'
import type { ServerResponse } from 'node:http'
import { test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import type { ErrorCode } from '../../src/base/errors.ts'
import { pauseMsMin } from '../../src/base/pause-monitor.ts'
import { type Client, connect } from '../../src/client/connect.ts'
import { processEnvironment } from '../../src/client/credentials.ts'
import { Endpoint } from '../../src/client/endpoint.ts'
import { Failover } from '../../src/client/failover.ts'
import { FailoverLimit } from '../../src/client/failover-limit.ts'
import { LoadBalancer } from '../../src/client/load-balancer.ts'
import { Request, RequestAttempt } from '../../src/client/request.ts'
import { ofAnyKind } from '../support/buckets.ts'
import { rejectsWith } from '../support/errors.ts'
import { until } from '../support/wait.ts'
import { type FakeRequest, FakeServer } from './fake-server.ts'
import { type ScriptedRequest, ScriptedServer } from './scripted-server.ts'

type Row = { readonly key: string; readonly writeId?: number; readonly sequence?: number; readonly openFrom?: number }

const rowsOf = ({ body }: FakeRequest): Row[] => JSON.parse(body.toString())
const parametersOf = ({ head }: ScriptedRequest): URLSearchParams => new URLSearchParams(/\?(\S*)/.exec(head)![1])

/** Two servers. `script` handles the requests of both, and returns false to let one succeed. */
class Pair implements AsyncDisposable {
  readonly servers: readonly FakeServer[]
  readonly client: Client
  readonly seen: (FakeRequest & { readonly server: FakeServer })[] = []
  script: (count: number, response: ServerResponse) => unknown = () => false

  private constructor(servers: readonly FakeServer[]) {
    this.servers = servers
    this.client = connect({ endpoints: servers.map(({ origin }) => origin), timeoutMs: 60_000 })
    for (const server of servers) {
      server.pipelines = true
      server.intercept = async (request, response) =>
        (await this.script(this.seen.push({ ...request, server }), response)) !== false
    }
  }

  static async start(): Promise<Pair> {
    return new Pair([await FakeServer.start(), await FakeServer.start()])
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.client.close()
    for (const server of this.servers) await server[Symbol.asyncDispose]()
  }
}

const faults: Record<string, (response: ServerResponse) => unknown> = {
  'loses the connection': (response) => response.socket!.destroy(),
  'fails with an unknown outcome': (response) => FakeServer.problem(response, 'QUORUM_NOT_MET'),
  'stays silent': () => {},
}

for (const [name, fault] of Object.entries(faults)) {
  test(`Client repeats a write at another server, with its id, if the first one ${name}`, async () => {
    const writes = [
      (client: Client) => client.put('k', 'v'),
      (client: Client) => client.delete('k', { context: 'seen' }),
      (client: Client) => client.put('k', 'v', { ifNoneMatch: '*', idempotencyKey: 'once' }),
      (client: Client) => client.batch([{ op: 'put', key: 'k', value: 'v' }]),
      (client: Client) => client.put('k', 'v', { ifNoneMatch: '*' }),
      (client: Client) => ofAnyKind(client).touch('k', 1000),
      (client: Client) => ofAnyKind(client).transaction([], [{ op: 'put', key: 'k', value: 'v' }]),
    ]
    const run = async (write: (client: Client) => Promise<unknown>): Promise<number> => {
      await using pair = await Pair.start()
      pair.script = (count, response) => count === 1 && fault(response)
      await write(pair.client)
      const [first, second] = pair.seen
      assert.notEqual(first!.server, second!.server)
      const idOf = (request: FakeRequest) => Number(request.query.get('writeId') ?? rowsOf(request)[0]!.writeId)
      assert.ok(Number.isSafeInteger(idOf(first!)))
      assert.equal(idOf(second!), idOf(first!))
      assert.equal(second!.query.get('sequence') ?? `${rowsOf(second!)[0]!.sequence}`, '1')
      assert.deepEqual([first!.query.get('repeat'), second!.query.get('repeat')], [null, '1'])
      assert.equal(second!.headers['idempotency-key'], write === writes[2] ? 'once' : undefined)
      return idOf(first!)
    }
    assert.equal(new Set(await Promise.all(writes.map(run))).size, writes.length)
  })
}

test('Client numbers its writes, and tells each key from which number on it still waits', async () => {
  await using pair = await Pair.start()
  const { client, seen } = pair
  const release = Promise.withResolvers<false>()
  pair.script = (count) => count === 1 && release.promise
  const slow = client.batch([{ op: 'put', key: '{a}1', value: 'v' }])
  await until('the first write has arrived', () => seen.length > 0)
  await client.put('{a}2', 'v')
  await client.put('{b}', 'v')
  await rejectsWith(client.delete('{b}', { ifMatch: 'other' }), 'PRECONDITION_FAILED')
  await ofAnyKind(client).transaction([], [{ op: 'delete', key: '{b}' }])
  release.resolve(false)
  await slow
  await client.batch(['{a}1', '{b}', '{a}2'].map((key) => ({ op: 'delete', key })))
  const rows = seen.flatMap((request): Omit<Row, 'key'>[] =>
    request.query.has('writeId') ? [Object.fromEntries(request.query)] : rowsOf(request),
  )
  assert.equal(new Set(rows.map(({ writeId }) => `${writeId}`)).size, 1)
  assert.deepEqual(
    rows.map(({ sequence, openFrom }) => `${sequence} from ${openFrom}`),
    ['1 from 1', '2 from 1', '3 from 3', '4 from 4', '5 from 5', '6 from 6', '7 from 7', '8 from 6'],
  )
})

test('Client marks no retry as a repeat if the first attempt surely had no effect', async () => {
  await using pair = await Pair.start()
  pair.script = (count, response) => count === 1 && FakeServer.problem(response, 'NOT_READY')
  await pair.client.put('k', 'v')
  assert.deepEqual(
    pair.seen.map(({ query }) => query.has('repeat')),
    [false, false],
  )
})

test('Client moves a get, a list and a batch of reads away from a silent server', async () => {
  const reads = [
    (client: Client) => client.get('k'),
    (client: Client) => client.list().next(),
    (client: Client) => client.batch([{ op: 'get', key: 'k' }]),
  ]
  const run = async (read: (client: Client) => Promise<unknown>): Promise<void> => {
    await using pair = await Pair.start()
    pair.script = (count) => count === 1
    const startedMs = performance.now()
    await read(pair.client)
    // Otherwise the first attempt would take half of the time limit.
    assert.ok(performance.now() - startedMs < 15_000)
  }
  await Promise.all(reads.map(run))
})

test('Client waits for a slow server if no other server is left (slow)', async () => {
  const slowly = async (): Promise<false> => await delay(700, false as const)
  await using plain = await Pair.start()
  await using lone = await FakeServer.start()
  await using client = connect({ endpoints: [lone.origin], timeoutMs: 60_000 })
  plain.script = lone.intercept = slowly
  await Promise.all([plain.client.put('k', 'v'), client.put('k', 'v')])
  assert.deepEqual([plain.seen.length, lone.requests.length], [2, 1])
  await plain.client.put('k', 'v')
  assert.equal(plain.seen.length, 3, 'The client has learned that writes are slow')
})

test('Client moves no write if all servers are stuck together (slow)', async () => {
  await using pair = await Pair.start()
  // Requests go to the first endpoint until the client knows its site.
  await until('the client uses both servers', async () => {
    await pair.client.get('k')
    return pair.seen.at(-1)!.server === pair.servers[1]
  })
  pair.seen.length = 0
  const stall = delay(700)
  pair.script = () => stall.then(() => false)
  await Promise.all(['a', 'b', 'c', 'd'].map((key) => pair.client.put(key, 'v')))
  assert.equal(new Set(pair.seen.map(({ server }) => server)).size, 2)
  assert.equal(pair.seen.length, 4)
})

test('Client moves a stuck write away from a server that finishes other writes (slow)', async () => {
  await using pair = await Pair.start()
  pair.script = (count) => count === 1
  let isWritten = false
  const stuck = pair.client.put('stuck', 'v').finally(() => {
    isWritten = true
  })
  await until('the write has arrived', () => pair.seen.length > 0)
  const others: Promise<unknown>[] = []
  await until('the stuck write has moved', () => {
    others.push(pair.client.put('a', 'v'), pair.client.put('b', 'v'))
    return isWritten
  })
  await Promise.all([stuck, ...others])
  assert.equal(pair.seen.filter(({ path }) => path.endsWith('/stuck')).length, 2)
})

test('FailoverLimit grows with the usual duration, the body and each move, and stays above the pause of a server', () => {
  const limit = new FailoverLimit()
  const least = limit.limitMs('write', 0, 0, 5000)
  assert.ok(least > pauseMsMin && least < 500)
  assert.ok(limit.limitMs('write', 1_000_000, 0, 5000) > 1000)
  assert.deepEqual([limit.limitMs('get', 0, 1, 5000), limit.limitMs('write', 0, 2, 5000)], [2 * least, Infinity])
  assert.ok(limit.limitMs('write', 0, 1, 5000) >= 1000, 'The last move of a write outlasts a change of leader')
  limit.record('write', 400)
  assert.deepEqual([limit.limitMs('write', 0, 0, 5000), limit.limitMs('get', 0, 0, 5000)], [1200, least])
})

test('FailoverLimit gives a batch a second until one has succeeded, and never less than a write', () => {
  const limit = new FailoverLimit()
  assert.equal(limit.limitMs('batch', 0, 0, 5000), 1000)
  assert.equal(limit.limitMs('batch', 0, 0, 1500), 300)
  limit.record('batch', 100)
  assert.equal(limit.limitMs('batch', 0, 0, 5000), 300)
  limit.record('write', 400)
  assert.equal(limit.limitMs('batch', 0, 0, 5000), 1200)
})

test('Failover: a large request leaves a silent server later, but early enough for its deadline', () => {
  const movesAfter = (waitMs: number, bodyBytes: number, timeoutMs: number): boolean => {
    const endpoints = ['a', 'b'].map((host) => new Endpoint(`http://${host}`, 1, {}, processEnvironment()))
    const [silent, working] = endpoints as [Endpoint, Endpoint]
    silent.liveness.probeBegan(0)
    silent.liveness.otherWorked(0, 0)
    working.liveness.workedAtMs = 0
    const ignore = () => {}
    const body = new Uint8Array(bodyBytes)
    const call = { method: 'PUT', path: '', body, isRead: false, accepted: [], options: {} } as const
    const request = new Request(call, 0, timeoutMs, 16, ignore, ignore)
    const attempt = new RequestAttempt(request, silent, 0, { ended: ignore, displaced: ignore, blocked: ignore })
    const failover = new Failover(endpoints, new LoadBalancer(endpoints, () => new Promise(ignore)))
    return failover.targetOf(attempt, waitMs) === working
  }
  assert.equal(movesAfter(500, 1, 60_000), true)
  assert.equal(movesAfter(3900, 4_000_000, 60_000), false)
  assert.equal(movesAfter(4000, 4_000_000, 60_000), true)
  assert.equal(movesAfter(1250, 4_000_000, 5000), true)
})

/** Returns a client that pipelines to all of `servers`. */
async function pipeliningClient(servers: readonly ScriptedServer[]): Promise<Client> {
  const client = connect({ endpoints: servers.map(({ origin }) => origin), timeoutMs: 60_000 })
  const read = () => Promise.all(['a', 'b', 'c', 'd'].map((key) => client.get(key)))
  await until(
    'the client has asked all servers',
    async () => (await read()) && servers.every(({ probes }) => probes > 0),
  )
  await read()
  return client
}

test('Client resets the connection to a stuck server, and repeats the writes of a key in order', async () => {
  await using one = await ScriptedServer.start()
  await using two = await ScriptedServer.start()
  await using client = await pipeliningClient([one, two])
  const held: ScriptedRequest[] = []
  const repeated: ScriptedRequest[] = []
  const errors: unknown[] = []
  one.onRequest = two.onRequest = (request) => {
    if (parametersOf(request).has('repeat')) {
      repeated.push(request)
      request.respond()
    } else if (held.push(request) === 1)
      request.socket.on('error', ({ code }: NodeJS.ErrnoException) => errors.push(code))
  }
  await Promise.all(['1', '2', '3'].map((value) => client.put('same', value)))
  const shown = (request: ScriptedRequest) => [request.body, parametersOf(request).get('sequence')]
  assert.deepEqual(repeated.map(shown), held.map(shown))
  assert.deepEqual(errors, ['ECONNRESET'])
  assert.notEqual(repeated[0]!.socket.localPort, held[0]!.socket.localPort)
})

test('A write that is repeated after an error does not overtake the later writes of its key', async () => {
  await using server = await ScriptedServer.start()
  await using client = await pipeliningClient([server])
  server.requests.length = 0
  server.onRequest = (request) => {
    if (server.requests.length > 2) return request.respond()
    // The first write times out at the server, and the second succeeds.
    if (request.body === '2') {
      request.socket.write('HTTP/1.1 504 Timeout\r\nContent-Length: 0\r\n\r\nHTTP/1.1 204 No Content\r\n\r\n')
    }
  }
  await Promise.all([client.put('same', '1'), client.put('same', '2')])
  assert.deepEqual(
    server.requests.map(({ body }) => body),
    ['1', '2', '1', '2'],
  )
})

test('An aborted write resets its late connection at once, and the other writes on it are repeated', async () => {
  await using server = await ScriptedServer.start()
  await using client = await pipeliningClient([server])
  server.requests.length = 0
  server.onRequest = (request) => parametersOf(request).has('repeat') && request.respond()
  const controller = new AbortController()
  const kept = client.put('kept', 'v')
  const aborted = rejectsWith(client.put('aborted', 'v', { signal: controller.signal }), 'ABORTED', 'unknown')
  await until('both writes have arrived', () => server.requests.length === 2)
  controller.abort()
  await Promise.all([kept, aborted])
  await until('the connection is closed', () => server.requests[0]!.socket.destroyed)
  assert.deepEqual(
    server.requests.map(({ key }) => key),
    ['kept', 'aborted', 'kept'],
  )
})

test('Writes that time out one after another make the client repeat the others only once (slow)', async () => {
  await using server = await ScriptedServer.start()
  await using client = await pipeliningClient([server])
  server.onRequest = () => {}
  const kept = client.put('kept', 'v')
  await Promise.all(
    [600, 800, 1000].map((timeoutMs) => rejectsWith(client.put(`k${timeoutMs}`, 'v', { timeoutMs }), 'TIMEOUT')),
  )
  const attempts = () => server.requests.filter(({ key }) => key === 'kept')
  await until('the write is repeated', () => attempts().length > 1)
  attempts()[1]!.respond()
  await kept
  assert.equal(attempts().length, 2)
})

function respondWithRows(response: ServerResponse, codes: readonly (ErrorCode | undefined)[]): void {
  const rows = codes.map((code) => (code === undefined ? { status: 204 } : { problem: FakeServer.problemOf(code) }))
  response.end(JSON.stringify(rows))
}

test('Client sends a write without its number if the key cannot remember it, and then never repeats it', async () => {
  for (const [name, fault] of Object.entries(faults).slice(0, 2)) {
    await using pair = await Pair.start()
    pair.script = (count, response) =>
      count === 1 ? FakeServer.problem(response, 'TOO_MANY_WRITERS') : fault(response)
    await assert.rejects(pair.client.bucket('likes').increment('k'), { outcome: 'unknown' }, name)
    assert.deepEqual(
      pair.seen.map(({ query }) => query.has('writeId')),
      [true, false],
    )
  }
})

test('Client keeps the number of a write whose earlier attempt may have been applied', async () => {
  await using pair = await Pair.start()
  pair.script = (count, response) =>
    count <= 2 && FakeServer.problem(response, count === 1 ? 'QUORUM_NOT_MET' : 'TOO_MANY_WRITERS')
  await pair.client.put('k', 'v')
  assert.deepEqual(
    pair.seen.map(({ query }) => query.has('writeId')),
    [true, true, true],
  )
})

test('Client repeats no write without a number when it resets their connection for another one', async () => {
  await using server = await ScriptedServer.start()
  await using client = connect({ endpoints: [server.origin], connectionsMax: 1, timeoutMs: 60_000 })
  await Promise.all([client.put('warm', 'v'), client.put('up', 'v')])
  server.onRequest = (request) => {
    if (request.key === 'k' && parametersOf(request).has('writeId')) request.refuse('TOO_MANY_WRITERS')
  }
  const attempts = () => server.requests.filter(({ key }) => key === 'k')
  const plain = assert.rejects(client.put('k', 'v'), { outcome: 'unknown' })
  await until('the write is sent without its number', () => attempts().length === 2)
  const controller = new AbortController()
  const aborted = rejectsWith(client.put('other', 'v', { signal: controller.signal }), 'ABORTED')
  await until('the other write is sent', () => server.requests.some(({ key }) => key === 'other'))
  controller.abort()
  await Promise.all([aborted, plain])
  assert.equal(attempts().length, 2)
})

test('Client sends the writes of a batch that a key cannot remember without numbers, with the reads behind them', async () => {
  await using pair = await Pair.start()
  pair.script = (count, response) =>
    respondWithRows(
      response,
      count === 1 ? [undefined, 'TOO_MANY_WRITERS', 'NOT_FOUND'] : ['QUORUM_NOT_MET', 'NOT_FOUND'],
    )
  const put = (key: string) => ({ op: 'put', key, value: 'v' }) as const
  const results = await pair.client.batchSettled([put('done'), put('full'), { op: 'get', key: 'full' }])
  assert.deepEqual(
    pair.seen.map((request) => rowsOf(request).map(({ key, writeId }) => `${key} ${writeId !== undefined}`)),
    [
      ['done true', 'full true', 'full false'],
      ['full false', 'full false'],
    ],
  )
  assert.equal(results[1].error?.outcome, 'unknown')
})

test('Client repeats only the failed operations of a batch, and none behind a later one of its key', async () => {
  await using pair = await Pair.start()
  const unknown = 'QUORUM_NOT_MET'
  pair.script = (count, response) =>
    count === 1 &&
    respondWithRows(response, [undefined, unknown, unknown, unknown, undefined, 'STORE_FULL', 'NOT_READY'])
  const put = (key: string) => ({ op: 'put', key, value: 'v' }) as const
  const results = await pair.client.batchSettled([
    put('done'),
    put('failed'),
    { ...put('conditional'), ifNoneMatch: '*' },
    put('twice'),
    put('twice'),
    put('refused'),
    { op: 'get', key: 'read' },
  ])
  assert.deepEqual(
    results.map(({ error }) => error?.code),
    [undefined, undefined, undefined, unknown, undefined, 'STORE_FULL', undefined],
  )
  const [first, second] = pair.seen
  assert.deepEqual(
    rowsOf(second!),
    [1, 2, 6].map((index) => rowsOf(first!)[index]),
  )
  assert.deepEqual([second!.query.get('repeat'), second!.server === first!.server], ['1', false])
})

test('An operation of a batch that fails in a repeat has an unknown outcome', async () => {
  const operations = ['a', 'b'].map((key) => ({ op: 'put', key, value: 'v' }) as const)
  const scripts: Pair['script'][] = [
    (count, response) =>
      count === 1 ? response.socket!.destroy() : respondWithRows(response, [undefined, 'STORE_FULL']),
    (count, response) =>
      count === 1 ? respondWithRows(response, [undefined, 'TIMEOUT']) : FakeServer.problem(response, 'FORBIDDEN'),
  ]
  for (const script of scripts) {
    await using pair = await Pair.start()
    pair.script = script
    assert.deepEqual(
      (await pair.client.batchSettled(operations)).map(({ error }) => error?.outcome),
      [undefined, 'unknown'],
    )
  }
})

const respondDegraded = (response: ServerResponse) => response.writeHead(202, { 'sunwise-degraded': '1' }).end()

test('Client repeats all writes that degrade in progress at another server, with their ids', async () => {
  await using pair = await Pair.start()
  pair.script = (count, response) => pair.seen[count - 1]!.server === pair.servers[0] && respondDegraded(response)
  const keys = ['a', 'b', 'c', 'd']
  const results = await Promise.all(keys.map((key) => pair.client.put(key, 'v')))
  assert.ok(results.every(({ receipt }) => receipt.acks === 1))
  const [degraded, others] = pair.servers.map(({ requests }) => requests)
  assert.ok(degraded!.length > 1)
  for (const { path, query } of degraded!) {
    const repeat = others!.find((other) => other.path === path)!.query
    for (const name of ['writeId', 'sequence']) assert.equal(repeat.get(name), query.get(name))
    assert.equal(repeat.get('repeat'), '1')
  }
})

test('Client takes a write that degrades back to a server that it has left, if that one works again', async () => {
  await using pair = await Pair.start()
  const [first] = pair.servers as [FakeServer]
  const held = Promise.withResolvers<ServerResponse>()
  pair.script = (count, response) =>
    count === 1 ? FakeServer.problem(response, 'QUORUM_NOT_MET') : count === 2 && held.resolve(response)
  const write = pair.client.batch([{ op: 'put', key: 'moved', value: 'v' }])
  const response = await held.promise
  await until('the first server works again', async () => {
    await pair.client.batch([{ op: 'put', key: 'other', value: 'v' }])
    return first.values.has('other')
  })
  response.writeHead(200, { 'sunwise-degraded': '1' }).end('[{"status":202}]')
  await write
  assert.ok(first.values.has('moved'))
})
