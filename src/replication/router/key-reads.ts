/**
 * Reads a key for a client. If this node is a replica, the thread first reads its shared memory. That
 * is the response if one replica is enough. Otherwise the entry carries the record's digest, and the
 * other replicas need only confirm it (../coordinator/reads.ts).
 */

import { ByteBudget } from '../../base/byte-budget.ts'
import type { SunwiseError } from '../../base/errors.ts'
import { digestBytes, EntryFlag } from '../../batch/entry.ts'
import { FrameKind } from '../../batch/frame.ts'
import { KeyRecord } from '../../batch/key-record.ts'
import { OperationPool } from '../../batch/operation.ts'
import { Result, ResultFlag } from '../../batch/result.ts'
import { toStrongGet } from '../../buckets/strong/strong-get.ts'
import { partitionOfKey } from '../../cluster/slots.ts'
import { DigestSum } from '../../versions/version-set.ts'
import { checkLevel, levelCodeOf, quorumLevel } from '../quorum.ts'
import { ReceiptUse } from '../receipts.ts'
import type { Peeked } from '../replica/local-shards.ts'
import { epochInRoute, isOneEnough, isSoleHolder } from '../replica/shared-routing.ts'
import type { Callback, ReadOptions, ReadResponse, ResolvedBucket } from '../requests.ts'
import { ClientEntry, type RouterParts } from './client-entry.ts'

/** While waiting reads hold this many bytes, further ones leave their own replica to the coordinator. */
const heldBytesMax = 4 * 2 ** 20
const digest = new DigestSum()

/**
 * How a read relates to the writes that its thread sends to a single node. `before`: it sees no later
 * write. `after`: it also sees all earlier ones.
 */
export type ReadOrder = 'before' | 'after' | undefined

class KeyRead extends ClientEntry<ReadResponse> {
  readonly #record: KeyRecord
  #options!: ReadOptions
  /** The partition's word in the shared routing when the read began. */
  #routeWord = 0
  /** Whether this thread reads the only replica that is needed. */
  #isLocal = false
  /** This node's record, if the entry has its digest. */
  readonly #own = new Result()

  constructor(parts: RouterParts, record: KeyRecord) {
    super(parts)
    this.#record = record
  }

  /** If the `way` is `peeked`, the shared record has what this node holds of the key. */
  read(
    bucket: ResolvedBucket,
    key: Uint8Array,
    options: ReadOptions,
    routeWord: number,
    way: 'local' | 'ordered' | 'peeked' | 'remote',
    done: Callback<ReadResponse>,
  ): void {
    const isInTerm = isLinearizable(bucket, options)
    const entry = this.entry.create(FrameKind.read, bucket.id, key, digestBytes)
    const word = entry.bodyStart >>> 2
    entry.level = isInTerm ? quorumLevel : levelCodeOf(options.r ?? bucket.r)
    entry.flags = (isInTerm ? EntryFlag.inTerm : 0) | (way === 'ordered' ? EntryFlag.afterWrites : 0)
    digest.low = digest.high = 0
    if (way === 'peeked') {
      this.#record.readDigest(digest, isInTerm)
      this.hold(this.#record.toResult(this.#own, 0).capacity)
      entry.flags |=
        EntryFlag.hasDigest | (this.parts.localShards.readerOf(entry.partition).mayHoldUnsynced ? 0 : EntryFlag.durable)
      if (isInTerm) entry.term = this.#record.term
    }
    entry.i32[word] = digest.low
    entry.i32[word + 1] = digest.high
    entry.i32[word + 2] = epochInRoute(routeWord)
    // A record that is not settled would have to be read again, after later writes.
    if (way === 'ordered' && bucket.consistency === 'strong') toStrongGet(entry)
    this.#options = options
    this.#routeWord = routeWord
    this.#isLocal = way === 'local'
    this.run(bucket, options, done)
  }

  protected override begin(): void {
    this.call(this.#isLocal ? this.parts.localShards : this.parts.service, this.entry)
  }

  protected override clear(): void {
    super.clear()
    this.#own.release()
  }

  protected receive(result: Result | SunwiseError): void {
    const { entry, bucket } = this
    const { responses, sharedRouting, member, clock } = this.parts
    const record = this.#record
    if (
      this.#isLocal &&
      member !== undefined &&
      (!(result instanceof Result) || sharedRouting.at(entry.partition) !== this.#routeWord)
    ) {
      this.#isLocal = false
      return this.begin()
    }
    if (!(result instanceof Result)) return this.deliver(result, undefined)
    const confirmation = responses.confirmationOf(result, this.#routeWord)
    if (result.has(ResultFlag.response))
      return this.#respond(responses.ofStrongGet(result, confirmation, this.#options))
    const malformed = record.loadBody(result.has(ResultFlag.same) ? this.#own : result)
    if (malformed !== undefined) return this.deliver(malformed, undefined)
    if (entry.has(EntryFlag.inTerm) && result.receiptBytes === 0 && !record.isSettled(clock)) {
      this.#isLocal = false
      return this.call(this.parts.service, toStrongGet(entry))
    }
    const { u8, keyStart, keyBytes, partition } = entry
    const use = useOf(bucket, this.#options)
    if (confirmation.isDegraded) this.parts.onDegraded?.('read')
    this.#respond(
      responses.ofRecord(bucket, u8, keyStart, keyBytes, partition, record, confirmation, use, this.#options),
    )
  }

  #respond(response: ReadResponse | SunwiseError): void {
    if (response instanceof Error) this.deliver(response, undefined)
    else this.deliver(undefined, response)
  }
}

export class KeyReads {
  readonly #parts: RouterParts
  readonly #record = new KeyRecord()
  readonly #held = new ByteBudget(heldBytesMax)
  readonly #reads: OperationPool<KeyRead>

  constructor(parts: RouterParts) {
    this.#parts = parts
    this.#reads = new OperationPool(() => new KeyRead(parts, this.#record), this.#held)
  }

  /** Runs a read that is checked. */
  get(
    bucket: ResolvedBucket,
    key: Uint8Array,
    options: ReadOptions,
    done: Callback<ReadResponse>,
    order?: ReadOrder,
  ): void {
    const { sharedRouting, localShards, responses, member, clock } = this.#parts
    const record = this.#record
    const partition = partitionOfKey(key)
    const routeWord = sharedRouting.at(partition)
    const isInTerm = isLinearizable(bucket, options)
    const level = options.r ?? bucket.r
    // A linearizable read needs a sole holder. Other holders may be taking over the partition, even
    // if they serve no reads yet.
    const isEnough = isInTerm ? isSoleHolder(routeWord) : isOneEnough(routeWord, level)
    if (member === undefined && !isEnough) return done(checkLevel(level, bucket.replicationFactor, 1, 'r'), undefined)
    const mayPeek =
      routeWord !== 0 &&
      order !== 'after' &&
      (isEnough || this.#held.bytes < heldBytesMax) &&
      !localShards.isResyncing(partition)
    let peeked: Peeked = mayPeek
      ? localShards.peek(record, partition, bucket.id, key, 0, key.length, responses.allocate)
      : 'needsShard'
    // Check the routing again. It changes before a partition is dropped, so an unchanged word
    // proves that the read saw the partition's data.
    if (peeked === 'found' && (sharedRouting.at(partition) !== routeWord || (isInTerm && !record.isSettled(clock))))
      peeked = 'needsShard'
    if (peeked === 'found' && isEnough) {
      const confirmation = responses.own(routeWord, isInTerm || !localShards.readerOf(partition).mayHoldUnsynced)
      const use = useOf(bucket, options)
      const response = responses.ofRecord(bucket, key, 0, key.length, partition, record, confirmation, use, options)
      return response instanceof Error ? done(response, undefined) : done(undefined, response)
    }
    // Load a block here only if one replica is enough. Otherwise the coordinator reads it.
    const way =
      order !== undefined
        ? 'ordered'
        : peeked === 'found'
          ? 'peeked'
          : peeked === 'needsBlock' && isEnough
            ? 'local'
            : 'remote'
    this.#reads.take().read(bucket, key, options, routeWord, way, done)
  }
}

/** Whether a read is in a strong bucket, and does not accept an old value. */
function isLinearizable(bucket: ResolvedBucket, { r = bucket.r }: ReadOptions): boolean {
  return bucket.consistency === 'strong' && r !== 'one' && r !== 1
}

function useOf(bucket: ResolvedBucket, options: ReadOptions): number {
  if (bucket.consistency !== 'strong') return ReceiptUse.read
  return isLinearizable(bucket, options) ? ReceiptUse.linearizable : ReceiptUse.stale
}
