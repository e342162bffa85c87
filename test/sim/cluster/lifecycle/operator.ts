/** A simulated cluster whose operator reads the real status, and types commands at the real command line. */
import assert from 'node:assert/strict'
import { setImmediate } from 'node:timers/promises'
import type { ClusterRequests } from '../../../../src/cluster/admin-requests.ts'
import type { ClusterStatus } from '../../../../src/cluster/status.ts'
import { errorWithNames } from '../../../../src/cluster/topology/member-names.ts'
import type { Callback } from '../../../../src/model/requests.ts'
import { MemberObserver } from '../../../../src/node/member/member-observer.ts'
import { statusDocument } from '../../../../src/node/monitoring/status/status-document.ts'
import type { NodesView } from '../../../../src/node/monitoring/status/status-monitor.ts'
import { type Outcome, sunwise } from '../../../cli/run-command.ts'
import { Harness } from '../../../server/http/http-harness.ts'
import { builtInLevels, reportWith } from '../../../support/node-report.ts'
import { LifecycleCluster, type LifecycleNode } from './lifecycle-cluster.ts'

export type Nodes = [LifecycleNode, LifecycleNode, LifecycleNode, LifecycleNode]
/** Long enough for gossip to declare a node down. */
const downMs = 12_000
const login = { name: 'admin', role: 'admin', buckets: undefined } as const

export class Operator extends LifecycleCluster {
  /** Whether commands come over the network with a login, unless they have `--data-dir`. */
  hasLogin = false
  /** The messages whose command has succeeded. */
  readonly followed: string[] = []

  override describe = (node: LifecycleNode) => {
    const observer = observerOf(node)
    const { refusedJoin, name, figures } = observer
    const own = observer.findings().filter((finding) => finding.node === name)
    const findings = own.map(({ kind, detail = '', tag }) => ({ kind, detail, tag, sinceMs: 0 }))
    return { findings, figures, ...(refusedJoin && { refusedJoin }) }
  }

  async statusAt(node: LifecycleNode): Promise<ClusterStatus> {
    const observer = observerOf(node)
    const alone = (): Pick<NodesView, 'nodes'> => {
      const { name, site } = observer
      const report = reportWith(this.describe(node))
      return { nodes: [{ name, nodeId: node.nodeId, state: 'waiting', site, zone: '', partitions: 0, report }] }
    }
    let view: NodesView | undefined
    node.sim.act(async () => {
      view = await observer.gather(undefined, [], alone as () => NodesView)
    })
    for (; view === undefined; await setImmediate()) this.pass(10)
    return statusDocument({ ...view, buckets: builtInLevels }, node.sim.runClock.epochMs())
  }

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
    const consent = /^cluster (heal-after|recover)/.test(line) ? '' : ' --yes'
    return await sunwise(`${line}${consent} --timeout 10m --endpoint http://127.0.0.1:${server.port}`)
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
    this.followed.push(message)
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
export function commandIn(message: string): string {
  const command = [...message.matchAll(/sunwise (cluster (?!members)[^"(\n]*?)(?:\.?$|\. |["(])/gm)].at(-1)?.[1]
  assert.ok(command !== undefined, `No command in: ${message}`)
  return command.trim()
}

/** An observer lasts as long as its process, because it remembers since when members are down. */
const observers = new WeakMap<object, MemberObserver>()

export function observerOf({ wanted, nodeId, address, sim }: LifecycleNode): MemberObserver {
  const { lifecycle, runClock: clock } = sim
  const member = () => (lifecycle.member?.topology === undefined ? undefined : lifecycle.member)
  const options = { wanted, nodeId, clock, lifecycle, member, address: () => address, refusals: () => [] }
  if (!observers.has(lifecycle)) observers.set(lifecycle, new MemberObserver(options))
  return observers.get(lifecycle)!
}
