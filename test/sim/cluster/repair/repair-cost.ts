/**
 * Measures the network traffic of repair. Two replicas hold 10,000 keys in 16 partitions, and some
 * keys differ. The result is the number of bytes sent until the replicas are equal.
 *
 * `node test/sim/cluster/repair/repair-cost.ts` writes docs/evidence/repair.json.
 * `node docs/scripts/readme.ts --tables` then updates docs/contributing/test-reports.md.
 */
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { RepairEvidence } from '../../../../docs/scripts/scale.ts'
import { encodeSet } from '../../../../src/engine/storage/portable-record.ts'
import { partitionOfKey } from '../../../../src/model/slots.ts'
import { type ActorTable, emptyVersionSet } from '../../../../src/model/versions/version-set.ts'
import { sourceUnderTest } from '../../../runner/source-under-test.ts'
import { ClusterSim } from '../cluster-sim.ts'
import type { SimNode } from '../sim-node.ts'

export type RepairCost = {
  readonly differing: number
  /** Bytes of one round of exchanges without differences: every partition, compared from both sides. */
  readonly idleBytes: number
  /** Additional bytes of a round that repairs all differences. */
  readonly repairBytes: number
  readonly bytesPerKey: number
  readonly keysRepaired: number
  readonly simulatedMs: number
}

const keyCount = 10_000
const tags = 16
const valueBytes = 24
/** Maximum number of concurrent merges. */
const batch = 1000
const roundMsMax = 600_000

export class RepairCostFixture {
  readonly #sim: ClusterSim
  readonly #keys = Array.from({ length: keyCount }, (_, index) => Buffer.from(`{tag${index % tags}}key${index}`))
  /** The last counter of each partition and actor. */
  readonly #counters = new Map<string, number>()
  #actors = 1

  constructor() {
    this.#sim = new ClusterSim({
      seed: 'repair cost',
      nodes: 2,
      operations: 0,
      faults: [],
      keys: ['key'],
      exchangePauseMs: 20,
      isSteady: true,
    })
    this.#sim.start()
    this.#sim.pass(500)
    const [first, second] = this.#sim.nodes
    this.#write([first!, second!], this.#keys)
    this.#round()
  }

  /** Writes this many keys on one node only, and then runs exchanges until both nodes are equal. */
  measure(differing: number): RepairCost {
    const idleBytes = this.#round()
    const [first, second] = this.#sim.nodes
    const step = Math.floor(keyCount / differing)
    const keys = Array.from({ length: differing }, (_, index) => this.#keys[index * step]!)
    const before = this.#sum(({ keysRepaired }) => keysRepaired)
    const beganMs = this.#sim.events.nowMs
    this.#write([first!], keys)
    const bytes = this.#round()
    const simulatedMs = Math.round(this.#sim.events.nowMs - beganMs)
    for (const key of keys) {
      const text = key.toString()
      assert.deepEqual(this.#sim.held(second!, text), this.#sim.held(first!, text), text)
    }
    const keysRepaired = this.#sum(({ keysRepaired }) => keysRepaired) - before
    const repairBytes = bytes - idleBytes
    return { differing, idleBytes, repairBytes, bytesPerKey: repairBytes / differing, keysRepaired, simulatedMs }
  }

  /** Writes a new version of each key to these nodes. */
  #write(nodes: readonly SimNode[], keys: readonly Buffer[]): void {
    const actor = this.#actors++
    const table: ActorTable = { lowOf: () => actor, highOf: () => 77 }
    for (let start = 0; start < keys.length; start += batch) {
      let left = 0
      for (const key of keys.slice(start, start + batch)) {
        const name = `${partitionOfKey(key)} ${actor}`
        const counter = (this.#counters.get(name) ?? 0) + 1
        this.#counters.set(name, counter)
        const version = {
          actor: 0,
          counter,
          tombstone: false,
          expiresAtMs: 0,
          stamp: undefined,
          isBlind: false,
          contentType: 'application/octet-stream',
          value: Buffer.alloc(valueBytes, actor),
        }
        const set = encodeSet({ ...emptyVersionSet, versions: [version], vector: [{ actor: 0, counter }] }, table)
        for (const node of nodes) {
          left++
          node.act(({ replicas }) =>
            replicas.own.merge(
              { bucketId: 1, key, set, durability: 'os' },
              { purpose: 'repair', timeoutMs: 60_000 },
              (error) => {
                assert.equal(error, undefined)
                left--
              },
            ),
          )
        }
      }
      assert.ok(this.#sim.passUntil(() => left === 0, roundMsMax))
    }
  }

  /** Runs exchanges until both nodes are equal. Returns the bytes sent and received. */
  #round(): number {
    const bytesBefore = this.#bytesExchanged()
    const nowMs = this.#sim.nodes[0]!.clock.epochMs()
    const isThrough = (): boolean =>
      this.#sim.nodes.every(({ node }) => {
        const statuses = node.repair.backlogs.repairStatus()
        return statuses.length >= tags && statuses.every(({ equalAsOfMs = 0 }) => equalAsOfMs > nowMs)
      })
    assert.ok(this.#sim.passUntil(isThrough, roundMsMax), 'The replicas become equal')
    return this.#bytesExchanged() - bytesBefore
  }

  #bytesExchanged(): number {
    const budgets = this.#sim.nodes.map(({ node }) => node.repairBudget)
    return budgets.reduce((sum, { used }) => sum + used.exchanges + used.moves, 0)
  }

  #sum(of: (exchanges: SimNode['node']['repair']['exchanges']) => number): number {
    return this.#sim.nodes.reduce((sum, { node }) => sum + of(node.repair.exchanges), 0)
  }
}

if (import.meta.main) {
  const { commit, isModified } = sourceUnderTest()
  const fixture = new RepairCostFixture()
  const costs = [1, 10, 100, 1000].map((differing) => fixture.measure(differing))
  const at = new Date().toISOString()
  const evidence: RepairEvidence = { at, commit, isModified, keys: keyCount, valueBytes, partitions: tags, costs }
  const path = join(import.meta.dirname, '../../../../docs/evidence/repair.json')
  writeFileSync(path, `${JSON.stringify(evidence, undefined, 2)}\n`)
}
