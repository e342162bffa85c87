import assert from 'node:assert/strict'
import { test } from 'node:test'
import { readTransfers, transfersEdit } from '../../../src/cluster/repair/transfers-format.ts'

test('Stored transfers: all start again if their row cannot be decoded', () => {
  const transfers = [{ partition: 7, since: 5, cursor: { bucketId: 1, after: undefined } }]
  const edit = transfersEdit(transfers)
  assert.ok(edit.op === 'put')
  assert.deepEqual(readTransfers({ get: () => edit.value }), transfers)
  assert.deepEqual(readTransfers({ get: () => edit.value.subarray(0, -1) }), [])
})
