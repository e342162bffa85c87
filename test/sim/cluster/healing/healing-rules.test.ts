/** What operators can do about evictions, and what the nodes tell them, one case at a time. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { invariantsOf } from '../../../../src/cluster/topology/invariants.ts'
import { isDriver } from '../../../../src/cluster/topology/move-driver.ts'
import { changeHealAfter, changeMembers } from '../../../../src/cluster/topology/transitions.ts'
import { lowerLimits } from '../../../support/limits.ts'
import { checkActAsOne } from '../lifecycle/early-requests.ts'
import type { Flags, LifecycleNode } from '../lifecycle/lifecycle-cluster.ts'
import { healAfterMs, UnattendedCluster } from './unattended-cluster.ts'

type Four = [LifecycleNode, LifecycleNode, LifecycleNode, LifecycleNode]
const plain = (count: number): Flags[] => new Array(count).fill({})

function linesOf({ sim }: LifecycleNode, name: string): string[] {
  return sim.events.flatMap(({ event, message }) => (event === name ? message : []))
}

test('Healing: the log says when a member will be evicted, why the cluster waits, and when it acts (slow)', () => {
  using cluster = new UnattendedCluster('log')
  const nodes = cluster.begin(plain(3))
  const [driver, victim] = cluster.topology!.voters.map((id) => nodes.find(({ nodeId }) => nodeId === id)!) as Four
  const { name } = victim.wanted
  cluster.destroy(victim)
  cluster.expectWait('tooFewNodes')
  assert.deepEqual(linesOf(driver, 'healing.waits'), [
    `64 partitions lack a copy, but ${name} is not evicted, because the cluster would have only 2 nodes for 3 replicas. ` +
      'Start the nodes that are down, or add new ones',
  ])
  cluster.launch()
  cluster.settle(cluster.running)
  assert.deepEqual(linesOf(driver, 'healing.due'), [`${name} will be evicted now. 48 partitions lack a copy`])
  assert.match(
    linesOf(driver, 'member.evicted').join('\n'),
    new RegExp(`^${name} is evicted, because it stayed down.*$`),
  )
})

test('Healing: a node that joins again after its eviction acts like the other members (slow)', () => {
  using cluster = new UnattendedCluster('alike')
  const nodes = cluster.foundWith(plain(4))
  const [, , , node] = nodes as Four
  checkActAsOne(cluster, nodes, 'before')
  const mend = cluster.separate([node])
  cluster.untilEvicted(node)
  mend()
  cluster.settle(nodes)
  checkActAsOne(cluster, nodes, 'after')
})

test('Healing: nobody is evicted while it is off (slow)', () => {
  using cluster = new UnattendedCluster('off')
  const [node] = cluster.begin(plain(4), (before) => changeHealAfter(before, 0)) as Four
  cluster.stop(node)
  cluster.expectWait('off')
})

test('Healing: the time of an outage does not count towards an eviction (slow)', () => {
  using cluster = new UnattendedCluster('after an outage')
  const followers = cluster.begin(plain(5)).filter(({ topology, sim }) => !isDriver(topology!, sim.nodeId, () => true))
  const [early, late] = followers as Four
  for (const node of [early, late]) cluster.stop(node)
  cluster.expectWait('outage')
  cluster.resume(early)
  cluster.pass(0.8 * healAfterMs)
  assert.deepEqual([cluster.evictions.length, cluster.standingOf(late)], [0, 'member'])
  cluster.untilEvicted(late)
})

test('Healing: nobody is evicted while the reports of the other members do not arrive (slow)', () => {
  using cluster = new UnattendedCluster('no reports')
  const [, , , node] = cluster.begin(plain(4)) as Four
  cluster.drops = (_, type) => type === 'reports'
  cluster.stop(node)
  cluster.expectWait()
  cluster.drops = () => false
  cluster.untilEvicted(node)
})

for (const stage of ['during', 'after'] as const) {
  test(`Healing: a node that an operator removes ${stage} its rebuild stays out (slow)`, () => {
    using cluster = new UnattendedCluster(`removed ${stage}`)
    const [first, , , node] = cluster.begin(plain(4)) as Four
    cluster.stop(node)
    if (stage === 'after') cluster.until('it has left', () => cluster.standingOf(node) === 'evicted')
    else cluster.until('it is leaving', () => cluster.topology!.members.some(({ eviction }) => eviction), 1)
    assert.ifError(cluster.wait(first.change({ type: 'remove', nodeIds: [node.nodeId], force: false })).error)
    assert.equal(cluster.standingOf(node), stage === 'after' ? 'removed' : 'member')
    cluster.resume(node)
    cluster.until('it has handed over its data', () => node.state === 'removed')
    cluster.pass(3000)
    assert.deepEqual([cluster.standingOf(node), cluster.topology!.evicted], ['removed', []])
  })
}

for (const ending of ['a node joins', 'an operator removes it'] as const) {
  test(`Healing: a forgotten node counts as unreplaced until ${ending} (slow)`, () => {
    using _ = lowerLimits({ rejoinMsMax: 1000 })
    using cluster = new UnattendedCluster('unreplaced')
    const [first, , , node] = cluster.begin(plain(4)) as Four
    cluster.stop(node)
    cluster.until('it is forgotten', () => cluster.standingOf(node) === 'unknown')
    cluster.pass(1000)
    assert.deepEqual(cluster.topology!.unreplaced, [{ nodeId: node.nodeId, name: node.wanted.name, site: 'default' }])
    if (ending === 'a node joins') cluster.launch()
    else assert.ifError(cluster.wait(first.change({ type: 'remove', nodeIds: [node.nodeId], force: false })).error)
    cluster.until('no node is lacking', () => cluster.topology!.unreplaced.length === 0)
  })
}

test('Healing: a forgotten node hands over its writes only at the command that it advises (slow)', () => {
  using _ = lowerLimits({ rejoinMsMax: 1000 })
  using cluster = new UnattendedCluster('forgotten')
  const [first, , , node] = cluster.begin(plain(4)) as Four
  cluster.stop(node)
  cluster.until('it is forgotten', () => cluster.standingOf(node) === 'unknown')
  const remove = { type: 'remove', nodeIds: [node.nodeId], force: false } as const
  const mistyped = { ...remove, nodeIds: ['f'.repeat(16)] }
  assert.match(cluster.wait(first.change(mistyped)).error!.message, /it is not a member/)
  cluster.resume(node)
  cluster.until('it waits', () => node.state === 'forgotten')
  cluster.pass(10_000)
  assert.ok(node.sim.node.repair.replicaManager.leftOver.length > 0, 'It keeps its data')
  const choices = new RegExp(`start it with an empty directory.*"sunwise cluster remove ${node.nodeId}"`)
  assert.match(linesOf(node, 'node.forgotten').join(), choices)
  assert.match(cluster.wait(node.change({ type: 'join' })).error!.message, choices)
  assert.ifError(cluster.wait(first.change(remove)).error)
  cluster.until('it has handed over its data', () => node.state === 'removed')
  assert.ifError(cluster.wait(node.change({ type: 'join' })).error)
  cluster.settle(cluster.nodes)
})

test('Healing: --replaces takes over from a replacement that has died, but not from one that runs (slow)', () => {
  using cluster = new UnattendedCluster('takes over')
  const [, , lost] = cluster.begin(plain(3), (before) => changeHealAfter(before, 0)) as Four
  cluster.destroy(lost)
  const first = cluster.launch({ replaces: 'db2' })
  cluster.drops = (_, type) => type === 'moves'
  cluster.until('it replaces db2', () => first.isIn(cluster.topology), 1)
  const second = cluster.launch({ replaces: 'db2' })
  cluster.pass(6000)
  assert.match(second.sim.lifecycle.waitsFor, /Cannot replace db2: db3 is already replacing it/)
  cluster.destroy(first)
  cluster.drops = () => false
  cluster.end()
})

test('Healing: an empty node replaces the last member of a zone, whose name it has (slow)', () => {
  using cluster = new UnattendedCluster('last of its zone')
  const [, , , lost] = cluster.begin(['a', 'a', 'b', 'c'].map((zone) => ({ zone }))) as Four
  cluster.destroy(lost)
  const heir = cluster.launch({ name: 'db3', zone: 'c' })
  cluster.pass(2 * healAfterMs)
  assert.ok(heir.isIn(cluster.topology))
})

test('Healing: --replaces with the name of an evicted node simply joins (slow)', () => {
  using cluster = new UnattendedCluster('simply joins')
  const [, , , lost] = cluster.begin(plain(4)) as Four
  cluster.destroy(lost)
  cluster.until('it has left', () => cluster.standingOf(lost) === 'evicted')
  cluster.launch({ replaces: 'db3' })
  cluster.end()
})

test('Healing: a node rejoins through --join if all members that it knew are gone (slow)', () => {
  using cluster = new UnattendedCluster('strangers')
  const [node, ...founders] = cluster.begin(plain(4)) as Four
  cluster.stop(node)
  const heirs = founders.map(() => cluster.launch())
  cluster.until('it has left', () => cluster.standingOf(node) === 'evicted')
  const nodeIds = founders.map(({ nodeId }) => nodeId)
  assert.ifError(cluster.wait(founders[0].change({ type: 'leave', nodeIds })).error)
  cluster.settle(heirs)
  for (const founder of founders) cluster.destroy(founder)
  cluster.resume(node)
  cluster.pass(healAfterMs)
  assert.equal(cluster.standingOf(node), 'member')
})

test('Healing: a member that is being evicted can force the removal of all others (slow)', () => {
  using cluster = new UnattendedCluster('survivor')
  const [node, ...others] = cluster.begin(plain(4)) as Four
  const eviction = { atMs: 1, siteSize: 4, wasJoining: false }
  const heir = { nodeId: '00000000000000ff', address: 'nowhere' }
  const change = { type: 'replace', leaver: node.nodeId, joiner: heir, eviction } as const
  node.request(() =>
    node.sim.node.change(
      (before) => changeMembers(before, [change]),
      () => {},
    ),
  )
  cluster.until('it is leaving', () => node.topology!.members.some((member) => member.eviction), 1)
  for (const other of others) cluster.destroy(other)
  const nodeIds = others.map(({ nodeId }) => nodeId)
  assert.ifError(cluster.wait(node.change({ type: 'remove', nodeIds, force: true })).error)
  assert.deepEqual(invariantsOf(node.topology!), [])
})

test('Healing: hints for a dead member do not keep a node from leaving (slow)', () => {
  using cluster = new UnattendedCluster('hints')
  const [first, , dead, leaver] = cluster.begin(plain(4)) as Four
  cluster.stop(dead)
  cluster.pass(2000)
  const writes = Array.from({ length: 20 }, (_, index) => leaver.put(`hinted${index}`))
  assert.ifError(cluster.wait(first.change({ type: 'leave', nodeIds: [leaver.nodeId] })).error)
  for (const write of writes) assert.ifError(cluster.wait(write).error)
  // The moves to the dead member need it for a moment. The hints do not reach it in that time.
  const mend = cluster.cut([[leaver, dead]])
  cluster.resume(dead)
  cluster.until('it has left', () => cluster.standingOf(leaver) === 'removed')
  cluster.stop(dead)
  mend()
  assert.ok(leaver.sim.node.repair.hints.count > 0)
  cluster.until('it has handed over its data', () => leaver.state === 'removed')
  for (const index of writes.keys()) assert.equal(cluster.wait(first.has(`hinted${index}`)).result, true)
})

test('Healing: a node whose volume is back replaces the empty node, which is evicted and may do the same (slow)', () => {
  using cluster = new UnattendedCluster('volumes')
  const [first, second, node] = cluster.begin(plain(3)) as Four
  cluster.stop(node)
  const empty = cluster.launch({ name: node.wanted.name, address: node.address })
  cluster.settle([first, second, empty])
  for (const [stopped, started] of [
    [empty, node],
    [node, empty],
  ] as const) {
    cluster.stop(stopped)
    cluster.resume(started)
    cluster.pass(0.8 * healAfterMs)
    assert.equal(cluster.standingOf(started), 'evicted')
    assert.equal(started.sim.lifecycle.refusal?.replaces, stopped.nodeId)
    cluster.settle([first, second, started])
    assert.equal(cluster.standingOf(stopped), 'evicted')
  }

  cluster.stop(empty)
  cluster.resume(node)
  cluster.until('it waits', () => node.state === 'rejoining')
  assert.ifError(cluster.wait(first.change({ type: 'remove', nodeIds: [node.nodeId], force: false })).error)
  cluster.expectWait('tooFewNodes')
  assert.equal(cluster.standingOf(node), 'removed', 'A removed node replaces nobody')
})

test('Healing: a node that returns gets the strong writes that it missed, also without hints (slow)', () => {
  using _ = lowerLimits({ hintBytesMax: 0 })
  using cluster = new UnattendedCluster('strong copies')
  const [first, , node] = cluster.begin(plain(3)) as Four
  cluster.stop(node)
  cluster.pass(2000)
  cluster.deleteMostAt(first)
  cluster.pass(3000)
  cluster.resume(node)
  // The other two replicas give clients the right responses, so only a comparison of all copies can fail.
  cluster.end()
})
