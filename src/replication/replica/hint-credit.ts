/**
 * Flow control for incoming hints. Each response to a hint tells the sender how many hints it may
 * have in flight.
 *
 * A node that was away has cold caches, yet receives both client requests and hints from all other
 * nodes. So the window starts small and grows while hints are applied quickly. It halves when a
 * shard refuses a hint or is slow.
 *
 *   window   hints in flight from all nodes: starts at 4, grows by an eighth per round trip
 *   share    the window divided by the number of recent senders. 0: send none for a while
 */
import { Limits } from '../../config.ts'
import type { Clock } from '../../env.ts'

const windowFirst = 4
const windowMax = Limits.repairWindowKeysMax
/** Growth of the window for each hint that was applied quickly. A small window grows faster. */
const growthMin = 1 / 8
/** A hint that takes longer than this is a sign of overload. */
const slowMs = 200
/** A node that sent no hint for this long no longer counts as a sender. */
const senderMs = 5000
/** Maximum number of senders remembered. The least recent are dropped. */
const sendersMax = 1024

export class HintCredit {
  readonly #clock: Clock
  #window = windowFirst
  #shrunkMs = Number.NEGATIVE_INFINITY
  /** Time of the last hint by node, least recent first. */
  readonly #senders = new Map<string, number>()

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Maximum number of hints in flight to this node, from all others together. */
  get window(): number {
    return Math.floor(this.#window)
  }

  /**
   * Registers a hint that arrived. Call the returned function when the hint was applied or refused.
   * It returns how many hints the sender may have in flight from then on.
   */
  begin(from: string): (isTaken: boolean) => number {
    const beganMs = this.#clock.monotonicMs()
    this.#senders.delete(from)
    this.#senders.set(from, beganMs)
    for (const [node, lastMs] of this.#senders) {
      if (beganMs - lastMs <= senderMs && this.#senders.size <= sendersMax) break
      this.#senders.delete(node)
    }
    return (isTaken) => {
      const nowMs = this.#clock.monotonicMs()
      if (isTaken && nowMs - beganMs < slowMs)
        this.#window = Math.min(windowMax, this.#window + Math.max(growthMin, 1 / this.#window))
      else if (nowMs - this.#shrunkMs >= slowMs) {
        // Shrink once for all hints in flight at the time: they are slow for the same reason.
        this.#shrunkMs = nowMs
        this.#window = Math.max(1, this.#window / 2)
      }
      return Math.floor(this.#window / Math.max(1, this.#senders.size))
    }
  }
}
