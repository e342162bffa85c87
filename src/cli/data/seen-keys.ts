/**
 * Finds the keys that an import has seen before, in bounded memory.
 *
 * It keeps a hash of 64 bits for each key, in a table with linear probing that doubles up to
 * `bytesMax`. A full table still finds the keys that it has, but takes no more. It never misses a
 * key that it has taken. Two different keys of a full table have the same hash in about one of
 * 60,000 imports, and the next run has another seed.
 */

import { randomBytes } from 'node:crypto'
import { SipHash } from '../../base/hashing/siphash.ts'

/** Enough for 25 million keys. While the table doubles, the old one needs half as much again. */
const bytesMaxDefault = 256 * 1024 ** 2
const loadMax = 0.75

export class SeenKeys {
  readonly #hash = new SipHash(randomBytes(16))
  readonly #bytesMax: number
  /** Each slot has the two halves of a hash. Both are 0 in an empty slot. */
  #table = new Uint32Array(256)
  #count = 0

  constructor(bytesMax = bytesMaxDefault) {
    this.#bytesMax = bytesMax
  }

  /** Remembers a key. Returns `unchecked` if the table is full, so that a repeat may go unnoticed. */
  add(key: Uint8Array): 'new' | 'repeated' | 'unchecked' {
    const hash = this.#hash
    hash.start()
    hash.update(key, 0, key.length)
    hash.finish()
    const [low, high] = [hash.low, hash.high || 1]
    if (this.#table[this.#slotOf(low, high) + 1] !== 0) return 'repeated'
    if (this.#count >= (loadMax * this.#table.length) / 2) {
      if (2 * this.#table.byteLength > this.#bytesMax) return 'unchecked'
      const old = this.#table
      this.#table = new Uint32Array(2 * old.length)
      for (let at = 0; at < old.length; at += 2) if (old[at + 1] !== 0) this.#insert(old[at]!, old[at + 1]!)
    }
    this.#insert(low, high)
    this.#count++
    return 'new'
  }

  #insert(low: number, high: number): void {
    const at = this.#slotOf(low, high)
    this.#table[at] = low
    this.#table[at + 1] = high
  }

  /** Returns the position of a hash, or else of the empty slot that it would get. */
  #slotOf(low: number, high: number): number {
    const table = this.#table
    const mask = table.length - 1
    let at = (low << 1) & mask
    while (table[at + 1] !== 0 && (table[at] !== low || table[at + 1] !== high)) at = (at + 2) & mask
    return at
  }
}
