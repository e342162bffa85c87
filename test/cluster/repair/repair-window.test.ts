import assert from 'node:assert/strict'
import { test } from 'node:test'
import { RepairWindow, repairWindowBytes, repairWindowKeysMax } from '../../../src/cluster/repair/repair-window.ts'

test('RepairWindow: opens for small keys, and closes at once for a large one', () => {
  const window = new RepairWindow()
  for (let count = 0; count < 100; count++) window.record(1000)
  assert.equal(window.size, repairWindowKeysMax)
  window.record(repairWindowBytes / 4)
  assert.equal(window.size, 4)
  window.record(repairWindowBytes * 4)
  assert.equal(window.size, 1)
})
