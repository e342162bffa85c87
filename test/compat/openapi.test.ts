/** Generates a client from the OpenAPI document, as a user would, and runs it against a server. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { pathToFileURL } from 'node:url'
import { ServerProcess } from '../process/server-process.ts'
import { compatSkip as skip } from '../support/sources.ts'
import { temporaryDirectory } from '../support/temporary-directory.ts'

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
