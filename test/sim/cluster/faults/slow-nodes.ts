/**
 * The fault `slowNode`. For example, the syncs of n2 take 50 ms, until n2 has declared itself slow
 * and others have taken over its work. Then it recovers, and gets that work back.
 *
 * Clients would finish long before that. So they run in bursts, of which the largest come when the
 * declaration begins or ends, because the nodes then disagree about leaders and origins.
 */
import { SeededRandom } from '../../../../src/base/seeded-random.ts'
import { type SlowCause, slowCauses } from '../../../../src/cluster/membership/member-state.ts'
import type { ClusterSim } from '../cluster-sim.ts'
import type { SimNode } from '../sim-node.ts'

export const slowNodeKinds = ['slowNode'] as const

/** Delays the syncs, the thread or the messages of a node by about `byMs`. Returns a function that ends this. */
export function slowDown(sim: ClusterSim, node: SimNode, cause: SlowCause, byMs = 40): () => void {
  const { events, network } = sim
  if (cause === 'network') {
    network.nodeDelaysMs.set(node.name, byMs / 2)
    return () => void network.nodeDelaysMs.delete(node.name)
  }
  if (cause === 'disk') {
    node.speed.syncMs += byMs
    return () => {
      node.speed.syncMs -= byMs
    }
  }
  const random = new SeededRandom(`${sim.options.seed} starved ${node.name} ${events.nowMs}`)
  let isOver = false
  // The node runs for a fifth of the time. Pauses of one length could fall between all its ticks.
  const starve = (): void => {
    if (isOver) return
    const pauseMs = byMs * (0.5 + random.fraction())
    if (node.isUp) node.block(pauseMs)
    events.after(1.25 * pauseMs, starve)
  }
  starve()
  return () => {
    isOver = true
  }
}

/** A script that is continued every `pollMs`. */
type Steps = Generator<void, void>

const pollMs = 10
const delaysMs = [30, 50, 150]
const burstPauseMs = 400
/** The operations of a burst. With these, 200 operations last for about one slow phase and the recovery. */
const burst = { usual: 4, atChange: 30 }
/** Other faults may prevent a declaration, or prolong it. */
const waitMsMax = { declaration: 6000, recovery: 8000 }

export class SlowPhases {
  readonly #sim: ClusterSim
  readonly #random: SeededRandom
  /** Clients that wait for the next burst. */
  readonly #waiting: (() => void)[] = []
  #operationsLeft = 0
  #burstAtMs = 0
  /** For each slow node, the function that lets it recover. */
  readonly #ends = new Map<SimNode, () => void>()
  /** The delay of the slowest node, or 0 while none is slow. */
  slowByMs = 0

  constructor(sim: ClusterSim) {
    this.#sim = sim
    this.#random = new SeededRandom(`${sim.options.seed} slow nodes`)
  }

  /** Lets one slow phase follow the other, until `end`. */
  begin(): void {
    const sim = this.#sim
    const steps = this.#phases()
    const next = (): void => {
      if (sim.isHealed) return
      if (sim.events.nowMs >= this.#burstAtMs) this.#beginBurst(burst.usual)
      steps.next()
      sim.events.after(pollMs, next)
    }
    next()
  }

  end(): void {
    this.#recover()
    this.#beginBurst(Infinity)
  }

  isSlow(node: SimNode): boolean {
    return this.#ends.has(node)
  }

  /** Runs the next operation of a client, now or in a later burst. */
  admit(operation: () => void): void {
    if (this.#operationsLeft < 1) this.#waiting.push(operation)
    else {
      this.#operationsLeft--
      operation()
    }
  }

  #beginBurst(operations: number): void {
    this.#burstAtMs = this.#sim.events.nowMs + burstPauseMs
    this.#operationsLeft += operations
    for (const operation of this.#waiting.splice(0)) this.admit(operation)
  }

  #recover(): void {
    this.slowByMs = 0
    for (const end of this.#ends.values()) end()
    this.#ends.clear()
  }

  *#phases(): Steps {
    const sim = this.#sim
    const random = this.#random
    for (;;) {
      const nodes = this.#drawNodes()
      const [node] = nodes
      for (const each of new Set(nodes)) {
        sim.faultCounts.slowNode = (sim.faultCounts.slowNode ?? 0) + 1
        const cause = random.pick(slowCauses)
        const byMs = random.pick(delaysMs)
        this.#ends.set(each, slowDown(sim, each, cause, byMs))
        this.slowByMs = Math.max(this.slowByMs, byMs)
      }
      yield* this.#until(() => node.declared !== undefined, waitMsMax.declaration)
      if (node.declared !== undefined) this.#beginBurst(burst.atChange)
      yield* this.#until(() => false, random.between(200, 2000))
      this.#recover()
      if (node.declared === undefined) continue
      yield* this.#until(() => node.declared === undefined, waitMsMax.recovery)
      this.#beginBurst(burst.atChange)
      yield* this.#until(() => false, 1500)
    }
  }

  #drawNodes(): readonly [SimNode, ...SimNode[]] {
    const sim = this.#sim
    const random = this.#random
    const replicas = sim.replicasOf(random.pick(sim.keys))
    // Beside a failed replica, a majority needs each of the others.
    if (sim.isOnly('oneNode')) return [random.pick(replicas.filter((node) => node !== sim.victim))]
    // Only a leader or an origin has work to give up. Sometimes any other node is slow too.
    return random.chance(1, 3) ? [replicas[0]!, random.pick(sim.nodes)] : [replicas[0]!]
  }

  *#until(isSo: () => boolean, limitMs: number): Steps {
    const { events } = this.#sim
    const endMs = events.nowMs + limitMs
    while (!isSo() && events.nowMs < endMs) yield
  }
}
