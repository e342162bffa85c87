/**
 * Tests which modules a start loads. Every module costs time in each thread that loads it, so most
 * are loaded on first use.
 */
import assert from 'node:assert/strict'
import { globSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { libraryEntries } from '../deploy/build-code.ts'
import { temporaryDirectory } from './support/temporary-directory.ts'
import { runProcess } from './support/test-process.ts'

const root = join(import.meta.dirname, '..')
const source = (name: string): string => JSON.stringify(join(root, 'src', name))

const directory = temporaryDirectory()

/** Runs a program and returns the modules that its threads loaded. */
async function modulesOf(...words: readonly string[]): Promise<string[]> {
  const hook = `
    import { writeSync } from 'node:fs'
    import { registerHooks } from 'node:module'
    import { preloadInAllThreads } from ${JSON.stringify(import.meta.resolve('./support/all-threads.ts'))}
    preloadInAllThreads(import.meta.url)
    registerHooks({ load(url, context, next) { writeSync(1, 'loads ' + url + '\\n'); return next(url, context) } })`
  const flags = ['--import', `data:text/javascript,${encodeURIComponent(hook)}`]
  const { stdout } = await runProcess([process.execPath, ...flags, ...words])
  return [...stdout.matchAll(/^loads (.*)$/gm)].map(([, url]) => url!)
}

const isOfServer = (url: string): boolean => /\/node_modules\/fastify\/|\/src\/server\/http\/server\.ts$/.test(url)
const packagesIn = (urls: readonly string[], name: string): string[] =>
  urls.filter((url) => url.includes(`/node_modules/${name}/`))

test('An embedded store loads no HTTP server in any thread (slow)', async () => {
  const program = join(directory, 'program.mjs')
  const code = `
    import { open } from ${source('index.ts')}
    const store = await open({ dir: process.argv[2], shards: 1, memoryBytes: 64 * 2 ** 20 })
    await store.put('a', 'b')
    await store.close()`
  writeFileSync(program, code)
  const urls = await modulesOf(program, join(directory, 'data'))
  assert.ok(
    urls.some((url) => url.endsWith('/src/node/shard-main.ts')),
    'Modules of worker threads are recorded, too',
  )
  assert.deepEqual(urls.filter(isOfServer), [])
  assert.deepEqual(packagesIn(urls, '@msgpack'), [], 'Only members of a cluster load the codec')
  assert.equal(packagesIn(urls, 'valibot').length, 1, 'Only the node thread checks buckets')
})

test('The client and the adapters load no package, no native code and nothing of a server (slow)', async () => {
  const program = join(directory, 'client.mjs')
  const entries = Object.values(libraryEntries).filter((name) => name !== 'index')
  const code = `${entries.map((name) => `import ${source(`${name}.ts`)}`).join('\n')}
    import { connect } from ${source('client/connect.ts')}
    await using client = connect({ endpoints: ['http://127.0.0.1:9'], attemptsMax: 1 })
    await client.get('a').catch(() => {})`
  writeFileSync(program, code)
  const urls = await modulesOf(program)
  assert.ok(urls.some((url) => url.endsWith('/src/client/adapters/lock.ts')))
  assert.ok(urls.some((url) => url.endsWith('/src/client/http-connection.ts')))
  const folders = 'batch|data-directory|embedded|monitoring|node|redis|server|shard|storage|threads|transport'
  const banned = new RegExp(`/node_modules/|\\.(node|wasm)$|^node:worker_threads$|/src/(${folders})/`)
  // The build includes the one function of it that reads a byte order mark.
  const included = packagesIn(urls, '@exodus/bytes')
  assert.deepEqual(
    urls.filter((url) => banned.test(url) && !included.includes(url)),
    [],
  )
})

test('The fast path loads no fastify, and a health check no validator or logger (slow)', async () => {
  const program = join(directory, 'server.mjs')
  const code = `
    import { writeSync } from 'node:fs'
    import { Harness } from ${JSON.stringify(join(root, 'test/server/http/http-harness.ts'))}
    writeSync(1, 'loads /harness\\n')
    const harness = await Harness.start()
    await harness.call('GET', '/readyz')
    await harness.server.drain(0)`
  writeFileSync(program, code)
  const urls = await modulesOf(program)
  assert.deepEqual(packagesIn(urls.slice(0, urls.indexOf('/harness')), 'fastify'), [])
  assert.notDeepEqual(packagesIn(urls, 'fastify'), [])
  for (const name of ['ajv', '@fastify/fast-json-stringify-compiler', 'pino'])
    assert.deepEqual(packagesIn(urls, name), [], name)
})

test('`sunwise get` loads neither a server nor other commands (slow)', async () => {
  const urls = await modulesOf(join(root, 'src', 'main.ts'), 'get', 'a', '--endpoint', 'http://127.0.0.1:9')
  assert.ok(urls.some((url) => url.endsWith('/src/client/http-client.ts')))
  assert.deepEqual(packagesIn(urls, 'valibot'), [])
  assert.deepEqual(packagesIn(urls, '@peculiar'), [])
  const others = /\/src\/(node\/(node|server)|cli\/\w+\/(start|doctor|export)-command)\.ts$/
  assert.deepEqual(
    urls.filter((url) => isOfServer(url) || others.test(url)),
    [],
  )
})

test('The command `start` loads no client (slow)', async () => {
  const urls = await modulesOf(join(root, 'src', 'cli', 'node', 'start-command.ts'))
  assert.ok(urls.some((url) => url.endsWith('/src/node/monitoring/event-log.ts')))
  assert.ok(!urls.some((url) => url.endsWith('/src/client/http-client.ts')))
})

test('Only `sunwise cert` imports the library that creates certificates, and `dev` loads it on demand', () => {
  const importersOf = (pattern: RegExp): string[] =>
    globSync('src/**/*.ts', { cwd: root }).filter((file) => pattern.test(readFileSync(join(root, file), 'utf8')))
  assert.deepEqual(importersOf(/^(?!import type).*'(@peculiar\/.*|reflect-metadata)'$/m), [
    'src/cli/node/certificate-authority.ts',
  ])
  assert.deepEqual(importersOf(/from '.*\/certificate-authority\.ts'/), ['src/cli/node/cert-command.ts'])
  assert.deepEqual(importersOf(/import\('.*\/certificate-authority\.ts'/), ['src/cli/node/dev-certificates.ts'])
  assert.deepEqual(importersOf(/from '.*\/cert-command\.ts'/), [])
})
