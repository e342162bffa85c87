/**
 * Gives a thread access to the shards of this node. It sends them requests and commands, and passes
 * their responses to the handlers. Reads of single keys bypass the shard (thread-reads.ts),
 * and a list may span several shards (local-lists.ts).
 *
 * It knows nothing of other nodes, quorum levels or receipts. The class has no thread: `receive`
 * handles the frames of the shards, and `tick` checks deadlines.
 */

import { ByteReader, ByteWriter, noBytes } from '../../base/bytes.ts'
import { SunwiseError } from '../../base/errors.ts'
import { type HashSeed, KeyHash } from '../../base/hashing/key-hash.ts'
import { pooledCopyOf } from '../../base/memory/byte-pool.ts'
import { Limits, ThreadLimits } from '../../config.ts'
import { Calls } from '../../engine/frames/calls.ts'
import { FrameKind } from '../../engine/frames/frame.ts'
import { FrameTrait, hasTrait } from '../../engine/frames/frame-traits.ts'
import type { Dots } from '../../engine/frames/key-record.ts'
import { handlerOf } from '../../engine/frames/operation.ts'
import { type Handler, RequestFlag, RequestFrame, type Service } from '../../engine/frames/request-frame.ts'
import { ResponseFrame } from '../../engine/frames/response-frame.ts'
import { CompareVerb } from '../../engine/shard/command.ts'
import {
  compareCommandSize,
  encodeCompareCommand,
  encodePartitionsCommand,
  partitionsCommandSize,
} from '../../engine/shard/command-codec.ts'
import type { ReplicaListRequest } from '../../engine/shard/list-codec.ts'
import type { KeyReader } from '../../engine/storage/shard-reader.ts'
import { noBlocks } from '../../engine/storage/tables/reads/loaded-blocks.ts'
import type { Clock, FrameTarget, Shards } from '../../env.ts'
import type { Callback } from '../../model/requests.ts'
import { firstPartitionOfShard, shardOfPartition } from '../../model/slots.ts'
import type { ActorId } from '../../model/versions/version-set.ts'
import { recovering, wrongEpoch } from '../request-errors.ts'
import { LocalLists, type StoredPage } from './local-lists.ts'
import { forRepair, ThreadReads, type ThreadReadsOptions } from './thread-reads.ts'

export type LocalShardsOptions = ThreadReadsOptions & {
  readonly clock: Clock
  readonly shards: Shards
  /** Returns this thread's reader of a shard. Changes when the shard's memory is replaced. */
  readonly readerOf: (shard: number) => KeyReader
  readonly hashSeed: HashSeed
  /** Returns whether a partition lost its data here and its shard does not know this yet. Default: none did. */
  readonly isResyncPending?: (partition: number) => boolean
  /** Called when a request is refused because its partition is resyncing. */
  readonly refused?: (partition: number) => void
  /**
   * Returns a **proof**: dots whose records are chosen, which means that every later leader will
   * start from them (buckets/strong/chosen-records.ts). Undefined if `promised` is.
   */
  readonly proofOf?: (bucketId: number, partition: number) => Dots | undefined
}

type Encode = (target: FrameTarget, requestId: number) => void
type Done = (error: SunwiseError | undefined) => void

export class LocalShards implements Service {
  readonly reads: ThreadReads
  readonly #options: LocalShardsOptions
  readonly #hash: KeyHash
  readonly #lists: LocalLists
  /** Their targets are shards. */
  readonly #calls = new Calls()
  readonly #sent = new RequestFrame()
  readonly #received = new ResponseFrame()
  readonly #touched = new Uint8Array(Limits.partitions)
  /**
   * Number of calls of `drop`, and for each partition the last call that named it. A read compares
   * them to detect that its partition was dropped while it waited.
   */
  drops = 0
  readonly #lastDrops = new Uint32Array(Limits.partitions)

  constructor(options: LocalShardsOptions) {
    this.#options = options
    this.#hash = new KeyHash(options.hashSeed)
    this.reads = new ThreadReads(this, this.#calls, this.#hash, options)
    this.#lists = new LocalLists(this, options)
  }

  /** Number of pending requests. */
  get pendingCount(): number {
    return this.#calls.count
  }

  /** Whether the partition is known to have data on this node. */
  isTouched(partition: number): boolean {
    return this.#touched[partition] === 1
  }

  /** Returns a partition and those after it in the same shard, at most `most` of them. */
  neighboursOf(partition: number, most: number): readonly number[] {
    const { count } = this.#options.shards
    const end = Math.min(partition + most, firstPartitionOfShard(shardOfPartition(partition, count) + 1, count))
    return Array.from({ length: end - partition }, (_, index) => partition + index)
  }

  /** Records that a partition has data here. */
  touch(partition: number): void {
    this.#touched[partition] = 1
  }

  /** Returns the ids of the pending requests, so that the caller can check later which have ended. */
  underWay(): ReadonlySet<number> {
    return new Set(this.#calls.ids())
  }

  /** Fails requests that the shards did not respond to in time. */
  tick(): void {
    if (this.#calls.count === 0) return
    this.#fail(
      this.#calls.ids(this.#options.clock.monotonicMs()),
      'TIMEOUT',
      'The shard or its disk did not respond before the deadline',
    )
  }

  /** Fails requests to a shard that has stopped. */
  shardDown(shard: number): void {
    const ids = this.#calls.ids().filter((id) => this.#calls.targetOf(id) === shard)
    this.#fail(ids, 'SHARD_UNAVAILABLE', `Shard ${shard} stopped before it responded`)
  }

  /** Fails all requests, because the store is closing. */
  close(): void {
    this.#fail(this.#calls.ids(), 'CLOSED', 'The store closed before the request finished')
  }

  /** Fails requests. The outcome of a write is unknown, because the shard may still apply it. */
  #fail(ids: readonly number[], code: SunwiseError['code'], message: string): void {
    this.#calls.fail(
      ids,
      (_shard, isWrite) => new SunwiseError(code, message, { outcome: isWrite ? 'unknown' : 'none' }),
    )
  }

  /** Returns the hash under which the shards store the key of a request. */
  hashOf({ bucketId, u8, keyStart, keyBytes }: RequestFrame): number {
    this.#hash.update(bucketId, u8, keyStart, keyStart + keyBytes)
    return this.#hash.low | 0
  }

  /**
   * Runs a request. A read fails with RESYNCING if the partition may have lost data, except for
   * repair. Exchanges must read such a partition, because they restore it.
   */
  submit(frame: RequestFrame, handler: Handler, token: number): void {
    // A read that must see this thread's earlier writes has to queue behind them in the shard.
    if (!hasTrait(frame.kind, FrameTrait.readsKey) || frame.has(RequestFlag.afterWrites))
      return this.sendRequest(frame, handler, token)
    // Get the proof before the record. A record that was read earlier may have lost to a rival
    // since, and the newer proof would wrongly show it as chosen
    // (buckets/strong/chosen-records.ts). A rival is a competing record of another leader. A
    // partition without data needs no proof, and each request for a missing one makes the
    // background rounds that collect proofs run more often.
    const needsProof = frame.has(RequestFlag.inTerm) && this.isTouched(frame.partition)
    const proof = needsProof ? this.#options.proofOf?.(frame.bucketId, frame.partition) : undefined
    const found = frame.has(forRepair) ? this.reads.readAndCharge(frame) : this.reads.read(frame, proof, noBlocks)
    if (typeof found === 'string') this.reads.readLater(frame, proof, found, handler, token)
    else handler.onResult(found, token)
  }

  /** Sends a request to the shard of its partition, also if this thread could serve it. */
  sendRequest(frame: RequestFrame, handler: Handler, token: number): void {
    const { shards } = this.#options
    const { kind, partition } = frame
    const shard = shardOfPartition(partition, shards.count)
    const target = this.#begin(shard, frame.bytes)
    if (target instanceof SunwiseError) return handler.onResult(target, token)
    const sent = this.#sent.moveTo(target.u8, target.i32, target.start)
    frame.copyTo(sent)
    sent.id = this.#calls.start(handler, token, shard, frame.deadline, frame.mayWrite)
    sent.keyHash = this.hashOf(frame)
    // This thread may know of a loss of data before the shard does. The shard must then refuse an
    // edit, and mark its response to a write, because it may not see the versions to replace.
    if (frame.has(RequestFlag.replicated | RequestFlag.checked) && this.isResyncing(partition))
      sent.flags |= RequestFlag.resyncing
    // Routine exchanges skip untouched partitions.
    if (hasTrait(kind, FrameTrait.stores)) this.touch(partition)
    shards.commit(shard)
  }

  /** Whether a partition lost data that is not restored yet. A missing key then proves nothing. */
  isResyncing(partition: number): boolean {
    if (this.#options.isResyncPending?.(partition) === true) return true
    return this.readerOf(partition).isResyncing?.(partition) === true
  }

  /** Whether a damaged table may have data of a partition. */
  isDamaged(partition: number): boolean {
    return this.readerOf(partition).isDamaged?.(partition) === true
  }

  /** Whether a shard knows of a partition that is resyncing or damaged. */
  get hasLosses(): boolean {
    const { shards, readerOf } = this.#options
    for (let shard = 0; shard < shards.count; shard++) if (readerOf(shard).hasLosses) return true
    return false
  }

  /** Returns the error for a read of a partition that is resyncing, and asks for its repair. */
  refusal(partition: number): SunwiseError {
    this.#options.refused?.(partition)
    const message = `Partition ${partition} may lack data on this node and is being repaired; try again`
    return new SunwiseError('RESYNCING', message)
  }

  /**
   * Returns an error if a partition was dropped after drop number `drops`, or is resyncing.
   * `mayResync` allows the latter, for a repair or for a partition that was not read.
   */
  lossOf(partition: number, drops: number, mayResync: boolean): SunwiseError | undefined {
    if (this.#lastDrops[partition]! > drops) return wrongEpoch()
    return !mayResync && this.isResyncing(partition) ? this.refusal(partition) : undefined
  }

  /** Returns the next keys of partitions. See `LocalLists.list`. */
  list(request: ReplicaListRequest, timeoutMs: number, done: Callback<StoredPage>): void {
    this.#lists.list(request, timeoutMs, done)
  }

  /**
   * Tells the shards that these partitions have replicas on other nodes. `areEmpty`: this node has
   * no data for them. `needResync`: it had data and lost it. Calls `done` once every shard knows.
   */
  track(partitions: readonly number[], areEmpty: boolean, timeoutMs: number, done: Done, needResync = false): void {
    this.#sendToShards(FrameKind.track, partitions, { areEmpty, needResync }, timeoutMs, done)
  }

  /**
   * Deletes partitions whose data other nodes have. After an error, call this again: some shard has
   * not stored the deletion durably yet.
   */
  drop(partitions: readonly number[], timeoutMs: number, done: Done): void {
    this.drops++
    for (const partition of partitions) this.#lastDrops[partition] = this.drops
    this.#sendToShards(FrameKind.drop, partitions, { areEmpty: false, needResync: false }, timeoutMs, done)
  }

  #sendToShards(
    kind: typeof FrameKind.track | typeof FrameKind.drop,
    partitions: readonly number[],
    { areEmpty, needResync }: { areEmpty: boolean; needResync: boolean },
    timeoutMs: number,
    done: Done,
  ): void {
    const groups = Array.from({ length: this.#options.shards.count }, (): number[] => [])
    for (const partition of partitions) groups[this.shardOf(partition)]!.push(partition)
    // The extra 1 keeps `done` from running before all commands are sent, and lets it run if there
    // are none.
    let left = 1
    let failure: SunwiseError | undefined
    const settle = (error: SunwiseError | undefined): void => {
      failure ??= error
      if (--left === 0) done(failure)
    }
    const handler = handlerOf((result) => settle(result instanceof ResponseFrame ? undefined : result))
    for (const [shard, group] of groups.entries()) {
      if (group.length === 0) continue
      left++
      this.#command(shard, partitionsCommandSize(group.length), true, timeoutMs, handler, (target, requestId) =>
        encodePartitionsCommand(target, kind, requestId, group, areEmpty, needResync),
      )
    }
    settle(undefined)
  }

  /** Queries the shard about a partition. engine/shard/command.ts describes each CompareVerb. */
  compare(verb: number, partition: number, payload: Uint8Array, timeoutMs: number, done: Callback<Uint8Array>): void {
    const handler = handlerOf((result) => {
      if (!(result instanceof ResponseFrame)) return done(result, undefined)
      done(undefined, pooledCopyOf(result.u8, result.bodyStart, result.bodyEnd))
    })
    const bytes = compareCommandSize(payload.length)
    this.#command(this.shardOf(partition), bytes, false, timeoutMs, handler, (target, requestId) =>
      encodeCompareCommand(target, verb, partition, requestId, payload),
    )
  }

  /** Sends a command about whole partitions. Without a response, the outcome of a write is unknown. */
  #command(shard: number, bytes: number, isWrite: boolean, timeoutMs: number, handler: Handler, encode: Encode): void {
    const { shards, clock } = this.#options
    const target = this.#begin(shard, bytes)
    if (target instanceof SunwiseError) return handler.onResult(target, 0)
    encode(target, this.#calls.start(handler, 0, shard, Math.ceil(clock.monotonicMs() + timeoutMs), isWrite))
    shards.commit(shard)
  }

  /** Sum of the log positions at which the shards' recoveries ended. Undefined while one is down. */
  get recoveredPosition(): number | undefined {
    const { shards, readerOf } = this.#options
    const readers = Array.from({ length: shards.count }, (_, shard) => readerOf(shard))
    if (!readers.every(({ isUp }) => isUp)) return undefined
    return readers.reduce((sum, { recoveredPosition }) => sum + recoveredPosition, 0)
  }

  /** Sum of the log positions up to which the shards' records are on stable storage. */
  get syncedPosition(): number {
    return this.#sumOf('syncedPosition')
  }

  /** Changes soon after a shard has written a tombstone or an expiring record. */
  get transientAdded(): number {
    return this.#sumOf('transientAdded')
  }

  #sumOf(name: 'syncedPosition' | 'transientAdded'): number {
    const { shards, readerOf } = this.#options
    let sum = 0
    for (let shard = 0; shard < shards.count; shard++) sum += readerOf(shard)[name] ?? 0
    return sum
  }

  /** Returns the highest counter of an actor seen here, by partition. */
  countersOf({ low, high }: ActorId, timeoutMs: number, done: Callback<readonly number[]>): void {
    const { count } = this.#options.shards
    const counters: number[] = new Array(Limits.partitions).fill(0)
    let left = count
    let failure: SunwiseError | undefined
    for (let shard = 0; shard < count; shard++) {
      const first = firstPartitionOfShard(shard, count)
      const query = new ByteWriter(10)
      query.u32(low)
      query.u32(high)
      query.u16(firstPartitionOfShard(shard + 1, count) - first)
      this.compare(CompareVerb.counters, first, query.toBytes(), timeoutMs, (error, response) => {
        failure ??= error
        const reader = new ByteReader(response ?? noBytes)
        for (let partition = first; reader.remaining > 0; partition++) counters[partition] = reader.u64()
        if (--left === 0) done(failure, failure === undefined ? counters : undefined)
      })
    }
  }

  /** Handles a frame of a shard for this thread. The bytes may change after this returns. */
  receive(u8: Uint8Array, i32: Int32Array, start: number): void {
    const result = this.#received.moveTo(u8, i32, start)
    this.#calls.end(result.id, result.orError())
  }

  shardOf(partition: number): number {
    return shardOfPartition(partition, this.#options.shards.count)
  }

  /** Returns this thread's reader of a partition. */
  readerOf(partition: number): KeyReader {
    return this.#options.readerOf(shardOfPartition(partition, this.#options.shards.count))
  }

  /** Reserves space for a frame, or returns an error. Nothing is sent yet. */
  #begin(shard: number, bytes: number): FrameTarget | SunwiseError {
    const { shards } = this.#options
    if (!shards.isUp(shard)) return recovering(shard)
    // A message within the size limit for peers may be larger as a command.
    if (bytes > ThreadLimits.ringMessageBytesMax) {
      return new SunwiseError('UNPROCESSABLE', `Cannot send ${bytes} bytes to a shard at once`)
    }
    return shards.begin(shard, bytes) ?? overloaded(`the queue to shard ${shard} is full`)
  }
}

const overloaded = (why: string) => new SunwiseError('OVERLOADED', `Cannot accept the request: ${why}; try again`)
