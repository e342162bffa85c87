/**
 * The hash table in memory. Each partition has an extendible hash table (Fagin et al., 1979). Its
 * directory points to chunks of 64 buckets, and a bucket is one cache line. A full chunk splits in
 * two (as in Dragonfly's dashtable). The table therefore grows in steps of 4 KiB, and a partition
 * can be enumerated on its own.
 *
 *   partition header, i32 x 4:   0 structure version   1 directory (offset << 5 | depth; 0: empty)
 *                                2 entries             3 zero
 *   directory, i32 x 2^depth:    chunk number, indexed by the top `depth` bits of the hash
 *   bucket, i32 x 16:            0 version   1 reach   2..8 tags (the 32-bit hash)
 *                                9..15 addresses (0: free)
 *
 * An entry is in its home bucket (low 6 bits of the hash) or in one of the next three. `reach`
 * tells a reader how far to look, so most misses touch one cache line.
 *
 * One writer, any number of readers, no locks. A reader (memtable-reader.ts) accepts a result,
 * found or not, only if the structure version and the version of the home bucket are unchanged
 * afterwards:
 * - Replacing an address is one atomic store and changes no version. The old and the new address
 *   are both correct for a moment.
 * - Adding and removing increment the home bucket's version before (odd) and after (even).
 * - A split fills the new chunk, updates the directory, increments the structure version, and only
 *   then clears the entries that moved.
 * - A rebuilt table replaces the old one in the header. Then the structure version is incremented,
 *   and only then are the old chunks cleared and reused.
 */
import { assert } from '../../../base/assert.ts'
import { Limits, StorageLimits } from '../../../config.ts'
import { type Arena, createSlabs } from './arena.ts'

/** The shared memory of one index; can be posted to any thread. */
export type IndexMemory = {
  readonly partitions: SharedArrayBuffer
  readonly directories: SharedArrayBuffer
  readonly chunks: readonly SharedArrayBuffer[]
}

export const chunkBytes = 4096
export const chunkWords = chunkBytes / 4
export const bucketsPerChunk = 64
export const entriesPerBucket = 7
export const probeReachMax = 3
export const depthBits = 5
export const chunkSlabBits: number = Math.log2(StorageLimits.slabBytesMax / chunkBytes)
export const chunkSlabMask: number = (1 << chunkSlabBits) - 1
/** At a greater depth, a split would use the bits that select the bucket. */
const depthMax = 26

/** `shrink` rebuilds a partition that uses less than one in this many of its slots. */
const shrinkFactor = 8
const spareHeader = Limits.partitions * 4

/** Reserves memory for at most `chunksMax` chunks. */
export function createIndexMemory(chunksMax: number): IndexMemory {
  // Space for one pointer per chunk, for the skew of doubling, and for every earlier size of a
  // directory.
  return {
    // One extra header, under which the shard thread rebuilds tables.
    partitions: new SharedArrayBuffer((Limits.partitions + 1) * 16),
    directories: new SharedArrayBuffer(4 * Math.max(1 << 16, Math.min(1 << 27, chunksMax * 16))),
    chunks: createSlabs(chunksMax * chunkBytes),
  }
}

/** The shard thread's access to the table. It is the only writer. */
export class HashIndex {
  readonly #arena: Arena
  readonly #partitions: Int32Array
  readonly #directories: Int32Array
  readonly #chunks: readonly Int32Array[]
  readonly #chunksMax: number
  readonly #chunkDepth: Uint8Array
  /** Number of chunks ever allocated. `#freeChunks` lists the chunks that were freed since. */
  #chunkCount = 0
  readonly #freeChunks: number[] = []
  #directoryTop = 16
  /** Freed directories by depth. */
  readonly #freeDirectories: number[][] = Array.from({ length: depthMax + 1 }, () => [])
  #entries = 0

  /** View and word of the address that the last `find` found. Valid until the next change. */
  #foundView: Int32Array
  /** The same position for `replaceAt`: its chunk slab and word. */
  foundSlab = 0
  foundWord = 0

  /** Called for each newly inserted key. Set only while lists keep key orders or a filter. */
  added: ((partition: number, hash: number, address: number) => void) | undefined

  constructor(memory: IndexMemory, arena: Arena) {
    this.#arena = arena
    this.#partitions = new Int32Array(memory.partitions)
    this.#directories = new Int32Array(memory.directories)
    this.#chunks = memory.chunks.map((slab) => new Int32Array(slab))
    this.#chunksMax = memory.chunks.reduce((sum, slab) => sum + slab.byteLength / chunkBytes, 0)
    this.#chunkDepth = new Uint8Array(this.#chunksMax)
    this.#foundView = this.#partitions
  }

  get entries(): number {
    return this.#entries
  }

  /** Bytes of chunks and directories in use. */
  get bytesUsed(): number {
    return (this.#chunkCount - this.#freeChunks.length) * chunkBytes + this.#directoryTop * 4
  }

  /** Like `bytesUsed`, but with the chunks that were freed. */
  get bytesTouched(): number {
    return this.#chunkCount * chunkBytes + this.#directoryTop * 4
  }

  /** Number of chunks ever used. The memory of later chunks was never touched. */
  get chunksTaken(): number {
    return this.#chunkCount
  }

  entriesOf(partition: number): number {
    return this.#partitions[partition * 4 + 2]!
  }

  /** Returns the address of a key's record, or 0 if there is none. */
  find(partition: number, hash: number, bucketId: number, key: Uint8Array, keyStart: number, keyBytes: number): number {
    const packed = this.#partitions[partition * 4 + 1]!
    if (packed === 0) return 0
    const chunk = this.#chunkFor(packed, hash)
    const view = this.#chunks[chunk >>> chunkSlabBits]!
    const base = (chunk & chunkSlabMask) * chunkWords
    const home = hash & (bucketsPerChunk - 1)
    const reach = view[base + home * 16 + 1]!
    const tag = hash | 0
    for (let distance = 0; distance <= reach; distance++) {
      const bucket = base + ((home + distance) & (bucketsPerChunk - 1)) * 16
      for (let entry = 2; entry < 2 + entriesPerBucket; entry++) {
        if (view[bucket + entry] !== tag) continue
        const address = view[bucket + entry + 7]! >>> 0
        if (address !== 0 && this.#arena.hasKey(address, bucketId, key, keyStart, keyBytes)) {
          this.#foundView = view
          this.foundSlab = chunk >>> chunkSlabBits
          this.foundWord = bucket + entry + 7
          return address
        }
      }
    }
    return 0
  }

  /** Calls `visit(address)` for every record of a partition whose key has this hash. Usually that is one. */
  visitHash(partition: number, hash: number, visit: (address: number) => void): void {
    const packed = this.#partitions[partition * 4 + 1]!
    if (packed === 0) return
    const chunk = this.#chunkFor(packed, hash)
    const view = this.#chunks[chunk >>> chunkSlabBits]!
    const base = (chunk & chunkSlabMask) * chunkWords
    const home = hash & (bucketsPerChunk - 1)
    const reach = view[base + home * 16 + 1]!
    for (let distance = 0; distance <= reach; distance++) {
      const bucket = base + ((home + distance) & (bucketsPerChunk - 1)) * 16
      for (let entry = 2; entry < 2 + entriesPerBucket; entry++) {
        const address = view[bucket + entry + 7]! >>> 0
        if (address !== 0 && view[bucket + entry] === (hash | 0)) visit(address)
      }
    }
  }

  /**
   * Points an entry to another record of its key, if it still points to `from`. The position comes
   * from an earlier `find`. An address is in the table only once, so the entry still belongs to the
   * same key. Returns false if the entry has moved.
   */
  replaceAt(slab: number, word: number, from: number, to: number): boolean {
    const view = this.#chunks[slab]!
    if (view[word] !== (from | 0)) return false
    Atomics.store(view, word, to | 0)
    return true
  }

  /** Points the entry that the last `find` found to another record of its key. Readers see either record. */
  replaceFound(address: number): void {
    Atomics.store(this.#foundView, this.foundWord, address | 0)
  }

  /** Removes the entry that the last `find` found. */
  removeFound(partition: number, hash: number): void {
    this.#remove(partition, hash, this.#foundView, this.foundWord)
  }

  /** Removes the entry with this hash whose address is at `word`. */
  #remove(partition: number, hash: number, view: Int32Array, word: number): void {
    const chunkBase = word - (word % chunkWords)
    const homeWord = chunkBase + (hash & (bucketsPerChunk - 1)) * 16
    Atomics.add(view, homeWord, 1)
    Atomics.store(view, word, 0)
    view[word - 7] = 0
    Atomics.add(view, homeWord, 1)
    this.#entries--
    Atomics.sub(this.#partitions, partition * 4 + 2, 1)
  }

  /**
   * Removes entries that point into segments with `isGone` 1, from the chunk at directory position
   * `position`. Returns the next position that has another chunk.
   */
  removeSegments(partition: number, position: number, isGone: Uint8Array): number {
    const packed = this.#partitions[partition * 4 + 1]!
    if (packed === 0) return 0
    const depth = packed & ((1 << depthBits) - 1)
    const size = 1 << depth
    if (position >= size) return size
    const chunk = this.#directories[(packed >>> depthBits) + position]!
    const view = this.#chunks[chunk >>> chunkSlabBits]!
    const base = (chunk & chunkSlabMask) * chunkWords
    for (let bucket = base; bucket < base + chunkWords; bucket += 16) {
      for (let word = bucket + 9; word < bucket + 9 + entriesPerBucket; word++) {
        const address = view[word]! >>> 0
        if (address === 0 || isGone[this.#arena.segmentOfAddress(address)] === 0) continue
        this.#remove(partition, view[word - 7]!, view, word)
      }
    }
    const span = 1 << (depth - this.#chunkDepth[chunk]!)
    return position - (position % span) + span
  }

  /** Adds an entry for a key that has none. Returns false if the reserved memory is used up. */
  insert(partition: number, hash: number, address: number): boolean {
    assert(address !== 0, 'An entry must point to a record')
    if (!this.#insert(partition, hash, address)) return false
    this.#entries++
    Atomics.add(this.#partitions, partition * 4 + 2, 1)
    this.added?.(partition, hash, address)
    return true
  }

  #insert(partition: number, hash: number, address: number): boolean {
    for (;;) {
      const packed = this.#partitions[partition * 4 + 1]!
      if (packed === 0) {
        if (!this.#createPartition(partition)) return false
        continue
      }
      const chunk = this.#chunkFor(packed, hash)
      if (this.#insertInto(chunk, hash, address)) return true
      if (!this.#split(partition, chunk, hash)) return false
    }
  }

  /**
   * Whether there is space for everything that can be staged at once. The worst case splits a chunk
   * in every partition, twice.
   */
  hasCapacity(): boolean {
    return this.#chunkCount - this.#freeChunks.length + 2 * Limits.partitions < this.#chunksMax
  }

  /** Returns the number of positions in a partition's directory. Visit its chunks with `visitChunk`. */
  directorySize(partition: number): number {
    const packed = this.#partitions[partition * 4 + 1]!
    return packed === 0 ? 0 : 1 << (packed & ((1 << depthBits) - 1))
  }

  /**
   * Calls `visit(address, hash)` for every entry of the chunk at directory position `position`.
   * Returns the next position that has another chunk. A position beyond the end visits nothing. The
   * hash is signed, because an unsigned one would be allocated on the heap.
   */
  visitChunk(partition: number, position: number, visit: (address: number, hash: number) => void): number {
    const packed = this.#partitions[partition * 4 + 1]!
    if (packed === 0) return 0
    const depth = packed & ((1 << depthBits) - 1)
    const size = 1 << depth
    if (position >= size) return size
    const chunk = this.#directories[(packed >>> depthBits) + position]!
    const view = this.#chunks[chunk >>> chunkSlabBits]!
    const base = (chunk & chunkSlabMask) * chunkWords
    for (let bucket = 0; bucket < bucketsPerChunk; bucket++) {
      for (let entry = 0; entry < entriesPerBucket; entry++) {
        const address = view[base + bucket * 16 + 9 + entry]! >>> 0
        if (address !== 0) visit(address, view[base + bucket * 16 + 2 + entry]!)
      }
    }
    const span = 1 << (depth - this.#chunkDepth[chunk]!)
    return position - (position % span) + span
  }

  /**
   * Frees memory that a partition no longer needs. Moves its few entries to new chunks, which
   * replace the old ones at once. A reader in an old chunk sees that the structure version has
   * changed.
   */
  shrink(partition: number): void {
    const header = partition * 4
    const packed = this.#partitions[header + 1]!
    if (packed === 0) return
    const entries = this.#partitions[header + 2]!
    const capacity = bucketsPerChunk * entriesPerBucket
    if (entries > 0 && entries * shrinkFactor >= capacity << (packed & ((1 << depthBits) - 1))) return
    const old = this.#chunksOf(packed)
    if (entries > 0 && entries * shrinkFactor >= old.length * capacity) return
    if (entries > 0 && (old.length === 1 || !this.#rebuild(old))) return
    const fresh = entries === 0 ? 0 : this.#partitions[spareHeader + 1]!
    Atomics.store(this.#partitions, header + 1, fresh)
    Atomics.add(this.#partitions, header, 1)
    this.#partitions[spareHeader + 1] = 0
    this.#releaseChunks(packed, old)
  }

  /**
   * Builds a second table from the entries of `chunks`, under the spare header. Without space it
   * returns false and changes nothing.
   */
  #rebuild(chunks: readonly number[]): boolean {
    for (const chunk of chunks) {
      const view = this.#chunks[chunk >>> chunkSlabBits]!
      const base = (chunk & chunkSlabMask) * chunkWords
      for (let bucket = base; bucket < base + chunkWords; bucket += 16) {
        for (let word = bucket + 9; word < bucket + 9 + entriesPerBucket; word++) {
          const address = view[word]! >>> 0
          if (address === 0 || this.#insert(Limits.partitions, view[word - 7]!, address)) continue
          const packed = this.#partitions[spareHeader + 1]!
          if (packed !== 0) this.#releaseChunks(packed, this.#chunksOf(packed))
          this.#partitions[spareHeader + 1] = 0
          return false
        }
      }
    }
    return true
  }

  #chunksOf(packed: number): number[] {
    const chunks: number[] = []
    const directory = packed >>> depthBits
    for (let position = 0; position < 1 << (packed & ((1 << depthBits) - 1)); position++) {
      const chunk = this.#directories[directory + position]!
      if (chunk !== chunks.at(-1)) chunks.push(chunk)
    }
    return chunks
  }

  /** Frees chunks that readers can no longer find, and clears them for their next use. */
  #releaseChunks(packed: number, chunks: readonly number[]): void {
    for (const chunk of chunks) {
      const view = this.#chunks[chunk >>> chunkSlabBits]!
      const base = (chunk & chunkSlabMask) * chunkWords
      for (let bucket = base; bucket < base + chunkWords; bucket += 16) {
        view[bucket + 1] = 0
        for (let word = bucket + 9; word < bucket + 9 + entriesPerBucket; word++) {
          if (view[word] !== 0) Atomics.store(view, word, 0)
        }
      }
      this.#freeChunks.push(chunk)
    }
    this.#freeDirectories[packed & ((1 << depthBits) - 1)]!.push(packed >>> depthBits)
  }

  #chunkFor(packed: number, hash: number): number {
    const depth = packed & ((1 << depthBits) - 1)
    return this.#directories[(packed >>> depthBits) + (depth === 0 ? 0 : hash >>> (32 - depth))]!
  }

  #insertInto(chunk: number, hash: number, address: number): boolean {
    const view = this.#chunks[chunk >>> chunkSlabBits]!
    const base = (chunk & chunkSlabMask) * chunkWords
    const home = hash & (bucketsPerChunk - 1)
    const homeWord = base + home * 16
    for (let distance = 0; distance <= probeReachMax; distance++) {
      const bucket = base + ((home + distance) & (bucketsPerChunk - 1)) * 16
      for (let entry = 2; entry < 2 + entriesPerBucket; entry++) {
        if (view[bucket + entry + 7] !== 0) continue
        Atomics.add(view, homeWord, 1)
        view[bucket + entry] = hash | 0
        Atomics.store(view, bucket + entry + 7, address | 0)
        if (distance > view[homeWord + 1]!) view[homeWord + 1] = distance
        Atomics.add(view, homeWord, 1)
        return true
      }
    }
    return false
  }

  #takeChunk(depth: number): number {
    if (this.#freeChunks.length === 0 && this.#chunkCount >= this.#chunksMax) return -1
    const chunk = this.#freeChunks.pop() ?? this.#chunkCount++
    this.#chunkDepth[chunk] = depth
    return chunk
  }

  #takeDirectory(depth: number): number {
    const free = this.#freeDirectories[depth]!.pop()
    if (free !== undefined) return free
    if (this.#directoryTop + (1 << depth) > this.#directories.length) return -1
    const offset = this.#directoryTop
    this.#directoryTop += 1 << depth
    return offset
  }

  #createPartition(partition: number): boolean {
    const chunk = this.#takeChunk(0)
    if (chunk < 0) return false
    const offset = this.#takeDirectory(0)
    if (offset < 0) return false
    this.#directories[offset] = chunk
    Atomics.store(this.#partitions, partition * 4 + 1, offset << depthBits)
    Atomics.add(this.#partitions, partition * 4, 1)
    return true
  }

  #doubleDirectory(partition: number): boolean {
    const packed = this.#partitions[partition * 4 + 1]!
    const depth = packed & ((1 << depthBits) - 1)
    const offset = packed >>> depthBits
    if (depth + 1 > depthMax) return false
    const doubled = this.#takeDirectory(depth + 1)
    if (doubled < 0) return false
    for (let position = 0; position < 1 << (depth + 1); position++) {
      this.#directories[doubled + position] = this.#directories[offset + (position >>> 1)]!
    }
    Atomics.store(this.#partitions, partition * 4 + 1, (doubled << depthBits) | (depth + 1))
    Atomics.add(this.#partitions, partition * 4, 1)
    this.#freeDirectories[depth]!.push(offset)
    return true
  }

  #split(partition: number, chunk: number, hash: number): boolean {
    const local = this.#chunkDepth[chunk]!
    if (
      local === (this.#partitions[partition * 4 + 1]! & ((1 << depthBits) - 1)) &&
      !this.#doubleDirectory(partition)
    ) {
      return false
    }
    const fresh = this.#takeChunk(local + 1)
    if (fresh < 0) return false
    this.#chunkDepth[chunk] = local + 1
    const view = this.#chunks[chunk >>> chunkSlabBits]!
    const base = (chunk & chunkSlabMask) * chunkWords
    const movedBit = 31 - local
    this.#copyMoved(view, base, fresh, movedBit)
    const packed = this.#partitions[partition * 4 + 1]!
    const depth = packed & ((1 << depthBits) - 1)
    const span = 1 << (depth - local - 1)
    const first = local === 0 ? 0 : (hash >>> (32 - local)) << (depth - local)
    for (let position = first + span; position < first + 2 * span; position++) {
      Atomics.store(this.#directories, (packed >>> depthBits) + position, fresh)
    }
    Atomics.add(this.#partitions, partition * 4, 1)
    this.#clearMoved(view, base, movedBit)
    return true
  }

  /** Fills a new chunk that readers cannot find yet. Every entry keeps its place, so it always fits. */
  #copyMoved(view: Int32Array, base: number, fresh: number, movedBit: number): void {
    const target = this.#chunks[fresh >>> chunkSlabBits]!
    const targetBase = (fresh & chunkSlabMask) * chunkWords
    for (let bucket = 0; bucket < bucketsPerChunk; bucket++) {
      const word = bucket * 16
      for (let entry = 2; entry < 2 + entriesPerBucket; entry++) {
        const tag = view[base + word + entry]!
        const address = view[base + word + entry + 7]!
        if (address === 0 || ((tag >>> movedBit) & 1) === 0) continue
        target[targetBase + word + entry] = tag
        target[targetBase + word + entry + 7] = address
        const home = tag & (bucketsPerChunk - 1)
        const homeWord = targetBase + home * 16
        target[homeWord + 1] = Math.max(target[homeWord + 1]!, (bucket - home) & (bucketsPerChunk - 1))
      }
    }
  }

  /** Removes the entries that a split moved away, and shortens the reach of the buckets. */
  #clearMoved(view: Int32Array, base: number, movedBit: number): void {
    const reach = new Int32Array(bucketsPerChunk)
    for (let bucket = 0; bucket < bucketsPerChunk; bucket++) {
      const word = base + bucket * 16
      for (let entry = 2; entry < 2 + entriesPerBucket; entry++) {
        if (view[word + entry + 7] === 0) continue
        if ((view[word + entry]! >>> movedBit) & 1) {
          Atomics.store(view, word + entry + 7, 0)
        } else {
          const home = view[word + entry]! & (bucketsPerChunk - 1)
          reach[home] = Math.max(reach[home]!, (bucket - home) & (bucketsPerChunk - 1))
        }
      }
    }
    for (let bucket = 0; bucket < bucketsPerChunk; bucket++) {
      const word = base + bucket * 16
      Atomics.add(view, word, 1)
      view[word + 1] = reach[bucket]!
      Atomics.add(view, word, 1)
    }
  }
}
