import assert from 'node:assert/strict'
import { test } from 'node:test'
import { RecentDeletes, recentDeletesMin } from '../../../src/buckets/available/recent-deletes.ts'

test('RecentDeletes has the time of each delete, or says until when it has forgotten them', () => {
  const deletes = new RecentDeletes()
  const count = 3 * recentDeletesMin + 10
  for (let key = 1; key <= count; key++) deletes.add(key, key)
  assert.equal(deletes.forgottenMs, 2 * recentDeletesMin)
  for (let key = 1; key <= count; key++) assert.equal(deletes.timeMsOf(key), key > deletes.forgottenMs ? key : 0)
})
