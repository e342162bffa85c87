import assert from 'node:assert/strict'
import { test } from 'node:test'
import { HeavyHitters } from '../../../../src/node/monitoring/load/heavy-hitters.ts'

test('Heavy hitters: the table stays within its capacity, and keeps an item that becomes frequent late', () => {
  const table = new HeavyHitters(64)
  const sample = { bucketId: 1, user: '', isRead: true, bytes: 1, weight: 1 }
  for (let index = 0; index < 20_000; index++) {
    table.add(index >= 10_000 && index % 10 === 0 ? 'hot' : `${index}`, sample)
    assert.ok(table.tallies.size <= 64)
  }
  const { reads } = table.tallies.get('hot')!
  assert.ok(reads > 990 && reads <= 1000, `${reads}`)
})
