/**
 * Drives the state machines of this node's replicas (partition-replica.ts). It passes topologies
 * and the shards' responses to them, and sends the commands that they need to the shards, in
 * groups. A partition is **tracked** once its shard keeps a dot set for it, and **touched** if it
 * may have data here. Routine exchanges skip untouched partitions.
 *
 * The node has **settled** in an epoch once its shards keep all dot sets of that epoch, and all
 * earlier requests to them have ended. Only then does it report the epoch to the driver of the
 * moves. Otherwise a move could compare a partition while a write of the previous epoch is still on
 * its way to the shard, and the new replica would miss that write.
 *
 * The class has no thread: `adopt` and `tick` drive it.
 */
import type { MoveProgress } from '../../cluster/topology/moves.ts'
import type { Topology } from '../../cluster/topology/topology.ts'
import { Limits } from '../../config.ts'
import { CompareVerb, ResyncAction, Trace } from '../../engine/shard/command.ts'
import type { LocalShards } from '../replica/local-shards.ts'
import type { ComparedPartitions } from './anti-entropy.ts'
import { PartitionReplica, type ReplicaInputs, type WantedPartition } from './partition-replica.ts'
import type { ResyncList } from './resync-list.ts'

export type ReplicaManagerOptions = Pick<ReplicaInputs, 'self' | 'isAlive' | 'exchangedIn'> & {
  readonly localShards: Pick<
    LocalShards,
    | 'track'
    | 'drop'
    | 'underWay'
    | 'compare'
    | 'neighboursOf'
    | 'isTouched'
    | 'touch'
    | 'isResyncing'
    | 'isDamaged'
    | 'hasLosses'
  >
  readonly resyncList: ResyncList
  /** Called when a partition that lost data should be compared first. */
  readonly repairFirst: (partition: number) => void
  /** Whether the partition is being compared with a peer. */
  readonly isCompared: (partition: number) => boolean
  /** Whether the whole partition is being copied to this node. It is compared afterwards. */
  readonly isCopying: (partition: number) => boolean
  /** Called when a partition's data is dropped, so that earlier comparisons no longer count. */
  readonly forget: (partition: number) => void
}

const responseTimeoutMs = 1000
/** Maximum number of resyncs that begin per tick. */
const resyncsPerTick = 2
/** A node that knows of no other holder of a partition trusts that only after this many ticks. */
const ticksAlone = 400
/** Partitions checked per tick, for lost data and for data of earlier process runs. */
const checksPerTick = 64

export class ReplicaManager implements ComparedPartitions {
  readonly #options: ReplicaManagerOptions
  readonly #replicas: readonly PartitionReplica[]
  #topology: Topology | undefined
  /** Subsets of the replicas, so that a tick need not visit all of them: see `#select`. */
  #untracked: readonly PartitionReplica[] = []
  #moving: readonly PartitionReplica[] = []
  /** Requests to the shards from before the last `adopt` that have not ended. */
  #before: ReadonlySet<number> = new Set()
  /** Whether a command of each kind is waiting for the shards' response. */
  #isTracking = false
  #isDropping = false
  #isScanning = false
  /** The partitions for which `#sendRequest` is waiting for a response. */
  readonly #requested = new Set<number>()
  /** The next partition to check for data after a start. */
  #nextToScan = 0
  /** Position in `held` of the next replica to check for a resync. */
  #nextResync = 0
  #ticks = 0

  /** The replicas that this node shares with other nodes. */
  held: readonly PartitionReplica[] = []
  /** The replicas that this node no longer holds and has not dropped yet. */
  leftOver: readonly PartitionReplica[] = []
  /** The latest epoch in which this node has settled. 0: none. */
  epoch = 0

  constructor(options: ReplicaManagerOptions) {
    this.#options = options
    const inputs: ReplicaInputs = {
      ...options,
      isOnResyncList: (partition) => options.resyncList.has(partition),
      isResyncing: (partition) => options.localShards.isResyncing(partition),
    }
    this.#replicas = Array.from({ length: Limits.partitions }, (_, index) => new PartitionReplica(index, inputs))
  }

  /** Switches to another epoch. Everything after this call belongs to the new epoch. */
  adopt(topology: Topology): void {
    const { localShards } = this.#options
    this.#topology = topology
    for (const [partition, assignment] of topology.partitions.entries()) {
      const each = this.replicaOf(partition)
      const wasAlone = each.isAlone
      each.adopt(assignment, topology)
      // Any thread may have written to a partition that this node held alone. So it must count as
      // having data, or routine exchanges would skip it.
      if (each.initialDotSet === 'all' || (wasAlone && each.initialDotSet !== undefined)) localShards.touch(partition)
    }
    this.held = this.#replicas.filter(({ others }) => others.length > 0)
    this.#select()
    this.#before = localShards.underWay()
    this.#track()
  }

  #select(): void {
    this.#untracked = this.#replicas.filter(({ initialDotSet }) => initialDotSet !== undefined)
    this.#moving = this.held.filter(({ wanted }) => wanted !== undefined)
    this.leftOver = this.#replicas.filter((each) => !each.isHeld && each.state !== 'empty')
  }

  /** Tells the shards again which partitions have replicas elsewhere, for example after they restart. */
  retrack(): void {
    if (this.#topology === undefined) return
    for (const each of this.#replicas) each.invalidateDotSet()
    this.adopt(this.#topology)
  }

  replicaOf(partition: number): PartitionReplica {
    return this.#replicas[partition]!
  }

  /** Whether a partition lost its data here and its shard does not know this yet. */
  isResyncPending(partition: number): boolean {
    return this.replicaOf(partition).initialDotSet === 'resync'
  }

  othersOf(partition: number): readonly string[] {
    return this.replicaOf(partition).others
  }

  /** Returns all nodes that hold a partition. Empty if this node is not among them. */
  holdersOf(partition: number): readonly string[] {
    const { isHeld, others } = this.replicaOf(partition)
    return isHeld ? [this.#options.self, ...others] : []
  }

  isTouched(partition: number): boolean {
    return this.#options.localShards.isTouched(partition)
  }

  isBusy(partition: number): boolean {
    return this.#options.isCopying(partition) || this.#options.localShards.isDamaged(partition)
  }

  get wanted(): readonly WantedPartition[] {
    return [...this.#moving, ...this.leftOver]
      .filter(({ partition, wanted }) => wanted !== undefined && !this.isBusy(partition))
      .map(({ wanted }) => wanted!)
  }

  /**
   * An epoch by which this node has handed over all partitions that it no longer holds, or 0. Until
   * the scan after a start has ended, `leftOver` may lack some.
   */
  get handedOverEpoch(): number {
    return this.hasScanned && this.leftOver.length === 0 ? this.epoch : 0
  }

  /** Whether all partitions were checked for data since the start. */
  get hasScanned(): boolean {
    return !this.#isScanning && this.#nextToScan >= Limits.partitions
  }

  /** Whether ticks have nothing to do but look for new damage. */
  get isAtRest(): boolean {
    const left = this.#untracked.length + this.#moving.length + this.leftOver.length
    if (left > 0 || !this.hasScanned || this.epoch !== this.#topology?.epoch) return false
    // A node that joined with no files lists all partitions for a resync. Those that it does not
    // hold stay on the list, and must not keep it busy forever.
    return !this.#options.resyncList.all.values().some((partition) => this.replicaOf(partition).isHeld)
  }

  get progress(): Pick<MoveProgress, 'epoch' | 'isDone'> {
    const { epoch } = this
    return { epoch, isDone: epoch === this.#topology?.epoch && this.#moving.every((each) => each.hasExchanged) }
  }

  /** Call this every 20 to 100 ms. */
  tick(): void {
    if (this.#topology === undefined) return
    this.#ticks++
    this.#track()
    if (this.#before.size > 0) {
      const now = this.#options.localShards.underWay()
      this.#before = new Set([...this.#before].filter((request) => now.has(request)))
    }
    const { localShards, resyncList } = this.#options
    // Without a loss, the two scans below would find nothing.
    const mayHaveLosses = this.#untracked.length > 0 || localShards.hasLosses || resyncList.all.size > 0
    // Until a shard has its dot sets, it responds as if no other node held its partitions.
    if (this.#untracked.length === 0) {
      if (this.#before.size === 0) this.epoch = this.#topology.epoch
      this.#scan()
      if (mayHaveLosses) this.#checkNext()
      this.#pruneResyncList()
    }
    if (mayHaveLosses) this.#resyncNext()
    this.#drop()
  }

  /** Makes the shards keep dot sets for new partitions. Retries later if the log has no space. */
  #track(): void {
    if (this.#isTracking || this.#untracked.length === 0) return
    const { initialDotSet } = this.#untracked[0]!
    // One command starts all its dot sets in the same way. The other kinds follow in later ticks.
    const group = this.#untracked.filter((each) => each.initialDotSet === initialDotSet)
    const done = (error: Error | undefined): void => {
      this.#isTracking = false
      if (error !== undefined) return
      for (const each of group) each.recordDotSet(initialDotSet)
      this.#select()
    }
    this.#isTracking = true
    const areEmpty = initialDotSet !== 'all'
    this.#options.localShards.track(numbersOf(group), areEmpty, responseTimeoutMs, done, initialDotSet === 'resync')
  }

  /** After a start, finds the partitions that have data here, including those no longer held. */
  #scan(): void {
    const { localShards } = this.#options
    if (this.#isScanning || this.hasScanned) return
    const first = this.#nextToScan
    const neighbours = localShards.neighboursOf(first, checksPerTick)
    const requested = neighbours.filter((partition) => !localShards.isTouched(partition))
    this.#nextToScan = first + neighbours.length
    if (requested.length === 0) return
    this.#isScanning = true
    const [from] = requested
    const count = requested.at(-1)! - from! + 1
    localShards.compare(CompareVerb.trace, from!, Uint8Array.of(count), responseTimeoutMs, (_error, traces) => {
      this.#isScanning = false
      if (traces === undefined) {
        this.#nextToScan = first
        return
      }
      for (const partition of requested) this.#recordTrace(this.replicaOf(partition), traces[partition - from!]!)
      this.#select()
    })
  }

  #recordTrace(each: PartitionReplica, trace: number): void {
    const { localShards, repairFirst } = this.#options
    const { partition, isHeld } = each
    // `alone`: the shard has no dot set, which would show whether there were writes. So a held
    // partition counts as having data. `untouched`: the dot set shows that there were none.
    if (trace === Trace.alone) return isHeld ? localShards.touch(partition) : undefined
    if (trace === Trace.untouched) return
    if (isHeld && each.isResyncing) repairFirst(partition)
    localShards.touch(partition)
    // If the partition is no longer held, this starts its hand-over.
    each.recordDotSet()
  }

  /**
   * Starts the exchanges of resyncing replicas round-robin, even if no request needs them. This is
   * urgent: the next node to fail may hold the last copy of a write.
   */
  #resyncNext(): void {
    let begun = 0
    const checks = Math.min(checksPerTick, this.held.length)
    for (let passed = 0; passed < checks && begun < resyncsPerTick; passed++) {
      const each = this.held[this.#nextResync++ % this.held.length]!
      if (!each.isResyncing) continue
      this.#options.repairFirst(each.partition)
      begun++
    }
  }

  /** Checks the next replicas for damage, and for losses that no other node can restore. */
  #checkNext(): void {
    const { localShards, resyncList } = this.#options
    // A node that started from old files may wrongly believe that it is the only holder. If it
    // removed the partition from the resync list now, it would never get the lost data back. After
    // `ticksAlone` ticks, it would have learned of the other members.
    const isSurelyAlone = this.#ticks > ticksAlone
    const first = (this.#ticks * checksPerTick) % Limits.partitions
    for (let partition = first; partition < first + checksPerTick; partition++) {
      const each = this.replicaOf(partition)
      // The third branch is for partitions that this node does not hold. It waits for the scan,
      // which may still find data of them to hand over.
      if (localShards.isDamaged(partition) && each.maySalvage) {
        // The salvage, a compaction that removes the damaged blocks, erases all signs of the
        // damage, so it starts only once the catalog lists the partition. Otherwise a restart would
        // forget the loss, and serve the lost keys as deleted.
        if (resyncList.add(partition))
          this.#sendRequest(partition, each.mayDiscard ? ResyncAction.discard : ResyncAction.salvage, false)
      } else if (each.isAlone) {
        // No exchange can complete this resync, so the replica would refuse reads forever. The
        // resync ends at once, but the partition stays listed until `isSurelyAlone`.
        if (each.isResyncingWithoutSource || (isSurelyAlone && resyncList.has(partition)))
          this.#sendRequest(partition, ResyncAction.end, isSurelyAlone)
      } else if (each.isResyncingWithoutSource && this.hasScanned) this.#sendRequest(partition, ResyncAction.end, false)
    }
  }

  /** Removes partitions from the resync list when their data is back, or when a move fills them. */
  #pruneResyncList(): void {
    for (const partition of this.#options.resyncList.all) {
      if (this.#requested.size >= checksPerTick) return
      const each = this.replicaOf(partition)
      if (each.isTracked && !each.isResyncing && !this.isBusy(partition))
        this.#sendRequest(partition, ResyncAction.none, true)
    }
  }

  /**
   * Has the shard take a `ResyncAction`, and asks whether the partition is complete. If it is and
   * `mayForget` is set, the partition leaves the resync list. Only one request per partition is in
   * flight, so that a stale response cannot clear a newer loss. Nor does a response count while a
   * resync is pending, because the shard does not know of that loss yet.
   */
  #sendRequest(partition: number, action: number, mayForget: boolean): void {
    const { resyncList, localShards } = this.#options
    if (this.#requested.has(partition)) return
    this.#requested.add(partition)
    const payload = Uint8Array.of(action)
    localShards.compare(CompareVerb.isComplete, partition, payload, responseTimeoutMs, (_error, isComplete) => {
      this.#requested.delete(partition)
      if (mayForget && isComplete?.[0] === 1 && !this.isResyncPending(partition)) resyncList.delete(partition)
    })
  }

  /** Drops data that was handed over. Repeats each group until its drop is on stable storage. */
  #drop(): void {
    if (this.#isDropping || this.leftOver.length === 0) return
    const { localShards, resyncList, isCompared, forget } = this.#options
    const gone = this.leftOver.filter(({ state }) => state === 'gone')
    // Start no new group while one is unfinished. A drop succeeds only once all its partitions are
    // on stable storage, so a group that grew with each attempt would fail each time.
    for (const each of gone.length === 0 ? this.leftOver : []) {
      // A running exchange would treat the missing data as deleted.
      if (isCompared(each.partition) || !each.finishHandoff()) continue
      forget(each.partition)
      gone.push(each)
    }
    if (gone.length === 0) return
    this.#isDropping = true
    localShards.drop(numbersOf(gone), responseTimeoutMs, (error) => {
      this.#isDropping = false
      if (error !== undefined) return
      for (const each of gone) {
        // A partition that was assigned to this node again meanwhile is not `gone`. It stays listed
        // until `#pruneResyncList` finds it complete.
        if (each.state === 'gone') resyncList.delete(each.partition)
        each.onDropped()
      }
      this.#select()
    })
  }
}

function numbersOf(replicas: readonly PartitionReplica[]): number[] {
  return replicas.map(({ partition }) => partition)
}
