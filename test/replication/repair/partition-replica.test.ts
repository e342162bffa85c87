import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ReplicaState } from '../../../src/replication/repair/partition-replica.ts'
import { ReplicaRig } from './replica-rig.ts'

const here = ['n0', 'n1', 'n2']
const elsewhere = ['n1', 'n2', 'n3']
const states = ['empty', 'filling', 'whole', 'leaving', 'gone'] as const
const whole = { epoch: 1, isWhole: true }

const steps = {
  'a move to this node': (rig) => {
    rig.assign(elsewhere, 'streaming', here)
    rig.replica.noteDotSet('nothing')
  },
  'becoming a reader': (rig) => rig.assign(here),
  'a move away': (rig) => rig.assign(elsewhere),
  'a hand-over': (rig) => {
    rig.sent.set('n1', 1).set('n2', 1)
    rig.replica.finishHandoff()
  },
  'a drop': (rig) => rig.replica.noteDropped(),
  'data of an earlier run': (rig) => rig.replica.noteDotSet(),
  'a resync': (rig) => {
    rig.isResyncing = true
  },
} satisfies Record<string, (rig: ReplicaRig) => void>

/** Reaches a state by the first steps above. */
function rigIn(state: ReplicaState): ReplicaRig {
  const rig = new ReplicaRig()
  rig.assign(elsewhere)
  for (const step of Object.values(steps).slice(0, states.indexOf(state))) step(rig)
  assert.equal(rig.replica.state, state)
  return rig
}

for (const [step, expected] of [
  ['a move to this node', 'filling filling filling filling filling'],
  ['becoming a reader', 'whole whole whole whole whole'],
  ['a move away', 'empty leaving leaving leaving gone'],
  ['a hand-over', 'empty filling whole gone gone'],
  ['a drop', 'empty filling whole leaving empty'],
  ['data of an earlier run', 'leaving filling whole leaving gone'],
  ['a resync', 'empty filling filling leaving gone'],
] as const) {
  test(`PartitionReplica: the transition from each state after ${step}`, () => {
    const rigs = states.map(rigIn)
    for (const rig of rigs) steps[step](rig)
    assert.equal(rigs.map(({ replica }) => replica.state).join(' '), expected)
  })
}

test('PartitionReplica: hands over only if the shard had a dot set, even before its restart', () => {
  const [never, restarted] = [rigIn('empty'), rigIn('whole')]
  for (const rig of [never, restarted]) {
    rig.replica.invalidateDotSet()
    rig.assign(here)
    rig.assign(elsewhere)
  }
  assert.deepEqual([never.replica.state, restarted.replica.state], ['empty', 'leaving'])
})

test('PartitionReplica: goes only after a majority got its data since it was unassigned', () => {
  const rig = rigIn('whole')
  rig.epoch = 5
  rig.assign(elsewhere)
  rig.sent.set('n1', 5).set('n2', 4)
  assert.ok(!rig.replica.finishHandoff())
  rig.sent.set('n3', 5)
  assert.ok(rig.replica.finishHandoff())
})

test('PartitionReplica: a sole holder starts a dot set over all its data when a node joins', () => {
  const rig = rigIn('empty')
  rig.assign(['n0'])
  assert.equal(rig.replica.initialDotSet, undefined)
  rig.assign(['n0'], 'writeBothReadOld', here)
  assert.equal(rig.replica.initialDotSet, 'all')
})

test('PartitionReplica: a late response of the shard does not end the resync of a newer loss', () => {
  const rig = rigIn('empty')
  rig.isOnResyncList = true
  rig.assign(here)
  rig.replica.noteDotSet('nothing')
  assert.ok(rig.replica.isResyncing)
})

test('PartitionReplica: a resync needs every other replica, since the latest loss and move', () => {
  const rig = rigIn('whole')
  const { replica } = rig
  replica.beginResync(7)
  replica.noteSource(7, 'n1', whole)
  replica.beginResync(8)
  replica.noteSource(7, 'n1', whole)
  replica.noteSource(8, 'n2', whole)
  assert.equal(replica.completedResync, undefined)
  replica.noteSource(8, 'n1', { epoch: 1, isWhole: false })
  assert.equal(replica.completedResync, 8)
  rig.epoch = 2
  rig.assign(here)
  assert.equal(replica.completedResync, undefined)
})

test('PartitionReplica: a resync waits for a removed node that may have the last copy', () => {
  const rig = rigIn('whole')
  rig.alive.delete('n2')
  rig.remove('n2')
  rig.replica.beginResync(7)
  rig.replica.noteSource(7, 'n1', whole)
  assert.equal(rig.replica.completedResync, undefined)
})
