import assert from 'node:assert/strict'
import { test } from 'node:test'
import { HangDetector } from '../../src/threads/hang-detector.ts'

test('HangDetector ignores the time in which the worker waited for a processor', () => {
  const watch = new HangDetector()
  assert.equal(watch.stuckMs(0, 1000, 50), 0)
  assert.equal(watch.stuckMs(0, 4000, 50), 3000, 'Time without waiting for a processor counts as stuck')
  assert.equal(watch.stuckMs(0, 9000, 4950), 3100, 'Time spent waiting for a processor does not count')
  assert.equal(watch.stuckMs(1, 9500, 5000), 0)
  assert.equal(watch.stuckMs(1, 9600, 5000), 100)
})
