/**
 * Faults of clocks for strong runs with `usesStoreTime`, and the checks of the store time.
 *
 *   oneClock    one clock, always the same, jumps or is put right. No value may expire early for that
 *   allClocks   all clocks jump or are put right, one shortly after another. Values may expire early,
 *               but only from a jump forward of the store time until all running nodes have followed it
 */
import assert from 'node:assert/strict'
import type { SeededRandom } from '../../../../src/base/seeded-random.ts'
import { wallClockOf } from '../../../../src/cluster/time/store-clock.ts'
import { ClusterLimits } from '../../../../src/config.ts'
import type { EventQueue } from '../event-queue.ts'
import type { SimNode } from '../sim-node.ts'

export const wrongClockKinds = ['oneClock', 'allClocks'] as const

type Sim = {
  readonly nodes: readonly SimNode[]
  readonly events: EventQueue
  readonly random: SeededRandom
  readonly leaps: { readonly atMs: number; readonly byMs: number }[]
  readonly isHealed: boolean
}

const offsetsMs = [0, 0, 20_000, -20_000, 3_600_000, -3_600_000, 86_400_000]
const watchMs = 20
/** Time between two jumps of all clocks. */
const pauseMs = 3000
const toleranceMs = ClusterLimits.clockOffsetMsMax

export class WrongClocks {
  readonly #sim: Sim
  /** The latest store time of each node, minus the simulated time. */
  readonly #reachedMs = new Map<SimNode, number>()
  #allJumpedMs: number | undefined

  constructor(sim: Sim) {
    this.#sim = sim
    this.#watch()
  }

  strike(kind: (typeof wrongClockKinds)[number], victim: SimNode): void {
    const { random, nodes, events } = this.#sim
    const offsetMs = random.pick(offsetsMs)
    const set = (node: SimNode): void => node.jumpClock((this.#sim.isHealed ? 0 : offsetMs) - node.offsetMs)
    if (kind === 'oneClock') return set(victim)
    if (events.nowMs < (this.#allJumpedMs ?? -pauseMs) + pauseMs) return
    this.#allJumpedMs = events.nowMs
    for (const node of nodes) events.after(random.below(500), () => set(node))
  }

  /** Puts all clocks right. */
  end(): void {
    for (const node of this.#sim.nodes) node.jumpClock(-node.offsetMs)
  }

  /** Checks that all nodes show the exact time again, and that no horizon is in the future. */
  checkFinal(): void {
    for (const { name, time, clock } of this.#sim.nodes) {
      const offMs = wallClockOf(time.clock).epochMs() - clock.epochMs()
      assert.ok(Math.abs(offMs) <= toleranceMs, `The wall time of ${name} is off by ${offMs} ms`)
      assert.ok(time.clock.horizonMs <= time.clock.epochMs(), `The horizon of ${name} is in the future`)
    }
  }

  #watch(): void {
    const { nodes, events, leaps } = this.#sim
    const running = nodes.filter((node) => node.isUp && node.time.clock.isConfirmed)
    let leapMs = 0
    for (const node of running) {
      const reachedMs = node.time.clock.epochMs() - events.nowMs
      const byMs = reachedMs - (this.#reachedMs.get(node) ?? reachedMs)
      this.#reachedMs.set(node, reachedMs)
      if (Math.abs(byMs) <= toleranceMs) continue
      assert.ok(byMs > 0 && this.#allJumpedMs !== undefined, `The store time of ${node.name} moved by ${byMs} ms`)
      leapMs = byMs
    }
    const timesMs = running.map((node) => this.#reachedMs.get(node)!)
    const byMs = Math.max(leapMs, Math.max(...timesMs) - Math.min(...timesMs))
    if (byMs > toleranceMs && this.#allJumpedMs !== undefined) {
      // This covers the whole time since the last look.
      for (let agoMs = watchMs; agoMs >= 0; agoMs--) leaps.push({ atMs: events.nowMs - agoMs, byMs })
    }
    events.after(watchMs, () => this.#watch())
  }
}
