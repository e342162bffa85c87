/**
 * The actors that a log names, by index, in shared memory. Threads that read records in place look
 * up their actors here. The log defines each actor before the first record that names it.
 */
import type { ActorId, ActorTable } from '../../../model/versions/version-set.ts'

/** Records name actors by a u16. The last value stays free for partitions/purge-list.ts. */
const actorsMax = 65_535
/** Number of indices reserved for this node's actors. Each start after an unclean stop may need one. */
const ownActorsMin = 4096

/** Tells another thread whether the shard has an actor with this index. */
export function hasActorAt(memory: SharedArrayBuffer, index: number): boolean {
  const words = new Int32Array(memory)
  return index < actorsMax && (Atomics.load(words, index * 2) | Atomics.load(words, index * 2 + 1)) !== 0
}

export class LogActors implements ActorTable {
  readonly #words: Int32Array
  count = 0
  /**
   * Index of the first actor that the log does not define yet, if the open group is written. Equal
   * to `count` if it defines all.
   */
  defined = 0
  /** Like `defined`, but without the open group. */
  #safe = 0

  constructor(memory: SharedArrayBuffer) {
    this.#words = new Int32Array(memory)
  }

  lowOf(index: number): number {
    return this.#words[index * 2]! >>> 0
  }

  highOf(index: number): number {
    return this.#words[index * 2 + 1]! >>> 0
  }

  /** Returns the actors from index `first` on. */
  ids(first = 0): ActorId[] {
    return Array.from({ length: this.count - first }, (_, offset) => ({
      low: this.lowOf(first + offset),
      high: this.highOf(first + offset),
    }))
  }

  /** Returns the index of an actor, or -1. The halves may be signed, which avoids heap numbers. */
  find(low: number, high: number): number {
    for (let index = 0; index < this.count; index++) {
      if (this.#words[index * 2] === (low | 0) && this.#words[index * 2 + 1] === (high | 0)) return index
    }
    return -1
  }

  /** Returns the index of an actor, and adds it if it is new. Returns -1 if there is no space. */
  indexOf(low: number, high: number): number {
    const index = this.find(low, high)
    return index >= 0 || this.count >= actorsMax - ownActorsMin ? index : this.#add(low, high)
  }

  /** Like `indexOf`, for this node's own actors. They may use the reserved indices. */
  adopt({ low, high }: ActorId): number {
    const index = this.indexOf(low, high)
    return index < 0 ? this.#add(low, high) : index
  }

  /** Adds actors that the log defines, from index `first` on. Returns false if this contradicts earlier definitions. */
  replay(first: number, ids: readonly ActorId[]): boolean {
    for (const [offset, { low, high }] of ids.entries()) {
      const index = first + offset
      if (index > this.count) return false
      if (index === this.count) this.#add(low, high)
      else if (this.lowOf(index) !== low || this.highOf(index) !== high) return false
    }
    return true
  }

  /** Call when the definitions of all actors have been appended to the open group. */
  define(): void {
    this.defined = this.count
  }

  /** Marks all actors as defined in the log, even if the open group is dropped later. */
  definePermanently(): void {
    this.defined = this.count
    this.#safe = this.count
  }

  /** Call when the open group was written. Its actor definitions can no longer be dropped. */
  onWritten(): void {
    this.#safe = this.defined
  }

  /** Call when the open group was dropped. Its actors must be defined again. */
  dropUnwritten(): void {
    this.defined = this.#safe
  }

  #add(low: number, high: number): number {
    const index = this.count++
    Atomics.store(this.#words, index * 2, low | 0)
    Atomics.store(this.#words, index * 2 + 1, high | 0)
    return index
  }
}
