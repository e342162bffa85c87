/** What the user of a script may do in it. */
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { RespClient, startRedisServer } from '../../../support/redis.ts'
import { temporaryDirectory } from '../../../support/temporary-directory.ts'

const password = 'correct horse battery'

test('A script has only the rights of its user (slow)', async (t) => {
  const adminFile = join(temporaryDirectory(t), 'admin')
  writeFileSync(adminFile, `root:${password}`, { mode: 0o600 })
  const server = await startRedisServer({ adminFile })
  await using held = new AsyncDisposableStack()
  held.defer(() => server.close())
  for (const role of ['read', 'write']) {
    const response = await fetch(`http://127.0.0.1:${server.address.port}/v1/users/${role}`, {
      method: 'PUT',
      headers: { authorization: `Basic ${btoa(`root:${password}`)}`, 'content-type': 'application/json' },
      body: JSON.stringify({ role, buckets: ['db0'], password }),
    })
    assert.ok(response.ok, await response.text())
  }
  using client = await RespClient.connect(server.port)
  const run = async (source: string): Promise<string> => JSON.stringify(await client.call('eval', source, 1, 'key'))
  assert.match(await run('return 1'), /NOAUTH/)
  assert.equal(await client.call('auth', 'read', password), 'OK')
  assert.match(await run("redis.call('set', KEYS[1], 1)"), /NOPERM/)
  assert.match(await run("redis.call('publish', 'channel', 1)"), /NOPERM/)
  assert.equal(await run("return redis.call('exists', KEYS[1])"), '0')
  assert.match(JSON.stringify(await client.call('script', 'flush')), /NOPERM/)
  assert.equal(await client.call('auth', 'write', password), 'OK')
  assert.equal(await run("return redis.call('set', KEYS[1], 1)"), '"OK"')
  assert.match(await run("redis.call('publish', 'channel', 1)"), /NOPERM/)
})
