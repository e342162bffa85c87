/**
 * Runs the commands that errors, the status and the log advise, in the situation in which they do.
 * Each command is cut out of its message, and passes the command line and the HTTP routes on its
 * way to a simulated node. The last test searches the sources for advice that has no such case.
 */
import assert from 'node:assert/strict'
import { globSync, readFileSync } from 'node:fs'
import { test } from 'node:test'
import { messageOf } from '../../../../src/base/events.ts'
import { nextOf } from '../../../../src/cluster/topology/topology.ts'
import { hashPassword } from '../../../../src/server/auth/passwords.ts'
import { lowerLimits } from '../../../support/limits.ts'
import type { LifecycleNode } from './lifecycle-cluster.ts'
import { commandIn, type Nodes, Operator } from './operator.ts'

const join = ['n0', 'n1']

/** Each pattern matches one line of the sources, and the message that this line produces. */
const advice = {
  remove: /, or run: sunwise cluster remove/,
  force: /lost for good, and not just unreachable from here: sunwise cluster remove/,
  site: /when it returns. Only if it is lost for good: sunwise cluster remove --site/,
  acceptSize: /To accept the smaller size: sunwise cluster remove/,
  healAfter: /To turn it on: sunwise cluster heal-after/,
  noMajority: /If they are lost for good, run "sunwise cluster remove/,
  onHost: /on the host of a surviving node: sunwise cluster remove/,
  onlyCopy: /use force and lose them: sunwise cluster remove/,
  lostDisk: /Only if its disk is lost for good: sunwise cluster remove/,
  home: /its removal moves the home: sunwise cluster remove --site/,
  strongRequest: /"sunwise cluster remove --site \S+ --force"/,
  forgotten: /Or run "sunwise cluster remove/,
  recover: /run "sunwise cluster recover"/,
  approve: /approval to join: run "sunwise cluster add/,
  approveSite: /nodes wait, run "sunwise cluster add --site/,
  approveNote: /To approve that: sunwise cluster add/,
  dropDead: /off the list: sunwise cluster remove/,
  replace: /take that place: sunwise cluster replace/,
  joinAnyway: /(command = `|to join anyway, run ")sunwise cluster add/,
  wholeSite: /add the whole site: sunwise cluster add --site/,
  rejoin: /stop it, or run "sunwise cluster add"/,
  adjust: /to change that: sunwise cluster adjust/,
  leave: /run "sunwise cluster leave/,
  fork: /then run "sunwise cluster adjust/,
}

/** Advice that needs real processes. */
const followedElsewhere = [
  // test/process/security/tls.test.ts
  /`sunwise cluster init --data-dir/,
  /'Add an admin: sunwise user add/,
  // test/process/cluster/first-node.test.ts
  /before the next start: sunwise cluster keep/,
  /join it, without "sunwise cluster init"/,
  // test/process/operations/upgrade.test.ts
  /run: sunwise cluster upgrade/,
  /run "sunwise cluster upgrade" after each/,
  // test/process/operations/redis-bucket.test.ts
  /Run "sunwise cluster upgrade" first/,
  // test/process/operations/previous-release.test.ts
  /update all nodes, and run/,
  // test/process/cluster/healing.test.ts
  /end this warning with "sunwise cluster remove/,
]

const covered = new Set<RegExp>()

/** Defines a case, which fails unless it has followed each of the `expected` pieces of advice. */
function adviceTest(title: string, expected: readonly RegExp[], run: (cluster: Operator) => Promise<void>): void {
  for (const pattern of expected) covered.add(pattern)
  test(`Advice of ${title} (slow)`, async () => {
    using cluster = new Operator(title)
    await run(cluster)
    for (const pattern of expected) assert.match(cluster.followed.join('\n'), pattern)
  })
}

function logged({ sim }: LifecycleNode, name: string): string {
  return sim.events.findLast(({ event }) => event === name)?.message ?? assert.fail(`No event ${name}`)
}

/** Returns the advice of the status for a problem, after checking that waiting does not end the problem. */
async function statusAdvice(cluster: Operator, node: LifecycleNode, kind = 'down'): Promise<string> {
  const adviceNow = async (): Promise<string> => {
    const { problems, summary } = await cluster.statusAt(node)
    assert.doesNotMatch(summary, /You need not/)
    return problems.find((problem) => problem.kind === kind)?.advice ?? assert.fail(summary)
  }
  const { reachability } = node.sim.node.peers
  cluster.until(
    'gossip has decided',
    () => !node.topology!.members.some(({ nodeId }) => reachability.isSuspect(nodeId)),
  )
  const first = await adviceNow()
  cluster.pass(20_000)
  assert.equal(commandIn(await adviceNow()), commandIn(first))
  return first
}

/** Founds a cluster that heals within the time that `statusAdvice` waits. */
async function foundHealing(cluster: Operator, members: number, replicas = 3): Promise<Nodes> {
  const nodes = cluster.found(members) as Nodes
  await cluster.follow(nodes[0], 'sunwise cluster heal-after 10s')
  if (replicas !== 3) await cluster.follow(nodes[0], `sunwise cluster replicas ${replicas}`)
  cluster.settle(nodes)
  return nodes
}

async function requireLogin(cluster: Operator, { sim }: LifecycleNode): Promise<void> {
  const users = [
    { name: 'admin', role: 'admin', buckets: undefined, passwordHash: await hashPassword('open sesame') },
  ] as const
  sim.act((member) =>
    member.change(
      (before) => nextOf(before, { users }),
      () => {},
    ),
  )
  cluster.until('all nodes have the user', () => cluster.nodes.every(({ topology }) => topology!.users.length > 0))
  cluster.hasLogin = true
}

for (const [members, replicas, lost, expected] of [
  [3, 3, 1, advice.remove],
  [2, 3, 1, advice.force],
  [4, 2, 1, advice.force],
  [3, 3, 2, advice.force],
  [5, 3, 2, advice.force],
  [5, 3, 3, advice.force],
] as const) {
  adviceTest(
    `the status: ${lost} of ${members} nodes with ${replicas} replicas are removed`,
    [expected],
    async (cluster) => {
      const nodes = await foundHealing(cluster, members, replicas)
      const survivors = nodes.slice(lost) as Nodes
      cluster.lose(...nodes.slice(0, lost))
      await cluster.follow(survivors[0], await statusAdvice(cluster, survivors[0]))
      cluster.settle(survivors)
      assert.ifError(cluster.wait(survivors[0].put('key')).error)
    },
  )
}

for (const [index, expected] of [advice.healAfter, advice.remove].entries()) {
  adviceTest(`the status: command ${index + 1} of 2 helps while healing is off`, [expected], async (cluster) => {
    const [lost, ...others] = cluster.found(4) as Nodes
    await cluster.follow(lost, 'sunwise cluster heal-after off')
    cluster.lose(lost)
    await cluster.follow(others[0], (await statusAdvice(cluster, others[0])).split('. ')[index + 1]!)
    cluster.pass(2000)
    assert.doesNotMatch((await cluster.statusAt(others[0])).summary, /waits|sunwise/)
  })
}

for (const [members, replicas, lost] of [
  [4, 2, 1],
  [5, 3, 2],
  [4, 3, 3],
] as const) {
  adviceTest(
    `the status: a leave that ${lost} lost nodes of ${members} block is forced`,
    [advice.force],
    async (cluster) => {
      const nodes = await foundHealing(cluster, members, replicas)
      const survivors = nodes.slice(lost) as Nodes
      cluster.drops = (_, type) => type === 'moves'
      assert.ifError(cluster.wait(survivors[0].change({ type: 'leave', nodeIds: [nodes[0].nodeId] })).error)
      cluster.lose(...nodes.slice(0, lost))
      cluster.drops = () => false
      await cluster.follow(survivors[0], await statusAdvice(cluster, survivors[0]))
      cluster.settle(survivors)
    },
  )
}

adviceTest('the status: the size after an eviction is accepted', [advice.acceptSize], async (cluster) => {
  const [lost, ...others] = await foundHealing(cluster, 4)
  cluster.lose(lost)
  cluster.settle(others)
  await cluster.follow(others[0], await statusAdvice(cluster, others[0], 'unreplaced'))
  cluster.settle(others)
  assert.deepEqual((await cluster.statusAt(others[0])).problems, [])
})

adviceTest('the status: a lost site is removed', [advice.site], async (cluster) => {
  const nodes = cluster.foundTwoSites()
  cluster.lose(nodes[3])
  await cluster.follow(nodes[0], await statusAdvice(cluster, nodes[0], 'siteDown'))
  cluster.settle(nodes.slice(0, 3))
})

for (const [kind, expected] of [
  ['down', advice.force],
  ['siteDown', advice.site],
] as const) {
  adviceTest(`the problem "${kind}": most voters of a cluster with users are removed`, [expected], async (cluster) => {
    const nodes = kind === 'down' ? (cluster.found(4) as Nodes) : cluster.foundTwoSites()
    await requireLogin(cluster, nodes[0])
    cluster.lose(...nodes.slice(0, 3))
    await cluster.follow(nodes[3], await statusAdvice(cluster, nodes[3], kind))
    cluster.settle([nodes[3]])
  })
}

for (const [replicas, lost, expected] of [
  [2, 1, advice.lostDisk],
  [3, 2, advice.noMajority],
] as const) {
  adviceTest(`the status: an empty node joins after ${lost} of 3 nodes are removed`, [expected], async (cluster) => {
    const nodes = await foundHealing(cluster, 3, replicas)
    cluster.lose(...nodes.slice(0, lost))
    const empty = cluster.add({ join: ['n2'], name: 'db0' })
    cluster.pass(12_000)
    await cluster.follow(nodes[2], await statusAdvice(cluster, nodes[2], 'joinRefused'))
    cluster.settle([...nodes.slice(lost), empty])
  })
}

adviceTest('the status: barred voters recover', [advice.recover], async (cluster) => {
  const [first, second, lost] = cluster.found(3) as Nodes
  lost.retire()
  for (const { sim } of [first, second]) sim.stop()
  for (const { sim } of [first, second]) sim.moveDirectory()
  for (const node of [first, second]) node.start()
  cluster.pass(20_000)
  await cluster.follow(first, await statusAdvice(cluster, first, 'barred'))
  assert.equal(first.sim.node.barredVoters, undefined)
})

adviceTest('the status: a forgotten node hands over its data', [advice.forgotten], async (cluster) => {
  using _ = lowerLimits({ rejoinMsMax: 1000 })
  const [node, first] = await foundHealing(cluster, 4)
  for (const key of 'abcdef') assert.ifError(cluster.wait(node.put(key)).error)
  node.sim.stop()
  cluster.until('it is forgotten', () => !node.isIn(cluster.topology) && cluster.topology!.evicted.length === 0)
  node.start()
  cluster.until('it knows', () => node.state === 'forgotten')
  await cluster.follow(first, await statusAdvice(cluster, node, 'forgotten'))
  cluster.until('it has handed over its data', () => node.state === 'removed')
})

for (const [members, lost, expected] of [
  [2, 1, advice.onlyCopy],
  [3, 2, advice.noMajority],
  [5, 3, advice.noMajority],
] as const) {
  adviceTest(`the refusal: ${lost} lost nodes of ${members} are removed by force`, [expected], async (cluster) => {
    const nodes = cluster.found(members)
    const [survivor, ...others] = nodes.slice(lost) as Nodes
    cluster.lose(...nodes.slice(0, lost))
    await cluster.follow(survivor, await cluster.refusalOf(survivor, 'cluster remove db0'))
    cluster.settle([survivor, ...others])
    assert.ifError(cluster.wait(survivor.put('key')).error)
  })
}

for (const [refused, expected] of [
  ['cluster replicas 2', advice.noMajority],
  ['cluster remove db1 db2 --force', advice.onHost],
] as const) {
  adviceTest(
    `the refusal of "${refused}" with a login: the voters are removed on the host`,
    [expected],
    async (cluster) => {
      const [survivor, ...lost] = cluster.found(3) as Nodes
      await requireLogin(cluster, survivor)
      cluster.lose(...lost)
      await cluster.follow(survivor, await cluster.refusalOf(survivor, refused))
      cluster.settle([survivor])
    },
  )
}

adviceTest('a strong write: the lost home site is removed', [advice.strongRequest], async (cluster) => {
  const nodes = cluster.foundTwoSites()
  const { id } = cluster.topology!.buckets.find(({ name }) => name === 'strong')!
  const write = () => cluster.wait(nodes[3].put('key', nodes[3].sim.node.bucket(id)))
  cluster.lose(...nodes.slice(0, 3))
  await cluster.follow(nodes[3], write().error!.message)
  cluster.settle([nodes[3]])
  assert.ifError(write().error)
})

for (const [refused, expected] of [
  ['cluster home west', advice.home],
  ['cluster replicas 2', advice.noMajority],
] as const) {
  adviceTest(`the refusal of "${refused}": the lost home site is removed`, [expected], async (cluster) => {
    const nodes = cluster.foundTwoSites()
    cluster.lose(...nodes.slice(0, 3))
    await cluster.follow(nodes[3], await cluster.refusalOf(nodes[3], refused))
    cluster.settle([nodes[3]])
  })
}

adviceTest('a node that cannot join: the lost voters are removed', [advice.noMajority], async (cluster) => {
  const [survivor, ...lost] = cluster.found(3) as Nodes
  cluster.lose(...lost)
  const node = cluster.add({ join })
  cluster.pass(16_000)
  await cluster.follow(survivor, logged(node, 'node.waiting'))
  cluster.settle([survivor, node])
})

adviceTest(
  'waiting nodes: a node and a site are added, also after their removal from the list',
  [advice.approve, advice.approveSite, advice.joinAnyway],
  async (cluster) => {
    const [first] = cluster.found(1) as Nodes
    for (const isDropped of [false, true]) {
      for (const flags of [{ isManualJoin: true }, { site: isDropped ? 'north' : 'west' }]) {
        const name = `new${cluster.nodes.length}`
        const node = cluster.add({ join, name, ...flags })
        cluster.until('it waits', () => node.state === 'awaitingApproval')
        if (isDropped) {
          assert.equal((await cluster.run(first, `cluster remove ${name}`)).code, 0)
          cluster.until('it knows', () => node.sim.lifecycle.waitsFor.includes('was removed'))
        } else cluster.pass(500)
        await cluster.follow(isDropped ? node : first, node.sim.lifecycle.waitsFor)
        cluster.settle(cluster.nodes)
      }
    }
  },
)

for (const flags of [{ name: 'db2', replaces: 'db2' }, { name: 'db9', replaces: 'db2' }, { name: 'db9' }]) {
  adviceTest(
    `the status: a waiting node with ${JSON.stringify(flags)} replaces a lost one`,
    [advice.replace],
    async (cluster) => {
      const [first, second, lost] = await foundHealing(cluster, 3)
      cluster.lose(lost)
      assert.match(await statusAdvice(cluster, first), /start a new one with --replaces db2,/)
      const node = cluster.add({ join, isManualJoin: true, ...flags })
      cluster.until('it waits', () => first.topology!.waiting.length > 0)
      const message = await statusAdvice(cluster, first)
      assert.match(message, new RegExp(`But ${flags.name} .*waits`))
      assert.doesNotMatch(message, /add new ones|--replaces|remove/)
      await cluster.follow(first, message)
      cluster.settle([first, second, node])
    },
  )
}

adviceTest(
  'the notes: waiting nodes are added, and a dead one is dropped',
  [advice.approveNote, advice.dropDead],
  async (cluster) => {
    const members = cluster.found(3) as Nodes
    const dead = cluster.add({ join, name: 'db2', replaces: 'db2', isManualJoin: true })
    const added = [{ name: 'a' }, { name: 'b' }, { name: 'c', site: 'west' }].map((flags) =>
      cluster.add({ join, isManualJoin: true, ...flags }),
    )
    cluster.until('they wait', () => members[0].topology!.waiting.length === 4)
    cluster.lose(dead)
    const { notes, health, summary } = await cluster.statusAt(members[0])
    assert.equal(health, 'ok')
    assert.match(summary, /db2 \(new\) waits to replace db2, but does not respond/)
    for (const { advice } of notes!) await cluster.follow(members[0], advice)
    cluster.settle([...members, ...added])
    assert.deepEqual(cluster.topology!.waiting, [])
  },
)

adviceTest('the refusal to add a node of a new site: the site is added', [advice.wholeSite], async (cluster) => {
  const [first] = cluster.found(1) as Nodes
  const node = cluster.add({ join, name: 'db1', site: 'west' })
  cluster.until('it waits', () => node.state === 'awaitingApproval')
  await cluster.follow(first, await cluster.refusalOf(first, 'cluster add db1'))
  cluster.settle(cluster.nodes)
})

adviceTest(
  'a node with other flags: it is adjusted, leaves, and joins again',
  [advice.adjust, advice.leave, advice.rejoin],
  async (cluster) => {
    const [first, node] = cluster.found(2) as Nodes
    node.start({ zone: 'rack', weight: 2, site: 'west' })
    cluster.settle(cluster.nodes)
    await cluster.follow(first, logged(node, 'node.flagsIgnored'))
    cluster.settle(cluster.nodes)
    assert.ok(cluster.topology!.members.some(({ zone, weight }) => zone === 'rack' && weight === 2))
    await cluster.follow(first, logged(node, 'node.siteIgnored'))
    cluster.until('it has left', () => node.state === 'removed')
    node.start({ site: undefined })
    cluster.until('it has decided', () => node.state === 'removed')
    await cluster.follow(node, logged(node, 'node.handedOver'))
    cluster.settle(cluster.nodes)
  },
)

adviceTest('the log about a fork: the command is a change of the cluster', [advice.fork], async (cluster) => {
  const [first] = cluster.found(2) as Nodes
  const { epoch } = cluster.topology!
  const advice = messageOf('cluster.forked', { member: 'db1', epoch })
  await cluster.follow(first, advice.replace('NODE', 'db0').replace('NUMBER', '1.01'))
  assert.ok(cluster.topology!.epoch > epoch)
})

test('Each command that the status advises, and each advised change of the cluster, has a case', () => {
  const cwd = `${import.meta.dirname}/../../../../src`
  const onlyReads = /sunwise (cluster members|cluster (replicas|heal-after)"|status|version|top)/g
  const isNoAdvice = /^\s*(\/\/|\/?\*)|cannot be rolled back after/
  const lines = globSync('**/*.{ts,tsx}', { cwd }).flatMap((path) => {
    const command = /status|healing/.test(path) ? /sunwise [a-z$]/ : /sunwise cluster [a-z$]/
    return readFileSync(`${cwd}/${path}`, 'utf8')
      .split('\n')
      .filter((line) => command.test(line.replace(onlyReads, '')) && !isNoAdvice.test(line))
      .map((line) => `${path}: ${line.trim()}`)
  })
  const patterns = [...covered, ...followedElsewhere]
  const untested = lines.filter((line) => !patterns.some((pattern) => pattern.test(line)))
  assert.deepEqual(untested, [], 'Add a case that follows this advice')
  for (const pattern of patterns)
    assert.equal(lines.filter((line) => pattern.test(line)).length, 1, `${pattern} must match exactly one line`)
})
