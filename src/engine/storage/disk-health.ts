/**
 * Decides whether a disk is **stalled**: it hangs, or is very slow. The caller takes a sample twice
 * a second, which says whether any disk call was slow meanwhile. A pause of the process spoils only
 * one sample, so it is never taken for a stall.
 *
 * A disk recovers more slowly than it stalls. After each relapse it must stay fast for twice as
 * long, so that a disk that comes and goes does not move clients and leaders back and forth.
 */
import { backoffDelay } from '../../base/backoff.ts'

/** Slow samples in a row that make a stall. */
const stallSamples = 4
/** Fast samples in a row that end a stall. */
const recoverySamples = { first: 10, max: 160 } as const
/** A stall within this many samples after a recovery is a relapse. */
const relapseSamples = 240

export class DiskHealth {
  isStalled = false
  #slowInRow = 0
  #fastInRow = 0
  #relapses = 0
  #sinceRecovery = Number.POSITIVE_INFINITY

  /** Whether the next sample needs a disk call, even if no request makes one. */
  get needsProbe(): boolean {
    return this.isStalled || this.#slowInRow > 0
  }

  sample(wasSlow: boolean): void {
    this.#slowInRow = wasSlow ? this.#slowInRow + 1 : 0
    this.#fastInRow = wasSlow ? 0 : this.#fastInRow + 1
    this.#sinceRecovery++
    if (this.isStalled && this.#fastInRow >= backoffDelay(recoverySamples, this.#relapses)) {
      this.isStalled = false
      this.#sinceRecovery = 0
    } else if (!this.isStalled && this.#slowInRow >= stallSamples) {
      this.isStalled = true
      this.#relapses = this.#sinceRecovery <= relapseSamples ? this.#relapses + 1 : 0
    }
  }
}
