/** Exports and backups to a pipe, when another store has taken the address of the first. */
import assert from 'node:assert/strict'
import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { InventoryReader } from '../../../src/cli/data/inventory-reader.ts'
import { directoryClient } from '../../../src/cli/directory-client.ts'
import { HttpClient } from '../../../src/client/http-client.ts'
import { open } from '../../../src/index.ts'
import { FakeServer } from '../../client/fake-server.ts'
import { startRedisServer } from '../../support/redis.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { startMember } from '../backup/fake-member.ts'
import { succeed, sunwise } from '../run-command.ts'

function storeOf(file: string): string {
  using inventory = new InventoryReader(file)
  return inventory.trailer.storeId
}

test('An inventory of another store is neither compared nor replaced, unless an export allows it (slow)', async (t) => {
  const [root, files] = [temporaryDirectory(t), temporaryDirectory(t)]
  await using old = await open({ dir: join(root, 'old'), shards: 1 })
  await using _ = await open({ dir: join(root, 'new'), shards: 1 })
  const at = (store: string): string => `--data-dir ${join(root, store)} --timeout 30s`
  await old.put('ada', '1')
  await succeed(`export ${files}/out --inventory ${files}/export.inv ${at('old')}`)
  await succeed(`backup create - --inventory ${files}/backup.inv ${at('old')}`)
  await succeed(`backup check-inventory ${files}/backup.inv ${at('old')}`)
  assert.match((await sunwise(`backup check-inventory ${files}/export.inv ${at('old')}`)).errors, /is of an export/)
  const contents = () => readdirSync(files).map((name) => [name, readFileSync(join(files, name))])
  const before = contents()
  for (const line of [
    `export - --since ${files}/export.inv`,
    `export ${files}/out --since ${files}/backup.inv --inventory ${files}/next.inv`,
    `export ${files}/out --inventory ${files}/export.inv`,
    `backup create - --since ${files}/backup.inv`,
    `backup create - --inventory ${files}/backup.inv`,
    `backup check-inventory ${files}/backup.inv`,
  ]) {
    const { code, output, errors } = await sunwise(`${line} ${at('new')}`)
    assert.deepEqual([code, contents()], [4, before], line)
    assert.match(output, line.startsWith('export -') ? /^\{"problem":.*\n$/ : /^$/, line)
    assert.match(errors, line.startsWith('export') ? /another store.*--allow-other-store/ : /another store.*remove/)
  }

  const flags = `--since ${files}/export.inv --inventory ${files}/next.inv --allow-other-store`
  assert.equal((await succeed(`export - ${flags} ${at('new')}`)).output, '{"key":"ada","deleted":true}\n')
  assert.equal((await succeed(`export - --since ${files}/next.inv ${at('new')}`)).output, '\n')
})

test('An inventory names the id that a single server keeps in a cluster, also for a mere reader (slow)', async (t) => {
  const directory = temporaryDirectory(t)
  await using held = new AsyncDisposableStack()
  const server = await startRedisServer({ directory })
  held.defer(() => server.close())
  const endpoint = `http://127.0.0.1:${server.address.port}`
  const client = held.adopt(directoryClient(directory, { timeoutMs: 30_000 }), (each) => each.close())
  const storeId = await client.cluster('cluster').catch((error) => error.extra.storeId)
  await client.admin('PUT', 'users/root', { role: 'admin', password: 'the root password' })
  await client.admin('PUT', 'users/shop', { role: 'read', buckets: ['strong'], password: 'the shop password' })
  const file = join(temporaryDirectory(t), 'inventory')
  const asShop = { SUNWISE_ENDPOINT: endpoint, SUNWISE_USER: 'shop', SUNWISE_PASSWORD: 'the shop password' }
  await succeed(`export - --bucket strong --inventory ${file} --timeout 30s`, '', asShop)
  assert.equal(storeOf(file), storeId)
})

test('A directory accepts older backups, which name a single server by its node id (slow)', async (t) => {
  const server = await startRedisServer()
  t.after(() => server.close())
  const endpoint = `http://127.0.0.1:${server.address.port}`
  const client = new HttpClient({ endpoint, timeoutMs: 30_000 })
  t.after(() => client.close())
  const { nodeId } = (await client.version()) as { nodeId: string }
  await using earlier = await startMember(1, nodeId)
  const directory = temporaryDirectory(t)
  await succeed(`backup create ${directory}`, '', earlier.env)
  await succeed(`backup create ${directory} --endpoint ${endpoint} --timeout 30s`)
  assert.equal(readdirSync(directory).length, 2)
})

test('An export or a backup fails if the store is replaced while it runs (slow)', async (t) => {
  const file = join(temporaryDirectory(t), 'inventory')
  for (const endpoints of [1, 2])
    for (const line of [`export - --since ${file}`, `backup create - --since ${file}`, 'backup create -']) {
      await using held = new AsyncDisposableStack()
      const members = [held.use(await startMember(3)), held.use(await startMember(3))].slice(0, endpoints)
      const env = { SUNWISE_ENDPOINT: members.map(({ origin }) => origin).join(','), SUNWISE_TIMEOUT: '30s' }
      if (!existsSync(file)) await succeed(`backup create - --inventory ${file}`, '', env)
      for (const member of members)
        member.onData = ({ headers }, response) => {
          member.values.clear()
          member.clusterDocument = { ...member.clusterDocument, clusterId: 'c2' }
          const isRefused = (headers['sunwise-store'] ?? 'c2') !== 'c2'
          return isRefused && Boolean(FakeServer.problem(response, 'WRONG_STORE', { storeId: 'c2' }))
        }
      const { code, output, errors } = await sunwise(line, '', env)
      assert.notEqual(code, 0, line)
      assert.doesNotMatch(output, /deleted/)
      assert.match(errors, /another store has taken the place of the first/)
    }
})
