/** Builds the responses for clients from version sets: live values, ETag, context and receipt. */

import { assert } from '../../base/assert.ts'
import { copyBytes } from '../../base/bytes.ts'
import { SipHash } from '../../base/siphash.ts'
import { partitionOfKey } from '../../cluster/slots.ts'
import { wallMsOf } from '../../cluster/time/store-clock.ts'
import { Limits } from '../../config.ts'
import type { Clock } from '../../env.ts'
import { isReservedKey } from '../../shard/strong/reserved-keys.ts'
import type { Allocate } from '../../storage/record.ts'
import type { KeyReader } from '../../storage/shard-reader.ts'
import { contextVectorOf, encodeContext } from '../../versions/context.ts'
import { decodeKeyMetadataHead, etagText } from '../../versions/strong/key-metadata.ts'
import {
  type ActorTable,
  digest,
  digestText,
  liveVersions,
  modifiedAtMsOf,
  type ReturnedSet,
  returnedToWriter,
  returnedVersions,
  type Version,
  type VersionSet,
} from '../../versions/version-set.ts'
import type { Found, FoundPage } from '../found.ts'
import { epochInRoute, replicasInRoute, type SharedRouting } from '../replica/shared-routing.ts'
import type {
  ListPage,
  ListResponseKey,
  ReadResponse,
  Receipt,
  ResolvedBucket,
  ResponseValue,
  WriteResponse,
} from '../requests.ts'
import type { WriteResult } from './quorum-write.ts'

/** See `CoordinatorOptions`. */
type ResponseBuilderOptions = {
  readonly member: string | undefined
  readonly clock: Clock
  readonly sharedRouting: Pick<SharedRouting, 'clusterKey'>
  readonly allocate?: Allocate | undefined
}

export class ResponseBuilder {
  readonly allocate: Allocate
  readonly #options: ResponseBuilderOptions
  readonly #contextScratch = new Uint8Array(Limits.contextBytesMax + 64)
  #knownMac: SipHash | undefined
  /** Cached receipts of this node's own replica in one epoch. Most responses can reuse one. */
  #receipts: Receipt[] = []
  #receiptsEpoch = 0

  constructor(options: ResponseBuilderOptions) {
    this.#options = options
    this.allocate = options.allocate ?? ((bytes) => new Uint8Array(bytes))
  }

  /**
   * The hash under the cluster's key. Created on first use, because a joining node learns the
   * cluster's key after its start.
   */
  get mac(): SipHash {
    this.#knownMac ??= new SipHash(this.#options.sharedRouting.clusterKey)
    return this.#knownMac
  }

  /**
   * Returns the response to a read of shared memory. `routeWord` is the partition's word in the
   * shared routing.
   */
  ofOwnReplica(
    bucket: ResolvedBucket,
    key: Uint8Array,
    partition: number,
    set: VersionSet,
    reader: KeyReader,
    routeWord: number,
  ): ReadResponse {
    const values = this.#valuesOf(bucket, set, reader.actors)
    const receipt = this.ownReceipt(routeWord, !reader.mayHoldUnsynced, values.length)
    return this.#readResponse(bucket.id, key, partition, set, reader.actors, values, receipt)
  }

  /** Returns the response for a record of a strong bucket. A linearizable read has checked its expiry. */
  ofStrong(set: VersionSet, receipt: Receipt, linearizable: boolean): ReadResponse {
    const [version] = liveVersions(set, linearizable ? 0 : this.#options.clock.epochMs())
    const { acks, replicas, sloppy, durable, epoch, nodes } = receipt
    const own = { acks, replicas, sloppy, durable, epoch, siblings: version === undefined ? 0 : 1, linearizable }
    const returned = this.#options.member === undefined ? own : Object.assign(own, { nodes })
    if (version === undefined || set.metadata === undefined)
      return { values: [], etag: undefined, context: undefined, receipt: returned }
    const { etag, modifiedAtMs } = decodeKeyMetadataHead(set.metadata)
    const { value, contentType, expiresAtMs } = version
    const stored = {
      value,
      contentType,
      expiresAtMs: this.wallMs(expiresAtMs),
      modifiedAtMs: this.wallMs(modifiedAtMs),
    }
    return { values: [stored], etag: etagText(etag), context: undefined, receipt: returned }
  }

  ofFound(bucket: ResolvedBucket, key: Uint8Array, { set, receipt }: Found, actors: ActorTable): ReadResponse {
    if (bucket.consistency === 'strong') return this.ofStrong(set, receipt, false)
    const values = this.#valuesOf(bucket, set, actors)
    const siblings = values.length
    const routeWord =
      this.#options.member === undefined
        ? this.#receipt(receipt.epoch, 1, receipt.durable, siblings)
        : { ...receipt, siblings }
    return this.#readResponse(bucket.id, key, partitionOfKey(key), set, actors, values, routeWord)
  }

  ofWritten(
    bucket: ResolvedBucket,
    key: Uint8Array,
    { set, receipt, id, existed, replaced }: WriteResult,
    actors: ActorTable,
  ): WriteResponse {
    const live = this.#returnedVersions(bucket, set, actors)
    const expiresAtMs = live.length === 1 ? live[0]!.expiresAtMs : 0
    const written = set.versions.find(({ stamp }) => stamp?.id === id)
    const visible = returnedToWriter(set, written, replaced)
    return {
      etag: digestText(digest(visible, actors)),
      context: this.contextOf(bucket.id, key, partitionOfKey(key), visible, actors),
      siblings: live.length,
      existed,
      modifiedAtMs: this.wallMs(modifiedAtMsOf(live.find(({ stamp }) => stamp?.id === id) ?? written)),
      expiresAtMs: this.wallMs(expiresAtMs),
      receipt: { ...receipt, siblings: live.length },
    }
  }

  ofPage(bucket: ResolvedBucket, { keys, found, cursor, receipt }: FoundPage, actors: ActorTable): ListPage {
    const isStrong = bucket.consistency === 'strong'
    const listed: ListResponseKey[] = []
    for (let index = 0; index < keys.length; index++) {
      const key = keys[index]!
      if (isStrong && isReservedKey(key)) continue
      const response = found.length === 0 ? undefined : this.ofFound(bucket, key, found[index]!, actors)
      // A value may have expired while the page was collected.
      if (response?.values.length !== 0) listed.push({ key, response })
    }
    if (this.#options.member === undefined) return { keys: listed, cursor }
    return { keys: listed, cursor, receipt: isStrong && receipt ? { ...receipt, linearizable: false } : receipt }
  }

  #readResponse(
    bucketId: number,
    key: Uint8Array,
    partition: number,
    set: VersionSet,
    actors: ActorTable,
    values: readonly ResponseValue[],
    receipt: Receipt,
  ): ReadResponse {
    // An absent key has a context, too. Otherwise two clients that create it would write blindly.
    const context = this.contextOf(bucketId, key, partition, set, actors)
    return { values, etag: set.vector.length === 0 ? undefined : digestText(digest(set, actors)), context, receipt }
  }

  #valuesOf(bucket: ResolvedBucket, set: VersionSet, actors: ActorTable): readonly ResponseValue[] {
    return this.#returnedVersions(bucket, set, actors).map((version) => ({
      value: version.value,
      contentType: version.contentType,
      expiresAtMs: this.wallMs(version.expiresAtMs),
      modifiedAtMs: this.wallMs(modifiedAtMsOf(version)),
    }))
  }

  /**
   * Returns the versions for a response, winner first. Reads the clock only if a version can
   * expire.
   */
  #returnedVersions({ conflict }: ResolvedBucket, set: VersionSet, actors: ActorTable): readonly Version[] {
    const canExpire = set.versions.some(({ expiresAtMs }) => expiresAtMs !== 0)
    return returnedVersions(set, canExpire ? this.#options.clock.epochMs() : 0, actors, conflict === 'lww')
  }

  /** Returns the receipt for a response of this node alone. */
  ownReceipt(routeWord: number, durable: boolean, siblings: number): Receipt {
    return this.#receipt(epochInRoute(routeWord), replicasInRoute(routeWord), durable, siblings)
  }

  #receipt(epoch: number, replicas: number, durable: boolean, siblings: number): Receipt {
    if (this.#receiptsEpoch !== epoch) this.#receipts = []
    this.#receiptsEpoch = epoch
    const at = (replicas << 2) | (durable ? 2 : 0) | siblings
    const known = siblings > 1 ? undefined : this.#receipts[at]
    if (known !== undefined) return known
    const { member } = this.#options
    const ofMember = member && { nodes: [{ node: member, isFallback: false, isDurable: durable }], repaired: 0 }
    const receipt = Object.freeze({ acks: 1, replicas, sloppy: false, durable, epoch, siblings, ...ofMember })
    if (siblings <= 1) this.#receipts[at] = receipt
    return receipt
  }

  /** Returns the context for the next write of a client that has received `set`. */
  contextOf(bucketId: number, key: Uint8Array, partition: number, set: ReturnedSet, actors: ActorTable): Uint8Array {
    const into = this.#contextScratch
    const vector = contextVectorOf(set)
    const seen = vector === set.vector ? set : { ...set, vector }
    const bytes = encodeContext(this.mac, into, 0, partition, bucketId, key, 0, key.length, seen, actors)
    assert(bytes > 0, 'A bounded vector must fit into a context')
    return this.copyOf(into, bytes)
  }

  /** Converts a stored time for the client. */
  wallMs(storeMs: number | undefined): number | undefined {
    return wallMsOf(this.#options.clock, storeMs)
  }

  copyOf(bytes: Uint8Array, length: number = bytes.length): Uint8Array {
    const copy = this.allocate(length)
    copyBytes(bytes, 0, copy, 0, length)
    return copy
  }
}
