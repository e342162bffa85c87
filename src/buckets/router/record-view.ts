/** Responses to reads that compute their ETag and their causal context only if the caller asks for them. */

import { copyBytes } from '../../base/bytes.ts'
import type { BytePool, PoolBlock } from '../../base/memory/byte-pool.ts'
import { KeyRecord } from '../../engine/frames/key-record.ts'
import { ByteRange } from '../../engine/storage/byte-range.ts'
import type { ETag, ReadResponse, Receipt, ResolvedBucket, ResponseValue } from '../../model/requests.ts'
import { DigestSum, digest, digestText } from '../../model/versions/digest.ts'
import type { ActorTable, VersionSet } from '../../model/versions/version-set.ts'

/** How a kind of bucket tells its clients which version they have read. */
export type VersionFormat = {
  /** Whether a read returns a causal context. */
  readonly hasContext: boolean
  etagOf(record: KeyRecord, hasValue: boolean): ETag | undefined
}

/** What a response needs from the `ResponseBuilder` that made it. */
type ContextSource = {
  readonly pool: BytePool
  contextOf(record: KeyRecord, bucketId: number, partition: number, key: ByteRange, isBorrowed: boolean): Uint8Array
}

export const noValues: readonly ResponseValue[] = Object.freeze([])
const sum = new DigestSum()

/** Returns the ETag that is the digest of a record's versions, or undefined if the key was never written. */
export function digestETagOf({ set, cursor, actors }: KeyRecord): ETag | undefined {
  if (set !== undefined) return set.vector.length === 0 ? undefined : digestText(digest(set, actors))
  cursor.digest(sum)
  return digestText(sum)
}

/** The response to the latest read. It computes the ETag and the context on demand. */
export class RecordView implements ReadResponse {
  values = noValues
  receipt!: Receipt
  bucket!: ResolvedBucket
  format!: VersionFormat
  readonly key = new ByteRange()
  partition = 0
  record!: KeyRecord
  isBorrowed = false
  readonly #source: ContextSource

  constructor(source: ContextSource) {
    this.#source = source
  }

  get etag(): ETag | undefined {
    return this.format.etagOf(this.record, this.values.length > 0)
  }

  /** An absent key has a context, too. Otherwise two clients that create it would write blindly. */
  get context(): Uint8Array | undefined {
    if (!this.format.hasContext) return undefined
    return this.#source.contextOf(this.record, this.bucket.id, this.partition, this.key, this.isBorrowed)
  }

  /** Returns a response that stays valid after the next read. */
  toResponse(): ReadResponse {
    if (this.format.hasContext) return new LazyReadResponse(this.#source, this)
    const { values, etag, receipt } = this
    return { values, etag, context: undefined, receipt }
  }
}

/** The record and the key of the `LazyReadResponse` that was used last. */
const restored = { record: new KeyRecord(), key: new ByteRange() }

/**
 * The response to a read that has a context. It keeps only the key and the dots of the record, and
 * computes the context and the ETag on demand, since most readers need neither. The ETag of such a
 * read is always a digest.
 */
class LazyReadResponse implements ReadResponse {
  readonly values: readonly ResponseValue[]
  readonly receipt: Receipt
  readonly #source: ContextSource
  readonly #bucketId: number
  readonly #partition: number
  /** As in `KeyRecord`. Neither a set nor the id of an actor ever changes. */
  readonly #set: VersionSet | undefined
  readonly #actors: ActorTable
  /** Has the dots of the cursor if there is no set, and the key. */
  readonly #block: PoolBlock
  readonly #dotsStart: number
  readonly #keyStart: number
  readonly #keyBytes: number

  constructor(source: ContextSource, { values, receipt, bucket, key, partition, record }: RecordView) {
    const { pool } = source
    const { set, cursor } = record
    const dotsBytes = set === undefined ? cursor.savedDotsBytes : 0
    const start = pool.reserve(dotsBytes + key.length)
    const { block } = pool
    if (set === undefined) cursor.saveDots(block.f64, start >>> 3)
    copyBytes(key.u8, key.start, block.u8, start + dotsBytes, key.length)
    this.values = values
    this.receipt = receipt
    this.#source = source
    this.#bucketId = bucket.id
    this.#partition = partition
    this.#set = set
    this.#actors = record.actors
    this.#block = block
    this.#dotsStart = start
    this.#keyStart = start + dotsBytes
    this.#keyBytes = key.length
  }

  get etag(): ETag | undefined {
    return digestETagOf(this.#restoreRecord())
  }

  get context(): Uint8Array {
    const { u8, i32 } = this.#block
    const { key } = restored
    key.set(u8, i32, this.#keyStart, this.#keyBytes)
    const isBorrowed = false
    return this.#source.contextOf(this.#restoreRecord(), this.#bucketId, this.#partition, key, isBorrowed)
  }

  #restoreRecord(): KeyRecord {
    const { record } = restored
    record.set = this.#set
    record.actors = this.#actors
    if (record.set === undefined) record.cursor.loadDots(this.#block.f64, this.#dotsStart >>> 3)
    return record
  }
}
