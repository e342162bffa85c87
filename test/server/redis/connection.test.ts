/** Order, pauses and memory of a Redis connection. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { getHeapStatistics, setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { SunwiseError } from '../../../src/base/errors.ts'
import { pauseMsMin } from '../../../src/base/pause-monitor.ts'
import { ConnectionLimits, Limits } from '../../../src/config.ts'
import { textOf } from '../../../src/model/redis/binary-text.ts'
import { Caller } from '../../../src/server/auth/caller.ts'
import { Connection } from '../../../src/server/connection.ts'
import { stuckMs } from '../../../src/server/redis/connection.ts'
import { RespRequestParser } from '../../../src/server/redis/request-parser.ts'
import { Scheduler } from '../../../src/server/scheduler.ts'
import { commandText, type Resp, type RespClient } from '../../support/redis.ts'
import { until, untilSteady, within } from '../../support/wait.ts'
import { budgetBytes, RedisHarness } from './redis-harness.ts'

/** Sends commands in one write, and returns their replies. */
function pipeline(client: RespClient, ...lines: string[]): Promise<Resp[]> {
  client.write(lines.map((line) => commandText(line.split(' '))).join(''))
  return Promise.all(lines.map(() => client.next()))
}

function heapBytes(): number {
  setFlagsFromString('--expose-gc')
  runInNewContext('gc')()
  return getHeapStatistics().used_heap_size
}

const errorIn = (reply: Resp | undefined): string => (reply as { error: string }).error

test('Redis connection: slots run concurrently, one slot in order, and replies stay in order', async () => {
  await using harness = await RedisHarness.start()
  using client = await harness.connect()
  const held: (() => void)[] = []
  harness.held = held
  const replies = pipeline(client, 'SET {a}1 x', 'SET b y', 'RENAME {a}1 {a}2', 'GET {a}2', 'GET c', 'MGET b {a}2')
  await until('the writes of both slots start', () => held.length >= 2)
  await untilSteady('no further write starts', () => held.length + 1)
  assert.equal(held.length, 2)
  harness.held = undefined
  for (const run of held.reverse()) run()
  assert.deepEqual(await replies, ['OK', 'OK', 'OK', 'x', null, ['y', 'x']])
})

test('Redis connection: a pipeline on one key is one request', async () => {
  await using harness = await RedisHarness.start()
  using client = await harness.connect()
  assert.deepEqual(await pipeline(client, 'INCR n', 'INCR n', 'GET n', 'INCR n'), [1, 2, '2', 3])
  assert.equal(harness.writes, 1)
})

test('Redis connection: an error says whether the write may have applied', async () => {
  await using harness = await RedisHarness.start()
  harness.bucket.nonAtomicMulti = true
  using client = await harness.connect()
  harness.held = []
  const replies = pipeline(client, 'SET a 1', 'SET b 1', 'SET c 1', 'MSET a 1 b 1')
  for (const code of ['TIMEOUT', 'OVERLOADED', 'DISK_FULL', undefined, 'OVERLOADED'] as const) {
    await until('a write starts', () => harness.held!.length > 0)
    harness.held.shift()!(code && new SunwiseError(code, 'No'))
  }
  assert.deepEqual(
    (await replies).map((reply) => errorIn(reply).split(' ')[0]),
    ['UNKNOWN', 'TRYAGAIN', 'OOM', 'UNKNOWN'],
  )
})

test('Redis connection: a client that closes its side still gets its replies', async () => {
  await using harness = await RedisHarness.start()
  using client = await harness.connect()
  client.socket.end('SET a 1\r\nGET a\r\n')
  assert.deepEqual([await client.next(), await client.next()], ['OK', '1'])
  await within('the connection closes', client.closed)
})

test('Redis connection: writes outlast a short pause, but after a long one they are refused or dropped', async () => {
  await using harness = await RedisHarness.start()
  using closes = await harness.connect()
  using gone = await harness.connect()
  using waits = await harness.connect()
  for (const client of [closes, gone, waits]) await client.call('GET', 'a')
  closes.socket.end('SET closes 1\r\n')
  const reply = waits.call('SET', 'waits', 1)
  harness.offsetMs += 2 * pauseMsMin
  assert.equal(await reply, 'OK')
  await within('the connection closes', closes.closed)
  gone.socket.end('SET gone 1\r\n')
  const late = pipeline(waits, 'SET late 1', 'GET waits')
  harness.offsetMs += Limits.timeoutMsDefault
  await within('the connection closes', gone.closed)
  assert.match(errorIn((await late)[0]), /^TRYAGAIN The node was paused/)
  assert.equal((await late)[1], '1')
  assert.deepEqual([...harness.contents.keys()].sort(), ['closes', 'waits'])
  assert.equal(await waits.call('SET', 'later', 1), 'OK')
})

test('Redis connection: a client may send a long pipeline before it reads (slow)', async () => {
  await using harness = await RedisHarness.start()
  using client = await harness.connect()
  await client.call('SET', 'k', 'x'.repeat(100))
  client.socket.pause()
  await new Promise((resolve) => client.socket.write(`${'GET k\r\n'.repeat(30_000)}SET last 1\r\n`, resolve))
  await until('all commands have run', () => harness.contents.has('last'))
  client.socket.resume()
  for (let count = 0; count < 30_000; count++) assert.equal(((await client.next()) as string).length, 100)
})

test('Redis connection: clients that never read stay within the budget, and are closed in the end (slow)', async () => {
  await using harness = await RedisHarness.start()
  const { responses } = harness.admission
  using other = await harness.connect()
  await other.call('SET', 'k', 'x'.repeat(500_000))
  const slow = await Promise.all([1, 2, 3, 4].map(() => harness.connect()))
  for (const client of slow) client.socket.pause().write('GET k\r\n'.repeat(20_000))
  await until('the replies pile up', () => responses.used > budgetBytes / 2)
  await untilSteady('the server stops', () => responses.used)
  assert.ok(responses.used > budgetBytes / 2 && responses.used <= budgetBytes + 1_000_000, `${responses.used}`)
  assert.equal(await other.call('STRLEN', 'k'), 500_000)
  harness.offsetMs += 2 * stuckMs
  await until('they are closed', () => harness.listener.connectionCount === 1)
  assert.equal(responses.used, 0)
  for (const client of slow) client.close()
})

test('Redis connection: an endless pipeline behind slow writes stays in the socket (slow)', async () => {
  await using harness = await RedisHarness.start()
  using client = await harness.connect()
  harness.held = []
  client.write(`SET k ${'x'.repeat(1000)}\r\n`.repeat(40_000))
  await untilSteady('the server stops reading', () => harness.listener.arrivals)
  assert.ok(harness.listener.arrivals < 20, `${harness.listener.arrivals} reads`)
})

test('Redis connection: slow writes on many connections stay within the budget, and all succeed (slow)', async () => {
  await using harness = await RedisHarness.start()
  await using open = new AsyncDisposableStack()
  const clients = await Promise.all(Array.from({ length: 40 }, async () => open.use(await harness.connect())))
  const held: (() => void)[] = []
  harness.held = held
  const lines = Array.from({ length: 10 }, (_, at) => `SET ${at} ${'x'.repeat(40_000)}`)
  const replies = Promise.all(clients.map((client) => pipeline(client, ...lines)))
  await until('writes start', () => held.length >= clients.length)
  await untilSteady('no more writes start', () => held.length)
  assert.ok(held.length * 40_000 <= budgetBytes, `${held.length} writes`)
  harness.held = undefined
  for (const run of held) run()
  assert.deepEqual(new Set((await replies).flat()), new Set(['OK']))
})

test('Redis connection: large commands that never end stay within the budget (slow)', async () => {
  await using harness = await RedisHarness.start()
  const { bodies } = harness.admission
  using first = await harness.connect()
  using second = await harness.connect()
  const begun = `*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$16000000\r\n${'x'.repeat(6_000_000)}`
  first.write(begun)
  await until('the first has arrived', () => bodies.used > 6_000_000)
  second.write(begun)
  await until('the second is exempt', () => bodies.exemptUsers.size === 1)
  using third = await harness.connect()
  third.write(begun)
  await until('the third waits', () => bodies.begun.hasWaiting(''))
  assert.ok(bodies.used <= budgetBytes)
  assert.match(errorIn(await third.next()), /^TRYAGAIN The request waited/)
  first.close()
  second.close()
  await until('the memory is free', () => bodies.used === 0)
})

test('Redis connection: pipelined commands on one key do not share the limits of one command', async () => {
  await using harness = await RedisHarness.start()
  using client = await harness.connect()
  await client.call('SETRANGE', 'k', 999_999, 'x')
  // Small replies let the pipeline grow.
  await pipeline(client, ...Array(100).fill('STRLEN none'))
  const lines = ['APPEND k y', ...Array(80).fill('STRLEN k'), 'DEL k', 'STRLEN k']
  assert.deepEqual(await pipeline(client, ...lines), [...Array(81).fill(1_000_001), 1, 0])
  await client.call('SETRANGE', '{a}k', 999_999, 'x')
  const reads = await pipeline(client, 'SET {a}other 1', ...Array(80).fill('STRLEN {a}k'))
  assert.deepEqual(reads, ['OK', ...Array(80).fill(1_000_000)])
})

test('Redis connection: MSET says that it is incomplete if a later part of one slot is refused', async () => {
  await using harness = await RedisHarness.start()
  harness.bucket.nonAtomicMulti = true
  using client = await harness.connect()
  harness.held = []
  const reply = client.call('MSET', ...Array.from({ length: 300 }, (_, at) => [`{a}${at}`, 'v']).flat())
  for (const error of [undefined, new SunwiseError('OVERLOADED', 'No')]) {
    await until('a part starts', () => harness.held!.length > 0)
    harness.held.shift()!(error)
  }
  assert.match(errorIn(await reply), /^UNKNOWN /)
})

/** Returns the most time that reads take in one iteration of the event loop, until `work` has ended. */
async function longestIterationMs(harness: RedisHarness, work: Promise<unknown>): Promise<number> {
  let longestMs = 0
  let seenMs = 0
  const observe = (): void => {
    longestMs = Math.max(longestMs, harness.offsetMs - seenMs)
    seenMs = harness.offsetMs
    next = setImmediate(observe)
  }
  let next = setImmediate(observe)
  await work
  await new Promise(setImmediate)
  clearImmediate(next)
  return longestMs
}

for (const [where, head, tail] of [
  ['a pipeline', [], []],
  ['a slot queue', ['SET {a} 1'], []],
  ['a transaction', ['MULTI', 'GET b'], ['EXEC']],
] as const) {
  test(`Redis connection: slow reads in ${where} let the thread do other work`, async () => {
    await using harness = await RedisHarness.start()
    using client = await harness.connect()
    harness.bucket.nonAtomicMulti = true
    harness.readMs = 10
    const replies = pipeline(client, ...head, ...Array.from({ length: 15 }, (_, at) => `GET {a}${at}`), ...tail)
    const longestMs = await longestIterationMs(harness, replies)
    assert.ok(harness.offsetMs >= 150 && longestMs <= 40, `${longestMs} ms at a time`)
  })
}

test('Redis connection: slow reads on many connections let the thread do other work', async () => {
  await using harness = await RedisHarness.start()
  await using held = new AsyncDisposableStack()
  const clients = await Promise.all(Array.from({ length: 20 }, async () => held.use(await harness.connect())))
  harness.readMs = 10
  // A command that names its key twice ends in a promise.
  const lines = ['GET a', ...Array(5).fill('SINTERCARD 2 b b')]
  const longestMs = await longestIterationMs(harness, Promise.all(clients.map((each) => pipeline(each, ...lines))))
  assert.ok(longestMs <= 40, `${longestMs} ms at a time`)
})

test('Redis connection: EXEC that arrives in a long pause applies nothing, and ends its transaction', async () => {
  await using harness = await RedisHarness.start()
  using client = await harness.connect()
  await pipeline(client, 'MULTI', 'SET late 1')
  const late = pipeline(client, 'EXEC', 'GET late')
  harness.offsetMs += Limits.timeoutMsDefault
  assert.match(errorIn((await late)[0]), /^EXECABORT /)
  assert.equal((await late)[1], null)
})

test('Redis connection: the replies to writes are limited too', async () => {
  await using harness = await RedisHarness.start()
  const { responses } = harness.admission
  using client = await harness.connect()
  await client.call('SETRANGE', 'k', 999_999, 'x')
  await pipeline(client, ...Array(100).fill('STRLEN none'))
  responses.reserve('', budgetBytes)
  assert.equal(((await client.call('GETEX', 'k')) as string).length, 1_000_000)
  harness.admission.buffers.reserve('', harness.admission.buffers.max - 1000)
  assert.match(errorIn(await client.call('GETEX', 'k')), /^UNKNOWN The command has run/)
  assert.match(errorIn((await pipeline(client, 'MULTI', 'GETEX k', 'EXEC'))[2]), /^UNKNOWN The command has run/)
  assert.match(errorIn((await pipeline(client, 'MULTI', 'GET k', 'EXEC'))[2]), /^TRYAGAIN Too many large replies/)
  assert.equal(await client.call('DEL', 'k'), 1)
})

test('Redis connection: a bug of the parser closes only its connection, although the close parses again', async (t) => {
  await using harness = await RedisHarness.start()
  using victim = await harness.connect()
  using other = await harness.connect()
  const { next } = RespRequestParser.prototype
  let throws = 0
  t.mock.method(
    RespRequestParser.prototype,
    'next',
    function (this: RespRequestParser, ...args: Parameters<typeof next>) {
      if (args[0].includes('poison')) throw new TypeError(`bug ${++throws}`)
      return next.apply(this, args)
    },
  )
  await assert.rejects(victim.call('SET', 'k', 'poison'), /closed/)
  await until('the connection is gone', () => harness.listener.connectionCount === 1)
  assert.deepEqual([await other.call('GET', 'k'), throws], [null, 2])
  other.close()
  await until('its input is released', () => harness.admission.buffers.used === 0)
})

test('Redis connection: a bug in the handler of an event or a tick closes only its connection (slow)', async (t) => {
  await using harness = await RedisHarness.start()
  using other = await harness.connect()
  await other.call('PING')
  const fail = (): never => {
    throw new TypeError('a bug')
  }
  using receiving = await harness.connect()
  await receiving.call('PING')
  t.mock.method(Scheduler.prototype, 'serve', fail, { times: 1 })
  receiving.write('PING\r\n')
  await within('the connection closes', receiving.closed)
  assert.equal(await other.call('PING'), 'PONG')
  // The oldest connection gets its tick first.
  using later = await harness.connect()
  t.mock.method(Connection.prototype, 'tick', fail, { times: 1 })
  await within('the connection closes', other.closed)
  assert.equal(await later.call('PING'), 'PONG')
})

test('Redis connection: a client without a login is closed after a few commands', async () => {
  await using harness = await RedisHarness.start()
  harness.authenticator.anonymous = undefined
  using client = await harness.connect()
  client.write(`PING ${'x'.repeat(10_000)}\r\n`.repeat(3000))
  for (let count = 0; count < ConnectionLimits.unauthenticatedRequestsMax; count++) await client.next()
  assert.match(errorIn(await client.next()), /^NOAUTH Too many commands/)
  await within('the connection closes', client.closed)
})

test('Redis connection: a stop ends a busy connection, and every applied write has its reply (slow)', async () => {
  await using harness = await RedisHarness.start()
  using client = await harness.connect()
  let acknowledged = 0
  const count = async (): Promise<void> => {
    for (;;) acknowledged = (await client.call('INCR', 'n')) as number
  }
  // One write is always in progress.
  harness.held = []
  const timer = setInterval(() => harness.held!.shift()?.(), 20)
  const counting = Promise.allSettled([count(), delay(30).then(count), delay(50).then(count)])
  const startMs = performance.now()
  await harness.listener.drain(15_000)
  clearInterval(timer)
  await counting
  assert.ok(performance.now() - startMs < 15_000, 'The connection ends before it is cut')
  assert.deepEqual([harness.held, textOf(harness.contents.get('n')!.value)], [[], String(acknowledged)])
})

test('Redis connection: queued commands do not keep the input alive that arrived with them (slow)', async () => {
  await using harness = await RedisHarness.start()
  using client = await harness.connect()
  await client.call('MULTI')
  const before = heapBytes()
  for (let count = 0; count < 200; count++) {
    client.write(`ECHO ${'x'.repeat(20)}\n${' '.repeat(60_000)}\n`)
    assert.equal(await client.next(), 'QUEUED')
  }
  assert.ok(heapBytes() - before < 6_000_000)
})

test('Redis connection: a few empty lines are skipped, and more close the connection', async () => {
  await using harness = await RedisHarness.start()
  for (const empty of ['\n', ' \r\n', '*0\r\n']) {
    using client = await harness.connect()
    client.write(
      `${empty.repeat(ConnectionLimits.emptyLinesMax)}PING\r\n`.repeat(2) +
        empty.repeat(ConnectionLimits.emptyLinesMax + 1),
    )
    assert.deepEqual([await client.next(), await client.next()], ['PONG', 'PONG'])
    assert.match(errorIn(await client.next()), /too many empty lines/)
    await within('the connection closes', client.closed)
  }
})

test('Redis connection: commands do not extend the time for a login (slow)', async () => {
  await using harness = await RedisHarness.start()
  harness.authenticator.anonymous = undefined
  using client = await harness.connect()
  for (let half = 0; half < 2; half++) {
    assert.match(errorIn(await client.call('GET', 'k')), /^NOAUTH/)
    harness.offsetMs += ConnectionLimits.loginMs / 2
  }
  await within('the connection closes', client.closed, { limitMs: stuckMs / 2 })
})

test('Redis connection: idle transactions of one user leave memory for those of another (slow)', async () => {
  await using harness = await RedisHarness.start()
  await using held = new AsyncDisposableStack()
  const queue = async (name: string): Promise<Resp> => {
    harness.authenticator.anonymous = new Caller({ name, role: 'write', buckets: undefined })
    const client = held.use(await harness.connect())
    return (await pipeline(client, 'MULTI', `SET k ${'x'.repeat(100_000)}`))[1]!
  }
  while (harness.admission.bodies.exemptUsers.size === 0) await queue('mallory')
  assert.ok(harness.admission.bodies.used > 0.7 * budgetBytes)
  for (let count = 0; count < 10; count++) assert.equal(await queue('alice'), 'QUEUED')
})
