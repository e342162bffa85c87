/**
 * Tracks the highest counter of each actor in the hints that this node has stored or loaded since
 * it started, for the rollback checks of other nodes (rollback-check.ts).
 *
 * Say node A stores a write only on its own disk and in a hint on this node, and A's disk is then
 * restored from an older snapshot. No dot set covers the write any more. Unless this node reports
 * the counter in the hint, A may assign the same dot to another write.
 */

import { vectorOf } from '../../engine/storage/portable-record.ts'
import type { ActorId } from '../../model/versions/version-set.ts'

/**
 * Maximum number of write counters that a node tracks for its hints. Beyond it, the node stops
 * reporting counters to the rollback checks of other nodes, because they might be too low.
 */
const hintedCountersMax = 65_536

export class HintedCounters {
  /** By actor, then by partition. */
  readonly #counters = new Map<string, Map<number, number>>()
  #entries = 0

  /** Whether the limit was reached. Counters may then be missing until the next start. */
  get isFull(): boolean {
    return this.#entries >= hintedCountersMax
  }

  /** Records the counters in a hint's version set. */
  record(partition: number, set: Uint8Array): void {
    for (const { low, high, counter } of vectorOf(set)) {
      const name = `${high} ${low}`
      const counters = this.#counters.get(name) ?? new Map<number, number>()
      const before = counters.get(partition)
      if (before !== undefined && before >= counter) continue
      if (before === undefined) {
        if (this.isFull) return
        this.#entries++
      }
      this.#counters.set(name, counters)
      counters.set(partition, counter)
    }
  }

  /** Returns the highest counters of an actor, by partition. */
  of({ low, high }: ActorId): ReadonlyMap<number, number> {
    return this.#counters.get(`${high} ${low}`) ?? new Map()
  }
}
