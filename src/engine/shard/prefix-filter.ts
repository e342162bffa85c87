/**
 * A Bloom filter of the prefixes of the keys in memory. For the key `user:42:cart` it has `user:`
 * and `user:42:`, as the filter of a table does (engine/storage/tables/format/range-filter.ts). So
 * a list of `user:43:` skips a partition with one probe, and needs no key order for it.
 *
 * A partition is included when a list first visits it. From then on, sorted-keys-cache.ts must
 * report each of its new keys with `add`. Keys that leave memory stay in the filter. A filter that
 * is too small or too full rules out fewer partitions, but never one that has a match.
 */
import { KeyHash } from '../../base/hashing/key-hash.ts'
import { Limits } from '../../config.ts'
import { type Arena, offsetInSlab } from '../storage/memory/arena.ts'
import type { HashIndex } from '../storage/memory/hash-index.ts'
import { bucketIdAt, keyEndAt, keyStartAt } from '../storage/record.ts'
import {
  addToFilter,
  filterLineBytes,
  filterLines,
  filterSeed,
  mayContain,
} from '../storage/tables/format/bloom-filter.ts'
import { delimitersMax, hashPrefix, isDelimiter, type RangeProbe } from '../storage/tables/format/range-filter.ts'

/** Most keys add one prefix that is new to their partition, and none adds more than three. */
const bitsPerKey = 16
const probes = 5
/** Keeps the filter of an almost empty shard from filling up at once. */
const keysMin = 1024

export class PrefixFilter {
  readonly #arena: Arena
  readonly #index: HashIndex
  readonly #lines: number
  readonly #words: Int32Array
  readonly #isIncluded = new Uint8Array(Limits.partitions)
  readonly #hash = new KeyHash(filterSeed)
  #keysLeft: number

  /** Creates a filter for twice the keys that memory has now. */
  constructor(arena: Arena, index: HashIndex, bytesMax: number) {
    this.#arena = arena
    this.#index = index
    this.#keysLeft = Math.max(keysMin, 2 * index.entries)
    const linesMax = Math.max(1, Math.floor(bytesMax / filterLineBytes))
    this.#lines = Math.min(filterLines(this.#keysLeft, bitsPerKey), linesMax)
    this.#words = new Int32Array((this.#lines * filterLineBytes) / 4)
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
    if (this.#isIncluded[partition] === 1) return 0
    this.#isIncluded[partition] = 1
    for (let position = 0; position < this.#index.directorySize(partition); )
      position = this.#index.visitChunk(partition, position, (address) => this.add(partition, address))
    return this.#index.entriesOf(partition)
  }

  /** Adds the key of a record, if its partition is included. */
  add(partition: number, address: number): void {
    if (this.#isIncluded[partition] === 0) return
    this.#keysLeft--
    const at = offsetInSlab(address)
    const u8 = this.#arena.u8Of(address)
    const bucketId = bucketIdAt(this.#arena.i32Of(address), at)
    const keyStart = keyStartAt(at)
    const keyEnd = keyEndAt(u8, at)
    const hash = this.#hash
    for (let byte = keyStart, delimiters = 0; byte < keyEnd && delimiters < delimitersMax; byte++) {
      if (!isDelimiter(u8[byte]!)) continue
      delimiters++
      hashPrefix(hash, partition, bucketId, u8, keyStart, byte + 1)
      addToFilter(this.#words, 0, this.#lines, probes, hash.low, hash.high)
    }
  }

  /** Returns false if memory has no record of the range in this partition. The probe must be `isDelimited`. */
  mayHaveKeys(partition: number, probe: RangeProbe): boolean {
    if (this.#isIncluded[partition] === 0) return true
    const { low, high } = probe.hashIn(partition)
    return mayContain(this.#words, 0, this.#lines, probes, low, high)
  }
}
