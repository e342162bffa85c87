import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Limits } from '../../../src/config.ts'
import {
  allLostEdit,
  LostPartitions,
  lostEdit,
  lostPartitions,
} from '../../../src/replication/repair/lost-partitions.ts'
import { SimCatalog } from '../../sim/sim-catalog.ts'

test('LostPartitions: committed deletions survive a restart', () => {
  const catalog = new SimCatalog({ completions: 'queued' })
  const lost = new LostPartitions(catalog)
  assert.deepEqual([...lost.all], [])
  let noted = 0
  lost.addAll(() => noted++)
  assert.ok(lost.has(0) && lost.has(Limits.partitions - 1))
  assert.equal(noted, 0, 'Nothing is reported before the catalog has committed it')
  catalog.drain()
  assert.equal(noted, 1)
  assert.equal(lostPartitions(catalog).length, Limits.partitions)
  lost.delete(7)
  lost.tick()
  lost.delete(9)
  lost.tick()
  assert.equal(catalog.pending, 1, 'One commit at a time')
  catalog.drain()
  lost.tick()
  catalog.drain()
  assert.ok(!lost.has(7) && !lost.has(9) && lost.has(8))
  const again = new LostPartitions(catalog)
  assert.deepEqual([...again.all], [...lost.all])
  for (let partition = 0; partition < Limits.partitions; partition++) again.delete(partition)
  again.tick()
  catalog.drain()
  assert.equal(catalog.get('lost'), undefined)
})

test('LostPartitions.addAll() during a commit waits for the next one', () => {
  const catalog = new SimCatalog({ completions: 'queued' })
  catalog.commit([lostEdit(new Set([7, 8]))], () => {})
  catalog.drain()
  const lost = new LostPartitions(catalog)
  lost.delete(7)
  lost.tick()
  let stored = 0
  lost.addAll(() => {
    stored = lostPartitions(catalog).length
  })
  catalog.step()
  assert.equal(stored, 0)
  lost.tick()
  catalog.drain()
  assert.equal(stored, Limits.partitions)
})

test('LostPartitions: retries the commit while the disk is full, then calls back', () => {
  const catalog = new SimCatalog()
  catalog.fail({ error: 'ENOSPC', times: 2 })
  const lost = new LostPartitions(catalog)
  let noted = 0
  lost.addAll(() => noted++)
  assert.equal(noted, 0)
  lost.tick()
  assert.equal(noted, 0)
  lost.tick()
  assert.equal(noted, 1)
  lost.tick()
  assert.equal(catalog.commits, 3)
})

test('the catalog row of lost partitions has a fixed encoding, and invalid rows are refused', () => {
  const edit = lostEdit(new Set([0, 9, Limits.partitions - 1]))
  assert.ok(edit.op === 'put')
  assert.equal(edit.key, 'lost')
  assert.equal(Buffer.from(edit.value).toString('hex'), `010102${'00'.repeat(Limits.partitions / 8 - 3)}80`)
  const all = allLostEdit()
  assert.ok(all.op === 'put' && all.value.subarray(1).every((byte) => byte === 255))
  assert.equal(lostEdit(new Set()).op, 'delete')
  for (const value of [new Uint8Array(0), edit.value.subarray(1), edit.value.with(0, 2)]) {
    const catalog = new SimCatalog()
    catalog.commit([{ op: 'put', key: 'lost', value }], () => {})
    assert.throws(() => lostPartitions(catalog), { code: 'CATALOG_CORRUPT' })
  }
})

test('LostPartitions.add() returns true only once the catalog lists the partition', () => {
  const catalog = new SimCatalog({ completions: 'queued' })
  const lost = new LostPartitions(catalog)
  lost.add(7)
  lost.tick()
  assert.deepEqual([lost.add(7), lost.add(8)], [false, false])
  catalog.drain()
  assert.deepEqual([lost.add(7), lost.add(8)], [true, false])
  assert.deepEqual(lostPartitions(catalog), [7])
})
