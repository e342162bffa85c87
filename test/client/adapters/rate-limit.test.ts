/** Which limiters share a count. test/compat has the real packages. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  type AdapterOptions,
  expressRateLimitStore,
  fastifyRateLimitStore,
} from '../../../src/client/adapters/rate-limit.ts'
import type { Store } from '../../../src/client/api/store.ts'
import { runChecks } from './stores.ts'

const windowMs = 600_000

function expressLimiter(store: Store, settings: object, options?: AdapterOptions) {
  const limiter = expressRateLimitStore(store, options)
  limiter.init({ windowMs, ...settings })
  return limiter
}

const fastifyCount = (store: Store, settings: object) =>
  new Promise((resolve, reject) => {
    const limiter = new (fastifyRateLimitStore(store))(settings)
    limiter.incr('ada', (error, result) => (error ? reject(error) : resolve(result!.current)), windowMs, 5)
  })

test('Rate limiters share a count only if they are meant to (slow)', (t) =>
  runChecks(t, {
    'express: each set of settings has a count': async (store) => {
      const all = [
        ...[{ limit: 5 }, { limit: 100 }, { limit: 5, windowMs: 2 * windowMs }, { limit: () => 5 }, { limit: () => 6 }],
        ...[5, 100].map((limit) => ({ limit: () => limit })),
        ...[{ skipSuccessfulRequests: true }, { keyGenerator: () => 'ada' }, { message: { error: 'Wait' } }],
      ]
      for (const total of [1, 2]) {
        for (const settings of all)
          assert.equal((await expressLimiter(store, { ...settings, logger: total }).increment('ada')).totalHits, total)
      }
      await expressLimiter(store, all[0]!).resetAll()
      assert.equal((await expressLimiter(store, all[1]!).get('ada'))!.totalHits, 2)
    },
    'express: a prefix names a count, whatever the settings': async (store) => {
      for (const limit of [5, 6]) await expressLimiter(store, { limit }, { prefix: 'login:' }).increment('ada')
      assert.equal((await store.bucket('strong').get('login:ada'))!.text(), '2')
    },
    'express: one store cannot serve two different limiters': async (store) => {
      const limiter = expressLimiter(store, {})
      limiter.init({ windowMs })
      assert.equal((await limiter.increment('ada')).totalHits, 1)
      assert.throws(() => limiter.init({ windowMs: 1_000 }), { code: 'BAD_CONFIG' })
      await assert.rejects(limiter.increment('ada'), /for each limiter/)
    },
    'fastify: each place and set of settings has a count': async (store) => {
      const route = { method: 'GET', url: '/' }
      const places = [undefined, {}, route, { ...route, constraints: { host: /a/ } }]
      const variants = [{ max: 5 }, { max: 6 }, { max: () => 5 }, { max: () => 6 }, { max: 5, timeWindow: 1 }]
      for (const total of [1, 2]) {
        for (const routeInfo of places)
          for (const settings of variants) assert.equal(await fastifyCount(store, { ...settings, routeInfo }), total)
      }
    },
    'fastify: the routes of a group share a count for each window': async (store) => {
      const count = (url: string, max: number, timeWindow: number) =>
        fastifyCount(store, { groupId: 'g', max, timeWindow, routeInfo: { method: 'GET', url } })
      assert.deepEqual([await count('/a', 5, 1), await count('/b', 6, 1), await count('/c', 5, 2)], [1, 2, 1])
    },
  }))
