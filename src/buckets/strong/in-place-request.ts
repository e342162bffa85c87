/**
 * A fast path for the most frequent strong requests: one put, delete or increment, on a
 * single-version record. It decodes only a mutation with a condition, and never the record. It must
 * produce the same record and response as model/versions/strong/step.ts does.
 */

import { zeroPadding } from '../../base/bytes.ts'
import { Frame } from '../../engine/frames/frame.ts'
import type { RequestFrame } from '../../engine/frames/request-frame.ts'
import { ByteRange } from '../../engine/storage/byte-range.ts'
import type { RecordCursor } from '../../engine/storage/record-cursor.ts'
import { contentTypeCodeOf, DefaultType } from '../../model/versions/content-types.ts'
import { smallAmountAt, smallCounterAt, writeSmallCounter } from '../../model/versions/counter.ts'
import { MutationKinds } from '../../model/versions/mutation.ts'
import { decodeMutation, isBareMutation, mutationCodeAt } from '../../model/versions/mutation-codec.ts'
import { metadataEtag, type NextChange, writeNextMetadata } from '../../model/versions/strong/key-metadata.ts'
import {
  firstMutationAt,
  hasOneMutation,
  loadWriter,
  requestFlagsAt,
  StepRequestFlag,
  writeSingleResponse,
} from '../../model/versions/strong/request-codec.ts'
import { matches } from '../../model/versions/strong/step.ts'

/** A key with larger metadata takes the general path. */
const metadataBytesMax = 16 * 1024
const responseBytesMax = 128
const jsonCode = contentTypeCodeOf(DefaultType.json)

export class InPlaceRequest {
  /** The encoded response of the last request. */
  readonly response = new ByteRange()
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
    // A retry, an idempotency key, a failed condition or a second operation needs the general path.
    if (!hasOneMutation(i32, start, bodyBytes) || record.metadata.length > metadataBytesMax) return false
    const at = firstMutationAt(start)
    const existed = record.count > 0 && record.isLive(nowMs)
    const end = start + bodyBytes
    if (!isBareMutation(u8, i32, at, end - at) && !meetsCondition(record, existed, u8, at, end)) return false
    const kind = mutationCodeAt(u8, at)
    if (kind === MutationKinds.put.code) record.setContentOfMutation(u8, i32, at)
    else if (kind === MutationKinds.delete.code && existed) record.setTombstone()
    else if (kind !== MutationKinds.increment.code || !this.#increment(record, existed, u8, i32, at)) return false
    // The value of a delayed write may have expired already. The general path then deletes the key.
    if (!record.isTombstone && !record.isLive(nowMs)) return false
    const change = this.#change
    change.term = term
    change.sequence = sequence
    change.nowMs = nowMs
    change.closedMs = closedMs
    change.hasWriter = (requestFlagsAt(u8, start) & StepRequestFlag.writer) !== 0
    // The numbers may come from a peer. Leave those that are out of range to the decoder.
    if (!loadWriter(change.writer, i32, start)) return false
    const response = this.#response
    const responseBytes = writeSingleResponse(
      response.u8,
      change,
      record,
      existed,
      kind === MutationKinds.increment.code,
    )
    this.response.set(response.u8, response.i32, 0, responseBytes)
    const into = this.#metadata
    const length = writeNextMetadata(record.metadata, change, this.response, into.u8)
    // The request may have run before, or the reply cache may be full or malformed.
    if (length < 0) return false
    zeroPadding(into.u8, length)
    record.metadata.set(into.u8, into.i32, 0, length)
    return true
  }

  #increment(record: RecordCursor, existed: boolean, u8: Uint8Array, i32: Int32Array, at: number): boolean {
    const { value, expiresAtMs } = record
    const before = existed ? smallCounterAt(value.u8, value.start, value.start + value.length) : 0
    record.setContentOfMutation(u8, i32, at)
    const total = before + smallAmountAt(u8, value.start, value.start + value.length)
    // NaN: the value or the amount is not an integer of at most 15 digits, whose sum is exact. A
    // content type that is stored as text, and not as a code, needs the general path too.
    if (Number.isNaN(total) || record.type.length > 0) return false
    const into = this.#counter
    const length = writeSmallCounter(into.u8, total)
    zeroPadding(into.u8, length)
    value.set(into.u8, into.i32, 0, length)
    record.typeCode = jsonCode
    if (existed) record.expiresAtMs = expiresAtMs
    return true
  }
}

/** Whether the mutation in `u8[start, end)` has no optional part but a condition, which `record` meets. */
function meetsCondition(record: RecordCursor, existed: boolean, u8: Uint8Array, start: number, end: number): boolean {
  const mutation = decodeMutation(u8, start, end)
  if (mutation?.condition === undefined || mutation.stamp !== undefined || mutation.context !== undefined) return false
  return matches(mutation.condition, existed ? metadataEtag(record.metadata.u8, record.metadata.start) : undefined)
}
