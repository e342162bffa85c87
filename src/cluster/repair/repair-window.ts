/**
 * Limits the keys that a repair has in flight by their bytes. A fixed number would be too low for
 * small values, which then wait for round trips, or too high for large ones.
 *
 * The size of a key's versions is known only once they are read. So the window estimates it from
 * recent keys: one large key raises the estimate at once, and small ones lower it gradually.
 */
import { RepairLimits } from '../../config.ts'

/**
 * Maximum bytes and keys in flight in one window. The exchanges within this site share a window, as
 * do those with other sites, and each target of hints has its own. Further keys wait.
 */
export const repairWindowBytes = 2 * 1024 * 1024
export const repairWindowKeysMax = 512

/** The size of a new window. It is small, because the keys may turn out to be large. */
const keysFirst = 16
/** The share of the estimate that remains after each smaller key. */
const decay = 15 / 16

export class RepairWindow {
  readonly #keysMax: number
  #bytesPerKey = repairWindowBytes / keysFirst

  /** A window for another site allows more keys, because its round trips take much longer. */
  constructor(isToOtherSite = false) {
    this.#keysMax = isToOtherSite ? RepairLimits.siteWritesPendingMax : repairWindowKeysMax
  }

  /** Maximum number of keys in flight. At least 1. */
  get size(): number {
    return Math.min(this.#keysMax, Math.ceil(repairWindowBytes / this.#bytesPerKey))
  }

  /**
   * Widens the window after a hint was delivered: by an eighth per round trip, and faster while it
   * is tiny or leads to another site. With the pace of `record`, all nodes together would flood a
   * node that has just returned.
   */
  grow(): void {
    const keys = Math.min(this.#keysMax, repairWindowBytes / this.#bytesPerKey)
    this.#bytesPerKey = repairWindowBytes / (keys + Math.max(1 / this.size, this.#keysMax / repairWindowKeysMax / 8))
  }

  /** Halves the window, because the target is overloaded or down. */
  shrink(): void {
    this.#bytesPerKey = repairWindowBytes / Math.ceil(this.size / 2)
  }

  /** Lets a large key narrow the window before the receiver has taken it. */
  raise(bytes: number): void {
    this.#bytesPerKey = Math.max(bytes, this.#bytesPerKey)
  }

  /** Updates the estimate with the size of a key's versions. */
  record(bytes: number): void {
    this.#bytesPerKey = Math.max(1, bytes, this.#bytesPerKey * decay)
  }
}
