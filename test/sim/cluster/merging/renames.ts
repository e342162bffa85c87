/**
 * Drains the keys of a merging bucket as RENAME does (src/server/redis/rename.ts), while the
 * other clients write to them. Say a rename takes a key whose total has the increments 0 and 1.
 * Its removal must then delete these two for good, and no other (merging-history.ts).
 */
import { noBytes } from '../../../../src/base/bytes.ts'
import { SeededRandom } from '../../../../src/base/seeded-random.ts'
import { mergedVersions } from '../../../../src/buckets/merging/values.ts'
import { BucketLimits } from '../../../../src/config.ts'
import type { Callback, WriteResponse } from '../../../../src/model/requests.ts'
import { type Claim, noEdit } from '../../../../src/model/versions/merging/edit.ts'
import { withoutValues } from '../../../../src/model/versions/merging/observed.ts'
import type { SimNode } from '../sim-node.ts'
import type { WorkloadHost } from '../workload-host.ts'
import { fieldsOf, type MergingHistory, type MergingWrite } from './merging-history.ts'

const timeoutMs = 3000
/** How long the copy may take. The longest lets another client take the claim. */
const copiesMs = [1, 100, 2 * BucketLimits.slotLockMs]

type Rename = { readonly id: number; readonly key: string; readonly at: SimNode }

export class Renames {
  readonly #sim: WorkloadHost
  readonly #history: MergingHistory
  readonly #random: SeededRandom
  #begun = 0

  constructor(sim: WorkloadHost, history: MergingHistory) {
    this.#sim = sim
    this.#history = history
    this.#random = new SeededRandom(`renames ${sim.options.seed}`)
  }

  /** Sometimes renames a key that a client is about to use. */
  accompany(key: string): void {
    const sim = this.#sim
    const serving = sim.nodes.filter((node) => sim.serves(node))
    if (!/reset|map|moved/.test(key) || serving.length === 0 || this.#random.chance(1, 2)) return
    const rename = { id: ++this.#begun, key, at: this.#random.pick(serving) }
    const beganMs = sim.events.nowMs
    this.#send(rename, 'take', noBytes, (_error, response) => {
      if (response === undefined) return
      const state = Uint8Array.from(response.value!)
      const fields = fieldsOf(mergedVersions({ versions: [{ tombstone: false, value: state }] }, 0)![0])
      const site = response.receipt.degraded ? undefined : this.#siteOf(rename)
      const label = `the claim of rename ${rename.id} at ${rename.at.name}`
      this.#history.reads.push({ label, key, fields, beganMs, endedMs: sim.events.nowMs, site })
      const observedMs = sim.events.nowMs
      sim.events.after(this.#random.fraction() * this.#random.pick(copiesMs), () => {
        if (this.#random.chance(1, 6)) this.#send(rename, 'release', noBytes, () => {})
        else this.#remove(rename, state, fields, observedMs)
      })
    })
  }

  #remove(rename: Rename, state: Uint8Array, observed: ReadonlyMap<string, string>, observedMs: number): void {
    const sim = this.#sim
    const { key, id, at } = rename
    const { nowMs } = sim.events
    const removal: MergingWrite = {
      label: `rename ${id} of ${[...observed].join(' ')}`,
      key,
      field: undefined,
      removes: true,
      observed,
      observedMs,
      beganMs: nowMs,
      attempts: [{ node: at.name, atMs: nowMs, endedMs: nowMs + timeoutMs, site: undefined }],
    }
    this.#history.writes.push(removal)
    this.#send(rename, 'remove', withoutValues(state), (error, response) => {
      if (error?.outcome === 'none') removal.attempts.pop()
      if (response === undefined) return
      const { receipt } = response
      const site = receipt.degraded ? undefined : this.#siteOf(rename)
      removal.ack = { atMs: sim.events.nowMs, site, mayBeLost: sim.isOfVictimAlone(receipt), knowledge: undefined }
    })
  }

  #siteOf({ at }: Rename): string | undefined {
    return this.#sim.bucket.w === 'one' ? undefined : this.#sim.sites.of(at.name)
  }

  #send({ id, key, at }: Rename, step: Claim['step'], observed: Uint8Array, done: Callback<WriteResponse>): void {
    const sim = this.#sim
    if (sim.isHealed || !sim.serves(at)) return
    const write = { op: 'edit', key: Buffer.from(key), edit: { ...noEdit, claim: { id, step, observed } } } as const
    at.request(timeoutMs, (node, leftMs) =>
      sim.routerOf(at).mutate(node.bucket(sim.bucket.id)!, { ...write, options: { timeoutMs: leftMs } }, done),
    )
  }
}
