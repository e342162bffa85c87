/**
 * A map that charges its keys to a memory budget, so that the watchers of a thread cannot use
 * unbounded memory (watchers.ts). Keys are binary text, with one character for each byte.
 */
import type { ByteBudget } from '../../base/memory/byte-budget.ts'

/** Approximate memory of an entry, without the bytes of its key. */
const entryBytes = 96

export class KeyTable<Value> {
  readonly #budget: ByteBudget
  /** Undefined while the table is empty. Most watchers are idle, and an empty `Map` costs memory. */
  #map: Map<string, Value> | undefined

  constructor(budget: ByteBudget) {
    this.#budget = budget
  }

  get size(): number {
    return this.#map?.size ?? 0
  }

  get(key: string): Value | undefined {
    return this.#map?.get(key)
  }

  /** Returns false, and changes nothing, if the budget has no space for a new key. */
  set(key: string, value: Value): boolean {
    if (this.#map?.has(key) !== true) {
      if (!this.#budget.fits(entryBytes + key.length)) return false
      this.#budget.reserve(entryBytes + key.length)
    }
    this.#map ??= new Map()
    this.#map.set(key, value)
    return true
  }

  delete(key: string): void {
    if (this.#map?.delete(key) !== true) return
    this.#budget.release(entryBytes + key.length)
    if (this.#map.size === 0) this.#map = undefined
  }

  clear(): void {
    for (const [key] of this.entries()) this.delete(key)
  }

  /** Returns the entries, oldest first. */
  entries(): Iterable<readonly [string, Value]> {
    return this.#map ?? []
  }
}
