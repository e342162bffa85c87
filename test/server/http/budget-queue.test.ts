import assert from 'node:assert/strict'
import { test } from 'node:test'
import { BudgetQueue, type Need } from '../../../src/server/http/budget-queue.ts'
import { SharedBudget } from '../../../src/server/shared-budget.ts'

for (const [what, size] of [
  ['memory', { bytes: 100_000, operations: 1 }],
  ['operations', { bytes: 0, operations: 1000 }],
] as const) {
  test(`The batches of one user wait for ${what}, and those of another pass them`, () => {
    const requests = new SharedBudget(8192)
    const queue = new BudgetQueue(1_000_000, requests)
    const running: Need[] = []
    for (const user of [...Array(50).fill('mallory'), 'alice']) {
      const need = { user, ...size }
      queue.take(need, 60_000, () => running.push(need), assert.fail)
    }
    assert.ok(running.length < 10 && running.at(-1)!.user === 'alice')
    for (const need of running) queue.end(need)
    assert.deepEqual([running.length, requests.used], [51, 0])
  })
}
