/**
 * Summarizes when the records of a table can be purged, so that the compaction policy knows what a
 * compaction would free without reading the table.
 */
import { isDue } from '../purgeable.ts'

/** The **transient** records of a table are its tombstones, and the records whose values all expire. */
export type PurgeTimes = {
  /** The transient records' share of the bytes of all records, from 0 to `purgeShareUnit`. */
  readonly share: number
  /**
   * Quantiles of the transient records' `purgeTimeMs` (../record.ts), in ascending order. The
   * records are divided into parts of equal size in bytes, and each entry is the latest time of one
   * part. Empty if there are no transient records.
   */
  readonly timesMs: readonly number[]
}

export const noPurgeTimes: PurgeTimes = { share: 0, timesMs: [] }
export const purgeShareUnit = 10_000
export const purgeQuantilesMax = 32
/** The catalog stores times in 48 bits. */
const timeMsMax = 2 ** 48 - 1
/** At this number of samples, every second one is dropped. */
const samplesMax = 2048
const strideBytesMin = 16

/** Estimates the share of a table's bytes that can be purged at a horizon, from 0 to 1. */
export function purgeableShare({ share, timesMs }: PurgeTimes, horizonMs: number): number {
  let due = 0
  while (due < timesMs.length && isDue(timesMs[due]!, horizonMs)) due++
  return due === 0 ? 0 : (share / purgeShareUnit) * (due / timesMs.length)
}

/** Moves the times that are due at `horizonMs` to `retryMs`. */
export function postponed({ share, timesMs }: PurgeTimes, horizonMs: number, retryMs: number): PurgeTimes {
  const later = timesMs.map((timeMs) => (isDue(timeMs, horizonMs) ? Math.ceil(retryMs) : timeMs))
  return { share, timesMs: later.sort((a, b) => a - b) }
}

/** Collects the purge times of a table while it is written. */
export class PurgeTimeSampler {
  /** One time for every `#strideBytes` of transient records. */
  #samples: number[] = []
  #strideBytes = strideBytesMin
  #transientBytes = 0
  #allBytes = 0

  /** Counts a record. `purgeTimeMs` is infinite if it is not transient. */
  add(bytes: number, purgeTimeMs: number): void {
    this.#allBytes += bytes
    if (purgeTimeMs === Number.POSITIVE_INFINITY) return
    this.#transientBytes += bytes
    while (this.#samples.length * this.#strideBytes < this.#transientBytes) {
      if (this.#samples.push(Math.min(purgeTimeMs, timeMsMax)) < samplesMax) continue
      this.#samples = this.#samples.filter((_, index) => index % 2 === 0)
      this.#strideBytes *= 2
    }
  }

  /** Like `add`, for a record that a sample has drawn `draws` times. */
  addDraws(draws: number, purgeTimeMs: number): void {
    this.add(draws * strideBytesMin, purgeTimeMs)
  }

  finish(): PurgeTimes {
    if (this.#transientBytes === 0) return noPurgeTimes
    const sorted = Float64Array.from(this.#samples).sort()
    const length = Math.min(purgeQuantilesMax, sorted.length)
    return {
      share: Math.round((purgeShareUnit * this.#transientBytes) / this.#allBytes),
      timesMs: Array.from({ length }, (_, index) => sorted[Math.ceil(((index + 1) * sorted.length) / length) - 1]!),
    }
  }
}
