/**
 * Shows when the disk of a node was slow in the last 80 seconds: the times in which a write or a
 * sync of the log, or a read of a table, was in progress that took at least
 * `LoadLimits.slowCallMs`. All threads mark their calls in the same shared memory (disk-timer.ts).
 *
 * Time is monotonic, and divided into slots. The word `slot % slotCount` holds the number of the
 * slot if it is marked. Threads that mark the same slot write the same value, so they need no lock,
 * and an old mark needs no clearing.
 */

const slotMs = 10
/** A power of two. */
const slotCount = 8192

export class DiskTimeline {
  readonly memory: SharedArrayBuffer
  readonly #slots: Int32Array

  constructor(memory = new SharedArrayBuffer(4 * slotCount)) {
    this.memory = memory
    this.#slots = new Int32Array(memory)
  }

  mark(fromMs: number, toMs: number): void {
    const end = Math.round(toMs / slotMs)
    for (let slot = Math.max(Math.round(fromMs / slotMs), end - slotCount); slot < end; slot++)
      this.#slots[slot & (slotCount - 1)] = slot
  }

  /** Returns the marked periods between two times, oldest first. */
  periods(fromMs: number, toMs: number): [fromMs: number, toMs: number][] {
    const periods: [number, number][] = []
    const end = Math.round(toMs / slotMs)
    for (let slot = Math.max(Math.round(fromMs / slotMs), end - slotCount); slot < end; slot++) {
      if (this.#slots[slot & (slotCount - 1)] !== (slot | 0)) continue
      const last = periods.at(-1)
      if (last?.[1] === slot * slotMs) last[1] += slotMs
      else periods.push([slot * slotMs, (slot + 1) * slotMs])
    }
    return periods
  }
}

/** Returns how many milliseconds between two times lie within periods that do not overlap. */
export function overlapMs(periods: readonly (readonly number[])[], fromMs: number, toMs: number): number {
  return periods.reduce((sum, [from, to]) => sum + Math.max(0, Math.min(to!, toMs) - Math.max(from!, fromMs)), 0)
}
