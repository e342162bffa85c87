/**
 * Tracks the partitions in which this node refused a key of another replica as too large. That
 * happens if the node runs with a lower `--value-max` than the one that accepted the key. Retries
 * cannot succeed, so the operator must learn of it (node/monitoring/status/problems.ts).
 */
import type { Clock } from '../../env.ts'
import type { RepairTracker } from './repair-tracker.ts'

export type OversizedKeysOptions = {
  readonly clock: Clock
  readonly tracker: Pick<RepairTracker, 'hasReceivedSince'>
  /** Returns the other nodes that hold a partition. Empty if this node does not hold it. */
  readonly othersOf: (partition: number) => readonly string[]
}

export class OversizedKeys {
  readonly #options: OversizedKeysOptions
  /** Time of the latest refusal, by partition. */
  readonly #refusedMs = new Map<number, number>()

  constructor(options: OversizedKeysOptions) {
    this.#options = options
  }

  record(partition: number): void {
    this.#refusedMs.set(partition, this.#options.clock.monotonicMs())
  }

  /** Counts the partitions that have not received all data of the other replicas since a refusal. */
  countPartitions(): number {
    const { tracker, othersOf } = this.#options
    for (const [partition, refusedMs] of this.#refusedMs) {
      if (othersOf(partition).every((other) => tracker.hasReceivedSince(partition, other, refusedMs)))
        this.#refusedMs.delete(partition)
    }
    return this.#refusedMs.size
  }
}
