/**
 * Turns noisy samples into a steady verdict, such as that a disk is stalled. The caller takes a
 * sample twice a second, and says whether it was bad. Four bad samples raise the verdict. A pause of
 * the process spoils only one, so it never does.
 *
 * The verdict ends more slowly than it begins. After each relapse the samples must stay good for
 * twice as long, so that a fault that comes and goes does not move clients and leaders back and forth.
 */
import { backoffDelay } from './backoff.ts'

const badSamples = 4
/** The verdict ends after this many samples in a row have not renewed it. */
const recoverySamples = { first: 10, max: 160 } as const
/** A verdict within this many samples after a recovery is a relapse. */
const relapseSamples = 240

export class Hysteresis {
  isRaised = false
  readonly #windowSamples: number
  readonly #renewingSamples: number
  #count = 0
  /** The numbers of the latest bad samples, the oldest first. */
  #bad: readonly number[] = new Array(badSamples).fill(Number.NEGATIVE_INFINITY)
  #renewedAt = 0
  #relapses = 0
  #recoveredAt = Number.NEGATIVE_INFINITY

  /**
   * The bad samples must lie within `windowSamples`. By default, they must come in a row.
   * `renewingSamples` bad ones within that window start the recovery again.
   */
  constructor(windowSamples = badSamples, renewingSamples = 1) {
    this.#renewingSamples = renewingSamples
    this.#windowSamples = windowSamples
  }

  /** Whether the verdict holds, or the latest sample was bad. */
  get isInDoubt(): boolean {
    return this.isRaised || this.#bad.at(-1) === this.#count
  }

  sample(isBad: boolean): void {
    const count = ++this.#count
    if (isBad) this.#bad = [...this.#bad.slice(1), count]
    if (isBad && count - this.#bad.at(-this.#renewingSamples)! < this.#windowSamples) this.#renewedAt = count
    if (this.isRaised && count - this.#renewedAt >= backoffDelay(recoverySamples, this.#relapses)) {
      this.isRaised = false
      this.#recoveredAt = count
    } else if (!this.isRaised && isBad && count - this.#bad[0]! < this.#windowSamples) {
      this.isRaised = true
      this.#relapses = count - this.#recoveredAt <= relapseSamples ? this.#relapses + 1 : 0
    }
  }
}
