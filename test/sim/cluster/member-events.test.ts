/** Tests what the nodes of a simulated cluster log about each other. */
import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { ClusterSim, idOf } from './cluster-sim.ts'
import type { SimNode } from './sim-node.ts'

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
  third.act((node) => node.membership.leave())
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

test('Members log a node that joins and leaves (slow)', (t) => {
  const sim = started(t, 4)
  const [first] = sim.nodes as [SimNode]
  const joiner = { nodeId: idOf('d') }
  sim.join('d')
  untilLogged(sim, first, joiner, 'member.joined')
  sim.leave('d')
  untilLogged(sim, first, joiner, 'member.left')
  assert.deepEqual(about(first, joiner), ['member.joining', 'member.joined', 'member.leaving', 'member.left'])
})
