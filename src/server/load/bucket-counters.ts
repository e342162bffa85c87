/**
 * Counts the requests of each bucket, for one protocol in one thread. The shared memory has a row
 * for every bucket that can exist. The node thread decides which buckets get a label in the metrics
 * (node/monitoring/metrics/bucket-labels.ts).
 *
 *     i32 per row    the id of its bucket plus 1, or 0 if the row is free
 *     f64 per row    requests by result | operations in batches by result | durations | their sum in ms
 *
 * Only the serving thread writes a row and takes a free one. The node thread frees the rows of
 * deleted buckets.
 */

/** Upper bounds of the duration buckets. One more bucket has all longer times. */
export const durationBoundsMs = [0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 25, 50, 100, 250, 500, 1000, 2500, 5000, 10_000]

export const results = ['ok', 'client_error', 'server_error'] as const
export type CountedResult = (typeof results)[number]

const durationsAt = 2 * results.length
/** Positions within a row. */
export const BucketColumn = {
  requests: 0,
  inBatches: results.length,
  durations: durationsAt,
  sumMs: durationsAt + durationBoundsMs.length + 1,
} as const
export const bucketRowLength = BucketColumn.sumMs + 1

/** A power of two above `ClusterLimits.bucketsMax`. */
const rowCount = 1024
export const bucketCountersBytes = rowCount * (4 + 8 * bucketRowLength)

export class BucketCounters {
  readonly #owners: Int32Array
  readonly #values: Float64Array

  constructor(buffer: SharedArrayBuffer, offset: number) {
    this.#owners = new Int32Array(buffer, offset, rowCount)
    this.#values = new Float64Array(buffer, offset + 4 * rowCount, rowCount * bucketRowLength)
  }

  /** Counts a request. `durationIndex` is its duration bucket, or -1 if it was not timed. */
  count(bucketId: number, column: number, durationIndex = -1, durationMs = 0): void {
    const row =
      this.#owners[bucketId & (rowCount - 1)] === bucketId + 1 ? bucketId & (rowCount - 1) : this.#find(bucketId)
    // All rows are taken only if many buckets were replaced since the node thread last freed rows.
    if (row < 0) return
    const values = this.#values
    const at = row * bucketRowLength
    values[at + column]! += 1
    if (durationIndex < 0) return
    values[at + BucketColumn.durations + durationIndex]! += 1
    values[at + BucketColumn.sumMs]! += durationMs
  }

  #find(bucketId: number): number {
    const owners = this.#owners
    const known = owners.indexOf(bucketId + 1)
    if (known >= 0) return known
    const row = owners[bucketId & (rowCount - 1)] === 0 ? bucketId & (rowCount - 1) : owners.indexOf(0)
    if (row < 0) return row
    this.#values.fill(0, row * bucketRowLength, (row + 1) * bucketRowLength)
    Atomics.store(owners, row, bucketId + 1)
    return row
  }

  /** Adds the rows to the totals by bucket id. Runs on the node thread. */
  addTo(totals: Map<number, Float64Array>): void {
    for (let row = 0; row < rowCount; row++) {
      const bucketId = Atomics.load(this.#owners, row) - 1
      if (bucketId < 0) continue
      const sums = totals.get(bucketId) ?? new Float64Array(bucketRowLength)
      for (let at = 0; at < bucketRowLength; at++) sums[at]! += this.#values[row * bucketRowLength + at]!
      totals.set(bucketId, sums)
    }
  }

  /** Frees the rows of deleted buckets. Runs on the node thread. */
  keepOnly(buckets: { has(bucketId: number): boolean }): void {
    for (let row = 0; row < rowCount; row++) {
      const owner = this.#owners[row]!
      if (owner !== 0 && !buckets.has(owner - 1)) Atomics.store(this.#owners, row, 0)
    }
  }
}
