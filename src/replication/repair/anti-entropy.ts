/**
 * Anti-entropy. Compares each partition of this node with every other replica in turn and repairs
 * the differences. Their cause does not matter: lost messages, hints or disks, or writes that
 * reached only some replicas.
 *
 *   this node                             peer
 *     both merge what either knows to be on all replicas (versions/stability.ts)
 *     root, then what differs below   ->  child hashes (versions/hash-tree.ts), and dot set
 *     leaves that differ              ->  their keys, each with the digest of its dots
 *     for each differing key: merge the peer's versions here under that dot set, send the result
 *     at the end: join the peer's dot set, as it was before its tree was read
 *
 * Traffic grows with the difference, not with the data. An exchange repairs all that it finds,
 * unless a transfer will bring it. The last step lets a dot set cover dots that never arrive: they
 * were replaced before they were sent, or their messages were lost and their keys repaired. The
 * step is skipped if anything was left out.
 *
 * A resyncing replica (partition-replica.ts) is compared with all other replicas at once. It may
 * lack acknowledged writes, so an exchange with it proves nothing to a healthy peer: no move counts
 * it, and no dirty flag is cleared.
 *
 * If the peer restarts or loses data, the exchange ends, because the peer's dot set is no longer
 * valid. If this node loses data, the dot set is not joined.
 *
 * Dirty pairs (repair-tracker.ts) and those that a move waits for start at once. Several run
 * concurrently, since each mostly waits for threads and peers. The other pairs get routine
 * exchanges: round-robin, one at a time, with pauses. An idle node runs a group of them together and
 * then pauses once for each, so that its threads wake less often. A node runs at most one exchange
 * per partition. Otherwise keys that one repairs while the other reads the tree would look like
 * differences. If this node may have lost data, all its exchanges end.
 *
 * Everything sent waits for the repair budget. The class has no thread: `tick` drives it.
 */
import { ByteWriter } from '../../base/bytes.ts'
import type { Durability } from '../../config.ts'
import type { Clock } from '../../env.ts'
import { CompareVerb } from '../../shard/command.ts'
import { ActorRegistry } from '../../versions/actor-registry.ts'
import type { LocalShards } from '../replica/local-shards.ts'
import type { Replicas } from '../replica/replicas.ts'
import type { Routing } from '../replica/routing.ts'
import type { ResolvedBucket } from '../requests.ts'
import { type Direction, type ExchangeOptions, ReplicaExchange, responseTimeoutMs } from './exchange.ts'
import { ExchangeBackoff } from './exchange-backoff.ts'
import type { PartitionReplica, WantedPartition } from './partition-replica.ts'
import type { RepairBudget } from './repair-budget.ts'
import type { DirtyPair as Pair, RepairTracker } from './repair-tracker.ts'
import { RepairWindow } from './repair-window.ts'

export type AntiEntropyOptions = {
  readonly self: string
  readonly clock: Clock
  readonly localShards: Pick<LocalShards, 'compare'>
  readonly routing: () => Routing
  readonly partitions: ComparedPartitions
  readonly tracker: RepairTracker
  readonly budget: RepairBudget
  readonly bucketOf: (id: number) => ResolvedBucket | undefined
  /** Whether a bucket with this id existed and was deleted. */
  readonly isRetiredBucket: (id: number) => boolean
  readonly replicas: Pick<Replicas, 'of' | 'own'>
  readonly durability: Durability
  /** Pause between two routine exchanges, in milliseconds. */
  readonly pauseMs: number
  /** Returns how many routine exchanges may run before the next pause. Default: 1. */
  readonly groupSize?: () => number
  readonly leaveToTransfer: ExchangeOptions['leaveToTransfer']
}

/** A partition that this node holds, and the other nodes that hold it. */
export type ComparedPartition = { readonly partition: number; readonly others: readonly string[] }

/** The partitions to compare (replica-manager.ts). */
export type ComparedPartitions = {
  /** All partitions that this node shares with others. */
  readonly held: readonly ComparedPartition[]
  /** Partitions that a move or a hand-over waits for. */
  readonly wanted: readonly WantedPartition[]
  /** Requests from before this epoch have ended here, so new exchanges see their effects. */
  readonly epoch: number
  /** Whether the partition may have data here. */
  isTouched(partition: number): boolean
  /** Whether exchanges must wait for a transfer (transfers.ts), or for the removal of damage. */
  isBusy(partition: number): boolean
  /** The other nodes that hold a partition. Empty if this node does not hold it. */
  othersOf(partition: number): readonly string[]
  replicaOf(partition: number): PartitionReplica
}

/** Enough concurrent exchanges to hide the waiting times of each. */
const exchangesMax = 16
/** One in this many exchanges is a routine one, however many pairs are dirty or wanted. */
const routineEvery = 8
/** Retry delays for dirty and wanted pairs: after none could begin, and after one failed. */
const urgentPauseMs = 100
const failedPauseMs = 1000
/**
 * The pause after a group of routine exchanges is at least this share of the pause after a full
 * group, so that a node with little data sleeps too.
 */
const groupShareMin = 0.25
/**
 * Maximum exchanges that close gaps in dot sets, per routine exchange. Purging waits for these
 * exchanges, but no client request does.
 */
const gapsPerRoutine = 4

export class AntiEntropy {
  readonly #options: AntiEntropyOptions
  /** Options of each exchange. Those with other sites have a window of their own. */
  readonly #common: ExchangeOptions
  readonly #toOtherSites: ExchangeOptions
  /** Running exchanges by partition. */
  readonly #underWay = new Map<number, ReplicaExchange>()
  readonly #backoff = new ExchangeBackoff()
  #isBeginning = false
  /** When the next group of routine exchanges begins. Infinite while one is running. */
  #nextMs: number
  /** The running group: its pairs that have not begun, its running exchanges, the pause after it. */
  readonly #group = { waiting: [] as Pair[], running: 0, pauseMs: 0 }
  #nextUrgentMs = 0
  /** Round-robin position: index of the held partition, and of the peer among its other nodes. */
  #heldAt = 0
  #otherAt = 0
  #begun = 0
  /** Position among the wanted partitions. */
  #wantedAt = 0
  /** Pairs whose dot sets have a gap, the oldest first. At most one entry for each pair. */
  readonly #gaps = new Map<string, Pair>()
  /**
   * Counters of exchanges that ended, that left something out and that found differences, and of
   * repaired keys.
   */
  ended = 0
  partial = 0
  differing = 0
  keysRepaired = 0

  constructor(options: AntiEntropyOptions) {
    this.#options = options
    this.#common = {
      ...options,
      actors: new ActorRegistry(),
      underWay: { keys: 0 },
      window: new RepairWindow(),
      resyncing: (exchange) => this.#beginResync(exchange),
      ended: (exchange) => this.#ended(exchange),
    }
    this.#toOtherSites = { ...this.#common, isToOtherSite: true, underWay: { keys: 0 }, window: new RepairWindow(true) }
    // Wait at first: a starting node has more urgent work, as do peers that start with it.
    this.#nextMs = options.clock.monotonicMs() + options.pauseMs
    this.#nextUrgentMs = options.clock.monotonicMs() + Math.min(options.pauseMs, failedPauseMs)
  }

  /** Whether no exchange is running. */
  get isIdle(): boolean {
    return this.#underWay.size === 0
  }

  /** Returns the peer that a partition is being compared with. */
  comparedWith(partition: number): string | undefined {
    return this.#underWay.get(partition)?.peer
  }

  tick(): void {
    this.#beginSome(this.#options.clock.monotonicMs())
  }

  /** Compares a pair before its turn, because this node's dot set has a gap that the peer's has not. */
  closeGap(partition: number, peer: string): void {
    this.#gaps.set(`${partition} ${peer}`, { partition, peer })
  }

  get #groupSize(): number {
    return this.#options.groupSize?.() ?? 1
  }

  #pauseMsAfter(count: number): number {
    return this.#options.pauseMs * Math.max(count, Math.ceil(this.#groupSize * groupShareMin))
  }

  #beginSome(nowMs: number): void {
    // An exchange that ends at once calls this again. The flag turns that recursion into a loop.
    if (this.#isBeginning) return
    this.#isBeginning = true
    while (this.#underWay.size < exchangesMax) if (!this.#beginNext(nowMs)) break
    this.#isBeginning = false
  }

  /**
   * Begins one exchange. Alternates between dirty and wanted pairs. Begins a routine exchange if
   * there are none, and once every `routineEvery` exchanges. Returns false if none can begin now.
   */
  #beginNext(nowMs: number): boolean {
    const isDue = nowMs >= this.#nextMs || this.#group.waiting.length > 0
    if (isDue && this.#begun % routineEvery === 0 && this.#beginRoutine()) return true
    if (nowMs >= this.#nextUrgentMs) {
      const isDirtyFirst = this.#begun % 2 === 0
      if (isDirtyFirst ? this.#beginDirty() || this.#beginWanted() : this.#beginWanted() || this.#beginDirty())
        return true
      this.#nextUrgentMs = nowMs + urgentPauseMs
    }
    if (!isDue) return false
    if (this.#beginRoutine()) return true
    if (this.#group.running === 0) this.#nextMs = nowMs + this.#group.pauseMs
    return false
  }

  /** Begins the next exchange of the group, or of a new one. Returns false if none can begin. */
  #beginRoutine(): boolean {
    const { partitions, routing } = this.#options
    const group = this.#group
    if (group.waiting.length === 0) this.#chooseGroup()
    // Drop the pairs that cannot begin now, unless they only wait for another exchange of this
    // group. The dropped pairs get their turn in the next round.
    group.waiting = group.waiting.filter(
      ({ partition, peer }) =>
        this.#underWay.get(partition)?.isUrgent !== true &&
        partitions.othersOf(partition).includes(peer) &&
        !partitions.isBusy(partition) &&
        routing().isAlive(peer),
    )
    const index = group.waiting.findIndex(({ partition }) => !this.#underWay.has(partition))
    if (index < 0) return false
    const { partition, peer } = group.waiting.splice(index, 1)[0]!
    this.#begin(partition, peer, false)
    return true
  }

  /** Chooses the next pairs in turn, each at most once, and adds pairs that have a gap. */
  #chooseGroup(): void {
    const { waiting } = this.#group
    const size = this.#groupSize
    while (waiting.length < size) {
      const next = this.#nextPair()
      if (next === undefined || (next.partition === waiting[0]?.partition && next.peer === waiting[0].peer)) break
      waiting.push(next)
    }
    this.#group.pauseMs = this.#pauseMsAfter(waiting.length)
    for (const [name, pair] of this.#gaps.entries().take(gapsPerRoutine * size)) {
      this.#gaps.delete(name)
      waiting.push(pair)
    }
  }

  #nextPair(): Pair | undefined {
    const { partitions, routing } = this.#options
    const { held } = partitions
    for (let passed = 0; passed <= held.length; ) {
      const next = held[this.#heldAt]
      const peer = next?.others[this.#otherAt]
      const isDue = next !== undefined && partitions.isTouched(next.partition) && !partitions.isBusy(next.partition)
      if (!isDue || peer === undefined) {
        this.#heldAt = next === undefined ? 0 : this.#heldAt + 1
        this.#otherAt = 0
        passed++
        continue
      }
      this.#otherAt++
      if (this.#underWay.has(next.partition) || !routing().isAlive(peer)) continue
      return { partition: next.partition, peer }
    }
    return undefined
  }

  /** Begins an exchange for a dirty pair. Returns false if none can begin. */
  #beginDirty(): boolean {
    const { tracker, partitions } = this.#options
    let left = tracker.dirtyCount
    for (const pair of tracker.dirtyPairs) {
      if (left-- === 0) break
      const { partition, peer } = pair
      // The pair keeps its place in the queue. Otherwise other pairs of the partition might always
      // come first.
      if (this.#underWay.has(partition)) continue
      const isHeld = partitions.othersOf(partition).includes(peer)
      // A peer that no longer holds the partition hands over its data, which includes a comparison.
      tracker.postpone(pair, isHeld)
      if (!isHeld || partitions.isBusy(partition) || !this.#mayTry(partition, peer)) continue
      this.#begin(partition, peer, true)
      return true
    }
    return false
  }

  /** Begins an exchange that a move or a hand-over waits for. Returns false if none can begin. */
  #beginWanted(): boolean {
    const { partitions } = this.#options
    const { wanted } = partitions
    for (let tries = 0; tries < wanted.length; tries++) {
      const next = wanted[this.#wantedAt++ % wanted.length]!
      // The exchange would not count before this node has settled in that epoch.
      if (this.#underWay.has(next.partition) || partitions.epoch < next.since) continue
      const peer = this.#peerFor(next)
      if (peer === undefined) continue
      this.#begin(next.partition, peer, true, next.isHandingOver ? 'push' : 'pull')
      return true
    }
    return false
  }

  /** Returns a live peer that the partition must still be compared with. */
  #peerFor({ partition, work, since, isHandingOver }: WantedPartition): string | undefined {
    const { tracker } = this.#options
    const isCompared = (peer: string): boolean => tracker.exchangedIn(partition, peer, isHandingOver) >= since
    const left = work
      .filter(({ others, needed }) => others.filter(isCompared).length < needed)
      .flatMap(({ others }) => others.filter((peer) => !isCompared(peer)))
    const alive = left.filter((peer) => this.#mayTry(partition, peer))
    // Vary the choice, because exchanges with the first peer may keep failing.
    return alive.length > 0 ? alive[this.#begun % alive.length] : undefined
  }

  #mayTry(partition: number, peer: string): boolean {
    const { routing, clock } = this.#options
    return routing().isAlive(peer) && !this.#backoff.isWaiting(partition, peer, clock.monotonicMs())
  }

  #begin(partition: number, peer: string, isUrgent: boolean, wanted?: Direction): void {
    this.#begun++
    const begun = this.#options.tracker.begin(partition, peer, this.#options.partitions.epoch)
    const routing = this.#options.routing()
    const isNear = routing.siteOf(peer) === routing.siteOf(this.#options.self)
    const exchange = new ReplicaExchange(begun, isUrgent, isNear ? this.#common : this.#toOtherSites, wanted)
    this.#underWay.set(partition, exchange)
    if (!isUrgent) {
      this.#group.running++
      this.#nextMs = Number.POSITIVE_INFINITY
    }
    exchange.begin()
  }

  /**
   * Compares a partition that lost data with each replica that it has not resynced from yet. Called
   * when a request needs the partition. Checks the current replicas, because they may have changed,
   * and nothing else compares a partition without keys.
   */
  repairFirst(partition: number): void {
    const { tracker, partitions } = this.#options
    if (this.#endResync(partition)) return
    for (const other of partitions.othersOf(partition)) {
      if (this.comparedWith(partition) === other || partitions.replicaOf(partition).hasResyncedFrom(other)) continue
      if (tracker.statusOf(partition, other).state !== 'dirty') tracker.markDirty(partition, other)
    }
  }

  /** Marks all other replicas dirty, so that they restore the lost data. */
  #beginResync({ partition, peer, generation }: ReplicaExchange): void {
    if (!this.#options.partitions.replicaOf(partition).beginResync(generation)) return
    for (const other of this.#options.partitions.othersOf(partition)) {
      if (other !== peer) this.#options.tracker.markDirty(partition, other)
    }
  }

  #recordSource({ begun, partition, peer, generation, isPeerResyncing }: ReplicaExchange): void {
    if (generation === 0) return
    const source = { epoch: begun.epoch, isWhole: !isPeerResyncing }
    this.#options.partitions.replicaOf(partition).recordSource(generation, peer, source)
    this.#endResync(partition)
  }

  /** Tells the shard to end the resync if it is complete. Returns whether it is. */
  #endResync(partition: number): boolean {
    const own = this.#options.partitions.replicaOf(partition)
    const generation = own.completedResync
    if (generation === undefined) return false
    const writer = new ByteWriter(4)
    writer.u32(generation)
    // If the shard does not receive this, the next exchange restarts the resync.
    this.#options.localShards.compare(CompareVerb.resync, partition, writer.toBytes(), responseTimeoutMs, () =>
      own.endResync(generation),
    )
    return true
  }

  /** Ends all exchanges and discards their findings, because this node may have lost data. */
  cut(): void {
    for (const exchange of [...this.#underWay.values()]) exchange.cut()
  }

  #ended(exchange: ReplicaExchange): void {
    const { tracker, clock } = this.#options
    const { begun, partition, peer, isUrgent, isPartial, isPeerResyncing, isCut, generation, repaired } = exchange
    const { lacksHere, lacksThere } = exchange
    const nowMs = clock.monotonicMs()
    if (!lacksHere) this.#recordSource(exchange)
    this.#underWay.delete(partition)
    if (!isUrgent && --this.#group.running === 0) this.#nextMs = nowMs + this.#group.pauseMs
    this.ended++
    this.keysRepaired += repaired
    if (exchange.isDiffering) this.differing++
    if (!isPartial && !isPeerResyncing) {
      tracker.equal(begun)
      this.#gaps.delete(`${partition} ${peer}`)
      this.#backoff.succeeded(peer)
      // The partition is free for its next peer.
      if (isUrgent) this.#nextUrgentMs = nowMs
      // Do not wait for the next tick: moves and recoveries may need thousands of exchanges.
      return this.#beginSome(nowMs)
    }
    this.partial++
    if (lacksHere !== lacksThere && !isPeerResyncing) {
      tracker.oneWay(begun, lacksHere)
      // This direction may be all that a move waits for.
      if (exchange.hasSucceeded) return this.#beginSome(nowMs)
    }
    // An exchange that stopped early but repaired some keys continues without a backoff. The next
    // one gets further, because those keys no longer differ.
    const continues = isCut && repaired > 0
    if (continues || (isPartial && generation > 0)) tracker.markDirty(partition, peer)
    if (!continues) this.#backoff.failed(partition, peer, nowMs, isPartial ? failedPauseMs : urgentPauseMs)
  }
}
