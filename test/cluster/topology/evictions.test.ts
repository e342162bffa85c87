import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Forgetter } from '../../../src/cluster/healing/forgetter.ts'
import { cancelEviction, rejoin, successorOf } from '../../../src/cluster/topology/evictions.ts'
import { standingOf } from '../../../src/cluster/topology/former-members.ts'
import { advanceMoves, beginMoves, missingOf, stageOfMoves } from '../../../src/cluster/topology/moves.ts'
import { removeFormer } from '../../../src/cluster/topology/removals.ts'
import { siteLookupOf } from '../../../src/cluster/topology/sites.ts'
import { isRefusal, type Topology, type TopologyRefusal } from '../../../src/cluster/topology/topology.ts'
import { decodeTopology, encodeTopology } from '../../../src/cluster/topology/topology-codec.ts'
import {
  changeHealAfter,
  changeMembers,
  finishUnblocked,
  forceRemove,
} from '../../../src/cluster/topology/transitions.ts'
import { ClusterLimits } from '../../../src/config.ts'
import { lowerLimits } from '../../support/limits.ts'
import { clusterOf, given, idOf, joinOf, memberOf, settled } from './topology-fixture.ts'

const codeOf = (outcome: Topology | TopologyRefusal): string => (isRefusal(outcome) ? outcome.refused : 'accepted')

function evict(topology: Topology, node: number, wasJoining = false): Topology {
  const eviction = { atMs: 1000, siteSize: 4, wasJoining }
  return given(changeMembers(topology, [{ type: 'leave', nodeId: idOf(node), isDown: true, eviction }]))
}
const stateOf = ({ members }: Topology, node: number): string | undefined =>
  members.find(({ nodeId }) => nodeId === idOf(node))?.state

test('Evictions: a node rejoins with its zone and weight, unless its name was taken', () => {
  const weighted = given(changeMembers(clusterOf(4), [{ type: 'adjust', nodeId: idOf(3), weight: 2, zone: 'z' }]))
  const left = settled(evict(settled(weighted), 3))
  assert.deepEqual(decodeTopology(encodeTopology(left)), left)
  const self = { nodeId: idOf(3), address: 'elsewhere:1' }
  const back = given(rejoin(left, self, 0))
  const { weight, zone, address, state } = back.members.at(-1)!
  assert.deepEqual([weight, zone, address, state, back.evicted], [2, 'z', 'elsewhere:1', 'joining', []])
  const named = given(changeMembers(left, [{ type: 'adjust', nodeId: idOf(0), name: 'db' }]))
  const [db, endMs] = [{ ...self, name: 'db' }, 1000 + ClusterLimits.rejoinMsMax]
  assert.equal(successorOf(named, db)?.nodeId, idOf(0))
  assert.equal(codeOf(rejoin(named, db, endMs - 1)), 'NO_CHANGE')
  const removed = given(rejoin(named, db, endMs))
  assert.deepEqual([standingOf(removed, idOf(3)), successorOf(removed, db)], ['removed', undefined])
  // A pod may get the former address of a member that is down.
  assert.equal(standingOf(given(rejoin(left, { ...self, address: memberOf(0).address }, 0)), idOf(3)), 'member')
})

test('Evictions: a cancelled one restores the state of the member', () => {
  assert.equal(stateOf(given(cancelEviction(evict(clusterOf(4), 3), idOf(3))), 3), 'normal')
  const joining = given(changeMembers(clusterOf(3), [joinOf(3)]))
  assert.equal(stateOf(given(cancelEviction(evict(joining, 3, true), idOf(3))), 3), 'joining')
})

test('Evictions: what an operator removes stays removed, at any stage', () => {
  const leaving = evict(clusterOf(4), 3)
  const removed = given(changeMembers(leaving, [{ type: 'leave', nodeId: idOf(3), isDown: true }]))
  assert.equal(codeOf(cancelEviction(removed, idOf(3))), 'NO_CHANGE')
  const afterRebuild = removeFormer(settled(leaving), [idOf(3)], () => true)
  for (const after of [settled(removed), forceRemove(leaving, idOf(3)), afterRebuild]) {
    assert.equal(standingOf(given(after), idOf(3)), 'removed')
    assert.equal(codeOf(rejoin(given(after), memberOf(3), 0)), 'NO_CHANGE')
  }
})

test('Evictions: a member that returns does not bring back a site that an operator has removed', () => {
  const west = [3, 4, 5, 6].map((node) => ({ ...joinOf(node), site: 'west' }))
  const leaving = evict(settled(given(changeMembers(clusterOf(3), west))), 6)
  const leaves = [3, 4, 5].map((node) => ({ type: 'leave', nodeId: idOf(node) }) as const)
  const removed = given(changeMembers(leaving, leaves))
  assert.equal(codeOf(cancelEviction(removed, idOf(6))), 'NO_CHANGE')
  assert.equal(standingOf(given(rejoin(settled(removed), memberOf(6), 0)), idOf(6)), 'removed')
})

test('Evictions: a node is forgotten after a day unless it is back, or when the list is full', () => {
  const left = settled(evict(clusterOf(5), 4))
  const endMs = 1000 + ClusterLimits.rejoinMsMax
  const next = (nowMs: number, isAlive: boolean) =>
    new Forgetter({ isAlive: () => isAlive, isSuspect: () => false }, undefined).next(left, nowMs, true)
  assert.equal(codeOf(next(endMs - 1, false)), 'NO_CHANGE')
  assert.equal(codeOf(next(endMs, true)), 'NO_CHANGE')
  assert.equal(standingOf(given(next(endMs, false)), idOf(4)), 'unknown')
  using _ = lowerLimits({ evictedNodesMax: 1 })
  const full = settled(evict(left, 3))
  assert.deepEqual([standingOf(full, idOf(3)), standingOf(full, idOf(4))], ['evicted', 'unknown'])
})

test('finishUnblocked: a new node finishes joining, although two dead members share partitions', () => {
  const isAlive = (nodeId: string): boolean => ![idOf(3), idOf(4), idOf(6)].includes(nodeId)
  let topology = given(changeMembers(evict(evict(clusterOf(5, 64), 3), 4), [joinOf(5), joinOf(6)]))
  const siteOf = siteLookupOf(topology)
  topology = given(beginMoves(topology, 64, (partition) => missingOf(partition, isAlive, siteOf).length === 0))
  assert.equal(codeOf(finishUnblocked(topology, isAlive)), 'MOVES_UNDER_WAY')
  while (topology.wave !== 0)
    topology = given(advanceMoves(topology, { wave: topology.wave, from: stageOfMoves(topology) }))
  const after = given(finishUnblocked(topology, isAlive))
  assert.deepEqual(
    [3, 4, 5, 6].map((node) => stateOf(after, node)),
    ['leaving', 'leaving', 'normal', 'joining'],
  )
  assert.equal(codeOf(finishUnblocked(after, isAlive)), 'NOTHING_TO_FINISH')
})

test('changeHealAfter: takes 0 and the times within the limits', () => {
  const { healAfterMsMin: least, healAfterMsMax: most } = ClusterLimits
  for (const ms of [0, least, most]) assert.equal(given(changeHealAfter(clusterOf(1), ms)).healAfterMs, ms)
  for (const ms of [least - 1, most + 1, least + 0.5])
    assert.equal(codeOf(changeHealAfter(clusterOf(1), ms)), 'BAD_HEAL_AFTER')
})
