/** Commands that only read: their errors, and their turns when they are large. */
import assert from 'node:assert/strict'
import { connect } from 'node:net'
import { test } from 'node:test'
import { SunwiseError } from '../../../src/base/errors.ts'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { textOf } from '../../../src/model/redis/binary-text.ts'
import { dataCommands } from '../../../src/model/redis/data-commands.ts'
import type { Callback, DataRequests } from '../../../src/model/requests.ts'
import { randomArgs } from '../../model/redis/random-commands.ts'
import { commandText, RespClient, startRedisServer } from '../../support/redis.ts'
import { until } from '../../support/wait.ts'
import { numbered } from './commands/fixture.ts'
import { RedisHarness } from './redis-harness.ts'

async function startTimingOut(): Promise<RedisHarness> {
  const harness = await RedisHarness.start()
  const fail = (...args: unknown[]): void =>
    (args.at(-1) as Callback<never>)(new SunwiseError('TIMEOUT', 'Too slow', { outcome: 'unknown' }), undefined)
  Object.assign(harness.router, { get: fail, transact: fail, list: fail, mutate: fail, runCommandSequence: fail })
  return harness
}

test('If the store times out, only the commands that write reply UNKNOWN', async () => {
  await using harness = await startTimingOut()
  harness.bucket.nonAtomicMulti = true
  using client = await harness.connect()
  for (const [lines, expected] of [
    ['GET a', 'TRYAGAIN'],
    ['MGET {t}a {t}b', 'TRYAGAIN'],
    ['SUNION a b', 'TRYAGAIN'],
    ['HSET a f 1, HGET a f', 'UNKNOWN TRYAGAIN'],
    ['MULTI, GET {t}a, HLEN {t}b, EXEC', 'TRYAGAIN'],
    ['MULTI, GET {t}a, INCR {t}b, EXEC', 'UNKNOWN'],
    ['MULTI, MGET {t}a {t}b, INCR b, EXEC', 'TRYAGAIN UNKNOWN'],
    ['WATCH a, UNWATCH', 'TRYAGAIN'],
  ] as const) {
    const replies = await Promise.all(lines.split(', ').map((line) => client.call(...line.split(' '))))
    const words = JSON.stringify(replies).match(/(?<="error":")\w+/g)
    assert.equal(words?.join(' '), expected, lines)
  }
})

test('If the store times out, every command that reads data replies TRYAGAIN (slow)', async () => {
  await using harness = await startTimingOut()
  using client = await harness.connect()
  const random = new SeededRandom('reads')
  for (const command of dataCommands.values().filter(({ role }) => role === 'read')) {
    const replies = await Promise.all(Array.from({ length: 8 }, () => client.call(...randomArgs(random, command))))
    assert.match(JSON.stringify(replies), /"TRYAGAIN/, command.name)
    assert.doesNotMatch(JSON.stringify(replies), /"UNKNOWN/, command.name)
  }
})

test('Reads of one key borrow its value, and no reply refers to that memory', async () => {
  await using lending = await RedisHarness.start()
  await using plain = await RedisHarness.start()
  const memory = new Uint8Array(1 << 18)
  let lent = 0
  lending.router.get = (_bucket, key, options, done) => {
    const content = plain.contents.get(textOf(key))
    if (content === undefined || !('borrowsLarge' in options)) return plain.router.get(_bucket, key, options, done)
    lent++
    memory.set(content.value)
    done(undefined, { values: [{ ...content, value: memory.subarray(0, content.value.length) }] } as never)
    memory.fill(0)
  }
  using first = await lending.connect()
  using second = await plain.connect()
  const random = new SeededRandom('borrowed values')
  await second.call('SET', 's', numbered('', 8000).join(''))
  await second.call('HSET', 'h', ...numbered('', 2000))
  await second.call('SADD', 'm', ...numbered('', 1000))
  const reads = [
    'GETRANGE s # -#',
    'GETRANGE s 0 #',
    'MGET s s',
    'STRLEN s',
    'HGET h #',
    'HMGET h # #',
    'SISMEMBER m #',
  ]
  const draw = (): string => random.pick(reads).replaceAll('#', () => `${random.below(2000)}`)
  const lines = Array.from({ length: 20 }, () => [draw(), 'MULTI', 'GET s', 'GETRANGE s 1 -2', 'EXEC']).flat()
  const send = (client: RespClient) => Promise.all(lines.map((line) => client.call(...line.split(' '))))
  assert.deepEqual(await send(first), await send(second))
  assert.equal(lent, 40)
})

test('Large atomic reads take turns, and wait while the memory for replies is full', async () => {
  await using harness = await RedisHarness.start()
  const value = new Uint8Array(500_000).fill(0x78)
  const unlimited: (() => void)[] = []
  let refused = 0
  const transact: DataRequests['transact'] = (_bucket, operations, { readBytesMax = Infinity }, done) => {
    const results = operations.map(() => ({ response: { values: [{ value: value.slice(), contentType: '' }] } }))
    if (operations.length * value.length <= readBytesMax) unlimited.push(() => done(undefined, { results } as never))
    else {
      refused++
      done(new SunwiseError('RESPONSE_LIMIT', 'Too large'), undefined)
    }
  }
  Object.assign(harness.router, { transact })
  const { responses } = harness.admission
  responses.reserve('', responses.max)
  const replies = numbered('', 3).map(() => receive(harness.port, [['MGET', '{t}a', '{t}b']], 2 * value.length))
  await until('all have asked the store', () => refused + unlimited.length >= replies.length)
  assert.equal(unlimited.length, 0)
  responses.release('', responses.max)
  for (const _ of replies) {
    await until('the next read has its turn', () => unlimited.length > 0)
    assert.equal(unlimited.length, 1)
    unlimited.pop()!()
  }
  assert.deepEqual(await Promise.all(replies), ['ok', 'ok', 'ok'])
})

/** Sends commands on a new connection. Returns `ok` once `bytes` have arrived, or else the error. */
function receive(port: number, commands: readonly (readonly string[])[], bytes: number): Promise<string> {
  const socket = connect(port, '127.0.0.1')
  let left = bytes
  socket.write(commands.map(commandText).join(''))
  return new Promise<string>((resolve, reject) => {
    socket.on('error', reject)
    socket.on('data', (chunk: Buffer) => {
      left -= chunk.length
      if (chunk.includes('-')) resolve(chunk.toString('latin1', chunk.indexOf('-')).trim())
      else if (left <= 0) resolve('ok')
    })
  }).finally(() => socket.destroy())
}

test('Atomic reads of all sizes up to the limit succeed, also in MULTI (slow)', async (t) => {
  const server = await startRedisServer()
  t.after(() => server.close())
  using client = await RespClient.connect(server.port)
  const keys = numbered('{large}', 8)
  for (const key of keys) await client.callPatiently('SET', key, 'x'.repeat(1_000_000))
  const forms = [[['MGET', ...keys]], [['MULTI'], ...keys.map((key) => ['GET', key]), ['EXEC']]]
  const outcomes = await Promise.all(Array.from({ length: 4 }, (_, at) => receive(server.port, forms[at % 2]!, 8e6)))
  assert.deepEqual(new Set(outcomes), new Set(['ok']))

  // These values need memory, but no turn.
  const medium = 'm'.repeat(100_000)
  await client.callPatiently('MSET', keys[0]!, medium, keys[1]!, medium)
  assert.deepEqual(await client.callPatiently('MGET', keys[0]!, keys[1]!), [medium, medium])
  // Beyond the limit of a transaction, a turn does not help.
  for (const key of numbered('{large}', 9)) await client.callPatiently('SET', key, 'x'.repeat(1_000_000))
  assert.match(await receive(server.port, [['MGET', ...numbered('{large}', 9)]], 9e6), /ERR .*8 MiB together/)
})

for (const kind of [{ consistency: 'strong' }, { consistency: 'available' }, { conflict: 'merge' }]) {
  test(`Commands that return no value work on keys with large values: ${Object.values(kind)} (slow)`, async (t) => {
    const server = await startRedisServer()
    t.after(() => server.close())
    const created = await fetch(`http://127.0.0.1:${server.address!.port}/v1/buckets/db1`, {
      method: 'PUT',
      headers: { 'content-type': 'application/json' },
      body: JSON.stringify(kind),
    })
    assert.equal(created.status, 201)
    using client = await RespClient.connect(server.port)
    await client.call('SELECT', 1)
    const bytes = 'conflict' in kind ? 100_000 : 1_000_000
    const keys = numbered('{t}', 20_000_000 / bytes)
    for (const key of keys) assert.equal(await client.call('SET', key, 'x'.repeat(bytes)), 'OK')
    assert.equal(await client.call('EXISTS', ...keys.slice(0, 10), '{t}none'), 10)
    assert.equal(await client.call('TOUCH', ...keys), keys.length)
    assert.equal(await client.call('EXISTS', ...keys, 'other slot'), keys.length)
    if (kind.consistency === 'strong') {
      for (const [name, expected] of Object.entries({ TYPE: 'string', TTL: -1, STRLEN: bytes, EXISTS: 1 })) {
        await client.call('WATCH', keys[0]!)
        await client.call('MULTI')
        for (const key of keys) await client.call(name, key)
        assert.deepEqual(await client.call('EXEC'), Array(keys.length).fill(expected))
      }
    }
    assert.equal(await client.call('DEL', ...keys), keys.length)
    assert.equal(await client.call('EXISTS', ...keys), 0)
  })
}
