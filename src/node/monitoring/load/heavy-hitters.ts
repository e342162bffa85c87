/**
 * Finds the most frequent items of a stream of weighted samples in bounded memory (Misra, Gries,
 * "Finding repeated elements", 1982). When the table is full, all items lose the median of their
 * credits, and those without credit leave. So an item with more than 2 / `capacity` of all weight
 * is never lost, and its counts lack at most that much.
 */
import type { LoadSample } from '../../../server/load/load-format.ts'

export type LoadTally = {
  /** The item's first sample. */
  readonly sample: LoadSample
  reads: number
  writes: number
  bytes: number
  /** The variance of `reads + writes` as an estimate. It is 0 if every operation was sampled. */
  variance: number
}

export class HeavyHitters {
  readonly tallies = new Map<string, LoadTally & { credit: number }>()
  readonly #capacity: number

  constructor(capacity: number) {
    this.#capacity = capacity
  }

  add(item: string, sample: LoadSample): void {
    let tally = this.tallies.get(item)
    if (tally === undefined) {
      if (this.tallies.size >= this.#capacity) this.#evict()
      tally = { sample, reads: 0, writes: 0, bytes: 0, variance: 0, credit: 0 }
      this.tallies.set(item, tally)
    }
    const { weight } = sample
    if (sample.isRead) tally.reads += weight
    else tally.writes += weight
    tally.bytes += weight * sample.bytes
    tally.variance += weight * (weight - 1)
    tally.credit += weight
  }

  #evict(): void {
    const credits = Float64Array.from(this.tallies.values(), ({ credit }) => credit).sort()
    const median = credits[credits.length >>> 1]!
    for (const [item, tally] of this.tallies) {
      tally.credit -= median
      if (tally.credit <= 0) this.tallies.delete(item)
    }
  }
}
