/** Runs the built package in each runtime that docs/guides/library.md and docs/guides/testing.md name. */
import assert from 'node:assert/strict'
import { cpSync, globSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { type LocalStore, open } from '../../src/index.ts'
import { compatSkip } from '../support/sources.ts'
import { temporaryDirectory } from '../support/temporary-directory.ts'
import { runProcess } from '../support/test-process.ts'

const root = join(import.meta.dirname, '..', '..')
const packages = join(import.meta.dirname, 'node_modules')
const app = temporaryDirectory()

// Without install scripts, the programs stay in the packages for this platform.
const [bun] = globSync(join(packages, '@oven', '*', 'bin', 'bun')).sort((a, b) => a.length - b.length)
const [deno] = globSync(join(packages, '@deno', '*', 'deno'))
const skipWithout = (name: string, path: string | undefined) => ({
  skip: path === undefined && `test/compat has no ${name}: run npm run install:compat`,
})

/** A function that uses a store, and throws if a result is wrong. */
const exercise = `async function exercise(store, { acquireLock }) {
  const same = (a, b) => { if (JSON.stringify(a) !== JSON.stringify(b)) throw new Error(JSON.stringify([a, b])) }
  const prefix = '{é' + Math.random() + '}'
  const { context } = await store.put(prefix + 'a', { name: 'Zoë' })
  await store.put(prefix + 'a', { name: 'Zoë' }, { context, signal: new AbortController().signal })
  await store.batch([{ op: 'put', key: prefix + 'b', value: new Uint8Array([255]) }])
  same((await store.get(prefix + 'a')).content, { name: 'Zoë' })
  const { cursor } = await store.listPage({ prefix, limit: 1 })
  same([...(await store.listPage({ prefix, cursor })).entries[0].content], [255])
  const strong = await store.putBucket('exact', { consistency: 'strong' })
  await strong.increment(prefix)
  same((await strong.update(prefix, (count) => count + 1)).content, 2)
  same(await strong.put(prefix, 1, { ifNoneMatch: '*' }).catch(({ code }) => code), 'PRECONDITION_FAILED')
  const watched = []
  for await (const { entry } of strong.watch({ key: prefix })) if (watched.push(entry.content)) break
  same(watched, [2])
  await (await acquireLock(store, 'lock' + Math.random())).release()
  await store.close()
}`

describe('Runtimes (nightly)', { skip: compatSkip }, () => {
  let server: LocalStore
  let connecting: string
  const opening = 'await open({ temporary: true })'

  before(async () => {
    const installed = join(app, 'node_modules', 'sunwise')
    // The build writes only inside the project.
    const outdir = join(root, 'node_modules', '.cache', `runtimes-${process.pid}`)
    const built = await runProcess([process.execPath, join(root, 'deploy', 'build.ts'), `--outdir=${outdir}`])
    assert.equal(built.code, 0, built.stderr)
    cpSync(outdir, join(installed, 'dist'), { recursive: true })
    rmSync(outdir, { recursive: true })
    cpSync(join(root, 'package.json'), join(installed, 'package.json'))
    symlinkSync(join(root, 'node_modules'), join(installed, 'node_modules'))
    writeFileSync(join(app, 'package.json'), '{ "dependencies": { "sunwise": "*" } }')
    server = await open({ temporary: true, http: '127.0.0.1:0' })
    connecting = `connect({ endpoints: ['${server.url}'], timeoutMs: 60_000 })`
  })
  after(() => server.close())

  async function run(command: readonly string[], file: string, program: string): Promise<string> {
    writeFileSync(join(app, file), program)
    const env = { DENO_DIR: join(app, 'deno'), DENO_NO_UPDATE_CHECK: '1', DO_NOT_TRACK: '1' }
    const { code, stdout, stderr } = await runProcess([...command, file], { cwd: app, env })
    assert.equal(code, 0, stdout + stderr)
    return stdout
  }

  const moduleOf = (imports: string, store: string): string =>
    `${imports}\nimport * as locks from 'sunwise/lock'\n${exercise}\nawait exercise(${store}, locks)\nconsole.log('done')`
  const clientModule = () => moduleOf(`import { connect } from 'sunwise/client'`, connecting)
  const libraryModule = moduleOf(`import { open } from 'sunwise'`, opening)

  test('Bun runs the client', skipWithout('Bun', bun), async () => {
    assert.equal(await run([bun!], 'client.mjs', clientModule()), 'done\n')
  })

  test('Bun runs the library', skipWithout('Bun', bun), async () => {
    assert.equal(await run([bun!], 'library.mjs', libraryModule), 'done\n')
  })

  test('Deno runs the client, with few variables or none', skipWithout('Deno', deno), async () => {
    for (const flags of [[], ['--allow-env=URL']]) {
      assert.equal(await run([deno!, 'run', '--allow-net', ...flags], 'client.mjs', clientModule()), 'done\n')
    }
  })

  test('Deno is refused by the library', skipWithout('Deno', deno), async () => {
    const program = `import { open } from 'sunwise'\nconsole.log(await open({ dir: 'd' }).catch(String))`
    assert.match(await run([deno!, 'run', '-A'], 'library.mjs', program), /does not run on Deno/)
  })

  for (const [environment, entry, call] of [
    ['jsdom', 'sunwise/client', 'connect'],
    ['node', 'sunwise/client', 'connect'],
    ['node', 'sunwise', 'open'],
  ] as const) {
    test(`Jest runs ${entry} in the environment ${environment}`, async () => {
      const program = `const { ${call} } = require('${entry}')
        ${exercise}
        test('store', async () => exercise(${call === 'open' ? opening : connecting}, require('sunwise/lock')), 60_000)`
      const jest = [process.execPath, '--experimental-vm-modules', join(packages, 'jest', 'bin', 'jest.js')]
      const flags = [`--env=${join(packages, `jest-environment-${environment}`)}`, `--cacheDirectory=${app}/cache`]
      await run([...jest, ...flags, '--no-watchman'], 'store.test.js', program)
    })
  }

  test('Vite reloads a module that opens a store as the error and the page say', async () => {
    const [pattern] = /^export const store = .*globalThis.*$/m.exec(
      readFileSync(join(root, 'docs/guides/library.md'), 'utf8'),
    )!
    writeFileSync(join(app, 'kept.js'), `import { open } from 'sunwise'\n${pattern}`)
    writeFileSync(join(app, 'plain.js'), `import { open } from 'sunwise'\nawait open({ dir: './data' })`)
    const program = `import { createServer } from '${join(packages, 'vite', 'dist', 'node', 'index.js')}'
      const vite = await createServer({ logLevel: 'silent', server: { middlewareMode: true, ws: false, watch: null } })
      const first = await vite.ssrLoadModule('/kept.js')
      await first.store.put('key', 'kept')
      vite.moduleGraph.invalidateAll()
      const second = await vite.ssrLoadModule('/kept.js')
      console.log(first !== second, (await second.store.get('key')).content)
      console.log(await vite.ssrLoadModule('/plain.js').catch(String))
      await Promise.all([second.store.close(), vite.close()])`
    const output = await run([process.execPath], 'dev.mjs', program)
    assert.match(output, /^true kept\n.*in use by this process.*await \(globalThis\.sunwiseStore \?\?= open\(/)
  })
})
