/**
 * A write on a node outside a cluster. No other replica needs its versions, so the shard
 * responds with a short summary (shard/command.ts: response to a write).
 *
 * These are classes because V8 pretenures object literals that tend to survive garbage collection.
 * After one large batch it would allocate them all in the old generation. They would keep
 * everything they refer to alive, and throughput would fall to a third.
 */
import { errorCodeOf, outcomeOf, SunwiseError } from '../../base/errors.ts'
import { partitionOfKey } from '../../cluster/slots.ts'
import { dotBit, joinHalves, writeResponseBytes } from '../../shard/command.ts'
import { digestOfDot, digestText, type VectorEntry } from '../../versions/version-set.ts'
import { messageOf } from '../checks.ts'
import type { SummaryReader } from '../replica/local-shards.ts'
import type { Callback, ETag, Receipt, WriteResponse } from '../requests.ts'
import type { ResponseBuilder } from './response-builder.ts'

export class SingleReplicaWrite implements SummaryReader {
  readonly kind = 'summary'
  readonly responses: ResponseBuilder
  /** The partition's word in the shared routing. */
  readonly routeWord: number
  readonly bucketId: number
  readonly key: Uint8Array
  readonly isDelete: boolean
  readonly done: Callback<WriteResponse>

  constructor(
    responses: ResponseBuilder,
    routeWord: number,
    bucketId: number,
    key: Uint8Array,
    isDelete: boolean,
    done: Callback<WriteResponse>,
  ) {
    this.responses = responses
    this.routeWord = routeWord
    this.bucketId = bucketId
    this.key = key
    this.isDelete = isDelete
    this.done = done
  }

  receive(errorNumber: number, u8: Uint8Array, i32: Int32Array, start: number): void {
    const response = new SummaryResponse(this, u8, i32, start)
    if (errorNumber === 0) return this.done(undefined, response)
    const code = errorCodeOf(errorNumber)
    const outcome = outcomeOf(u8[start + 1]!)
    // The current ETag, but no context: the client has not seen the values that it would cover.
    const { etag } = response
    const extra = etag === undefined ? {} : { extra: { etag } }
    const memoryMiB = i32[(start >>> 2) + 8]!
    const advice = memoryMiB > 0 ? `: delete data, or start with --memory ${memoryMiB}mb` : ''
    this.done(new SunwiseError(code, `${messageOf(code)}${advice}`, { outcome, ...extra }), undefined)
  }
}

/**
 * The response to a write. Computes etag and context on demand, since many writers read neither.
 */
class SummaryResponse implements WriteResponse {
  readonly siblings: number
  readonly existed: boolean | undefined
  readonly expiresAtMs: number | undefined
  readonly receipt: Receipt
  readonly #write: SingleReplicaWrite
  readonly #isPresent: boolean
  readonly #modifiedLow: number
  readonly #modifiedHigh: number
  readonly #digestLow: number
  readonly #digestHigh: number
  /** The first entry, usually the only one. Signed, to avoid heap numbers. */
  readonly #actorLow: number
  readonly #actorHigh: number
  readonly #counterLow: number
  readonly #counterHigh: number
  /** All entries, unless there is exactly one: four i32 each, in the order above. */
  readonly #entries: Int32Array | undefined

  constructor(write: SingleReplicaWrite, u8: Uint8Array, i32: Int32Array, start: number) {
    const word = start >>> 2
    const count = i32[word + 3]!
    const first = word + writeResponseBytes / 4
    this.siblings = u8[start + 8]! | (u8[start + 9]! << 8)
    this.expiresAtMs = write.responses.wallMs(joinHalves(i32[word + 6]!, i32[word + 7]!))
    this.receipt = write.responses.ownReceipt(write.routeWord, u8[start + 10] === 1, this.siblings)
    this.#write = write
    this.#isPresent = (u8[start + 11]! & 1) !== 0
    this.existed = write.isDelete ? (u8[start + 11]! & 2) !== 0 : undefined
    this.#modifiedLow = i32[word + 9]!
    this.#modifiedHigh = i32[word + 10]!
    this.#digestLow = i32[word + 4]!
    this.#digestHigh = i32[word + 5]!
    this.#actorLow = i32[first]!
    this.#actorHigh = i32[first + 1]!
    this.#counterLow = i32[first + 2]!
    this.#counterHigh = i32[first + 3]!
    this.#entries = count === 1 ? undefined : i32.slice(first, first + 4 * count)
  }

  /** Returns the response as plain data, for another thread. */
  toJSON(): WriteResponse {
    const { etag, context, siblings, existed, modifiedAtMs, expiresAtMs, receipt } = this
    return { etag, context, siblings, existed, modifiedAtMs, expiresAtMs, receipt }
  }

  get modifiedAtMs(): number | undefined {
    return this.#write.responses.wallMs(joinHalves(this.#modifiedLow, this.#modifiedHigh))
  }

  get etag(): ETag | undefined {
    if (!this.#isPresent) return undefined
    // A digest of 0, 0 means: one live version, whose dot is the whole vector.
    if (this.#digestLow === 0 && this.#digestHigh === 0) {
      const counter = joinHalves(this.#counterLow, this.#counterHigh)
      return digestText(digestOfDot(this.#actorLow >>> 0, this.#actorHigh >>> 0, counter, false))
    }
    return digestText({ low: this.#digestLow >>> 0, high: this.#digestHigh >>> 0 })
  }

  get context(): Uint8Array | undefined {
    if (!this.#isPresent) return undefined
    const entries = this.#entries ?? Int32Array.of(this.#actorLow, this.#actorHigh, this.#counterLow, this.#counterHigh)
    const vector: VectorEntry[] = []
    let dot: VectorEntry | undefined
    for (let at = 0; at < entries.length; at += 4) {
      const high = entries[at + 3]!
      const entry = { actor: at >>> 2, counter: joinHalves(entries[at + 2]!, high & ~dotBit) }
      if ((high & dotBit) === 0) vector.push(entry)
      else dot = entry
    }
    const actors = {
      lowOf: (index: number) => entries[index * 4]! >>> 0,
      highOf: (index: number) => entries[index * 4 + 1]! >>> 0,
    }
    const { responses, bucketId, key } = this.#write
    const visible = { versions: [], vector, lastBlindStamp: undefined, dot }
    return responses.contextOf(bucketId, key, partitionOfKey(key), visible, actors)
  }
}
