/**
 * The binary form of a mutation (mutation.ts). Request frames carry it, and the version of a packet
 * (engine/frames/packet.ts) covers this format. Little-endian, at any offset:
 *
 *     0 u8  kind: MutationKinds   1 u8 content type code (content-types.ts)   2 u16 flags
 *     4 u32 operandBytes   8 u64 expiresAtMs   16 u32 typeBytes: 0 unless the type is spelled out
 *    20 content type padded to 4 | operand padded to 4 | the optional parts, in the order of their flags
 *
 *       1 stamp          stamp (stamp.ts)
 *       2 blind          -
 *       4 keeps its id   -
 *       8 context        u16 count, count x { u32 actorLow, u32 actorHigh, u64 counter }
 *      16 lastBlindStamp stamp, of the context
 *      32 its dot        one such entry
 *      64 ifNoneMatch    -
 *     128 ifMatch any    -
 *     256 ifMatch        u8 count, count x ETag (ballot.ts)
 *
 * The decoder never throws, because a peer's bytes are not trusted.
 */

import { AsciiStringCache } from '../../base/ascii-string-cache.ts'
import { ByteReader, ByteWriter, copyBytes, pad4, putU16, putU32, putU64, twoWordsAt, u32At } from '../../base/bytes.ts'
import { sorted } from '../../base/collections/sorted.ts'
import { pooledBytes } from '../../base/memory/byte-pool.ts'
import { type Ballot, ballotBytes, readBallot, writeBallot } from './ballot.ts'
import { ContentTypes, contentTypeCodeOf, contentTypeSpelledOut } from './content-types.ts'
import type { Context, ContextEntry } from './context.ts'
import { type Condition, type Mutation, type MutationKind, MutationKinds } from './mutation.ts'
import { compareStamps, readStamp, type Stamp, stampBytes, writeStamp } from './stamp.ts'
import { counterMax } from './version-set.ts'

/** Offsets of the fixed fields. A shard reads common mutations in place. */
export const MutationAt = {
  kind: 0,
  typeCode: 1,
  flags: 2,
  operandBytes: 4,
  expiresAtMs: 8,
  typeBytes: 16,
  type: 20,
} as const

const Flag = {
  stamp: 1,
  blind: 2,
  needsDedupId: 4,
  context: 8,
  lastBlindStamp: 16,
  dot: 32,
  ifNoneMatch: 64,
  ifMatchAny: 128,
  ifMatch: 256,
} as const
/** The flags of a first pass. */
const blindFlags = Flag.stamp | Flag.blind
const conditionFlags = Flag.ifNoneMatch | Flag.ifMatchAny | Flag.ifMatch
const entryBytes = 16
const typeBytesMax = 0xff
const writerBytesKept = 4096

const kindByCode = new Map<number, MutationKind>(
  Object.entries(MutationKinds).map(([kind, { code }]) => [code, kind as MutationKind]),
)
const contentTypes = new AsciiStringCache()
const writer = new ByteWriter(writerBytesKept)

/** Returns the size of an encoded mutation. */
export function mutationBytes({ operand, contentType, stamp, context, condition }: Mutation): number {
  let bytes = MutationAt.type + pad4(operand.length)
  if (typeCodeOf(contentType) === contentTypeSpelledOut) bytes += pad4(contentType.length)
  if (stamp !== undefined) bytes += stampBytes
  if (context !== undefined) bytes += 2 + entryBytes * context.vector.length
  if (context?.lastBlindStamp !== undefined) bytes += stampBytes
  if (context?.dot !== undefined) bytes += entryBytes
  return typeof condition?.ifMatch === 'object' ? bytes + 1 + ballotBytes * condition.ifMatch.length : bytes
}

/** Returns where the optional parts of a mutation of `bytes` begin, or -1 if that is beyond its end. */
function plainMutationBytes(u8: Uint8Array, at: number, bytes: number): number {
  if (bytes < MutationAt.type) return -1
  const typeBytes = u32At(u8, at + MutationAt.typeBytes)
  const operandBytes = u32At(u8, at + MutationAt.operandBytes)
  return typeBytes + operandBytes > bytes ? -1 : MutationAt.type + pad4(typeBytes) + pad4(operandBytes)
}

// These read a mutation of `bytes` in place. Those that take words need `at` to be a multiple of 4.

/** Returns the `code` of one of the `MutationKinds`. */
export const mutationCodeAt = (u8: Uint8Array, at: number): number => u8[at + MutationAt.kind]!
const flagsAt = (i32: Int32Array, at: number): number => i32[at >>> 2]! >>> 16

/** Returns whether a mutation has no optional part, and exactly this size. */
export function isBareMutation(u8: Uint8Array, i32: Int32Array, at: number, bytes: number): boolean {
  return flagsAt(i32, at) === 0 && plainMutationBytes(u8, at, bytes) === bytes
}

/** Returns whether a mutation is blind, has only a stamp, and exactly this size. */
export function isFirstPass(u8: Uint8Array, i32: Int32Array, at: number, bytes: number): boolean {
  const plainBytes = plainMutationBytes(u8, at, bytes)
  return plainBytes >= 0 && flagsAt(i32, at) === blindFlags && plainBytes + stampBytes === bytes
}

/** These return the stamp of a first pass, given its end. */
export const firstPassTimeUs = (i32: Int32Array, end: number): number => twoWordsAt(i32, (end - stampBytes) >>> 2)
export const firstPassId = (i32: Int32Array, end: number): number => twoWordsAt(i32, (end - 8) >>> 2)

/** Returns whether a well-formed mutation is a first pass with this stamp. */
export function isFirstPassWith(stamp: Stamp, i32: Int32Array, at: number, end: number): boolean {
  return (
    flagsAt(i32, at) === blindFlags && stamp.timeUs === firstPassTimeUs(i32, end) && stamp.id === firstPassId(i32, end)
  )
}

export function operandStartOf(u8: Uint8Array, at: number): number {
  return at + MutationAt.type + pad4(u32At(u8, at + MutationAt.typeBytes))
}

export const operandBytesOf = (u8: Uint8Array, at: number): number => u32At(u8, at + MutationAt.operandBytes)

/** Writes `mutationBytes` bytes to `into` at `at`. Only a context or a condition allocates. */
export function writeMutation(into: Uint8Array, at: number, mutation: Mutation): void {
  const { kind, operand, contentType, expiresAtMs, stamp } = mutation
  const typeCode = typeCodeOf(contentType)
  const typeBytes = typeCode === contentTypeSpelledOut ? contentType.length : 0
  const flags = flagsOf(mutation)
  into[at + MutationAt.kind] = MutationKinds[kind].code
  into[at + MutationAt.typeCode] = typeCode
  putU16(into, at + MutationAt.flags, flags)
  putU32(into, at + MutationAt.operandBytes, operand.length)
  putU64(into, at + MutationAt.expiresAtMs, expiresAtMs)
  putU32(into, at + MutationAt.typeBytes, typeBytes)
  let next = at + MutationAt.type
  for (let index = 0; index < pad4(typeBytes); index++)
    into[next++] = index < typeBytes ? contentType.charCodeAt(index) : 0
  copyBytes(operand, 0, into, next, operand.length)
  for (let index = operand.length; index < pad4(operand.length); index++) into[next + index] = 0
  next += pad4(operand.length)
  if (stamp !== undefined) {
    putU64(into, next, stamp.timeUs)
    putU64(into, next + 8, stamp.id)
    next += stampBytes
  }
  if (flags >= Flag.context) into.set(optionalPartsOf(mutation), next)
}

export function encodeMutation(mutation: Mutation): Uint8Array {
  const bytes = pooledBytes(mutationBytes(mutation))
  writeMutation(bytes, 0, mutation)
  return bytes
}

function typeCodeOf(contentType: string): number {
  return contentType === '' ? 0 : contentTypeCodeOf(contentType)
}

function typeOfCode(typeCode: number): string | undefined {
  return typeCode === 0 ? '' : ContentTypes[typeCode]
}

function flagsOf({ stamp, isBlind, needsDedupId, context, condition }: Mutation): number {
  return (
    (stamp === undefined ? 0 : Flag.stamp) |
    (isBlind ? Flag.blind : 0) |
    (needsDedupId ? Flag.needsDedupId : 0) |
    (context === undefined ? 0 : Flag.context) |
    (context?.lastBlindStamp === undefined ? 0 : Flag.lastBlindStamp) |
    (context?.dot === undefined ? 0 : Flag.dot) |
    (condition?.ifNoneMatch === true ? Flag.ifNoneMatch : 0) |
    (condition?.ifMatch === '*' ? Flag.ifMatchAny : 0) |
    (typeof condition?.ifMatch === 'object' ? Flag.ifMatch : 0)
  )
}

/** Encodes the context and the condition of a mutation. The result is valid until the next call. */
function optionalPartsOf({ context, condition }: Mutation): Uint8Array {
  writer.clear(writerBytesKept)
  if (context !== undefined) {
    writer.u16(context.vector.length)
    for (const entry of context.vector) writeEntry(entry)
    if (context.lastBlindStamp !== undefined) writeStamp(writer, context.lastBlindStamp)
    if (context.dot !== undefined) writeEntry(context.dot)
  }
  if (typeof condition?.ifMatch === 'object') {
    writer.u8(condition.ifMatch.length)
    for (const etag of condition.ifMatch) writeBallot(writer, etag)
  }
  return writer.written
}

function writeEntry({ low, high, counter }: ContextEntry): void {
  writer.u32(low)
  writer.u32(high)
  writer.u64(counter)
}

/** Returns the mutation in `bytes[start, end)`, or undefined for any other bytes. Its operand is a view of `bytes`. */
export function decodeMutation(bytes: Uint8Array, start = 0, end: number = bytes.length): Mutation | undefined {
  const reader = new ByteReader(bytes, start, end)
  const kind = kindByCode.get(reader.u8())
  const typeCode = reader.u8()
  const flags = reader.u16()
  const operandBytes = reader.u32()
  const expiresAtMs = reader.u64()
  const spelled = reader.text(contentTypes, typeBytesMax)
  if (!skipsPadding(reader, spelled?.length ?? 0)) return undefined
  const contentType = typeCode === contentTypeSpelledOut ? spelled : typeOfCode(typeCode)
  const operand = reader.view(operandBytes)
  if (!skipsPadding(reader, operandBytes)) return undefined
  const stamp = flags & Flag.stamp ? readStamp(reader) : undefined
  const isBlind = (flags & Flag.blind) !== 0
  const needsDedupId = (flags & Flag.needsDedupId) !== 0
  const context = flags & Flag.context ? readContext(reader, flags) : undefined
  const condition = flags & conditionFlags ? readCondition(reader, flags) : undefined
  if (reader.failed || reader.remaining !== 0 || kind === undefined || contentType === undefined) return undefined
  const mutation = { kind, operand, contentType, expiresAtMs, stamp, isBlind, context, condition, needsDedupId }
  const isCanonical =
    flagsOf(mutation) === flags && typeCodeOf(contentType) === typeCode && mutationBytes(mutation) === end - start
  return isCanonical && isValid(mutation) ? mutation : undefined
}

/** Skips the padding after a part of `bytes`, and returns whether it has only zeros. */
function skipsPadding(reader: ByteReader, bytes: number): boolean {
  for (let left = -bytes & 3; left > 0; left--) if (reader.u8() !== 0) return false
  return true
}

function readContext(reader: ByteReader, flags: number): Context {
  const vector: ContextEntry[] = []
  for (let left = reader.u16(); left > 0 && !reader.failed; left--) vector.push(readEntry(reader))
  const lastBlindStamp = flags & Flag.lastBlindStamp ? readStamp(reader) : undefined
  return { vector, lastBlindStamp, dot: flags & Flag.dot ? readEntry(reader) : undefined }
}

function readEntry(reader: ByteReader): ContextEntry {
  const low = reader.u32()
  return { high: reader.u32(), low, counter: reader.u64() }
}

function isValid({ stamp, isBlind, needsDedupId, context }: Mutation): boolean {
  if (needsDedupId && stamp === undefined) return false
  // A blind write without a stamp, or whose stamp is not after the last blind stamp of its context,
  // would replace versions and add none.
  if (isBlind && compareStamps(stamp, context?.lastBlindStamp) <= 0) return false
  if (context === undefined) return true
  const isDot = ({ counter }: ContextEntry): boolean => counter > 0 && counter <= counterMax
  const byActor = (a: ContextEntry, b: ContextEntry): number => a.high - b.high || a.low - b.low
  const vector = sorted(context.vector, byActor)
  const isVector = vector.every((entry, at) => isDot(entry) && (at === 0 || byActor(vector[at - 1]!, entry) < 0))
  return isVector && (context.dot === undefined || isDot(context.dot))
}

function readCondition(reader: ByteReader, flags: number): Condition {
  const ifNoneMatch = (flags & Flag.ifNoneMatch) !== 0
  if ((flags & Flag.ifMatch) === 0) return { ifMatch: flags & Flag.ifMatchAny ? '*' : undefined, ifNoneMatch }
  const ifMatch: Ballot[] = []
  for (let left = reader.u8(); left > 0; left--) ifMatch.push(readBallot(reader))
  return { ifMatch, ifNoneMatch }
}
