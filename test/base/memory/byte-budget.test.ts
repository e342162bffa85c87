import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ByteBudget } from '../../../src/base/memory/byte-budget.ts'

test('ByteBudget: admits any size while it is unused, and afterwards only what fits', () => {
  const budget = new ByteBudget(100)
  assert.deepEqual([budget.fits(100), budget.fits(101), budget.admits(101)], [true, false, true])
  budget.enter(1)
  assert.deepEqual([budget.admits(99), budget.admits(100), budget.requests], [true, false, 1])
  budget.reserve(200)
  budget.leave(201)
  assert.deepEqual([budget.bytes, budget.requests], [0, 0])
  assert.throws(() => budget.release(1), /must not exceed/)
})

test('ByteBudget: a holder that never releases its memory leaves some for others', () => {
  const budget = new ByteBudget(100)
  let held = 0
  while (budget.tryReserve(10, held)) held += 10
  assert.equal(held, 50)
  assert.equal(budget.tryReserve(50, 0), true)
  assert.equal(budget.tryReserve(1, 0), false)
  assert.equal(budget.bytes, 100)
})
