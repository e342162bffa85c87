/**
 * Reads a key for a client. If this node is a replica, the thread first reads the record itself,
 * from shared memory or from a table. That record is the response if one replica is enough.
 * Otherwise the request carries the record's digest and dot bounds, and the other replicas need
 * only confirm it (../../cluster/coordinator/quorum-read.ts). If the disk takes longer than those
 * usually do, the read goes on without this node's record. Reads of large records may wait for
 * memory (read-memory.ts).
 */

import { copyOf } from '../../base/bytes.ts'
import type { SunwiseError } from '../../base/errors.ts'
import { checkLevel, levelCodeOf } from '../../cluster/quorum.ts'
import { epochInWord, isOneEnough, replicasInWord } from '../../cluster/replica/shared-replica-map.ts'
import type { Peeked } from '../../cluster/replica/thread-reads.ts'
import { noMemoryForValue, sizeOfRefusedRecord, waitedTooLong } from '../../cluster/request-errors.ts'
import { ResponseTimes } from '../../cluster/response-times.ts'
import { FrameKind } from '../../engine/frames/frame.ts'
import { KeyRecord } from '../../engine/frames/key-record.ts'
import { digestBytes, RequestFlag } from '../../engine/frames/request-frame.ts'
import { ResponseFlag, ResponseFrame } from '../../engine/frames/response-frame.ts'
import { ByteRange } from '../../engine/storage/byte-range.ts'
import type { Callback, QuorumLevel, ReadOptions, ReadResponse, ResolvedBucket } from '../../model/requests.ts'
import { partitionOfKey } from '../../model/slots.ts'
import { DigestSum } from '../../model/versions/digest.ts'
import type { EncodedBounds } from '../../model/versions/dot-bounds.ts'
import { ClientRequest, ClientRequestPool, type RouterParts } from './client-request.ts'
import { smallRecordBytesMax } from './read-memory.ts'
import type { RecordFormat } from './response-builder.ts'

const digest = new DigestSum()
const range = new ByteRange()

/**
 * How a read relates to the writes that its thread sends to a single node. `before`: it sees no
 * later write. `after`: it also sees all earlier ones.
 */
export type ReadOrder = 'before' | 'after' | undefined

const anyOrder: ReadOrder = undefined

/** `reserved`: the read has already waited for the memory of its record. */
type RecordMemory = 'reserved' | 'unreserved'

/**
 * Who reads a key, if this thread could not respond at once:
 *
 *   local    this thread, after it has loaded a table block. It may go on as `peeked` or `remote`
 *   ordered  the shard, in order with this thread's writes
 *   peeked   the coordinator, which gets the digest of this node's record in `KeyReads.record`
 *   remote   the coordinator, or the shard of a single node
 */
type ReadWay = 'local' | 'ordered' | 'peeked' | 'remote'

/** Decides how a read continues. `peeked` is the outcome of this thread's own attempt. */
export function chooseWay(peeked: Peeked, order: ReadOrder): ReadWay {
  // If this thread read the key later, an ordered read might see a later write.
  if (order !== anyOrder) return 'ordered'
  if (peeked === 'found') return 'peeked'
  return peeked === 'needsBlock' ? 'local' : 'remote'
}

export class KeyRead extends ClientRequest<ReadResponse> {
  protected readonly reads: KeyReads
  protected options!: ReadOptions
  /** The partition's word in the shared replica map when the read began. */
  protected mapWord = 0
  /** Whether the read waits for this thread to load a block. The frame may then have an earlier deadline. */
  #isLoading = false
  #deadline = 0
  /** When a read that needed a block went to the coordinator. -1: it did not. */
  #coordinatedMs = -1
  /** Whether this node's replica alone meets the level. */
  #isEnough = false
  #hasMemory = false
  /** This node's record, if the request has its digest. */
  readonly #own = new ResponseFrame()
  #reservedBytes = 0
  /** The size of this node's record, if the read must first wait for that much memory. Otherwise 0. */
  #lackingBytes = 0

  constructor(parts: RouterParts, reads: KeyReads) {
    super(parts)
    this.reads = reads
  }

  /** Starts the read. */
  read(
    bucket: ResolvedBucket,
    key: Uint8Array,
    options: ReadOptions,
    mapWord: number,
    way: ReadWay,
    memory: RecordMemory,
    done: Callback<ReadResponse>,
  ): void {
    const { reads } = this
    const level = options.r ?? bucket.r
    const frame = this.frame.create(FrameKind.read, bucket.id, key, reads.bodyBytes)
    frame.level = levelCodeOf(level)
    frame.flags = reads.flagsOf(mapWord, level) | (way === 'ordered' ? RequestFlag.afterWrites : 0)
    frame.clearDigest()
    // The coordinator counts this node's record only if the epoch is still the same.
    frame.digestEpoch = epochInWord(mapWord)
    this.options = options
    this.mapWord = mapWord
    this.#isEnough = reads.isEnough(mapWord, level)
    this.#hasMemory = memory === 'reserved'
    this.#isLoading = way === 'local'
    this.#coordinatedMs = -1
    if (way === 'peeked') this.#keepOwnRecord(this.parts.localShards.reads.bounds)
    // A read holds no record while it waits for its block.
    if (!this.#isLoading) this.#reserveMemory()
    this.run(bucket, options, done)
  }

  /** Keeps `reads.record`, and describes it in the request. */
  #keepOwnRecord(bounds: EncodedBounds): void {
    const { frame } = this
    const { record } = this.reads
    // The replicas compute their digests by the same flag. With another, equal records would differ.
    record.readDigest(digest, frame.has(RequestFlag.inTerm))
    record.toResult(this.#own, 0)
    frame.setDigest(digest.low | 0, digest.high | 0)
    if (bounds.length > 0) frame.setBounds(bounds)
    // The coordinator counts this record as a replica's response, so the receipt needs to know
    // whether it is on stable storage.
    const { mayHoldUnsynced } = this.parts.localShards.readerOf(frame.partition)
    frame.flags |= RequestFlag.hasDigest | (mayHoldUnsynced ? 0 : RequestFlag.durable)
  }

  #reserveMemory(): void {
    const { readMemory, member } = this.parts
    if (this.#hasMemory || member === undefined) return
    const bytes = this.#own.capacity || readMemory.allowance
    // If no other large read is in progress, this one gets no size limit. It then never has to be
    // repeated because a replica's record is larger than expected.
    const isAlone = bytes > smallRecordBytesMax && readMemory.isUnused
    if (!isAlone) this.frame.allowance = Math.max(bytes, smallRecordBytesMax)
    if (bytes <= smallRecordBytesMax) return
    if (isAlone || bytes <= readMemory.spareBytes) this.#reservedBytes = bytes
    else this.#lackingBytes = bytes
    readMemory.reserve(this.#reservedBytes)
  }

  /** Ends this attempt, and reads the key again once there is memory for a record of `bytes`. */
  #repeatWithMemory(bytes: number): void {
    const { bucket, reads } = this
    const { clock, readMemory } = this.parts
    const { reserve } = this.options
    if (reserve?.(bytes) === false) return this.deliver(noMemoryForValue, undefined)
    const key = copyOf(this.frame.key)
    // The next attempt must not reserve the value a second time.
    const options = { ...this.options, reserve: reserve && (() => reserve(0)) }
    const deadlineMs = this.frame.deadlineMs(clock.monotonicMs())
    const owner = `${bucket.id} ${this.frame.user}`
    this.handOver((done) => {
      const start = (release: () => void): void => {
        options.timeoutMs = deadlineMs - clock.monotonicMs()
        const respond: Callback<ReadResponse> = (error, response) => {
          // Releasing starts other reads, which would overwrite a borrowed response.
          try {
            done(error, response)
          } finally {
            release()
          }
        }
        if (reserve?.(0) === false) respond(noMemoryForValue, undefined)
        else reads.get(bucket, key, options, respond, anyOrder, 'reserved')
      }
      readMemory.wait(owner, bytes, deadlineMs, start, () => done(waitedTooLong('memory'), undefined))
    })
  }

  protected override begin(): void {
    if (this.#lackingBytes > 0) return this.#repeatWithMemory(this.#lackingBytes)
    const { frame } = this
    const { service, localShards, clock } = this.parts
    if (!this.#isLoading) return service.submit(frame, this, 0)
    this.#deadline = frame.deadline
    if (replicasInWord(this.mapWord) > 1) {
      const nowMs = clock.monotonicMs()
      frame.deadline = Math.ceil(nowMs + Math.min(this.reads.times.hedgeMs, (frame.deadlineMs(nowMs) - nowMs) / 2))
    }
    localShards.submit(frame, this, 0)
  }

  protected override clear(): void {
    const bytes = this.#reservedBytes
    this.#reservedBytes = this.#lackingBytes = 0
    this.#own.release()
    if (bytes > 0) this.parts.readMemory.release(bytes)
  }

  onResult(result: ResponseFrame | SunwiseError): void {
    if (this.#isLoading) return this.#onLoaded(result)
    const isResult = result instanceof ResponseFrame
    if (isResult && this.#coordinatedMs >= 0) this.reads.times.sample(this.#coordinatedMs, this.parts.clock)
    if (!isResult && sizeOfRefusedRecord(result) > 0) return this.#repeatWithMemory(sizeOfRefusedRecord(result))
    // With `same`, the replicas have confirmed this node's record, and the response has none.
    const failure = isResult ? this.reads.record.loadBody(result.has(ResponseFlag.same) ? this.#own : result) : result
    if (failure === undefined) this.onRecord(result as ResponseFrame)
    else this.deliver(failure, undefined)
  }

  #onLoaded(result: ResponseFrame | SunwiseError): void {
    const { frame, reads } = this
    const { sharedReplicaMap, member, clock } = this.parts
    this.#isLoading = false
    frame.deadline = this.#deadline
    // If the replica map has changed meanwhile, the partition may have been dropped, and the key
    // would then seem absent.
    const isValid = result instanceof ResponseFrame && sharedReplicaMap.at(frame.partition) === this.mapWord
    if (member === undefined || (isValid && this.#isEnough)) return this.onResult(result)
    if (!(result instanceof ResponseFrame)) frame.flags |= RequestFlag.hedged
    else if (isValid && reads.record.loadBody(result) === undefined && reads.mayUseRecord(frame.partition))
      this.#keepOwnRecord(result.boundsIn(range))
    this.#coordinatedMs = clock.monotonicMs()
    this.#reserveMemory()
    this.begin()
  }

  /** Called once `reads.record` holds the record that the read has found. */
  protected onRecord(result: ResponseFrame): void {
    const { responses, onDegraded } = this.parts
    const { record, format } = this.reads
    const { u8, keyStart, keyBytes, partition } = this.frame
    const confirmation = responses.confirmationOf(result, this.mapWord)
    if (confirmation.isDegraded) onDegraded?.('read')
    this.deliverRead(
      responses.ofRecord(this.bucket, u8, keyStart, keyBytes, partition, record, confirmation, format, this.options),
    )
  }

  protected deliverRead(response: ReadResponse | SunwiseError): void {
    if (response instanceof Error) this.deliver(response, undefined)
    else this.deliver(undefined, response)
  }
}

export class KeyReads {
  readonly format: RecordFormat
  /** A scratch record that all reads share. The next read overwrites it. */
  readonly record = new KeyRecord()
  /** How long the coordinator takes for reads that needed a block. */
  readonly times = new ResponseTimes()
  readonly bodyBytes: number = digestBytes
  protected readonly parts: RouterParts
  readonly #reads: ClientRequestPool<KeyRead>

  constructor(parts: RouterParts, format: RecordFormat, Read = KeyRead) {
    this.parts = parts
    this.format = format
    this.#reads = new ClientRequestPool(() => new Read(parts, this))
  }

  /** Whether this node's replica is enough for a level. `mapWord` is from the shared replica map. */
  isEnough(mapWord: number, level: QuorumLevel): boolean {
    return isOneEnough(mapWord, level)
  }

  /** Returns the flags of a request. With `all`, every replica reads its record, which also finds a silent loss. */
  flagsOf(mapWord: number, level: QuorumLevel): number {
    const isAlone = levelCodeOf(level) === 1 || (mapWord !== 0 && this.isEnough(mapWord, level))
    return isAlone || level === 'all' ? 0 : RequestFlag.byDots
  }

  /**
   * Whether a read may use the record that this thread has just found. Subclasses refuse records
   * that cannot be returned as they are. The read then goes on as if this thread had not found the
   * record.
   */
  mayUseRecord(_partition: number): boolean {
    return true
  }

  /** Whether the records of a partition are on stable storage. */
  protected isDurable(partition: number): boolean {
    return !this.parts.localShards.readerOf(partition).mayHoldUnsynced
  }

  /** Runs a read. The caller has validated it with `checkRead`. */
  get(
    bucket: ResolvedBucket,
    key: Uint8Array,
    options: ReadOptions,
    done: Callback<ReadResponse>,
    order: ReadOrder,
    memory: RecordMemory = 'unreserved',
  ): void {
    const { sharedReplicaMap, localShards, responses, member } = this.parts
    const { record, format } = this
    const partition = partitionOfKey(key)
    const mapWord = sharedReplicaMap.at(partition)
    const level = options.r ?? bucket.r
    const isEnough = this.isEnough(mapWord, level)
    // A node outside a cluster is the only replica, so it can never meet a higher level.
    if (member === undefined && !isEnough) return done(checkLevel(level, bucket.replicationFactor, 1, 'r'), undefined)
    // This thread must not read by itself if the partition is not published to it (word 0), if the
    // read must wait for earlier writes, or if lost data could make the key seem absent.
    const mayPeek = mapWord !== 0 && order !== 'after' && !localShards.isResyncing(partition)
    const wanted = !isEnough && this.flagsOf(mapWord, level) & RequestFlag.byDots ? 'bounds' : 'record'
    let peeked: Peeked = mayPeek
      ? localShards.reads.peek(record, partition, bucket.id, key, 0, key.length, responses.allocate, wanted)
      : 'needsShard'
    // Check the replica map again. It changes before a partition is dropped, so an unchanged word
    // proves that the read saw the partition's data.
    if (peeked === 'found' && (sharedReplicaMap.at(partition) !== mapWord || !this.mayUseRecord(partition)))
      peeked = 'needsShard'
    if (peeked === 'found' && isEnough) {
      const confirmation = responses.own(mapWord, this.isDurable(partition))
      const response = responses.ofRecord(bucket, key, 0, key.length, partition, record, confirmation, format, options)
      return response instanceof Error ? done(response, undefined) : done(undefined, response)
    }
    this.#reads.take().read(bucket, key, options, mapWord, chooseWay(peeked, order), memory, done)
  }
}
