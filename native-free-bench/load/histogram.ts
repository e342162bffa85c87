/**
 * A log-linear histogram of non-negative integers (latencies, sizes) in fixed memory, after
 * HdrHistogram. Each power of two is divided into 64 equal buckets, so a percentile is off by at
 * most 1/128 (0.8 %) of its value. Values below 128 are exact. Recording allocates nothing.
 *
 * The layout is one array of u32 words:
 *
 *     word  0        1        2        3        4 ... 4 + 2367
 *          +--------+--------+--------+--------+-----------------------+
 *          | max    | max    | sum    | sum    | counts of the buckets |
 *          | low 32 | high   | low 32 | high   |                       |
 *          +--------+--------+--------+--------+-----------------------+
 *
 *     bucket of v < 128:                v
 *     bucket of v in [2^e, 2^(e+1)):    64 * (e - 6) + (v >> (e - 6))        e from 7 to 41
 *
 * Counts saturate at 2^32-1 instead of wrapping.
 */
import { assert } from '../../src/base/assert.ts'

const subBucketBits = 6
const subBuckets = 1 << subBucketBits
const exponentMax = 41
const bucketCount = (exponentMax - subBucketBits) * subBuckets + 2 * subBuckets
const maxLow = 0
const maxHigh = 1
const sumLow = 2
const sumHigh = 3
const headerWords = 4
const twoTo32 = 2 ** 32
const twoTo16 = 2 ** 16

/** Number of u32 words of one histogram: 2372, or 9.5 KB. */
export const histogramWords = headerWords + bucketCount

/**
 * Largest value that the histogram can represent: 2^42-1, or 73 minutes in nanoseconds. Larger
 * values count as this one.
 */
export const histogramValueMax = 2 ** (exponentMax + 1) - 1

/** Returns the bucket of a number from 0 to `histogramValueMax`. Ignores fractions. */
function bucketOf(value: number): number {
  if (value < twoTo32) {
    const word = value >>> 0
    if (word < 2 * subBuckets) return word
    const shift = 31 - subBucketBits - Math.clz32(word)
    return (shift << subBucketBits) + (word >>> shift)
  }
  const word = (value / twoTo16) >>> 0
  const shift = 31 - subBucketBits - Math.clz32(word)
  return ((shift + 16) << subBucketBits) + (word >>> shift)
}

/** Returns the middle of the integers that share a bucket. */
function middleOf(bucket: number): number {
  if (bucket < 2 * subBuckets) return bucket
  const shift = (bucket >>> subBucketBits) - 1
  const width = 2 ** shift
  return (bucket - shift * subBuckets) * width + Math.floor((width - 1) / 2)
}

/** Counts values by size. Several Histograms can share the same words, but only one may write. */
export class Histogram {
  readonly #words: Uint32Array

  /** `words` holds `histogramWords` words: zeros, or the words of another Histogram. */
  constructor(words: Uint32Array = new Uint32Array(histogramWords)) {
    assert(words.length === histogramWords, 'A histogram requires histogramWords words')
    this.#words = words
  }

  /**
   * Counts one value, rounded down to an integer. Negative numbers and NaN count as 0, because a
   * clock may step back between two readings.
   */
  record(value: number): void {
    const words = this.#words
    const bounded = value > 0 ? Math.min(value, histogramValueMax) : 0
    const low = bounded >>> 0
    const high = bounded < twoTo32 ? 0 : (bounded / twoTo32) >>> 0
    const index = headerWords + bucketOf(bounded)
    const count = words[index]!
    if (count !== 0xffffffff) words[index] = count + 1
    this.#addToSum(low, high)
    this.#raiseMax(low, high)
  }

  /** Adds everything that `other` counted, as if it had been recorded here. */
  merge(other: Histogram): void {
    const words = this.#words
    const added = other.#words
    for (let index = headerWords; index < histogramWords; index++) {
      if (added[index] !== 0) words[index] = Math.min(words[index]! + added[index]!, 0xffffffff)
    }
    this.#addToSum(added[sumLow]!, added[sumHigh]!)
    this.#raiseMax(added[maxLow]!, added[maxHigh]!)
  }

  /** Returns the number of recorded values. Scans all buckets. */
  count(): number {
    const words = this.#words
    let count = 0
    for (let index = headerWords; index < histogramWords; index++) count += words[index]!
    return count
  }

  /**
   * Returns how many recorded values are in the bucket of `value` or below. The result is exact if
   * `value` is below 128 or equal to 2^n - 1.
   */
  countAtMost(value: number): number {
    if (!(value >= 0)) return 0
    const words = this.#words
    const last = headerWords + bucketOf(Math.min(value, histogramValueMax))
    let count = 0
    for (let index = headerWords; index <= last; index++) count += words[index]!
    return count
  }

  /**
   * Returns the smallest value that at least `percent` percent of the recorded values do not
   * exceed, within 0.8 %. Returns 0 if nothing was recorded. `percentile(0)` is the smallest value,
   * and `percentile(100)` is the exact maximum.
   */
  percentile(percent: number): number {
    assert(percent >= 0 && percent <= 100, 'A percentile must be from 0 to 100')
    const count = this.count()
    if (count === 0) return 0
    const rank = Math.min(Math.max(Math.ceil((percent / 100) * count), 1), count)
    if (rank === count) return this.max()
    const words = this.#words
    let seen = 0
    for (let index = headerWords; index < histogramWords; index++) {
      seen += words[index]!
      if (seen >= rank) return Math.min(middleOf(index - headerWords), this.max())
    }
    return this.max()
  }

  /** The sum of the recorded values. It is exact below 2^53. */
  sum(): number {
    return this.#words[sumHigh]! * twoTo32 + this.#words[sumLow]!
  }

  /** The arithmetic mean, or 0 if nothing was recorded. */
  mean(): number {
    const count = this.count()
    return count === 0 ? 0 : this.sum() / count
  }

  /** The exact maximum, or 0 if nothing was recorded. */
  max(): number {
    return this.#words[maxHigh]! * twoTo32 + this.#words[maxLow]!
  }

  /** Clears the histogram. Only the writer may call it. */
  reset(): void {
    this.#words.fill(0)
  }

  #addToSum(low: number, high: number): void {
    const words = this.#words
    const sum = words[sumLow]! + low
    // Storing a sum above 2^32-1 keeps its low 32 bits.
    words[sumLow] = sum
    if (high !== 0 || sum >= twoTo32) words[sumHigh] = words[sumHigh]! + high + (sum >= twoTo32 ? 1 : 0)
  }

  #raiseMax(low: number, high: number): void {
    const words = this.#words
    const maxHighNow = words[maxHigh]!
    if (high < maxHighNow || (high === maxHighNow && low <= words[maxLow]!)) return
    words[maxLow] = low
    words[maxHigh] = high
  }
}
