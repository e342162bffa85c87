/**
 * Tests of the types of a store. Nothing here runs: `npm run check` fails if a type is wrong, or if
 * a line marked as an error compiles.
 */
import * as v from 'valibot'
import type { Bucket, DeleteResult, Entry, PutResult, Store, Value } from '../../../src/client/api/store.ts'
import type { Client } from '../../../src/client/connect.ts'
import type { LocalStore } from '../../../src/index.ts'

type User = { name: string; role: 'admin' | 'guest' }
type Same<A, B> = (<T>() => T extends A ? 1 : 2) extends <T>() => T extends B ? 1 : 2 ? true : false

/** `typeOf(value).is<T>()` compiles only if the type of the value is exactly T. */
declare function typeOf<Actual>(value: Actual): {
  is<Expected>(...mismatch: Same<Actual, Expected> extends true ? [] : [never]): void
}
declare const store: Store
declare const local: LocalStore
declare const client: Client
declare const ada: User

// @ts-expect-error: the helper tells types apart
typeOf(ada).is<User | undefined>()

export async function typeArgument(): Promise<void> {
  const users = store.bucket<User>('users')
  const entry = await users.get('a')
  typeOf(entry?.content).is<User | undefined>()
  const parsed = entry?.json()
  typeOf(parsed).is<User | undefined>()
  typeOf(entry?.values.map(({ content }) => content)).is<User[] | undefined>()
  for await (const { content } of users.list()) typeOf(content).is<User>()
  typeOf(await users.getMany(['a', 'b'])).is<[Entry<User> | undefined, Entry<User> | undefined]>()
  typeOf(await users.getMany(['a'] as string[])).is<(Entry<User> | undefined)[]>()
  await users.put('a', { name: 'Ada', role: 'admin' })
  if (entry !== undefined) await users.put('b', entry)
  // @ts-expect-error: a field is missing
  await users.put('a', { name: 'Ada' })
  // @ts-expect-error: a field is unknown
  await users.put('a', { name: 'Ada', role: 'admin', age: 1 })
  // @ts-expect-error: a value of another type
  await users.batch([{ op: 'put', key: 'a', value: 1 }])
  // @ts-expect-error: a value of another type
  await users.transaction([], [{ op: 'put', key: 'a', value: 'Ada' }])
  // @ts-expect-error: a result of another type
  await users.update('a', () => 1)
  // @ts-expect-error: a result of another type
  await users.resolve('a', async () => 'Ada')
  // @ts-expect-error: the key may have no value
  await users.update('a', (user) => ({ name: user.name, role: 'guest' }))
  // @ts-expect-error: a read of another type
  entry?.json<number>()

  const name = await store.bucket<'a' | 'b'>('names').get('a')
  typeOf(name?.content).is<'a' | 'b' | undefined>()
  // @ts-expect-error: a string is not stored as JSON
  name?.json().length
}

export async function bothStores(): Promise<Bucket<User>[]> {
  typeOf((await local.bucket<User>('users').get('a'))?.content).is<User | undefined>()
  typeOf(local.bucket<User>('users').getSync('a')).is<Uint8Array | undefined>()
  typeOf((await local.bucket<number>('n').update('a', (n = 0) => n + 1)).content).is<number>()
  typeOf((await client.bucket<User>('users').get('a'))?.content).is<User | undefined>()
  typeOf((await client.bucket('n', { schema: v.number() }).get('a'))?.content).is<number | undefined>()
  typeOf((await local.bucket('n', { schema: v.number() }).get('a'))?.content).is<number | undefined>()
  // @ts-expect-error: a value of another type
  await local.bucket<User>('users').put('a', 1)
  return [local.bucket<User>('users'), client.bucket<User>('users')]
}

export async function genericCode<Item extends Value>(bucket: Bucket<Item>, item: Item): Promise<Item | undefined> {
  await bucket.put('a', item)
  await bucket.update('a', (old) => old ?? item)
  return (await store.bucket<Item>('items').get('a'))?.content
}

export async function schemas(): Promise<void> {
  const schema = v.object({ name: v.string(), visits: v.optional(v.number(), 0) })
  const users = store.bucket('users', { schema })
  await users.put('a', { name: 'Ada' })
  typeOf((await users.get('a'))?.content.visits).is<number | undefined>()
  typeOf((await users.update('a', (user) => user ?? { name: 'Ada' })).content.visits).is<number>()
  // @ts-expect-error: a field is missing
  await users.put('a', { visits: 1 })
  // @ts-expect-error: the schema has another type
  store.bucket<User>('users', { schema })
  const slow = store.bucket('users', { schema: v.objectAsync({ name: v.string() }) })
  typeOf((await slow.get('a'))?.content.name).is<string | undefined>()
}

export async function noTypeArgument(): Promise<void> {
  typeOf((await store.get('a'))?.content).is<unknown>()
  typeOf((await store.bucket('b').get('a'))?.json<User>()).is<User | undefined>()
  // @ts-expect-error: undefined is not a value
  await store.bucket('b').put('a', undefined)
  const strong = store.bucket('strong')
  typeOf(await strong.update<number>('a', (n = 0) => n + 1)).is<Entry>()
  typeOf(await strong.update('a', () => ({ a: 1 }))).is<Entry>()
  typeOf(await strong.update('a', async () => [1])).is<Entry>()
  typeOf(await strong.update('a', async () => undefined)).is<Entry | undefined>()
  typeOf(await strong.update('a', () => Promise.resolve(undefined))).is<Entry | undefined>()
  typeOf(await strong.update<number | bigint>('a', (n = 0) => BigInt(n) + 1n)).is<Entry>()
  await strong.transaction((tx) => tx.put('a', 1n))
  // @ts-expect-error: only a function can write a bigint
  await strong.put('a', 1n)
  typeOf(await store.resolve('a', async () => null)).is<Entry | undefined>()
}

export async function kinds(): Promise<void> {
  for (const available of [store, local, client, store.bucket('default'), await local.putBucket('b')] as const) {
    await available.resolve('a', () => 1)
  }
  type Lacks<Handle> = Exclude<keyof Bucket, keyof Handle>
  type OfOtherKinds = 'touch' | 'increment' | 'edit' | 'update' | 'transaction'
  const lacks = <Handle>(_handle: Handle) => typeOf(undefined as unknown as Lacks<Handle>)
  lacks(store).is<OfOtherKinds>()
  lacks(local).is<OfOtherKinds>()
  lacks(client).is<OfOtherKinds>()
  lacks(client.bucket<User>('default')).is<OfOtherKinds>()
  lacks(await local.putBucket('b', { conflict: 'lww' })).is<OfOtherKinds>()
  lacks(local.bucket('strong')).is<'edit'>()
  lacks(await client.putBucket<User>('b', { consistency: 'strong', ttlMs: 1 })).is<'edit'>()
  lacks(await store.putBucket('b', { conflict: 'merge' })).is<'update' | 'resolve' | 'transaction'>()
  lacks(store.bucket('b')).is<never>()

  const counters = await local.putBucket('b', { consistency: 'strong' }, { schema: v.number() })
  typeOf((await counters.get('a'))?.content).is<number | undefined>()
  typeOf(counters.getSync('a')).is<Uint8Array | undefined>()
  await counters.increment('a')
  await store.bucket<number | User>('b').increment('a')
  await (await store.putBucket<{ calls: number }>('b', { conflict: 'merge' })).edit('a', { increment: { calls: 2 } })
  // @ts-expect-error: the values are not numbers
  await store.bucket<User>('b').increment('a')
  // @ts-expect-error: the values are not numbers
  await local.bucket<string>('strong').increment('a')
  // @ts-expect-error: the values are not numbers
  await (await client.putBucket('b', { conflict: 'merge' }, { schema: v.object({ a: v.number() }) })).increment('a')
}

export async function guards(entry: Entry | undefined, prefix: string | undefined): Promise<void> {
  const strong = store.bucket('strong')
  // @ts-expect-error: the condition may be undefined
  await strong.put('a', 1, { ifMatch: entry?.etag })
  // @ts-expect-error: the condition may be undefined
  await strong.transaction([{ key: 'a', ifMatch: entry?.etag }], [])
  // @ts-expect-error: a check needs a condition
  await strong.transaction([{ key: 'a' }], [])
  // @ts-expect-error: the read is not awaited
  await strong.delete('a', { ifUnchanged: strong.get('a') })
  // @ts-expect-error: the prefix may be undefined
  await strong.clear({ prefix })
  // @ts-expect-error: it needs a prefix or `all`
  await strong.clear()
}

export async function presentResults(): Promise<void> {
  const users = store.bucket<User>('users')
  typeOf((await users.put('a', ada)).etag).is<string>()
  typeOf((await store.bucket('strong').increment('a')).etag).is<string>()
  typeOf((await users.delete('a')).etag).is<string | undefined>()
  typeOf(await users.update('a', (user = ada) => ({ ...user, role: 'guest' }))).is<Entry<User>>()
  typeOf(await users.update('a', async () => ada)).is<Entry<User>>()
  typeOf(await users.update('a', (user) => user)).is<Entry<User> | undefined>()
  typeOf(await users.resolve('a', ([first = ada]) => first)).is<Entry<User>>()
  typeOf(await users.resolve('a', () => null)).is<Entry<User> | undefined>()

  const [read, put, counted, deleted] = await users.transaction(
    [{ key: 'a', ifUnchanged: await users.get('a') }],
    [
      { op: 'get', key: 'a' },
      { op: 'put', key: 'a', value: { name: 'Ada', role: 'admin' } },
      { op: 'increment', key: 'b' },
      { op: 'delete', key: 'c' },
    ],
  )
  typeOf(read.entry).is<Entry<User> | undefined>()
  typeOf(put.written).is<PutResult>()
  typeOf(counted.total).is<number>()
  typeOf(deleted.written).is<DeleteResult>()

  const [result] = await users.batchSettled([{ op: 'put', key: 'a', value: ada }])
  typeOf(result.written).is<PutResult | undefined>()
  if (result.error === undefined) typeOf(result.written).is<PutResult>()
  const puts = ['a'].map((key) => ({ op: 'put' as const, key, value: ada }))
  typeOf(await users.transaction(async (tx) => (await tx.get('a'))?.content)).is<User | undefined>()
  // @ts-expect-error: the value is not a user.
  await users.transaction((tx) => tx.put('a', 'Ada'))
  for (const { written } of await users.transaction([], puts)) typeOf(written).is<PutResult>()
  // @ts-expect-error: an operation has no such field
  await users.batch([{ op: 'put', key: 'a', value: ada, ttl: 5 }])
}
