/** Calls Redis packages from npm. driver.ts describes the protocol. */
import { randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { createRequire } from 'node:module'
import type { AddressInfo } from 'node:net'
import { createInterface } from 'node:readline'
import fastifyRateLimit from '@fastify/rate-limit'
import KeyvRedis from '@keyv/redis'
import { RedisStore as SessionStore } from 'connect-redis'
import express from 'express'
import session from 'express-session'
import fastify from 'fastify'
import { Redis } from 'ioredis'
import { Keyv } from 'keyv'
import { RedisStore as LimitStore } from 'rate-limit-redis'
import { RateLimiterRedis } from 'rate-limiter-flexible'
import { createClient } from 'redis'
import { Browser } from '../browser.ts'

// The package has no types.
const Redlock = createRequire(import.meta.url)('redlock')
const hourMs = 3_600_000

/** The connections of the current call, and the errors that its package has hidden from the caller. */
let held: AsyncDisposableStack
let errors: unknown[]
const report = (error: unknown): void => void errors.push(error)

const nodeRedis = async (url: string) => held.adopt(await createClient({ url }).connect(), (client) => client.destroy())
const ioredis = (url: string) => held.adopt(new Redis(url), (client) => client.disconnect())

function keyv(url: string) {
  const cache = new Keyv({ store: new KeyvRedis(url), ttl: hourMs })
  cache.on('error', report)
  return held.adopt(cache, () => cache.disconnect())
}

const calls: Record<string, (...args: never[]) => Promise<unknown>> = {
  async session(url: string, action: string, cookie: string) {
    const store = new SessionStore({ client: await nodeRedis(url) })
    const app = express().use(session({ store, secret: 'secret', resave: false, saveUninitialized: false }))
    app.get('/', (request, response) => {
      const data = request.session as { user?: string; cart?: string }
      if (action === 'login') data.user = 'ada'
      if (action === 'save' && data.user) data.cart = randomUUID()
      if (action !== 'logout') response.end(data.user)
      else request.session.destroy((error) => response.end(error?.message))
    })
    app.use(((error, _request, response, _next) => {
      report(error)
      response.end()
    }) satisfies express.ErrorRequestHandler)
    const server = held.use(app.listen(0, '127.0.0.1'))
    await once(server, 'listening')
    const browser = new Browser(`http://127.0.0.1:${(server.address() as AddressInfo).port}`)
    browser.cookie = cookie
    return { user: (await browser.request('/')).text, cookie: browser.cookie }
  },

  get: (url: string, key: string) => keyv(url).get(key),
  set: (url: string, key: string, value: string) => keyv(url).set(key, value),
  setMany: (url: string, values: object) =>
    keyv(url).setMany(Object.entries(values).map(([key, value]) => ({ key, value, ttl: hourMs }))),
  getMany: async (url: string, keys: string[]) =>
    Object.fromEntries((await keyv(url).getMany(keys)).map((value, index) => [keys[index], value])),

  async 'rate-limiter-flexible'([url]: [string], key: string, seconds: number) {
    const limiter = new RateLimiterRedis({ storeClient: ioredis(url), points: 100, duration: seconds })
    return [(await limiter.consume(key)).consumedPoints]
  },

  async 'rate-limit-redis'([url]: [string], key: string, seconds: number) {
    const client = await nodeRedis(url)
    const store = new LimitStore({ sendCommand: (...words) => client.sendCommand(words) })
    await store.init({ windowMs: 1000 * seconds } as never)
    return [(await store.increment(key)).totalHits]
  },

  async '@fastify/rate-limit'([url]: [string], key: string, seconds: number) {
    const app = held.use(fastify())
    const limit = { max: 100, timeWindow: 1000 * seconds, keyGenerator: () => key }
    await app.register(fastifyRateLimit, { redis: ioredis(url), ...limit })
    const { statusCode, headers, body } = await app.get('/', async () => '').inject('/')
    if (statusCode !== 200) throw new Error(body)
    return [limit.max - Number(headers['x-ratelimit-remaining'])]
  },

  /** Returns whether it has got the lock. */
  lock: (url: string, key: string) =>
    new Redlock([ioredis(url)], { retryCount: 0 })
      .on('clientError', report)
      .lock(key, hourMs)
      .then(Boolean, () => false),
}

for await (const line of createInterface(process.stdin)) {
  const [name, ...args] = JSON.parse(line) as [string, ...never[]]
  held = new AsyncDisposableStack()
  errors = []
  const result = (await calls[name]!(...args).catch(report)) ?? null
  await held.disposeAsync()
  console.log(JSON.stringify(errors.length > 0 ? { error: errors.join('\n') } : { result }))
}
