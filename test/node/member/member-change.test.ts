import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { MemberIntent } from '../../../src/cluster/admin-requests.ts'
import { movesLeft } from '../../../src/cluster/topology/moves.ts'
import { isRefusal, type Topology, type TopologyRefusal } from '../../../src/cluster/topology/topology.ts'
import { changeHome, changeMembers } from '../../../src/cluster/topology/transitions.ts'
import { addWaiting, dropWaiting, type JoinChange } from '../../../src/cluster/topology/waiting-nodes.ts'
import { ClusterLimits } from '../../../src/config.ts'
import { homeRefusalOf, memberChangesOf } from '../../../src/node/member/member-change.ts'
import { clusterOf, given, idOf, memberOf, settled } from '../../cluster/topology/topology-fixture.ts'
import { clusterIn } from './site-fixture.ts'

const join = (node: number): JoinChange => ({ type: 'join', ...memberOf(node) })
const idsOf = (nodes: readonly { readonly nodeId: string }[]) => nodes.map(({ nodeId }) => nodeId)
const codeOf = (outcome: Topology | TopologyRefusal): string => (isRefusal(outcome) ? outcome.refused : 'accepted')
const threeWith = (changes: readonly JoinChange[]): Topology =>
  changes.reduce((topology, change) => given(addWaiting(topology, change)), clusterOf(3))

function request(topology: Topology, intent: MemberIntent): Topology | TopologyRefusal {
  const changes = memberChangesOf(topology, intent, { own: memberOf(0), isAlive: () => true })
  return isRefusal(changes) ? changes : changeMembers(topology, changes)
}

test('Waiting nodes move no data, and one change adds or removes several nodes', () => {
  const before = threeWith([3, 4, 5].map(join))
  assert.deepEqual([movesLeft(before), before.members.length], [0, 3])
  assert.equal(codeOf(request(before, { type: 'join', nodeIds: [3, 6].map(idOf) })), 'MEMBER_UNKNOWN')
  const added = given(request(before, { type: 'join', nodeIds: [3, 4].map(idOf) }))
  assert.deepEqual([added.epoch, idsOf(added.waiting)], [before.epoch + 1, [idOf(5)]])
  for (const type of ['leave', 'remove'] as const) {
    const left = given(request(settled(added), { type, nodeIds: [1, 2].map(idOf), force: false }))
    assert.deepEqual(idsOf(settled(left).members), [0, 3, 4].map(idOf))
  }
})

test('A waiting node replaces the member that it asked for, or joins if that member has left', () => {
  const before = threeWith([{ type: 'replace', leaver: idOf(1), joiner: memberOf(3) }])
  for (const topology of [before, settled(given(request(before, { type: 'leave', nodeIds: [idOf(1)] })))]) {
    const after = settled(given(request(topology, { type: 'join', nodeIds: [idOf(3)] })))
    assert.deepEqual(idsOf(after.members), [0, 2, 3].map(idOf))
  }
})

test('The list of waiting nodes is bounded, has no members, and can drop nodes', () => {
  assert.equal(codeOf(addWaiting(clusterOf(3), join(1))), 'MEMBER_EXISTS')
  const full = threeWith(Array.from({ length: ClusterLimits.waitingNodesMax }, (_, index) => join(10 + index)))
  assert.equal(codeOf(addWaiting(full, join(10))), 'NO_CHANGE')
  assert.equal(codeOf(addWaiting(full, join(3))), 'TOO_MANY_WAITING')
  assert.equal(codeOf(dropWaiting(full, [10, 1].map(idOf))), 'MEMBER_UNKNOWN')
  assert.deepEqual(given(dropWaiting(full, [idOf(10)])).waiting, full.waiting.slice(1))
})

test('A new site joins only by its name, with all its waiting nodes and no others', () => {
  const before = threeWith(
    ['west', 'wset', 'west'].map((site, index) => ({ type: 'join', ...memberOf(3 + index), site })),
  )
  assert.match(JSON.stringify(request(before, { type: 'join', nodeIds: [idOf(4)] })), /cluster add --site wset/)
  assert.equal(codeOf(request(before, { type: 'addSite', site: 'north' })), 'BAD_SITE')
  const added = given(request(before, { type: 'addSite', site: 'west' }))
  assert.deepEqual([added.epoch, added.members.length, idsOf(added.waiting)], [before.epoch + 1, 5, [idOf(4)]])
})

test('A site leaves with all its nodes, unless it is unknown, unreachable or the only one', () => {
  const before = clusterIn('east', 'west', 'west')
  const removal = (site: string): MemberIntent => ({ type: 'removeSite', site, force: false })
  const after = settled(given(request(before, removal('west'))))
  assert.deepEqual(idsOf(after.members), [idOf(0)])
  assert.deepEqual(
    ['east', 'west'].map((site) => codeOf(request(after, removal(site)))),
    ['BAD_SITE', 'BAD_SITE'],
  )
  const cutOff = memberChangesOf(before, removal('west'), { own: memberOf(0), isAlive: (nodeId) => nodeId === idOf(0) })
  assert.match(JSON.stringify(cutOff), /FORCE_NEEDED.*--force/)
})

test('The home moves neither from nor to a site that is unreachable, but a move can be taken back', () => {
  const topology = clusterIn('east', 'west', 'north')
  const without = (node: number) => (nodeId: string) => nodeId !== idOf(node)
  const whyNot = (before: Topology, site: string, down: number) => homeRefusalOf(before, site, without(down))?.why
  assert.match(whyNot(topology, 'west', 0)!, /majority .* "east".*remove --site east --force/)
  assert.match(whyNot(topology, 'west', 1)!, /"west" the home: it is unreachable/)
  assert.equal(whyNot(topology, 'west', 2), undefined)
  assert.equal(whyNot(given(changeHome(topology, 'west', false)), 'east', 1), undefined)
  assert.equal(whyNot(settled(given(changeHome(topology, 'east', true))), 'west', 0), undefined)
})
