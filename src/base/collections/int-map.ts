/**
 * A hash map from integers to short-lived objects, such as pending requests.
 *
 * A long-lived `Map` is expensive for this. V8 replaces its table every few insertions. The old
 * table is in the old generation and still references its entries, so they survive until the next
 * major collection. A server spent a fifth of its time on that. This map keeps its entries in a few
 * arrays that it reuses.
 *
 *   heads   by the low bits of a key: the first slot of that chain, or -1
 *   nexts   by slot: the next slot of the same chain, or the next free slot
 */
const initialSlots = 16

export class IntMap<Value> {
  #keys = new Int32Array(initialSlots)
  #nexts = new Int32Array(initialSlots)
  #heads = new Int32Array(initialSlots)
  readonly #values: (Value | undefined)[] = []
  #free = -1
  size = 0

  constructor() {
    this.#arrange(0)
  }

  has(key: number): boolean {
    return this.#slotOf(key) !== -1
  }

  get(key: number): Value | undefined {
    const slot = this.#slotOf(key)
    return slot === -1 ? undefined : this.#values[slot]
  }

  /** `key` is a signed 32-bit integer. */
  set(key: number, value: Value): void {
    let slot = this.#slotOf(key)
    if (slot === -1) {
      if (this.#free === -1) this.#grow()
      slot = this.#free
      this.#free = this.#nexts[slot]!
      this.#keys[slot] = key
      this.#link(slot)
      this.size++
    }
    this.#values[slot] = value
  }

  /** Returns false if there is no such key. */
  delete(key: number): boolean {
    const slot = this.#slotOf(key)
    if (slot === -1) return false
    const head = key & (this.#heads.length - 1)
    if (this.#heads[head] === slot) this.#heads[head] = this.#nexts[slot]!
    else {
      let before = this.#heads[head]!
      while (this.#nexts[before] !== slot) before = this.#nexts[before]!
      this.#nexts[before] = this.#nexts[slot]!
    }
    this.#values[slot] = undefined
    this.#nexts[slot] = this.#free
    this.#free = slot
    this.size--
    return true
  }

  /**
   * Iterates over a snapshot of the keys, in no particular order. Skips entries that are deleted
   * before the iteration reaches them.
   */
  *[Symbol.iterator](): Generator<readonly [number, Value]> {
    const keys: number[] = []
    // Slots are reused last in, first out. So a small map has its entries near the start.
    for (let slot = 0; keys.length < this.size; slot++) {
      if (this.#values[slot] !== undefined) keys.push(this.#keys[slot]!)
    }
    for (const key of keys) {
      const value = this.get(key)
      if (value !== undefined) yield [key, value]
    }
  }

  #slotOf(key: number): number {
    let slot = this.#heads[key & (this.#heads.length - 1)]!
    while (slot !== -1 && this.#keys[slot] !== key) slot = this.#nexts[slot]!
    return slot
  }

  #link(slot: number): void {
    const head = this.#keys[slot]! & (this.#heads.length - 1)
    this.#nexts[slot] = this.#heads[head]!
    this.#heads[head] = slot
  }

  /** Doubles the number of slots. The map never shrinks. */
  #grow(): void {
    const taken = this.#keys.length
    const keys = new Int32Array(2 * taken)
    keys.set(this.#keys)
    this.#keys = keys
    this.#nexts = new Int32Array(2 * taken)
    this.#heads = new Int32Array(2 * taken)
    this.#arrange(taken)
  }

  /** Links the first `taken` slots into their chains and puts all others on the free list. */
  #arrange(taken: number): void {
    this.#heads.fill(-1)
    for (let slot = 0; slot < taken; slot++) this.#link(slot)
    for (let slot = this.#keys.length - 1; slot >= taken; slot--) {
      this.#values[slot] = undefined
      this.#nexts[slot] = this.#free
      this.#free = slot
    }
  }
}
