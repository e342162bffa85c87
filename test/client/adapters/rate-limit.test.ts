/** Which limiters share a count. test/compat has the real packages. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  type AdapterOptions,
  expressRateLimitStore,
  type FastifyRateLimitStore,
  fastifyRateLimitStore,
} from '../../../src/client/adapters/rate-limit.ts'
import type { Store } from '../../../src/client/api/store.ts'
import { connect } from '../../../src/client/connect.ts'
import { anotherProcess, runChecks } from './stores.ts'

const windowMs = 600_000
const needs = (option: string) => ({ code: 'BAD_CONFIG', message: new RegExp(`window and limit.*${option}`) })

/** Starts a store as express-rate-limit does, which ignores an error of `init`. */
function expressLimiter(store: Store, settings: object, options?: AdapterOptions) {
  const limiter = expressRateLimitStore(store, options)
  try {
    limiter.init({ windowMs, ...settings })
  } catch {}
  limiter.resetKey.bind(limiter)
  return limiter
}

const pluginOf = (store: Store, settings: object = {}, options?: AdapterOptions) =>
  new (fastifyRateLimitStore(store, options))(settings)

const fastifyCount = (limiter: FastifyRateLimitStore) =>
  new Promise((resolve, reject) => {
    limiter.incr('ada', (error, result) => (error ? reject(error) : resolve(result!.current)), windowMs, 5)
  })

/** Settings whose text differs between processes, as after a minifier or with the time of the start. */
const textsOf = (process: number) => ({
  message: `Started at ${process}`,
  identifier: `worker ${process}`,
  ...Object.fromEntries(
    ['keyGenerator', 'skip', 'handler', 'errorResponseBuilder'].map((name) => [name, new Function(`${process}`)]),
  ),
})

test('Rate limiters share a count only if they are meant to (slow)', (t) =>
  runChecks(t, {
    'express: each window and limit has one count in all processes': async (store) => {
      for (const total of [1, 2]) {
        const process = anotherProcess(store)
        const limit = new Function(`return ${total}`)
        for (const settings of [{ limit: 5 }, { limit: 50 }, { limit: 5, windowMs: 2 * windowMs }, { limit }]) {
          const limiter = expressLimiter(process, { ...settings, ...textsOf(total) })
          assert.equal((await limiter.increment('ada')).totalHits, total)
        }
      }
      await expressLimiter(store, { limit: 5 }).resetAll()
      assert.equal((await expressLimiter(store, { limit: 50 }).get('ada'))!.totalHits, 2)
    },
    'express: a second limiter with the same window and limit needs a prefix': async (store) => {
      const code = expressLimiter(store, { limit: 5 })
      expressLimiter(store, { limit: () => 5 })
      for (const settings of [{ limit: 5 }, { limit: '5' }, { limit: 5, ...textsOf(1) }, { limit: () => 6 }]) {
        for (const options of [{}, { bucket: 'strong', timeoutMs: 200 }])
          assert.throws(() => expressLimiter(store, settings, options), needs('prefix'))
      }
      await code.increment('ada')
      for (const options of [{ prefix: 'login:' }, { bucket: 'merging' }])
        await expressLimiter(store, { limit: 5 }, options).resetKey('ada')
      assert.equal((await code.get('ada'))!.totalHits, 1)
    },
    'express: a prefix names a count, whatever the settings': async (store) => {
      for (const limit of [5, 5, 6]) await expressLimiter(store, { limit }, { prefix: 'login:' }).increment('ada')
      assert.equal((await store.bucket('strong').get('login:ada'))!.text(), '3')
    },
    'express: one store cannot serve two different limiters': async (store) => {
      for (const options of [{}, { prefix: 'login:' }]) {
        const limiter = expressLimiter(store, {}, options)
        assert.throws(() => limiter.init({ windowMs: 1_000 }), { code: 'BAD_CONFIG' })
        await assert.rejects(limiter.increment('ada'), /for each limiter/)
      }
    },
    'fastify: each place, window and limit has one count in all processes': async (store) => {
      const route = { method: 'GET', url: '/' }
      const places = [{}, route, { ...route, constraints: { host: /a/ } }, { ...route, constraints: { host: /b/ } }]
      for (const total of [1, 2]) {
        const process = anotherProcess(store)
        const variants = [{ max: 5 }, { max: 6 }, { max: new Function(`${total}`) }, { max: 5, timeWindow: 1 }].map(
          (settings) => ({ ...settings, ...textsOf(total) }),
        )
        const limiters = variants.flatMap((ofPlugin) => {
          const plugin = pluginOf(process, ofPlugin)
          const children = places.flatMap((routeInfo) => variants.map((each) => plugin.child({ ...each, routeInfo })))
          return [plugin, ...children]
        })
        assert.deepEqual(new Set(await Promise.all(limiters.map(fastifyCount))), new Set([total]))
      }
    },
    'fastify: a second limiter without a route needs a prefix or a group': async (store) => {
      const plugin = pluginOf(store, { max: 5 })
      assert.throws(() => pluginOf(store, { max: 5, ...textsOf(1) }), needs('prefix'))
      for (const each of [plugin, pluginOf(store, { max: 5 }, { prefix: 'admin:' })]) {
        const custom = (settings: object) => each.child({ max: () => 5, routeInfo: {}, ...settings })
        assert.equal(await fastifyCount(custom({})), 1)
        assert.throws(() => custom({ max: () => 6, ...textsOf(1) }), needs('groupId'))
        for (const total of [1, 2]) assert.equal(await fastifyCount(custom({ groupId: 'login' })), total)
      }
    },
    'fastify: the routes of a group share a count for each window': async (store) => {
      const plugin = pluginOf(store)
      const count = (url: string, max: number, timeWindow: number) =>
        fastifyCount(plugin.child({ groupId: 'g', max, timeWindow, routeInfo: { method: 'GET', url } }))
      assert.deepEqual([await count('/a', 5, 1), await count('/b', 6, 1), await count('/c', 5, 2)], [1, 2, 1])
    },
  }))

test('A second limiter needs a prefix also on another open client of the same server', async () => {
  const start = (client: Store): void => expressRateLimitStore(client).init({ windowMs, limit: 5 })
  await using first = connect('http://127.0.0.1:1')
  await using second = connect(['http://127.0.0.1:2', new URL('http://127.0.0.1:1')])
  await using elsewhere = connect('http://127.0.0.1:3')
  start(first)
  start(elsewhere)
  assert.throws(() => start(second), needs('prefix'))
  await first.close()
  start(second)
})
