import assert from 'node:assert/strict'
import { test } from 'node:test'
import { backoffDelay, ExponentialBackoff } from '../../src/base/backoff.ts'

const bounds = { first: 100, max: 500 }
const delays = [100, 200, 400, 500, 500]

test('backoffDelay: doubles up to the maximum, after any number of failures', () => {
  for (const [failures, delay] of delays.entries()) assert.equal(backoffDelay(bounds, failures), delay)
  assert.equal(backoffDelay(bounds, 5000), 500)
})

test('ExponentialBackoff: each failure starts a longer wait, until a reset', () => {
  const retry = new ExponentialBackoff(bounds)
  assert.ok(retry.isDue(0))
  for (const delayMs of delays) {
    retry.failed(1000)
    assert.deepEqual([retry.isDue(999 + delayMs), retry.isDue(1000 + delayMs)], [false, true])
  }
  retry.reset()
  assert.deepEqual([retry.isDue(1000), retry.delayMs], [true, 100])
})

test('ExponentialBackoff: a wait leaves the delay unchanged, and growth leaves the wait unchanged', () => {
  const retry = new ExponentialBackoff(bounds)
  retry.wait(0)
  assert.equal(retry.delayMs, 100)
  retry.grow()
  assert.deepEqual([retry.isDue(99), retry.isDue(100), retry.delayMs], [false, true, 200])
})
