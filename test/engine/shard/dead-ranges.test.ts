import assert from 'node:assert/strict'
import { test } from 'node:test'
import { DeadRanges } from '../../../src/engine/shard/dead-ranges.ts'
import { listOrderIdleMs } from '../../../src/engine/shard/sorted-keys-cache.ts'
import type { ShardStore } from '../../../src/engine/storage/store.ts'
import { toBytes } from '../../support/bytes.ts'

test('DeadRanges: a range holds only for its bucket and its tables, and not for an earlier time', () => {
  let rows: unknown[] = []
  const store = { tables: { stackOf: () => rows } } as unknown as ShardStore
  const ranges = new DeadRanges(store)
  const keys = { bucketId: 1, low: toBytes('a'), high: toBytes('z'), isReverse: false } as const
  const search = { ...keys, nowMs: 100, withDead: false, isMerged: false, limit: 1, visitsMax: 1, bytesMax: 1 }
  ranges.remember(0, search, { records: [], visits: 1000, skipped: 1000, stoppedAt: toBytes('m') }, 0)
  assert.deepEqual(ranges.jump(0, { ...search, nowMs: 101 }, 0)?.stoppedAt, toBytes('m'))
  for (const other of [{ bucketId: 2 }, { nowMs: 99 }, { withDead: true }, { isMerged: true }, { low: toBytes('A') }])
    assert.equal(ranges.jump(0, { ...search, ...other }, 0), undefined)
  rows = ['a table of a transfer']
  assert.equal(ranges.jump(0, search, 0), undefined)
  ranges.forget(listOrderIdleMs + 1)
  assert.equal(store.onPublished, undefined)
})
