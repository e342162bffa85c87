/** The limits to buckets, against the real metrics and documents of a cluster member. */
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { routes } from '../../../src/server/http/routes/routes.ts'
import { basic } from '../../server/auth/fake-users.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { until } from '../../support/wait.ts'
import { ServerProcess } from '../server-process.ts'

test('No metric or document shows a limited user the name or a key of another bucket (nightly)', async () => {
  const folder = temporaryDirectory()
  const [adminFile, password] = [join(folder, 'admin'), 'correct horse battery']
  writeFileSync(adminFile, `root:${password}\n`)
  const flags = ['--shards', '1', '--peer', '127.0.0.1:0', '--admin-file', adminFile, '--insecure']
  await using server = await ServerProcess.start(join(folder, 'data'), { flags })
  await until('the node is ready', () => server.isReady())
  const asRoot = async (method: string, path: string, body: object): Promise<string> => {
    const headers = { authorization: basic('root', password), 'content-type': 'application/json' }
    const response = await server.request(method, path, Buffer.from(JSON.stringify(body)), headers)
    assert.ok(response.status < 300, String(response.body))
    return String(response.body)
  }
  await asRoot('PUT', '/v1/buckets/hidden-bucket', {})
  await asRoot('PUT', '/v1/kv/hidden-bucket/hidden-key', {})
  await asRoot('PUT', '/v1/users/ada', { role: 'admin', buckets: ['default'], password })
  const authorization = `Bearer ${JSON.parse(await asRoot('POST', '/v1/tokens', { user: 'ada' })).token}`
  for (const { path, access } of routes.filter(({ method }) => method === 'GET')) {
    const target = path.replace('{bucket}', 'default').replace('{key}', 'key')
    // The body of a watch has no end.
    const method = path.startsWith('/v1/watch/') ? 'HEAD' : 'GET'
    const { status, body } = await server.request(method, target, undefined, { authorization })
    assert.equal(status, access === 'admin' ? 403 : target === '/v1/kv/default/key' ? 404 : 200, `${path}: ${body}`)
    assert.doesNotMatch(String(body), /hidden-/, path)
  }
})
