/**
 * The requests to a strong bucket, their responses, and the intent of a transaction. Requests and
 * responses travel in peer messages and shard commands. Responses and intents are also stored, with
 * the version of the set (storage/portable-record.ts). Little-endian; "bytes" is a u32 length and the bytes.
 *
 *   request    u8 flags: 1 writer, 2 record key, 4 repeat, 8 slot lock, 16 ends it | (8) u64 lock id
 *              | (1) u64 id, u64 sequence, u64 openFrom, u64 timeMs | (2) bytes record key
 *              | operations, each { bytes key, bytes mutation (../mutation-codec.ts) }
 *   response   u8 0 | results, each { u8 flags: 1 existed, 2 ETag, 4 live, 8 expiry, 16 value,
 *                (2) ballot, (4) u64 modifiedAtMs, (8) u64 expiresAtMs, (16) bytes type, bytes value }
 *   failure    u8 codeBytes, code | u8 flags: 1 final, 2 ETag | u16 operation | u64 closedMs
 *              | (2) ballot
 *   intent     keys, each { bytes key, bytes metadata (key-metadata.ts), u8 1: live,
 *                (live) u64 expiresAtMs, bytes type, bytes value }
 *
 * The decoders never throw. Their results are views of their input.
 */
import { AsciiStringCache } from '../../base/ascii-string-cache.ts'
import { pooledCopyOf } from '../../base/byte-pool.ts'
import { ByteReader, ByteWriter, u64At } from '../../base/bytes.ts'
import { type ErrorCode, ErrorTable } from '../../base/errors.ts'
import { Limits } from '../../config.ts'
import { type Ballot, readBallot, writeBallot } from '../ballot.ts'
import { type Content, type Mutation, MutationKinds } from '../mutation.ts'
import { decodeMutation, encodeMutation } from '../mutation-codec.ts'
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
  readonly operations: readonly StrongOperation[]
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

export function encodeRequest({ writer: by, slotLock, operations }: StepRequest): Uint8Array {
  const writerFlags = by === undefined ? 0 : 1 | (by.recordKey ? 2 : 0) | (by.isRepeat ? 4 : 0)
  writer.u8(writerFlags | (slotLock === undefined ? 0 : slotLock.ends ? 8 | 16 : 8))
  if (slotLock !== undefined) writer.u64(slotLock.id)
  if (by !== undefined) {
    writer.u64(by.id)
    writer.u64(by.sequence)
    writer.u64(by.openFrom)
    writer.u64(by.timeMs)
    if (by.recordKey !== undefined) writer.bytes(by.recordKey)
  }
  for (const { key, mutation } of operations) {
    writer.bytes(key)
    writer.bytes(encodeMutation(mutation))
  }
  return finish()
}

export function decodeRequest(bytes: Uint8Array): StepRequest | undefined {
  const reader = new ByteReader(bytes)
  const flags = reader.u8()
  const slotLock = flags & 8 ? { id: reader.u64(), ends: (flags & 16) !== 0 } : undefined
  const by = flags & 1 ? readWriter(reader, flags) : undefined
  const operations: StrongOperation[] = []
  while (reader.remaining > 0 && operations.length < Limits.transactionOperationsMax) {
    const key = reader.view()
    const mutation = decodeMutation(reader.view())
    if (mutation === undefined || !isKey(key)) return undefined
    operations.push({ key, mutation })
  }
  const allowedFlags = (by === undefined ? 0 : 1 | 2 | 4) | (slotLock === undefined ? 0 : 8 | 16)
  const isValid = (flags & ~allowedFlags) === 0 && (by === undefined || isValidWriter(by))
  const isWhole = !reader.failed && reader.remaining === 0 && operations.length > 0
  if (!isWhole || !isValid) return undefined
  return slotLock === undefined ? { writer: by, operations } : { writer: by, slotLock, operations }
}

/**
 * Returns the slot lock of the request that this node has encoded at `at`, without decoding the
 * rest.
 */
export function slotLockAt(u8: Uint8Array, at: number): SlotLock | undefined {
  return u8[at]! & 8 ? { id: u64At(u8, at + 1), ends: (u8[at]! & 16) !== 0 } : undefined
}

function readWriter(reader: ByteReader, flags: number): Writer {
  return {
    id: reader.u64(),
    sequence: reader.u64(),
    openFrom: reader.u64(),
    timeMs: reader.u64(),
    recordKey: flags & 2 ? reader.view() : undefined,
    isRepeat: (flags & 4) !== 0,
  }
}

function isValidWriter({ timeMs, recordKey }: Writer): boolean {
  return timeMs <= timeMsMax && (recordKey === undefined || isKey(recordKey))
}

function isKey(key: Uint8Array): boolean {
  return key.length > 0 && key.length <= Limits.keyBytesMax
}

export function encodeResponse(response: StepResponse): Uint8Array {
  if ('code' in response) {
    const { code, isFinal, operation, etag, closedMs } = response
    writer.u8(code.length)
    writer.rawText(code)
    writer.u8((isFinal ? 1 : 0) | (etag === undefined ? 0 : 2))
    writer.u16(operation)
    writer.u64(closedMs)
    if (etag !== undefined) writeBallot(writer, etag)
    return finish()
  }
  writer.u8(0)
  for (const { existed, etag, modifiedAtMs, expiresAtMs, returned } of response) {
    const isLive = modifiedAtMs !== undefined
    writer.u8((existed ? 1 : 0) | (etag ? 2 : 0) | (isLive ? 4 : 0) | (expiresAtMs > 0 ? 8 : 0) | (returned ? 16 : 0))
    if (etag !== undefined) writeBallot(writer, etag)
    if (isLive) writer.u64(modifiedAtMs)
    if (expiresAtMs > 0) writer.u64(expiresAtMs)
    if (returned === undefined) continue
    writer.text(returned.contentType)
    writer.bytes(returned.value)
  }
  return finish()
}

export function decodeResponse(bytes: Uint8Array): StepResponse | undefined {
  const reader = new ByteReader(bytes)
  const codeBytes = reader.u8()
  const response = codeBytes === 0 ? readResults(reader) : readFailure(reader, codeBytes)
  return reader.failed || reader.remaining !== 0 ? undefined : response
}

function readResults(reader: ByteReader): readonly StrongOperationResult[] {
  const results: StrongOperationResult[] = []
  while (reader.remaining > 0 && !reader.failed && results.length < Limits.transactionOperationsMax) {
    const flags = reader.u8()
    results.push({
      existed: (flags & 1) !== 0,
      etag: flags & 2 ? readBallot(reader) : undefined,
      modifiedAtMs: flags & 4 ? reader.u64() : undefined,
      expiresAtMs: flags & 8 ? reader.u64() : 0,
      returned: flags & 16 ? { contentType: readType(reader), value: reader.view() } : undefined,
    })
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
