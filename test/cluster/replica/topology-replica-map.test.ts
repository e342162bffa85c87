import assert from 'node:assert/strict'
import { test } from 'node:test'
import { TopologyReplicaMap } from '../../../src/cluster/replica/topology-replica-map.ts'
import { changeMembers, create, type MemberChange } from '../../../src/cluster/topology/transitions.ts'
import { afterTransition, clusterId, given, idOf, memberOf, settled } from '../../cluster/topology/topology-fixture.ts'

test('TopologyReplicaMap: partitions with the same readers share one array', () => {
  const first = given(create({ clusterId, member: memberOf(0), partitions: 64 }))
  const joins = [1, 2, 3].map((node): MemberChange => ({ type: 'join', ...memberOf(node) }))
  const topology = settled(afterTransition(first, (before) => changeMembers(before, joins)))
  const peers = { isAlive: () => true, isSuspect: () => false, isGone: () => false }
  const replicaMap = new TopologyReplicaMap(topology, idOf(0), peers, () => 'normal')
  const readers = topology.partitions.map((_, partition) => replicaMap.readersOf(partition, 'site'))
  const distinct = new Set(readers.map((nodes) => nodes.join())).size
  assert.ok(distinct > 1 && distinct < readers.length, `${distinct} sets of readers`)
  assert.equal(new Set(readers).size, distinct)
})
