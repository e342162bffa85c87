import assert from 'node:assert/strict'
import { test } from 'node:test'
import { RepairCostFixture } from './repair-cost.ts'

test('AntiEntropy: repair traffic grows with the number of differing keys, not with the data size (nightly)', (t) => {
  const fixture = new RepairCostFixture()
  for (const [differing, perKeyMax] of [
    [1, 2550],
    [10, 2000],
    [100, 1500],
    [1000, 1200],
  ] as const) {
    const cost = fixture.measure(differing)
    t.diagnostic(
      `${differing} of 10000 keys differ: ${cost.repairBytes} bytes, ${cost.bytesPerKey.toFixed(0)} a key; ${cost.idleBytes} where none does`,
    )
    assert.ok(cost.bytesPerKey <= perKeyMax, `${cost.bytesPerKey} bytes a key for ${differing}`)
    assert.ok(cost.idleBytes < 16 * 1024, 'Equal replicas exchange few bytes')
    assert.ok(cost.keysRepaired >= differing && cost.keysRepaired <= 2 * differing, `${cost.keysRepaired}`)
  }
})
