import assert from 'node:assert/strict'
import { test } from 'node:test'
import { isWorthAnOrder } from '../../../src/engine/shard/list-scan.ts'
import { toBytes } from '../../support/bytes.ts'

test('isWorthAnOrder() holds for a prefix, and for a later page of a partition with many pages', () => {
  const cases = [
    { prefix: 'user:', after: undefined, entries: 20, expected: true },
    { prefix: '', after: undefined, entries: 1000, expected: false },
    { prefix: '', after: toBytes('k'), entries: 40, expected: false },
    { prefix: '', after: toBytes('k'), entries: 41, expected: true },
  ]
  for (const { prefix, after, entries, expected } of cases)
    assert.equal(isWorthAnOrder({ prefix: toBytes(prefix), limit: 10 }, after, entries), expected, `${entries} entries`)
})
