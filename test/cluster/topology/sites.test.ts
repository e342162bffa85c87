import assert from 'node:assert/strict'
import { test } from 'node:test'
import { forceRisks, planOf } from '../../../src/cluster/topology/change-plan.ts'
import { missingOf, workOf } from '../../../src/cluster/topology/moves.ts'
import { ackGroups, readGroups } from '../../../src/cluster/topology/replica-sets.ts'
import { everySite, type Scope, siteLookupOf, strongScope } from '../../../src/cluster/topology/sites.ts'
import { isRefusal, type PartitionState, type Stage, type Topology } from '../../../src/cluster/topology/topology.ts'
import {
  applyDelta,
  decodeTopology,
  digestOf,
  encodeDelta,
  encodeTopology,
} from '../../../src/cluster/topology/topology-codec.ts'
import {
  changeHome,
  changeMembers,
  changeReplicationFactor,
  create,
  forceRemove,
  type MemberChange,
} from '../../../src/cluster/topology/transitions.ts'
import { afterTransition, clusterId, given, idOf, memberOf, settled } from './topology-fixture.ts'

const names = ['east', 'west', 'north', 'south', 'up', 'down']

/** Returns a cluster at rest, with these numbers of nodes in its sites. */
function inSites(...sizes: readonly number[]): Topology {
  const sites = sizes.flatMap((size, index) => new Array<string>(size).fill(names[index]!))
  const first = given(create({ clusterId, member: { ...memberOf(0), site: 'east' }, partitions: 16 }))
  const joins = sites.map((site, node): MemberChange => ({ type: 'join', ...memberOf(node), site })).slice(1)
  return settled(afterTransition(first, (before) => changeMembers(before, joins)))
}

const initialsOf = (topology: Topology, nodeIds: readonly string[]): string =>
  nodeIds.map((nodeId) => siteLookupOf(topology)(nodeId)[0]).join('')
const layoutsOf = (topology: Topology): string[] => [
  ...new Set(topology.partitions.map(({ old }) => initialsOf(topology, old))),
]
const nodesIn = ({ members }: Topology, site: string): string[] =>
  members.flatMap((member) => (member.site === site ? member.nodeId : []))
const codeOf = (outcome: object): unknown => isRefusal(outcome) && outcome.refused

/** Nodes a to d are in the site east, and w to z in west. */
const siteOf = (node: string): string => (node < 'w' ? 'east' : 'west')
const at = (stage: Stage, old: string, added: string): PartitionState => ({
  stage,
  old: [...old],
  new: [...added],
  since: 2,
  minEpoch: 1,
})
const west: Scope = { kind: 'site', site: 'west' }
const textOf = (groups: readonly (readonly string[])[]): string => groups.map((group) => group.join('')).join(' ')

test('Each site gets its own replicas of every partition, the home first', () => {
  const topology = inSites(4, 3, 1)
  assert.deepEqual(layoutsOf(topology), ['eeenwww'])
  assert.deepEqual(layoutsOf(settled(afterTransition(topology, (before) => changeHome(before, 'west', false)))), [
    'wwweeen',
  ])
})

test('A change of members in one site moves nothing in another, and does not need it', () => {
  const before = inSites(3, 3)
  const after = given(changeMembers(before, [{ type: 'join', ...memberOf(9), site: 'west' }]))
  const isResponsive = (nodeId: string): boolean => !nodesIn(before, 'east').includes(nodeId)
  assert.ok(after.partitions.some((partition) => partition.new.includes(idOf(9))))
  for (const partition of after.partitions) {
    assert.deepEqual(partition.new.slice(0, 3), partition.old.slice(0, 3))
    assert.deepEqual(missingOf(partition, isResponsive, siteLookupOf(after)), [])
  }
})

test('Of two sites the home has most voters, and of three none has', () => {
  const votersIn = (...sizes: readonly number[]): string => {
    const topology = inSites(...sizes)
    return initialsOf(topology, topology.voters)
  }
  assert.deepEqual(
    [votersIn(3, 3), votersIn(2, 3), votersIn(1, 3), votersIn(3, 3, 1), votersIn(1, 1, 3)],
    ['ewewe', 'ewe', 'e', 'enwew', 'enw'],
  )
})

test('A site that comes reads the home until its own replicas are filled, and one that goes hands over to it', () => {
  const rows = (old: string, added: string): string[] =>
    (['stable', 'streaming', 'writeBothReadNew', 'cleanUp'] as const).map((stage) => {
      const partition = at(stage, old, added)
      return `${textOf(readGroups(partition, west, siteOf))} / ${textOf(ackGroups(partition, west, siteOf))}`
    })
  assert.deepEqual(rows('abc', 'abcxyz'), ['abc / abc', 'abc / abc xyz', 'xyz / abc xyz', 'xyz / xyz'])
  assert.deepEqual(rows('abcxyz', 'abc'), ['xyz / xyz', 'xyz / xyz abc', 'abc / xyz abc', 'abc / abc'])
  assert.deepEqual(workOf(at('streaming', 'abc', 'abcxyz'), 'x', siteOf), [{ others: [...'abc'], needed: 2 }])
  assert.deepEqual(workOf(at('streaming', 'abcxyz', 'abc'), 'a', siteOf), [{ others: [...'xyz'], needed: 2 }])
})

test('While the home moves, strong writes need both majorities, and the new home catches up with the old', () => {
  const moving = at('streaming', 'abcxyz', 'xyzabc')
  assert.deepEqual(
    [strongScope, everySite, west].map((scope) => textOf(ackGroups(moving, scope, siteOf))),
    ['abc xyz', 'abc xyz', 'xyz'],
  )
  assert.deepEqual(
    [workOf(moving, 'x', siteOf), workOf(moving, 'a', siteOf)],
    [[{ others: [...'abc'], needed: 2 }], []],
  )
  assert.equal(textOf(ackGroups({ ...moving, newSpans: true }, strongScope, siteOf)), 'abc xyzabc')
})

test('changeHome() refuses an unknown site, and spanning if one site has half of the replicas', () => {
  assert.equal(codeOf(changeHome(inSites(3, 3), 'north', false)), 'BAD_SITE')
  assert.equal(codeOf(changeHome(inSites(3, 3), 'east', false)), 'NO_CHANGE')
  for (const sizes of [
    [3, 3],
    [3, 2, 1],
  ])
    assert.equal(codeOf(changeHome(inSites(...sizes), 'east', true)), 'BAD_SITE')
})

test('Spanning is a move whose every epoch can be encoded, and it ends with the third site', () => {
  let before = inSites(3, 3, 1)
  const check = (after: Topology): void => {
    assert.deepEqual(decodeTopology(encodeTopology(after)), after)
    const delta = encodeDelta(before, digestOf(before), after, digestOf(after))
    assert.deepEqual(applyDelta(before, digestOf(before), delta), after)
    before = after
  }
  const spanning = settled(
    afterTransition(before, (each) => changeHome(each, 'east', true)),
    check,
  )
  assert.ok(spanning.partitions.every(({ oldSpans, newSpans }) => oldSpans && newSpans))
  const leave: MemberChange[] = [{ type: 'leave', nodeId: nodesIn(spanning, 'north')[0]! }]
  const plan = planOf(spanning, leave, () => true)
  assert.deepEqual(!isRefusal(plan) && plan.risks.map(({ risk }) => risk), ['SPAN_ENDS'])
  const two = settled(
    afterTransition(spanning, (each) => changeMembers(each, leave)),
    check,
  )
  assert.deepEqual([two.spans, two.partitions.some(({ oldSpans }) => oldSpans)], [false, false])
})

test('All sites together have at most 15 replicas, and a replacement stays in its site', () => {
  const five = inSites(1, 1, 1, 1, 1)
  assert.equal(codeOf(changeMembers(five, [{ type: 'join', ...memberOf(9), site: 'down' }])), 'BAD_SITE')
  assert.equal(codeOf(changeReplicationFactor(five, 4)), 'BAD_REPLICATION_FACTOR')
  const joiner = { ...memberOf(9), site: 'west' }
  assert.equal(codeOf(changeMembers(five, [{ type: 'replace', leaver: idOf(0), joiner }])), 'BAD_SITE')
})

test('forceRemove() takes a whole site in one epoch, and moves the home if that goes', () => {
  const before = inSites(3, 3, 3)
  const after = given(forceRemove(before, ...nodesIn(before, 'east')))
  assert.deepEqual([after.epoch, after.home, layoutsOf(after)], [before.epoch + 1, 'west', ['wwwnnn']])
  assert.equal(given(forceRemove(before, ...nodesIn(before, 'west'))).home, 'east')
})

test('forceRisks() names the strong buckets exactly if they may lose acknowledged writes', () => {
  const risksOf = (topology: Topology, nodeIds: readonly string[]): string =>
    forceRisks(topology, ...nodeIds)
      .map(({ why }) => why)
      .join('\n')
  const two = inSites(3, 3)
  assert.match(
    risksOf(two, nodesIn(two, 'west')),
    /^Writes that the site "west" had not yet sent to another site are lost\nTo save the writes [^\n]*$/,
  )
  assert.match(
    risksOf(two, nodesIn(two, 'east')),
    /In 16 of 16 partitions, the strong buckets may lose .*: "strong". A counter/,
  )
  assert.doesNotMatch(risksOf(two, [idOf(0)]), /strong/)
  assert.match(risksOf(given(forceRemove(two, idOf(0))), [idOf(1)]), /"strong"/)
  const spanning = settled(given(changeHome(inSites(3, 3, 1), 'east', true)))
  assert.match(risksOf(spanning, nodesIn(spanning, 'east')), /"strong". To keep them, first move the home/)
})
