/**
 * A hash map from integers to short-lived objects, such as pending requests.
 *
 * A long-lived `Map` is expensive for this. V8 replaces its table every few insertions. The old
 * table is in the old generation and still references its entries, so they survive until the next
 * major collection. A server spent a fifth of its time on that. This map keeps its entries in a few
 * arrays that it reuses.
 *
 *   heads   by the low bits of a key: the first place of that chain, or -1
 *   nexts   by place: the next place of the same chain, or the next free place
 */
const placesFirst = 16

export class IntMap<Value> {
  #keys = new Int32Array(placesFirst)
  #nexts = new Int32Array(placesFirst)
  #heads = new Int32Array(placesFirst)
  readonly #values: (Value | undefined)[] = []
  #free = -1
  #size = 0

  constructor() {
    this.#arrange(0)
  }

  get size(): number {
    return this.#size
  }

  has(key: number): boolean {
    return this.#placeOf(key) !== -1
  }

  get(key: number): Value | undefined {
    const place = this.#placeOf(key)
    return place === -1 ? undefined : this.#values[place]
  }

  /** `key` is a signed 32-bit integer. */
  set(key: number, value: Value): void {
    let place = this.#placeOf(key)
    if (place === -1) {
      if (this.#free === -1) this.#grow()
      place = this.#free
      this.#free = this.#nexts[place]!
      this.#keys[place] = key
      this.#link(place)
      this.#size++
    }
    this.#values[place] = value
  }

  /** Returns false if there is no such key. */
  delete(key: number): boolean {
    const place = this.#placeOf(key)
    if (place === -1) return false
    const head = key & (this.#heads.length - 1)
    if (this.#heads[head] === place) this.#heads[head] = this.#nexts[place]!
    else {
      let before = this.#heads[head]!
      while (this.#nexts[before] !== place) before = this.#nexts[before]!
      this.#nexts[before] = this.#nexts[place]!
    }
    this.#values[place] = undefined
    this.#nexts[place] = this.#free
    this.#free = place
    this.#size--
    return true
  }

  /**
   * Iterates over a snapshot of the keys, in no particular order. Skips entries that are deleted
   * before the iteration reaches them.
   */
  *[Symbol.iterator](): Generator<readonly [number, Value]> {
    const keys: number[] = []
    // Places are reused last in, first out. So a small map has its entries near the start.
    for (let place = 0; keys.length < this.#size; place++) {
      if (this.#values[place] !== undefined) keys.push(this.#keys[place]!)
    }
    for (const key of keys) {
      const value = this.get(key)
      if (value !== undefined) yield [key, value]
    }
  }

  #placeOf(key: number): number {
    let place = this.#heads[key & (this.#heads.length - 1)]!
    while (place !== -1 && this.#keys[place] !== key) place = this.#nexts[place]!
    return place
  }

  #link(place: number): void {
    const head = this.#keys[place]! & (this.#heads.length - 1)
    this.#nexts[place] = this.#heads[head]!
    this.#heads[head] = place
  }

  /** Doubles the number of places. The map never shrinks. */
  #grow(): void {
    const taken = this.#keys.length
    const keys = new Int32Array(2 * taken)
    keys.set(this.#keys)
    this.#keys = keys
    this.#nexts = new Int32Array(2 * taken)
    this.#heads = new Int32Array(2 * taken)
    this.#arrange(taken)
  }

  /** Links the first `taken` places into their chains and puts all others on the free list. */
  #arrange(taken: number): void {
    this.#heads.fill(-1)
    for (let place = 0; place < taken; place++) this.#link(place)
    for (let place = this.#keys.length - 1; place >= taken; place--) {
      this.#values[place] = undefined
      this.#nexts[place] = this.#free
      this.#free = place
    }
  }
}
