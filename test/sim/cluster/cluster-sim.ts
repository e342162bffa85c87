/**
 * Simulates a whole cluster in one thread, from one seed. Real nodes run over simulated networks,
 * disks and clocks, with clients that read and write, and random faults. In the first phase, faults
 * and load run together. Then all faults are healed, the load ends, and the replicas must agree.
 */

import assert from 'node:assert/strict'
import type { BucketId } from '../../../src/base/ids.ts'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import type { Router } from '../../../src/buckets/router.ts'
import { movesLeft, stageOfMoves } from '../../../src/cluster/topology/moves.ts'
import type { TopologyChange } from '../../../src/cluster/topology/proposals.ts'
import { readSet } from '../../../src/cluster/topology/replica-sets.ts'
import { type PartitionState, refusal, type Topology } from '../../../src/cluster/topology/topology.ts'
import { changeMembers, type MemberChange, type NewMember } from '../../../src/cluster/topology/transitions.ts'
import { ClusterLimits, Limits, RepairLimits } from '../../../src/config.ts'
import { FrameKind } from '../../../src/engine/frames/frame.ts'
import type { TopologyBucket } from '../../../src/model/bucket-shape.ts'
import type { ReadResponse, Receipt, ResolvedBucket } from '../../../src/model/requests.ts'
import { isAtRest } from '../../cluster/topology/transition-invariants.ts'
import { sumOfCounts } from '../../support/counts.ts'
import { enableExpensiveChecks } from '../../support/expensive-checks.ts'
import { lowerLimits } from '../../support/limits.ts'
import { BoundsOracle } from './checkers/bounds-oracle.ts'
import { Evictions } from './checkers/evictions.ts'
import { checkFinally, exchangePauseMs } from './checkers/final-checks.ts'
import { SpaceWaits } from './checkers/headroom.ts'
import { type Clocks, History, HistoryViolation, type Observation } from './checkers/history.ts'
import { Observer, offsetsOf, partitionOf, valuesOf } from './checkers/observer.ts'
import { TraceHash } from './checkers/trace-hash.ts'
import { keepKeysCold, readColdKeys } from './cold-keys.ts'
import { EventQueue } from './event-queue.ts'
import { ClusterFaults } from './faults/cluster-faults.ts'
import type { Link } from './faults/fault.ts'
import {
  changeKinds,
  type FaultKind,
  factorKinds,
  imageKinds,
  losingKinds,
  moveKinds,
  unnoticedKinds,
} from './faults/fault-kinds.ts'
import { useFewPartitions } from './few-partitions.ts'
import { Listers } from './listers.ts'
import { MergingWorkload } from './merging/merging-workload.ts'
import { hasKind, splitPacket } from './packets.ts'
import { placed, topologyOf } from './preset-topology.ts'
import { isOfLifecycle, SimNetwork } from './sim-network.ts'
import { SimNode } from './sim-node.ts'
import type { ClusterSimOptions, ClusterSimResult } from './sim-options.ts'
import { SimSites } from './sim-sites.ts'
import { StrongWorkload, strongKeysOf } from './strong/strong-workload.ts'
import { SimWatchers } from './watchers.ts'
import { Workload } from './workload.ts'

export type { ClusterSimOptions, ClusterSimResult }

const bucketId = 1 as BucketId
const otherBucketId = 2 as BucketId
/** Long, since a node that all others consider dead is contacted only now and then. */
const noticeMs = 300_000
const clientsDefault = 16
const usualKeys = 32
/** Number of keys used in buckets other than the default one. */
const fewKeys = 12
const zones = 3
const evictionsWatchMs = 50
const manyKeys = 500
/** Errors that clients cause by leaving siblings, whatever the nodes do. */
const limitCodes = new Set(['TOO_MANY_SIBLINGS', 'VERSION_SET_TOO_LARGE'])

/**
 * While sites are cut, a merging key remembers its writes. A real record has space for all that the
 * limits allow, but a tiny one only for about a hundred, which a long run exceeds.
 */
const needsLargeRecords = ({ conflict, faults, operations }: ClusterSimOptions): boolean =>
  conflict === 'merge' && faults.includes('siteCut') && operations > 600

export class ClusterSim {
  readonly options: ClusterSimOptions
  readonly random: SeededRandom
  readonly events = new EventQueue()
  readonly network: SimNetwork
  readonly nodes: SimNode[] = []
  readonly history = new History()
  readonly faultCounts: Record<string, number> = {}
  readonly bucket: ResolvedBucket
  readonly keys: readonly string[]
  readonly workload: Workload
  readonly strong: StrongWorkload | undefined
  readonly merging: MergingWorkload | undefined
  readonly listers: Listers
  readonly watchers: SimWatchers
  readonly sites: SimSites
  readonly faults: ClusterFaults
  readonly observer: Observer = new Observer(this)
  readonly #evictions = new Evictions()
  readonly #spaceWaits = new SpaceWaits()
  readonly #hash = new TraceHash()
  /** Faults and load are over. */
  isHealed = false
  /** After that, the cluster has recovered from the faults. */
  isSettled = false
  #changesRequested = 0
  #latest: Topology | undefined
  readonly leaps: { readonly atMs: number; readonly byMs: number }[] = []
  readonly #victim: number
  readonly violations: string[] = []
  readonly #byName = new Map<string, SimNode>()
  readonly founds: Topology
  /** A node, and another one whose state it had not noticed at the last check. */
  #unnoticed: readonly [SimNode, SimNode] | undefined

  constructor(options: ClusterSimOptions) {
    this.options = options
    using _ = this.#usePartitions()
    this.random = new SeededRandom(options.seed)
    this.network = new SimNetwork(this.events, this.random.fork('network'), new SeededRandom(`${options.seed} life`))
    this.sites = new SimSites(this)
    const isStrong = options.consistency === 'strong'
    const level = options.degrades === true ? 'prefer-quorum' : 'quorum'
    this.bucket = {
      id: bucketId,
      name: 'default',
      consistency: options.consistency ?? 'available',
      replicationFactor: Math.min(options.replicationFactor ?? 3, options.nodes),
      r: level,
      w: options.w ?? level,
      conflict: options.conflict ?? 'siblings',
      nonAtomicMulti: options.conflict === 'merge',
      nonExclusiveNx: options.features?.includes('nx') === true,
      durability: isStrong ? 'sync' : undefined,
      ttlMs: undefined,
      valueBytesMax: Limits.valueBytesDefault,
    }
    this.#victim = this.random.below(options.nodes)
    this.keys =
      options.keys ??
      (isStrong ? strongKeysOf(options) : undefined) ??
      Array.from(
        { length: options.hasManyKeys === true ? manyKeys : usualKeys },
        (_, index) => `{tag${index % 4}}key${index}`,
      )
    this.workload = new Workload(this)
    this.strong = isStrong ? new StrongWorkload(this) : undefined
    this.merging = options.conflict === 'merge' ? new MergingWorkload(this) : undefined
    this.listers = new Listers(this)
    this.watchers = new SimWatchers(this)
    const names = Array.from({ length: options.nodes }, (_, index) => `n${index}`)
    const members = names.slice(0, options.members ?? names.length)
    const others = options.hasOtherBucket !== true ? [] : [{ ...this.bucket, id: otherBucketId, name: 'other' }]
    const preset = topologyOf(members, [this.bucket, ...others], options.spans === true, (name) => ({
      site: this.sites.of(name),
      zone: this.#zoneOf(name),
    }))
    // The other nodes forward requests until they are added, as former members do.
    const removed = names.slice(members.length).map(idOf)
    this.founds = { ...(options.isPlaced ? placed(preset) : preset), removed, healAfterMs: options.healAfterMs ?? 0 }
    for (const name of names) {
      this.nodes.push(
        new SimNode({
          nodeId: idOf(name),
          name,
          events: this.events,
          random: this.random.fork(name),
          durability: options.durability ?? 'sync',
          sliceBytesMin: options.sliceBytesMin,
          hasFalsePositives: options.hasFalsePositives,
          hasMoreMemory: options.hasMoreMemory ?? needsLargeRecords(options),
          founds: members.includes(name) ? this.founds : undefined,
          acceptor: acceptorOf(name),
          seeds: members,
          send: (to, bytes) => this.network.send(name, to, bytes),
          repairBytesPerSecond: options.repairBytesPerSecond ?? 0,
          hintBytesMax: options.hintBytesMax ?? RepairLimits.hintBytesMax,
          leadershipWaitMs: options.leadershipWaitMs,
          syncIntervalMs: options.syncIntervalMs ?? 100,
          isSteady: options.isSteady ?? false,
          hasFaults: options.faults.length > 0,
          usesStoreTime: options.usesStoreTime ?? false,
          commitMsMax: options.commitMsMax,
          died: (node) => this.#startLater(node),
        }),
      )
    }
    for (const node of this.nodes) {
      this.#byName.set(node.name, node)
      node.exchangePauseMs = options.exchangePauseMs ?? exchangePauseMs
      node.stabilityPauseMs = options.stabilityPauseMs
      if (needsLargeRecords(options)) node.versionSetBytesMax *= 8
    }
    this.faults = new ClusterFaults(this)
    this.network.asksForDot = (bytes) => hasKind(bytes, FrameKind.write, FrameKind.edit, FrameKind.apply)
    if (options.lagsOnlyMerges === true) this.network.canLag = (bytes) => hasKind(bytes, FrameKind.replicate)
    // Otherwise the keys of a transaction would nearly always arrive together.
    if (options.faults.length > 0)
      this.network.split = (bytes) =>
        !isOfLifecycle(bytes) && (options.faults.includes('tear') || this.random.chance(1, 2))
          ? splitPacket(bytes)
          : [bytes]
    this.network.deliver = (from, to, bytes) => {
      if (!this.isHealed && this.events.nowMs < this.faults.mergesLostUntilMs && hasKind(bytes, FrameKind.replicate))
        return
      this.note('m', from, to, bytes.length)
      this.#byName.get(to)?.receive({ nodeId: idOf(from), address: from }, bytes)
    }
  }

  /** Runs both phases and all checks. */
  run(): ClusterSimResult {
    return this.runScript(() => this.#runPhases())
  }

  /** Runs a script with the checks of the nodes enabled. An error of the script is a violation. */
  runScript(script: () => void): ClusterSimResult {
    const beganMs = performance.now()
    using _hintLimits = lowerLimits({ ...this.options.hintLimits })
    using _ = lowerLimits({ ...this.options.mergingLimits, ...this.faults.slowDisks?.limits, ...this.strong?.limits })
    using _limits = lowerLimits(this.options.limits ?? {})
    using _partitions = this.#usePartitions()
    using _absences = this.faults.absences
    using _checks = enableExpensiveChecks()
    const oracle = new BoundsOracle((violation) => this.violations.push(violation))
    for (const node of this.nodes) node.oracle = oracle
    if (this.options.healAfterMs !== undefined) this.#watchEvictions()
    try {
      script()
    } catch (error) {
      if (!(error instanceof Error)) throw error
      this.violations.push(error instanceof HistoryViolation ? error.message : (error.stack ?? error.message))
    }
    return {
      seed: this.options.seed,
      nodes: this.options.nodes,
      ops: this.clients.finished,
      acked: this.clients.acked,
      faults: this.faultCounts,
      evictions: this.#evictions.nodeIds.length,
      declarations: sumOfCounts(this.nodes.map(({ declarations }) => declarations)),
      settledReads: sumOfCounts(this.nodes.map(({ settledReads }) => settledReads)),
      coldReads: sumOfCounts([oracle.counts, ...this.nodes.map(({ confirmations }) => confirmations)]),
      hash: this.#hash.hex,
      violations: this.violations,
      simulatedSeconds: Math.round(this.events.nowMs) / 1000,
      wallSeconds: Math.round(performance.now() - beganMs) / 1000,
    }
  }

  #usePartitions(): Disposable | undefined {
    return this.options.hasFewPartitions ? useFewPartitions() : undefined
  }

  #watchEvictions(): void {
    this.#evictions.note(this.latestTopology)
    this.#spaceWaits.check(this.nodes, this.events.nowMs)
    this.events.after(evictionsWatchMs, () => this.#watchEvictions())
  }

  #runPhases(): void {
    this.start()
    this.passUntilNoticed()
    this.faults.prepare()
    this.clients.begin(this.options.clients ?? clientsDefault)
    if (this.options.hasColdKeys) keepKeysCold(this, (at) => this.clients.readAll(at))
    this.listers.begin(this.options.listers ?? 0)
    this.watchers.begin(this.options.watchers ?? 0)
    this.faults.plan()
    this.runUntil(() => this.clients.finished >= this.options.operations && this.faults.isOver, 3_600_000)
    if (this.options.hasColdKeys) readColdKeys(this, (at) => this.clients.readAll(at))
    this.faults.end()
    checkFinally(this)
  }

  get clients(): Workload | StrongWorkload | MergingWorkload {
    return this.strong ?? this.merging ?? this.workload
  }

  /** How wrong the clocks have been so far. */
  get clocks(): Required<Clocks> {
    const { least, most } = offsetsOf(this.nodes)
    return {
      apartMs: this.options.usesStoreTime === true ? ClusterLimits.clockOffsetMsMax : most - least,
      leaps: this.leaps,
    }
  }

  /** Releases the memory for the next run. Call it after the result was read. */
  dispose(): void {
    using _ = this.#usePartitions()
    for (const node of this.nodes) node.dispose()
  }

  /** Starts all nodes. */
  start(): void {
    for (const node of this.nodes) node.start()
  }

  /** Advances time. */
  pass(durationMs: number): void {
    const endMs = this.events.nowMs + durationMs
    while (this.events.step(endMs));
    this.events.nowMs = endMs
  }

  /** Advances time until `isDone`. Returns false if `limitMs` passes first. */
  passUntil(isDone: () => boolean, limitMs: number): boolean {
    const endMs = this.events.nowMs + limitMs
    while (!isDone()) if (!this.events.step(endMs)) return false
    return true
  }

  runUntil(isDone: () => boolean, limitMs: number): void {
    if (this.passUntil(isDone, limitMs)) return
    throw new Error(`stuck: ${this.clients.finished} of ${this.options.operations} operations`)
  }

  /** The latest topology of all running nodes. */
  get topology(): Topology {
    const known = this.nodes.flatMap((node) => (node.isUp ? (node.node.topology ?? []) : []))
    return known.sort((a, b) => b.epoch - a.epoch)[0] ?? this.founds
  }

  /** Like `topology`, but it does not go back while the nodes that know the latest one are down. */
  get latestTopology(): Topology {
    const { topology } = this
    if (topology.epoch >= (this.#latest?.epoch ?? 0)) this.#latest = topology
    return this.#latest!
  }

  /** Returns the replicas of a key, preferred first. */
  replicasOf(key: string): readonly SimNode[] {
    return readSet(this.topology.partitions[partitionOf(key)]!).map((nodeId) => this.#byName.get(nameOf(nodeId))!)
  }

  /** Returns the state of the partition of a key, including a move. */
  assignmentOf(key: string): PartitionState {
    return this.topology.partitions[partitionOf(key)]!
  }

  /** Requests a change of members at any running node, and ignores the outcome. */
  changeMembers(changes: readonly MemberChange[]): void {
    this.anyServing()?.act((node) =>
      node.change(
        (before) => changeMembers(before, changes),
        () => {},
      ),
    )
  }

  /** Requests a change at any running node, unless partitions move or the run has had all its changes. */
  changeAtRest(change: TopologyChange): void {
    if (!isAtRest(this.topology) || !this.takeChange()) return
    this.anyServing()?.act((node) =>
      node.change(
        (before) => (isAtRest(before) ? change(before) : refusal('NO_CHANGE', 'Partitions move already')),
        () => {},
      ),
    )
  }

  /** Returns a running node that is in a cluster, or undefined. */
  anyServing(): SimNode | undefined {
    const serving = this.nodes.filter((node) => this.serves(node))
    return serving.length === 0 ? undefined : this.random.pick(serving)
  }

  /** Whether clients send requests to a node. */
  serves(node: SimNode): boolean {
    return node.isUp && node.node.topology !== undefined
  }

  routerOf({ node }: SimNode): Router {
    return node.router
  }

  /** Runs the next operation of a client after a pause. An absence or a slow node may prolong that. */
  think(forMs: number, operation: () => void): void {
    const bursts = this.faults.absences ?? this.faults.slowPhases
    this.events.after(forMs, bursts === undefined ? operation : () => bursts.admit(operation))
  }

  /** Returns the buckets that clients use. */
  bucketsIn({ buckets }: Topology): readonly TopologyBucket[] {
    return buckets
  }

  /** Returns the name of the node at an address. */
  nameAt(address: string): string {
    return address
  }

  /** Returns the signal that a node gets for a request whose client has the signal `own`. */
  signalOf<Signal>(own: Signal): Signal | undefined {
    return this.options.sharesConnections ? undefined : own
  }

  /** Returns the keys that clients use in a bucket. */
  keysOf({ id }: Pick<TopologyBucket, 'id'>): readonly string[] {
    return id === bucketId ? this.keys : this.keys.slice(0, fewKeys)
  }

  /** Whether partitions move in this run. */
  get hasMoves(): boolean {
    if (this.faults.absences !== undefined) return true
    return [...changeKinds, ...factorKinds, ...moveKinds].some((kind) => this.options.faults.includes(kind))
  }

  /** Whether quorums surely see the writes that quorums acknowledged. */
  get isStrict(): boolean {
    return !unnoticedKinds.some((kind) => this.options.faults.includes(kind))
  }

  /** Number of times that any shard has stopped. */
  get shardStops(): number {
    return this.nodes.reduce((sum, { shardStops }) => sum + shardStops, 0)
  }

  /** Whether requests at a node must succeed, because the only fault of the run leaves it enough replicas. */
  mustServe(at: SimNode): boolean {
    const { degrades = false } = this.options
    const isVictim = at === this.victim
    if (this.isOnly('lastNode'))
      return degrades && isVictim && this.sites.nodesIn(this.sites.of(at.name)).length <= this.bucket.replicationFactor
    if (this.isOnly('siteCut')) return this.strong === undefined || this.sites.of(at.name) === this.topology.home
    return this.isOnly('oneNode') && this.topology.replicationFactor >= 3 && !isVictim
  }

  /** Whether the run has no other fault, except those that excuse nothing. */
  isOnly(fault: FaultKind): boolean {
    const { faults } = this.options
    return faults.includes(fault) && faults.every((kind) => kind === fault || kind === 'offset' || kind === 'slowNode')
  }

  /** Records that a request for a majority failed. That is a violation at a node that must serve. */
  recordFailure(at: SimNode, request: string, reason: string): void {
    if (!this.mustServe(at) || (this.bucket.conflict === 'siblings' && limitCodes.has(reason))) return
    this.violations.push(
      `unavailable: ${request} failed on ${at.name} at ${this.events.nowMs.toFixed(1)} ms: ${reason}`,
    )
  }

  /** The node that may lose acknowledged writes, or undefined. */
  get victimId(): string | undefined {
    const isLosing = [...losingKinds, ...imageKinds, 'longAbsence' as const].some((kind) =>
      this.options.faults.includes(kind),
    )
    return isLosing ? this.victim.nodeId : undefined
  }

  /** Whether only the node that may lose data has the write. */
  isOfVictimAlone({ nodes }: Receipt): boolean {
    const { victimId } = this
    return victimId !== undefined && nodes?.every(({ node }) => node === victimId) === true
  }

  join(name: string): void {
    this.changeMembers([{ type: 'join', ...this.joiner(name) }])
  }

  /** Describes a joining node like its own request would, including the id under which it votes. */
  joiner(name: string): NewMember {
    const joiner = this.#byName.get(name)!
    const acceptor = joiner.isUp ? joiner.node.topologyLog.acceptor : undefined
    return { nodeId: idOf(name), address: name, site: this.sites.of(name), zone: this.#zoneOf(name), acceptor }
  }

  #zoneOf(name: string): string {
    return this.options.features?.includes('zones') === true ? `zone${Number(name.slice(1)) % zones}` : ''
  }

  leave(name: string): void {
    this.changeMembers([{ type: 'leave', nodeId: idOf(name) }])
  }

  /** Names of the members, in the order in which they joined. */
  get memberNames(): readonly string[] {
    return this.topology.members.map(({ nodeId }) => nameOf(nodeId))
  }

  /** Advances time until every running node knows which others are up. */
  passUntilNoticed(): void {
    assert.ok(
      this.passUntil(() => this.isNoticed, noticeMs),
      'Membership does not converge',
    )
  }

  get isNoticed(): boolean {
    // This runs after each event. The pair that failed last usually fails again, which spares a
    // large cluster the check of all pairs.
    if (this.#unnoticed !== undefined && !this.#hasNoticed(...this.#unnoticed)) return false
    for (const node of this.nodes) {
      const other = this.nodes.find((each) => !this.#hasNoticed(node, each))
      this.#unnoticed = other && [node, other]
      if (other !== undefined) return false
    }
    return true
  }

  #hasNoticed(observer: SimNode, other: SimNode): boolean {
    if (!observer.isUp) return true
    const { node, name } = observer
    // A member that lost its disk must first learn the topology.
    if (node.topology === undefined) return other !== observer || !this.memberNames.includes(name)
    if (other === observer) return true
    const isGossipRight = (node.peers.membership.stateOf(other.nodeId) === 'alive') === other.isUp
    return isGossipRight && node.isAlive(other.nodeId) === other.isUp
  }

  /** Describes the state of the cluster, for messages of failed tests. */
  explain(): string {
    const { epoch, members, wave, voters } = this.topology
    const nodes = this.nodes.map((each) => {
      if (!each.isUp) return `${each.name} down`
      const { topology } = each.node
      const { replicaManager } = each.node.repair
      const { epoch: goesBy, isDone } = replicaManager.progress
      return `${each.name} at ${topology?.epoch} goes by ${goesBy}${isDone ? ', done' : ''}, ${replicaManager.leftOver.length} left over`
    })
    const states = members.map(({ nodeId, state }) => `${nameOf(nodeId)} ${state}`)
    return [
      `epoch ${epoch}, ${stageOfMoves(this.topology)} in wave ${wave}, ${movesLeft(this.topology)} moves left`,
      `members ${states.join(', ')}; voters ${voters.map(nameOf).join(', ')}`,
      ...nodes,
    ].join('; ')
  }

  /** Whether no partition moves, and all running members know that. */
  get isAtRest(): boolean {
    const { topology } = this
    return (
      isAtRest(topology) &&
      this.nodes.every(
        (each) =>
          !each.isUp ||
          !topology.members.some(({ nodeId }) => nodeId === each.nodeId) ||
          each.node.topology?.epoch === topology.epoch,
      )
    )
  }

  /** Whether a node may have old data, as after a rollback until it serves. */
  mayBeOld(node: SimNode): boolean {
    return this.faults.isRollingBack && node === this.victim
  }

  /** The node that the faults strike which always choose the same one. */
  get victim(): SimNode {
    return this.nodes[this.#victim]!
  }

  /** Counts a change of members or replicas. Returns false if the run has had all its changes. */
  takeChange(): boolean {
    return this.#changesRequested++ < (this.options.changesMax ?? Infinity)
  }

  addressOf({ name }: SimNode): string {
    return name
  }

  /** Cuts links. Returns a function that mends all links, also those of other cuts. */
  cut(links: readonly Link[]): () => void {
    for (const [from, to] of links) this.network.cut(from.name, to.name)
    return () => this.network.mend()
  }

  /** Stops a running node with `stop`, and starts it again, by default some seconds later. */
  stop(node: SimNode, stop: () => void, downMs?: number): void {
    if (!node.isUp) return
    stop()
    this.#startLater(node, downMs)
  }

  /** Stops and restarts one node after the other. Nodes that are down stay down. */
  stopEachInTurn(how: 'kill' | 'power', downMs = 200, betweenMs = 2000): void {
    for (const node of this.random.shuffle([...this.nodes])) {
      if (!node.isUp) continue
      if (how === 'power') node.cutPower()
      else node.kill()
      this.pass(downMs)
      if (!node.isUp) node.start()
      this.pass(betweenMs)
    }
  }

  #startLater(node: SimNode, downMs?: number): void {
    // The node may have forgotten what it had seen of the victim in its last moments.
    const { victim } = this
    if (node !== victim && this.options.faults.includes('rollback')) victim.discardSnapshot()
    this.events.after(downMs ?? 50 + this.random.fraction() * 4000, () => {
      if (node.isUp) return
      if (this.options.faults.includes('oneNode') || this.isOnly('lastNode')) this.resetConnectionsTo(node)
      node.start()
    })
  }

  /**
   * TCP tells the peers of a restarted node that their requests are lost. Other faults leave that
   * out, so that the requests must time out.
   */
  resetConnectionsTo({ name }: SimNode): void {
    for (const peer of this.nodes)
      if (peer.isUp && !this.network.isCut(name, peer.name)) peer.act((member) => member.peers.lost(name))
  }

  /** Returns the ids of the writes in a response. */
  valuesOf(response: ReadResponse): readonly number[] {
    return valuesOf(response)
  }

  /** Returns the live values of each key. Fails if its replicas differ. */
  finalObservations(): readonly Observation[] {
    return this.observer.finalObservations()
  }

  /**
   * Returns the encoded versions of a key on one node. With `isForRepair`, the node responds like
   * for a repair, even if it has lost data.
   */
  held(at: SimNode, key: string, ofBucket: number = bucketId, isForRepair = false): Uint8Array {
    return this.observer.held(at, key, ofBucket, isForRepair)
  }

  note(kind: string, first: string, second: string, number: number): void {
    this.#hash.note(kind, this.events.nowMs, first, second, number)
  }
}

/** Returns the id of a node. `n3` has the id 4, since 0 is not valid. */
export function idOf(name: string): string {
  return (Number(name.slice(1)) + 1).toString(16).padStart(16, '0')
}

/** Returns the id under which a node votes until it loses data. */
export function acceptorOf(name: string): string {
  return (Number(name.slice(1)) + 1).toString(16).padStart(16, 'a')
}

export function nameOf(nodeId: string): string {
  return `n${Number.parseInt(nodeId, 16) - 1}`
}
