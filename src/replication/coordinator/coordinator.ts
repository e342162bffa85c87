/**
 * Takes the requests of clients. Every serving thread has one coordinator, in an embedded store, a
 * single server and a cluster member alike. It checks a request and takes the shortest path:
 *
 *   this thread     a read that needs one replica, if this node is one
 *   read groups     a read that needs more, which only confirm this node's replica (read-groups.ts)
 *   own shard       a write on a node outside a cluster (single-replica-write.ts)
 *   steps           what a strong bucket must order (strong-requests.ts)
 *   quorums         everything else (quorums.ts)
 *
 * The shared routing says which partitions allow the first two paths. In a cluster only the node
 * thread has a `Quorums`, and other threads forward the remaining requests to it. A node outside a
 * cluster is its only member (standalone.ts), and each serving thread has its own `Quorums`.
 *
 * The class has no thread. Its owner drives the replica and the quorums.
 */
import { pooledCopyOf } from '../../base/byte-pool.ts'
import { SunwiseError } from '../../base/errors.ts'
import { partitionOfKey, partitionOfSlot, slotOfKey } from '../../cluster/slots.ts'
import { type Durability, Limits, versionSetBytesMax } from '../../config.ts'
import type { Clock, Random } from '../../env.ts'
import type { Allocate } from '../../storage/record.ts'
import { type LoadedBlock, noBlocks } from '../../storage/tables/loaded-blocks.ts'
import { isSettled, termOfRecord } from '../../versions/strong/step.ts'
import { readDigest } from '../../versions/version-set.ts'
import {
  checkBatch,
  checkCommandSequence,
  checkList,
  checkRead,
  checkTimeout,
  checkTransaction,
  checkWrite,
} from '../checks.ts'
import { acksNeeded, checkLevel, decodedSet } from '../quorum.ts'
import { type LocalShards, needsBlock } from '../replica/local-shards.ts'
import { isSoleHolder, replicasInRoute, type SharedRouting } from '../replica/shared-routing.ts'
import type {
  BatchRequestOptions,
  Callback,
  CommandSequenceRequest,
  Coordinate,
  DataOperation,
  DataOperationResult,
  DataRequest,
  DataRequests,
  ListPage,
  ListRequestOptions,
  ReadOptions,
  ReadResponse,
  ResolvedBucket,
  TransactionResponse,
  TransactOperation,
  TransactRequestOptions,
  WriteOperation,
  WriteRequestOptions,
  WriteResponse,
} from '../requests.ts'
import type { Forwards } from '../strong/forwards.ts'
import { StrongRequests } from '../strong/strong-requests.ts'
import { WholeTransactionList } from '../strong/whole-transaction-list.ts'
import { type BatchTarget, runBatch } from './batch.ts'
import { Mutations } from './mutations.ts'
import type { Quorums } from './quorums.ts'
import { type Defer, ReadGroups } from './read-groups.ts'
import { ResponseBuilder } from './response-builder.ts'
import { SingleReplicaWrite } from './single-replica-write.ts'

export type CoordinatorOptions = {
  /** Id of this node in its cluster. Undefined if it is in none. */
  readonly member: string | undefined
  readonly clock: Clock
  readonly random: Random
  readonly localShards: LocalShards
  readonly sharedRouting: SharedRouting
  /**
   * Delays reads so that those that arrive together form a group. If undefined, reads are not
   * grouped.
   */
  readonly defer?: Defer | undefined
  /** Durability for buckets that set none. */
  readonly durability: Durability
  /** Allocates memory for values and contexts of responses. Default: a new array for each. */
  readonly allocate?: Allocate | undefined
} & (
  | { readonly quorums: Quorums; readonly forwards?: Forwards; readonly nodeThread?: undefined }
  | { readonly quorums?: undefined; readonly forwards?: undefined; readonly nodeThread: Coordinate }
)

const noBytes = new Uint8Array(0)
const noOptions: WriteRequestOptions = {}

export class Coordinator implements DataRequests {
  readonly #options: CoordinatorOptions
  readonly #responses: ResponseBuilder
  readonly #mutations: Mutations
  readonly #readGroups: ReadGroups | undefined
  /** Undefined on the threads that leave requests to strong buckets to the node thread. */
  readonly #strong: StrongRequests | undefined

  constructor(options: CoordinatorOptions) {
    this.#options = options
    this.#responses = new ResponseBuilder(options)
    this.#mutations = new Mutations({ ...options, mac: () => this.#responses.mac })
    const { clock, localShards, quorums, forwards, nodeThread, defer } = options
    this.#readGroups =
      defer &&
      new ReadGroups({
        clock,
        defer,
        check: (bucket, request, done) =>
          quorums ? quorums.confirm(bucket, request, done) : nodeThread(request, done),
        readInFull: (bucket, key, own, done) => this.#readReplicas(bucket, key, own, done),
      })
    this.#strong =
      quorums &&
      new StrongRequests({
        clock,
        localShards,
        quorums,
        forwards,
        mutations: this.#mutations,
        responses: this.#responses,
      })
  }

  /** Hands over the reads that wait for `defer`. Call this before counting or failing requests. */
  flush(): void {
    this.#readGroups?.flush()
  }

  // Writes.

  mutate(bucket: ResolvedBucket, write: WriteOperation, done: Callback<WriteResponse>): void {
    const { op, key, value = noBytes, options = noOptions } = write
    const problem = checkWrite(bucket, op, key, value, options)
    if (problem !== undefined) return done(problem, undefined)
    if (this.#options.member === undefined && bucket.consistency !== 'strong') this.#writeAlone(bucket, write, done)
    else this.#replicate(bucket, write, done)
  }

  /** Writes to a quorum of the key's replicas. */
  #replicate(bucket: ResolvedBucket, write: WriteOperation, done: Callback<WriteResponse>): void {
    const { op, key, value = noBytes, options = noOptions } = write
    const { quorums, nodeThread } = this.#options
    if (quorums === undefined) return nodeThread({ op, bucketId: bucket.id, key, value, options }, done)
    if (bucket.consistency === 'strong') return this.#strong!.mutate(bucket, write, done)
    const mutation = this.#mutations.replicated(bucket, write)
    if (mutation instanceof SunwiseError) return done(mutation, undefined)
    const ownKey = pooledCopyOf(key)
    quorums.write(bucket, ownKey, mutation, options, (error, written) => {
      if (written === undefined) return done(error, undefined)
      done(undefined, this.#responses.ofWritten(bucket, ownKey, written, quorums.actors))
    })
  }

  /**
   * Writes on a node outside a cluster. Even the only member of a cluster must not do this: it may
   * have been started from old files, and wrongly believe that it is alone.
   */
  #writeAlone(bucket: ResolvedBucket, write: WriteOperation, done: Callback<WriteResponse>): void {
    const { key, options = noOptions } = write
    const { localShards, sharedRouting, durability } = this.#options
    const mutation =
      checkLevel(options.w ?? bucket.w, bucket.replicationFactor, 1, 'w') ?? this.#mutations.alone(bucket, write)
    if (mutation instanceof SunwiseError) return done(mutation, undefined)
    const command = {
      bucketId: bucket.id,
      key,
      mutation,
      versionSetBytesMax: versionSetBytesMax(bucket.valueBytesMax),
      durability: options.durability ?? bucket.durability ?? durability,
      user: options.user,
    }
    const ownKey = options.ownsKey === true ? key : this.#responses.copyOf(key)
    const slot = slotOfKey(key, 0, key.length)
    const routeWord = sharedRouting.at(partitionOfSlot(slot))
    const pending = new SingleReplicaWrite(this.#responses, routeWord, bucket.id, ownKey, write.op === 'delete', done)
    localShards.writeAlone(command, slot, options.timeoutMs ?? Limits.timeoutMsDefault, pending)
  }

  // Reads.

  get(bucket: ResolvedBucket, key: Uint8Array, options: ReadOptions, done: Callback<ReadResponse>): void {
    const problem = checkRead(bucket, key, options)
    if (problem !== undefined) return done(problem, undefined)
    if (!this.#tryRead(bucket, key, options, noBlocks, done)) this.#readCold(bucket, pooledCopyOf(key), options, done)
  }

  /** Returns false if the read needs a block. Otherwise `done` is called, now or later. */
  #tryRead(
    bucket: ResolvedBucket,
    key: Uint8Array,
    options: ReadOptions,
    loaded: readonly LoadedBlock[],
    done: Callback<ReadResponse>,
  ): boolean {
    const result = this.#readHere(bucket, key, options, loaded, done)
    if (result === false) this.#readReplicas(bucket, key, options, done)
    return result !== needsBlock
  }

  #readCold(bucket: ResolvedBucket, key: Uint8Array, options: ReadOptions, done: Callback<ReadResponse>): void {
    this.#options.localShards.load<ReadResponse>(
      partitionOfKey(key),
      options.timeoutMs ?? Limits.timeoutMsDefault,
      (loaded, finish) => this.#tryRead(bucket, key, options, loaded, finish),
      done,
    )
  }

  /**
   * Reads this node's replica, and has others confirm it if the read needs them. Calls `done`, now or
   * later, only if it returns true. False: the key must be read in full.
   */
  #readHere(
    bucket: ResolvedBucket,
    key: Uint8Array,
    options: ReadOptions,
    loaded: readonly LoadedBlock[],
    done: Callback<ReadResponse>,
  ): boolean | typeof needsBlock {
    const { sharedRouting, localShards, clock } = this.#options
    const partition = partitionOfKey(key)
    const routeWord = sharedRouting.at(partition)
    const needed = this.#mayReadHere(routeWord, bucket, options) ? 1 : this.#neededInGroup(routeWord, bucket, options)
    if (needed === undefined) return false
    const set = localShards.readNow(partition, bucket.id, key, this.#responses.allocate, loaded)
    // Load the block here only if one replica is enough. Otherwise fall back to a full read, in
    // which all replicas wait for their disks in parallel.
    if (set === needsBlock) return needed === 1 && set
    // Check the routing again. It changes before a partition is dropped, so an unchanged word
    // proves that the read saw the partition's data.
    if (set === undefined || sharedRouting.at(partition) !== routeWord) return false
    const reader = localShards.readerOf(partition)
    const linearizable = isLinearizable(bucket, options)
    if (linearizable && !isSettled(set, clock.epochMs())) return false
    const response =
      bucket.consistency === 'strong'
        ? this.#responses.ofStrong(set, this.#responses.ownReceipt(routeWord, true, 0), linearizable)
        : this.#responses.ofOwnReplica(bucket, key, partition, set, reader, routeWord)
    if (needed === 1) {
      done(undefined, response)
      return true
    }
    // The term 0 marks a read that is not linearizable, so a linearizable read sends at least 1.
    const term = linearizable ? Math.max(1, termOfRecord(set)) : 0
    const digest = readDigest(set, reader.actors, linearizable)
    const read = { key: pooledCopyOf(key), digest, term, response, r: options.r, done }
    this.#readGroups!.add(bucket, sharedRouting.readersAt(partition), needed, options.timeoutMs, read)
    return true
  }

  /** Returns how many replicas must agree on a read. Undefined if it cannot join a group. */
  #neededInGroup(routeWord: number, bucket: ResolvedBucket, options: ReadOptions): number | undefined {
    if (this.#readGroups?.isFull !== false) return undefined
    const replicas = replicasInRoute(routeWord)
    const needed = acksNeeded(isLinearizable(bucket, options) ? 'quorum' : (options.r ?? bucket.r), replicas)
    return needed > 1 && needed <= replicas ? needed : undefined
  }

  #mayReadHere(routeWord: number, bucket: ResolvedBucket, options: ReadOptions): boolean {
    const replicas = replicasInRoute(routeWord)
    // A linearizable read needs a sole holder. Other holders may be taking over the partition, even
    // if they serve no reads yet.
    if (isLinearizable(bucket, options) && !isSoleHolder(routeWord)) return false
    return replicas > 0 && (acksNeeded(options.r ?? bucket.r, replicas) === 1 || isLinearizable(bucket, options))
  }

  #readReplicas(bucket: ResolvedBucket, key: Uint8Array, options: ReadOptions, done: Callback<ReadResponse>): void {
    const { quorums, nodeThread } = this.#options
    if (quorums === undefined) return nodeThread({ op: 'get', bucketId: bucket.id, key, options }, done)
    if (isLinearizable(bucket, options)) return this.#strong!.get(bucket, key, options, done)
    const ownKey = pooledCopyOf(key)
    quorums.read(bucket, ownKey, options, (error, found) =>
      done(error, found && this.#responses.ofFound(bucket, ownKey, found, quorums.actors)),
    )
  }

  // Several keys.

  batch(
    bucket: ResolvedBucket,
    operations: readonly DataOperation[],
    options: BatchRequestOptions,
    done: Callback<readonly DataOperationResult[]>,
  ): void {
    const problem = checkBatch(operations.length) ?? checkTimeout(options.timeoutMs)
    if (problem !== undefined) return done(problem, undefined)
    const { sharedRouting, clock, member, nodeThread } = this.#options
    const isHere = ({ op, key }: DataOperation): boolean =>
      op === 'get' && this.#mayReadHere(sharedRouting.at(partitionOfKey(key)), bucket, options)
    if (nodeThread !== undefined && !operations.every(isHere)) {
      return nodeThread({ op: 'batch', bucketId: bucket.id, operations, options }, done)
    }
    const hasLocalWrites = member === undefined && operations.some(({ op }) => op !== 'get')
    const target: BatchTarget = {
      getAfterWrites: member === undefined ? (key, own, got) => this.#getAfterWrites(bucket, key, own, got) : undefined,
      get: (key, own, got) =>
        hasLocalWrites ? this.#getBeforeWrites(bucket, key, own, got) : this.get(bucket, key, own, got),
      write: (write, written) => this.mutate(bucket, write, written),
    }
    runBatch(target, clock, operations, options, done)
  }

  /**
   * Reads a key before all writes sent later: at once, or else through its shard, which keeps the
   * order. Used only outside a cluster.
   */
  #getBeforeWrites(bucket: ResolvedBucket, key: Uint8Array, options: ReadOptions, done: Callback<ReadResponse>): void {
    const problem = checkRead(bucket, key, options)
    if (problem !== undefined) return done(problem, undefined)
    if (this.#readHere(bucket, key, options, noBlocks, done) !== true) this.#getAfterWrites(bucket, key, options, done)
  }

  /** Reads a key through its shard, after all writes sent earlier. Used only outside a cluster. */
  #getAfterWrites(bucket: ResolvedBucket, key: Uint8Array, options: ReadOptions, done: Callback<ReadResponse>): void {
    if (bucket.consistency === 'strong') {
      const problem = checkRead(bucket, key, options)
      return problem === undefined ? this.#strong!.get(bucket, key, options, done) : done(problem, undefined)
    }
    const problem =
      checkRead(bucket, key, options) ?? checkLevel(options.r ?? bucket.r, bucket.replicationFactor, 1, 'r')
    if (problem !== undefined) return done(problem, undefined)
    const { localShards, sharedRouting, quorums } = this.#options
    const ownKey = pooledCopyOf(key)
    localShards.readInShard(bucket.id, key, true, options.timeoutMs ?? Limits.timeoutMsDefault, (error, held) => {
      const set = error ?? decodedSet(held!.set, quorums!.actors)
      if (set instanceof SunwiseError) return done(set, undefined)
      const receipt = this.#responses.ownReceipt(sharedRouting.at(partitionOfKey(ownKey)), held!.isDurable, 0)
      done(undefined, this.#responses.ofFound(bucket, ownKey, { set, receipt }, quorums!.actors))
    })
  }

  transact(
    bucket: ResolvedBucket,
    operations: readonly TransactOperation[],
    options: TransactRequestOptions,
    done: Callback<TransactionResponse>,
  ): void {
    const problem = checkTransaction(bucket, operations, options)
    if (problem !== undefined) return done(problem, undefined)
    const strong = this.#strong
    if (strong === undefined)
      return this.#options.nodeThread!({ op: 'transaction', bucketId: bucket.id, operations, options }, done)
    strong.transact(bucket, operations, options, done)
  }

  runCommandSequence(bucket: ResolvedBucket, request: CommandSequenceRequest, done: Callback<Uint8Array>): void {
    const problem = checkCommandSequence(bucket, request)
    if (problem !== undefined) return done(problem, undefined)
    if (this.#strong !== undefined) return this.#strong.runCommandSequence(bucket, request, done)
    this.#options.nodeThread!({ op: 'commandSequence', bucketId: bucket.id, ...request }, done)
  }

  list(bucket: ResolvedBucket, options: ListRequestOptions, done: Callback<ListPage>): void {
    const problem = checkList(bucket, options)
    if (problem !== undefined) return done(problem, undefined)
    const { quorums, nodeThread } = this.#options
    if (quorums === undefined) return nodeThread({ op: 'list', bucketId: bucket.id, options }, done)
    if (options.wholeTransactions === true && bucket.consistency === 'strong') {
      const { clock, random } = this.#options
      const parts = { clock, random, quorums, strong: this.#strong!, responses: this.#responses }
      return new WholeTransactionList(parts, bucket, options, done).run()
    }
    // A single node lists even a bucket whose default level needs more replicas.
    const r = options.r ?? (this.#options.member === undefined ? 'one' : bucket.r)
    quorums.list(bucket, { ...options, r }, (error, page) =>
      done(error, page && this.#responses.ofPage(bucket, page, quorums.actors)),
    )
  }

  /** Runs a request that another thread has sent. */
  coordinate(bucket: ResolvedBucket, request: DataRequest, done: Callback<unknown>): void {
    switch (request.op) {
      case 'get':
        // The sending thread has already tried its own replica and the read groups.
        return this.#readReplicas(bucket, request.key, request.options, done)
      case 'confirm':
        return this.#options.quorums!.confirm(bucket, request, done)
      case 'batch':
        return this.batch(bucket, request.operations, request.options, done)
      case 'transaction':
        return this.transact(bucket, request.operations, request.options, done)
      case 'commandSequence':
        return this.runCommandSequence(bucket, request, done)
      case 'list':
        return this.list(bucket, request.options, done)
      default:
        return this.mutate(bucket, request, done)
    }
  }
}

/** Whether a read is in a strong bucket, and does not accept an old value. */
function isLinearizable(bucket: ResolvedBucket, { r = bucket.r }: ReadOptions): boolean {
  return bucket.consistency === 'strong' && r !== 'one' && r !== 1
}
