/** Builds the responses of strong buckets, from records and from what a leader returns. */

import type { FoundPage } from '../../cluster/found.ts'
import { type Confirmation, ReceiptUse } from '../../cluster/receipts.ts'
import type { KeyRecord } from '../../engine/frames/key-record.ts'
import { isReservedKey } from '../../engine/shard/reserved-keys.ts'
import type { ETag, ListPage, ReadResponse, ResolvedBucket, WriteResponse } from '../../model/requests.ts'
import type { Ballot } from '../../model/versions/ballot.ts'
import { etagText, metadataEtag } from '../../model/versions/strong/key-metadata.ts'
import type { StrongOperationResult } from '../../model/versions/strong/request-codec.ts'
import { noValues } from '../router/record-view.ts'
import type { RecordFormat, ResponseBuilder, ValueForm } from '../router/response-builder.ts'

/** The ETag is the ballot of the key's last change. */
export function etagBallotOf({ set, cursor }: KeyRecord, hasValue: boolean): Ballot | undefined {
  // A record with a single version is read through a cursor, and has no decoded `set`.
  const u8 = set === undefined ? cursor.metadata.u8 : set.metadata
  const at = set === undefined ? cursor.metadata.start : 0
  if (!hasValue || u8 === undefined) return undefined
  return metadataEtag(u8, at)
}

function etagOf(record: KeyRecord, hasValue: boolean): ETag | undefined {
  const ballot = etagBallotOf(record, hasValue)
  return ballot && etagText(ballot)
}

/** For lists, and for reads that accept an old value. */
export const staleFormat: RecordFormat = {
  use: ReceiptUse.stale,
  hasContext: false,
  valuesOf: (responses, record, form) => responses.versionsOf(record, form, 'dropExpired'),
  etagOf,
}

/**
 * For linearizable reads, which have already checked that the value has not expired. A second check
 * could find it expired a moment later, but only a step may decide that
 * (model/versions/strong/step.ts: isSettled).
 */
export const linearizableFormat: RecordFormat = {
  use: ReceiptUse.linearizable,
  hasContext: false,
  valuesOf: (responses, record, form) => responses.versionsOf(record, form, 'keepExpired'),
  etagOf,
}

export function strongReadResponse(
  responses: ResponseBuilder,
  { etag, modifiedAtMs, expiresAtMs, returned }: StrongOperationResult,
  confirmation: Confirmation,
  form: ValueForm,
): ReadResponse {
  const value = returned && responses.copyOf(returned.value)
  const values =
    value === undefined
      ? noValues
      : [responses.responseValueOf(value, returned!.contentType, expiresAtMs, modifiedAtMs, form)]
  const receipt = confirmation.receiptFor(ReceiptUse.linearizable, values.length)
  return { values, etag: etag && etagText(etag), context: undefined, receipt }
}

export function strongWriteResponse(
  responses: ResponseBuilder,
  { existed, modifiedAtMs, etag, expiresAtMs, returned }: StrongOperationResult,
  confirmation: Confirmation,
): WriteResponse {
  const siblings = modifiedAtMs === undefined ? 0 : 1
  return {
    etag: etag && etagText(etag),
    context: undefined,
    siblings,
    existed,
    modifiedAtMs: responses.wallMs(modifiedAtMs),
    value: returned && responses.copyOf(returned.value),
    expiresAtMs: responses.wallMs(expiresAtMs),
    receipt: confirmation.receiptFor(ReceiptUse.linearizable, siblings),
  }
}

/** Builds a page of a list, without the bucket's internal records. */
export function strongPage(
  responses: ResponseBuilder,
  bucket: ResolvedBucket,
  found: FoundPage,
  format: RecordFormat,
): ListPage {
  const page = responses.ofPage(bucket, found, format)
  const keys = page.keys.filter(({ key }) => !isReservedKey(key))
  const unverified = page.unverified?.filter((key) => !isReservedKey(key))
  // A list reads replicas without their leader, so it may show a write that later loses.
  const receipt = page.receipt && { ...page.receipt, linearizable: false }
  return { ...page, keys, ...(unverified && { unverified }), ...(receipt && { receipt }) }
}
