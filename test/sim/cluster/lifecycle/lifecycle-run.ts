/**
 * One run of a story, such as "a node joins", while a client writes and reads. Faults strike right
 * after the steps of the nodes: a change of state, the start or the end of a save, or a message.
 * Each fault ends by itself. The story must then end too, and every acknowledged write must be
 * there. Nodes that have not joined get every kind of request, and must later act like all others.
 */
import assert from 'node:assert/strict'
import type { MemberIntent } from '../../../../src/cluster/admin-requests.ts'
import { isWaiting } from '../../../../src/cluster/topology/waiting-nodes.ts'
import { sumOfCounts } from '../../../support/counts.ts'
import { TraceHash } from '../checkers/trace-hash.ts'
import type { ClusterSimResult } from '../cluster-sim.ts'
import { checkActAsOne, sendEarlyRequests } from './early-requests.ts'
import { keyOf, LifecycleCluster, type LifecycleNode, type Reply } from './lifecycle-cluster.ts'

export const lifecyclePrefix = 'life-'

/** `blackout` cuts the power of all nodes. `link` cuts a node off from one other, `partition` from many. */
const lifecycleFaults = ['kill', 'power', 'blackout', 'pause', 'partition', 'link'] as const
type LifecycleFault = (typeof lifecycleFaults)[number]
/** Durations of faults, around the time limits of catching up, of failure detection and of votes. */
const faultsMs = [20, 400, 1500, 4000, 12_000]
const faultsMax = 8
const requestEveryMs = 300
const keysMax = 60
const seeds = ['n0', 'n1', 'n2']

/** Each story acts as the operator, and returns the nodes that must be the members in the end. */
const stories = {
  found(run) {
    const nodes = run.begin().addFounders(run.random.pick([2, 3, 3, 5]))
    run.initUntilFounded(nodes[0]!)
    return nodes
  },
  twoInits(run) {
    const nodes = run.begin().addFounders(run.random.pick([3, 3, 4, 5]))
    const [first, second] = nodes as [LifecycleNode, LifecycleNode]
    if (run.random.chance(2, 3)) run.cutFor(first, [second], run.random.pick([5000, 20_000]))
    first.init()
    if (run.random.chance(1, 2)) for (const node of nodes.slice(1)) node.init()
    run.pass(run.random.pick([0, 100, 2000]))
    // The second operator knows nothing of the first.
    const isInCluster = (): boolean => {
      second.init()
      return second.topology !== undefined
    }
    run.until('the second founder is in a cluster', isInCluster, 1000)
    return nodes
  },
  grow(run) {
    run.begin().add()
    for (let left = 2; left > 0; left--) run.add({ join: ['n0'] })
    return run.nodes
  },
  join(run) {
    run.begin(3).add({ join: seeds })
    return run.nodes
  },
  crowd(run) {
    run.begin(run.random.pick([1, 3]))
    for (let left = run.random.between(4, 7); left > 0; left--) run.add({ join: seeds })
    return run.nodes
  },
  approve(run) {
    const node = run.begin(3).add({ join: seeds, isManualJoin: true })
    run.until('it is listed', () => isWaiting(run.topology!, node.nodeId) || node.isIn(run.topology))
    run.pass(2000)
    assert.ok(!node.isIn(run.topology), 'unapproved: a node has joined without the operator')
    run.insist({ type: 'join', nodeIds: [node.nodeId] }, () => node.isIn(run.topology))
    return run.nodes
  },
  cancel(run) {
    const node = run.begin(3).add({ join: seeds })
    run.until('it knows that it has joined', () => node.isIn(node.topology), 5)
    return run.remove(node)
  },
  leave(run) {
    return run.begin(run.random.pick([2, 4, 4])).remove(run.random.pick(run.nodes))
  },
  replaceLost(run) {
    const lost = run.random.pick(run.begin(3).nodes)
    lost.retire()
    run.pass(run.random.pick([500, 8000]))
    const { name } = lost.wanted
    run.add({ join: seeds, name, replaces: name, ...(run.random.chance(1, 2) && { address: lost.address }) })
    return run.nodes.filter((node) => node !== lost)
  },
  replaceRunning(run) {
    const old = run.random.pick(run.begin(3).nodes)
    run.add({ join: seeds, replaces: old.wanted.name })
    return run.seeOff(old)
  },
  newAddress(run) {
    run.random.pick(run.begin(3).nodes).start({ address: 'elsewhere' })
    return run.nodes
  },
} satisfies Record<string, (run: LifecycleRun) => readonly LifecycleNode[]>

export type Story = keyof typeof stories
export const storyNames = Object.keys(stories) as Story[]

export class LifecycleRun extends LifecycleCluster {
  /** How often each node has taken each step, as in `n3 seeking: gets welcome`. */
  readonly steps = new Map<string, number>()
  readonly strikes: {
    readonly fault: LifecycleFault
    readonly step: string
    readonly atMs: number
    readonly forMs: number
  }[] = []
  readonly writes: Reply<unknown>[] = []
  readonly #reads: { readonly key: string; readonly reply: Reply<boolean> }[] = []
  readonly earlyRequests: Reply<unknown>[] = []
  readonly #strikesOneIn = this.random.pick([12, 40, 100])
  #healedMs = 0
  #isOver = false

  /** Chooses the fault after a step. By default, rare steps get as many faults as frequent ones. */
  faultAt = (_step: string, count: number): LifecycleFault | undefined =>
    this.random.chance(1, this.#strikesOneIn * count ** 2) ? this.random.pick(lifecycleFaults) : undefined

  /** Runs a story to its end. Throws at the first violation. */
  play(story: Story): void {
    this.network.faults.delayMsMax = this.random.pick([0, 5, 100])
    this.#useCluster()
    const members = stories[story](this)
    this.settle(members)
    this.#isOver = true
    this.until('the faults end', () => this.events.nowMs > this.#healedMs)
    this.settle(members)
    for (const { key, reply } of this.#reads) assert.notEqual(reply.result, false, `stale read: ${key} was missing`)
    this.until('a write succeeds', () => this.wait(members[0]!.put(keyOf(keysMax))).error === undefined)
    for (const key of [...this.acknowledged, keyOf(keysMax)]) {
      this.until(`all replicas of ${key} respond`, () => {
        const { result } = this.wait(this.random.pick(members).has(key, 'all'))
        assert.notEqual(result, false, `lost write: ${key}`)
        return result === true
      })
    }
    checkActAsOne(this, members)
    for (const { isDone, error } of this.earlyRequests)
      assert.ok(
        !isDone || error?.code === 'NOT_READY',
        `early: a node outside its cluster has responded ${error?.code}`,
      )
    for (const { failure } of this.nodes) assert.ifError(failure)
  }

  get acknowledged(): readonly string[] {
    return this.writes.flatMap(({ result }, index) => (result === undefined ? [] : keyOf(index)))
  }

  // The operator.

  /** Founds a cluster of this size, with some data. Faults strike from then on. */
  begin(members = 0): this {
    if (members > 0) {
      const [first] = this.found(members)
      for (let left = 8; left > 0; left--) this.writes.push(first!.put(keyOf(this.writes.length)))
    }
    this.onStep = (node, step) => this.#onStep(node, `${node.sim.name} ${step}`)
    return this
  }

  /** Repeats `cluster init` until it succeeds, or a cluster turns out to exist. */
  initUntilFounded(node: LifecycleNode): void {
    const replies: Reply<unknown>[] = []
    const isFounded = (): boolean => {
      if (this.topology !== undefined || replies.some(({ result }) => result !== undefined)) return true
      replies.push(node.init())
      return false
    }
    this.until('a cluster is founded', isFounded, 1000)
  }

  /** Repeats a command at any member until it has taken effect. */
  insist(intent: MemberIntent, isDone: () => boolean): void {
    const attempt = (): boolean => {
      if (isDone()) return true
      this.#anyNode(({ state }) => state === 'serving')?.change(intent)
      return false
    }
    this.until(`the command ${intent.type} takes effect`, attempt, 500)
  }

  remove(node: LifecycleNode): readonly LifecycleNode[] {
    const stays = (): boolean =>
      this.topology!.members.some(({ nodeId, state }) => nodeId === node.nodeId && state !== 'leaving')
    this.insist({ type: 'leave', nodeIds: [node.nodeId] }, () => !stays())
    return this.seeOff(node)
  }

  /** Switches a node off once it says that it may be. A restart must not bring it back. Returns the others. */
  seeOff(node: LifecycleNode): readonly LifecycleNode[] {
    const isRemoved = (): boolean => {
      assert.ok(!node.isIn(this.topology), `returned: ${node.sim.name} has joined again by itself`)
      return node.state === 'removed'
    }
    this.until('it has left', () => !node.isIn(this.topology))
    this.until('it has handed over its data', isRemoved)
    if (this.random.chance(1, 2)) node.start()
    this.until('it is still removed', isRemoved)
    node.retire()
    return this.nodes.filter((other) => other !== node)
  }

  // The client.

  /** Writes a new key and reads an old one, at any node that would accept requests. */
  #useCluster(): void {
    if (this.#isOver) return
    this.events.after(requestEveryMs, () => this.#useCluster())
    const node = this.#anyNode(({ topology }) => topology !== undefined)
    if (node === undefined) return
    if (this.writes.length < keysMax) this.writes.push(node.put(keyOf(this.writes.length)))
    const { acknowledged } = this
    if (acknowledged.length === 0) return
    const key = this.random.pick(acknowledged)
    this.#reads.push({ key, reply: node.has(key) })
  }

  #anyNode(passes: (node: LifecycleNode) => boolean): LifecycleNode | undefined {
    return this.random.shuffle(this.nodes.filter(passes))[0]
  }

  // Faults.

  #onStep(node: LifecycleNode, step: string): void {
    if (step.endsWith(': begins') && node.sim.lifecycle.member === undefined && !node.sim.isPaused)
      this.earlyRequests.push(...sendEarlyRequests(node))
    if (this.#isOver || this.strikes.length >= faultsMax) return
    const count = (this.steps.get(step) ?? 0) + 1
    this.steps.set(step, count)
    const fault = this.faultAt(step, count)
    if (fault === undefined) return
    const forMs = this.random.pick(faultsMs)
    this.strikes.push({ fault, step, atMs: this.events.nowMs, forMs })
    this.#healedMs = Math.max(this.#healedMs, this.events.nowMs + forMs)
    this.events.after(0, () => this.#strike(node, fault, forMs))
  }

  #strike(node: LifecycleNode, fault: LifecycleFault, forMs: number): void {
    const others = this.random.shuffle(this.nodes.filter((other) => other !== node))
    if (fault === 'blackout') for (const each of this.nodes) this.#strike(each, 'power', forMs * this.random.fraction())
    else if (fault === 'link') this.cutFor(node, others.slice(0, 1), forMs)
    else if (fault === 'partition') {
      const side = [node, ...others.splice(0, this.random.below(1 + (others.length >> 1)))]
      for (const each of side) this.cutFor(each, others, forMs)
    } else if (node.sim.isUp) {
      if (fault === 'pause') return node.sim.pause(forMs)
      if (fault === 'power') node.sim.cutPower()
      else node.sim.kill()
      this.events.after(forMs, () => node.sim.isUp || node.isRetired || node.start())
    }
  }

  cutFor(node: LifecycleNode, others: readonly LifecycleNode[], forMs: number): void {
    this.isolate(node, others)
    this.events.after(forMs, () => this.network.mend())
  }
}

/** Runs a seed such as `life-42`. Its number chooses the story. */
export function runLifecycle(seed: string): ClusterSimResult {
  const beganMs = performance.now()
  const story = storyNames[(Number(seed.slice(lifecyclePrefix.length)) || 0) % storyNames.length]!
  using run = new LifecycleRun(seed)
  const violations: string[] = []
  try {
    run.play(story)
  } catch (error) {
    const what = error instanceof assert.AssertionError ? error.message : (error as Error).stack
    const faults = run.strikes.map(
      ({ fault, step, atMs, forMs }) => `\n  at ${Math.round(atMs)} ms, ${fault} for ${forMs} ms after "${step}"`,
    )
    violations.push(`${what}\n  in the story "${story}"${faults.join('')}`)
  }
  const hash = new TraceHash()
  for (const [step, count] of run.steps) hash.note('s', run.events.nowMs, step, '', count)
  const byFault = Map.groupBy(run.strikes, ({ fault }) => fault)
  return {
    seed,
    nodes: run.nodes.length,
    ops: run.writes.length,
    acked: run.acknowledged.length,
    faults: Object.fromEntries(byFault.entries().map(([fault, { length }]) => [fault, length])),
    evictions: 0,
    declarations: sumOfCounts(run.nodes.map(({ sim }) => sim.declarations)),
    settledReads: {},
    coldReads: {},
    hash: hash.hex,
    violations,
    simulatedSeconds: Math.round(run.events.nowMs) / 1000,
    wallSeconds: Math.round(performance.now() - beganMs) / 1000,
  }
}
