/**
 * Measures how far this node's wall clock is from those of the other nodes. Expiry and the stamps
 * of writes compare times of several nodes. If a node's clock were far off, its values would expire
 * early or win over concurrent writes. Such a node reports the problem, and corrects its time.
 *
 *   this node              peer
 *   request: own time t0  ->
 *                        <-  response: t0, the peer's time p
 *   at t1: offset = p - (t0 + t1) / 2, uncertain by (t1 - t0) / 2     (Cristian, 1989)
 *
 * The node queries one peer at a time, in turn, so that its load does not grow with the cluster.
 * The result is the median of the recent offsets and of this node's own 0. Each offset is first
 * reduced by its uncertainty. With three or more nodes only the node that is off notices. With two
 * nodes both distrust their clocks.
 *
 * A node that is off uses the time of the others for stamps and expiry (`correctionMs`). With two
 * nodes each uses the earlier time: serving a value for too long is better than losing it.
 *
 * The object has no thread or socket of its own: `receive` and `tick` drive it.
 */
import * as v from 'valibot'
import { Codec } from '../base/codec.ts'
import { uint } from '../base/shape.ts'
import { Limits } from '../config.ts'
import type { Clock, Random } from '../env.ts'

export const clockOffsetMsMax = Limits.clockOffsetMsMax
const requestIntervalMs = 1000
/**
 * How long an offset counts while other peers respond. In this time clocks drift apart by a tenth
 * of a second at worst.
 */
const rememberMs = 120_000
/** Maximum number of offsets kept. A median of this many is as good as one of all. */
const peersMax = 64
/** A slower response is ignored: its offset is too uncertain. */
const roundTripMsMax = 2000

/**
 * `sentMs` is the time of the querying node, which the peer copies. `epochMs` is the peer's time.
 */
const messageShape = v.variant('type', [
  v.object({ type: v.literal('request'), sentMs: uint }),
  v.object({ type: v.literal('response'), sentMs: uint, epochMs: uint }),
])

export const clockCodec = new Codec(2, messageShape)

/**
 * Returns how many milliseconds the other clocks are ahead of this one: the median of `offsets` and
 * of this node's own 0. With an even count, it takes the middle value that is farther from 0.
 */
export function medianOffset(offsets: readonly number[]): number {
  const sorted = [...offsets, 0].sort((a, b) => a - b)
  const upper = sorted[sorted.length >>> 1]!
  const lower = sorted[(sorted.length - 1) >>> 1]!
  return Math.abs(lower) > Math.abs(upper) ? lower : upper
}

export type ClockSkewMonitorOptions = {
  readonly clock: Clock
  readonly random: Random
  /** Returns the other members that are alive. */
  readonly peers: () => readonly string[]
  readonly send: (nodeId: string, bytes: Uint8Array) => void
}

type PendingRequest = { readonly peer: string; readonly epochMs: number; readonly monotonicMs: number }

export class ClockSkewMonitor {
  readonly #options: ClockSkewMonitorOptions
  /** By peer, the least recent first. */
  readonly #heard = new Map<string, { readonly offsetMs: number; readonly atMs: number }>()
  /** Time of the latest response. */
  #heardMs = 0
  #requested: PendingRequest | undefined
  #nextRequestMs = 0
  #next: number
  #offsetMs = 0
  #correctionMs = Number.NaN

  constructor(options: ClockSkewMonitorOptions) {
    this.#options = options
    this.#next = options.random.u32()
  }

  /** Milliseconds that the other clocks are ahead of this one. 0 if that is not known. */
  get offsetMs(): number {
    return this.#offsetMs
  }

  /** Whether this node's clock is too far off to be trusted. */
  get isSkewed(): boolean {
    return Math.abs(this.#offsetMs) > clockOffsetMsMax
  }

  /**
   * Milliseconds to add to this node's time, for stamps and expiry. 0 if the clock can be
   * trusted. NaN until a first peer has responded: nothing should be removed before that. If all
   * peers fall silent, the last value stays.
   */
  get correctionMs(): number {
    return this.#correctionMs
  }

  /** Takes a message from another node. */
  receive(from: string, bytes: Uint8Array): void {
    const message = clockCodec.decode(bytes)
    if (message === undefined) return
    const { clock } = this.#options
    if (message.type === 'request') {
      const epochMs = Math.max(0, Math.floor(clock.epochMs()))
      this.#options.send(from, clockCodec.encode({ type: 'response', sentMs: message.sentMs, epochMs }))
      return
    }
    const requested = this.#requested
    if (requested === undefined || requested.peer !== from || requested.epochMs !== message.sentMs) return
    this.#requested = undefined
    const atMs = clock.monotonicMs()
    const roundTripMs = atMs - requested.monotonicMs
    if (roundTripMs > roundTripMsMax) return
    // This clock may have been set since the query. So the offset uses its current time, and the
    // round trip is measured with the monotonic clock.
    const ahead = message.epochMs - (clock.epochMs() - roundTripMs / 2)
    const offsetMs = Math.sign(ahead) * Math.max(0, Math.abs(ahead) - roundTripMs / 2)
    this.#heard.delete(from)
    this.#heard.set(from, { offsetMs, atMs })
    this.#heardMs = atMs
    if (this.#heard.size > peersMax) this.#heard.delete(this.#heard.keys().next().value!)
    this.#evaluate()
  }

  /** Called every 20 to 100 ms. */
  tick(nowMs: number): void {
    if (nowMs < this.#nextRequestMs) return
    this.#nextRequestMs = nowMs + requestIntervalMs
    // If all peers are silent, keep an offset that was measured against several of them. Discard
    // one measured against a single peer, whose own clock may have been wrong.
    const endMs = this.#heard.size > 1 ? this.#heardMs : nowMs
    for (const [peer, { atMs }] of this.#heard) {
      if (endMs - atMs <= rememberMs) break
      this.#heard.delete(peer)
      this.#evaluate()
    }
    const peers = this.#options.peers()
    if (peers.length === 0) return
    const peer = peers[this.#next++ % peers.length]!
    const epochMs = Math.max(0, Math.floor(this.#options.clock.epochMs()))
    this.#requested = { peer, epochMs, monotonicMs: nowMs }
    this.#options.send(peer, clockCodec.encode({ type: 'request', sentMs: epochMs }))
  }

  #evaluate(): void {
    this.#offsetMs = medianOffset([...this.#heard.values()].map(({ offsetMs }) => offsetMs))
    if (this.#heard.size === 0) return
    if (!this.isSkewed) this.#correctionMs = 0
    else this.#correctionMs = this.#heard.size > 1 ? this.#offsetMs : Math.min(0, this.#offsetMs)
  }
}
