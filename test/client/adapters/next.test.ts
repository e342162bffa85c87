/** The handler of pages, with a stand-in for Next.js. test/compat has the real package. */
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { mkdirSync, utimesSync, writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { dirname, join } from 'node:path'
import { test } from 'node:test'
import { componentCacheHandler, incrementalCacheHandler } from '../../../src/client/adapters/next.ts'
import type { Store } from '../../../src/client/api/store.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { intercepted, runChecks } from './stores.ts'

const dayMs = 86_400_000
const cacheFolder = 'node_modules/next/dist/server/lib/incremental-cache'
const pageOf = (html: string, tags = '_N_T_/,posts') => ({
  kind: 'APP_PAGE',
  html,
  headers: { 'x-next-cache-tags': tags },
})
const ofPage = { kind: 'APP_PAGE' }

type Release = { readonly files?: Record<string, string>; readonly pages?: object; readonly builtAtMs?: number }

/** Returns the handler of a server, whose build has rendered `pages`. */
function serverOf(store: Store, { files, pages = {}, builtAtMs = Date.now() - 60_000 }: Release = {}) {
  const root = temporaryDirectory()
  for (const [name, text] of Object.entries({
    '.next/BUILD_ID': 'constant',
    'node_modules/next/package.json': '{ "version": "16.5.0" }',
    [`${cacheFolder}/tags-manifest.external.js`]: 'exports.tagsManifest = new Map()',
    [`${cacheFolder}/file-system-cache.js`]: `const pages = ${JSON.stringify(pages)}
      exports.default = class { get = async (key) => (key in pages ? { value: pages[key] } : null) }`,
    ...files,
  })) {
    mkdirSync(dirname(join(root, name)), { recursive: true })
    writeFileSync(join(root, name), text)
  }
  utimesSync(join(root, '.next/BUILD_ID'), builtAtMs / 1000, builtAtMs / 1000)
  const context = { serverDistDir: join(root, '.next', 'server'), fs: {} }
  const handler = new (incrementalCacheHandler(store))(context)
  const { tagsManifest } = createRequire(import.meta.url)(join(root, cacheFolder, 'tags-manifest.external.js'))
  /** Returns what Next.js makes of a page. */
  async function show(key: string): Promise<string> {
    const found = await handler.get(key, ofPage)
    if (found === null) return 'miss'
    const tags: string[] = found.value.headers?.['x-next-cache-tags'].split(',') ?? []
    const isStale = tags.some((tag) => tagsManifest.get(tag)?.stale > found.lastModified)
    return isStale ? `stale ${found.value.html}` : found.value.html
  }
  return Object.assign(handler, { show })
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
