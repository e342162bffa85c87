/**
 * What applications do with Redis packages from npm. Each check writes, waits at `failure()`, and
 * goes on with the same clients. In a cluster, their node is killed at that point.
 */
import assert from 'node:assert/strict'
import { createServer } from 'node:http'
import { createRequire } from 'node:module'
import type { TestContext } from 'node:test'
import { range } from '../support/concurrency.ts'
import { until } from '../support/wait.ts'
import { Browser, serve } from './browser.ts'

export type Target = {
  readonly t: TestContext
  /** The port for plain clients. */
  readonly port: number
  /** The ports of the nodes. The last node is never killed. */
  readonly ports: readonly number[]
  readonly failure: () => Promise<void>
}

type Check = (target: Target) => Promise<void>

const host = '127.0.0.1'
const urlOf = (port: number): string => `redis://${host}:${port}`
const ignore = (): void => {}
/** So many keys that every node leads some. */
const keysOf = (prefix: string): string[] => Array.from(range(24), (index) => `${prefix}:${index}`)

async function nodeRedis(t: TestContext, port: number) {
  const { createClient } = await import('redis')
  const client = createClient({ url: urlOf(port) }).on('error', ignore)
  t.after(() => client.destroy())
  return await client.connect()
}

async function ioredis(t: TestContext, port: number) {
  const { Redis } = await import('ioredis')
  const client = new Redis(urlOf(port)).on('error', ignore)
  t.after(() => client.disconnect())
  return client
}

/** Version 5 speaks RESP2, and version 6 RESP3. Their calls are the same. */
async function ioredisOf(version: 5 | 6): Promise<Pick<typeof import('ioredis'), 'Redis' | 'Cluster'>> {
  return version === 5 ? await import('ioredis') : ((await import('ioredis6')) as never)
}

/** Increments keys on all nodes at once, and expects the same total of each. */
async function count(client: { incr(key: string): Promise<unknown> }, prefix: string, total: number): Promise<void> {
  assert.deepEqual(new Set(await Promise.all(keysOf(prefix).map((key) => client.incr(key)))), new Set([total]))
}

/** Publishes until a message arrives. Messages are lost while a subscriber connects again. */
function untilReceived(received: readonly unknown[], message: string, publish: (message: string) => unknown) {
  return until(`the message "${message}" arrives`, async () => {
    await publish(message)
    return received.includes(message)
  })
}

const ioredisCheck =
  (version: 5 | 6): Check =>
  async ({ t, port, failure }) => {
    const { Redis } = await ioredisOf(version)
    const client = new Redis(urlOf(port), { keyPrefix: `io${version}:` }).on('error', ignore)
    const subscriber = client.duplicate().on('error', ignore)
    for (const each of [client, subscriber]) t.after(() => each.disconnect())
    const received: string[] = []
    await subscriber.on('pmessage', (_, __, message) => received.push(message)).psubscribe(`io${version}.*`)
    const bytes = Buffer.from(Array.from(range(256)))
    await client.set(bytes, bytes, 'EX', 600)
    await client.hset('hash', { name: 'Ada', visits: 0 })
    client.defineCommand('visit', { numberOfKeys: 1, lua: "return redis.call('HINCRBY', KEYS[1], 'visits', 1)" })
    const use = async (round: number): Promise<void> => {
      await count(client, 'count', round)
      assert.deepEqual(await client.getBuffer(bytes), bytes)
      assert.equal(await (client as unknown as { visit(key: string): Promise<number> }).visit('hash'), round)
      assert.deepEqual(await client.hgetall('hash'), { name: 'Ada', visits: String(round) })
      const added = await client.multi().sadd('{a}set', round).scard('{a}set').exec()
      assert.deepEqual(added?.flat(), [null, 1, null, round])
      const piped = await client.pipeline().set('piped', round).incr('piped').get('piped').exec()
      assert.deepEqual(piped?.flat(), [null, 'OK', null, round + 1, null, String(round + 1)])
      const scanned = await Array.fromAsync<string[]>(client.scanStream({ match: `io${version}:count:*` }))
      assert.deepEqual(new Set(scanned.flat()), new Set(keysOf(`io${version}:count`)))
      await untilReceived(received, `round ${round}`, (message) => client.publish(`io${version}.news`, message))
    }
    await use(1)
    await failure()
    await use(2)
  }

const ioredisClusterCheck =
  (version: 5 | 6): Check =>
  async ({ t, ports, failure }) => {
    const { Cluster } = await ioredisOf(version)
    const client = new Cluster(ports.map((port) => ({ host, port }))).on('error', ignore)
    t.after(() => client.disconnect())
    const prefix = `io${version}-cluster`
    await count(client, prefix, 1)
    assert.equal(client.nodes().length, ports.length)
    const listed = await Promise.all(client.nodes('master').map((master) => master.keys(`${prefix}*`)))
    assert.deepEqual(listed.flat().sort(), keysOf(prefix).sort())
    await failure()
    await count(client, prefix, 2)
    const replies = await client.multi().set(`{${prefix}}a`, 1).mget(`{${prefix}}a`, `{${prefix}}b`).exec()
    assert.deepEqual(replies?.flat(), [null, 'OK', null, ['1', null]])
  }

export const packageChecks: Readonly<Record<string, Check>> = {
  'node-redis': async ({ t, port, failure }) => {
    const { WatchError } = await import('redis')
    const [client, other, subscriber] = [await nodeRedis(t, port), await nodeRedis(t, port), await nodeRedis(t, port)]
    const received: string[] = []
    await subscriber.subscribe('node.news', (message) => received.push(message))
    assert.equal(await client.set('node:text', 'ü', { condition: 'NX', expiration: { type: 'EX', value: 600 } }), 'OK')
    const use = async (round: number): Promise<void> => {
      await count(client, 'node:count', round)
      assert.deepEqual(await client.mGet(['node:text', 'node:absent']), ['ü', null])
      assert.ok((await client.ttl('node:text')) > 300)
      await client.hIncrBy('node:hash', 'visits', 1)
      assert.deepEqual({ ...(await client.hGetAll('node:hash')) }, { visits: String(round) })
      await client.watch('node:watched')
      await other.incr('node:watched')
      await assert.rejects(client.multi().set('node:watched', 'lost').exec(), WatchError)
      await client.watch('node:watched')
      assert.deepEqual(await client.multi().incr('node:watched').exec(), [2 * round])
      const scanned = await Array.fromAsync(client.scanIterator({ MATCH: 'node:count:*' }))
      assert.deepEqual(new Set(scanned.flat()), new Set(keysOf('node:count')))
      await untilReceived(received, `round ${round}`, (message) => client.publish('node.news', message))
    }
    await use(1)
    await failure()
    await use(2)
  },

  'node-redis in cluster mode': async ({ t, ports, failure }) => {
    const { createCluster } = await import('redis')
    const client = createCluster({ rootNodes: ports.map((port) => ({ url: urlOf(port) })) }).on('error', ignore)
    t.after(() => client.destroy())
    await client.connect()
    assert.equal(client.masters.length, 1)
    await count(client, 'node-cluster', 1)
    await failure()
    // The client asks for the slots again only after 5 seconds. Until then, it waits for the dead node.
    await until('the client knows the live nodes', () => client.masters.every((master) => master.client?.isReady))
    await count(client, 'node-cluster', 2)
  },

  'ioredis 5': ioredisCheck(5),
  'ioredis 6': ioredisCheck(6),
  'ioredis 5 in cluster mode': ioredisClusterCheck(5),
  'ioredis 6 in cluster mode': ioredisClusterCheck(6),

  'connect-redis': async ({ t, port, failure }) => {
    const { RedisStore } = await import('connect-redis')
    const { default: express } = await import('express')
    const { default: session } = await import('express-session')
    const store = new RedisStore({ client: await nodeRedis(t, port) })
    const app = express().use(session({ store, secret: 'secret', resave: false, saveUninitialized: false }))
    app.get('/visit', (request, response) => {
      const data = request.session as { visits?: number }
      data.visits = (data.visits ?? 0) + 1
      response.json(data.visits)
    })
    app.get('/logout', (request, response) => void request.session.destroy(() => response.end()))
    const origin = await serve(t, createServer(app))
    const browsers = Array.from(range(12), () => new Browser(origin))
    const visit = () => Promise.all(browsers.map(async (browser) => (await browser.request('/visit')).text))
    assert.deepEqual(await visit(), Array(12).fill('1'))
    await browsers[0]!.request('/logout')
    await failure()
    assert.deepEqual(await visit(), ['1', ...Array(11).fill('2')])
    assert.equal(await store.length(), 12)
    await store.clear()
    assert.deepEqual(await store.all(), [])
  },

  '@keyv/redis': async ({ t, port, failure }) => {
    const { default: KeyvRedis } = await import('@keyv/redis')
    const { Keyv } = await import('keyv')
    const [keyv, other] = ['keyv', 'other'].map((namespace) => {
      const each = new Keyv({ store: new KeyvRedis(`${urlOf(port)}/1`), namespace }).on(
        'error',
        ignore,
      ) as InstanceType<typeof Keyv>
      t.after(() => each.disconnect())
      return each
    })
    const keys = keysOf('key')
    // Keyv hides errors, such as a timeout while a slow machine elects the first leaders.
    await until('the keys are set', async () => {
      await keyv!.setMany(keys.map((key) => ({ key, value: { key }, ttl: 600_000 })))
      await other!.set('key', 'stays')
      return [...(await keyv!.getMany(keys)), await other!.get('key')].every((value) => value !== undefined)
    })
    await failure()
    assert.deepEqual(
      await keyv!.getMany(keys),
      keys.map((key) => ({ key })),
    )
    await keyv!.clear()
    assert.deepEqual(await keyv!.hasMany(keys), Array(keys.length).fill(false))
    assert.equal(await other!.get('key'), 'stays')
  },

  unstorage: async ({ t, port, failure }) => {
    const { createStorage } = await import('unstorage')
    const { default: redisDriver } = await import('unstorage/drivers/redis')
    const driver = redisDriver({ url: urlOf(port), base: 'unstorage', ttl: 600 })
    driver.getInstance!().on('error', ignore)
    const storage = createStorage({ driver })
    t.after(() => storage.dispose())
    const items = keysOf('item').map((key) => ({ key, value: { key } }))
    await storage.setItems(items)
    await storage.removeItem(items.pop()!.key)
    await failure()
    assert.deepEqual((await storage.getKeys()).sort(), items.map(({ key }) => key).sort())
    assert.deepEqual(await storage.getItems(items.map(({ key }) => key)), items)
    await storage.clear()
    assert.equal(await storage.hasItem(items[0]!.key), false)
  },

  'rate-limiter-flexible': async ({ t, port, failure }) => {
    const { RateLimiterRedis, RateLimiterRes } = await import('rate-limiter-flexible')
    const options = { points: 30, duration: 600 }
    const limiters = [
      new RateLimiterRedis({ ...options, storeClient: await ioredis(t, port) }),
      new RateLimiterRedis({ ...options, storeClient: await nodeRedis(t, port), useRedisPackage: true }),
    ]
    const passed = async (): Promise<number> => {
      const calls = Array.from(range(20), (index) => limiters[index % 2]!.consume('ada'))
      const refused = (await Promise.allSettled(calls)).filter((result) => result.status === 'rejected')
      for (const { reason } of refused) assert.ok(reason instanceof RateLimiterRes, reason)
      return calls.length - refused.length
    }
    assert.equal(await passed(), 20)
    await limiters[0]!.block('bob', 600)
    await failure()
    assert.equal(await passed(), 10)
    assert.equal((await limiters[1]!.get('ada'))?.consumedPoints, 40)
    await assert.rejects(limiters[1]!.consume('bob'), RateLimiterRes)
    assert.equal(await limiters[0]!.delete('ada'), true)
  },

  'rate-limit-redis': async ({ t, port, failure }) => {
    const { default: express } = await import('express')
    const { rateLimit } = await import('express-rate-limit')
    const { RedisStore } = await import('rate-limit-redis')
    const client = await nodeRedis(t, port)
    const store = new RedisStore({ sendCommand: (...words) => client.sendCommand(words) })
    const app = express().use(rateLimit({ store, limit: 6, windowMs: 600_000 }), (_, response) => void response.end())
    const browser = new Browser(await serve(t, createServer(app)))
    const statuses = () => Promise.all(Array.from(range(4), async () => (await browser.request('/')).status))
    assert.deepEqual(await statuses(), [200, 200, 200, 200])
    await failure()
    assert.deepEqual((await statuses()).sort(), [200, 200, 429, 429])
  },

  '@fastify/rate-limit': async ({ t, port, failure }) => {
    const { default: fastify } = await import('fastify')
    const { default: rateLimit } = await import('@fastify/rate-limit')
    const app = fastify()
    t.after(() => app.close())
    await app.register(rateLimit, { redis: await ioredis(t, port), max: 6, timeWindow: 600_000 })
    app.get('/', async () => 'report')
    const statuses = () => Promise.all(Array.from(range(4), async () => (await app.inject('/')).statusCode))
    assert.deepEqual(await statuses(), [200, 200, 200, 200])
    await failure()
    assert.deepEqual((await statuses()).sort(), [200, 200, 429, 429])
  },

  redlock: async ({ t, port, failure }) => {
    // The package has no types.
    const Redlock = createRequire(import.meta.url)('redlock')
    const [mine, theirs] = [await ioredis(t, port), await ioredis(t, port)].map(
      (client) => new Redlock([client], { retryCount: 0 }),
    )
    const names = [...keysOf('lock'), ['{lock}a', '{lock}b']]
    const locks = await Promise.all(names.map((name) => mine.lock(name, 600_000)))
    await failure()
    const errors: unknown[] = []
    theirs.on('clientError', (error: unknown) => errors.push(error))
    await Promise.all(names.map((name) => assert.rejects(theirs.lock(name, 600_000), { name: 'LockError' })))
    assert.deepEqual(errors, [])
    await Promise.all(locks.map(async (lock) => (await lock.extend(600_000)).unlock()))
    await Promise.all(names.map((name) => theirs.lock(name, 600_000)))
  },

  '@socket.io/redis-adapter': async ({ t, port, ports, failure }) => {
    const { createAdapter, createShardedAdapter } = await import('@socket.io/redis-adapter')
    const { Server } = await import('socket.io')
    const { io } = await import('socket.io-client')
    const start = async (create: typeof createAdapter | typeof createShardedAdapter, redisPort: number) => {
      const http = createServer()
      const adapter = create(await nodeRedis(t, redisPort), await nodeRedis(t, redisPort))
      const server = new Server(http, { adapter }).on('connection', (socket) => socket.join('room'))
      const socket = io(await serve(t, http), { transports: ['websocket'], reconnection: false })
      t.after(() => socket.disconnect())
      const received: string[] = []
      socket.on('news', (message) => received.push(message))
      return { server, received }
    }
    // The two servers of a pair use different nodes.
    const pairs = await Promise.all(
      [createAdapter, createShardedAdapter].map((create) =>
        Promise.all([start(create, port), start(create, ports.at(-1)!)]),
      ),
    )
    const use = async (round: number): Promise<void> => {
      for (const pair of pairs) {
        for (const [index, { server }] of pair.entries()) {
          const emit = (message: string) => server.to('room').emit('news', message)
          await untilReceived(pair[1 - index]!.received, `round ${round} from ${index}`, emit)
        }
        assert.equal((await pair[0].server.in('room').fetchSockets()).length, 2)
      }
    }
    await use(1)
    await failure()
    await use(2)
  },
}
