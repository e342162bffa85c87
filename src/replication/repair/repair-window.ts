/**
 * Limits the keys that a repair has in flight by their bytes. A fixed number would be too low for
 * small values, which then wait for round trips, or too high for large ones.
 *
 * The size of a key's versions is known only once they are read. So the window estimates it from
 * recent keys: one large key raises the estimate at once, and small ones lower it gradually.
 */
import { RepairLimits } from '../../config.ts'

/**
 * Bytes and keys in flight: of all exchanges together, and of the hints for one node. The other
 * keys wait. The bytes are an estimate (replication/repair/repair-window.ts).
 */
export const repairWindowBytes = 2 * 1024 * 1024
export const repairWindowKeysMax = 512

const keysFirst = 16
/** The share of the estimate that remains after each smaller key. */
const decay = 15 / 16

export class RepairWindow {
  readonly #keysMax: number
  #bytesPerKey = repairWindowBytes / keysFirst

  /** Far more keys are in flight to another site, because most of them are on the link. */
  constructor(isToOtherSite = false) {
    this.#keysMax = isToOtherSite ? RepairLimits.siteWritesPendingMax : repairWindowKeysMax
  }

  /** Maximum number of keys in flight. At least 1. */
  get size(): number {
    return Math.min(this.#keysMax, Math.ceil(repairWindowBytes / this.#bytesPerKey))
  }

  /** Halves the window, because the receiver is overloaded. It grows again with the next keys. */
  shrink(): void {
    this.#bytesPerKey = repairWindowBytes / Math.ceil(this.size / 2)
  }

  /** Updates the estimate with the size of a key's versions. */
  record(bytes: number): void {
    this.#bytesPerKey = Math.max(1, bytes, this.#bytesPerKey * decay)
  }
}
