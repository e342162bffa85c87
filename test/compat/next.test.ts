/** Drives the handlers as Next.js does. next-app.test.ts runs them in real servers. */
import assert from 'node:assert/strict'
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import type { CacheEntry, CacheHandler } from 'next/dist/server/lib/cache-handlers/types.js'
import type { CacheHandler as IncrementalHandler } from 'next/dist/server/lib/incremental-cache/index.js'
import { componentCacheHandler, incrementalCacheHandler } from '../../src/client/adapters/next.ts'
import type { Store } from '../../src/client/api/store.ts'
import { runChecks } from '../client/adapters/stores.ts'
import { compatSkip as skip } from '../support/sources.ts'
import { temporaryDirectory } from '../support/temporary-directory.ts'
import { until } from '../support/wait.ts'

async function entryOf(text: string, rest: Partial<CacheEntry> = {}): Promise<CacheEntry> {
  const times = { stale: 300, revalidate: 900, expire: 0xffff_fffe }
  const timestamp = performance.timeOrigin + performance.now()
  return { value: new Response(text).body!, tags: ['own'], timestamp, ...times, ...rest }
}

const textOf = async (entry: CacheEntry | undefined) => entry && (await new Response(entry.value).text())
const handlersOf = (store: Store): [CacheHandler, CacheHandler] => [
  componentCacheHandler(store),
  componentCacheHandler(store),
]

test("Next.js: the handler of 'use cache' (nightly)", { skip }, (t) =>
  runChecks(t, {
    'a read waits for a pending entry, and each read has its own stream': async (store) => {
      const [here, there] = handlersOf(store)
      const key = 'long'.repeat(1_000)
      const pending = Promise.withResolvers<CacheEntry>()
      const [written, read] = [here.set(key, pending.promise), here.get(key, [])]
      assert.equal(await there.get(key, []), undefined)
      pending.resolve(await entryOf('result'))
      await written
      assert.deepEqual([await textOf(await read), await textOf(await there.get(key, []))], ['result', 'result'])
    },
    'a failed render stores nothing': async (store) => {
      const [here] = handlersOf(store)
      const value = new ReadableStream({ pull: (controller) => controller.error(new Error('Render failed')) })
      await here.set('a', entryOf('', { value }))
      await here.set('a', Promise.reject(new Error('Render failed')))
      assert.equal(await here.get('a', []), undefined)
    },
    'own and soft tags expire earlier entries on every server': async (store) => {
      const [here, there] = handlersOf(store)
      for (const tag of ['own', 'soft']) {
        await here.set('a', entryOf('old'))
        await there.updateTags(['other'])
        assert.equal(await textOf(await here.get('a', ['soft'])), 'old')
        await there.updateTags([tag])
        assert.equal(await here.get('a', ['soft']), undefined)
      }
    },
    'a stale entry is served until its deadline, and an expired one stays expired': async (store) => {
      const [here, there] = handlersOf(store)
      await here.set('expired', entryOf('older'))
      await there.updateTags(['own'])
      await here.set('stale', entryOf('old'))
      await there.updateTags(['own'], { expire: 600 })
      assert.equal((await here.get('stale', []))!.revalidate, -1)
      assert.equal(await here.get('expired', []), undefined)
      await there.updateTags(['own'], { expire: 0.05 })
      await here.set('fresh', entryOf('new'))
      await until('the entry expires', async () => (await here.get('stale', [])) === undefined)
      assert.equal((await here.get('fresh', []))!.revalidate, 900)
    },
    'a tag outlives the entries': async (store) => {
      const [here] = handlersOf(store)
      await here.set('a', entryOf('old'))
      await here.updateTags(['own'])
      const expiryOf = async (prefix: string) => (await Array.fromAsync(store.list({ prefix })))[0]!.expiresAtMs!
      assert.ok((await expiryOf('next:tag:')) > (await expiryOf('next:entry:')))
    },
    'a missing bucket is a miss with a warning, but fails a revalidation': async (store, t) => {
      const warnings = t.mock.method(console, 'warn', () => {})
      const handler = componentCacheHandler(store, { bucket: 'absent' })
      await handler.set('a', entryOf('result'))
      assert.equal(await handler.get('a', []), undefined)
      assert.equal(warnings.mock.callCount(), 2)
      await assert.rejects(handler.updateTags(['own']), { code: 'BUCKET_NOT_FOUND' })
    },
  }),
)

test('Next.js: the handler of pages and fetched data (nightly)', { skip }, async (t) => {
  function serverOf(store: Store, buildId: string): IncrementalHandler {
    const serverDistDir = join(temporaryDirectory(t), 'server')
    mkdirSync(serverDistDir)
    writeFileSync(join(serverDistDir, '..', 'BUILD_ID'), buildId)
    return new (incrementalCacheHandler(store))({ serverDistDir })
  }
  const page = {
    kind: 'APP_PAGE',
    html: '<p>',
    rscData: Buffer.from([0, 255]),
    segmentData: new Map([['/_tree', Buffer.from('tree')]]),
    headers: { 'x-next-cache-tags': '_N_T_/,posts' },
  }
  const cacheControl = { revalidate: 60, expire: 600 }
  const ofPage = { kind: 'APP_PAGE' } as never
  const ofFetch = { kind: 'FETCH', tags: [], softTags: ['_N_T_/'] } as never
  await runChecks(t, {
    'servers share the pages of one build, and fetched data of all builds': async (store) => {
      const [here, there, newer] = [serverOf(store, 'one'), serverOf(store, 'one'), serverOf(store, 'two')]
      await here.set('/', page as never, { cacheControl } as never)
      await here.set('url', { kind: 'FETCH' } as never, { fetchCache: true, tags: [] })
      const { lastModified, ...found } = (await there.get('/', ofPage))!
      assert.deepEqual(found, { value: page, cacheControl })
      assert.ok(Math.abs(lastModified - Date.now()) < 60_000)
      assert.equal(await newer.get('/', ofPage), null)
      assert.deepEqual((await newer.get('url', ofFetch))!.value, { kind: 'FETCH' })
      await there.revalidateTag('posts', { expire: 0 })
      assert.equal(await here.get('/', ofPage), null)
      assert.notEqual(await here.get('url', ofFetch), null)
      await there.revalidateTag(['_N_T_/'])
      assert.equal(await here.get('url', ofFetch), null)
    },
  })
})
