import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ReplicaState } from '../../../src/cluster/repair/partition-replica.ts'
import { ReplicaFixture } from './replica-fixture.ts'

const here = ['n0', 'n1', 'n2']
const elsewhere = ['n1', 'n2', 'n3']
const states = ['empty', 'filling', 'complete', 'leaving', 'gone'] as const
const complete = { epoch: 1, isComplete: true }

const steps = {
  'a move to this node': (fixture) => {
    fixture.assign(elsewhere, 'streaming', here)
    fixture.replica.recordDotSet('nothing')
  },
  'becoming a reader': (fixture) => fixture.assign(here),
  'a move away': (fixture) => fixture.assign(elsewhere),
  'a hand-over': (fixture) => {
    fixture.sent.set('n1', 1).set('n2', 1)
    fixture.replica.finishHandoff()
  },
  'a drop': (fixture) => fixture.replica.onDropped(),
  'data of an earlier run': (fixture) => fixture.replica.recordDotSet(),
  'a resync': (fixture) => {
    fixture.isResyncing = true
  },
} satisfies Record<string, (fixture: ReplicaFixture) => void>

/** Reaches a state by the first steps above. */
function fixtureIn(state: ReplicaState): ReplicaFixture {
  const fixture = new ReplicaFixture()
  fixture.assign(elsewhere)
  for (const step of Object.values(steps).slice(0, states.indexOf(state))) step(fixture)
  assert.equal(fixture.replica.state, state)
  return fixture
}

for (const [step, expected] of [
  ['a move to this node', 'filling filling filling filling filling'],
  ['becoming a reader', 'complete complete complete complete complete'],
  ['a move away', 'empty leaving leaving leaving gone'],
  ['a hand-over', 'empty filling complete gone gone'],
  ['a drop', 'empty filling complete leaving empty'],
  ['data of an earlier run', 'leaving filling complete leaving gone'],
  ['a resync', 'empty filling filling leaving gone'],
] as const) {
  test(`PartitionReplica: the transition from each state after ${step}`, () => {
    const fixtures = states.map(fixtureIn)
    for (const fixture of fixtures) steps[step](fixture)
    assert.equal(fixtures.map(({ replica }) => replica.state).join(' '), expected)
  })
}

test('PartitionReplica: hands over only if the shard had a dot set, even before its restart', () => {
  const [never, restarted] = [fixtureIn('empty'), fixtureIn('complete')]
  for (const fixture of [never, restarted]) {
    fixture.replica.invalidateDotSet()
    fixture.assign(here)
    fixture.assign(elsewhere)
  }
  assert.deepEqual([never.replica.state, restarted.replica.state], ['empty', 'leaving'])
})

test('PartitionReplica: goes only after a majority got its data since it was unassigned', () => {
  const fixture = fixtureIn('complete')
  fixture.epoch = 5
  fixture.assign(elsewhere)
  fixture.sent.set('n1', 5).set('n2', 4)
  assert.ok(!fixture.replica.finishHandoff())
  fixture.sent.set('n3', 5)
  assert.ok(fixture.replica.finishHandoff())
})

test('PartitionReplica: exchanges during a clean-up count as a hand-over only if the replica was leaving then', () => {
  const isHandedOver = (old: string[], added: string[]): boolean => {
    const fixture = fixtureIn('complete')
    fixture.epoch = 5
    fixture.assign(old, 'cleanUp', added)
    fixture.sent.set('n1', 5).set('n2', 5)
    // The node is cut off, and evicted. Its next topology is much later.
    fixture.epoch = 15
    fixture.assign(elsewhere)
    return fixture.replica.finishHandoff()
  }
  assert.equal(isHandedOver(here, elsewhere), true)
  assert.equal(isHandedOver(elsewhere, here), false)
  assert.equal(isHandedOver([...here, 'n3'], here), false)
})

test('PartitionReplica: a sole holder starts a dot set over all its data when a node joins', () => {
  const fixture = fixtureIn('empty')
  fixture.assign(['n0'])
  assert.equal(fixture.replica.initialDotSet, undefined)
  fixture.assign(['n0'], 'writeBothReadOld', here)
  assert.equal(fixture.replica.initialDotSet, 'all')
})

test('PartitionReplica: a late response of the shard does not end the resync of a newer loss', () => {
  const fixture = fixtureIn('empty')
  fixture.isOnResyncList = true
  fixture.assign(here)
  fixture.replica.recordDotSet('nothing')
  assert.ok(fixture.replica.isResyncing)
})

test('PartitionReplica: a resync needs every other replica, since the latest loss and move', () => {
  const fixture = fixtureIn('complete')
  const { replica } = fixture
  replica.beginResync(7)
  replica.recordSource(7, 'n1', complete)
  replica.beginResync(8)
  replica.recordSource(7, 'n1', complete)
  replica.recordSource(8, 'n2', complete)
  assert.equal(replica.completedResync, undefined)
  replica.recordSource(8, 'n1', { epoch: 1, isComplete: false })
  assert.equal(replica.completedResync, 8)
  fixture.epoch = 2
  fixture.assign(here)
  assert.equal(replica.completedResync, undefined)
})

test('PartitionReplica: a resync waits for a removed node that may have the last copy', () => {
  const fixture = fixtureIn('complete')
  fixture.alive.delete('n2')
  fixture.remove('n2')
  fixture.replica.beginResync(7)
  fixture.replica.recordSource(7, 'n1', complete)
  assert.equal(fixture.replica.completedResync, undefined)
})

test('PartitionReplica: unreadable tables outlast an eviction, but not a removal by an operator', () => {
  const [evicted, removed] = [fixtureIn('complete'), fixtureIn('complete')]
  evicted.remove('n2', { atMs: 1, siteSize: 4, wasJoining: false })
  removed.remove('n2')
  for (const { alive } of [evicted, removed]) alive.delete('n2')
  assert.deepEqual([evicted.replica.mayDiscard, removed.replica.mayDiscard], [false, true])
})
