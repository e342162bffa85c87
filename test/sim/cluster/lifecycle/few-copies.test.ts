/** Reads what the status and the plans say about too few nodes, and then lets a node fail to check it. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { LifecycleNode } from './lifecycle-cluster.ts'
import { type Nodes, Operator } from './operator.ts'

const ofTwo =
  'One failure would stop the strong buckets, and degrade the bucket "default". ' +
  'The failure of db0 would also stop all changes of members. Add a node to get 3 copies'

async function notesAt(cluster: Operator, node: LifecycleNode): Promise<string[]> {
  const { notes = [] } = await cluster.statusAt(node)
  return notes.flatMap(({ kind, message, advice }) => (kind === 'fewCopies' ? `${message}. ${advice}` : []))
}

/** Stops a node for a while, and returns what then fails at another. */
async function stoppedBy(cluster: Operator, failed: LifecycleNode, node: LifecycleNode): Promise<string[]> {
  const members = cluster.nodes.filter((each) => each.isIn(cluster.topology))
  failed.sim.kill()
  cluster.pass(12_000)
  const { id } = cluster.topology!.buckets.find(({ name }) => name === 'strong')!
  const fails = {
    strong: cluster.wait(node.put('key', node.sim.node.bucket(id))).error !== undefined,
    changes: (await cluster.run(node, 'cluster replicas 4 --dry-run')).code !== 0,
  }
  failed.start()
  cluster.settle(members)
  cluster.pass(5000)
  return Object.entries(fails).flatMap(([what, isStopped]) => (isStopped ? what : []))
}

test('After one of three nodes is removed, the status says what is left and what a failure stops (slow)', async () => {
  using cluster = new Operator('removal')
  const [first, second, lost] = cluster.found(3) as Nodes
  assert.deepEqual(await notesAt(cluster, first), [])
  cluster.lose(lost)
  const note = `each key has only 2 copies instead of 3. ${ofTwo}`
  assert.ok((await cluster.run(first, 'cluster remove db2 --dry-run')).output.includes(note))
  cluster.drops = (_, type) => type === 'moves'
  assert.ok((await cluster.run(first, 'cluster remove db2')).output.includes(note))
  assert.doesNotMatch((await cluster.statusAt(first)).summary, /rebuilt|You need not/)
  assert.deepEqual(await notesAt(cluster, first), [note])
  cluster.drops = () => false
  cluster.settle([first, second])

  const { health, problems, summary, notes } = await cluster.statusAt(second)
  assert.deepEqual([health, problems, notes![0]!.copies], ['ok', [], 2])
  assert.ok(summary.startsWith(`All 2 nodes are up, but ${note}.`), summary)
  assert.deepEqual(await stoppedBy(cluster, second, first), ['strong'])
  assert.deepEqual(await stoppedBy(cluster, first, second), ['strong', 'changes'])
})

test('The note follows a cluster that grows from a single server, and shrinks to one node (slow)', async () => {
  using cluster = new Operator('growth')
  const [first] = cluster.found(1) as Nodes
  assert.deepEqual(await notesAt(cluster, first), [])
  const holdMoves = (isHeld: boolean): void => {
    cluster.drops = (_, type) => isHeld && type === 'moves'
  }
  const second = cluster.add({ join: ['n0'], name: 'db1', isManualJoin: true })
  cluster.until('it waits', () => second.state === 'awaitingApproval')
  assert.match((await cluster.run(first, 'cluster add db1 --dry-run')).output, /no risks found\nnote: .* only 2 copies/)
  await cluster.follow(first, 'sunwise cluster add db1')
  cluster.settle([first, second])
  assert.deepEqual(await notesAt(cluster, first), [`each key has only 2 copies instead of 3. ${ofTwo}`])
  assert.doesNotMatch((await cluster.run(first, 'cluster replicas 2 --dry-run')).output, /note:/)

  holdMoves(true)
  const third = cluster.add({ join: ['n0'], name: 'db2' })
  cluster.until('it joins', () => third.isIn(first.topology))
  cluster.pass(2000)
  assert.match((await notesAt(cluster, first))[0]!, /^keys have only 2 copies instead of 3 until .* strong buckets/)
  holdMoves(false)
  cluster.settle([first, second, third])
  assert.deepEqual(await notesAt(cluster, first), [])
  const ofFive = /only 3 copies instead of 5\. One failure would stop no bucket\. Add 2 nodes/
  assert.match((await cluster.run(first, 'cluster replicas 5 --dry-run')).output, ofFive)
  assert.deepEqual(await stoppedBy(cluster, first, second), [])

  holdMoves(true)
  await cluster.follow(first, 'sunwise cluster leave db1 db2')
  const ofOne = 'only 1 copy instead of 3. One failure would stop all requests. Add 2 nodes to get 3 copies'
  assert.deepEqual(await notesAt(cluster, first), [`each key will have ${ofOne}`])
  holdMoves(false)
  cluster.settle([first])
  assert.deepEqual(await notesAt(cluster, first), [`each key has ${ofOne}`])
})

test('Each site has its own note (slow)', async () => {
  using cluster = new Operator('sites')
  const [first, second, third, west] = cluster.foundTwoSites()
  const ofWest =
    'each key has only 1 copy instead of 3 in the site "west". One failure there would stop that site. ' +
    'Add 2 nodes there to get 3 copies'
  assert.deepEqual(await notesAt(cluster, first), [ofWest])
  assert.deepEqual(await stoppedBy(cluster, west, first), [])
  await cluster.follow(first, 'sunwise cluster leave db2')
  cluster.settle([first, second, west])
  third.retire()
  const [ofEast, ...others] = await notesAt(cluster, west)
  assert.match(ofEast!, /2 copies instead of 3 in the site "east"\. One failure there would stop the strong buckets, /)
  assert.match(ofEast!, /degrade the bucket "default" for clients of the site "east"/)
  assert.deepEqual(others, [ofWest])
  assert.deepEqual(await stoppedBy(cluster, second, west), ['strong'])
})
