/** Generates a client from the OpenAPI document, as a user would, and runs it against a server. */
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { pathToFileURL } from 'node:url'
import { ServerProcess } from '../process/server-process.ts'
import { linkCompatPackages, compatSkip as skip } from '../support/sources.ts'
import { temporaryDirectory } from '../support/temporary-directory.ts'
import { runProcess } from '../support/test-process.ts'

test('A client that is generated from /openapi.json keeps bytes, text and JSON (nightly)', { skip }, async (t) => {
  const { createClient } = await import('@hey-api/openapi-ts')
  const root = temporaryDirectory(t)
  await using server = await ServerProcess.start(join(root, 'data'))
  const baseUrl = `http://127.0.0.1:${server.ready.port}`
  await createClient({
    input: `${baseUrl}/openapi.json`,
    output: { path: join(root, 'client'), module: { extension: '.ts' } },
    logs: { level: 'silent', file: false },
  })
  const api = await import(pathToFileURL(join(root, 'client', 'index.ts')).href)
  const call = async (operation: string, options: object) =>
    (await api[operation]({ baseUrl, throwOnError: true, ...options })).data
  const bytesOf = async (blob: Blob) => new Uint8Array(await blob.arrayBuffer())
  const at = (key: string, bucket = 'default') => ({ path: { bucket, key } })

  const bytes = Uint8Array.from({ length: 256 }, (_, index) => index)
  await call('putKey', { ...at('bytes'), body: new Blob([bytes]) })
  assert.deepEqual(await bytesOf(await call('getKey', at('bytes'))), bytes)

  const text = 'a "quoted" line\nand a pear: 🍐'
  const document = { name: 'Ada', tags: ['ü', 1, null] }
  for (const [type, content, expected] of [
    ['text/plain; charset=utf-8', text, text],
    ['application/json', JSON.stringify(document), document],
  ] as const) {
    await call('putKey', { ...at('typed'), body: new Blob([content]), headers: { 'Content-Type': type } })
    assert.deepEqual(await call('getKey', at('typed')), expected)
    assert.equal(await (await call('getKey', { ...at('typed'), parseAs: 'blob' })).text(), content)
  }

  // The other kinds of bodies: JSON documents, and binary rows.
  await call('putBucket', { path: { bucket: 'copy' }, body: { conflict: 'merge' } })
  assert.deepEqual(await call('editKey', { ...at('basket', 'copy'), body: { increment: { pear: 2 } } }), { pear: 2 })
  const value64 = Buffer.from(bytes).toString('base64')
  await call('batch', { path: { bucket: 'default' }, body: [{ op: 'put', key: '{tag}row', value64 }] })
  const rows = await call('scanRows', { path: { bucket: 'default' }, query: { prefix: '{tag}' } })
  await call('writeRows', { path: { bucket: 'copy' }, body: rows })
  assert.deepEqual(await bytesOf(await call('getKey', at('{tag}row', 'copy'))), bytes)
})

const typedProgram = `
import createClient from 'openapi-fetch'
import type { paths } from './api.d.ts'

const client = createClient<paths>({ baseUrl: process.argv[2] })
const at = (bucket: string, key: string) => ({ path: { bucket, key } })
const path = '/v1/kv/{bucket}/{key}'
const post = { text: 'Hello', tags: ['a', 1, null] }

await client.PUT(path, { params: at('strong', '{t}a'), body: post })
const params = { path: { bucket: 'strong' } }
await client.POST('/v1/batch/{bucket}', { params, body: [{ op: 'put', key: '{t}b', value: post }] })
await client.POST('/v1/transaction/{bucket}', { params, body: [{ op: 'put', key: '{t}c', value: post }] })

await client.PUT('/v1/buckets/{bucket}', { params: { path: { bucket: 'maps' } }, body: { conflict: 'merge' } })
await client.PATCH(path, { params: at('maps', 'd'), body: { set: { tags: post.tags } } })
await client.POST('/v1/batch/{bucket}', {
  params: { path: { bucket: 'maps' } },
  body: [{ op: 'edit', key: 'd', set: { text: post.text } }],
})
// @ts-expect-error The types still check an edit.
const misuse = () => client.PATCH(path, { params: at('maps', 'd'), body: { set: 5 } })

const keys = [at('strong', '{t}a'), at('strong', '{t}b'), at('strong', '{t}c'), at('maps', 'd')]
const posts = await Promise.all(keys.map(async (params) => (await client.GET(path, { params })).data as typeof post))
console.log(JSON.stringify(posts))
`

test('A client with the types of openapi-typescript writes JSON and edits maps (nightly)', { skip }, async (t) => {
  const root = temporaryDirectory(t)
  await using server = await ServerProcess.start(join(root, 'data'))
  const baseUrl = `http://127.0.0.1:${server.ready.port}`
  linkCompatPackages(root)
  writeFileSync(join(root, 'package.json'), '{"type":"module"}')
  writeFileSync(join(root, 'main.ts'), typedProgram)
  writeFileSync(join(root, 'openapi.json'), (await server.request('GET', '/openapi.json')).body)
  const run = async (...words: string[]): Promise<string> => {
    const { code, stdout, stderr } = await runProcess([process.execPath, ...words], { cwd: root })
    assert.equal(code, 0, stdout + stderr)
    return stdout
  }
  await run('node_modules/openapi-typescript/bin/cli.js', 'openapi.json', '--output', 'api.d.ts')
  const flags = [
    '--noEmit',
    '--strict',
    '--skipLibCheck',
    '--target',
    'esnext',
    '--module',
    'nodenext',
    '--types',
    'node',
  ]
  await run('node_modules/typescript/bin/tsc', ...flags, 'main.ts')
  const posts = JSON.parse(await run('main.ts', baseUrl))
  assert.deepEqual(posts, Array(4).fill({ text: 'Hello', tags: ['a', 1, null] }))
})
