/**
 * Lets a list skip a table without reading it. Keys are spread over all partitions, so a list would
 * otherwise read a block of every run of every partition, however few keys match.
 *
 * A table has its least and its greatest key in its meta. Its Bloom filter also has these prefixes
 * of the keys of each partition and bucket:
 *
 *   - the empty prefix, and the first byte
 *   - the prefixes that end with the first `delimitersMax` delimiters, which are `:` and `/`
 *
 * A list tests the longest such prefix that all keys of its range share. The choice of prefixes and
 * their hash are part of the table format.
 */
import { compareBytes } from '../../../../base/bytes.ts'
import { KeyHash } from '../../../../base/hashing/key-hash.ts'
import { StorageLimits } from '../../../../config.ts'
import { filterSeed } from './bloom-filter.ts'
import { MetaWord } from './sstable.ts'
import { metaMayContain } from './sstable-meta.ts'

/** The keys [low, high) of one bucket. Without `high`, the range ends with the bucket. */
export type KeyBounds = { readonly low: Uint8Array; readonly high: Uint8Array | undefined }

/** Each distinct prefix takes as much memory in the filter as a key. */
export const delimitersMax = 3
const isDelimiter = (byte: number): boolean => byte === 0x3a || byte === 0x2f

/** Returns the position after the first delimiter in `u8[start, end)`, or 0 if there is none. */
export function afterDelimiter(u8: Uint8Array, start: number, end: number): number {
  for (let at = start; at < end; at++) if (isDelimiter(u8[at]!)) return at + 1
  return 0
}

/** Sets `hash` to that of the prefix `u8[start, end)`. It must have the seed `filterSeed`. */
export function hashPrefix(
  hash: KeyHash,
  partition: number,
  bucketId: number,
  u8: Uint8Array,
  start: number,
  end: number,
): void {
  hash.update(bucketId ^ Math.imul(partition + 1, 0x9e3779b1), u8, start, end)
}

/** Collects the prefixes, the least key and the greatest key of a table while it is written. */
export class RangeFilterBuilder {
  readonly #addHash: (low: number, high: number) => void
  readonly #hash = new KeyHash(filterSeed)
  readonly #key = new Uint8Array(StorageLimits.storedKeyBytesMax)
  #keyBytes = 0
  #bucketId = -1
  #partition = -1
  #least: Uint8Array | undefined
  #greatest: Uint8Array | undefined

  /** `addHash` adds an entry to the table's Bloom filter. */
  constructor(addHash: (low: number, high: number) => void) {
    this.#addHash = addHash
  }

  /** Keys must come in the order of the table. */
  add(partition: number, bucketId: number, u8: Uint8Array, keyStart: number, keyBytes: number): void {
    const key = this.#key
    const beginsPartition = partition !== this.#partition
    if (beginsPartition && this.#partition >= 0) this.#extendBounds()
    // The filter already has the prefixes that this key shares with the previous one.
    let isNew = beginsPartition || bucketId !== this.#bucketId
    this.#partition = partition
    this.#bucketId = bucketId
    if (isNew) this.#addPrefix(0)
    let delimiters = 0
    for (let index = 0; index < keyBytes; index++) {
      const byte = u8[keyStart + index]!
      isNew ||= index >= this.#keyBytes || key[index] !== byte
      key[index] = byte
      const endsPrefix = (isDelimiter(byte) && delimiters++ < delimitersMax) || index === 0
      if (endsPrefix && isNew) this.#addPrefix(index + 1)
    }
    this.#keyBytes = keyBytes
    if (beginsPartition) this.#extendBounds()
  }

  /** Returns the least and the greatest sort key (sstable.ts) of all partitions. */
  finish(): { readonly least: Uint8Array; readonly greatest: Uint8Array } {
    this.#extendBounds()
    return { least: this.#least!, greatest: this.#greatest! }
  }

  #addPrefix(bytes: number): void {
    hashPrefix(this.#hash, this.#partition, this.#bucketId, this.#key, 0, bytes)
    this.#addHash(this.#hash.low, this.#hash.high)
  }

  #extendBounds(): void {
    const key = this.#key.subarray(0, this.#keyBytes)
    const bucketId = this.#bucketId
    const [least, greatest] = [this.#least, this.#greatest]
    if (least === undefined || compareSortKey(least, 0, least.length, bucketId, key) > 0)
      this.#least = sortKeyOf(bucketId, key)
    if (greatest === undefined || compareSortKey(greatest, 0, greatest.length, bucketId, key) < 0)
      this.#greatest = sortKeyOf(bucketId, key)
  }
}

/**
 * Tests filters for the keys of one range. A list tests every table of up to 1,024 partitions, so
 * the probe finds the range's prefix once, and hashes it once per partition.
 */
export class RangeProbe {
  readonly #bucketId: number
  readonly #bounds: KeyBounds
  readonly #prefixBytes: number
  readonly #hash = new KeyHash(filterSeed)
  #hashedPartition = -1

  constructor(bucketId: number, bounds: KeyBounds) {
    this.#bucketId = bucketId
    this.#bounds = bounds
    this.#prefixBytes = filteredPrefixBytes(bounds)
  }

  /** Returns the hash of the range's prefix in a partition. Valid until the next call. */
  hashIn(partition: number): KeyHash {
    if (partition !== this.#hashedPartition) {
      hashPrefix(this.#hash, partition, this.#bucketId, this.#bounds.low, 0, this.#prefixBytes)
      this.#hashedPartition = partition
    }
    return this.#hash
  }

  /** Returns false if a table has no record of the range in the partition, not even a tombstone. */
  mayBeIn(meta: Int32Array, partition: number): boolean {
    const hash = this.hashIn(partition)
    if (!metaMayContain(meta, 0, hash.low, hash.high)) return false
    const { low, high } = this.#bounds
    const u8 = new Uint8Array(meta.buffer, meta.byteOffset, meta.byteLength)
    const end = 4 * meta[MetaWord.heap]! + meta[MetaWord.heapBytes]!
    const greatest = end - meta[MetaWord.greatestKeyBytes]!
    const least = greatest - meta[MetaWord.leastKeyBytes]!
    if (compareSortKey(u8, greatest, end, this.#bucketId, low) < 0) return false
    return high === undefined || compareSortKey(u8, least, greatest, this.#bucketId, high) < 0
  }
}

/** Returns the length of the longest prefix that filters store and that all keys in the range share. */
function filteredPrefixBytes({ low, high }: KeyBounds): number {
  if (high === undefined) return 0
  let shared = 0
  while (shared < low.length && low[shared] === high[shared]) shared++
  // `high` is excluded, so all keys from "ab" to "ac" start with "ab".
  if (shared < low.length && shared === high.length - 1 && high[shared] === low[shared]! + 1) shared++
  let bytes = Math.min(shared, 1)
  let delimiters = 0
  for (let index = 0; index < shared; index++) {
    if (isDelimiter(low[index]!) && delimiters++ < delimitersMax) bytes = index + 1
  }
  return bytes
}

function sortKeyOf(bucketId: number, key: Uint8Array): Uint8Array {
  const sortKey = new Uint8Array(4 + key.length)
  new DataView(sortKey.buffer).setUint32(0, bucketId)
  sortKey.set(key, 4)
  return sortKey
}

/** Compares the sort key `u8[start, end)` with (bucketId, key). Negative: the sort key comes first. */
function compareSortKey(u8: Uint8Array, start: number, end: number, bucketId: number, key: Uint8Array): number {
  const own = ((u8[start]! << 24) | (u8[start + 1]! << 16) | (u8[start + 2]! << 8) | u8[start + 3]!) >>> 0
  return own - bucketId || compareBytes(u8, start + 4, end, key, 0, key.length)
}
