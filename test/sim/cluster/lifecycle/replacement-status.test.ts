/** Reads the real status again and again while a new node takes the place of a dead one. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { noActionNeeded } from '../../../../src/cluster/status.ts'
import type { Flags, LifecycleNode } from './lifecycle-cluster.ts'
import { type Nodes, Operator } from './operator.ts'

const newNodes: Record<string, Flags> = {
  'the same address': { name: 'db2', address: 'n2' },
  'the same name': { name: 'db2' },
  '--replaces': { name: 'db9', replaces: 'db2' },
  'another name': { name: 'db9' },
}

for (const [shared, flags] of Object.entries(newNodes))
  for (const downMs of [3000, 15_000])
    test(`The status asks for nothing once it knows a new node with ${shared}, ${downMs} ms after a death (slow)`, async () => {
      using cluster = new Operator(`${shared} ${downMs}`)
      const nodes = cluster.found(3) as Nodes
      await cluster.follow(nodes[0], 'sunwise cluster heal-after 10s')
      cluster.settle(nodes)
      nodes[2].retire()
      cluster.pass(downMs)
      assert.match((await cluster.statusAt(nodes[0])).summary, /Start the nodes that are down, or add new ones/)

      const added = cluster.add({ join: ['n0'], ...flags })
      // Gossip has only the address of a node. Its own report has the name, and the topology has the rest.
      const isKnown = (): boolean => {
        if (flags.address !== undefined) return nodes[0].sim.node.isAlive(added.nodeId)
        return added.sim.lifecycle.refusal?.replaces !== undefined || added.isIn(nodes[0].topology)
      }
      cluster.until('the new node is known', isKnown, 10)
      const endMs = cluster.events.nowMs + 60_000
      for (; ; cluster.pass(30)) {
        const { health, summary } = await cluster.statusAt(nodes[0])
        if (health === 'ok') break
        assert.ok(health === 'busy' || summary.includes(noActionNeeded), summary)
        assert.ok(cluster.events.nowMs < endMs, summary)
      }
    })

test('The time since which a member is down outlasts its replacement and restarts of the others (slow)', async () => {
  using cluster = new Operator('down since')
  const [first, second, lost] = cluster.found(3) as Nodes
  const sinceMsAt = async (node: LifecycleNode): Promise<number> =>
    (await cluster.statusAt(node)).nodes.find(({ nodeId }) => nodeId === lost.nodeId)!.sinceMs
  cluster.lose(lost)
  const sinceMs = Math.min(await sinceMsAt(first), await sinceMsAt(second))
  const assertTimeAt = async (node: LifecycleNode): Promise<void> => {
    cluster.pass(20_000)
    const differenceMs = (await sinceMsAt(node)) - sinceMs
    assert.ok(differenceMs < 2000 && differenceMs > -15_000, `${node.sim.name} is off by ${differenceMs} ms`)
  }
  const added = cluster.add({ join: ['n0'], name: 'db2', address: lost.address, replaces: 'db2', isManualJoin: true })
  await assertTimeAt(added)
  for (const node of [first, second, added, first]) await assertTimeAt(node.start())
  cluster.drops = (_, type) => type === 'moves'
  await cluster.follow(first, 'sunwise cluster add db2')
  await assertTimeAt(first)
})

for (const deadMs of [0, 12_000])
  test(`The plan names a waiting node that has been dead for ${deadMs} ms (slow)`, async () => {
    using cluster = new Operator(`dead joiner ${deadMs}`)
    const [first] = cluster.found(3) as Nodes
    const [dead] = ['db3', 'db4'].map((name) => cluster.add({ join: ['n0'], name, isManualJoin: true }))
    cluster.until('they wait', () => first.topology!.waiting.length === 2)
    dead!.retire()
    cluster.pass(deadMs)
    for (const command of ['add db3', 'add db3 db4', 'replace db1 db3']) {
      const { output } = await cluster.run(first, `cluster ${command} --dry-run`)
      assert.deepEqual(output.match(/^risk: \w+ does not respond/gm), ['risk: db3 does not respond'], output)
    }
    assert.match((await cluster.run(first, 'cluster add db4 --dry-run')).output, /no risks found/)
  })
