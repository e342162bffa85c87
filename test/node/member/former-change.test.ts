import assert from 'node:assert/strict'
import { test } from 'node:test'
import { forget } from '../../../src/cluster/topology/removals.ts'
import type { Topology } from '../../../src/cluster/topology/topology.ts'
import { changeMembers } from '../../../src/cluster/topology/transitions.ts'
import { formerChangeOf } from '../../../src/node/member/former-change.ts'
import { clusterOf, given, idOf, settled } from '../../cluster/topology/topology-fixture.ts'

test('The removal of a former member warns of old data only if the node is forgotten and runs', () => {
  const nodeId = idOf(3)
  const eviction = { atMs: 1, siteSize: 4, wasJoining: false }
  const evicted = settled(given(changeMembers(clusterOf(4), [{ type: 'leave', nodeId, isDown: true, eviction }])))
  const forgotten = given(forget(evicted, [nodeId]))
  const risksOf = (topology: Topology, isRunning: boolean) =>
    formerChangeOf(topology, { type: 'remove', nodeIds: [nodeId], force: false }, () => isRunning)!.risks.map(
      ({ risk }) => risk,
    )
  assert.deepEqual(risksOf(forgotten, true), ['OLD_DATA'])
  assert.deepEqual([risksOf(forgotten, false), risksOf(evicted, true), risksOf(evicted, false)], [[], [], []])
})
