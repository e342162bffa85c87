/**
 * Defines the **request frame**: a request for one key, or for the keys with a prefix. It has the
 * same bytes in a ring buffer and between nodes, and is the only form in which such a request
 * travels. packet.ts has the version of this format.
 *
 *      0 u8 FrameKind   1 u8 level (bits 0-3) and durability (bits 4-5)   2 u16 slot   4 u32 id
 *      8 u32 bucketId   12 u32 keyHash   16 u32 bytesMax   20 u32 keyBytes (bits 0-11) and RequestFlag
 *     24 u32 bodyBytes   28 i32 deadline   32 u32 user   36 i32 began   40 u64 term
 *     48 u32 minEpoch   52 u32 settingsHash   56 u16 silent   58 u8 stepKind, or editCount - 1   59 u8 allowance
 *     60 key padded | body padded
 *
 * Each field has one meaning, which its accessor describes. A service ignores the fields that it
 * does not need.
 *
 *     kind       asks to                      body                          body of the response
 *
 *     read       read a key                   digest, or empty              record or digest, unless `same`
 *     prepare    promise the term, then read  the same                      the same
 *     write      assign a dot to a mutation   mutation-codec.ts             write-summary.ts, or record
 *     apply      run a strong request         request-codec.ts of strong/   its response
 *     replicate  merge a record               record | dot set or node      causal context, or empty
 *     takeOver   lead the key's partition     empty                         empty
 *     edit       change a merging value       edit-codec.ts                 outcomes, and record
 *     step       run several strong requests  requests (buckets/strong/)    responses and requests
 *     keepHint   store a hint                 its value (hint-record.ts)    empty
 *     dropHint   remove a hint                empty                         empty
 *     list       list keys with this prefix   list-codec.ts                 page
 *     load       store new keys as tables     bulk-codec.ts                 outcome, or empty
 *
 * A record is a portable record (engine/storage/portable-record.ts). A digest is u32 low, u32 high,
 * and the u32 epoch in which it was read. If a router sends a read with `inTerm`, the u64 term of
 * its record follows the digest. With `byDots`, its dot bounds may follow.
 */

import { copyBytes, copyWords, pad4, putTwoWords, twoWordsAt } from '../../base/bytes.ts'
import type { SunwiseError } from '../../base/errors.ts'
import type { FrameTarget } from '../../env.ts'
import { partitionOfSlot, slotOfKey } from '../../model/slots.ts'
import type { EncodedBounds } from '../../model/versions/dot-bounds.ts'
import type { ByteRange } from '../storage/byte-range.ts'
import { Frame, FrameKind } from './frame.ts'
import { FrameTrait, hasTrait } from './frame-traits.ts'
import type { ResponseFrame } from './response-frame.ts'

export const requestHeaderBytes = 60
export const digestBytes = 12
/** Size of a digest with the term that follows it. */
export const digestWithTermBytes = digestBytes + 8
/** Position of `keyHash`, in words. */
const hashWord = 3

export const RequestFlag = {
  /** The request belongs to a repair, or delivers a hint. With neither flag, it serves a client. */
  repair: 1 << 0,
  handoff: 1 << 1,
  /** Read: the body has the digest of a record that the sender holds. */
  hasDigest: 1 << 2,
  /** Read: the key is in a strong bucket, so the response must have the term that the replica has promised. */
  inTerm: 1 << 3,
  /** Replicate: the response must say whether the replica has seen writes that the record lacks. */
  checked: 1 << 4,
  /**
   * Replicate: the node is a fallback. It stores the record as a hint for the replica whose id
   * follows the record in the body.
   */
  hint: 1 << 5,
  /** Apply: the request may need more space. */
  mayGrow: 1 << 6,
  /** Apply: the leader must not compare the deadline with its own clock, because the clocks differ. */
  ignoresClock: 1 << 7,
  /** Replicate: the record is from another site. The node forwards it to the replicas of its own site. */
  relay: 1 << 8,
  /** Read: the response has only the digest of the record, because another replica sends the record. */
  digestOnly: 1 << 9,
  /**
   * Read: dot bounds may replace a digest (model/versions/dot-bounds.ts). With `hasDigest`, those
   * of the sender's record may follow the digest. Otherwise the response may have bounds: beside
   * the record, or with `digestOnly` instead of the digest.
   */
  byDots: 1 << 10,

  // The other flags never leave their node.

  /** Write: an earlier attempt with the same id may have been applied. */
  repeat: 1 << 11,
  /**
   * Write: other replicas will get the record. So the response has the record, and a delete always
   * leaves a tombstone. Without this flag, the response is a summary for the client.
   */
  replicated: 1 << 12,
  /** Write, replicate: the partition lost data. The shard sets the same flag in its response. */
  resyncing: 1 << 13,
  /** Read: the shard itself must run it, after all writes that it received earlier. */
  afterWrites: 1 << 14,
  /** Read: the record of the digest was on stable storage. */
  durable: 1 << 15,
  /** Apply, step: the leader has read the keys from a majority. */
  prepared: 1 << 16,
  /** Apply: the request may change a key. */
  changes: 1 << 17,
  /** Read: this node's disk was slow or has failed, so the coordinator asks its replica last. */
  hedged: 1 << 18,
} as const
/** The flags that a peer may set. */
export const peerFlags = RequestFlag.repeat - 1

/** Receives the response to a request. */
export type Handler = {
  /** Called once for each request, possibly before `submit` returns. A `ResponseFrame` is valid until this returns. */
  onResult(result: ResponseFrame | SunwiseError, token: number): void
  /** Whether the client of the request has stopped waiting. */
  isAborted?(token: number): boolean
}

/** Anything that runs requests: a shard, a replica, the coordinator, or a link to one of them. */
export type Service = {
  /** Runs a request, whose memory the caller may reuse afterwards. `token` is passed to the handler. */
  submit(frame: RequestFrame, handler: Handler, token: number): void
}

/** Restores a time from its low 32 bits. The time must be within 24 days of `nowMs`. */
const timeNear = (lowBits: number, nowMs: number): number => Math.floor(nowMs) + ((lowBits - Math.floor(nowMs)) | 0)

/** Reads `keyHash` of a request at which no cursor points. */
export const keyHashAt = (i32: Int32Array, start: number): number => i32[(start >>> 2) + hashWord]!

export class RequestFrame extends Frame {
  /** How many replicas must respond (cluster/quorum.ts: levelCodeOf). */
  get level(): number {
    return this.u8[this.start + 1]! & 15
  }

  set level(level: number) {
    this.u8[this.start + 1] = (this.u8[this.start + 1]! & ~15) | level
  }

  /** A `DurabilityNumber`. */
  get durability(): number {
    return this.u8[this.start + 1]! >>> 4
  }

  set durability(durability: number) {
    this.u8[this.start + 1] = this.level | (durability << 4)
  }

  get slot(): number {
    return this.i32[this.start >>> 2]! >>> 16
  }

  set slot(slot: number) {
    this.i32[this.start >>> 2] = (this.i32[this.start >>> 2]! & 0xffff) | (slot << 16)
  }

  get partition(): number {
    return partitionOfSlot(this.slot)
  }

  get bucketId(): number {
    return this.i32[(this.start >>> 2) + 2]! >>> 0
  }

  /** For a shard: the hash under which it stores the key. */
  get keyHash(): number {
    return this.i32[(this.start >>> 2) + hashWord]!
  }

  set keyHash(hash: number) {
    this.i32[(this.start >>> 2) + hashWord] = hash
  }

  /** For a peer: the oldest epoch at which it may serve the request (cluster/topology/replica-sets.ts). */
  get minEpoch(): number {
    return this.i32[(this.start >>> 2) + 12]! >>> 0
  }

  set minEpoch(epoch: number) {
    this.i32[(this.start >>> 2) + 12] = epoch
  }

  /** For the coordinator: a hash of the bucket's settings with which the router made the request. */
  get settingsHash(): number {
    return this.i32[(this.start >>> 2) + 13]!
  }

  set settingsHash(hash: number) {
    this.i32[(this.start >>> 2) + 13] = hash
  }

  /** Maximum combined size of the key's versions, or of all records of a step or a page. */
  get bytesMax(): number {
    return this.i32[(this.start >>> 2) + 4]! >>> 0
  }

  set bytesMax(bytes: number) {
    this.i32[(this.start >>> 2) + 4] = bytes
  }

  get flags(): number {
    return this.i32[(this.start >>> 2) + 5]! >>> 12
  }

  set flags(flags: number) {
    this.i32[(this.start >>> 2) + 5] = this.keyBytes | (flags << 12)
  }

  has(flag: number): boolean {
    return (this.flags & flag) !== 0
  }

  /** Whether the request may change something. Its outcome is then unknown if no response arrives. */
  get mayWrite(): boolean {
    return this.kind === FrameKind.apply ? this.has(RequestFlag.changes) : hasTrait(this.kind, FrameTrait.writes)
  }

  /** Whether the request is a read without `inTerm`, which needs no promises. */
  get isPlainRead(): boolean {
    return this.kind === FrameKind.read && !this.has(RequestFlag.inTerm)
  }

  /** The low bits of the deadline. Set it to a time of the monotonic clock, in whole milliseconds. */
  get deadline(): number {
    return this.i32[(this.start >>> 2) + 7]!
  }

  set deadline(timeMs: number) {
    this.i32[(this.start >>> 2) + 7] = timeMs
  }

  deadlineMs(nowMs: number): number {
    return timeNear(this.deadline, nowMs)
  }

  /**
   * Read: the size of the largest record that the response may have, or 0 for any size
   * (buckets/router/read-memory.ts). It is rounded up to a power of two, whose exponent is stored.
   */
  get allowance(): number {
    return (1 << this.u8[this.start + 59]!) & ~1
  }

  set allowance(bytes: number) {
    this.u8[this.start + 59] = bytes === 0 ? 0 : 32 - Math.clz32(bytes - 1)
  }

  /** A hash of the user's name, or 0 (engine/shard/backlog.ts). */
  get user(): number {
    return this.i32[(this.start >>> 2) + 8]!
  }

  set user(hash: number) {
    this.i32[(this.start >>> 2) + 8] = hash
  }

  /** For the coordinator: when the request began, in the same form as the deadline. */
  set began(timeMs: number) {
    this.i32[(this.start >>> 2) + 9] = timeMs
  }

  beganMs(nowMs: number): number {
    return timeNear(this.i32[(this.start >>> 2) + 9]!, nowMs)
  }

  /** Apply, takeOver: the mask of the replicas that the addressed replica may depose, if one of them is the leader. */
  get silent(): number {
    return this.i32[(this.start >>> 2) + 14]! & 0xffff
  }

  set silent(mask: number) {
    this.i32[(this.start >>> 2) + 14] = (mask & 0xffff) | (this.i32[(this.start >>> 2) + 14]! & ~0xffff)
  }

  /** Step: what it does (buckets/strong/step-frame.ts: StepKind). */
  get stepKind(): number {
    return this.u8[this.start + 58]!
  }

  set stepKind(kind: number) {
    this.u8[this.start + 58] = kind
  }

  /** Edit, for the coordinator: how many edits the router has combined. */
  get editCount(): number {
    return this.u8[this.start + 58]! + 1
  }

  set editCount(count: number) {
    this.u8[this.start + 58] = count - 1
  }

  /** The highest term of the partition that the sender knows. For a leader, that is its own. 0: none. */
  get term(): number {
    return twoWordsAt(this.i32, (this.start >>> 2) + 10)
  }

  set term(term: number) {
    putTwoWords(this.i32, (this.start >>> 2) + 10, term)
  }

  get hasTerm(): boolean {
    return (this.i32[(this.start >>> 2) + 10]! | this.i32[(this.start >>> 2) + 11]!) !== 0
  }

  get keyStart(): number {
    return this.start + requestHeaderBytes
  }

  get keyBytes(): number {
    return this.i32[(this.start >>> 2) + 5]! & 0xfff
  }

  get bodyStart(): number {
    return this.keyStart + pad4(this.keyBytes)
  }

  get bodyBytes(): number {
    return this.i32[(this.start >>> 2) + 6]!
  }

  /** Size of the whole frame. */
  get bytes(): number {
    return requestHeaderBytes + pad4(this.keyBytes) + pad4(this.bodyBytes)
  }

  /** A view of the key, for code that may allocate. */
  get key(): Uint8Array {
    return this.u8.subarray(this.keyStart, this.keyStart + this.keyBytes)
  }

  /** A view of the body, for code that may allocate. */
  get body(): Uint8Array {
    return this.u8.subarray(this.bodyStart, this.bodyStart + this.bodyBytes)
  }

  /** Writes a new request into a buffer that the frame owns. The caller fills the body. All other fields are 0. */
  create(kind: number, bucketId: number, key: Uint8Array, bodyBytes: number): this {
    const { u8, i32 } = this.allocate(requestHeaderBytes + pad4(key.length) + pad4(bodyBytes))
    for (let word = 0; word < requestHeaderBytes / 4; word++) i32[word] = 0
    i32[0] = kind | (slotOfKey(key, 0, key.length) << 16)
    i32[2] = bucketId
    i32[5] = key.length
    if (key.length & 3) i32[(requestHeaderBytes + key.length) >>> 2] = 0
    copyBytes(key, 0, u8, requestHeaderBytes, key.length)
    return this.#setBodyBytes(bodyBytes)
  }

  /** Like `create`, with the header and the key of another request. */
  derive(from: RequestFrame, kind: number, flags: number, bodyBytes: number): this {
    const headBytes = from.bodyStart - from.start
    this.allocate(headBytes + pad4(bodyBytes))
    copyWords(from.i32, from.start >>> 2, this.i32, 0, headBytes >>> 2)
    this.kind = kind
    this.flags = flags
    this.allowance = 0
    return this.#setBodyBytes(bodyBytes)
  }

  /** Like `derive`, for a `read` or a `prepare` that has no digest yet. */
  deriveRead(from: RequestFrame, kind: number, flags: number): this {
    this.derive(from, kind, flags, digestBytes).u8.fill(0, this.bodyStart, this.bytes)
    return this
  }

  /** Changes the size of the body of a request that owns its buffer. The caller fills it. */
  resizeBody(bodyBytes: number): this {
    return this.allocate(this.bodyStart + pad4(bodyBytes), this.bodyStart).#setBodyBytes(bodyBytes)
  }

  /** Keeps only the beginning of the body of a request that owns its buffer. */
  truncateBody(bodyBytes: number): this {
    this.i32[6] = bodyBytes
    this.u8.fill(0, this.bodyStart + bodyBytes, this.bytes)
    return this
  }

  #setBodyBytes(bodyBytes: number): this {
    this.i32[6] = bodyBytes
    // Zero the padding, or it would leak bytes of an earlier request from the pooled buffer.
    if (bodyBytes & 3) this.i32[(this.bodyStart + bodyBytes) >>> 2] = 0
    return this
  }

  get bodyEnd(): number {
    return this.bodyStart + this.bodyBytes
  }

  /** The halves of the digest with which the body begins, as signed numbers. */
  get digestLow(): number {
    return this.i32[this.bodyStart >>> 2]!
  }

  get digestHigh(): number {
    return this.i32[(this.bodyStart >>> 2) + 1]!
  }

  /** Copies `range` into a body of the same size. */
  fillBody(range: ByteRange): this {
    range.copyTo(this.i32, this.bodyStart >>> 2)
    return this
  }

  clearDigest(): void {
    const word = this.bodyStart >>> 2
    this.i32[word] = this.i32[word + 1] = 0
  }

  setDigest(low: number, high: number): void {
    const word = this.bodyStart >>> 2
    this.i32[word] = low
    this.i32[word + 1] = high
  }

  /** Read: the epoch in which the record of the digest was read. */
  get digestEpoch(): number {
    return this.i32[(this.bodyStart >>> 2) + 2]!
  }

  set digestEpoch(epoch: number) {
    this.i32[(this.bodyStart >>> 2) + 2] = epoch
  }

  /** Read with `inTerm`, from a router: the term of the record of the digest. */
  get digestTerm(): number {
    return twoWordsAt(this.i32, (this.bodyStart + digestBytes) >>> 2)
  }

  set digestTerm(term: number) {
    putTwoWords(this.i32, (this.bodyStart + digestBytes) >>> 2, term)
  }

  /** Replicate: fills the body with a record and a dot set, which may be empty. */
  fillWithDotSet(record: Uint8Array, dotSet: Uint8Array): void {
    this.u8.set(record, this.bodyStart)
    this.u8.set(dotSet, this.bodyStart + record.length)
  }

  /** Replicate with `hint`: fills the body with a record and the id of the node that it is for. */
  fillWithTarget(record: Uint8Array, target: string): void {
    const { u8, bodyStart } = this
    u8.set(record, bodyStart)
    for (let at = 0; at < target.length; at++) u8[bodyStart + record.length + at] = target.charCodeAt(at)
  }

  /** Points `range` at the body. */
  bodyIn(range: ByteRange): ByteRange {
    range.set(this.u8, this.i32, this.bodyStart, this.bodyBytes)
    return range
  }

  /** Read: appends dot bounds to the digest of a request that owns its buffer. */
  setBounds({ i32, start, length }: EncodedBounds): void {
    const end = this.bodyStart + digestBytes
    copyWords(i32, start >>> 2, this.allocate(end + length, end).i32, end >>> 2, length >>> 2)
    this.#setBodyBytes(digestBytes + length)
  }

  /** Read: points `range` at the dot bounds. */
  boundsIn(range: ByteRange): ByteRange {
    range.set(this.u8, this.i32, this.bodyStart + digestBytes, Math.max(0, this.bodyBytes - digestBytes))
    return range
  }

  /** Copies another request into a buffer that this frame owns. */
  copy(from: RequestFrame): this {
    from.copyTo(this.allocate(from.bytes))
    return this
  }

  copyTo({ i32, start }: FrameTarget): void {
    copyWords(this.i32, this.start >>> 2, i32, start >>> 2, this.bytes >>> 2)
  }
}
