/** Points to a record in place, in the arena or in a block of a table. See `ShardStore.lookup`. */

import { noBytes, noWords } from '../base/bytes.ts'
import { type Arena, slabWordMask, wordsPerSlabBits } from './memory/arena.ts'
import { recordBytesAt } from './record.ts'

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
  inArena(arena: Arena, address: number, isIndexed: boolean): void {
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
    this.bytes = recordBytesAt(i32, at)
    this.address = 0
    this.isIndexed = false
  }

  /**
   * Returns a pointer that stays valid during later lookups, until the store's next `commit` or
   * `tick`. A record from a table is copied to the heap, so the caller must limit the total size.
   */
  keep(): FoundRecord {
    const kept = Object.assign(new FoundRecord(), this)
    if (!this.isInTable) return kept
    const i32 = this.i32.slice(this.at >>> 2, (this.at + this.bytes) >>> 2)
    kept.inBuffer(new Uint8Array(i32.buffer), i32, 0)
    return kept
  }
}
