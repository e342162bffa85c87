/**
 * Estimates the 95th percentile of recent operation times. A read that takes longer queries one
 * more replica (a hedged request: Dean and Barroso, "The tail at scale", 2013). This costs one
 * extra message for about one read in twenty, however fast the network is.
 *
 * The estimate is recomputed at intervals from a fixed number of samples, without allocating
 * memory.
 */

/** Number of recent samples used. */
const samplesMax = 128
/** Number of new samples after which the estimate is recomputed. */
const refreshEvery = 32
const percentile = 0.95
/** The hedging delay until there are enough samples for an estimate. */
const firstMs = 50
/** Lower bound of the estimate. Anything shorter is timer noise. */
const leastMs = 2
/**
 * Upper bound of the estimate. It limits the delay that an unresponsive node adds to a request,
 * even after a period of slow responses.
 */
const mostMs = 150

export class LatencyEstimate {
  readonly #samples = new Float64Array(samplesMax)
  readonly #sorted = new Float64Array(samplesMax)
  #count = 0
  /** The estimate, in milliseconds. */
  hedgeMs = firstMs

  /** Records the duration of an operation, in milliseconds. */
  record(durationMs: number): void {
    this.#samples[this.#count % samplesMax] = durationMs
    this.#count++
    if (this.#count % refreshEvery !== 0) return
    const known = Math.min(this.#count, samplesMax)
    this.#sorted.set(this.#samples)
    // Unused slots sort last.
    this.#sorted.fill(Number.POSITIVE_INFINITY, known)
    this.#sorted.sort()
    const at = Math.min(known - 1, Math.floor(known * percentile))
    this.hedgeMs = Math.min(mostMs, Math.max(leastMs, this.#sorted[at]!))
  }
}
