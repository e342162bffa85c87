/** All adapters take any string as a key, and a time limit. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { promisify } from 'node:util'
import { keySpaceOf } from '../../../src/client/adapters/key-space.ts'
import { keyvAdapter } from '../../../src/client/adapters/keyv.ts'
import { acquireLock, tryLock } from '../../../src/client/adapters/lock.ts'
import { incrementalCacheHandler } from '../../../src/client/adapters/next.ts'
import { expressRateLimitStore, fastifyRateLimitStore } from '../../../src/client/adapters/rate-limit.ts'
import { expressSessionStore } from '../../../src/client/adapters/session.ts'
import { unstorageDriver } from '../../../src/client/adapters/unstorage.ts'
import type { Store } from '../../../src/client/api/store.ts'
import { connect } from '../../../src/client/connect.ts'
import { Limits } from '../../../src/config.ts'
import { tagOrKeyOf } from '../../../src/model/slots.ts'
import { fc } from '../../support/property.ts'
import { within } from '../../support/wait.ts'
import { ScriptedServer } from '../scripted-server.ts'
import { runChecks } from './stores.ts'

const long = 'k'.repeat(2_100)
const keys = [`${long}a`, `${long}b`, '€'.repeat(700), '{"select":{"name":true}}', '~(', '{', '\ud800', 'a\nb']
const noStore = { bucket: () => ({}) } as unknown as Store

test('A stored key is valid, has no tag, belongs to one key, and is found by each prefix of that key', () => {
  const piece = fc.constantFrom(...'{}~#()-d8€😀', '\udc00', '~d800', '~next:', 'k'.repeat(250), '{'.repeat(500))
  const pieces = fc.array(piece, { maxLength: 8 })
  fc.assert(
    fc.property(pieces, pieces, fc.constantFrom('a:', '{', 'p'.repeat(512)), (start, end, prefix) => {
      const space = keySpaceOf(noStore, { prefix }, { bucket: 'default', prefix: '' })
      const [head, key] = [start.join(''), [...start, ...end].join('')]
      const stored = space.storedKey(key)
      const bytes = Buffer.from(stored)
      assert.ok(stored.isWellFormed() && space.companion('next').storedKey(key) !== stored)
      assert.ok(Buffer.byteLength(space.companion('next').storedKey(key)) <= Limits.keyBytesMax)
      assert.ok(bytes.length <= Limits.keyBytesMax && tagOrKeyOf(bytes).length === bytes.length)
      assert.equal(space.applicationKey(stored), space.isHashed(stored) ? undefined : key)
      assert.ok(key.length > 256 || !space.isHashed(stored))
      assert.equal(space.storedKey(head) === stored, head === key)
      assert.ok(stored.startsWith(space.storedPrefix(head)))
    }),
  )
})

test('Adapters refuse a time limit or a prefix that no request could use', () => {
  for (const options of [{ timeoutMs: 0 }, { timeoutMs: Number.POSITIVE_INFINITY }, { prefix: 'p'.repeat(513) }]) {
    assert.throws(() => keyvAdapter(noStore, options), { code: 'BAD_CONFIG' })
  }
})

test('Adapters refuse a prefix or a bucket that a missing setting has left without a value', () => {
  for (const options of [{ prefix: '' }, { prefix: undefined }, { bucket: undefined }, { bucket: null }]) {
    for (const create of [keyvAdapter, unstorageDriver, expressRateLimitStore])
      assert.throws(() => create(noStore, options as never), { code: 'BAD_CONFIG' })
  }
})

function sessionsOf(store: Store, options: object) {
  const sessions = expressSessionStore(store, { Store: class {} }, options) as ReturnType<typeof expressSessionStore> &
    Record<'get' | 'set' | 'destroy', (...values: unknown[]) => void>
  const call = (name: 'get' | 'set' | 'destroy' | 'touch' | 'all' | 'clear', ...values: unknown[]) =>
    Reflect.apply(promisify(sessions[name]), sessions, values) as Promise<unknown>
  return call
}

function fastifyCountOf(store: Store, options: object) {
  const limiter = new (fastifyRateLimitStore(store, options))({})
  return (key: string) =>
    new Promise((resolve, reject) => {
      limiter.incr(key, (error, result) => (error ? reject(error) : resolve(result!.current)), 60_000, 10)
    })
}

async function assertNoTags(store: Store, bucket: string): Promise<void> {
  const stored = await Array.fromAsync(store.bucket(bucket).list({ values: false }), ({ key }) => key)
  assert.ok(stored.length >= keys.length && stored.every((key) => !key.includes('{')))
}

test('Adapters with long keys, braces and unpaired surrogates (nightly)', (t) =>
  runChecks(t, {
    keyv: async (store) => {
      const keyv = keyvAdapter(store)
      const values = keys.map((_, index) => (index % 2 ? { index } : `line\n${index}`))
      await keyv.setMany(keys.map((key, index) => ({ key, value: values[index] })))
      assert.deepEqual(await keyv.getMany(keys), values)
      assert.deepEqual(
        new Map(await Array.fromAsync(keyv.iterator())),
        new Map(keys.map((key, at) => [key, values[at]])),
      )
      await assertNoTags(store, 'default')
      assert.deepEqual(
        [await keyv.delete(keys[0]!), await keyv.has(keys[0]!), await keyv.has(keys[1]!)],
        [true, false, true],
      )
      await keyv.clear()
      assert.deepEqual(await Array.fromAsync(store.list()), [])
    },
    unstorage: async (store) => {
      const driver = unstorageDriver(store)
      const bytes = Buffer.from([0, 10, 255])
      await Promise.all(keys.map((key) => driver.setItemRaw(key, bytes, { ttl: 600 })))
      for (const key of keys)
        assert.deepEqual([await driver.getItemRaw(key), (await driver.getMeta(key))!.size], [bytes, 3])
      await assertNoTags(store, 'default')
      assert.deepEqual((await driver.getKeys()).sort(), keys.toSorted())
      assert.deepEqual((await driver.getKeys('{')).sort(), ['{', keys[3]])
      assert.deepEqual(await driver.getKeys(keys[0]), [keys[0]])
      await driver.clear(keys[0])
      assert.deepEqual(await driver.getKeys('kk'), [keys[1]])
    },
    sessions: async (store) => {
      for (const bucket of ['strong', 'available', 'merging']) {
        const call = sessionsOf(store, { bucket })
        await Promise.all(keys.map((id, index) => call('set', id, { index })))
        await call('touch', keys[0], {})
        assert.deepEqual(await call('get', keys[1]), { index: 1 })
        assert.deepEqual(
          { ...((await call('all')) as object) },
          Object.fromEntries(keys.map((id, index) => [id, { index }])),
        )
        await assertNoTags(store, bucket)
        await call('clear')
        assert.equal(await call('get', keys[0]), null)
      }
    },
    'rate limits': async (store) => {
      const [express, fastify] = [expressRateLimitStore(store), fastifyCountOf(store, {})]
      const count = async (key: string) => [(await express.increment(key)).totalHits, await fastify(key)]
      for (const total of [1, 2])
        assert.deepEqual(
          await Promise.all(keys.map(count)),
          keys.map(() => [total, total]),
        )
      await assertNoTags(store, 'strong')
      await express.decrement(keys[0]!)
      await express.resetKey(keys[1]!)
      assert.deepEqual([(await express.get(keys[0]!))!.totalHits, await express.get(keys[1]!)], [1, undefined])
    },
    locks: async (store) => {
      const locks = await Promise.all(keys.map((name) => tryLock(store, name)))
      assert.equal(await tryLock(store, keys[0]!), undefined)
      await assertNoTags(store, 'strong')
      await Promise.all(locks.map((lock) => lock!.release()))
    },
    'Next.js': async (store) => {
      const next = new (incrementalCacheHandler(store))({})
      await Promise.all(keys.map((key, index) => next.set(key, { index }, { tags: [key] })))
      await assertNoTags(store, 'default')
      await next.revalidateTag(keys[0]!)
      assert.deepEqual([await next.get(keys[0]!, {}), (await next.get(keys[1]!, {})).value], [null, { index: 1 }])
    },
  }))

test('Every call of an adapter ends by its time limit if the store hangs (slow)', async (t) => {
  await using server = await ScriptedServer.start()
  await using store = connect({ endpoints: [server.origin], timeoutMs: Limits.timeoutMsMax })
  server.onRequest = () => {}
  t.mock.method(console, 'warn', () => {})
  const options = { timeoutMs: 50 }
  const [keyv, driver] = [keyvAdapter(store, options), unstorageDriver(store, options)]
  const [limits, next] = [expressRateLimitStore(store, options), new (incrementalCacheHandler(store, options))({})]
  const failing: Promise<unknown>[] = [
    ...(['get', 'has', 'delete'] as const).map((method) => keyv[method]('k')),
    keyv.set('k', 'v'),
    keyv.getMany(['k']),
    keyv.deleteMany(['k']),
    keyv.iterator().next(),
    driver.getKeys(),
    driver.clear(),
    ...(['get', 'increment', 'decrement', 'resetKey', 'resetAll'] as const).map((method) => limits[method]('k')),
    fastifyCountOf(store, options)('k'),
    acquireLock(store, 'k', options),
    tryLock(store, 'k', options),
  ]
  // Sessions first ask for the kind of their bucket. That may hang too, or be known already.
  const listing = (bucket: object) =>
    ({ bucket: store.bucket.bind(store), buckets: async () => [bucket] }) as unknown as Store
  for (const each of [
    store,
    ...['strong', 'available'].map((consistency) => listing({ name: 'strong', consistency })),
  ]) {
    const call = sessionsOf(each, options)
    failing.push(call('get', 'k'), call('set', 'k', {}), call('touch', 'k', {}), call('destroy', 'k'), call('all'))
  }
  const isTimeout = (error: Error) => ((error.cause ?? error) as { code?: string }).code === 'TIMEOUT'
  const ended = [
    ...failing.map((call) => assert.rejects(call, isTimeout)),
    next.get('k', {}),
    next.set('k', {}, {}),
    next.revalidateTag('tag'),
  ]
  await within('all calls have ended', Promise.all(ended))
})
