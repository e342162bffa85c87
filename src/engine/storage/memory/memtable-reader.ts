/**
 * Lock-free reads of a shard's memory from any thread. A read hashes the key, probes the index,
 * copies the record, and checks the version counters again (see hash-index.ts for their meaning).
 * The copy is valid only if four counters are the same as before the probe: the shard's view
 * version, the partition's structure version, the home bucket's version, and the generation of the
 * record's segment. After eight failed tries the caller must query the shard thread.
 *
 * Memory order. A call of `Atomics` costs as much as ten plain loads, so a read makes only two. The
 * first loads the generation before the record is read. The second starts the final check after the
 * copy. The compiler moves no load across either call: values loaded before the first one are used
 * in a branch or stored in a field at once. x86 processors keep loads in order. On others
 * (`weakOrder`), every counter is read with `Atomics.load`. The final check there uses
 * read-modify-write operations, because a plain load may be delayed past an acquire.
 */

import { copyBytes, copyWords } from '../../../base/bytes.ts'
import { hasStoredForm } from '../../../model/versions/collection-format.ts'
import type { ActorTable } from '../../../model/versions/version-set.ts'
import {
  flagsAtWord,
  hasBucketAndKeyBytes,
  plainValueWord,
  RecordFlag,
  recordHeaderBytes,
  typeCodeAtWord,
  valuePadding,
} from '../record.ts'
import { ControlWord, isFull, type ShardMemory, ShardState } from '../shard-memory.ts'
import { Arena, slabWordMask, wordsPerSlabBits } from './arena.ts'
import { bucketsPerChunk, chunkSlabBits, chunkSlabMask, chunkWords, depthBits, entriesPerBucket } from './hash-index.ts'

/** Negative results of a read. Other results are lengths in bytes. */
export const ReadResult = {
  /** There is no such record in memory. */
  absent: -1,
  /** The record changed during all eight tries. Query the shard thread. */
  contended: -2,
  /** The shard is recovering or down. */
  unavailable: -3,
  /** Only from `readValue`: the record is not one plain live value. Use `readRecord`. */
  special: -4,
  /** The target is too small. `neededBytes` is the required size. */
  tooSmall: -5,
  /** The read would block on a slow disk. Query the shard thread, which reads without blocking. */
  notResident: -6,
} as const

const triesMax = 8

/** The value of `weakOrder` that is correct on every processor, but slower on x86. */
export const assumeWeakOrder = true

/**
 * Whether a record has one live version without expiry or whole stamp, whose value a client gets as
 * it is stored.
 */
export function isPlainValue(flags: number, typeCode: number): boolean {
  const form = flags & (RecordFlag.simple | RecordFlag.tombstone | RecordFlag.expiry | RecordFlag.stamp)
  return form === RecordFlag.simple && !hasStoredForm(typeCode)
}

/** One thread's view of one shard. It is replaced when the shard's memory is. */
export class MemtableReader {
  readonly #control: Int32Array
  readonly #positions: Float64Array
  readonly #partitions: Int32Array
  readonly #directories: Int32Array
  readonly #chunks: readonly Int32Array[]
  readonly #arena: Arena
  /** Ids of the actors that records name by index. */
  readonly actors: ActorTable
  readonly #weakOrder: boolean

  /** Required size after a `tooSmall` result, in bytes. */
  neededBytes = 0
  /** Number of retries, for statistics. */
  retries = 0

  // Version counters and position from the last probe.
  #bucketView: Int32Array
  #bucketWord = 0
  #bucketVersion = 0
  #structureVersion = 0
  #viewVersion = 0
  #segment = 0
  #generation = 0
  #recordWord = 0
  #recordBytes = 0

  constructor(memory: ShardMemory, weakOrder: boolean) {
    this.#control = new Int32Array(memory.control)
    this.#positions = new Float64Array(memory.control)
    this.#partitions = new Int32Array(memory.index.partitions)
    this.#directories = new Int32Array(memory.index.directories)
    this.#chunks = memory.index.chunks.map((slab) => new Int32Array(slab))
    this.#arena = new Arena(memory.arena)
    // An actor is written before the records that name it, so plain loads are enough.
    const actors = new Int32Array(memory.actors)
    this.actors = { lowOf: (index) => actors[index * 2]! >>> 0, highOf: (index) => actors[index * 2 + 1]! >>> 0 }
    this.#weakOrder = weakOrder
    this.#bucketView = this.#partitions
  }

  get isUp(): boolean {
    return Atomics.load(this.#control, ControlWord.state) === ShardState.up
  }

  get isFull(): boolean {
    return isFull(this.#control)
  }

  /** Whether the result of a read may not be on stable storage yet. Query after the read. */
  get mayHoldUnsynced(): boolean {
    return this.#load(this.#control, ControlWord.mayHoldUnsynced) !== 0
  }

  /** Log position at which the shard's recovery ended. Valid while the shard is up. */
  get recoveredPosition(): number {
    return this.#positions[ControlWord.recoveredPosition / 2]!
  }

  /** Log position up to which records are on stable storage. It is set before they are published. */
  get syncedPosition(): number {
    return this.#positions[ControlWord.syncedPosition / 2]!
  }

  /** See `ControlWord.publishVersion`. */
  get publishVersion(): number {
    return Atomics.load(this.#control, ControlWord.publishVersion)
  }

  /** Changes soon after a tombstone or an expiring record was written. */
  get transientAdded(): number {
    return this.#control[ControlWord.transientAdded]!
  }

  /**
   * Copies the whole record of a key to the start of `i32`. Returns its size in bytes, `absent`,
   * `contended`, `unavailable` or `tooSmall`. After `tooSmall`, `i32` has the start of the record.
   */
  readRecord(
    partition: number,
    hash: number,
    bucketId: number,
    key: Uint8Array,
    keyStart: number,
    keyBytes: number,
    i32: Int32Array,
  ): number {
    for (let tries = 0; tries < triesMax; tries++) {
      const slab = this.#probe(partition, hash, bucketId, key, keyStart, keyBytes)
      if (slab >= 0) {
        const bytes = this.#recordBytes
        const fits = bytes <= i32.length << 2
        copyWords(this.#arena.i32[slab]!, this.#recordWord, i32, 0, fits ? bytes >>> 2 : i32.length)
        if (this.#isUnchanged(partition)) {
          if (fits) return bytes
          this.neededBytes = bytes
          return ReadResult.tooSmall
        }
      } else if (slab === ReadResult.unavailable) {
        return slab
      } else if (slab === ReadResult.absent && this.#isUnchanged(partition)) {
        return ReadResult.absent
      }
      this.retries++
    }
    return ReadResult.contended
  }

  /**
   * Copies only the value to `u8[at...]`: the fast path for a single live version without expiry or
   * whole stamp. Returns its length, or `special` for any other record and for a Redis collection.
   */
  readValue(
    partition: number,
    hash: number,
    bucketId: number,
    key: Uint8Array,
    keyStart: number,
    keyBytes: number,
    u8: Uint8Array,
    i32: Int32Array | undefined,
    at: number,
  ): number {
    for (let tries = 0; tries < triesMax; tries++) {
      const slab = this.#probe(partition, hash, bucketId, key, keyStart, keyBytes)
      if (slab >= 0) {
        const result = this.#copyPlainValue(slab, keyBytes, u8, i32, at)
        if (this.#isUnchanged(partition)) return result
      } else if (slab === ReadResult.unavailable) {
        return slab
      } else if (slab === ReadResult.absent && this.#isUnchanged(partition)) {
        return ReadResult.absent
      }
      this.retries++
    }
    return ReadResult.contended
  }

  /**
   * Copies the value of the record that the probe has found, and returns its length or a
   * ReadResult. The shard may overwrite the record meanwhile, so call `#isUnchanged` afterwards.
   */
  #copyPlainValue(slab: number, keyBytes: number, u8: Uint8Array, i32: Int32Array | undefined, at: number): number {
    const source = this.#arena.i32[slab]!
    const word = this.#recordWord
    const flags = flagsAtWord(source, word)
    if (!isPlainValue(flags, typeCodeAtWord(source, word))) return ReadResult.special
    const from = plainValueWord(source, word, keyBytes)
    const words = word + (this.#recordBytes >>> 2) - from
    if (words < 0) return ReadResult.contended
    const bytes = (words << 2) - valuePadding(flags)
    if (bytes > u8.length - at) {
      this.neededBytes = bytes
      return ReadResult.tooSmall
    }
    if (i32 !== undefined && (at & 3) === 0 && (words << 2) + at <= u8.length)
      copyWords(source, from, i32, at >>> 2, words)
    else copyBytes(this.#arena.u8[slab]!, from << 2, u8, at, bytes)
    return bytes
  }

  /** Whether memory has a record of a key. False if the record keeps changing. */
  has(partition: number, hash: number, bucketId: number, key: Uint8Array, keyStart: number, keyBytes: number): boolean {
    for (let tries = 0; tries < triesMax; tries++) {
      const slab = this.#probe(partition, hash, bucketId, key, keyStart, keyBytes)
      if (slab === ReadResult.unavailable) return false
      if (slab !== ReadResult.contended && this.#isUnchanged(partition)) return slab >= 0
      this.retries++
    }
    return false
  }

  /**
   * Reads all version counters, then looks for the key. Returns the slab of its record and sets the
   * position fields, or returns a ReadResult.
   */
  #probe(
    partition: number,
    hash: number,
    bucketId: number,
    key: Uint8Array,
    keyStart: number,
    keyBytes: number,
  ): number {
    this.#viewVersion = this.#load(this.#control, ControlWord.viewVersion)
    if (this.#load(this.#control, ControlWord.state) !== ShardState.up) return ReadResult.unavailable
    this.#structureVersion = this.#load(this.#partitions, partition * 4)
    const packed = this.#load(this.#partitions, partition * 4 + 1)
    this.#segment = -1
    if (packed === 0) {
      this.#bucketView = this.#partitions
      this.#bucketWord = partition * 4
      this.#bucketVersion = this.#structureVersion
      return ReadResult.absent
    }
    const depth = packed & ((1 << depthBits) - 1)
    const chunk = this.#load(this.#directories, (packed >>> depthBits) + (depth === 0 ? 0 : hash >>> (32 - depth)))
    const view = this.#chunks[chunk >>> chunkSlabBits]
    if (view === undefined) return ReadResult.contended
    const base = (chunk & chunkSlabMask) * chunkWords
    const home = hash & (bucketsPerChunk - 1)
    const homeWord = base + home * 16
    this.#bucketView = view
    this.#bucketWord = homeWord
    this.#bucketVersion = this.#load(view, homeWord)
    if (this.#bucketVersion & 1) return ReadResult.contended
    const reach = view[homeWord + 1]!
    const tag = hash | 0
    for (let distance = 0; distance <= reach; distance++) {
      const bucket = base + ((home + distance) & (bucketsPerChunk - 1)) * 16
      for (let entry = bucket + 2; entry < bucket + 2 + entriesPerBucket; entry++) {
        if (view[entry] !== tag) continue
        const address = this.#load(view, entry + 7) >>> 0
        if (address === 0) continue
        const found = this.#matches(view, entry + 7, address, bucketId, key, keyStart, keyBytes)
        if (found !== ReadResult.absent) return found
      }
    }
    return ReadResult.absent
  }

  /**
   * Compares the key of the record at `address`, which `view[entryWord]` held. Reads the entry
   * again after the generation. If the entry still has this address, the segment was in use when
   * its generation was read: the writer changes the entry before it recycles the segment, without
   * changing the bucket's version. Checks the record's length against the end of the segment before
   * anything is copied.
   */
  #matches(
    view: Int32Array,
    entryWord: number,
    address: number,
    bucketId: number,
    key: Uint8Array,
    keyStart: number,
    keyBytes: number,
  ): number {
    const arena = this.#arena
    const slab = address >>> wordsPerSlabBits
    const word = address & slabWordMask
    const segment = (slab << arena.segmentsPerSlabBits) | (word >>> arena.segmentWordBits)
    const generation = Atomics.load(arena.generations, segment)
    if (this.#load(view, entryWord) !== (address | 0)) return ReadResult.contended
    const i32 = arena.i32[slab]!
    const recordBytes = i32[word]! >>> 0
    const segmentWordMask = (1 << arena.segmentWordBits) - 1
    const bytesLeft = arena.segmentBytes - ((word & segmentWordMask) << 2)
    if (!hasBucketAndKeyBytes(i32, word, bucketId, keyBytes)) return this.#otherKey(segment, generation)
    if (recordBytes > bytesLeft || recordBytes < recordHeaderBytes + keyBytes || (recordBytes & 3) !== 0) {
      return ReadResult.contended
    }
    let at = keyStart
    let keyWord = word + recordHeaderBytes / 4
    const wholeEnd = keyStart + (keyBytes & ~3)
    for (; at < wholeEnd; at += 4, keyWord++) {
      const wanted = key[at]! | (key[at + 1]! << 8) | (key[at + 2]! << 16) | (key[at + 3]! << 24)
      if (i32[keyWord] !== wanted) return this.#otherKey(segment, generation)
    }
    if (at < keyStart + keyBytes) {
      let wanted = key[at]!
      if (at + 1 < keyStart + keyBytes) wanted |= key[at + 1]! << 8
      if (at + 2 < keyStart + keyBytes) wanted |= key[at + 2]! << 16
      if (i32[keyWord] !== wanted) return this.#otherKey(segment, generation)
    }
    this.#segment = segment
    this.#generation = generation
    this.#recordWord = word
    this.#recordBytes = recordBytes
    return slab
  }

  /** Handles a key mismatch. It is reliable only if the segment was not recycled meanwhile. */
  #otherKey(segment: number, generation: number): number {
    return Atomics.load(this.#arena.generations, segment) === generation ? ReadResult.absent : ReadResult.contended
  }

  /**
   * Whether all version counters are the same as in the probe. What was read since is then
   * consistent, and was current at some moment.
   */
  #isUnchanged(partition: number): boolean {
    if (this.#weakOrder) {
      if (this.#segment >= 0 && Atomics.add(this.#arena.generations, this.#segment, 0) !== this.#generation)
        return false
      return (
        Atomics.add(this.#bucketView, this.#bucketWord, 0) === this.#bucketVersion &&
        Atomics.add(this.#partitions, partition * 4, 0) === this.#structureVersion &&
        Atomics.load(this.#control, ControlWord.viewVersion) === this.#viewVersion
      )
    }
    // The `Atomics` call must come first, so that the plain loads after it see the state after the
    // copy.
    if (this.#segment < 0) {
      if (Atomics.load(this.#bucketView, this.#bucketWord) !== this.#bucketVersion) return false
    } else {
      if (Atomics.load(this.#arena.generations, this.#segment) !== this.#generation) return false
      if (this.#bucketView[this.#bucketWord] !== this.#bucketVersion) return false
    }
    return (
      this.#partitions[partition * 4] === this.#structureVersion &&
      this.#control[ControlWord.viewVersion] === this.#viewVersion
    )
  }

  /** Loads a word in program order: see the file header. */
  #load(view: Int32Array, word: number): number {
    return this.#weakOrder ? Atomics.load(view, word) : view[word]!
  }
}
