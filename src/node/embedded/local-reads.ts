/**
 * Synchronous reads on the calling thread, for R=1 when this node holds the key. They use no
 * promise, no frame and no other thread. The fast path copies the value of a plain record straight
 * to its destination. Siblings, expiry, tombstones, Redis collections and merging values go through
 * the version set.
 */

import { wordViewOf } from '../../base/bytes.ts'
import { SunwiseError } from '../../base/errors.ts'
import { type HashSeed, KeyHash } from '../../base/hashing/key-hash.ts'
import { mergedVersions } from '../../buckets/merging/values.ts'
import { throwSiblings } from '../../client/api/results.ts'
import { ReadResult } from '../../engine/storage/memory/memtable-reader.ts'
import { decodeRecord } from '../../engine/storage/record.ts'
import type { KeyReader } from '../../engine/storage/shard-reader.ts'
import type { ResolvedBucket } from '../../model/requests.ts'
import { partitionOfSlot, shardOfPartition, slotOfKey } from '../../model/slots.ts'
import { withoutIndex } from '../../model/versions/collection-format.ts'
import { mergingContentType } from '../../model/versions/content-types.ts'
import { returnedVersions } from '../../model/versions/version-set.ts'

export type ReadBucket = Pick<ResolvedBucket, 'id' | 'conflict'>

export type LocalReadsOptions = {
  readonly shards: number
  readonly readerOf: (shard: number) => KeyReader
  readonly hashSeed: HashSeed
  readonly epochMs: () => number
  /** Blocks the calling thread for about a millisecond, while a writer keeps changing the key. */
  readonly pause: () => void
}

/** Values up to this size share a slab, so that returning one allocates only a view. */
const slabValueBytesMax = 4096
const slabBytes = 64 * 1024
/**
 * A read repeats while a writer changes its key. After this many rounds, the thread pauses before
 * each further one, because the writer may be waiting for a CPU.
 */
const spinningRoundsMax = 100
/** Number of pauses before the read fails. */
const pausesMax = 2_000

/** One object for all reads: callers expect this error, and a stack trace is expensive. */
const notResident = new SunwiseError(
  'NOT_RESIDENT',
  'This thread cannot read the key without waiting; use the asynchronous read',
)

export class LocalReads {
  readonly #options: LocalReadsOptions
  readonly #hash: KeyHash
  #slab = new Uint8Array(slabBytes)
  #slabWords = new Int32Array(this.#slab.buffer)
  #slabNext = 0
  #record = new Int32Array(16 * 1024)
  #recordBytes = new Uint8Array(this.#record.buffer)
  /** The caller's buffer of the last `getInto`, and a view of its words. Callers often reuse it. */
  #into: Uint8Array | undefined
  #intoWords: Int32Array | undefined
  #partition = 0
  #reader: KeyReader | undefined

  constructor(options: LocalReadsOptions) {
    this.#options = options
    this.#hash = new KeyHash(options.hashSeed)
  }

  /**
   * Returns the value of a key as fresh bytes, or undefined if it has none. The key is the first
   * `keyBytes` bytes of `key`.
   *
   * @throws SHARD_UNAVAILABLE while the shard recovers; OVERLOADED if a writer changes the key all
   * the time; NOT_RESIDENT if only the shard thread can read the key; HAS_SIBLINGS.
   */
  get(bucket: ReadBucket, key: Uint8Array, keyBytes: number): Uint8Array | undefined {
    const bucketId = bucket.id
    this.#locate(bucketId, key, keyBytes)
    for (let round = 0; ; round++) {
      this.#waitFor(round)
      const at = this.#slabNext
      const result = this.#reader!.readValue(
        this.#partition,
        this.#hash.low,
        bucketId,
        key,
        0,
        keyBytes,
        this.#slab,
        this.#slabWords,
        at,
      )
      if (result >= 0) {
        this.#slabNext = (at + result + 7) & ~7
        return new Uint8Array(this.#slab.buffer, at, result)
      }
      if (result === ReadResult.absent) return undefined
      if (result === ReadResult.special) return this.#getSpecial(bucket, key, keyBytes)
      if (result === ReadResult.tooSmall) {
        const needed = this.#reader!.neededBytes
        if (needed > slabValueBytesMax) {
          const value = this.#getLarge(bucketId, key, keyBytes, needed)
          if (value !== undefined) return value
        } else {
          this.#slab = new Uint8Array(slabBytes)
          this.#slabWords = new Int32Array(this.#slab.buffer)
          this.#slabNext = 0
        }
      } else if (result === ReadResult.unavailable) {
        throw new SunwiseError('SHARD_UNAVAILABLE', 'The shard that owns the key is recovering; try again')
      } else if (result === ReadResult.notResident) throw notResident
    }
  }

  /**
   * Copies the value of a key into `into` and returns its length. Returns -1 if the key has no
   * value, and `-2 - length` if `into` is too small for `length` bytes.
   *
   * @throws SHARD_UNAVAILABLE, OVERLOADED, NOT_RESIDENT, HAS_SIBLINGS as `get`.
   */
  getInto(bucket: ReadBucket, key: Uint8Array, keyBytes: number, into: Uint8Array): number {
    const bucketId = bucket.id
    this.#locate(bucketId, key, keyBytes)
    if (into !== this.#into) {
      this.#into = into
      const isAligned = (into.byteOffset & 3) === 0
      this.#intoWords = isAligned ? wordViewOf(into) : undefined
    }
    const result = this.#reader!.readValue(
      this.#partition,
      this.#hash.low,
      bucketId,
      key,
      0,
      keyBytes,
      into,
      this.#intoWords,
      0,
    )
    if (result >= 0 || result === ReadResult.absent) return result
    if (result === ReadResult.tooSmall) return -2 - this.#reader!.neededBytes
    const value = this.get(bucket, key, keyBytes)
    if (value === undefined) return -1
    if (value.length > into.length) return -2 - value.length
    into.set(value)
    return value.length
  }

  #locate(bucketId: number, key: Uint8Array, keyBytes: number): void {
    this.#partition = partitionOfSlot(slotOfKey(key, 0, keyBytes))
    this.#reader = this.#options.readerOf(shardOfPartition(this.#partition, this.#options.shards))
    this.#hash.update(bucketId, key, 0, keyBytes)
  }

  /** Call this before each round of a read. */
  #waitFor(round: number): void {
    if (round < spinningRoundsMax) return
    if (round >= spinningRoundsMax + pausesMax) {
      throw new SunwiseError('OVERLOADED', 'The key changes faster than it can be read here; try again')
    }
    this.#options.pause()
  }

  #getLarge(bucketId: number, key: Uint8Array, keyBytes: number, neededBytes: number): Uint8Array | undefined {
    const words = new Int32Array(Math.ceil(neededBytes / 4))
    const bytes = new Uint8Array(words.buffer)
    const reader = this.#reader!
    const result = reader.readValue(this.#partition, this.#hash.low, bucketId, key, 0, keyBytes, bytes, words, 0)
    return result >= 0 ? bytes.subarray(0, result) : undefined
  }

  /** Reads a key that is not a plain value, such as one with siblings, by decoding its record. */
  #getSpecial(bucket: ReadBucket, key: Uint8Array, keyBytes: number): Uint8Array | undefined {
    const reader = this.#reader!
    for (let round = 0; ; round++) {
      this.#waitFor(round)
      const result = reader.readRecord(this.#partition, this.#hash.low, bucket.id, key, 0, keyBytes, this.#record)
      if (result > 0) {
        const set = decodeRecord(this.#recordBytes, this.#record, 0)
        if (set.versions.some(({ contentType }) => contentType === mergingContentType))
          return mergedVersions(set, this.#options.epochMs())?.[0]?.value
        const values = returnedVersions(set, this.#options.epochMs(), reader.actors, bucket.conflict === 'lww')
        if (values.length > 1) throwSiblings(key.subarray(0, keyBytes), values.length)
        return values[0] && withoutIndex(values[0].contentType, values[0].value)
      }
      if (result === ReadResult.absent) return undefined
      if (result === ReadResult.tooSmall) {
        this.#record = new Int32Array(Math.ceil((reader.neededBytes * 1.25) / 4))
        this.#recordBytes = new Uint8Array(this.#record.buffer)
      } else if (result === ReadResult.unavailable) {
        throw new SunwiseError('SHARD_UNAVAILABLE', 'The shard that owns the key is recovering; try again')
      } else if (result === ReadResult.notResident) throw notResident
    }
  }
}
