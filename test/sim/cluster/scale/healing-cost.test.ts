import assert from 'node:assert/strict'
import { test } from 'node:test'
import { measureHealing } from './healing-cost.ts'

test('Healing: with equal data on each node, 50 nodes take at most a third of the time of 5 (nightly)', () => {
  const [few, many] = [measureHealing(5), measureHealing(50)]
  assert.ok(3 * many.healMs <= few.healMs, `${many.healMs} ms against ${few.healMs} ms`)
})
