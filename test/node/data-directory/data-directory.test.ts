/** Tests which starts raise the ETag base. checkpoint.test.ts tests the resulting fencing tokens. */
import assert from 'node:assert/strict'
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { supportedVersions } from '../../../src/cluster/cluster-version.ts'
import { loadActor } from '../../../src/node/data-directory/data-directory.ts'
import { NodeRecord, settingsEdit } from '../../../src/node/data-directory/node-record.ts'
import { catalogFileName } from '../../../src/os/catalog-file.ts'
import { settled } from '../../../src/os/settled.ts'
import { SimCatalog } from '../../sim/sim-catalog.ts'
import { plainLogger } from '../../support/event-log.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'

const log = { generation: 1, shards: 1, segmentBytes: 1, secret: { low: 1, high: 2 }, retired: [] }

function newDirectory(): string {
  const directory = temporaryDirectory()
  mkdirSync(join(directory, 'catalog'))
  writeFileSync(join(directory, 'catalog', catalogFileName), '')
  return directory
}

/** Returns a node after its first start. `start` returns the ETag base of a further one. */
async function startedNode(version = supportedVersions.newest) {
  const catalog = new SimCatalog()
  const record = new NodeRecord(catalog)
  const home = newDirectory()
  const events: string[] = []
  const logger = plainLogger((_, event) => events.push(event))
  const start = async (directory: string, salvage = false): Promise<number> => {
    await loadActor(record, directory, salvage, logger)
    return record.metadata().etagBase ?? 0
  }
  await settled((done) => record.version.activate(version, done))
  await start(home)
  await record.putLog(log)
  return { catalog, record, home, events, start }
}

test('A copy and a salvage raise the ETag base in the commit of the new actor, and a restart or a crash does not', async () => {
  const { catalog, record, home, events, start } = await startedNode()
  assert.equal(await start(home), 0)
  await record.recordUnsynced(0)
  assert.equal(await start(home), 0)
  const [copy, commits] = [newDirectory(), catalog.commits]
  const base = await start(copy)
  assert.ok(base > 0)
  assert.equal(catalog.commits, commits + 1)
  assert.equal(await start(copy), base)
  assert.ok((await start(copy, true)) > base)
  assert.deepEqual(events, [])
})

test('A copy that has the inode numbers of its original raises the ETag base', async () => {
  const { record, home, start } = await startedNode()
  await record.putActor({ ...record.actor!, catalogBornMs: 1 })
  assert.ok((await start(home)) > 0)
})

test('A copy raises an ETag base that is ahead of the clock, and keeps its other settings', async () => {
  const { record, start } = await startedNode()
  const etagBase = 1000 * (Date.now() + 86_400_000)
  await record.putLog(log, [settingsEdit({ redisBucket: 'mine', etagBase })])
  assert.ok((await start(newDirectory())) > etagBase)
  assert.equal(record.metadata().redisBucket, 'mine')
})

test('A copy of a member leaves the ETag base to its cluster', async () => {
  const { record, start } = await startedNode()
  await record.putLog(log, [{ op: 'put', key: 'topology/topology', value: new Uint8Array(1) }])
  assert.equal(await start(newDirectory()), 0)
})

test('A copy with cluster version 1, which has no ETag base, warns of its fencing tokens', async () => {
  const { events, start } = await startedNode(1)
  assert.equal(await start(newDirectory()), 0)
  assert.deepEqual(events, ['node.tokensMayFall'])
})
