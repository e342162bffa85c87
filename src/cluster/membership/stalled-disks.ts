/**
 * Knows which members have a disk that hangs or is very slow (engine/storage/disk-health.ts). Such
 * a node still responds to pings, so reachability.ts cannot tell. A shard that hangs counts as such
 * a disk.
 *
 * A node repeats a notification to all members while its disk is stalled. A notification expires,
 * so neither a lost message nor a restart leaves a node marked. Notifications only change which
 * replicas are asked first. No guarantee depends on them.
 */
export type StalledDisksOptions = {
  readonly self: string
  readonly isOwnStalled: () => boolean
  /** Returns the other members that this node can reach. */
  readonly peers: () => readonly string[]
  /** Sends a notification. It may be lost. */
  readonly notify: (nodeId: string) => void
}

const repeatMs = 250
const expiryMs = 1500
/**
 * Time to wait for the notifications of peers before shedding clients. Nodes on shared storage
 * stall together, and all of them send a notification within this time.
 */
const peerNoticeMs = 750

export class StalledDisks {
  readonly #options: StalledDisksOptions
  /** When the latest notification of each member expires. */
  readonly #expiriesMs = new Map<string, number>()
  #ownSinceMs: number | undefined
  #notifyAtMs = 0
  #shedsClients = false

  constructor(options: StalledDisksOptions) {
    this.#options = options
  }

  /** Whether clients should leave this node: its disk is stalled, and that of a peer is not. */
  get shedsClients(): boolean {
    return this.#shedsClients
  }

  has(nodeId: string): boolean {
    if (this.#ownSinceMs !== undefined && nodeId === this.#options.self) return true
    return this.#expiriesMs.size > 0 && this.#expiriesMs.has(nodeId)
  }

  /** Handles the notification of another member. */
  receive(nodeId: string, nowMs: number): void {
    this.#expiriesMs.set(nodeId, nowMs + expiryMs)
  }

  /** Call this every 20 to 100 ms. */
  tick(nowMs: number): void {
    const { isOwnStalled, peers, notify } = this.#options
    for (const [nodeId, untilMs] of this.#expiriesMs) if (untilMs <= nowMs) this.#expiriesMs.delete(nodeId)
    this.#ownSinceMs = isOwnStalled() ? (this.#ownSinceMs ?? nowMs) : undefined
    this.#shedsClients = false
    if (this.#ownSinceMs === undefined) return
    const others = peers()
    this.#shedsClients = nowMs - this.#ownSinceMs >= peerNoticeMs && others.some((nodeId) => !this.has(nodeId))
    if (nowMs < this.#notifyAtMs) return
    this.#notifyAtMs = nowMs + repeatMs
    for (const nodeId of others) notify(nodeId)
  }
}
