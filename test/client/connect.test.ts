import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { runInNewContext } from 'node:vm'
import { type ErrorCode, SunwiseError } from '../../src/base/errors.ts'
import { type Client, type ConnectOptions, connect } from '../../src/client/connect.ts'
import { Limits } from '../../src/config.ts'
import { partitionOfKey } from '../../src/model/slots.ts'
import { performance } from '../../src/os/real-time.ts'
import { ofAnyKind } from '../support/buckets.ts'
import { textOf } from '../support/bytes.ts'
import { rejectsWith } from '../support/errors.ts'
import { until } from '../support/wait.ts'
import { FakeServer, type Interceptor } from './fake-server.ts'
import { withoutMoves } from './no-moves.ts'

/** Fake servers with shared values, and a client that is connected to them. */
class Fixture implements AsyncDisposable {
  readonly servers: readonly FakeServer[]
  readonly client: Client
  /** A test with a silent server disposes this, so that requests leave that server. */
  readonly noMoves = withoutMoves()

  private constructor(servers: readonly FakeServer[], options: Partial<ConnectOptions>) {
    this.servers = servers
    for (const server of servers) {
      server.buckets.set('default', servers[0]!.values)
      server.versions = servers[0]!.versions
    }
    this.client = connect({ endpoints: servers.map(({ origin }) => origin), timeoutMs: 20_000, ...options })
  }

  static async start(count: number, options: Partial<ConnectOptions> = {}): Promise<Fixture> {
    return new Fixture(await Promise.all(Array.from({ length: count }, () => FakeServer.start())), options)
  }

  static async startStrong(count: number): Promise<Fixture> {
    const fixture = await Fixture.start(count)
    for (const server of fixture.servers) server.isStrong = true
    return fixture
  }

  get requests(): number {
    return this.servers.reduce((sum, { requests }) => sum + requests.length, 0)
  }

  /** Installs `intercept` on every server and clears their recorded requests. */
  intercept(intercept: Interceptor | undefined): void {
    for (const server of this.servers) {
      server.requests.length = 0
      server.intercept = intercept
    }
  }

  /** Makes the next `times` requests fail with `code`, on any server. */
  failNext(times: number, code: ErrorCode, extra: Record<string, unknown> = {}): void {
    let left = times
    this.intercept((_, response) => {
      if (left-- <= 0) return false
      FakeServer.problem(response, code, extra)
      return true
    })
  }

  set(key: string, ...values: readonly string[]): void {
    this.servers[0]!.values.set(
      key,
      values.map((value) => ({ value: Buffer.from(value), contentType: 'text/plain', etag: values.join() })),
    )
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.noMoves[Symbol.dispose]()
    this.client.close()
    await Promise.all(this.servers.map((server) => server[Symbol.asyncDispose]()))
  }
}

test('Client gets, puts, deletes, lists and batches', async () => {
  await using fixture = await Fixture.start(2)
  const { client } = fixture
  assert.equal(await client.get('a'), undefined)
  const { etag } = await client.put('a', 'one', { contentType: 'text/plain', ttlMs: Number.POSITIVE_INFINITY })
  const entry = (await client.get(Buffer.from('a')))!
  assert.deepEqual([entry.text(), entry.values[0]!.contentType, entry.etag], ['one', 'text/plain', etag])
  await client.put('a', 'two', { ifMatch: etag! })
  await rejectsWith(client.put('a', 'three', { ifMatch: [etag!] }), 'PRECONDITION_FAILED', 'none')
  const [read, absent] = await client.batch([
    { op: 'get', key: 'a' },
    { op: 'get', key: 'b' },
    { op: 'put', key: 'c', value: 'three' },
  ])
  assert.deepEqual([read!.entry!.text(), absent!.entry], ['two', undefined])
  const listed: string[] = []
  for await (const entry of client.list()) listed.push(`${entry.key}=${entry.text()}`)
  assert.deepEqual(listed, ['a=two', 'c=three'])
  await client.delete('a')
  assert.equal(await client.get('a'), undefined)
  fixture.set('s', 'left', 'right')
  const siblings = (await client.get('s'))!
  assert.deepEqual(
    siblings.values.map(({ value }) => textOf(value)),
    ['left', 'right'],
  )
})

test('Client returns the receipt of each response, or an empty one if a proxy removed it', async () => {
  await using fixture = await Fixture.start(1)
  const receipt = { acks: 2, replicas: 3, degraded: false, durable: true, epoch: 4, nodes: [{ node: 'a' }] }
  let hasReceipt = true
  fixture.intercept((request, response) => {
    assert.equal(request.query.get('receipt'), '1')
    response.writeHead(204, hasReceipt ? { 'sunwise-receipt': JSON.stringify(receipt) } : {}).end()
    return true
  })
  assert.deepEqual((await fixture.client.put('k', 'v')).receipt, receipt)
  hasReceipt = false
  const { acks, durable } = (await fixture.client.put('k', 'v')).receipt
  assert.deepEqual([acks, durable], [0, false])
})

test('Client calls settle by their deadline with the correct outcome (slow)', async () => {
  await using fixture = await Fixture.start(2, { timeoutMs: 150 })
  const { client } = fixture
  await client.put('k', 'v', { timeoutMs: 20_000 })
  fixture.intercept(() => true)
  const startedAt = performance.now()
  await Promise.all([
    rejectsWith(client.get('k'), 'TIMEOUT', 'none'),
    rejectsWith(client.get('k', { r: 'one' }), 'TIMEOUT', 'none'),
    rejectsWith(client.list().next(), 'TIMEOUT', 'none'),
    rejectsWith(client.batch([{ op: 'get', key: 'k' }]), 'TIMEOUT', 'none'),
    rejectsWith(
      client.resolve('k', () => 'v'),
      'TIMEOUT',
      'none',
    ),
  ])
  assert.ok(
    performance.now() - startedAt < Limits.timeoutMsDefault,
    'The calls use neither the default limit nor an earlier one',
  )
  fixture.intercept(undefined)
  await client.put('warm', 'v', { timeoutMs: 20_000 })
  fixture.intercept(() => true)
  const error = await client.put('k', 'v').catch((thrown: unknown) => thrown)
  assert.ok(error instanceof SunwiseError && error.code === 'TIMEOUT')
  fixture.intercept(undefined)
  await rejectsWith(
    client.resolve('k', () => new Promise(() => {})),
    'TIMEOUT',
    'none',
  )
  await rejectsWith(client.get('k', { timeoutMs: -1 }), 'BAD_TIMEOUT', 'none')
})

test('An aborted client call rejects at once', async () => {
  await using fixture = await Fixture.start(2)
  const controller = new AbortController()
  const { signal } = controller
  fixture.intercept(() => {
    controller.abort()
    return true
  })
  await rejectsWith(fixture.client.get('k', { signal }), 'ABORTED', 'none')
  fixture.intercept(undefined)
  await rejectsWith(fixture.client.put('k', 'v', { signal }), 'ABORTED', 'none')
  await rejectsWith(
    fixture.client.resolve('k', () => new Promise(() => {}), { signal }),
    'ABORTED',
    'none',
  )
  assert.equal(fixture.servers[0]!.values.size, 0)
})

test('Client retries a request that surely had no effect on another server (slow)', async () => {
  await using fixture = await Fixture.start(3)
  const { client } = fixture
  for (const code of ['OVERLOADED', 'NOT_READY', 'WRONG_EPOCH', 'SHARD_UNAVAILABLE', 'DISK_FULL'] as const) {
    fixture.failNext(2, code)
    await client.put('k', code)
    assert.equal(fixture.requests, 3, code)
    for (const { requests } of fixture.servers)
      assert.equal(requests.length, 1, `${code}: each server was queried once`)
  }
  fixture.failNext(1, 'QUORUM_NOT_MET', { outcome: 'none' })
  await client.put('k', 'v')
  fixture.failNext(2, 'QUORUM_NOT_MET')
  assert.equal(textOf((await client.get('k'))?.value), 'v')
  assert.equal(fixture.requests, 3, 'a read is repeated')
  fixture.failNext(1000, 'STORE_FULL')
  await rejectsWith(client.put('k', 'w'), 'STORE_FULL', 'none')
  assert.equal(fixture.requests, 1, 'a permanent failure is not retried')
})

test('Client reports the refusal of a live server, although its last attempt met a dead one', async () => {
  await using live = await Fixture.start(1)
  const dead = await FakeServer.start()
  const endpoints = [live.servers[0]!.origin, dead.origin]
  await dead[Symbol.asyncDispose]()
  live.failNext(1000, 'QUORUM_NOT_MET', { outcome: 'none' })
  await using client = connect({ endpoints, attemptsMax: 2 })
  // Each server is the first for some of these calls.
  for (let call = 0; call < 4; call++) await rejectsWith(client.put('k', 'v'), 'QUORUM_NOT_MET', 'none')
})

test('A condition that fails in a repeat has surely changed nothing', async () => {
  await using fixture = await Fixture.start(2)
  fixture.failNext(1, 'QUORUM_NOT_MET')
  await rejectsWith(fixture.client.put('k', 'v', { ifMatch: 'etag' }), 'PRECONDITION_FAILED', 'none')
  assert.equal(fixture.requests, 2)
})

test('Client repeats no write after the servers may have forgotten its first attempt', async (t) => {
  await using fixture = await Fixture.start(2, { timeoutMs: 10 * Limits.repeatMsMax })
  const now = performance.now.bind(performance)
  let skippedMs = 0
  t.mock.method(performance, 'now', () => now() + skippedMs)
  fixture.intercept((_, response) => {
    skippedMs += 0.6 * Limits.repeatMsMax
    FakeServer.problem(response, 'QUORUM_NOT_MET')
    return true
  })
  await rejectsWith(fixture.client.put('k', 'v'), 'QUORUM_NOT_MET', 'unknown')
  assert.equal(fixture.requests, 2)
})

test('Client reports a write as unknown if its repeat fails', async () => {
  await using fixture = await Fixture.start(2)
  fixture.intercept((_, response) => {
    if (fixture.requests === 1) response.socket!.destroy()
    else FakeServer.problem(response, 'STORE_FULL')
    return true
  })
  await rejectsWith(fixture.client.put('k', 'v'), 'STORE_FULL', 'unknown')
  assert.equal(fixture.requests, 2)
})

test('Client avoids a server that is not ready, and returns to it later', async () => {
  await using fixture = await Fixture.start(3, { timeoutMs: 30_000 })
  const { client, servers } = fixture
  const gone = servers[0]!
  gone.isReady = false
  gone.intercept = (_, response) => {
    FakeServer.problem(response, 'NOT_READY')
    return true
  }
  for (let index = 0; index < 60; index++) await client.put(`k${index}`, 'v')
  assert.equal(gone.values.size, 60)
  assert.equal(gone.requests.length, 3, 'a server gets no requests after three failures')
  gone.isReady = true
  gone.intercept = undefined
  await until('the server is queried again', async () => {
    await client.get('k1')
    return gone.requests.length > 3
  })
  assert.ok(gone.asides.includes('/readyz'), 'the client probed the server before it used it again')
})

test('Client leaves a server that closes connections, and returns when it is ready', async () => {
  await using fixture = await Fixture.start(2)
  const [first, second] = fixture.servers
  for (let index = 0; index < 8; index++) await fixture.client.get(`a ${index}`)
  first!.isReady = false
  fixture.intercept((_, response) => {
    if (!first!.isReady) response.setHeader('connection', 'close')
    return false
  })
  second!.intercept = undefined
  for (let index = 0; index < 20; index++) await fixture.client.get(`b ${index}`)
  assert.equal(first!.requests.length, 1, 'One response was enough')
  first!.isReady = true
  await until('the server is queried again', async () => {
    await fixture.client.get('c')
    return first!.requests.length >= 3
  })
})

test('Client avoids a server that closes connections, despite other responses in flight', async () => {
  await using fixture = await Fixture.start(2)
  const { client, servers } = fixture
  const [first] = servers
  // With an option that batches lack, each put is a request.
  const putEight = (): Promise<unknown> =>
    Promise.all(Array.from({ length: 8 }, (_, index) => client.put(`key ${index}`, 'value', { w: 'one' })))
  await putEight()
  first!.isReady = false
  fixture.intercept((_, response) => {
    if (!first!.isReady) response.setHeader('connection', 'close')
    return false
  })
  servers[1]!.intercept = undefined
  await putEight()
  const { length } = first!.requests
  for (let round = 0; round < 3; round++) await putEight()
  assert.equal(first!.requests.length, length)
})

test('Client skips a server that does not listen', async () => {
  const closed = await FakeServer.start()
  const { origin } = closed
  await closed[Symbol.asyncDispose]()
  await using server = await FakeServer.start()
  await using client = connect({ endpoints: [origin, server.origin], timeoutMs: 60_000 })
  await Promise.all(Array.from({ length: 20 }, (_, index) => client.put(`k${index}`, 'v', { w: 'one' })))
  assert.equal(server.values.size, 20)
  await using lone = connect({ endpoints: [origin], timeoutMs: 60_000, attemptsMax: 2 })
  await rejectsWith(lone.put('k', 'v'), 'NOT_READY', 'none')
})

test('A server that stops responding delays few reads, and each only briefly (slow)', async () => {
  await using fixture = await Fixture.start(2, { timeoutMs: 60_000 })
  fixture.noMoves[Symbol.dispose]()
  const { client, servers } = fixture
  fixture.set('k', 'v')
  for (let index = 0; index < 300; index++) await client.get('k')
  servers[0]!.requests.length = 0
  servers[0]!.intercept = () => true
  const beganAt = performance.now()
  let longestMs = 0
  for (let index = 0; index < 150; index++) {
    const startedAt = performance.now()
    assert.equal(textOf((await client.get('k'))?.value), 'v')
    longestMs = Math.max(longestMs, performance.now() - startedAt)
  }
  // Without a move, a read would wait for half of its time limit.
  assert.ok(longestMs < 20_000, `${longestMs} ms`)
  // The server still responds to probes. After each probe, the client sends it a few reads again.
  const requestedMax = 15 + (3 * (performance.now() - beganAt)) / 1000
  assert.ok(servers[0]!.requests.length < requestedMax, `It was queried ${servers[0]!.requests.length} times`)
})

test('A read still has time for a second server if the first is silent', async (t) => {
  await using fixture = await Fixture.start(2)
  fixture.noMoves[Symbol.dispose]()
  let nowMs = performance.now()
  t.mock.method(performance, 'now', () => nowMs)
  fixture.set('k', 'v')
  // Almost half of the time limit passes at the silent server, and none at the other.
  fixture.servers[0]!.intercept = () => {
    nowMs += 9_000
    return true
  }
  for (let index = 0; index < 2; index++) assert.equal(textOf((await fixture.client.get('k'))?.value), 'v')
  // The first server is chosen at random. The silent one received the first read, the second or
  // both.
  const requested = fixture.servers[0]!.requests.length
  assert.ok(requested === 1 || requested === 2, `The silent server got ${requested} requests`)
})

test('Client sends each call as one request, also if many start together', async () => {
  await using fixture = await Fixture.start(1)
  const { client } = fixture
  const keys = Array.from({ length: 20 }, (_, index) => `k${index}`)
  await Promise.all(keys.map((key) => client.put(key, `v ${key}`)))
  const entries = await Promise.all(keys.map((key) => client.get(key)))
  assert.deepEqual(
    entries.map((entry) => entry?.text()),
    keys.map((key) => `v ${key}`),
  )
  const paths = fixture.servers[0]!.requests.map(({ path }) => path)
  assert.deepEqual(paths.sort(), [...keys, ...keys].map((key) => `/v1/kv/default/${key}`).sort())
})

test('put() and get() return the same result alone and in a batch', async () => {
  await using fixture = await Fixture.start(1)
  const { client } = fixture
  const put = await client.put('k', 'v')
  const got = (await client.get('k'))!
  const [putInBatch, gotInBatch] = await client.batch([
    { op: 'put', key: 'k', value: 'v' },
    { op: 'get', key: 'k' },
  ])
  assert.equal(got.receipt.acks, 1)
  assert.deepEqual([putInBatch!.written!.receipt, putInBatch!.written!.siblings], [put.receipt, put.siblings])
  assert.deepEqual([gotInBatch!.entry!.receipt, gotInBatch!.entry!.text()], [got.receipt, 'v'])
})

test('Client limits its connections', async () => {
  await using fixture = await Fixture.start(1, { connectionsMax: 3 })
  await Promise.all(Array.from({ length: 30 }, (_, index) => fixture.client.put(`k${index}`, 'v')))
  assert.ok(fixture.servers[0]!.concurrencyMax <= 3)
})

test('Client stays in the site of its first endpoint while one of its nodes responds (slow)', async () => {
  await using fixture = await Fixture.start(4)
  const { client, servers } = fixture
  const members = ['west', 'east', 'west', 'east'].map((site, index) => ({ nodeId: `n${index}`, site }))
  for (const [index, server] of servers.entries()) {
    server.clusterDocument = { ...members[index], epoch: 7, members }
    server.cluster = { nodeId: `n${index}`, epoch: 7, partitions: [['n3', 'n2']] }
  }
  const usedBy = async (work: () => Promise<unknown>): Promise<number[]> => {
    for (const server of servers) server.requests.length = 0
    await work()
    return [...servers.keys()].filter((index) => servers[index]!.requests.length > 0)
  }
  const gets = () => Promise.all(Array.from({ length: 8 }, () => client.get('k')))
  assert.deepEqual(await usedBy(gets), [0], 'The client knows no sites yet')
  await until('the client has the ring', () => client.ringEpoch === 7)
  assert.deepEqual(await usedBy(gets), [2], 'The replica in its site comes before the preferred one')
  let refusals = 3
  fixture.intercept((_, response) => refusals-- > 0 && Boolean(FakeServer.problem(response, 'OVERLOADED')))
  assert.deepEqual(await usedBy(() => client.get('k')), [0, 2], 'A busy site keeps its requests')
  await servers[2]![Symbol.asyncDispose]()
  assert.deepEqual(await usedBy(gets), [0])
  await servers[0]![Symbol.asyncDispose]()
  assert.deepEqual(await usedBy(gets), [3])
})

test('Client sends a key to its replica, and reloads the ring when the epoch changes', async (t) => {
  await using fixture = await Fixture.start(3)
  // The clock stands still, because the client also reloads a ring that is old.
  let nowMs = performance.now()
  t.mock.method(performance, 'now', () => nowMs)
  const { client, servers } = fixture
  const ids = ['a', 'b', 'c']
  const publish = (epoch: number, offset: number): void => {
    const partitions = Array.from({ length: 1024 }, (_, partition) => [ids[(partition + offset) % 3]!])
    for (const [index, server] of servers.entries()) server.cluster = { nodeId: ids[index]!, epoch, partitions }
  }
  const keys = Array.from({ length: 60 }, (_, index) => `key-${index}`)
  const whenAt = (epoch: number): Promise<void> =>
    until(`the client has the ring of epoch ${epoch}`, async () => {
      if (client.ringEpoch !== epoch) await client.get('k')
      return client.ringEpoch === epoch
    })
  /** Reads each key. Returns how many reads reached the node that `offset` assigns. */
  const requested = async (offset: number): Promise<number> => {
    fixture.intercept(fixture.servers[0]!.intercept)
    for (const key of keys) await client.get(key)
    return keys.filter((key) => {
      const server = servers[(partitionOfKey(Buffer.from(key)) + offset) % 3]!
      return server.requests.some(({ path }) => path.endsWith(encodeURIComponent(key)))
    }).length
  }
  // A receipt of another epoch makes the client reload the ring.
  const respondIn = (epoch: number): void =>
    fixture.intercept((_, response) => {
      const receipt = { acks: 1, replicas: 1, degraded: false, durable: true, epoch }
      response.setHeader('sunwise-receipt', JSON.stringify(receipt))
      return false
    })
  publish(7, 0)
  respondIn(7)
  await whenAt(7)
  assert.equal(await requested(0), keys.length)
  publish(8, 1)
  assert.equal(await requested(0), keys.length, 'the client does not know the new topology yet')
  respondIn(8)
  nowMs += 1000
  await whenAt(8)
  assert.equal(await requested(1), keys.length)
})

test('Client.resolve() merges siblings and writes with their context', async () => {
  await using fixture = await Fixture.start(2)
  const { client } = fixture
  const union = (values: readonly string[], added: string): string =>
    [...new Set([...values.flatMap((value) => value.split(' ')), added])].sort().join(' ')
  const foreignPromise = (value: string) => runInNewContext('Promise.resolve(value)', { value }) as Promise<string>
  const made = await client.resolve<string>('new', (values) => foreignPromise(union(values, 'x')))
  assert.equal(textOf(made?.value), 'x')
  fixture.set('cart', 'a b', 'b c')
  const entry = await client.resolve<string>('cart', (values) => union(values, 'd'))
  assert.equal(textOf(entry?.value), 'a b c d')
  const sent = fixture.servers
    .flatMap(({ requests }) => requests)
    .find(({ path, method }) => path.endsWith('/cart') && method === 'PUT')!
  assert.deepEqual([sent.headers['if-match'], sent.headers['sunwise-context']], [undefined, 'ctx-a b,b c'])
  assert.equal(textOf((await client.resolve('cart', () => undefined))?.value), 'a b c d')
  assert.equal(await client.resolve('cart', async () => null), undefined)
  assert.equal(await client.get('cart'), undefined)
  await assert.rejects(
    client.resolve('cart', () => {
      throw new RangeError('of the caller')
    }),
    RangeError,
  )
})

test('Client.update() retries after conflicting writes until its deadline (slow)', async () => {
  await using fixture = await Fixture.startStrong(2)
  const { client } = fixture
  await client.put('counter', '0')
  const increments = Array.from({ length: 8 }, () =>
    ofAnyKind(client).update('counter', (held) => String(Number(held) + 1)),
  )
  await Promise.all(increments)
  assert.equal(textOf((await client.get('counter'))?.value), '8', 'nothing was lost')
  let merges = 0
  const disturbed = (times: number, timeoutMs: number) =>
    ofAnyKind(client).update(
      'counter',
      async () => {
        if (merges < times) fixture.set('counter', `other ${++merges}`)
        return 'mine'
      },
      { timeoutMs },
    )
  assert.equal(textOf((await disturbed(20, 20_000))?.value), 'mine')
  await until('an update ends between two tries, not while it waits for a response', async () => {
    const error = await disturbed(Number.POSITIVE_INFINITY, 500).catch((thrown: SunwiseError) => thrown)
    assert.ok(error instanceof SunwiseError)
    if (error.code === 'TIMEOUT') return false
    assert.deepEqual([error.code, error.outcome], ['PRECONDITION_FAILED', 'none'])
    return true
  })
})

test('Hundreds of concurrent merges of one key all succeed with few retries (slow)', async () => {
  await using fixture = await Fixture.start(2)
  const { client } = fixture
  const count = 300
  let merges = 0
  const updates = Array.from({ length: count }, () =>
    client.resolve<number>('counter', ([held = 0]) => {
      merges++
      return held + 1
    }),
  )
  await Promise.all(updates)
  assert.equal(textOf((await client.get('counter'))?.value), String(count))
  assert.ok(merges < 2 * count, `${merges} merges`)
})

test('Behind a proxy that removes ETags, a transaction loses no write, and an update is refused', async () => {
  await using fixture = await Fixture.startStrong(1)
  const bucket = ofAnyKind(fixture.client)
  fixture.set('counter', '1')
  fixture.intercept(({ method }, response) => {
    if (method !== 'GET') return false
    const receipt = JSON.stringify({
      acks: 1,
      replicas: 1,
      degraded: false,
      durable: true,
      epoch: 1,
      linearizable: true,
    })
    response.writeHead(200, { 'sunwise-receipt': receipt }).end('1')
    return true
  })
  const seen: string[] = []
  await bucket.transaction(async (tx) => {
    const text = (await tx.get('counter'))!.text()
    if (seen.push(text) === 1) fixture.set('counter', '2')
    tx.put('counter', `${text}0`)
  })
  assert.deepEqual(seen, ['1', '2'])
  await rejectsWith(
    bucket.update('counter', () => 'blind'),
    'BAD_CONFIG',
    'none',
  )
  fixture.intercept(undefined)
  assert.equal((await bucket.get('counter'))?.text(), '20')
})

test('Waiting updates of one key share their requests, and all start again after a conflict (slow)', async () => {
  await using fixture = await Fixture.startStrong(1)
  let hasConflicted = false
  fixture.intercept(async ({ path }) => {
    // A slow read gives the functions time, also on a busy machine.
    await delay(20)
    if (path.startsWith('/v1/transaction/') && !hasConflicted) {
      hasConflicted = true
      fixture.set('counter', '1000')
    }
    return false
  })
  const add = () => ofAnyKind(fixture.client).update('counter', (count = 0) => Number(count) + 1)
  const entries = await Promise.all(Array.from({ length: 300 }, add))
  assert.deepEqual([entries[0]!.json(), entries[1]!.json(), entries.at(-1)!.json()], [1, 1001, 1299])
  assert.ok(fixture.requests < 60, `${fixture.requests} requests`)
})

test('Updates that share a write whose outcome is unknown all fail, and none is repeated (slow)', async () => {
  await using fixture = await Fixture.startStrong(2)
  fixture.intercept(async ({ path }, response) => {
    await delay(20)
    if (!path.startsWith('/v1/transaction/')) return false
    response.socket!.destroy()
    return true
  })
  let calls = 0
  const add = () => ofAnyKind(fixture.client).update('counter', () => ++calls)
  await Promise.all([add(), ...[add(), add()].map((update) => rejectsWith(update, 'NOT_READY', 'unknown'))])
  assert.equal(calls, 3)
})

test('Concurrent updates of one key by many clients all succeed on a saturated server (slow)', async () => {
  await using fixture = await Fixture.startStrong(1)
  // The server handles one request at a time.
  let queue: Promise<unknown> = Promise.resolve()
  fixture.intercept(async () => {
    queue = queue.then(() => delay(5))
    await queue
    return false
  })
  const [clients, updates] = [30, 3]
  const options = { endpoints: [fixture.servers[0]!.origin], timeoutMs: 60_000 }
  const increment = async (): Promise<void> => {
    await using client = connect(options)
    const each = () => ofAnyKind(client).update<number>('counter', (held = 0) => held + 1)
    await Promise.all(Array.from({ length: updates }, each))
  }
  await Promise.all(Array.from({ length: clients }, increment))
  assert.equal(textOf(fixture.servers[0]!.values.get('counter')![0]!.value), String(clients * updates))
  // Each update needs two requests.
  assert.ok(fixture.requests < 10 * clients * updates, `${fixture.requests} requests`)
})

test('An update that gives up waiting does not let the next one overtake a running one', async () => {
  await using fixture = await Fixture.start(1)
  const { client } = fixture
  const impatient = Promise.withResolvers<unknown>()
  const slow = client.resolve('k', () => impatient.promise.then(() => client.get('other')).then(() => 'slow'))
  impatient.resolve(
    rejectsWith(
      client.resolve('k', () => 'never', { timeoutMs: 20 }),
      'TIMEOUT',
      'none',
    ),
  )
  const next = client.resolve('k', ([held]) => `${held}, next`)
  await slow
  assert.equal((await next)!.text(), 'slow, next')
})

test('In a strong bucket, an update merges only what a majority has', async () => {
  await using fixture = await Fixture.startStrong(1)
  const { requests } = fixture.servers[0]!
  const merge = (): string => `after ${requests.map(({ query }) => query.get('r'))}`
  assert.equal((await fixture.client.resolve('k', merge, { r: 'one' }))!.text(), 'after one,quorum')
  assert.equal(requests.at(-1)!.headers['if-none-match'], '*')
})

test('An update whose merge never ends times out and does not block later updates (slow)', async () => {
  await using fixture = await Fixture.start(1)
  const { client } = fixture
  const signal = AbortSignal.timeout(50)
  const blocked = client.resolve('k', () => new Promise<string>(() => {}), { timeoutMs: 300 })
  const waiting = client.resolve('k', () => 'never', { signal })
  const next = client.resolve('k', () => 'next')
  await Promise.all([rejectsWith(blocked, 'TIMEOUT', 'none'), rejectsWith(waiting, 'ABORTED', 'none'), next])
  assert.equal(textOf((await client.get('k'))?.value), 'next')
})

test('Client.update() does not retry a write whose outcome is unknown (slow)', async () => {
  await using fixture = await Fixture.startStrong(2)
  fixture.set('counter', '1')
  let merges = 0
  fixture.intercept((request, response) => {
    if (request.method !== 'PUT') return false
    response.socket!.destroy()
    return true
  })
  await rejectsWith(
    ofAnyKind(fixture.client).update('counter', () => `${++merges}`),
    'NOT_READY',
    'unknown',
  )
  assert.equal(merges, 1)
})

test('Client.close() rejects pending and later calls', async () => {
  await using fixture = await Fixture.start(2)
  const { client } = fixture
  const arrived = Promise.withResolvers<void>()
  fixture.intercept(() => {
    arrived.resolve()
    return true
  })
  const pending = [client.get('k'), client.get('k', { r: 'one' })]
  const failed = Promise.all(pending.map((promise) => rejectsWith(promise, 'CLOSED', 'none')))
  await arrived.promise
  client.close()
  await failed
  await rejectsWith(client.put('k', 'v'), 'CLOSED', 'none')
})

test('connect() refuses invalid options', () => {
  const endpoints = ['http://127.0.0.1:1']
  assert.throws(() => connect({ endpoints: [] }), { code: 'BAD_CONFIG' })
  for (const endpoint of ['ftp://x', 'localhost:7070', '', undefined, 'http://x/?a=b', 'http://x/#part']) {
    assert.throws(() => connect({ endpoints: [endpoint as string] }), { code: 'BAD_CONFIG' }, endpoint)
  }
  assert.throws(() => connect({ endpoints, timeoutMs: 0 }), { code: 'BAD_CONFIG' })
  assert.throws(() => connect({ endpoints, attemptsMax: 0 }), { code: 'BAD_CONFIG' })
})

test('The client imports no server code, and no package that its build does not include', () => {
  const root = join(import.meta.dirname, '..', '..', 'src')
  const seen = new Set<string>()
  const foreign: string[] = []
  const visit = (file: string): void => {
    if (seen.has(file)) return
    seen.add(file)
    const imports = readFileSync(file, 'utf8').matchAll(/^(?:import|export)\s(?!type )[^'"]*?from\s+'([^']+)'/gm)
    for (const [, target] of imports) {
      if (target!.startsWith('.')) visit(join(dirname(file), target!))
      else if (!target!.startsWith('node:')) foreign.push(target!)
    }
  }
  visit(join(root, 'client', 'connect.ts'))
  // The build includes the one function of it that reads a byte order mark.
  assert.deepEqual(foreign, ['@exodus/bytes/encoding-lite.js'])
  assert.ok(seen.size > 8)
  const ofServer = /^\/(os(?!\/(real-time|text)\.ts$)|server|threads|node)\//
  assert.ok([...seen].every((file) => !ofServer.test(file.slice(root.length))))
})

test('An invalid request rejects only its own call (slow)', async () => {
  await using fixture = await Fixture.start(1, { timeoutMs: 200 })
  const { client } = fixture
  const good = client.put('good', 'value')
  await rejectsWith(client.put('bad', undefined as never), 'BAD_REQUEST', 'none')
  await rejectsWith(client.put('bad', Number.NaN), 'BAD_REQUEST', 'none')
  await rejectsWith(client.put('bad', 'half \ud800'), 'BAD_REQUEST', 'none')
  await rejectsWith(client.put([1] as never, 'value'), 'BAD_KEY', 'none')
  const signal = new AbortController() as unknown as AbortSignal
  for (const w of ['all', undefined] as const) {
    const options = w === undefined ? { signal } : { signal, w }
    await rejectsWith(client.put('bad', 'value', options), 'BAD_REQUEST', 'none')
  }
  await rejectsWith(
    client.put('bad', 'value', { contentType: 'text/plain\n', ifNoneMatch: '*' }),
    'BAD_REQUEST',
    'none',
  )
  await good
  // After the deadline of the last call, nothing is left that could reject.
  await delay(300)
  assert.equal(textOf((await client.get('good'))?.value), 'value')
})

test('Client sends typed arrays, views and buffers as the bytes that they cover', async () => {
  await using fixture = await Fixture.start(2)
  const { client } = fixture
  const floats = new Float32Array([0.25, -1.5, 3.75])
  const wanted = Buffer.from(floats.buffer.slice(0))
  const forms = [floats, new Uint16Array(floats.buffer), new DataView(floats.buffer), floats.buffer]
  for (const form of forms) {
    await client.put('one', form)
    await Promise.all([client.put('two', form), client.put(form, 'by its bytes')])
    await client.put('three', form, { w: 'all' })
    await client.batch([{ op: 'put', key: 'four', value: form }])
    await client.resolve('five', () => form)
    for (const key of ['one', 'two', 'three', 'four', 'five']) {
      assert.deepEqual(Buffer.from((await client.get(key))!.value), wanted, `${form.constructor.name} ${key}`)
    }
    const [got] = await client.batch([{ op: 'get', key: form }])
    assert.equal(textOf(got?.entry?.value), 'by its bytes')
    assert.equal(textOf((await client.get(wanted))?.value), 'by its bytes')
    const listed = await Array.fromAsync(client.list({ prefix: form }))
    assert.deepEqual(
      listed.map(({ keyBytes }) => Buffer.from(keyBytes)),
      [wanted],
    )
    await client.delete(form)
    assert.equal(await client.get(wanted), undefined)
  }
})

test('The caller may reuse the buffer of a key as soon as a client call has returned', async () => {
  await using fixture = await Fixture.start(1)
  const { client } = fixture
  const key = Buffer.from('key 0')
  const puts = [0, 1, 2].map((index) => {
    key[4] = 0x30 + index
    return client.put(key, `value ${index}`)
  })
  const update = client.resolve(key, async ([held]) => `${held}, updated`)
  key.fill(0)
  await Promise.all(puts)
  await update
  for (const index of [0, 1]) assert.equal(textOf((await client.get(`key ${index}`))?.value), `value ${index}`)
  assert.match(textOf((await client.get('key 2'))?.value)!, /, updated$|^value 2$/)
  assert.equal(await client.get(key), undefined)
})

test('Client prepends the path of the endpoint to every request', async () => {
  await using server = await FakeServer.start()
  const paths: string[] = []
  server.intercept = ({ path }, response) => {
    paths.push(path)
    response.writeHead(204).end()
    return true
  }
  for (const prefix of ['/some/prefix', '/some/prefix/']) {
    await using client = connect({ endpoints: [server.origin + prefix] })
    await client.put('k', 'v', { w: 'all' })
    await client.deleteBucket('b')
  }
  const wanted = ['/some/prefix/v1/kv/default/k', '/some/prefix/v1/buckets/b']
  assert.deepEqual(paths, [...wanted, ...wanted])
})

test('Client accepts fractional timeouts and TTLs', async () => {
  await using fixture = await Fixture.start(1, { timeoutMs: 20_000.5 })
  const { client } = fixture
  for (const timeoutMs of [1.1 * 3000, 599_999.7, undefined]) {
    const options = timeoutMs === undefined ? {} : { timeoutMs }
    await client.put('k', 'v', { ...options, ttlMs: 3_600_000 / 7 })
    await client.put('k', 'v', { ...options, ttlMs: 3_600_000 / 7, w: 'all' })
    await client.get('k', { ...options, r: 'one' })
    await client.batch([{ op: 'put', key: 'k', value: 'v', ttlMs: 3_600_000 / 7 }], options)
    await client.resolve('k', () => 'w', options)
    await client.delete('k', options)
  }
  for (const { path } of fixture.servers.flatMap(({ requests }) => requests)) assert.doesNotMatch(path, /=\d*\.\d/)
  for (const wrong of [0, -3, Number.NaN, 600_001, '5000']) {
    const options = { timeoutMs: wrong as number }
    await rejectsWith(client.get('k', { ...options, r: 'one' }), 'BAD_TIMEOUT', 'none')
    await rejectsWith(
      client.resolve('k', () => 'w', options),
      'BAD_TIMEOUT',
      'none',
    )
    assert.throws(() => connect({ endpoints: ['http://x'], ...options }), { code: 'BAD_CONFIG' })
  }
})

test('Client refuses an unknown option, suggests the right name and sends nothing', async () => {
  await using fixture = await Fixture.start(1)
  const unknown = (options: object): object => options
  const refused = (promise: Promise<unknown>, message: RegExp) =>
    assert.rejects(promise, { code: 'BAD_REQUEST', outcome: 'none', message })
  await refused(fixture.client.put('k', 'v', unknown({ ttl: 1 })), /'ttl'; use 'ttlMs' instead/)
  await refused(fixture.client.get('k', unknown({ deadline: 1 })), /'deadline'; use 'timeoutMs' instead/)
  await refused(fixture.client.delete('k', unknown({ ifmatch: '*' })), /did you mean 'ifMatch'/)
  assert.throws(() => connect({ endpoints: [], ...unknown({ timeoutMz: 5 }) }), {
    code: 'BAD_CONFIG',
    message: /did you mean 'timeoutMs'/,
  })
  assert.equal(fixture.requests, 0)
})

test('connect() takes endpoints as its first argument, and then options as its second', async () => {
  await using server = await FakeServer.start()
  for (const endpoints of [server.origin, new URL(server.origin), [server.origin]]) {
    await using client = connect(endpoints, { token: 'mine' })
    await client.put('a', 'b')
    assert.equal(server.requests.pop()!.headers.authorization, 'Bearer mine')
  }
})

test('Calls about buckets take a time limit and a signal', async () => {
  await using server = await FakeServer.start()
  server.intercept = () => true
  await using client = connect(server.origin, { timeoutMs: 600_000 })
  for (const [code, options] of [
    ['TIMEOUT', { timeoutMs: 10 }],
    ['ABORTED', { signal: AbortSignal.abort() }],
  ] as const) {
    await assert.rejects(client.putBucket('a', {}, options), { code })
    await assert.rejects(client.deleteBucket('a', options), { code })
    await assert.rejects(client.buckets(options), { code })
  }
})
