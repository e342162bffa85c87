/** Turns the response frame of a put or a delete (engine/frames/write-summary.ts) into the client's response. */

import { type Confirmation, ReceiptUse } from '../../cluster/receipts.ts'
import { ResponseFlag, type ResponseFrame } from '../../engine/frames/response-frame.ts'
import {
  copySummaryContext,
  summaryContextBytes,
  summaryEtag,
  summaryExpiresAtMs,
  summaryModifiedAtMs,
  summarySiblings,
} from '../../engine/frames/write-summary.ts'
import type { ETag, Receipt, WriteResponse } from '../../model/requests.ts'
import { signContext } from '../../model/versions/context.ts'
import type { ResponseBuilder } from '../router/response-builder.ts'

/**
 * The response to a write. It computes most fields on demand, since many writers read none.
 *
 * It is a class because V8 pretenures object literals that tend to survive garbage collection.
 * After one large batch it would allocate them all in the old generation. They would keep
 * everything they refer to alive, and throughput would fall to a third.
 */
export class SummaryResponse implements WriteResponse {
  readonly siblings: number
  readonly existed: boolean | undefined
  readonly receipt: Receipt
  readonly #responses: ResponseBuilder
  readonly #bucketId: number
  /** The summary (engine/frames/write-summary.ts). */
  readonly #bytes: Uint8Array
  /**
   * Where the key begins in the summary. 0 if the summary is empty, as after the delete of an
   * absent key on a single node. The response then has no ETag, context or times.
   */
  readonly #keyStart: number
  /** The caller uses the response only during its callback, so its memory may be reused. */
  readonly #isBorrowed: boolean

  constructor(
    responses: ResponseBuilder,
    bucketId: number,
    keyBytes: number,
    result: ResponseFrame,
    confirmation: Confirmation,
    isDelete: boolean,
    isBorrowed: boolean,
  ) {
    const { bodyBytes } = result
    const bytes = responses.bytesFor(bodyBytes, isBorrowed)
    result.copyBodyTo(bytes)
    this.siblings = bodyBytes === 0 ? 0 : summarySiblings(bytes)
    this.existed = isDelete ? result.has(ResponseFlag.hadValue) : undefined
    this.receipt = confirmation.receiptFor(ReceiptUse.write, this.siblings)
    this.#responses = responses
    this.#bucketId = bucketId
    this.#bytes = bytes
    this.#keyStart = bodyBytes === 0 ? 0 : bodyBytes - keyBytes
    this.#isBorrowed = isBorrowed
  }

  get expiresAtMs(): number | undefined {
    return this.#keyStart === 0 ? undefined : this.#responses.wallMs(summaryExpiresAtMs(this.#bytes))
  }

  get modifiedAtMs(): number | undefined {
    return this.#keyStart === 0 ? undefined : this.#responses.wallMs(summaryModifiedAtMs(this.#bytes))
  }

  get etag(): ETag | undefined {
    return this.#keyStart === 0 ? undefined : summaryEtag(this.#bytes)
  }

  get context(): Uint8Array | undefined {
    if (this.#keyStart === 0) return undefined
    const bytes = summaryContextBytes(this.#keyStart)
    const token = this.#responses.tokenFor(bytes, this.#isBorrowed)
    copySummaryContext(this.#bytes, token, bytes)
    signContext(this.#responses.mac, token, bytes, this.#bucketId, this.#bytes, this.#keyStart, this.#bytes.length)
    return token
  }
}
