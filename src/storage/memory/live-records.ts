/**
 * Counts the live records in the segments of a memtable, which are those that the index points to.
 * The counts are also kept per segment. When the index drops all entries of a segment, its counts
 * are subtracted at once.
 */
import { RecordFlag, recordBytesAt } from '../record.ts'
import { type Arena, slabWordMask, wordsPerSlabBits } from './arena.ts'

export class LiveRecords {
  readonly #arena: Arena
  readonly #bytesOf: Float64Array
  readonly #expiringOf: Int32Array
  readonly #tombstonesOf: Int32Array
  bytes = 0
  /** Records with a version that expires. */
  expiring = 0
  tombstones = 0
  /** Tombstones and expiring records that were added since the start. */
  transientAdded = 0

  constructor(arena: Arena) {
    this.#arena = arena
    this.#bytesOf = new Float64Array(arena.segments)
    this.#expiringOf = new Int32Array(arena.segments)
    this.#tombstonesOf = new Int32Array(arena.segments)
  }

  /** Returns the bytes of live records in a segment. */
  bytesOf(segment: number): number {
    return this.#bytesOf[segment]!
  }

  /** Counts a record that the index points to from now on. */
  add(address: number): void {
    this.#count(address, 1)
  }

  /** Subtracts a record that the index no longer points to. */
  remove(address: number): void {
    this.#count(address, -1)
  }

  /** Subtracts all records of a segment, since the index has no more entries for it. */
  removeSegment(segment: number): void {
    this.bytes -= this.#bytesOf[segment]!
    this.expiring -= this.#expiringOf[segment]!
    this.tombstones -= this.#tombstonesOf[segment]!
    this.#bytesOf[segment] = 0
    this.#expiringOf[segment] = 0
    this.#tombstonesOf[segment] = 0
  }

  #count(address: number, sign: 1 | -1): void {
    const slab = address >>> wordsPerSlabBits
    const at = (address & slabWordMask) << 2
    const segment = this.#arena.segmentOfAddress(address)
    const bytes = sign * recordBytesAt(this.#arena.i32[slab]!, at)
    this.bytes += bytes
    this.#bytesOf[segment]! += bytes
    const flags = this.#arena.u8[slab]![at + 12]!
    if (sign > 0 && flags & (RecordFlag.tombstone | RecordFlag.expiry)) this.transientAdded++
    if (flags & RecordFlag.tombstone) {
      this.tombstones += sign
      this.#tombstonesOf[segment]! += sign
    }
    if ((flags & RecordFlag.expiry) === 0) return
    this.expiring += sign
    this.#expiringOf[segment]! += sign
  }
}
