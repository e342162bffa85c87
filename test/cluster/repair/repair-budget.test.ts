import assert from 'node:assert/strict'
import { test } from 'node:test'
import { RepairBudget, type RepairKind, repairKinds } from '../../../src/cluster/repair/repair-budget.ts'
import { SimClock } from '../../sim/sim-clock.ts'

const bytesPerSecond = 100_000

class Fixture {
  readonly clock = new SimClock()
  readonly budget = new RepairBudget(this.clock, bytesPerSecond)
  /** Bytes that were granted to each kind. */
  readonly gone: Record<RepairKind, number> = { hints: 0, exchanges: 0, moves: 0, reads: 0 }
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
  const fixture = new Fixture()
  for (let count = 0; count < 2000; count++) for (const kind of repairKinds) fixture.request(kind, 1000)
  assert.ok(fixture.budget.waiting > 5900)
  fixture.pass(10_000)
  // The initial contents of the bucket come on top, and the last request may exceed the limit.
  assert.ok(fixture.total <= 10 * bytesPerSecond + 0.2 * bytesPerSecond + 1000, `${fixture.total} bytes`)
  assert.ok(fixture.total >= 10 * bytesPerSecond)
  assert.equal(
    repairKinds.reduce((sum, kind) => sum + fixture.budget.used[kind], 0),
    fixture.total,
  )
})

test('RepairBudget: waiting kinds get equal shares, whatever the size and order of their requests', () => {
  const fixture = new Fixture()
  for (let count = 0; count < 200; count++) fixture.request('moves', 20_000)
  for (let count = 0; count < 4000; count++) fixture.request('hints', 300)
  for (let count = 0; count < 4000; count++) fixture.request('exchanges', 700)
  for (let count = 0; count < 400; count++) fixture.request('reads', 5000)
  fixture.pass(12_000)
  for (const kind of repairKinds) {
    assert.ok(
      Math.abs(fixture.gone[kind] - fixture.total / repairKinds.length) < 25_000,
      `${kind}: ${fixture.gone[kind]} of ${fixture.total}`,
    )
  }
})

test('RepairBudget: past use of the whole rate gives no kind an advantage or a debt', () => {
  const fixture = new Fixture()
  let isHinting = true
  const each = (): void => {
    while (isHinting && fixture.budget.waiting < 20) fixture.request('hints', 1000)
  }
  fixture.pass(60_000, each)
  const hints = fixture.gone.hints
  assert.ok(hints > 59 * bytesPerSecond, 'A single user gets the whole budget')
  for (let count = 0; count < 2000; count++) fixture.request('moves', 1000)
  isHinting = false
  for (let count = 0; count < 2000; count++) fixture.request('hints', 1000)
  fixture.pass(10_000)
  assert.ok(fixture.gone.moves > 4 * bytesPerSecond, `${fixture.gone.moves}`)
  assert.ok(fixture.gone.hints - hints > 4 * bytesPerSecond, `${fixture.gone.hints - hints}`)
})

test('RepairBudget: a request larger than the bucket passes, and delays those after it', () => {
  const fixture = new Fixture()
  fixture.request('moves', 10)
  fixture.request('moves', 1_000_000)
  fixture.request('hints', 1000)
  assert.deepEqual(fixture.order, ['moves', 'moves'])
  fixture.pass(9000)
  assert.equal(fixture.budget.waiting, 1, 'The sender waits until its debt is paid')
  fixture.pass(2000)
  assert.deepEqual(fixture.order, ['moves', 'moves', 'hints'])
})

test('RepairBudget: forfeited tokens delay the next request, and count as time but not as bytes', () => {
  const fixture = new Fixture()
  fixture.budget.forfeit(bytesPerSecond)
  fixture.request('moves', 1000)
  fixture.pass(750)
  assert.deepEqual([fixture.total, fixture.budget.used.moves, fixture.budget.yieldedMs], [0, 0, 1000])
  fixture.pass(100)
  assert.equal(fixture.total, 1000)
})

test('RepairBudget: received responses are charged to the budget', () => {
  const fixture = new Fixture()
  fixture.budget.charge('exchanges', 5 * bytesPerSecond)
  fixture.request('hints', 1)
  fixture.pass(4000)
  assert.equal(fixture.gone.hints, 0)
  fixture.pass(1000)
  assert.equal(fixture.gone.hints, 1)
})

test('RepairBudget: reads of unknown size stay within the rate, although many wait at once', () => {
  const fixture = new Fixture()
  const bytes = 2 * bytesPerSecond
  const running: (() => void)[] = []
  let expired = 0
  for (let count = 0; count < 20; count++)
    fixture.budget.read(
      9000,
      (charge) => running.push(() => charge(bytes)),
      () => expired++,
    )
  fixture.pass(20_000, () => {
    assert.ok(running.length <= 1)
    running.pop()?.()
  })
  assert.deepEqual([fixture.budget.used.reads, expired], [5 * bytes, 15])
})

test('RepairBudget: a read of nothing lets the next one start without a tick', () => {
  const { budget } = new Fixture()
  const running: ((bytes: number) => void)[] = []
  for (let count = 0; count < 3; count++) budget.read(1000, (charge) => running.push(charge), assert.ifError)
  for (let count = 0; count < 3; count++) running.pop()!(0)
  assert.deepEqual([budget.isSpent, budget.used.reads], [false, 0])
})

test('RepairBudget: discounted chunks get four times the default rate, but never more than a configured one', () => {
  const chunkBytes = 2 ** 20
  const mebibytesPerSecond = (rate: number, isDiscounted: boolean): number => {
    const clock = new SimClock()
    const budget = new RepairBudget(clock, rate)
    let arrived = 0
    const fetch = (): void => budget.request('moves', chunkBytes, () => arrived++)
    fetch()
    for (let ms = 0; ms < 100_000; ms++) {
      clock.advance(1)
      budget.tick()
      if (arrived === 0) continue
      arrived--
      if (isDiscounted) budget.discountChunk(chunkBytes)
      fetch()
    }
    return Math.round(budget.used.moves / chunkBytes / 100)
  }
  const rates = [mebibytesPerSecond(0, true), mebibytesPerSecond(0, false), mebibytesPerSecond(32 * chunkBytes, true)]
  assert.deepEqual(rates, [128, 32, 32])
})
