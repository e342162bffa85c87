/** The siblings that two sites leave in an available bucket. test/compat has the real packages. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { promisify } from 'node:util'
import { fastifySessionStore } from '../../src/adapters/session.ts'
import type { Store } from '../../src/api/store.ts'
import { runChecks } from './stores.ts'

const sessionOf = (generation: string, user?: string) => ({ user, __fastifySessionMetadata: { generation } })

function sessionsOf(store: Store) {
  const sessions = fastifySessionStore(store, { bucket: 'available' })
  return {
    get: promisify(sessions.get),
    set: promisify(sessions.set),
    compareAndSet: promisify(sessions.compareAndSet),
    destroy: promisify(sessions.destroy),
  }
}

/** Runs `here`, while the other site has not seen it and saves the session twice. */
async function duringSplit(store: Store, here: () => Promise<unknown>): Promise<void> {
  const bucket = store.bucket('available')
  await sessionsOf(store).set('id', sessionOf('first', 'guest'))
  const before = (await bucket.get('session:id'))!
  await here()
  const saved = { ...before.json<object>(), changes: 2 }
  const { siblings } = await bucket.put('session:id', saved, { context: before.context, ttlMs: 86_400_000 })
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
    'a login wins over concurrent saves of the old generation': async (store) => {
      const sessions = sessionsOf(store)
      await duringSplit(store, () => sessions.compareAndSet('id', 'first', sessionOf('second', 'ada')))
      assert.deepEqual(await sessions.get('id'), sessionOf('second', 'ada'))
      await assert.rejects(sessions.compareAndSet('id', 'first', sessionOf('first')), { code: 'ENOENT' })
    },
  }))
