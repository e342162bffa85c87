/** The adapters on a merging bucket. test/process/cluster/two-sites.test.ts has the cases with a cut. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { promisify } from 'node:util'
import { keyvAdapter } from '../../../src/client/adapters/keyv.ts'
import { tryLock } from '../../../src/client/adapters/lock.ts'
import { incrementalCacheHandler } from '../../../src/client/adapters/next.ts'
import { expressRateLimitStore } from '../../../src/client/adapters/rate-limit.ts'
import { expressSessionStore, fastifySessionStore } from '../../../src/client/adapters/session.ts'
import { unstorageDriver } from '../../../src/client/adapters/unstorage.ts'
import type { Bucket, Store } from '../../../src/client/api/store.ts'
import { until } from '../../support/wait.ts'
import { intercepted, runChecks } from './stores.ts'

const options = { bucket: 'merging' }
const dayMs = 86_400_000
const sessionOf = (generation: string, user = 'ada') => ({ user, __fastifySessionMetadata: { generation } })

function sessionsOf(store: Store) {
  const { get, set, compareAndSet, destroy } = fastifySessionStore(store, options)
  return {
    get: promisify(get),
    set: promisify(set),
    save: promisify(compareAndSet),
    touch: promisify<string, object, void>(expressSessionStore(store, { Store: class {} }, options).touch),
    destroy: promisify(destroy),
  }
}

/** Returns a store that runs `meanwhile` before each call of `method`. */
const before = (store: Store, method: keyof Bucket, meanwhile: () => Promise<unknown>): Store =>
  intercepted(store, async (called, call) => {
    if (called === method) await meanwhile()
    return await call()
  })

test('Adapters on a merging bucket (slow)', (t) =>
  runChecks(t, {
    'a logout wins over a write that has already read the session': async (store) => {
      const sessions = sessionsOf(store)
      const late = (method: keyof Bucket, id: string) => sessionsOf(before(store, method, () => sessions.destroy(id)))
      for (const [id, write] of Object.entries({
        saved: () => late('edit', 'saved').save('saved', 'first', sessionOf('first', 'bob')),
        renewed: () => late('edit', 'renewed').save('renewed', 'first', sessionOf('second')),
        set: () => late('edit', 'set').set('set', sessionOf('first')),
        touched: () => late('touch', 'touched').touch('touched', sessionOf('first')),
      })) {
        await sessions.set(id, sessionOf('first'))
        await write()
        assert.equal(await sessions.get(id), null, id)
      }
    },
    'a logout removes the data, outlasts the session, and is not changed by later writes': async (store) => {
      const sessions = sessionsOf(store)
      await sessions.set('id', sessionOf('first'))
      const read = async () => (await store.bucket('merging').get('session:id'))!
      const { expiresAtMs } = await read()
      await sessions.destroy('id')
      await sessions.touch('id', sessionOf('first'))
      await sessions.set('id', sessionOf('second'))
      await assert.rejects(sessions.save('id', 'first', sessionOf('first')), { code: 'ENOENT' })
      const logout = await read()
      assert.deepEqual(Object.keys(logout.json()), ['logout'])
      assert.ok(logout.expiresAtMs! >= expiresAtMs! + dayMs)
    },
    'a new login wins over a later change of the old one': async (store) => {
      const sessions = sessionsOf(store)
      await sessions.set('id', sessionOf('first', 'guest'))
      const late = sessionsOf(before(store, 'edit', () => sessions.save('id', 'first', sessionOf('second'))))
      await late.save('id', 'first', sessionOf('first', 'changed guest'))
      assert.deepEqual(await sessions.get('id'), sessionOf('second'))
      await sessions.save('id', 'second', sessionOf('second', 'changed'))
      assert.deepEqual(await sessions.get('id'), sessionOf('second', 'changed'))
      assert.equal(Object.keys((await store.bucket('merging').get('session:id'))!.json()).length, 1)
    },
    'sessions work as soon as their bucket exists': async (store) => {
      const set = promisify(fastifySessionStore(store, { bucket: 'late' }).set)
      await assert.rejects(set('id', {}), /no bucket "late"/)
      await store.putBucket('late', { conflict: 'merge' })
      await set('id', {})
      assert.ok(await store.bucket('late').has('session:id'))
      await store.deleteBucket('late')
    },
    'concurrent refunds allow no extra request': async (store) => {
      const limits = expressRateLimitStore(store, options)
      const { resetTime } = await limits.increment('a')
      await expressRateLimitStore(
        before(store, 'increment', () => limits.decrement('a')),
        options,
      ).decrement('a')
      assert.equal((await limits.get('a'))!.totalHits, 0)
      for (const totalHits of [1, 2]) assert.deepEqual(await limits.increment('a'), { totalHits, resetTime })
    },
    'a refund at the end of a window leaves no counter, also in a strong bucket': async (store) => {
      for (const bucket of ['merging', 'strong']) {
        const has = () => store.bucket(bucket).has('rate-limit:a')
        const windowEnds = () => until('the window ends', async () => !(await has()))
        await store.bucket(bucket).increment('rate-limit:a', 1, { ttlMs: 100 })
        await expressRateLimitStore(before(store, 'increment', windowEnds), { bucket }).decrement('a')
        assert.equal(await has(), false, bucket)
      }
    },
    'keyv and unstorage work': async (store) => {
      const [keyv, driver] = [keyvAdapter(store, options), unstorageDriver(store, options)]
      await keyv.setMany([{ key: 'key', value: { a: 1 }, ttl: dayMs }])
      await driver.setItem('key', 'value', { ttl: 600 })
      assert.deepEqual(await Array.fromAsync(keyv.iterator()), [['key', { a: 1 }]])
      assert.deepEqual([await driver.getItem('key'), await driver.getKeys()], ['value', ['key']])
      assert.deepEqual([await keyv.delete('key'), await keyv.delete('key')], [true, false])
      await driver.clear()
      assert.deepEqual([await keyv.has('key'), await driver.hasItem('key')], [false, false])
    },
    'locks and the revalidations of Next.js are refused': async (store) => {
      await assert.rejects(tryLock(store, 'report', options), { code: 'NEEDS_STRONG_BUCKET' })
      const next = new (incrementalCacheHandler(store, options))({})
      await assert.rejects(next.revalidateTag('tag'), { code: 'NEEDS_STRONG_BUCKET' })
      assert.deepEqual(await Array.fromAsync(store.bucket('merging').list()), [])
    },
  }))
