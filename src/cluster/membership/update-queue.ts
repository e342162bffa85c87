/**
 * Updates about members that wait to be sent. They are piggybacked on other messages, least often
 * sent first. Each is sent until all members have it with high probability (Das, Gupta, Motivala,
 * "SWIM", 2002: a multiple of log n times). A newer update about a member replaces the older one.
 */

type Queued<Update> = { readonly update: Update; readonly bytes: number; sent: number; readonly order: number }

export class UpdateQueue<Update extends { readonly nodeId: string }> {
  readonly #retransmitMultiplier: number
  readonly #queued = new Map<string, Queued<Update>>()
  #order = 0

  constructor(retransmitMultiplier: number) {
    this.#retransmitMultiplier = retransmitMultiplier
  }

  get length(): number {
    return this.#queued.size
  }

  /** `bytes` is the size of the update in a message. */
  add(update: Update, bytes: number): void {
    this.#queued.set(update.nodeId, { update, bytes, sent: 0, order: this.#order++ })
  }

  /**
   * Returns updates that fit into `bytesMax`, and counts them as sent once more. `members` is the
   * size of the cluster.
   */
  take(bytesMax: number, members: number): Update[] {
    if (this.#queued.size === 0) return []
    const sendsMax = this.#retransmitMultiplier * Math.ceil(Math.log10(members + 1))
    // Of updates that were sent equally often, the newest comes first: the fewest members know it.
    const byNeed = [...this.#queued.values()].sort((a, b) => a.sent - b.sent || b.order - a.order)
    const taken: Update[] = []
    let left = bytesMax
    for (const queued of byNeed) {
      if (queued.bytes > left) continue
      left -= queued.bytes
      taken.push(queued.update)
      if (++queued.sent >= sendsMax) this.#queued.delete(queued.update.nodeId)
    }
    return taken
  }
}
