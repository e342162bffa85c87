/**
 * Records that wait for publication. They are in memory, and soon in the log, but not in the index
 * yet. Readers do not see them, but the shard thread finds them when it writes the same key again.
 * They are stored in a ring buffer by ordinal. A hash table over it chains the records of each
 * bucket, newest first.
 *
 *   ordinals:   published <= staged records < end
 *
 * A staged record may replace a record in a table. Hash trees must subtract that one when the new
 * one is published. It waits in a queue until then, without its values.
 */
import { assert } from '../../../base/assert.ts'
import { StorageLimits } from '../../../config.ts'
import { FoundRecord } from '../found-record.ts'
import { copyWithoutValues } from '../record.ts'
import type { Arena } from './arena.ts'

/** Records that can be staged before they are visible. At the limit, the shard stops reading its ring buffers. */
const stagedRecordsMax = 1 << 15

const slotsMax = stagedRecordsMax
const buckets = 1 << 15
/** Entries kept as a reserve: see `isNearlyFull`. */
const slotsKept = 1024
/** Size of the queue of replaced table records at which new commands must wait. */
const hiddenWordsMax = StorageLimits.openGroupBytesMax / 4

/** Position of an index entry, as the last search found it. */
export type IndexPosition = { readonly foundSlab: number; readonly foundWord: number }

export class StagedRecords {
  readonly #arena: Arena
  readonly #address = new Uint32Array(slotsMax)
  readonly #hash = new Int32Array(slotsMax)
  readonly #next = new Float64Array(slotsMax)
  /** 1: the record is a copy of one that the store already has. */
  readonly #isCopy = new Uint8Array(slotsMax)
  /** The index entry that the record replaces: its position, and the address it had. 0: none. */
  readonly #slab = new Uint8Array(slotsMax)
  readonly #word = new Uint32Array(slotsMax)
  readonly #old = new Uint32Array(slotsMax)
  /** Words that the record has in the queue `#hidden`. 0: it replaces no table record. */
  readonly #hiddenWords = new Int32Array(slotsMax)
  #hidden = new Int32Array(0)
  #hiddenBytes = new Uint8Array(0)
  #hiddenStart = 0
  #hiddenEnd = 0
  readonly #replaced = new FoundRecord()
  /** Ordinal of the newest record in each bucket. -1: none. */
  readonly #heads = new Float64Array(buckets).fill(-1)
  /** Ordinal of the next record. */
  end = 0
  /** Ordinals below this are published. */
  published = 0

  constructor(arena: Arena) {
    this.#arena = arena
  }

  /** Whether only the reserve is left. New commands, expiry and the recycler must then wait. */
  get isNearlyFull(): boolean {
    return this.end - this.published >= slotsMax - slotsKept || this.#hiddenEnd - this.#hiddenStart >= hiddenWordsMax
  }

  /** Returns the address of the newest staged record of a key. 0: none. */
  find(hash: number, bucketId: number, key: Uint8Array, keyStart: number, keyBytes: number): number {
    for (let ordinal = this.#heads[hash & (buckets - 1)]!; ordinal >= this.published; ) {
      const at = ordinal % slotsMax
      const address = this.#address[at]!
      if (this.#hash[at] === (hash | 0) && this.#arena.hasKey(address, bucketId, key, keyStart, keyBytes))
        return address
      ordinal = this.#next[at]!
    }
    return 0
  }

  /** Adds a record that replaces `old`, and returns its ordinal. `position` is a guess where the index has `old`. */
  add(address: number, hash: number, old: FoundRecord, position: IndexPosition): number {
    assert(this.end - this.published < slotsMax, 'The staged table must have space')
    const ordinal = this.end++
    const at = ordinal % slotsMax
    const bucket = hash & (buckets - 1)
    this.#address[at] = address
    this.#hash[at] = hash
    this.#isCopy[at] = 0
    this.#old[at] = old.isIndexed ? old.address : 0
    this.#hiddenWords[at] = old.isInTable ? this.#hide(old) : 0
    this.#slab[at] = position.foundSlab
    this.#word[at] = position.foundWord
    this.#next[at] = this.#heads[bucket]!
    this.#heads[bucket] = ordinal
    return ordinal
  }

  /** Like `add`, for an exact copy of `old`. */
  addCopy(address: number, hash: number, old: FoundRecord, position: IndexPosition): void {
    this.#isCopy[this.add(address, hash, old, position) % slotsMax] = 1
  }

  /** Appends a table record to the queue, and returns its words there. */
  #hide({ u8, i32, at }: FoundRecord): number {
    const words = copyWithoutValues(u8, i32, at)
    if (this.#hiddenEnd + words > this.#hidden.length) {
      const used = this.#hidden.subarray(this.#hiddenStart, this.#hiddenEnd)
      if (2 * (used.length + words) > this.#hidden.length) {
        this.#hidden = new Int32Array(Math.max(4096, 3 * (used.length + words)))
        this.#hiddenBytes = new Uint8Array(this.#hidden.buffer)
      }
      this.#hidden.set(used)
      this.#hiddenStart = 0
      this.#hiddenEnd = used.length
    }
    this.#hiddenEnd += copyWithoutValues(u8, i32, at, this.#hidden, this.#hiddenEnd)
    return words
  }

  /**
   * Returns the published record that the oldest staged one replaces, in memory or in a table. Call
   * it before `leave`. The result is valid until the next call or `add`.
   */
  replacedBy(ordinal: number): FoundRecord {
    const replaced = this.#replaced
    if (this.#hiddenWords[ordinal % slotsMax] === 0) replaced.inArena(this.#arena, this.oldOf(ordinal))
    else replaced.inBuffer(this.#hiddenBytes, this.#hidden, this.#hiddenStart << 2)
    return replaced
  }

  addressOf(ordinal: number): number {
    return this.#address[ordinal % slotsMax]!
  }

  hashOf(ordinal: number): number {
    return this.#hash[ordinal % slotsMax]!
  }

  isCopy(ordinal: number): boolean {
    return this.#isCopy[ordinal % slotsMax] === 1
  }

  /** Returns the address that the index had for the key. 0: none. */
  oldOf(ordinal: number): number {
    return this.#old[ordinal % slotsMax]!
  }

  slabOf(ordinal: number): number {
    return this.#slab[ordinal % slotsMax]!
  }

  wordOf(ordinal: number): number {
    return this.#word[ordinal % slotsMax]!
  }

  /** Whether a staged record is in a segment that is marked with 1. */
  isAnyIn(segments: Uint8Array): boolean {
    for (let ordinal = this.published; ordinal < this.end; ordinal++) {
      if (segments[this.#arena.segmentOfAddress(this.addressOf(ordinal))] === 1) return true
    }
    return false
  }

  /** Removes the oldest record from the hash table, because it is being published. */
  leave(ordinal: number): void {
    this.#hiddenStart += this.#hiddenWords[ordinal % slotsMax]!
    const bucket = this.hashOf(ordinal) & (buckets - 1)
    if (this.#heads[bucket] === ordinal) {
      this.#heads[bucket] = -1
      return
    }
    // The oldest record is the last of its chain.
    for (let link = this.#heads[bucket]!; link >= 0; ) {
      const at = link % slotsMax
      if (this.#next[at] === ordinal) {
        this.#next[at] = -1
        return
      }
      link = this.#next[at]!
    }
  }

  /** Removes the records from `from` on. */
  forget(from: number): void {
    for (let ordinal = this.end - 1; ordinal >= from; ordinal--) {
      const at = ordinal % slotsMax
      this.#heads[this.#hash[at]! & (buckets - 1)] = this.#next[at]!
      this.#hiddenEnd -= this.#hiddenWords[at]!
    }
    this.end = from
  }
}
