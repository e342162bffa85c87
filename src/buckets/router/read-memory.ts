/**
 * Limits the memory of the records that one thread's reads bring into a cluster member.
 *
 * Say a client starts 1,000 reads of a value of 1 MB. Each holds its record until enough replicas
 * have responded, so only a few may run at a time. But a read learns the size only by reading. It
 * therefore starts at once with an **allowance**, and a replica with a larger record responds only
 * with the size. The read then waits here for that much memory, and runs again. Reads of small
 * records never wait.
 */

import { WaitQueue } from '../../base/collections/wait-queue.ts'
import { ByteBudget } from '../../base/memory/byte-budget.ts'

/** Records up to this size are not counted, because the number of requests limits their memory. */
export const smallRecordBytesMax = 4096
export const readBytesMax = 16 * 2 ** 20

/** Reads that start in order. A group gets at most half of the memory that the others leave. */
type Group = { readonly waiting: WaitQueue; heldBytes: number }

export class ReadMemory {
  readonly #clock: { monotonicMs(): number }
  readonly #budget = new ByteBudget(readBytesMax)
  readonly #groups = new Map<string, Group>()

  constructor(clock: { monotonicMs(): number }) {
    this.#clock = clock
  }

  get isUnused(): boolean {
    return this.#budget.bytes === 0
  }

  /** Memory for reads that have not waited. They leave half of the budget to those that have. */
  get spareBytes(): number {
    return Math.max(0, readBytesMax / 2 - this.#budget.bytes)
  }

  /** The allowance for a record of unknown size: a power of two, which shrinks as more reads run. */
  get allowance(): number {
    return 1 << (31 - Math.clz32(Math.max(smallRecordBytesMax, this.spareBytes >>> 4)))
  }

  reserve(bytes: number): void {
    this.#budget.reserve(bytes)
  }

  release(bytes: number): void {
    this.#budget.release(bytes)
    if (this.#groups.size > 0) for (const { waiting } of this.#groups.values()) waiting.advance()
  }

  /**
   * Calls `start` once `bytes` are reserved, or else `expire`. Reads wait only behind those of the
   * same `owner` that have a similar size.
   */
  wait(
    owner: string,
    bytes: number,
    deadlineMs: number,
    start: (release: () => void) => void,
    expire: () => void,
  ): void {
    const budget = this.#budget
    const name = `${Math.clz32(bytes)} ${owner}`
    const group = this.#groups.get(name) ?? { waiting: new WaitQueue(this.#clock), heldBytes: 0 }
    this.#groups.set(name, group)
    const release = (): void => {
      group.heldBytes -= bytes
      // Move the group to the end, so that the others get the memory first.
      this.#groups.delete(name)
      this.#groups.set(name, group)
      this.release(bytes)
    }
    group.waiting.add(deadlineMs, {
      // The only read of a group may have any size, or the largest records could never be read.
      mayStart: () => budget.fits(group.heldBytes === 0 ? 0 : group.heldBytes + bytes),
      start() {
        group.heldBytes += bytes
        budget.reserve(bytes)
        start(release)
      },
      expire,
    })
  }

  tick(): void {
    for (const [name, group] of this.#groups) {
      group.waiting.tick()
      if (group.heldBytes === 0 && group.waiting.size === 0) this.#groups.delete(name)
    }
  }
}
