/** Reads the status in the states that end by themselves, and then checks that they do. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { LifecycleNode } from './lifecycle-cluster.ts'
import { type Nodes, Operator } from './operator.ts'

async function found(cluster: Operator, members: number): Promise<Nodes> {
  const nodes = cluster.found(members) as Nodes
  await cluster.follow(nodes[0], 'sunwise cluster heal-after 30s')
  return nodes
}

/** Checks the first sentence of the status, and that no problem asks for an action. Returns the summary. */
async function expectOutlook(cluster: Operator, node: LifecycleNode, outlook: RegExp): Promise<string> {
  const { summary, problems } = await cluster.statusAt(node)
  assert.match(summary, new RegExp(`^${outlook.source}\\. You need not do anything\\. Since `))
  for (const { advice } of problems) assert.match(advice, new RegExp(`^${outlook.source}$`))
  return summary
}

function holdMoves(cluster: Operator, isHeld: boolean): void {
  cluster.drops = (_, type) => isHeld && type === 'moves'
}

test('No advice: an eviction, and the return of the evicted node (slow)', async () => {
  using cluster = new Operator('eviction')
  const [node, ...others] = await found(cluster, 4)
  node.sim.kill()
  cluster.pass(12_000)
  await expectOutlook(
    cluster,
    others[0],
    /The cluster will evict db0 in about \d0s, and then rebuild the missing copies/,
  )
  cluster.settle(others)
  // The voters do not get its proposal, so that it stays evicted.
  cluster.drops = (_, type) => type === 'prepare'
  node.start()
  cluster.until('it knows', () => node.sim.lifecycle.status === 'removed')
  cluster.pass(2000)
  for (const each of [node, others[0]])
    await expectOutlook(cluster, each, /db0 will join again when it has handed over what only it has/)
  cluster.drops = () => false
  cluster.settle(cluster.nodes)
})

test('No advice: an empty node replaces a member at the announced time (slow)', async () => {
  using cluster = new Operator('replacement')
  const [first, second, lost] = await found(cluster, 3)
  lost.retire()
  const empty = cluster.add({ join: ['n0'], name: 'db2', address: lost.address })
  cluster.pass(25_000)
  await expectOutlook(cluster, empty, /db2 will be replaced in \ds/)
  const summary = await expectOutlook(cluster, first, /db2 will be replaced in \ds/)
  assert.match(summary, /db2 is down, and db2 \(new\) is running but not a member yet/)
  const dueMs = cluster.events.nowMs + 1000 * Number(/in (\d)s/.exec(summary)![1])
  holdMoves(cluster, true)
  cluster.until('it joins', () => empty.isIn(first.topology))
  assert.ok(Math.abs(cluster.events.nowMs - dueMs) < 3000)
  cluster.pass(1000)
  await expectOutlook(cluster, first, /db2 \(old\) is being replaced, which ends when the missing copies are rebuilt/)
  holdMoves(cluster, false)
  cluster.settle([first, second, empty])
})

test('No advice: an eviction waits for a node that is joining (slow)', async () => {
  using cluster = new Operator('join')
  const [first, second, lost] = await found(cluster, 3)
  cluster.lose(lost)
  holdMoves(cluster, true)
  const added = cluster.add({ join: ['n0'], name: 'db3' })
  cluster.pass(4000)
  await expectOutlook(cluster, first, /The cluster will evict db2 when the new node has joined, [^.]+/)
  holdMoves(cluster, false)
  cluster.settle([first, second, added])
})

test('No advice: a node is killed while it leaves (slow)', async () => {
  using cluster = new Operator('lost leaver')
  const [lost, ...others] = await found(cluster, 4)
  holdMoves(cluster, true)
  assert.ifError(cluster.wait(others[0].change({ type: 'leave', nodeIds: [lost.nodeId] })).error)
  cluster.lose(lost)
  await expectOutlook(cluster, others[0], /db0 is being removed, which ends when the missing copies are rebuilt/)
  assert.doesNotMatch(others[0].log.join('\n'), /sunwise cluster/)
  holdMoves(cluster, false)
  cluster.settle(others)
})

test('No advice: an evicted node runs at the address of its successor, which is down (slow)', async () => {
  using cluster = new Operator('unmounted')
  const [first, second, old] = await found(cluster, 3)
  old.sim.kill()
  const empty = cluster.add({ join: ['n0'], name: 'db2', address: old.address })
  cluster.settle([first, second, empty])
  empty.retire()
  empty.address = 'gone'
  old.start()
  cluster.pass(15_000)
  for (const node of [first, old]) {
    const summary = await expectOutlook(cluster, node, /db2 will be replaced in about \d0s/)
    assert.match(summary, /db2 is down, and db2 \(old\) is running but not a member yet\./)
  }
  cluster.settle([first, second, old])
})
