/**
 * A cache of immutable pieces of tables in shared memory. Any thread reads it without a lock, and
 * any thread fills it. The key of a piece is two words: its namespace, and its number within the
 * namespace. A key always refers to the same data, so nothing is ever invalidated. Pieces of
 * removed tables are evicted over time. A piece larger than a frame takes several frames, each in
 * its own set. It can be read only while all of them are there.
 *
 *   control, i32:          0 ways in use   1 pieces evicted so far
 *   sets, i32 x 32 each:   0 lock: 1 while a thread fills a frame   1 hand of the clock
 *                          2 referenced: one bit per way            3 zero
 *                          4..11 stamps: 0 never filled, odd while being filled
 *                          12..19 namespaces   20..27 pieces   28..31 zero
 *   frames:                slabs; the frame of (way, set) has number way * sets + set, so unused
 *                          ways touch no memory
 *
 * Each set replaces pieces by CLOCK (Corbato, 1968): the hand skips pieces that were used since its
 * last pass. A reader remembers the stamp, copies what it needs, and then checks that the stamp has
 * not changed. Until then, any length that it reads may be torn. A thread that cannot lock a set
 * does not wait: it bypasses the cache. A thread that dies while it fills a frame therefore costs
 * one set, until the shard gets new memory.
 *
 * If the data is larger than the cache, most pieces are read only once. So only one piece in
 * `admitOneIn` may evict another. Pieces that are read often still get in, and the others cost no
 * copy.
 */

import { copyWords } from '../../../base/bytes.ts'
import { StorageLimits } from '../../../config.ts'
import { createSlabs } from './arena.ts'

const waysMax = 8
const setWords = 32
const SetWord = { lock: 0, hand: 1, referenced: 2, stamps: 4, namespaces: 12, pieces: 20 } as const
const ControlWord = { ways: 0, displaced: 1 } as const
/** One in this many pieces may evict another. A power of two. */
const admitOneIn = 4
/**
 * A piece larger than a frame takes several. All frames but the first are stored under a namespace
 * with the bit `restNamespace`, which no other piece has. The number of the frame is in the bits
 * above `pieceBits`. Large pieces therefore have numbers below 4 million, and at most 1024 frames.
 */
const pieceBits = 22
const restNamespace = 0x8000_0000
/** Maximum share of the enabled cache that one piece may take. */
const pieceShareMax = 1 / 32

/** The shared memory of a cache; can be posted to any thread. */
export type SharedCacheMemory = {
  readonly control: SharedArrayBuffer
  readonly sets: SharedArrayBuffer
  readonly frames: readonly SharedArrayBuffer[]
  /** Bytes of a frame, a power of two. */
  readonly frameBytes: number
}

/** A part of a slab. `start` is an offset in bytes. */
export type SlabArea = { slab: number; start: number; bytes: number }

/** Reserves address space for a cache of at most `bytes`. Only enabled ways use memory, see `grow`. */
export function createSharedCacheMemory(bytes: number, frameBytes: number): SharedCacheMemory {
  const sets = Math.max(1, Math.floor(bytes / (waysMax * frameBytes)))
  const frames = createSlabs(sets * waysMax * frameBytes)
  return {
    control: new SharedArrayBuffer(128),
    sets: new SharedArrayBuffer(sets * setWords * 4),
    frames,
    frameBytes,
  }
}

/** One thread's access to a cache. */
export class SharedCache {
  readonly #control: Int32Array
  readonly #sets: Int32Array
  readonly #setCount: number
  readonly #framesU8: readonly Uint8Array[]
  readonly #framesI32: readonly Int32Array[]
  readonly #framesPerSlab: number
  readonly frameBytes: number
  /** Whether the frames above the enabled ways have another owner. Only the shard thread knows it. */
  #hasShrunk = false
  #refused = 0
  #stampWord = 0
  #stamp = 0

  /** The piece that the last `find` found. Copy what you need, then check `isUnchanged`. */
  u8: Uint8Array
  i32: Int32Array
  start = 0

  constructor(memory: SharedCacheMemory) {
    this.#control = new Int32Array(memory.control)
    this.#sets = new Int32Array(memory.sets)
    this.#setCount = this.#sets.length / setWords
    this.#framesU8 = memory.frames.map((slab) => new Uint8Array(slab))
    this.#framesI32 = memory.frames.map((slab) => new Int32Array(slab))
    this.frameBytes = memory.frameBytes
    this.#framesPerSlab = StorageLimits.slabBytesMax / memory.frameBytes
    this.u8 = this.#framesU8[0]!
    this.i32 = this.#framesI32[0]!
  }

  /** Bytes of memory that the enabled ways may take. */
  get bytes(): number {
    return this.ways * this.bytesPerWay
  }

  /** Bytes that one more way would take. */
  get bytesPerWay(): number {
    return this.#setCount * (this.frameBytes + (setWords * 4) / waysMax)
  }

  /** Exact on the shard thread, which alone changes it. Its memory budget reads it for every write. */
  get ways(): number {
    return this.#control[ControlWord.ways]!
  }

  get isComplete(): boolean {
    return this.ways === waysMax || this.#hasShrunk
  }

  /** Number of pieces evicted, by any thread. Wraps as a u32, and may miss some. */
  get displaced(): number {
    return this.#control[ControlWord.displaced]! >>> 0
  }

  /** Enables one more way. Only the shard thread may call it. Memory once used stays with the process. */
  grow(): void {
    if (!this.isComplete) Atomics.add(this.#control, ControlWord.ways, 1)
  }

  /**
   * Disables the last way for good, and returns its frames, which the caller may overwrite. Returns
   * none if there is no way, or if another thread is filling a frame. Only the shard thread may call it.
   */
  shrink(): SlabArea[] {
    const sets = this.#sets
    const way = this.ways - 1
    if (way < 0) return []
    // `insert` reads the ways under the lock of its set, so it no longer fills this one once the
    // loop has passed that set.
    Atomics.store(this.#control, ControlWord.ways, way)
    for (let base = 0; base < sets.length; base += setWords) {
      if (Atomics.compareExchange(sets, base + SetWord.lock, 0, 1) !== 0) {
        Atomics.store(this.#control, ControlWord.ways, way + 1)
        return []
      }
      // No piece has the namespace 0. The new stamp stops readers that have already found the piece.
      sets[base + SetWord.namespaces + way] = 0
      Atomics.add(sets, base + SetWord.stamps + way, 2)
      Atomics.store(sets, base + SetWord.lock, 0)
    }
    this.#hasShrunk = true
    const { slabBytesMax } = StorageLimits
    const wayBytes = this.#setCount * this.frameBytes
    return this.#framesU8.flatMap((_, slab) => {
      const start = Math.max(0, way * wayBytes - slab * slabBytesMax)
      const end = Math.min(slabBytesMax, (way + 1) * wayBytes - slab * slabBytesMax)
      return start < end ? { slab, start, bytes: end - start } : []
    })
  }

  /**
   * Looks for a piece. If it returns true, the piece is at `start` of `u8` and `i32`. Check
   * `isUnchanged` after reading it.
   */
  find(namespace: number, piece: number): boolean {
    const sets = this.#sets
    const set = this.#setOf(namespace, piece)
    const base = set * setWords
    for (let way = 0; way < waysMax; way++) {
      if (!this.#isAt(base + way, namespace, piece)) continue
      const stampWord = base + SetWord.stamps + way
      const stamp = Atomics.load(sets, stampWord)
      if (stamp === 0 || (stamp & 1) === 1) return false
      // The stamp may belong to another piece that took the frame meanwhile.
      if (!this.#isAt(base + way, namespace, piece)) return false
      // If two threads set a bit at once, one bit may be lost. Its piece is then evicted a little
      // early.
      const bit = 1 << way
      if ((sets[base + SetWord.referenced]! & bit) === 0) sets[base + SetWord.referenced]! |= bit
      this.#stampWord = stampWord
      this.#stamp = stamp
      this.#show(way, set)
      return true
    }
    return false
  }

  /** Whether the data read since the last `find` is complete and belongs to that piece. */
  isUnchanged(): boolean {
    return Atomics.add(this.#sets, this.#stampWord, 0) === this.#stamp
  }

  /**
   * Copies a piece of `words` words, larger than a frame, to the start of `target`. Returns false
   * if part of it is missing. The content of `target` is then undefined.
   */
  copyLarge(namespace: number, piece: number, words: number, target: Int32Array): boolean {
    const frameWords = this.frameBytes >>> 2
    for (let from = 0, frame = 0; from < words; from += frameWords, frame++) {
      const isThere =
        frame === 0 ? this.find(namespace, piece) : this.find(namespace | restNamespace, piece | (frame << pieceBits))
      if (!isThere) return false
      copyWords(this.i32, this.start >>> 2, target, from, Math.min(frameWords, words - from))
      if (!this.isUnchanged()) return false
    }
    return true
  }

  /**
   * Stores a piece if there is a free frame for it: `headWords` words of `head`, then `words` words
   * of `source`. Ignores a piece larger than a frame. `namespace` must be above 0 and below 2^31.
   * If `mayDisplace` is undefined, it calls `#mayDisplace` when the set is full. Returns whether
   * the cache has the piece now. It does not if another thread has locked the set.
   */
  insert(
    namespace: number,
    piece: number,
    head: Int32Array,
    headWords: number,
    source: Int32Array,
    from: number,
    words: number,
    mayDisplace?: boolean,
  ): boolean {
    if ((headWords + words) * 4 > this.frameBytes) return false
    let ways = this.#control[ControlWord.ways]!
    const sets = this.#sets
    const set = this.#setOf(namespace, piece)
    const base = set * setWords
    let way = this.#emptyWay(base, ways)
    if (way < 0 && (ways === 0 || !(mayDisplace ?? this.#mayDisplace()))) return false
    if (Atomics.compareExchange(sets, base + SetWord.lock, 0, 1) !== 0) return false
    // The cache may have shrunk meanwhile.
    ways = Atomics.load(this.#control, ControlWord.ways)
    if (ways > 0 && !this.#holds(base, namespace, piece)) {
      way = this.#emptyWay(base, ways)
      if (way < 0) {
        way = this.#victim(base, ways)
        this.#control[ControlWord.displaced]!++
      }
      const stampWord = base + SetWord.stamps + way
      Atomics.add(sets, stampWord, 1)
      sets[base + SetWord.namespaces + way] = namespace
      sets[base + SetWord.pieces + way] = piece
      this.#show(way, set)
      copyWords(head, 0, this.i32, this.start >>> 2, headWords)
      copyWords(source, from, this.i32, (this.start >>> 2) + headWords, words)
      Atomics.add(sets, stampWord, 1)
    }
    Atomics.store(sets, base + SetWord.lock, 0)
    return ways > 0
  }

  /** Like `insert`, for a piece larger than a frame. Ignores pieces too large for the cache. */
  insertLarge(
    namespace: number,
    piece: number,
    head: Int32Array,
    headWords: number,
    source: Int32Array,
    from: number,
    words: number,
  ): void {
    const frameWords = this.frameBytes >>> 2
    const frames = Math.ceil((headWords + words) / frameWords)
    const isTooLarge = frames * this.frameBytes > this.bytes * pieceShareMax || frames > 1 << (32 - pieceBits)
    if (isTooLarge || piece >>> pieceBits !== 0) return
    const mayDisplace = this.#mayDisplace()
    // The first frame is stored last. A reader that finds it will most likely find the others.
    for (let frame = frames - 1; frame > 0; frame--) {
      const first = frame * frameWords - headWords
      const length = Math.min(frameWords, words - first)
      const name = piece | (frame << pieceBits)
      if (!this.insert(namespace | restNamespace, name, head, 0, source, from + first, length, mayDisplace)) return
    }
    this.insert(namespace, piece, head, headWords, source, from, frameWords - headWords, mayDisplace)
  }

  /** Whether the next piece may evict another. */
  #mayDisplace(): boolean {
    return (++this.#refused & (admitOneIn - 1)) === 0
  }

  #setOf(namespace: number, piece: number): number {
    let hash = Math.imul(namespace, 0x9e3779b1) ^ Math.imul(piece, 0x85ebca6b)
    hash = Math.imul(hash ^ (hash >>> 15), 0xc2b2ae35)
    return Math.floor((((hash ^ (hash >>> 13)) >>> 0) * this.#setCount) / 0x1_0000_0000)
  }

  #emptyWay(base: number, ways: number): number {
    for (let way = 0; way < ways; way++) if (this.#sets[base + SetWord.stamps + way] === 0) return way
    return -1
  }

  /** Whether a way is labelled with a piece. `at` is the first word of its set, plus the way. */
  #isAt(at: number, namespace: number, piece: number): boolean {
    return this.#sets[at + SetWord.pieces] === (piece | 0) && this.#sets[at + SetWord.namespaces] === (namespace | 0)
  }

  #holds(base: number, namespace: number, piece: number): boolean {
    for (let way = 0; way < waysMax; way++) {
      if (this.#isAt(base + way, namespace, piece) && this.#sets[base + SetWord.stamps + way] !== 0) return true
    }
    return false
  }

  /** Returns the first way, from the hand on, that was not used since the hand last passed it. */
  #victim(base: number, ways: number): number {
    const sets = this.#sets
    let hand = sets[base + SetWord.hand]! % ways
    for (let steps = 0; steps < ways; steps++) {
      const bit = 1 << hand
      if ((sets[base + SetWord.referenced]! & bit) === 0) break
      sets[base + SetWord.referenced]! &= ~bit
      hand = (hand + 1) % ways
    }
    sets[base + SetWord.hand] = (hand + 1) % ways
    return hand
  }

  #show(way: number, set: number): void {
    const frame = way * this.#setCount + set
    const slab = Math.floor(frame / this.#framesPerSlab)
    this.u8 = this.#framesU8[slab]!
    this.i32 = this.#framesI32[slab]!
    this.start = (frame - slab * this.#framesPerSlab) * this.frameBytes
  }
}
