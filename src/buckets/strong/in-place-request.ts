/**
 * A fast path for the most frequent strong requests: one put, delete or increment without a
 * condition, on a single-version record. It decodes neither the request nor the record, and must
 * produce the same record and response as versions/strong/step.ts does.
 */
import { putU32, putU64 } from '../../base/bytes.ts'
import { Frame } from '../../frames/frame.ts'
import type { RequestFrame } from '../../frames/request-frame.ts'
import { twoWordsAt } from '../../storage/record.ts'
import { type RecordCursor, Span } from '../../storage/record-cursor.ts'
import { contentTypeCodeOf, DefaultType } from '../../versions/content-types.ts'
import { smallCounterAt, writeSmallCounter } from '../../versions/counter.ts'
import { MutationKinds } from '../../versions/mutation.ts'
import { MutationAt, plainMutationBytes } from '../../versions/mutation-codec.ts'
import { timeMsMax } from '../../versions/strong/key-metadata.ts'
import { RequestAt, ResultBit, StepRequestFlag } from '../../versions/strong/request-codec.ts'
import { type NextChange, writeNextMetadata } from '../../versions/strong/responses.ts'

/** A key with larger metadata takes the general path. */
const metadataBytesMax = 16 * 1024
const responseBytesMax = 128
const jsonCode = contentTypeCodeOf(DefaultType.json)

export class InPlaceRequest {
  /** The encoded response of the last request. */
  readonly response = new Span()
  readonly #response = new Frame().allocate(responseBytesMax)
  readonly #metadata = new Frame().allocate(metadataBytesMax + 4 * responseBytesMax)
  readonly #counter = new Frame().allocate(32)
  readonly #change: NextChange = {
    term: 0,
    sequence: 0,
    nowMs: 0,
    closedMs: undefined,
    hasWriter: false,
    writer: { id: 0, sequence: 0, openFrom: 0, timeMs: 0 },
  }

  /**
   * Turns `record` into the key's next record, except for its dot and stamp. The request is the
   * body of `frame`, and its change gets the ETag (`term`, `sequence`). Returns false if the
   * request needs the general path.
   */
  run(
    record: RecordCursor,
    frame: RequestFrame,
    term: number,
    sequence: number,
    nowMs: number,
    closedMs: number | undefined,
  ): boolean {
    const { u8, i32, bodyStart: start, bodyBytes } = frame
    const at = start + RequestAt.mutation
    const mutationBytes = bodyBytes - RequestAt.mutation
    // The request must consist of one mutation, with no further operations after it.
    if (mutationBytes < MutationAt.type || i32[(start >>> 2) + 1] !== mutationBytes) return false
    // The request may have a writer, the id and number under which its response is cached. Any
    // other flag, as for a retry or an idempotency key, needs the general path. So does any flag of
    // the mutation, as for a condition.
    if ((i32[start >>> 2]! & ~StepRequestFlag.writer) !== 0 || i32[at >>> 2]! >>> 16 !== 0) return false
    if (plainMutationBytes(u8, at, mutationBytes) !== mutationBytes || record.metadata.length > metadataBytesMax)
      return false
    const existed = record.count > 0 && record.isLive(nowMs)
    const kind = u8[at + MutationAt.kind]
    if (kind === MutationKinds.put.code) record.setContentOfMutation(u8, i32, at)
    else if (kind === MutationKinds.delete.code && existed) record.setTombstone()
    else if (kind !== MutationKinds.increment.code || !this.#increment(record, existed, u8, i32, at)) return false
    // The value of a delayed write may have expired already. The general path then deletes the key.
    if (!record.isTombstone && !record.isLive(nowMs)) return false
    const change = this.#change
    const { writer } = change
    change.term = term
    change.sequence = sequence
    change.nowMs = nowMs
    change.closedMs = closedMs
    change.hasWriter = i32[start >>> 2] !== 0
    writer.id = twoWordsAt(i32, (start + RequestAt.id) >>> 2)
    writer.sequence = twoWordsAt(i32, (start + RequestAt.sequence) >>> 2)
    writer.openFrom = twoWordsAt(i32, (start + RequestAt.openFrom) >>> 2)
    writer.timeMs = twoWordsAt(i32, (start + RequestAt.timeMs) >>> 2)
    // The numbers may come from a peer. Leave those that are out of range to the decoder.
    const isWriter = Math.min(writer.id, writer.sequence, writer.openFrom, writer.timeMs) >= 0
    if (!isWriter || Math.max(writer.id, writer.sequence, writer.openFrom) > Number.MAX_SAFE_INTEGER) return false
    if (writer.timeMs > timeMsMax) return false
    this.#encodeResponse(record, existed, kind === MutationKinds.increment.code)
    const into = this.#metadata
    const length = writeNextMetadata(record.metadata, change, this.response, into.u8)
    // The request may have run before, or the reply cache may be full or malformed.
    if (length < 0) return false
    // Zero the padding, because the bytes are copied in whole words.
    putU32(into.u8, length, 0)
    record.metadata.set(into.u8, into.i32, 0, length)
    return true
  }

  #increment(record: RecordCursor, existed: boolean, u8: Uint8Array, i32: Int32Array, at: number): boolean {
    const { value, expiresAtMs } = record
    const before = existed ? smallCounterAt(value.u8, value.start, value.start + value.length, false) : 0
    record.setContentOfMutation(u8, i32, at)
    const total = before + smallCounterAt(u8, value.start, value.start + value.length, true)
    // NaN: the value or the amount is not an integer of at most 15 digits, whose sum is exact. A
    // content type that is stored as text, and not as a code, needs the general path too.
    if (Number.isNaN(total) || record.type.length > 0) return false
    const into = this.#counter
    const length = writeSmallCounter(into.u8, total)
    putU32(into.u8, length, 0)
    value.set(into.u8, into.i32, 0, length)
    record.typeCode = jsonCode
    if (existed) record.expiresAtMs = expiresAtMs
    return true
  }

  /** Writes the response in the format of versions/strong/request-codec.ts. */
  #encodeResponse({ isTombstone, expiresAtMs, value }: RecordCursor, existed: boolean, returnsValue: boolean): void {
    const { term, sequence, nowMs } = this.#change
    const { u8, i32 } = this.#response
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
      for (let index = 0; index < value.length; index++) u8[at++] = value.u8[index]!
    }
    putU32(u8, at, 0)
    this.response.set(u8, i32, 0, at)
  }
}
