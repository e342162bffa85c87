/** Checks which nodes a move waits for, and what work each of them has. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  beginMoves,
  blockedMovesOf,
  isRebuild,
  type MoveProgress,
  missingOf,
  movesLeft,
  stageOfMoves,
  waitsOf,
  workOf,
} from '../../../src/cluster/topology/moves.ts'
import type { PartitionState, Stage, Topology } from '../../../src/cluster/topology/topology.ts'
import { changeMembers } from '../../../src/cluster/topology/transitions.ts'
import { afterTransition, clusterOf, idOf, joinOf, nextMove } from './topology-fixture.ts'

function movingAt(stage: Stage): Topology {
  const planned = afterTransition(clusterOf(3), (before) => changeMembers(before, [joinOf(3)]))
  let present = afterTransition(planned, (before) => beginMoves(before))
  while (stageOfMoves(present) !== stage) present = afterTransition(present, nextMove(present)!)
  return present
}

const everybody = [0, 1, 2, 3].map(idOf)
const reportedBy = (epoch: number, isDone: boolean, nodes = everybody): ReadonlyMap<string, MoveProgress> =>
  new Map(nodes.map((nodeId) => [nodeId, { epoch, isDone, hasCopiedMuch: false, lacksSpace: false }]))
const isUp = (): boolean => true

test('waitsOf() lists nodes with an old epoch, then nodes that lack data', () => {
  const streaming = movingAt('streaming')
  const { epoch } = streaming
  assert.deepEqual(waitsOf(streaming, reportedBy(epoch - 1, true), isUp).toSorted(), [0, 1, 2, 3].map(idOf).toSorted())
  assert.deepEqual(waitsOf(streaming, reportedBy(epoch, false), isUp), [idOf(3)])
  assert.deepEqual(waitsOf(streaming, reportedBy(epoch, true), isUp), [])
  assert.deepEqual(waitsOf(clusterOf(3), new Map(), isUp), [])
})

test('waitsOf() lists an unreachable node only if the move needs it', () => {
  const streaming = movingAt('streaming')
  const reported = reportedBy(streaming.epoch, true)
  const without =
    (...nodes: number[]) =>
    (nodeId: string): boolean =>
      !nodes.map(idOf).includes(nodeId)
  assert.deepEqual(waitsOf(streaming, reported, without(3)), [idOf(3)])
  assert.deepEqual(
    waitsOf(streaming, reported, without(1)),
    [],
    'The move does not wait, since the other replicas are a majority',
  )
  assert.equal(waitsOf(streaming, reported, without(1, 2)).length, 2)
})

test('blockedMovesOf() lists the down nodes that block moves, and suggests a remedy', () => {
  const leaving = afterTransition(clusterOf(4), (before) => changeMembers(before, [{ type: 'leave', nodeId: idOf(1) }]))
  const without =
    (...nodes: number[]) =>
    (nodeId: string): boolean =>
      !nodes.map(idOf).includes(nodeId)
  assert.equal(blockedMovesOf(leaving, without(1)), undefined, 'The other replicas have all data of the leaving node')
  const blocked = blockedMovesOf(leaving, without(1, 2))
  assert.deepEqual(blocked?.nodes, [idOf(1), idOf(2)])
  assert.ok(blocked.partitions > 0 && blocked.partitions <= movesLeft(leaving))
  assert.match(blocked.why, new RegExp(`${idOf(1)} and ${idOf(2)} are down.*start them, or see "sunwise status"`))
  assert.equal(blockedMovesOf(clusterOf(4), without(1, 2)), undefined, 'A cluster without moves is not blocked')
})

const moving = (stage: PartitionState['stage']): PartitionState => ({
  stage,
  old: ['a', 'b', 'c'],
  new: ['a', 'b', 'd'],
  since: 3,
  minEpoch: 2,
})

const oneSite = (): string => 'default'

test('workOf(): a new replica compares its data with a majority of the old replicas', () => {
  assert.deepEqual(workOf(moving('streaming'), 'd', oneSite), [{ others: ['a', 'b', 'c'], needed: 2 }])
  for (const nodeId of ['a', 'b', 'c']) assert.deepEqual(workOf(moving('streaming'), nodeId, oneSite), [])
})

test('workOf(): if a list gets shorter, the remaining replicas catch up with a majority', () => {
  assert.deepEqual(workOf({ ...moving('streaming'), new: ['a'] }, 'a', oneSite), [{ others: ['b', 'c'], needed: 1 }])
})

test('workOf(): a removed replica hands its data to a majority of the new replicas', () => {
  assert.deepEqual(workOf(moving('cleanUp'), 'c', oneSite), [{ others: ['a', 'b', 'd'], needed: 2 }])
  for (const nodeId of ['a', 'b', 'd']) assert.deepEqual(workOf(moving('cleanUp'), nodeId, oneSite), [])
})

test('missingOf() lists an unreachable node only if a moving partition has no majority without it', () => {
  const without =
    (...silent: string[]) =>
    (nodeId: string): boolean =>
      !silent.includes(nodeId)
  const planned = moving('stable')
  assert.deepEqual(missingOf(planned, without('c'), oneSite), [])
  assert.deepEqual(missingOf(planned, without('b', 'c'), oneSite), ['b', 'c'])
  assert.deepEqual(missingOf(planned, without('d'), oneSite), ['d'], 'The move needs the new replica')
  const swapped: PartitionState = { ...planned, new: ['b', 'a', 'c'] }
  assert.deepEqual(missingOf(swapped, without('a', 'b'), oneSite), [], 'Reordering replicas moves no data')
  const single: PartitionState = { ...planned, old: ['a'], new: ['b'] }
  assert.deepEqual(missingOf(single, without('a'), oneSite), ['a'])
  assert.deepEqual(missingOf({ ...single, stage: 'writeBothReadNew' }, without('a'), oneSite), ['a'])
  assert.deepEqual(
    missingOf({ ...single, stage: 'cleanUp' }, without('a'), oneSite),
    [],
    'The old replica is no longer read',
  )
})

test('A move is a rebuild if its site lacks a live copy', () => {
  // Each letter is a node. X is down, and the small letters are in a second site.
  const siteOf = (node: string): string => (node < 'a' ? 'first' : 'second')
  const rebuilds = ['ABX ABD', 'AB ABD', 'ABCab ABCabd']
  const others = ['ABC ABD', 'ABX AB', 'ABC ABCabc', 'ABXabc ABXabd']
  const found = [...rebuilds, ...others].filter((move) => {
    const [old, added] = move.split(' ').map((nodes) => [...nodes])
    const state = { stage: 'streaming', old: old!, new: added!, since: 1, minEpoch: 1 } as const
    return isRebuild(state, (node) => node !== 'X', siteOf)
  })
  assert.deepEqual(found, rebuilds)
})
