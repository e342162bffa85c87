/** Commands that reach the store of an application through its data directory. */
import assert from 'node:assert/strict'
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { directoryClient } from '../../src/cli/directory-client.ts'
import { open } from '../../src/index.ts'
import { temporaryDirectory } from '../support/temporary-directory.ts'
import { succeed, sunwise } from './run-command.ts'

const small = { shards: 1, memoryBytes: 96 * 2 ** 20, durability: 'os' } as const

test('--data-dir reaches a store without an address, and needs no login (slow)', async () => {
  // The path is too long for the address of a socket.
  const dir = join(temporaryDirectory(), 'd'.repeat(120))
  const local = `--data-dir ${dir} --timeout 30s`
  await using store = await open({ dir, ...small })
  assert.equal(existsSync(join(dir, 'api')), false)
  await store.put('a', 'from the application')
  assert.equal((await succeed(`get a ${local}`)).output, 'from the application')
  await succeed(`user add root --role admin ${local}`, 'open sesame')
  const environment = { SUNWISE_TOKEN: 'wrong', SUNWISE_ENDPOINT: 'http://127.0.0.1:9' }
  await succeed(`bucket create made ${local}`, '', environment)
  await succeed(`put b from-a-command --bucket made ${local}`)
  assert.equal((await store.bucket('made').get('b'))?.text(), 'from-a-command')

  // More connections open at once than the control socket accepts, and one is cut during a request.
  await using client = directoryClient(dir, { connectionsMax: 32, attemptsMax: 1, timeoutMs: 30_000 })
  await Promise.all(Array.from({ length: 24 }, () => client.buckets()))
  const cut = client.admin('PUT', 'users/app', { role: 'read', password: 'open sesame' })
  setImmediate(() => client.close())
  await assert.rejects(cut, { code: 'CLOSED' })

  await store.close()
  assert.equal(existsSync(join(dir, 'api')), false)
})

test('--data-dir says when no node runs there, and excludes --endpoint', async () => {
  const dir = temporaryDirectory()
  await using client = directoryClient(dir, { attemptsMax: 1 })
  await assert.rejects(client.version(), { code: 'NOT_READY', message: /^Cannot reach a node in ".*"\. Check/ })
  const both = await sunwise(`get a --data-dir ${dir} --endpoint http://127.0.0.1:9`)
  assert.deepEqual([both.code, /give only one/.test(both.errors)], [2, true])
})
