/**
 * Updates about members that wait to be sent. They are piggybacked on other messages, least often
 * sent first. Each is sent until all members have it with high probability (Das, Gupta, Motivala,
 * "SWIM", 2002: a multiple of log n times). A newer update about a member replaces the older one.
 */
import { type MemberUpdate, updateBytes } from './messages.ts'

type Queued = { readonly update: MemberUpdate; readonly bytes: number; sent: number; readonly order: number }

export class UpdateQueue {
  readonly #retransmitMultiplier: number
  readonly #queued = new Map<string, Queued>()
  #order = 0

  constructor(retransmitMultiplier: number) {
    this.#retransmitMultiplier = retransmitMultiplier
  }

  get length(): number {
    return this.#queued.size
  }

  add(update: MemberUpdate): void {
    this.#queued.set(update.nodeId, { update, bytes: updateBytes(update), sent: 0, order: this.#order++ })
  }

  /**
   * Returns updates that fit into `bytesMax`, and counts them as sent once more. `members` is the
   * size of the cluster.
   */
  take(bytesMax: number, members: number): MemberUpdate[] {
    if (this.#queued.size === 0) return []
    const sendsMax = this.#retransmitMultiplier * Math.ceil(Math.log10(members + 1))
    // Of updates that were sent equally often, the newest comes first: the fewest members know it.
    const byNeed = [...this.#queued.values()].sort((a, b) => a.sent - b.sent || b.order - a.order)
    const taken: MemberUpdate[] = []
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
