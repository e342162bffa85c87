/**
 * The operand of the mutation `edit`, and the body of its response. The packet version covers
 * both. varint.ts has the forms of numbers and texts.
 *
 *     operand   u32 valueBytesMax | identity of the coordinator | u32 size, the portable record that
 *               the coordinator has read, if any | for each write: identity | edit
 *     identity  uint writer, sequence, openFrom
 *     edit      uint timeUs, firstMs, expiresAtMs | u8 type: 0 or 1 + its index | u8 flags | text contentType
 *               | uint count x { text name, u8 field flags, bytes value if flagged, int amount if flagged }
 *               | if flagged, the claim: uint id, u8 index of its step, bytes observed
 *     flags     1 clears, 2 setsExpiry, 4 needsSafeTotals, 8 isRepeat, 16 ifAbsent, 32 claim
 *               of a field: 1 removes, 2 value, 4 amount, 8 isJson
 *
 *     response  for each write { u32 size, outcome padded to 4 } | the key's record, in a cluster
 *     outcome   u8 0, or 1 + the index of its refusal | u8 1 existed, 2 exists, 4 isPartial, 8 state
 *               | u32 x 2 digest of the key | uint expiresAtMs, modifiedAtMs | uint count x int total
 *               | bytes state if flagged
 */
import { noBytes, pad4, putU32, u32At } from '../../../base/bytes.ts'
import { BucketLimits } from '../../../config.ts'
import type { Digest } from '../digest.ts'
import { operandBytesOf, operandStartOf } from '../mutation-codec.ts'
import {
  type BundledEdits,
  type Claim,
  claimSteps,
  type Edited,
  type EditIdentity,
  type EditRefusal,
  type EditWrite,
  editRefusals,
  type FieldEdit,
  noIdentity,
} from './edit.ts'
import { mergingTypes } from './state.ts'
import { VarintReader, VarintWriter } from './varint.ts'

const Flag = { clears: 1, setsExpiry: 2, needsSafeTotals: 4, isRepeat: 8, ifAbsent: 16, claim: 32 } as const
const FieldFlag = { removes: 1, value: 2, amount: 4, isJson: 8 } as const
/** Where the record begins in an operand of `encodeEdit`, after its size. The writes follow it. */
const recordStart = 11
const writerBytesKept = 64 * 1024
const writer = new VarintWriter()

export type EditOperand = BundledEdits & {
  readonly valueBytesMax: number
  /** What the coordinator has read of the key. Empty on a single node, except for a late write. */
  readonly record: Uint8Array
}

function writeIdentity({ writer: id, sequence, openFrom }: EditIdentity): void {
  writer.uint(id)
  writer.uint(sequence)
  writer.uint(openFrom)
}

function beginOperand(valueBytesMax: number, receiver: EditIdentity, record: Uint8Array): void {
  writer.clear(writerBytesKept)
  writer.u32(valueBytesMax)
  writeIdentity(receiver)
  writer.bytes(record)
}

/** Returns the operand for one write. It is valid until the next call in this file. */
export function encodeEdit(write: EditWrite, valueBytesMax: number, record: Uint8Array = noBytes): Uint8Array {
  const { type, clears, fields, contentType, expiresAtMs, setsExpiry, needsSafeTotals, ifAbsent, claim } = write.edit
  beginOperand(valueBytesMax, noIdentity, record)
  writeIdentity(write)
  writer.uint(write.timeUs)
  writer.uint(write.firstMs)
  writer.uint(expiresAtMs)
  writer.u8(type === undefined ? 0 : 1 + mergingTypes.indexOf(type))
  writer.u8(
    (clears ? Flag.clears : 0) |
      (setsExpiry ? Flag.setsExpiry : 0) |
      (needsSafeTotals ? Flag.needsSafeTotals : 0) |
      (ifAbsent ? Flag.ifAbsent : 0) |
      (claim === undefined ? 0 : Flag.claim) |
      (write.isRepeat ? Flag.isRepeat : 0),
  )
  writer.shortText(contentType)
  writer.uint(fields.size)
  for (const [name, { removes, value, isJson, amount }] of fields) {
    writer.shortText(name)
    writer.u8(
      (removes ? FieldFlag.removes : 0) |
        (value === undefined ? 0 : FieldFlag.value) |
        (amount === undefined ? 0 : FieldFlag.amount) |
        (isJson ? FieldFlag.isJson : 0),
    )
    if (value !== undefined) writer.shortBytes(value)
    if (amount !== undefined) writer.int(amount)
  }
  if (claim !== undefined) {
    writer.uint(claim.id)
    writer.u8(claimSteps.indexOf(claim.step))
    writer.shortBytes(claim.observed)
  }
  return writer.written
}

/** Returns the operand for a record and encoded writes. It is valid until the next call in this file. */
export function joinEdits(
  valueBytesMax: number,
  receiver: EditIdentity,
  record: Uint8Array,
  writes: readonly Uint8Array[],
): Uint8Array {
  beginOperand(valueBytesMax, receiver, record)
  for (const write of writes) writer.raw(write)
  return writer.written
}

/** Returns undefined if the operand is malformed, and never throws. The result has views of `operand`. */
export function decodeEdits(operand: Uint8Array): EditOperand | undefined {
  const reader = new VarintReader(operand)
  const valueBytesMax = reader.u32()
  const receiver = { writer: reader.uint(), sequence: reader.uint(), openFrom: reader.uint() }
  if (receiver.sequence > 2 ** 52) reader.fail()
  const recordBytes = reader.u32()
  const record = recordBytes === 0 ? noBytes : reader.view(recordBytes)
  const writes: EditWrite[] = []
  while (reader.remaining > 0 && !reader.failed && writes.length < BucketLimits.combinedWritesMax)
    writes.push(readWrite(reader))
  return reader.failed || reader.remaining > 0 || writes.length === 0
    ? undefined
    : { valueBytesMax, receiver, record, writes }
}

function readWrite(reader: VarintReader): EditWrite {
  const id = reader.uint()
  const sequence = reader.uint()
  const openFrom = reader.uint()
  const timeUs = reader.uint()
  const firstMs = reader.uint()
  const expiresAtMs = reader.uint()
  const typeCode = reader.u8()
  const flags = reader.u8()
  const contentType = reader.shortText()
  const type = typeCode === 0 ? undefined : mergingTypes[typeCode - 1]
  const fields = new Map<string, FieldEdit>()
  for (let left = reader.uint(); left > 0 && !reader.failed; left--) {
    const name = reader.shortText()
    const own = reader.u8()
    const value = own & FieldFlag.value ? reader.shortBytes() : undefined
    const amount = own & FieldFlag.amount ? reader.int() : undefined
    const removes = (own & FieldFlag.removes) !== 0
    const isValid = removes || (value === undefined && amount !== undefined)
    if (!isValid || (type === 'string' && name !== '') || (type === undefined && own !== FieldFlag.removes))
      reader.fail()
    fields.set(name, { removes, value, isJson: (own & FieldFlag.isJson) !== 0, amount })
  }
  // Later stamps must still be safe integers.
  if (typeCode > mergingTypes.length || timeUs > 2 ** 52) reader.fail()
  const edit = {
    type,
    clears: (flags & Flag.clears) !== 0,
    fields,
    contentType,
    expiresAtMs,
    setsExpiry: (flags & Flag.setsExpiry) !== 0,
    needsSafeTotals: (flags & Flag.needsSafeTotals) !== 0,
    ifAbsent: (flags & Flag.ifAbsent) !== 0,
    claim: flags & Flag.claim ? readClaim(reader) : undefined,
  }
  return { edit, writer: id, sequence, openFrom, timeUs, firstMs, isRepeat: (flags & Flag.isRepeat) !== 0 }
}

function readClaim(reader: VarintReader): Claim {
  const id = reader.uint()
  const step = claimSteps[reader.u8()]
  if (step === undefined) reader.fail()
  return { id, step: step ?? 'release', observed: reader.shortBytes() }
}

/** Returns the body of a response. It is valid until the next call in this file. */
export function encodeOutcomes(
  outcomes: readonly (Edited | EditRefusal)[],
  digest: Digest,
  record: Uint8Array,
): Uint8Array {
  writer.clear(writerBytesKept)
  const starts: number[] = []
  for (const outcome of outcomes) {
    starts.push(writer.length)
    writer.u32(0)
    if (typeof outcome === 'string') writer.u8(1 + editRefusals.indexOf(outcome))
    else {
      writer.u8(0)
      const { existed, exists, isPartial, state } = outcome
      writer.u8(Number(existed) | (Number(exists) << 1) | (Number(isPartial) << 2) | (state === undefined ? 0 : 8))
      writer.u32(digest.low)
      writer.u32(digest.high)
      writer.uint(outcome.expiresAtMs)
      writer.uint(outcome.modifiedAtMs)
      writer.uint(outcome.totals.length)
      for (const total of outcome.totals) writer.int(total)
      if (state !== undefined) writer.shortBytes(state)
    }
    while (writer.length & 3) writer.u8(0)
  }
  starts.push(writer.length)
  writer.raw(record)
  const { written } = writer
  for (let at = 0; at < outcomes.length; at++) putU32(written, starts[at]!, starts[at + 1]! - starts[at]! - 4)
  return written
}

/** Returns where the outcome at `start` ends. That may be beyond the end of malformed bytes. */
export const outcomeEnd = (bytes: Uint8Array, start: number): number =>
  start + 4 + pad4(u32At(bytes, start) & 0xfffffff)

/** Returns the outcome in `bytes[start, end)`, or undefined if it is malformed. Its state is a view. */
export function decodeOutcome(
  bytes: Uint8Array,
  start: number,
  end: number,
): (Edited & { readonly digest: Digest }) | EditRefusal | undefined {
  const reader = new VarintReader(bytes, start, end)
  reader.u32()
  const refusal = reader.u8()
  if (refusal !== 0) return editRefusals[refusal - 1]
  const flags = reader.u8()
  const outcome = {
    existed: (flags & 1) !== 0,
    exists: (flags & 2) !== 0,
    isPartial: (flags & 4) !== 0,
    digest: { low: reader.u32(), high: reader.u32() },
    expiresAtMs: reader.uint(),
    modifiedAtMs: reader.uint(),
    totals: reader.list(() => reader.int()),
  }
  const whole = flags & 8 ? { ...outcome, state: reader.shortBytes() } : outcome
  return reader.failed ? undefined : whole
}

/** Returns a view of the writes in the mutation at `at`, whose operand is from `encodeEdit`. */
export function editsInMutation(u8: Uint8Array, at: number): Uint8Array {
  const start = operandStartOf(u8, at)
  return u8.subarray(start + recordStart + recordBytesInMutation(u8, at), start + operandBytesOf(u8, at))
}

/** Like `editsInMutation`, for the record. */
export function recordInMutation(u8: Uint8Array, at: number): Uint8Array {
  const start = operandStartOf(u8, at) + recordStart
  return u8.subarray(start, start + recordBytesInMutation(u8, at))
}

export const recordBytesInMutation = (u8: Uint8Array, at: number): number =>
  u32At(u8, operandStartOf(u8, at) + recordStart - 4)

export const valueBytesMaxInMutation = (u8: Uint8Array, at: number): number => u32At(u8, operandStartOf(u8, at))
