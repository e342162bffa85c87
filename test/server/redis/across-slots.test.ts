/** previous-release.test.ts shows that MSET is split as long as the cluster version is 1. */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { connect } from '../../../src/client/connect.ts'
import { Limits } from '../../../src/config.ts'
import { RespClient, startRedisServer } from '../../support/redis.ts'
import { errorOf, numbered } from './commands/fixture.ts'

let server: Awaited<ReturnType<typeof startRedisServer>>
before(async () => {
  server = await startRedisServer()
})
after(() => server.close())

const mset = (client: RespClient, keys: readonly string[], value: string) =>
  client.call('MSET', ...keys.flatMap((key) => [key, value]))
const ofSeveralSlots = ['a', 'b', 'c', 'd']
const tooMany = numbered('{one}', Limits.transactionOperationsMax + 1)

test('MSET: a strong bucket refuses one that cannot be atomic, also before its first write creates it', async () => {
  using client = await RespClient.connect(server.port)
  for (const state of ['missing', 'created']) {
    const command = `sunwise bucket create db0${state === 'missing' ? ' --consistency strong' : ''} --non-atomic-multi`
    assert.match(errorOf(await mset(client, ofSeveralSlots, 'x')), RegExp(`^CROSSSLOT .*: ${command}$`))
    assert.match(errorOf(await mset(client, tooMany, 'x')), RegExp(`^ERR MSET cannot be atomic.*: ${command}$`))
    assert.equal(await client.call('EXISTS', ...ofSeveralSlots, ...tooMany), 0)
    assert.equal(await mset(client, ['{two}a', '{two}b'], 'x'), 'OK')
  }
  assert.equal(await mset(client, tooMany.slice(1), 'x'), 'OK')
})

test('MSET: it takes any keys with nonAtomicMulti, and in the other kinds of buckets', async () => {
  await using store = connect({ endpoints: [`http://127.0.0.1:${server.address.port}`] })
  await store.putBucket('db1', { consistency: 'strong', nonAtomicMulti: true })
  await store.putBucket('db2', { conflict: 'lww' })
  await store.putBucket('db3', { conflict: 'merge' })
  using client = await RespClient.connect(server.port)
  const keys = [...ofSeveralSlots, ...tooMany]
  for (const database of [1, 2, 3]) {
    await client.call('SELECT', database)
    assert.equal(await mset(client, keys, 'x'), 'OK')
    assert.deepEqual(await client.call('MGET', ...keys), Array(keys.length).fill('x'))
  }
})

test('MSET: a key that is alone in its slot is stored like the keys that share one', async () => {
  await using store = connect({ endpoints: [`http://127.0.0.1:${server.address.port}`] })
  await store.putBucket('db4', { consistency: 'strong', nonAtomicMulti: true, ttlMs: 3_600_000 })
  using client = await RespClient.connect(server.port)
  await client.call('SELECT', 4)
  const random = new SeededRandom('mset')
  const stateOf = async (key: string) => {
    const url = `http://127.0.0.1:${server.address.port}/v1/kv/db4/${encodeURIComponent(key)}`
    const response = await fetch(url)
    const minutes = Math.round(Number(await client.call('TTL', key)) / 60)
    return [response.status, response.headers.get('content-type'), await response.bytes(), minutes]
  }
  for (const before of ['DEL #', 'SET # old EX 60', 'DEL #', 'HSET # f v', 'PERSIST #']) {
    const value = random.pick(['', '7', 'text', '\xc3\xa9', '\xff\x00']).repeat(random.pick([1, 3000]))
    for (const key of ['alone', '{t}a']) await client.call(...before.replace('#', key).split(' '))
    assert.equal(await mset(client, ['alone', '{t}a', '{t}b'], value), 'OK')
    const state = await stateOf('alone')
    assert.equal(state[0], 200)
    assert.deepEqual(state, await stateOf('{t}a'))
  }
  assert.match(errorOf(await mset(client, ['alone'], 'x'.repeat(2 ** 20 + 1))), /^ERR the value would have/)
})

test('MGET: it returns what GET does, for small and large values in each kind of bucket', async () => {
  await using store = connect({ endpoints: [`http://127.0.0.1:${server.address.port}`] })
  await store.putBucket('db5', { consistency: 'strong' })
  await store.putBucket('db6', { conflict: 'lww' })
  await store.putBucket('db7', { conflict: 'merge' })
  using client = await RespClient.connect(server.port)
  const random = new SeededRandom('mget')
  const keys = numbered('k', 70)
  for (const database of [5, 6, 7]) {
    await client.call('SELECT', database)
    const textFor = (key: string): string => ''.padEnd(random.pick([0, 3, 100, 4096, 4097]), key)
    await Promise.all(keys.slice(1).map((key) => client.call('SET', key, textFor(key))))
    const expected = await Promise.all(keys.map((key) => client.call('GET', key)))
    assert.deepEqual(await client.call('MGET', ...keys), expected)
  }
})
