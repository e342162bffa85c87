import assert from 'node:assert/strict'
import { once } from 'node:events'
import { test } from 'node:test'
import { acquireLock, tryLock } from '../../src/adapters/lock.ts'
import { SunwiseError } from '../../src/base/errors.ts'
import { SeededRandom } from '../../src/base/seeded-random.ts'
import type { Bucket, Store } from '../../src/index.ts'
import { hasCode, rejectsWith } from '../support/errors.ts'
import { until, within } from '../support/wait.ts'
import { seed } from '../tier.ts'
import { intercepted, openStores, runChecks } from './stores.ts'

/** So long that no renewal is due during a test. */
const long = { ttlMs: 600_000 }
const timeout = (): SunwiseError => new SunwiseError('TIMEOUT', 'No response')
const entryOf = (store: Store) => store.bucket('strong').get('lock:a')

/** The first call of `method` fails with an unknown outcome. It has applied, or `late` applies it. */
function failingOnce(store: Store, method: keyof Bucket, when: 'applied' | 'late') {
  let held: (() => Promise<unknown>) | undefined
  const failing = intercepted(store, async (called, call) => {
    if (called !== method || held !== undefined) return await call()
    held = call
    if (when === 'applied') await call()
    throw timeout()
  })
  return { store: failing, hasFailed: () => held !== undefined, late: () => held!() }
}

test('Lock: acquire and release', (t) =>
  runChecks(t, {
    'has one holder, and its token is the ETag of the acquiring write': async (store) => {
      let token: string
      {
        await using lock = await acquireLock(store, 'a', long)
        token = lock.token
        assert.equal(token, (await entryOf(store))!.etag)
        assert.equal(await tryLock(store, 'a', long), undefined)
        await rejectsWith(acquireLock(store, 'a', { ...long, timeoutMs: 20 }), 'TIMEOUT', 'none', /"a" was not free/)
        await using other = await tryLock(store, 'b', long)
        assert.equal(other!.signal.aborted, false)
      }
      assert.equal(await entryOf(store), undefined)
      const next = (await tryLock(store, 'a', long))!
      assert.ok(next.token > token)
      await Promise.all([next.release(), next.release()])
      assert.ok(hasCode('ABORTED', /released/)(next.signal.reason))
    },
    'a signal ends the wait': async (store) => {
      await using _ = await acquireLock(store, 'a', long)
      const options = { ...long, timeoutMs: Number.POSITIVE_INFINITY, signal: AbortSignal.timeout(20) }
      await rejectsWith(acquireLock(store, 'a', options), 'ABORTED', 'none')
    },
    'refuses an available bucket and wrong options': async (store) => {
      await rejectsWith(acquireLock(store, 'a', { bucket: 'available' }), 'NEEDS_STRONG_BUCKET')
      await rejectsWith(acquireLock(store, 'a', { ttlMs: Number.POSITIVE_INFINITY }), 'BAD_TTL')
      await rejectsWith(acquireLock(store, 'a', { ttl: 5 } as never), 'BAD_CONFIG', 'none', /use 'ttlMs'/)
      await rejectsWith(acquireLock(store.bucket('strong') as never, 'a'), 'BAD_CONFIG', 'none', /option 'bucket'/)
    },
    'an acquire whose response is lost does not wait for its own lease': async (store) => {
      await using lock = await tryLock(failingOnce(store, 'put', 'applied').store, 'a', long)
      assert.equal(lock!.token, (await entryOf(store))!.etag)
    },
    'an acquire that gives up removes what it may have written': async (store) => {
      const failing = failingOnce(store, 'put', 'applied')
      await rejectsWith(acquireLock(failing.store, 'a', { ...long, timeoutMs: 0.001 }), 'TIMEOUT')
      assert.ok(failing.hasFailed())
      assert.equal(await entryOf(store), undefined)
    },
    'a late acquire or release does not touch the next locker': async (store) => {
      const puts = failingOnce(store, 'put', 'late')
      const deletes = failingOnce(puts.store, 'delete', 'late')
      await (await acquireLock(deletes.store, 'a', long)).release()
      await using next = await tryLock(store, 'a', long)
      await rejectsWith(puts.late(), 'PRECONDITION_FAILED')
      await rejectsWith(deletes.late(), 'PRECONDITION_FAILED')
      assert.equal((await entryOf(store))!.etag, next!.token)
    },
    'a release after the lock was taken over leaves it': async (store) => {
      const old = await acquireLock(store, 'a', long)
      await store.bucket('strong').delete('lock:a')
      await using next = await acquireLock(store, 'a', long)
      await old.release()
      assert.equal((await entryOf(store))!.etag, next.token)
    },
  }))

test('Lock: renewal and loss (slow)', (t) =>
  runChecks(t, {
    'renewals keep the lock and its token, also after one with an unknown outcome': async (store) => {
      const failing = failingOnce(store, 'touch', 'applied')
      const lock = await acquireLock(failing.store, 'a', { ttlMs: 2_000 })
      const firstEndMs = (await entryOf(store))!.expiresAtMs!
      await until('the first lease is over', () => Date.now() > firstEndMs)
      assert.ok(failing.hasFailed())
      lock.signal.throwIfAborted()
      assert.ok((await entryOf(store))!.etag > lock.token)
      await lock.release()
      assert.equal(await entryOf(store), undefined)
    },
    'a holder that is cut off gets its signal before the next locker starts': async (store) => {
      const reconnected = Promise.withResolvers<void>()
      const cutOff = intercepted(store, (method, call) =>
        method === 'touch' ? reconnected.promise.then(call) : call(),
      )
      const old = await acquireLock(cutOff, 'a', { ttlMs: 600 })
      const { signal } = old
      await using next = await acquireLock(store, 'a', long)
      assert.ok(hasCode('CONFLICT', /could not be renewed in time/)(signal.reason))
      assert.ok(next.token > old.token)
      reconnected.resolve()
      await old.release()
      assert.equal((await entryOf(store))!.etag, next.token)
    },
    'a blocked event loop does not hide the loss': async (store) => {
      await using lock = await acquireLock(store, 'a', { ttlMs: 300 })
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 300)
      assert.ok(lock.signal.aborted)
    },
    'a deleted key is a loss, and no renewal creates it again': async (store) => {
      await using lock = await acquireLock(store, 'a', { ttlMs: 2_000 })
      const lost = once(lock.signal, 'abort')
      await store.bucket('strong').delete('lock:a')
      await within('the lock is lost', lost)
      assert.ok(hasCode('CONFLICT', /has expired or was changed/)(lock.signal.reason))
      assert.equal(await entryOf(store), undefined)
    },
    'a release that fails rejects, and is a warning at the end of a block': async (store, t) => {
      const failing = intercepted(store, (method, call) => (method === 'delete' ? Promise.reject(timeout()) : call()))
      const warnings = t.mock.method(process, 'emitWarning', () => {})
      {
        await using lock = await acquireLock(failing, 'a', long)
        await rejectsWith(lock.release(), 'TIMEOUT')
      }
      assert.match(String(warnings.mock.calls[0]!.arguments[0]), /"a" stays taken until its lease expires/)
    },
  }))

test('Lock: holders never overlap and tokens grow, while calls fail or apply late (slow)', async (t) => {
  await using stores = await openStores()
  t.mock.method(process, 'emitWarning', () => {})
  const random = new SeededRandom(`lock ${seed}`)
  const late: (() => Promise<unknown>)[] = []
  const unreliable = (store: Store): Store =>
    intercepted(store, async (_, call) => {
      const draw = random.below(20)
      if (draw === 0)
        await late
          .shift()?.()
          .catch(() => {})
      if (draw === 1) late.push(call)
      if (draw === 2) await call().catch(() => {})
      if (draw === 1 || draw === 2) throw timeout()
      return await call()
    })
  const holders = new Set<{ readonly signal: AbortSignal }>()
  const tokens: string[] = []
  const contend = async (store: Store): Promise<void> => {
    for (let round = 0; round < 10; round++) {
      await using lock = await acquireLock(unreliable(store), 'a', { ttlMs: 600, timeoutMs: 120_000 })
      for (const other of holders) assert.ok(other.signal.aborted, 'Two holders trust their lease')
      holders.add(lock)
      tokens.push(lock.token)
      await store.get('work')
    }
  }
  await Promise.all([stores.embedded, stores.client, stores.embedded, stores.client].map(contend))
  assert.deepEqual(tokens, [...new Set(tokens)].sort())
})
