/**
 * Faults that strike a leader and its replicas between two messages. Random faults seldom do: a
 * step takes about a millisecond, and a killed node stays away for seconds.
 *
 *   strand   a leader's records reach only some replicas. Then it dies, stalls or is cut off
 *   bounce   a node loses power just after it has promised or accepted, and is back at once
 *   mute     some links of a node hold back or lose messages, for about as long as a failover takes
 */
import { decodePeerMessage } from '../../../src/replication/replica/peer-message.ts'
import { Channel, dataBodyStart } from '../../../src/replication/replica/peer-network.ts'
import { hasLeader } from '../../../src/replication/replica/term.ts'
import type { ClusterSim } from './cluster-sim.ts'
import type { SimNode } from './sim-node.ts'

export const ambushKinds = ['strand', 'bounce', 'mute'] as const
type AmbushKind = (typeof ambushKinds)[number]

/** Waits for a leader's message. Before it strikes, it lets `skips` of them pass. */
type Trap = { readonly type: 'read' | 'merge'; skips: number; readonly strike: (from: SimNode, to: SimNode) => void }

/** Messages on a link are lost until then, or else arrive then. */
type Block = { readonly untilMs: number; readonly isLost: boolean }

/** Longest times of a block or pause: shorter and longer than a receiver waits for a leader. */
const absencesMs = [100, 900, 1500]
const downtimesMs = [5, 5, 1000]

export class Ambushes {
  readonly #sim: ClusterSim
  readonly #blocks = new Map<string, Block>()
  readonly #traps = new Map<AmbushKind, Trap>()

  constructor(sim: ClusterSim) {
    this.#sim = sim
    const { network, events } = sim
    const { deliver } = network
    network.deliver = (from, to, bytes) => {
      if (this.#traps.size > 0 && bytes[0] === Channel.data) this.#spring(from, to, bytes)
      const block = this.#blocks.get(`${from}>${to}`)
      if (block === undefined || block.untilMs <= events.nowMs) deliver(from, to, bytes)
      else if (!block.isLost) events.after(block.untilMs - events.nowMs, () => deliver(from, to, bytes))
    }
  }

  strike(kind: AmbushKind): void {
    const { random, nodes, events } = this.#sim
    if (kind === 'mute') {
      const node = random.pick(nodes)
      const block = this.#drawBlock()
      for (const other of nodes) {
        if (random.chance(2, 3)) this.#blocks.set(`${node.name}>${other.name}`, block)
        if (random.chance(1, 2)) this.#blocks.set(`${other.name}>${node.name}`, block)
      }
    } else if (kind === 'strand') {
      this.#traps.set(kind, { type: 'merge', skips: random.below(12), strike: (leader) => this.#strand(leader) })
    } else {
      const strike = (leader: SimNode, replica: SimNode): void =>
        events.after(random.fraction() * random.pick([1, 10]), () =>
          this.#restart(random.pick([leader, replica, replica]), 5),
        )
      this.#traps.set(kind, { type: random.pick(['read', 'read', 'merge']), skips: random.below(3), strike })
    }
  }

  /** Disarms the traps and ends all blocks. */
  end(): void {
    this.#traps.clear()
    this.#blocks.clear()
  }

  #spring(from: string, to: string, bytes: Uint8Array): void {
    const message = decodePeerMessage(bytes.subarray(dataBodyStart))
    if (message === undefined || !('term' in message) || !hasLeader(message.term ?? 0)) return
    const named = (name: string): SimNode => this.#sim.nodes.find((node) => node.name === name)!
    for (const [kind, trap] of this.#traps) {
      if (trap.type !== message.type || trap.skips-- > 0) continue
      this.#traps.delete(kind)
      trap.strike(named(from), named(to))
    }
  }

  #strand(leader: SimNode): void {
    const { random, nodes, network, events } = this.#sim
    const block = this.#drawBlock()
    const spared = random.chance(1, 3) ? random.pick(nodes) : undefined
    const others = nodes.filter((node) => node !== leader && node !== spared)
    for (const { name } of others) this.#blocks.set(`${leader.name}>${name}`, block)
    const fate = random.below(4)
    if (fate === 0) this.#restart(leader, random.pick(downtimesMs))
    else if (fate === 1 && leader.isUp) leader.pause(block.untilMs - events.nowMs)
    else if (fate === 2) {
      for (const { name } of others) network.cut(name, leader.name)
      events.after(block.untilMs - events.nowMs, () => network.mend())
    }
  }

  #drawBlock(): Block {
    const { random, events } = this.#sim
    const untilMs = events.nowMs + random.pick(absencesMs) * (0.5 + random.fraction() / 2)
    return { untilMs, isLost: random.chance(1, 2) }
  }

  #restart(node: SimNode, downMsMax: number): void {
    if (node.isUp && !this.#sim.isHealed)
      this.#sim.stop(node, () => node.cutPower(), this.#sim.random.fraction() * downMsMax)
  }
}
