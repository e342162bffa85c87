/**
 * Runs the commands that errors, the status and the log advise, in the situation in which they do.
 * Each command is cut out of its message, and passes the command line and the HTTP routes on its
 * way to a simulated node.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { messageOf } from '../../../../src/base/events.ts'
import type { ClusterRequests } from '../../../../src/cluster/admin-requests.ts'
import { errorWithNames } from '../../../../src/cluster/topology/member-names.ts'
import type { Callback } from '../../../../src/model/requests.ts'
import { downFindings } from '../../../../src/node/member/member-observer.ts'
import { problemOf } from '../../../../src/node/monitoring/status/problems.ts'
import { type Outcome, sunwise } from '../../../cli/run-command.ts'
import { Harness } from '../../../server/http/http-harness.ts'
import { LifecycleCluster, type LifecycleNode } from './lifecycle-cluster.ts'

type Nodes = [LifecycleNode, LifecycleNode, LifecycleNode, LifecycleNode]
const join = ['n0', 'n1']
/** Long enough for gossip to declare a node down. */
const downMs = 12_000
const login = { name: 'admin', role: 'admin', buckets: undefined } as const

class Operator extends LifecycleCluster {
  /** Whether commands come over the network with a login, unless they have `--data-dir`. */
  hasLogin = false

  /** Runs a command at a node, and accepts its risks. */
  async run(node: LifecycleNode, command: string): Promise<Outcome> {
    const line = command.replace(' --data-dir DIR', '')
    const requester = this.hasLogin && line === command ? login : undefined
    const respond = (send: (done: Callback<unknown>) => void, done: Callback<unknown>): void => {
      const { error, result } = this.wait(node.request(send))
      done(error && errorWithNames(error, node.topology!), result)
    }
    const cluster: ClusterRequests = {
      query: (query, done) => respond((sent) => node.admin.query(node.sim.node, query, sent), done),
      change: (change, _, done) => respond((sent) => node.admin.change(node.sim.node, change, requester, sent), done),
    }
    await using server = await Harness.start({ cluster })
    return await sunwise(`${line} --yes --timeout 10m --endpoint http://127.0.0.1:${server.port}`)
  }

  /** Runs a command that must be refused, and returns the error. */
  async refusalOf(node: LifecycleNode, command: string): Promise<string> {
    const { code, errors } = await this.run(node, command)
    assert.notEqual(code, 0, command)
    return errors.slice(errors.lastIndexOf('error: '))
  }

  /** Runs the command that a message advises, which must succeed. */
  async follow(node: LifecycleNode, message: string): Promise<void> {
    const { code, errors } = await this.run(node, commandIn(message))
    assert.equal(code, 0, `${message}\n${errors}`)
  }

  lose(...nodes: LifecycleNode[]): void {
    for (const node of nodes) node.retire()
    this.pass(downMs)
  }

  /** Founds a cluster of three nodes in the site east, and one in the site west. */
  foundTwoSites(): Nodes {
    const nodes = this.addFounders(4) as Nodes
    for (const [index, node] of nodes.entries()) node.start({ site: index < 3 ? 'east' : 'west' })
    assert.ifError(this.wait(nodes[0].init()).error)
    this.settle(nodes)
    return nodes
  }
}

/** Returns the last command in a message that changes the cluster. */
function commandIn(message: string): string {
  const command = [...message.matchAll(/sunwise (cluster (?!members)[^"(\n]*)/g)].at(-1)?.[1]
  assert.ok(command !== undefined, `No command in: ${message}`)
  return command.trim()
}

function logged({ sim }: LifecycleNode, name: string): string {
  return sim.events.findLast(({ event }) => event === name)?.message ?? assert.fail(`No event ${name}`)
}

/** Returns the advice of the status for the first node or site that is down. */
function statusAdvice({ topology, sim }: LifecycleNode): string {
  const [finding] = downFindings(topology!, (nodeId) => sim.node.isAlive(nodeId))
  return problemOf({ ...finding!, sinceMs: 0 }).advice
}

for (const [source, adviceOf] of [
  ['status', statusAdvice],
  ['log', (node: LifecycleNode) => logged(node, 'member.down')],
] as const) {
  test(`Advice of the ${source}: a lost node is removed (slow)`, async () => {
    using cluster = new Operator('lost')
    const [lost, ...others] = cluster.found(4) as Nodes
    cluster.lose(lost)
    await cluster.follow(others[0], adviceOf(others[0]))
    cluster.settle(others)
  })

  test(`Advice of the ${source}: a node that is lost while it leaves is removed (slow)`, async () => {
    using cluster = new Operator('lost leaver')
    const [survivor, second, third, lost] = cluster.found(4) as Nodes
    // The moves stall, so that the node is still a member when it is declared down.
    cluster.drops = (_, type) => type === 'moves'
    assert.ifError(cluster.wait(survivor.change({ type: 'leave', nodeIds: [lost.nodeId] })).error)
    cluster.lose(lost)
    await cluster.follow(survivor, adviceOf(survivor))
    cluster.drops = () => false
    cluster.settle([survivor, second, third])
  })

  test(`Advice of the ${source}: a lost site is removed (slow)`, async () => {
    using cluster = new Operator('lost site')
    const nodes = cluster.foundTwoSites()
    cluster.lose(nodes[3])
    await cluster.follow(nodes[0], adviceOf(nodes[0]))
    cluster.settle(nodes.slice(0, 3))
  })
}

// The status does not advise a forced removal of nodes, because they may only be isolated. The
// refusal of the plain removal says what force would lose, and has the command.
for (const [members, lost] of [
  [2, 1],
  [3, 2],
  [5, 3],
] as const) {
  test(`Advice of the refusal: ${lost} lost nodes of ${members} are removed by force (slow)`, async () => {
    using cluster = new Operator('most lost')
    const nodes = cluster.found(members)
    const [survivor, ...others] = nodes.slice(lost) as Nodes
    cluster.lose(...nodes.slice(0, lost))
    await cluster.follow(survivor, await cluster.refusalOf(survivor, commandIn(statusAdvice(survivor))))
    cluster.settle([survivor, ...others])
    assert.ifError(cluster.wait(survivor.put('key')).error)
  })
}

test('Advice of the refusal over the network: all lost voters are removed on the host (slow)', async () => {
  using cluster = new Operator('login')
  const [survivor, ...lost] = cluster.found(3) as Nodes
  cluster.lose(...lost)
  cluster.hasLogin = true
  const forced = commandIn(await cluster.refusalOf(survivor, 'cluster replicas 2'))
  await cluster.follow(survivor, await cluster.refusalOf(survivor, forced))
  cluster.settle([survivor])
})

for (const refused of ['cluster home west', 'cluster replicas 2']) {
  test(`Advice of the refusal of "${refused}": the lost home site is removed (slow)`, async () => {
    using cluster = new Operator('lost home')
    const nodes = cluster.foundTwoSites()
    cluster.lose(...nodes.slice(0, 3))
    await cluster.follow(nodes[3], await cluster.refusalOf(nodes[3], refused))
    cluster.settle([nodes[3]])
  })
}

test('Advice of a node that cannot join: the lost voters are removed (slow)', async () => {
  using cluster = new Operator('refused join')
  const [survivor, ...lost] = cluster.found(3) as Nodes
  cluster.lose(...lost)
  const node = cluster.add({ join })
  cluster.pass(16_000)
  await cluster.follow(survivor, logged(node, 'node.waiting'))
  cluster.settle([survivor, node])
})

test('Advice of waiting nodes: a node and a site are added, also after their removal from the list (slow)', async () => {
  using cluster = new Operator('waiting')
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
})

test('Advice of the refusal to add a node of a new site: the site is added (slow)', async () => {
  using cluster = new Operator('new site')
  const [first] = cluster.found(1) as Nodes
  const node = cluster.add({ join, name: 'db1', site: 'west' })
  cluster.until('it waits', () => node.state === 'awaitingApproval')
  await cluster.follow(first, await cluster.refusalOf(first, 'cluster add db1'))
  cluster.settle(cluster.nodes)
})

test('Advice of a node with other flags: it is adjusted, leaves, and joins again (slow)', async () => {
  using cluster = new Operator('flags')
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
})

test('Advice of the log about a fork: the command is a change of the cluster (slow)', async () => {
  using cluster = new Operator('fork')
  const [first] = cluster.found(2) as Nodes
  const { epoch } = cluster.topology!
  const advice = messageOf('cluster.forked', { member: 'db1', epoch })
  await cluster.follow(first, advice.replace('NODE', 'db0').replace('NUMBER', '1.01'))
  assert.ok(cluster.topology!.epoch > epoch)
})
