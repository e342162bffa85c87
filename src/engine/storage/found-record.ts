/** Points to a record in place, in the arena or in a block of a table. See `ShardStore.lookup`. */

import { noBytes, noWords } from '../../base/bytes.ts'
import { type Arena, slabWordMask, wordsPerSlabBits } from './memory/arena.ts'
import { sizeAt } from './record.ts'

export class FoundRecord {
  /** Two views of the buffer that holds the record at byte `at`. Do not write to them. */
  u8: Uint8Array = noBytes
  i32: Int32Array = noWords
  at = 0
  /** Size of the record. 0: there is none. */
  bytes = 0
  /** Address in the arena. 0: the record is in a table, or there is none. */
  address = 0
  /** Whether the index points to the record, which is then published and in memory. */
  isIndexed = false

  get isInTable(): boolean {
    return this.address === 0 && this.bytes > 0
  }

  /** Points to the record at `address`, or to none for 0. */
  inArena(arena: Arena, address: number, isIndexed = false): void {
    this.bytes = 0
    const slab = address >>> wordsPerSlabBits
    if (address !== 0) this.inBuffer(arena.u8[slab]!, arena.i32[slab]!, (address & slabWordMask) << 2)
    this.address = address
    this.isIndexed = isIndexed
  }

  /** Points to a record outside the arena. */
  inBuffer(u8: Uint8Array, i32: Int32Array, at: number): void {
    this.u8 = u8
    this.i32 = i32
    this.at = at
    this.bytes = sizeAt(i32, at)
    this.address = 0
    this.isIndexed = false
  }
}

/** Keeps found records valid during later lookups, for a command with several keys. */
export class KeptRecords {
  /** Copies of the records from tables. It is reused, because fresh megabytes cost more than the copy. */
  #words: Int32Array = noWords
  #isUsed = false
  /** The size of the copies since `clear`. The caller must limit it. */
  copiedBytes = 0

  /** Returns a pointer that is valid until `clear`, or the store's next `commit` or `tick`. */
  keep(found: FoundRecord): FoundRecord {
    const kept = Object.assign(new FoundRecord(), found)
    if (!found.isInTable) return kept
    const at = this.copiedBytes
    this.copiedBytes += found.bytes
    this.#isUsed = true
    // Earlier copies stay in the old buffer.
    if (this.copiedBytes > this.#words.byteLength) this.#words = new Int32Array(Math.ceil((1.5 * this.copiedBytes) / 4))
    this.#words.set(found.i32.subarray(found.at >>> 2, (found.at + found.bytes) >>> 2), at >>> 2)
    kept.inBuffer(new Uint8Array(this.#words.buffer), this.#words, at)
    return kept
  }

  clear(): void {
    this.copiedBytes = 0
  }

  /** Frees the buffer if it was not used since the last tick. */
  tick(): void {
    if (!this.#isUsed) this.#words = noWords
    this.#isUsed = false
  }
}
