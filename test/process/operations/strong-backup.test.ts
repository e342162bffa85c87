/** Backups of strong buckets while transactions run. */
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import type { StrongBucket } from '../../../src/client/api/store.ts'
import { connect, SunwiseError } from '../../../src/client/connect.ts'
import { succeed, sunwise } from '../../cli/run-command.ts'
import { Load } from '../../support/load.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { until } from '../../support/wait.ts'
import { foundCluster } from '../found-cluster.ts'
import { ServerProcess } from '../server-process.ts'

const flags = ['--shards', '1']
/** More than two pages of a list, all under one tag. */
const accounts = 2400
const writers = 4
const endpointOf = ({ ready }: ServerProcess): string => `http://127.0.0.1:${ready.port}`
const accountOf = (index: number): string => `{bank}${String(index).padStart(5, '0')}`
const sumOf = (balances: readonly number[]): number => balances.reduce((sum, balance) => sum + balance, 0)

async function startAlone(held: AsyncDisposableStack, directory: string, more: string[] = []): Promise<ServerProcess> {
  const server = held.use(new ServerProcess(directory, { flags: [...flags, ...more] }))
  assert.ok(await server.isReady(), server.stderr)
  await server.untilServing()
  return server
}

async function startThree(held: AsyncDisposableStack, root: string): Promise<readonly ServerProcess[]> {
  return foundCluster(
    held,
    [0, 1, 2].map((index) => ({ directory: join(root, `node${index}`), flags })),
  )
}

/**
 * Each writer moves money from the first page of the list to the last one. It also moves a coin
 * back, by deleting one key and creating another. The balances do not depend on earlier attempts.
 */
function transfer(bank: StrongBucket, writer: number, count: number): Promise<unknown> {
  const coins = [`{bank}-coin ${writer}`, `{bank}~coin ${writer}`]
  return bank.transaction(
    [],
    [
      { op: 'put', key: accountOf(writer), value: 100 - count },
      { op: 'put', key: accountOf(accounts - 1 - writer), value: 100 + count },
      { op: 'delete', key: coins[count % 2]! },
      { op: 'put', key: coins[1 - (count % 2)]!, value: 1 },
    ],
  )
}

for (const nodes of [1, 3]) {
  test(`A backup under transfers holds whole transactions only, ${nodes === 1 ? 'on one node' : 'in a cluster'} (nightly)`, {
    timeout: 300_000,
  }, async (t) => {
    const root = temporaryDirectory(t)
    await using held = new AsyncDisposableStack()
    const servers = nodes === 1 ? [await startAlone(held, join(root, 'old'))] : await startThree(held, root)
    const endpoints = servers.map(endpointOf)
    const client = held.use(connect({ endpoints, timeoutMs: 30_000 }))
    await client.putBucket('bank', { consistency: 'strong' })
    const bank = client.bucket('bank')
    await bank.batch(Array.from({ length: accounts }, (_, index) => ({ op: 'put', key: accountOf(index), value: 100 })))
    for (let writer = 0; writer < writers; writer++) await transfer(bank, writer, 0)
    await client.bucket('strong').put('lock', 'held', { ttlMs: 3_600_000 })
    const expected = { keys: accounts + writers, sum: 100 * accounts + writers }

    let transfers = 0
    await using load = new Load(writers, async (writer, count) => {
      await transfer(bank, writer, count).catch((error) => assert.ok(error instanceof SunwiseError && error.retryable))
      transfers++
    })
    await until('transfers run', () => transfers > 20)
    const connection = `--endpoint ${endpoints[0]} --timeout 30s`
    const before = transfers
    const { output } = await succeed(`backup create ${join(root, 'backups')} ${connection} -o json`)
    t.diagnostic(`backup beside ${transfers - before} transfers: ${output.trim()}`)
    assert.ok(transfers > before)
    const file = join(root, 'export.ndjson')
    await succeed(`export ${file} --bucket bank --prefix {bank} ${connection}`)
    await load.stop()
    const exported = readFileSync(file, 'utf8').trim().split('\n')
    const balances = exported.map((line) => Number(JSON.parse(line).value))
    assert.deepEqual({ keys: balances.length, sum: sumOf(balances) }, expected)
    for (const server of servers) await server.kill()

    const endpoint = endpointOf(await startAlone(held, join(root, 'new')))
    await succeed(`backup restore ${join(root, 'backups')} --endpoint ${endpoint} --timeout 30s`)
    const store = held.use(connect({ endpoints: [endpoint], timeoutMs: 30_000 }))
    const restored = await Array.fromAsync(store.bucket('bank').list(), (entry) => entry.json<number>())
    assert.deepEqual({ keys: restored.length, sum: sumOf(restored) }, expected)
    assert.equal((await store.buckets()).find(({ name }) => name === 'bank')?.consistency, 'strong')
    assert.deepEqual((await store.bucket('strong').get('lock'))?.text(), 'held')

    writeFileSync(file, '{"key":"cart","value":"pear","siblings":[{"value":"plum"}]}\n')
    const imported = await sunwise(`import ${file} --bucket strong --overwrite --endpoint ${endpoint} --timeout 30s`)
    assert.match(imported.errors, /siblings of the key in a strong or merging bucket/)
    assert.equal((await store.bucket('strong').get('cart'))?.text(), 'pear')
  })
}

test('Under transfers and a change of the leader, each full backup with its increment keeps the sum (nightly)', {
  timeout: 300_000,
}, async (t) => {
  const root = temporaryDirectory(t)
  await using held = new AsyncDisposableStack()
  const servers = [...(await startThree(held, root))]
  const endpoints = servers.map(endpointOf)
  const bank = held.use(connect({ endpoints, timeoutMs: 30_000 })).bucket('strong')
  await bank.batch(Array.from({ length: accounts }, (_, index) => ({ op: 'put', key: accountOf(index), value: 100 })))
  for (let writer = 0; writer < writers; writer++) await transfer(bank, writer, 0)
  // The transfers may change every account. Without more data, a full backup would then be due.
  const unchanged = held.use(connect({ endpoints, timeoutMs: 30_000 }))
  for (let count = 0; count < 4; count++) await unchanged.put(`unchanged:${count}`, randomBytes(500_000))
  let transfers = 0
  await using load = new Load(writers, async (writer, count) => {
    await transfer(bank, writer, count).catch((error) => assert.ok(error instanceof SunwiseError && error.retryable))
    transfers++
  })
  const backups = join(root, 'backups')
  const create = async (): Promise<void> => {
    const before = transfers
    await until('transfers run', () => transfers > before + 20)
    await succeed(`backup create ${backups} --incremental --endpoint ${endpoints.join()} --timeout 30s`)
  }
  await create()
  // Each node is paused in turn, so the leader is among them.
  for (const server of servers) {
    server.signal('SIGSTOP')
    const before = transfers
    await until('transfers go on without the node', () => transfers > before + 20)
    server.signal('SIGCONT')
    await create()
  }
  await load.stop()
  for (const server of servers) await server.kill()

  for (const number of [2, 3, 4]) {
    const server = await startAlone(held, join(root, `new${number}`))
    const { errors } = await succeed(
      `backup restore ${backups} --number ${number} --endpoint ${endpointOf(server)} --timeout 30s`,
    )
    assert.match(errors, /with its full backup/)
    const store = held.use(connect({ endpoints: [endpointOf(server)], timeoutMs: 30_000 }))
    const restored = await Array.fromAsync(store.bucket('strong').list(), (entry) => entry.json<number>())
    assert.deepEqual([restored.length, sumOf(restored)], [accounts + writers, 100 * accounts + writers])
    await server.kill()
  }
})

test('Strong keys from a checkpoint stay writable, alone and in a new cluster, and ETags grow (nightly)', {
  timeout: 300_000,
}, async (t) => {
  const root = temporaryDirectory(t)
  await using held = new AsyncDisposableStack()
  const strongAt = (server: ServerProcess): StrongBucket =>
    held.use(connect({ endpoints: [endpointOf(server)], timeoutMs: 30_000 })).bucket('strong')
  const asMember = ['--peer', '127.0.0.1:0']
  const original = await startAlone(held, join(root, 'original'))
  const old = strongAt(original)
  await old.put('kept', 'old')
  const etags = [(await old.put('lock', 'old')).etag!]
  const directory = join(root, 'checkpoint')
  await succeed(`checkpoint ${directory} --data-dir ${join(root, 'original')}`)
  await original.kill()

  const alone = await startAlone(held, directory)
  etags.push((await strongAt(alone).put('another lock', 'alone')).etag!)
  etags.push((await strongAt(alone).put('lock', 'alone', { ifMatch: etags[0]! })).etag!)
  await alone.kill()

  const founded = strongAt(await startAlone(held, directory, asMember))
  etags.push((await founded.put('lock', 'new', { ifMatch: etags.at(-1)! })).etag!)
  assert.equal((await founded.get('kept'))?.text(), 'old')
  await founded.put('kept', 'new')
  assert.deepEqual(etags, [...new Set(etags)].sort())
})
