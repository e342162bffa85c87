/**
 * The dots of a partition that have reached one replica, over all keys. Each actor has a base, up
 * to which every dot has arrived, and a bitmap of dots above it (the bitmapped version vector of
 * Goncalves et al., 2017).
 *
 *     actor a:  base 7, dots 9 10 13            1 2 3 4 5 6 7 . 9 10 . . 13
 *
 * If the dot set covers a dot but the replica lacks its version, that version has been replaced. So
 * a replica can forget deleted keys entirely and still refuse their versions when these arrive late
 * (`joinWithDotSet`).
 *
 * The rule for callers: **a dot set is never ahead of the data.** Add a dot only in the group
 * commit that holds its version. Join another replica's dot set only after everything that it
 * covers has been merged and is durable. A dot set that lags behind is safe: it drops less.
 *
 * Normal form: the dot directly above the base is never set, because the base would include it.
 * Actors without dots have no entry. So equal dot sets have equal bytes. A dot more than
 * `dotsAheadMax` above the base is not recorded.
 *
 * In memory the bitmap is a ring buffer: a counter's bit is the counter modulo the ring buffer's
 * size. So the base moves without shifting bits. The code that stores a dot set adds a checksum to
 * the encoded form. Little-endian, version 1:
 *
 *     0 u8  format version  1 u8 0  2 u16 entries
 *     4 entries, ascending by actor id as unsigned 64-bit numbers, each
 *         0 u32 actorLow  4 u32 actorHigh  8 u32 baseLow  12 u16 baseHigh  14 u16 bitmapWords
 *        16 u32 x bitmapWords: bit i of word w is dot base + 1 + 32w + i; the last word is not 0
 */

import { assert } from '../../base/assert.ts'
import { ByteReader, ByteWriter } from '../../base/bytes.ts'
import type { DotBounds } from './dot-bounds.ts'
import { type ActorId, type ActorIndex, type ActorTable, counterMax, inIdOrder, type Vector } from './version-set.ts'

/** Consecutive dots of one actor in a partition, as a bulk load assigns them to its entries. */
export type DotRange = ActorId & { readonly partition: number; readonly first: number; readonly count: number }

export const dotSetFormatVersion = 1

/**
 * A dot further above its base is not recorded. Limits the bitmap to 8 KiB per actor. Exchanges
 * between replicas raise the base.
 */
export const dotsAheadMax = 65_536

/** Maximum number of entries: their count is a u16. */
const entriesMax = 0xffff
const noBits = new Uint32Array(0)
/** An empty bitmap up to this size is kept for later out-of-order dots. A larger one is released. */
const keptWordsMax = 32

/** Why bytes are not a dot set. `actor`: the actor table has no space for one of its actors. */
export type DotSetFault = 'version' | 'length' | 'order' | 'form' | 'actor'

/** Returns the index of the actor with a 64-bit id, and assigns one if it is new. Negative if there is no space. */
export type ActorIndexer = (low: number, high: number) => ActorIndex

/** The dots of one actor. */
class ActorDots {
  readonly actor: ActorIndex
  base = 0
  /** The greatest dot recorded, or the base if the bitmap is empty. */
  top = 0
  /** A ring buffer of bits for the dots above the base. Its size is a power of two, and at least `top - base`. */
  #bits: Uint32Array = noBits

  constructor(actor: ActorIndex) {
    this.actor = actor
  }

  has(counter: number): boolean {
    if (counter <= this.base) return true
    return counter <= this.top && this.#bit(counter)
  }

  /** Records a dot at most `dotsAheadMax` above the base. */
  add(counter: number): void {
    if (counter <= this.base) return
    if (counter === this.base + 1) {
      this.base = counter
      if (this.top < counter) this.top = counter
      else {
        this.#clear(counter)
        this.#normalise()
      }
      return
    }
    assert(counter - this.base <= dotsAheadMax, 'A recorded dot must be at most dotsAheadMax above the base')
    this.#grow(counter - this.base)
    this.#bits[this.#word(counter)]! |= 1 << (counter & 31)
    if (counter > this.top) this.top = counter
  }

  /** Records all dots up to `counter`. */
  raiseBase(counter: number): void {
    if (counter <= this.base) return
    if (counter >= this.top) {
      this.base = counter
      this.top = counter
      this.#releaseLargeBitmap()
      this.#bits.fill(0)
      return
    }
    while (this.base < counter) this.#clear(++this.base)
    this.#normalise()
  }

  /** Fills an empty entry from its encoded form, which the caller has checked. */
  load(base: number, words: Uint32Array): void {
    assert(this.top === 0, 'Two actor ids must not share an index')
    this.raiseBase(base)
    for (const [index, word] of words.entries()) {
      for (let bit = 0; bit < 32; bit++) if ((word & (1 << bit)) !== 0) this.add(base + 1 + index * 32 + bit)
    }
  }

  /** Number of words in the encoded bitmap. */
  wordCount(): number {
    return (this.top - this.base + 31) >>> 5
  }

  /** Returns word `index` of the encoded bitmap. */
  wordOf(index: number): number {
    let word = 0
    for (let bit = 0; bit < 32; bit++) {
      const counter = this.base + 1 + index * 32 + bit
      if (counter <= this.top && this.#bit(counter)) word |= 1 << bit
    }
    return word >>> 0
  }

  // Counters exceed 32 bits. Bit operations still work, because the size of the ring buffer is a
  // power of two and only the low bits matter.

  #word(counter: number): number {
    return (counter >>> 5) & (this.#bits.length - 1)
  }

  #bit(counter: number): boolean {
    return this.#bits.length > 0 && (this.#bits[this.#word(counter)]! & (1 << (counter & 31))) !== 0
  }

  #clear(counter: number): void {
    if (this.#bits.length > 0) this.#bits[this.#word(counter)]! &= ~(1 << (counter & 31))
  }

  /** Moves the base over the dots that directly follow it. */
  #normalise(): void {
    while (this.base < this.top && this.#bit(this.base + 1)) this.#clear(++this.base)
    if (this.base === this.top) this.#releaseLargeBitmap()
  }

  #releaseLargeBitmap(): void {
    if (this.#bits.length > keptWordsMax) this.#bits = noBits
  }

  #grow(dots: number): void {
    if (dots <= this.#bits.length * 32) return
    let words = Math.max(1, this.#bits.length)
    while (words * 32 < dots) words *= 2
    const old = this.#bits
    const oldMask = old.length - 1
    this.#bits = new Uint32Array(words)
    if (old.length === 0) return
    for (let counter = this.base + 1; counter <= this.top; counter++) {
      if ((old[(counter >>> 5) & oldMask]! & (1 << (counter & 31))) !== 0) {
        this.#bits[this.#word(counter)]! |= 1 << (counter & 31)
      }
    }
  }
}

/** The dots of one partition that a replica has. Owned by the partition's shard, and not shared between threads. */
export class DotSet {
  /** Sorted by actor. There are few: the replicas of the partition and their earlier incarnations. */
  readonly #entries: ActorDots[] = []

  /** Whether no dot is recorded. */
  get isEmpty(): boolean {
    return this.#entries.length === 0
  }

  /** Whether the dot has reached this replica. */
  covers(actor: ActorIndex, counter: number): boolean {
    return this.#find(actor)?.has(counter) ?? false
  }

  /** Returns the counter up to which every dot of `actor` has arrived, or 0 for an unknown actor. */
  base(actor: ActorIndex): number {
    return this.#find(actor)?.base ?? 0
  }

  /**
   * Returns the greatest counter of `actor` that has arrived, or 0 for an unknown actor. For this
   * node's own actor, a counter above any that this run has used indicates a rollback.
   */
  top(actor: ActorIndex): number {
    return this.#find(actor)?.top ?? 0
  }

  /** Whether a dot lies above the base of its actor. */
  get hasGap(): boolean {
    return this.#entries.some(({ base, top }) => top > base)
  }

  /** Returns the highest dot of each actor. */
  tops(): Vector {
    return this.#entries.map(({ actor, top }) => ({ actor, counter: top }))
  }

  /** Returns the bases as a vector. Replicas exchange these to compute stability. */
  bases(): Vector {
    return this.#entries.filter((entry) => entry.base > 0).map((entry) => ({ actor: entry.actor, counter: entry.base }))
  }

  get actorCount(): number {
    return this.#entries.length
  }

  /** Adds each actor to `bounds`, with its base as `seen`. Allocates nothing. */
  addBasesTo(bounds: DotBounds, actors: ActorTable): void {
    for (const { actor, base } of this.#entries)
      bounds.addActor(actors.lowOf(actor) | 0, actors.highOf(actor) | 0, base)
  }

  /**
   * Records a dot whose version is being made durable. Returns false if the dot is too far above
   * the base. That is safe, because the version is stored anyway. Allocates nothing if dots arrive
   * in order.
   */
  add(actor: ActorIndex, counter: number): boolean {
    assert(Number.isInteger(counter) && counter > 0 && counter <= counterMax, 'A counter must be 1 to 2^48 - 1')
    const entry = counter <= dotsAheadMax ? this.#findOrAdd(actor) : this.#find(actor)
    if (entry === undefined || counter - entry.base > dotsAheadMax) return false
    entry.add(counter)
    return true
  }

  /** Records every dot of `actor` up to `counter`, after an exchange that delivered all of them. */
  raiseBase(actor: ActorIndex, counter: number): void {
    assert(Number.isInteger(counter) && counter > 0 && counter <= counterMax, 'A counter must be 1 to 2^48 - 1')
    this.#findOrAdd(actor).raiseBase(counter)
  }

  /** Adds all dots of `other`, after an exchange that delivered their versions or what replaced them. */
  join(other: DotSet): void {
    for (const theirs of other.#entries) {
      const ours = this.#findOrAdd(theirs.actor)
      ours.raiseBase(theirs.base)
      for (let counter = theirs.base + 1; counter <= theirs.top; counter++) if (theirs.has(counter)) ours.add(counter)
    }
  }

  /** Encodes the dot set. Equal dot sets have equal bytes on every node. */
  encode(actors: ActorTable): Uint8Array {
    const sorted = inIdOrder(this.#entries, actors)
    const writer = new ByteWriter(4 + sorted.length * 16)
    writer.u8(dotSetFormatVersion)
    writer.u8(0)
    writer.u16(sorted.length)
    for (const entry of sorted) {
      assert(entry.top > 0 && !entry.has(entry.base + 1), 'A dot set must be in normal form')
      const words = entry.wordCount()
      writer.u32(actors.lowOf(entry.actor) >>> 0)
      writer.u32(actors.highOf(entry.actor) >>> 0)
      writer.u32(entry.base >>> 0)
      writer.u16(Math.floor(entry.base / 0x1_0000_0000))
      writer.u16(words)
      for (let word = 0; word < words; word++) writer.u32(entry.wordOf(word))
    }
    return writer.toBytes()
  }

  /**
   * Returns the dot set that `encode` wrote to `bytes[start, end)`, or why there is none. Accepts
   * only the normal form, and never throws.
   */
  static decode(bytes: Uint8Array, start: number, end: number, actorIndex: ActorIndexer): DotSet | DotSetFault {
    const reader = new ByteReader(bytes, start, end)
    const version = reader.u8()
    const reserved = reader.u8()
    const entryCount = reader.u16()
    if (reader.failed) return 'length'
    if (version !== dotSetFormatVersion) return 'version'
    if (reserved !== 0) return 'form'
    const entries: EncodedEntry[] = []
    for (let index = 0; index < entryCount; index++) {
      const entry = readEntry(reader, entries.at(-1))
      if (typeof entry === 'string') return entry
      entries.push(entry)
    }
    if (reader.remaining !== 0) return 'length'
    // Assign indices to actors only now: invalid bytes must leave no trace in the actor table.
    const dotSet = new DotSet()
    for (const { low, high, base, words } of entries) {
      const actor = actorIndex(low, high)
      if (actor < 0) return 'actor'
      dotSet.#findOrAdd(actor).load(base, words)
    }
    return dotSet
  }

  #find(actor: ActorIndex): ActorDots | undefined {
    for (const entry of this.#entries) if (entry.actor >= actor) return entry.actor === actor ? entry : undefined
    return undefined
  }

  #findOrAdd(actor: ActorIndex): ActorDots {
    let at = 0
    while (at < this.#entries.length && this.#entries[at]!.actor < actor) at++
    const found = this.#entries[at]
    if (found !== undefined && found.actor === actor) return found
    assert(Number.isInteger(actor) && actor >= 0 && actor <= 0xffff, 'An actor index must be a u16')
    assert(this.#entries.length < entriesMax, 'A dot set must have at most 65535 entries')
    const entry = new ActorDots(actor)
    if (at === this.#entries.length) this.#entries.push(entry)
    else this.#entries.splice(at, 0, entry)
    return entry
  }
}

type EncodedEntry = ActorId & { readonly base: number; readonly words: Uint32Array }

/** Reads the entry that follows `previous` in an encoded dot set. */
function readEntry(reader: ByteReader, previous: ActorId | undefined): EncodedEntry | DotSetFault {
  const low = reader.u32()
  const high = reader.u32()
  const baseLow = reader.u32()
  const base = reader.u16() * 0x1_0000_0000 + baseLow
  const wordCount = reader.u16()
  if (reader.failed || wordCount * 4 > reader.remaining) return 'length'
  if (previous !== undefined && (high - previous.high || low - previous.low) <= 0) return 'order'
  if (wordCount * 32 > dotsAheadMax) return 'form'
  const words = wordCount === 0 ? noBits : new Uint32Array(wordCount)
  for (let word = 0; word < wordCount; word++) words[word] = reader.u32()
  return isNormalForm(base, words) ? { low, high, base, words } : 'form'
}

/**
 * Whether an actor's base and encoded bitmap are in normal form: the actor has a dot, the bitmap
 * neither begins with a dot nor ends with an empty word, and no dot is above `counterMax`.
 */
export function isNormalForm(base: number, words: Uint32Array): boolean {
  if (words.length === 0) return base > 0
  const lastWord = words[words.length - 1]!
  const top = base + words.length * 32 - Math.clz32(lastWord)
  return (words[0]! & 1) === 0 && lastWord !== 0 && top <= counterMax
}
