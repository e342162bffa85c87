/**
 * Fills partitions that are new to this node. An exchange (anti-entropy.ts) repairs differences key
 * by key, which is too slow if all keys are missing. So a new replica first copies the data of an
 * existing one, bucket by bucket and page by page, including dead keys. It merges each page into
 * its own shard. The exchange that follows finds few differences, and proves that nothing is
 * missing. No guarantee depends on the transfer.
 *
 *   page of a bucket after the last key   ->   a replica that serves reads of that bucket
 *   merged key by key, in few log groups  <-   keys in order, with all versions, up to an end
 *
 * Pages are merged and never replace data, because clients write to old and new replicas meanwhile.
 * So a page may come twice, and from any replica. An interrupted transfer continues after the last
 * merged key, even with another replica or after a restart. If no replica returns a page, the
 * exchange does the rest. It skips what cannot be read.
 *
 * Each page waits for the repair budget. At most `transfersMax` partitions are filled at a time.
 * Has no thread of its own: the caller drives it with `adopt` and `tick`.
 */
import * as v from 'valibot'
import { Codec } from '../../base/codec.ts'
import type { SunwiseError } from '../../base/errors.ts'
import { bytes, type Infer, integer, list, maybe, u32 } from '../../base/shape.ts'
import type { PartitionState, Topology } from '../../cluster/topology/topology.ts'
import { type Durability, Limits } from '../../config.ts'
import type { Catalog, Clock } from '../../env.ts'
import type { Call } from '../replica/replica.ts'
import { entriesOf, type ReplicaPage, readPages } from '../replica/replica-pages.ts'
import type { Replicas } from '../replica/replicas.ts'
import type { Routing } from '../replica/routing.ts'
import type { Bucket } from '../requests.ts'
import type { RepairBudget } from './repair-budget.ts'

export type TransfersOptions = {
  readonly self: string
  readonly clock: Clock
  readonly catalog: Pick<Catalog, 'get' | 'commit'>
  readonly replicas: Pick<Replicas, 'of' | 'own'>
  readonly routing: () => Routing
  /** Returns all buckets, ordered by id. */
  readonly buckets: () => Iterable<Bucket>
  readonly budget: RepairBudget
  /** Durability for buckets that do not set one. */
  readonly durability: Durability
}

/** Progress of the transfers to this node, for operators. */
export type TransferProgress = {
  /** Counted since the last time that there was nothing to transfer. */
  readonly partitionsDone: number
  readonly keysDone: number
  readonly bytesDone: number
  /** Includes partitions whose transfer is planned. */
  readonly partitionsLeft: number
  /**
   * Estimated from the average size of finished partitions. Undefined before the first one is
   * finished.
   */
  readonly bytesLeft: number | undefined
}

/**
 * A position after a key of a bucket, or at the beginning of the bucket. Buckets with lower ids are
 * complete.
 */
const cursorShape = v.object({ bucketId: u32, after: maybe(bytes(1, Limits.keyBytesMax)) })
export type TransferCursor = Infer<typeof cursorShape>

const storedShape = v.object({
  partition: integer(0, Limits.partitions - 1),
  /**
   * The epoch in which the partition entered its stage. An entry of another epoch is ignored,
   * because the partition may have been dropped in between.
   */
  since: u32,
  /** Undefined: the transfer is complete. */
  cursor: maybe(cursorShape),
})
export type StoredTransfer = Infer<typeof storedShape>

/** The catalog row. If it cannot be decoded, all transfers start again. */
export const transfersCodec = new Codec(2, list(storedShape, Limits.partitions))

type Transfer = {
  readonly partition: number
  readonly since: number
  cursor: TransferCursor | undefined
  isUnderWay: boolean
  /** Number of consecutive failures. */
  failures: number
  /** Selects the replica to query. Changes only after a failure. */
  sourceIndex: number
  notBeforeMs: number
}

const rowKey = 'transfers'
/** Enough parallel transfers to hide the network latency and the sync of each page. */
const transfersMax = 8
/** A shard needs about a millisecond to return this number of keys. */
const keysPerPage = 256
const pageBytesMax = 256 * 1024
const responseTimeoutMs = 5000
const pauseMs = 500
/** After this number of consecutive failures, the exchange does the rest. */
const failuresMax = 12
const saveIntervalMs = 1000
const noBytes = new Uint8Array(0)
const beginning: TransferCursor = { bucketId: 0, after: undefined }

export class Transfers {
  readonly #options: TransfersOptions
  readonly #call: Call
  readonly #transfers = new Map<number, Transfer>()
  /** Number of partitions that will move here but are not streamed yet. */
  #planned = 0
  /** Transfers that the previous run saved. */
  readonly #stored: ReadonlyMap<number, StoredTransfer>
  #underWay = 0
  #isBeginning = false
  #isReady = false
  #isChanged = false
  #isSaving = false
  #nextSaveMs = 0
  #partitionsDone = 0
  #keysDone = 0
  #bytesDone = 0

  /** @throws CATALOG_CORRUPT, DISK_FAILED */
  constructor(options: TransfersOptions) {
    this.#options = options
    this.#call = { purpose: 'repair', timeoutMs: responseTimeoutMs, throttle: options.budget.throttle('moves') }
    const row = options.catalog.get(rowKey)
    const stored = row === undefined ? undefined : transfersCodec.decode(row)
    this.#stored = new Map((stored ?? []).map((each) => [each.partition, each]))
  }

  /**
   * Adopts another epoch: fills new partitions, and cancels transfers that are no longer needed.
   */
  adopt({ partitions }: Topology): void {
    const { self } = this.#options
    const isBeginning = this.#left === 0
    this.#planned = 0
    for (const [partition, state] of partitions.entries()) {
      const { stage, since } = state
      const isNew = isNewTo(state, self)
      if (isNew && stage !== 'streaming') this.#planned++
      if (this.#transfers.get(partition)?.since === since) continue
      if (this.#transfers.delete(partition)) this.#isChanged = true
      const stored = this.#stored.get(partition)
      if (stored?.since === since) this.#add(partition, since, stored.cursor)
      else if (isNew && stage === 'streaming') this.#add(partition, since, beginning)
    }
    if (!isBeginning || this.#left === 0) return
    this.#partitionsDone = 0
    this.#keysDone = 0
    this.#bytesDone = 0
  }

  /**
   * Starts a transfer because an exchange found many keys missing. Does so at most once per stage.
   * Exchanges resume afterwards.
   */
  fill(partition: number, since: number): void {
    if (this.#transfers.get(partition)?.since !== since) this.#add(partition, since, beginning)
  }

  /** Returns whether a transfer is filling the partition. Exchanges must wait for it. */
  isCopying(partition: number): boolean {
    return this.#transfers.get(partition)?.cursor !== undefined
  }

  get progress(): TransferProgress {
    const partitionsLeft = this.#left
    const bytesEach = this.#partitionsDone === 0 ? undefined : this.#bytesDone / this.#partitionsDone
    return {
      partitionsDone: this.#partitionsDone,
      keysDone: this.#keysDone,
      bytesDone: this.#bytesDone,
      partitionsLeft,
      bytesLeft: partitionsLeft === 0 ? 0 : bytesEach && Math.round(bytesEach * partitionsLeft),
    }
  }

  get #left(): number {
    let left = this.#planned
    for (const { cursor } of this.#transfers.values()) if (cursor !== undefined) left++
    return left
  }

  #add(partition: number, since: number, cursor: TransferCursor | undefined): void {
    this.#transfers.set(partition, {
      partition,
      since,
      cursor,
      isUnderWay: false,
      failures: 0,
      sourceIndex: 0,
      notBeforeMs: 0,
    })
    this.#isChanged = true
  }

  /**
   * Call this every 20 to 100 ms. `isReady`: the shards know all partitions that this node holds in
   * the current epoch.
   */
  tick(isReady: boolean): void {
    const nowMs = this.#options.clock.monotonicMs()
    this.#isReady = isReady
    this.#beginSome(nowMs)
    if (this.#isChanged && !this.#isSaving && nowMs >= this.#nextSaveMs) this.#save(nowMs)
  }

  #beginSome(nowMs: number): void {
    // A transfer that ends at once calls this method again. The loop handles it without recursion.
    if (!this.#isReady || this.#isBeginning) return
    this.#isBeginning = true
    for (const transfer of this.#transfers.values()) {
      if (this.#underWay >= transfersMax) break
      if (transfer.isUnderWay || transfer.cursor === undefined || transfer.notBeforeMs > nowMs) continue
      transfer.isUnderWay = true
      this.#underWay++
      this.#requestPage(transfer)
    }
    this.#isBeginning = false
  }

  /** Requests the next page of a transfer that is in progress. */
  #requestPage(transfer: Transfer): void {
    const { routing, replicas } = this.#options
    const { partition, sourceIndex, cursor } = transfer
    if (this.#transfers.get(partition) !== transfer || cursor === undefined) return this.#rest(transfer)
    const bucket = this.#bucketFrom(cursor.bucketId, partition)
    if (bucket === undefined) {
      this.#partitionsDone++
      return this.#end(transfer)
    }
    const sources = this.#sourcesOf(partition, bucket)
    const from = sources[sourceIndex % sources.length]
    if (from === undefined) {
      const { self } = this.#options
      const isAlone = routing()
        .readersOf(partition, bucket.n)
        .every((node) => node === self)
      // If no other node has the bucket, this counts as a failure, and the exchange brings the
      // other buckets. If its replicas are down, the transfer waits, since an exchange could not
      // continue either.
      return isAlone ? this.#fail(transfer) : this.#rest(transfer)
    }
    const after = bucket.id === cursor.bucketId ? cursor.after : undefined
    const range = { partitions: [partition], prefix: noBytes, after }
    const request = { ...range, bucketId: bucket.id, withValues: true, limit: keysPerPage, bytesMax: pageBytesMax }
    replicas.of(from).page(request, this.#call, (_error, response) => {
      const page = response && readPages(range, response)?.[0]
      if (response === undefined || page === undefined) return this.#fail(transfer)
      this.#bytesDone += response.entries.length
      this.#merge(transfer, bucket, page)
    })
  }

  /**
   * Returns the next bucket to fill. Skips a bucket that this node will not hold while its replicas
   * are down.
   */
  #bucketFrom(id: number, partition: number): Bucket | undefined {
    const { self, routing } = this.#options
    for (const bucket of this.#options.buckets()) {
      if (bucket.id < id) continue
      const isOwn = routing()
        .writersOf(partition, bucket.n)
        .some((group) => group.includes(self))
      if (isOwn || this.#sourcesOf(partition, bucket).length > 0) return bucket
    }
    return undefined
  }

  /** Returns the other live replicas that serve reads of a bucket. They have all its data. */
  #sourcesOf(partition: number, { n }: Bucket): readonly string[] {
    const { self, routing } = this.#options
    return routing()
      .readersOf(partition, n)
      .filter((node) => node !== self && routing().isAlive(node))
  }

  /** Merges a page. The position advances once all of its keys are stored here. */
  #merge(transfer: Transfer, bucket: Bucket, page: ReplicaPage): void {
    const entries = entriesOf(page)
    const { end } = page
    const { own } = this.#options.replicas
    const { partition } = transfer
    const durability = bucket.durability ?? this.#options.durability
    let left = 1
    let failure: SunwiseError | undefined
    const settle = (error: SunwiseError | undefined): void => {
      failure ??= error
      if (--left > 0) return
      if (failure !== undefined) return this.#fail(transfer)
      transfer.failures = 0
      transfer.cursor =
        end === undefined ? { bucketId: bucket.id + 1, after: undefined } : { bucketId: bucket.id, after: end }
      this.#isChanged = true
      this.#keysDone += entries.length
      this.#requestPage(transfer)
    }
    for (const { key, set } of entries) {
      left++
      own.merge({ partition, bucketId: bucket.id, key, set, durability }, this.#call, settle)
    }
    settle(undefined)
  }

  /** Queries another replica after a pause, because a page failed. */
  #fail(transfer: Transfer): void {
    transfer.failures++
    transfer.sourceIndex++
    if (transfer.failures >= failuresMax) this.#end(transfer)
    else this.#rest(transfer)
  }

  #end(transfer: Transfer): void {
    transfer.cursor = undefined
    this.#isChanged = true
    this.#rest(transfer)
  }

  #rest(transfer: Transfer): void {
    const nowMs = this.#options.clock.monotonicMs()
    transfer.isUnderWay = false
    transfer.notBeforeMs = nowMs + pauseMs
    this.#underWay--
    this.#beginSome(nowMs)
  }

  #save(nowMs: number): void {
    this.#isSaving = true
    this.#isChanged = false
    this.#nextSaveMs = nowMs + saveIntervalMs
    const value = transfersCodec.encode([...this.#transfers.values()])
    const edit =
      this.#transfers.size === 0
        ? ({ op: 'delete', key: rowKey } as const)
        : ({ op: 'put', key: rowKey, value } as const)
    // If this is lost, the next run merges some pages again.
    this.#options.catalog.commit([edit], () => {
      this.#isSaving = false
    })
  }
}

/** Returns whether a node must receive all data of a partition and does not serve it yet. */
function isNewTo({ stage, old, new: added }: PartitionState, nodeId: string): boolean {
  const isOpen = stage === 'stable' || stage === 'writeBothReadOld' || stage === 'streaming'
  return isOpen && added.includes(nodeId) && !old.includes(nodeId)
}
