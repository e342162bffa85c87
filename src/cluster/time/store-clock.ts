/**
 * The clock for everything that a node stores: expiry, stamps and horizons. There are three times:
 *
 * - **Machine time** is the wall clock of the host. It can jump in both directions.
 * - **Wall time** is the time that a majority of the machines show. Clients send and receive it.
 * - **Store time** is the wall time plus an **offset**. When the wall time is set back, the offset
 *   grows by the same amount. So no expired value returns, and nothing stored lies in the future.
 *
 * Store time follows the machine time while that keeps pace with the monotonic clock. After a jump
 * it follows the monotonic clock, until the members decide otherwise (time-agreement.ts).
 *
 * All threads of a node read the state from shared memory. It holds 64-bit floats, which are never
 * half written on 64-bit machines. Only the node thread writes it, except for the horizon.
 */
import type { EpochMs, MonotonicMs } from '../../base/ids.ts'
import { ClusterLimits } from '../../config.ts'
import type { Clock } from '../../env.ts'

/** The offset of all store times from `sinceMs` on. */
export type StoreTimeOffset = { readonly sinceMs: number; readonly offsetMs: number }

/** Maximum number of offsets kept. Times before the oldest are shown without an offset. */
export const offsetsMax = 16

/** `machineOffset` and `monotonicOffset` each give the store time when added to their clock. */
const Word = {
  machineOffset: 0,
  monotonicOffset: 1,
  isConfirmed: 2,
  isAlone: 3,
  horizon: 4,
  offsetCount: 5,
  offsets: 6,
} as const

/** Two clocks that are read further apart than this cannot be compared: the thread was paused. */
const readingMsMax = 20

export class StoreClock implements Clock {
  readonly memory: SharedArrayBuffer
  readonly #machine: Clock
  readonly #words: Float64Array
  /** The last time that matched the monotonic clock. It saves reading that clock for each request. */
  #checkedMs = 0

  /** Without `memory`, creates the first clock of a node, which starts at the machine time. */
  constructor(machine: Clock, memory?: SharedArrayBuffer) {
    this.#machine = machine
    this.memory = memory ?? new SharedArrayBuffer(8 * (Word.offsets + 2 * offsetsMax))
    this.#words = new Float64Array(this.memory)
    if (memory === undefined) this.#words[Word.monotonicOffset] = machine.epochMs() - machine.monotonicMs()
  }

  monotonicMs(): MonotonicMs {
    return this.#machine.monotonicMs()
  }

  epochMs(): EpochMs {
    const words = this.#words
    const machineMs = this.#machine.epochMs()
    const timeMs = machineMs + words[Word.machineOffset]!
    if (timeMs === this.#checkedMs) return timeMs as EpochMs
    const { steadyMs } = this
    if (Math.abs(timeMs - steadyMs) <= ClusterLimits.clockOffsetMsMax) {
      this.#checkedMs = timeMs
      return timeMs as EpochMs
    }
    // A single node needs no agreement. After a suspend, its first read must not show expired values.
    return (words[Word.isAlone] === 1 ? Math.max(steadyMs, machineMs) : steadyMs) as EpochMs
  }

  /**
   * Returns the time for removing values permanently. Returns 0, which removes nothing, until the
   * clock is confirmed.
   */
  removalMs(): number {
    return this.isConfirmed ? this.epochMs() : 0
  }

  storeTimeOffsetMsAt(storeMs: number): number {
    const words = this.#words
    for (let at = Word.offsets + 2 * ((words[Word.offsetCount]! | 0) - 1); at >= Word.offsets; at -= 2) {
      if (words[at]! <= storeMs) return words[at + 1]!
    }
    return 0
  }

  /** The store time by the monotonic clock alone. */
  get steadyMs(): number {
    return Math.round(this.#machine.monotonicMs() + this.#words[Word.monotonicOffset]!)
  }

  /** How far the machine time was ahead of the wall time at the last `absorbJump`. */
  get deviationMs(): number {
    return storeTimeOffsetMsOf(this) - this.#words[Word.machineOffset]!
  }

  /** Whether the time has been checked against the cluster since the node started. */
  get isConfirmed(): boolean {
    return this.#words[Word.isConfirmed] === 1
  }

  set isConfirmed(isConfirmed: boolean) {
    this.#words[Word.isConfirmed] = Number(isConfirmed)
  }

  set isAlone(isAlone: boolean) {
    this.#words[Word.isAlone] = Number(isAlone)
  }

  /** The latest horizon of any shard. */
  get horizonMs(): number {
    return this.#words[Word.horizon]!
  }

  /** Each shard calls this on every tick, so a lost race between two shards corrects itself. */
  recordHorizon(horizonMs: number): void {
    if (horizonMs > this.horizonMs) this.#words[Word.horizon] = horizonMs
  }

  /**
   * Lets the store time follow a slow drift of the machine time, but not a jump. Returns whether
   * the machine time has jumped.
   */
  absorbJump(): boolean {
    const words = this.#words
    const beforeMs = this.#machine.monotonicMs()
    const timeMs = this.#machine.epochMs() + words[Word.machineOffset]!
    if (this.#machine.monotonicMs() - beforeMs > readingMsMax) return false
    const aheadMs = timeMs - beforeMs - words[Word.monotonicOffset]!
    const hasJumped = Math.abs(aheadMs) > ClusterLimits.clockOffsetMsMax
    if (hasJumped) words[Word.machineOffset]! -= Math.round(aheadMs)
    else words[Word.monotonicOffset]! += aheadMs
    return hasJumped
  }

  /** Moves the store time by whole milliseconds. */
  shift(byMs: number): void {
    this.#words[Word.monotonicOffset]! += byMs
    this.#words[Word.machineOffset]! += byMs
  }

  /** `offsets` has the oldest first. */
  setOffsets(offsets: readonly StoreTimeOffset[]): void {
    this.#words.set(
      offsets.flatMap(({ sinceMs, offsetMs }) => [sinceMs, offsetMs]),
      Word.offsets,
    )
    this.#words[Word.offsetCount] = offsets.length
  }
}

/** Returns how far the store time is ahead of the wall time now. */
export function storeTimeOffsetMsOf(clock: Pick<Clock, 'storeTimeOffsetMsAt'>): number {
  return clock.storeTimeOffsetMsAt?.(Number.POSITIVE_INFINITY) ?? 0
}

/** Converts a store time for a client. 0 means that there is no such time. */
export function wallMsOf(clock: Clock, storeMs: number | undefined): number | undefined {
  return storeMs ? storeMs - (clock.storeTimeOffsetMsAt?.(storeMs) ?? 0) : undefined
}

/** Returns a clock that shows the wall time, for code that talks to clients and operators. */
export function wallClockOf(clock: Clock): Clock {
  return {
    monotonicMs: () => clock.monotonicMs(),
    epochMs: () => (clock.epochMs() - storeTimeOffsetMsOf(clock)) as EpochMs,
  }
}
