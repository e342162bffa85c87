/**
 * Faults that strike a leader and its replicas between two messages. Random faults seldom do: a
 * step takes about a millisecond, and a killed node stays away for seconds.
 *
 *   strand   a leader's records reach only some replicas. Then it may die, stall or be cut off
 *   tear     the same between two records of one step, such as the keys of a transaction
 *   relapse  a leader restarts with a record that only it has, serves reads, and is cut off
 *   depose   a leader stalls while another takes over. It wakes without knowing that, and reaches
 *            only one replica, which has just restarted
 *   forget   only the victim accepts a leader's records, and loses them. Then the leader stalls
 *   bounce   a node loses power just after a promise or an accept, and is back at once
 *   mute     some links of a node hold back or lose messages, for about as long as a failover takes
 *
 * Only one at a time blocks links, so that a majority usually works.
 */

import { hasLeader } from '../../../../src/buckets/strong/term.ts'
import { Channel, dataBodyStart } from '../../../../src/cluster/replica/peer-network.ts'
import { FrameKind } from '../../../../src/engine/frames/frame.ts'
import type { ClusterSim } from '../cluster-sim.ts'
import { entriesIn } from '../packets.ts'
import type { SimNode } from '../sim-node.ts'

export const ambushKinds = ['strand', 'tear', 'relapse', 'depose', 'forget', 'bounce', 'mute'] as const
type AmbushKind = (typeof ambushKinds)[number]

/** A leader's read, a record that it sends, or one for another key of the same step. */
type Moment = 'read' | 'merge' | 'nextKey'

/** Before it strikes, a trap lets `skips` of its moments pass. */
type Trap = { readonly type: Moment; skips: number; readonly strike: (from: SimNode, to: SimNode) => void }

/** Messages on a link are lost until then, or else arrive then. */
type Block = { readonly untilMs: number; readonly isLost: boolean; readonly isOnlyData?: boolean }

/** Longest times of a block or pause: shorter and longer than a receiver waits for a leader. */
const absencesMs = [100, 900, 1400]
const downtimesMs = [5, 5, 5, 800]
/** How long a deposed leader stalls, and how long it then reaches only one replica. */
const deposedMs = { stalled: 900, alone: 600 }
/** No client writes this key, which would soon replace a stranded record. */
const coldKey = '{tag0}cold'
const relapseMs = { step: 4, starting: 400, serving: 100, cutOff: 300 }
const forgetMs = { writing: 150, stalled: 2000 }

export class Ambushes {
  readonly #sim: ClusterSim
  readonly #blocks = new Map<string, Block>()
  readonly #traps = new Map<AmbushKind, Trap>()
  #blockedUntilMs = 0
  #lastMerge = { atMs: 0, key: '' }

  constructor(sim: ClusterSim) {
    this.#sim = sim
    const { network, events } = sim
    const { deliver } = network
    network.deliver = (from, to, bytes) => {
      const isData = bytes[0] === Channel.data
      if (isData && this.#traps.size > 0) this.#spring(from, to, bytes)
      const block = this.#blocks.get(`${from}>${to}`)
      if (block === undefined || block.untilMs <= events.nowMs || (block.isOnlyData && !isData))
        deliver(from, to, bytes)
      else if (!block.isLost) events.after(block.untilMs - events.nowMs, () => deliver(from, to, bytes))
    }
  }

  strike(kind: AmbushKind): void {
    const { random, events } = this.#sim
    const arm = (type: Trap['type'], skipsMax: number, strike: Trap['strike']): void => {
      this.#traps.set(kind, { type, skips: random.below(skipsMax), strike })
    }
    if (kind !== 'bounce' && this.#isBlocking) return
    if (kind === 'mute') this.#mute()
    else if (kind === 'forget') arm('merge', 1, (leader) => this.#forget(leader))
    else if (kind === 'strand') arm('merge', 12, (leader) => this.#strand(leader, this.#drawBlock()))
    else if (kind === 'tear')
      arm('nextKey', 1, (leader) => this.#strand(leader, { untilMs: events.nowMs + 900, isLost: true }))
    else if (kind === 'relapse') arm('merge', 1, (leader) => this.#relapse(leader))
    else if (kind === 'depose') arm('merge', 4, (leader) => this.#depose(leader))
    else {
      arm(random.pick(['read', 'merge']), 3, (leader, replica) =>
        events.after(random.fraction() * random.pick([1, 10]), () => this.#restart(random.pick([leader, replica]), 5)),
      )
    }
  }

  /** Disarms the traps and ends all blocks. */
  end(): void {
    this.#traps.clear()
    this.#blocks.clear()
    this.#blockedUntilMs = 0
  }

  get #isBlocking(): boolean {
    return this.#sim.events.nowMs < this.#blockedUntilMs
  }

  #spring(from: string, to: string, bytes: Uint8Array): void {
    const entry = entriesIn(bytes.subarray(dataBodyStart)).find(
      ({ kind, term }) => (kind === FrameKind.prepare || kind === FrameKind.replicate) && hasLeader(term),
    )
    if (entry === undefined) return
    const named = (name: string): SimNode => this.#sim.nodes.find((node) => node.name === name)!
    const moments: Moment[] = [entry.kind === FrameKind.prepare ? 'read' : 'merge']
    if (entry.kind === FrameKind.replicate) {
      const merge = { atMs: this.#sim.events.nowMs, key: String(entry.key) }
      if (merge.atMs === this.#lastMerge.atMs && merge.key !== this.#lastMerge.key) moments.push('nextKey')
      this.#lastMerge = merge
    }
    for (const [kind, trap] of this.#traps) {
      if (!moments.includes(trap.type) || (kind !== 'bounce' && this.#isBlocking) || trap.skips-- > 0) continue
      this.#traps.delete(kind)
      trap.strike(named(from), named(to))
    }
  }

  #mute(): void {
    const { random, nodes } = this.#sim
    const node = random.pick(nodes)
    const block = this.#drawBlock()
    for (const other of nodes) {
      if (random.chance(2, 3)) this.#block(node, other, block)
      if (random.chance(1, 2)) this.#block(other, node, block)
    }
  }

  #strand(leader: SimNode, block: Block): void {
    const { random, nodes, events } = this.#sim
    const spared = random.chance(1, 3) ? random.pick(nodes) : undefined
    const others = nodes.filter((node) => node !== leader && node !== spared)
    const fate = random.pick(['dies', 'dies', 'stalls', 'deaf', 'none'] as const)
    // A leader that restarts hears from the others at once, and serves.
    for (const other of others) this.#block(leader, other, { ...block, isOnlyData: fate === 'dies' })
    if (fate === 'dies') this.#restart(leader, random.pick(downtimesMs))
    else if (fate === 'stalls' && leader.isUp) leader.pause(block.untilMs - events.nowMs)
    else if (fate === 'deaf') for (const other of others) this.#block(other, leader, { ...block, isLost: true })
  }

  #relapse(leader: SimNode): void {
    const { random, nodes, events, strong } = this.#sim
    const others = nodes.filter((node) => node !== leader)
    const untilMs = events.nowMs + relapseMs.starting + relapseMs.serving
    const later = (delayMs: number, action: () => void): void =>
      events.after(delayMs, () => {
        if (this.#blockedUntilMs === untilMs && events.nowMs < untilMs) action()
      })
    const cutOff = (forMs: number): void => {
      const block = { untilMs: events.nowMs + forMs, isLost: true, isOnlyData: true }
      for (const other of others) this.#block(leader, other, block)
    }
    const read = (): void => {
      if (!leader.isUp || leader.node.topology === undefined) return later(5, read)
      cutOff(0)
      strong?.send(leader, { op: 'get', key: coldKey }, () =>
        later(1, () => {
          cutOff(relapseMs.cutOff)
          strong?.send(random.pick(others), { op: 'get', key: coldKey })
        }),
      )
    }
    this.#blockedUntilMs = untilMs
    strong?.send(leader, { op: 'put', key: coldKey, value: `before ${untilMs}` })
    later(relapseMs.step, () => {
      // Its refusals while it starts would make another replica take over.
      cutOff(relapseMs.starting)
      strong?.send(leader, { op: 'put', key: coldKey, value: `stranded ${untilMs}` })
      later(relapseMs.step, () => {
        this.#restart(leader, 1)
        read()
      })
    })
  }

  #depose(leader: SimNode): void {
    const { random, nodes, events, strong } = this.#sim
    if (!leader.isUp) return
    const others = nodes.filter((node) => node !== leader)
    const untilMs = events.nowMs + deposedMs.stalled + deposedMs.alone
    const block = { untilMs, isLost: true, isOnlyData: true }
    strong?.send(leader, { op: 'put', key: coldKey, value: `before ${untilMs}` })
    // Its steps end before it stalls.
    events.after(5, () => {
      if (this.#blockedUntilMs !== untilMs) return
      if (leader.isUp) leader.pause(deposedMs.stalled)
      for (const other of others) this.#block(other, leader, block)
      strong?.send(random.pick(others), { op: 'put', key: coldKey, value: `after ${untilMs}` })
    })
    this.#blockedUntilMs = untilMs
    events.after(deposedMs.stalled, () => {
      if (this.#blockedUntilMs !== untilMs) return
      const replica = random.pick(others)
      for (const other of others) this.#block(other, replica, block)
      this.#blocks.delete(`${replica.name}>${leader.name}`)
      this.#restart(replica, 1)
      events.after(deposedMs.alone / 2, () => strong?.send(leader, { op: 'get', key: coldKey }))
    })
  }

  #forget(leader: SimNode): void {
    const sim = this.#sim
    const { random, nodes, events } = sim
    const victim = nodes.find(({ nodeId }) => nodeId === sim.victimId)
    if (victim === undefined || victim === leader || !victim.isUp) return
    victim.takeSnapshot()
    const untilMs = events.nowMs + forgetMs.writing + forgetMs.stalled
    for (const other of nodes) if (other !== victim) this.#block(leader, other, { untilMs, isLost: true })
    events.after(forgetMs.writing, () => {
      if (this.#blockedUntilMs !== untilMs) return
      if (leader.isUp) leader.pause(forgetMs.stalled)
      sim.stop(victim, () => (random.chance(1, 2) ? victim.loseDisk() : victim.restoreSnapshot()), 1)
    })
  }

  #block(from: SimNode, to: SimNode, block: Block): void {
    this.#blocks.set(`${from.name}>${to.name}`, block)
    this.#blockedUntilMs = Math.max(this.#blockedUntilMs, block.untilMs)
  }

  #drawBlock(): Block {
    const { random, events } = this.#sim
    const untilMs = events.nowMs + random.pick(absencesMs) * (0.5 + random.fraction() / 2)
    return { untilMs, isLost: random.chance(1, 2) }
  }

  /** Cuts a node's power. In a run that loses disks, the victim may lose its own. */
  #restart(node: SimNode, downMsMax: number): void {
    const { isHealed, options, victimId, random } = this.#sim
    const losesDisk = node.nodeId === victimId && options.faults.includes('lostDisk') && random.chance(1, 2)
    const stop = (): void => (losesDisk ? node.loseDisk() : node.cutPower())
    if (!isHealed) this.#sim.stop(node, stop, random.fraction() * downMsMax)
  }
}
