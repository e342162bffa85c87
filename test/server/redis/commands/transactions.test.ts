/** MULTI and WATCH, and commands with keys of several slots, on a real node. */
import assert from 'node:assert/strict'
import { after, test } from 'node:test'
import { Limits } from '../../../../src/config.ts'
import { type Resp, RespClient, startRedisServer } from '../../../support/redis.ts'
import { until } from '../../../support/wait.ts'
import { errorOf, numbered } from './fixture.ts'

const server = await startRedisServer({ shards: 2 })
after(() => server.close())

/** Returns the replies to commands that are separated by commas. An error is its first word. */
async function run(client: RespClient, lines: string): Promise<Resp[]> {
  const shown = (reply: Resp): Resp =>
    Array.isArray(reply) ? reply.map(shown) : ((reply as { error?: string } | null)?.error?.split(' ')[0] ?? reply)
  return (await Promise.all(lines.split(', ').map((line) => client.call(...line.split(' '))))).map(shown)
}
const lastOf = async (client: RespClient, lines: string): Promise<Resp> => (await run(client, lines)).at(-1)!

test('MULTI: a key that is too long is refused when it arrives, and drops the transaction', async () => {
  using client = await RespClient.connect(server.port)
  const longest = '{long}'.padEnd(Limits.keyBytesMax, 'k')
  const replies = await run(client, `MULTI, SET {long} x, SET ${longest}k x, EXEC, GET {long}`)
  assert.deepEqual(replies, ['OK', 'QUEUED', 'ERR', 'EXECABORT', null])
  assert.deepEqual(await lastOf(client, `MULTI, SET {long} x, SET ${longest} x, EXEC`), ['OK', 'OK'])
})

test('MULTI: a command that fails when it runs leaves the others, and one that is refused drops all', async () => {
  using client = await RespClient.connect(server.port)
  assert.deepEqual(await lastOf(client, 'MULTI, SET m x, INCR m, UNWATCH, APPEND m y, EXEC'), ['OK', 'ERR', 'OK', 2])
  assert.deepEqual(await run(client, 'MULTI, SET m z, GET, EXEC, GET m'), ['OK', 'QUEUED', 'ERR', 'EXECABORT', 'xy'])
  assert.deepEqual(await run(client, 'MULTI, MULTI, DEL m, DISCARD, EXEC, GET m'), [
    'OK',
    'ERR',
    'QUEUED',
    'OK',
    'ERR',
    'xy',
  ])
  assert.deepEqual(await lastOf(client, 'MULTI, EXEC'), [])
  for (const refused of ['MULTI', 'WATCH m']) {
    assert.deepEqual(await run(client, `MULTI, ${refused}, DEL m, EXEC`), ['OK', 'ERR', 'QUEUED', 'EXECABORT'])
  }
})

test('MULTI: subscriptions change at EXEC, and their messages follow its reply', async () => {
  using client = await RespClient.connect(server.port)
  assert.deepEqual(await lastOf(client, 'MULTI, UNSUBSCRIBE, PUNSUBSCRIBE p, EXEC'), [
    ['unsubscribe', null, 0],
    ['punsubscribe', 'p', 0],
  ])
  const replies = await lastOf(client, 'MULTI, SUBSCRIBE c, PUBLISH c m, GET absent, EXEC')
  assert.deepEqual(replies, [['subscribe', 'c', 1], 1, null])
  assert.deepEqual(await client.next(), ['message', 'c', 'm'])
})

test('MULTI: SELECT applies to the later commands, and only one database is atomic (slow)', async () => {
  using client = await RespClient.connect(server.port)
  assert.deepEqual(await lastOf(client, 'MULTI, SELECT 7, INCR e, SELECT 8, EXEC'), ['OK', 1, 'OK'])
  assert.deepEqual(await run(client, 'GET e, SELECT 7, GET e'), [null, 'OK', '1'])
  const inTwo = 'MULTI, INCR e, SELECT 8, INCR e, EXEC'
  for (const lines of [inTwo, 'MULTI, INCR e, SELECT 99, EXEC']) assert.equal(await lastOf(client, lines), 'ERR')
  assert.equal(await lastOf(client, 'WATCH e, MULTI, SELECT 8, INCR e, EXEC'), 'CROSSSLOT')
  await putBucket('db7', { nonAtomicMulti: true })
  assert.equal(await lastOf(client, inTwo), 'ERR')
  await putBucket('db8', { consistency: 'strong', nonAtomicMulti: true })
  assert.deepEqual(await lastOf(client, inTwo), [2, 'OK', 1])
})

test('WATCH: a command that leaves a key alone does not fail the transaction', async () => {
  using client = await RespClient.connect(server.port)
  await run(client, 'SADD {u}from a, SADD {u}to a, SET {u}text 1')
  const others = 'SMOVE {u}from {u}to a, SADD {u}to a, SUNIONSTORE {u}from {u}to, GETEX {u}text PERSIST'
  assert.deepEqual(await lastOf(client, `WATCH {u}to {u}text, ${others}, MULTI, SCARD {u}to, EXEC`), [1])
  const sameExpiry = 'GETEX {u}text PXAT 5000000000000'
  assert.equal(await lastOf(client, `${sameExpiry}, WATCH {u}text, ${sameExpiry}, MULTI, EXEC`), null)
})

async function putBucket(name: string, properties: object): Promise<void> {
  const request = { method: 'PUT', headers: { 'content-type': 'application/json' }, body: JSON.stringify(properties) }
  assert.ok((await fetch(`http://127.0.0.1:${server.address.port}/v1/buckets/${name}`, request)).ok)
}

const manyKeys = numbered('{many}', Limits.transactionOperationsMax + 1).join(' ')

test('MULTI: a transaction that cannot be atomic is refused, and changes nothing', async () => {
  using client = await RespClient.connect(server.port)
  await putBucket('db5', { consistency: 'available' })
  for (const [database, commands, word] of [
    [0, 'SET r1 1, SET r2 2', 'CROSSSLOT'],
    [0, 'GET r1, GET r2', 'CROSSSLOT'],
    [0, 'MSET r1 1 r2 2', 'CROSSSLOT'],
    [0, 'SET r1 1, EVAL return 1 r2', 'CROSSSLOT'],
    [0, `MGET ${manyKeys}`, 'ERR'],
    [0, 'FLUSHDB, SET r1 1', 'ERR'],
    [0, 'SET r1 1, DBSIZE', 'ERR'],
    [5, 'GET r1, SET r1 1', 'ERR'],
    [5, 'MSET r1 1 {r1}2 2', 'ERR'],
  ] as const) {
    const replies = await run(client, `SELECT ${database}, MULTI, ${commands}, EXEC, GET r1`)
    assert.deepEqual(replies.slice(-2), [word, null], commands)
  }
  await run(client, 'SELECT 6, MULTI, SET r1 1, SET r2 2')
  assert.match(
    errorOf(await client.call('EXEC')),
    /^CROSSSLOT .*nonAtomicMulti.*: sunwise bucket create db6 --consistency strong --non-atomic-multi$/,
  )
})

test('MULTI: with nonAtomicMulti, keys of several slots run in order, but not with WATCH', async () => {
  using client = await RespClient.connect(server.port)
  await putBucket('db4', { consistency: 'strong', nonAtomicMulti: true })
  await client.call('SELECT', 4)
  assert.deepEqual(await lastOf(client, 'MULTI, SET s1 1, SET s2 2, MGET s1 s2, EXEC'), ['OK', 'OK', ['1', '2']])
  assert.equal(await lastOf(client, 'WATCH s1, MULTI, SET s2 3, EXEC'), 'CROSSSLOT')
  assert.deepEqual(await run(client, 'WATCH s1 s2, MULTI, SET s2 3, EXEC, GET s2'), [
    'CROSSSLOT',
    'OK',
    'QUEUED',
    'EXECABORT',
    '2',
  ])
})

test('WATCH: any change of a key fails the transaction, until EXEC or UNWATCH', async () => {
  using client = await RespClient.connect(server.port)
  for (const change of ['SET {w}a 1', 'SET {w}a 1', 'EXPIRE {w}a 99', 'DEL {w}a']) {
    assert.equal(await lastOf(client, `WATCH {w}a, ${change}, MULTI, INCR {w}b, EXEC`), null, change)
  }
  assert.equal(await lastOf(client, 'WATCH {w}a, SET {w}a 1, MULTI, EXEC'), null)
  assert.deepEqual(await lastOf(client, 'WATCH {w}a, GET {w}a, MULTI, INCR {w}b, EXEC'), [1])
  assert.deepEqual(await lastOf(client, 'WATCH {w}a, DEL {w}a, UNWATCH, MULTI, INCR {w}b, EXEC'), [2])
})

const setAndDelete = "redis.call('set',KEYS[1],1)redis.call('del',KEYS[1])"

test('WATCH: an absent key that was created and deleted again fails every kind of EXEC (slow)', async () => {
  using client = await RespClient.connect(server.port)
  using other = await RespClient.connect(server.port)
  const url = `http://127.0.0.1:${server.address.port}/v1/kv/db9/${encodeURIComponent('{a}lock')}`
  const inTurn = (lines: string) => async () => {
    for (const line of lines.split(', ')) await run(other, line)
  }
  const changes: Record<string, () => Promise<unknown>> = {
    // This comes first, while the database has no bucket.
    commands: inTurn('SET {a}lock 1 NX, DEL {a}lock'),
    hash: inTurn('HSET {a}lock f 1, HDEL {a}lock f'),
    rename: inTurn('SET {a}lock 1, RENAME {a}lock {a}moved'),
    flush: inTurn('SET {a}lock 1, FLUSHDB'),
    transaction: inTurn('MULTI, SET {a}lock 1, INCR {a}other, DEL {a}lock, EXEC'),
    script: inTurn(`EVAL ${setAndDelete} 1 {a}lock`),
    pipeline: () => run(other, 'SET {a}lock 1, DEL {a}lock, DEL {a}lock'),
    scripts: async () => {
      const calls = ["'exists',KEYS[1]", "'incr',KEYS[1]", "'del',KEYS[1]", "'exists',KEYS[1]"]
      const lines = calls.map((call) => `EVAL return(redis.call(${call})) 1 {a}lock`)
      assert.deepEqual(await run(other, lines.join(', ')), [0, 1, 1, 0])
    },
    expiry: async () => {
      await run(other, 'SET {a}lock 1 PX 1')
      await until('the key expires', async () => (await other.call('EXISTS', '{a}lock')) === 0)
    },
    http: async () => {
      for (const method of ['PUT', 'DELETE']) assert.ok((await fetch(url, { method })).ok)
    },
  }
  const bodies = ['SET {a}sum 1, ', 'SET {a}lock 1, ', 'GET {a}lock, ', 'GET {a}sum, ', 'EVAL return 1 {a}sum, ', '']
  for (const each of [client, other]) await each.call('SELECT', 9)
  for (const [name, change] of Object.entries(changes)) {
    for (const body of bodies) {
      await run(client, 'WATCH {a}lock')
      await change()
      // A later WATCH of another client must not hide the change.
      await run(other, 'WATCH {a}lock, UNWATCH')
      assert.equal(await lastOf(client, `MULTI, ${body}EXEC`), null, `${name}: ${body}`)
    }
  }
})

test('WATCH: deleting the bucket fails the transaction (slow)', async () => {
  using client = await RespClient.connect(server.port)
  for (const body of ['GET k', 'EVAL_RO return 1 k', 'SET k 2']) {
    await run(client, 'SELECT 11, SET k 1, WATCH k')
    const response = await fetch(`http://127.0.0.1:${server.address.port}/v1/buckets/db11`, { method: 'DELETE' })
    assert.ok(response.ok, await response.text())
    assert.equal(await lastOf(client, `MULTI, ${body}, EXEC`), null, body)
  }
})

test('WATCH: a key that stays absent lets every kind of EXEC commit (slow)', async () => {
  using client = await RespClient.connect(server.port)
  using other = await RespClient.connect(server.port)
  const idle = 'WATCH {b}k, UNWATCH, DEL {b}k, SET {b}k 1 XX, EXPIRE {b}k 9, SREM {b}k a, SET {b}n 1, DEL {b}n'
  for (const each of [client, other]) await each.call('SELECT', 10)
  for (const [body, reply] of [
    ['SET {b}k 1', 'OK'],
    ['SET {b}sum 1', 'OK'],
    ['GET {b}k', null],
    ["EVAL return(redis.call('incr',KEYS[1])) 1 {b}k", 1],
    ["EVAL return(redis.call('incr',KEYS[1])) 1 {b}sum", 2],
  ] as const) {
    await run(client, 'WATCH {b}k')
    await run(other, idle)
    assert.deepEqual(await lastOf(client, `MULTI, ${body}, EXEC`), [reply], body)
    await run(other, 'DEL {b}k')
  }
})

test('MULTI: concurrent transfers lose nothing, and no reader sees half of one (slow)', async () => {
  const clients = await Promise.all([1, 2, 3, 4].map(() => RespClient.connect(server.port)))
  await run(clients[0]!, 'MSET {t}a 100 {t}b 0 {t}n 0')
  await Promise.all(
    clients.map(async (client) => {
      for (let done = 0; done < 25; ) {
        const [a, b, n] = ((await lastOf(client, 'WATCH {t}n, MGET {t}a {t}b {t}n')) as string[]).map(Number)
        assert.deepEqual([a! + b!, n], [100, b])
        if ((await lastOf(client, `MULTI, DECR {t}a, INCR {t}b, SET {t}n ${n! + 1}, EXEC`)) !== null) done++
      }
    }),
  )
  assert.deepEqual(await lastOf(clients[0]!, 'MGET {t}a {t}b {t}n'), ['0', '100', '100'])
  for (const client of clients) client.close()
})

test('Many keys: MGET and DEL take any slots, and other commands take one (slow)', async () => {
  using client = await RespClient.connect(server.port)
  const keys = Array.from({ length: 600 }, (_, at) => (at % 2 === 0 ? `{one}${at}` : `any${at}`))
  await Promise.all(keys.map((key) => client.call('SET', key, key)))
  assert.deepEqual(await client.call('MGET', ...keys), keys)
  assert.deepEqual(await run(client, 'RENAME any1 any3, MSETNX x 1 y 1, MSET x 1 y, EXISTS x'), [
    'CROSSSLOT',
    'CROSSSLOT',
    'ERR',
    0,
  ])
  assert.equal(await client.call('DEL', ...keys, 'any1', 'missing'), 600)
})

test('Databases: the first write creates a strong bucket, and an available one takes only plain writes', async () => {
  using client = await RespClient.connect(server.port)
  const buckets = `http://127.0.0.1:${server.address.port}/v1/buckets`
  assert.deepEqual(await run(client, 'SELECT 1, GET d'), ['OK', null])
  assert.equal((await fetch(`${buckets}/db1`)).status, 404)
  assert.deepEqual(await run(client, 'INCR d, SELECT 0, GET d'), [1, 'OK', null])
  assert.match(await (await fetch(`${buckets}/db1`)).text(), /"consistency": ?"strong"/)
  await putBucket('db2', {})
  const replies = await run(client, 'SELECT 2, SET d 1 EX 99, GET d, INCR d, SET d 2 NX, DEL d e, GET d')
  assert.deepEqual(replies, ['OK', 'OK', '1', 'ERR', 'ERR', 1, null])
})

test('MULTI: with nonAtomicMulti, FLUSHDB and KEYS keep their place among the writes', async () => {
  await putBucket('db3', { consistency: 'strong', nonAtomicMulti: true })
  using client = await RespClient.connect(server.port)
  const replies = await lastOf(client, 'SELECT 3, MULTI, SET f 1, FLUSHDB, KEYS *, SET f 2, EXEC')
  assert.deepEqual([replies, await client.call('GET', 'f')], [['OK', 'OK', [], 'OK'], '2'])
  assert.equal(await lastOf(client, 'WATCH f, MULTI, FLUSHDB, SET f 3, EXEC'), 'ERR')
  assert.equal(await lastOf(client, 'WATCH f, MULTI, INCR f, DBSIZE, EXEC'), 'ERR')
})

test('SET takes the largest value that --value-max allows (slow)', async (t) => {
  const { valueBytesMax, keyBytesMax } = Limits
  const large = await startRedisServer({ valueBytesMax, memoryBytes: 1024 * 1024 * 1024 })
  t.after(() => large.close())
  using client = await RespClient.connect(large.port)
  const key = 'k'.repeat(keyBytesMax)
  assert.equal(await client.call('SET', key, 'x'.repeat(valueBytesMax), 'EX', 1000), 'OK')
  assert.equal(await client.call('STRLEN', key), valueBytesMax)
})

test('WATCH: a key that is watched and used counts once towards the limit of keys (slow)', async () => {
  using client = await RespClient.connect(server.port)
  const keys = numbered('{once}', Limits.transactionOperationsMax)
  const mset = `MSET ${keys.map((key) => `${key} 1`).join(' ')}`
  const mget = `MGET ${keys.join(' ')}`
  for (const watched of [keys.slice(0, 1), keys.slice(0, -1)]) {
    const watch = `WATCH ${watched.join(' ')}`
    assert.deepEqual(await lastOf(client, `${watch}, MULTI, ${mset}, EXEC`), ['OK'])
    assert.deepEqual(await lastOf(client, `${watch}, MULTI, ${mget}, EXEC`), [keys.map(() => '1')])
    for (const command of [mset, mget]) {
      for (const change of [`DEL ${keys[0]}`, `SET ${keys[0]} 2`, `SET ${keys[0]} 1`])
        assert.equal(await lastOf(client, `${watch}, ${change}, MULTI, ${command}, EXEC`), null, change)
    }
  }
  assert.deepEqual(await lastOf(client, 'WATCH {once}absent, MULTI, GET {once}absent, EXEC'), [null])
})
