import assert from 'node:assert/strict'
import { createServer } from 'node:http'
import { type TestContext, test } from 'node:test'
import { promisify } from 'node:util'
import { expressSessionStore, fastifySessionStore, type SessionOptions } from '../../src/client/adapters/session.ts'
import type { Store } from '../../src/client/api/store.ts'
import { type Checks, runChecks } from '../client/adapters/stores.ts'
import { range } from '../support/concurrency.ts'
import { compatSkip as skip } from '../support/sources.ts'
import { until } from '../support/wait.ts'
import { Browser, serve } from './browser.ts'

type Data = { user?: string; theme?: string }
declare module 'express-session' {
  interface SessionData extends Data {}
}
declare module 'fastify' {
  interface Session extends Data {}
}

const secret = 's'.repeat(32)
const maxAge = 600_000

/** Starts an application. `/slow` runs `meanwhile` after it has loaded the session. */
type Start = (t: TestContext, store: Store, options: SessionOptions, meanwhile?: () => unknown) => Promise<string>

const startExpress: Start = async (t, store, options, meanwhile) => {
  const { default: express } = await import('express')
  const { default: session } = await import('express-session')
  const settings = { secret, resave: false, saveUninitialized: false, cookie: { maxAge } }
  const app = express().set('env', 'test')
  app.use(session({ ...settings, store: expressSessionStore(store, session, options) }))
  app.get('/login', (request, response) => {
    request.session.regenerate(() => {
      request.session.user = 'ada'
      response.end()
    })
  })
  app.get('/logout', (request, response) => request.session.destroy(() => response.end()))
  app.get('/me', (request, response) => response.send(request.session.user ?? 'nobody'))
  app.get('/slow', async (request, response) => {
    await meanwhile?.()
    if ('change' in request.query) request.session.theme = 'dark'
    response.end()
  })
  return await serve(t, createServer(app))
}

const startFastify: Start = async (t, store, options, meanwhile) => {
  const app = (await import('fastify')).fastify()
  await app.register((await import('@fastify/cookie')).fastifyCookie)
  const settings = { secret, saveUninitialized: false, cookie: { maxAge, secure: false } }
  const { fastifySession } = await import('@fastify/session')
  await app.register(fastifySession, { ...settings, store: fastifySessionStore(store, options) })
  app.get('/login', async (request) => {
    await request.session.regenerate()
    request.session.user = 'ada'
    return ''
  })
  app.get('/logout', (request) => request.session.destroy().then(() => ''))
  app.get('/me', async (request) => request.session.user ?? 'nobody')
  app.get('/slow', async (request) => {
    await meanwhile?.()
    if (request.url.endsWith('change')) request.session.theme = 'dark'
    return ''
  })
  await app.ready()
  return await serve(t, app.server)
}

function checksOf(start: Start, options: SessionOptions): Checks {
  const entriesOf = (store: Store) => Array.fromAsync(store.bucket(options.bucket ?? 'strong').list())
  return {
    'two servers share a login, extend it and end it': async (store, t) => {
      const browser = new Browser(await start(t, store, options))
      await browser.request('/login')
      const entry = (await entriesOf(store)).find((entry) => entry.text().includes('ada'))!
      assert.ok(Math.abs(entry.expiresAtMs! - Date.now() - maxAge) < 60_000)
      browser.origin = await start(t, store, options)
      for (const { text } of await Promise.all(Array.from(range(8), () => browser.request('/me'))))
        assert.equal(text, 'ada')
      await until('a request extends the session', async () => {
        await browser.request('/me')
        return (await entriesOf(store)).find(({ key }) => key === entry.key)!.expiresAtMs! > entry.expiresAtMs!
      })
      const thief = browser.copy()
      await browser.request('/logout')
      assert.equal((await thief.request('/me')).text, 'nobody')
    },
    'a late touch or save does not undo a logout or a new login': async (store, t) => {
      let meanwhile = async (): Promise<unknown> => undefined
      const origin = await start(t, store, options, () => meanwhile())
      for (const ending of ['/logout', '/login']) {
        for (const slow of ['/slow', '/slow?change']) {
          const browser = new Browser(origin)
          await browser.request('/login')
          const [tab, thief] = [browser.copy(), browser.copy()]
          meanwhile = () => browser.request(ending)
          assert.equal((await tab.request(slow)).status, 200)
          assert.equal((await thief.request('/me')).text, 'nobody', `${slow} during ${ending}`)
          assert.equal((await browser.request('/me')).text, ending === '/login' ? 'ada' : 'nobody')
        }
      }
    },
    'a change is saved': async (store, t) => {
      const browser = new Browser(await start(t, store, options))
      await browser.request('/login')
      await browser.request('/slow?change')
      // In a merging bucket, the JSON of the session is a string within a map.
      const changed = /"user":"ada","theme":"dark"/
      assert.ok((await entriesOf(store)).some((entry) => changed.test(entry.text().replaceAll('\\"', '"'))))
    },
    'a failure of the store is an error, not a logout': async (store, t) => {
      const browser = new Browser(await start(t, store, options))
      await browser.request('/login')
      browser.origin = await start(t, store, { bucket: 'absent' })
      assert.equal((await browser.request('/me')).status, 500)
    },
  }
}

for (const [kind, options] of Object.entries({
  'the bucket strong': {},
  'an available one': { bucket: 'available' },
  'a merging one': { bucket: 'merging' },
})) {
  test(`Sessions: @fastify/session in ${kind} (nightly)`, { skip }, (t) =>
    runChecks(t, checksOf(startFastify, options)),
  )

  test(`Sessions: express-session in ${kind} (nightly)`, { skip }, (t) =>
    runChecks(t, {
      ...checksOf(startExpress, options),
      'a save keeps a rolling session that has only been read for longer than maxAge': async (store, t) => {
        const { default: express } = await import('express')
        const { default: session } = await import('express-session')
        const settings = { secret, resave: false, saveUninitialized: false, rolling: true, cookie: { maxAge } }
        const app = express()
          .use(session({ ...settings, store: expressSessionStore(store, session, options) }))
          .get('/login', (request, response) => response.send(Object.assign(request.session, { user: 'ada' }).user))
          .get('/save', (request, response) => request.session.save(() => setTimeout(() => response.end(), 20)))
          .get('/me', (request, response) => response.send(request.session.user ?? 'nobody'))
        const browser = new Browser(await serve(t, createServer(app)))
        await browser.request('/login')
        // Only the application's clock moves, so that the stored date passes while the key lives.
        t.mock.timers.enable({ apis: ['Date'], now: Date.now() + 2 * maxAge })
        for (const path of ['/me', '/save']) await browser.request(path)
        assert.equal((await browser.request('/me')).text, 'ada')
      },
      'lists, counts and clears sessions': async (store) => {
        const { default: session } = await import('express-session')
        const sessions = expressSessionStore(store, session, options)
        const data = { cookie: { originalMaxAge: null }, user: 'ada' }
        for (const id of ['a', 'b']) await promisify(sessions.set.bind(sessions))(id, data)
        await promisify(sessions.destroy.bind(sessions))('b')
        assert.deepEqual({ ...(await promisify(sessions.all.bind(sessions))()) }, { a: data })
        assert.equal(await promisify(sessions.length.bind(sessions))(), 1)
        await promisify(sessions.clear.bind(sessions))()
        assert.equal(await promisify(sessions.length.bind(sessions))(), 0)
      },
    }),
  )
}
