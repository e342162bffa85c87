/**
 * A Bloom filter of the prefixes of the keys in memory. For the key `user:42:cart`, the **delimited**
 * filter has `user:` and `user:42:`, as the filter of a table does
 * (engine/storage/tables/format/range-filter.ts). So a list of `user:43:` skips a partition with one
 * probe, and needs no key order for it. A filter of the length 7 has `user:42` instead.
 *
 * A prefix sets a few bits of one word, and its words for adjacent partitions are adjacent. A list
 * therefore hashes its prefix once, and reads 4 KiB in sequence for all partitions.
 *
 * A partition is included when a list first visits it. From then on, sorted-keys-cache.ts must
 * report each of its new keys with `add`. Keys that leave memory stay in the filter. A filter that
 * is too small or too full rules out fewer partitions, but never one that has a match.
 */
import { KeyHash } from '../../base/hashing/key-hash.ts'
import { Limits } from '../../config.ts'
import type { Arena } from '../storage/memory/arena.ts'
import type { HashIndex } from '../storage/memory/hash-index.ts'
import { filterLineBytes, filterLines, filterSeed } from '../storage/tables/format/bloom-filter.ts'
import { afterDelimiter, delimitersMax } from '../storage/tables/format/range-filter.ts'

/** Most keys add one prefix that is new to their partition, and none adds more than three. */
const bitsPerKey = 16
const bitsPerPrefix = 5
/** Keeps the filter of an almost empty shard from filling up at once, and gives each partition a word. */
const keysMin = 2 * Limits.partitions

/** The `prefixBytes` of the delimited filter. */
export const delimited = 0

/** Returns the length of the longest start of a prefix that the delimited filter has, or 0. */
export function delimitedBytesOf(prefix: Uint8Array): number {
  let bytes = 0
  for (let count = 0; count < delimitersMax; count++) bytes = afterDelimiter(prefix, bytes, prefix.length) || bytes
  return bytes
}

export class PrefixFilter {
  /** Length of its prefixes, or `delimited`. */
  readonly prefixBytes: number
  /** When a list has last used it. */
  usedMs = 0
  readonly #arena: Arena
  readonly #index: HashIndex
  readonly #words: Int32Array
  readonly #isIncluded = new Uint8Array(Limits.partitions)
  readonly #hash = new KeyHash(filterSeed)
  #keysLeft: number
  /** The word of the selected prefix for partition 0, and its bits. */
  #selectedWord = 0
  #selectedBits = 0

  /** Creates a filter for twice the keys that memory has now. */
  constructor(arena: Arena, index: HashIndex, bytesMax: number, prefixBytes = delimited) {
    this.prefixBytes = prefixBytes
    this.#arena = arena
    this.#index = index
    this.#keysLeft = Math.max(keysMin, 2 * index.entries)
    const linesMax = Math.max(1, Math.floor(bytesMax / filterLineBytes))
    const lines = Math.min(filterLines(this.#keysLeft, bitsPerKey), linesMax)
    this.#words = new Int32Array((lines * filterLineBytes) / 4)
  }

  get bytes(): number {
    return this.#words.byteLength
  }

  /** Whether the filter has more keys than it was made for. A new one would rule out more. */
  get isFull(): boolean {
    return this.#keysLeft < 0
  }

  /** Adds all keys of a partition that is not included yet. Returns the number of keys visited. */
  include(partition: number): number {
    return this.#isIncluded[partition] === 1 ? 0 : this.#addAll(partition)
  }

  #addAll(partition: number): number {
    this.#isIncluded[partition] = 1
    for (let position = 0; position < this.#index.directorySize(partition); )
      position = this.#index.visitChunk(partition, position, (address) => this.add(partition, address))
    return this.#index.entriesOf(partition)
  }

  /** Adds the key of a record, if its partition is included. */
  add(partition: number, address: number): void {
    if (this.#isIncluded[partition] === 0) return
    this.#keysLeft--
    const { bucketId, u8, start, end } = this.#arena.keyAt(address)
    if (this.prefixBytes !== delimited) {
      if (start + this.prefixBytes <= end) this.#addPrefix(partition, bucketId, u8, start, start + this.prefixBytes)
      return
    }
    for (let prefixEnd = start, count = 0; count < delimitersMax; count++) {
      prefixEnd = afterDelimiter(u8, prefixEnd, end)
      if (prefixEnd === 0) return
      this.#addPrefix(partition, bucketId, u8, start, prefixEnd)
    }
  }

  #addPrefix(partition: number, bucketId: number, u8: Uint8Array, start: number, end: number): void {
    const hash = this.#hash
    hash.update(bucketId, u8, start, end)
    this.#words[(wordOf(hash) + partition) % this.#words.length]! |= bitsOf(hash)
  }

  /** Selects the prefix that `mayHaveKeys` tests. It must begin with one that this filter can have. */
  select(bucketId: number, prefix: Uint8Array): void {
    const hash = this.#hash
    hash.update(bucketId, prefix, 0, this.prefixBytes === delimited ? delimitedBytesOf(prefix) : this.prefixBytes)
    this.#selectedWord = wordOf(hash)
    this.#selectedBits = bitsOf(hash)
  }

  /** Returns false if memory has no record with the selected prefix in this partition. */
  mayHaveKeys(partition: number): boolean {
    if (this.#isIncluded[partition] === 0) return true
    const word = this.#words[(this.#selectedWord + partition) % this.#words.length]!
    return (word & this.#selectedBits) === this.#selectedBits
  }
}

/** Has 30 bits, so that the sum with a partition stays a small integer. */
const wordOf = ({ low }: KeyHash): number => low >>> 2

function bitsOf({ high }: KeyHash): number {
  let bits = 0
  // A shift uses only the lowest five bits of its count.
  for (let bit = 0; bit < bitsPerPrefix; bit++) bits |= 1 << (high >>> (5 * bit))
  return bits
}
