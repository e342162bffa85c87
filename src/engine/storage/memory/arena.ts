/**
 * The arena of one shard: record memory in fixed-size segments inside SharedArrayBuffer slabs.
 * Segment `s` is the image of log file `s`.
 *
 * The whole arena is reserved when the node starts, so every thread has the buffer of every
 * address. Untouched pages cost nothing.
 *
 * An address is a u32: the top 4 bits are the slab, the rest is a 4-byte word within the slab.
 * Address 0 means "no record". No record has it, because every segment starts with a group header.
 *
 * Each segment has a generation in shared memory. The shard thread increments it before it reuses
 * the segment. A reader discards its copy if the generation has changed. Only the shard thread
 * writes; any thread may read.
 */
import { assert } from '../../../base/assert.ts'
import { equalBytes, noBytes } from '../../../base/bytes.ts'
import { StorageLimits } from '../../../config.ts'
import { bucketIdAt, keyBytesAt, keyStartAt } from '../record.ts'

/** The shared memory of one arena; can be posted to any thread. */
export type ArenaMemory = {
  readonly segmentBytes: number
  readonly segments: number
  readonly slabs: readonly SharedArrayBuffer[]
  /** One i32 per segment. */
  readonly generations: SharedArrayBuffer
}

/** The key of a record, in place: `u8[start, end)`. */
type RecordKey = { bucketId: number; u8: Uint8Array; start: number; end: number }

export const wordsPerSlabBits = 28
export const slabWordMask = (1 << wordsPerSlabBits) - 1

/** Returns the byte at which an address lies in its slab. */
export const offsetInSlab = (address: number): number => (address & slabWordMask) << 2
export const addressAfter = (address: number, bytes: number): number => address + (bytes >>> 2)

/** Reserves `segments` segments of `segmentBytes` bytes, a power of two from 4 KiB to 1 GiB. */
export function createArenaMemory(segmentBytes: number, segments: number): ArenaMemory {
  assert(segmentBytes >= 4096 && segmentBytes <= StorageLimits.slabBytesMax, 'A segment must have 4 KiB to 1 GiB')
  assert((segmentBytes & (segmentBytes - 1)) === 0, 'The size of a segment must be a power of two')
  assert(segments * segmentBytes <= StorageLimits.arenaBytesMax, 'An arena must have at most 16 GiB')
  const slabs = createSlabs(segments * segmentBytes)
  return { segmentBytes, segments, slabs, generations: new SharedArrayBuffer(4 * segments) }
}

/** Reserves `bytes` of shared memory, in buffers of at most `StorageLimits.slabBytesMax`. */
export function createSlabs(bytes: number): SharedArrayBuffer[] {
  const slab = (first: number) => new SharedArrayBuffer(Math.min(StorageLimits.slabBytesMax, bytes - first))
  return Array.from({ length: Math.ceil(bytes / StorageLimits.slabBytesMax) }, (_, index) =>
    slab(index * StorageLimits.slabBytesMax),
  )
}

/** Views of an arena for one thread. */
export class Arena {
  readonly segmentBytes: number
  readonly segments: number
  readonly u8: readonly Uint8Array[]
  readonly i32: readonly Int32Array[]
  readonly generations: Int32Array
  /** Segment of an address: `(slab << segmentsPerSlabBits) | (word >>> segmentWordBits)`. */
  readonly segmentWordBits: number
  readonly segmentsPerSlabBits: number
  readonly #key: RecordKey = { bucketId: 0, u8: noBytes, start: 0, end: 0 }

  constructor(memory: ArenaMemory) {
    this.segmentBytes = memory.segmentBytes
    this.segments = memory.segments
    this.u8 = memory.slabs.map((slab) => new Uint8Array(slab))
    this.i32 = memory.slabs.map((slab) => new Int32Array(slab))
    this.generations = new Int32Array(memory.generations)
    this.segmentWordBits = Math.log2(memory.segmentBytes) - 2
    this.segmentsPerSlabBits = wordsPerSlabBits - this.segmentWordBits
  }

  /** Returns the slab that holds a segment. */
  slabOfSegment(segment: number): number {
    return segment >>> this.segmentsPerSlabBits
  }

  /** Returns the offset of a segment's first byte within its slab. */
  startOfSegment(segment: number): number {
    return (segment & ((1 << this.segmentsPerSlabBits) - 1)) * this.segmentBytes
  }

  /** Returns the address of byte `offset` (a multiple of 4) of a segment. */
  address(segment: number, offset: number): number {
    return ((this.slabOfSegment(segment) << wordsPerSlabBits) | ((this.startOfSegment(segment) + offset) >>> 2)) >>> 0
  }

  segmentOfAddress(address: number): number {
    return (
      ((address >>> wordsPerSlabBits) << this.segmentsPerSlabBits) | ((address & slabWordMask) >>> this.segmentWordBits)
    )
  }

  /** Returns the slab that contains an address. */
  u8Of(address: number): Uint8Array {
    return this.u8[address >>> wordsPerSlabBits]!
  }

  i32Of(address: number): Int32Array {
    return this.i32[address >>> wordsPerSlabBits]!
  }

  /** Returns the key of the record at `address`. The next call reuses the result, so destructure it. */
  keyAt(address: number): Readonly<RecordKey> {
    const slab = address >>> wordsPerSlabBits
    const at = (address & slabWordMask) << 2
    const key = this.#key
    key.bucketId = bucketIdAt(this.i32[slab]!, at)
    key.u8 = this.u8[slab]!
    key.start = keyStartAt(at)
    key.end = key.start + keyBytesAt(key.u8, at)
    return key
  }

  /** Whether the record at `address` has this key. */
  hasKey(address: number, bucketId: number, key: Uint8Array, keyStart: number, keyBytes: number): boolean {
    const slab = address >>> wordsPerSlabBits
    const at = (address & slabWordMask) << 2
    const u8 = this.u8[slab]!
    if (bucketIdAt(this.i32[slab]!, at) !== bucketId || keyBytesAt(u8, at) !== keyBytes) return false
    return equalBytes(u8, keyStartAt(at), key, keyStart, keyBytes)
  }

  /** Makes readers discard what they copied from a segment. Call it before overwriting the segment. */
  invalidateSegment(segment: number): void {
    Atomics.add(this.generations, segment, 1)
  }
}
