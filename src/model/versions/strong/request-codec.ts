/**
 * The requests to a strong bucket, their responses, and the intent of a transaction. Requests and
 * responses travel in packets (engine/frames/packet.ts). Responses and intents are also stored,
 * with the version of the record. Little-endian; "bytes" is a u32 length and the bytes.
 *
 *   request    0 u32 StepRequestFlag   4 u32 mutationBytes
 *              8 u64 id  16 u64 sequence  24 u64 openFrom  32 u64 timeMs: the writer, or zeros
 *              40 mutation (../mutation-codec.ts) of the first operation, whose key is the frame's
 *              | (slot lock) u64 id | (allowance) u32 | (record key) bytes
 *              | operations, each { bytes key, bytes mutation }
 *   combined   two or more requests that end after their mutations, each padded to 4. The first has the
 *              flag `combined`. Its response is a failure of all, or u8 0 | for each { bytes response }
 *   response   u8 0 | results, each { u8 flags: 1 existed, 2 ETag, 4 live, 8 expiry, 16 value,
 *                (2) ballot, (4) u64 modifiedAtMs, (8) u64 expiresAtMs, (16) bytes type, bytes value }
 *   failure    u8 codeBytes, code | u8 flags: 1 final, 2 ETag | u16 operation | u64 closedMs
 *              | (2) ballot
 *   intent     keys, each { bytes key, bytes metadata (key-metadata.ts), u8 1: live,
 *                (live) u64 expiresAtMs, bytes type, bytes value }
 *
 * The decoders never throw. Their results are views of their input.
 */
import { AsciiStringCache } from '../../../base/ascii-string-cache.ts'
import {
  ByteReader,
  ByteWriter,
  pad4,
  putTwoWords,
  putU32,
  putU64,
  twoWordsAt,
  u32At,
  u64At,
  zeroPadding,
} from '../../../base/bytes.ts'
import { type ErrorCode, ErrorTable } from '../../../base/errors.ts'
import { pooledCopyOf } from '../../../base/memory/byte-pool.ts'
import { BucketLimits, Limits } from '../../../config.ts'
import { type Ballot, ballotBytes, readBallot, writeBallot } from '../ballot.ts'
import { DefaultType } from '../content-types.ts'
import { type Content, type Mutation, MutationKinds } from '../mutation.ts'
import { decodeMutation, mutationBytes, writeMutation } from '../mutation-codec.ts'
import { metadataHeadBytes } from '../version-set.ts'
import { decodeKeyMetadata, encodeKeyMetadata, type KeyMetadata, timeMsMax } from './key-metadata.ts'
import type { SlotLock } from './slot-locks.ts'

/** Names a request, so that its repeats count once. */
export type Writer = {
  /** The id of a client or a node. With `recordKey`, it is the fingerprint of the request. */
  readonly id: number
  /** The key of the request's idempotency record, if it has an idempotency key. */
  readonly recordKey: Uint8Array | undefined
  readonly sequence: number
  /** The writer has ended all its requests to the key with lower sequences. */
  readonly openFrom: number
  /** When a node received the request, in milliseconds since 1970. */
  readonly timeMs: number
  /** Another node may have received it up to `Limits.repeatMsMax` earlier. */
  readonly isRepeat: boolean
}

export type StrongOperation = { readonly key: Uint8Array; readonly mutation: Mutation }

/** Operations that apply in order, together or not at all. */
export type StepRequest = {
  /** Undefined if the request changes nothing, or is never repeated. */
  readonly writer: Writer | undefined
  readonly slotLock?: SlotLock | undefined
  /** The request fails with RESPONSE_LIMIT if it would return more bytes of values. */
  readonly allowance?: number | undefined
  readonly operations: readonly StrongOperation[]
  /**
   * If the request is a combined write: all its parts, which succeed or fail one by one. The fields
   * above are those of the first.
   */
  readonly parts?: readonly StepRequest[]
}

/** The state of a key after an operation. */
export type StrongOperationResult = {
  readonly existed: boolean
  /** Undefined if the key had no value and has none. */
  readonly etag: Ballot | undefined
  /** Undefined if the key has no value. */
  readonly modifiedAtMs: number | undefined
  readonly expiresAtMs: number
  /** Only if the kind returns the value, and there is one. */
  readonly returned: Omit<Content, 'expiresAtMs'> | undefined
}

export type Failure = {
  readonly code: ErrorCode
  /** No attempt of the request has applied, or ever will. Otherwise this holds only for this one. */
  readonly isFinal: boolean
  /** Index of the operation that failed. */
  readonly operation: number
  /** Of that operation's key, if it has a value. */
  readonly etag: Ballot | undefined
  /** If not 0, the key may have forgotten requests of this time or earlier. */
  readonly closedMs: number
}

export type StepResponse = readonly StrongOperationResult[] | Failure

/** What a key holds. */
export type KeyState = {
  readonly key: Uint8Array
  readonly content: Content | undefined
  readonly metadata: KeyMetadata
}

export const StepRequestFlag = {
  writer: 1,
  recordKey: 2,
  repeat: 4,
  slotLock: 8,
  endsLock: 16,
  combined: 32,
  allowance: 64,
} as const
const RequestAt = { mutationBytes: 4, id: 8, sequence: 16, openFrom: 24, timeMs: 32, mutation: 40 } as const
/** The flags of a result in a response. */
const ResultBit = { existed: 1, etag: 2, live: 4, expiry: 8, value: 16 } as const

const writerBytesKept = 64 * 1024
const writer = new ByteWriter()
const texts = new AsciiStringCache()

function finish(): Uint8Array {
  const bytes = pooledCopyOf(writer.written)
  writer.clear(writerBytesKept)
  return bytes
}

/** Whether an operation may change its key. */
export function isWrite({ mutation }: StrongOperation): boolean {
  return MutationKinds[mutation.kind].isRead !== true
}

/** Returns the keys that a request may read or write: one for each operation, and then its idempotency record. */
export function keysOfRequest({ writer: by, operations }: StepRequest): Uint8Array[] {
  const keys = operations.map(({ key }) => key)
  if (by?.recordKey !== undefined) keys.push(by.recordKey)
  return keys
}

/** Returns the size of an encoded request. */
export function requestBytes({ writer: by, slotLock, allowance, operations }: StepRequest): number {
  let bytes = RequestAt.mutation + mutationBytes(operations[0]!.mutation)
  if (slotLock !== undefined) bytes += 8
  if (allowance !== undefined) bytes += 4
  if (by?.recordKey !== undefined) bytes += 4 + by.recordKey.length
  for (let index = 1; index < operations.length; index++)
    bytes += 8 + operations[index]!.key.length + mutationBytes(operations[index]!.mutation)
  return bytes
}

/** Writes the `requestBytes` of a request at `at`. */
export function writeRequest(into: Uint8Array, at: number, request: StepRequest): void {
  const { writer: by, slotLock, allowance, operations } = request
  const { mutation } = operations[0]!
  const writerFlags =
    by &&
    StepRequestFlag.writer | (by.recordKey ? StepRequestFlag.recordKey : 0) | (by.isRepeat ? StepRequestFlag.repeat : 0)
  const lockFlags = slotLock && StepRequestFlag.slotLock | (slotLock.ends ? StepRequestFlag.endsLock : 0)
  const bytes = mutationBytes(mutation)
  putU32(into, at, (writerFlags ?? 0) | (lockFlags ?? 0) | (allowance === undefined ? 0 : StepRequestFlag.allowance))
  putU32(into, at + RequestAt.mutationBytes, bytes)
  putU64(into, at + RequestAt.id, by?.id ?? 0)
  putU64(into, at + RequestAt.sequence, by?.sequence ?? 0)
  putU64(into, at + RequestAt.openFrom, by?.openFrom ?? 0)
  putU64(into, at + RequestAt.timeMs, by?.timeMs ?? 0)
  writeMutation(into, at + RequestAt.mutation, mutation)
  let next = at + RequestAt.mutation + bytes
  if (slotLock !== undefined) {
    putU64(into, next, slotLock.id)
    next += 8
  }
  if (allowance !== undefined) {
    putU32(into, next, allowance)
    next += 4
  }
  if (by?.recordKey !== undefined) next = writeKey(into, next, by.recordKey)
  for (let index = 1; index < operations.length; index++) {
    const operation = operations[index]!
    const length = mutationBytes(operation.mutation)
    next = writeKey(into, next, operation.key)
    putU32(into, next, length)
    writeMutation(into, next + 4, operation.mutation)
    next += 4 + length
  }
}

/** Writes the length and the bytes of a key, and returns their end. */
function writeKey(into: Uint8Array, at: number, key: Uint8Array): number {
  putU32(into, at, key.length)
  into.set(key, at + 4)
  return at + 4 + key.length
}

/** Returns where the next part of a combined write begins, after the one at `at`. */
export const nextPartAt = (u8: Uint8Array, at: number): number =>
  at + RequestAt.mutation + pad4(u32At(u8, at + RequestAt.mutationBytes) & 0xfffffff)

/** Decodes the body of a request frame whose key is `key`. */
export function decodeRequest(key: Uint8Array, bytes: Uint8Array): StepRequest | undefined {
  if ((bytes[0]! & StepRequestFlag.combined) === 0) return decodePart(key, new ByteReader(bytes))
  const parts: StepRequest[] = []
  for (let at = 0; at < bytes.length; at = nextPartAt(bytes, at)) {
    const end = at + RequestAt.mutation + u32At(bytes, at + RequestAt.mutationBytes)
    const part = end <= bytes.length ? decodePart(key, new ByteReader(bytes, at, end)) : undefined
    if (part === undefined || !isPlainWrite(part.operations[0]!) || parts.length === BucketLimits.combinedWritesMax)
      return undefined
    parts.push(part)
  }
  return parts.length < 2 ? undefined : { ...parts[0]!, parts }
}

/** Only such operations may be combined, because their work and their responses are small. */
const isPlainWrite = (operation: StrongOperation): boolean =>
  isWrite(operation) && operation.mutation.kind !== 'commandSequence'

function decodePart(key: Uint8Array, reader: ByteReader): StepRequest | undefined {
  const flags = reader.u32() & ~StepRequestFlag.combined
  const firstBytes = reader.u32()
  const [id, sequence, openFrom, timeMs] = [reader.u64(), reader.u64(), reader.u64(), reader.u64()]
  const first = decodeMutation(reader.view(firstBytes))
  if (first === undefined) return undefined
  const slotLock =
    flags & StepRequestFlag.slotLock ? { id: reader.u64(), ends: (flags & StepRequestFlag.endsLock) !== 0 } : undefined
  const allowance = flags & StepRequestFlag.allowance ? reader.u32() : undefined
  const recordKey = flags & StepRequestFlag.recordKey ? reader.view() : undefined
  const isRepeat = (flags & StepRequestFlag.repeat) !== 0
  const by = flags & StepRequestFlag.writer ? { id, sequence, openFrom, timeMs, recordKey, isRepeat } : undefined
  const operations: StrongOperation[] = [{ key, mutation: first }]
  while (reader.remaining > 0 && operations.length < Limits.transactionOperationsMax) {
    const key = reader.view()
    const mutation = decodeMutation(reader.view())
    if (mutation === undefined || !isKey(key)) return undefined
    operations.push({ key, mutation })
  }
  const writerFlags = by === undefined ? 0 : StepRequestFlag.writer | StepRequestFlag.recordKey | StepRequestFlag.repeat
  const lockFlags = slotLock === undefined ? 0 : StepRequestFlag.slotLock | StepRequestFlag.endsLock
  const isValid = by === undefined ? id + sequence + openFrom + timeMs === 0 : isValidWriter(by)
  if (
    reader.failed ||
    reader.remaining !== 0 ||
    !isValid ||
    (flags & ~(writerFlags | lockFlags | StepRequestFlag.allowance)) !== 0
  )
    return undefined
  const request = slotLock === undefined ? { writer: by, operations } : { writer: by, slotLock, operations }
  return allowance === undefined ? request : { ...request, allowance }
}

/** Returns the slot lock of the request at `at`, without decoding the rest. The request must be valid. */
export function slotLockAt(u8: Uint8Array, at: number): SlotLock | undefined {
  if ((u8[at]! & StepRequestFlag.slotLock) === 0) return undefined
  const id = u64At(u8, at + RequestAt.mutation + u32At(u8, at + RequestAt.mutationBytes))
  return { id, ends: (u8[at]! & StepRequestFlag.endsLock) !== 0 }
}

/** Whether the request of `bytes` at `at` has one operation and nothing else. */
export function isSingleRequest(u8: Uint8Array, at: number, bytes: number): boolean {
  return (
    bytes > RequestAt.mutation &&
    RequestAt.mutation + u32At(u8, at + RequestAt.mutationBytes) === bytes &&
    u8[at]! < StepRequestFlag.slotLock
  )
}

// These read and change an encoded request in place. It starts at a multiple of 4.

/** Returns the bits of `StepRequestFlag`. */
export const requestFlagsAt = (u8: Uint8Array, at: number): number => u8[at]!
export const firstMutationAt = (at: number): number => at + RequestAt.mutation
export const writerTimeMsAt = (i32: Int32Array, at: number): number => twoWordsAt(i32, (at + RequestAt.timeMs) >>> 2)

export function setWriterTimeMs(i32: Int32Array, at: number, timeMs: number): void {
  putTwoWords(i32, (at + RequestAt.timeMs) >>> 2, timeMs)
}

/** Gives a writer to a request that has none. The caller also sets its time. */
export function setWriter(i32: Int32Array, at: number, id: number, sequence: number, openFrom: number): void {
  i32[at >>> 2]! |= StepRequestFlag.writer
  putTwoWords(i32, (at + RequestAt.id) >>> 2, id)
  putTwoWords(i32, (at + RequestAt.sequence) >>> 2, sequence)
  putTwoWords(i32, (at + RequestAt.openFrom) >>> 2, openFrom)
}

/** Copies the numbers of the writer. Returns whether they are in range. */
export function loadWriter(
  into: Record<'id' | 'sequence' | 'openFrom' | 'timeMs', number>,
  i32: Int32Array,
  at: number,
): boolean {
  into.id = twoWordsAt(i32, (at + RequestAt.id) >>> 2)
  into.sequence = twoWordsAt(i32, (at + RequestAt.sequence) >>> 2)
  into.openFrom = twoWordsAt(i32, (at + RequestAt.openFrom) >>> 2)
  into.timeMs = twoWordsAt(i32, (at + RequestAt.timeMs) >>> 2)
  const { id, sequence, openFrom, timeMs } = into
  return (
    Math.min(id, sequence, openFrom, timeMs) >= 0 &&
    Math.max(id, sequence, openFrom) <= Number.MAX_SAFE_INTEGER &&
    timeMs <= timeMsMax
  )
}

/** Returns whether a request has one mutation, and no flag but `writer`. */
export function hasOneMutation(i32: Int32Array, at: number, bytes: number): boolean {
  const rest = bytes - RequestAt.mutation
  return (
    rest > 0 && i32[(at + RequestAt.mutationBytes) >>> 2] === rest && (i32[at >>> 2]! & ~StepRequestFlag.writer) === 0
  )
}

/** Marks a request as the first part of a combined one. */
export function markCombined(u8: Uint8Array, at: number): void {
  u8[at]! |= StepRequestFlag.combined
}

/** Returns whether the response at `at` is not a failure, without decoding it. */
export const isSuccessAt = (u8: Uint8Array, at: number): boolean => u8[at] === 0

/** What a response shows of the version that a request has written. */
type Written = {
  readonly isTombstone: boolean
  readonly expiresAtMs: number
  readonly value: { readonly u8: Uint8Array; readonly start: number; readonly length: number }
}

/**
 * Like `encodeResponse` for one change, without allocating. Writes to the start of `u8`, zeroes the
 * padding and returns the size. A returned value has the content type of JSON.
 */
export function writeSingleResponse(
  u8: Uint8Array,
  { term, sequence, nowMs }: Ballot & { readonly nowMs: number },
  { isTombstone, expiresAtMs, value }: Written,
  existed: boolean,
  returnsValue: boolean,
): number {
  u8[0] = 0
  u8[1] = ResultBit.etag | (existed ? ResultBit.existed : 0) | (isTombstone ? 0 : ResultBit.live)
  putU64(u8, 2, term)
  putU64(u8, 10, sequence)
  let at = 18
  if (!isTombstone) {
    putU64(u8, at, nowMs)
    at += 8
  }
  if (expiresAtMs > 0) {
    u8[1] |= ResultBit.expiry
    putU64(u8, at, expiresAtMs)
    at += 8
  }
  if (returnsValue) {
    u8[1] |= ResultBit.value
    putU32(u8, at, DefaultType.json.length)
    at += 4
    for (let index = 0; index < DefaultType.json.length; index++) u8[at++] = DefaultType.json.charCodeAt(index)
    putU32(u8, at, value.length)
    at += 4
    for (let index = 0; index < value.length; index++) u8[at++] = value.u8[value.start + index]!
  }
  zeroPadding(u8, at)
  return at
}

function isValidWriter({ timeMs, recordKey }: Writer): boolean {
  return timeMs <= timeMsMax && (recordKey === undefined || isKey(recordKey))
}

function isKey(key: Uint8Array): boolean {
  return key.length > 0 && key.length <= Limits.keyBytesMax
}

export function encodeResponse(response: StepResponse): Uint8Array {
  if ('code' in response) writeFailure(response)
  else {
    writer.u8(0)
    for (const result of response) writeResult(result)
  }
  return finish()
}

function writeFailure({ code, isFinal, operation, etag, closedMs }: Failure): void {
  writer.u8(code.length)
  writer.rawText(code)
  writer.u8((isFinal ? 1 : 0) | (etag === undefined ? 0 : 2))
  writer.u16(operation)
  writer.u64(closedMs)
  if (etag !== undefined) writeBallot(writer, etag)
}

function writeResult({ existed, etag, modifiedAtMs, expiresAtMs, returned }: StrongOperationResult): void {
  const isLive = modifiedAtMs !== undefined
  const times = (isLive ? ResultBit.live : 0) | (expiresAtMs > 0 ? ResultBit.expiry : 0)
  writer.u8((existed ? ResultBit.existed : 0) | (etag ? ResultBit.etag : 0) | times | (returned ? ResultBit.value : 0))
  if (etag !== undefined) writeBallot(writer, etag)
  if (isLive) writer.u64(modifiedAtMs)
  if (expiresAtMs > 0) writer.u64(expiresAtMs)
  if (returned === undefined) return
  writer.text(returned.contentType)
  writer.bytes(returned.value)
}

/** Returns the response to a combined write whose parts have these responses. */
export function joinResponses(responses: readonly Uint8Array[]): Uint8Array {
  writer.u8(0)
  for (const response of responses) writer.bytes(response)
  return finish()
}

/** Returns the response to each of the `count` parts of a combined write. */
export function splitResponses(bytes: Uint8Array, count: number): Uint8Array[] {
  const reader = new ByteReader(bytes, 1)
  return Array.from({ length: count }, () => (bytes[0] === 0 ? reader.view() : bytes))
}

/** Reads one result of a response in place. */
export class ResultCursor implements StrongOperationResult {
  expiresAtMs = 0
  returned: StrongOperationResult['returned'] = undefined
  #flags = 0
  #modifiedAtMs = 0
  readonly #etag = { term: 0, sequence: 0 }

  /** Loads the result at `start`. Returns its end, or -1 if it is malformed or goes beyond `end`. */
  load(u8: Uint8Array, start: number, end: number): number {
    const flags = u8[start]!
    const modifiedAt = start + (flags & ResultBit.etag ? 1 + ballotBytes : 1)
    const expiryAt = flags & ResultBit.live ? modifiedAt + 8 : modifiedAt
    const valueAt = flags & ResultBit.expiry ? expiryAt + 8 : expiryAt
    if (valueAt > end) return -1
    for (let at = start + 1; at < valueAt; at += 8) if (u32At(u8, at + 4) > 0x1f_ffff) return -1
    this.#flags = flags
    if (flags & ResultBit.etag) {
      this.#etag.term = u64At(u8, start + 1)
      this.#etag.sequence = u64At(u8, start + 9)
    }
    if (flags & ResultBit.live) this.#modifiedAtMs = u64At(u8, modifiedAt)
    this.expiresAtMs = flags & ResultBit.expiry ? u64At(u8, expiryAt) : 0
    this.returned = undefined
    if ((flags & ResultBit.value) === 0) return valueAt
    const reader = new ByteReader(u8, valueAt, end)
    this.returned = { contentType: readType(reader), value: reader.view() }
    return reader.failed ? -1 : end - reader.remaining
  }

  /** Loads the result of a whole response. Returns false unless it is a success with one result. */
  loadSingle(u8: Uint8Array, start: number, end: number): boolean {
    return isSuccessAt(u8, start) && this.load(u8, start + 1, end) === end
  }

  get existed(): boolean {
    return (this.#flags & ResultBit.existed) !== 0
  }

  get etag(): Ballot | undefined {
    return this.#flags & ResultBit.etag ? this.#etag : undefined
  }

  get modifiedAtMs(): number | undefined {
    return this.#flags & ResultBit.live ? this.#modifiedAtMs : undefined
  }
}

export function decodeResponse(bytes: Uint8Array, start = 0, end: number = bytes.length): StepResponse | undefined {
  if (start === end || bytes[start] !== 0) {
    const reader = new ByteReader(bytes, start, end)
    const failure = readFailure(reader, reader.u8())
    return reader.failed || reader.remaining !== 0 ? undefined : failure
  }
  const results: StrongOperationResult[] = []
  const cursor = new ResultCursor()
  for (let at = start + 1; at !== end; ) {
    at = cursor.load(bytes, at, end)
    if (at < 0 || results.length === Limits.transactionOperationsMax) return undefined
    const { existed, etag, modifiedAtMs, expiresAtMs, returned } = cursor
    results.push({ existed, etag: etag && { ...etag }, modifiedAtMs, expiresAtMs, returned })
  }
  return results
}

function readFailure(reader: ByteReader, codeBytes: number): Failure {
  const code = reader.text(texts, codeBytes, codeBytes) ?? ''
  const flags = reader.u8()
  return {
    code: Object.hasOwn(ErrorTable, code) ? (code as ErrorCode) : 'INTERNAL',
    isFinal: (flags & 1) !== 0,
    operation: reader.u16(),
    closedMs: Math.min(reader.u64(), timeMsMax - 1),
    etag: flags & 2 ? readBallot(reader) : undefined,
  }
}

function readType(reader: ByteReader): string {
  return reader.text(texts, Limits.contentTypeBytesMax) ?? ''
}

export function encodeIntent(states: readonly KeyState[]): Uint8Array {
  for (const { key, content, metadata } of states) {
    writer.bytes(key)
    writer.bytes(encodeKeyMetadata(metadata))
    writer.u8(content === undefined ? 0 : 1)
    if (content === undefined) continue
    writer.u64(content.expiresAtMs)
    writer.text(content.contentType)
    writer.bytes(content.value)
  }
  return finish()
}

export function decodeIntent(bytes: Uint8Array): readonly KeyState[] | undefined {
  const reader = new ByteReader(bytes)
  const states: KeyState[] = []
  while (reader.remaining > 0) {
    const key = reader.view()
    const metadata = reader.view()
    const isLive = reader.u8() === 1
    const content = isLive
      ? { expiresAtMs: reader.u64(), contentType: readType(reader), value: reader.view() }
      : undefined
    if (reader.failed || !isKey(key) || metadata.length < metadataHeadBytes) return undefined
    states.push({ key, content, metadata: decodeKeyMetadata(metadata) })
  }
  return states
}
