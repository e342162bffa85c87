/** Builds the application in next-app/, and runs two servers of it that share one store. */
import assert from 'node:assert/strict'
import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { openStores } from '../client/adapters/stores.ts'
import { compatSkip as skip } from '../support/sources.ts'
import { TestProcess } from '../support/test-process.ts'
import { until } from '../support/wait.ts'
import { Browser } from './browser.ts'

const cwd = join(import.meta.dirname, 'next-app')
const next = [process.execPath, join(import.meta.dirname, 'node_modules', 'next', 'dist', 'bin', 'next')]

test('Next.js: two servers share pages, cached functions and revalidations (nightly)', { skip }, async (t) => {
  await using held = new AsyncDisposableStack()
  held.defer(() => rmSync(join(cwd, '.next'), { recursive: true, force: true }))
  const { embedded } = held.use(await openStores())
  const options = { cwd, env: { STORE_URL: embedded.url, NEXT_TELEMETRY_DISABLED: '1' } }
  const built = await held.use(new TestProcess([...next, 'build'], options)).end(400_000)
  assert.equal(built.code, 0, built.stdout + built.stderr)

  const servers = [0, 1].map(() => held.use(new TestProcess([...next, 'start', '-H', '127.0.0.1', '-p', '0'], options)))
  for (const server of servers) await until('Next.js is ready', () => /Ready/.test(server.stdout), server.waiting())
  const [here, there] = servers.map(({ stdout }) => new Browser(/http:\/\/127\.0\.0\.1:\d+/.exec(stdout)![0]))
  const drawn = async (browser: Browser, path: string): Promise<string> => {
    const { status, text } = await browser.request(path)
    assert.equal(status, 200, text)
    return /[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}/.exec(text)![0]
  }
  /** Next.js writes and revalidates after it has responded, so this waits. */
  const shared = async (path: string, old?: string): Promise<string> => {
    let value = ''
    await until(
      `both servers show one new value at ${path}`,
      async () => {
        value = await drawn(here!, path)
        return value !== old && value === (await drawn(there!, path)) && value === (await drawn(here!, path))
      },
      { limitMs: 60_000, explain: () => servers.map(({ stderr }) => stderr).join('') },
    )
    return value
  }

  for (const [path, queries] of Object.entries({
    '/remote?name=rate': ['tag=rate', 'tag=rate&profile=max', 'path=/remote'],
    '/': ['tag=page', 'tag=page&profile=max', 'path=/'],
  })) {
    await t.test(path, async () => {
      let value = await shared(path)
      for (const query of queries) {
        assert.equal((await there!.request(`/revalidate?${query}`, 'POST')).status, 200)
        value = await shared(path, value)
      }
    })
  }
  assert.equal((await there!.request('/')).headers.get('x-nextjs-cache'), 'HIT')
  for (const { stderr } of servers) assert.equal(stderr, '')
})
