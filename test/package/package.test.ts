/**
 * Tests the npm package: packs it, installs it without install scripts into an empty folder, and
 * runs it on the oldest supported Node and on the project's own. Needs the registry or npm's cache,
 * for the dependencies and for other versions of Node.
 *
 * `npm run release` sets RELEASE_TARBALL, to test the very file that will be published.
 */
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import {
  cpSync,
  existsSync,
  globSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { dirname, join, relative } from 'node:path'
import { test } from 'node:test'
import { promisify } from 'node:util'
import { build } from 'esbuild'
import { residentBytesMax } from '../../src/threads/memory-plan.ts'
import { foundCluster } from '../process/found-cluster.ts'
import { problemOf, redisFlags, ServerProcess } from '../process/server-process.ts'
import { forEachConcurrently, range } from '../support/concurrency.ts'
import { RespClient } from '../support/redis.ts'
import { compatSkip } from '../support/sources.ts'
import { temporaryDirectory } from '../support/temporary-directory.ts'
import { TestProcess } from '../support/test-process.ts'
import { until, within } from '../support/wait.ts'
import { installFlags, nodeOf, oldest } from './node-versions.ts'

// The installed program runs the first `node` in PATH, which must be this one.
process.env['PATH'] = `${dirname(process.execPath)}:${process.env['PATH']}`
const run = promisify(execFile)
const root = join(import.meta.dirname, '..', '..')
const folder = temporaryDirectory()
const app = join(folder, 'app')
const installed = join(app, 'node_modules', 'sunwise')
const program = join(app, 'node_modules', '.bin', 'sunwise')

const manifest = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8')) as {
  version: string
  engines: { node: string }
  dependencies: Record<string, string>
  devDependencies: Record<string, string>
}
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

const givenTarball = process.env['RELEASE_TARBALL']
const tarball = givenTarball ?? join(folder, `sunwise-${manifest.version}.tgz`)

/** Packs a copy of the project, because packing builds `dist/`. */
async function pack(): Promise<void> {
  const source = join(folder, 'source')
  const left = ['node_modules', 'data', 'dist', '.git', 'docs/node_modules', 'docs/.vitepress', 'test/compat']
  cpSync(root, source, { recursive: true, filter: (path) => !left.includes(relative(root, path)) })
  symlinkSync(join(root, 'node_modules'), join(source, 'node_modules'))
  await run('npm', ['pack', '--silent', '--pack-destination', folder], { cwd: source, timeout: 240_000 })
}

test('Package: it can be packed, and installed with the oldest Node (slow)', { timeout: 480_000 }, async () => {
  if (givenTarball === undefined) await pack()
  mkdirSync(app)
  writeFileSync(join(app, 'package.json'), '{"private":true,"type":"module"}')
  const env = { ...process.env, PATH: `${dirname(await nodeOf(oldest))}:${process.env['PATH']}` }
  const words = ['install', ...installFlags, '--engine-strict', tarball]
  await run('npm', words, { cwd: app, env, timeout: 240_000 })
})

test('Package: the install has at most 70 packages and 46 MB, and 7 MB of source maps (slow)', (t) => {
  const modules = join(app, 'node_modules')
  const { packages } = JSON.parse(readFileSync(join(modules, '.package-lock.json'), 'utf8'))
  const files = readdirSync(modules, { recursive: true, withFileTypes: true }).filter((entry) => entry.isFile())
  const paths = files.map((file) => join(file.parentPath, file.name))
  const sizeOf = (some: string[]): number => some.reduce((sum, path) => sum + statSync(path).size, 0)
  const mapBytes = sizeOf(paths.filter((path) => path.startsWith(installed) && path.endsWith('.map')))
  const bytes = sizeOf(paths) - mapBytes
  const size = `${Object.keys(packages).length} packages, ${bytes} bytes, and ${mapBytes} of source maps`
  t.diagnostic(size)
  assert.ok(Object.keys(packages).length <= 70 && bytes <= 46e6 && mapBytes <= 7e6, size)
})

for (const [checker, ...flags] of [['publint', '--strict'], ['attw']] as const) {
  test(`Package: ${checker} finds no problem in the tarball (nightly)`, { skip: compatSkip }, async () => {
    const path = join(root, 'test', 'compat', 'node_modules', '.bin', checker)
    await using checking = new TestProcess([process.execPath, path, tarball, ...flags], { cwd: folder })
    const { code, stdout, stderr } = await checking.end(240_000)
    assert.equal(code, 0, stdout + stderr)
    assert.match(stdout, /All good|No problems found/)
  })
}

test('Package: the installed program prints its version (slow)', async () => {
  const { stdout } = await run('npx', ['--no-install', 'sunwise', 'version', '-o', 'json'], { cwd: app })
  assert.equal((JSON.parse(stdout) as { version: string }).version, manifest.version)
  assert.ok(statSync(program).mode & 0o100, 'the program is executable')
})

test('Package: contains the build, license and manifest, but no sources, tests or docs (slow)', () => {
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

test('Package: the SBOM and the licenses list exactly what is bundled, and parsers are dependencies (slow)', () => {
  const matchesIn = (cwd: string, files: string, pattern: RegExp): string[] =>
    globSync(files, { cwd }).flatMap((file) =>
      [...readFileSync(join(cwd, file), 'utf8').matchAll(pattern)].map(([, path]) => path!),
    )
  // esbuild names each source in a comment. The console is minified, so its imports count instead.
  const folders = [
    ...matchesIn(installed, 'dist/*.js', /^\/\/ \S*?node_modules\/((?:\S+node_modules\/)?(?:@[^/]+\/)?[^/]+)/gm),
    ...matchesIn(root, 'src/console/**/*.{ts,tsx}', /^(?!import type).* from '((?:@[\w-]+\/)?[\w-]+)[\w/-]*'$/gm),
  ]
  const { packages } = JSON.parse(readFileSync(join(root, 'package-lock.json'), 'utf8'))
  const idOf = (path: string) => `${path.split('node_modules/').at(-1)}@${packages[`node_modules/${path}`].version}`
  const bundled = [...new Set(folders.map(idOf))].sort()
  const sbom = JSON.parse(readFileSync(join(installed, 'dist', 'sbom.cdx.json'), 'utf8'))
  const components: { name: string; version: string; purl: string }[] = sbom.components
  assert.deepEqual([sbom.bomFormat, sbom.metadata.component.version], ['CycloneDX', manifest.version])
  assert.deepEqual(components.map(({ name, version }) => `${name}@${version}`).sort(), bundled)
  for (const { name, version, purl } of components) assert.equal(decodeURIComponent(purl), `pkg:npm/${name}@${version}`)
  const licensed = matchesIn(installed, 'dist/THIRD-PARTY-LICENSES.txt', /^==== (\S+ \S+)/gm)
  assert.deepEqual(licensed.map((heading) => heading.replace(' ', '@')).sort(), bundled)
  for (const name of ['@peculiar/x509', 'preact']) assert.ok(folders.includes(name), name)
  for (const name of ['@msgpack/msgpack', 'ajv', 'commander', 'fastify', 'lua-redis-wasm', 'valibot']) {
    assert.match(manifest.dependencies[name]!, /^\d+\.\d+\.\d+$/, name)
    assert.ok(!folders.includes(name), `${name} is bundled`)
  }
})

const tracingFlags = ['--enable-source-maps', `--import=${import.meta.resolve('./call-sites.ts')}`]

/** Checks the package's frames that call-sites.ts has recorded against src/, and returns their threads. */
function threadsWithRightFrames(callSites: string): string[] {
  const frames = readFileSync(callSites, 'utf8').matchAll(/^(\S+) .*node_modules\/sunwise\/(\S+):(\d+):(\d+)/gm)
  const threads = [...frames].map(([frame, thread, file, line, column]) => {
    assert.match(file!, /^src\//, frame)
    const text = readFileSync(join(root, file!), 'utf8').split('\n')[Number(line) - 1]!
    assert.ok(text.startsWith('load(', Number(column) - 1), `${frame} is ${text}`)
    return thread!
  })
  return [...new Set(threads)].sort()
}

test('Package: with source maps, stack traces name the lines of src/ in all threads of a store (slow)', async () => {
  const script = join(app, 'traced.js')
  writeFileSync(
    script,
    `import { open } from 'sunwise'
    await using store = await open({ temporary: true, shards: 1, memoryBytes: 64 * 2 ** 20 })
    for (let key = 0; key < 70; key++) await store.put('key ' + key, new Uint8Array(1e6), { timeoutMs: 60_000 })`,
  )
  const env = { ...process.env, CALL_SITES: join(folder, 'store-calls') }
  await run(process.execPath, [...tracingFlags, script], { env, timeout: 240_000 })
  // A job thread starts from piscina's worker.js.
  assert.deepEqual(threadsWithRightFrames(env.CALL_SITES), [
    'embedded-node.js',
    'shard-main.js',
    'traced.js',
    'worker.js',
  ])
})

test('Package: with source maps in NODE_OPTIONS, stack traces of a server name the lines of src/ (slow)', async () => {
  const env = { NODE_OPTIONS: tracingFlags.join(' '), CALL_SITES: join(folder, 'server-calls') }
  const flags = ['--http', '127.0.0.1:0', '--data-dir', join(folder, 'traced'), '--shards', '1']
  await using server = new TestProcess([program, 'start', ...flags], { env })
  await within('the installed server is ready', server.nextLine(), server.waiting())
  assert.equal((await server.stop()).code, 0, server.stderr)
  assert.deepEqual(threadsWithRightFrames(env.CALL_SITES), ['shard-main.js', 'sunwise'])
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

test('Package: a bundle opens a store if the package is external (slow)', async () => {
  const contents = `import { open } from 'sunwise'
    open({ dir: process.argv[2], shards: 1 }).then(async (store) => {
      await store.put('greeting', 'hello')
      process.stdout.write(store.getSync('greeting'))
      await store.close()
    })`
  for (const format of ['esm', 'cjs'] as const) {
    const outfile = join(app, 'out', format === 'esm' ? 'bundle.mjs' : 'bundle.cjs')
    await build({ stdin: { contents }, bundle: true, platform: 'node', external: ['sunwise'], format, outfile })
    assert.equal((await run(process.execPath, [outfile, join(folder, 'bundle-data')])).stdout, 'hello')
  }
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

test('Package: require, the adapters, certificates and the console work on the oldest Node (nightly)', async () => {
  const node = await nodeOf(oldest)
  const script = join(app, 'required.cjs')
  writeFileSync(
    script,
    `const { open } = require('sunwise')
    const { connect } = require('sunwise/client')
    import('sunwise').then((imported) => console.log(imported.open === open, typeof connect))`,
  )
  const { stdout, stderr } = await run(node, [script], { cwd: app })
  assert.deepEqual({ stdout, stderr }, { stdout: 'true function\n', stderr: '' })
  await runAdapters(node, join(folder, 'adapters'))
  await run(node, [program, 'cert', 'db1', '--dir', join(folder, 'certs')])
  await withServer(node, ['--data-dir', join(folder, 'oldest'), '--shards', '1'], (http) => putAndGet(node, http))
})

test('Package: library and client pass the conformance suites on the oldest Node (slow)', async () => {
  const node = await nodeOf(oldest)
  const flags = ['--data-dir', join(folder, 'conformance'), '--shards', '1', '--memory', '96mb', '--durability', 'os']
  await withServer(node, flags, async (http) => {
    const command = [node, '--test-reporter=tap', join(root, 'test', 'package', 'conformance.ts'), app, http]
    // With this variable, the tests would report to the runner of this file.
    await using suites = new TestProcess(command, { env: { NODE_TEST_CONTEXT: undefined, NODE_OPTIONS: undefined } })
    const { code, stdout, stderr } = await suites.end(240_000)
    assert.equal(code, 0, stdout + stderr)
    assert.match(stdout, /^# pass [1-9]\d+\n# fail 0$/m)
  })
})

test('Package: a store goes from the oldest Node to the newest, and back (nightly)', async () => {
  const script = join(app, 'count.js')
  writeFileSync(
    script,
    `import { open } from 'sunwise'
    await using store = await open({ dir: process.argv[2], shards: 1 })
    const { total } = await store.bucket('strong').increment('runs')
    await store.put('run ' + total, process.versions.node)
    await store.put('empty', '')
    for await (const entry of store.list({ prefix: 'run' })) console.log(entry.key, entry.text())`,
  )
  const versions = [oldest, oldest, process.versions.node, oldest, process.versions.node]
  for (const [index, version] of versions.entries()) {
    const node = version === oldest ? await nodeOf(oldest) : process.execPath
    const { stdout } = await run(node, [script, join(folder, 'travelling')], { cwd: app })
    const expected = versions.slice(0, index + 1).map((writer, at) => `run ${at + 1} ${writer}`)
    assert.deepEqual(stdout.trim().split('\n').sort(), expected)
  }
})

test('Package: a cluster on the oldest Node restarts, exports, and is backed up and restored (nightly)', async () => {
  await using held = new AsyncDisposableStack()
  const node = await nodeOf(oldest)
  const options = { node, program, flags: ['--shards', '1'] }
  const founders = ['a', 'b', 'c'].map((name) => ({ ...options, directory: join(folder, `member-${name}`) }))
  const members = [...(await foundCluster(held, founders))]
  const keys = ['strong/%7Bt%7D1', 'strong/%7Bt%7D2', 'strong/%7Bt%7D3', 'default/plain']
  const succeeds = (method: string, path: string, body?: string) => async () =>
    (await members[0]!.request(method, `/v1/kv/${path}`, body)).status < 300
  for (const key of keys) await until(`${key} is written`, succeeds('PUT', key, key))
  const list = '/v1/rows/strong?prefix=%7Bt%7D&limit=1&timeout=20s'
  const cursor = (await members[0]!.request('GET', list)).headers['sunwise-cursor']

  // All of them restart, because only the leader of the partition knows the cursor.
  for (const member of members) await member.kill()
  for (const [index, { ready }] of members.entries()) {
    const flags = [...options.flags, '--peer', ready.peer!]
    members[index] = held.use(new ServerProcess(founders[index]!.directory, { ...options, flags }))
  }
  for (const member of members) assert.ok(await member.isReady(), member.stderr)
  await until('the partition has a leader', succeeds('PUT', keys[0]!, keys[0]))
  const interrupted = await members[0]!.request('GET', `${list}&cursor=${cursor}`)
  assert.equal(problemOf(interrupted).code, 'LIST_INTERRUPTED')
  const again = await members[0]!.request('GET', list)
  assert.equal(again.status, 200, String(again.body))

  const single = held.use(await ServerProcess.start(join(folder, 'restored'), options))
  const sunwise = async ({ ready }: ServerProcess, ...words: string[]) =>
    (await run(node, [program, ...words, '--endpoint', ready.http, '--timeout', '30s'])).stdout
  await sunwise(members[1]!, 'backup', 'create', join(folder, 'backups'))
  await sunwise(single, 'backup', 'restore', join(folder, 'backups'))
  for (const server of [members[2]!, single]) {
    const exported = await Promise.all(
      ['strong', 'default'].map((name) => sunwise(server, 'export', '-', '--bucket', name)),
    )
    const records = exported.join('').trim().split('\n')
    assert.deepEqual(
      records.map((line) => JSON.parse(line).value),
      keys,
    )
  }
})

test('Package: on the oldest Node, members of a set whose hashes could collide do not stall a node (nightly)', async () => {
  const options = { node: await nodeOf(oldest), program, flags: [...redisFlags, '--shards', '1'] }
  await using server = await ServerProcess.start(join(folder, 'flooded'), options)
  using redis = await RespClient.connect(server.redisPort)
  const members = [...range(60_000 * 65_536, 65_536)]
  assert.equal(await redis.call('SADD', 'set', ...members), members.length)
  assert.equal(await redis.call('SCARD', 'set'), members.length)
  assert.doesNotMatch(server.stderr, /WARN|ERROR/)
})

// The first cannot parse `using`, and lacks parts of `node:zlib`. The second is only one patch too old.
for (const version of ['20.20.2', '24.14.0']) {
  test(`Package: Node ${version} is refused before any file is touched (nightly)`, async () => {
    const node = await nodeOf(version)
    const cwd = temporaryDirectory()
    const cache = join(app, 'node_modules', 'sunwise', 'node_modules', '.cache')
    rmSync(cache, { recursive: true, force: true })
    const message = `Sunwise does not run on Node ${version}. Install a version in the range ${manifest.engines.node}`
    for (const words of [['--version'], ['start', '--data-dir', 'data'], ['backup', 'create', 'backups']])
      await assert.rejects(run(node, [program, ...words], { cwd }), { code: 1, stderr: `${message}\n` })
    for (const entry of ['sunwise', 'sunwise/client']) {
      const code = `import('${entry}')
        .then(({ open }) => open({ dir: process.argv[1] }))
        .catch((error) => console.log(error.code, error.message))`
      const { stdout } = await run(node, ['-e', code, join(cwd, 'data')], { cwd: app })
      assert.equal(stdout, `BAD_CONFIG ${message}\n`)
    }
    assert.deepEqual([readdirSync(cwd), existsSync(cache)], [[], false])
  })
}

test('Package: the types work with node10, node16 and bundler module resolution (nightly)', async () => {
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
    // @ts-expect-error: keys are not numbers
    export const wrong = async (store: Store) => store.get(1)`,
  )
  const required = join(app, 'types-required.cts')
  cpSync(source, required)
  const compiler = join(app, 'node_modules', 'typescript', 'bin', 'tsc')
  for (const [module, resolution] of [
    ['commonjs', 'node10'],
    ['node16', 'node16'],
    ['esnext', 'bundler'],
  ] as const) {
    const flags = ['--noEmit', '--strict', '--target', 'es2022', '--module', module, '--moduleResolution', resolution]
    const words = [compiler, ...flags, source, required]
    const { stdout } = await run(process.execPath, words, { cwd: app }).catch((error) => error)
    assert.equal(stdout, '', resolution)
  }
})
