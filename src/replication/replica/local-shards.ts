/**
 * Sends commands to the shards of this node and matches their responses. own-replica.ts builds the
 * `Replica` calls on it. Version sets have the encoding used between nodes (storage/portable-record.ts).
 *
 * Reads of single keys run on the calling thread, which also loads the table blocks that they need.
 *
 * It knows nothing of other nodes, quorum levels or receipts. The class has no thread: requests
 * take a callback, `receive` handles responses, and `tick` checks deadlines.
 */
import { assert } from '../../base/assert.ts'
import { pooledBytes, pooledCopyOf } from '../../base/byte-pool.ts'
import { ByteReader, ByteWriter, pad4 } from '../../base/bytes.ts'
import { errorCodeOf, outcomeOf, SunwiseError } from '../../base/errors.ts'
import { type HashSeed, KeyHash } from '../../base/key-hash.ts'
import { firstPartitionOfShard, partitionOfSlot, shardOfPartition, slotOfKey } from '../../cluster/slots.ts'
import { type Durability, DurabilityNumber, Limits } from '../../config.ts'
import type { Clock, FrameTarget, Shards } from '../../env.ts'
import {
  CommandFlag,
  CompareVerb,
  FrameKind,
  joinHalves,
  ListEnd,
  recordsResponseBytes,
  setResponseBytes,
  writeCommandBytes,
} from '../../shard/command.ts'
import {
  compareCommandSize,
  encodeCompareCommand,
  encodeGetCommand,
  encodeMergeCommand,
  encodePartitionsCommand,
  encodeReplicaListCommand,
  encodeStepFrame,
  encodeWriteCommand,
  keyCommandSize,
  mutationBytesOf,
  partitionsCommandSize,
  type ReplicaListRequest,
  replicaListSize,
  type WriteCommand,
} from '../../shard/command-codec.ts'
import {
  decodeStepResult,
  encodeStepCommand,
  type StepCommand,
  type StepResult,
} from '../../shard/strong/step-command.ts'
import type { ActorId } from '../../storage/log/log-control.ts'
import { ReadResult } from '../../storage/memory/memtable-reader.ts'
import { EntryReader } from '../../storage/page-entries.ts'
import { emptyRecord, encodeSet } from '../../storage/portable-record.ts'
import { type Allocate, decodeRecord } from '../../storage/record.ts'
import type { KeyReader } from '../../storage/shard-reader.ts'
import { blockBufferBytes, type LoadedBlock, noBlocks } from '../../storage/tables/loaded-blocks.ts'
import { emptyVersionSet, type VersionSet } from '../../versions/version-set.ts'
import { messageOf } from '../checks.ts'
import { wrongEpoch } from '../quorum.ts'
import { PendingTable } from './pending.ts'

export type LocalShardsOptions = {
  readonly clock: Clock
  readonly shards: Shards
  /** Returns this thread's reader of a shard. Changes when the shard's memory is replaced. */
  readonly readerOf: (shard: number) => KeyReader
  readonly hashSeed: HashSeed
  /**
   * Whether a partition lost its data here and its shard does not know this yet. Default: none did.
   */
  readonly isResyncPending?: (partition: number) => boolean
  /** Called when a request is refused because the partition must be compared first. */
  readonly refused?: (partition: number) => void
}

/** A replica's encoded version set of a key, and whether it is on stable storage. */
export type StoredSet = { readonly set: Uint8Array; readonly isDurable: boolean }

/** The set after a write. */
export type WrittenSet = StoredSet & {
  /** A mutation with a stamp before this time was not applied. Milliseconds since 1970. */
  readonly closedMs: number
  /** Only after a delete: the key had a live value. */
  readonly hadValue?: boolean | undefined
}

/** Keys of partitions with this replica's version sets, ordered by partition and key. */
export type StoredPage = {
  /** Concatenated, in the format of storage/page-entries.ts. */
  readonly entries: Uint8Array
  /** Number of requested partitions that are covered, at least 1. */
  readonly covered: number
  /** The last covered partition is complete only up to this key. Undefined: it is complete. */
  readonly end: Uint8Array | undefined
  readonly isDurable: boolean
  /** The CRC-32 of `entries`. Set by other nodes, if the purpose is repair. */
  readonly checksum?: number | undefined
  /** Whether transfers slow down the clients of the node that sent the page (congestion.ts). */
  readonly isCongested?: boolean
}

export type Merged = {
  readonly isDurable: boolean
  /**
   * After a checked merge: the replica's set without its values, unless it agrees with the set that
   * was sent (version-set.ts: agreesWith).
   */
  readonly causalContext?: Uint8Array | undefined
  /** Only with a causal context: the key had a live value before the merge. */
  readonly hadValue?: boolean | undefined
  /** The replica may have forgotten tombstones with stamps before this time. Milliseconds since 1970. */
  readonly closedMs?: number | undefined
}

type Done<Response> = (error: SunwiseError | undefined, response: Response | undefined) => void

/** Decodes a response that reports no error. Its bytes may change after this returns. */
type Decode<Response> = (u8: Uint8Array, i32: Int32Array, start: number) => Response

/** A command for the shard of a partition. */
export type ShardCommand<Response> = {
  readonly partition: number
  /** Size of the frame. */
  readonly bytes: number
  /** Whether the command changes nothing. Otherwise its outcome is unknown if no response comes. */
  readonly isRead: boolean
  readonly encode: (target: FrameTarget, requestId: number) => void
  readonly decode: Decode<Response>
}

/**
 * Decodes the shard's response to `writeAlone`. `done` gets the errors that come without a
 * response.
 */
export type SummaryReader = {
  readonly kind: 'summary'
  readonly done: Done<never>
  receive(errorNumber: number, u8: Uint8Array, i32: Int32Array, start: number): void
}

/** A command that waits for its response. */
type Waiting<Response> = {
  readonly kind: 'read' | 'write'
  decode(u8: Uint8Array, i32: Int32Array, start: number): Response
  done(error: SunwiseError | undefined, response: Response | undefined): void
}

/** A read that waits for the disk on this thread. */
type Loading<Response> = {
  readonly kind: 'load'
  done(error: SunwiseError | undefined, response: Response | undefined): void
}

type Pending = SummaryReader | Waiting<unknown> | Loading<unknown>

/** Continues a read with its blocks. False: it needs another one, and `done` is not called. */
type ContinueRead<Response> = (loaded: readonly LoadedBlock[], done: Done<Response>) => boolean

/** The result of a read that must continue with `LocalShards.load`. */
export const needsBlock = 'needs a block'

const noDotSet = new Uint8Array(0)

export class LocalShards {
  readonly #options: LocalShardsOptions
  readonly #hash: KeyHash
  readonly #pending = new PendingTable<Pending>()
  readonly #touched = new Uint8Array(Limits.partitions)
  /** Number of calls of `drop`, and for each partition the last call that named it. */
  #drops = 0
  readonly #lastDrops = new Uint32Array(Limits.partitions)
  /** Memory of the blocks that are being read. Reads of requests that have timed out count too. */
  #loadingBytes = 0
  #scratch = new Int32Array(16 * 1024)
  #scratchBytes = new Uint8Array(this.#scratch.buffer)

  constructor(options: LocalShardsOptions) {
    this.#options = options
    this.#hash = new KeyHash(options.hashSeed)
  }

  /** Number of pending requests. */
  get pendingCount(): number {
    return this.#pending.count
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

  /** Returns the pending requests, so that the caller can check later which have ended. */
  underWay(): ReadonlySet<object> {
    return this.#pending.requests()
  }

  /** Fails requests that the shards did not respond to in time. */
  tick(): void {
    this.#pending.sweep(this.#options.clock.monotonicMs(), (request) => {
      const message = `The ${request.kind === 'load' ? 'disk' : 'shard'} did not respond before the deadline`
      request.done(new SunwiseError('TIMEOUT', message, { outcome: outcomeFor(request) }), undefined)
    })
  }

  /** Fails requests to a shard that has stopped. */
  shardDown(shard: number): void {
    this.#pending.failShard(shard, (request) => {
      const message = `Shard ${shard} stopped before it responded`
      request.done(new SunwiseError('SHARD_UNAVAILABLE', message, { outcome: outcomeFor(request) }), undefined)
    })
  }

  /** Fails all requests, because the store is closing. */
  close(): void {
    this.#pending.failShard(-1, (request) => {
      const outcome = outcomeFor(request)
      request.done(new SunwiseError('CLOSED', 'The store closed before the request finished', { outcome }), undefined)
    })
  }

  /** Returns the hash under which the shards store a key. */
  hashOf(bucketId: number, key: Uint8Array): number {
    this.#hash.update(bucketId, key, 0, key.length)
    return this.#hash.low
  }

  /** Sends a command. Writes and merges do not use this, because it allocates more. */
  send<Response>(command: ShardCommand<Response>, timeoutMs: number, done: Done<Response>): void {
    const { shards } = this.#options
    const shard = shardOfPartition(command.partition, shards.count)
    const target = this.#begin(shard, command.bytes)
    if (target instanceof SunwiseError) return done(target, undefined)
    const kind = command.isRead ? 'read' : 'write'
    command.encode(target, this.#add({ kind, decode: command.decode, done }, shard, timeoutMs))
    shards.commit(shard)
  }

  /** Applies a write and returns the resulting version set of the key. */
  write(write: WriteCommand & { readonly mutation: Uint8Array }, timeoutMs: number, done: Done<WrittenSet>): void {
    const slot = slotOfKey(write.key, 0, write.key.length)
    this.touch(partitionOfSlot(slot))
    this.#sendWrite(write, slot, CommandFlag.replicated, timeoutMs, { kind: 'write', decode: writtenIn, done })
  }

  /** Applies a write on a node outside a cluster. No other replica will get it. */
  writeAlone(write: WriteCommand, slot: number, timeoutMs: number, reader: SummaryReader): void {
    this.#sendWrite(write, slot, 0, timeoutMs, reader)
  }

  #sendWrite(write: WriteCommand, slot: number, flags: number, timeoutMs: number, request: Pending): void {
    const shard = this.#shardOf(slot)
    const target = this.#begin(shard, keyCommandSize(write.key.length, mutationBytesOf(write)))
    if (target instanceof SunwiseError) return request.done(target, undefined)
    const deadlineMs = this.#options.clock.monotonicMs() + timeoutMs
    const requestId = this.#pending.add(request, shard, deadlineMs)
    encodeWriteCommand(target, flags, slot, requestId, this.hashOf(write.bucketId, write.key), deadlineMs, write)
    this.#options.shards.commit(shard)
  }

  /** Runs a step of a strong bucket in the partition of `key`. Its records take at most `bytesMax`. */
  step(
    bucketId: number,
    key: Uint8Array,
    step: StepCommand,
    bytesMax: number,
    timeoutMs: number,
    done: Done<StepResult>,
    user?: string,
  ): void {
    const slot = slotOfKey(key, 0, key.length)
    this.touch(partitionOfSlot(slot))
    const shard = this.#shardOf(slot)
    const payload = encodeStepCommand(step)
    const target = this.#begin(shard, keyCommandSize(0, payload.length))
    if (target instanceof SunwiseError) return done(target, undefined)
    const deadlineMs = this.#options.clock.monotonicMs() + timeoutMs
    const requestId = this.#pending.add({ kind: 'write', decode: stepResultIn, done }, shard, deadlineMs)
    encodeStepFrame(target, slot, requestId, bucketId, this.hashOf(bucketId, key), bytesMax, deadlineMs, payload, user)
    this.#options.shards.commit(shard)
  }

  /**
   * Merges another replica's version set of a key. With that replica's dot set, also removes
   * versions that it has seen but no longer has.
   */
  merge(
    bucketId: number,
    key: Uint8Array,
    set: Uint8Array,
    isChecked: boolean,
    durability: Durability,
    timeoutMs: number,
    done: Done<Merged>,
    dotSet: Uint8Array = noDotSet,
  ): void {
    const slot = slotOfKey(key, 0, key.length)
    this.touch(partitionOfSlot(slot))
    const shard = this.#shardOf(slot)
    const target = this.#begin(shard, keyCommandSize(key.length, set.length, dotSet.length))
    if (target instanceof SunwiseError) return done(target, undefined)
    const requestId = this.#add({ kind: 'write', decode: mergedIn, done }, shard, timeoutMs)
    const flags = isChecked ? CommandFlag.checked : 0
    const level = DurabilityNumber[durability]
    encodeMergeCommand(target, flags, slot, requestId, bucketId, this.hashOf(bucketId, key), key, level, set, dotSet)
    this.#options.shards.commit(shard)
  }

  /** Whether a partition lost data that is not restored yet. A missing key then proves nothing. */
  isResyncing(partition: number): boolean {
    if (this.#options.isResyncPending?.(partition) === true) return true
    const reader = this.#options.readerOf(shardOfPartition(partition, this.#options.shards.count))
    return reader.isResyncing?.(partition) === true
  }

  /** Whether a damaged table may have data of a partition. */
  isDamaged(partition: number): boolean {
    const reader = this.#options.readerOf(shardOfPartition(partition, this.#options.shards.count))
    return reader.isDamaged?.(partition) === true
  }

  #refusal(partition: number): SunwiseError {
    this.#options.refused?.(partition)
    const message = `Partition ${partition} may lack data on this node and is being repaired; try again`
    return new SunwiseError('RESYNCING', message)
  }

  /**
   * Returns the encoded version set of a key, empty if there is none. Fails with RESYNCING if the
   * partition may have lost data, except for repair.
   */
  read(bucketId: number, key: Uint8Array, timeoutMs: number, done: Done<StoredSet>, isForRepair = false): void {
    const partition = partitionOfSlot(slotOfKey(key, 0, key.length))
    if (this.#tryRead(partition, bucketId, key, timeoutMs, isForRepair, noBlocks, done)) return
    const ownKey = pooledCopyOf(key)
    const resume: ContinueRead<StoredSet> = (loaded, finish) =>
      this.#tryRead(partition, bucketId, ownKey, timeoutMs, isForRepair, loaded, finish)
    this.load(partition, timeoutMs, resume, this.#unlessLost(partition, isForRepair, done))
  }

  /**
   * Wraps `done` so that a waiting read fails if its partition loses data meanwhile. Otherwise the
   * key might wrongly seem absent.
   */
  #unlessLost(partition: number, isForRepair: boolean, done: Done<StoredSet>): Done<StoredSet> {
    const drops = this.#drops
    return (error, stored) => {
      const loss = stored && this.#lossOf(partition, drops, isForRepair)
      done(loss ?? error, loss === undefined ? stored : undefined)
    }
  }

  /** Returns an error if a partition was dropped after drop number `drops`, or is resyncing. */
  #lossOf(partition: number, drops: number, mayResync: boolean): SunwiseError | undefined {
    if (this.#lastDrops[partition]! > drops) return wrongEpoch()
    return !mayResync && this.isResyncing(partition) ? this.#refusal(partition) : undefined
  }

  /** Returns false if the read needs a block. Otherwise `done` is called, now or later. */
  #tryRead(
    partition: number,
    bucketId: number,
    key: Uint8Array,
    timeoutMs: number,
    isForRepair: boolean,
    loaded: readonly LoadedBlock[],
    done: Done<StoredSet>,
  ): boolean {
    const found =
      !isForRepair && this.isResyncing(partition)
        ? this.#refusal(partition)
        : this.#readResident(partition, bucketId, key, pooledBytes, loaded)
    if (found === needsBlock) return false
    const shard = shardOfPartition(partition, this.#options.shards.count)
    if (found === undefined)
      this.readInShard(bucketId, key, false, timeoutMs, this.#unlessLost(partition, isForRepair, done))
    else if (found instanceof SunwiseError) done(found, undefined)
    else done(undefined, this.#storedSet(this.#encoded(found, shard), shard))
    return true
  }

  /**
   * Loads blocks for a read until `resume` needs no more. Call it at once after `needsBlock`. The
   * read counts as one pending request until it ends.
   */
  load<Response>(partition: number, timeoutMs: number, resume: ContinueRead<Response>, done: Done<Response>): void {
    const shard = shardOfPartition(partition, this.#options.shards.count)
    const reader = this.#options.readerOf(shard)
    const tables = reader.tables!
    const requestId = this.#add({ kind: 'load', done }, shard, timeoutMs)
    const finish: Done<Response> = (error, response) => {
      if (this.#pending.take(requestId) !== undefined) done(error, response)
    }
    const blocks: LoadedBlock[] = []
    const loadNext = (): void => {
      const bytes = blockBufferBytes(tables.wanted.bytes)
      this.#loadingBytes += bytes
      tables.load((block) => {
        this.#loadingBytes -= bytes
        blocks.push(block)
        // The files of a shard close when it stops.
        if (!reader.isUp || reader !== this.#options.readerOf(shard)) finish(recovering(shard), undefined)
        else if (this.#pending.has(requestId) && !resume(blocks, finish)) return loadNext()
        tables.release(blocks)
      })
    }
    loadNext()
  }

  /**
   * Asks the shard to read a key. `isAfterWrites`: the response waits for the writes sent before
   * it.
   */
  readInShard(
    bucketId: number,
    key: Uint8Array,
    isAfterWrites: boolean,
    timeoutMs: number,
    done: Done<StoredSet>,
  ): void {
    const slot = slotOfKey(key, 0, key.length)
    const shard = this.#shardOf(slot)
    const hash = this.hashOf(bucketId, key)
    this.send(
      {
        partition: partitionOfSlot(slot),
        bytes: writeCommandBytes + pad4(key.length),
        isRead: true,
        encode: (target, requestId) => encodeGetCommand(target, slot, requestId, bucketId, hash, key, isAfterWrites),
        decode: (u8, i32, start) => this.#storedSet(this.#encoded(setIn(u8, i32, start), shard), shard),
      },
      timeoutMs,
      done,
    )
  }

  /**
   * Returns the next keys of partitions with their version sets, including deleted keys. Always
   * covers the first partition. Later ones are included as long as they fit and have lost no data.
   * One shard continues where the previous one ended, so that another node needs only one request.
   */
  list(request: ReplicaListRequest, timeoutMs: number, done: Done<StoredPage>): void {
    const { clock, shards } = this.#options
    const { partitions, limit, bytesMax } = request
    const deadlineMs = clock.monotonicMs() + timeoutMs
    const shardAt = (index: number): number => shardOfPartition(partitions[index]!, shards.count)
    const drops = this.#drops
    this.#listInShard(request, timeoutMs, (error, page) => {
      // A list takes several iterations. A partition that lost data meanwhile would lack keys.
      // Those after the page are checked for a resync when their turn comes.
      for (let index = 0; page !== undefined && index < partitions.length; index++) {
        const loss = this.#lossOf(partitions[index]!, drops, index >= page.covered)
        if (loss !== undefined) return done(loss, undefined)
      }
      // A sole replica does not continue in the next shard. Its caller is on this node, and sends
      // each shard its own request with the full limits.
      if (page === undefined || request.sole !== undefined) return done(error, page)
      const { entries, covered, end } = page
      const isShardDone = end === undefined && covered < partitions.length && shardAt(covered) !== shardAt(0)
      const keysLeft = isShardDone ? limit - entryCountOf(entries) : 0
      const leftMs = deadlineMs - clock.monotonicMs()
      if (keysLeft <= 0 || entries.length >= bytesMax || leftMs <= 0) return done(undefined, page)
      const rest = { partitions: partitions.slice(covered), limit: keysLeft, bytesMax: bytesMax - entries.length }
      // An error concerns a later partition. The next request gets it.
      this.list({ ...request, ...rest, after: undefined }, leftMs, (_error, more) =>
        done(undefined, more === undefined ? page : joinPages(page, more)),
      )
    })
  }

  #listInShard(request: ReplicaListRequest, timeoutMs: number, done: Done<StoredPage>): void {
    const { count } = this.#options.shards
    const first = request.partitions[0]!
    if (this.isResyncing(first)) return done(this.#refusal(first), undefined)
    const shard = shardOfPartition(first, count)
    const isOther = (partition: number): boolean =>
      shardOfPartition(partition, count) !== shard || this.isResyncing(partition)
    const requested = { ...request, partitions: upTo(request.partitions, isOther) }
    this.send(
      {
        partition: first,
        bytes: replicaListSize(requested),
        isRead: true,
        encode: (target, requestId) => encodeReplicaListCommand(target, requestId, requested),
        decode: (u8, i32, start) => this.#storedPage(shard, u8, i32, start),
      },
      timeoutMs,
      done,
    )
  }

  /**
   * Tells the shards that these partitions have replicas on other nodes. `areEmpty`: this node has
   * no data for them. `needResync`: it had data and lost it. Calls `done` once every shard knows.
   */
  track(
    partitions: readonly number[],
    areEmpty: boolean,
    timeoutMs: number,
    done: (error: SunwiseError | undefined) => void,
    needResync = false,
  ): void {
    this.#sendToShards(FrameKind.track, partitions, areEmpty, needResync, timeoutMs, done)
  }

  /**
   * Deletes partitions whose data other nodes have. After an error, call this again: some shard has
   * not stored the deletion durably yet.
   */
  drop(partitions: readonly number[], timeoutMs: number, done: (error: SunwiseError | undefined) => void): void {
    this.#drops++
    for (const partition of partitions) this.#lastDrops[partition] = this.#drops
    this.#sendToShards(FrameKind.drop, partitions, false, false, timeoutMs, done)
  }

  #sendToShards(
    kind: typeof FrameKind.track | typeof FrameKind.drop,
    partitions: readonly number[],
    areEmpty: boolean,
    needResync: boolean,
    timeoutMs: number,
    done: (error: SunwiseError | undefined) => void,
  ): void {
    const { shards } = this.#options
    const groups = Array.from({ length: shards.count }, (): number[] => [])
    for (const partition of partitions) groups[shardOfPartition(partition, shards.count)]!.push(partition)
    let left = 1
    let failure: SunwiseError | undefined
    const settle = (error: SunwiseError | undefined): void => {
      failure ??= error
      if (--left === 0) done(failure)
    }
    for (const group of groups) {
      if (group.length === 0) continue
      left++
      this.send(
        {
          partition: group[0]!,
          bytes: partitionsCommandSize(group.length),
          isRead: false,
          encode: (target, requestId) => encodePartitionsCommand(target, kind, requestId, group, areEmpty, needResync),
          decode: mergedIn,
        },
        timeoutMs,
        settle,
      )
    }
    settle(undefined)
  }

  /** Queries the shard about a partition. shard/command.ts describes each CompareVerb. */
  compare(verb: number, partition: number, payload: Uint8Array, timeoutMs: number, done: Done<Uint8Array>): void {
    this.send(
      {
        partition,
        bytes: compareCommandSize(payload.length),
        isRead: true,
        encode: (target, requestId) => encodeCompareCommand(target, verb, partition, requestId, payload),
        decode: bytesIn,
      },
      timeoutMs,
      done,
    )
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
    const { shards, readerOf } = this.#options
    let sum = 0
    for (let shard = 0; shard < shards.count; shard++) sum += readerOf(shard).syncedPosition
    return sum
  }

  /** Returns the highest counter of an actor seen here, by partition. */
  countersOf({ low, high }: ActorId, timeoutMs: number, done: Done<readonly number[]>): void {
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
        const reader = new ByteReader(response ?? noDotSet)
        for (let partition = first; reader.remaining > 0; partition++) counters[partition] = reader.u64()
        if (--left > 0) return
        if (failure === undefined) done(undefined, counters)
        else done(failure, undefined)
      })
    }
  }

  /**
   * Handles a response frame for this thread. The bytes may change after this returns. Returns
   * false if the frame responds to none of this object's requests.
   */
  receive(u8: Uint8Array, i32: Int32Array, start: number): boolean {
    const word = start >>> 2
    const request = this.#pending.take(i32[word + 1]! >>> 0)
    if (request === undefined) return false
    const errorNumber = u8[start + 2]! | (u8[start + 3]! << 8)
    if (request.kind === 'summary') request.receive(errorNumber, u8, i32, start)
    else if (request.kind === 'load') assert(false, 'A load sends no command')
    else if (errorNumber === 0) request.done(undefined, request.decode(u8, i32, start))
    else {
      const code = errorCodeOf(errorNumber)
      const outcome = request.kind === 'read' ? 'none' : outcomeOf(u8[start + 1]!)
      request.done(new SunwiseError(code, messageOf(code), { outcome }), undefined)
    }
    return true
  }

  #storedPage(shard: number, u8: Uint8Array, i32: Int32Array, start: number): StoredPage {
    assert(u8[start] === FrameKind.recordsResponse, 'A list must get a records response')
    const at = start + recordsResponseBytes
    const bytes = i32[(start >>> 2) + 2]!
    const continues = (i32[(start >>> 2) + 3]! >>> 16) & 0xff
    let end: Uint8Array | undefined
    if (continues === ListEnd.afterKey) {
      const key = at + pad4(bytes)
      end = u8.slice(key + 4, key + 4 + i32[key >>> 2]!)
    }
    const isDurable = !this.#options.readerOf(shard).mayHoldUnsynced
    const covered = i32[(start >>> 2) + 3]! & 0xffff
    return { entries: u8.slice(at, at + bytes), covered, end, isDurable }
  }

  #shardOf(slot: number): number {
    return shardOfPartition(partitionOfSlot(slot), this.#options.shards.count)
  }

  /** Returns this thread's reader of a partition. Sets from `readNow` use its actor table. */
  readerOf(partition: number): KeyReader {
    return this.#options.readerOf(shardOfPartition(partition, this.#options.shards.count))
  }

  /**
   * Reads a key on this thread, with the blocks that `load` has read for it. Returns undefined if
   * `read` would fail or ask the shard.
   */
  readNow(
    partition: number,
    bucketId: number,
    key: Uint8Array,
    allocate: Allocate,
    loaded = noBlocks,
  ): VersionSet | typeof needsBlock | undefined {
    if (this.isResyncing(partition)) return undefined
    const found = this.#readResident(partition, bucketId, key, allocate, loaded)
    return found instanceof SunwiseError ? undefined : found
  }

  /** Returns undefined if only the shard that owns the key can read it. */
  #readResident(
    partition: number,
    bucketId: number,
    key: Uint8Array,
    allocate: Allocate,
    loaded: readonly LoadedBlock[],
  ): VersionSet | SunwiseError | typeof needsBlock | undefined {
    const reader = this.readerOf(partition)
    const hash = this.hashOf(bucketId, key)
    for (;;) {
      let bytes: number
      try {
        bytes = reader.readRecord(partition, hash, bucketId, key, 0, key.length, this.#scratch, loaded)
      } catch (error) {
        // A table or the disk is damaged. Other keys may still be readable.
        if (error instanceof SunwiseError) return error
        throw error
      }
      if (bytes > 0) return decodeRecord(this.#scratchBytes, this.#scratch, 0, allocate)
      if (bytes === ReadResult.absent) return emptyVersionSet
      if (bytes === ReadResult.notResident && this.#mayLoad(reader)) return needsBlock
      if (bytes !== ReadResult.tooSmall) return undefined
      this.#scratch = new Int32Array(1 << Math.ceil(Math.log2(reader.neededBytes >>> 2) + 0.01))
      this.#scratchBytes = new Uint8Array(this.#scratch.buffer)
    }
  }

  #mayLoad({ tables }: KeyReader): boolean {
    if (tables === undefined || this.#pending.isFull) return false
    return this.#loadingBytes + blockBufferBytes(tables.wanted.bytes) <= Limits.threadLoadBytesMax
  }

  #storedSet(set: Uint8Array, shard: number): StoredSet {
    return { set, isDurable: !this.#options.readerOf(shard).mayHoldUnsynced }
  }

  #encoded(set: VersionSet | undefined, shard: number): Uint8Array {
    return set === undefined || set === emptyVersionSet
      ? emptyRecord
      : encodeSet(set, this.#options.readerOf(shard).actors)
  }

  #add(request: Pending, shard: number, timeoutMs: number): number {
    return this.#pending.add(request, shard, this.#options.clock.monotonicMs() + timeoutMs)
  }

  /** Reserves space for a frame, or returns an error. Nothing is sent yet. */
  #begin(shard: number, bytes: number): FrameTarget | SunwiseError {
    const { shards } = this.#options
    if (!shards.isUp(shard)) return recovering(shard)
    if (this.#pending.isFull) {
      return new SunwiseError(
        'OVERLOADED',
        `Cannot accept the request: ${Limits.pendingRequestsMax} requests are already in progress; try again`,
      )
    }
    // A message within the size limit for peers may be larger as a command.
    if (bytes > Limits.ringMessageBytesMax) {
      return new SunwiseError('UNPROCESSABLE', `Cannot send ${bytes} bytes to a shard at once`)
    }
    const target = shards.begin(shard, bytes)
    return (
      target ??
      new SunwiseError('OVERLOADED', `Cannot accept the request: the queue to shard ${shard} is full; try again`)
    )
  }
}

function recovering(shard: number): SunwiseError {
  return new SunwiseError('SHARD_UNAVAILABLE', `Shard ${shard}, which owns the key, is recovering; try again`)
}

/** A write may take effect once it was sent. A read never does. */
function outcomeFor(request: Pending): 'unknown' | 'none' {
  return request.kind === 'read' || request.kind === 'load' ? 'none' : 'unknown'
}

/** Returns a copy of the bytes in a set response. */
function bytesIn(u8: Uint8Array, i32: Int32Array, start: number): Uint8Array {
  assert(u8[start] === FrameKind.setResponse, 'The command must get a set response')
  const at = start + setResponseBytes
  return pooledCopyOf(u8, at, at + (i32[(start >>> 2) + 3]! >>> 0))
}

function writtenIn(u8: Uint8Array, i32: Int32Array, start: number): WrittenSet {
  return {
    set: bytesIn(u8, i32, start),
    isDurable: u8[start + 8] === 1,
    closedMs: closedIn(i32, start),
    hadValue: u8[start + 9] === 1,
  }
}

function stepResultIn(u8: Uint8Array, i32: Int32Array, start: number): StepResult {
  return decodeStepResult(bytesIn(u8, i32, start))
}

/** Decodes the response to a merge, hint, track or drop command. */
export function mergedIn(u8: Uint8Array, i32: Int32Array, start: number): Merged {
  assert(u8[start] === FrameKind.setResponse, 'The command must get a set response')
  const causalContext = i32[(start >>> 2) + 3] === 0 ? undefined : bytesIn(u8, i32, start)
  return {
    isDurable: u8[start + 8] === 1,
    causalContext,
    closedMs: closedIn(i32, start),
    hadValue: u8[start + 9] === 1,
  }
}

function closedIn(i32: Int32Array, start: number): number {
  return joinHalves(i32[(start >>> 2) + 4]!, i32[(start >>> 2) + 5]!)
}

function setIn(u8: Uint8Array, i32: Int32Array, start: number): VersionSet | undefined {
  assert(u8[start] === FrameKind.recordsResponse, 'A read must get a records response')
  return i32[(start >>> 2) + 2]! > 0 ? decodeRecord(u8, i32, start + recordsResponseBytes, pooledBytes) : undefined
}

/** Returns the items before the first for which `isEnd` is true. */
export function upTo<Item>(items: readonly Item[], isEnd: (item: Item) => boolean): readonly Item[] {
  const end = items.findIndex(isEnd)
  return end < 0 ? items : items.slice(0, end)
}

function entryCountOf(entries: Uint8Array): number {
  let count = 0
  for (const reader = new EntryReader(entries); reader.next(); ) count++
  return count
}

function joinPages(first: StoredPage, second: StoredPage): StoredPage {
  const entries = new Uint8Array(first.entries.length + second.entries.length)
  entries.set(first.entries)
  entries.set(second.entries, first.entries.length)
  const isDurable = first.isDurable && second.isDurable
  return { entries, covered: first.covered + second.covered, end: second.end, isDurable }
}
