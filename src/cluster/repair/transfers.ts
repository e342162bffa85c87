/**
 * Fills partitions that are new to this node, or that lost data. An exchange (anti-entropy.ts)
 * repairs differences key by key, which is too slow if all keys are missing. So the replica first
 * copies the data of another one, including deleted and expired keys, and writes it directly as
 * tables. The exchange that follows finds few differences, and proves that nothing is missing.
 *
 *   a replica that serves reads         this node                its shard
 *     next keys of a bucket, in order ->  chunk and checksum  ->   collects chunks
 *                                         ...                      checks them, writes one table
 *                                         merges one by one   <-   keys that it holds already
 *                                         advances the cursors
 *
 * A stream fetches the chunks for one table, from neighbouring partitions of one shard, so that the
 * tables of a node overlap little. Small partitions share a request. The shard's part is called an
 * **ingest**, and engine/storage/partitions/ingests.ts describes it.
 *
 * Clients write to the old and the new replicas meanwhile, so a chunk may be older than the data
 * here. It is therefore merged, and never replaces data. That also makes it safe to get a chunk
 * twice, and from any replica. An interrupted transfer continues after its last table, even with
 * another replica or after a restart. If no replica returns a chunk, the exchange repairs the
 * remaining keys.
 *
 * Transfers yield to the requests of clients, but never stop (chunk-pacer.ts).
 *
 * A move stops when this node lacks space (move-space.ts). No exchange takes over then, because it
 * would bring the same data.
 *
 * The class has no thread: `adopt` and `tick` drive it.
 */

import { copyOf, noBytes } from '../../base/bytes.ts'
import { upTo } from '../../base/collections/up-to.ts'
import type { SunwiseError } from '../../base/errors.ts'
import { isMovingIn, isRebuild, unsettledOf } from '../../cluster/topology/moves.ts'
import type { PartitionState, Topology } from '../../cluster/topology/topology.ts'
import { type Durability, Limits, RepairLimits } from '../../config.ts'
import { compareKeys } from '../../engine/shard/key-range.ts'
import { IngestFlag } from '../../engine/storage/partitions/ingests.ts'
import type { Catalog, Clock, Crc32, Done, Shards } from '../../env.ts'
import type { ResolvedBucket } from '../../model/requests.ts'
import { partitionOfKey, shardOfPartition } from '../../model/slots.ts'
import type { LocalShards } from '../replica/local-shards.ts'
import { CallError } from '../replica/peer-calls.ts'
import type { ReplicaCall } from '../replica/replica.ts'
import type { ReplicaMap } from '../replica/replica-map.ts'
import type { Replicas } from '../replica/replicas.ts'
import { type PageChunk, ShardIngest, type UnmergedEntry } from '../replica/shard-ingest.ts'
import { ChunkPacer, chunkTimeoutMs } from './chunk-pacer.ts'
import type { MoveSpace } from './move-space.ts'
import { chunksOf } from './page-chunks.ts'
import type { RepairBudget } from './repair-budget.ts'
import { bestSources, countFailure, type SourceFailures } from './transfer-sources.ts'
import { readTransfers, type StoredTransfer, type TransferCursor, transfersEdit } from './transfers-format.ts'

export type TransfersOptions = {
  readonly self: string
  readonly clock: Clock
  readonly crc32: Crc32
  readonly catalog: Pick<Catalog, 'get' | 'commit'>
  readonly replicas: Pick<Replicas, 'of' | 'own'>
  readonly localShards: Pick<LocalShards, 'compare' | 'touch'>
  readonly shards: Pick<Shards, 'count'>
  readonly replicaMap: () => ReplicaMap
  readonly bucketOf: (id: number) => ResolvedBucket | undefined
  /** Returns all buckets, ordered by id. */
  readonly buckets: () => Iterable<ResolvedBucket>
  /** Whether the partition has lost data that is not restored yet. */
  readonly isOnResyncList: (partition: number) => boolean
  readonly budget: RepairBudget
  readonly space: Pick<MoveSpace, 'lacking' | 'ranOut'>
  /** Durability for buckets that do not set one. */
  readonly durability: Durability
}

type Transfer = {
  readonly partition: number
  readonly since: number
  /** Whether the transfer is part of a move. Otherwise it is part of a resync. */
  readonly isMove: boolean
  cursor: TransferCursor | undefined
  isUnderWay: boolean
  /** Number of consecutive failures. */
  failures: number
  /** The replica that was asked for the latest chunk. */
  source: string | undefined
  readonly sourceFailures: SourceFailures
  /** Maximum number of transfers in a stream that begins with this one. See `#split`. */
  shareMax: number
  notBeforeMs: number
}

/** The transfers that fill one table. */
type Stream = {
  readonly ingest: ShardIngest
  /** The stream's transfers in ascending order of their partitions, which all belong to one shard. */
  readonly transfers: readonly Transfer[]
  /** Index of the transfer that is being fetched. */
  at: number
  /** The cursors that apply once the table is stored. */
  readonly reached: Map<Transfer, TransferCursor | undefined>
  /** The transfers for which a chunk did not arrive, or was not stored. */
  readonly failed: Set<Transfer>
  /** The failed transfers whose source replica was only temporarily unavailable. */
  readonly unavailable: Set<Transfer>
  readonly untilMs: number
}

/** A slow stream ends its table after this time. That bounds the work that a crash undoes. */
const streamMsMax = 5000
/** An ingest may wait for compactions. */
const ingestTimeoutMs = 30_000
const pauseMs = 500
/** After this number of consecutive failures, the exchange does the rest. */
const failuresMax = 12
/**
 * An unavailable replica counts as this share of a failure, so that a move outlasts short faults.
 * In a resync it counts in full: the replica refuses reads until its exchanges have run, and those
 * wait for the transfer.
 */
const unavailableWeight = 1 / 8
/** The threshold of `hasCopiedMuch`, unless the repair rate allows fewer bytes per second. */
const muchBytes = 8 * 1024 * 1024
const saveIntervalMs = 1000
const beginning: TransferCursor = { bucketId: 0, after: undefined }

export class Transfers {
  readonly #options: TransfersOptions
  readonly #call: ReplicaCall
  readonly #pacer: ChunkPacer
  readonly #transfers = new Map<number, Transfer>()
  /** Transfers that the previous process run saved, until this process run continues them. */
  readonly #stored: Map<number, StoredTransfer>
  /** The partitions that move or are planned to, on any node. */
  #unsettled: readonly PartitionState[] = []
  #bytesInEpoch = 0
  #streams = 0
  /**
   * Whether any stream has ended before its last partition, because its table was full or its time
   * was up. Until then, one stream takes all transfers: see `#choose`.
   */
  #hasMuchData = false
  #lastId = 0
  #isBeginning = false
  #isReady = false
  /** The result of `#findMissingCopy` when the latest stream began. */
  #isCopyMissing = false
  #lacksSpace = false
  #isChanged = false
  #isSaving = false
  #nextSaveMs = 0

  /** @throws CATALOG_CORRUPT, DISK_FAILED */
  constructor(options: TransfersOptions) {
    this.#options = options
    this.#call = { purpose: 'repair', timeoutMs: chunkTimeoutMs, throttle: options.budget.throttle('moves') }
    this.#pacer = new ChunkPacer(options.budget)
    this.#stored = new Map(readTransfers(options.catalog).map((each) => [each.partition, each]))
  }

  /** Adopts a new topology: starts to fill new partitions, and cancels obsolete transfers. */
  adopt(topology: Topology): void {
    const { self } = this.#options
    this.#bytesInEpoch = 0
    this.#unsettled = unsettledOf(topology)
    this.#pacer.retain((node) => topology.members.some(({ nodeId }) => nodeId === node))
    for (const [partition, state] of topology.partitions.entries()) {
      const { stage, since } = state
      if (this.#transfers.get(partition)?.since === since) continue
      if (this.#transfers.delete(partition)) this.#isChanged = true
      const stored = this.#stored.get(partition)
      const isMove = stage === 'streaming' && isMovingIn(state, [self])
      if (stored?.since === since) {
        this.#stored.delete(partition)
        this.#add(partition, since, isMove, stored.cursor)
      } else if (isMove) this.#add(partition, since, true, beginning)
    }
  }

  /**
   * Called when an exchange with `peer` finds that many keys differ. Returns true if a transfer
   * will bring them, so that the exchange can end. If this node is resyncing, the call starts that
   * transfer. If either node is new to the partition, its move starts the transfer.
   */
  takeOver(partition: number, state: PartitionState, peer: string): boolean {
    const { self, isOnResyncList } = this.#options
    // This node's transfer starts in `streaming`, the stage after `writeBothReadOld`. An exchange
    // in `streaming` runs after that transfer, so it must repair the remaining keys itself.
    const isOwnDue = state.stage === 'writeBothReadOld' && isMovingIn(state, [self])
    // Only a replica that is not resyncing may leave the keys to a move. A move waits for resyncs,
    // so a resync that waited for the move would deadlock.
    if (!isOnResyncList(partition)) return isOwnDue || isMovingIn(state, [peer])
    this.fill(partition, state.since)
    return this.isCopying(partition)
  }

  /**
   * Starts a transfer because an exchange found many keys missing. Does so at most once per stage
   * and resync. Exchanges resume afterwards.
   */
  fill(partition: number, since: number): void {
    if (this.#transfers.get(partition)?.since === since) return
    // Resyncs begin one by one. Round the start time up, so that several start together and share
    // their tables.
    const notBeforeMs = Math.ceil(this.#options.clock.monotonicMs() / pauseMs) * pauseMs
    this.#add(partition, since, false, beginning, notBeforeMs)
  }

  /**
   * Whether this node has copied enough in this epoch to explain why a wave of moves was slow
   * (cluster/topology/move-driver.ts).
   */
  get hasCopiedMuch(): boolean {
    return this.#bytesInEpoch > Math.min(muchBytes, this.#options.budget.bytesPerSecond)
  }

  /** Returns whether a transfer is filling the partition. Exchanges must wait for it. */
  isCopying(partition: number): boolean {
    const transfer = this.#transfers.get(partition)
    return transfer !== undefined && (transfer.cursor !== undefined || (transfer.isMove && this.#lacksSpace))
  }

  #add(partition: number, since: number, isMove: boolean, cursor: TransferCursor | undefined, notBeforeMs = 0): void {
    this.#transfers.set(partition, {
      partition,
      since,
      isMove,
      cursor,
      isUnderWay: false,
      failures: 0,
      source: undefined,
      sourceFailures: new Map(),
      shareMax: Limits.partitions,
      notBeforeMs,
    })
    this.#isChanged = true
  }

  /**
   * Call this every 20 to 100 ms. `isReady`: the shards know all partitions that this node holds in
   * the current epoch. No stream begins before that, because a shard refuses chunks of a partition
   * for which it has no dot set.
   */
  tick(isReady: boolean): void {
    const nowMs = this.#options.clock.monotonicMs()
    this.#isReady = isReady
    for (const { partition, isMove } of this.#transfers.values()) {
      // Remove the transfer of a resync that has ended, even if its stored cursor is not at the
      // end. Otherwise `fill` would find it after the next loss, and start no new transfer.
      if (isMove || this.#options.isOnResyncList(partition)) continue
      this.#transfers.delete(partition)
      this.#isChanged = true
    }
    const { space } = this.#options
    this.#lacksSpace = this.#transfers.values().some(({ isMove }) => isMove) && space.lacking !== undefined
    if (this.#lacksSpace) space.ranOut(this.#bytesInEpoch)
    this.#beginSome(nowMs)
    if (this.#isChanged && !this.#isSaving && nowMs >= this.#nextSaveMs) this.#save(nowMs)
  }

  #beginSome(nowMs: number): void {
    // A stream that ends synchronously calls this method again. The running loop then starts the
    // next stream, which avoids deep recursion.
    if (!this.#isReady || this.#isBeginning) return
    this.#isBeginning = true
    while (this.#streams < RepairLimits.ingestsMax) {
      const transfers = this.#choose(nowMs)
      if (transfers.length === 0) break
      for (const transfer of transfers) transfer.isUnderWay = true
      this.#streams++
      this.#isCopyMissing = this.#findMissingCopy()
      this.#fetch({
        ingest: new ShardIngest(this.#options.localShards, ++this.#lastId, ingestTimeoutMs),
        transfers,
        at: 0,
        reached: new Map(),
        failed: new Set(),
        unavailable: new Set(),
        untilMs: nowMs + streamMsMax,
      })
    }
    this.#isBeginning = false
  }

  /**
   * Returns the transfers for a new stream: neighbouring partitions of one shard. With much data,
   * it leaves an equal share to each other free stream. With little data, it takes all, because one
   * stream needs fewer requests and writes fewer tables.
   */
  #choose(nowMs: number): readonly Transfer[] {
    const isDue = ({ isUnderWay, isMove, notBeforeMs }: Transfer): boolean =>
      !isUnderWay && notBeforeMs <= nowMs && !(isMove && this.#lacksSpace)
    const open = [...this.#transfers.values().filter(({ cursor }) => cursor !== undefined)]
    const sharers = this.#hasMuchData ? RepairLimits.ingestsMax - this.#streams : 1
    const share = Math.ceil(open.filter(isDue).length / sharers)
    if (share === 0) return []
    open.sort((a, b) => a.partition - b.partition)
    const { count } = this.#options.shards
    const first = open.findIndex(isDue)
    const shard = shardOfPartition(open[first]!.partition, count)
    const isApart = ({ isUnderWay, partition }: Transfer): boolean =>
      isUnderWay || shardOfPartition(partition, count) !== shard
    // Moves and resyncs share no table, because only a resync may use the headroom.
    const { isMove, shareMax } = open[first]!
    const alike = upTo(open.slice(first), isApart).filter((each) => isDue(each) && each.isMove === isMove)
    return alike.slice(0, Math.min(share, shareMax))
  }

  /** Requests the next chunk of a stream. Stores its table if no chunk is left, or its time is up. */
  #fetch(stream: Stream): void {
    const { self, replicaMap, clock } = this.#options
    const { transfers, reached, failed } = stream
    for (; stream.at < transfers.length && clock.monotonicMs() < stream.untilMs; stream.at++) {
      const transfer = transfers[stream.at]!
      const { partition } = transfer
      const cursor = reached.get(transfer) ?? transfer.cursor!
      if (this.#transfers.get(partition) !== transfer || failed.has(transfer)) continue
      const bucket = this.#bucketFrom(cursor.bucketId)
      if (bucket === undefined) {
        reached.set(transfer, undefined)
        continue
      }
      const [from] = this.#bestSourcesOf(transfer)
      const after = bucket.id === cursor.bucketId ? cursor.after : undefined
      if (from !== undefined) return this.#request(stream, from, { bucketId: bucket.id, after })
      // If no other node serves the partition, this counts as a failure. If the other replicas are
      // down, the transfer waits, since an exchange could not continue either.
      const readers = replicaMap().readersOf(partition, 'everySite')
      if (readers.every((node) => node === self)) failed.add(transfer)
      else transfer.notBeforeMs = clock.monotonicMs() + pauseMs
    }
    this.#store(stream)
  }

  #request(stream: Stream, from: string, cursor: TransferCursor): void {
    const { replicas, clock, crc32 } = this.#options
    const { bucketId, after } = cursor
    const transfer = stream.transfers[stream.at]!
    const { keysMax, bytesMax, isLarge } = this.#pacer.nextSize(from)
    // The rest of a partition would often leave most of a large chunk empty.
    const mayShare = after === undefined || isLarge
    const transfers = [transfer, ...(mayShare ? this.#followersOf(stream, from, bucketId) : [])]
    for (const each of transfers) each.source = from
    const partitions = transfers.map(({ partition }) => partition)
    const size = { withValues: true, limit: keysMax, bytesMax }
    const request = { partitions, bucketId, prefix: noBytes, after, ...size, borrows: true }
    // The time of a chunk must not include its wait for the budget, or each pause would lengthen the next.
    let sentMs = clock.monotonicMs()
    const { admit, charge } = this.#call.throttle!
    const timed = (bytes: number, send: () => void): void =>
      admit(bytes, () => {
        sentMs = clock.monotonicMs()
        send()
      })
    replicas.of(from).page(request, { ...this.#call, throttle: { admit: timed, charge } }, (error, page) => {
      const tookMs = clock.monotonicMs() - sentMs
      this.#pacer.record(from, tookMs, page)
      const chunks =
        page && (page.covered > 1 || isProgress(after, page.end)) ? chunksOf(page, partitions, crc32) : undefined
      if (page === undefined || chunks === undefined) {
        failRequest(stream, from, error)
        return this.#fetch(stream)
      }
      const { entries, covered, end } = page
      for (const each of transfers.slice(0, covered))
        stream.reached.set(each, { bucketId: bucketId + 1, after: undefined })
      if (end !== undefined) stream.reached.set(transfers[covered - 1]!, { bucketId, after: copyOf(end) })
      this.#bytesInEpoch += entries.length
      if (page.isCongested) this.#pacer.yieldToClients(tookMs, this.#isCopyMissing)
      // A new topology may have cancelled some of the transfers while the request was in flight.
      const isWanted = ({ partition }: PageChunk): boolean => transfers.includes(this.#transfers.get(partition)!)
      this.#addChunks(stream, bucketId, chunks.filter(isWanted))
      if (!page.isCongested) this.#options.budget.discountChunk(entries.length)
    })
  }

  /**
   * Whether this node resyncs a partition, or any node rebuilds one. The other transfers must then
   * hurry too, because they share their budget and their waves with that work.
   */
  #findMissingCopy(): boolean {
    if (this.#transfers.values().some(({ isMove }) => !isMove)) return true
    const replicaMap = this.#options.replicaMap()
    const isAlive = (node: string): boolean => replicaMap.isAlive(node)
    return this.#unsettled.some((state) => isRebuild(state, isAlive, (node) => replicaMap.siteOf(node)))
  }

  /**
   * Returns the later transfers of a stream that can share the current request, because they are at
   * the beginning of the same bucket. A transfer that has failed shares no request, because a
   * damaged partition would make the others fail too.
   */
  #followersOf({ transfers, at, reached }: Stream, from: string, bucketId: number): Transfer[] {
    if (transfers[at]!.failures > 0) return []
    return transfers.slice(at + 1).filter((transfer) => {
      const { partition, failures } = transfer
      const cursor = reached.get(transfer) ?? transfer.cursor!
      const isThere = cursor.after === undefined && this.#bucketFrom(cursor.bucketId)?.id === bucketId
      const isCurrent = this.#transfers.get(partition) === transfer
      return isThere && failures === 0 && isCurrent && this.#bestSourcesOf(transfer).includes(from)
    })
  }

  /** Passes chunks to the shard, and continues the stream. */
  #addChunks(stream: Stream, bucketId: number, chunks: readonly PageChunk[]): void {
    let left = chunks.length
    let hasFailed = false
    if (left === 0) return this.#fetch(stream)
    for (const chunk of chunks) {
      stream.ingest.add(bucketId, chunk, (_failure, isFull) => {
        hasFailed ||= isFull === undefined
        if (--left > 0) return
        if (hasFailed) this.#abort(stream)
        else if (isFull) this.#store(stream)
        else this.#fetch(stream)
      })
    }
  }

  /** Returns the next bucket to fill. */
  #bucketFrom(id: number): ResolvedBucket | undefined {
    for (const bucket of this.#options.buckets()) if (bucket.id >= id) return bucket
    return undefined
  }

  #bestSourcesOf({ partition, sourceFailures }: Transfer): readonly string[] {
    return bestSources(this.#options.replicaMap(), this.#options.self, partition, sourceFailures)
  }

  #store(stream: Stream): void {
    this.#hasMuchData ||= stream.at < stream.transfers.length
    if (stream.ingest.isEmpty) return this.#end(stream)
    // A new table makes the shard reset its watchers. The flag spares them that in a move, because
    // no client reads these partitions here yet.
    const areMoves = stream.transfers.every(({ isMove }) => isMove)
    const flags = (areMoves ? IngestFlag.move : 0) | (this.#isCopyMissing ? IngestFlag.urgent : 0)
    stream.ingest.commit('ingest', Uint8Array.of(flags), (error) => {
      if (error === undefined) this.#merge(stream)
      else if (areMoves && ['DISK_FULL', 'STORE_FULL'].includes(error.code)) this.#waitForSpace(stream)
      else if (error.code === 'UNPROCESSABLE' && stream.reached.size > 1) this.#split(stream)
      else this.#abort(stream)
    })
  }

  /** Ends a stream whose table has no space, without counting a failure against its transfers. */
  #waitForSpace(stream: Stream): void {
    const { space, clock } = this.#options
    space.ranOut(this.#bytesInEpoch)
    for (const transfer of stream.transfers) transfer.notBeforeMs = clock.monotonicMs() + pauseMs
    stream.reached.clear()
    this.#abort(stream)
  }

  /**
   * Retries a stream in halves, because the shard refused its table for a damaged chunk, and does
   * not say which. After enough halvings, only the transfer of that chunk fails.
   */
  #split(stream: Stream): void {
    for (const transfer of stream.reached.keys()) transfer.shareMax = Math.ceil(stream.reached.size / 2)
    // With `reached` empty, `#abort` counts no failure against these transfers, most of which are
    // intact.
    stream.reached.clear()
    this.#abort(stream)
  }

  /**
   * Merges the keys that the shard left out of the table, one by one. This replica may already
   * have other versions of them, which the table would hide.
   */
  #merge(stream: Stream): void {
    const { replicas, bucketOf } = this.#options
    const merge = (entry: UnmergedEntry, done: Done): void => {
      const bucket = bucketOf(entry.bucketId)
      const partition = partitionOfKey(entry.key)
      const transfer = stream.transfers.find((each) => each.partition === partition)!
      // Skip keys of a bucket that was deleted meanwhile, and of a transfer whose merge has
      // failed, which fetches its chunks again anyway.
      if (bucket === undefined || !stream.reached.has(transfer)) return done(undefined)
      const durability = bucket.durability ?? this.#options.durability
      replicas.own.merge({ ...entry, durability }, this.#call, (error) => {
        if (error !== undefined) undo(stream, transfer)
        done(undefined)
      })
    }
    stream.ingest.drain(merge, (error) => (error === undefined ? this.#end(stream) : this.#abort(stream)))
  }

  /** Ends a stream whose data is not stored, or only in part. */
  #abort(stream: Stream): void {
    stream.ingest.discard()
    for (const transfer of stream.reached.keys()) undo(stream, transfer)
    this.#end(stream)
  }

  /** Advances the cursors. A transfer that failed chooses its source again after a pause. */
  #end({ transfers, at, reached, failed, unavailable }: Stream): void {
    const nowMs = this.#options.clock.monotonicMs()
    for (const [transfer, cursor] of reached) {
      transfer.cursor = cursor
      transfer.failures = 0
      // A partition that has filled a stream continues alone, so that all of it is appended to one
      // table (engine/storage/tables/growing-tables.ts).
      transfer.shareMax = at === 0 && reached.size === 1 && cursor?.after !== undefined ? 1 : Limits.partitions
    }
    for (const transfer of failed) {
      if (transfer.source !== undefined) countFailure(transfer.sourceFailures, transfer.source)
      transfer.notBeforeMs = nowMs + pauseMs
      transfer.failures += unavailable.has(transfer) ? unavailableWeight : 1
      if (transfer.failures >= failuresMax) transfer.cursor = undefined
    }
    for (const transfer of transfers) transfer.isUnderWay = false
    this.#isChanged ||= reached.size + failed.size > 0
    this.#streams--
    this.#beginSome(nowMs)
  }

  #save(nowMs: number): void {
    this.#isSaving = true
    this.#isChanged = false
    this.#nextSaveMs = nowMs + saveIntervalMs
    // If this commit is lost, the next process run fetches some chunks again.
    this.#options.catalog.commit([transfersEdit([...this.#transfers.values()])], () => {
      this.#isSaving = false
    })
  }
}

/** Records that `from` returned no usable chunk for the current transfer of a stream. */
function failRequest(stream: Stream, from: string, error: SunwiseError | undefined): void {
  const transfer = stream.transfers[stream.at]!
  // The source sent no response at all, as opposed to a refusal.
  const isSilent = error instanceof CallError && error.reason !== 'refused'
  const isUnavailable = isSilent || ['OVERLOADED', 'RESYNCING', 'TIMEOUT'].includes(error?.code ?? '')
  // That counts for the later transfers too, or each would wait for its own timeout.
  if (isSilent) for (const later of stream.transfers.slice(stream.at + 1)) countFailure(later.sourceFailures, from)
  if (isUnavailable && transfer.isMove) stream.unavailable.add(transfer)
  stream.failed.add(transfer)
}

/** Makes a transfer fetch its chunks of this stream again. */
function undo({ reached, failed }: Stream, transfer: Transfer): void {
  reached.delete(transfer)
  failed.add(transfer)
}

/** Whether a chunk advances the cursor. A chunk that ends where it began would be requested forever. */
function isProgress(after: Uint8Array | undefined, end: Uint8Array | undefined): boolean {
  return after === undefined || end === undefined || compareKeys(end, after) > 0
}
