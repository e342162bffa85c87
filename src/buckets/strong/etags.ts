/** Assigns the two numbers of each ETag in a shard, by the rule of model/versions/strong/etag-base.ts. */
import { Limits } from '../../config.ts'
import type { ShardStore } from '../../engine/storage/store.ts'
import { changesPerTerm, termsPerFirstNumber } from '../../model/versions/strong/etag-base.ts'

/** No step makes this many changes. */
const stepChangesMax = 2 ** 22

export class ETags {
  readonly #store: Pick<ShardStore, 'etagBase'>
  /** By partition: the base of its current term, and the number of ETags in that term. */
  readonly #bases = new Float64Array(Limits.partitions)
  readonly #counts = new Float64Array(Limits.partitions)

  constructor(store: Pick<ShardStore, 'etagBase'>) {
    this.#store = store
  }

  /**
   * Call this at the first step of a term. The term keeps this base, because its steps may still be
   * queued when the next one is set, and a rival leader may not know that yet.
   */
  beginTerm(partition: number): void {
    this.#bases[partition] = this.#store.etagBase
    this.#counts[partition] = 0
  }

  /** Whether the term must end, because another step could overflow its count. */
  isExhausted(partition: number): boolean {
    return this.#counts[partition]! > changesPerTerm - stepChangesMax
  }

  /**
   * Stores the next ETag in `etag`, which holds the ballot of the change. `leaderTerm` is 0 on a
   * single node, whose ballot may have the term of a record that a cluster wrote.
   */
  assign(etag: { term: number; sequence: number }, partition: number, leaderTerm: number): void {
    const base = leaderTerm === 0 ? this.#store.etagBase : this.#bases[partition]!
    if (base === 0) return
    etag.term = base + Math.floor(etag.term / termsPerFirstNumber)
    if (leaderTerm === 0) etag.term++
    else etag.sequence = (leaderTerm % termsPerFirstNumber) * changesPerTerm + this.#counts[partition]!++
  }
}
