/**
 * The fault `slowDisk` changes what reads cost on a node (disk-reads.ts). Builds of hash trees,
 * listings of leaves and exchanges then outlast their timeouts, while writes and other faults go
 * on.
 *
 * Clients of most runs write too little to fill the memory of a node. So this fault also writes
 * ballast to their partitions, which pushes their keys into tables.
 */
import assert from 'node:assert/strict'
import { SeededRandom } from '../../../../src/base/seeded-random.ts'
import { RepairLimits } from '../../../../src/config.ts'
import { toBytes } from '../../../support/bytes.ts'
import type { ClusterSim } from '../cluster-sim.ts'
import { passUntilRepairRests } from '../repair/repair-rest.ts'
import type { SimNode } from '../sim-node.ts'

export const slowDiskKinds = ['slowDisk'] as const

/** At the highest price, a few blocks take longer than an exchange waits. */
const pricesMsPerByte = [0, 0, 0, 0.002, 0.002, 0.01, 0.05, 0.3]
/**
 * The first writes fill the memory of a node. Later ones overwrite them, which causes compactions.
 * During a move five replicas may each name a write, and a record must have space for all five.
 */
const ballast = { keys: 80, writesPerStrike: 8, pauseMs: 1000, valueBytes: 1500 }
/** In the final check, it takes this long to read all tables of a node. */
const finalPassMs = 6000
const limitMs = 120_000

/** Makes reads free, and waits for those that have begun. */
export function endSlowReads(sim: ClusterSim): void {
  for (const { reads } of sim.nodes) reads.msPerByte = 0
  sim.pass(Math.max(0, ...sim.nodes.map(({ reads }) => reads.lastEndMs - sim.events.nowMs)))
}

export class SlowDisks {
  readonly #sim: ClusterSim
  readonly #random: SeededRandom
  /** With small steps, even the few keys of a run take several steps to build a tree, or to list leaves. */
  readonly limits: { readonly repairStepBytes: number }
  #written = 0
  #nextBallastMs = 0

  constructor(sim: ClusterSim) {
    this.#sim = sim
    this.#random = new SeededRandom(`${sim.options.seed} slow disks`)
    this.limits = { repairStepBytes: this.#random.pick([1, 4096, RepairLimits.repairStepBytes]) }
  }

  /** Fills tables, and then draws a price for each node. */
  begin(): void {
    let isFilled = false
    this.#writeBallast(ballast.keys, () => {
      isFilled = true
    })
    assert.ok(
      this.#sim.passUntil(() => isFilled, limitMs),
      'The ballast is written',
    )
    for (const node of this.#sim.nodes) this.#drawPrice(node)
  }

  strike(node: SimNode): void {
    this.#drawPrice(node)
    const { nowMs } = this.#sim.events
    // In some runs, faults strike hundreds of times a second.
    if (nowMs < this.#nextBallastMs) return
    this.#nextBallastMs = nowMs + ballast.pauseMs
    this.#writeBallast(ballast.writesPerStrike, () => {})
  }

  /** Restarts a node while all disks are slow. Repair must then come to rest. */
  checkFinal(): void {
    const sim = this.#sim
    for (const { reads, tableBytes } of sim.nodes) reads.msPerByte = finalPassMs / Math.max(tableBytes, 100_000)
    const restarted = this.#random.pick(sim.replicasOf(sim.keys[0]!))
    restarted.stop()
    restarted.start()
    sim.passUntilNoticed()
    passUntilRepairRests(sim, limitMs)
  }

  #drawPrice({ reads }: SimNode): void {
    reads.msPerByte = this.#random.pick(pricesMsPerByte)
    reads.shardBlocks = this.#random.chance(1, 2)
  }

  /** Writes one key after the other. Their failures do not matter. */
  #writeBallast(count: number, done: () => void): void {
    const sim = this.#sim
    if (count === 0 || sim.isHealed) return done()
    const index = this.#written++ % ballast.keys
    // The ballast has the hash tag of a client's key, and lies beside it in the tables.
    const neighbour = sim.keys[index % sim.keys.length]!
    // A document, so that a merging bucket takes it too.
    const value = toBytes(JSON.stringify({ ballast: 'x'.repeat(ballast.valueBytes) }))
    const options = { contentType: 'application/json' }
    const write = { op: 'put', key: toBytes(`${neighbour} ballast ${index}`), value, options } as const
    const at = sim.replicasOf(neighbour).find((node) => node.isUp && node.node.topology !== undefined)
    if (at === undefined) return done()
    at.act(({ router }) => router.mutate(sim.bucket, write, () => this.#writeBallast(count - 1, done)))
  }
}
