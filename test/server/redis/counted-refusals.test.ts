/** Which errors of the Redis protocol the operator learns of, and under which command and reason. */
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { connect } from '../../../src/client/connect.ts'
import { Limits, RedisLimits } from '../../../src/config.ts'
import type { startListeningNode } from '../../../src/node/server.ts'
import { type CounterMemory, loadRecordersOf } from '../../../src/server/client-counters.ts'
import { type CountedRefusals, RefusalRing } from '../../../src/server/load/refusal-ring.ts'
import { succeed } from '../../cli/run-command.ts'
import { commandText, RespClient, startRedisServer } from '../../support/redis.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { patient, until } from '../../support/wait.ts'
import { errorOf, fieldsOf, numbered } from './commands/fixture.ts'
import { RedisHarness } from './redis-harness.ts'

/** A line is split at its spaces. */
type Command = string | readonly (string | number)[]

const argsOf = (command: Command) => (typeof command === 'string' ? command.split(' ') : command)
const script = (source: string, ...keys: string[]): Command => ['EVAL', source, keys.length, ...keys]
const transaction = (...commands: Command[]): Command[] => ['MULTI', ...commands, 'EXEC']
const large = 'x'.repeat(2 ** 20 + 1)

type Server = { readonly port: number; readonly counterMemory: CounterMemory }

/** Returns a function that returns the refusals since its last call, also if the node has collected them first. */
function collecting(t: TestContext, { counterMemory }: Server): () => CountedRefusals[] {
  const { mock } = t.mock.method(RefusalRing.prototype, 'read')
  return () => {
    const own = loadRecordersOf(counterMemory).inUse()
    for (const { refusals } of own) refusals.read()
    // The node of another test file may still run in this process, and read its rings.
    const isOwn = (ring: unknown): boolean =>
      own.some(({ refusals }) => refusals.buffer === (ring as RefusalRing).buffer)
    const counted = mock.calls.flatMap((call) => (isOwn(call.this) ? call.result! : []))
    mock.resetCalls()
    return counted
  }
}

/** Returns a function that sends commands as a pipeline, and returns the refusals that they have counted. */
function counting(t: TestContext, server: Server): (...commands: Command[]) => Promise<string[]> {
  const collect = collecting(t, server)
  return async (...commands) => {
    using client = await RespClient.connect(server.port)
    await Promise.all(commands.map((command) => client.call(...argsOf(command))))
    return collect().flatMap(({ command, reason, feature, count }) =>
      Array(count).fill(`${command}: ${reason}${feature ? ` (${feature})` : ''}`),
    )
  }
}

async function startNode(t: TestContext, options: Parameters<typeof startRedisServer>[0] = {}) {
  const server = await startRedisServer(options)
  t.after(() => server.close())
  const { port, address, node } = server as typeof server & Awaited<ReturnType<typeof startListeningNode>>
  return { port, address, counterMemory: node.metrics.counterMemory }
}

test('Redis refusals: errors that a single Redis gives too are not counted', async (t) => {
  await using harness = await RedisHarness.start()
  const countedBy = counting(t, harness)
  const commands = ['SET k v', 'HSET k f v', 'INCR k', 'GET', 'SET k v NEVER', 'SECRET', 'CLIENT SECRET', 'EXEC']
  commands.push('SET k v EX 0', 'EXPIRE k 9223372036854775807', 'CLUSTER MEET h 1', 'DEBUG SLEEP 0', 'SELECT 16')
  assert.deepEqual(await countedBy(...commands), [])
  assert.deepEqual(await countedBy(...transaction('MULTI', 'WATCH k')), [])
})

test('Redis refusals: each counts once, under a name from a table (slow)', async (t) => {
  await using harness = await RedisHarness.start()
  const countedBy = counting(t, harness)
  for (const [commands, ...expected] of [
    [['lPush k v'], 'LPUSH: unsupported (lists)'],
    [['client tracking on'], 'CLIENT TRACKING: unsupported (client-side caching)'],
    [['JSON.SET k $ 1'], 'JSON.SET: unsupported (JSON module)'],
    [['COPY {t}a {t}b DB 1'], 'COPY: unsupported (moves between databases or servers)'],
    [['SET k v IFEQ w'], 'SET: unsupported (commands that compare values)'],
    [['SET k v EX 9999999999'], 'SET: unsupported (expiry after the year 2286)'],
    [['INCRBYFLOAT n 0x10'], 'INCRBYFLOAT: unsupported (hexadecimal numbers)'],
    [
      ['SELECT 16', 'GET k', 'TTL k'],
      ...['GET', 'TTL'].map((name) => `${name}: unsupported (databases other than 0 to 15)`),
    ],
    [['MSETNX a 1 b 2'], 'MSETNX: cross_slot'],
    [['RENAME a b'], 'RENAME: cross_slot'],
    [[['SET', 'k', large]], 'SET: too_large'],
    [['MSET a 1 b 2'], 'MSET: cross_slot'],
    [[['MSET', 'a', 1, '{a}b', large]], 'MSET: too_large'],
    [[['GET', 'k'.repeat(Limits.keyBytesMax + 1)]], 'GET: too_large'],
    [['SET k 1', 'SETRANGE k 2000000 x', 'APPEND k 1'], 'SETRANGE: too_large'],
    [transaction('SET a 1', 'SET b 1'), 'MULTI: cross_slot'],
    [transaction(...numbered('SET {t}', 257).map((start) => `${start} 1`)), 'MULTI: too_large'],
    [transaction('SET a 1', 'KEYS *'), 'MULTI: unsupported (atomic transactions with KEYS)'],
    [transaction('SET a 1', 'SELECT 1', 'SET a 1'), 'MULTI: unsupported (transactions across databases)'],
    [transaction('SELECT 16'), 'MULTI: unsupported (databases other than 0 to 15)'],
    [transaction('AUTH secret'), 'MULTI: unsupported (logins within a transaction)'],
    [transaction('SET a 1', 'ZADD a 1 m'), 'ZADD: unsupported (sorted sets)'],
    [transaction('SET a 1', 'SETRANGE a 2000000 x'), 'SETRANGE: too_large'],
    [['WATCH a b', ...transaction('SET a 1')], 'WATCH: cross_slot'],
  ] as [Command[], ...string[]][])
    assert.deepEqual(await countedBy(...commands), expected)
  harness.bucket.nonAtomicMulti = true
  assert.deepEqual(await countedBy(...transaction('SET a 1', 'SETRANGE b 2000000 x')), ['SETRANGE: too_large'])
})

test('Redis refusals: a command that is too large to be parsed counts, and only a known name is kept', async () => {
  await using harness = await RedisHarness.start()
  for (const name of ['set', 'secret']) {
    using client = await harness.connect()
    client.write(`${commandText([name, 'k']).replace('*2', '*3')}$${RedisLimits.requestBytesMax}\r\n`)
    assert.match(errorOf(await client.next()), /a command may have at most/)
  }
  const counted = loadRecordersOf(harness.counterMemory).inUse()[0]!.refusals.read()
  assert.deepEqual(
    counted,
    ['SET', '(other)'].map((command) => ({ reason: 'too_large', command, user: '', bucket: 'strong', count: 1 })),
  )
})

test('Redis refusals: a refused command is no read or write in the samples of the load', async () => {
  await using harness = await RedisHarness.start()
  using client = await harness.connect()
  const refused = 'SETRANGE {t}refused 2000000 x'
  const commands = [refused, ['SET', 'k', large], 'SINTERSTORE a b', ...transaction('SET a 1', 'SET b 1')]
  commands.push(...transaction('SET a 1', 'LPUSH a 1'), ...transaction(refused), ...transaction(refused, 'GET {t}read'))
  for (const command of [...commands, 'SET written 1']) await client.call(...argsOf(command))
  const samples = loadRecordersOf(harness.counterMemory).inUse()[0]!.readSamples()
  assert.deepEqual(
    samples.map(({ key, isRead }) => `${isRead ? 'read' : 'write'} ${key && atob(key.start64)}`),
    ['read {t}read', 'write written'],
  )
})

test('Redis refusals: a subscription to keyspace notifications is refused (slow)', async (t) => {
  const server = await startNode(t)
  const countedBy = counting(t, server)
  const patterns = ['__keyspace@0__:*', '__keyevent@*__:expired', '__key*__:*', '__keyspace*', '__*__:*', '*keyspace*']
  const channels = ['SUBSCRIBE news __keyevent@0__:del', 'SSUBSCRIBE __keyspace@0__:k']
  for (const line of [...channels, ...patterns.map((pattern) => `PSUBSCRIBE ${pattern}`)])
    assert.deepEqual(await countedBy(line), [`${line.split(' ')[0]}: unsupported (keyspace notifications)`])
  using client = await RespClient.connect(server.port)
  assert.match(errorOf(await client.call(...argsOf(channels[0]!))), /Sunwise has no keyspace notifications$/)
  for (const [index, pattern] of ['*', '__*', '__keys:*'].entries())
    assert.deepEqual(await client.call('PSUBSCRIBE', pattern), ['psubscribe', pattern, index + 1])
})

test('Redis refusals: those within a script count once, even if the script ignores them (slow)', async (t) => {
  const server = await startNode(t)
  using client = await RespClient.connect(server.port)
  await until('Lua is loaded', async () => (await client.call('EVAL', 'return 1', 0)) === 1)
  const countedBy = counting(t, server)
  const lpush = 'LPUSH: unsupported (lists)'
  for (const [command, ...expected] of [
    [script("return redis.call('scan', 0)"), 'SCAN: script'],
    [script("for i = 1, 2 do redis.pcall('lpush', 'k', i) end"), lpush, lpush],
    // Each undeclared key makes the script run again.
    [script("redis.pcall('select', 0) redis.call('incr', '{t}a') redis.call('incr', '{t}b')"), 'SELECT: script'],
    [script("return redis.pcall('setrange', KEYS[1], 2000000, 'x')", 'k'), 'SETRANGE: too_large'],
    [script("redis.call('publish', string.rep('c', 2000), 1)"), 'PUBLISH: too_large'],
    [script('return 1', 'a', 'b'), 'EVAL: cross_slot'],
    [script("redis.call('get', 'b')", 'a'), 'EVAL: cross_slot'],
    [script("redis.pcall('secret') redis.pcall('multi') redis.pcall('get') return redis.error_reply('CROSSSLOT no')")],
    [['EVALSHA', '0'.repeat(40), 0]],
  ] as [Command, ...string[]][])
    assert.deepEqual(await countedBy(command), expected)
  const mixed = transaction(script("redis.call('lpush', KEYS[1], 1)", 'k'), 'SETRANGE k 2000000 x')
  assert.deepEqual(await countedBy(...mixed), [lpush, 'SETRANGE: too_large'])
  assert.deepEqual(await countedBy(script('while true do end')), ['EVAL: too_large'])
})

test('Redis refusals: those of a kind of bucket and of the store count, and INFO shows them (slow)', async (t) => {
  const server = await startNode(t)
  await using store = connect({ endpoints: [`http://127.0.0.1:${server.address.port}`], ...patient })
  await store.putBucket('db1', { conflict: 'merge' })
  await store.putBucket('db2', { consistency: 'available' })
  using client = await RespClient.connect(server.port)
  assert.equal(await client.callPatiently('SET', 'k', 1), 'OK')
  assert.equal(await client.call('INFO', 'errorstats'), '# Errorstats\r\n')
  const countedBy = counting(t, server)
  for (const [commands, expected] of [
    [['SELECT 1', 'APPEND k v'], 'APPEND: bucket_kind'],
    [['SELECT 1', 'SET k v NX'], 'SET: bucket_kind'],
    [['SELECT 1', script('return 1', 'k')], 'EVAL: bucket_kind'],
    [['SELECT 1', ...transaction('SET {t}a 1', 'SET {t}b 1')], 'MULTI: bucket_kind'],
    [['SELECT 2', 'INCR k'], 'INCR: bucket_kind'],
    [['SELECT 2', 'WATCH k'], 'WATCH: bucket_kind'],
    [['SELECT 1', ['HSET', 'h', 'f', large]], 'HSET: too_large'],
    [['SELECT 1', `INCRBY n ${2n ** 60n}`], 'INCRBY: too_large'],
    [['SETRANGE k 2000000 x'], 'SETRANGE: too_large'],
    [[['SET', '', 1]], 'SET: unsupported (empty keys)'],
    [[['HSET', '', 'f', 1]], 'HSET: unsupported (empty keys)'],
  ] as [Command[], string][])
    assert.deepEqual(await countedBy(...commands), [expected])
  for (const sections of [['errorstats'], ['all'], []]) {
    const fields = Object.entries(fieldsOf(await client.call('INFO', ...sections)))
    assert.deepEqual(Object.fromEntries(fields.filter(([name]) => name.startsWith('errorstat_'))), {
      errorstat_unsupported: 'count=2',
      errorstat_bucket_kind: 'count=6',
      errorstat_too_large: 'count=3',
    })
  }
})

test('Redis refusals: nothing counts before a login, and then with the user and the bucket (slow)', async (t) => {
  const adminFile = join(temporaryDirectory(t), 'admin')
  const password = 'correct horse battery'
  writeFileSync(adminFile, `root:${password}`, { mode: 0o600 })
  const server = await startNode(t, { adminFile })
  const collect = collecting(t, server)
  using stranger = await RespClient.connect(server.port)
  assert.match(errorOf(await stranger.call('LPUSH', 'k', 1)), /^NOAUTH/)
  stranger.write('*2\r\n$3\r\nGET\r\n$100000\r\n')
  assert.match(errorOf(await stranger.next()), /a command may have at most/)
  using client = await RespClient.connect(server.port)
  for (const command of [['AUTH', 'root', password], 'SELECT 3', 'LPUSH k 1']) await client.call(...argsOf(command))
  assert.deepEqual(collect(), [
    { reason: 'unsupported', command: 'LPUSH', feature: 'lists', user: 'root', bucket: 'db3', count: 1 },
  ])
  await succeed(
    `user add eye --role monitor --endpoint http://root:${encodeURIComponent(password)}@127.0.0.1:${server.address.port}`,
    password,
  )
  assert.equal(await client.call('AUTH', 'eye', password), 'OK')
  assert.match(errorOf(await client.call('LATENCY', 'LATEST')), /not supported/)
  assert.deepEqual(collect(), [], 'A user who may only monitor loses no work')
})
