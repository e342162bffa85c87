import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Reservation, SharedBudget } from '../../src/server/shared-budget.ts'

/** Reserves single units while they fit, and returns how many. */
function fill(budget: SharedBudget, user: string): number {
  while (budget.fits(user, 1)) budget.reserve(user, 1)
  return budget.heldBy(user)
}

test('Each user gets three quarters of what the earlier ones have left', () => {
  const budget = new SharedBudget(6400)
  assert.deepEqual([fill(budget, 'a'), fill(budget, 'b'), fill(budget, 'c')], [4800, 1200, 300])
  budget.release('a', 4800)
  assert.deepEqual([budget.used, budget.fits('a', 3000)], [1500, true])
})

test('The clients of a store without users get the whole budget', () => {
  assert.equal(fill(new SharedBudget(100), ''), 100)
})

test('A user that holds nothing else gets one request of any size, unless the budget is used up', () => {
  const budget = new SharedBudget(100)
  fill(budget, 'mallory')
  const [first, second] = [new Reservation(budget), new Reservation(budget)]
  assert.deepEqual([first.resize('alice', 30), first.resize('alice', 60)], [true, true])
  assert.deepEqual([second.resize('alice', 1), second.resize('bob', 1), second.amount], [false, false, 0])
  first.release()
  assert.equal(budget.used, 75)
})

test('A reservation follows a change of its user', () => {
  const budget = new SharedBudget(100)
  const reservation = new Reservation(budget)
  reservation.resize('ann', 10)
  reservation.resize('bob', 20)
  assert.deepEqual([budget.heldBy('ann'), budget.heldBy('bob'), budget.used], [0, 20, 20])
})
