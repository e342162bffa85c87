import assert from 'node:assert/strict'
import { test } from 'node:test'
import { LatencyEstimate } from '../../src/base/latency-estimate.ts'

test('LatencyEstimate: estimates the 95th percentile within its bounds', () => {
  const estimate = new LatencyEstimate()
  assert.equal(estimate.hedgeMs, 50)
  for (let index = 0; index < 128; index++) estimate.record(1 + (index % 100))
  assert.ok(estimate.hedgeMs > 85 && estimate.hedgeMs <= 100, `${estimate.hedgeMs}`)
  for (let index = 0; index < 128; index++) estimate.record(0.1)
  assert.equal(estimate.hedgeMs, 2)
  for (let index = 0; index < 128; index++) estimate.record(60_000)
  assert.equal(estimate.hedgeMs, 150)
})

test('LatencyEstimate: ignores a single slow operation, and needs only a few samples', () => {
  const estimate = new LatencyEstimate()
  for (let index = 0; index < 32; index++) estimate.record(index === 5 ? 900 : 8)
  assert.equal(estimate.hedgeMs, 8)
})
