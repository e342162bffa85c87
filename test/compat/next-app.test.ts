/** Builds two releases of the application in next-app/, and runs servers of them that share one store. */
import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import { rmSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import { join } from 'node:path'
import { test } from 'node:test'
import { openStores } from '../client/adapters/stores.ts'
import { compatSkip as skip } from '../support/sources.ts'
import { temporaryPath } from '../support/temporary-directory.ts'
import { TestProcess } from '../support/test-process.ts'
import { until } from '../support/wait.ts'
import { Browser, serve } from './browser.ts'

const cwd = join(import.meta.dirname, 'next-app')
const next = [process.execPath, join(import.meta.dirname, 'node_modules', 'next', 'dist', 'bin', 'next')]

async function drawn(browser: Browser, path: string): Promise<string> {
  const { status, text } = await browser.request(path)
  assert.equal(status, 200, text)
  return /[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}/.exec(text)![0]
}

test('Next.js: two servers share pages, cached functions and revalidations (nightly)', { skip }, async (t) => {
  await using held = new AsyncDisposableStack()
  held.defer(() => rmSync(join(cwd, '.next'), { recursive: true, force: true }))
  const { embedded } = held.use(await openStores())
  const source = { status: 200, requests: 0 }
  const sourceServer = createServer((_request, response) => {
    source.requests++
    response.writeHead(source.status).end(randomUUID())
  })
  const [file, fileText] = [temporaryPath(), randomUUID()]
  const env = { STORE_URL: embedded.url, SOURCE_URL: await serve(t, sourceServer), BUILD_FILE: file }
  const run = (release: string, ...command: string[]): TestProcess => {
    const options = { cwd, env: { ...env, RELEASE: release, NEXT_TELEMETRY_DISABLED: '1' } }
    return held.use(new TestProcess([...next, ...command], options))
  }
  async function build(release: string): Promise<void> {
    writeFileSync(file, fileText)
    const built = await run(release, 'build').end(400_000)
    assert.equal(built.code, 0, built.stdout + built.stderr)
    rmSync(file)
  }
  const servers: TestProcess[] = []
  async function start(release: string): Promise<Browser> {
    const server = run(release, 'start', '-H', '127.0.0.1', '-p', '0')
    servers.push(server)
    await until('Next.js is ready', () => /Ready/.test(server.stdout), server.waiting())
    return new Browser(/http:\/\/127\.0\.0\.1:\d+/.exec(server.stdout)![0])
  }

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
