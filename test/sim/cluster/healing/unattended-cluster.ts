/**
 * A simulated cluster that nobody operates after its founding. Machines die, return and are added
 * as by an autoscaling group, while clients write. Every eviction is checked against what has
 * really happened to its node.
 */
import assert from 'node:assert/strict'
import type { WaitReason } from '../../../../src/cluster/healing/healing-report.ts'
import { withBucket } from '../../../../src/cluster/topology/buckets.ts'
import { standingOf } from '../../../../src/cluster/topology/former-members.ts'
import type { TopologyChange } from '../../../../src/cluster/topology/proposals.ts'
import { changeHealAfter, changeMetadata } from '../../../../src/cluster/topology/transitions.ts'
import { ClusterLimits } from '../../../../src/config.ts'
import type { Counts } from '../../../support/counts.ts'
import { lowerLimits } from '../../../support/limits.ts'
import { type Flags, LifecycleCluster, type LifecycleNode } from '../lifecycle/lifecycle-cluster.ts'
import { UnattendedClient } from './unattended-client.ts'

export const healAfterMs = ClusterLimits.healAfterMsMin
/** Tombstones are purged after this time, instead of after a minute. */
const graceMs = 6000
/** After this time, a cluster that keeps no tombstones for a node has purged them. */
export const purgeMs = 2 * graceMs + 4000
/** The short faults, which cause no eviction by themselves. */
const shortFaults = ['kill', 'power', 'pause', 'isolate', 'link', 'blackout'] as const
const faultsMs = [20, 400, 1500, 4000]
const watchMs = 100
/** The driver acts on reports that are some seconds old, and its proposal may be delayed by faults. */
const evidenceAgeMsMax = 20_000

type Link = readonly [from: LifecycleNode, to: LifecycleNode]

export class UnattendedCluster extends LifecycleCluster {
  readonly #limits = lowerLimits({ expiryGraceMs: graceMs, stampAgeMsMax: graceMs })
  readonly client = new UnattendedClient(this)
  /** The nodes that were evicted, once for each eviction. */
  readonly evictions: LifecycleNode[] = []
  readonly faults: Counts = {}
  /** What has happened, for the report of a violation. */
  readonly history: string[] = []
  /** The nodes that the story has stopped. Faults do not start them. */
  readonly #stopped = new Set<LifecycleNode>()
  readonly #cuts = new Set<readonly Link[]>()
  /** By node: since when it is away, and when it was last away for `heal-after`. */
  readonly #absences = new Map<LifecycleNode, { sinceMs: number; overdueAtMs: number }>()
  #beingEvicted = new Set<string>()
  #faultsLeft = 0
  #calmAtMs = 0

  override [Symbol.dispose](): void {
    using _ = this.#limits
    super[Symbol.dispose]()
  }

  /** The nodes that should be the members in the end. */
  get running(): LifecycleNode[] {
    return this.nodes.filter((node) => !node.isRetired)
  }

  note(what: string): void {
    this.history.push(`at ${Math.round(this.events.nowMs)} ms, ${what}`)
  }

  /** Founds a cluster with a node for each entry, and starts the clients. `more` are further settings. */
  begin(placements: readonly Flags[], ...more: readonly TopologyChange[]): LifecycleNode[] {
    const join = placements.map((_, index) => `n${index}`)
    const nodes = placements.map((flags, index) => this.add({ join, name: `db${index}`, ...flags }))
    assert.ifError(this.wait(nodes[0]!.init()).error)
    this.settle(nodes)
    const settings: readonly TopologyChange[] = [
      (before) => changeMetadata(before, (metadata) => withBucket(metadata, 'lww', { conflict: 'lww' })),
      (before) => changeMetadata(before, (metadata) => withBucket(metadata, 'merge', { conflict: 'merge' })),
      (before) => changeHealAfter(before, healAfterMs),
      ...more,
    ]
    for (const apply of settings) {
      const reply = nodes[0]!.request((done) => nodes[0]!.sim.node.change(apply, ({ type }) => done(undefined, type)))
      assert.equal(this.wait(reply).result, 'decided')
    }
    this.settle(nodes)
    this.client.start()
    this.#watch()
    this.pass(2000)
    return nodes
  }

  /** Lets up to `count` short faults strike at random times, and makes the network unreliable. */
  addFaults(count: number): void {
    const { random, network } = this
    network.faults.delayMsMax = random.pick([0, 5, 100])
    network.faults.lossOneIn = random.pick([0, 0, 200])
    this.#faultsLeft = count
    this.#planFault()
  }

  /** Waits until the faults have ended and the running nodes are the members. Checks all keys. */
  end(): void {
    this.#faultsLeft = 0
    this.network.faults.lossOneIn = 0
    this.until('the faults end', () => this.events.nowMs > this.#calmAtMs)
    this.settle(this.running)
    this.client.checkAll(this.running)
    for (const { failure } of this.nodes) assert.ifError(failure)
  }

  // What happens to machines.

  /** Starts an empty node, which finds the others as through a DNS name. */
  launch(flags: Flags = {}): LifecycleNode {
    const node = this.add({ join: this.#addresses(), name: `db${this.nodes.length}`, ...flags })
    this.note(`${node.sim.name} is launched with ${JSON.stringify(flags)}`)
    return node
  }

  stop(node: LifecycleNode): void {
    this.note(`${node.sim.name} stops`)
    this.#stopped.add(node)
    if (node.sim.isUp) node.sim.cutPower()
  }

  resume(node: LifecycleNode, flags: Flags = {}): void {
    this.note(`${node.sim.name} starts again`)
    this.#stopped.delete(node)
    node.start({ join: this.#addresses(), ...flags })
  }

  destroy(node: LifecycleNode): void {
    this.stop(node)
    this.client.mayLoseWeakWrites = true
    node.retire()
  }

  /** Cuts links in one direction each. Returns the function that mends them. */
  cut(links: readonly Link[]): () => void {
    const apply = (): void => {
      this.network.mend()
      for (const [from, to] of [...this.#cuts].flat()) this.network.cut(from.address, to.address)
    }
    this.#cuts.add(links)
    apply()
    return () => {
      this.#cuts.delete(links)
      apply()
    }
  }

  /** Cuts some nodes off from others, by default from all. Returns the function that ends this. */
  separate(some: readonly LifecycleNode[], others = this.nodes.filter((node) => !some.includes(node))): () => void {
    this.note(`${some.map(({ sim }) => sim.name)} is cut off from ${others.map(({ sim }) => sim.name)}`)
    const links = some.flatMap((node) => others.map((other): Link => [node, other]))
    return this.cut([...links, ...links.map(([from, to]): Link => [to, from])])
  }

  #addresses(): string[] {
    return [...new Set(this.running.map(({ address }) => address))]
  }

  // What the cluster does about it.

  /** Returns a node that serves, other than these. */
  servingNode(...except: readonly LifecycleNode[]): LifecycleNode {
    const find = (): LifecycleNode | undefined =>
      this.nodes.find((node) => node.state === 'serving' && !except.includes(node))
    this.until('a node serves', () => find() !== undefined)
    return find()!
  }

  standingOf({ nodeId }: LifecycleNode): ReturnType<typeof standingOf> {
    return standingOf(this.topology!, nodeId)
  }

  untilEvicted(node: LifecycleNode): void {
    const isOut = (): boolean => this.#beingEvicted.has(node.nodeId) || this.standingOf(node) !== 'member'
    this.until(`${node.sim.name} is evicted`, isOut)
  }

  /** Passes twice the time of `heal-after` and more. Nobody may be evicted, for the reason that the driver gives. */
  expectWait(reason?: WaitReason): void {
    const { length } = this.evictions
    this.pass(2.5 * healAfterMs)
    assert.equal(this.evictions.length, length, `evicted: ${this.evictions.at(-1)?.sim.name} had to stay`)
    if (reason === undefined) return
    const outlooks = this.nodes.flatMap(({ topology, sim }) => (topology && sim.node.healer.outlooks) ?? [])
    const reasons = outlooks.map(({ wait }) => wait?.reason)
    assert.ok(reasons.includes(reason), `unexplained: the cluster waits for [${reasons}], and not for ${reason}`)
  }

  #watch(): void {
    const { nowMs } = this.events
    this.events.after(watchMs, () => this.#watch())
    const cut = new Set([...this.#cuts].flat(2))
    for (const node of this.nodes) {
      const absence = this.#absences.get(node) ?? { sinceMs: nowMs, overdueAtMs: Number.NEGATIVE_INFINITY }
      this.#absences.set(node, absence)
      // A node needs a moment after its start until the others reach it.
      const isAway = !node.sim.isUp || node.sim.isPaused || cut.has(node) || node.state !== 'serving'
      if (!isAway) absence.sinceMs = nowMs
      if (nowMs - absence.sinceMs >= healAfterMs / 2) absence.overdueAtMs = nowMs
    }
    const { members, evicted } = this.topology!
    const now = new Set([...members, ...evicted].flatMap(({ nodeId, eviction }) => (eviction ? nodeId : [])))
    for (const node of this.nodes) {
      if (!now.has(node.nodeId) || this.#beingEvicted.has(node.nodeId)) continue
      this.note(`${node.sim.name} is evicted`)
      this.evictions.push(node)
      const wasAway = nowMs - this.#absences.get(node)!.overdueAtMs < evidenceAgeMsMax
      assert.ok(wasAway, `evicted: ${node.sim.name} was not away for long`)
    }
    this.#beingEvicted = now
  }

  // Short faults.

  #planFault(): void {
    this.events.after(this.random.between(500, 15_000), () => {
      if (this.#faultsLeft-- <= 0) return
      const fault = this.random.pick(shortFaults)
      const [node, other] = this.random.shuffle(this.running) as [LifecycleNode, LifecycleNode]
      const forMs = this.random.pick(faultsMs)
      this.note(`${fault} of ${node.sim.name} for ${forMs} ms`)
      Object.assign(this.faults, { [fault]: (this.faults[fault] ?? 0) + 1 })
      this.#calmAtMs = Math.max(this.#calmAtMs, this.events.nowMs + forMs)
      if (fault === 'blackout') for (const each of this.running) this.#crash(each, true, forMs * this.random.fraction())
      else if (fault === 'isolate') this.events.after(forMs, this.separate([node]))
      else if (fault === 'link') this.events.after(forMs, this.separate([node], [other]))
      else if (fault !== 'pause') this.#crash(node, fault === 'power', forMs)
      else if (node.sim.isUp) node.sim.pause(forMs)
      this.#planFault()
    })
  }

  #crash(node: LifecycleNode, losesPower: boolean, forMs: number): void {
    if (!node.sim.isUp) return
    if (losesPower) node.sim.cutPower()
    else node.sim.kill()
    this.events.after(forMs, () => node.sim.isUp || this.#stopped.has(node) || node.start({ join: this.#addresses() }))
  }
}
