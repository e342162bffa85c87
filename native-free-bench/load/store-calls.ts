/**
 * The kinds of calls of the library, the client, the adapters and plain HTTP that the case
 * `every-call` times. Each has the same job for Valkey or lmdb, as their users would do it. Where a
 * peer has no such call, it reads or writes the same bytes.
 */
import assert from 'node:assert/strict'
import type { Redis } from 'ioredis'
import type { RootDatabase } from 'lmdb'
import type { Store } from '../../src/client/api/store.ts'
import { type Call, type CallKind, type CallSizes, numbered, pick, smallValue } from './call-kind.ts'
import { fixedWindow, lockAndRelease } from './redis-calls.ts'

export type Lmdb = RootDatabase<string, string>
export type StoreCallKind = CallKind<Store> & { readonly valkey: Call<Redis>; readonly lmdb: Call<Lmdb> }

/** Each user has 10 keys, and each feed 100. */
const userKey = (index: number): string => `user:${Math.floor(index / 10)}:${index % 10}`
const feedKey = (index: number): string => `{feed${Math.floor(index / 100)}}${1000 + (index % 100)}`

/** Returns the keys that every system starts with, in parts. Each has `smallValue`. */
export function* storeKeys({ keys }: CallSizes): Generator<string[]> {
  for (let start = 0; start < keys; start += 100)
    yield Array.from({ length: 100 }, (_, at) => [userKey(start + at), feedKey(start + at)]).flat()
}

/** The members of each of the sets `cart:0` to `cart:9`. */
export const cartMembers = ({ members }: CallSizes): string[] => numbered('item:', Math.ceil(members / 4))

const count = async (items: AsyncIterable<unknown> | Iterable<unknown>): Promise<number> =>
  (await Array.fromAsync(items)).length

function addOne(database: Lmdb, keys: readonly string[]): Promise<void> {
  return database.transaction(() => {
    for (const key of keys) database.put(key, String(Number(database.get(key) ?? 0) + 1))
  })
}

function listCall(name: string, keysOf: () => [prefix: string, keys: string[]], reverse = false): StoreCallKind {
  return {
    name,
    inFlight: 4,
    call: async (store) => {
      const [prefix, { length }] = keysOf()
      assert.equal(await count(store.list({ prefix, limit: length, reverse })), length)
    },
    valkey: async (redis) => assert.ok((await redis.mget(keysOf()[1])).every(Boolean)),
    lmdb: async (database) => {
      const [prefix, { length }] = keysOf()
      const [start, end] = reverse ? [`${prefix}~`, prefix] : [prefix, `${prefix}~`]
      assert.equal(await count(database.getRange({ start, end, limit: length, reverse })), length)
    },
  }
}

/** Starts a watch, and ends it once it has the present values. The peers only read those. */
function watchCall(keysOf: () => string[]): StoreCallKind {
  const rangeOf = (keys: string[]): [string, string[]] => [keys[0]!.slice(0, -4), keys]
  return {
    ...listCall('start of a watch on the last 20 in a tag', () => rangeOf(keysOf()), true),
    call: async (store) => {
      const [prefix, keys] = rangeOf(keysOf())
      const stop = new AbortController()
      const events = store.watch({ prefix, gte: keys[0]!, signal: stop.signal, onReady: () => stop.abort() })
      assert.equal(await count(events), keys.length)
    },
  }
}

export function storeCalls(sizes: CallSizes): StoreCallKind[] {
  const key = (): string => userKey(pick(sizes.keys))
  const manyKeys = (): string[] => Array.from({ length: 50 }, key)
  const counter = (): string => `count:${pick(sizes.keys)}`
  const pair = (): string[] => numbered(`{pair${pick(sizes.keys)}}`, 2)
  const group = (size: number, keyAt: (index: number) => string): string[] => {
    const start = size * pick(sizes.keys / size)
    return Array.from({ length: size }, (_, at) => keyAt(start + at))
  }
  const members = cartMembers(sizes)
  const cart = (): string => `cart:${pick(10)}`
  const member = (): string => members[pick(members.length)]!
  const ofSet = `merging set of ${members.length.toLocaleString('en')}`
  return [
    {
      name: 'get',
      call: async (store) => assert.equal((await store.get(key()))?.text(), smallValue),
      valkey: async (redis) => assert.equal(await redis.get(key()), smallValue),
      lmdb: async (database) => assert.equal(database.get(key()), smallValue),
    },
    {
      name: 'put',
      call: (store) => store.put(key(), smallValue),
      valkey: (redis) => redis.set(key(), smallValue),
      lmdb: (database) => database.put(key(), smallValue),
    },
    {
      name: 'getMany of 50',
      inFlight: 4,
      call: async (store) => assert.ok((await store.getMany(manyKeys())).every((entry) => entry?.text())),
      valkey: async (redis) => assert.ok((await redis.mget(manyKeys())).every(Boolean)),
      lmdb: async (database) => assert.ok((await database.getMany(manyKeys())).every(Boolean)),
    },
    {
      name: 'batch of 50 puts',
      inFlight: 4,
      call: (store) => store.batch(manyKeys().map((key) => ({ op: 'put', key, value: smallValue }))),
      valkey: (redis) => redis.mset(manyKeys().flatMap((key) => [key, smallValue])),
      lmdb: (database) => Promise.all(manyKeys().map((key) => database.put(key, smallValue))),
    },
    ...['strong', 'merging'].map(
      (bucket): StoreCallKind => ({
        name: `increment, ${bucket}`,
        call: (store) => store.bucket(bucket).increment(counter()),
        valkey: (redis) => redis.incr(counter()),
        lmdb: (database) => addOne(database, [counter()]),
      }),
    ),
    {
      name: 'update',
      call: (store) => store.bucket('strong').update<number>(counter(), (old = 0) => old + 1),
      valkey: async (redis) => {
        const key = counter()
        await redis.set(key, Number(await redis.get(key)) + 1)
      },
      lmdb: (database) => addOne(database, [counter()]),
    },
    {
      name: 'transaction of two keys',
      call: (store) => {
        const keys = pair()
        return store.bucket('strong').transaction(async (tx) => {
          for (const key of keys) tx.put(key, ((await tx.get(key))?.json<number>() ?? 0) + 1)
        })
      },
      valkey: async (redis) => {
        const keys = pair()
        const values = await redis.mget(keys)
        await redis.multi(keys.map((key, at) => ['set', key, Number(values[at]) + 1])).exec()
      },
      lmdb: (database) => addOne(database, pair()),
    },
    {
      name: `add to a ${ofSet}`,
      inFlight: 8,
      call: (store) => store.bucket('merging').edit(cart(), { add: [member()] }),
      valkey: (redis) => redis.sadd(cart(), member()),
      lmdb: (database) => database.put(`${cart()}:${member()}`, ''),
    },
    {
      name: `get of a ${ofSet}`,
      inFlight: 8,
      call: async (store) =>
        assert.equal((await store.bucket('merging').get(cart()))?.json<string[]>().length, members.length),
      valkey: async (redis) => assert.equal((await redis.smembers(cart())).length, members.length),
      lmdb: async (database) => assert.equal(JSON.parse(database.get(cart())!).length, members.length),
    },
    listCall(
      'list of the last 10 in a tag',
      () => {
        const keys = group(100, feedKey)
        return [keys[0]!.slice(0, -4), keys.slice(-10)]
      },
      true,
    ),
    listCall('list of 10 by a prefix', () => {
      const keys = group(10, userKey)
      return [keys[0]!.slice(0, -1), keys]
    }),
    watchCall(() => group(100, feedKey).slice(-20)),
    {
      name: `count of ${sizes.keys.toLocaleString('en')} by a prefix`,
      inFlight: 1,
      call: async (store) => assert.equal(await store.count({ prefix: 'user:' }), sizes.keys),
      valkey: async (redis) => assert.equal(await redis.eval("return #redis.call('KEYS', 'user:*')", 0), sizes.keys),
      lmdb: async (database) => assert.equal(database.getKeysCount({ start: 'user:', end: 'user;' }), sizes.keys),
    },
  ]
}

/** The adapters, on a client. */
export type Adapters = {
  lockAndRelease(name: string): Promise<void>
  readonly limiter: { increment(key: string): Promise<unknown> }
  readonly cache: { get(key: string): Promise<unknown>; set(key: string, value: unknown): Promise<unknown> }
}

export const adapterCalls: readonly (CallKind<Adapters> & { readonly valkey: Call<Redis> })[] = [
  {
    name: 'lock and release',
    call: (adapters, index) => adapters.lockAndRelease(`job:${index}`),
    valkey: (redis, index) => lockAndRelease(redis, `job:${index}`),
  },
  {
    name: 'one lock for 8 callers at once',
    inFlight: 1,
    call: (adapters, index) => Promise.all(Array.from({ length: 8 }, () => adapters.lockAndRelease(`job:${index}`))),
    valkey: (redis, index) => Promise.all(Array.from({ length: 8 }, () => lockAndRelease(redis, `job:${index}`))),
  },
  {
    name: 'rate limit',
    call: ({ limiter }) => limiter.increment(`client:${pick(3000)}`),
    valkey: (redis) => redis.eval(fixedWindow, 1, `client:${pick(3000)}`),
  },
  {
    name: 'Keyv set and get',
    call: ({ cache }, index) => setAndGet(cache, `cached:${index % 3000}`),
    valkey: (redis, index) => setAndGet(redis, `cached:${index % 3000}`),
  },
]

async function setAndGet(cache: { get(key: string): unknown; set(key: string, value: string): unknown }, key: string) {
  await cache.set(key, smallValue)
  assert.equal(await cache.get(key), smallValue)
}

/** Each takes the URL of a bucket's keys. */
export function httpCalls({ keys }: CallSizes): (CallKind<string> & { readonly valkey: Call<Redis> })[] {
  const key = (): string => userKey(pick(keys))
  return [
    {
      name: 'GET',
      call: async (url) => assert.equal(await (await fetch(url + key())).text(), smallValue),
      valkey: async (redis) => assert.equal(await redis.get(key()), smallValue),
    },
    {
      name: 'PUT',
      call: async (url) => assert.equal((await fetch(url + key(), { method: 'PUT', body: smallValue })).status, 204),
      valkey: (redis) => redis.set(key(), smallValue),
    },
  ]
}
