import assert from 'node:assert/strict'
import { test } from 'node:test'
import { cancelEviction, rejoin } from '../../../src/cluster/topology/evictions.ts'
import { standingOf } from '../../../src/cluster/topology/former-members.ts'
import { forget, removeFormer } from '../../../src/cluster/topology/removals.ts'
import type { Topology } from '../../../src/cluster/topology/topology.ts'
import { changeMembers, forceRemove, type MemberChange } from '../../../src/cluster/topology/transitions.ts'
import { awaitingReplacement, intendedSizeOf } from '../../../src/cluster/topology/unreplaced-nodes.ts'
import { lowerLimits } from '../../support/limits.ts'
import { clusterOf, given, idOf, joinOf, memberOf, settled } from './topology-fixture.ts'

const begin = (topology: Topology, ...changes: MemberChange[]): Topology => given(changeMembers(topology, changes))
const change = (topology: Topology, ...changes: MemberChange[]): Topology => settled(begin(topology, ...changes))
const leaveOf = (node: number) => ({ type: 'leave', nodeId: idOf(node), isDown: true }) as const
const evictionOf = (node: number, siteSize: number, wasJoining = false) => ({
  ...leaveOf(node),
  eviction: { atMs: 1, siteSize, wasJoining },
})
const twoOfSixEvicted = (): Topology => change(clusterOf(6), evictionOf(4, 6), evictionOf(5, 6))

function assertLacks(topology: Topology, ...nodes: number[]): void {
  assert.deepEqual(
    awaitingReplacement(topology).map(({ nodeId }) => nodeId),
    nodes.map((node) => idOf(node)),
  )
}

test('Unreplaced nodes: a node is listed after its rebuild, also once it is forgotten, until it is removed', () => {
  const rebuilding = begin(clusterOf(4), evictionOf(3, 4))
  assertLacks(rebuilding)
  const forgotten = given(forget(settled(rebuilding), [idOf(3)]))
  assert.equal(standingOf(forgotten, idOf(3)), 'unknown')
  for (const topology of [settled(rebuilding), forgotten]) {
    assertLacks(topology, 3)
    assertLacks(given(removeFormer(topology, [idOf(3)], () => false)))
  }
  for (const ended of [
    begin(rebuilding, leaveOf(3)),
    forceRemove(rebuilding, idOf(3)),
    cancelEviction(rebuilding, idOf(3)),
  ])
    assert.deepEqual(given(ended).unreplaced, [])
})

test('Unreplaced nodes: each node that joins takes one place, unless it dies halfway', () => {
  const joining = begin(twoOfSixEvicted(), joinOf(6))
  assertLacks(joining, 5)
  assertLacks(settled(joining), 5)
  assertLacks(change(joining, evictionOf(6, 6, true)), 4, 5)
  assertLacks(settled(given(rejoin(twoOfSixEvicted(), memberOf(5), 0))), 4)
})

test('Unreplaced nodes: a node that joined before the eviction counts, but only once', () => {
  assertLacks(change(change(clusterOf(3), joinOf(3)), evictionOf(2, 3)))
  const short = change(clusterOf(5), evictionOf(4, 5))
  assertLacks(change(change(short, joinOf(5)), evictionOf(3, intendedSizeOf(short, 'default'))), 3)
})

test('Unreplaced nodes: the replacement of another member takes no place', () => {
  const replace = { type: 'replace', leaver: idOf(3), isDown: true, joiner: memberOf(6) } as const
  assertLacks(change(twoOfSixEvicted(), replace), 4, 5)
  assertLacks(change(twoOfSixEvicted(), { ...replace, eviction: evictionOf(3, 6).eviction }), 4, 5)
})

test('Unreplaced nodes: only a node of the same site counts, and a removed site lacks none', () => {
  const west = [3, 4, 5, 6].map((node) => ({ ...joinOf(node), site: 'west' }))
  const short = change(change(clusterOf(3), ...west), evictionOf(6, 4))
  assertLacks(change(short, joinOf(7)), 6)
  assertLacks(change(short, ...[3, 4, 5].map((node) => ({ ...leaveOf(node), isDown: false }))))
})

test('Unreplaced nodes: the list is bounded', () => {
  using _ = lowerLimits({ evictedNodesMax: 1 })
  assertLacks(twoOfSixEvicted(), 5)
})

test('Unreplaced nodes: a node that replaces a joining one takes the place that this was about to take', () => {
  const replaceOf = (leaver: number, joiner: number) =>
    ({ type: 'replace', leaver: idOf(leaver), isDown: true, joiner: memberOf(joiner) }) as const
  const replacing = begin(clusterOf(3), { ...replaceOf(2, 6), eviction: evictionOf(2, 3).eviction })
  const again = { ...replaceOf(6, 7), eviction: evictionOf(6, 3, true).eviction }
  assertLacks(change(replacing, again))
  assertLacks(change(begin(twoOfSixEvicted(), joinOf(6)), again), 5)
})

test('Unreplaced nodes: a node takes the place of its name, also if an operator lets it replace a joining one', () => {
  const named = change(clusterOf(4), { type: 'adjust', nodeId: idOf(3), name: 'db3' })
  const joining = begin(change(named, evictionOf(3, 4)), { type: 'join', ...memberOf(4), name: 'db3' })
  const joiner = { ...memberOf(5), name: 'db3' }
  assertLacks(change(joining, { type: 'replace', leaver: idOf(4), isDown: true, joiner }))
})
