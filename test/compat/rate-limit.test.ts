import assert from 'node:assert/strict'
import { createServer } from 'node:http'
import { test } from 'node:test'
import type { RateLimitPluginOptions } from '@fastify/rate-limit'
import { expressRateLimitStore, fastifyRateLimitStore } from '../../src/client/adapters/rate-limit.ts'
import type { Store } from '../../src/client/api/store.ts'
import { anotherProcess, runChecks } from '../client/adapters/stores.ts'
import { range } from '../support/concurrency.ts'
import { compatSkip as skip } from '../support/sources.ts'
import { until } from '../support/wait.ts'
import { Browser, serve } from './browser.ts'

const windowMs = 600_000

test('Rate limits: express-rate-limit (nightly)', { skip }, async (t) => {
  const { default: express } = await import('express')
  const { rateLimit } = await import('express-rate-limit')
  const appOf = (limiter: ReturnType<typeof rateLimit>) =>
    createServer(
      express()
        .set('env', 'test')
        .get('/:status', limiter, (request, response) => response.sendStatus(+request.params['status']!)),
    )
  await runChecks(t, {
    'two servers let exactly the limit pass': async (store, t) => {
      const limiters = Array.from(range(2), (index) =>
        rateLimit({
          limit: 10,
          windowMs,
          message: `Server ${index}`,
          store: expressRateLimitStore(anotherProcess(store)),
        }),
      )
      const origins = await Promise.all(limiters.map((limiter) => serve(t, appOf(limiter))))
      const responses = await Promise.all(
        Array.from(range(30), (index) => new Browser(origins[index % 2]!).request('/200')),
      )
      assert.equal(responses.filter(({ status }) => status === 200).length, 10)
      const waitSeconds = Number(responses.find(({ status }) => status === 429)!.headers.get('retry-after'))
      assert.ok(waitSeconds > 540 && waitSeconds <= 601, `${waitSeconds}`)
      assert.equal((await limiters[0]!.getKey('127.0.0.1'))!.totalHits, 30)
      await limiters[1]!.resetKey('127.0.0.1')
      assert.equal((await new Browser(origins[0]!).request('/200')).status, 200)
    },
    'limiters count apart, also on one request': async (store, t) => {
      const errors = t.mock.method(console, 'error')
      const limiterOf = (settings: object, options = {}) =>
        rateLimit({ ...settings, store: expressRateLimitStore(store, options) })
      const app = express()
        .use(limiterOf({ limit: 100, windowMs: 1_000 }))
        .use('/login', limiterOf({ limit: 2, windowMs }))
        .use('/reset', limiterOf({ limit: 2, windowMs }, { prefix: 'reset:' }))
        .use((_request, response) => response.end())
      const browser = new Browser(await serve(t, createServer(app)))
      const statuses = []
      for (const path of ['/api', '/login', '/login', '/login', '/reset', '/api'])
        statuses.push((await browser.request(path)).status)
      assert.deepEqual(statuses, [200, 200, 200, 429, 200, 200])
      assert.equal(errors.mock.callCount(), 0)
    },
    'a second limiter with the same window and limit fails at its start': async (store, t) => {
      t.mock.method(console, 'error', () => {})
      const limiterOf = (settings: object) => rateLimit({ ...settings, store: expressRateLimitStore(store) })
      limiterOf({ limit: 5 })
      for (const settings of [{}, { max: 5, message: 'Wait' }, { passOnStoreError: true, validate: false }])
        assert.throws(() => limiterOf(settings), { code: 'BAD_CONFIG', message: /prefix/ })
    },
    'a window ends, although refused requests go on': async (store, t) => {
      const limiter = rateLimit({ limit: 1, windowMs: 300, store: expressRateLimitStore(store) })
      const browser = new Browser(await serve(t, appOf(limiter)))
      for (const status of [429, 200])
        await until(`${status}`, async () => (await browser.request('/200')).status === status)
    },
    'skipped requests are taken back': async (store, t) => {
      const settings = { limit: 1, windowMs, skipSuccessfulRequests: true }
      const limiter = rateLimit({ ...settings, store: expressRateLimitStore(store) })
      const browser = new Browser(await serve(t, appOf(limiter)))
      await browser.request('/200')
      await until('the request is taken back', async () => (await limiter.getKey('127.0.0.1'))!.totalHits === 0)
      assert.deepEqual([(await browser.request('/401')).status, (await browser.request('/401')).status], [401, 429])
    },
    'a failure of the store is an error of the server': async (store, t) => {
      const limiter = rateLimit({ store: expressRateLimitStore(store, { bucket: 'available' }) })
      const { status, text } = await new Browser(await serve(t, appOf(limiter))).request('/200')
      assert.equal(status, 500)
      assert.match(text, /strong/)
    },
    'a merging bucket counts and takes back requests': async (store, t) => {
      const settings = { limit: 1, windowMs, skipSuccessfulRequests: true }
      const limiter = rateLimit({ ...settings, store: expressRateLimitStore(store, { bucket: 'merging' }) })
      const browser = new Browser(await serve(t, appOf(limiter)))
      await browser.request('/200')
      await until('the request is taken back', async () => (await limiter.getKey('127.0.0.1'))!.totalHits === 0)
      assert.deepEqual([(await browser.request('/401')).status, (await browser.request('/401')).status], [401, 429])
    },
    'a late refund gives no credit, and a reset leaves other limiters': async (store) => {
      const [limits, others] = [expressRateLimitStore(store), expressRateLimitStore(store, { prefix: 'login:' })]
      await limits.decrement('a')
      assert.equal(await limits.get('a'), undefined)
      await Promise.all([limits.increment('a'), others.increment('a')])
      await Promise.all(Array.from(range(3), () => limits.decrement('a')))
      for (const expected of [1, 2]) assert.equal((await limits.increment('a')).totalHits, expected)
      await limits.resetAll()
      assert.deepEqual([await limits.get('a'), (await others.get('a'))!.totalHits], [undefined, 1])
    },
  })
})

test('Rate limits: @fastify/rate-limit (nightly)', { skip }, async (t) => {
  const { fastify } = await import('fastify')
  const { fastifyRateLimit } = await import('@fastify/rate-limit')
  async function appOf(store: Store, settings: RateLimitPluginOptions) {
    const app = fastify()
    await app.register(fastifyRateLimit, {
      timeWindow: windowMs,
      ...settings,
      store: fastifyRateLimitStore(anotherProcess(store)),
    })
    return app.get('/', async () => '')
  }
  await runChecks(t, {
    'two servers let exactly the limit pass': async (store) => {
      const apps = await Promise.all(Array.from(range(2), () => appOf(store, { max: 10 })))
      const responses = await Promise.all(Array.from(range(30), (index) => apps[index % 2]!.inject('/')))
      assert.equal(responses.filter(({ statusCode }) => statusCode === 200).length, 10)
      assert.equal((await apps[0]!.inject({ url: '/', remoteAddress: '10.0.0.1' })).statusCode, 200)
    },
    'a merging bucket counts, and extends the window of a refused client': async (store) => {
      const app = fastify()
      const settings = { max: 1, timeWindow: windowMs, exponentialBackoff: true }
      await app.register(fastifyRateLimit, { ...settings, store: fastifyRateLimitStore(store, { bucket: 'merging' }) })
      app.get('/', async () => '')
      for (const status of [200, 429]) assert.equal((await app.inject('/')).statusCode, status)
      assert.equal(Math.round(Number((await app.inject('/')).headers['retry-after']) / 60), 20)
    },
    'routes count separately, and those of a group together': async (store) => {
      const app = await appOf(store, { max: 1 })
      for (const url of ['/a', '/b']) app.get(url, { config: { rateLimit: { max: 1 } } }, async () => '')
      for (const url of ['/c', '/d']) app.get(url, { config: { rateLimit: { max: 1, groupId: 'g' } } }, async () => '')
      const statuses = []
      for (const url of ['/', '/a', '/b', '/c', '/', '/a', '/d']) statuses.push((await app.inject(url)).statusCode)
      assert.deepEqual(statuses, [200, 200, 200, 200, 429, 429, 429])
    },
    'plugins with different settings count apart': async (store) => {
      const [api, login] = [await appOf(store, { max: 100 }), await appOf(store, { max: 1 })]
      const statuses = []
      for (const app of [api, login, login, api]) statuses.push((await app.inject('/')).statusCode)
      assert.deepEqual(statuses, [200, 200, 429, 200])
    },
    'a second limiter without a route and with the same window and limit fails at its start': async (store) => {
      const app = fastify()
      await app.register(fastifyRateLimit, { store: fastifyRateLimitStore(store) })
      app.rateLimit({ max: 5 })
      assert.throws(() => app.createRateLimit({ max: 5 }), { code: 'BAD_CONFIG', message: /groupId/ })
      const second = async () => await fastify().register(fastifyRateLimit, { store: fastifyRateLimitStore(store) })
      await assert.rejects(second, { code: 'BAD_CONFIG', message: /prefix/ })
    },
    'refused requests extend the window if the plugin says so': async (store) => {
      const waits = async (remoteAddress: string, settings: RateLimitPluginOptions): Promise<number> => {
        const app = await appOf(store, { max: 1, ...settings })
        await app.inject({ url: '/', remoteAddress })
        const counters = await Array.fromAsync(store.bucket('strong').list())
        await store.bucket('strong').touch(counters.find(({ key }) => key.endsWith(remoteAddress))!.key, 60_000)
        await app.inject({ url: '/', remoteAddress })
        return Math.round(Number((await app.inject({ url: '/', remoteAddress })).headers['retry-after']) / 60)
      }
      assert.equal(await waits('10.0.0.1', {}), 1)
      assert.equal(await waits('10.0.0.2', { continueExceeding: true }), 10)
      assert.equal(await waits('10.0.0.3', { exponentialBackoff: true }), 20)
    },
    'a failure of the store is an error of the server': async (store) => {
      const app = fastify()
      await app.register(fastifyRateLimit, { store: fastifyRateLimitStore(store, { bucket: 'absent' }) })
      assert.equal((await app.get('/', async () => '').inject('/')).statusCode, 500)
    },
    'an application reads and refunds a count': async (store) => {
      const app = await appOf(store, { global: false })
      const check = app.createRateLimit({ max: 5 })
      app.get('/check', async (request) => {
        const remaining = []
        for (const options of [{ increment: false }, {}, {}, { increment: false }, { refund: true }]) {
          const result = await check(request, options)
          remaining.push(!result.isAllowed && result.remaining)
        }
        return remaining
      })
      assert.deepEqual((await app.inject('/check')).json(), [5, 4, 3, 3, 4])
    },
  })
})
