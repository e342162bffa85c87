/**
 * Lists the tombstones and expiring versions that leave a partition's hash tree once they are
 * stable (versions/stability.ts). The tree can then remove them without a rebuild.
 *
 * A new record adds an entry. Removing a record appends the same entry with the negated hash,
 * because that needs no search for the first one. Both become stable together, so both leave the
 * tree or neither does. Such pairs are dropped when memory runs short.
 *
 *   entry, i32:   0 length of the entry in words | leaf << 16   1, 2 hash halves
 *                 3, 4 expiry in ms (low, high; 0: a tombstone)
 *                 5.. three words for each write that must be stable: actor, counter (low, high)
 *
 * Memory is limited. A full list keeps the entries that leave first, and records the expiry time up
 * to which it is complete. The tree is rebuilt only if an entry that was not kept may have left it.
 */

import { assert } from '../../base/assert.ts'
import { noWords } from '../../base/bytes.ts'
import { Limits } from '../../config.ts'
import type { Stable } from '../../versions/stability.ts'
import { counterOf } from '../../versions/version-set.ts'
import type { PurgeCondition } from '../purgeable.ts'
import { putTwoWords, twoWordsAt } from '../record.ts'

const headWords = 5
const writeWords = 3
const firstWords = 64
const wordsMax = Limits.purgeListBytesMax / 4
/** Scratch memory of `#dropPairs`. It has more slots than a list has entries. */
const pairSlots = new Int32Array(wordsMax / 2)

export class PurgeList {
  #words: Int32Array = noWords
  #end = 0
  /**
   * Every entry that expires before this is in the list, tombstones included. 0: any may be
   * missing.
   */
  #wholeBeforeMs = Number.POSITIVE_INFINITY

  get bytes(): number {
    return this.#words.byteLength
  }

  /**
   * Adds an entry for a record's hash. The hash stays in the tree until the purge condition is met.
   */
  add(leaf: number, low: number, high: number, { vector, expiresAtMs }: PurgeCondition): void {
    if (expiresAtMs >= this.#wholeBeforeMs) return
    const length = headWords + writeWords * vector.length
    this.#reserveSpace(length)
    // Freeing space may have excluded entries that expire as late as this one.
    if (expiresAtMs >= this.#wholeBeforeMs) return
    const words = this.#words
    assert(this.#end + length <= words.length, 'The entry must fit into the reserved space')
    let at = this.#end
    words[at] = length | (leaf << 16)
    words[at + 1] = low
    words[at + 2] = high
    putTwoWords(words, at + 3, expiresAtMs)
    at += headWords
    for (let index = 0; index < vector.length; index++, at += writeWords) {
      words[at] = vector[index]!.actor
      putTwoWords(words, at + 1, vector[index]!.counter)
    }
    this.#end = at
  }

  /**
   * Removes entries that have left the tree, given what is stable, and passes them to `left`.
   * Returns false and does nothing if the list may lack such an entry.
   */
  purge(stable: Stable, left: (leaf: number, low: number, high: number) => void): boolean {
    if (this.#wholeBeforeMs === 0 || stable.horizonMs > this.#wholeBeforeMs) return false
    this.#keep((at) => {
      if (!this.#isStable(at, stable)) return true
      const words = this.#words
      left(words[at]! >>> 16, words[at + 1]!, words[at + 2]!)
      return false
    })
    return true
  }

  #isStable(at: number, { vector, horizonMs }: Stable): boolean {
    const words = this.#words
    if (twoWordsAt(words, at + 3) >= horizonMs && twoWordsAt(words, at + 3) !== 0) return false
    const end = at + (words[at]! & 0xffff)
    for (let write = at + headWords; write < end; write += writeWords) {
      if (counterOf(vector, words[write]!) < twoWordsAt(words, write + 1)) return false
    }
    return true
  }

  #reserveSpace(length: number): void {
    if (this.#end + length <= this.#words.length) return
    if (this.#end + length > wordsMax) {
      this.#dropPairs()
      // Frees half of the memory. Otherwise a few more entries would fill it again.
      while (this.#end + length > wordsMax / 2 && this.#wholeBeforeMs > 0) this.#dropLatest()
      return
    }
    let size = Math.max(firstWords, this.#words.length)
    while (size < this.#end + length) size *= 2
    const grown = new Int32Array(Math.min(size, wordsMax))
    grown.set(this.#words.subarray(0, this.#end))
    this.#words = grown
  }

  /** Drops the pairs of entries of records that were added and removed. */
  #dropPairs(): void {
    const words = this.#words
    // A hash table of positions plus 1. A hash and its negation start at the same slot.
    const slots = pairSlots.fill(0)
    for (let at = 0; at < this.#end; at += words[at]! & 0xffff) {
      const low = -words[at + 1]! | 0
      const high = -words[at + 2]! | 0
      let slot = Math.abs(low) % slots.length
      while (slots[slot] !== 0 && (words[slots[slot]!] !== low || words[slots[slot]! + 1] !== high)) {
        slot = (slot + 1) % slots.length
      }
      if (slots[slot] === 0) slots[slot] = at + 1
      else words.fill(0, at + 1, at + 3).fill(0, slots[slot]!, slots[slot]! + 2)
    }
    this.#keep((at) => words[at + 1] !== 0 || words[at + 2] !== 0)
  }

  /** Drops the half of the entries that expires last. */
  #dropLatest(): void {
    const expiries: number[] = []
    for (let at = 0; at < this.#end; at += this.#words[at]! & 0xffff) expiries.push(twoWordsAt(this.#words, at + 3))
    expiries.sort((a, b) => a - b)
    const wholeBeforeMs = expiries[expiries.length >>> 1] ?? 0
    this.#wholeBeforeMs = wholeBeforeMs
    this.#keep((at) => twoWordsAt(this.#words, at + 3) < wholeBeforeMs)
    if (wholeBeforeMs === 0) this.#words = noWords
  }

  /**
   * Removes the entries for which `isKept` returns false. It is called with the old place of each
   * entry.
   */
  #keep(isKept: (at: number) => boolean): void {
    const words = this.#words
    let end = 0
    for (let at = 0; at < this.#end; ) {
      const length = words[at]! & 0xffff
      if (isKept(at)) {
        words.copyWithin(end, at, at + length)
        end += length
      }
      at += length
    }
    this.#end = end
  }
}
