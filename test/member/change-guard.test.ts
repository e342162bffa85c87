import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { MonotonicMs } from '../../src/base/ids.ts'
import { ChangeGuard } from '../../src/member/change-guard.ts'
import { clusterOf, idOf } from '../cluster/topology/topology-fixture.ts'

const topology = clusterOf(3)

function guardOf(barred: readonly number[], down: readonly number[]) {
  const state = { nowMs: 0, isProposed: false }
  const change = (): void => {
    state.isProposed = true
  }
  const guard = new ChangeGuard({
    clock: { monotonicMs: () => state.nowMs as MonotonicMs },
    topologyLog: { topology, barred: barred.map(idOf), change },
    topology: () => topology,
    isAlive: (nodeId) => !down.map(idOf).includes(nodeId),
    store: { stuckMs: 0 },
    slowNodes: { hasHealthyPeer: true },
  })
  return { guard, state }
}

test('ChangeGuard waits for barred voters only while all members are up, and for ten seconds', () => {
  const cases = [
    { barred: [], down: [1, 2], afterMs: 60_000, isProposed: true },
    { barred: [1], down: [], afterMs: 60_000, isProposed: true },
    { barred: [1, 2], down: [], afterMs: 9_999, isProposed: true },
    { barred: [1, 2], down: [], afterMs: 10_000, isProposed: false },
    { barred: [1], down: [2], afterMs: 0, isProposed: false },
  ]
  for (const each of cases) {
    const { guard, state } = guardOf(each.barred, each.down)
    guard.tick(0)
    state.nowMs = each.afterMs
    const outcomes: string[] = []
    guard.propose(
      (before) => before,
      ({ type }) => outcomes.push(type),
    )
    assert.equal(state.isProposed, each.isProposed, JSON.stringify(each))
    assert.deepEqual(outcomes, each.isProposed ? [] : ['failed'])
  }
})

test('ChangeGuard aborts a change after a second without a majority of the voters', () => {
  const cases = [
    { down: [1], afterMs: 5_000, aborts: false },
    { down: [1, 2], afterMs: 999, aborts: false },
    { down: [1, 2], afterMs: 1_000, aborts: true },
  ]
  for (const each of cases) {
    const { guard, state } = guardOf([], each.down)
    const abortReason = guard.newAbortReason()
    state.nowMs = each.afterMs
    assert.equal(abortReason() !== undefined, each.aborts, JSON.stringify(each))
  }
})
