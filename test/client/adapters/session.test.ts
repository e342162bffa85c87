/** The siblings that two sites leave in an available bucket. test/compat has the real packages. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { promisify } from 'node:util'
import { expressSessionStore, fastifySessionStore } from '../../../src/client/adapters/session.ts'
import type { Store } from '../../../src/client/api/store.ts'
import { runChecks } from './stores.ts'

const dayMs = 86_400_000
const sessionOf = (generation: string, user?: string) => ({ user, __fastifySessionMetadata: { generation } })

function sessionsOf(store: Store, bucket = 'available') {
  const sessions = fastifySessionStore(store, { bucket })
  return {
    get: promisify(sessions.get),
    set: promisify(sessions.set),
    compareAndSet: promisify(sessions.compareAndSet),
    destroy: promisify(sessions.destroy),
  }
}

/** Runs `here`, while the other site has not seen it and saves the session twice. */
async function duringSplit(store: Store, here: () => Promise<unknown>, ttlMs = dayMs): Promise<void> {
  const bucket = store.bucket('available')
  await sessionsOf(store).set('id', sessionOf('first', 'guest'))
  const before = (await bucket.get('session:id'))!
  await here()
  const saved = { ...before.json<object>(), changes: 2 }
  const { siblings } = await bucket.put('session:id', saved, { context: before.context, ttlMs })
  assert.equal(siblings, 2)
}

test('Sessions in an available bucket (slow)', (t) =>
  runChecks(t, {
    'a logout wins over a concurrent save, and outlives it': async (store) => {
      const sessions = sessionsOf(store)
      await duringSplit(store, () => sessions.destroy('id'))
      assert.equal(await sessions.get('id'), null)
      await assert.rejects(sessions.compareAndSet('id', 'first', sessionOf('first')), { code: 'ENOENT' })
      const { values } = (await store.bucket('available').get('session:id'))!
      const last = values.toSorted((a, b) => b.expiresAtMs! - a.expiresAtMs!)[0]!
      assert.equal(last.json<{ session: unknown }>().session, null)
    },
    'a concurrent save that adds more than a day to the life of the session outlives the logout': async (store) => {
      await duringSplit(store, () => sessionsOf(store).destroy('id'), 3 * dayMs)
      const { values } = (await store.bucket('available').get('session:id'))!
      const byExpiry = values.toSorted((a, b) => a.expiresAtMs! - b.expiresAtMs!)
      assert.deepEqual(
        byExpiry.map((value) => value.json<{ session: unknown }>().session === null),
        [true, false],
      )
    },
    'a login wins over concurrent saves of the old generation': async (store) => {
      const sessions = sessionsOf(store)
      await duringSplit(store, () => sessions.compareAndSet('id', 'first', sessionOf('second', 'ada')))
      assert.deepEqual(await sessions.get('id'), sessionOf('second', 'ada'))
      await assert.rejects(sessions.compareAndSet('id', 'first', sessionOf('first')), { code: 'ENOENT' })
    },
  }))

test('A save that only extends the cookie replaces no concurrent change (slow)', (t) => {
  const inMinutes = (minutes: number) => ({ expires: new Date(Date.now() + minutes * 60_000).toISOString() })
  const [guest, ada] = [sessionOf('first', 'guest'), sessionOf('first', 'ada')]
  return runChecks(t, {
    'in a merging bucket': async (store) => {
      await store.putBucket('extended', { conflict: 'merge' })
      const sessions = sessionsOf(store, 'extended')
      const [short, middle, long] = [10, 20, 30].map(inMinutes)
      const changeField = async () =>
        (await store.bucket('extended').get('session:id'))!.json<{ 'login:0': string }>()['login:0']
      await sessions.set('id', { ...guest, cookie: short })
      const before = await changeField()
      await sessions.compareAndSet('id', 'first', { ...guest, cookie: long })
      assert.equal(await changeField(), before)
      // The change of another site, which has not seen the extension.
      await store
        .bucket('extended')
        .edit('session:id', { set: { 'login:0': JSON.stringify({ ...ada, cookie: middle }) } })
      assert.deepEqual(await sessions.get('id'), { ...ada, cookie: long })
      await sessions.compareAndSet('id', 'first', { ...ada, cookie: short })
      assert.deepEqual(await sessions.get('id'), { ...ada, cookie: short })
    },
    'that arrives between its read and its save': async (store) => {
      const sessions = sessionsOf(store, 'strong')
      const cookie = inMinutes(20)
      await sessions.set('id', { ...ada, cookie: inMinutes(10) })
      await sessions.compareAndSet('id', 'first', { ...guest, cookie, isModified: () => false })
      assert.deepEqual(await sessions.get('id'), { ...ada, cookie })
    },
    'in an available bucket': async (store) => {
      const sessions = sessionsOf(store)
      await sessions.set('id', { ...guest, cookie: inMinutes(10) })
      const { context } = (await store.bucket('available').get('session:id'))!
      for (const minutes of [20, 30])
        await sessions.compareAndSet('id', 'first', { ...guest, cookie: inMinutes(minutes) })
      await store.bucket('available').put('session:id', { session: ada, logins: 0, changes: 1 }, { context })
      assert.deepEqual(await sessions.get('id'), ada)
    },
  })
})

test('A rolling session of express-session outlives the date that was stored with it (slow)', (t) => {
  const originalMaxAge = 600_000
  const dataOf = (leftMs: number) => ({ cookie: { originalMaxAge, expires: new Date(Date.now() + leftMs) } })
  /** The session of a request has its id. */
  const requestSessionOf = (data: object) => Object.defineProperty({ ...data }, 'id', { value: 'id' })
  type Call = (method: 'get' | 'set' | 'touch', ...values: object[]) => Promise<ReturnType<typeof dataOf>>
  const inEachBucket =
    (check: (call: Call, leftMs: () => Promise<number>) => Promise<void>) => async (store: Store) => {
      for (const bucket of ['strong', 'available', 'merging']) {
        const sessions = expressSessionStore(store, { Store: class {} }, { bucket })
        const call: Call = (method, ...values) =>
          promisify(Reflect.get(sessions, method)).call(sessions, 'id', ...values)
        await call('set', dataOf(60_000))
        await check(call, async () => ((await store.bucket(bucket).get('session:id'))?.expiresAtMs ?? 0) - Date.now())
      }
    }
  const assertWhole = (leftMs: number) => assert.ok(Math.abs(leftMs - originalMaxAge) < 60_000, `${leftMs}`)
  return runChecks(t, {
    'a save or a touch with an outdated date gives it its originalMaxAge': inEachBucket(async (call, leftMs) => {
      for (const method of ['touch', 'set'] as const) {
        await call(method, requestSessionOf(dataOf(-1_000)))
        assertWhole(await leftMs())
      }
    }),
    'a read has the date of the latest touch': inEachBucket(async (call) => {
      await call('touch', dataOf(originalMaxAge))
      assertWhole(new Date((await call('get')).cookie.expires).getTime() - Date.now())
    }),
    'data that is not from a request keeps its date': inEachBucket(async (call, leftMs) => {
      await call('set', dataOf(-1_000))
      assert.ok((await leftMs()) < 1_000)
    }),
  })
})

test('Session stores refuse a time to live with which no session could be read', () => {
  const store = { bucket: () => ({}) } as unknown as Store
  for (const ttlMs of [0, -1, Number.NaN])
    assert.throws(() => fastifySessionStore(store, { ttlMs }), { code: 'BAD_TTL' })
})
