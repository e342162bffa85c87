/**
 * Anti-entropy. Compares each partition of this node with every other replica in turn and repairs
 * the differences. Their cause does not matter: lost messages, hints or disks, or writes that
 * reached only some replicas.
 *
 *   this node                             peer
 *     many partitions at once         ->  root and dot set of each (root-comparison.ts)
 *     nodes that differ               ->  hashes of their children (tree-search.ts)
 *     leaves that differ twice        ->  their keys, each with the digest of its dots
 *     for each differing key: merge the peer's versions here under that dot set, send the result
 *     at the end: join the peer's dot set, as it was when its root was read
 *
 * With each request, both sides also merge what either knows to be on all replicas
 * (model/versions/stability.ts). A tree leaves out the deletes among those writes, so the trees of
 * equal replicas would differ if one side knew more.
 *
 * Traffic grows with the difference, not with the data. An exchange repairs all that it finds,
 * unless a transfer will bring it. The last step lets this node's dot set cover dots that never
 * arrive: they were replaced before they were sent, or their messages were lost and their keys
 * repaired. The step is skipped if this node may still lack a key, because a write that the dot set
 * covers and the data lacks counts as deleted.
 *
 * A resyncing replica (partition-replica.ts) is compared with all other replicas at once. It may
 * lack acknowledged writes, so an exchange with it proves nothing to a healthy peer: no move counts
 * it, and no dirty flag is cleared.
 *
 * If the peer restarts or loses data, the exchange ends, because the peer's dot set is no longer
 * valid. If this node loses data, the dot set is not joined.
 *
 * A pair is a partition and a peer. Dirty pairs, which are known or likely to differ
 * (repair-tracker.ts), and those that a move of the partition to other nodes waits for are urgent,
 * and begin at once. The other pairs get routine exchanges: all partitions with one peer, then a
 * pause, then the next peer. Any number of roots are compared at a time, but only a few exchanges
 * search their trees. A node runs at most one exchange per partition. Otherwise keys that one
 * repairs while the other reads the tree would look like differences. If this node may have lost
 * data, all its exchanges end.
 *
 * Messages and reads count against the repair budget. The class has no thread: `tick` drives it.
 */
import { u32Bytes } from '../../base/bytes.ts'
import { CompareVerb } from '../../engine/shard/command.ts'
import { ActorRegistry } from '../../model/versions/actor-registry.ts'
import type { ReplicaMap } from '../replica/replica-map.ts'
import {
  type Direction,
  type ExchangeOptions,
  type ExchangeParts,
  ReplicaExchange,
  responseTimeoutMs,
} from './exchange.ts'
import type { PartitionReplica, WantedPartition } from './partition-replica.ts'
import type { RepairKind } from './repair-budget.ts'
import { type DirtyPair as Pair, pairName, type RepairTracker } from './repair-tracker.ts'
import { RepairWindow } from './repair-window.ts'
import { compareRoots } from './root-comparison.ts'

export type AntiEntropyOptions = ExchangeParts & {
  readonly self: string
  readonly replicaMap: () => ReplicaMap
  readonly partitions: ComparedPartitions
  readonly tracker: RepairTracker
  /** Returns the pause after this many routine exchanges, in milliseconds. */
  readonly pauseMsAfter: (exchanges: number) => number
  /** Whether a move has yet to fill the partition on this node or on the peer. */
  readonly isMovingIn: (partition: number, peer: string) => boolean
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

/** Enough concurrent searches to hide the waiting times of each. Each may hold 2 MiB of listed keys. */
const searchesMax = { urgent: 16, routine: 4 }
/** Interval at which dirty and wanted pairs are checked, and the delay after an exchange failed. */
const urgentPauseMs = 100
const failedPauseMs = 1000

export class AntiEntropy {
  readonly #options: AntiEntropyOptions
  /** Options of each exchange. Those with other sites have a window of their own. */
  readonly #common: ExchangeOptions
  readonly #toOtherSites: ExchangeOptions
  /** All exchanges that have not ended, by partition. */
  readonly #running = new Map<number, ReplicaExchange>()
  /** Those among them that wait for a search, the oldest first, and those that search. */
  readonly #waiting = new Set<ReplicaExchange>()
  readonly #searching = { urgent: new Set<ReplicaExchange>(), routine: new Set<ReplicaExchange>() }
  #isBeginningSearches = false
  /** The peer of the latest routine exchanges, and when the next one has its turn. */
  #lastPeer = ''
  #nextTurnMs: number
  #nextUrgentMs: number
  #isDirtyFirst = true
  /** When a pair whose exchange failed may try again. */
  readonly #retryAtMs = new Map<string, number>()
  /** Pairs that get a routine exchange once their partition is free, the oldest first. Each is listed once. */
  readonly #due = new Map<string, Pair>()
  /** Counters of exchanges that ended, that left something out and that found differences, and of repaired keys. */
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
      differs: (exchange) => {
        this.#waiting.add(exchange)
        this.#beginSearches()
      },
      ended: (exchange) => this.#ended(exchange),
    }
    this.#toOtherSites = { ...this.#common, isToOtherSite: true, underWay: { keys: 0 }, window: new RepairWindow(true) }
    // Wait at first: a starting node has more urgent work, as do peers that start with it.
    const pauseMs = options.pauseMsAfter(1)
    this.#nextTurnMs = options.clock.monotonicMs() + pauseMs
    this.#nextUrgentMs = options.clock.monotonicMs() + Math.min(pauseMs, failedPauseMs)
  }

  /** Returns the peer that a partition is being compared with. */
  comparedWith(partition: number): string | undefined {
    return this.#running.get(partition)?.peer
  }

  tick(): void {
    const nowMs = this.#options.clock.monotonicMs()
    const { urgent, routine } = this.#searching
    for (const exchange of [...urgent, ...routine]) exchange.tick(nowMs)
    // Urgent pairs come first. Otherwise frequent routine exchanges could occupy a partition at
    // every tick, and its urgent pair would never begin.
    if (nowMs >= this.#nextUrgentMs) this.#beginUrgent(nowMs)
    if (nowMs >= this.#nextTurnMs) this.#nextTurn(nowMs)
    if (this.#due.size > 0) this.#beginDue()
  }

  /**
   * Compares a pair before its turn, because this node's dot set has a gap that the peer's has not.
   * A **gap** is a missing dot below one that has arrived. It keeps later tombstones from being
   * purged.
   */
  closeGap(partition: number, peer: string): void {
    this.#due.set(pairName(partition, peer), { partition, peer })
  }

  /** Makes all pairs of the next peer due. */
  #nextTurn(nowMs: number): void {
    const { partitions, pauseMsAfter } = this.#options
    const pairs = partitions.held
      .filter(({ partition }) => partitions.isTouched(partition))
      .flatMap(({ partition, others }) => others.map((peer) => ({ partition, peer })))
    const byPeer = Map.groupBy(pairs.filter(this.#isRoutine), ({ peer }) => peer)
    const peers = [...byPeer.keys()].sort()
    this.#lastPeer = peers.find((peer) => peer > this.#lastPeer) ?? peers[0] ?? this.#lastPeer
    const due = byPeer.get(this.#lastPeer) ?? []
    for (const pair of due) this.#due.set(pairName(pair.partition, pair.peer), pair)
    const beginNow = due.filter(({ partition }) => !this.#running.has(partition))
    this.#nextTurnMs = nowMs + pauseMsAfter(Math.max(1, beginNow.length))
  }

  /** Whether a pair gets routine exchanges now. A move compares its new replicas by itself. */
  readonly #isRoutine = ({ partition, peer }: Pair): boolean => {
    const { partitions, replicaMap, isMovingIn } = this.#options
    const isShared = partitions.othersOf(partition).includes(peer)
    return isShared && replicaMap().isAlive(peer) && !partitions.isBusy(partition) && !isMovingIn(partition, peer)
  }

  #beginDue(): void {
    const exchanges: ReplicaExchange[] = []
    for (const [name, pair] of this.#due) {
      if (this.#running.has(pair.partition)) continue
      this.#due.delete(name)
      if (this.#isRoutine(pair)) exchanges.push(this.#create(pair, false))
    }
    this.#compareRoots(exchanges, 'exchanges')
  }

  /**
   * Begins the exchanges of dirty pairs, and of those that moves want. The two kinds take turns to
   * go first. Otherwise a pair that is always dirty would keep its partition's move waiting
   * forever.
   */
  #beginUrgent(nowMs: number): void {
    this.#nextUrgentMs = nowMs + urgentPauseMs
    for (const [name, atMs] of this.#retryAtMs) if (atMs <= nowMs) this.#retryAtMs.delete(name)
    const { tracker, partitions } = this.#options
    const dirty = [...tracker.dirtyPairs].filter(({ partition, peer }) => this.#mayTry(partition, peer))
    const { wanted } = partitions
    for (const { partition } of [...dirty, ...wanted]) this.#makeUrgent(partition)
    const exchanges = this.#isDirtyFirst
      ? [...this.#createDirty(), ...this.#createWanted(wanted)]
      : [...this.#createWanted(wanted), ...this.#createDirty()]
    if (exchanges.length > 0) this.#isDirtyFirst = !this.#isDirtyFirst
    this.#compareRoots(exchanges, 'moves')
    this.#beginSearches()
  }

  #createDirty(): ReplicaExchange[] {
    const { tracker, partitions } = this.#options
    const exchanges: ReplicaExchange[] = []
    for (const pair of [...tracker.dirtyPairs]) {
      const { partition, peer } = pair
      // The partition is in another exchange. The pair keeps its place in the queue, because
      // otherwise other pairs of the partition might always come first.
      if (this.#running.has(partition)) continue
      const isHeld = partitions.othersOf(partition).includes(peer)
      // The pair is forgotten if the peer no longer holds the partition. The peer then hands over
      // its data, which includes a comparison.
      tracker.postpone(pair, isHeld)
      if (isHeld && this.#mayTry(partition, peer) && !partitions.isBusy(partition))
        exchanges.push(this.#create(pair, true))
    }
    return exchanges
  }

  /** Returns exchanges that moves and hand-overs wait for. */
  #createWanted(all: readonly WantedPartition[]): ReplicaExchange[] {
    const { partitions } = this.#options
    const due = all
      // Only an exchange that begins once this node has settled in epoch `since` counts for the
      // move (replica-manager.ts). An earlier one could miss writes that are still in flight here.
      .filter(({ partition, since }) => !this.#running.has(partition) && partitions.epoch >= since)
      .map((wanted) => ({ ...wanted, peers: this.#peersFor(wanted) }))
    // Peers that many partitions can use come first, which saves messages.
    const uses = Map.groupBy(
      due.flatMap(({ peers }) => peers),
      (peer) => peer,
    )
    return due.flatMap(({ partition, isHandingOver, peers }) => {
      const [peer] = peers.toSorted((a, b) => uses.get(b)!.length - uses.get(a)!.length)
      return peer === undefined ? [] : this.#create({ partition, peer }, true, isHandingOver ? 'push' : 'pull')
    })
  }

  /** Makes the current exchange of a partition urgent, because another waits for it. */
  #makeUrgent(partition: number): void {
    const exchange = this.#running.get(partition)
    if (exchange !== undefined) exchange.isUrgent = true
  }

  /** Returns the live peers that the partition may be compared with next, for its move or hand-over. */
  #peersFor({ partition, work, since, isHandingOver }: WantedPartition): string[] {
    const { tracker } = this.#options
    const isCompared = (peer: string): boolean => tracker.exchangedIn(partition, peer, isHandingOver) >= since
    return work
      .filter(({ others, needed }) => others.filter(isCompared).length < needed)
      .flatMap(({ others }) => others.filter((peer) => !isCompared(peer) && this.#mayTry(partition, peer)))
  }

  #mayTry(partition: number, peer: string): boolean {
    return this.#options.replicaMap().isAlive(peer) && !this.#retryAtMs.has(pairName(partition, peer))
  }

  /** Reserves a partition for a new exchange. Pass the exchange to `#compareRoots`. */
  #create({ partition, peer }: Pair, isUrgent: boolean, wanted?: Direction): ReplicaExchange {
    const { tracker, partitions, replicaMap, self } = this.#options
    const begun = tracker.begin(partition, peer, partitions.epoch)
    const isNear = replicaMap().siteOf(peer) === replicaMap().siteOf(self)
    const exchange = new ReplicaExchange(begun, isUrgent, isNear ? this.#common : this.#toOtherSites, wanted)
    this.#running.set(partition, exchange)
    return exchange
  }

  #compareRoots(exchanges: readonly ReplicaExchange[], kind: RepairKind): void {
    const { replicas, budget } = this.#options
    const call = { purpose: 'repair', timeoutMs: responseTimeoutMs, throttle: budget.throttle(kind) } as const
    for (const [peer, group] of Map.groupBy(exchanges, ({ peer }) => peer))
      compareRoots(group, replicas.own, replicas.of(peer), call)
  }

  #beginSearches(): void {
    const { partitions, tracker } = this.#options
    // A search that ends synchronously calls this method again. The running loop then starts the
    // next search, which avoids deep recursion.
    if (this.#isBeginningSearches) return
    this.#isBeginningSearches = true
    for (const exchange of this.#waiting) {
      const { partition, peer } = exchange
      const priority = exchange.isUrgent ? 'urgent' : 'routine'
      if (this.#searching[priority].size >= searchesMax[priority]) continue
      this.#waiting.delete(exchange)
      this.#searching[priority].add(exchange)
      // While the exchange waited, a transfer may have begun, or the peer may have failed.
      if (partitions.isBusy(partition) || !this.#options.replicaMap().isAlive(peer)) exchange.cut()
      else exchange.search(tracker.statusOf(partition, peer).state === 'dirty')
    }
    this.#isBeginningSearches = false
  }

  /**
   * Makes a partition that lost data urgent with each replica that it has not resynced from yet.
   * Called when a request needs the partition, and periodically (replica-manager.ts). The replicas
   * may have changed since the resync began. Routine exchanges skip a partition without keys, so
   * without this call its resync might never end.
   */
  repairFirst(partition: number): void {
    const { tracker, partitions } = this.#options
    if (this.#endResync(partition)) return
    this.#makeUrgent(partition)
    for (const other of partitions.othersOf(partition)) {
      if (this.comparedWith(partition) === other || partitions.replicaOf(partition).hasResyncedFrom(other)) continue
      if (tracker.statusOf(partition, other).state !== 'dirty') tracker.markDirty(partition, other)
    }
  }

  /**
   * Marks all other replicas dirty, so that they restore the lost data. The peer needs no mark,
   * because this exchange with it already counts. `generation` identifies the loss, and is 0 if
   * there is none.
   */
  #beginResync({ partition, peer, generation }: ReplicaExchange): void {
    if (!this.#options.partitions.replicaOf(partition).beginResync(generation)) return
    for (const other of this.#options.partitions.othersOf(partition)) {
      if (other !== peer) this.#options.tracker.markDirty(partition, other)
    }
  }

  /** Counts an exchange that brought all data of the peer towards this replica's resync, if any. */
  #recordSource({ begun, partition, peer, generation, isPeerResyncing }: ReplicaExchange): void {
    if (generation === 0) return
    const source = { epoch: begun.epoch, isComplete: !isPeerResyncing }
    this.#options.partitions.replicaOf(partition).recordSource(generation, peer, source)
    this.#endResync(partition)
  }

  /** Tells the shard to end the resync if it is complete. Returns whether it is. */
  #endResync(partition: number): boolean {
    const own = this.#options.partitions.replicaOf(partition)
    const generation = own.completedResync
    if (generation === undefined) return false
    // Peers detect a loss by a change of the boot id, a number in this node's responses that
    // depends on the generation and on `resets`. The generation now returns to 0. Without this
    // increment the boot id would return to its value from before the loss, and a peer's exchange
    // from that time would trust the old dot set.
    own.resets++
    // If the shard does not receive this, the next exchange restarts the resync.
    this.#options.localShards.compare(CompareVerb.resync, partition, u32Bytes(generation), responseTimeoutMs, () =>
      own.endResync(generation),
    )
    return true
  }

  /** Ends all exchanges and discards their findings, because this node may have lost data. */
  cut(): void {
    // Clear this first, or each search that ends would start a waiting one.
    this.#waiting.clear()
    for (const exchange of [...this.#running.values()]) exchange.cut()
  }

  #ended(exchange: ReplicaExchange): void {
    const nowMs = this.#options.clock.monotonicMs()
    this.#record(exchange, nowMs)
    this.#running.delete(exchange.partition)
    this.#waiting.delete(exchange)
    // The partition is free for its next peer.
    if (exchange.isUrgent) this.#nextUrgentMs = nowMs
    if (this.#searching.urgent.delete(exchange) || this.#searching.routine.delete(exchange)) this.#beginSearches()
  }

  /** Records what an exchange has proved, or when to try again. */
  #record(exchange: ReplicaExchange, nowMs: number): void {
    const { tracker } = this.#options
    const { begun, partition, peer, isPartial, isPeerResyncing, isCut, generation, repaired } = exchange
    const { lacksHere, lacksThere } = exchange
    if (!lacksHere) this.#recordSource(exchange)
    this.ended++
    this.keysRepaired += repaired
    if (exchange.isDiffering) this.differing++
    if (!isPartial && !isPeerResyncing) {
      this.#due.delete(pairName(partition, peer))
      return tracker.equal(begun, exchange.peerBootId)
    }
    this.partial++
    if (lacksHere !== lacksThere && !isPeerResyncing) {
      // Exactly one side lacks data. If that is this node, everything was sent to the peer.
      tracker.oneWay(begun, lacksHere)
      // This direction may be all that a move waits for.
      if (exchange.hasSucceeded) return
    }
    // An exchange that stopped early but repaired some keys continues without a pause. The next
    // one gets further, because those keys no longer differ.
    const continues = isCut && repaired > 0
    // A resync needs a complete exchange with this peer, so its pair is retried as urgent too.
    if (continues || (isPartial && generation > 0)) tracker.markDirty(partition, peer)
    // An exchange that is not partial gets here only if the peer is resyncing. Nothing failed, but
    // it proved nothing, so the pair may try again after the shorter pause.
    if (!continues) this.#retryAtMs.set(pairName(partition, peer), nowMs + (isPartial ? failedPauseMs : urgentPauseMs))
  }
}
