/**
 * Reads single keys of this node on the calling thread, without a request to their shard. The
 * thread reads the shared memory, and loads the table blocks that it needs. Only if that is not
 * possible does it ask the shard. local-shards.ts decides which requests come here.
 *
 * A read that only confirms another replica's record first tries to do so by dots, without a block
 * (model/versions/dot-bounds.ts).
 */

import { SunwiseError } from '../../base/errors.ts'
import type { KeyHash } from '../../base/hashing/key-hash.ts'
import type { Calls } from '../../engine/frames/calls.ts'
import { FrameKind } from '../../engine/frames/frame.ts'
import { type Dots, KeyRecord } from '../../engine/frames/key-record.ts'
import { handlerOf } from '../../engine/frames/operation.ts'
import { type Handler, RequestFlag, RequestFrame } from '../../engine/frames/request-frame.ts'
import { ResponseFlag, ResponseFrame } from '../../engine/frames/response-frame.ts'
import { ByteRange } from '../../engine/storage/byte-range.ts'
import { ReadResult } from '../../engine/storage/memory/memtable-reader.ts'
import type { Allocate } from '../../engine/storage/record.ts'
import type { KeyReader } from '../../engine/storage/shard-reader.ts'
import { blockBufferBytes, type LoadedBlock, noBlocks } from '../../engine/storage/tables/reads/loaded-blocks.ts'
import { DigestSum } from '../../model/versions/digest.ts'
import { boundsAgree, DotBounds } from '../../model/versions/dot-bounds.ts'
import { exceedsAllowance, recovering } from '../request-errors.ts'

/**
 * Memory for the table blocks that one thread is reading for its own requests. At the limit,
 * further reads wait in their shards.
 */
export const threadLoadBytesMax = 4 * 1024 * 1024

export type ThreadReadsOptions = {
  /** Called with the bytes that a hint or an exchange has read from tables for a key. */
  readonly readForRepair?: (bytes: number) => void
  /**
   * Returns the replica's **promise**: the lowest term that it accepts from a leader. Undefined on
   * threads that get no request with a term.
   */
  readonly promised?: (partition: number) => number
}

/** What reads need of `LocalShards`, which describes each member. */
type ShardAccess = {
  readonly drops: number
  shardOf(partition: number): number
  readerOf(partition: number): KeyReader
  isResyncing(partition: number): boolean
  refusal(partition: number): SunwiseError
  lossOf(partition: number, drops: number, mayResync: boolean): SunwiseError | undefined
  sendRequest(frame: RequestFrame, handler: Handler, token: number): void
}

/**
 * How a read on this thread ended. `needsBlock`: it must load a block of a table first.
 * `needsShard`: only the shard that owns the key can read it.
 */
export type Peeked = 'found' | Need | SunwiseError
type Need = 'needsBlock' | 'needsShard'
type Found = ResponseFrame | SunwiseError | Need
/** What a caller needs of a record. `head`: it may lack its value and its metadata. `bounds`: also its dot bounds. */
type Wanted = 'head' | 'record' | 'bounds'
type OnResult = (result: ResponseFrame | SunwiseError) => void

/** A larger buffer of a read is not kept for the next one. */
const keptBytesMax = 64 * 1024
/**
 * A small buffer for the **head** of a record, for reads that need only its digest. If the record
 * has a single version and its key has at most `headKeyBytesMax`, all fields before the value fit.
 */
const head = new Int32Array(128)
const headBytes = new Uint8Array(head.buffer)
const headKeyBytesMax = 176
/** The flags of reads that count towards the repair budget. */
export const forRepair = RequestFlag.repair | RequestFlag.handoff
/** The flags of reads that only confirm the record of another replica. */
const confirming = RequestFlag.hasDigest | RequestFlag.digestOnly
const noFlags = 0

/**
 * Returns the part of the record that a read tries first. Most reads only confirm the record of
 * another replica, and need not copy the value for that.
 */
export function firstWantedBy(frame: RequestFrame): Wanted {
  if (frame.has(confirming) && frame.keyBytes <= headKeyBytesMax) return 'head'
  return frame.has(RequestFlag.byDots) ? 'bounds' : 'record'
}

export class ThreadReads {
  /** The dot bounds of the record that `peek` has found, if they were wanted. Otherwise they are empty. */
  readonly bounds = new DotBounds()
  /** Reads with `byDots` that had to confirm a key in a table: by its dots, or by reading the table. */
  readonly confirmations = { dots: 0, table: 0 }
  readonly #theirs = new ByteRange()
  readonly #shards: ShardAccess
  readonly #calls: Calls
  readonly #hash: KeyHash
  readonly #options: ThreadReadsOptions
  readonly #record = new KeyRecord()
  readonly #digest = new DigestSum()
  readonly #read = new ResponseFrame()
  /** Memory of the blocks that are being read. Reads of requests that have timed out count too. */
  #loadingBytes = 0
  #scratch = new Int32Array(16 * 1024)
  #scratchBytes = new Uint8Array(this.#scratch.buffer)

  /** `calls` are the thread's pending requests to shards. A read that loads blocks is one of them. */
  constructor(shards: ShardAccess, calls: Calls, hash: KeyHash, options: ThreadReadsOptions) {
    this.#shards = shards
    this.#calls = calls
    this.#hash = hash
    this.#options = options
  }

  /** Like `read`, but charges the bytes that it reads from tables to the repair budget. */
  readAndCharge(frame: RequestFrame): Found {
    const { tables } = this.#shards.readerOf(frame.partition)
    const before = tables?.bytesRead ?? 0
    const found = this.read(frame, undefined, noBlocks)
    this.#options.readForRepair?.((tables?.bytesRead ?? 0) - before)
    return found
  }

  /** Reads on this thread. Returns the response, or what the read needs first. */
  read(frame: RequestFrame, proof: Dots | undefined, loaded: readonly LoadedBlock[]): Found {
    const { partition, bucketId, u8, keyStart, keyBytes } = frame
    const shards = this.#shards
    if (!frame.has(RequestFlag.repair) && shards.isResyncing(partition)) return shards.refusal(partition)
    const reader = shards.readerOf(partition)
    const confirms = frame.has(confirming)
    const byDots = frame.has(RequestFlag.byDots)
    let result = confirms && byDots && loaded.length === 0 ? this.#confirmByDots(frame, reader) : undefined
    if (result !== undefined) return this.#complete(result, frame, proof, !reader.mayHoldUnsynced)
    for (let wanted = firstWantedBy(frame); result === undefined; wanted = 'record') {
      const peeked = this.peek(this.#record, partition, bucketId, u8, keyStart, keyBytes, undefined, wanted, loaded)
      if (peeked !== 'found') return peeked
      result = this.#resultWithoutRecord(frame)
      if (wanted !== 'head') result ??= this.#record.toResult(this.#read, 0).setBounds(this.bounds)
    }
    if (confirms && byDots && reader.isFromTable) this.confirmations.table++
    return this.#complete(result, frame, proof, !reader.mayHoldUnsynced)
  }

  /** Returns `same`, or the bounds for the coordinator to compare. Undefined: the record must be read. */
  #confirmByDots(frame: RequestFrame, reader: KeyReader): ResponseFrame | undefined {
    const { partition, bucketId, u8, keyStart, keyBytes } = frame
    const { bounds } = this
    const theirs = frame.has(RequestFlag.digestOnly) ? undefined : frame.boundsIn(this.#theirs)
    if (theirs?.length === 0) return undefined
    this.#hash.update(bucketId, u8, keyStart, keyStart + keyBytes)
    if (!reader.boundUnread?.(bounds, partition, this.#hash.low, bucketId, u8, keyStart, keyBytes)) return undefined
    if (theirs === undefined) return this.#read.create(noFlags, 0).setBounds(bounds)
    if (!boundsAgree(theirs, bounds)) return undefined
    this.confirmations.dots++
    return this.#read.create(ResponseFlag.same, 0)
  }

  /** Lets the shard read a record, and then responds as if this thread had read it. */
  #readInShard(frame: RequestFrame, proof: Dots | undefined, done: OnResult): void {
    const handler = handlerOf((result) => {
      if (!(result instanceof ResponseFrame)) return done(result)
      const malformed = this.#record.loadBody(result)
      if (malformed !== undefined) return done(malformed)
      if (frame.has(confirming) && frame.has(RequestFlag.byDots)) this.confirmations.table++
      const own = this.#resultWithoutRecord(frame) ?? this.#record.toResult(this.#read, 0)
      done(this.#complete(own, frame, proof, result.has(ResponseFlag.durable)))
    })
    this.#shards.sendRequest(frame, handler, 0)
  }

  /** Returns the response to a read whose record is in `#record`, if the digest of that record is enough. */
  #resultWithoutRecord(frame: RequestFrame): ResponseFrame | undefined {
    if (this.#read.capacity > keptBytesMax) this.#read.release()
    if (!frame.has(confirming) || frame.bodyBytes < 8) return undefined
    this.#record.readDigest(this.#digest, frame.has(RequestFlag.inTerm))
    const { low, high } = this.#digest
    if (frame.has(RequestFlag.digestOnly)) return this.#read.createDigest(0, low | 0, high | 0)
    const isSame = (low | 0) === frame.digestLow && (high | 0) === frame.digestHigh
    return isSame ? this.#read.create(ResponseFlag.same, 0) : undefined
  }

  /** Adds this replica's flags and promised term to the response for the record in `#record`. */
  #complete(
    result: ResponseFrame,
    frame: RequestFrame,
    proof: Dots | undefined,
    isDurable: boolean,
  ): ResponseFrame | SunwiseError {
    const { partition, allowance } = frame
    if (allowance > 0 && result.bodyBytes > allowance) return exceedsAllowance(result.bodyBytes)
    if (isDurable) result.flags |= ResponseFlag.durable
    if (!frame.has(RequestFlag.inTerm)) return result
    // Read the promise after the record, so that it is at least the one that held when the record
    // was read. Otherwise the reader could miss that a later leader had taken over by then.
    result.term = this.#options.promised?.(partition) ?? 0
    if (this.#shards.readerOf(partition).isFull === true) result.flags |= ResponseFlag.full
    if (proof !== undefined && this.#record.isCoveredBy(proof)) result.flags |= ResponseFlag.chosen
    return result
  }

  /**
   * Continues a read that needs a block or its shard. The read fails if its partition is dropped or
   * loses data meanwhile, because an existing key might then seem absent.
   */
  readLater(frame: RequestFrame, proof: Dots | undefined, need: Need, handler: Handler, token: number): void {
    const own = new RequestFrame().copy(frame)
    const drops = this.#shards.drops
    // A `prepare` has stored its promise by now (own-replica.ts), so the rest is a plain read.
    own.kind = FrameKind.read
    const done: OnResult = (result) => {
      if (!(result instanceof ResponseFrame)) handler.onResult(result, token)
      else handler.onResult(this.#shards.lossOf(own.partition, drops, own.has(RequestFlag.repair)) ?? result, token)
      own.release()
    }
    if (need === 'needsShard') this.#readInShard(own, proof, done)
    else this.#load(own, proof, handlerOf(done))
  }

  /** Loads blocks until a read needs no more. The read counts as one pending request until it ends. */
  #load(frame: RequestFrame, proof: Dots | undefined, handler: Handler): void {
    const shard = this.#shards.shardOf(frame.partition)
    const reader = this.#shards.readerOf(frame.partition)
    const tables = reader.tables!
    const isWrite = false
    const id = this.#calls.start(handler, 0, shard, frame.deadline, isWrite)
    const end: OnResult = (result) => this.#calls.end(id, result)
    const blocks: LoadedBlock[] = []
    const loadNext = (): void => {
      const bytes = blockBufferBytes(tables.wanted.bytes)
      this.#loadingBytes += bytes
      if (frame.has(forRepair)) this.#options.readForRepair?.(tables.wanted.bytes)
      tables.load((block) => {
        this.#loadingBytes -= bytes
        blocks.push(block)
        // If the shard has stopped meanwhile, its files are closed, and the read must not use them.
        const mayRead =
          reader.isUp && reader === this.#shards.readerOf(frame.partition) && this.#calls.targetOf(id) !== undefined
        const found = mayRead ? this.read(frame, proof, blocks) : recovering(shard)
        if (found === 'needsBlock') return loadNext()
        tables.release(blocks)
        if (found === 'needsShard') this.#readInShard(frame, proof, end)
        else end(found)
      })
    }
    loadNext()
  }

  /**
   * Reads a key into `record`, on this thread. The record is valid until the next read. The caller
   * must check `isResyncing` first. `KeyRecord.load` gets `allocate` as `values`.
   */
  peek(
    record: KeyRecord,
    partition: number,
    bucketId: number,
    key: Uint8Array,
    keyStart: number,
    keyBytes: number,
    allocate: Allocate | undefined,
    wanted: Wanted = 'record',
    loaded = noBlocks,
  ): Peeked {
    const reader = this.#shards.readerOf(partition)
    this.#hash.update(bucketId, key, keyStart, keyStart + keyBytes)
    const { bounds } = this
    bounds.clear()
    if (wanted === 'bounds') reader.beginBounds?.(bounds, partition)
    for (let isHead = wanted === 'head'; ; isHead = false) {
      const i32 = isHead ? head : this.#scratch
      let bytes: number
      try {
        bytes = reader.readRecord(
          partition,
          this.#hash.low,
          bucketId,
          key,
          keyStart,
          keyBytes,
          i32,
          loaded,
          bounds.length > 0,
        )
      } catch (error) {
        // A table or the disk is damaged. Other keys may still be readable.
        if (error instanceof SunwiseError) return error
        throw error
      }
      if (bytes > 0 || bytes === ReadResult.absent) {
        record.load(isHead ? headBytes : this.#scratchBytes, i32, 0, Math.max(bytes, 0), reader.actors, allocate)
        if (bytes > 0) reader.endBounds?.(bounds, partition, this.#scratchBytes, i32)
        else bounds.clear()
        return 'found'
      }
      if (bytes === ReadResult.notResident && this.#mayLoad(reader)) return 'needsBlock'
      if (bytes !== ReadResult.tooSmall) return 'needsShard'
      if (isHead && record.loadHead(headBytes, head, reader.actors)) return 'found'
      if (reader.neededBytes <= this.#scratch.byteLength) continue
      // Grow to a power of two. The 0.01 makes it larger than the record, even if that is one too.
      this.#scratch = new Int32Array(1 << Math.ceil(Math.log2(reader.neededBytes / 4) + 0.01))
      this.#scratchBytes = new Uint8Array(this.#scratch.buffer)
    }
  }

  #mayLoad({ tables }: KeyReader): boolean {
    if (tables === undefined) return false
    return this.#loadingBytes + blockBufferBytes(tables.wanted.bytes) <= threadLoadBytesMax
  }
}
