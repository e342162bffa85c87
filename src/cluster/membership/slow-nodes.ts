/**
 * Knows which members have declared themselves **slow** (slowness-detector.ts) or **stalled**, which
 * means that a disk or a shard hangs (os/disk/disk-monitor.ts). Such a node still responds to pings,
 * so reachability.ts cannot tell. docs/design/failures.md has a table of all states of a node.
 *
 * A node repeats its declaration to all members while it holds. A declaration expires, so neither a
 * lost message nor a restart leaves a node marked. No guarantee depends on declarations.
 */

import type { DatedSlowness, SlowCause } from './member-state.ts'
import { SlownessDetector, type SlownessDetectorOptions } from './slowness-detector.ts'
import type { SpeedMessage } from './speed-messages.ts'

export type SlowNodesOptions = SlownessDetectorOptions & {
  readonly self: string
  readonly isStalled: () => boolean
  /** Returns the other members that this node can reach. */
  readonly peers: () => readonly string[]
  readonly isJoining: (nodeId: string) => boolean
}

/** A node is stalled, or else slow for this cause. */
export type DeclaredState = SlowCause | 'stalled'

const repeatMs = 250
const expiryMs = 1500
/**
 * Time to wait for the declarations of peers before shedding clients. Nodes on shared storage
 * stall together, and all of them declare that within this time.
 */
const peerNoticeMs = 750

export class SlowNodes {
  readonly detector: SlownessDetector
  readonly #options: SlowNodesOptions
  /** The latest declaration of each member, including this node, and when it expires. A stalled one has no `slowness`. */
  readonly #declared = new Map<string, { readonly slowness?: DatedSlowness; readonly untilMs: number }>()
  #stalledSinceMs: number | undefined
  #declareAtMs = 0
  #shedsClients = false

  constructor(options: SlowNodesOptions) {
    this.#options = options
    this.detector = new SlownessDetector(options)
  }

  /** Whether clients should leave this node: it is stalled, and some peer is not. */
  get shedsClients(): boolean {
    return this.#shedsClients
  }

  /**
   * Whether this node reaches a member that is not stalled. One that joins does not count: it would
   * only forward the requests, and on shared storage its transfers may be what stalls all others.
   */
  get hasHealthyPeer(): boolean {
    const { peers, isJoining } = this.#options
    return peers().some((each) => this.stateOf(each) !== 'stalled' && !isJoining(each))
  }

  /** Whether any member is slow or stalled. */
  get hasAny(): boolean {
    return this.#declared.size > 0
  }

  stateOf(nodeId: string): DeclaredState | undefined {
    const declared = this.hasAny ? this.#declared.get(nodeId) : undefined
    return declared && (declared.slowness?.cause ?? 'stalled')
  }

  /**
   * Returns why a node is slow, by default this one, and since which monotonic time.
   * Undefined if it is healthy or stalled.
   */
  slownessOf(nodeId = this.#options.self): DatedSlowness | undefined {
    return this.#declared.get(nodeId)?.slowness
  }

  /** Handles the message of another member. */
  receive(from: string, message: SpeedMessage, nowMs: number): void {
    if (message.type !== 'declaration') return this.detector.receive(from, message, nowMs)
    const untilMs = nowMs + expiryMs
    if (message.state === 'stalled') return void this.#declared.set(from, { untilMs })
    const { ageMs, ...slowness } = message.state
    const sinceMs = this.slownessOf(from)?.sinceMs ?? nowMs - ageMs
    this.#declared.set(from, { slowness: { ...slowness, sinceMs }, untilMs })
  }

  /** Call this every 20 to 100 ms. */
  tick(nowMs: number): void {
    const { self, isStalled, peers, send } = this.#options
    this.detector.tick(nowMs)
    for (const [nodeId, { untilMs }] of this.#declared) if (untilMs <= nowMs) this.#declared.delete(nodeId)
    const { slowness } = this.detector
    const ageMs = nowMs - (this.slownessOf()?.sinceMs ?? nowMs)
    const state = isStalled() ? 'stalled' : slowness && { ...slowness, ageMs }
    this.#stalledSinceMs = state === 'stalled' ? (this.#stalledSinceMs ?? nowMs) : undefined
    this.#shedsClients = nowMs - (this.#stalledSinceMs ?? nowMs) >= peerNoticeMs && this.hasHealthyPeer
    if (state === undefined || nowMs < this.#declareAtMs) return
    this.#declareAtMs = nowMs + repeatMs
    const declaration = { type: 'declaration', state } as const
    // It expires here when it does at the others, so that all agree on leaders and origins.
    this.receive(self, declaration, nowMs)
    for (const nodeId of peers()) send(nodeId, declaration)
  }
}
