/**
 * Decides how much work may be in flight, from the time that requests take. It has no clock, and
 * its caller passes awake time (time-limit.ts).
 *
 * Suppose a store serves 5,000 puts a second, and one put alone takes 10 ms. With 800 in flight,
 * the store is fully busy and each takes 160 ms. With 25,000 it is no faster, but all of them time
 * out. So the window aims at a **target**: the **base latency**, which it measures while it is
 * small, plus a short delay in the store's queues. A response before the target grows the window,
 * and a later one shrinks it, at most by a factor of two per round trip. LEDBAT (RFC 6817) does the
 * same for packets.
 *
 * Sizes are counted in operations on small values.
 */

const sizeMin = 8
const sizeMax = 4096
/** The delay that a burst may add to other requests, unless the base latency is longer. */
const queueingMs = 150
/** A window that is not needed halves in this time, because the next burst may be of heavier calls. */
const halfLifeMs = 2000
/** A request that has waited needs at least this much time, to outlast a slow sync or a collection. */
const neededMsMin = 400

/** A request is late after `least` ms plus `factor` times the usual latency. */
const late = { least: 100, factor: 3 } as const

/** A request that occupies a part of the window. */
export class Flight {
  readonly weight: number
  readonly sentAtMs: number
  /** Whether the window was so small that the request shows the base latency. */
  readonly isProbe: boolean

  constructor(weight: number, sentAtMs: number, isProbe: boolean) {
    this.weight = weight
    this.sentAtMs = sentAtMs
    this.isProbe = isProbe
  }
}

export class CongestionWindow {
  size: number
  /** The sum of the weights of all flights. */
  used = 0
  readonly #initialSize: number
  /** Moving averages. They are 0 until the first response. */
  #baseMs = 0
  #latencyMs = 0
  /** When at least half of the window was last in use. */
  #neededAtMs = 0

  constructor(initialSize: number) {
    this.size = initialSize
    this.#initialSize = initialSize
  }

  get isFull(): boolean {
    return this.used >= this.size
  }

  /** The time after which a request has taken far longer than the others. */
  get lateMs(): number {
    return late.least + late.factor * this.#latencyMs
  }

  /** Counts a request of `cost` operations until `release`. */
  occupy(cost: number, nowMs: number): Flight {
    const halvings = Math.floor((nowMs - this.#neededAtMs) / halfLifeMs)
    if (halvings > 0 && 2 * this.used < this.size) {
      this.size = Math.max(this.#initialSize, this.size / 2 ** halvings)
      this.#neededAtMs = nowMs
    }
    // One large request must not block all others.
    const weight = Math.ceil(Math.min(cost, Math.max(this.size, this.#initialSize) / 4))
    this.used += weight
    return new Flight(weight, nowMs, this.size <= this.#initialSize)
  }

  release(flight: Flight, nowMs: number): void {
    if (2 * this.used >= this.size) this.#neededAtMs = nowMs
    this.used -= flight.weight
  }

  /** Learns from a request that the store has served. `limitMs` is the time limit of its call. */
  recordResponse({ weight, sentAtMs, isProbe }: Flight, limitMs: number, nowMs: number): void {
    const tookMs = nowMs - sentAtMs
    this.#latencyMs = averageOf(this.#latencyMs, tookMs)
    if (isProbe || tookMs < this.#baseMs / 2) this.#baseMs = averageOf(this.#baseMs, tookMs)
    const gain = Math.max(-0.5, 1 - tookMs / this.#targetMs(limitMs))
    // A response to a few requests does not show that the store could serve more.
    if (gain < 0 || this.#neededAtMs > sentAtMs) this.#resize(gain * weight)
  }

  /** Learns from a request that has timed out, or for which the store had no capacity. */
  recordOverload({ weight }: Flight): void {
    this.#resize(-weight / 2)
  }

  /**
   * Returns how much of its time limit a call must have left to be sent. A wide margin costs
   * nothing if a later call, which has `laterLeftMs`, can take its place. Otherwise a fair chance
   * is enough.
   */
  neededMs(limitMs: number, laterLeftMs: number): number {
    // After a stall, the smaller window brings the latency back to its target.
    const expectedMs = Math.min(this.#latencyMs, this.#targetMs(limitMs))
    const fairMs = Math.max(1.5 * expectedMs, Math.min(neededMsMin, limitMs / 2))
    const wideMs = Math.min(3 * this.#latencyMs, 0.75 * laterLeftMs)
    return Math.min(0.75 * limitMs, Math.max(fairMs, wideMs))
  }

  /**
   * The base latency includes the delay that other clients cause, so busy clients raise each
   * other's targets. That nearly stops at a quarter of the time limit, and entirely at half of it.
   */
  #targetMs(limitMs: number): number {
    const baseMs = this.#baseMs
    const wantedMs = Math.min(baseMs + Math.max(queueingMs, baseMs), limitMs / 4)
    return Math.min(Math.max(wantedMs, 1.125 * baseMs), limitMs / 2)
  }

  #resize(change: number): void {
    this.size = Math.min(sizeMax, Math.max(sizeMin, this.size + change))
  }
}

const averageOf = (averageMs: number, sampleMs: number): number =>
  averageMs === 0 ? sampleMs : averageMs + (sampleMs - averageMs) / 8
