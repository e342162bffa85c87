/**
 * Turns the response frame of a put or a delete (frames/write-summary.ts) into the client's
 * response.
 */
import { u32At, u64At } from '../../base/bytes.ts'
import { ResponseFlag, type ResponseFrame } from '../../frames/response-frame.ts'
import { SummaryAt } from '../../frames/write-summary.ts'
import { type Confirmation, ReceiptUse } from '../../replication/receipts.ts'
import type { ETag, Receipt, WriteResponse } from '../../replication/requests.ts'
import type { ResponseBuilder } from '../../replication/router/response-builder.ts'
import { signContext } from '../../versions/context.ts'
import { DigestSum, digestText } from '../../versions/version-set.ts'

const sum = new DigestSum()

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
  /** The summary (frames/write-summary.ts). */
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
    const { bodyStart, bodyBytes } = result
    const bytes = responses.bytesFor(bodyBytes, isBorrowed)
    for (let at = 0; at < bodyBytes; at++) bytes[at] = result.u8[bodyStart + at]!
    this.siblings = bodyBytes === 0 ? 0 : u32At(bytes, SummaryAt.siblings)
    this.existed = isDelete ? result.has(ResponseFlag.hadValue) : undefined
    this.receipt = confirmation.receiptFor(ReceiptUse.write, this.siblings)
    this.#responses = responses
    this.#bucketId = bucketId
    this.#bytes = bytes
    this.#keyStart = bodyBytes === 0 ? 0 : bodyBytes - keyBytes
    this.#isBorrowed = isBorrowed
  }

  get expiresAtMs(): number | undefined {
    return this.#keyStart === 0 ? undefined : this.#responses.wallMs(u64At(this.#bytes, SummaryAt.expiresAtMs))
  }

  get modifiedAtMs(): number | undefined {
    return this.#keyStart === 0 ? undefined : this.#responses.wallMs(u64At(this.#bytes, SummaryAt.modifiedAtMs))
  }

  get etag(): ETag | undefined {
    if (this.#keyStart === 0) return undefined
    sum.low = u32At(this.#bytes, SummaryAt.digest) | 0
    sum.high = u32At(this.#bytes, SummaryAt.digest + 4) | 0
    return digestText(sum)
  }

  get context(): Uint8Array | undefined {
    if (this.#keyStart === 0) return undefined
    const bytes = this.#keyStart - SummaryAt.context
    const token = this.#responses.tokenFor(bytes, this.#isBorrowed)
    for (let at = 0; at < bytes; at++) token[at] = this.#bytes[SummaryAt.context + at]!
    signContext(this.#responses.mac, token, bytes, this.#bucketId, this.#bytes, this.#keyStart, this.#bytes.length)
    return token
  }
}
