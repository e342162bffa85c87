/**
 * Returns whether this node may lack writes that other replicas acknowledged without it. A write
 * without a context replaces all current versions. A coordinator that may lack some of them reads
 * them from other replicas first (prior-reads.ts).
 *
 * When a node misses a write, a peer stores a hint or marks the partition dirty. Each
 * node therefore tells its peers whether it keeps hints or dirty flags for them. It does so when that
 * changes and when they query, which they do every second. A node that hears nothing from a live
 * peer may be cut off from that peer alone.
 *
 *   behind     a peer keeps something for this node, or has not recently said that it does not
 *   caught up  no other replica of the partition keeps anything for this node
 *   uncertain  this node may have lost data that it had itself, for which no peer keeps a hint
 *
 * A peer that is down cannot respond. But the writes it acknowledged are also on other replicas. So
 * the partition is complete again once this node has compared it with every live replica. Only
 * comparisons since this node was last cut off count. This also ends the uncertainty.
 *
 * Successive writers can still leave siblings around a failover, for two reasons. This node notices
 * a lost connection between two nodes only after some seconds (`validMs`). And a dropped hint only
 * sets a dirty flag in memory, which a restart clears.
 *
 * Messages announce a state, so they have no request ids or deadlines. `receive` and `tick` drive
 * the class.
 */
import * as v from 'valibot'
import { Codec } from '../../base/codec.ts'
import { plantedBug } from '../../base/planted-bug.ts'
import type { Clock } from '../../env.ts'

export type CatchUpOptions = {
  readonly self: string
  /** Nodes that share partitions with this one. */
  readonly partners: () => ReadonlySet<string>
  readonly isAlive: (nodeId: string) => boolean
  /** Returns a test of whether this node keeps anything for a peer. Use it immediately. */
  readonly pendingNow: () => (nodeId: string) => boolean
  /** Whether a complete comparison with a peer began at `sinceMs` (monotonic) or later. */
  readonly isCompared: (partition: number, nodeId: string, sinceMs: number) => boolean
  readonly clock: Clock
  readonly send: (nodeId: string, bytes: Uint8Array) => boolean
}

/** `kept` and `nothing` say whether the sender keeps anything for the receiver. */
export const catchUpCodec = new Codec(2, v.picklist(['request', 'kept', 'nothing']))

const checkMs = 100
const retryMs = 1000
/**
 * How long a peer's response stays valid, by both clocks, because the monotonic clock may stop
 * while a machine sleeps. Peers are queried several times within this period.
 */
const validMs = 3500

type Peer = {
  /** Whether the peer was alive when last checked. */
  wasAlive: boolean
  /** Whether the peer's last response was that it keeps nothing for this node. */
  isCaughtUp: boolean
  heardMs: number
  heardEpochMs: number
  /** If the peer is down and not caught up: the latest possible time of a write missed here. */
  awaySinceMs: number
  /** The last response sent to the peer. Undefined: the peer may not have received it. */
  reported: boolean | undefined
  requestAtMs: number
}

export class CatchUp {
  readonly #options: CatchUpOptions
  readonly #peers = new Map<string, Peer>()
  #nextCheckMs = 0
  /** When this node may last have lost its own data. -1: it has not. */
  #uncertainSinceMs = -1

  constructor(options: CatchUpOptions) {
    this.#options = options
  }

  /** Whether this node may lack data of a partition. `nodes` are its replicas. */
  isBehind(partition: number, nodes: readonly string[]): boolean {
    const { self, isAlive, isCompared, clock } = this.#options
    const nowMs = clock.monotonicMs()
    let areCaughtUp = this.#uncertainSinceMs < 0
    let sinceMs = this.#uncertainSinceMs
    for (const node of nodes) {
      if (node === self || this.#isCaughtUp(node, nowMs)) continue
      areCaughtUp = false
      sinceMs = Math.max(sinceMs, this.#peers.get(node)?.awaySinceMs ?? Number.POSITIVE_INFINITY)
    }
    if (areCaughtUp) return false
    const isSettled = (node: string): boolean => this.#isCaughtUp(node, nowMs) && isCompared(partition, node, sinceMs)
    return nodes.some((node) => node !== self && isAlive(node) && !isSettled(node))
  }

  #isCaughtUp(nodeId: string, nowMs: number): boolean {
    const { isAlive, clock } = this.#options
    const peer = this.#peers.get(nodeId)
    if (peer?.isCaughtUp !== true) return false
    // The response of a peer that went down stays valid. If `isAlive` is true here, the peer has
    // returned but `#updatePeers` has not run yet.
    return peer.wasAlive ? isFresh(peer, clock, nowMs) : !isAlive(nodeId)
  }

  /** Call this when this node may have lost data that it held. */
  markUncertain(): void {
    this.#uncertainSinceMs = this.#options.clock.monotonicMs()
  }

  /** Handles a message from another member. */
  receive(from: string, bytes: Uint8Array): void {
    const peer = this.#peers.get(from)
    if (peer === undefined) return
    const message = catchUpCodec.decode(bytes)
    if (message === 'request') this.#report(from, peer, this.#options.pendingNow()(from))
    else if (message === 'kept') peer.isCaughtUp = false
    else if (message === 'nothing') {
      const { clock } = this.#options
      peer.isCaughtUp = true
      peer.heardMs = clock.monotonicMs()
      peer.heardEpochMs = clock.epochMs()
    }
  }

  /** Call this when a connection was lost: the peer may not have received the last response. */
  lost(nodeId: string): void {
    const peer = this.#peers.get(nodeId)
    if (peer !== undefined) peer.reported = undefined
  }

  /** Call this every 20 to 100 ms. */
  tick(nowMs: number): void {
    if (nowMs < this.#nextCheckMs) return
    this.#nextCheckMs = nowMs + checkMs
    const { partners, pendingNow, send } = this.#options
    this.#updatePeers(partners(), nowMs)
    const hasPendingFor = pendingNow()
    for (const [nodeId, peer] of this.#peers) {
      const keeps = hasPendingFor(nodeId)
      // A peer that seems down may only be paused. It then reads this message when it resumes.
      const hasChanged = peer.wasAlive ? peer.reported !== keeps : keeps && peer.reported === false
      if (hasChanged) this.#report(nodeId, peer, keeps)
      if (!peer.wasAlive || nowMs < peer.requestAtMs) continue
      peer.requestAtMs = nowMs + retryMs
      send(nodeId, catchUpCodec.encode('request'))
    }
  }

  /** Updates which peers are alive. A returning peer may have taken writes without this node. */
  #updatePeers(partners: ReadonlySet<string>, nowMs: number): void {
    for (const nodeId of this.#peers.keys()) if (!partners.has(nodeId)) this.#peers.delete(nodeId)
    let isAnyBack = false
    for (const nodeId of partners) {
      const peer = this.#peers.get(nodeId) ?? unknownPeer(nowMs)
      this.#peers.set(nodeId, peer)
      const isAlive = this.#options.isAlive(nodeId)
      if (isAlive === peer.wasAlive) continue
      if (isAlive) {
        isAnyBack = true
        peer.isCaughtUp = false
        peer.reported = undefined
        peer.requestAtMs = nowMs
      } else {
        peer.isCaughtUp &&= isFresh(peer, this.#options.clock, nowMs)
        peer.awaySinceMs = nowMs
      }
      peer.wasAlive = isAlive
    }
    if (!isAnyBack) return
    // This node may have been the one cut off, so it may also lack writes of peers that are still
    // down.
    for (const peer of this.#peers.values()) {
      if (peer.wasAlive) continue
      peer.isCaughtUp = false
      peer.awaySinceMs = nowMs
    }
  }

  #report(nodeId: string, peer: Peer, keeps: boolean): void {
    peer.reported = this.#options.send(nodeId, catchUpCodec.encode(keeps ? 'kept' : 'nothing')) ? keeps : undefined
  }
}

/** Whether the peer's last response is still valid. */
function isFresh({ heardMs, heardEpochMs }: Peer, clock: Clock, nowMs: number): boolean {
  BUG: if (plantedBug === 'trusts the last report of a silent peer forever') return true
  return nowMs - heardMs < validMs && Math.abs(clock.epochMs() - heardEpochMs) < validMs
}

function unknownPeer(awaySinceMs: number): Peer {
  return {
    wasAlive: false,
    isCaughtUp: false,
    heardMs: 0,
    heardEpochMs: 0,
    awaySinceMs,
    reported: undefined,
    requestAtMs: 0,
  }
}
