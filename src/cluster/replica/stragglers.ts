/**
 * Finds the **stragglers** of this coordinator: the peers that have lately responded much more slowly
 * than the others. Say B responds to reads in 1 ms, and C in 20 ms, or C has owed a response for
 * 20 ms. A read that needs one of them then asks B. While C gets no requests, its estimate returns
 * to the usual time, so it is tried again after a few seconds.
 *
 * Each coordinator has its own opinion, so this decides only the order of asking, and never a leader
 * or the origin of a merging key. Cassandra's dynamic snitch does the same.
 *
 * Only like is compared with like: small reads with each other, and small synced writes with each
 * other, at the peers of this site. Any other request may be slow at every node.
 */
import { DurabilityNumber } from '../../config.ts'
import { FrameKind } from '../../engine/frames/frame.ts'
import type { RequestFrame } from '../../engine/frames/request-frame.ts'

export type StragglersOptions = {
  readonly isFar: (node: string) => boolean
  /** Returns the members that respond to nothing, not even to pings (../membership/reachability.ts). */
  readonly overdue: () => readonly string[]
}

/** A peer straggles above this multiple of the usual time, plus the margin. */
const tolerated = { timesUsual: 3, marginMs: 4 }
const sampleWeight = 1 / 4
/** An estimate loses about two thirds of its distance from the usual time in this time. */
const decayMs = 1500
/** A request without a response for this long may have been lost. It counts as one slow response. */
const waitMsMax = 1000
/** A larger request or response is not compared. */
const frameBytesMax = 16 * 1024

/** The recent response time of one peer, for one class of requests. */
export class PeerEstimate {
  /** NaN until the first response. */
  meanMs = Number.NaN
  #awaitedSinceMs = Number.POSITIVE_INFINITY

  requested(nowMs: number): void {
    this.#awaitedSinceMs = Math.min(this.#awaitedSinceMs, nowMs)
  }

  responded(durationMs: number, responseBytes: number): void {
    this.#awaitedSinceMs = Number.POSITIVE_INFINITY
    if (responseBytes > frameBytesMax) return
    this.meanMs = Number.isNaN(this.meanMs) ? durationMs : this.meanMs + sampleWeight * (durationMs - this.meanMs)
  }

  /** Returns the mean, or the age of the oldest open request if that is higher. */
  delayMsAt(timeMs: number): number {
    if (timeMs - this.#awaitedSinceMs > waitMsMax) this.responded(waitMsMax, 0)
    return Math.max(this.meanMs || 0, timeMs - this.#awaitedSinceMs)
  }
}

type Estimates = Map<string, PeerEstimate>

export class Stragglers {
  readonly #options: StragglersOptions
  readonly #reads: Estimates = new Map()
  readonly #syncedWrites: Estimates = new Map()
  readonly #nodes = new Set<string>()
  #tickMs = 0

  constructor(options: StragglersOptions) {
    this.#options = options
  }

  /** As of the latest tick. */
  has(node: string): boolean {
    return this.#nodes.size > 0 && this.#nodes.has(node)
  }

  /** Returns the estimate that a request counts towards, if any. Call it for one request of each packet. */
  estimateFor(node: string, { kind, bytes, durability }: RequestFrame): PeerEstimate | undefined {
    const isSynced = (kind === FrameKind.replicate || kind === FrameKind.write) && durability === DurabilityNumber.sync
    if ((kind !== FrameKind.read && !isSynced) || bytes > frameBytesMax) return undefined
    const estimates = isSynced ? this.#syncedWrites : this.#reads
    const known = estimates.get(node)
    return known !== undefined || this.#options.isFar(node) ? known : estimates.set(node, new PeerEstimate()).get(node)
  }

  /** Forgets the nodes that have left. */
  retain(isMember: (node: string) => boolean): void {
    for (const estimates of [this.#reads, this.#syncedWrites])
      for (const node of estimates.keys()) if (!isMember(node)) estimates.delete(node)
  }

  /** Call this every 20 to 100 ms. */
  tick(nowMs: number): void {
    if (this.#nodes.size > 0) this.#nodes.clear()
    for (const node of this.#options.overdue()) this.#nodes.add(node)
    this.#compare(this.#reads, nowMs)
    this.#compare(this.#syncedWrites, nowMs)
    this.#tickMs = nowMs
  }

  #compare(estimates: Estimates, nowMs: number): void {
    // A response that has arrived since the previous tick may still be unread, if this thread was busy.
    const delayMsOf = (estimate: PeerEstimate): number => estimate.delayMsAt(this.#tickMs)
    if (estimates.values().every((each) => delayMsOf(each) <= tolerated.marginMs)) return
    // The median lets at most half of the peers straggle. If all are slow, none does.
    const usualMs = Float64Array.from(estimates.values(), delayMsOf).sort()[(estimates.size - 1) >>> 1]!
    const decay = Math.min(1, (nowMs - this.#tickMs) / decayMs)
    for (const [node, estimate] of estimates) {
      if (delayMsOf(estimate) > tolerated.timesUsual * usualMs + tolerated.marginMs) this.#nodes.add(node)
      estimate.meanMs += decay * (usualMs - estimate.meanMs)
    }
  }
}
