/**
 * Chooses the records of a benchmark's operations. Each chooser returns record numbers from 0 to a
 * count that may grow. Its randomness comes from a seeded generator, so a seed replays a run.
 *
 * ZipfianChooser uses Gray's method ("Quickly generating billion-record synthetic databases",
 * SIGMOD 1994) with YCSB's constant 0.99. Record 0 is the most popular. ScrambledChooser
 * distributes the popular records with a hash, as YCSB does. Adding a record takes constant time,
 * because the sum over the previous records is kept.
 */
import { assert } from '../../src/base/assert.ts'

/** A source of uniform u32 numbers, such as SeededRandom. */
export type Draws = { u32(): number }

/** Chooses record numbers. */
export type KeyChooser = {
  /** Returns a record number below the count. */
  next(): number
  /** Raises the count. It never shrinks. */
  grow(count: number): void
}

/** Returns a number from 0 (included) to 1 (excluded). */
const fraction = (draws: Draws): number => draws.u32() / 2 ** 32

/** YCSB's exponent: the probability of the record with rank r is proportional to 1 / r^0.99. */
export const zipfianExponent = 0.99

/** Prefers small numbers. */
export class ZipfianChooser implements KeyChooser {
  readonly #draws: Draws
  #count = 0
  /** Sum of 1 / rank^exponent over all ranks. */
  #sum = 0
  #eta = 0

  constructor(draws: Draws, count: number) {
    assert(count >= 1, 'There must be a record to choose')
    this.#draws = draws
    this.grow(count)
  }

  next(): number {
    const drawn = fraction(this.#draws)
    const scaled = drawn * this.#sum
    if (scaled < 1 || this.#count === 1) return 0
    if (scaled < 1 + 0.5 ** zipfianExponent || this.#count === 2) return 1
    const rank = Math.floor(this.#count * (this.#eta * drawn - this.#eta + 1) ** (1 / (1 - zipfianExponent)))
    return Math.min(rank, this.#count - 1)
  }

  grow(count: number): void {
    if (count <= this.#count) return
    for (let rank = this.#count + 1; rank <= count; rank++) this.#sum += 1 / rank ** zipfianExponent
    this.#count = count
    const sumOfTwo = 1 + 0.5 ** zipfianExponent
    this.#eta = (1 - (2 / count) ** (1 - zipfianExponent)) / (1 - sumOfTwo / this.#sum)
  }
}

/**
 * Follows a Zipfian distribution, but spreads the popular records over all numbers. As in YCSB,
 * several ranks can map to the same record.
 */
export class ScrambledChooser implements KeyChooser {
  readonly #zipfian: ZipfianChooser
  #count: number

  constructor(draws: Draws, count: number) {
    this.#zipfian = new ZipfianChooser(draws, count)
    this.#count = count
  }

  next(): number {
    return mixed(this.#zipfian.next()) % this.#count
  }

  grow(count: number): void {
    this.#zipfian.grow(count)
    this.#count = Math.max(this.#count, count)
  }
}

/** Scrambles a u32 with the finalizer of MurmurHash3, which is a bijection. */
function mixed(value: number): number {
  let word = value | 0
  word = Math.imul(word ^ (word >>> 16), 0x85ebca6b)
  word = Math.imul(word ^ (word >>> 13), 0xc2b2ae35)
  return (word ^ (word >>> 16)) >>> 0
}
