import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Postponed } from '../../../src/replication/coordinator/postponed.ts'
import { retryDelayMs, suspectWaitMs } from '../../../src/replication/quorum.ts'
import { WriteFixture } from './write-fixture.ts'

test('Postponed begins a request once, after the delay, and charges the budget until then', () => {
  const fixture = new WriteFixture()
  const postponed = new Postponed(fixture)
  const chargedAtBegin: number[] = []
  assert.ok(postponed.add(100, fixture.target().deadlineMs, () => chargedAtBegin.push(fixture.budget.bytes)))
  fixture.pass(retryDelayMs - 10, postponed)
  assert.deepEqual([chargedAtBegin, fixture.budget.bytes], [[], 100])
  fixture.pass(1000, postponed)
  assert.deepEqual(chargedAtBegin, [0])
  fixture.assertReleased()
})

test('Postponed refuses a request whose deadline comes first, or that exceeds the budget', () => {
  const fixture = new WriteFixture()
  const postponed = new Postponed(fixture)
  const { deadlineMs } = fixture.target()
  assert.ok(!postponed.add(1, fixture.clock.monotonicMs() + retryDelayMs, assert.fail))
  assert.ok(postponed.add(fixture.budget.bytesMax, deadlineMs, () => {}))
  assert.ok(!postponed.add(1, deadlineMs, assert.fail))
  fixture.pass(1000, postponed)
  fixture.assertReleased()
})

test('Postponed waits for a suspected node only if the request needs it, and only briefly', () => {
  /** Returns how long a quorum request waits while c is suspected. */
  function waitedMs({ down = 'b', returnsAtMs = -1, timeoutMs = 5000, fallbacks = [] as string[] }): number {
    const fixture = new WriteFixture()
    const postponed = new Postponed(fixture)
    fixture.down.add(down)
    fixture.suspects.add('c')
    const needed = { groups: () => fixture.groups, fallbacks: () => fallbacks, level: 'quorum', heldBytes: 9 } as const
    let [passedMs, begun] = [0, 0]
    postponed.whenReachable({ ...needed, deadlineMs: fixture.clock.monotonicMs() + timeoutMs }, () => begun++)
    for (; begun === 0 && passedMs < 5000; passedMs += 10) {
      if (passedMs === returnsAtMs) fixture.suspects.clear()
      fixture.pass(10, postponed)
    }
    fixture.assertReleased()
    return passedMs
  }
  assert.equal(waitedMs({ down: 'elsewhere' }), 0)
  assert.equal(waitedMs({ fallbacks: ['f'] }), 0)
  assert.equal(waitedMs({ returnsAtMs: 2 * retryDelayMs }), 3 * retryDelayMs)
  assert.equal(waitedMs({}), suspectWaitMs - retryDelayMs)
  assert.equal(waitedMs({ timeoutMs: 300 }), 300 - retryDelayMs)
})
