/**
 * Keeps the in-memory keys of one partition in order. The hash table has no order, and a list must
 * find the next keys without visiting all of them.
 *
 * Only the hashes of the keys are stored, in leaves. A leaf has the hashes of all keys after the
 * previous leaf, up to and including `last`, unsorted. To read a leaf, its hashes are looked up in
 * the hash table and the records found are sorted.
 *
 * A key therefore costs little more than four bytes, whatever its length. Replacing, moving or
 * removing a record needs no update here. A hash that is a duplicate or leads to no record is
 * ignored, and removed when its leaf is divided. Only new keys must be reported, with `add`.
 *
 * A pass over the hash table builds the order in slices, between which writes continue. Hashes do
 * not follow the order of keys, so the first slices are a fair sample. So leaves are split early,
 * while they are small, into about as many as the full order needs.
 */
import { compareBytes } from '../../base/bytes.ts'
import { plantedBug } from '../../base/planted-bug.ts'
import { recordBucket, recordHeaderBytes, recordKeyBytes } from '../record.ts'
import { type Arena, slabWordMask, wordsPerSlabBits } from './arena.ts'
import type { HashIndex } from './hash-index.ts'

/** The position of a key. Keys are ordered by bucket number first, as in tables. */
export type KeyPosition = { readonly bucketId: number; readonly key: Uint8Array }

type Leaf = {
  /**
   * The greatest key that belongs to this leaf. Undefined: every key after the previous leaf does.
   */
  readonly last: KeyPosition | undefined
  readonly hashes: Int32Array
  count: number
}

/** Maximum number of hashes in a leaf, at the start of the pass and at its end. */
const leafHashesMin = 32
const leafHashesMax = 512
/** Memory of a leaf in bytes, with its key and objects. */
const leafBytes = leafHashesMax * 4 + 256
/**
 * Bytes of a key that are compared at once as a number. They must fit into the 53 bits of a double.
 */
const headBytes = 6
/**
 * A full leaf is only cleaned, not divided, if at most this share of its hashes leads to records.
 */
const keptShare = 3 / 4
/** Memory per key in bytes, if leaves are two thirds full. */
export const orderBytesPerKey: number = leafBytes / (leafHashesMax * (2 / 3))

export class SortedKeys {
  readonly partition: number
  readonly #arena: Arena
  readonly #index: HashIndex
  /** Keys before this one are left out. Undefined: none are. */
  #from: KeyPosition | undefined
  readonly #leaves: Leaf[]
  /**
   * Length in bytes of the prefix that the `last` keys of all leaves share, bucket id included.
   * `#heads` has the bytes that follow it in each key.
   */
  #shared = Number.POSITIVE_INFINITY
  #heads = new Float64Array(64)
  /** Share of the hash table that the pass has visited. The table is in the order of the hashes. */
  #share = 0

  /** Keys before `from` and after `until` are left out. */
  constructor(arena: Arena, index: HashIndex, partition: number, from: KeyPosition | undefined, until?: KeyPosition) {
    this.#arena = arena
    this.#index = index
    this.partition = partition
    this.#from = from
    this.#leaves = [leafUpTo(until)]
    if (until !== undefined) this.#noteHead(0, until)
  }

  /** Whether the pass is complete, so that no key of the range is missing. */
  get isBuilt(): boolean {
    return this.#share >= 1
  }

  get bytes(): number {
    return this.#leaves.length * leafBytes
  }

  get leaves(): number {
    return this.#leaves.length
  }

  /** Whether some or all keys from this one on are included. */
  covers(bucketId: number, key: Uint8Array): boolean {
    const { last } = this.#leaves.at(-1)!
    return this.includes(bucketId, key) && (last === undefined || compareTo(last, bucketId, key, 0, key.length) > 0)
  }

  /** Whether all keys in [low, high) are included, or at least a whole leaf below `high`. */
  coversBelow(bucketId: number, low: Uint8Array, high: Uint8Array): boolean {
    const leaf = this.leafOf(bucketId, high, 0, high.length)
    return leaf < this.#leaves.length && (leaf > 0 || this.includes(bucketId, low))
  }

  /** Whether the order begins at this key or before it. */
  includes(bucketId: number, key: Uint8Array): boolean {
    return this.#from === undefined || compareTo(this.#from, bucketId, key, 0, key.length) <= 0
  }

  /** Continues the pass, over about `entries` entries of the hash table. */
  fill(entries: number): void {
    let left = entries
    while (left > 0 && this.#share < 1) {
      // The table may have been resized since. Visiting an entry twice does no harm.
      const size = this.#index.directorySize(this.partition)
      const next = this.#index.visitChunk(this.partition, Math.floor(this.#share * size), (address, hash) => {
        left--
        this.#take(address, hash)
      })
      // An empty chunk takes time too.
      left--
      this.#share = size === 0 ? 1 : next / size
    }
  }

  /** Adds a key that had no record in memory before. */
  add(address: number, hash: number): void {
    // The pass has not reached this hash yet, and will add the key.
    if ((hash >>> 0) / 0x1_0000_0000 >= this.#share) return
    this.#take(address, hash)
  }

  /** Drops the last leaf to save memory. The order then ends before its keys. */
  shorten(): void {
    if (this.#leaves.length > 1) this.#leaves.pop()
  }

  /** Drops the first leaf to save memory. The order then begins after its keys. */
  shortenStart(): void {
    if (this.#leaves.length === 1) return
    const { bucketId, key } = this.#leaves.shift()!.last!
    this.#heads.copyWithin(0, 1)
    this.#from = { bucketId, key: Uint8Array.of(...key, 0) }
  }

  /**
   * Returns the leaf that a key belongs to, whether or not the key exists. Returns the number of
   * leaves if the key is beyond the last one.
   */
  leafOf(bucketId: number, u8: Uint8Array, start: number, end: number): number {
    const leaves = this.#leaves
    const bounded = leaves.at(-1)!.last === undefined ? leaves.length - 1 : leaves.length
    if (bounded === 0) return 0
    const order = this.#shared === 0 ? 0 : compareShared(leaves[0]!.last!, this.#shared, bucketId, u8, start, end)
    if (order !== 0) return order > 0 ? 0 : bounded
    const head = headOf(this.#shared, bucketId, u8, start, end)
    let low = 0
    let high = bounded
    while (low < high) {
      const middle = (low + high) >>> 1
      const other = this.#heads[middle]!
      const isBefore =
        other < head || (other === head && compareTo(leaves[middle]!.last!, bucketId, u8, start, end) < 0)
      if (isBefore) low = middle + 1
      else high = middle
    }
    return low
  }

  /**
   * Returns the greatest key that belongs to a leaf. Undefined for a last leaf without an upper
   * limit.
   */
  lastOf(leaf: number): KeyPosition | undefined {
    return this.#leaves[leaf]!.last
  }

  /** Returns the number of hashes in a leaf. */
  countOf(leaf: number): number {
    return this.#leaves[leaf]!.count
  }

  /** Returns the addresses of a leaf's records for which `belongs` is true, in key order. */
  recordsOf(leaf: number, belongs: (address: number) => boolean): number[] {
    const { hashes, count } = this.#leaves[leaf]!
    const found: number[] = []
    const visit = (address: number): void => {
      if (belongs(address) && this.#isIn(leaf, address)) found.push(address)
    }
    for (let entry = 0; entry < count; entry++) this.#index.visitHash(this.partition, hashes[entry]!, visit)
    found.sort((a, b) => compareRecords(this.#arena, a, b))
    return found.filter((address, position) => address !== found[position - 1])
  }

  #take(address: number, hash: number): void {
    const u8 = this.#arena.u8[address >>> wordsPerSlabBits]!
    const at = (address & slabWordMask) << 2
    const bucketId = recordBucket(this.#arena.i32[address >>> wordsPerSlabBits]!, at)
    const start = at + recordHeaderBytes
    const end = start + recordKeyBytes(u8, at)
    if (this.#from !== undefined && compareTo(this.#from, bucketId, u8, start, end) > 0) return
    let position = this.leafOf(bucketId, u8, start, end)
    if (position === this.#leaves.length) return
    if (this.#leaves[position]!.count >= this.#leafHashes()) {
      this.#divide(position)
      position = this.leafOf(bucketId, u8, start, end)
    }
    const leaf = this.#leaves[position]!
    leaf.hashes[leaf.count++] = hash
  }

  /**
   * Returns the current size limit of a leaf. It grows with the pass, so leaves reach their full
   * size at its end.
   */
  #leafHashes(): number {
    return Math.max(leafHashesMin, Math.floor(leafHashesMax * this.#share))
  }

  /**
   * Frees space in a leaf. Moves the lower half of its keys to a new leaf, or only cleans the leaf
   * if enough of its hashes are stale.
   */
  #divide(position: number): void {
    const leaf = this.#leaves[position]!
    const entries: { readonly hash: number; readonly address: number }[] = []
    let hash = 0
    const visit = (address: number): void => {
      if (this.#isIn(position, address)) entries.push({ hash, address })
    }
    for (let entry = 0; entry < leaf.count; entry++) {
      hash = leaf.hashes[entry]!
      this.#index.visitHash(this.partition, hash, visit)
    }
    entries.sort((a, b) => compareRecords(this.#arena, a.address, b.address))
    const kept = entries.filter(({ address }, position) => address !== entries[position - 1]?.address)
    const middle = kept.length <= leaf.count * keptShare ? 0 : kept.length >>> 1
    leaf.count = 0
    for (let entry = middle; entry < kept.length; entry++) leaf.hashes[leaf.count++] = kept[entry]!.hash
    BUG: if (plantedBug === 'loses a key when a leaf splits' && middle > 0) leaf.count--
    if (middle === 0) return
    const lower = leafUpTo(this.#positionOf(kept[middle - 1]!.address))
    for (let entry = 0; entry < middle; entry++) lower.hashes[lower.count++] = kept[entry]!.hash
    this.#leaves.splice(position, 0, lower)
    this.#noteHead(position, lower.last!)
  }

  /** Adds the greatest key of a new leaf to `#heads`, which `leafOf` searches. */
  #noteHead(position: number, { bucketId, key }: KeyPosition): void {
    const leaves = this.#leaves
    const other = leaves[position === 0 ? 1 : 0]?.last
    const shared = other === undefined ? 4 + key.length : sharedBytes(other, bucketId, key)
    if (this.#heads.length < leaves.length) {
      const heads = new Float64Array(2 * leaves.length)
      heads.set(this.#heads)
      this.#heads = heads
    }
    this.#heads.copyWithin(position + 1, position, leaves.length - 1)
    this.#heads[position] = headOf(this.#shared, bucketId, key, 0, key.length)
    if (shared >= this.#shared) return
    this.#shared = shared
    for (const [index, { last }] of leaves.entries())
      if (last !== undefined) this.#heads[index] = headOf(shared, last.bucketId, last.key, 0, last.key.length)
  }

  /** Whether a record's key belongs to a leaf. Keys of other leaves may have the same hash. */
  #isIn(leaf: number, address: number): boolean {
    const u8 = this.#arena.u8[address >>> wordsPerSlabBits]!
    const at = (address & slabWordMask) << 2
    const bucketId = recordBucket(this.#arena.i32[address >>> wordsPerSlabBits]!, at)
    const start = at + recordHeaderBytes
    const end = start + recordKeyBytes(u8, at)
    const { last } = this.#leaves[leaf]!
    if (last !== undefined && compareTo(last, bucketId, u8, start, end) < 0) return false
    return leaf === 0 || compareTo(this.#leaves[leaf - 1]!.last!, bucketId, u8, start, end) < 0
  }

  #positionOf(address: number): KeyPosition {
    const u8 = this.#arena.u8[address >>> wordsPerSlabBits]!
    const at = (address & slabWordMask) << 2
    const start = at + recordHeaderBytes
    return {
      bucketId: recordBucket(this.#arena.i32[address >>> wordsPerSlabBits]!, at),
      key: u8.slice(start, start + recordKeyBytes(u8, at)),
    }
  }
}

function leafUpTo(last: KeyPosition | undefined): Leaf {
  return { last, hashes: new Int32Array(leafHashesMax), count: 0 }
}

/** Returns the length of the common prefix of two keys in bytes, including four for the bucket. */
function sharedBytes({ bucketId, key }: KeyPosition, otherBucket: number, other: Uint8Array): number {
  if (bucketId !== otherBucket) return Math.clz32(bucketId ^ otherBucket) >>> 3
  let bytes = 0
  while (bytes < key.length && bytes < other.length && key[bytes] === other[bytes]) bytes++
  return 4 + bytes
}

/**
 * Compares the first `shared` bytes of a position and of the key in [start, end), buckets included.
 */
function compareShared(
  { bucketId, key }: KeyPosition,
  shared: number,
  otherBucket: number,
  u8: Uint8Array,
  start: number,
  end: number,
): number {
  if (shared < 4)
    return Math.floor(bucketId / 2 ** (32 - 8 * shared)) - Math.floor(otherBucket / 2 ** (32 - 8 * shared))
  if (bucketId !== otherBucket) return bucketId - otherBucket
  return compareBytes(key, 0, shared - 4, u8, start, Math.min(end, start + shared - 4))
}

/**
 * Returns some bytes of a key as a number, from byte `from` on, bucket included. Pads with zeros.
 */
function headOf(from: number, bucketId: number, u8: Uint8Array, start: number, end: number): number {
  let head = 0
  for (let at = from; at < from + headBytes; at++) {
    let byte = 0
    if (at < 4) byte = (bucketId >>> (24 - 8 * at)) & 0xff
    else if (start + at - 4 < end) byte = u8[start + at - 4]!
    head = head * 256 + byte
  }
  return head
}

/** Compares a position with the key in [start, end). */
export function compareTo(
  { bucketId, key }: KeyPosition,
  otherBucket: number,
  u8: Uint8Array,
  start: number,
  end: number,
): number {
  return bucketId !== otherBucket ? bucketId - otherBucket : compareBytes(key, 0, key.length, u8, start, end)
}

/** Compares two records of one partition by bucket and key. */
export function compareRecords(arena: Arena, a: number, b: number): number {
  const aSlab = a >>> wordsPerSlabBits
  const bSlab = b >>> wordsPerSlabBits
  const aU8 = arena.u8[aSlab]!
  const bU8 = arena.u8[bSlab]!
  const aAt = (a & slabWordMask) << 2
  const bAt = (b & slabWordMask) << 2
  const aBucket = recordBucket(arena.i32[aSlab]!, aAt)
  const bBucket = recordBucket(arena.i32[bSlab]!, bAt)
  if (aBucket !== bBucket) return aBucket - bBucket
  const aStart = aAt + recordHeaderBytes
  const bStart = bAt + recordHeaderBytes
  return compareBytes(aU8, aStart, aStart + recordKeyBytes(aU8, aAt), bU8, bStart, bStart + recordKeyBytes(bU8, bAt))
}
