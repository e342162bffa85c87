/**
 * Simulates the network. Each message is independently delayed, lost, repeated or damaged. Links
 * can be cut, in one or both directions, or clogged for a while. Like in the real transport, each
 * message has a checksum. The receiver rejects and counts messages that do not match it, without
 * reading them. Damage that the checksum misses is delivered.
 */
import { crc32 } from 'node:zlib'
import type { SeededRandom } from '../../../src/base/seeded-random.ts'
import { Channel } from '../../../src/cluster/replica/peer-network.ts'
import type { EventQueue } from './event-queue.ts'

export type NetworkFaults = {
  /** One in this many messages is lost, repeated, or has flipped bits. 0: none. */
  lossOneIn: number
  repeatOneIn: number
  flipOneIn: number
  /** Maximum delay in addition to the usual one. */
  delayMsMax: number
  /** One in this many messages arrives seconds late, as from an old connection. 0: none. */
  lateOneIn: number
}

const usualDelayMs = 0.2
const lateMsMax = 20_000
const lateWriteOneIn = 3
/** Maximum number of bytes in transit. `send` refuses more. */
export const bytesQueuedMax = 16 * 1024 * 1024
const checksumBytes = 4
/** A 32-bit checksum detects all smaller numbers of flips, and misses one in four billion others. */
const flipsMax = 4

export const noFaults: Readonly<NetworkFaults> = {
  lossOneIn: 0,
  repeatOneIn: 0,
  flipOneIn: 0,
  delayMsMax: 0,
  lateOneIn: 0,
}

/** Whether a message is one of the queries for epochs that a node sends after a start or an absence. */
export function isOfLifecycle(bytes: Uint8Array): boolean {
  return bytes[0] === Channel.epochs || bytes[0] === Channel.reports
}

export class SimNetwork {
  readonly #events: EventQueue
  readonly #randomOf: (bytes: Uint8Array) => SeededRandom
  /** Decides the fate of the message that is being sent. */
  #random: SeededRandom
  readonly #cut = new Set<string>()
  readonly #cloggedUntilMs = new Map<string, number>()
  readonly #lagsMs = new Map<string, number>()
  #lateUntilMs = 0
  /** Nodes that reach no other. `mend` leaves them so. */
  readonly isolated = new Set<string>()
  /** The extra time of each message from or to a node whose network is slow. */
  readonly nodeDelaysMs = new Map<string, number>()
  bytesUnderWay = 0
  faults: NetworkFaults = { ...noFaults }
  /** Called for each message that arrives. */
  deliver: (from: string, to: string, bytes: Uint8Array) => void = () => {}
  /**
   * Whether a message asks a replica to assign a dot. It never arrives twice, as in the transport.
   * It is late more often than others, since that is when it can do harm.
   */
  asksForDot: (bytes: Uint8Array) => boolean = () => false
  /** Returns the time that a message takes because its nodes are in different sites. */
  distanceMs: (from: string, to: string) => number = () => 0
  /** Whether a slow link delays a message. */
  canLag: (bytes: Uint8Array) => boolean = () => true
  /** Returns the messages that carry the content of one. Each has its own fate. */
  split: (bytes: Uint8Array) => readonly Uint8Array[] = (bytes) => [bytes]
  sent = 0
  lost = 0
  repeated = 0
  /** Messages with flipped bits, and how many of them the receiver rejected. */
  flipped = 0
  refused = 0
  bytesSent = 0

  /**
   * With a separate `lifecycleRandom`, the messages of `isOfLifecycle` do not change what a seed
   * does to the others.
   */
  constructor(events: EventQueue, random: SeededRandom, lifecycleRandom = random) {
    this.#randomOf = (bytes) => (isOfLifecycle(bytes) ? lifecycleRandom : random)
    this.#events = events
    this.#random = random
  }

  /** Returns false if the queue is full, like the transport. */
  send(from: string, to: string, bytes: Uint8Array): boolean {
    const parts = this.split(bytes)
    if (parts.reduce((sum, { length }) => sum + length, this.bytesUnderWay) > bytesQueuedMax) return false
    for (const part of parts) this.#send(from, to, part)
    return true
  }

  #send(from: string, to: string, bytes: Uint8Array): void {
    this.#random = this.#randomOf(bytes)
    this.sent++
    this.bytesSent += bytes.length
    const { lossOneIn, repeatOneIn, flipOneIn } = this.faults
    const copies = this.#draws(repeatOneIn) && !this.asksForDot(bytes) ? 2 : 1
    if (copies === 2) this.repeated++
    for (let copy = 0; copy < copies; copy++) {
      if (this.#draws(lossOneIn) || this.isCut(from, to)) this.lost++
      else if (this.#draws(flipOneIn)) this.#carry(from, to, this.#flipped(bytes))
      else this.#carry(from, to, bytes.slice())
    }
  }

  /** Delivers a message after its delay. If `bytes` is undefined, the receiver rejects it. */
  #carry(from: string, to: string, bytes: Uint8Array | undefined): void {
    const cloggedUntilMs = this.#cloggedUntilMs.size > 0 ? (this.#cloggedUntilMs.get(linkOf(from, to)) ?? 0) : 0
    const clogMs = Math.max(0, cloggedUntilMs - this.#events.nowMs)
    const { lateOneIn } = this.faults
    const isFavored = lateOneIn > 0 && bytes !== undefined && this.asksForDot(bytes)
    const lateMs = this.#draws(isFavored ? lateWriteOneIn : lateOneIn) ? this.#random.fraction() * lateMsMax : 0
    if (lateMs > 0) this.#lateUntilMs = Math.max(this.#lateUntilMs, this.#events.nowMs + lateMs)
    const isLagging = this.#lagsMs.size > 0 && (bytes === undefined || this.canLag(bytes))
    const lagMs = isLagging ? (this.#lagsMs.get(linkOf(from, to)) ?? 0) : 0
    const delayMs =
      clogMs +
      lateMs +
      lagMs +
      (this.nodeDelaysMs.get(from) ?? 0) +
      (this.nodeDelaysMs.get(to) ?? 0) +
      usualDelayMs +
      this.distanceMs(from, to) +
      this.#random.fraction() ** 4 * this.faults.delayMsMax
    const size = bytes?.length ?? 0
    this.bytesUnderWay += size
    this.#events.after(delayMs, () => {
      this.bytesUnderWay -= size
      if (this.isCut(from, to)) this.lost++
      else if (bytes === undefined) this.refused++
      else this.deliver(from, to, bytes)
    })
  }

  /** Flips some bits of a message or its checksum. Returns undefined if the checksum detects it. */
  #flipped(bytes: Uint8Array): Uint8Array | undefined {
    this.flipped++
    const frame = new Uint8Array(bytes.length + checksumBytes)
    frame.set(bytes)
    const view = new DataView(frame.buffer)
    view.setUint32(bytes.length, crc32(bytes), true)
    const flips = new Set<number>()
    for (let left = this.#random.between(1, flipsMax); left > 0; left--) flips.add(this.#random.below(8 * frame.length))
    for (const bit of flips) frame[bit >>> 3]! ^= 1 << (bit & 7)
    const arrived = frame.subarray(0, bytes.length)
    return crc32(arrived) === view.getUint32(bytes.length, true) ? arrived : undefined
  }

  isCut(from: string, to: string): boolean {
    if (this.isolated.size > 0 && (this.isolated.has(from) || this.isolated.has(to))) return true
    return this.#cut.size > 0 && this.#cut.has(linkOf(from, to))
  }

  /** Blocks messages in this direction. */
  cut(from: string, to: string): void {
    this.#cut.add(linkOf(from, to))
  }

  clog(from: string, to: string, forMs: number): void {
    this.#cloggedUntilMs.set(linkOf(from, to), this.#events.nowMs + forMs)
  }

  /** Delays all messages in this direction by the same time, until `endLags`. */
  lag(from: string, to: string, byMs: number): void {
    this.#lagsMs.set(linkOf(from, to), byMs)
  }

  endLags(): void {
    this.#lagsMs.clear()
  }

  /** Whether any link is clogged, or a late message is under way. */
  get isClogged(): boolean {
    if (this.#lateUntilMs > this.#events.nowMs) return true
    return this.#cloggedUntilMs.values().some((untilMs) => untilMs > this.#events.nowMs)
  }

  /** Ends all cuts. Clogs end when their time is over. */
  mend(): void {
    this.#cut.clear()
  }

  #draws(oneIn: number): boolean {
    return oneIn > 0 && this.#random.chance(1, oneIn)
  }
}

function linkOf(from: string, to: string): string {
  return `${from}>${to}`
}
