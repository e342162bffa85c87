import assert from 'node:assert/strict'
import { once } from 'node:events'
import { test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { SunwiseError } from '../../../src/base/errors.ts'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { acquireLock, type Lock, type LockOptions, tryLock } from '../../../src/client/adapters/lock.ts'
import type { Bucket, Store } from '../../../src/client/api/store.ts'
import { hasCode, rejectsWith } from '../../support/errors.ts'
import { until, within } from '../../support/wait.ts'
import { seed } from '../../tier.ts'
import { intercepted, openStores, runChecks } from './stores.ts'

/** So long that no renewal is due during a test. */
const long = { ttlMs: 600_000 }
const timeout = (): SunwiseError => new SunwiseError('TIMEOUT', 'No response')
const entryOf = (store: Store) => store.bucket('strong').get('lock:a')
const reservationOf = (store: Store) => store.bucket('strong').get('lock:~next:a')
const untilUnreserved = (store: Store) => until('nobody is next', async () => !(await reservationOf(store)))

/** Starts to wait for the lock. Returns when the waiter has been refused once. */
async function startWaiter(store: Store, options: LockOptions = {}) {
  let reads = 0
  const counting = intercepted(store, (method, call) => {
    if (method === 'get') reads++
    return call()
  })
  const lock = acquireLock(counting, 'a', { ...long, ...options })
  await until('the waiter asks again', () => reads > 2)
  return { lock }
}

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

test('Lock: acquire and release (slow)', (t) =>
  runChecks(t, {
    'has one holder, and its token is the ETag of the acquiring write': async (store) => {
      let token: string
      {
        await using lock = await acquireLock(store, 'a', long)
        token = lock.token
        assert.equal(token, (await entryOf(store))!.etag)
        assert.equal(await tryLock(store, 'a', long), undefined)
        await rejectsWith(
          acquireLock(store, 'a', { ...long, timeoutMs: 20 }),
          'TIMEOUT',
          'none',
          /"a" was not free|within \d+ ms/,
        )
        await untilUnreserved(store)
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
      await untilUnreserved(store)
    },
    'a waiter comes before a holder that asks again': async (store) => {
      const first = await acquireLock(store, 'a', long)
      const waiter = await startWaiter(store)
      await first.release()
      assert.equal(await tryLock(store, 'a', long), undefined)
      const again = acquireLock(store, 'a', long)
      const second = await waiter.lock
      await second.release()
      await using third = await again
      assert.ok(third.token > second.token)
      await untilUnreserved(store)
    },
    'refuses a merging bucket, even if it allows SET NX': async (store) => {
      await store.putBucket('loose', { conflict: 'merge', nonExclusiveNx: true })
      await rejectsWith(acquireLock(store, 'a', { bucket: 'loose' }), 'NEEDS_STRONG_BUCKET')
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
      const giveUp = new AbortController()
      const aborting = intercepted(failing.store, (method, call) =>
        call().finally(() => method === 'put' && giveUp.abort()),
      )
      await rejectsWith(acquireLock(aborting, 'a', { ...long, signal: giveUp.signal }), 'ABORTED')
      assert.ok(failing.hasFailed())
      await until('the key is removed', async () => (await entryOf(store)) === undefined)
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

test('Lock: a release wakes the waiters of its store one by one, the oldest first (slow)', async (t) => {
  await using stores = await openStores()
  let [started, ended] = [0, 0]
  const store = intercepted(stores.embedded, (_, call) => {
    started++
    return call().finally(() => ended++)
  })
  const holder = await acquireLock(store, 'a', long)
  // Each pause lasts until the waiter's deadline, so only a wake-up ends it.
  t.mock.method(Math, 'random', () => 1e9)
  const order: number[] = []
  const stops = Array.from({ length: 5 }, () => new AbortController())
  t.after(() => {
    for (const stop of stops) stop.abort()
  })
  const turns: Promise<unknown>[] = []
  for (const [index, { signal }] of stops.entries()) {
    const before = started
    const waiting = acquireLock(store, 'a', { ...long, timeoutMs: 600_000, signal })
    const take = (lock: Lock): Promise<void> => {
      order.push(index)
      return lock.release()
    }
    turns.push(waiting.then(take))
    await until('the waiter pauses', () => started > before && started === ended)
  }
  stops[2]!.abort()
  await rejectsWith(turns.splice(2, 1)[0]!, 'ABORTED', 'none')
  await holder.release()
  await within('all waiters have had the lock', Promise.all(turns))
  assert.deepEqual(order, [0, 1, 3, 4])
})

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

test('Lock: turns (nightly)', (t) =>
  runChecks(t, {
    'the longest waiter takes the reservation from a later one': async (store) => {
      const holder = await acquireLock(store, 'a', long)
      const leaving = new AbortController()
      const first = await startWaiter(store, { signal: leaving.signal })
      let paused: PromiseWithResolvers<void> | undefined
      const second = await startWaiter(intercepted(store, async (_, call) => (await paused?.promise) ?? call()))
      paused = Promise.withResolvers()
      leaving.abort()
      await rejectsWith(first.lock, 'ABORTED')
      await untilUnreserved(store)
      const third = await startWaiter(store)
      const ofThird = (await reservationOf(store))!.json<{ waiter: string }>().waiter
      paused.resolve()
      await until('the second waiter is next', async () => !(await reservationOf(store))?.text().includes(ofThird))
      await holder.release()
      const next = await Promise.race([second.lock, third.lock])
      await next.release()
      assert.equal(next, await second.lock)
      await (await third.lock).release()
    },
    'a waiter that has died blocks the lock only until its reservation expires': async (store) => {
      const holder = await acquireLock(store, 'a', long)
      let isDead = false
      const dying = intercepted(store, (_, call) => (isDead ? Promise.reject(new Error('Dead')) : call()))
      const waiter = await startWaiter(dying)
      isDead = true
      await assert.rejects(waiter.lock, /Dead/)
      await holder.release()
      const expiresAtMs = (await reservationOf(store))?.expiresAtMs ?? 0
      await using _ = await acquireLock(store, 'a', long)
      assert.ok(Date.now() >= expiresAtMs - 50)
    },
    'workers that loop all get the lock': async (store) => {
      const turns = [0, 0, 0, 0]
      const work = async (_: number, worker: number): Promise<void> => {
        while (Math.min(...turns) < 2) {
          await using _ = await acquireLock(store, 'a', long)
          turns[worker]!++
          await delay(100)
        }
      }
      await Promise.all(turns.map(work))
      assert.ok(Math.max(...turns) < 10, `${turns}`)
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
