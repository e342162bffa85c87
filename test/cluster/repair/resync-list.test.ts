import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ResyncList, resyncAllEdit } from '../../../src/cluster/repair/resync-list.ts'
import { readResyncList, resyncListEdit } from '../../../src/cluster/repair/resync-list-format.ts'
import { Limits } from '../../../src/config.ts'
import { SimCatalog } from '../../sim/sim-catalog.ts'

test('ResyncList: committed deletions survive a restart', () => {
  const catalog = new SimCatalog({ completions: 'queued' })
  const resyncList = new ResyncList(catalog)
  assert.deepEqual([...resyncList.all], [])
  let recorded = 0
  resyncList.addAll(() => recorded++)
  assert.ok(resyncList.has(0) && resyncList.has(Limits.partitions - 1))
  assert.equal(recorded, 0, 'Nothing is reported before the catalog has committed it')
  catalog.drain()
  assert.equal(recorded, 1)
  assert.equal(readResyncList(catalog).length, Limits.partitions)
  resyncList.delete(7)
  resyncList.tick()
  resyncList.delete(9)
  resyncList.tick()
  assert.equal(catalog.pending, 1, 'One commit at a time')
  catalog.drain()
  resyncList.tick()
  catalog.drain()
  assert.ok(!resyncList.has(7) && !resyncList.has(9) && resyncList.has(8))
  const again = new ResyncList(catalog)
  assert.deepEqual([...again.all], [...resyncList.all])
  for (let partition = 0; partition < Limits.partitions; partition++) again.delete(partition)
  again.tick()
  catalog.drain()
  assert.equal(catalog.get('lost'), undefined)
})

test('ResyncList.addAll() during a commit waits for the next one', () => {
  const catalog = new SimCatalog({ completions: 'queued' })
  catalog.commit([resyncListEdit(new Set([7, 8]))], () => {})
  catalog.drain()
  const resyncList = new ResyncList(catalog)
  resyncList.delete(7)
  resyncList.tick()
  let stored = 0
  resyncList.addAll(() => {
    stored = readResyncList(catalog).length
  })
  catalog.step()
  assert.equal(stored, 0)
  resyncList.tick()
  catalog.drain()
  assert.equal(stored, Limits.partitions)
})

test('ResyncList: retries the commit while the disk is full, then calls back', () => {
  const catalog = new SimCatalog()
  catalog.fail({ error: 'ENOSPC', times: 2 })
  const resyncList = new ResyncList(catalog)
  let recorded = 0
  resyncList.addAll(() => recorded++)
  assert.equal(recorded, 0)
  resyncList.tick()
  assert.equal(recorded, 0)
  resyncList.tick()
  assert.equal(recorded, 1)
  resyncList.tick()
  assert.equal(catalog.commits, 3)
})

test('the catalog row of the resync list has a fixed encoding, and invalid rows are refused', () => {
  const edit = resyncListEdit(new Set([0, 9, Limits.partitions - 1]))
  assert.ok(edit.op === 'put')
  assert.equal(edit.key, 'lost')
  assert.equal(Buffer.from(edit.value).toString('hex'), `010102${'00'.repeat(Limits.partitions / 8 - 3)}80`)
  const all = resyncAllEdit()
  assert.ok(all.op === 'put' && all.value.subarray(1).every((byte) => byte === 255))
  assert.equal(resyncListEdit(new Set()).op, 'delete')
  for (const value of [new Uint8Array(0), edit.value.subarray(1), edit.value.with(0, 2)]) {
    const catalog = new SimCatalog()
    catalog.commit([{ op: 'put', key: 'lost', value }], () => {})
    assert.throws(() => readResyncList(catalog), { code: 'CATALOG_CORRUPT' })
  }
})

test('ResyncList.add() returns true only once the catalog lists the partition', () => {
  const catalog = new SimCatalog({ completions: 'queued' })
  const resyncList = new ResyncList(catalog)
  resyncList.add(7)
  resyncList.tick()
  assert.deepEqual([resyncList.add(7), resyncList.add(8)], [false, false])
  catalog.drain()
  assert.deepEqual([resyncList.add(7), resyncList.add(8)], [true, false])
  assert.deepEqual(readResyncList(catalog), [7])
})
