/** A map by key, whose memory counts in a budget. Keys are binary text. */
import type { ByteBudget } from '../../base/byte-budget.ts'

/** Approximate memory of an entry beside the bytes of its key. */
const entryBytes = 96

export class KeyTable<Value> {
  readonly #budget: ByteBudget
  /** Undefined while it is empty, because most watchers are idle. */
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
