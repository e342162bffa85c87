import assert from 'node:assert/strict'
import { test } from 'node:test'
import { retiresMore } from '../../../src/engine/storage/known-buckets.ts'

test('retiresMore(): is true if a bucket was deleted, even one created since the last check', () => {
  const before = { live: new Set([1, 2]), below: 3 }
  assert.equal(retiresMore(before, before), false)
  assert.equal(retiresMore(before, { live: new Set([1, 2, 3]), below: 4 }), false, 'A bucket was created')
  assert.equal(retiresMore(before, { live: new Set([1]), below: 3 }), true, 'A bucket was deleted')
  assert.equal(retiresMore(before, { live: new Set([1, 2]), below: 4 }), true, 'A bucket was created and deleted')
})
