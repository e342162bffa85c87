/** The handler of pages, with a stand-in for Next.js. test/compat has the real package. */
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { mkdirSync, utimesSync, writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { dirname, join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { SunwiseError } from '../../../src/base/errors.ts'
import { componentCacheHandler, incrementalCacheHandler } from '../../../src/client/adapters/next.ts'
import type { Store } from '../../../src/client/api/store.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { until } from '../../support/wait.ts'
import { intercepted, runChecks } from './stores.ts'

const dayMs = 86_400_000
const cacheFolder = 'node_modules/next/dist/server/lib/incremental-cache'
const pageOf = (html: string, tags = '_N_T_/,posts') => ({
  kind: 'APP_PAGE',
  html,
  headers: { 'x-next-cache-tags': tags },
})
const ofPage = { kind: 'APP_PAGE' }
const ofFetch = { kind: 'FETCH', tags: ['posts'] }

type Release = { readonly files?: Record<string, string>; readonly pages?: object; readonly builtAtMs?: number }

/** Returns the handler of a server, whose build has rendered `pages`. */
function serverOf(store: Store, { files, pages = {}, builtAtMs = Date.now() - 60_000 }: Release = {}) {
  const root = temporaryDirectory()
  for (const [name, text] of Object.entries({
    '.next/BUILD_ID': 'constant',
    '.next/required-server-files.json': '{}',
    'node_modules/next/package.json': '{ "version": "16.5.0" }',
    [`${cacheFolder}/tags-manifest.external.js`]: 'exports.tagsManifest = new Map()',
    [`${cacheFolder}/file-system-cache.js`]: `const pages = ${JSON.stringify(pages)}
      exports.default = class { get = async (key) => (key in pages ? { value: pages[key] } : null) }`,
    ...files,
  })) {
    mkdirSync(dirname(join(root, name)), { recursive: true })
    writeFileSync(join(root, name), text)
  }
  for (const name of ['BUILD_ID', 'required-server-files.json'])
    utimesSync(join(root, '.next', name), builtAtMs / 1000, builtAtMs / 1000)
  const context = { serverDistDir: join(root, '.next', 'server'), fs: {} }
  const Handler = incrementalCacheHandler(store)
  const handler = new Handler(context)
  const { tagsManifest } = createRequire(import.meta.url)(join(root, cacheFolder, 'tags-manifest.external.js'))
  /** Returns what Next.js makes of a page. */
  async function show(key: string): Promise<string> {
    const found = await handler.get(key, ofPage)
    if (found === null) return 'miss'
    const tags: string[] = found.value.headers?.['x-next-cache-tags'].split(',') ?? []
    const isStale = tags.some((tag) => tagsManifest.get(tag)?.stale > found.lastModified)
    return isStale ? `stale ${found.value.html}` : found.value.html
  }
  const onDemandContext = { ...context, _requestHeaders: { 'x-prerender-revalidate': 'secret' } }
  return Object.assign(handler, { show, onDemand: new Handler(onDemandContext) })
}

const keysOf = (store: Store, prefix: string) =>
  Array.fromAsync(store.list({ prefix, values: false }), ({ key }) => key)

test('Next.js: pages of releases, of builds, and stale and large ones (slow)', (t) =>
  runChecks(t, {
    'releases with one BUILD_ID have their own pages': async (store) => {
      const release = (deploymentId: string, script = 'a.js') => ({
        files: {
          '.next/required-server-files.json': JSON.stringify({ config: { deploymentId } }),
          [`.next/static/chunks/${script}`]: '',
        },
      })
      await serverOf(store, release('one')).set('/', pageOf('first'), {})
      const others = [release('one'), release('two'), release('one', 'b.js')]
      const shown = await Promise.all(others.map((each) => serverOf(store, each).show('/')))
      assert.deepEqual(shown, ['first', 'miss', 'miss'])
    },
    "the build's page and a stored one are served as stale, until they are replaced or expire": async (store) => {
      const release = { pages: { '/': pageOf('built') } }
      const [here, there] = [serverOf(store, release), serverOf(store, release)]
      for (const [old, next] of [
        ['built', 'second'],
        ['second', 'third'],
      ] as const) {
        assert.equal(await here.show('/'), old)
        await there.revalidateTag('posts', { expire: 600 })
        assert.equal(await here.show('/'), `stale ${old}`)
        await there.set('/', pageOf(next), {})
      }
      await there.revalidateTag('posts')
      assert.equal(await here.show('/'), 'miss')
    },
    'fetched data is served as stale too': async (store) => {
      const server = serverOf(store)
      await server.set('url', { kind: 'FETCH' }, { fetchCache: true, tags: ['posts'] })
      await server.revalidateTag('posts', { expire: 600 })
      assert.notEqual(await server.get('url', { kind: 'FETCH', tags: ['posts'] }), null)
      assert.equal(await server.get('url', { kind: 'FETCH', tags: [] }), null)
    },
    'a plain fetch belongs to one run of the build, even if the next has the same id': async (store, t) => {
      const [first, worker, second] = [1e12, 1e12, 1e12 + 1].map((builtAtMs) => serverOf(store, { builtAtMs }))
      await first!.set('plain', { kind: 'FETCH' }, { fetchCache: true, isImplicitBuildTimeCache: true })
      await first!.set('cached', { kind: 'FETCH', revalidate: 60 }, { fetchCache: true })
      const has = async (server: typeof first, key: string, revalidate: number) =>
        (await server!.get(key, { ...ofFetch, revalidate })) !== null
      const forever = 0xffff_fffe
      assert.deepEqual([await has(worker, 'plain', forever), await has(second, 'plain', forever)], [true, false])
      assert.equal(await has(second, 'cached', forever), true)
      t.mock.property(process, 'env', { ...process.env, NEXT_PHASE: 'phase-production-build' })
      assert.deepEqual([await has(second, 'cached', 60), await has(second, 'cached', forever)], [true, false])
    },
    'an outdated page of the build does not return with a later copy, or when its entry expires': async (store) => {
      const pages = { '/': pageOf('built'), '/old': { kind: 'PAGES', html: 'built' } }
      const first = serverOf(store, { pages })
      await first.revalidateTag('posts')
      await first.set('/old', { kind: 'PAGES', html: 'second' }, {})
      assert.equal(await first.show('/old'), 'second')
      await store.clear({ prefix: 'next:entry:' })
      const copy = serverOf(store, { pages, builtAtMs: Date.now() + 1_000 })
      assert.deepEqual([await copy.show('/'), await copy.show('/old')], ['miss', 'miss'])
    },
    'a render expires the page of each build only when its own entry expires': async (store, t) => {
      const pages = { '/': pageOf('built') }
      const [older, newer] = [serverOf(store, { pages }), serverOf(store, { pages, files: { '.next/BUILD_ID': 'b' } })]
      await older.set('/', pageOf('second'), {})
      assert.equal(await newer.show('/'), 'built')
      const [entry] = await Array.fromAsync(store.list({ prefix: 'next:entry:' }))
      await store.delete(entry!.key)
      t.mock.method(performance, 'now', () => entry!.expiresAtMs! - performance.timeOrigin)
      assert.equal(await older.show('/'), 'miss')
    },
    "the build's page is stale before the revalidations since then expire": async (store, t) => {
      const server = serverOf(store, { pages: { '/': pageOf('built') }, builtAtMs: Date.UTC(1980, 0) })
      await server.revalidateTag('other')
      assert.equal(await server.show('/'), 'built')
      const laterMs = (await store.get('next:tag:other'))!.expiresAtMs! - dayMs / 2
      t.mock.method(performance, 'now', () => laterMs - performance.timeOrigin)
      assert.equal(await server.show('/'), 'stale built')
    },
    "without the store, the build's page is served unless it may be outdated": async (store, t) => {
      t.mock.method(console, 'warn', () => {})
      let isDown = false
      const failing = intercepted(store, (_method, call) => (isDown ? Promise.reject(new Error('down')) : call()))
      const pages = { '/a': pageOf('built', '_N_T_/a'), '/b': pageOf('built', '_N_T_/b'), '/tagged': pageOf('built') }
      const server = serverOf(failing, { pages })
      await server.revalidateTag('_N_T_/b')
      await server.show('/b')
      isDown = true
      assert.deepEqual(await Promise.all(Object.keys(pages).map(server.show)), ['built', 'miss', 'miss'])
    },
    'a page may exceed the limit of a value, and leaves no parts when it is replaced': async (store) => {
      const server = serverOf(store, { pages: { '/': pageOf('built') } })
      const texts = [1, 2, 3].map(() => randomBytes(600_000).toString('hex'))
      await Promise.all(texts.map((text) => server.set('/', pageOf(text), {})))
      assert.ok(texts.includes(await server.show('/')))
      await server.set('/', pageOf('small'), {})
      assert.deepEqual([await server.show('/'), await keysOf(store, 'next:part:')], ['small', []])
      await server.set('/', pageOf(texts[0]!), {})
      await store.delete((await keysOf(store, 'next:part:'))[0]!)
      assert.equal(await server.show('/'), 'miss')
    },
    'a large page that is replaced during a read is read again': async (store) => {
      const writer = serverOf(store)
      await writer.set('/', pageOf('x'.repeat(300_000)), {})
      let replaced: Promise<void> | undefined
      const slow = intercepted(store, async (method, call) => {
        if (method === 'getMany') replaced ??= writer.set('/', pageOf('second'), {})
        await replaced
        return await call()
      })
      assert.equal(await serverOf(slow).show('/'), 'second')
    },
  }))

/** Returns a store that can be stopped. The handlers' timers run only when a wait of `until` advances them. */
function stoppable(store: Store, t: TestContext) {
  t.mock.method(console, 'warn', () => {})
  t.mock.timers.enable({ apis: ['setTimeout'] })
  const outage = {
    fails: (_method: string): boolean => false,
    error: new SunwiseError('TIMEOUT', 'The store is stopped'),
    failures: 0,
    store: intercepted(store, (method, call): Promise<unknown> => {
      if (!outage.fails(method)) return call()
      outage.failures++
      return Promise.reject(outage.error)
    }),
    until: (what: string, holds: () => boolean | Promise<boolean>) =>
      until(what, () => {
        t.mock.timers.tick(5_000)
        return holds()
      }),
  }
  return outage
}

test('Next.js: while the store is stopped (slow)', (t) =>
  runChecks(t, {
    'after a failure no request waits for the store, until it responds again': async (store, t) => {
      const outage = stoppable(store, t)
      const [server, components] = [serverOf(outage.store), componentCacheHandler(outage.store)]
      await server.set('/', pageOf('stored'), {})
      outage.fails = () => true
      for (const _request of [1, 2, 3]) {
        assert.deepEqual([await server.show('/'), await components.get('key')], ['miss', undefined])
        await server.set('/', pageOf('dropped'), {})
        await Promise.all([server.revalidateTag('other'), components.updateTags(['other'])])
      }
      assert.equal(outage.failures, 2)
      await outage.until('the store is tried again', () => outage.failures > 5)
      outage.fails = () => false
      await outage.until('the store is used again', async () => (await server.show('/')) === 'stored')
    },
    'a revalidation applies at once, and reaches the other servers later': async (store, t) => {
      const outage = stoppable(store, t)
      const release = { pages: { '/a': pageOf('built', '_N_T_/a'), '/b': pageOf('built', '_N_T_/b') } }
      const [here, there] = [serverOf(outage.store, release), serverOf(store, release)]
      await here.revalidateTag('_N_T_/b')
      outage.fails = () => true
      assert.deepEqual([await here.show('/a'), await here.show('/b')], ['built', 'miss'])
      await here.revalidateTag('_N_T_/a')
      await componentCacheHandler(outage.store).updateTags(['posts'], { expire: 600 })
      assert.equal(await here.show('/a'), 'miss')
      // The other server knows nothing yet, so it may render this from outdated data.
      await there.set('/', pageOf('outdated'), {})
      await outage.until('the store is tried again', () => outage.failures > 5)
      outage.fails = () => false
      const shown = async () => `${await there.show('/a')}, ${await there.show('/')}`
      await outage.until('both are stored', async () => (await shown()) === 'miss, stale outdated')
    },
    'a revalidation applies while the store serves only reads, and the earliest deadline wins': async (store, t) => {
      for (const code of ['DISK_FULL', 'STORE_FULL'] as const) {
        await t.test(code, async (t) => {
          const outage = stoppable(store, t)
          const [here, there] = [serverOf(outage.store), serverOf(store)]
          await here.set('/', pageOf('old', code), {})
          Object.assign(outage, { fails: (method: string) => method === 'resolve', error: new SunwiseError(code, '') })
          const shown = []
          for (const expire of [600, 0, 600]) {
            const revalidated = here.revalidateTag(code, { expire })
            await (outage.error.retryable ? revalidated : assert.rejects(revalidated, { code }))
            shown.push(await here.show('/'))
          }
          assert.deepEqual(shown, ['stale old', 'miss', 'miss'])
          outage.fails = () => false
          await outage.until('it is stored', async () => (await there.show('/')) === 'miss')
        })
      }
    },
    'a revalidation of the Pages Router, which is a render, is not lost either': async (store, t) => {
      const outage = stoppable(store, t)
      const pageWith = (html: string) => ({ kind: 'PAGES', html })
      const release = { pages: { '/built': pageWith('old') } }
      const [here, there] = [serverOf(outage.store, release), serverOf(store, release)]
      await here.set('/stored', pageWith('old'), {})
      outage.fails = () => true
      for (const key of ['/built', '/stored']) await here.onDemand.set(key, pageWith('new'), {})
      outage.fails = () => false
      const shown = async () => `${await there.show('/built')}, ${await there.show('/stored')}`
      await outage.until('the old pages are gone', async () => (await shown()) === 'miss, miss')
    },
  }))

test('Next.js: the revalidations that wait for the store have a bound (slow)', async (t) => {
  const outage = stoppable({ bucket: () => ({}) } as unknown as Store, t)
  outage.fails = () => true
  const handler = componentCacheHandler(outage.store)
  await handler.get('key')
  await handler.updateTags(Array.from({ length: 100_000 }, (_, index) => `${index}`))
  await handler.updateTags(['0'])
  await assert.rejects(handler.updateTags(['one more']), { code: 'OVERLOADED' })
})

test('Next.js: an unsupported version gets an error that names it', async () => {
  const store = { bucket: () => ({}) } as unknown as Store
  const versionOf = (version: string) => ({ 'node_modules/next/package.json': JSON.stringify({ version }) })
  const refusal = (major: number) => ({ code: 'BAD_CONFIG', message: new RegExp(`Next.js ${major}.*use Next.js 16`) })
  assert.throws(() => serverOf(store, { files: versionOf('15.5.0') }), refusal(15))
  const changed = { ...versionOf('17.0.0'), [`${cacheFolder}/file-system-cache.js`]: '' }
  assert.throws(() => serverOf(store, { files: changed }), refusal(17))
  await assert.rejects(componentCacheHandler(store).expireTags(), refusal(15))
  await assert.rejects(componentCacheHandler(store).getExpiration('tag' as never), refusal(15))
})
