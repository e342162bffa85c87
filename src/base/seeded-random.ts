/**
 * A deterministic random number generator: a seed gives the same numbers on every machine and in
 * every release. The simulator draws everything from it, so one number replays a whole run.
 *
 * The algorithm is sfc32 by Chris Doty-Humphrey (PractRand). It has 128 bits of state, one word of
 * which is a counter, so no cycle is shorter than 2^32 outputs. Engines keep its operations in
 * integer registers.
 *
 * Do not use it for secrets: a few outputs reveal the state.
 */
import { assert } from './assert.ts'

/**
 * A seeded generator with helper methods for tests and simulators. It satisfies `Random` of env.ts
 * but cannot declare it, because this layer may not import that file.
 */
export class SeededRandom {
  #a: number
  #b: number
  #c: number
  #counter = 1

  /**
   * `seed` is an integer of at most 53 bits or a string. Equal seeds give equal sequences. The
   * number 1 and the string '1' are different seeds.
   */
  constructor(seed: number | string) {
    if (typeof seed === 'number') {
      assert(Number.isSafeInteger(seed), 'A seed must be a safe integer or a string')
      this.#a = 0
      this.#b = seed >>> 0
      this.#c = Math.floor(seed / 2 ** 32) >>> 0
    } else {
      this.#a = 1
      this.#b = hashOf(seed, 0x811c9dc5)
      this.#c = hashOf(seed, 0x9747b28c)
    }
    for (let round = 0; round < 15; round++) this.u32()
  }

  /** Returns a uniform integer from 0 to 2^32 - 1. */
  u32(): number {
    const sum = (this.#a + this.#b + this.#counter) | 0
    this.#counter = (this.#counter + 1) | 0
    this.#a = this.#b ^ (this.#b >>> 9)
    this.#b = (this.#c + (this.#c << 3)) | 0
    this.#c = (((this.#c << 21) | (this.#c >>> 11)) + sum) | 0
    return sum >>> 0
  }

  /** Returns a uniform integer from 0 to `bound - 1`. `bound` is from 1 to 2^32. */
  below(bound: number): number {
    assert(Number.isInteger(bound) && bound >= 1 && bound <= 0x1_0000_0000, 'A bound must be an integer from 1 to 2^32')
    // Reject draws above the greatest multiple of the bound: they would make some results more
    // likely.
    const limit = 0x1_0000_0000 - (0x1_0000_0000 % bound)
    let drawn = this.u32()
    while (drawn >= limit) drawn = this.u32()
    return drawn % bound
  }

  /** Returns a uniform integer from `first` to `last`, both included. */
  between(first: number, last: number): number {
    assert(Number.isSafeInteger(first) && first <= last, 'A range must have integer bounds in ascending order')
    return first + this.below(last - first + 1)
  }

  /**
   * Returns true with the probability `numerator / denominator`. Always draws a number, even if the
   * result is certain, so that changing a rate does not shift the rest of a run.
   */
  chance(numerator: number, denominator: number): boolean {
    assert(numerator >= 0 && numerator <= denominator, 'A probability must be from 0 to 1')
    return this.below(denominator) < numerator
  }

  /** Returns a number from 0 (included) to 1 (excluded) with 32 random bits. */
  fraction(): number {
    return this.u32() / 0x1_0000_0000
  }

  /** Fills `into` with random bytes. */
  fill(into: Uint8Array): void {
    let word = 0
    for (let index = 0; index < into.length; index++) {
      if ((index & 3) === 0) word = this.u32()
      into[index] = word & 0xff
      word >>>= 8
    }
  }

  /** Returns a uniformly chosen item. `items` must not be empty. */
  pick<Item>(items: readonly Item[]): Item {
    assert(items.length > 0, 'Cannot pick from an empty list')
    return items[this.below(items.length)] as Item
  }

  /** Shuffles `items` in place, uniformly (Fisher and Yates), and returns it. */
  shuffle<Item>(items: Item[]): Item[] {
    for (let last = items.length - 1; last > 0; last--) {
      const other = this.below(last + 1)
      const held = items[last] as Item
      items[last] = items[other] as Item
      items[other] = held
    }
    return items
  }

  /**
   * Creates an independent generator for one part of a run. It depends on the seed, the draws so
   * far and `label`. Later draws from one generator do not affect the other. Takes one draw.
   */
  fork(label: string): SeededRandom {
    return new SeededRandom(`${this.u32()}/${label}`)
  }
}

/** FNV-1a over UTF-16 code units with the final mix of MurmurHash3. `basis` is the initial value. */
function hashOf(text: string, basis: number): number {
  let hash = basis
  for (let index = 0; index < text.length; index++) hash = Math.imul(hash ^ text.charCodeAt(index), 0x01000193)
  hash = Math.imul(hash ^ (hash >>> 16), 0x85ebca6b)
  hash = Math.imul(hash ^ (hash >>> 13), 0xc2b2ae35)
  return (hash ^ (hash >>> 16)) >>> 0
}
