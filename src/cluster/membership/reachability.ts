/**
 * Decides which members this node can reach now. Everything that chooses a node asks here.
 *
 * Gossip (membership.ts) cannot decide that. Its probes have their own connections and may go
 * through a third node, and its news may come from a node that was itself isolated. So this node
 * trusts what it observes on the bulk connections, which carry its requests and their responses:
 *
 *   response   only a response or a pong shows that both directions work. A request does not
 *   ping       a member is pinged if it is slow to respond, or if it has not responded for a while
 *   overdue    a member that has not responded in time to that ping either. It may lose leadership
 *   silent     a member is silent if it has not responded for `silenceMs`, or if its connection was
 *              lost. It stays silent until it responds, whatever gossip says
 *   gone       a silent member, `silenceMs` after a response was due or its connection was lost.
 *              Requests that may degrade leave it out. A node that has just started waits longer,
 *              because the members may be starting too
 *   gossip     a member that gossip suspects or declares dead stays alive while it responds here
 *
 * The object has no thread, clock or socket of its own: its caller reports events and calls `tick`.
 */

import type { PauseMonitor } from '../../base/pause-monitor.ts'
import type { MemberState } from './member-state.ts'
import type { Membership } from './membership.ts'

export type ReachabilityOptions = {
  readonly self: string
  readonly membership: Pick<Membership, 'stateOf'>
  readonly pauses: Pick<PauseMonitor, 'awakeMs'>
  /** Sends a ping on the bulk connection. The ping may be lost. */
  readonly ping: (nodeId: string) => void
  /** Returns whether a member is in another site. */
  readonly isFar: (nodeId: string) => boolean
}

/** Time without an expected response after which a member is silent. */
export const silenceMs = 1500
/** Longest time that this node waits for the first response of a member. */
const firstResponseMs = 10_000
/** Time without an expected response after which a member is overdue. */
const overdueMs = 400
/** Time after which a member that owes a response is pinged. The rest of `overdueMs` is for the round trip. */
const patienceMs = 50
/** Time after which a response is slow, and the minimum interval between pings to a member. */
const slowMs = 250
/** Further time that a member in another site gets. It covers a round trip between continents. */
const linkMs = 400
/** Time for which a slow response is remembered. On a slow link, each idle ping is slow again and renews the memory. */
const slowMemoryMs = 3000
/** Time without a response after which an idle member is pinged. */
export const idleMs = 1000
/** Maximum number of idle members that are pinged per `idleMs`. Larger clusters take longer. */
const idlePingsMax = 8

/** What this node has observed of another member. Times are on the clock of `#awakeMs`. */
type Peer = {
  isSilent: boolean
  /** Whether it was a member when this node started, and has neither responded nor said that it stopped. */
  mayBeStarting: boolean
  /** When the member counts as gone, unless it responds. Infinite while nothing is amiss. */
  goneAtMs: number
  respondedMs: number
  /** When gossip or a ping last came from the member. It shows only that one direction works. */
  heardMs: number
  /** Since when a response is expected. Infinite if none is. */
  expectedMs: number
  pingedMs: number
  /** The latest wait for a slow response, and when it ended. */
  slowWaitMs: number
  slowAtMs: number
}

export class Reachability {
  readonly #options: ReachabilityOptions
  /** The other members of the topology. */
  #peers = new Map<string, Peer>()
  #hasAdopted = false

  constructor(options: ReachabilityOptions) {
    this.#options = options
  }

  /** Excludes pauses of this process. After one, responses may still be unread, so their absence proves nothing. */
  get #awakeMs(): number {
    return this.#options.pauses.awakeMs
  }

  /** Sets the members to observe. For other nodes, gossip alone decides. */
  adopt(members: readonly string[]): void {
    const others = members.filter((nodeId) => nodeId !== this.#options.self)
    const intervalMs = idleIntervalMs(others.length)
    const added = (index: number): Peer => ({
      isSilent: false,
      mayBeStarting: !this.#hasAdopted,
      goneAtMs: this.#awakeMs + firstResponseMs,
      respondedMs: Number.NEGATIVE_INFINITY,
      heardMs: Number.NEGATIVE_INFINITY,
      expectedMs: Number.POSITIVE_INFINITY,
      slowWaitMs: 0,
      slowAtMs: 0,
      // Spreads the first pings over one interval.
      pingedMs: this.#awakeMs - (intervalMs * index) / others.length,
    })
    this.#peers = new Map(others.map((nodeId, index) => [nodeId, this.#peers.get(nodeId) ?? added(index)]))
    this.#hasAdopted = true
  }

  /**
   * Returns the state of a node as this one sees it. A silent node is `suspect` until gossip
   * declares it dead. Undefined if gossip has not reported the node.
   */
  stateOf(nodeId: string): MemberState | undefined {
    if (nodeId === this.#options.self) return 'alive'
    const gossiped = this.#options.membership.stateOf(nodeId)
    const peer = this.#peers.get(nodeId)
    if (peer === undefined || gossiped === undefined || gossiped === 'left') return gossiped
    if (peer.isSilent) return gossiped === 'dead' ? 'dead' : 'suspect'
    return this.#awakeMs - peer.respondedMs < idleMs + silenceMs ? 'alive' : gossiped
  }

  /** Returns whether this node can reach a node now. It can always reach itself. */
  isAlive(nodeId: string): boolean {
    return this.stateOf(nodeId) === 'alive'
  }

  /** Returns whether only gossip says that a member is alive. Its first ping will decide. */
  isUnconfirmed(nodeId: string): boolean {
    return this.isAlive(nodeId) && this.#peers.get(nodeId)?.respondedMs === Number.NEGATIVE_INFINITY
  }

  /** Returns whether a node cannot be reached now, but is not known to be down. */
  isSuspect(nodeId: string): boolean {
    return this.stateOf(nodeId) === 'suspect'
  }

  /**
   * Returns whether a member has not responded for a while. A start, a pause of this node or a
   * connection that is lost for a moment do not make it gone.
   */
  isGone(nodeId: string): boolean {
    return (this.#peers.get(nodeId)?.goneAtMs ?? Number.POSITIVE_INFINITY) <= this.#awakeMs && !this.isAlive(nodeId)
  }

  /**
   * Returns whether a node has failed to respond in time to both a request and a ping. Such a node
   * may be about to become silent. If all members were slow recently, the cause is the network or
   * this node, so each member gets that much more time.
   */
  isOverdue(nodeId: string): boolean {
    const lateMs = this.#awakeMs - (this.#peers.get(nodeId)?.expectedMs ?? this.#awakeMs) - overdueMs
    if (lateMs < 0 || (lateMs < linkMs && this.#options.isFar(nodeId))) return false
    // Each waiting request asks at each tick, so this builds no array.
    let leastWaitMs: number | undefined
    for (const peer of this.#peers.values())
      if (!peer.isSilent) leastWaitMs = Math.min(leastWaitMs ?? Number.POSITIVE_INFINITY, this.#recentWaitMs(peer))
    return lateMs >= (leastWaitMs ?? 0)
  }

  /** The members for which `isOverdue` holds, and that are not silent yet. */
  get overdue(): readonly string[] {
    const found: string[] = []
    for (const [nodeId, { isSilent, expectedMs }] of this.#peers)
      if (!isSilent && expectedMs < this.#awakeMs && this.isOverdue(nodeId)) found.push(nodeId)
    return found
  }

  #recentWaitMs({ slowWaitMs, slowAtMs }: Peer): number {
    return this.#awakeMs - slowAtMs < slowMemoryMs ? slowWaitMs : 0
  }

  /** Returns how long ago a member last showed that it runs. Undefined if it has not since this node started. */
  heardAgoMs(nodeId: string): number | undefined {
    const peer = this.#peers.get(nodeId)
    const agoMs = peer && Math.round(this.#awakeMs - Math.max(peer.heardMs, peer.respondedMs))
    return Number.isFinite(agoMs) ? agoMs : undefined
  }

  /** Call this with each ping or gossip message of a node. */
  heard(nodeId: string): void {
    const peer = this.#peers.get(nodeId)
    if (peer !== undefined) peer.heardMs = this.#awakeMs
  }

  /** Call this with each request to a node. */
  requested(nodeId: string): void {
    const peer = this.#peers.get(nodeId)
    if (peer !== undefined && peer.expectedMs > this.#awakeMs) peer.expectedMs = this.#awakeMs
  }

  /** Call this with each response or pong of a node, even a late one. */
  responded(nodeId: string): void {
    const peer = this.#peers.get(nodeId)
    if (peer === undefined) return
    const waitMs = this.#awakeMs - peer.expectedMs
    if (!peer.isSilent && waitMs >= slowMs) {
      peer.slowWaitMs = waitMs
      peer.slowAtMs = this.#awakeMs
    }
    peer.isSilent = false
    peer.mayBeStarting = false
    peer.goneAtMs = Number.POSITIVE_INFINITY
    peer.respondedMs = this.#awakeMs
    peer.expectedMs = Number.POSITIVE_INFINITY
  }

  /** Call this when the connection to a node was lost. */
  lost(nodeId: string): void {
    const peer = this.#peers.get(nodeId)
    if (peer !== undefined) this.#onSilent(peer)
  }

  #onSilent(peer: Peer): void {
    peer.isSilent = true
    if (peer.mayBeStarting) return
    peer.goneAtMs = Math.min(peer.goneAtMs, Math.min(peer.expectedMs, this.#awakeMs) + silenceMs)
  }

  /** Called every 20 to 100 ms. */
  tick(): void {
    for (const [nodeId, peer] of this.#peers) {
      const gossiped = this.#options.membership.stateOf(nodeId)
      if (gossiped === 'left') peer.mayBeStarting = false
      if (gossiped === 'left' || this.#awakeMs - peer.expectedMs >= silenceMs) this.#onSilent(peer)
      // Do not ping a node that is down. Gossip detects when it returns.
      const isDown = gossiped === undefined || gossiped === 'left' || (gossiped === 'dead' && peer.isSilent)
      if (isDown || this.#awakeMs < this.#pingDueMs(peer, gossiped)) continue
      peer.pingedMs = this.#awakeMs
      this.requested(nodeId)
      this.#options.ping(nodeId)
    }
  }

  #pingDueMs({ isSilent, respondedMs, expectedMs, pingedMs }: Peer, gossiped: MemberState): number {
    if (isSilent) return pingedMs + slowMs
    if (expectedMs <= this.#awakeMs) return Math.max(expectedMs + patienceMs, pingedMs + slowMs)
    return Math.max(respondedMs, pingedMs) + (gossiped === 'alive' ? idleIntervalMs(this.#peers.size) : idleMs)
  }
}

function idleIntervalMs(peers: number): number {
  return idleMs * Math.max(1, peers / idlePingsMax)
}
