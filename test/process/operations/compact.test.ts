/** Tests `sunwise compact` with real processes, by searching all their files. */
import assert from 'node:assert/strict'
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { type Client, type CompactProgress, connect } from '../../../src/client/connect.ts'
import type { CompactionJson } from '../../../src/cluster/documents.ts'
import { open } from '../../../src/index.ts'
import { HostCatalog } from '../../../src/os/catalog.ts'
import { succeed } from '../../cli/run-command.ts'
import { putVersion } from '../../support/directory-version.ts'
import { hasCode } from '../../support/errors.ts'
import { secret, secretsBelow } from '../../support/secrets.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { patient, until } from '../../support/wait.ts'
import { foundCluster } from '../found-cluster.ts'
import { ServerProcess } from '../server-process.ts'

const names = ['db1', 'db2', 'db3'] as const
const json = { 'content-type': 'application/json' }

async function threeNodes(t: TestContext, held: AsyncDisposableStack, flags: readonly string[] = []) {
  const root = temporaryDirectory(t)
  const founders = names.map((name) => ({
    directory: join(root, name),
    flags: ['--name', name, '--shards', name === 'db1' ? '2' : '1', ...flags],
  }))
  const nodes = [...(await foundCluster(held, founders))]
  const peers = nodes.map(({ ready }) => ready.peer!)
  const client: Client = held.use(connect(nodes[0]!.ready.http, patient))
  const run = async (line: string) => (await succeed(`${line} --endpoint ${nodes[0]!.ready.http} --timeout 60s`)).output
  const restart = async (index: number): Promise<void> => {
    const { directory, flags } = founders[index]!
    nodes[index] = held.use(await ServerProcess.start(directory, { flags: [...flags, '--peer', peers[index]!] }))
    await nodes[index].untilServing()
  }
  const untilUp = (count: number) =>
    until(`${count} nodes are up`, async () => {
      const status = JSON.parse((await nodes[0]!.request('GET', '/v1/status')).body.toString())
      return status.nodes.filter(({ liveness }: { liveness: string }) => liveness === 'up').length === count
    })
  const secrets = (suffix?: string): string[][] => names.map((name) => secretsBelow(join(root, name), suffix))
  await run('status --wait 60s')
  return { nodes, client, run, restart, untilUp, secrets }
}

async function compactionAt(node: ServerProcess, method: string, id = ''): Promise<CompactionJson> {
  const { status, body } = await (id === ''
    ? node.request(method, '/v1/compactions', '{}', json)
    : node.request(method, `/v1/compactions/${id}`))
  assert.equal(status, 200, body.toString())
  return JSON.parse(body.toString())
}

async function endOf(node: ServerProcess, id: string): Promise<CompactionJson> {
  await until('the compaction ends', async () => (await compactionAt(node, 'GET', id)).state !== 'running')
  return await compactionAt(node, 'GET', id)
}

test('After compact, no file of three nodes has a deleted or replaced value (slow)', async (t) => {
  await using held = new AsyncDisposableStack()
  const { nodes, client, run, restart, untilUp, secrets } = await threeNodes(t, held)
  const strong = client.bucket('strong')
  const merging = await client.putBucket('merging', { conflict: 'merge' })
  const dropped = await client.putBucket('dropped')
  const all = { w: 'all' } as const
  const writeAll = async (place: string): Promise<string[]> => {
    await client.put(`deleted-${place}`, secret(`deleted-${place}`), all)
    await client.put(`replaced-${place}`, secret(`replaced-${place}`), all)
    const keyOf = (name: string) => `{${place}}${name}`
    await strong.transaction(
      [],
      ['strong', 'intent'].map((name) => ({ op: 'put' as const, key: keyOf(name), value: secret(`${name}-${place}`) })),
    )
    await merging.edit(`set-${place}`, { add: [secret(`member-${place}`, 0), 'stays'] }, all)
    await merging.edit(`map-${place}`, { set: { field: secret(`field-${place}`) } }, all)
    await dropped.put(place, secret(`dropped-${place}`), all)
    return ['deleted', 'replaced', 'strong', 'intent', 'member', 'field', 'dropped'].map((name) => `${name}-${place}`)
  }
  await client.put('kept', secret('kept'), all)
  const inTables = [...(await writeAll('table')), 'kept'].sort()
  await run('compact')
  assert.deepEqual(secrets('.sst'), [inTables, inTables, inTables], 'The search must see into compressed tables')
  const inLogs = (await writeAll('log')).sort()
  await run('repair')
  assert.deepEqual(secrets('.wal'), [inLogs, inLogs, inLogs])

  // db3 misses the deletes.
  await nodes[2]!.stop()
  await untilUp(2)
  for (const place of ['table', 'log']) {
    await client.delete(`deleted-${place}`)
    await client.put(`replaced-${place}`, 'new')
    await strong.delete(`{${place}}strong`)
    await strong.put(`{${place}}intent`, 'new')
    await merging.edit(`set-${place}`, { remove: [secret(`member-${place}`, 0)] })
    await merging.edit(`map-${place}`, { remove: ['field'] })
  }
  await client.deleteBucket('dropped')
  const refusal = await nodes[0]!.request('POST', '/v1/compactions', '{}', json)
  assert.equal(refusal.status, 503)
  assert.match(refusal.body.toString(), /cannot reach db3/)
  await restart(2)
  await untilUp(3)

  const output = await run('compact')
  assert.match(output, /^compacted the store in .*: logs and tables took .*, and now take .*\n$/)
  assert.deepEqual(secrets(), [['kept'], ['kept'], ['kept']])
  assert.equal((await client.get('kept', { r: 'all' }))?.text(), secret('kept'))
  assert.equal(await client.get('deleted-table', { r: 'all' }), undefined)
})

test('Compact waits until a replica that was down has the deletes (nightly)', async (t) => {
  await using held = new AsyncDisposableStack()
  const { nodes, client, restart, untilUp, secrets } = await threeNodes(t, held, ['--repair-rate', '1mb'])
  // At this rate, the keys reach db3 much later than it could have rewritten its files.
  const keys = Array.from({ length: 4000 }, (_, index) => `{${index % 8}}${index}`.padEnd(2000, '.'))
  await Promise.all(keys.map((key) => client.put(key, secret('missed'), { w: 'all' })))
  await nodes[2]!.stop()
  await untilUp(2)
  await Promise.all(keys.map((key) => client.delete(key)))
  await restart(2)
  await untilUp(3)
  await client.compact({ bucket: 'default' })
  assert.deepEqual(secrets(), [[], [], []])
})

test('Compact erases the values that the siblings of a merging key only hide (slow)', async (t) => {
  await using held = new AsyncDisposableStack()
  const { nodes, client, restart, untilUp, secrets } = await threeNodes(t, held)
  const merging = await client.putBucket('merging', { conflict: 'merge' })
  // One partition has more keys than a page of the stage.
  const keys = Array.from({ length: 100 }, (_, index) => `{one}${index}`)
  const all = { w: 'all' } as const
  for (const key of keys) await merging.edit(key, { set: { card: secret('removed'), name: 'ann' } }, all)
  for (const key of ['deleted', 'emptied']) await merging.edit(key, { add: [secret(key, 0), 'other'] }, all)
  await nodes[2]!.stop()
  await untilUp(2)
  for (const key of keys) await merging.edit(key, { remove: ['card'] })
  for (const key of ['deleted', 'emptied']) await merging.delete(key)

  // db3 has missed that, and edits the same keys alone.
  await Promise.all([nodes[0]!.stop(), nodes[1]!.stop()])
  await restart(2)
  const alone = held.use(connect(nodes[2]!.ready.http, patient)).bucket('merging')
  for (const key of keys) await alone.edit(key, { set: { city: 'oslo' } }, { w: 1 })
  await alone.edit('deleted', { add: ['new'] }, { w: 1 })
  await alone.edit('emptied', { remove: ['other'] }, { w: 1 })
  await Promise.all([restart(0), restart(1)])
  for (const node of nodes) await succeed(`status --wait 60s --endpoint ${node.ready.http} --timeout 60s`)

  await succeed(`compact merging --endpoint ${nodes[0]!.ready.http} --timeout 60s`)
  assert.deepEqual(secrets(), [[], [], []])
  const read = async (key: string) => (await alone.get(key, { r: 'all' }))?.json()
  assert.deepEqual(await Promise.all([keys[99]!, 'deleted', 'emptied'].map(read)), [
    { city: 'oslo', name: 'ann' },
    ['new'],
    undefined,
  ])
})

test('Compact edits a merging key that hides expired values, and no other (slow)', async (t) => {
  await using held = new AsyncDisposableStack()
  const { client } = await threeNodes(t, held)
  const merging = await client.putBucket('merging', { conflict: 'merge' })
  await merging.edit('again', { set: { card: 'old' } }, { ttlMs: 100 })
  await until('the key has expired', async () => (await merging.get('again')) === undefined)
  const keys = ['again', 'plain']
  for (const key of keys) await merging.edit(key, { set: { user: 'ann' } }, { w: 'all' })
  const read = () => Promise.all(keys.map(async (key) => (await merging.get(key, { r: 'all' }))!))
  const before = await read()
  await client.compact()
  const changes = (await read()).map((entry, index) => [entry.json(), entry.etag !== before[index]!.etag])
  assert.deepEqual(changes, [
    [{ user: 'ann' }, true],
    [{ user: 'ann' }, false],
  ])
})

test('Compact fails if repair makes no progress (nightly)', async (t) => {
  await using held = new AsyncDisposableStack()
  const root = temporaryDirectory(t)
  const founders = names.map((name) => ({
    directory: join(root, name),
    // The segments of db3 are too small for the value.
    flags: ['--shards', '1', ...(name === 'db3' ? ['--memory', '128mb'] : ['--memory', '512mb', '--value-max', '8mb'])],
  }))
  const [first] = await foundCluster(held, founders)
  await succeed(`status --wait 60s --endpoint ${first!.ready.http} --timeout 60s`)
  const client = held.use(connect(first!.ready.http, patient))
  await client.put('large', new Uint8Array(7 << 20))
  await assert.rejects(client.compact(), hasCode('NOT_READY', /makes no progress/))
})

test('Compact fails when partitions move, and then clears them and the hints (nightly)', async (t) => {
  await using held = new AsyncDisposableStack()
  const { nodes, client, run, restart, untilUp, secrets } = await threeNodes(t, held)
  const keys = Array.from({ length: 60 }, (_, index) => `key${index}`)
  const putAll = (name: string) => Promise.all(keys.map((key) => client.put(key, secret(`${name}-${key}`))))
  await putAll('moved')
  await run('compact')
  const { id } = await compactionAt(nodes[0]!, 'POST')
  // The pause keeps the compaction from ending before the change.
  nodes[2]!.signal('SIGSTOP')
  await nodes[0]!.request('POST', '/v1/cluster/replicas', '{"replicationFactor":2}', json)
  nodes[2]!.signal('SIGCONT')
  assert.match((await endOf(nodes[0]!, id)).error!.message, /the members have changed/)
  await run('status --wait 60s')

  await nodes[2]!.stop()
  await untilUp(2)
  await putAll('hinted')
  const hinted = secrets().map((found) => found.filter((name) => name.startsWith('hinted')).length)
  assert.deepEqual(hinted, [keys.length, keys.length, 0], 'Each node must be a replica or a fallback of each key')
  await restart(2)
  await untilUp(3)
  await Promise.all(keys.map((key) => client.delete(key, { w: 'all' })))
  await client.compact({ bucket: 'default' })
  assert.deepEqual(secrets(), [[], [], []])
})

test('Compact names an evicted node (nightly)', async (t) => {
  await using held = new AsyncDisposableStack()
  const root = temporaryDirectory(t)
  const founder = (name: string) => ({ directory: join(root, name), flags: ['--name', name, '--shards', '1'] })
  const [db1, , , db4] = await foundCluster(held, [founder('db1'), founder('db2'), founder('db3'), founder('db4')])
  const run = async (line: string) => (await succeed(`${line} --endpoint ${db1.ready.http} --timeout 60s`)).output
  await run('status --wait 60s')
  await run('cluster heal-after 10s')
  await db4.kill()
  await until('db4 is evicted', async () => {
    return JSON.parse((await db1.request('GET', '/v1/cluster')).body.toString()).members.length === 3
  })
  assert.match(await run('compact'), /\nnot compacted: db4 is no longer a member/)
})

test('Any member shows and cancels a compaction, which excludes others and fails at a restart (slow)', async (t) => {
  await using held = new AsyncDisposableStack()
  const { nodes, client, run, restart, untilUp } = await threeNodes(t, held)
  // A compaction now waits a minute for the stored response.
  const strong = client.bucket('strong')
  await strong.put('card', secret('taken'))
  await strong.transaction(
    [],
    [
      { op: 'get', key: 'card' },
      { op: 'delete', key: 'card' },
    ],
  )
  const first = await compactionAt(nodes[1]!, 'POST')
  await until('it waits', async () => (await compactionAt(nodes[2]!, 'GET', first.id)).step === 'responses')
  await assert.rejects(client.compact(), hasCode('CONFLICT', new RegExp(`sunwise compact --cancel ${first.id}`)))
  assert.match(await run('status'), new RegExp(`the compaction ${first.id} is waiting for stored responses`))
  assert.equal((await nodes[0]!.request('DELETE', '/v1/compactions/mistyped')).status, 404)
  assert.equal(await run(`compact --cancel ${first.id}`), 'the compaction was cancelled\n')
  for (const node of nodes) assert.equal((await endOf(node, first.id)).error?.code, 'ABORTED')

  const aborted = new AbortController()
  const onProgress = ({ step }: CompactProgress): void => (step === 'responses' ? aborted.abort() : undefined)
  await assert.rejects(client.compact({ onProgress, signal: aborted.signal }), hasCode('ABORTED'))
  await client.compact({ bucket: 'default' })

  const second = await compactionAt(nodes[0]!, 'POST')
  await nodes[2]!.kill()
  await restart(2)
  assert.match((await endOf(nodes[0]!, second.id)).error!.message, /^Cannot compact db3\. It (has restarted|does not)/)
  await untilUp(3)
  await client.compact({ bucket: 'default' })
})

test('The members end a compaction whose coordinator is lost (nightly)', async (t) => {
  await using held = new AsyncDisposableStack()
  const { nodes } = await threeNodes(t, held)
  const { id } = await compactionAt(nodes[2]!, 'POST')
  await nodes[2]!.kill()
  assert.match((await endOf(nodes[0]!, id)).error!.message, /The node that led the compaction does not respond/)
})

test('Before cluster version 3, a single node compacts, but a cluster asks for the upgrade (slow)', async (t) => {
  const dir = temporaryDirectory(t)
  await (await open({ dir, shards: 1 })).close()
  const catalog = await HostCatalog.open(join(dir, 'catalog'))
  await putVersion(catalog, { active: 2, prepared: 2 })
  await catalog.close()
  {
    await using single = await open({ dir, shards: 1 })
    await single.compact()
  }
  await using member = await open({ dir, shards: 1, peer: '127.0.0.1:0' })
  await assert.rejects(member.compact(), hasCode('CONFLICT', /cluster version 3\. Run "sunwise cluster upgrade"/))
  await member.upgrade()
  await member.compact()
})

test('An embedded store compacts, removes stray tables, and names what a salvage has set aside (slow)', async (t) => {
  const dir = temporaryDirectory(t)
  await using store = await open({ dir, shards: 2 })
  await store.put('kept', secret('kept'))
  await store.put('key', secret('deleted'))
  await store.delete('key')
  writeFileSync(join(dir, 'tables', '0123456789abcdef.sst'), secret('stray'))
  writeFileSync(join(dir, 'tables', '0123456789abcde0.sst.damaged'), '')
  mkdirSync(join(dir, 'quarantine-0'))
  assert.deepEqual(secretsBelow(dir), ['deleted', 'kept', 'stray'])

  await assert.rejects(store.compact({ bucket: 'missing' }), hasCode('BUCKET_NOT_FOUND'))
  await assert.rejects(store.compact({ bucket: '' }), hasCode('BAD_REQUEST'))
  await assert.rejects(store.compact({ buckets: ['default'] } as object), hasCode('BAD_REQUEST'))
  await assert.rejects(store.compact('default' as never), hasCode('BAD_REQUEST'))
  await assert.rejects(store.compact({ signal: AbortSignal.abort() }), hasCode('ABORTED'))
  const progress: CompactProgress[] = []
  const { evicted, salvaged, bytesAfter } = await store.compact({ onProgress: (each) => progress.push(each) })
  assert.deepEqual(secretsBelow(dir), ['kept'])
  assert.deepEqual(evicted, [])
  assert.deepEqual(
    salvaged.map((line) => line.split(': ')[1]),
    ['quarantine-0', 'tables/0123456789abcde0.sst.damaged'],
  )
  assert.ok(bytesAfter > 0)
  assert.equal(progress[0]!.partitionsTotal, 1024)

  const interrupted = assert.rejects(store.compact(), hasCode('CLOSED'))
  await store.close()
  await interrupted
})
