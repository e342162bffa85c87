/**
 * Defines the **response frame**: the response to a request (request-frame.ts) or a command. It has
 * the same bytes between threads and between nodes. Each request of a packet gets its own response,
 * so a request that fails or is slow does not affect the others.
 *
 *      0 u8 FrameKind   2 u16 ResponseFlag   4 u32 id   8 u32 bodyBytes
 *     12 u32 receiptBytes   16 u64 closedMs   24 u64 term   32 u32 bootId
 *     36 body padded | receipt (cluster/receipts.ts)
 *
 * A replica's response to a read with `byDots` has no receipt, and may have dot bounds in its
 * place. The body of a failure is the JSON of [code, outcome, message or null, extra or null], in
 * ASCII.
 */

import { copyBytes, copyWords, keyText, noBytes, pad4, putTwoWords, twoWordsAt } from '../../base/bytes.ts'
import { type ErrorCode, ErrorTable, messageOf, type Outcome, SunwiseError } from '../../base/errors.ts'
import { tryParseJson } from '../../base/json.ts'
import type { FrameTarget } from '../../env.ts'
import type { EncodedBounds } from '../../model/versions/dot-bounds.ts'
import type { ByteRange } from '../storage/byte-range.ts'
import { Frame, FrameKind } from './frame.ts'

export const responseHeaderBytes = 36
/** The digest in a response is u32 low, u32 high. */
const digestBytes = 8

/** Returns the size of a response without a receipt. */
export const responseFrameBytes = (bodyBytes: number): number => responseHeaderBytes + pad4(bodyBytes)

export const ResponseFlag = {
  /** The key's record is on stable storage. */
  durable: 1 << 0,
  /** The key had a live value before. Only deletes, and merges that report a conflict, set this. */
  hadValue: 1 << 1,
  /** The replica lost data, so it may lack writes that it acknowledged. */
  resyncing: 1 << 2,
  /** The replica's record has the digest that the request carried, so the body omits it. */
  same: 1 << 3,
  /**
   * The first pass of a blind write is not enough: a replica has seen writes that the record lacks,
   * or may have purged a later tombstone (buckets/available/writes.ts).
   */
  conflict: 1 << 4,
  /** The body is the response to a strong request. */
  response: 1 << 5,
  /** An earlier attempt of the strong request may have been applied. */
  mayHaveApplied: 1 << 6,
  /** The shard has run nothing, because a key has no record of the leader's term. */
  needsPrepare: 1 << 7,
  /** The step has written an intent, whose keys must be written next. */
  hasIntent: 1 << 8,
  /** After a read in a term: the replica refuses writes that add data. */
  full: 1 << 9,
  /** After the prepare of a leader: all replicas have the record whose digest is the body. */
  unanimous: 1 << 10,
  /** A relay, or any step of a write, has reached less than a majority of its site. */
  degraded: 1 << 11,
  /** Several replicas may have applied the edit. Its writer must never confirm it. */
  hedged: 1 << 12,
  /** After a read in a term: every later leader starts from this record (buckets/strong/chosen-records.ts). */
  chosen: 1 << 13,
  /** After the list of a transfer: transfers slow down the clients of the node (congestion.ts). */
  congested: 1 << 14,
} as const

export const noResponseFlags = 0

const outcomes: readonly unknown[] = ['none', 'partial', 'unknown']
/** A larger failure is not parsed, because it may come from a faulty peer. */
const failureBytesMax = 16 * 1024
const escaped = (character: string): string => `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`

export class ResponseFrame extends Frame {
  get flags(): number {
    return this.i32[this.start >>> 2]! >>> 16
  }

  set flags(flags: number) {
    this.i32[this.start >>> 2] = this.kind | (flags << 16)
  }

  has(flag: number): boolean {
    return (this.flags & flag) !== 0
  }

  /**
   * After a write: the replica's closed timestamp. It assigns no dot to a write with an earlier
   * stamp. After a merge: its horizon. It may have purged tombstones with earlier stamps. Both are
   * in milliseconds since 1970.
   */
  get closedMs(): number {
    return twoWordsAt(this.i32, (this.start >>> 2) + 4)
  }

  set closedMs(timeMs: number) {
    putTwoWords(this.i32, (this.start >>> 2) + 4, timeMs)
  }

  /** What the replica had promised after it read the record, or the term that it has taken. */
  get term(): number {
    return twoWordsAt(this.i32, (this.start >>> 2) + 6)
  }

  set term(term: number) {
    putTwoWords(this.i32, (this.start >>> 2) + 6, term)
  }

  /** After a read for a repair. Changes when the node may have lost data (partition-messages.ts). */
  get bootId(): number {
    return this.i32[(this.start >>> 2) + 8]! >>> 0
  }

  set bootId(bootId: number) {
    this.i32[(this.start >>> 2) + 8] = bootId
  }

  get bodyStart(): number {
    return this.start + responseHeaderBytes
  }

  get bodyBytes(): number {
    return this.i32[(this.start >>> 2) + 2]!
  }

  get receiptStart(): number {
    return this.bodyStart + pad4(this.bodyBytes)
  }

  get receiptBytes(): number {
    return this.i32[(this.start >>> 2) + 3]! >>> 0
  }

  /** Size of the whole frame. */
  get bytes(): number {
    return responseHeaderBytes + pad4(this.bodyBytes) + pad4(this.receiptBytes)
  }

  /** A view of the body, for code that may allocate. */
  get body(): Uint8Array {
    return this.u8.subarray(this.bodyStart, this.bodyStart + this.bodyBytes)
  }

  /** Writes a header where the cursor points. The caller fills the body. All other fields are 0. */
  init(flags: number, bodyBytes: number): this {
    const { i32 } = this
    const word = this.start >>> 2
    for (let at = 1; at < responseHeaderBytes / 4; at++) i32[word + at] = 0
    i32[word] = FrameKind.response | (flags << 16)
    i32[word + 2] = bodyBytes
    // Zero the padding, or it would leak bytes of an earlier frame.
    if (bodyBytes & 3) i32[(this.bodyStart + bodyBytes) >>> 2] = 0
    return this
  }

  /** Like `init`, in a buffer that the frame owns. */
  create(flags: number, bodyBytes: number): this {
    return this.allocate(responseHeaderBytes + pad4(bodyBytes)).init(flags, bodyBytes)
  }

  /** Like `create`, without flags and without a body. */
  createEmpty(): this {
    return this.create(noResponseFlags, noBytes.length)
  }

  /** Like `create`, with a copy of `body`. */
  createWith(flags: number, body: Uint8Array): this {
    copyBytes(body, 0, this.create(flags, body.length).u8, this.bodyStart, body.length)
    return this
  }

  /** Like `createWith`, with the flags and the receipt of another response. */
  createLike(other: ResponseFrame, body: Uint8Array): this {
    const end = this.createWith(other.flags, body).receiptStart
    const bytes = pad4(other.receiptBytes)
    copyWords(other.i32, other.receiptStart >>> 2, this.allocate(end + bytes, end).i32, end >>> 2, bytes >>> 2)
    this.i32[3] = other.receiptBytes
    return this
  }

  /** Sets the receipt of a response that owns its buffer. */
  setReceipt({ i32, start, length }: Pick<ByteRange, 'i32' | 'start' | 'length'>): this {
    const end = this.receiptStart
    copyWords(i32, start >>> 2, this.allocate(end + length, end).i32, end >>> 2, pad4(length) >>> 2)
    this.i32[3] = length
    return this
  }

  /** Sets the dot bounds of a response that owns its buffer. */
  setBounds(bounds: EncodedBounds): this {
    return this.setReceipt(bounds)
  }

  /** Points `range` at the dot bounds. */
  boundsIn(range: ByteRange): ByteRange {
    return this.receiptIn(range)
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

  get hasDigestSize(): boolean {
    return this.bodyBytes === digestBytes
  }

  /** Like `create`, with a digest as the body. */
  createDigest(flags: number, low: number, high: number): this {
    const { i32, bodyStart } = this.create(flags, digestBytes)
    i32[bodyStart >>> 2] = low
    i32[(bodyStart >>> 2) + 1] = high
    return this
  }

  /** Copies a short body. Unlike `copyBytes`, it never makes a view. */
  copyBodyTo(into: Uint8Array): void {
    const { u8, bodyStart, bodyBytes } = this
    for (let at = 0; at < bodyBytes; at++) into[at] = u8[bodyStart + at]!
  }

  /** Points `range` at the body. */
  bodyIn(range: ByteRange): ByteRange {
    range.set(this.u8, this.i32, this.bodyStart, this.bodyBytes)
    return range
  }

  /** Points `range` at the receipt. */
  receiptIn(range: ByteRange): ByteRange {
    range.set(this.u8, this.i32, this.receiptStart, pad4(this.receiptBytes))
    return range
  }

  /** Copies another response into a buffer that this frame owns. */
  copy(from: ResponseFrame): this {
    from.copyTo(this.allocate(from.bytes))
    return this
  }

  copyTo({ i32, start }: FrameTarget): void {
    copyWords(this.i32, this.start >>> 2, i32, start >>> 2, this.bytes >>> 2)
  }

  /** Like `create`, for a failure. Without `message`, `orError` uses the default message of the code. */
  createFailure({ code, outcome, extra }: Pick<SunwiseError, 'code' | 'outcome' | 'extra'>, message?: string): this {
    const text = JSON.stringify([code, outcome, message, extra]).replace(/[^ -~]/g, escaped)
    const { u8, bodyStart } = this.create(0, text.length)
    for (let at = 0; at < text.length; at++) u8[bodyStart + at] = text.charCodeAt(at)
    this.kind = FrameKind.failure
    return this
  }

  /** Returns the error of a failure, and otherwise the response itself. Never throws. */
  orError(): this | SunwiseError {
    if (this.kind !== FrameKind.failure) return this
    const list = this.bodyBytes > failureBytesMax ? undefined : tryParseJson(keyText(this.body))
    const [code, outcome, message, extra]: readonly unknown[] = Array.isArray(list) ? list : []
    const known = typeof code === 'string' && Object.hasOwn(ErrorTable, code) ? (code as ErrorCode) : 'INTERNAL'
    return new SunwiseError(known, typeof message === 'string' ? message : messageOf(known), {
      outcome: outcomes.includes(outcome) ? (outcome as Outcome) : 'unknown',
      ...(typeof extra === 'object' && extra !== null && { extra: extra as Record<string, unknown> }),
    })
  }
}
