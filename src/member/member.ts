/**
 * Composes the protocols of one cluster member: the parts that reach the other nodes (`peers`),
 * agree on the topology (`topologyLog`), run requests (`coordinator`), make replicas equal
 * (`repair`), and evict dead members (`healer`). A standalone node has no `ClusterMember`.
 * member/lifecycle/member-lifecycle.ts creates it, and decides when the node joins, serves and
 * leaves.
 *
 * The class has no thread. Its owner passes request frames to `coordinator`, other requests for
 * data to `router`, and topology changes to `change`. `receive` handles messages of peers,
 * `receiveResponse` handles responses of shards, and `tick` runs timers.
 */

import type { HashSeed } from '../base/hashing/key-hash.ts'
import { Coordinator } from '../buckets/coordinator.ts'
import { KeyInspector } from '../buckets/key-inspector.ts'
import { Router } from '../buckets/router.ts'
import { ChosenRecords } from '../buckets/strong/chosen-records.ts'
import type { LeadershipOptions } from '../buckets/strong/leadership.ts'
import { PromisedTerms } from '../buckets/strong/promised-terms.ts'
import { leaderOf } from '../buckets/strong/term.ts'
import { BulkLoads } from '../cluster/bulk/bulk-loads.ts'
import { type Confirm, ConfirmCall } from '../cluster/bulk/confirm.ts'
import { ClusterPeers, type PeerSettings } from '../cluster/cluster-peers.ts'
import { QuorumList } from '../cluster/coordinator/quorum-list.ts'
import { DataChannel } from '../cluster/data-channel.ts'
import { Healer } from '../cluster/healing/healer.ts'
import { nodesIn } from '../cluster/masks.ts'
import { Repair, type RepairSettings } from '../cluster/repair/repair.ts'
import { RepairBudget } from '../cluster/repair/repair-budget.ts'
import { ResyncList } from '../cluster/repair/resync-list.ts'
import { Congestion } from '../cluster/replica/congestion.ts'
import { LocalShards } from '../cluster/replica/local-shards.ts'
import {
  afterChannel,
  Channel,
  type ChannelHandlers,
  channelOfMessage,
  type Peer,
  type Respond,
} from '../cluster/replica/peer-network.ts'
import type { Defer } from '../cluster/replica/peer-packets.ts'
import { PeerRequestServer } from '../cluster/replica/peer-request-server.ts'
import type { HintSink } from '../cluster/replica/replica.ts'
import { ReplicaPlans } from '../cluster/replica/replica-plan.ts'
import { ReplicaServer } from '../cluster/replica/replica-server.ts'
import { Replicas } from '../cluster/replica/replicas.ts'
import type { SharedReplicaMap } from '../cluster/replica/shared-replica-map.ts'
import { TopologyReplicaMap } from '../cluster/replica/topology-replica-map.ts'
import { type GatheredReports, type NodeDescription, type ReportRequest, Reports } from '../cluster/reports.ts'
import { type BarredVoters, barredError, barredVotersOf } from '../cluster/topology/barred-voters.ts'
import { bucketInForce } from '../cluster/topology/buckets.ts'
import type { AbortReason, ChangeDone, TopologyChange } from '../cluster/topology/proposals.ts'
import { hasMajority, replicasOf } from '../cluster/topology/replica-sets.ts'
import { whyNoMajority } from '../cluster/topology/silent-voters.ts'
import { isRetiredBucket, type Topology } from '../cluster/topology/topology.ts'
import { TopologyLog } from '../cluster/topology/topology-log.ts'
import { CatalogTopologyLogStore } from '../cluster/topology/topology-log-store.ts'
import { MemberNotifications } from '../cluster/watch/member-notifications.ts'
import { type Durability, Limits, RepairLimits } from '../config.ts'
import { FrameKind, frameKindAt } from '../engine/frames/frame.ts'
import type { Allocate } from '../engine/storage/record.ts'
import type { KeyReader } from '../engine/storage/shard-reader.ts'
import type { Catalog, Clock, Crc32, Random, Shards } from '../env.ts'
import type { ResolvedBucket } from '../model/requests.ts'
import type { ActorId } from '../model/versions/version-set.ts'

export interface ClusterMemberOptions extends LeadershipOptions, PeerSettings, RepairSettings {
  readonly nodeId: string
  readonly clock: Clock
  readonly random: Random
  readonly catalog: Catalog
  readonly shards: Shards
  readonly readerOf: (shard: number) => KeyReader
  readonly hashSeed: HashSeed
  readonly crc32: Crc32
  readonly clusterKey: Uint8Array
  readonly durability: Durability
  /** Limit for values, in bytes. Buckets may only lower it. Default: `Limits.valueBytesDefault`. */
  readonly valueBytesMax?: number
  /** The cluster to create if the catalog has none. Undefined: the node joins its seeds' cluster. */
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
  /** The actor under which this process assigns dots, until the actor is replaced. */
  readonly actor: ActorId
  /** Called if no other member knows a later write of `actor`, so that the actor can be kept. */
  readonly trustActor: () => void
  /** Whether acknowledged writes may be lost, because they were not durable at the last stop. */
  readonly mayLackWrites?: boolean
  /** Addresses where other members may be. */
  readonly seeds: readonly string[]
  /** Limit for hints, exchanges and moves together. Default: `RepairLimits.repairBytesPerSecondDefault`. */
  readonly repairBytesPerSecond?: number
  /** Describes this node to operators, with its history after `sinceMs`, and its load if that is requested. */
  readonly describe: (sinceMs: number | undefined, load: ReportRequest['load']) => NodeDescription
  /** Shows all threads of this node which requests need no other node. */
  readonly sharedReplicaMap: SharedReplicaMap
  /** Lets the requests and responses of one turn of the event loop share a packet. */
  readonly defer: Defer
  /** Allocates memory for values and contexts of responses. Default: a new array for each. */
  readonly allocate?: Allocate
  /** Returns whether this node was away, and has yet to learn what changed meanwhile. */
  readonly isCatchingUp?: () => boolean
  /** Handles the channels that belong to the caller. */
  readonly handlers?: ChannelHandlers
  /** Called when this node has switched to another epoch. */
  readonly adopted?: (topology: Topology) => void
  /** Called when the node stops being idle. */
  readonly woke?: () => void
  /** Called each time another node shows a different topology for the same epoch. */
  readonly forked?: (epoch: number, nodeId: string) => void
}

/**
 * Barred voters (cluster/topology/barred-voters.ts) regain their votes within this time if all
 * members are up. So a change waits this long for them before it fails.
 */
const barredWaitMs = 10_000
/** Time that a client's change waits for voters that seem down, because they may have just returned. */
const majorityWaitMs = 1_000
/** Ticks without work after which a node is idle. */
const quietTicksMin = 40

export class ClusterMember {
  readonly peers: ClusterPeers
  readonly topologyLog: TopologyLog
  readonly localShards: LocalShards
  readonly replicas: Replicas
  readonly promisedTerms: PromisedTerms
  readonly coordinator: Coordinator
  /** Runs requests on this thread, without waiting for the node to catch up. */
  readonly router: Router
  readonly confirm: Confirm
  readonly inspector: KeyInspector
  readonly notifications: MemberNotifications
  readonly repair: Repair
  readonly repairBudget: RepairBudget
  readonly healer: Healer
  /** Collects the reports of all members. */
  readonly reports: Reports
  readonly #options: ClusterMemberOptions
  readonly #lists: QuorumList
  readonly #bulkLoads: BulkLoads
  readonly #chosenRecords: ChosenRecords
  readonly #resyncList: ResyncList
  readonly #data: DataChannel
  readonly #handlers: ChannelHandlers
  readonly #replicaPlans: ReplicaPlans
  #replicaMap: TopologyReplicaMap | undefined
  /** The partitions that this node holds, in the table for which `#lacksData` last listed them. */
  #own: { readonly partitions: Topology['partitions']; readonly numbers: readonly number[] } | undefined
  #isFounding = false
  #buckets: ReadonlyMap<number, ResolvedBucket> = new Map()
  /** False while `sharedReplicaMap` still omits partitions that this node will serve. `tick` then publishes again. */
  #isAllPublished = true
  /** Since when barred voters block changes. Undefined: they do not. */
  #barredSinceMs: number | undefined
  #quietTicks = 0

  /**
   * Creates the parts from the bottom up. A part that needs a later one gets a function that
   * reaches it.
   * @throws CATALOG_CORRUPT, DISK_FAILED
   */
  constructor(options: ClusterMemberOptions) {
    const { nodeId: self, clock, random, catalog, crc32, clusterKey } = options
    this.#options = options
    options.sharedReplicaMap.clusterKey = clusterKey
    const nowMs = clock.monotonicMs()
    const replicaMap = (): TopologyReplicaMap => this.#replicaMap!
    const bucketOf = (id: number): ResolvedBucket | undefined => this.#buckets.get(id)
    const isRetired = (id: number): boolean => !this.#buckets.has(id) && isRetiredBucket(replicaMap().topology, id)
    const repairFirst = (partition: number): void => this.repair.exchanges.repairFirst(partition)

    // This node's own data.
    const budget = new RepairBudget(clock, options.repairBytesPerSecond ?? RepairLimits.repairBytesPerSecondDefault)
    this.repairBudget = budget
    const localShards = new LocalShards({
      ...options,
      isResyncPending: (partition) => this.repair.replicaManager.isResyncPending(partition),
      refused: repairFirst,
      readForRepair: (bytes) => budget.charge('reads', bytes),
      promised: (partition) => this.promisedTerms.of(partition),
      proofOf: (bucketId, partition) => this.#chosenRecords.proofOf(bucketId, partition),
    })
    this.localShards = localShards
    this.#chosenRecords = new ChosenRecords({ clock, localShards })
    const promisedTerms = new PromisedTerms({
      catalog,
      replicaMap,
      advance: (done) => this.peers.rollback.advance(done),
    })
    this.promisedTerms = promisedTerms
    const replicaPlans = new ReplicaPlans(self, replicaMap)
    this.#replicaPlans = replicaPlans
    this.#resyncList = new ResyncList(catalog)

    // The other nodes, and the agreement with them on the topology.
    const congestion = new Congestion()
    this.peers = new ClusterPeers({
      ...options,
      self,
      replicaMap: () => this.#replicaMap,
      epoch: () => (this.#replicaMap ?? this.topologyLog.topology!).epoch,
      replicaPlans,
      promisedTerms,
      congestion,
      localShards,
      resyncList: this.#resyncList,
      hints: () => this.repair.hints,
      isActorNew: options.mayLackWrites === true,
      isNew: catalog.get('topology/topology') === undefined,
      foundsAlone: options.founds?.members.length === 1,
      positionOffset: options.positionOffset ?? 0,
      lacksData: () => this.#lacksData(),
      concluded: (verdict) => {
        if (verdict === 'current') options.trustActor()
        this.#begin()
      },
      rolledBack: (stored) => this.#rolledBack(stored),
    })
    const { network, membership, reachability, rollback, calls, packets } = this.peers
    const store = new CatalogTopologyLogStore(catalog)
    this.topologyLog = new TopologyLog({
      nodeId: self,
      random,
      nowMs,
      store: {
        save: (rows, done) => {
          if (rows.vote === undefined) return store.save(rows, done)
          // Announce a new generation (rollback-check.ts) before the vote. The other members can
          // then detect a rollback that makes this node forget the vote.
          rollback.advance((error) => (error === undefined ? store.save(rows, done) : done(error)))
        },
      },
      remembersVotes: (voters) => rollback.remembersVotes(voters),
      stored: store.read(),
      ...(options.directoryId === undefined ? {} : { directoryId: options.directoryId }),
      send: (address, bytes) => network.sendTo(address, Channel.topologyLog, bytes, 'bulk'),
      addressOf: (other) => membership.addressOf(other),
      otherAddresses: ({ voters }) =>
        hasMajority(voters, this.peers.isAlive)
          ? []
          : options.seeds.filter((seed) => network.memberAt(seed) === undefined),
      activateVersion: (clusterVersion, done) => options.version.activate(clusterVersion, done),
      changed: (topology, before) => this.#adopt(topology, before),
      forked: (epoch, other) => options.forked?.(epoch, other),
    })

    // Calls to replicas, and their repair.
    const keep: HintSink['keep'] = (...hint) => this.repair.hints.keep(...hint)
    const replicas = new Replicas({
      self,
      clock,
      replicaMap,
      localShards,
      promisedTerms,
      packets,
      calls,
      budget,
      hints: { keep },
    })
    this.replicas = replicas
    this.repair = new Repair({
      ...options,
      self,
      replicaMap,
      replicaPlans,
      replicas,
      localShards,
      budget,
      bucketOf,
      buckets: () => this.#buckets.values(),
      isRetiredBucket: isRetired,
      // A node that has left must not wait for a dead member before it can be switched off.
      givesUpOn: (target) => !network.members.has(self) && this.healer.isOverdue(target),
      peers: this.peers,
      topologyLog: this.topologyLog,
      resyncList: this.#resyncList,
      chosenRecords: this.#chosenRecords,
      links: { oldestMsOf: (site) => this.coordinator.siteLinks.oldestMsOf(site) },
    })
    const { hints, replicaManager, transfers, backlogs, siteLags } = this.repair
    this.healer = new Healer({
      ...options,
      self,
      reachability,
      topology: () => replicaMap().topology,
      gather: (done) => this.gather({}, done),
      change: (apply, done) => this.change(apply, done),
    })

    // The requests of clients.
    this.#bulkLoads = new BulkLoads({ ...options, self, replicaMap, replicas, localShards, congestion })
    this.coordinator = new Coordinator({
      ...options,
      self,
      replicaMap,
      replicaPlans,
      replicas,
      localShards,
      promisedTerms,
      bucketOf,
      hints,
      reachability,
      bulkLoads: this.#bulkLoads,
    })
    const { replicaWaits } = this.coordinator.parts
    this.#lists = new QuorumList({ self, clock, replicaMap, replicas, clusterKey, replicaWaits })
    this.inspector = new KeyInspector({ clock, replicaMap, replicas, actors: this.coordinator.parts.actors })
    this.confirm = (request, done) => {
      const parts = { self, clock, replicaMap: replicaMap(), replicas, congestion, tracker: this.repair.tracker }
      new ConfirmCall(parts, request, done).run()
    }
    this.router = new Router({
      ...options,
      member: self,
      localShards,
      service: this.coordinator,
      lists: this.#lists,
      confirm: this.confirm,
    })
    this.notifications = new MemberNotifications({
      ...options,
      self,
      replicaMap,
      readScopeOf: (id) => this.coordinator.readScopeOf(id),
      send: (to, bytes) => network.send(to, Channel.notifications, bytes),
    })

    // The requests of other nodes.
    const replicaServer = new ReplicaServer({
      replicaMap,
      replicas,
      localShards,
      promisedTerms,
      repairFirst,
      isCopying: (partition) => transfers.isCopying(partition),
      bootId: () => this.peers.bootId,
      resetsOf: (partition) => replicaManager.replicaOf(partition).resets,
      handedOverEpoch: () => replicaManager.handedOverEpoch,
      send: this.peers.sendData,
    })
    const requestServer = new PeerRequestServer({
      clock,
      crc32,
      replicaMap,
      replicaPlans,
      replicas,
      packets,
      promisedTerms,
      repairFirst,
      isRetiredBucket: isRetired,
      oversized: this.repair.oversized,
      server: replicaServer,
      congestion,
      leader: this.coordinator.kinds.strong.leader,
      relays: this.coordinator.relays,
      bulkLoads: this.#bulkLoads.receiver,
    })
    this.#data = new DataChannel({
      clock,
      requestServer,
      replicaServer,
      peers: this.peers,
      topologyLog: this.topologyLog,
      replicaMap: () => this.#replicaMap,
      wake: () => this.wake(),
    })
    this.reports = new Reports({
      self,
      calls,
      version: options.version,
      report: ({ startsRepair, sinceMs, load }) => {
        if (startsRepair === true) backlogs.repairAll()
        const description = options.describe(sinceMs, load)
        const progress = { backlogs: backlogs.list(), lags: siteLags.list(), healing: this.healer.report }
        return { ...description, ...progress, epoch: replicaMap().epoch }
      },
      send: (to, bytes) => network.send(to, Channel.reports, bytes),
    })
    this.#handlers = this.#channelHandlers()
    this.#findTopology()
    const others = [...network.members.values()].filter((address) => address !== options.address)
    membership.join([...new Set([...others, ...options.seeds])], nowMs)
  }

  #channelHandlers(): ChannelHandlers {
    const { clock, handlers } = this.#options
    const { network } = this.peers
    return {
      ...handlers,
      ...this.peers.handlers,
      [Channel.data]: (from, message) => this.#data.receive(from, message),
      [Channel.topologyLog]: (from, message) =>
        this.#isChecking || this.topologyLog.receive(from.address, afterChannel(message), clock.monotonicMs()),
      [Channel.moves]: (from, message) => this.repair.moves.receive(from.nodeId, afterChannel(message)),
      [Channel.reports]: (from, message) =>
        this.#replicaMap === undefined || this.reports.receive(network.remember(from), afterChannel(message)),
      [Channel.notifications]: (from, message) =>
        this.#replicaMap === undefined || this.notifications.receive(network.remember(from), afterChannel(message)),
    }
  }

  /** Begins to check the stored topology, to store the first one, or to fetch one. Each ends in `#adopt`. */
  #findTopology(): void {
    const options = this.#options
    if ((this.topologyLog.topology ?? options.founds) === undefined) options.time.reset()
    if (this.topologyLog.topology !== undefined) this.peers.adopt(this.topologyLog.topology)
    else if (options.founds !== undefined) this.#found(options.founds)
    else if (options.isClusterNew === true) this.topologyLog.follow(options.seeds)
    // This node has no topology, but it may be a member that lost its data directory. The cluster
    // then counts on data that the node no longer has. So all partitions need a resync.
    else this.#resyncList.addAll(() => this.topologyLog.follow(options.seeds))
  }

  /** Whether the stored topology is on hold until the rollback check has a verdict. */
  get #isChecking(): boolean {
    return this.#replicaMap === undefined && this.topologyLog.topology !== undefined
  }

  /** Whether this node lost data that other replicas have not restored yet. */
  #lacksData(): boolean {
    const { partitions = [] } = this.topologyLog.topology ?? {}
    // Each member that starts causes a call, so the own partitions are listed once for each epoch.
    if (this.#own?.partitions !== partitions) {
      const isOwn = (partition: number): boolean =>
        replicasOf(partitions[partition]!, 'stability').includes(this.#options.nodeId)
      this.#own = { partitions, numbers: [...partitions.keys()].filter(isOwn) }
    }
    return this.#own.numbers.some((each) => this.#resyncList.has(each) || this.localShards.isResyncing(each))
  }

  /**
   * Handles the discovery that this node's files are an old copy, which may lack writes and votes.
   * Calls `stored` once the catalog records that all partitions need a resync.
   */
  #rolledBack(stored: () => void): void {
    this.#options.logger.emit('node.rolledBack', {})
    this.topologyLog.renewAcceptor()
    // Serve nothing until the resync list is in the catalog. Otherwise a restart would forget the
    // rollback, and the node would serve its old data as complete.
    this.#resyncList.addAll(() => {
      stored()
      this.#begin()
    })
    if (this.#replicaMap === undefined) return
    this.#invalidate()
    this.#retrack()
  }

  /** Starts to use the stored topology, if it was on hold for the rollback check. */
  #begin(): void {
    if (this.#isChecking) this.#adopt(this.topologyLog.topology!, undefined)
  }

  /** The topology in use. Undefined until this node learns of one. Until then it serves no requests. */
  get topology(): Topology | undefined {
    return this.#replicaMap?.topology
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
    const { pendingCount, siteLinks } = this.coordinator
    return pendingCount + siteLinks.pendingCount + this.#lists.pendingCount + this.#bulkLoads.pendingCount
  }

  /** Whether any work is left that advances on ticks. */
  get #hasWork(): boolean {
    return this.pendingCount + this.topologyLog.changesPending > 0 || this.repair.hasWork
  }

  /** Changes the topology. Calls `done` once. */
  change(apply: TopologyChange, done: ChangeDone, abortReason?: AbortReason): void {
    this.wake()
    const barred = this.barredVoters
    const nowMs = this.#options.clock.monotonicMs()
    const mayWait = barred?.down.length === 0 && nowMs < (this.#barredSinceMs ?? nowMs) + barredWaitMs
    if (barred === undefined || mayWait) this.topologyLog.change(apply, done, abortReason)
    else done({ type: 'failed', error: barredError(barred) })
  }

  /**
   * Changes the topology for a client. While too few voters are up, the change fails early and
   * names them, because the client would time out long before the change does.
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

  /** Starts to save what the node needs at its next start. Call this last before a clean stop. */
  stop(): void {
    this.peers.rollback.peers.save()
  }

  /** Handles a message of another node. `respond` sends a response on the connection of the message. */
  receive(from: Peer, bytes: Uint8Array, respond?: Respond): void {
    const channel = channelOfMessage(bytes)
    if (!this.#handlers[channel]?.(from, bytes, respond)) this.peers.unreadable.record(from.nodeId, channel)
  }

  /**
   * Collects the reports of all members that are alive and respond, and of `waiting`, which are not
   * members yet. Requires a topology.
   */
  gather(request: ReportRequest, done: (reports: GatheredReports) => void, waiting: readonly Peer[] = []): void {
    const alive = this.topology!.members.map(({ nodeId }) => nodeId).filter((nodeId) => this.isAlive(nodeId))
    for (const peer of waiting) this.peers.network.remember(peer)
    this.reports.gather([...alive, ...waiting.map(({ nodeId }) => nodeId)], request, done)
  }

  /** Returns a bucket of the current topology. */
  bucket(id: number): ResolvedBucket | undefined {
    return this.#buckets.get(id)
  }

  /** Returns the other members, even before the topology is in use. Returns none if this node is not a member. */
  otherMembers(): { readonly address: string; readonly isAlive: boolean }[] {
    const { network } = this.peers
    const others = network.members.has(this.#options.nodeId) ? this.peers.others : []
    return others.map((nodeId) => ({ address: network.addressOf(nodeId)!, isAlive: this.isAlive(nodeId) }))
  }

  /** Returns the replicas that may lead a partition. The leader of the highest known term is first. */
  leadersOf(partition: number): readonly string[] {
    const { nodes, candidates: mask } = this.#replicaPlans.of(partition, 'strong')
    const candidates = nodesIn(nodes, mask)
    const leader = nodes[leaderOf(this.#replicaPlans, partition, this.promisedTerms.of(partition))]
    return candidates.toSorted((a, b) => Number(b === leader) - Number(a === leader))
  }

  /** Whether this node can reach a node now. */
  isAlive(nodeId: string): boolean {
    return this.peers.isAlive(nodeId)
  }

  /**
   * Call this when a shard has stopped. It will recover only the data in its log, which may be less
   * than it has reported to other replicas. So all exchanges restart.
   */
  shardDown(shard: number): void {
    this.#invalidate()
    this.localShards.shardDown(shard)
  }

  /**
   * Withdraws what this node has reported about its data, because some of that data may be lost.
   * Other nodes notice it by the new boot id.
   */
  #invalidate(): void {
    this.wake()
    this.peers.bootId = this.#options.random.u32()
    this.repair.exchanges.cut()
    this.repair.tracker.invalidate()
  }

  /**
   * Call this when a shard is about to recover from its log. The shard must learn again which
   * partitions have replicas elsewhere.
   */
  shardRestarted(): void {
    this.#retrack()
  }

  #retrack(): void {
    this.#options.sharedReplicaMap.clear()
    this.repair.replicaManager.retrack()
    this.#publishReplicaMap()
  }

  #publishReplicaMap(): void {
    const { sharedReplicaMap, nodeId } = this.#options
    const { topology } = this
    if (topology === undefined) return
    this.#isAllPublished = sharedReplicaMap.publish(
      topology,
      nodeId,
      (partition) => !this.repair.replicaManager.isResyncPending(partition),
    )
  }

  /** Handles a message that was not sent, because no process listened at its address. */
  returned(address: string, bytes: Uint8Array): void {
    this.#data.returned(address, bytes)
  }

  /** Handles a response of a shard. */
  receiveResponse(u8: Uint8Array, i32: Int32Array, start: number): void {
    if (frameKindAt(u8, start) === FrameKind.notification) this.notifications.receiveFrame(u8, start)
    else this.localShards.receive(u8, i32, start)
  }

  /** Call this every 20 to 100 ms. The longer interval suits a node that `isIdle`. */
  tick(): void {
    const nowMs = this.#options.clock.monotonicMs()
    this.peers.tick(nowMs)
    if (this.#isChecking) {
      this.localShards.tick()
      this.peers.calls.tick()
      this.repair.hints.load()
      return
    }
    this.topologyLog.tick(nowMs)
    this.#barredSinceMs = this.barredVoters && (this.#barredSinceMs ?? nowMs)
    if (this.#replicaMap === undefined) {
      const { founds } = this.#options
      if (founds !== undefined && !this.#isFounding) this.#found(founds)
      return
    }
    if (this.#hasWork) this.wake()
    else if (!this.isIdle) this.#quietTicks++
    this.localShards.tick()
    this.coordinator.tick()
    this.#lists.tick()
    this.#bulkLoads.receiver.tick(nowMs)
    this.router.tick()
    this.notifications.tick()
    this.peers.packets.tick()
    this.peers.calls.tick()
    this.repair.tick(nowMs)
    this.healer.tick()
    if (!this.#isAllPublished) this.#publishReplicaMap()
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
    const { valueBytesMax = Limits.valueBytesDefault, sharedReplicaMap } = this.#options
    this.wake()
    // Other threads respond from their own replica as long as `sharedReplicaMap` allows it. Stop
    // them first, or they could respond under the old epoch while this node acts under the new one.
    sharedReplicaMap.clear()
    const { buckets, replicationFactor } = topology
    if (buckets !== before?.buckets || replicationFactor !== before.replicationFactor) {
      this.#buckets = new Map(
        buckets.map((bucket) => [bucket.id, bucketInForce(bucket, valueBytesMax, replicationFactor)]),
      )
      this.#chosenRecords.setBuckets(this.#buckets.values())
    }
    const { network, membership, reachability, stalledDisks } = this.peers
    this.#replicaMap = new TopologyReplicaMap(
      topology,
      this.#options.nodeId,
      reachability,
      stalledDisks,
      this.#replicaMap,
    )
    this.peers.adopt(topology)
    this.coordinator.kinds.strong.leader.retain((id) => this.#buckets.has(id))
    this.repair.replicaManager.adopt(topology)
    this.repair.transfers.adopt(topology)
    this.#publishReplicaMap()
    this.notifications.adopt(topology, before)
    for (const { nodeId } of before?.members ?? []) {
      if (!network.members.has(nodeId) && nodeId !== this.#options.nodeId) membership.forget(nodeId)
    }
    this.#options.adopted?.(topology)
  }
}
