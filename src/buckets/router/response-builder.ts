/** Builds the responses for clients from records and response frames: live values, ETag, context and receipt. */

import { copyBytes, noBytes } from '../../base/bytes.ts'
import { SunwiseError } from '../../base/errors.ts'
import { SipHash } from '../../base/hashing/siphash.ts'
import { BytePool, pooledBytesMax } from '../../base/memory/byte-pool.ts'
import { ScratchBytes, scratchBytesMax } from '../../base/memory/scratch-bytes.ts'
import type { FoundPage } from '../../cluster/found.ts'
import { ListedRecords } from '../../cluster/listed-records.ts'
import { Confirmation, ReceiptCache, ReceiptUse } from '../../cluster/receipts.ts'
import { epochInWord, replicasInWord, type SharedReplicaMap } from '../../cluster/replica/shared-replica-map.ts'
import { noMemoryForValue } from '../../cluster/request-errors.ts'
import { wallMsOf } from '../../cluster/time/store-clock.ts'
import type { KeyRecord } from '../../engine/frames/key-record.ts'
import { ResponseFlag, type ResponseFrame } from '../../engine/frames/response-frame.ts'
import { ByteRange } from '../../engine/storage/byte-range.ts'
import type { Allocate } from '../../engine/storage/record.ts'
import type { RecordCursor } from '../../engine/storage/record-cursor.ts'
import type { Clock } from '../../env.ts'
import type {
  ListPage,
  ReadOptions,
  ReadResponse,
  Receipt,
  ResolvedBucket,
  ResponseValue,
} from '../../model/requests.ts'
import { withoutIndex } from '../../model/versions/collection-format.ts'
import { contextVectorOf, encodeSeen, macBytes, seenBytes, signContext } from '../../model/versions/context.ts'
import { metadataModifiedAtMs } from '../../model/versions/strong/key-metadata.ts'
import { modifiedAtMsOf, returnedVersions, type Seen } from '../../model/versions/version-set.ts'
import { listedKeys, type ReadFound } from './listed-keys.ts'
import { noValues, RecordView, type VersionFormat } from './record-view.ts'

export type ValueForm = Pick<ReadOptions, 'borrows' | 'isStoredForm' | 'reserve'> & {
  /** With `borrows`, the caller also keeps no value above `scratchBytesMax`, so the router need not copy it. */
  readonly borrowsLarge?: boolean | undefined
}

/** How a kind of bucket turns its records into responses. */
export type RecordFormat = VersionFormat & {
  /** A `ReceiptUse`. */
  readonly use: number
  /** Returns undefined if the record is malformed. */
  valuesOf(
    responses: ResponseBuilder,
    record: KeyRecord,
    form: ValueForm,
    bucket: ResolvedBucket,
  ): readonly ResponseValue[] | undefined
}

/**
 * Returns when the value of a record was written, in store time, or 0 if that is unknown. A record
 * of a strong bucket has the time in its metadata, because its stamp is a ballot.
 */
function writtenAtMs({ metadata, hasStamp, stamp }: RecordCursor): number {
  if (metadata.length > 0) return metadataModifiedAtMs(metadata.u8, metadata.start)
  return hasStamp ? Math.floor(stamp.timeUs / 1000) : 0
}

/** Returns the total size of the values in a record. */
export function storedBytesOf({ set, cursor }: KeyRecord): number {
  return set === undefined ? cursor.value.length : set.versions.reduce((bytes, { value }) => bytes + value.length, 0)
}

export type ResponseBuilderOptions = {
  /** Id of this node in its cluster. Undefined if it is in none. */
  readonly member: string | undefined
  readonly clock: Clock
  readonly sharedReplicaMap: SharedReplicaMap
  /** Allocates the memory of responses that is not in `ResponseBuilder.pool`. Default: a new array for each. */
  readonly allocate?: Allocate | undefined
}

export class ResponseBuilder {
  readonly allocate: Allocate
  /** Holds the small values, the keys and the dots of reads that are not borrowed. */
  readonly pool = new BytePool()
  readonly #options: ResponseBuilderOptions
  #knownMac: SipHash | undefined
  readonly #receipts = new ReceiptCache()
  readonly #range = new ByteRange()
  readonly #listed = new ListedRecords()
  /** The confirmations of this node's own replica in one epoch. */
  #own: Confirmation[] = []
  #ownEpoch = 0
  /** The objects and buffers that every borrowed response reuses (`ReadOptions.borrows`). */
  readonly #view = new RecordView(this)
  readonly #valueBytes = new ScratchBytes()
  readonly #latestValue = { u8: noBytes as Uint8Array, start: 0, view: noBytes as Uint8Array }
  readonly #contextBytes = new ScratchBytes()
  readonly #values = [
    {
      value: noBytes as Uint8Array,
      contentType: '',
      expiresAtMs: undefined as number | undefined,
      modifiedAtMs: undefined as number | undefined,
    },
  ]

  constructor(options: ResponseBuilderOptions) {
    this.#options = options
    this.allocate = options.allocate ?? ((bytes) => new Uint8Array(bytes))
  }

  /**
   * The hash under the cluster's key. Created on first use, because a joining node learns the
   * cluster's key after its start. Until then it has no buckets, so no request gets here.
   */
  get mac(): SipHash {
    this.#knownMac ??= new SipHash(this.#options.sharedReplicaMap.clusterKey)
    return this.#knownMac
  }

  /** Returns the replicas that confirmed a response: those in its receipt, or else this node's own. */
  confirmationOf(result: ResponseFrame, mapWord: number): Confirmation {
    if (result.receiptBytes === 0) return this.own(mapWord, result.has(ResponseFlag.durable))
    const confirmation = this.#receipts.of(result.receiptIn(this.#range))
    // An earlier step of the write may have missed acknowledged writes, which its acks do not show.
    return result.has(ResponseFlag.degraded) ? confirmation.asDegraded() : confirmation
  }

  /** Returns the confirmation of this node alone. `mapWord` is from the shared replica map. */
  own(mapWord: number, durable: boolean): Confirmation {
    const epoch = epochInWord(mapWord)
    const replicas = replicasInWord(mapWord)
    if (this.#ownEpoch !== epoch) this.#own = []
    this.#ownEpoch = epoch
    const at = 2 * replicas + (durable ? 1 : 0)
    if (this.#own[at] !== undefined) return this.#own[at]
    const { member } = this.#options
    const nodes = member === undefined ? undefined : [{ node: member, isFallback: false, isDurable: durable }]
    this.#own[at] = new Confirmation({ acks: 1, replicas, degraded: false, durable, epoch, nodes })
    return this.#own[at]
  }

  /** Returns the response to a read. */
  ofRecord(
    bucket: ResolvedBucket,
    key: Uint8Array,
    keyStart: number,
    keyBytes: number,
    partition: number,
    record: KeyRecord,
    confirmation: Confirmation,
    format: RecordFormat,
    form: ValueForm,
  ): ReadResponse | SunwiseError {
    if (form.reserve?.(storedBytesOf(record)) === false) return noMemoryForValue
    const view = this.#view
    view.bucket = bucket
    view.key.set(key, view.key.i32, keyStart, keyBytes)
    view.partition = partition
    view.record = record
    view.isBorrowed = form.borrows === true
    view.format = format
    const values = format.valuesOf(this, record, form, bucket)
    if (values === undefined) return new SunwiseError('INTERNAL', 'Cannot read the stored value of the key')
    view.values = values
    view.receipt = confirmation.receiptFor(format.use, values.length)
    return view.isBorrowed ? view : view.toResponse()
  }

  /**
   * Returns the versions of a record as its values. `isLastOnly`: of siblings, only the winner. A
   * linearizable read passes `keepExpired`, because it has checked the expiry already. A second
   * check could find the value expired a moment later, which only the leader may decide.
   */
  versionsOf(
    record: KeyRecord,
    form: ValueForm,
    expiry: 'dropExpired' | 'keepExpired',
    isLastOnly = false,
  ): readonly ResponseValue[] {
    const checksExpiry = expiry === 'dropExpired'
    return record.set === undefined
      ? this.#valuesInPlace(record, checksExpiry, form)
      : this.#decodedValues(record, checksExpiry, isLastOnly, form)
  }

  #valuesInPlace({ cursor }: KeyRecord, checksExpiry: boolean, form: ValueForm): readonly ResponseValue[] {
    const { expiresAtMs, contentType, value: stored } = cursor
    if (!cursor.isLive(checksExpiry && expiresAtMs !== 0 ? this.#options.clock.epochMs() : 0)) return noValues
    const isBorrowed = form.borrows === true && (stored.length <= scratchBytesMax || form.borrowsLarge === true)
    const bytes = isBorrowed ? this.#viewOf(stored) : this.#copyOfRange(stored)
    const storeMs = writtenAtMs(cursor)
    if (!isBorrowed) return [this.responseValueOf(bytes, contentType, expiresAtMs, storeMs, form)]
    const value = this.#values[0]!
    value.value = form.isStoredForm === true ? bytes : withoutIndex(contentType, bytes)
    value.contentType = contentType
    value.expiresAtMs = this.wallMs(expiresAtMs)
    value.modifiedAtMs = this.wallMs(storeMs)
    return this.#values
  }

  #copyOfRange({ u8, i32, start, length }: ByteRange): Uint8Array {
    if (length <= pooledBytesMax) return this.pool.copyOfAligned(i32, start, length)
    const copy = this.allocate(length)
    copyBytes(u8, start, copy, 0, length)
    return copy
  }

  /**
   * Returns a view of a value without copying it. Reuses the previous view if possible, because
   * most reads of a thread find their value at the same place in one buffer.
   */
  #viewOf({ u8, start, length }: ByteRange): Uint8Array {
    const latest = this.#latestValue
    if (latest.u8 !== u8 || latest.start !== start || latest.view.length !== length) {
      latest.u8 = u8
      latest.start = start
      latest.view = u8.subarray(start, start + length)
    }
    return latest.view
  }

  /** Returns the values winner first. Reads the clock only if one can expire. */
  #decodedValues(
    { set, actors }: KeyRecord,
    checksExpiry: boolean,
    isLastOnly: boolean,
    form: ValueForm,
  ): readonly ResponseValue[] {
    const { versions, metadata } = set!
    if (versions.length === 0) return noValues
    const nowMs =
      checksExpiry && versions.some(({ expiresAtMs }) => expiresAtMs !== 0) ? this.#options.clock.epochMs() : 0
    return returnedVersions(set!, nowMs, actors, isLastOnly).map((version) => {
      const storeMs = metadata === undefined ? modifiedAtMsOf(version) : metadataModifiedAtMs(metadata, 0)
      return this.responseValueOf(version.value, version.contentType, version.expiresAtMs, storeMs, form)
    })
  }

  responseValueOf(
    stored: Uint8Array,
    contentType: string,
    expiresAtMs: number,
    modifiedAtMs: number | undefined,
    form: ValueForm,
  ): ResponseValue {
    const value = form.isStoredForm === true ? stored : withoutIndex(contentType, stored)
    return { value, contentType, expiresAtMs: this.wallMs(expiresAtMs), modifiedAtMs: this.wallMs(modifiedAtMs) }
  }

  ofPage(bucket: ResolvedBucket, page: FoundPage, ofReads: RecordFormat): ListPage {
    const { count, cursor, receipt, skippedKeys, unverified } = page
    const isMember = this.#options.member !== undefined
    // A list repairs nothing, so its receipts have no number of repaired replicas.
    const format = ofReads.use === ReceiptUse.read ? { ...ofReads, use: ReceiptUse.write } : ofReads
    let latest: { readonly own: Receipt; readonly confirmation: Confirmation } | undefined
    const readFound: ReadFound = (key, { record, partition, receipt: own }, form) => {
      if (latest?.own !== own)
        latest = { own, confirmation: new Confirmation(isMember ? own : { ...own, nodes: undefined }) }
      // The list has read the same record already, so it is not malformed.
      this.#listed.load(record)
      const { confirmation } = latest
      const read = this.ofRecord(bucket, key, 0, key.length, partition, this.#listed.record, confirmation, format, form)
      return read as ReadResponse
    }
    const listed = listedKeys(page, readFound)
    // Outside a cluster there are no nodes to name, so a page has no receipt.
    return {
      keys: listed,
      cursor,
      skippedKeys,
      ...(isMember && { receipt }),
      ...(count !== undefined && { count }),
      ...(unverified && { unverified }),
    }
  }

  /** Returns memory for a response. If it is borrowed, the next response overwrites it. */
  bytesFor(bytes: number, isBorrowed: boolean): Uint8Array {
    return isBorrowed ? this.#valueBytes.of(bytes) : this.allocate(bytes)
  }

  /** Returns the signed context that covers a record. If it is borrowed, the next one overwrites it. */
  contextOf(record: KeyRecord, bucketId: number, partition: number, key: ByteRange, isBorrowed: boolean): Uint8Array {
    const { set, cursor, actors } = record
    const seen: Seen = set === undefined ? cursor.seen : { ...set, vector: contextVectorOf(set) }
    const bytes = seenBytes(seen)
    const token = this.tokenFor(bytes, isBorrowed)
    encodeSeen(token, 0, partition, seen, set === undefined ? cursor : actors)
    signContext(this.mac, token, bytes, bucketId, key.u8, key.start, key.start + key.length)
    return token
  }

  /** Returns memory for a context that has `bytes` before its mac. */
  tokenFor(bytes: number, isBorrowed: boolean): Uint8Array {
    return isBorrowed ? this.#contextBytes.of(bytes + macBytes) : this.allocate(bytes + macBytes)
  }

  /** Converts a store time to the wall time that clients see. */
  wallMs(storeMs: number | undefined): number | undefined {
    return wallMsOf(this.#options.clock, storeMs)
  }

  copyOf(bytes: Uint8Array): Uint8Array {
    const copy = this.allocate(bytes.length)
    copy.set(bytes)
    return copy
  }
}
