/** Tests what the nodes of a simulated cluster log about each other, and about their work. */
import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { ClusterSim, idOf } from '../cluster-sim.ts'
import { SimClient } from '../sim-client.ts'
import type { SimNode } from '../sim-node.ts'

function started(t: TestContext, nodes = 3): ClusterSim {
  const sim = new ClusterSim({ seed: 'member events', nodes, members: 3, operations: 0, faults: [] })
  t.after(() => sim.dispose())
  sim.start()
  sim.pass(2000)
  return sim
}

/** Returns the events that a node has logged about a member. */
function about(at: SimNode, { nodeId }: Pick<SimNode, 'nodeId'>): string[] {
  const events = at.events.filter(({ event, message }) => event.startsWith('member.') && message.startsWith(nodeId))
  return events.map(({ event }) => event)
}

function named({ events }: SimNode, prefix: string): string[] {
  return events.map(({ event }) => event).filter((event) => event.startsWith(prefix))
}

function untilLogged(sim: ClusterSim, at: SimNode, other: Pick<SimNode, 'nodeId'>, event: string): void {
  assert.ok(
    sim.passUntil(() => about(at, other).at(-1) === event, 120_000),
    `${event} after ${about(at, other)}`,
  )
}

test('Members log a node that is killed, stopped or paused, and its return', (t) => {
  const sim = started(t)
  const [first, second, third] = sim.nodes as [SimNode, SimNode, SimNode]
  assert.deepEqual(
    sim.nodes.flatMap(({ events }) => events),
    [],
  )
  third.kill()
  untilLogged(sim, first, third, 'member.down')
  third.start()
  for (const at of [first, second]) untilLogged(sim, at, third, 'member.up')
  assert.deepEqual(about(first, third), ['member.suspected', 'member.down', 'member.up'])
  third.act((node) => node.peers.membership.leave())
  untilLogged(sim, first, third, 'member.stopped')
  second.pause(6000)
  assert.ok(sim.passUntil(() => second.events.some(({ event }) => event === 'node.paused'), 10_000))
})

test('A node logs a member that was down before it started', (t) => {
  const sim = started(t)
  const [first, second] = sim.nodes as [SimNode, SimNode]
  for (const node of sim.nodes) node.kill()
  first.start()
  untilLogged(sim, first, second, 'member.down')
  assert.deepEqual(about(first, second), ['member.down'])
})

test('The log names the site instead of an eviction, if no node of that site responds (slow)', (t) => {
  const sim = new ClusterSim({ seed: 'site events', nodes: 4, sites: [2, 2], operations: 0, faults: [] })
  t.after(() => sim.dispose())
  sim.start()
  sim.pass(2000)
  const [first, , third] = sim.nodes as [SimNode, SimNode, SimNode]
  const adviceAfter = (fault: () => void): string => {
    fault()
    untilLogged(sim, first, third, 'member.down')
    return first.events.findLast(({ message }) => message.startsWith(third.nodeId))!.message
  }
  const nodeIsDown = adviceAfter(() => third.kill())
  assert.match(nodeIsDown, /the cluster evicts it.*: sunwise status$/)
  third.start()
  untilLogged(sim, first, third, 'member.up')
  const siteIsCut = adviceAfter(() => sim.sites.cutOff('west'))
  assert.match(siteIsCut, /no node of its site "west" responds\. To see .*: sunwise status$/)
})

test('Nodes log the writes that they keep for a member, and its resync on a copied directory (nightly)', (t) => {
  const sim = started(t)
  const [first, , third] = sim.nodes as [SimNode, SimNode, SimNode]
  third.stop()
  sim.passUntilNoticed()
  new SimClient(sim).put(first, 'key', 'value')
  const keeps = (event: string): boolean => sim.nodes.some((node) => named(node, event).length > 0)
  assert.ok(sim.passUntil(() => keeps('hints.started'), 10_000))
  third.moveDirectory()
  third.start()
  assert.ok(sim.passUntil(() => keeps('hints.finished') && keeps('resync.finished'), 120_000))
  assert.deepEqual(named(third, 'resync.'), ['resync.started', 'resync.finished'])
})

test('Nodes log a repair that an operator requests (slow)', (t) => {
  const sim = started(t)
  const [first] = sim.nodes as [SimNode]
  new SimClient(sim).put(first, 'key', 'value')
  first.act((node) => node.gather({ startsRepair: true }, () => {}))
  assert.ok(sim.passUntil(() => sim.nodes.every((node) => named(node, 'repair.').length === 2), 60_000))
  assert.deepEqual(named(first, 'repair.'), ['repair.started', 'repair.finished'])
})

test('Members log a node that joins and leaves (nightly)', (t) => {
  const sim = started(t, 4)
  const [first] = sim.nodes as [SimNode]
  const joiner = { nodeId: idOf('n3') }
  sim.join('n3')
  untilLogged(sim, first, joiner, 'member.joined')
  sim.pass(2000)
  sim.leave('n3')
  untilLogged(sim, first, joiner, 'member.left')
  assert.deepEqual(about(first, joiner), ['member.joining', 'member.joined', 'member.leaving', 'member.left'])
  assert.deepEqual(named(first, 'moves.').slice(0, 2), ['moves.started', 'moves.finished'])
})
