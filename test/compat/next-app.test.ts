/** Builds each application in next-app/ twice, with the built package, and runs servers that share one store. */
import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import { cpSync, rmSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import { join } from 'node:path'
import { test } from 'node:test'
import { buildLibrary } from '../../deploy/build-code.ts'
import { open } from '../../src/index.ts'
import { openStores } from '../client/adapters/stores.ts'
import { compatSkip as skip } from '../support/sources.ts'
import { temporaryPath } from '../support/temporary-directory.ts'
import { TestProcess } from '../support/test-process.ts'
import { until } from '../support/wait.ts'
import { Browser, serve } from './browser.ts'

const app = join(import.meta.dirname, 'next-app')
const next = [process.execPath, join(import.meta.dirname, 'node_modules', 'next', 'dist', 'bin', 'next')]

async function drawn(browser: Browser, path: string): Promise<string> {
  const { status, text, headers } = await browser.request(path)
  assert.deepEqual([status, headers.get('x-middleware')], [200, 'passed'], text)
  return /[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}/.exec(text)![0]
}

/** Installs the package, because only its exports lead the Edge runtime to another file. */
async function installed(held: AsyncDisposableStack, cwd: string, env: Record<string, string>) {
  const target = join(app, 'node_modules', 'sunwise')
  const clean = () => rmSync(join(cwd, '.next'), { recursive: true, force: true })
  held.defer(() => rmSync(join(app, 'node_modules'), { recursive: true, force: true }))
  held.defer(clean)
  await buildLibrary(join(target, 'dist'))
  cpSync(join(import.meta.dirname, '..', '..', 'package.json'), join(target, 'package.json'))
  const run = (more: object, ...command: string[]): TestProcess => {
    const options = { cwd, env: { NEXT_TELEMETRY_DISABLED: '1', STORE_TIMEOUT_MS: '60000', ...env, ...more } }
    return held.use(new TestProcess([...next, ...command], options))
  }
  const servers: TestProcess[] = []
  return {
    servers,
    clean,
    async build(more = {}): Promise<void> {
      const built = await run(more, 'build').end(400_000)
      assert.equal(built.code, 0, built.stdout + built.stderr)
    },
    async start(more = {}): Promise<Browser> {
      const server = run(more, 'start', '-H', '127.0.0.1', '-p', '0')
      servers.push(server)
      await until('Next.js is ready', () => /Ready/.test(server.stdout), server.waiting())
      return new Browser(/http:\/\/127\.0\.0\.1:\d+/.exec(server.stdout)![0])
    },
  }
}

test('Next.js: two servers share pages, cached functions and revalidations (nightly)', { skip }, async (t) => {
  await using held = new AsyncDisposableStack()
  const { embedded } = held.use(await openStores())
  const source = { status: 200, requests: 0 }
  const sourceServer = createServer((_request, response) => {
    source.requests++
    response.writeHead(source.status).end(randomUUID())
  })
  const [file, fileText] = [temporaryPath(), randomUUID()]
  const env = { STORE_URL: embedded.url!, SOURCE_URL: await serve(t, sourceServer), BUILD_FILE: file }
  const { servers, ...application } = await installed(held, app, env)
  async function build(release: string): Promise<void> {
    writeFileSync(file, fileText)
    await application.build({ RELEASE: release })
    rmSync(file)
  }
  const start = (release: string) => application.start({ RELEASE: release })

  await build('one')
  const [here, there] = await Promise.all([start('one'), start('one')])
  const revalidate = async (query: string) =>
    assert.equal((await there.request(`/revalidate?${query}`, 'POST')).status, 200)
  /** Next.js writes and revalidates after it has responded, so this waits. */
  const shared = async (path: string, old?: string): Promise<string> => {
    let value = ''
    await until(
      `both servers show one new value at ${path}`,
      async () => {
        value = await drawn(here, path)
        return value !== old && value === (await drawn(there, path)) && value === (await drawn(here, path))
      },
      { limitMs: 60_000, explain: () => servers.map(({ stderr }) => stderr).join('') },
    )
    return value
  }

  for (const [path, queries] of Object.entries({
    '/remote?name=rate': ['tag=rate', 'tag=rate&profile=max', 'path=/remote'],
    '/': ['tag=page', 'tag=page&profile=max', 'path=/'],
    '/large': ['tag=large', 'tag=large&profile=max'],
  })) {
    await t.test(path, async () => {
      let value = await shared(path)
      for (const query of queries) {
        await revalidate(query)
        value = await shared(path, value)
      }
    })
  }
  await t.test('pages are cached, whatever their size', async () => {
    for (const path of ['/', '/large'])
      await until(`${path} is a hit`, async () => (await there.request(path)).headers.get('x-nextjs-cache') === 'HIT')
    for (const { stderr } of servers) assert.equal(stderr, '')
  })

  await t.test('a page that only the build can render is served', async () => {
    assert.equal(await drawn(here, '/file'), fileText)
  })

  await t.test('a stale page is served while its source is down, be it from the build or the store', async () => {
    let value = await shared('/source')
    for (const _origin of ['build', 'store']) {
      Object.assign(source, { status: 503, requests: 0 })
      await revalidate('tag=source&profile=max')
      await until('a render has asked the source', async () => {
        assert.equal(await drawn(here, '/source'), value)
        return source.requests > 0
      })
      assert.deepEqual([await drawn(here, '/source'), await drawn(there, '/source')], [value, value])
      source.status = 200
      value = await shared('/source', value)
    }
  })

  await t.test('a second release with a deploymentId has its own pages', async () => {
    await build('two')
    const newer = await start('two')
    await revalidate('tag=page')
    await shared('/')
    for (const [browser, release] of [
      [newer, 'two'],
      [here, 'one'],
    ] as const) {
      const { text } = await browser.request('/')
      assert.match(text, new RegExp(`<i>release (<!-- -->)?${release}</i>`))
      const scripts = Array.from(text.matchAll(/<script src="([^"]+)"/g), ([, path]) => path!)
      assert.ok(scripts.length > 0)
      for (const path of scripts) assert.equal((await browser.request(path)).status, 200, path)
    }
  })
})

test('Next.js: two builds, a middleware, an Edge route and a stopped store (nightly)', { skip }, async (t) => {
  await using held = new AsyncDisposableStack()
  const options = { dir: temporaryPath(), shards: 1, memoryBytes: 96 * 2 ** 20 }
  let store = await open({ ...options, http: '127.0.0.1:0' })
  held.defer(() => store.close())
  const source = { content: randomUUID(), paths: [] as string[] }
  const sourceServer = createServer((request, response) => {
    source.paths.push(request.url!)
    response.end(source.content)
  })
  const env = { STORE_URL: store.url!, SOURCE_URL: await serve(t, sourceServer) }
  const { build, clean, start, servers } = await installed(held, join(app, 'classic'), env)
  const post = async (browser: Browser, path: string) => assert.equal((await browser.request(path, 'POST')).status, 200)
  const untilDrawn = (browser: Browser, path: string, holds = (value: string) => value === source.content) =>
    until(`${path} is up to date`, async () => holds(await drawn(browser, path)), {
      explain: () => servers.map(({ stderr }) => stderr).join(''),
    })

  await build()
  const first = source.content
  source.content = randomUUID()
  clean()
  await build()
  // This server has the default time limit, because it is the one that meets the stopped store.
  const [here, there] = [await start({ STORE_TIMEOUT_MS: '' }), await start()]

  await t.test('each build repeats a plain fetch once, and keeps the data that is to be cached', async () => {
    assert.deepEqual(source.paths.toSorted(), ['/plain', '/plain', '/tagged'])
    const shown = await Promise.all(['/plain', '/twin', '/tagged'].map((path) => drawn(there, path)))
    assert.deepEqual(shown, [source.content, source.content, first])
  })

  await t.test('an Edge route shares its fetched data and its revalidations', async () => {
    const old = await drawn(there, '/edge')
    const entries = () => Array.fromAsync(store.list({ prefix: 'next:entry:data ' }))
    await until('its data is stored', async () => (await entries()).length === 2)
    source.content = randomUUID()
    assert.equal(await drawn(there, '/edge'), old)
    for (const tag of ['edge', 'tagged']) {
      await post(there, `/edge?tag=${tag}`)
      await untilDrawn(here, `/${tag}`)
    }
  })

  await t.test('revalidations apply while the store is stopped, and reach the other server later', async (t) => {
    const props = await drawn(there, '/props')
    await store.close()
    source.content = randomUUID()
    const warnings = () => servers[0]!.stderr.match(/could not read/g)?.length ?? 0
    const [warningsBefore, startMs] = [warnings(), performance.now()]
    for (const path of ['/plain', '/twin', '/tagged', '/props', '/edge']) await drawn(here, path)
    t.diagnostic(`Five pages took ${Math.round(performance.now() - startMs)} ms`)
    assert.ok(warnings() <= warningsBefore + 1, servers[0]!.stderr)
    for (const path of ['/revalidate?tag=tagged', '/revalidate?path=/plain', '/api/props']) await post(here, path)
    for (const path of ['/tagged', '/plain']) await untilDrawn(here, path)
    store = await open({ ...options, http: new URL(env.STORE_URL).host })
    for (const path of ['/tagged', '/plain']) await untilDrawn(there, path)
    await untilDrawn(there, '/props', (value) => value !== props)
  })
})
