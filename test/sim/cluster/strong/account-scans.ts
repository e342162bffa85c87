/**
 * Scans the accounts of a strong bucket as a backup does, while clients transfer money between
 * them. Each page goes to another node. A scan shows every transaction whole or not at all, so the
 * balances must add up to 0.
 */

import { SeededRandom } from '../../../../src/base/seeded-random.ts'
import type { ScanCursor } from '../../../../src/cluster/bulk/scan-cursor.ts'
import { scanRequestOf, textsOfRows } from '../../../support/rows.ts'
import type { WorkloadHost } from '../workload-host.ts'

const timeoutMs = 1000
/** The long pause lets transfers and elections come between two pages. */
const pausesMs = [1, 300]

export class AccountScans {
  readonly #sim: WorkloadHost
  readonly #random: SeededRandom
  /** Number of scans that have read their last page. */
  ended = 0

  constructor(sim: WorkloadHost) {
    this.#sim = sim
    this.#random = new SeededRandom(`scans ${sim.options.seed}`)
  }

  /** Sometimes scans the accounts that a client is about to use. */
  accompany(bucketId: number, accounts: readonly string[]): void {
    if (!this.#random.chance(1, 4)) return
    const prefix = accounts[0]!.slice(0, -1)
    this.#readPage(bucketId, prefix, scanRequestOf(prefix).cursor, [])
  }

  /** Gives up at the first page that fails. */
  #readPage(bucketId: number, prefix: string, cursor: ScanCursor, rows: readonly [string, string][]): void {
    const sim = this.#sim
    const random = this.#random
    if (cursor.partitions.length === 0) return this.#check(rows)
    const serving = sim.nodes.filter((node) => sim.serves(node))
    if (sim.isHealed || serving.length === 0) return
    const at = random.pick(serving)
    at.request(timeoutMs, (node, leftMs) => {
      const bucket = node.bucket(bucketId)
      if (bucket === undefined) return
      const request = scanRequestOf(prefix, { cursor, limit: random.between(1, 4), timeoutMs: leftMs })
      sim.routerOf(at).scan(bucket, request, (_error, page) => {
        if (page === undefined) return
        const all = [...rows, ...textsOfRows(page.rows)]
        const pauseMs = random.fraction() * random.pick(pausesMs)
        sim.events.after(pauseMs, () => this.#readPage(bucketId, prefix, page.next, all))
      })
    })
  }

  #check(rows: readonly [string, string][]): void {
    const { violations, events } = this.#sim
    this.ended++
    if (rows.reduce((sum, [, balance]) => sum + Number(balance), 0) !== 0)
      violations.push(`sum: a scan that ended at ${events.nowMs.toFixed(1)} ms shows ${rows.join(' ')}`)
  }
}
