/**
 * One member of a cluster. Composes the parts that agree on the topology, detect which nodes are
 * alive, and coordinate, store and repair data. Passes each message to the part that handles it. A
 * standalone node has no `ClusterMember`: see router/standalone.ts.
 *
 * The class has no thread. Entries go to `coordinator`, and other requests to `router` and
 * `change`. `receive` handles messages of
 * peers, `receiveResponse` handles responses of shards, and `tick` runs timers.
 */

import { noBytes, u32At, u64At } from './base/bytes.ts'
import { Codec } from './base/codec.ts'
import { SunwiseError } from './base/errors.ts'
import type { HashSeed } from './base/key-hash.ts'
import type { PauseMonitor } from './base/pause-monitor.ts'
import { uint } from './base/shape.ts'
import { ReceivedBatch } from './batch/batch.ts'
import { KeyEntry } from './batch/entry.ts'
import { FrameKind } from './batch/frame.ts'
import { Coordinator } from './buckets/coordinator.ts'
import { KeyInspector } from './buckets/key-inspector.ts'
import { Router } from './buckets/router.ts'
import { ChosenRecords } from './buckets/strong/chosen-records.ts'
import type { LeadershipOptions } from './buckets/strong/leadership.ts'
import { Promises } from './buckets/strong/promises.ts'
import { leaderOf } from './buckets/strong/term.ts'
import { MemberEvents } from './cluster/member-events.ts'
import { admissionCodec } from './cluster/membership/admission.ts'
import { Membership, type MembershipParameters } from './cluster/membership/membership.ts'
import { Reachability } from './cluster/membership/reachability.ts'
import { StalledDisks } from './cluster/membership/stalled-disks.ts'
import { ClockSync } from './cluster/time/clock-sync.ts'
import { wallClockOf } from './cluster/time/store-clock.ts'
import type { TimeAgreement } from './cluster/time/time-agreement.ts'
import { type BarredVoters, barredError, barredVotersOf } from './cluster/topology/barred-voters.ts'
import { bucketInForce } from './cluster/topology/buckets.ts'
import { MoveDriver } from './cluster/topology/move-driver.ts'
import { isMovingIn } from './cluster/topology/moves.ts'
import type { ChangeDone, TopologyChange, WhyHopeless } from './cluster/topology/proposals.ts'
import { replicasOf } from './cluster/topology/replica-sets.ts'
import { whyNoMajority } from './cluster/topology/silent-voters.ts'
import { isRetiredBucket, type Topology } from './cluster/topology/topology.ts'
import { TopologyLog } from './cluster/topology/topology-log.ts'
import { CatalogTopologyLogStore } from './cluster/topology/topology-log-store.ts'
import { type Durability, Limits } from './config.ts'
import type { Catalog, Clock, Crc32, Logger, Network, Random, Shards } from './env.ts'
import { QuorumList } from './replication/coordinator/quorum-list.ts'
import { nodesIn } from './replication/masks.ts'
import { AntiEntropy } from './replication/repair/anti-entropy.ts'
import { Backlogs } from './replication/repair/backlogs.ts'
import { HintStore } from './replication/repair/hint-store.ts'
import { LocalHints } from './replication/repair/local-hints.ts'
import { OversizedKeys } from './replication/repair/oversized-keys.ts'
import { RepairBudget } from './replication/repair/repair-budget.ts'
import { RepairTracker } from './replication/repair/repair-tracker.ts'
import { ReplicaManager } from './replication/repair/replica-manager.ts'
import {
  type GatheredReports,
  type NodeDescription,
  type ReportRequest,
  Reports,
  type SiteLag,
} from './replication/repair/reports.ts'
import { ResyncList } from './replication/repair/resync-list.ts'
import { RollbackCheck } from './replication/repair/rollback-check.ts'
import { SiteLags } from './replication/repair/site-lags.ts'
import { StabilityRounds, type StabilityRoundsOptions } from './replication/repair/stability-rounds.ts'
import { Transfers } from './replication/repair/transfers.ts'
import { Congestion } from './replication/replica/congestion.ts'
import { EntryServer } from './replication/replica/entry-server.ts'
import { HintCredit } from './replication/replica/hint-credit.ts'
import { LocalShards } from './replication/replica/local-shards.ts'
import {
  decodePartitionMessage,
  encodePartitionMessage,
  isPartitionMessage,
  isPartitionRequest,
  partitionRefusal,
} from './replication/replica/partition-messages.ts'
import { type Defer, PeerBatches } from './replication/replica/peer-batches.ts'
import { PeerCalls } from './replication/replica/peer-calls.ts'
import {
  admissionMessage,
  Channel,
  dataBodyStart,
  framed,
  type Peer,
  PeerNetwork,
  type Respond,
} from './replication/replica/peer-network.ts'
import { ReplicaServer } from './replication/replica/replica-server.ts'
import { Replicas } from './replication/replica/replicas.ts'
import { Routes } from './replication/replica/routes.ts'
import type { SharedRouting } from './replication/replica/shared-routing.ts'
import { TopologyRouting } from './replication/replica/topology-routing.ts'
import type { ResolvedBucket } from './replication/requests.ts'
import { MemberNotices } from './replication/watch/member-notices.ts'
import type { ActorId } from './storage/log/log-control.ts'
import type { Allocate } from './storage/record.ts'
import type { KeyReader } from './storage/shard-reader.ts'

export type ClusterMemberOptions = LeadershipOptions & {
  readonly nodeId: string
  /** The address at which other nodes reach this one. */
  readonly address: string
  readonly clock: Clock
  /** The caller ticks it before each `tick`. */
  readonly pauses: PauseMonitor
  /** Sets the store time, which `clock` shows. */
  readonly time: TimeAgreement
  readonly random: Random
  readonly logger: Logger
  readonly catalog: Catalog
  readonly network: Network
  readonly shards: Shards
  readonly readerOf: (shard: number) => KeyReader
  readonly hashSeed: HashSeed
  readonly crc32: Crc32
  readonly clusterKey: Uint8Array
  readonly durability: Durability
  /** Limit for values, in bytes. Buckets may only lower it. Default: `Limits.valueBytesDefault`. */
  readonly valueBytesMax?: number
  /**
   * The cluster to create if the catalog has none. Undefined: the node joins its seeds' cluster.
   */
  readonly founds: Topology | undefined
  /**
   * Whether the cluster is new and this node has never held any of its data, so that it cannot have
   * lost any. Default: false.
   */
  readonly isClusterNew?: boolean
  /** Identifies the data directory. If it has changed, the catalog is a copy, which may be old. */
  readonly directoryId?: string
  /** Added to the log positions of the shards, if the log was rewritten. Default: 0. */
  readonly positionOffset?: number
  /** The actor under which this run assigns dots, until the actor is replaced. */
  readonly actor: ActorId
  /** Called if no other member knows a later write of `actor`, so that the actor can be kept. */
  readonly trustActor: () => void
  /** Whether acknowledged writes may be lost, because they were not durable at the last stop. */
  readonly mayLackWrites?: boolean
  /** Addresses where other members may be. */
  readonly seeds: readonly string[]
  /** Pause after the routine exchanges with a peer, in milliseconds for each partition compared. */
  readonly exchangePauseMs: number
  readonly stabilityPauseMs: StabilityRoundsOptions['pauseMs']
  /** The pause lasts at least as long as after this many exchanges. Default: 1. */
  readonly exchangesPerPauseMin?: number
  /**
   * Limit for hints, exchanges and moves together. Default: `Limits.repairBytesPerSecondDefault`.
   */
  readonly repairBytesPerSecond?: number
  /** Maximum size of all hints. Default: `Limits.hintBytesMax`. */
  readonly hintBytesMax?: number
  readonly membership?: Partial<MembershipParameters>
  /** Describes this node to operators, with its history after `sinceMs`. */
  readonly describe: (sinceMs: number | undefined) => NodeDescription
  /** Shows all threads of this node which requests need no other node. */
  readonly sharedRouting: SharedRouting
  /** Lets the entries and results of one turn of the event loop share a batch. */
  readonly defer: Defer
  /** Allocates memory for values and contexts of responses. Default: a new array for each. */
  readonly allocate?: Allocate
  /** Returns whether this node was away, and has yet to learn what changed meanwhile. */
  readonly isCatchingUp?: () => boolean
  /** Returns whether the disk of this node hangs or is very slow. */
  readonly isDiskStalled: () => boolean
  /** Called when this node has switched to another epoch. */
  readonly adopted?: (topology: Topology) => void
  /** Called when the node stops being idle. */
  readonly woke?: () => void
  /** Called each time another node shows a different topology for the same epoch. */
  readonly forked?: (epoch: number, nodeId: string) => void
}

const notServing = new SunwiseError('SHARD_UNAVAILABLE', 'The node does not serve yet', { outcome: 'none' })
const incarnationKey = 'incarnation'
export const incarnationCodec = new Codec(1, uint)
/**
 * Time in which barred voters get their votes back if all members are up. A change waits this long
 * before it fails.
 */
const barredWaitMs = 10_000
/** Time that a client's change waits for voters that seem down. They may have just returned. */
const majorityWaitMs = 1_000
/** Ticks without work after which a node is idle. */
const quietTicksMin = 40

export class ClusterMember {
  readonly localShards: LocalShards
  readonly calls: PeerCalls
  readonly coordinator: Coordinator
  readonly batches: PeerBatches
  readonly replicas: Replicas
  /** Runs requests on this thread, without waiting for the node to catch up. */
  readonly router: Router
  readonly #lists: QuorumList
  readonly inspector: KeyInspector
  readonly notices: MemberNotices
  readonly hints: HintStore
  readonly exchanges: AntiEntropy
  readonly #stability: StabilityRounds
  readonly #chosenRecords: ChosenRecords
  readonly transfers: Transfers
  readonly repairs: RepairTracker
  readonly oversized: OversizedKeys
  readonly repairBudget: RepairBudget
  readonly membership: Membership
  readonly reachability: Reachability
  readonly stalledDisks: StalledDisks
  readonly #memberEvents: MemberEvents
  readonly topologyLog: TopologyLog
  readonly replicaManager: ReplicaManager
  readonly #resyncList: ResyncList
  readonly backlogs: Backlogs
  readonly #siteLags: SiteLags
  #isFounding = false
  readonly #options: ClusterMemberOptions
  readonly #server: ReplicaServer
  readonly #entryServer: EntryServer
  readonly #received = new ReceivedBatch()
  readonly #routes: Routes
  /** Changes when data may have been lost here, which invalidates this node's earlier responses. */
  #bootId: number
  readonly clockSync: ClockSync
  readonly promises: Promises
  /** Collects the reports of all members. */
  readonly reports: Reports
  readonly #rollback: RollbackCheck
  readonly #moves: MoveDriver
  #routing: TopologyRouting | undefined
  readonly #peers: PeerNetwork
  #buckets: ReadonlyMap<number, ResolvedBucket> = new Map()
  /** Whether the shared routing has all partitions that this node may respond from. */
  #isAllPublished = true
  /** Since when barred voters block changes. Undefined: they do not. */
  #barredSinceMs: number | undefined
  #quietTicks = 0
  /** The sum of this thread's pauses at the latest tick. */
  #pausedMs: number
  /** Number of messages from peers that could not be decoded. */
  malformed = 0

  /** @throws CATALOG_CORRUPT, DISK_FAILED */
  constructor(options: ClusterMemberOptions) {
    const { nodeId, clock, random, catalog, sharedRouting } = options
    this.#options = options
    sharedRouting.clusterKey = options.clusterKey
    const nowMs = clock.monotonicMs()
    this.#pausedMs = options.pauses.pausedMs(nowMs)
    this.#peers = new PeerNetwork({
      ...options,
      progress: () => this.#rollback,
      announcedAddressOf: (other) => this.membership.addressOf(other),
    })
    this.membership = new Membership({
      nodeId,
      address: options.address,
      incarnation: nextIncarnation(catalog),
      random,
      nowMs,
      parameters: options.membership ?? {},
      send: (address, bytes, priority) => this.#peers.sendTo(address, Channel.membership, bytes, priority),
      refuted: (incarnation) => storeIncarnation(catalog, incarnation),
      isWanted: (other) => this.#routing === undefined || this.#peers.members.has(other),
      expected: () => this.#peers.members,
    })
    this.reachability = new Reachability({
      self: nodeId,
      membership: this.membership,
      pauses: options.pauses,
      ping: (to) => this.#peers.send(to, Channel.ping, noBytes),
      isFar: (other) => this.#routing?.siteOf(other) !== this.#routing?.siteOf(nodeId),
    })
    this.stalledDisks = new StalledDisks({
      self: nodeId,
      isOwnStalled: options.isDiskStalled,
      peers: () => [...this.#peers.members.keys()].filter((other) => this.isAlive(other) && other !== nodeId),
      notify: (to) => this.#peers.send(to, Channel.diskStall, noBytes),
    })
    this.#memberEvents = new MemberEvents({ self: nodeId, reachability: this.reachability, logger: options.logger })
    const routing = (): TopologyRouting => this.#routing!
    const send = (to: string, bytes: Uint8Array): boolean => {
      // These calls query a member that has not responded to the rollback check or the clock check
      // yet. Until it has, this node would drop the member's response to this message.
      this.#rollback.admits(to)
      this.clockSync.admits(to)
      return this.#peers.send(to, Channel.data, bytes)
    }
    this.repairs = new RepairTracker(wallClockOf(clock))
    this.repairBudget = new RepairBudget(clock, options.repairBytesPerSecond ?? Limits.repairBytesPerSecondDefault)
    this.oversized = new OversizedKeys({
      clock,
      tracker: this.repairs,
      othersOf: (each) => this.replicaManager.othersOf(each),
    })
    this.calls = new PeerCalls({
      clock,
      random,
      send: (to, bytes) => {
        this.reachability.requested(to)
        return send(to, bytes)
      },
    })
    const repairFirst = (partition: number): void => this.exchanges.repairFirst(partition)
    const localShards = new LocalShards({
      ...options,
      isResyncPending: (partition) => this.replicaManager.isResyncPending(partition),
      refused: repairFirst,
      readForRepair: (bytes) => this.repairBudget.charge('reads', bytes),
      promised: (partition) => this.promises.of(partition),
      proofOf: (bucketId, partition) => this.#chosenRecords.proofOf(bucketId, partition),
    })
    this.localShards = localShards
    this.#chosenRecords = new ChosenRecords({ clock, localShards })
    const promises = new Promises({ catalog, routing, advance: (done) => this.#rollback.advance(done) })
    this.promises = promises
    const routes = new Routes(nodeId, routing)
    this.#routes = routes
    const congestion = new Congestion()
    this.batches = new PeerBatches({
      ...options,
      routes,
      promises,
      congestion,
      epoch: () => (this.#routing ?? this.topologyLog.topology!).epoch,
      send: (to, bytes, hasEntries) => {
        if (hasEntries) this.reachability.requested(to)
        return send(to, bytes)
      },
    })
    // The options that the parts below share. Each part declares the ones that it uses.
    const shared = {
      ...options,
      self: nodeId,
      routing,
      routes,
      send,
      promises,
      localShards,
      calls: this.calls,
      batches: this.batches,
      tracker: this.repairs,
      budget: this.repairBudget,
      oversized: this.oversized,
      repairFirst,
      isAlive: (other: string): boolean => this.isAlive(other),
      isCopying: (partition: number): boolean => this.transfers.isCopying(partition),
      bucketOf: (id: number): ResolvedBucket | undefined => this.#buckets.get(id),
      isRetiredBucket: (id: number): boolean => !this.#buckets.has(id) && isRetiredBucket(routing().topology, id),
    }
    this.replicas = new Replicas({ ...shared, hints: { keep: (...hint) => this.hints.keep(...hint) } })
    const common = { ...shared, replicas: this.replicas }
    const localHints = new LocalHints(localShards, clock)
    const hints = new HintStore({ ...common, localHints, bytesMax: options.hintBytesMax })
    this.hints = hints
    this.clockSync = new ClockSync({ ...common, send: (to, bytes) => this.#peers.send(to, Channel.clock, bytes) })
    this.coordinator = new Coordinator({ ...common, hints, reachability: this.reachability })
    this.#lists = new QuorumList(common)
    this.inspector = new KeyInspector({ ...common, actors: this.coordinator.parts.actors })
    this.router = new Router({ ...options, member: nodeId, localShards, service: this.coordinator, lists: this.#lists })
    this.notices = new MemberNotices({
      ...common,
      readScopeOf: (id) => this.coordinator.readScopeOf(id),
      send: (to, bytes) => this.#peers.send(to, Channel.notices, bytes),
    })
    this.#resyncList = new ResyncList(catalog)
    this.replicaManager = new ReplicaManager({
      ...common,
      resyncList: this.#resyncList,
      exchangedIn: (partition, peer, isSent) => this.repairs.exchangedIn(partition, peer, isSent),
      isCompared: (partition) => this.exchanges.comparedWith(partition) !== undefined,
      forget: (partition) => this.repairs.forget(partition),
    })
    this.exchanges = new AntiEntropy({
      ...common,
      pauseMsAfter: (exchanges) => options.exchangePauseMs * Math.max(exchanges, options.exchangesPerPauseMin ?? 1),
      isMovingIn: (partition, peer) => isMovingIn(routing().topology.partitions[partition]!, [nodeId, peer]),
      partitions: this.replicaManager,
      leaveToTransfer: (partition, peer) =>
        this.transfers.takeOver(partition, this.#routing!.topology.partitions[partition]!, peer),
    })
    this.#stability = new StabilityRounds({
      ...common,
      holdersOf: (partition) => this.replicaManager.holdersOf(partition),
      members: () => this.#peers.members.keys(),
      changedAt: (partition) => routing().changedAt(partition),
      chosenRecords: this.#chosenRecords,
      pauseMs: options.stabilityPauseMs,
      onGap: (partition, peer) => this.exchanges.closeGap(partition, peer),
    })
    this.#bootId = random.u32()
    this.#server = new ReplicaServer({
      ...common,
      bootId: () => this.#bootId,
      resetsOf: (partition) => this.replicaManager.replicaOf(partition).resets,
      handedOverEpoch: () => this.replicaManager.handedOverEpoch,
    })
    this.#entryServer = new EntryServer({
      ...common,
      server: this.#server,
      credit: new HintCredit(clock),
      congestion,
      leader: this.coordinator.kinds.strong.leader,
      relays: this.coordinator.relays,
    })
    const liveBuckets = (): Iterable<ResolvedBucket> => this.#buckets.values()
    const isOnResyncList = (partition: number): boolean => this.#resyncList.has(partition)
    this.transfers = new Transfers({ ...common, isOnResyncList, buckets: liveBuckets })
    this.#rollback = new RollbackCheck({
      ...common,
      isActorNew: options.mayLackWrites === true,
      isNew: catalog.get('topology/topology') === undefined,
      foundsAlone: options.founds?.members.length === 1,
      positionOffset: options.positionOffset ?? 0,
      hints,
      isUrgent: (other) => this.#peers.members.has(nodeId) && this.isAlive(other),
      lacksData: () => this.#lacksData(),
      send: (to, bytes) => {
        // Query the member's clock first, so that its time arrives before the rollback response
        // that lets this node serve.
        this.clockSync.admits(to)
        this.#peers.send(to, Channel.rollback, bytes)
      },
      concluded: (verdict) => {
        if (verdict === 'current') options.trustActor()
        this.#begin()
      },
      rolledBack: (stored) => this.#rolledBack(stored),
    })
    const store = new CatalogTopologyLogStore(catalog)
    this.topologyLog = new TopologyLog({
      nodeId,
      random,
      nowMs,
      store: {
        save: (rows, done) => {
          if (rows.vote === undefined) return store.save(rows, done)
          // Announce a new generation (rollback-check.ts) before the vote. The other members can
          // then detect a rollback that makes this node forget the vote.
          this.#rollback.advance((error) => (error === undefined ? store.save(rows, done) : done(error)))
        },
      },
      remembersVotes: (voters) => this.#rollback.remembersVotes(voters),
      stored: store.read(),
      ...(options.directoryId === undefined ? {} : { directoryId: options.directoryId }),
      send: (address, bytes) => this.#peers.sendTo(address, Channel.topologyLog, bytes, 'bulk'),
      addressOf: (other) => this.membership.addressOf(other),
      changed: (topology, before) => this.#adopt(topology, before),
      forked: (epoch, other) => options.forked?.(epoch, other),
    })
    this.#moves = new MoveDriver({
      nodeId,
      topology: () => this.topologyLog.topology,
      progress: () => ({ ...this.replicaManager.progress, hasCopiedMuch: this.transfers.hasCopiedMuch }),
      isAlive: (other) => this.isAlive(other),
      change: (apply, done) => this.topologyLog.change(apply, done),
      send: (to, bytes) => this.#peers.send(to, Channel.moves, bytes),
    })
    this.backlogs = new Backlogs({
      ...common,
      clock: wallClockOf(clock),
      hints,
      replicaManager: this.replicaManager,
      moves: this.#moves,
    })
    this.#siteLags = new SiteLags({
      ...common,
      hints,
      links: this.coordinator.siteLinks,
      replicaManager: this.replicaManager,
      hasRestarted: this.topologyLog.topology !== undefined,
    })
    this.reports = new Reports({
      ...common,
      report: ({ startsRepair, sinceMs }) => {
        if (startsRepair === true) this.backlogs.repairAll()
        const description = options.describe(sinceMs)
        return { ...description, epoch: routing().epoch, backlogs: this.backlogs.list(), lags: this.siteLags() }
      },
      send: (to, bytes) => this.#peers.send(to, Channel.reports, bytes),
    })
    if ((this.topologyLog.topology ?? options.founds) === undefined) options.time.reset()
    if (this.topologyLog.topology !== undefined) this.#recordMembers(this.topologyLog.topology)
    else if (options.founds !== undefined) this.#found(options.founds)
    else if (options.isClusterNew === true) this.topologyLog.follow(options.seeds)
    // This node starts without a topology, but the cluster may already count on data that it once
    // had. So all partitions need a resync.
    else this.#resyncList.addAll(() => this.topologyLog.follow(options.seeds))
    const others = [...this.#peers.members.values()].filter((address) => address !== options.address)
    this.membership.join([...new Set([...others, ...options.seeds])], nowMs)
  }

  /** Whether the stored topology is on hold until the rollback check has a verdict. */
  get #isChecking(): boolean {
    return this.#routing === undefined && this.topologyLog.topology !== undefined
  }

  /** Whether this node lost data that other replicas have not restored yet. */
  #lacksData(): boolean {
    const { partitions = [] } = this.topologyLog.topology ?? {}
    return partitions.some(
      (state, partition) =>
        (this.#resyncList.has(partition) || this.localShards.isResyncing(partition)) &&
        replicasOf(state, 'stability').includes(this.#options.nodeId),
    )
  }

  /** Treats all data and all votes as incomplete. Calls `stored` once the catalog says so. */
  #rolledBack(stored: () => void): void {
    this.#options.logger.emit('node.rolledBack', {})
    this.topologyLog.renewAcceptor()
    // Serve nothing until the loss is in the catalog. Otherwise a restart would forget it.
    this.#resyncList.addAll(() => {
      stored()
      this.#begin()
    })
    if (this.#routing === undefined) return
    this.#invalidate()
    this.#retrack()
  }

  /** Starts to use the topology of an earlier run. */
  #begin(): void {
    if (this.#isChecking) this.#adopt(this.topologyLog.topology!, undefined)
  }

  /**
   * The topology in use. Undefined until this node learns of one. Until then it serves no requests.
   */
  get topology(): Topology | undefined {
    return this.#routing?.topology
  }

  /** Whether only routine work was done lately. An idle node gains nothing from frequent ticks. */
  get isIdle(): boolean {
    return this.#quietTicks >= quietTicksMin
  }

  /** Ends the idle state. Call this with each request of a client. */
  wake(): void {
    if (this.isIdle) this.#options.woke?.()
    this.#quietTicks = 0
  }

  /** Number of unfinished requests, including completed writes that still wait for replicas. */
  get pendingCount(): number {
    return this.coordinator.pendingCount + this.coordinator.siteLinks.pendingCount + this.#lists.pendingCount
  }

  /** Whether any work is left that advances on ticks. */
  get #hasWork(): boolean {
    const { hints, repairs, repairBudget, topologyLog, replicaManager } = this
    const waiting = this.pendingCount + hints.count + repairs.dirtyCount + repairBudget.waiting
    return waiting + topologyLog.changesPending > 0 || hints.isLoading || !replicaManager.isAtRest
  }

  /** Changes the topology. Calls `done` once. */
  change(apply: TopologyChange, done: ChangeDone, whyHopeless?: WhyHopeless): void {
    this.wake()
    const barred = this.barredVoters
    const nowMs = this.#options.clock.monotonicMs()
    const mayWait = barred?.down.length === 0 && nowMs < (this.#barredSinceMs ?? nowMs) + barredWaitMs
    if (barred === undefined || mayWait) this.topologyLog.change(apply, done, whyHopeless)
    else done({ type: 'failed', error: barredError(barred) })
  }

  /**
   * Changes the topology for a client. While too few voters are up, the change fails early and names
   * them, because the client would time out long before the change does.
   */
  requestChange(apply: TopologyChange, done: ChangeDone): void {
    const { clock } = this.#options
    const untilMs = clock.monotonicMs() + majorityWaitMs
    this.change(apply, done, () =>
      clock.monotonicMs() < untilMs ? undefined : whyNoMajority(this.topology!, (nodeId) => this.isAlive(nodeId)),
    )
  }

  /** The barred voters, if they keep the cluster from changing. */
  get barredVoters(): BarredVoters | undefined {
    const { topology, barred } = this.topologyLog
    return topology && barredVotersOf(topology, barred, (nodeId) => this.isAlive(nodeId))
  }

  /** Starts to store what the next run needs. Call this last before a clean stop. */
  stop(): void {
    this.#rollback.peers.save()
  }

  /** Handles a message of another node. `respond` sends a response on the connection of the message. */
  receive(from: Peer, bytes: Uint8Array, respond?: Respond): void {
    if (bytes[0] === Channel.data) return this.#receiveData(from, bytes)
    const nowMs = this.#options.clock.monotonicMs()
    const body = bytes.subarray(1)
    switch (bytes[0]) {
      case Channel.membership: {
        const acknowledge = respond && ((ack: Uint8Array) => respond(framed(Channel.membership, ack)))
        return this.membership.receive(from.address, body, nowMs, acknowledge)
      }
      case Channel.topologyLog:
        return this.#isChecking ? undefined : this.topologyLog.receive(from.address, body, nowMs)
      case Channel.moves:
        return this.#moves.receive(from.nodeId, body)
      case Channel.clock:
        this.#peers.remember(from)
        return this.clockSync.receive(from.nodeId, body)
      case Channel.reports:
        if (this.#routing === undefined) return
        this.#peers.remember(from)
        return this.reports.receive(from.nodeId, body)
      case Channel.rollback:
        this.#peers.remember(from)
        return this.#rollback.receive(from.nodeId, body)
      case Channel.ping:
        // The pong takes the same path as a response to a request, so `respond` is not used.
        this.#peers.remember(from)
        return void this.#peers.send(from.nodeId, Channel.pong, noBytes)
      case Channel.pong:
        return this.reachability.responded(from.nodeId)
      case Channel.diskStall:
        return this.#peers.members.has(from.nodeId) ? this.stalledDisks.receive(from.nodeId, nowMs) : undefined
      case Channel.notices:
        if (this.#routing === undefined) return
        this.#peers.remember(from)
        return this.notices.receive(from.nodeId, body) ? undefined : void this.malformed++
      case Channel.admission:
        return this.#welcome(body, respond)
      default:
        this.malformed++
    }
  }

  /**
   * Tells a node that wants to join which cluster this is. Responds on the same connection, not at
   * the address that the node claims to have.
   */
  #welcome(bytes: Uint8Array, respond: Respond | undefined): void {
    const { topology } = this
    const message = admissionCodec.decode(bytes)
    if (topology === undefined || message?.type !== 'request') return
    const { clusterKey } = this.#options
    const { clusterId } = topology
    respond?.(admissionMessage(admissionCodec.encode({ type: 'welcome', nonce: message.nonce, clusterId, clusterKey })))
  }

  /**
   * Collects the reports of all members that are alive and respond, and of `waiting`, which are not
   * members yet. Requires a topology.
   */
  gather(request: ReportRequest, done: (reports: GatheredReports) => void, waiting: readonly Peer[] = []): void {
    const alive = this.topology!.members.map(({ nodeId }) => nodeId).filter((nodeId) => this.isAlive(nodeId))
    for (const peer of waiting) this.#peers.remember(peer)
    this.reports.gather([...alive, ...waiting.map(({ nodeId }) => nodeId)], request, done)
  }

  /** Returns how far each other site is behind the writes of this node. Requires a topology. */
  siteLags(): readonly SiteLag[] {
    return this.#siteLags.list()
  }

  /** Returns a bucket of the current topology. */
  bucket(id: number): ResolvedBucket | undefined {
    return this.#buckets.get(id)
  }

  /** Returns the other members, even before the topology is in use. None unless this node is a member. */
  otherMembers(): { readonly address: string; readonly isAlive: boolean }[] {
    const { members } = this.#peers
    const self = this.#options.nodeId
    const others = members.has(self) ? [...members.keys()].filter((nodeId) => nodeId !== self) : []
    return others.map((nodeId) => ({ address: this.#peers.addressOf(nodeId)!, isAlive: this.isAlive(nodeId) }))
  }

  /** Returns the replicas that may lead a partition. The leader of the highest known term is first. */
  leadersOf(partition: number): readonly string[] {
    const { nodes, candidates: mask } = this.#routes.of(partition, 'strong')
    const candidates = nodesIn(nodes, mask)
    const leader = nodes[leaderOf(this.#routes, partition, this.promises.of(partition))]
    return candidates.toSorted((a, b) => Number(b === leader) - Number(a === leader))
  }

  /** Whether this node can reach a node now. */
  isAlive(nodeId: string): boolean {
    return this.reachability.isAlive(nodeId)
  }

  /**
   * Call this when a shard has stopped. It will recover only the data in its log, which may be less
   * than it reported. So all exchanges restart.
   */
  shardDown(shard: number): void {
    this.#invalidate()
    this.localShards.shardDown(shard)
  }

  /** Withdraws what this node reported about its data, because some may be lost. */
  #invalidate(): void {
    this.wake()
    this.#bootId = this.#options.random.u32()
    this.exchanges.cut()
    this.repairs.invalidate()
  }

  /**
   * Call this when a shard is about to recover from its log. The shard must learn again which
   * partitions have replicas elsewhere.
   */
  shardRestarted(): void {
    this.#retrack()
  }

  #retrack(): void {
    this.#options.sharedRouting.clear()
    this.replicaManager.retrack()
    this.#publishRouting()
  }

  #publishRouting(): void {
    const { sharedRouting, nodeId } = this.#options
    const { topology } = this
    if (topology === undefined) return
    this.#isAllPublished = sharedRouting.publish(
      topology,
      nodeId,
      (partition) => !this.replicaManager.isResyncPending(partition),
    )
  }

  #receiveData(from: Peer, bytes: Uint8Array): void {
    if (isPartitionMessage(bytes[dataBodyStart])) return this.#receivePartitionMessage(from, bytes)
    const batch = this.#received
    const { nodeId } = from
    if (!batch.load(bytes, dataBodyStart)) return void this.malformed++
    if (batch.hasResults) this.reachability.responded(nodeId)
    if (batch.hasEntries) this.wake()
    const isAdmitted = this.#admits(from, bytes, batch.epoch)
    const nowMs = this.#options.clock.monotonicMs()
    for (let frame = batch.next(); frame !== undefined && isAdmitted !== undefined; frame = batch.next()) {
      if (!(frame instanceof KeyEntry)) {
        if (isAdmitted) this.batches.receive(nodeId, frame)
      } else if (isAdmitted) this.#entryServer.receive(nodeId, batch, frame, nowMs)
      else this.batches.respond(nodeId, frame.id, notServing)
    }
    batch.release()
  }

  #receivePartitionMessage(from: Peer, bytes: Uint8Array): void {
    const message = decodePartitionMessage(bytes.subarray(dataBodyStart))
    if (message === undefined) return void this.malformed++
    if (!isPartitionRequest(message)) this.reachability.responded(from.nodeId)
    const isAdmitted = this.#admits(from, bytes, message.epoch)
    if (!isPartitionRequest(message)) {
      if (isAdmitted) this.calls.receive(from.nodeId, message)
    } else if (isAdmitted) this.#server.receive(from.nodeId, message)
    else if (isAdmitted === false) {
      const refusal = partitionRefusal(message, this.topologyLog.topology!.epoch)
      this.#peers.send(from.nodeId, Channel.data, encodePartitionMessage(refusal))
    }
  }

  /**
   * Records the head of a data message, and returns whether this node serves its sender. If not, its
   * requests are refused, and it will try again. Undefined: this node cannot even refuse them.
   */
  #admits(from: Peer, bytes: Uint8Array, senderEpoch: number): boolean | undefined {
    this.#rollback.peers.recordPosition(from.nodeId, u32At(bytes, 1), u64At(bytes, 5))
    const epoch = this.topologyLog.topology?.epoch
    if (epoch === undefined) return undefined
    this.#peers.remember(from)
    // A sender with a newer epoch has the topology that this node lacks.
    const isAhead = senderEpoch > epoch
    if (isAhead && !this.#isChecking) this.topologyLog.recordEpoch(senderEpoch, from.address)
    // In that topology the sender may be a member that knows of a rollback.
    const needsEpoch = isAhead && !this.#peers.members.has(from.nodeId)
    return !this.#isChecking && !needsEpoch && this.#rollback.admits(from.nodeId) && this.clockSync.admits(from.nodeId)
  }

  /** Call this when the connection to an address was lost. Messages may not have arrived. */
  lost(address: string): void {
    const nodeId = this.#peers.memberAt(address)
    if (nodeId === undefined) return
    this.reachability.lost(nodeId)
    this.calls.lost(nodeId)
    this.batches.lost(nodeId)
  }

  /**
   * Handles a message that was not sent because no process listened at its address. The requests in
   * it are refused at once instead of timing out.
   */
  returned(address: string, bytes: Uint8Array): void {
    const routing = this.#routing
    const nodeId = this.#peers.memberAt(address)
    if (routing === undefined || nodeId === undefined) return
    if (bytes[0] !== Channel.data) return
    const batch = new ReceivedBatch()
    if (batch.load(bytes, dataBodyStart)) return this.batches.returned(nodeId, batch)
    const message = decodePartitionMessage(bytes.subarray(dataBodyStart))
    if (message && isPartitionRequest(message)) this.calls.receive(nodeId, partitionRefusal(message, routing.epoch))
  }

  /** Handles a response of a shard. */
  receiveResponse(u8: Uint8Array, i32: Int32Array, start: number): void {
    if (u8[start] === FrameKind.notice) this.notices.receiveFrame(u8, start)
    else this.localShards.receive(u8, i32, start)
  }

  /** Call this every 20 to 100 ms. The longer interval suits a node that `isIdle`. */
  tick(): void {
    const nowMs = this.#options.clock.monotonicMs()
    const pausedMs = this.#options.pauses.pausedMs(nowMs) - this.#pausedMs
    this.#pausedMs += pausedMs
    this.membership.tick(nowMs, pausedMs)
    this.reachability.tick()
    this.stalledDisks.tick(nowMs)
    this.#memberEvents.tick(nowMs, pausedMs)
    this.clockSync.tick()
    this.#resyncList.tick()
    this.#rollback.tick()
    if (this.#isChecking) {
      this.localShards.tick()
      this.calls.tick()
      this.hints.load()
      return
    }
    this.topologyLog.tick(nowMs)
    this.#barredSinceMs = this.barredVoters && (this.#barredSinceMs ?? nowMs)
    if (this.#routing === undefined) {
      const { founds } = this.#options
      if (founds !== undefined && !this.#isFounding) this.#found(founds)
      return
    }
    if (this.#hasWork) this.wake()
    else if (!this.isIdle) this.#quietTicks++
    this.localShards.tick()
    this.coordinator.tick()
    this.#lists.tick()
    this.notices.tick()
    this.batches.tick()
    this.calls.tick()
    this.repairBudget.tick()
    this.hints.tick()
    this.replicaManager.tick()
    if (!this.#isAllPublished) this.#publishRouting()
    this.transfers.tick(this.replicaManager.epoch === this.#routing.epoch)
    this.exchanges.tick()
    this.#stability.tick(nowMs)
    this.#moves.tick(nowMs)
    this.backlogs.tick(nowMs)
    this.#siteLags.tick()
  }

  /** Creates the cluster. `tick` retries if this fails, for example because the disk is full. */
  #found(topology: Topology): void {
    this.#isFounding = true
    this.topologyLog.found(topology, () => {
      this.#isFounding = false
    })
  }

  /** Switches to another topology. */
  #adopt(topology: Topology, before: Topology | undefined): void {
    const { valueBytesMax = Limits.valueBytesDefault, sharedRouting } = this.#options
    this.wake()
    // No thread may respond under the old epoch once this node acts under the new one.
    sharedRouting.clear()
    const { buckets, replicationFactor } = topology
    if (buckets !== before?.buckets || replicationFactor !== before.replicationFactor) {
      this.#buckets = new Map(
        buckets.map((bucket) => [bucket.id, bucketInForce(bucket, valueBytesMax, replicationFactor)]),
      )
      this.#chosenRecords.setBuckets(this.#buckets.values())
    }
    this.#routing = new TopologyRouting(topology, this.#options.nodeId, this.reachability, this.stalledDisks)
    this.#recordMembers(topology)
    this.coordinator.kinds.strong.leader.retain((id) => this.#buckets.has(id))
    this.replicaManager.adopt(topology)
    this.transfers.adopt(topology)
    this.#publishRouting()
    this.notices.adopt(topology, before)
    for (const { nodeId } of before?.members ?? []) {
      if (!this.#peers.members.has(nodeId) && nodeId !== this.#options.nodeId) this.membership.forget(nodeId)
    }
    this.#options.adopted?.(topology)
  }

  #recordMembers({ members }: Topology): void {
    this.#peers.adopt(members)
    this.reachability.adopt([...this.#peers.members.keys()])
    this.#memberEvents.adopt(members)
    this.clockSync.adopt([...this.#peers.members.keys()])
    this.#rollback.adopt([...this.#peers.members.keys()].filter((nodeId) => nodeId !== this.#options.nodeId))
  }
}

/**
 * Returns an incarnation number above that of any earlier start. If storing it fails, the next run
 * learns the last number from the other members and picks a higher one.
 */
function nextIncarnation(catalog: Catalog): number {
  const stored = incarnationCodec.decodeRow(incarnationKey, catalog.get(incarnationKey))
  const incarnation = (stored ?? 0) + 1
  storeIncarnation(catalog, incarnation)
  return incarnation
}

function storeIncarnation(catalog: Catalog, incarnation: number): void {
  catalog.commit([{ op: 'put', key: incarnationKey, value: incarnationCodec.encode(incarnation) }], () => {})
}
