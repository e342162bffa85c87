/**
 * Reads and writes the **single-version record** in place, without allocating. That is a record
 * with one version, any short vector and any key metadata, but no dedup ids and no last blind stamp
 * of its own. Nearly all records have this form. For the others, `load` returns false, and the
 * caller decodes the version set instead.
 *
 * A cursor holds the fields of one record, and refers to its content type, value and metadata where
 * they are. The caller may change the fields, and then store them as the next record of the key.
 */

import { AsciiStringCache } from '../../base/ascii-string-cache.ts'
import { noBytes, pad4, putTwoWords, twoWordsAt, u16At } from '../../base/bytes.ts'
import { sequenceOfStamp, storeBallotIn, termOfStamp } from '../../model/versions/ballot.ts'
import { ContentTypes, contentTypeCodeOf, contentTypeSpelledOut } from '../../model/versions/content-types.ts'
import { addDotDigest, keepFromZero, type MutableDigest } from '../../model/versions/digest.ts'
import { MutationAt } from '../../model/versions/mutation-codec.ts'
import { noId, type Stamp, stampBytes } from '../../model/versions/stamp.ts'
import { type ActorTable, metadataHeadBytes, type Seen, type Vector } from '../../model/versions/version-set.ts'
import { ByteRange } from './byte-range.ts'
import { actorCountOf, actorIdBytes, isU53, portableBucketId, portableRecordVersion } from './portable-record.ts'
import {
  encodeHead,
  encodeSimpleFields,
  isAlteredRecord,
  keyEndPadded,
  RecordFlag,
  recordHeaderBytes,
  SetFlag,
  simpleRecordBytes,
  simpleTimeMs,
  simpleValueStart,
  sizeAt,
  stampFlagOf,
  valuePadding,
  versionHeaderBytes,
} from './record.ts'

/** A record with a longer vector does not count as a single-version record. */
const actorsMax = 32
/** The numbers that `saveDots` writes before the vector. */
const savedFields = 4
const texts = new AsciiStringCache()

const vectorOfPositions = (length: number) => Array.from({ length }, (_, actor) => ({ actor, counter: 0 }))

export class RecordCursor implements ActorTable {
  // The vector, in any order. `actors` has the indices in a shard's actor table, and `lows` and
  // `highs` the halves of the ids.
  count = 0
  readonly actors = new Int32Array(actorsMax + 1)
  readonly lows = new Int32Array(actorsMax + 1)
  readonly highs = new Int32Array(actorsMax + 1)
  readonly counters = new Float64Array(actorsMax + 1)

  /** See `VersionSet.isAltered`. */
  #isAltered = false

  // The version. Its dot is the actor at position `writer` of the vector, and `counter`.
  writer = 0
  counter = 0
  isTombstone = false
  isBlind = false
  hasStamp = false
  readonly stamp = { timeUs: 0, id: noId }
  expiresAtMs = 0
  typeCode = 0
  /** Empty unless the content type is spelled out. */
  readonly type = new ByteRange()
  readonly value = new ByteRange()
  readonly metadata = new ByteRange()

  /** The actor index that each entry of the vector gets in the record that is being stored. */
  readonly #indices = new Int32Array(actorsMax + 1)

  /** The result of `seen`, and its vectors by their length. */
  readonly #seen: { vector: Vector; lastBlindStamp: Stamp | undefined } = { vector: [], lastBlindStamp: undefined }
  readonly #vectors: { readonly actor: number; counter: number }[][] = []

  /** The ballot of a strong record, which it stores in the place of a stamp (model/versions/ballot.ts). */
  get term(): number {
    return this.isBlind ? termOfStamp(this.stamp) : 0
  }

  get sequence(): number {
    return sequenceOfStamp(this.stamp)
  }

  setBallot(term: number, sequence: number): void {
    this.isBlind = this.hasStamp = true
    storeBallotIn(this.stamp, term, sequence)
  }

  /** Loads the record of an absent key. */
  clear(): void {
    this.count = 0
    this.metadata.length = 0
  }

  /** Loads a shard's record. Returns false if it is not a single-version record. */
  load(u8: Uint8Array, i32: Int32Array, at: number, actors: ActorTable): boolean {
    if (!this.#parse(u8, i32, at)) return false
    for (let entry = 0; entry < this.count; entry++) {
      this.lows[entry] = actors.lowOf(this.actors[entry]!)
      this.highs[entry] = actors.highOf(this.actors[entry]!)
    }
    return true
  }

  /**
   * Loads the portable record of `bytes` at `at`, which need not be trusted. Returns false if it is
   * not a single-version record, or malformed. Call `resolve` before `store`.
   */
  loadPortable(u8: Uint8Array, i32: Int32Array, at: number, bytes: number): boolean {
    const word = at >>> 2
    if (bytes < recordHeaderBytes + actorIdBytes || i32[word + 1] !== portableRecordVersion) return false
    const recordBytes = bytes - actorIdBytes * actorCountOf(u8, at)
    if (i32[word] !== recordBytes || !this.#parse(u8, i32, at) || this.bytes(0) !== recordBytes) return false
    for (let entry = 0, id = word + (recordBytes >>> 2); entry < this.count; entry++) {
      this.lows[entry] = i32[id++]!
      this.highs[entry] = i32[id++]!
      const isInOrder = this.actors[entry] === entry && (entry === 0 || this.#isBefore(entry - 1, entry))
      if (!isInOrder || this.counters[entry] === 0) return false
    }
    return this.isValid
  }

  #parse(u8: Uint8Array, i32: Int32Array, at: number): boolean {
    const end = at + sizeAt(i32, at)
    const isSimple = (u8[at + 12]! & RecordFlag.simple) !== 0
    let word = (at + keyEndPadded(u8, at)) >>> 2
    // A simple record has the flags and the type code of its version in its header.
    let kinds = i32[(at >>> 2) + 3]!
    let valueBytes = 0
    this.#isAltered = isAlteredRecord(u8, at)
    if (isSimple) {
      this.count = 1
      this.writer = 0
      this.actors[0] = kinds >>> 16
      this.counter = this.counters[0] = (i32[(at >>> 2) + 4]! >>> 0) + u16At(u8, at + 20) * 0x1_0000_0000
      kinds = (kinds & 0xffff) | (u8[at + 22]! << 16)
      valueBytes = end - valuePadding(kinds) - simpleValueStart(u8, at)
    } else {
      const count = i32[(at >>> 2) + 4]!
      if (((kinds >>> 8) & ~SetFlag.altered) !== 1 << 8 || count < 1 || count > actorsMax) return false
      if (4 * word + 8 * count + versionHeaderBytes > end) return false
      const actor = i32[word + 2 * count]! & 0xffff
      this.count = count
      this.writer = -1
      for (let entry = 0; entry < count; entry++, word += 2) {
        this.actors[entry] = i32[word]! & 0xffff
        this.counters[entry] = (i32[word]! >>> 16) * 0x1_0000_0000 + (i32[word + 1]! >>> 0)
        if (this.actors[entry] === actor) this.writer = entry
      }
      this.counter = (i32[word]! >>> 16) * 0x1_0000_0000 + (i32[word + 1]! >>> 0)
      kinds = i32[word + 2]!
      valueBytes = i32[word + 3]!
      word += 4
    }
    this.isTombstone = (kinds & RecordFlag.tombstone) !== 0
    this.isBlind = (kinds & RecordFlag.blind) !== 0
    this.typeCode = (kinds >>> 8) & 0xff
    this.expiresAtMs = kinds & RecordFlag.expiry ? twoWordsAt(i32, word) : 0
    if (kinds & RecordFlag.expiry) word += 2
    const hasShortStamp = isSimple && u8[at + 23] !== 0
    this.hasStamp = hasShortStamp || (kinds & RecordFlag.stamp) !== 0
    if (kinds & RecordFlag.stamp) {
      this.stamp.timeUs = twoWordsAt(i32, word)
      this.stamp.id = twoWordsAt(i32, word + 2)
      word += 4
    } else if (hasShortStamp) {
      this.stamp.timeUs = 1000 * simpleTimeMs(u8, i32, at)
      this.stamp.id = noId
      word++
    }
    const valueStart = 4 * word + pad4(kinds >>> 16)
    const metadataBytes = isSimple ? 0 : i32[(at >>> 2) + 5]!
    if (valueBytes < 0 || metadataBytes < 0 || valueStart + valueBytes + metadataBytes > end) return false
    this.type.set(u8, i32, 4 * word, kinds >>> 16)
    this.value.set(u8, i32, valueStart, valueBytes)
    this.metadata.set(u8, i32, valueStart + pad4(valueBytes), metadataBytes)
    return this.writer >= 0
  }

  /** Whether the version meets the rules that `decodeSet` checks. */
  get isValid(): boolean {
    const { type, stamp, metadata } = this
    if (this.counter === 0 || this.counter > this.counters[this.writer]! || !isU53(this.expiresAtMs)) return false
    if (this.hasStamp ? !isU53(stamp.timeUs) || !isU53(stamp.id) : this.isBlind) return false
    if (this.isTombstone && (this.value.length > 0 || this.expiresAtMs > 0)) return false
    if (metadata.length > 0 && (!this.isBlind || this.#isAltered || metadata.length < metadataHeadBytes)) return false
    if (!type.isPadded || !this.value.isPadded || !metadata.isPadded) return false
    if (this.typeCode !== contentTypeSpelledOut) return type.length === 0 && this.typeCode < ContentTypes.length

    return type.length > 0 && type.length <= 0xff && contentTypeCodeOf(this.contentType) === contentTypeSpelledOut
  }

  /** The content type. One that is not printable counts as the default. */
  get contentType(): string {
    const { u8, start, length } = this.type
    return (length === 0 ? ContentTypes[this.typeCode] : texts.textOf(u8, start, start + length)) ?? ContentTypes[0]!
  }

  /** Finds the index of each actor in a shard's table. Returns false if the table is full. */
  resolve(actors: { indexOf(low: number, high: number): number }): boolean {
    for (let entry = 0; entry < this.count; entry++) {
      this.actors[entry] = actors.indexOf(this.lows[entry]! >>> 0, this.highs[entry]! >>> 0)
      if (this.actors[entry]! < 0) return false
    }
    return true
  }

  /** Returns the position of an actor in the vector, or -1. */
  positionOf(actor: number): number {
    for (let entry = 0; entry < this.count; entry++) if (this.actors[entry] === actor) return entry
    return -1
  }

  /** Whether the vector covers a dot. */
  covers(actor: number, counter: number): boolean {
    const entry = this.positionOf(actor)
    return entry >= 0 && this.counters[entry]! >= counter
  }

  /** Makes a new dot the dot of the version, and adds it to the vector. */
  setDot(actor: number, counter: number, actors: ActorTable): void {
    let entry = this.positionOf(actor)
    if (entry < 0) {
      entry = this.count++
      this.actors[entry] = actor
      this.lows[entry] = actors.lowOf(actor)
      this.highs[entry] = actors.highOf(actor)
    }
    this.#isAltered = false
    this.writer = entry
    this.counter = this.counters[entry] = counter
  }

  setTombstone(): void {
    this.isTombstone = true
    this.expiresAtMs = this.typeCode = this.type.length = this.value.length = 0
  }

  /** Takes value, content type and expiry from the mutation at `at`, whose `plainMutationBytes` are checked. */
  setContentOfMutation(u8: Uint8Array, i32: Int32Array, at: number): void {
    this.isTombstone = false
    this.expiresAtMs = twoWordsAt(i32, (at + MutationAt.expiresAtMs) >>> 2)
    this.typeCode = u8[at + MutationAt.typeCode]!
    this.type.set(u8, i32, at + MutationAt.type, i32[(at + MutationAt.typeBytes) >>> 2]!)
    this.value.set(u8, i32, this.type.start + pad4(this.type.length), i32[(at + MutationAt.operandBytes) >>> 2]!)
  }

  /** What a context of the record covers. It is valid until the next call, and the cursor is its actor table. */
  get seen(): Seen {
    this.#vectors[this.count] ??= vectorOfPositions(this.count)
    const vector = this.#vectors[this.count]!
    for (let entry = 0; entry < this.count; entry++) vector[entry]!.counter = this.counters[entry]!
    this.#seen.vector = vector
    this.#seen.lastBlindStamp = this.isBlind ? this.stamp : undefined
    return this.#seen
  }

  lowOf(position: number): number {
    return this.lows[position]! >>> 0
  }

  highOf(position: number): number {
    return this.highs[position]! >>> 0
  }

  /** Whether the vector covers all that the vector of `other` covers. */
  descends(other: RecordCursor): boolean {
    for (let entry = 0; entry < other.count; entry++) {
      if (!this.covers(other.actors[entry]!, other.counters[entry]!)) return false
    }
    return true
  }

  /** Whether a read at `nowMs` returns the value. */
  isLive(nowMs: number): boolean {
    return !this.isTombstone && (this.expiresAtMs === 0 || this.expiresAtMs > nowMs)
  }

  /** Computes `digest` of model/versions/digest.ts, or with `withVector` its `readDigest` outside of a term. */
  digest(into: MutableDigest, withVector = false): void {
    const { lows, highs } = this
    into.low = into.high = 0
    addDotDigest(into, lows[this.writer]!, highs[this.writer]!, this.counter, this.isTombstone)
    keepFromZero(into)
    if (!withVector) return
    const isTombstone = false
    for (let entry = 0; entry < this.count; entry++) {
      addDotDigest(into, highs[entry]!, lows[entry]!, this.counters[entry]!, isTombstone)
    }
    keepFromZero(into)
  }

  get savedDotsBytes(): number {
    return 8 * (savedFields + 3 * this.count)
  }

  /** Copies all that `seen` and `digest` need to `savedDotsBytes` of `numbers`, from index `at` on. */
  saveDots(numbers: Float64Array, at: number): void {
    numbers[at++] = this.count | (this.writer << 8) | (this.isTombstone ? 1 << 16 : 0) | (this.isBlind ? 1 << 17 : 0)
    numbers[at++] = this.counter
    numbers[at++] = this.stamp.timeUs
    numbers[at++] = this.stamp.id
    for (let entry = 0; entry < this.count; entry++) {
      numbers[at++] = this.lows[entry]!
      numbers[at++] = this.highs[entry]!
      numbers[at++] = this.counters[entry]!
    }
  }

  /** Loads what `saveDots` has copied. Afterwards only `seen` and `digest` are valid. */
  loadDots(numbers: Float64Array, at: number): void {
    const packed = numbers[at++]!
    this.count = packed & 0xff
    this.writer = (packed >>> 8) & 0xff
    this.isTombstone = (packed & (1 << 16)) !== 0
    this.isBlind = (packed & (1 << 17)) !== 0
    this.counter = numbers[at++]!
    this.stamp.timeUs = numbers[at++]!
    this.stamp.id = numbers[at++]!
    for (let entry = 0; entry < this.count; entry++) {
      this.lows[entry] = numbers[at++]!
      this.highs[entry] = numbers[at++]!
      this.counters[entry] = numbers[at++]!
    }
  }

  // These are methods, because V8 calls into its runtime for each use of a private getter.
  #isSimple(): boolean {
    return this.count === 1 && this.counters[0] === this.counter && this.metadata.length === 0
  }

  /** Only a simple record of a write that is not blind may have a short stamp. */
  #stampFlag(): number {
    if (!this.hasStamp) return 0
    return this.#isSimple() && !this.isBlind ? stampFlagOf(this.stamp) : RecordFlag.stamp
  }

  #flags(): number {
    const stamp = this.#stampFlag()
    const expiry = this.expiresAtMs > 0 ? RecordFlag.expiry : 0
    return stamp | expiry | (this.isTombstone ? RecordFlag.tombstone : 0) | (this.isBlind ? RecordFlag.blind : 0)
  }

  /** Returns the size of the record under a key of `keyBytes`. */
  bytes(keyBytes: number): number {
    const { type, value, metadata } = this
    if (this.#isSimple()) return simpleRecordBytes(this.#flags(), keyBytes, type.length, value.length)
    const timesBytes = (this.expiresAtMs > 0 ? 8 : 0) + (this.hasStamp ? stampBytes : 0)
    const contentBytes = pad4(type.length) + pad4(value.length) + pad4(metadata.length)
    return recordHeaderBytes + pad4(keyBytes) + 8 * this.count + versionHeaderBytes + timesBytes + contentBytes
  }

  get portableBytes(): number {
    return this.bytes(0) + actorIdBytes * this.count
  }

  /** Writes the record of a shard at `at`. */
  store(
    u8: Uint8Array,
    i32: Int32Array,
    at: number,
    slot: number,
    bucketId: number,
    key: Uint8Array,
    keyStart: number,
    keyBytes: number,
  ): void {
    this.#encode(u8, i32, at, this.bytes(keyBytes), slot, bucketId, key, keyStart, keyBytes, this.actors)
  }

  /** Writes the portable record at `at`. */
  storePortable(u8: Uint8Array, i32: Int32Array, at: number): void {
    const indices = this.#indices
    const bytes = this.bytes(0)
    const ids = (at + bytes) >>> 2
    for (let entry = 0; entry < this.count; entry++) {
      let position = 0
      for (let other = 0; other < this.count; other++) if (this.#isBefore(other, entry)) position++
      indices[entry] = position
      i32[ids + 2 * position] = this.lows[entry]!
      i32[ids + 2 * position + 1] = this.highs[entry]!
    }
    this.#encode(u8, i32, at, bytes, portableRecordVersion, portableBucketId, noBytes, 0, noBytes.length, indices)
  }

  /** Whether one entry of the vector has a lower actor id than another. */
  #isBefore(a: number, b: number): boolean {
    const { lows, highs } = this
    return highs[a] === highs[b] ? lows[a]! >>> 0 < lows[b]! >>> 0 : highs[a]! >>> 0 < highs[b]! >>> 0
  }

  #encode(
    u8: Uint8Array,
    i32: Int32Array,
    at: number,
    bytes: number,
    slot: number,
    bucketId: number,
    key: Uint8Array,
    keyStart: number,
    keyBytes: number,
    indices: Int32Array,
  ): void {
    const { type, value, metadata, count, counter, expiresAtMs, stamp, typeCode } = this
    const flags = this.#flags()
    const actor = indices[this.writer]!
    encodeHead(u8, i32, at, bytes, slot, bucketId, key, keyStart, keyBytes)
    let word = (at + recordHeaderBytes + pad4(keyBytes)) >>> 2
    if (this.#isSimple()) {
      word = encodeSimpleFields(
        u8,
        i32,
        at,
        flags,
        typeCode,
        actor,
        counter,
        expiresAtMs,
        stamp,
        type.length,
        value.length,
      )
      value.copyTo(i32, type.copyTo(i32, word))
      return
    }
    const setFlags = this.#isAltered ? SetFlag.altered : 0
    i32[(at >>> 2) + 3] = (flags & (RecordFlag.expiry | RecordFlag.tombstone)) | (setFlags << 8) | (1 << 16)
    i32[(at >>> 2) + 4] = count
    i32[(at >>> 2) + 5] = metadata.length
    for (let entry = 0; entry < count; entry++) {
      // A record has its vector in the order of the indices.
      let to = word
      for (let other = 0; other < count; other++) if (indices[other]! < indices[entry]!) to += 2
      i32[to] = indices[entry]! | (Math.floor(this.counters[entry]! / 0x1_0000_0000) << 16)
      i32[to + 1] = this.counters[entry]!
    }
    word += 2 * count
    i32[word++] = actor | (Math.floor(counter / 0x1_0000_0000) << 16)
    i32[word++] = counter
    i32[word++] = flags | (typeCode << 8) | (type.length << 16)
    i32[word++] = value.length
    if (expiresAtMs > 0) word = putTwoWords(i32, word, expiresAtMs)
    if (this.hasStamp) word = putTwoWords(i32, putTwoWords(i32, word, stamp.timeUs), stamp.id)
    metadata.copyTo(i32, value.copyTo(i32, type.copyTo(i32, word)))
  }
}
