/** What happens to the commands of a client that closes its connection without waiting for replies. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect, type Socket } from 'node:net'
import { mock, test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { connect as connectSecurely } from 'node:tls'
import { SunwiseError } from '../../../src/base/errors.ts'
import { pauseMsMin } from '../../../src/base/pause-monitor.ts'
import { Limits, RedisLimits } from '../../../src/config.ts'
import type { VerifyCallback } from '../../../src/server/auth/authenticator.ts'
import { Caller } from '../../../src/server/auth/caller.ts'
import { RedisServerConnection } from '../../../src/server/redis/connection.ts'
import type { ServerCertificate } from '../../../src/server/tls-acceptor.ts'
import { createCertificate, pemOf } from '../../support/certificates.ts'
import { commandText, RespClient } from '../../support/redis.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { until, within } from '../../support/wait.ts'
import { refusalsIn } from '../counted-refusals.ts'
import { numbered } from './commands/fixture.ts'
import { RedisHarness } from './redis-harness.ts'

const textOf = (lines: readonly string[]): string => lines.map((line) => commandText(line.split(' '))).join('')
const increments = (count: number): string[] => numbered('HINCRBY k', count).map((start) => `${start} f 1`)

/** Starts a server that sees no pause until `pause` is called, neither by a busy machine nor by its `offsetMs`. */
async function start(certificate?: ServerCertificate): Promise<RedisHarness> {
  const harness = new RedisHarness()
  harness.pauses.pausedMs = () => 0
  harness.port = (await harness.listener.listen({ host: '127.0.0.1', port: 0, certificate })).port
  return harness
}

const shortMs = 2 * pauseMsMin

/** By default, the pause outlasts the time limit of a closed connection. */
function pause(harness: RedisHarness, durationMs = Limits.timeoutMsDefault + 1): void {
  const sumMs = harness.pauses.pausedMs(0) + durationMs
  harness.pauses.pausedMs = () => sumMs
  harness.offsetMs += durationMs
}

/** Starts a server that holds its writes back, and sends commands until the first write has arrived. */
async function begin(lines: readonly string[], prepare?: (harness: RedisHarness) => void) {
  const harness = await start()
  harness.bucket.nonAtomicMulti = true
  Object.assign(harness.bucket, { name: 'strong' })
  prepare?.(harness)
  const client = await harness.connect()
  harness.held = []
  client.write(textOf(lines))
  await until('the first write starts', () => harness.writes > 0)
  return { harness, client, refusals: refusalsIn(harness.counterMemory) }
}

/** Runs `act`, and waits until a connection of the server has handled the event that it causes. */
async function noticed(handler: 'onEnd' | 'onError', act: () => void): Promise<void> {
  const spied = mock.method(RedisServerConnection.prototype as unknown as Record<typeof handler, () => void>, handler)
  act()
  await until('the server notices', () => spied.mock.callCount() > 0).finally(() => spied.mock.restore())
}

const reset = (socket: Socket): Promise<void> => noticed('onError', () => socket.resetAndDestroy())

/** Resets a connection, and then pauses the server, which therefore drops the commands. */
async function abandon(harness: RedisHarness, client: RespClient): Promise<void> {
  await reset(client.socket)
  pause(harness)
}

const tagged = (count: number): string[] => numbered('SET {t}', count).map((start) => `${start} v`)

async function release(harness: RedisHarness, error?: SunwiseError): Promise<void> {
  const held = harness.held!
  harness.held = undefined
  for (const run of held) run(error)
  const { requests, bodies, buffers, connections } = harness.admission
  await until(
    'all work has ended',
    () =>
      harness.listener.lastingRequests +
        harness.listener.connectionCount +
        requests.used +
        bodies.used +
        buffers.used +
        connections.used ===
      0,
  )
  await setImmediate()
}

const closes: Record<string, (socket: Socket) => Promise<void>> = {
  'a reset': reset,
  'a full close': (socket) => noticed('onEnd', () => socket.destroy()),
  'a half-close': (socket) => noticed('onEnd', () => socket.end()),
}

for (const [name, close] of Object.entries(closes)) {
  test(`Closed connection: after ${name}, all complete commands run in their order`, async () => {
    const rest = ['GET {t}0', 'MULTI', 'INCR n', 'INCR n', 'EXEC', 'MSET a 1 b 2', 'SELECT 1', 'SET n last']
    const { harness, client, refusals } = await begin([...tagged(300), ...rest, 'MULTI', 'SET unfinished 1'])
    await using _ = harness
    await close(client.socket)
    await release(harness)
    assert.deepEqual([...harness.contents.keys()], [...numbered('{t}', 300), 'n', 'a', 'b'])
    assert.equal(Buffer.from(harness.contents.get('n')!.value).toString(), 'last')
    assert.deepEqual(refusals(), {})
  })

  test(`Closed connection: a short pause before or after ${name} drops nothing`, async () => {
    for (const isBefore of [true, false]) {
      const { harness, client, refusals } = await begin(tagged(30))
      await using _ = harness
      const closing = close(client.socket)
      if (!isBefore) await closing
      pause(harness, shortMs)
      await closing
      await release(harness)
      assert.deepEqual([harness.contents.size, refusals()], [30, {}])
    }
  })

  test(`Closed connection: after ${name} and a long pause, the rest is dropped and counted`, async () => {
    const { harness, client, refusals } = await begin(tagged(300))
    await using _ = harness
    await close(client.socket)
    pause(harness)
    await release(harness)
    assert.deepEqual([harness.contents.size, refusals()], [1, { 'dropped SET strong': 299 }])
  })
}

test('Closed connection: commands behind AUTH run if the login succeeds after the close, and only then', async () => {
  for (const isValid of [true, false]) {
    await using harness = await start()
    let verified: VerifyCallback | undefined
    const verify = (_secret: unknown, _address: unknown, done: VerifyCallback): void => {
      verified = done
    }
    Object.assign(harness.authenticator, { anonymous: undefined, verify })
    const client = await harness.connect()
    harness.held = []
    client.write(textOf(['AUTH ada secret', ...tagged(300)]))
    await until('the login starts', () => verified !== undefined)
    await reset(client.socket)
    if (isValid) verified!(undefined, new Caller({ name: 'ada', role: 'write', buckets: undefined }))
    else verified!(new SunwiseError('UNAUTHENTICATED', 'No'), undefined)
    await release(harness)
    assert.deepEqual([harness.contents.size, harness.admission.unauthenticated.count], [isValid ? 300 : 0, 0])
  }
})

test('Closed connection: many clients that connect, write and close during a pause are all served', async () => {
  await using harness = await start()
  const sockets = numbered('', 30).map(() => connect(harness.port, '127.0.0.1').on('error', () => {}))
  for (const socket of sockets) socket.write('INCRBYFLOAT n 1\r\n', () => socket.destroy())
  pause(harness, shortMs)
  await until('all have counted', () => String(Buffer.from(harness.contents.get('n')?.value ?? [])) === '30')
})

test('Closed connection: the time limit counts from the start of the pause in which the client closed', async () => {
  const { harness, client, refusals } = await begin(tagged(300))
  await using _ = harness
  const closing = reset(client.socket)
  pause(harness, 0.6 * Limits.timeoutMsDefault)
  await closing
  harness.offsetMs += 0.6 * Limits.timeoutMsDefault
  await release(harness)
  assert.deepEqual([harness.contents.size, refusals()], [1, { 'dropped SET strong': 299 }])
})

test('Closed connection: a reset during a long pause drops the commands that were read before it', async () => {
  const { harness, client, refusals } = await begin(tagged(300))
  await using _ = harness
  await noticed('onError', () => {
    client.socket.resetAndDestroy()
    pause(harness)
  })
  await release(harness)
  assert.deepEqual([harness.contents.size, refusals()], [1, { 'dropped SET strong': 299 }])
})

test('Closed connection: nothing runs behind QUIT', async () => {
  const { harness, client, refusals } = await begin([...tagged(3), 'QUIT', 'SET after 1'])
  await using _ = harness
  await reset(client.socket)
  await release(harness)
  assert.deepEqual([[...harness.contents.keys()], refusals()], [numbered('{t}', 3), {}])
})

test('Closed connection: commands continue after a reset under TLS (slow)', async () => {
  const { ca, ...pem } = pemOf(await createCertificate(temporaryDirectory(), 'node'))
  await using harness = await start({ ...pem, hostNames: [] })
  const socket = connect(harness.port, '127.0.0.1')
  using client = new RespClient(connectSecurely({ socket, host: '127.0.0.1', ca }))
  await once(client.socket, 'secureConnect')
  harness.held = []
  client.write(textOf(tagged(300)))
  await until('the first write starts', () => harness.writes > 0)
  await reset(socket)
  await release(harness)
  assert.equal(harness.contents.size, 300)
})

test('Closed connection: the time limit ends it, also while the store does not respond (slow)', async () => {
  const { harness, client, refusals } = await begin(tagged(300))
  await using _ = harness
  await reset(client.socket)
  const { connections, buffers } = harness.admission
  assert.ok(connections.used === 1 && buffers.used > 0, 'The connection stays in the budgets')
  harness.offsetMs += Limits.timeoutMsDefault
  await until('the connection is released', () => harness.listener.connectionCount + connections.used === 0)
  await release(harness)
  assert.deepEqual([harness.contents.size, refusals()], [1, { 'dropped SET strong': 299 }])
})

test('Closed connection: the time limit counts from the close, although only a reply shows it', async () => {
  const { harness, client, refusals } = await begin(tagged(300))
  await using _ = harness
  await noticed('onEnd', () => client.close())
  harness.offsetMs += Limits.timeoutMsDefault
  let timer: NodeJS.Timeout | undefined
  await noticed('onError', () => {
    timer = setInterval(() => harness.held!.shift()?.(), 1)
  }).finally(() => clearInterval(timer))
  await release(harness)
  assert.ok(harness.contents.size < 50, `${harness.contents.size} writes`)
  assert.deepEqual(refusals(), { 'dropped SET strong': 300 - harness.contents.size })
})

test('Closed connection: a client that still reads outlasts the time limit, and a short pause', async () => {
  const { harness, client, refusals } = await begin(tagged(10))
  await using _ = harness
  await noticed('onEnd', () => client.socket.end())
  for (let count = 0; count < 10; count++) {
    await until('the next write starts', () => harness.held!.length > 0)
    harness.offsetMs += Limits.timeoutMsDefault / 2
    if (count === 5) pause(harness, shortMs)
    harness.held!.pop()!()
    assert.equal(await client.next(), 'OK')
  }
  await within('the connection closes', client.closed)
  assert.deepEqual(refusals(), {})
})

test('Closed connection: a node that stops runs its commands first, but only within the grace period', async () => {
  for (const [graceMs, keys] of [
    [10_000, 300],
    [0, 0],
  ] as const) {
    const { harness, client } = await begin(tagged(300))
    await reset(client.socket)
    const keysAtStop = harness.listener.drain(graceMs).then(() => harness.contents.size)
    await until('the port is closed', () => !harness.listener.isListening)
    if (graceMs === 0) await keysAtStop
    await release(harness)
    assert.deepEqual([await keysAtStop, harness.contents.size], [keys, Math.max(1, keys)])
  }
})

test('Closed connection: in a strong bucket, an EXEC that has begun is finished in its order', async () => {
  const { harness, client, refusals } = await begin(['MULTI', ...increments(50), 'SUBSCRIBE c', 'MSET a 1 b 2', 'EXEC'])
  await using _ = harness
  const { used } = harness.admission.bodies
  await reset(client.socket)
  assert.ok(used > 0)
  assert.equal(harness.admission.bodies.used, used, 'The commands stay in the budget')
  await release(harness)
  assert.deepEqual([...harness.contents.keys()], [...numbered('k', 50), 'a', 'b'])
  assert.deepEqual(refusals(), {})
})

test('Closed connection: after a long pause, an EXEC that has begun continues only in a strong bucket', async () => {
  const lines = ['MULTI', 'SET a 1', 'SELECT 1', 'SET b 1', 'GET b', 'SELECT 0', 'SET c 1', 'EXEC']
  const { harness, client, refusals } = await begin(lines, (harness) => {
    const available = { ...harness.bucket, consistency: 'available' }
    harness.findBucket = (name) => (name === 'db1' ? available : harness.bucket) as typeof harness.bucket
  })
  await using _ = harness
  await abandon(harness, client)
  await release(harness)
  assert.deepEqual([...harness.contents.keys()], ['a', 'c'])
  assert.deepEqual(refusals(), { 'dropped SET db1': 1 })
})

test('Closed connection: the rest of an EXEC is dropped beyond its time limit, in which pauses count', async () => {
  const wait = (harness: RedisHarness): void => {
    harness.offsetMs += RedisLimits.execMsMax
  }
  for (const pass of [(harness: RedisHarness) => pause(harness, RedisLimits.execMsMax), wait]) {
    const { harness, client, refusals } = await begin(['MULTI', ...increments(10), 'GET a', 'EXEC'])
    await using _ = harness
    await reset(client.socket)
    pass(harness)
    await release(harness)
    assert.deepEqual([...harness.contents.keys()], ['k0'])
    assert.deepEqual(refusals(), { 'dropped HINCRBY strong': 9 })
  }
})

test('Closed connection: a node that stops waits for an EXEC that has begun', async () => {
  const { harness, client } = await begin(['MULTI', ...increments(10), 'EXEC'])
  await reset(client.socket)
  const keysAtStop = harness.listener.drain(10_000).then(() => harness.contents.size)
  await until('the port is closed', () => !harness.listener.isListening)
  await release(harness)
  assert.equal(await keysAtStop, 10)
})

test('Closed connection: each waiting or unparsed write counts once, and no read does', async () => {
  const writes = numbered('SET {t}', 600).flatMap((start) => [`${start} v`, 'GET {t}'])
  const rest = ['NOSUCH a', 'MULTI', 'INCR a', 'INCR b', 'EXEC', 'SELECT 2', 'DEL a', 'MULTI', 'INCR c']
  const { harness, client, refusals } = await begin([...writes, ...rest])
  await using _ = harness
  await abandon(harness, client)
  await release(harness)
  assert.deepEqual(refusals(), { 'dropped SET strong': 599, 'dropped INCR strong': 2, 'dropped DEL db2': 1 })
})

test('Closed connection: the writes of a transaction count only if its EXEC was sent', async () => {
  for (const [rest, expected] of [
    [['SELECT 1', 'MULTI', 'INCR a', 'EXEC'], { 'dropped INCR db1': 1 }],
    [['MULTI', 'INCR a', 'DISCARD', 'MULTI', 'INCR a'], {}],
  ] as const) {
    const { harness, client, refusals } = await begin(['SET first 1', ...rest])
    await using _ = harness
    await abandon(harness, client)
    await release(harness)
    assert.deepEqual(refusals(), expected)
  }
})

test('Closed connection: the writes of a transaction that waits for its slot count once', async () => {
  const transaction = ['MULTI', 'INCR a', 'TTL a', 'INCR a', 'EXEC']
  const { harness, client, refusals } = await begin([...transaction, ...transaction, ...transaction, 'MULTI', 'DEL a'])
  await using _ = harness
  await abandon(harness, client)
  await release(harness)
  assert.deepEqual(refusals(), { 'dropped INCR strong': 4 })
})

test('Closed connection: writes that the store aborts count, as does the rest of a command across slots', async () => {
  const aborted = new SunwiseError('ABORTED', 'The client has gone', { outcome: 'none' })
  for (const [lines, error, expected] of [
    [['SET a 1'], aborted, { 'dropped SET strong': 1 }],
    [['MULTI', 'INCR a', 'GET a', 'INCR a', 'EXEC'], aborted, { 'dropped INCR strong': 2 }],
    [['MULTI', 'INCR a', 'TTL a', 'INCR a', 'EXEC'], aborted, { 'dropped INCR strong': 2 }],
    [[`MSET ${numbered('k', 200).join(' v ')} v`], undefined, { 'dropped MSET strong': 1 }],
  ] as const) {
    const { harness, client, refusals } = await begin(lines)
    await using _ = harness
    await abandon(harness, client)
    await release(harness, error)
    assert.deepEqual(refusals(), expected)
  }
})

test('Closed connection: nothing counts after all replies, or before a login', async () => {
  await using harness = await start()
  const client = await harness.connect()
  await client.call('SET', 'a', 1)
  await reset(client.socket)
  harness.authenticator.anonymous = undefined
  const stranger = await harness.connect()
  stranger.write('SET a 1\r\n'.repeat(1000))
  await stranger.next()
  stranger.close()
  await until('the server notices', () => harness.listener.connectionCount === 0)
  assert.deepEqual(refusalsIn(harness.counterMemory)(), {})
})
