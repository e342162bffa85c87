/**
 * Samples the clocks of the other members for time-agreement.ts. A sample is uncertain by its round
 * trip (Cristian, 1989).
 *
 * A round queries all members at once. Samples of different rounds are never mixed, because clocks
 * that were wrong one after another would look like a majority. A node sends one query per second
 * on average. It begins a round at once when its clock jumps or the clock generation changes.
 *
 * The object has no thread or socket of its own: `receive` and `tick` drive it.
 */
import * as v from 'valibot'
import { Codec, type Decoded } from '../../base/codec.ts'
import { flag, integer, list, uint } from '../../base/shape.ts'
import { ClusterLimits } from '../../config.ts'
import { offsetsMax } from './store-clock.ts'
import { type ClockSample, compareGenerations, type TimeAgreement } from './time-agreement.ts'

const queryIntervalMs = 1000
/** A round ends after this time. Later responses are too uncertain. */
const roundMs = 2000
/** Minimum time between two queries to a member whose time is needed urgently. */
const retryMs = 100
/** In a larger cluster, only the clocks of this many members count. */
const clocksMax = 63

const signed = integer(-Number.MAX_SAFE_INTEGER, Number.MAX_SAFE_INTEGER)
const generation = v.object({
  sinceMs: uint,
  jumpMs: signed,
  offsets: list(v.object({ sinceMs: uint, offsetMs: uint }), offsetsMax),
})
const report = v.object({ generation, isConfirmed: flag, storeMs: signed, deviationMs: signed, floorMs: uint })

/** `sentMs` is the monotonic time of the querying node, which the peer copies. */
export const clockCodec = new Codec(
  4,
  v.variant('type', [
    v.object({ type: v.literal('request'), sentMs: uint, generation }),
    v.object({ type: v.literal('response'), sentMs: uint, report }),
  ]),
)

export type ClockSyncOptions = {
  readonly self: string
  readonly time: TimeAgreement
  readonly isAlive: (nodeId: string) => boolean
  readonly send: (nodeId: string, bytes: Uint8Array) => void
}

export class ClockSync {
  readonly #options: ClockSyncOptions
  /** The other members whose clocks count, and whether this node's clock does. */
  #peers: readonly string[] = []
  #counts = false
  #round: { readonly beganMs: number; readonly samples: Map<string, ClockSample> } | undefined
  #nextRoundMs = 0
  /** When each member was last queried. */
  readonly #queriedMs = new Map<string, number>()
  #hasCompared = false
  #peersAheadMs = 0

  constructor(options: ClockSyncOptions) {
    this.#options = options
  }

  /** Milliseconds by which the time of the other members is ahead of this machine's clock. */
  get offsetMs(): number {
    return this.#peersAheadMs - this.#options.time.clock.deviationMs
  }

  /** Whether this machine's clock is too far off to be trusted. */
  get isSkewed(): boolean {
    return Math.abs(this.offsetMs) > ClusterLimits.clockOffsetMsMax
  }

  /** Sets the members, in an order that is the same on all nodes. */
  adopt(members: readonly string[]): void {
    const counted = members.slice(0, clocksMax)
    this.#peers = counted.filter((nodeId) => nodeId !== this.#options.self)
    this.#counts = this.#peers.length < counted.length
    this.#queriedMs.clear()
    for (const nodeId of this.#round?.samples.keys() ?? []) {
      if (!counted.includes(nodeId)) this.#round!.samples.delete(nodeId)
    }
    this.tick()
  }

  /**
   * Returns whether this node may exchange data. A node that starts with a wrong clock would expire
   * live values, so it must first hear the time of a member. Until then this queries `nodeId`.
   */
  admits(nodeId: string): boolean {
    const { clock } = this.#options.time
    const isAdmitted = this.#hasCompared || clock.isConfirmed
    // A node whose clock jumped while it was isolated may have missed a clock generation.
    const lacksSample = this.#round !== undefined && this.isSkewed && !this.#round.samples.has(nodeId)
    if (isAdmitted && !lacksSample) return true
    const isDue = clock.monotonicMs() >= (this.#queriedMs.get(nodeId) ?? -retryMs) + retryMs
    if (isDue && this.#peers.includes(nodeId)) this.#query(nodeId)
    return isAdmitted
  }

  /** Handles a message of another node. Returns false if it is unreadable. */
  receive(from: string, bytes: Uint8Array): boolean {
    const message = clockCodec.decode(bytes)
    if (message !== undefined) this.#onMessage(from, message)
    return message !== undefined
  }

  #onMessage(from: string, message: Decoded<typeof clockCodec>): void {
    const { time, send } = this.#options
    const { sentMs } = message
    if (time.clock.absorbJump()) this.#beginRound()
    if (message.type === 'request') {
      if (compareGenerations(message.generation, time.generation) > 0 && this.#peers.includes(from)) this.#query(from)
      else this.admits(from)
      send(from, clockCodec.encode({ type: 'response', sentMs, report: time.report() }))
      return
    }
    const receivedMs = time.clock.monotonicMs()
    if (!this.#peers.includes(from) || sentMs > receivedMs) return
    const sample = { ...message.report, sentMs, receivedMs }
    const round = this.#round
    if (round !== undefined && sentMs >= round.beganMs && receivedMs <= round.beganMs + roundMs) {
      round.samples.set(from, sample)
      if (round.samples.size === this.#peers.length) this.#endRound()
      else this.#agree([...round.samples.values()], { isFinal: false })
    } else if (!time.clock.isConfirmed || compareGenerations(sample.generation, time.generation) > 0)
      this.#agree([sample], { isFinal: false })
    this.#hasCompared = true
  }

  /** Call this every 20 to 100 ms. */
  tick(): void {
    const { time } = this.#options
    const nowMs = time.clock.monotonicMs()
    time.tick(this.#counts && this.#peers.length === 0)
    if (time.clock.absorbJump()) this.#beginRound()
    if (this.#round !== undefined && nowMs >= this.#round.beganMs + roundMs) this.#endRound()
    if (this.#round === undefined && nowMs >= this.#nextRoundMs) this.#beginRound()
  }

  #beginRound(): void {
    const { time, isAlive } = this.#options
    const peers = this.#peers
    if (peers.length === 0) {
      this.#peersAheadMs = 0
      return
    }
    const beganMs = Math.floor(time.clock.monotonicMs())
    const { isConfirmed } = time.clock
    this.#round = { beganMs, samples: new Map() }
    this.#nextRoundMs = beganMs + queryIntervalMs * (isConfirmed && !this.isSkewed ? peers.length : 1)
    for (const peer of peers) if (!isConfirmed || isAlive(peer)) this.#query(peer)
  }

  #endRound(): void {
    const { time } = this.#options
    const { beganMs, samples: byPeer } = this.#round!
    const samples = [...byPeer.values()]
    this.#round = undefined
    // After a pause of this node, the samples are out of date.
    if (time.clock.monotonicMs() > beganMs + 2 * roundMs) return
    this.#agree(samples, { isFinal: true })
    const ranges = samples
      .filter((sample) => sample.isConfirmed && compareGenerations(sample.generation, time.generation) === 0)
      .map((sample) => time.rangeOf(sample))
    this.#peersAheadMs = medianOffset(ranges.map(({ least, most }) => Math.min(Math.max(0, least), most)))
  }

  #agree(samples: readonly ClockSample[], { isFinal }: { isFinal: boolean }): void {
    const { time } = this.#options
    const { generation: before } = time
    const wasConfirmed = time.clock.isConfirmed
    const quorum = ((this.#peers.length + Number(this.#counts)) >>> 1) + 1
    time.agree(samples, { quorum, counts: this.#counts, isFinal })
    // Begin a round to announce a new generation. After a start with a skewed clock, the round also
    // finds out whether a new generation is due.
    if (time.generation !== before || (time.clock.isConfirmed && !wasConfirmed && this.isSkewed)) this.#beginRound()
  }

  #query(nodeId: string): void {
    const { time, send } = this.#options
    const sentMs = Math.floor(time.clock.monotonicMs())
    this.#queriedMs.set(nodeId, sentMs)
    send(nodeId, clockCodec.encode({ type: 'request', sentMs, generation: time.generation }))
  }
}

/** Returns the median of `offsets` and of this node's own 0. Of two middle values, returns the one further from 0. */
function medianOffset(offsets: readonly number[]): number {
  const sorted = [...offsets, 0].sort((a, b) => a - b)
  const upper = sorted[sorted.length >>> 1]!
  const lower = sorted[(sorted.length - 1) >>> 1]!
  return Math.abs(lower) > Math.abs(upper) ? lower : upper
}
