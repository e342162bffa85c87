import assert from 'node:assert/strict'
import { test } from 'node:test'
import { withNames } from '../../../src/cluster/topology/member-names.ts'
import type { Topology } from '../../../src/cluster/topology/topology.ts'
import { changeMembers } from '../../../src/cluster/topology/transitions.ts'
import { downFindings, unreplacedFindings } from '../../../src/node/member/member-observer.ts'
import { problemOf } from '../../../src/node/monitoring/status/problems.ts'
import { clusterOf, given, idOf, memberOf, settled } from '../../cluster/topology/topology-fixture.ts'
import { clusterIn } from './site-fixture.ts'

test('The advice for an unreplaced node selects only that node, and asks for nothing once it is back', () => {
  const named = (topology: Topology, node: number): Topology =>
    given(changeMembers(topology, [{ type: 'adjust', nodeId: idOf(node), name: 'db' }]))
  const adviceIn = (topology: Topology): string =>
    problemOf({ ...unreplacedFindings(topology, () => false)[0]!, sinceMs: 0 }).advice
  const eviction = { atMs: 1, siteSize: 4, wasJoining: false }
  const evicted = settled(given(changeMembers(named(clusterOf(4), 3), [{ type: 'leave', nodeId: idOf(3), eviction }])))
  assert.match(adviceIn(evicted), /sunwise cluster remove db$/)
  assert.match(adviceIn(named(evicted, 0)), new RegExp(`sunwise cluster remove ${idOf(3)}$`))
  assert.deepEqual(
    unreplacedFindings(evicted, () => true),
    [],
  )
})

test('Neither a finding nor a command about a lost member names the node that has taken its name', () => {
  const topology = changeMembers(clusterOf(3), [
    { type: 'adjust', nodeId: idOf(1), name: 'db1' },
    { type: 'replace', leaver: idOf(1), isDown: true, joiner: { ...memberOf(5), name: 'db1' } },
  ]) as Topology
  const findings = downFindings(topology, (nodeId) => nodeId !== idOf(1))
  assert.deepEqual(findings, [{ kind: 'down', node: 'db1 (old)', detail: '' }])
  assert.equal(withNames(`${idOf(1)} ${idOf(5)}`, topology), `${idOf(1)} db1`)
})

test('The finding of a member that is down says whether its replacement is refused', () => {
  const cluster = clusterOf(3)
  const replacing = changeMembers(cluster, [{ type: 'replace', leaver: idOf(1), isDown: true, joiner: memberOf(5) }])
  const cases: [Topology, string[], string][] = [
    [cluster, [], ''],
    [cluster, [idOf(1)], 'replacementRefused'],
    [replacing as Topology, [idOf(1)], ''],
  ]
  for (const [topology, toReplace, detail] of cases)
    assert.equal(downFindings(topology, (nodeId) => nodeId !== idOf(1), toReplace)[0]!.detail, detail)
})

test('A site whose nodes are all down is one finding', () => {
  const topology = clusterIn('east', 'west', 'west')
  const findingsWith = (...up: number[]) => downFindings(topology, (nodeId) => up.map(idOf).includes(nodeId))
  assert.deepEqual(findingsWith(0), [{ kind: 'siteDown', site: 'west', detail: '--force' }])
  assert.deepEqual(findingsWith(0, 1), [{ kind: 'down', node: idOf(2), detail: '' }])
})

test('The status advises to stop a removed node only after it has handed over all data', () => {
  const adviceFor = (detail: string): string => problemOf({ kind: 'removed', node: 'n1', detail, sinceMs: 0 }).advice
  assert.match(adviceFor(''), /keep it running until .* handed over all data/)
  assert.doesNotMatch(adviceFor(''), /stop it/)
  assert.match(adviceFor('handedOver'), /has handed over all data: stop it/)
})
