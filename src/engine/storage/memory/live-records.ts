/**
 * Counts the live records in the segments of a memtable, which are those that the index points to.
 * The counts are also kept per segment. When the index drops all entries of a segment, its counts
 * are subtracted at once.
 */

import { ClusterLimits } from '../../../config.ts'
import { bucketIdAt, flagsAt, isClientValue, RecordFlag, sizeAt } from '../record.ts'
import { type Arena, slabWordMask, wordsPerSlabBits } from './arena.ts'

/** Counts the client values in one bucket, in total and for the values that expire. */
export type ValueCounts = { keys: number; bytes: number; expiringKeys: number; expiringBytes: number }

const noValues = (): ValueCounts => ({ keys: 0, bytes: 0, expiringKeys: 0, expiringBytes: 0 })

export class LiveRecords {
  readonly #arena: Arena
  readonly #bytesBySegment: Float64Array
  readonly #expiringOf: Int32Array
  readonly #tombstonesOf: Int32Array
  /** For each segment, the counts by bucket id. */
  readonly #valuesOf: Map<number, ValueCounts>[]
  bytes = 0
  /** Records with a version that expires. */
  expiring = 0
  tombstones = 0
  /** Tombstones and expiring records that were added since the start. */
  transientAdded = 0

  constructor(arena: Arena) {
    this.#arena = arena
    this.#bytesBySegment = new Float64Array(arena.segments)
    this.#expiringOf = new Int32Array(arena.segments)
    this.#tombstonesOf = new Int32Array(arena.segments)
    this.#valuesOf = Array.from({ length: arena.segments }, () => new Map())
  }

  valuesOf(bucketId: number): ValueCounts {
    const sum = noValues()
    for (const buckets of this.#valuesOf) {
      const counts = buckets.get(bucketId)
      if (counts === undefined) continue
      sum.keys += counts.keys
      sum.bytes += counts.bytes
      sum.expiringKeys += counts.expiringKeys
      sum.expiringBytes += counts.expiringBytes
    }
    return sum
  }

  /** Returns the bytes of live records in a segment. */
  sizeOfSegment(segment: number): number {
    return this.#bytesBySegment[segment]!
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
    this.bytes -= this.#bytesBySegment[segment]!
    this.expiring -= this.#expiringOf[segment]!
    this.tombstones -= this.#tombstonesOf[segment]!
    this.#bytesBySegment[segment] = 0
    this.#expiringOf[segment] = 0
    this.#tombstonesOf[segment] = 0
    this.#valuesOf[segment]!.clear()
  }

  #countValue(segment: number, bucketId: number, keys: number, bytes: number, flags: number): void {
    const buckets = this.#valuesOf[segment]!
    let counts = buckets.get(bucketId)
    if (counts === undefined) {
      // Segments are reused, so the entries of deleted buckets would pile up.
      if (buckets.size >= 2 * ClusterLimits.bucketsMax)
        for (const [id, old] of buckets) if (old.keys === 0) buckets.delete(id)
      counts = noValues()
      buckets.set(bucketId, counts)
    }
    counts.keys += keys
    counts.bytes += bytes
    if ((flags & RecordFlag.expiry) === 0) return
    counts.expiringKeys += keys
    counts.expiringBytes += bytes
  }

  #count(address: number, sign: 1 | -1): void {
    const slab = address >>> wordsPerSlabBits
    const at = (address & slabWordMask) << 2
    const segment = this.#arena.segmentOfAddress(address)
    const bytes = sign * sizeAt(this.#arena.i32[slab]!, at)
    this.bytes += bytes
    this.#bytesBySegment[segment]! += bytes
    const flags = flagsAt(this.#arena.u8[slab]!, at)
    if (sign > 0 && flags & (RecordFlag.tombstone | RecordFlag.expiry)) this.transientAdded++
    if (isClientValue(this.#arena.u8[slab]!, at))
      this.#countValue(segment, bucketIdAt(this.#arena.i32[slab]!, at), sign, bytes, flags)
    if (flags & RecordFlag.tombstone) {
      this.tombstones += sign
      this.#tombstonesOf[segment]! += sign
    }
    if ((flags & RecordFlag.expiry) === 0) return
    this.expiring += sign
    this.#expiringOf[segment]! += sign
  }
}
