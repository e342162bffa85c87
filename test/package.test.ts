/**
 * Tests the npm package: packs it, installs it without install scripts into an empty folder, and
 * runs it on each supported Node version. Needs the registry or npm's cache for the dependencies.
 */
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { cpSync, existsSync, mkdirSync, readdirSync, readFileSync, statSync, symlinkSync, writeFileSync } from 'node:fs'
import { dirname, join, relative } from 'node:path'
import { test } from 'node:test'
import { promisify } from 'node:util'
import { residentBytesMax } from '../src/config.ts'
import { forEachConcurrently, range } from './support/concurrency.ts'
import { temporaryDirectory } from './support/temporary-directory.ts'
import { TestProcess } from './support/test-process.ts'
import { within } from './support/wait.ts'

// The installed program runs the first `node` in PATH, which must be this one.
process.env['PATH'] = `${dirname(process.execPath)}:${process.env['PATH']}`
const run = promisify(execFile)
const root = join(import.meta.dirname, '..')
const folder = temporaryDirectory()
const app = join(folder, 'app')
const program = join(app, 'node_modules', '.bin', 'sunwise')

const manifest = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8')) as {
  version: string
  engines: { node: string }
  devDependencies: Record<string, string>
}
const installFlags = ['--ignore-scripts', '--prefer-offline', '--no-audit', '--no-fund', '--silent']

const MiB = 1024 * 1024
const memoryBytes = 128 * MiB

/** Writes about twice the memory of the server over HTTP, so that tables are written and merged. */
async function fillTwice(http: string): Promise<void> {
  const value = Buffer.alloc(32_768, 'x')
  await forEachConcurrently(range(8_250), 16, async (index) => {
    const key = (index * 7919) % 100_003
    const response = await fetch(`${http}/v1/kv/default/key${key}`, { method: 'PUT', body: value })
    await response.arrayBuffer()
    assert.equal(response.status, 204)
  })
}

/** Returns the peak memory of a process, or undefined if the system does not report it. */
function peakBytesOf(processId: number): number | undefined {
  const path = `/proc/${processId}/status`
  if (!existsSync(path)) return undefined
  return Number(/^VmHWM:\s+(\d+) kB$/m.exec(readFileSync(path, 'utf8'))![1]) * 1024
}

test('Package: it can be packed and installed (slow)', { timeout: 480_000 }, async () => {
  // Packing builds `dist/`, which must not change the working directory.
  const source = join(folder, 'source')
  const left = ['node_modules', 'data', 'dist', '.git', join('test', 'compat')]
  cpSync(root, source, { recursive: true, filter: (path) => !left.includes(relative(root, path)) })
  symlinkSync(join(root, 'node_modules'), join(source, 'node_modules'))
  await run('npm', ['pack', '--silent', '--pack-destination', folder], { cwd: source, timeout: 240_000 })
  const tarball = readdirSync(folder).find((name) => name.endsWith('.tgz'))
  assert.ok(tarball !== undefined, 'npm pack made no tarball')
  mkdirSync(app)
  writeFileSync(join(app, 'package.json'), '{"private":true,"type":"module"}')
  await run('npm', ['install', ...installFlags, join(folder, tarball)], { cwd: app, timeout: 240_000 })
})

test('Package: the installed program prints its version (slow)', async () => {
  const { stdout } = await run('npx', ['--no-install', 'sunwise', 'version', '-o', 'json'], { cwd: app })
  assert.equal((JSON.parse(stdout) as { version: string }).version, manifest.version)
  assert.ok(statSync(program).mode & 0o100, 'the program is executable')
})

test('Package: contains the build, license and manifest, but no sources, tests or docs (slow)', () => {
  const installed = join(app, 'node_modules', 'sunwise')
  const names = readdirSync(installed).sort()
  for (const name of ['LICENSE', 'dist', 'package.json']) assert.ok(names.includes(name), `${name} is missing`)
  for (const name of ['src', 'test', 'docs', 'deploy', 'native-free-bench'])
    assert.ok(!names.includes(name), `${name} is shipped`)
  const files = readdirSync(join(installed, 'dist'), { recursive: true }) as string[]
  assert.ok(['main.js', 'index.js', 'index.d.ts'].every((name) => files.includes(name)))
  assert.deepEqual(
    files.filter((name) => name.endsWith('.ts') && !name.endsWith('.d.ts')),
    [],
  )
})

test('Package: contains no switches of deliberate bugs (slow)', () => {
  const dist = join(app, 'node_modules', 'sunwise', 'dist')
  const files = (readdirSync(dist, { recursive: true }) as string[]).filter((name) => /\.[jt]s$/.test(name))
  for (const name of files) assert.ok(!readFileSync(join(dist, name), 'utf8').includes('plantedBug'), name)
})

test('Package: the installed library opens a store (slow)', async () => {
  const script = join(app, 'library.js')
  writeFileSync(
    script,
    `import { open } from 'sunwise'
    await using store = await open({ dir: ${JSON.stringify(join(folder, 'library-data'))}, shards: 1 })
    await store.put('greeting', 'hello')
    const entry = await store.get('greeting')
    process.stdout.write(Buffer.from(entry.value))`,
  )
  assert.equal((await run(process.execPath, [script], { cwd: app, timeout: 240_000 })).stdout, 'hello')
})

const adapters = {
  keyv: 'keyvAdapter',
  lock: 'acquireLock, tryLock',
  next: 'incrementalCacheHandler, componentCacheHandler',
  'rate-limit': 'expressRateLimitStore, fastifyRateLimitStore',
  session: 'expressSessionStore, fastifySessionStore',
  unstorage: 'unstorageDriver',
}
const adapterImports = Object.entries(adapters)
  .map(([entry, names]) => `import { ${names} } from 'sunwise/${entry}'`)
  .join('\n')

/** Loads every adapter without the package that it is for, and takes a lock. */
async function runAdapters(node: string, directory: string): Promise<void> {
  const script = join(app, 'adapters.js')
  writeFileSync(
    script,
    `${adapterImports}
    import { open, SunwiseError } from 'sunwise'
    const store = await open({ dir: process.argv[2], shards: 1 })
    const lock = await acquireLock(store, 'a', { ttlMs: 60_000 })
    const second = await tryLock(store, 'a')
    await lock.release()
    await store.close()
    console.log(second, lock.signal.reason instanceof SunwiseError)`,
  )
  const { stdout, stderr } = await run(node, [script, directory], { cwd: app })
  assert.deepEqual({ stdout, stderr }, { stdout: 'undefined true\n', stderr: '' })
}

/** Runs `work` against the installed server on the given Node, then stops the server. */
async function withServer(node: string, flags: string[], work: (http: string, processId: number) => Promise<void>) {
  const command = [node, program, 'start', '--http', '127.0.0.1:0', ...flags, '-o', 'json']
  await using server = new TestProcess(command, { cwd: app })
  const line = await within('the installed server is ready', server.nextLine(), server.waiting())
  assert.ok(line !== undefined, server.stderr)
  await work((JSON.parse(line) as { http: string }).http, server.pid)
  assert.equal((await server.stop()).code, 0, server.stderr)
}

/** Puts and gets a value with the installed program, and loads its console. */
async function putAndGet(node: string, http: string): Promise<void> {
  const client = (...words: string[]) => run(node, [program, ...words, '--endpoint', http], { cwd: app })
  await client('put', 'greeting', 'hello')
  assert.equal((await client('get', 'greeting')).stdout, 'hello')
  for (const path of ['/', '/console/main.js']) assert.match(await (await fetch(http + path)).text(), /Sunwise/)
}

test('Package: the installed server serves requests within its memory limit and stops cleanly (slow)', async (t) => {
  const flags = ['--data-dir', join(folder, 'data'), '--memory', `${memoryBytes / MiB}mb`, '--shards', '2']
  await withServer(process.execPath, flags, async (http, processId) => {
    const script = join(app, 'client.js')
    writeFileSync(
      script,
      `import { connect } from 'sunwise/client'
      await using client = connect({ endpoints: [${JSON.stringify(http)}] })
      await client.put('far', 'away')
      process.stdout.write((await client.get('far')).value)`,
    )
    assert.equal((await run(process.execPath, [script], { cwd: app })).stdout, 'away')
    await putAndGet(process.execPath, http)
    await fillTwice(http)
    const peakBytes = peakBytesOf(processId)
    if (peakBytes === undefined) return
    const promised = residentBytesMax(memoryBytes)
    t.diagnostic(`at the most ${Math.round(peakBytes / MiB)} MiB of ${Math.round(promised / MiB)}`)
    assert.ok(peakBytes <= promised, `It took ${peakBytes} bytes, and ${promised} are promised`)
  })
})

/** Installs another Node version from npm, and returns the path of its program. */
async function nodeOf(version: string): Promise<string> {
  const prefix = join(folder, `node-${version}`)
  const name = `node-${process.platform}-${process.arch}`
  await run('npm', ['install', ...installFlags, '--prefix', prefix, `${name}@${version}`], { timeout: 240_000 })
  return join(prefix, 'node_modules', name, 'bin', 'node')
}

const oldest = manifest.engines.node.replace('>=', '')
for (const version of [oldest, '24']) {
  test(`Package: library, program and server work on Node ${version} (slow)`, async () => {
    const node = await nodeOf(version)
    // The exit code also depends on the machine.
    const doctor = await run(node, [program, 'doctor'], { cwd: app }).catch((error) => error)
    assert.match(doctor.stdout, /^ok +node/m)
    const script = join(app, 'any-node.cjs')
    writeFileSync(
      script,
      `const { open } = require('sunwise')
      const { connect } = require('sunwise/client')
      async function main() {
        if ((await import('sunwise')).open !== open) throw new Error('import gives another module')
        const store = await open({ dir: process.argv[2], shards: 1 })
        await store.put('greeting', 'hello')
        process.stdout.write((await store.get('greeting')).text() + typeof connect)
        await store.close()
      }
      main()`,
    )
    const { stdout, stderr } = await run(node, [script, join(folder, `library-${version}`)], { cwd: app })
    assert.deepEqual({ stdout, stderr }, { stdout: 'hellofunction', stderr: '' })
    assert.equal((await run(node, [program, '--version'])).stdout, `${manifest.version}\n`)
    await runAdapters(node, join(folder, `adapters-${version}`))
    await run(node, [program, 'cert', 'db1', '--dir', join(folder, `certs-${version}`)])
    const flags = ['--data-dir', join(folder, `data-${version}`), '--shards', '1']
    await withServer(node, flags, (http) => putAndGet(node, http))
  })
}

test('Package: an unsupported Node version fails with one sentence that names the required one (slow)', async () => {
  const node = await nodeOf('18.20.8')
  const sentence = `Sunwise needs Node ${oldest.replace(/\.0$/, '')} or later; this is 18.20.8`
  await assert.rejects(run(node, [program, '--version']), { code: 1, stderr: `${sentence}\n` })
  for (const entry of ['sunwise', 'sunwise/client']) {
    const code = `import('${entry}').catch((error) => process.stdout.write(error.message))`
    assert.equal((await run(node, ['-e', code], { cwd: app })).stdout, sentence)
  }
})

test('Package: the types work with node10, node16 and bundler module resolution (slow)', async () => {
  const { typescript, node } = { typescript: '5.9.3', node: manifest.devDependencies['@types/node'] }
  const packages = [`typescript@${typescript}`, `@types/node@${node}`]
  await run('npm', ['install', ...installFlags, ...packages], { cwd: app, timeout: 240_000 })
  const source = join(app, 'types.ts')
  writeFileSync(
    source,
    `import { open, type Store } from 'sunwise'
    import { connect } from 'sunwise/client'
    ${adapterImports}
    export const stores: Promise<Store>[] = [open({ dir: 'data' }), Promise.resolve(connect({ endpoints: [] }))]
    // @ts-expect-error: keys are no numbers
    export const wrong = async (store: Store) => store.get(1)`,
  )
  const compiler = join(app, 'node_modules', 'typescript', 'bin', 'tsc')
  for (const [module, resolution] of [
    ['commonjs', 'node10'],
    ['node16', 'node16'],
    ['esnext', 'bundler'],
  ] as const) {
    const flags = ['--noEmit', '--strict', '--target', 'es2022', '--module', module, '--moduleResolution', resolution]
    const { stdout } = await run(process.execPath, [compiler, ...flags, source], { cwd: app }).catch((error) => error)
    assert.equal(stdout, '', resolution)
  }
})
