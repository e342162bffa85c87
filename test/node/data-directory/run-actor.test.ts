import assert from 'node:assert/strict'
import { test } from 'node:test'
import { NodeRecord } from '../../../src/node/data-directory/node-record.ts'
import { RunActor } from '../../../src/node/data-directory/run-actor.ts'
import { SimCatalog } from '../../sim/sim-catalog.ts'

test('RunActor.recordUnsynced() resolves only when the record is durable, for concurrent calls too', async () => {
  const catalog = new SimCatalog({ completions: 'queued' })
  const row = { low: 1, high: 2, device: 3, inode: 4, catalogInode: 5, catalogBornMs: 6 }
  const sent: string[] = []
  const actor = new RunActor(new NodeRecord(catalog), row, false, ({ type }) => sent.push(type))
  let resolved = 0
  const calls = [1, 2].map(() => actor.recordUnsynced().then(() => resolved++))
  await new Promise((resolve) => setImmediate(resolve))
  assert.equal(resolved, 0)
  catalog.drain()
  await Promise.all(calls)
  await actor.recordUnsynced()
  assert.ok(actor.isUnsyncedRecorded)
  assert.equal(catalog.commits, 1)
  assert.deepEqual(sent, ['unsyncedRecorded'])
})
