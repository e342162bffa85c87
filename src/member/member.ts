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

import { Coordinator } from '../buckets/coordinator.ts'
import { KeyInspector } from '../buckets/key-inspector.ts'
import { Router } from '../buckets/router.ts'
import { ChosenRecords } from '../buckets/strong/chosen-records.ts'
import { PromisedTerms } from '../buckets/strong/promised-terms.ts'
import { leaderOf } from '../buckets/strong/term.ts'
import { VerifiedList } from '../buckets/verified-list.ts'
import { BulkLoads } from '../cluster/bulk/bulk-loads.ts'
import { type Confirm, ConfirmCall } from '../cluster/bulk/confirm.ts'
import { ClusterPeers } from '../cluster/cluster-peers.ts'
import { firstVersionWith } from '../cluster/cluster-version.ts'
import { DataChannel } from '../cluster/data-channel.ts'
import { Forgetter } from '../cluster/healing/forgetter.ts'
import { Healer } from '../cluster/healing/healer.ts'
import { nodesIn } from '../cluster/masks.ts'
import { Repair } from '../cluster/repair/repair.ts'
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
import { PeerRequestServer } from '../cluster/replica/peer-request-server.ts'
import type { HintSink } from '../cluster/replica/replica.ts'
import { ReplicaPlans } from '../cluster/replica/replica-plan.ts'
import { ReplicaServer } from '../cluster/replica/replica-server.ts'
import { Replicas } from '../cluster/replica/replicas.ts'
import { TopologyReplicaMap } from '../cluster/replica/topology-replica-map.ts'
import { type GatheredReports, type ReportRequest, Reports } from '../cluster/reports.ts'
import type { BarredVoters } from '../cluster/topology/barred-voters.ts'
import { bucketInForce } from '../cluster/topology/buckets.ts'
import type { AbortReason, ChangeDone, TopologyChange } from '../cluster/topology/proposals.ts'
import { hasMajority, replicasOf } from '../cluster/topology/replica-sets.ts'
import { isRetiredBucket, type Topology } from '../cluster/topology/topology.ts'
import { TopologyLog } from '../cluster/topology/topology-log.ts'
import {
  CatalogTopologyLogStore,
  TimedTopologyLogStore,
  type TopologyLogStore,
} from '../cluster/topology/topology-log-store.ts'
import { MemberNotifications } from '../cluster/watch/member-notifications.ts'
import { Limits } from '../config.ts'
import { FrameKind, frameKindAt } from '../engine/frames/frame.ts'
import type { ResolvedBucket } from '../model/requests.ts'
import { ChangeGuard } from './change-guard.ts'
import type { ClusterMemberOptions } from './member-options.ts'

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
  readonly #changeGuard: ChangeGuard
  readonly #lists: VerifiedList
  readonly #bulkLoads: BulkLoads
  readonly #chosenRecords: ChosenRecords
  readonly #resyncList: ResyncList
  readonly #data: DataChannel
  readonly #handlers: ChannelHandlers
  readonly #replicaPlans: ReplicaPlans
  #replicaMap: TopologyReplicaMap | undefined
  /**
   * A cache for `#lacksData`: the `numbers` of the partitions that this node holds in the table
   * `partitions`.
   */
  #ownPartitions: { readonly partitions: Topology['partitions']; readonly numbers: readonly number[] } | undefined
  #isFounding = false
  /** The latest decided epoch that this node knows, and its buckets. It may not be stored yet. */
  #latest: Topology | undefined
  #buckets: ReadonlyMap<number, ResolvedBucket> = new Map()
  /** False while `sharedReplicaMap` still omits partitions that this node will serve. `tick` then publishes again. */
  #isAllPublished = true
  #quietTicks = 0

  /**
   * Creates the parts from the bottom up. A part that needs a later one gets a function that
   * reaches it.
   * @throws CATALOG_CORRUPT, DISK_FAILED
   */
  constructor(options: ClusterMemberOptions) {
    const { nodeId: self, clock, catalog, clusterKey } = options
    this.#options = options
    options.sharedReplicaMap.clusterKey = clusterKey
    const nowMs = clock.monotonicMs()
    const replicaMap = (): TopologyReplicaMap => this.#replicaMap!
    const bucketOf = (id: number): ResolvedBucket | undefined => this.bucket(id)
    const isRetired = (id: number): boolean => !this.#buckets.has(id) && isRetiredBucket(replicaMap().topology, id)
    const repairFirst = (partition: number): void => this.repair.exchanges.repairFirst(partition)

    // This node's own data.
    const budget = new RepairBudget(clock, options.repairBytesPerSecond ?? 0)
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
    const congestion = new Congestion((node) => this.#replicaMap?.siteOf(node) !== this.#replicaMap?.siteOf(self))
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
        this.#releaseTopology()
      },
      rolledBack: (stored) => this.#rolledBack(stored),
    })
    const { network, membership, reachability, calls, packets } = this.peers
    const logStore = this.#newTopologyLogStore()
    this.topologyLog = this.#newTopologyLog(logStore, nowMs)
    this.#changeGuard = new ChangeGuard({
      clock,
      topologyLog: this.topologyLog,
      topology: () => this.topology!,
      isAlive: (nodeId) => this.isAlive(nodeId),
      store: logStore,
      slowNodes: this.peers.slowNodes,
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
      givesUpOn: (target) => !network.members.has(self) && this.healer.isDueForEviction(target),
      peers: this.peers,
      topologyLog: this.topologyLog,
      resyncList: this.#resyncList,
      chosenRecords: this.#chosenRecords,
      links: { oldestMsOf: (site) => this.coordinator.siteLinks.oldestMsOf(site) },
    })
    const { hints, replicaManager, transfers } = this.repair
    const forgetter = new Forgetter(reachability, this.topologyLog.topology)
    this.healer = new Healer({
      ...options,
      self,
      reachability,
      forgetter,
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
      slowNodes: this.peers.slowNodes,
      bulkLoads: this.#bulkLoads,
    })
    const { replicaWaits } = this.coordinator.parts
    const hasTallies = (): boolean => options.version.active >= firstVersionWith.tallies
    const hasOutlines = (): boolean => options.version.active >= firstVersionWith.outlines
    this.#lists = new VerifiedList({
      self,
      clock,
      replicaMap,
      replicaPlans,
      replicas,
      clusterKey,
      replicaWaits,
      hasTallies,
      hasOutlines,
      chosenRecords: this.#chosenRecords,
    })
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
      replicaMap,
      replicaPlans,
      replicas,
      packets,
      promisedTerms,
      repairFirst,
      isRetiredBucket: isRetired,
      oversized: this.repair.oversized,
      server: replicaServer,
      budget,
      congestion,
      leader: this.coordinator.kinds.strong.leader,
      relays: this.coordinator.relays,
      bulkLoads: this.#bulkLoads.receiver,
    })
    this.#data = new DataChannel({
      clock,
      forgetter,
      requestServer,
      replicaServer,
      peers: this.peers,
      topologyLog: this.topologyLog,
      replicaMap: () => this.#replicaMap,
      wake: () => this.wake(),
    })
    this.reports = this.#newReports()
    this.#handlers = this.#channelHandlers()
    this.#findTopology()
    const others = [...network.members.values()].filter((address) => address !== options.address)
    membership.join([...new Set([...others, ...options.seeds])], nowMs)
  }

  #newTopologyLogStore(): TimedTopologyLogStore {
    const { catalog, clock, pauses } = this.#options
    const store = new CatalogTopologyLogStore(catalog)
    const save: TopologyLogStore['save'] = (rows, done) => {
      if (rows.vote === undefined) return store.save(rows, done)
      // Announce a new generation (rollback-check.ts) before the vote. The other members can
      // then detect a rollback that makes this node forget the vote.
      this.peers.rollback.advance((error) => (error === undefined ? store.save(rows, done) : done(error)))
    }
    // A pause of the process is no fault of the disk.
    return new TimedTopologyLogStore({ save }, () => pauses.awakeAt(clock.monotonicMs()))
  }

  #newTopologyLog(store: TopologyLogStore, nowMs: number): TopologyLog {
    const options = this.#options
    const { nodeId: self, random, catalog } = options
    const { network, membership, rollback } = this.peers
    return new TopologyLog({
      nodeId: self,
      random,
      nowMs,
      store,
      remembersVotes: (voters) => rollback.remembersVotes(voters),
      stored: new CatalogTopologyLogStore(catalog).read(),
      ...(options.directoryId === undefined ? {} : { directoryId: options.directoryId }),
      send: (address, bytes) => network.sendTo(address, Channel.topologyLog, bytes, 'bulk'),
      addressOf: (other) => membership.addressOf(other),
      otherAddresses: ({ voters }) =>
        hasMajority(voters, this.peers.isAlive)
          ? []
          : options.seeds.filter((seed) => network.memberAt(seed) === undefined),
      activateVersion: (clusterVersion, done) => options.version.activate(clusterVersion, done),
      learned: (topology) => {
        if (topology.epoch > (this.#latest?.epoch ?? 0)) this.#learn(topology)
      },
      changed: (topology, before) => this.#adopt(topology, before),
      forked: (epoch, other) => options.forked?.(epoch, other),
    })
  }

  #newReports(): Reports {
    const options = this.#options
    const { network, calls } = this.peers
    const { backlogs, siteLags } = this.repair
    return new Reports({
      self: options.nodeId,
      calls,
      version: options.version,
      report: ({ startsRepair, sinceMs, load }) => {
        if (startsRepair === true) backlogs.repairAll()
        const description = options.describe(sinceMs, load)
        const progress = { backlogs: backlogs.list(), lags: siteLags.list(), healing: this.healer.report }
        return { ...description, ...progress, spare: options.spareSpace(), epoch: this.#replicaMap!.epoch }
      },
      send: (to, bytes) => network.send(to, Channel.reports, bytes),
    })
  }

  #channelHandlers(): ChannelHandlers {
    const { clock, handlers } = this.#options
    const { network } = this.peers
    return {
      ...handlers,
      ...this.peers.handlers,
      [Channel.data]: (from, message) => this.#data.receive(from, message),
      [Channel.topologyLog]: (from, message) =>
        this.#isTopologyOnHold || this.topologyLog.receive(from.address, afterChannel(message), clock.monotonicMs()),
      [Channel.moves]: (from, message) => this.repair.moves.receive(from.nodeId, afterChannel(message)),
      [Channel.reports]: (from, message) =>
        this.#replicaMap === undefined || this.reports.receive(network.remember(from), afterChannel(message)),
      [Channel.notifications]: (from, message) =>
        this.#replicaMap === undefined || this.notifications.receive(network.remember(from), afterChannel(message)),
    }
  }

  /**
   * Starts to obtain a topology, which ends in `#adopt`. A node that has stored one first checks
   * that its files were not rolled back. Any other node founds its cluster, or fetches the
   * topology from its seeds.
   */
  #findTopology(): void {
    const options = this.#options
    if ((this.topologyLog.topology ?? options.founds) === undefined) options.time.reset()
    if (this.topologyLog.topology !== undefined) {
      this.#learn(this.topologyLog.topology)
      this.peers.adopt(this.topologyLog.topology)
    } else if (options.founds !== undefined) this.#found(options.founds)
    else if (options.isClusterNew === true) this.topologyLog.follow(options.seeds)
    // This node has no topology, but it may be a member that lost its data directory. The cluster
    // then counts on data that the node no longer has. So all partitions need a resync.
    else this.#resyncList.addAll(() => this.topologyLog.follow(options.seeds))
  }

  /** Whether the stored topology is on hold until the rollback check has a verdict. */
  get #isTopologyOnHold(): boolean {
    return this.#replicaMap === undefined && this.topologyLog.topology !== undefined
  }

  /** Whether this node lost data that other replicas have not restored yet. */
  #lacksData(): boolean {
    const { partitions = [] } = this.topologyLog.topology ?? {}
    // This runs whenever another member starts, so the list is cached until the table changes.
    if (this.#ownPartitions?.partitions !== partitions) {
      const isOwn = (partition: number): boolean =>
        replicasOf(partitions[partition]!, 'stability').includes(this.#options.nodeId)
      this.#ownPartitions = { partitions, numbers: [...partitions.keys()].filter(isOwn) }
    }
    return this.#ownPartitions.numbers.some((each) => this.#resyncList.has(each) || this.localShards.isResyncing(each))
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
      this.#releaseTopology()
    })
    if (this.#replicaMap === undefined) return
    this.#invalidateReportedData()
    this.#retrack()
  }

  /** Starts to use the stored topology, if it was on hold for the rollback check. */
  #releaseTopology(): void {
    if (this.#isTopologyOnHold) this.#adopt(this.topologyLog.topology!, undefined)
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
    // The rare ticks of an idle node could miss that it is still starved.
    const isStarved = this.peers.slowNodes.detector.slowness?.cause === 'cpu'
    return this.pendingCount + this.topologyLog.changesPending > 0 || this.repair.hasWork || isStarved
  }

  /** Changes the topology. Calls `done` once. */
  change(apply: TopologyChange, done: ChangeDone, abortReason?: AbortReason): void {
    this.wake()
    this.#changeGuard.propose(apply, done, abortReason)
  }

  /**
   * Changes the topology for a client. It fails early if it cannot succeed here (change-guard.ts),
   * because the client would time out long before the change does.
   */
  requestChange(apply: TopologyChange, done: ChangeDone): void {
    this.change(apply, done, this.#changeGuard.newAbortReason())
  }

  /** The barred voters, if they keep the cluster from changing. */
  get barredVoters(): BarredVoters | undefined {
    return this.#changeGuard.barredVoters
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

  /** Returns a bucket of the latest epoch that this node knows. No bucket has replicas until a topology is in use. */
  bucket(id: number): ResolvedBucket | undefined {
    return this.#replicaMap && this.#buckets.get(id)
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
    this.#invalidateReportedData()
    this.coordinator.kinds.strong.leader.shardDown(shard, this.#options.shards.count)
    this.localShards.shardDown(shard)
  }

  /**
   * Invalidates what this node has told other replicas about its data, because some of that data
   * may be lost. It takes a new boot id, so that the other nodes discard their results of earlier
   * exchanges with it.
   */
  #invalidateReportedData(): void {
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
    if (this.#isTopologyOnHold) {
      this.localShards.tick()
      this.peers.calls.tick()
      this.repair.hints.load()
      return
    }
    this.topologyLog.tick(nowMs)
    this.#changeGuard.tick(nowMs)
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
    // The healer comes first, so that an eviction is planned before the next wave of moves begins.
    this.healer.tick()
    this.repair.tick(nowMs)
    if (!this.#isAllPublished) this.#publishReplicaMap()
  }

  /** Creates the cluster. `tick` retries if this fails, for example because the disk is full. */
  #found(topology: Topology): void {
    this.#isFounding = true
    this.topologyLog.found(topology, () => {
      this.#isFounding = false
    })
  }

  /**
   * Switches to the buckets and users of an epoch. They do not wait for the disk, or a node with a
   * frozen file system would deny a new bucket, and accept a revoked token.
   */
  #learn(topology: Topology): void {
    const { valueBytesMax = Limits.valueBytesDefault } = this.#options
    const before = this.#latest
    this.#latest = topology
    const { buckets, replicationFactor } = topology
    if (buckets !== before?.buckets || replicationFactor !== before.replicationFactor) {
      this.#buckets = new Map(
        buckets.map((bucket) => [bucket.id, bucketInForce(bucket, valueBytesMax, replicationFactor)]),
      )
      this.#chosenRecords.setBuckets(this.#buckets.values())
    }
    this.#options.learned?.(topology)
  }

  /** Switches to another topology, which is stored. */
  #adopt(topology: Topology, before: Topology | undefined): void {
    const { sharedReplicaMap } = this.#options
    this.wake()
    // Other threads respond from their own replica as long as `sharedReplicaMap` allows it. Stop
    // them first, or they could respond under the old epoch while this node acts under the new one.
    sharedReplicaMap.clear()
    if (topology !== this.#latest && topology.epoch >= (this.#latest?.epoch ?? 0)) this.#learn(topology)
    const { network, membership, reachability, speedOf } = this.peers
    this.#replicaMap = new TopologyReplicaMap(topology, this.#options.nodeId, reachability, speedOf, this.#replicaMap)
    this.peers.adopt(topology)
    this.coordinator.kinds.strong.leader.retain((id) => this.#buckets.has(id))
    this.repair.replicaManager.adopt(topology)
    this.repair.space.adopt(topology)
    this.repair.transfers.adopt(topology)
    this.#publishReplicaMap()
    this.notifications.adopt(topology, before)
    // Gossip goes on observing a node that has left but runs, because it may still hand over data.
    for (const { nodeId } of before?.members ?? [])
      if (!network.members.has(nodeId) && !reachability.isAlive(nodeId)) membership.forget(nodeId)
    this.#options.adopted?.(topology)
  }
}
