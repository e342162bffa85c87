/** The rules of a member's lifecycle (src/member/lifecycle/), one case at a time. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { nextOf, type Topology } from '../../../../src/cluster/topology/topology.ts'
import { MemberLifecycle } from '../../../../src/member/lifecycle/member-lifecycle.ts'
import { keyOf, LifecycleCluster, type LifecycleNode } from './lifecycle-cluster.ts'

type Three = [LifecycleNode, LifecycleNode, LifecycleNode]
const join = ['n0', 'n1']

function linesOf({ sim }: LifecycleNode, name = 'node.waiting'): string[] {
  return sim.events.flatMap(({ event, message }) => (event === name ? message : []))
}

// Founding.

test('A node outside any cluster logs how to found one after 5 seconds and then repeatedly (slow)', () => {
  using cluster = new LifecycleCluster('waits')
  const node = cluster.addFounders(2)[0]!
  cluster.pass(4900)
  assert.deepEqual(linesOf(node), [])
  cluster.pass(10_000)
  assert.match(linesOf(node).join('\n'), /^waiting for a cluster of n0, n1.*: sunwise cluster init$/)
  cluster.pass(100)
  assert.equal(linesOf(node).length, 2)
})

test('A node suggests founding a cluster only after a listed node responded and before it joins (slow)', () => {
  using cluster = new LifecycleCluster('suggests')
  const node = cluster.add({ join: ['n1'] })
  cluster.pass(5000)
  const other = cluster.add({ join: ['n1'] })
  cluster.pass(18_000)
  cluster.drops = (_, type) => type === 'prepare'
  other.init()
  cluster.pass(2000)
  const said = linesOf(node)
  assert.equal(said.length, 3, said.join('\n'))
  assert.match(said[0]!, /^waiting for a cluster of n1: no other node responds yet/)
  assert.doesNotMatch(said[0]!, /cluster init/)
  assert.match(said[1]!, /sunwise cluster init$/)
  assert.equal(said[2], 'waiting for n1 to let this node join the cluster')
})

test('A cluster survives a power cut right after its founding was acknowledged (slow)', () => {
  using cluster = new LifecycleCluster('acknowledged')
  const [founder] = cluster.addFounders(3) as Three
  const reply = founder.init()
  cluster.until('init returns', () => reply.result !== undefined, 0.1)
  founder.sim.cutPower()
  founder.start()
  assert.equal(founder.state, 'opening')
  cluster.settle(cluster.nodes)
})

test('A node that crashes after its vote does not vote for a second founder (slow)', () => {
  using cluster = new LifecycleCluster('votes')
  const [first, second, voter] = cluster.addFounders(3) as Three
  cluster.isolate(first, [second])
  const won = first.init()
  cluster.pass(150)
  cluster.isolate(first)
  voter.start()
  assert.match(cluster.wait(second.init()).error?.message ?? 'founded', /another node is founding one/)
  assert.ifError(cluster.wait(won).error)
  cluster.network.mend()
  cluster.settle(cluster.nodes)
})

for (const [count, listed] of [
  [2, 2],
  [3, 3],
  [5, 5],
  [4, 2],
  [5, 3],
] as const) {
  test(`Init on ${count} hosts at once, ${listed} of them in --join, founds exactly one cluster (slow)`, () => {
    const seeds = Array.from({ length: listed }, (_, index) => `n${index}`)
    for (const [round, gapMs] of [0, 0, 1, 5, 20].entries()) {
      using cluster = new LifecycleCluster(`at once ${round}`)
      const nodes = Array.from({ length: count }, () => cluster.add({ join: seeds }))
      // The last node begins, so that the nodes with lower ids find votes that are given already.
      const replies = nodes.toReversed().map((node) => {
        cluster.pass(gapMs)
        return node.init()
      })
      const errors = replies.flatMap((reply) => cluster.wait(reply).error ?? [])
      assert.equal(errors.length, count - 1)
      for (const { message } of errors) assert.match(message, /another node is founding one|is in cluster \w+ already/)
      assert.equal(replies.find(({ result }) => result)!.result!.members.length, listed, 'All listed nodes found it')
      cluster.until('all have joined', () => nodes.every((node) => node.isIn(node.topology)))
    }
  })
}

test('Two nodes that are not in --join cannot each found a cluster with half of the listed nodes (slow)', () => {
  using cluster = new LifecycleCluster('unlisted')
  const [first, second] = cluster.addFounders(2) as Three
  const [third, fourth] = [cluster.add({ join }), cluster.add({ join })]
  for (const node of [first, third]) cluster.isolate(node, [second, fourth])
  for (const reply of [third.init(), fourth.init()])
    assert.match(cluster.wait(reply).error?.message ?? 'founded', /Only a node that the others list in --join/)
  cluster.network.mend()
  assert.ifError(cluster.wait(first.init()).error)
  cluster.settle(cluster.nodes)
})

test('No second cluster is founded, however long the first founder is cut off (slow)', () => {
  using cluster = new LifecycleCluster('cut off')
  const [first, second, voter] = cluster.addFounders(3) as Three
  cluster.isolate(first, [second])
  const won = first.init()
  cluster.pass(150)
  cluster.isolate(first)
  assert.ifError(cluster.wait(won).error)
  cluster.pass(30_000)
  for (const node of [second, voter]) assert.equal(cluster.wait(node.init()).error?.code, 'CONFLICT')
  cluster.network.mend()
  cluster.settle(cluster.nodes)
})

test('A founder that crashes before it stores its cluster logs no success, and releases its voters (slow)', () => {
  using cluster = new LifecycleCluster('released')
  const [first, second] = cluster.addFounders(3) as Three
  first.init()
  cluster.until('it has won', () => first.state === 'opening', 0.1)
  first.sim.cutPower()
  assert.equal(first.start().state, 'seeking')
  assert.deepEqual(linesOf(first, 'cluster.founded'), [])
  cluster.pass(1000)
  assert.ifError(cluster.wait(second.init()).error)
  assert.equal(linesOf(second, 'cluster.founded').length, 1)
})

test('A founding node that crashes before it joins never misses acknowledged writes (slow)', () => {
  using cluster = new LifecycleCluster('late founder')
  const [first, second, third] = cluster.addFounders(3) as Three
  cluster.drops = (to, type) => to === third && type === 'welcome'
  const { result } = cluster.wait(first.init())
  assert.deepEqual(
    result?.members.map(({ state }) => state),
    ['normal', 'normal', 'normal'],
  )
  cluster.until('two serve', () => first.state === 'serving' && second.state === 'serving')
  const keys = Array.from({ length: 20 }, (_, index) => keyOf(index))
  for (const key of keys) assert.ifError(cluster.wait(first.put(key)).error)
  assert.deepEqual([third.sim.lifecycle.status, third.sim.lifecycle.gate], ['noCluster', undefined])
  cluster.drops = () => false
  third.start()
  cluster.until('it takes requests', () => third.topology !== undefined, 1)
  cluster.until('it has the values', () => {
    const results = keys.map((key) => third.has(key, 'one')).map((reply) => cluster.wait(reply).result)
    assert.ok(!results.includes(false))
    return !results.includes(undefined)
  })
  cluster.settle(cluster.nodes)
})

// Joining and replacing.

test('A node that crashes after its admission founds no cluster, and joins after all (slow)', () => {
  using cluster = new LifecycleCluster('admitted')
  cluster.found(1)
  const node = cluster.add({ join })
  cluster.until('it is admitted', () => node.state === 'opening', 1)
  assert.throws(() => node.start({ join: [] }), /has not finished joining/)
  assert.match(node.start({ join: [node.address] }).init().error?.message ?? '', /is in cluster \w+ already/)
  node.start({ join })
  cluster.settle(cluster.nodes)
})

test('A node does not join at the address of another member, and a lost replacement can be replaced (slow)', () => {
  using cluster = new LifecycleCluster('address')
  let lost = cluster.found(3)[2]!
  for (let losses = 0; losses < 2; losses++) {
    lost.retire()
    cluster.pass(100)
    const label = lost.wanted.name ?? lost.nodeId
    const node = cluster.add({ join, address: 'n2' })
    cluster.pass(5200)
    assert.ok(!node.isIn(cluster.topology))
    assert.match(linesOf(node).join('\n'), new RegExp(`${label}, already has this address.*--replaces ${label} `))
    node.start({ replaces: lost.nodeId })
    cluster.until('it has joined', () => node.isIn(cluster.topology), 1)
    lost = node
  }
  cluster.settle(cluster.nodes.filter(({ isRetired }) => !isRetired))
})

test('A node does not join under the name of another member unless it replaces that member (slow)', () => {
  using cluster = new LifecycleCluster('names')
  const [first, second] = cluster.found(3) as Three
  const twin = cluster.add({ join, name: 'db1' })
  const mistyped = cluster.add({ join, replaces: 'db9' })
  cluster.pass(5200)
  assert.equal(cluster.topology!.members.length, 3)
  assert.match(linesOf(twin)[0]!, /member, at n1, already has the name "db1".*--replaces db1 .*choose another --name/)
  assert.match(mistyped.failure!.message, /Cannot replace "db9": .* no member/)
  cluster.settle([
    first,
    twin.start({ replaces: second.nodeId }),
    cluster.add({ join, name: 'db2', replaces: 'db2' }),
    cluster.add({ join, name: 'db3' }),
    // The same command serves for a node's first start.
    mistyped.start({ name: 'db9' }),
  ])
})

test('The logs tell a lost member from the node that takes its name and address (slow)', () => {
  using cluster = new LifecycleCluster('same name')
  const [first, second, old] = cluster.found(3) as Three
  old.retire()
  cluster.pass(12_000)
  const node = cluster.add({ join, name: 'db2', replaces: 'db2', address: old.address })
  cluster.settle([first, second, node])
  assert.doesNotMatch(node.log.join('\n'), /db2 is down|cluster remove/)
  for (const each of [first, node]) {
    assert.deepEqual(linesOf(each, 'member.joined'), ['db2 has joined the cluster'])
    assert.deepEqual(linesOf(each, 'member.left'), ['db2 (old) has left the cluster'])
  }
})

test('One of two members is not replaced right after its death, but once it is back (slow)', () => {
  using cluster = new LifecycleCluster('just died')
  const [first, old] = cluster.found(2) as Three
  old.sim.kill()
  const node = cluster.add({ join, replaces: 'db1' })
  cluster.pass(6000)
  assert.ok(!node.isIn(cluster.topology))
  assert.match(linesOf(node).join('\n'), /Cannot remove db1 while it is down/)
  old.start()
  cluster.settle([first, node])
})

for (const [what, flags, reason] of [
  ['replacement', { replaces: 'db0' }, 'only copy of some writes'],
  ['join', {}, 'cannot reach db0'],
] as const) {
  test(`Each reminder of a refused ${what} has the reason, and a command that lets the node join (slow)`, () => {
    using cluster = new LifecycleCluster('refusal')
    // The lost member is the only voter.
    const [old, survivor] = cluster.found(2) as Three
    old.retire()
    // Long enough for gossip to declare it down.
    cluster.pass(10_000)
    const node = cluster.add({ join, name: 'db2', ...flags })
    cluster.pass(16_000)
    assert.equal(linesOf(node).length, 2)
    for (const line of linesOf(node))
      assert.match(line, new RegExp(`as db2\\. .*${reason}.*sunwise cluster remove db0 --force`))
    assert.ifError(cluster.wait(survivor.change({ type: 'remove', nodeIds: [old.nodeId], force: true })).error)
    cluster.settle([survivor, node])
  })
}

test('A node of a new site waits and says what to run, and joins once its --site is corrected (slow)', () => {
  using cluster = new LifecycleCluster('site')
  cluster.found(1)
  const node = cluster.add({ join })
  const startIn = (site: string | undefined): string[][] => {
    node.start({ site })
    cluster.until('it waits or serves', () => node.state === 'awaitingApproval' || node.state === 'serving')
    cluster.pass(1500)
    return [cluster.topology!.members, cluster.topology!.waiting].map((nodes) => nodes.map((each) => each.site))
  }
  assert.deepEqual(startIn('wset'), [['default'], ['wset']])
  assert.match(linesOf(node).join('\n'), /"sunwise cluster add --site wset".*existing --site: default$/)
  assert.deepEqual(startIn('west'), [['default'], ['west']])
  assert.deepEqual(startIn(undefined), [['default', 'default'], []])
  assert.deepEqual(startIn('west'), [['default', 'default'], []])
  assert.match(node.log.join('\n'), /stays in the site "default".*To move it to "west"/)
})

// Serving and leaving.

test('A member adopts its name, and fails if the name is taken (slow)', () => {
  using cluster = new LifecycleCluster('rename')
  const node = cluster.found(2)[1]!.start({ name: 'db2' })
  cluster.until('it has the name', () => cluster.topology!.members[1]!.name === 'db2')
  node.start({ name: 'db0' })
  cluster.until('it stops', () => node.state === 'down')
  assert.match(node.failure!.message, /Cannot use the name "db0": member 0000000000000001 at n0 has it/)
})

test('Members that all restart under new addresses find each other and agree on the addresses (slow)', () => {
  using cluster = new LifecycleCluster('addresses')
  const nodes = cluster.found(3)
  assert.ifError(cluster.wait(nodes[0]!.put('kept')).error)
  // Each node is given only the address of the first one. The first one is given none.
  for (const [index, node] of nodes.entries()) node.start({ address: `new${index}`, join: index > 0 ? ['new0'] : [] })
  cluster.settle(nodes)
  for (const node of nodes) {
    assert.deepEqual(node.topology!.members.map(({ address }) => address).sort(), ['new0', 'new1', 'new2'])
    cluster.until('all are queried', () => cluster.wait(node.has('kept', 'all')).result === true)
  }
})

test('A node that is still starting does not claim to be in a cluster', (t) => {
  using cluster = new LifecycleCluster('starts')
  t.mock.method(MemberLifecycle.prototype, 'start', () => {})
  assert.equal(cluster.add({ join }).init().error?.code, 'NOT_READY')
})

test('A start ends even if the node fails while it looks for its duplicate (slow)', (t) => {
  using cluster = new LifecycleCluster('fails early')
  const node = cluster.found(1)[0]!
  const search = t.mock.method(node, 'findDuplicateAt', () => {}).mock
  const ended = t.mock.fn()
  const { start } = MemberLifecycle.prototype
  t.mock.method(MemberLifecycle.prototype, 'start', function (this: MemberLifecycle, stored: Topology | undefined) {
    start.call(this, stored, ended)
  })
  const { lifecycle } = node.start({ address: 'elsewhere' }).sim
  lifecycle.foundOtherVersion('n0', { oldest: 99, newest: 99 })
  search.calls[0]!.arguments[1]!(false)
  assert.match(node.failure!.message, /it has cluster version 99/)
  assert.deepEqual([ended.mock.callCount(), lifecycle.member], [1, undefined])
})

test('A member stops only if all its --join addresses belong to another cluster (slow)', () => {
  using cluster = new LifecycleCluster('foreign')
  cluster.allowsOtherClusters = true
  cluster.add()
  const node = cluster.add()
  cluster.pass(500)
  node.start({ join: ['n0', 'silent'] })
  cluster.pass(2000)
  assert.equal(node.state, 'serving')
  node.start({ join })
  cluster.pass(500)
  assert.match(node.failure!.message, /^Cannot join n0, n1: the data directory belongs to cluster/)
  assert.equal(cluster.nodes[0]!.state, 'serving')
})

/** Returns three members, of which the first was started without --join. */
function grownFromOne(cluster: LifecycleCluster): Three {
  const nodes = [[], ['n0'], ['n0']].map((join, index) => cluster.add({ join, name: `db${index}` })) as Three
  cluster.settle(nodes)
  return nodes
}

const absences: Record<string, (cluster: LifecycleCluster, nodes: Three) => void> = {
  'was killed': (_, [first]) => first.retire(),
  'stopped cleanly': (cluster, [first]) => {
    first.sim.act((member) => member.peers.membership.leave())
    cluster.pass(100)
    first.retire()
  },
  'was down when the others started': (_, [first, ...others]) => {
    first.retire()
    for (const other of others) other.start()
  },
  'was evicted': (cluster, [first, second]) => {
    second.sim.act((member) =>
      member.change(
        (before) => nextOf(before, { healAfterMs: 10_000 }),
        () => {},
      ),
    )
    cluster.settle([...cluster.nodes.slice(), cluster.add({ join: ['n1'] })])
    first.retire()
    cluster.until('it is evicted', () => second.topology!.evicted.length > 0)
  },
}

for (const [absence, goAway] of Object.entries(absences))
  test(`A node that founds an empty cluster at the address of a member that ${absence} stops (slow)`, () => {
    using cluster = new LifecycleCluster(absence)
    const nodes = grownFromOne(cluster)
    goAway(cluster, nodes)
    cluster.allowsOtherClusters = true
    const empty = cluster.add({ address: 'n0', name: 'db0' })
    cluster.until('it has stopped', () => empty.state === 'down')
    assert.match(empty.failure!.message, /founded a new cluster on an empty directory.* --replaces db0\./)
    assert.deepEqual([nodes[1].failure, nodes[2].failure], [undefined, undefined])
    cluster.isolate(empty)
    for (const flags of [{}, { join: ['n1'], replaces: 'db0' }])
      assert.throws(() => empty.start(flags), { message: /expects a member of cluster/ })
  })

test('A member that has missed a removal does not stop a new cluster at that address (slow)', () => {
  using cluster = new LifecycleCluster('missed removal')
  const [first] = grownFromOne(cluster)
  const [away, gone] = [cluster.add({ join: ['n0'] }), cluster.add({ join: ['n0'] })]
  cluster.settle(cluster.nodes)
  away.retire()
  gone.retire()
  cluster.pass(10_000)
  assert.ifError(cluster.wait(first.change({ type: 'remove', nodeIds: [gone.nodeId], force: true })).error)
  cluster.allowsOtherClusters = true
  const other = cluster.add({ address: gone.address })
  cluster.until('it serves', () => other.state === 'serving')
  away.start()
  cluster.pass(10_000)
  assert.equal(other.state, 'serving')
})

test('A cluster of several nodes does not stop for a member of a former one, which stops instead (slow)', () => {
  using cluster = new LifecycleCluster('former')
  const former = grownFromOne(cluster)
  for (const node of former) node.retire()
  cluster.allowsOtherClusters = true
  const nodes = [cluster.add({ address: 'n0' }), cluster.add({ join: ['n0'] })]
  cluster.until('both serve', () => nodes.every(({ state }) => state === 'serving'))
  former[1].start()
  cluster.until('it has stopped', () => former[1].failure !== undefined)
  assert.match(former[1].failure!.message, /^Cannot join n0: the data directory belongs to cluster/)
  assert.equal(nodes[0]!.state, 'serving')
})

test('A node that is removed before it has served does not join again by itself (slow)', () => {
  using cluster = new LifecycleCluster('cancelled')
  const members = cluster.found(3)
  const node = cluster.add({ join })
  cluster.until('it knows that it has joined', () => node.isIn(node.topology), 1)
  node.sim.kill()
  cluster.until('the first member knows that too', () => node.isIn(members[0]!.topology))
  assert.ifError(cluster.wait(members[0]!.change({ type: 'leave', nodeIds: [node.nodeId] })).error)
  cluster.settle(members)
  node.start()
  cluster.until('it has decided', () => node.state === 'removed' || node.state === 'serving')
  assert.equal(node.state, 'removed')
})

test('A member that was removed while it was down does not serve until an operator adds it (slow)', () => {
  using cluster = new LifecycleCluster('removed')
  const [node, ...others] = cluster.found(4) as Three
  node.sim.kill()
  assert.ifError(cluster.wait(others[0].change({ type: 'remove', nodeIds: [node.nodeId], force: false })).error)
  cluster.settle(others)
  // It reaches the others long before it gets their topology.
  cluster.drops = (to, type) => to === node && (type === 'delta' || type === 'whole')
  node.start()
  cluster.pass(4000)
  assert.equal(node.sim.lifecycle.status, 'waiting')
  cluster.drops = () => false
  cluster.until('it has decided', () => node.state === 'removed' || node.state === 'serving')
  assert.equal(node.state, 'removed')
  assert.ifError(cluster.wait(node.change({ type: 'join' })).error)
  cluster.settle(cluster.nodes)
})

test('A member that gets an epoch while it seems isolated refuses writes with the old settings (slow)', (t) => {
  using cluster = new LifecycleCluster('settings')
  const [first, , node] = cluster.found(3) as Three
  const member = node.sim.node
  const old = member.bucket(node.topology!.buckets.find(({ name }) => name === 'default')!.id)
  // After a network partition, an epoch can arrive before the first response to a ping.
  t.mock.method(member, 'isAlive', () => false)
  cluster.pass(3000)
  const buckets = first.topology!.buckets.map((each) => (each.id === old!.id ? { ...each, ttlMs: 60_000 } : each))
  first.sim.act((other) =>
    other.change(
      (before) => nextOf(before, { buckets }),
      () => {},
    ),
  )
  cluster.until('it has the change', () => member.bucket(old!.id)!.ttlMs === 60_000)
  assert.equal(cluster.wait(node.put('key', old)).error?.code, 'NOT_READY')
  assert.ifError(cluster.wait(node.put('key')).error)
})

test('A change is decided although each vote takes longer than a proposer first waits (slow)', () => {
  using cluster = new LifecycleCluster('slow votes')
  cluster.commitMsMax = 2500
  const [first] = cluster.found(3) as Three
  for (let count = 0; count < 3; count++) {
    const reply = first.request((done) =>
      first.sim.node.change(
        (before) => nextOf(before, {}),
        ({ type }) => done(undefined, type),
      ),
    )
    assert.equal(cluster.wait(reply).result, 'decided')
  }
})
