/** RENAME by copy and delete: on a real node, and then with a router that fails on demand. */
import assert from 'node:assert/strict'
import { after, test } from 'node:test'
import { SunwiseError } from '../../../src/base/errors.ts'
import { textOf, toBytes } from '../../../src/model/redis/binary-text.ts'
import type { Callback, DataRequests } from '../../../src/model/requests.ts'
import { lightValueBytesMax } from '../../../src/server/redis/rename.ts'
import { type Resp, RespClient, startRedisServer } from '../../support/redis.ts'
import { inactiveMsMax, SpringSessions, sessionKeyOf } from '../../support/spring-session.ts'
import { until } from '../../support/wait.ts'
import { errorOf, numbered } from './commands/fixture.ts'
import { RedisHarness } from './redis-harness.ts'

const server = await startRedisServer({ shards: 2 })
after(() => server.close())

async function http(method: string, path: string, body?: object): Promise<string> {
  const request = { method, headers: { 'content-type': 'application/json' }, body: body ? JSON.stringify(body) : null }
  const response = await fetch(`http://127.0.0.1:${server.address.port}/v1/${path}`, request)
  assert.ok(response.ok, `${method} ${path}: ${response.status}`)
  return response.text()
}

const [strong, merging, atomicStrong, atomicMerging, available, smallMerging] = [1, 2, 3, 4, 5, 6] as const
await Promise.all([
  http('PUT', `buckets/db${strong}`, { consistency: 'strong', nonAtomicMulti: true, ttl: '1h' }),
  http('PUT', `buckets/db${merging}`, { conflict: 'merge', nonAtomicMulti: true, ttl: '1h' }),
  http('PUT', `buckets/db${atomicStrong}`, { consistency: 'strong' }),
  http('PUT', `buckets/db${atomicMerging}`, { conflict: 'merge' }),
  http('PUT', `buckets/db${available}`, { nonAtomicMulti: true }),
  http('PUT', `buckets/db${smallMerging}`, { conflict: 'merge', nonAtomicMulti: true, valueBytesMax: 1000 }),
])

async function connect(database: number): Promise<RespClient> {
  const client = await RespClient.connect(server.port)
  await client.call('SELECT', database)
  return client
}

/** Sends comma-separated commands as one pipeline, and returns their replies. */
const run = (client: RespClient, lines: string): Promise<Resp[]> =>
  Promise.all(lines.split(', ').map((line) => client.call(...line.split(' '))))
const lastOf = async (client: RespClient, lines: string): Promise<Resp> => (await run(client, lines)).at(-1)!

const values = [
  ['SET KEY \xff\x00', 'GET KEY', '\xff\x00'],
  ['INCRBY KEY 7', 'INCR KEY', 8],
  ['HSET KEY \xfe \xac\xed, HINCRBY KEY n 2', 'HINCRBY KEY n 1, HMGET KEY \xfe n old', ['\xac\xed', '3', null]],
  ['SADD KEY \xff', 'SMEMBERS KEY', ['\xff']],
] as const
const oldValues = ['DEL KEY', 'INCRBY KEY 100', 'HSET KEY old 1, HINCRBY KEY n 100', 'SADD KEY old']

for (const [kind, database] of Object.entries({ strong, merging })) {
  test(`RENAME in a ${kind} bucket: Spring Session logs in, serves requests and logs out`, async () => {
    using sessions = await SpringSessions.connect(server.port, database)
    using client = await connect(database)
    const before = await sessions.showLoginPage()
    const cookie = await sessions.logIn(before)
    assert.equal(await client.call('EXISTS', sessionKeyOf(before)), 0)
    const leftMs = Number(await client.call('PTTL', sessionKeyOf(cookie)))
    assert.ok(leftMs > 0 && leftMs <= inactiveMsMax, `${leftMs} ms are left`)
    const users: string[] = []
    for (const action of ['save', 'visit', 'logout', 'visit'] as const)
      users.push((await sessions.request(action, cookie)).user)
    assert.deepEqual(users, ['ada', 'ada', '', ''])
  })

  test(`RENAME in a ${kind} bucket: each type replaces each other, in the order of the pipeline`, async () => {
    using client = await connect(database)
    for (const [from, to] of [numbered('type', 2), numbered('{type}', 2)] as [string, string][]) {
      for (const [write, read, expected] of values) {
        for (const old of oldValues) {
          const before = `DEL ${from} ${to}, ${write.replaceAll('KEY', from)}, ${old.replaceAll('KEY', to)}`
          const lines = `${before}, RENAME ${from} ${to}, ${read.replaceAll('KEY', to)}`
          assert.deepEqual(
            await Promise.all([lastOf(client, lines), client.call('EXISTS', from)]),
            [expected, 0],
            lines,
          )
        }
      }
    }
  })

  test(`RENAME in a ${kind} bucket: the key keeps its expiry, or its lack of one`, async () => {
    using client = await connect(database)
    const rename = 'SET e2 old EX 50, RENAME e1 e2, PEXPIRETIME e2'
    assert.equal(await lastOf(client, `HSET e1 a 1, PEXPIREAT e1 5000000000123, ${rename}`), 5000000000123)
    assert.equal(await lastOf(client, `HSET e1 a 1, PERSIST e1, ${rename}`), -1)
  })

  test(`RENAME in a ${kind} bucket: a missing source, a bad name or the same name changes nothing`, async () => {
    using client = await connect(database)
    const missing = { error: 'ERR no such key' }
    assert.deepEqual(await run(client, 'SET m v, RENAME none m, RENAME none none, RENAME m m'), [
      'OK',
      missing,
      missing,
      'OK',
    ])
    assert.match(errorOf(await client.call('RENAME', 'm', '')), /^ERR .*BAD_KEY/)
    assert.equal(await client.call('GET', 'm'), 'v')
  })

  test(`RENAME in a ${kind} bucket: MULTI runs it in its place, and a large value moves too`, async () => {
    using client = await connect(database)
    const large = 'x'.repeat(lightValueBytesMax + 1)
    const lines = `MULTI, SET t1 ${large}, RENAME t1 t2, RENAME t2 {t2}3, EXISTS t1 t2, STRLEN {t2}3, EXEC`
    assert.deepEqual(await lastOf(client, lines), ['OK', 'OK', 'OK', 0, large.length])
  })
}

test('RENAME in a merging bucket: a map keeps its JSON values, and escapes do not count as size', async () => {
  using client = await connect(smallMerging)
  await http('PATCH', `kv/db${smallMerging}/j1`, { set: { on: true, tags: ['a'], text: '7' }, increment: { n: 2 } })
  assert.equal(await client.call('RENAME', 'j1', 'j2'), 'OK')
  assert.equal(await http('GET', `kv/db${smallMerging}/j2`), '{"n":2,"on":true,"tags":["a"],"text":"7"}')
  const binary = '\x00'.repeat(900)
  assert.equal(await lastOf(client, `HSET b1 f ${binary}, RENAME b1 b2, HGET b2 f`), binary)
})

test('RENAME is refused where it is not allowed, and the error says what to do', async () => {
  const advice = (flags: string) => `.* set nonAtomicMulti on the bucket: sunwise bucket create db${flags} --non-atomic`
  for (const [database, lines, error] of [
    [atomicStrong, 'RENAME r1 r2', `CROSSSLOT ${advice(`${atomicStrong}`)}`],
    [atomicMerging, 'RENAME r1 r2', `ERR ${advice(`${atomicMerging}`)}`],
    [atomicMerging, 'RENAME r1 {r1}2', `ERR ${advice(`${atomicMerging}`)}`],
    [atomicMerging, 'MULTI, RENAME r1 {r1}2, EXEC', `ERR ${advice(`${atomicMerging}`)}`],
    [available, 'RENAME r1 r2', 'ERR .* available, not strong'],
    [strong, 'WATCH r1, MULTI, RENAME r1 r2, EXEC', 'CROSSSLOT'],
    [strong, 'RENAMENX r1 r2', 'CROSSSLOT'],
    [strong, 'COPY r1 r2', 'CROSSSLOT'],
    [merging, 'RENAMENX r1 {r1}2', 'ERR RENAMENX needs one order'],
  ] as const) {
    using client = await connect(database)
    assert.match(errorOf(await lastOf(client, `SET r1 v, ${lines}`)), new RegExp(`^${error}`), lines)
    assert.deepEqual(await client.call('MGET', 'r1', 'r2', '{r1}2'), ['v', null, null], lines)
  }
  using unused = await connect(9)
  assert.match(errorOf(await unused.call('RENAME', 'r1', 'r2')), new RegExp(advice('9 --consistency strong')))
})

test('RENAME across slots is refused in a script, which must stay atomic (slow)', async () => {
  using client = await connect(strong)
  await client.call('SET', 's1', 'v')
  assert.match(errorOf(await client.call('EVAL', "return redis.call('rename', KEYS[1], 's2')", 1, 's1')), /^CROSSSLOT/)
  assert.deepEqual(await client.call('MGET', 's1', 's2'), ['v', null])
})

/** Runs `work` on several connections at once. They are all open before the first starts. */
async function onEach<Result>(
  database: number,
  count: number,
  work: (client: RespClient, index: number) => Promise<Result>,
): Promise<Result[]> {
  const clients = await Promise.all(Array.from({ length: count }, () => connect(database)))
  return Promise.all(clients.map(work)).finally(() => {
    for (const client of clients) client.close()
  })
}

const sumOf = (counts: readonly Resp[]): number => counts.reduce((sum: number, count) => sum + Number(count), 0)
const noSuchKey = { error: 'ERR no such key' }

for (const [kind, database] of Object.entries({ strong, merging })) {
  for (const [write, read] of [
    ['INCR KEY', 'GET KEY'],
    ['HINCRBY KEY n 1', 'HGET KEY n'],
    ['HSET KEY NEW 1', 'HLEN KEY'],
    ['SADD KEY NEW', 'SCARD KEY'],
  ] as const) {
    const [hot] = write.split(' ') as [string]
    test(`RENAME in a ${kind} bucket: beside ${hot} and other renames, each write counts once (slow)`, async () => {
      const keys = [hot]
      let [writes, collectors] = [0, 2]
      await onEach(database, 5, async (client, index) => {
        if (index < 2) {
          for (const target of numbered(`${hot}:${index}:`, 8)) {
            keys.push(target)
            const reply = await client.call('RENAME', hot, target)
            if (reply !== 'OK') assert.deepEqual(reply, noSuchKey)
          }
          collectors--
        }
        while (index >= 2 && collectors > 0 && writes < 2000)
          assert.equal(typeof (await lastOf(client, write.replace('KEY', hot).replace('NEW', `${++writes}`))), 'number')
      })
      using client = await connect(database)
      assert.equal(sumOf(await run(client, keys.map((key) => read.replace('KEY', key)).join(', '))), writes)
    })
  }

  test(`RENAME in a ${kind} bucket: one of four workers claims a job, and only it has a copy`, async () => {
    using client = await connect(database)
    const mine = numbered('mine:', 4)
    await run(client, 'SET job 7, SET mine:0 0, SET mine:1 0, SET mine:2 0, SET mine:3 0')
    const replies = await onEach(database, 4, (worker, index) => worker.call('RENAME', 'job', mine[index]!))
    const winner = replies.indexOf('OK')
    assert.deepEqual(replies.toSpliced(winner, 1), [noSuchKey, noSuchKey, noSuchKey])
    assert.deepEqual(await client.call('MGET', 'job', ...mine), [null, ...['0', '0', '0', '0'].with(winner, '7')])
  })

  test(`RENAME in a ${kind} bucket: renames in a circle all succeed, and leave a value`, async () => {
    using client = await connect(database)
    for (const keys of [numbered('pair', 2), numbered('circle', 3)]) {
      for (const key of keys) await client.call('SET', key, key)
      const replies = await onEach(database, keys.length, (each, at) =>
        each.call('RENAME', keys[at]!, keys.at(at - 1)!),
      )
      assert.deepEqual(new Set(replies), new Set(['OK']))
      const left = ((await client.call('MGET', ...keys)) as Resp[]).filter((value) => value !== null)
      assert.ok(left.length > 0 && new Set(left).size === left.length, `These values are left: ${left}`)
    }
  })
}

test('A MULTI that is not atomic may not remove what it has read from a merging bucket', async () => {
  using client = await connect(merging)
  const exec = (lines: string) => lastOf(client, `MULTI, INCR rounds, ${lines}, EXEC`)
  await client.call('HSET', 'd', 'n', 5)
  for (const lines of [
    'HGETALL d, DEL d',
    'HGET d n, HDEL d n',
    'HGET d n, HSET d n 0',
    'HGET d n, EXPIRE d 0',
    'HGET d n, RENAME rounds d',
    'HINCRBY d n 1, HINCRBY d m 1, HDEL d n',
    'HINCRBY d n 1, MSET other 1 d 1',
    `HGETALL d, SELECT ${strong}, GET d, SELECT ${merging}, UNLINK other d`,
  ]) {
    assert.match(errorOf(await exec(lines)), /^ERR A MULTI that reads a key and then removes/, lines)
    assert.deepEqual(await run(client, 'HGETALL d, EXISTS rounds'), [['n', '5'], 0], lines)
  }
  for (const lines of [
    'HGET d n, HINCRBY d n -5, EXPIRE d 100',
    'HINCRBY d n 1, HDEL d m',
    `SELECT ${strong}, GET d, SELECT ${merging}, HSET d n 1`,
    'HGETALL d, RENAME d batch, HGETALL batch, DEL other',
  ])
    assert.match(JSON.stringify(await exec(lines)), /^\[(?!.*error)/, lines)
})

type Step = 'get' | 'put' | 'delete' | 'check'
type Source = { readonly value: Uint8Array; readonly expiresAtMs?: number }

/**
 * Starts a strong bucket in which every key has the value `source`. `onStep` may return an error for
 * a request, or delay it. `steps` lists the requests, with their use of the slot lock.
 */
async function startFake(source: Source, onStep: (step: Step) => SunwiseError | undefined | Promise<undefined>) {
  const harness = await RedisHarness.start()
  harness.bucket.nonAtomicMulti = true
  const steps: string[] = []
  const respond = (step: string, detail: string, done: Callback<never>): void => {
    steps.push(`${step} ${detail}`)
    const response = { results: [{ response: { values: [source], etag: 'read' } }] } as never
    void Promise.resolve(onStep(step as Step)).then((error) => done(error, error ? undefined : response))
  }
  const router: Pick<DataRequests, 'transact'> = {
    transact: (_bucket, [operation], { slotLock }, done) => {
      if (operation!.op === 'delete') assert.deepEqual(operation!.options?.ifMatch, ['read'])
      respond(operation!.op, `${textOf(operation!.key)} ${slotLock!.ends ? 'unlock' : 'lock'}`, done)
    },
  }
  Object.assign(harness.router, router)
  return Object.assign(harness, { steps })
}

const small = { value: toBytes('v') }
const [get, put, remove, release] = ['get b lock', 'put a unlock', 'delete b unlock', 'check b unlock'] as const

test('RENAME deletes only after its copy, always unlocks, and says whether it has changed a key', async () => {
  const timeout = new SunwiseError('TIMEOUT', 'Too slow', { outcome: 'unknown' })
  const busy = new SunwiseError('OVERLOADED', 'Busy', { outcome: 'none' })
  const changed = new SunwiseError('PRECONDITION_FAILED', 'Changed', { extra: { etag: 'later' } })
  const gone = new SunwiseError('PRECONDITION_FAILED', 'Gone')
  const expired = { ...small, expiresAtMs: Date.now() }
  const all = [get, put, remove, release]
  for (const [source, failing, error, reply, steps] of [
    [small, undefined, undefined, /^"OK"/, [get, put, remove]],
    [small, 'get', timeout, /"TRYAGAIN/, [get, release]],
    [small, 'put', busy, /"TRYAGAIN/, [get, put, release]],
    [small, 'put', timeout, /"UNKNOWN/, [get, put, release]],
    [small, 'delete', busy, /"UNKNOWN RENAME copied the key/, all],
    [small, 'delete', gone, /"UNKNOWN .* another client changed it/, all],
    [expired, 'delete', changed, /"UNKNOWN .* another client changed it/, all],
    [expired, 'delete', gone, /^"OK"/, all],
  ] as const) {
    await using harness = await startFake(source, (step) => (step === failing ? error : undefined))
    using client = await harness.connect()
    assert.match(JSON.stringify(await client.call('RENAME', 'b', 'a')), reply)
    assert.deepEqual(harness.steps, steps)
  }
})

test('RENAME locks a destination with a lower slot first, and unlocks both keys after a failure', async () => {
  const busy = new SunwiseError('OVERLOADED', 'Busy', { outcome: 'none' })
  for (const [failing, last] of [
    [undefined, ['delete a unlock']],
    ['put', ['check b unlock', 'check a unlock']],
  ] as const) {
    await using harness = await startFake(small, (step) => (step === failing ? busy : undefined))
    using client = await harness.connect()
    await client.call('RENAME', 'a', 'b')
    assert.deepEqual(harness.steps, ['check b lock', 'get a lock', 'put b unlock', ...last])
  }
})

test('RENAME stops when its user loses the right to write', async () => {
  for (const [last, reply, steps] of [
    ['get', /^NOPERM/, [get, release]],
    ['put', /^UNKNOWN .*NOPERM/, [get, put, release]],
  ] as const) {
    await using harness = await startFake(small, (step) => {
      if (step === last)
        Object.assign(harness.authenticator, { version: 1, anonymous: undefined, renew: () => undefined })
      return undefined
    })
    using client = await harness.connect()
    assert.match(errorOf(await client.call('RENAME', 'b', 'a')), reply)
    assert.deepEqual(harness.steps, steps)
  }
})

test('RENAME copies one large value of a user at a time', async () => {
  const stored = Promise.withResolvers<undefined>()
  const large = { value: new Uint8Array(lightValueBytesMax + 1) }
  await using harness = await startFake(large, (step) => (step === 'put' ? stored.promise : undefined))
  const count = (step: string): number => harness.steps.filter((each) => each === step).length
  const clients = await Promise.all([1, 2, 3].map(() => harness.connect()))
  const replies = Promise.all(clients.map((client) => client.call('RENAME', 'b', 'a')))
  await until('all have dropped the value, and one copies it', () => count(release) === 3 && count(put) > 0)
  assert.deepEqual([count(get), count(put)], [4, 1])
  stored.resolve(undefined)
  assert.deepEqual(await replies, ['OK', 'OK', 'OK'])
  for (const client of clients) client.close()
})
