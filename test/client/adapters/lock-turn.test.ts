import assert from 'node:assert/strict'
import { test } from 'node:test'
import { pollPauseMs } from '../../../src/client/adapters/lock-turn.ts'

test('pollPauseMs() lets the first waiter poll often at first, and at least three times per lease', () => {
  for (const [isFirst, firstForMs, leaseMs, expected] of [
    [false, 0, 300, 250],
    [true, 0, 10_000, 10],
    [true, 800, 10_000, 110],
    [true, 60_000, 10_000, 250],
    [true, 60_000, 300, 100],
  ] as const)
    assert.equal(pollPauseMs(isFirst, firstForMs, leaseMs), expected)
})
