import assert from 'node:assert/strict'
import { test } from 'node:test'
import { RepairBudget, type RepairKind, repairKinds } from '../../../src/replication/repair/repair-budget.ts'
import { SimClock } from '../../sim/sim-clock.ts'

const bytesPerSecond = 100_000

class Rig {
  readonly clock = new SimClock()
  readonly budget = new RepairBudget(this.clock, bytesPerSecond)
  /** Bytes that were granted to each kind. */
  readonly gone: Record<RepairKind, number> = { hints: 0, exchanges: 0, moves: 0 }
  readonly order: RepairKind[] = []

  request(kind: RepairKind, bytes: number): void {
    this.budget.request(kind, bytes, () => {
      this.gone[kind] += bytes
      this.order.push(kind)
    })
  }

  pass(durationMs: number, each?: () => void): void {
    for (let ms = 0; ms < durationMs; ms += 50) {
      each?.()
      this.clock.advance(50)
      this.budget.tick()
    }
  }

  get total(): number {
    return repairKinds.reduce((sum, kind) => sum + this.gone[kind], 0)
  }
}

test('RepairBudget: all kinds of repair together stay within the rate', () => {
  const rig = new Rig()
  for (let count = 0; count < 2000; count++) for (const kind of repairKinds) rig.request(kind, 1000)
  assert.ok(rig.budget.waiting > 5900)
  rig.pass(10_000)
  // The initial contents of the bucket come on top, and the last request may exceed the limit.
  assert.ok(rig.total <= 10 * bytesPerSecond + 0.2 * bytesPerSecond + 1000, `${rig.total} bytes`)
  assert.ok(rig.total >= 10 * bytesPerSecond)
  assert.equal(rig.budget.used.hints + rig.budget.used.moves + rig.budget.used.exchanges, rig.total)
})

test('RepairBudget: waiting kinds get equal shares, whatever the size and order of their requests', () => {
  const rig = new Rig()
  for (let count = 0; count < 200; count++) rig.request('moves', 20_000)
  for (let count = 0; count < 4000; count++) rig.request('hints', 300)
  for (let count = 0; count < 4000; count++) rig.request('exchanges', 700)
  rig.pass(12_000)
  for (const kind of repairKinds) {
    assert.ok(Math.abs(rig.gone[kind] - rig.total / 3) < 25_000, `${kind}: ${rig.gone[kind]} of ${rig.total}`)
  }
})

test('RepairBudget: past use of the whole rate gives no kind an advantage or a debt', () => {
  const rig = new Rig()
  let isHinting = true
  const each = (): void => {
    while (isHinting && rig.budget.waiting < 20) rig.request('hints', 1000)
  }
  rig.pass(60_000, each)
  const hints = rig.gone.hints
  assert.ok(hints > 59 * bytesPerSecond, 'A single user gets the whole budget')
  for (let count = 0; count < 2000; count++) rig.request('moves', 1000)
  isHinting = false
  for (let count = 0; count < 2000; count++) rig.request('hints', 1000)
  rig.pass(10_000)
  assert.ok(rig.gone.moves > 4 * bytesPerSecond, `${rig.gone.moves}`)
  assert.ok(rig.gone.hints - hints > 4 * bytesPerSecond, `${rig.gone.hints - hints}`)
})

test('RepairBudget: a request larger than the bucket passes, and delays those after it', () => {
  const rig = new Rig()
  rig.request('moves', 10)
  rig.request('moves', 1_000_000)
  rig.request('hints', 1000)
  assert.deepEqual(rig.order, ['moves', 'moves'])
  rig.pass(9000)
  assert.equal(rig.budget.waiting, 1, 'The sender waits until its debt is paid')
  rig.pass(2000)
  assert.deepEqual(rig.order, ['moves', 'moves', 'hints'])
})

test('RepairBudget: received responses are charged to the budget', () => {
  const rig = new Rig()
  rig.budget.charge('exchanges', 5 * bytesPerSecond)
  rig.request('hints', 1)
  rig.pass(4000)
  assert.equal(rig.gone.hints, 0)
  rig.pass(1000)
  assert.equal(rig.gone.hints, 1)
})
