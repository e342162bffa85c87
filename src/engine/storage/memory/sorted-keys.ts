/**
 * Keeps the in-memory keys of one partition in order. The hash table has no order, and a list must
 * find the next keys without visiting all of them.
 *
 * Keys are stored as hashes, in leaves. A leaf has the hashes of all keys after the previous leaf,
 * up to and including `last`, in the order of their keys. Beside each hash is a head: four bytes of
 * the key, after the prefix that the leaf's keys share. A binary search compares heads. Only where
 * they are equal, it looks up the hash in the hash table and compares the record.
 *
 * A key therefore takes eight bytes of a leaf, whatever its length. Replacing, moving or
 * removing a record needs no update here: a hash that leads to no record is removed when it is met.
 * Only new keys must be reported, with `add`. It appends their hashes to a leaf, and the next
 * search moves them to their places.
 *
 * If two keys of a leaf have the same hash, a lookup cannot tell which key belongs to which
 * position. Such a leaf is rare. Each search then reads and sorts the whole leaf.
 *
 * A pass over the hash table builds the order in slices, between which writes continue. Hashes do
 * not follow the order of keys, so the first slices are a fair sample. So leaves are split early,
 * while they are small, into about as many as the full order needs.
 */
import { compareBytes, noBytes } from '../../../base/bytes.ts'
import { bucketIdAt, keyBytesAt, recordHeaderBytes } from '../record.ts'
import { type Arena, slabWordMask, wordsPerSlabBits } from './arena.ts'
import type { HashIndex } from './hash-index.ts'

/** The position of a key. Keys are ordered by bucket number first, as in tables. */
export type KeyPosition = { readonly bucketId: number; readonly key: Uint8Array }

/** The keys in [low, high) of a bucket. Without `high`, the range ends with the bucket. */
export type SortedRange = {
  readonly bucketId: number
  readonly low: Uint8Array
  readonly high: Uint8Array | undefined
  readonly isReverse: boolean
}

/** Receives the address of a record, and returns whether it needs no further ones. */
export type RecordVisitor = (address: number) => boolean

type Leaf = {
  /** The greatest key that belongs to this leaf. Undefined: every key after the previous leaf does. */
  readonly last: KeyPosition | undefined
  /** Only the last leaf may have space for fewer than `leafHashesMax`. */
  hashes: Int32Array
  /** For each sorted hash, `headIn` of its key. */
  heads: Uint32Array
  /** The first `shared` bytes of this position were common to all keys at the last sort. */
  prefix: KeyPosition
  shared: number
  count: number
  /** Number of hashes at the start that are distinct, and in the order of their keys. */
  sorted: number
}

/** A record in the hash table. `head` is only used while sorting. */
type Entry = { readonly hash: number; readonly address: number; head: number }

/** Maximum number of hashes in a leaf, at the start of the pass and at its end. */
const leafHashesMin = 32
const leafHashesMax = 512
/** Memory of a `SortedKeys` in bytes, without its leaves. */
const orderBytes = 512
/** Bytes of a leaf's key and objects. `leafBytes` adds the hashes and heads of a full leaf. */
const leafObjectBytes = 512
const bytesPerHash = 8
const leafBytes = leafHashesMax * bytesPerHash + leafObjectBytes
/** Placing one new hash in a leaf costs as much as sorting this many hashes. */
const insertionCost = 8
/** Bytes of a key that are compared at once as a number. They must fit into the 53 bits of a double. */
const headBytes = 6
/** A full leaf is only cleaned, not divided, if at most this share of its hashes leads to records. */
const keptShare = 3 / 4
/** Number of hashes in a leaf of `fillAtOnce`. The remaining space is for new keys. */
const leafHashesFilled = leafHashesMax * keptShare

/** Returns the expected memory of a `SortedKeys` in bytes, if leaves are two thirds full. */
export const orderBytesOf = (keys: number): number =>
  orderBytes + leafObjectBytes + (keys * leafBytes) / (leafHashesMax * (2 / 3))

export class SortedKeys {
  readonly partition: number
  readonly #arena: Arena
  readonly #index: HashIndex
  /** Lower bound of the keys that are kept in order. Undefined if there is no lower bound. */
  #from: KeyPosition | undefined
  readonly #leaves: Leaf[]
  /**
   * Length in bytes of the prefix that the `last` keys of all leaves share, bucket id included.
   * `#heads` has the bytes that follow it in each key.
   */
  #shared = Number.POSITIVE_INFINITY
  #heads = new Float64Array(1)
  /** Share of the hash table that the pass has visited. The table is in the order of the hashes. */
  #share = 0
  /** The leaf that `#addressAt` searches, and its result. */
  #wantedLeaf = 0
  #found = 0
  /** Number of hashes that were looked up in the hash table so far. */
  lookups = 0

  /** Keys before `from` and after `until` are left out. */
  constructor(arena: Arena, index: HashIndex, partition: number, from: KeyPosition | undefined, until?: KeyPosition) {
    this.#arena = arena
    this.#index = index
    this.partition = partition
    this.#from = from
    this.#leaves = [leafUpTo(until, 0)]
    if (until !== undefined) this.#recordHead(0, until)
  }

  /** Whether the pass is complete, so that no key of the range is missing. */
  get isBuilt(): boolean {
    return this.#share >= 1
  }

  get bytes(): number {
    const leaves = this.#leaves
    return orderBytes + (leaves.length - 1) * leafBytes + leafObjectBytes + leaves.at(-1)!.hashes.length * bytesPerHash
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

  /** Replaces `fill` for a small partition: one pass and one sort. The order must have no bounds. */
  fillAtOnce(): void {
    const entries: Entry[] = []
    for (let position = 0; position < this.#index.directorySize(this.partition); )
      position = this.#index.visitChunk(this.partition, position, (address, hash) => {
        entries.push({ hash: hash | 0, address, head: 0 })
      })
    sortEntries(this.#arena, entries)
    let start = 0
    for (; entries.length - start > leafHashesFilled; start += leafHashesFilled)
      this.#insertLeaf(this.#leaves.length - 1, entries.slice(start, start + leafHashesFilled))
    this.#assign(this.#leaves.at(-1)!, entries.slice(start))
    this.#share = 1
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
    const order = compareShared(leaves[0]!.last!, this.#shared, bucketId, u8, start, end)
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

  /** Returns the greatest key that belongs to a leaf. Undefined for a last leaf without an upper limit. */
  lastOf(leaf: number): KeyPosition | undefined {
    return this.#leaves[leaf]!.last
  }

  /** Returns false if one seek proves that memory has no record of a range. */
  mayHaveKeys(range: SortedRange): boolean {
    const { bucketId, low, high } = range
    if (high === undefined || !this.includes(bucketId, low)) return true
    const position = this.leafOf(bucketId, low, 0, low.length)
    if (position === this.#leaves.length) return true
    const { last } = this.#leaves[position]!
    if (last !== undefined && compareTo(last, bucketId, high, 0, high.length) < 0) return true
    return this.visitLeaf(position, range, stopAtFirst)
  }

  /**
   * Visits the records of a leaf that are in a range, in the direction of that range. Returns
   * whether the visitor has stopped the search.
   */
  visitLeaf(position: number, range: SortedRange, visit: RecordVisitor): boolean {
    const leaf = this.#leaves[position]!
    if (leaf.sorted < leaf.count && !this.#placeNewHashes(position)) return this.#sortAndVisit(position, range, visit)
    return range.isReverse ? this.#visitDown(position, range, visit) : this.#visitUp(position, range, visit)
  }

  #visitUp(position: number, range: SortedRange, visit: RecordVisitor): boolean {
    const leaf = this.#leaves[position]!
    const { heads } = leaf
    const { bucketId, key } = endOf(range)
    const endHead = headIn(leaf, bucketId, key)
    for (
      let entry = this.#seek(position, range.bucketId, range.low);
      entry < leaf.count && heads[entry]! <= endHead;
    ) {
      const address = this.#addressAt(position, entry)
      if (address === 0) continue
      // Only a key with the same head as the bound must be compared with it.
      if (heads[entry++] === endHead && !this.#isBefore(address, bucketId, key)) break
      if (visit(address)) return true
    }
    return false
  }

  #visitDown(position: number, range: SortedRange, visit: RecordVisitor): boolean {
    const leaf = this.#leaves[position]!
    const { heads } = leaf
    const { bucketId, low } = range
    const end = endOf(range)
    const lowHead = headIn(leaf, bucketId, low)
    for (let entry = this.#seek(position, end.bucketId, end.key) - 1; entry >= 0 && heads[entry]! >= lowHead; entry--) {
      const address = this.#addressAt(position, entry)
      if (address === 0) continue
      if (heads[entry] === lowHead && this.#isBefore(address, bucketId, low)) break
      if (visit(address)) return true
    }
    return false
  }

  /** Replaces `visitLeaf` for a leaf whose hashes are out of order, or not distinct. */
  #sortAndVisit(position: number, range: SortedRange, visit: RecordVisitor): boolean {
    const entries = this.#entriesOf(position)
    this.#assign(this.#leaves[position]!, entries)
    const { bucketId, key } = endOf(range)
    for (const { address } of range.isReverse ? entries.reverse() : entries) {
      const isInRange = this.#isBefore(address, bucketId, key) && !this.#isBefore(address, range.bucketId, range.low)
      if (isInRange && visit(address)) return true
    }
    return false
  }

  /** Moves the appended hashes of a leaf to their places. Returns false if the leaf needs a sort. */
  #placeNewHashes(position: number): boolean {
    const leaf = this.#leaves[position]!
    const { hashes, heads } = leaf
    if ((leaf.count - leaf.sorted) * insertionCost > leaf.sorted) return false
    for (let entry = leaf.sorted; entry < leaf.count; entry++) if (hashes.indexOf(hashes[entry]!) < entry) return false
    while (leaf.sorted < leaf.count) {
      const address = this.#addressAt(position, leaf.sorted)
      if (address === 0) continue
      const { bucketId, key } = this.#positionOf(address)
      const place = this.#seek(position, bucketId, key)
      const hash = hashes[leaf.sorted]!
      hashes.copyWithin(place + 1, place, leaf.sorted)
      heads.copyWithin(place + 1, place, leaf.sorted++)
      hashes[place] = hash
      heads[place] = headIn(leaf, bucketId, key)
    }
    return true
  }

  /** Returns the first sorted entry of a leaf that is not before a key. */
  #seek(position: number, bucketId: number, key: Uint8Array): number {
    const leaf = this.#leaves[position]!
    const head = headIn(leaf, bucketId, key)
    let low = 0
    let high = leaf.sorted
    while (low < high) {
      const middle = (low + high) >>> 1
      if (leaf.heads[middle] !== head) {
        if (leaf.heads[middle]! < head) low = middle + 1
        else high = middle
        continue
      }
      const address = this.#addressAt(position, middle)
      if (address === 0) high--
      else if (this.#isBefore(address, bucketId, key)) low = middle + 1
      else high = middle
    }
    return low
  }

  /** Returns the record of a leaf's entry. If it has none, removes the entry and returns 0. */
  #addressAt(position: number, entry: number): number {
    const leaf = this.#leaves[position]!
    this.#wantedLeaf = position
    this.#found = 0
    this.lookups++
    this.#index.visitHash(this.partition, leaf.hashes[entry]!, this.#onFound)
    if (this.#found !== 0) return this.#found
    leaf.hashes.copyWithin(entry, entry + 1, leaf.count--)
    if (entry < leaf.sorted) leaf.heads.copyWithin(entry, entry + 1, leaf.sorted--)
    return 0
  }

  readonly #onFound = (address: number): void => {
    if (this.#isIn(this.#wantedLeaf, address)) this.#found = address
  }

  #isBefore(address: number, bucketId: number, key: Uint8Array): boolean {
    const { bucketId: own, u8, start, end } = this.#arena.keyAt(address)
    return own !== bucketId ? own < bucketId : compareBytes(u8, start, end, key, 0, key.length) < 0
  }

  /** Looks up all hashes of a leaf. Returns each record once, in key order. */
  #entriesOf(position: number): Entry[] {
    const { hashes, count } = this.#leaves[position]!
    const entries: Entry[] = []
    let hash = 0
    const visit = (address: number): void => {
      if (this.#isIn(position, address)) entries.push({ hash, address, head: 0 })
    }
    for (let entry = 0; entry < count; entry++) {
      hash = hashes[entry]!
      this.#index.visitHash(this.partition, hash, visit)
    }
    this.lookups += count
    sortEntries(this.#arena, entries)
    return entries.filter(({ address }, index) => address !== entries[index - 1]?.address)
  }

  #take(address: number, hash: number): void {
    const { bucketId, u8, start, end } = this.#arena.keyAt(address)
    if (this.#from !== undefined && compareTo(this.#from, bucketId, u8, start, end) > 0) return
    let position = this.leafOf(bucketId, u8, start, end)
    if (position === this.#leaves.length) return
    if (this.#leaves[position]!.count >= this.#leafHashes()) {
      this.#divide(position)
      position = this.leafOf(bucketId, u8, start, end)
    }
    const leaf = this.#leaves[position]!
    reserve(leaf, leaf.count + 1)
    leaf.hashes[leaf.count++] = hash
  }

  /** Returns the current size limit of a leaf. It grows with the pass, so leaves reach their full size at its end. */
  #leafHashes(): number {
    return Math.max(leafHashesMin, Math.floor(leafHashesMax * this.#share))
  }

  /**
   * Frees space in a leaf. Moves the lower half of its keys to a new leaf, or only cleans the leaf
   * if enough of its hashes are stale.
   */
  #divide(position: number): void {
    const leaf = this.#leaves[position]!
    const kept = this.#entriesOf(position)
    const middle = kept.length <= leaf.count * keptShare ? 0 : kept.length >>> 1
    this.#assign(leaf, kept.slice(middle))
    if (middle > 0) this.#insertLeaf(position, kept.slice(0, middle))
  }

  #insertLeaf(position: number, entries: readonly Entry[]): void {
    const leaf = leafUpTo(this.#positionOf(entries.at(-1)!.address), leafHashesMax)
    this.#assign(leaf, entries)
    this.#leaves.splice(position, 0, leaf)
    this.#recordHead(position, leaf.last!)
  }

  /** Replaces the content of a leaf. `entries` are in key order. */
  #assign(leaf: Leaf, entries: readonly Entry[]): void {
    const count = entries.length
    reserve(leaf, count)
    leaf.count = leaf.sorted = count
    if (count === 0) return
    const { bucketId, key } = this.#positionOf(entries[0]!.address)
    leaf.shared = sharedBytes(this.#positionOf(entries.at(-1)!.address), bucketId, key, 0, key.length)
    leaf.prefix = { bucketId, key: key.slice(0, Math.max(0, leaf.shared - 4)) }
    for (let index = 0; index < count; index++) {
      const { hash, address } = entries[index]!
      const { bucketId: ownBucket, u8, start, end } = this.#arena.keyAt(address)
      leaf.heads[index] = headIn(leaf, ownBucket, u8, start, end)
      leaf.hashes[index] = scratch[index] = hash
    }
    scratch.subarray(0, count).sort()
    for (let index = 1; index < count; index++) if (scratch[index] === scratch[index - 1]) leaf.sorted = 0
  }

  /** Adds the greatest key of a new leaf to `#heads`, which `leafOf` searches. */
  #recordHead(position: number, { bucketId, key }: KeyPosition): void {
    const leaves = this.#leaves
    const other = leaves[position === 0 ? 1 : 0]?.last
    const shared = other === undefined ? 4 + key.length : sharedBytes(other, bucketId, key, 0, key.length)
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
    const { bucketId, u8, start, end } = this.#arena.keyAt(address)
    const { last } = this.#leaves[leaf]!
    if (last !== undefined && compareTo(last, bucketId, u8, start, end) < 0) return false
    if (leaf > 0) return compareTo(this.#leaves[leaf - 1]!.last!, bucketId, u8, start, end) < 0
    return this.#from === undefined || compareTo(this.#from, bucketId, u8, start, end) <= 0
  }

  #positionOf(address: number): KeyPosition {
    const { bucketId, u8, start, end } = this.#arena.keyAt(address)
    return { bucketId, key: u8.slice(start, end) }
  }
}

const stopAtFirst: RecordVisitor = () => true

/** Returns the first position after a range. */
function endOf({ bucketId, high }: SortedRange): KeyPosition {
  return high === undefined ? { bucketId: bucketId + 1, key: noBytes } : { bucketId, key: high }
}

function leafUpTo(last: KeyPosition | undefined, capacity: number): Leaf {
  const [hashes, heads] = [new Int32Array(capacity), new Uint32Array(capacity)]
  return { last, hashes, heads, prefix: { bucketId: 0, key: noBytes }, shared: 0, count: 0, sorted: 0 }
}

/** Makes space for `count` hashes in a leaf, plus some spare capacity. */
function reserve(leaf: Leaf, count: number): void {
  if (count <= leaf.hashes.length) return
  const hashes = new Int32Array(Math.min(leafHashesMax, count + (count >>> 2) + 8))
  const heads = new Uint32Array(hashes.length)
  hashes.set(leaf.hashes)
  heads.set(leaf.heads)
  leaf.hashes = hashes
  leaf.heads = heads
}

/** Space for the hashes of a leaf in numeric order, which shows duplicates. */
const scratch = new Int32Array(leafHashesMax)

/**
 * Returns the head of a key in a leaf. A greater key never has a smaller head, even if it lacks the
 * prefix of the leaf.
 */
function headIn({ prefix, shared }: Leaf, bucketId: number, u8: Uint8Array, start = 0, end = u8.length): number {
  const order = compareShared(prefix, shared, bucketId, u8, start, end)
  if (order !== 0) return order > 0 ? 0 : 0xffff_ffff
  return headOf(shared, bucketId, u8, start, end, Uint32Array.BYTES_PER_ELEMENT)
}

/** Sorts by key. Most comparisons need only the first bytes after the prefix that all keys share. */
function sortEntries(arena: Arena, entries: Entry[]): void {
  let first: KeyPosition | undefined
  let shared = Number.POSITIVE_INFINITY
  for (const { address } of entries) {
    const { bucketId, u8, start, end } = arena.keyAt(address)
    first ??= { bucketId, key: u8.subarray(start, end) }
    shared = Math.min(shared, sharedBytes(first, bucketId, u8, start, Math.min(end, start + shared)))
  }
  for (const entry of entries) {
    const { bucketId, u8, start, end } = arena.keyAt(entry.address)
    entry.head = headOf(shared, bucketId, u8, start, end)
  }
  entries.sort((a, b) => {
    if (a.head === b.head) return compareRecords(arena, a.address, b.address)
    return a.head < b.head ? -1 : 1
  })
}

/** Returns the length of the common prefix of two keys in bytes, including four for the bucket. */
function sharedBytes(
  { bucketId, key }: KeyPosition,
  otherBucket: number,
  u8: Uint8Array,
  start: number,
  end: number,
): number {
  if (bucketId !== otherBucket) return Math.clz32(bucketId ^ otherBucket) >>> 3
  let bytes = 0
  while (bytes < key.length && start + bytes < end && key[bytes] === u8[start + bytes]) bytes++
  return 4 + bytes
}

/** Compares the first `shared` bytes of a position and of the key in [start, end), buckets included. */
function compareShared(
  { bucketId, key }: KeyPosition,
  shared: number,
  otherBucket: number,
  u8: Uint8Array,
  start: number,
  end: number,
): number {
  if (shared < 4) return shared === 0 ? 0 : (bucketId >>> (32 - 8 * shared)) - (otherBucket >>> (32 - 8 * shared))
  if (bucketId !== otherBucket) return bucketId - otherBucket
  return compareBytes(key, 0, shared - 4, u8, start, Math.min(end, start + shared - 4))
}

/** Returns some bytes of a key as a number, from byte `from` on, bucket included. Pads with zeros. */
function headOf(from: number, bucketId: number, u8: Uint8Array, start: number, end: number, bytes = headBytes): number {
  let head = 0
  for (let at = from; at < from + bytes; at++) {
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
  const aBucket = bucketIdAt(arena.i32[aSlab]!, aAt)
  const bBucket = bucketIdAt(arena.i32[bSlab]!, bAt)
  if (aBucket !== bBucket) return aBucket - bBucket
  const aStart = aAt + recordHeaderBytes
  const bStart = bAt + recordHeaderBytes
  return compareBytes(aU8, aStart, aStart + keyBytesAt(aU8, aAt), bU8, bStart, bStart + keyBytesAt(bU8, bAt))
}
