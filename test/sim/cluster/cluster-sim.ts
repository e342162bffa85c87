/**
 * Simulates a whole cluster in one thread, from one seed. Real nodes run over simulated networks,
 * disks and clocks, with clients that read and write, and random faults. In the first phase, faults
 * and load run together. Then all faults are healed, the load ends, and the replicas must agree.
 */

import assert from 'node:assert/strict'
import type { BucketId } from '../../../src/base/ids.ts'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { supportedVersions } from '../../../src/cluster/cluster-version.ts'
import { movesLeft, stageOfMoves } from '../../../src/cluster/topology/moves.ts'
import type { TopologyChange } from '../../../src/cluster/topology/proposals.ts'
import { readSet } from '../../../src/cluster/topology/replica-sets.ts'
import { canSpan } from '../../../src/cluster/topology/sites.ts'
import {
  nextOf,
  type PartitionState,
  planned,
  refusal,
  type Topology,
  votersOf,
  withSpans,
} from '../../../src/cluster/topology/topology.ts'
import { encodeTopology } from '../../../src/cluster/topology/topology-codec.ts'
import {
  changeMembers,
  changeReplicationFactor,
  type MemberChange,
  type NewMember,
} from '../../../src/cluster/topology/transitions.ts'
import { ClusterLimits, type Durability, Limits, RepairLimits, ThreadLimits } from '../../../src/config.ts'
import { FrameKind } from '../../../src/engine/frames/frame.ts'
import { decodeSet } from '../../../src/engine/storage/portable-record.ts'
import type { TopologyBucket } from '../../../src/model/bucket-shape.ts'
import type { ReadResponse, Receipt, ResolvedBucket } from '../../../src/model/requests.ts'
import { partitionOfKey } from '../../../src/model/slots.ts'
import { ActorRegistry } from '../../../src/model/versions/actor-registry.ts'
import { join, returnedVersions, type Version, type VersionSet } from '../../../src/model/versions/version-set.ts'
import { isAtRest } from '../../cluster/topology/transition-invariants.ts'
import { toBytes } from '../../support/bytes.ts'
import { type Counts, sumOfCounts } from '../../support/counts.ts'
import { enableExpensiveChecks } from '../../support/expensive-checks.ts'
import { lowerLimits } from '../../support/limits.ts'
import { acksAt } from './checkers/acks.ts'
import { BoundsOracle } from './checkers/bounds-oracle.ts'
import { DotLedger } from './checkers/dot-ledger.ts'
import { type Clocks, History, HistoryViolation, type Observation, type Space } from './checkers/history.ts'
import { TraceHash } from './checkers/trace-hash.ts'
import { keepKeysCold, readColdKeys } from './cold-keys.ts'
import { EventQueue } from './event-queue.ts'
import { Ambushes, type ambushKinds } from './faults/ambushes.ts'
import { cutsOf, partitionShapes } from './faults/partition-shapes.ts'
import { endSlowReads, SlowDisks, type slowDiskKinds } from './faults/slow-disks.ts'
import { Upgrades, type upgradeKinds } from './faults/upgrades.ts'
import { WrongClocks, type wrongClockKinds } from './faults/wrong-clocks.ts'
import { Listers } from './listers.ts'
import { MergingWorkload } from './merging/merging-workload.ts'
import { hasKind, splitPacket } from './packets.ts'
import { bytesQueuedMax, isOfLifecycle, noFaults, SimNetwork } from './sim-network.ts'
import { presetClusterId, SimNode } from './sim-node.ts'
import { SimSites, type siteKinds } from './sim-sites.ts'
import { StrongWorkload, strongKeysOf } from './strong/strong-workload.ts'
import { SimWatchers } from './watchers.ts'
import { type Feature, Workload } from './workload.ts'

/** Faults that lose no write acknowledged with durability `sync`. */
export const faultKinds = [
  'loss',
  'repeat',
  'flip',
  'delay',
  'clog',
  'partition',
  'kill',
  'shard',
  'power',
  'pause',
  'skew',
  'busy',
  'diskFull',
  'diskError',
] as const
/**
 * Faults that lose acknowledged writes of a node. They strike only one node per run, so another
 * member of the write quorum still has each write. At most W - 1 of the nodes that acknowledged it
 * may lose it.
 *
 * `damage` flips bits in tables, which are immutable. `lostPages` restarts a shard without its
 * unsynced data while the node keeps running.
 */
export const losingKinds = ['lostWrites', 'lostPages', 'lostDisk', 'oldSnapshot', 'bitRot', 'damage'] as const
/** After these faults, a restarted node cannot detect the loss. Reads may miss data until replicas are compared. */
export const unnoticedKinds = ['lostWrites', 'lostPages', 'bitRot', 'oldImage'] as const
/**
 * Restores an old image of the whole disk, like a VM snapshot. Only other nodes can show that.
 * `rollback` keeps within the limit in docs/reference/guarantees.md: the node reaches them when it
 * starts, so no read may miss anything. `oldImage` strikes at any time.
 */
export const imageKinds = ['oldImage', 'rollback'] as const
/** Not a fault: the data directories of some or all nodes are moved to other disks. */
export const copyKinds = ['newDisks'] as const
/** Not a fault: members join and leave, and partitions of the whole cluster move. */
export const changeKinds = ['members'] as const
/**
 * Not a fault: the replication factor changes. The history of available buckets still counts the
 * first factor. So their clients must use only majorities, which overlap at any factor.
 */
export const factorKinds = ['replicas'] as const
/** Moves partitions that clients use to other replicas. Much faster than a change of members. */
export const moveKinds = ['moves'] as const
/** For seconds, replicas get no records from each other. So a write stays on its first replica, and fails. */
export const mergeKinds = ['lostMerges'] as const
/** One node, always the same, is down for seconds. Meanwhile the others may drop tombstones that all of them have. */
export const outageKinds = ['outage'] as const
/**
 * `offset` sets one clock a little off, too little for its node to correct it. `leap` sets all
 * clocks forward by a minute or two. That ages tombstones and messages at no cost. `late` holds
 * single messages back for seconds. `lag` makes some links slow, so that replicas differ while
 * requests still succeed.
 */
export const timeKinds = ['offset', 'leap', 'late', 'lag'] as const
/**
 * One node, always the same, is killed, paused or cut off. Without other faults but `offset`, no
 * request at another node may fail.
 */
export const oneNodeKinds = ['oneNode'] as const
/**
 * All nodes of a site but one, always the same, are killed or cut off from it for seconds. Without
 * other faults but `offset`, no request at that node may fail if it may degrade.
 */
export const lastNodeKinds = ['lastNode'] as const
/** Not a fault: a key is overwritten with large values, so that replicas reclaim space. */
export const churnKinds = ['churn'] as const
export type FaultKind = (
  | typeof ambushKinds
  | typeof churnKinds
  | typeof mergeKinds
  | typeof slowDiskKinds
  | typeof upgradeKinds
  | typeof timeKinds
  | typeof wrongClockKinds
  | typeof oneNodeKinds
  | typeof lastNodeKinds
  | typeof siteKinds
  | typeof faultKinds
  | typeof losingKinds
  | typeof imageKinds
  | typeof copyKinds
  | typeof changeKinds
  | typeof factorKinds
  | typeof moveKinds
  | typeof outageKinds
)[number]

export type ClusterSimOptions = {
  readonly seed: string
  readonly nodes: number
  readonly operations: number
  readonly faults: readonly FaultKind[]
  /** Maximum number of changes of members or replicas. Default: as many as faults are drawn. */
  readonly changesMax?: number
  /** Replicas per key at the start. Default: 3, or the number of nodes if that is lower. */
  readonly replicationFactor?: number
  /** With `strong`, the clients are those of strong-workload.ts. Default: available. */
  readonly consistency?: 'available' | 'strong'
  /** Adds a second bucket of the same kind. */
  readonly hasOtherBucket?: boolean
  /** Number of tags that the keys of strong buckets have. Default: 1. */
  readonly tags?: number
  /** Maximum time that a node's commit to its catalog takes. Default: it ends at once. */
  readonly commitMsMax?: number
  /** Number of initial members, starting with the first node. Others may join. Default: all. */
  readonly members?: number
  /** The first topology is placed as in production. By default, a partition is on consecutive nodes. */
  readonly isPlaced?: boolean
  /** Time after which the cluster evicts a member that is down. Default: it never does. */
  readonly healAfterMs?: number
  readonly durability?: Durability
  /** The number of nodes in each site, which add up to `nodes`. Default: all are in one site. */
  readonly sites?: readonly number[]
  /** Time of a message between sites. Default: 40 ms. */
  readonly linkMs?: number
  /** Whether strong buckets span the sites at the start. */
  readonly spans?: boolean
  /** Whether the default bucket has the level `prefer-quorum`. Otherwise it has `quorum`. */
  readonly degrades?: boolean
  /** Level of writes in the default bucket. Default: a quorum. */
  readonly w?: 'one' | 'quorum'
  /** With `merge`, the clients are those of merging-workload.ts. Default: siblings. */
  readonly conflict?: 'siblings' | 'lww' | 'merge'
  /** Lower limits on the recent writes of a key in a merging bucket. Requests may then fail. */
  readonly mergingLimits?: { readonly recentWritesBytesMax: number; readonly hedgedWritesBytesMax: number }
  /** Clients use hundreds of keys, with many times more data than fits into memory. */
  readonly hasManyKeys?: boolean
  /** Nodes flush all the time, and keys are read once they are in tables (cold-keys.ts). */
  readonly hasColdKeys?: boolean
  /** Replicas give dot bounds even for keys that they lack, as after a false positive of a filter. */
  readonly hasFalsePositives?: boolean
  /** Lets small data be compacted like large data (TablesOptions). */
  readonly sliceBytesMin?: number
  /** Nodes have enough memory for keys in all partitions. */
  readonly hasMoreMemory?: boolean
  /** Keys that clients use. Default: some dozens in four partitions. */
  readonly keys?: readonly string[]
  readonly clients?: number
  /** All clients of a node use one connection, so that it combines their writes. Not with `impatience`. */
  readonly sharesConnections?: boolean
  /** Size of each value in bytes. Default: 1000. */
  readonly valueBytes?: number
  /** Maximum milliseconds between a response and the client's next operation. Default: a few. */
  readonly thinkMsMax?: number
  /** Faults strike this many times as often as usual. Default: 1. */
  readonly faultRate?: number
  /** Slow links delay only merges, so a replica that is behind can still coordinate at full speed. */
  readonly lagsOnlyMerges?: boolean
  /** With the fault `lag`, one in this many links is slow. Default: 3. */
  readonly lagOneIn?: number
  /** Clients read this many times less often than usual. Reads repair replicas, which hides faults. */
  readonly readsOneIn?: number
  /** Clients read a key before they write it, and always send the context. */
  readonly hasOnlyContexts?: boolean
  /** Clients never send a context. */
  readonly hasNoContexts?: boolean
  /** Share of deletes among the writes. Default: 25. */
  readonly deletePercent?: number
  /** Maximum offset of a clock with the fault `offset`. Default: 240. */
  readonly offsetMsMax?: number
  /**
   * Nodes use the time that they agree on, as in production. By default each uses its machine's
   * clock, which tests that the order of writes does not depend on that agreement.
   */
  readonly usesStoreTime?: boolean
  /** What clients do beside reads, writes and deletes. Default: nothing. */
  readonly features?: readonly Feature[]
  /** Number of clients that repeatedly list all keys, each page from another node. Default: none. */
  readonly listers?: number
  /** The listers scan at this level, as backups do. */
  readonly scans?: 'quorum' | 'all'
  /** Number of clients that watch a key or a prefix of the default bucket. Default: none. */
  readonly watchers?: number
  /** Pauses of nodes and links take between 1 s and this many milliseconds. Default: up to 4 s. */
  readonly absenceMsMax?: number
  /** Milliseconds between two exchanges of a node. */
  readonly exchangePauseMs?: number
  /** Milliseconds between two stability rounds of a node. Default: twice that between exchanges. */
  readonly stabilityPauseMs?: number
  /** Limits of all repair traffic (hints, exchanges, moves) and of hints. Default: as in production. */
  readonly repairBytesPerSecond?: number
  readonly hintBytesMax?: number
  /** How long a node must be healthy before it leads its partitions again. Default: as in production. */
  readonly leadershipWaitMs?: number | undefined
  /** Milliseconds until writes below `sync` are on stable storage. Default: 100. */
  readonly syncIntervalMs?: number
  /** Makes every iteration take equally long, so the order of responses does not depend on the seed. */
  readonly isSteady?: boolean
}

export type ClusterSimResult = {
  readonly seed: string
  readonly nodes: number
  readonly ops: number
  readonly acked: number
  readonly faults: Counts
  /** Shows how often the run used each rule for reads (src/buckets/available/reads.ts). */
  readonly settledReads: Counts
  /** See `SimNode.confirmations` and `BoundsOracle.counts`. */
  readonly coldReads: Counts
  readonly hash: string
  readonly violations: readonly string[]
  readonly simulatedSeconds: number
  readonly wallSeconds: number
}

/** The versions of a key on one replica. Replicas that agree have the same `text`. */
type OwnObservation = Observation & { readonly shown: readonly number[]; readonly node: string; readonly text: string }

const bucketId = 1 as BucketId
const otherBucketId = 2 as BucketId
const phaseTwoMs = 120_000
const exchangePauseMs = 100
/** Time limit for several moves, including restarts of nodes and pauses before retries. */
const movesMs = 1_200_000
/** Long, since a node that all others consider dead is contacted only now and then. */
const noticeMs = 300_000
const clientsDefault = 16
const usualKeys = 32
/** Number of keys used in buckets other than the default one. */
const fewKeys = 12
const zones = 3
const quietStepMs = 500
/** Time after which a node has compared all its data. */
const mendMsLeast = 30_000
/** Maximum number of empty partitions that are read at the end. */
const requestedMax = 8
const mendMs = 600_000
const oldNewsMs = 3000
/** Ranges of clock jumps, from the furthest back to the furthest ahead. */
const jumpsMs = [2000, 7_200_000, 172_800_000]
/** Two clocks then differ by less than `ClusterLimits.clockOffsetMsMax`. */
const offsetMsMaxDefault = 240
/** With this pause between leaps, no idempotency key expires while its client repeats the write. */
const leapMs = { least: 65_000, most: 125_000, pause: 4000 }
/** Delays of slow links: below and above the time after which a node asks another replica. */
const lagsMs = [20, 60, 250, 600]
/** After one lap through the log, all older segments are recycled. */
const churn = { writes: 4, writesPerLap: 48, valueBytes: 2500 }
const manyKeys = 500
/** Length of an outage. An exchange with the missing node blocks the next ones for 3 s. */
const outageMs = { least: 5000, most: 8000 }
/** Interval at which a started node is checked for whether it serves. */
const servesMs = 200
const pollMs = 5
/** Time after the start in which the nodes have pinged each other. */
const firstPingsMs = 1200
/** Errors that clients cause by leaving siblings, whatever the nodes do. */
const limitCodes = new Set(['TOO_MANY_SIBLINGS', 'VERSION_SET_TOO_LARGE'])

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
  readonly #watchers: SimWatchers
  readonly sites: SimSites
  #ambushes: Ambushes | undefined
  #wrongClocks: WrongClocks | undefined
  readonly #slowDisks: SlowDisks | undefined
  readonly #upgrades: Upgrades | undefined
  readonly #dots = new DotLedger()
  readonly #hash = new TraceHash()
  /** Faults and load are over. */
  isHealed = false
  /** After that, the cluster has recovered from the faults. */
  isSettled = false
  #changesRequested = 0
  /** No fault strikes while a node starts from an old image. */
  #isRollingBack = false
  /** The fault `lastNode` strikes again only after the nodes have returned. */
  #nextDesertionMs = 0
  readonly leaps: { readonly atMs: number; readonly byMs: number }[] = []
  readonly #actors = new ActorRegistry()
  readonly #victim: number
  readonly violations: string[] = []
  readonly #byName = new Map<string, SimNode>()
  readonly #founds: Topology
  #mergesLostUntilMs = 0
  /** A node, and another one whose state it had not noticed at the last check. */
  #unnoticed: readonly [SimNode, SimNode] | undefined

  constructor(options: ClusterSimOptions) {
    this.options = options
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
    this.#slowDisks = options.faults.includes('slowDisk') ? new SlowDisks(this) : undefined
    this.listers = new Listers(this)
    this.#watchers = new SimWatchers(this)
    const names = Array.from({ length: options.nodes }, (_, index) => `n${index}`)
    const members = names.slice(0, options.members ?? names.length)
    const others = options.hasOtherBucket !== true ? [] : [{ ...this.bucket, id: otherBucketId, name: 'other' }]
    const preset = topologyOf(members, [this.bucket, ...others], options.spans === true, (name) => ({
      site: this.sites.of(name),
      zone: this.#zoneOf(name),
    }))
    // The other nodes forward requests until they are added, as former members do.
    const removed = names.slice(members.length).map(idOf)
    this.#founds = { ...(options.isPlaced ? placed(preset) : preset), removed, healAfterMs: options.healAfterMs ?? 0 }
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
          hasMoreMemory: options.hasMoreMemory ?? false,
          founds: members.includes(name) ? this.#founds : undefined,
          acceptor: acceptorOf(name),
          seeds: members,
          send: (to, bytes) => this.network.send(name, to, bytes),
          repairBytesPerSecond: options.repairBytesPerSecond ?? RepairLimits.repairBytesPerSecondDefault,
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
    }
    this.#upgrades = options.faults.includes('upgrade') ? new Upgrades(this) : undefined
    this.network.asksForDot = (bytes) => hasKind(bytes, FrameKind.write, FrameKind.edit, FrameKind.apply)
    if (options.lagsOnlyMerges === true) this.network.canLag = (bytes) => hasKind(bytes, FrameKind.replicate)
    // Otherwise the keys of a transaction would nearly always arrive together.
    if (options.faults.length > 0)
      this.network.split = (bytes) =>
        !isOfLifecycle(bytes) && (options.faults.includes('tear') || this.random.chance(1, 2))
          ? splitPacket(bytes)
          : [bytes]
    this.network.deliver = (from, to, bytes) => {
      if (!this.isHealed && this.events.nowMs < this.#mergesLostUntilMs && hasKind(bytes, FrameKind.replicate)) return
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
    using _ = lowerLimits({ ...this.options.mergingLimits, ...this.#slowDisks?.limits })
    using _checks = enableExpensiveChecks()
    const oracle = new BoundsOracle((violation) => this.violations.push(violation))
    for (const node of this.nodes) node.oracle = oracle
    try {
      script()
    } catch (error) {
      if (!(error instanceof Error)) throw error
      this.violations.push(error instanceof HistoryViolation ? error.message : (error.stack ?? error.message))
    }
    return {
      seed: this.options.seed,
      nodes: this.options.nodes,
      ops: this.#clients.finished,
      acked: this.#clients.acked,
      faults: this.faultCounts,
      settledReads: sumOfCounts(this.nodes.map(({ settledReads }) => settledReads)),
      coldReads: sumOfCounts([oracle.counts, ...this.nodes.map(({ confirmations }) => confirmations)]),
      hash: this.#hash.hex,
      violations: this.violations,
      simulatedSeconds: Math.round(this.events.nowMs) / 1000,
      wallSeconds: Math.round(performance.now() - beganMs) / 1000,
    }
  }

  #runPhases(): void {
    this.start()
    this.passUntilNoticed()
    this.#slowDisks?.begin()
    if (this.options.faults.includes('offset')) for (const node of this.nodes) this.#setOffset(node)
    if (this.options.faults.includes('lag')) this.#lagSome()
    this.#clients.begin(this.options.clients ?? clientsDefault)
    if (this.options.hasColdKeys) keepKeysCold(this, (at) => this.#clients.readAll(at))
    this.listers.begin(this.options.listers ?? 0)
    this.#watchers.begin(this.options.watchers ?? 0)
    if (this.options.faults.length > 0) this.#planFault()
    this.#runUntil(() => this.#clients.finished >= this.options.operations, 3_600_000)
    if (this.options.hasColdKeys) readColdKeys(this, (at) => this.#clients.readAll(at))
    this.#heal()
    if (this.strong !== undefined) this.#checkStrong(this.strong)
    else if (this.merging !== undefined) this.#checkMerging(this.merging)
    else this.#checkAvailable()
    this.#slowDisks?.checkFinal()
  }

  get #clients(): Workload | StrongWorkload | MergingWorkload {
    return this.strong ?? this.merging ?? this.workload
  }

  #checkAvailable(): void {
    const hinted = this.#isLeftToHints ? this.#ownObservations() : []
    const early = this.isStrict ? this.#earlyObservations() : []
    this.#compareOften()
    this.#settle()
    const final = this.finalObservations()
    if ((this.options.listers ?? 0) > 0) this.listers.checkFinal(final)
    this.#watchers.checkFinal()
    this.history.check(final, this.isStrict, this.clocks, [...hinted, ...early])
  }

  #checkMerging(merging: MergingWorkload): void {
    this.#compareOften()
    this.#settle()
    merging.readFinally()
    this.#watchers.checkFinal()
    merging.history.check(this.isStrict, this.clocks)
    if (this.options.faults.every((kind) => kind === 'busy')) merging.history.checkOneWinner()
  }

  /** Strong buckets need no exchanges, so it does not wait for them. */
  #checkStrong(strong: StrongWorkload): void {
    this.isSettled = true
    strong.readFinally()
    this.#checkQuiet()
    this.#watchers.checkFinal()
    strong.history.check(this.clocks)
    this.#wrongClocks?.checkFinal()
  }

  /** How wrong the clocks have been so far. */
  get clocks(): Required<Clocks> {
    const { least, most } = this.#offsetsMs
    return {
      apartMs: this.options.usesStoreTime === true ? ClusterLimits.clockOffsetMsMax : most - least,
      leaps: this.leaps,
    }
  }

  /** Releases the memory for the next run. Call it after the result was read. */
  dispose(): void {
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

  #runUntil(isDone: () => boolean, limitMs: number): void {
    if (this.passUntil(isDone, limitMs)) return
    throw new Error(`stuck: ${this.#clients.finished} of ${this.options.operations} operations`)
  }

  /** The latest topology of all running nodes. */
  get topology(): Topology {
    const known = this.nodes.flatMap((node) => (node.isUp ? (node.node.topology ?? []) : []))
    return known.sort((a, b) => b.epoch - a.epoch)[0] ?? this.#founds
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
    if (!isAtRest(this.topology) || this.#changesRequested >= (this.options.changesMax ?? Infinity)) return
    this.#changesRequested++
    this.anyServing()?.act((node) =>
      node.change(
        (before) => (isAtRest(before) ? change(before) : refusal('NO_CHANGE', 'Partitions move already')),
        () => {},
      ),
    )
  }

  /** Returns a running node that is in a cluster, or undefined. */
  anyServing(): SimNode | undefined {
    const serving = this.nodes.filter((node) => node.isUp && node.node.topology !== undefined)
    return serving.length === 0 ? undefined : this.random.pick(serving)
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
    const isVictim = at === this.nodes[this.#victim]
    if (this.#isOnly('lastNode'))
      return degrades && isVictim && this.sites.nodesIn(this.sites.of(at.name)).length <= this.bucket.replicationFactor
    if (this.#isOnly('siteCut')) return this.strong === undefined || this.sites.of(at.name) === this.topology.home
    return this.#isOnly('oneNode') && this.topology.replicationFactor >= 3 && !isVictim
  }

  #isOnly(fault: FaultKind): boolean {
    const { faults } = this.options
    return faults.includes(fault) && faults.every((kind) => kind === fault || kind === 'offset')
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
    const isLosing = [...losingKinds, ...imageKinds].some((kind) => this.options.faults.includes(kind))
    return isLosing ? this.nodes[this.#victim]!.nodeId : undefined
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
      this.passUntil(() => this.#isNoticed, noticeMs),
      'Membership does not converge',
    )
  }

  get #isNoticed(): boolean {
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

  // Observations during the run.

  /**
   * Records what each pair of replicas would respond to a read now. Unlike a read, this repairs
   * nothing. It also sees states that last too briefly for any client.
   */
  observe(ofBucket: number, key: string): void {
    const { topology, events } = this
    const bucket = topology.buckets.find(({ id }) => id === ofBucket)
    if (bucket === undefined) return
    const space = this.workload.spaceOf(bucket)
    const beganMs = events.nowMs
    const sets = new Map<string, VersionSet>()
    const recorded = new Set<string>()
    const record = (set: VersionSet, replicas: string, site: string, nowMs: number): void => {
      const live = shownOf(set, space, nowMs, this.#actors)
      if (recorded.has(`${site} ${live}`)) return
      recorded.add(`${site} ${live}`)
      const times = { beganMs, endedMs: events.nowMs }
      this.history.observations.push({
        space,
        key: space.prefix + key,
        shown: live,
        ...times,
        acks: 2,
        site,
        isRead: false,
        replicas,
      })
    }
    // The history would take two replicas for a majority.
    const bySite = Map.groupBy(this.replicasOf(key), ({ name }) => this.sites.of(name))
    if (bySite.values().some(({ length }) => length > Math.max(3, space.replicationFactor))) return
    const isStable = (node: SimNode): boolean =>
      node.node.topology?.epoch === topology.epoch && topology.partitions[partitionOf(key)]!.stage === 'stable'
    // After a rollback, a node has old data until it serves.
    const mayBeOld = (node: SimNode): boolean => this.#isRollingBack && node.nodeId === this.victimId
    for (const node of this.replicasOf(key)) {
      node.inspect(ofBucket, toBytes(key), (bytes) => {
        if (sets.size === 0) this.#recordDots(ofBucket, key, bytes)
        const set = decodeSet(bytes, 0, bytes.length, this.#actors.indexOf)
        if (typeof set === 'string' || !node.isUp || !isStable(node) || mayBeOld(node)) return
        const site = this.sites.of(node.name)
        for (const [name, other] of sets)
          if (this.sites.of(name) === site)
            record(join(set, other), `${name} and ${node.name}`, site, node.clock.epochMs())
        sets.set(node.name, set)
      })
    }
  }

  #recordDots(ofBucket: number, key: string, set: Uint8Array): void {
    const wrong = this.#dots.note(key, set, ofBucket)
    if (wrong !== undefined) this.violations.push(wrong)
  }

  /** Whether a value has not expired by any clock. */
  #isLasting(expiresAtMs: number | undefined): boolean {
    const { clock, offsetMs } = this.nodes[0]!
    return expiresAtMs === undefined || expiresAtMs > clock.epochMs() - offsetMs + this.#offsetsMs.most
  }

  /** How far any clock was ever behind and ahead. */
  get #offsetsMs(): { readonly least: number; readonly most: number } {
    for (const node of this.nodes) node.recordOffset()
    const all = this.nodes.flatMap(({ offsetsMs }) => [offsetsMs.least, offsetsMs.most])
    return { least: Math.min(...all), most: Math.max(...all) }
  }

  /** Checks that all queues are within their limits. */
  #checkLimits(): void {
    for (const { name, node } of this.nodes.filter(({ isUp }) => isUp)) {
      const { localShards } = node
      const { hints } = node.repair
      const isWithin =
        node.pendingCount - node.coordinator.waitingCount <= ThreadLimits.pendingRequestsMax &&
        localShards.pendingCount <= ThreadLimits.pendingRequestsMax &&
        hints.bytes <= RepairLimits.hintBytesMax
      assert.ok(isWithin, `A queue of ${name} exceeds its limit`)
    }
    assert.ok(this.network.bytesUnderWay <= bytesQueuedMax, "More bytes are in flight than the network's limit")
  }

  /** Returns the ids of the writes in a response. */
  valuesOf(response: ReadResponse): readonly number[] {
    return response.values.map(({ value }) => numberOf(value))
  }

  // Faults.

  #planFault(): void {
    this.events.after((20 + this.random.fraction() * 500) / (this.options.faultRate ?? 1), () => {
      if (this.isHealed) return
      this.#checkLimits()
      if (!this.#isRollingBack) this.#strike(this.random.pick(this.options.faults))
      this.#planFault()
    })
  }

  #strike(kind: FaultKind): void {
    const { random } = this
    const isLosing = [...losingKinds, ...imageKinds].some((losing) => losing === kind)
    const node = isLosing ? this.nodes[this.#victim]! : random.pick(this.nodes)
    this.faultCounts[kind] = (this.faultCounts[kind] ?? 0) + 1
    this.note('f', kind, node.name, 0)
    switch (kind) {
      case 'loss':
        this.network.faults.lossOneIn = random.pick([0, 2, 3, 10])
        break
      case 'repeat':
        this.network.faults.repeatOneIn = random.pick([0, 2, 5, 50])
        break
      case 'flip':
        this.network.faults.flipOneIn = random.pick([0, 0, 5, 40])
        break
      case 'delay':
        // Each message has its own delay, so messages overtake each other.
        this.network.faults.delayMsMax = random.pick([0, 50, 400])
        break
      case 'clog':
        this.#clogSome(node.name)
        break
      case 'partition':
        this.#cutSome()
        break
      case 'kill':
      case 'power':
        this.stop(node, () => (kind === 'power' ? node.cutPower() : node.kill()))
        break
      case 'shard':
      case 'lostPages':
        node.restartShard(kind === 'lostPages')
        break
      case 'lostWrites':
        this.stop(node, () => node.cutPower())
        break
      case 'lostDisk':
        if (!node.isUp) break
        this.stop(node, () => node.loseDisk())
        // Until its resync, the node cannot tell what these deletes must replace.
        if (this.options.faults.includes('lag')) this.#whenServing(node, () => this.#clients.deleteAll(this.keys, node))
        break
      case 'oldSnapshot':
      case 'oldImage':
        this.#snapshot(node, kind === 'oldImage')
        break
      case 'rollback':
        // Without a witness of its later state, a node cannot notice that it was set back.
        if (!node.isUp || this.nodes.every((other) => other === node || !other.isUp)) break
        if (!node.hasSnapshot || random.chance(1, 4)) node.takeSnapshot()
        else this.#rollBack(node)
        break
      case 'newDisks':
        for (const moved of this.nodes.filter(({ isUp }) => isUp && random.chance(3, 4))) {
          this.stop(moved, () => moved.kill())
          moved.moveDirectory()
        }
        break
      case 'bitRot':
        this.#rot(node)
        break
      case 'damage':
        // Reads, compactions or a scrub detect the damage.
        if (node.damageTable() && random.chance(1, 2)) this.stop(node, () => node.kill())
        break
      case 'diskFull':
        node.disk.capacityBytes = node.disk.usedBytes + random.below(4096)
        this.events.after(random.fraction() * 3000, () => {
          node.disk.capacityBytes = Number.POSITIVE_INFINITY
        })
        break
      case 'busy':
        node.refusalOneIn = random.pick([2, 5, 50])
        this.events.after(random.fraction() * 3000, () => {
          node.refusalOneIn = 0
        })
        break
      case 'diskError':
        if (node.isUp) node.failDisk()
        break
      case 'pause':
        if (node.isUp) node.pause(this.#drawAbsenceMs(4000))
        break
      case 'outage':
        this.#beginOutage(this.nodes[this.#victim]!)
        break
      case 'members':
        this.#changeSome()
        break
      case 'replicas':
        this.#changeFactor()
        break
      case 'moves':
        this.#moveSome()
        break
      case 'skew':
        node.jumpClock(
          (random.fraction() - 0.5) * random.pick(jumpsMs),
          random.pick([1, 0.9 + random.fraction() * 0.2, 0.5 + random.fraction() * 1.5]),
        )
        break
      case 'oneClock':
      case 'allClocks':
        this.#wrongClocks ??= new WrongClocks(this)
        this.#wrongClocks.strike(kind, this.nodes[this.#victim]!)
        break
      case 'offset':
        this.#setOffset(node)
        break
      case 'leap':
        if (this.events.nowMs >= (this.leaps.at(-1)?.atMs ?? -Infinity) + leapMs.pause) this.#leap()
        break
      case 'late':
        this.network.faults.lateOneIn = random.pick([0, 0, 10, 50])
        break
      case 'lag':
        this.#lagSome()
        break
      case 'lostMerges':
        this.#mergesLostUntilMs = this.events.nowMs + this.#drawAbsenceMs(4000)
        break
      case 'churn':
        this.#churn(random.pick(this.keys.slice(0, 2)), churn.writes)
        break
      case 'slowDisk':
        this.#slowDisks!.strike(node)
        break
      case 'upgrade':
        this.#upgrades!.strike()
        break
      case 'oneNode':
        this.#disturb(this.nodes[this.#victim]!)
        break
      case 'lastNode':
        this.#desert(this.nodes[this.#victim]!)
        break
      case 'siteCut':
      case 'siteLoss':
      case 'home':
      case 'lastSite':
        this.sites.strike(kind)
        break
      default:
        this.#ambushes ??= new Ambushes(this)
        this.#ambushes.strike(kind)
    }
  }

  #setOffset(node: SimNode): void {
    const offsetMs = (2 * this.random.fraction() - 1) * (this.options.offsetMsMax ?? offsetMsMaxDefault)
    node.jumpClock(offsetMs - node.offsetMs)
  }

  /** Overwrites a key that no client uses. It has the hash tag of `key`. */
  #churn(key: string, writesLeft: number): void {
    if (writesLeft === 0) return
    const write = { op: 'put', key: toBytes(`${key} churn`), value: new Uint8Array(churn.valueBytes) } as const
    // A replica assigns the dot itself, so no late message holds it up.
    this.replicasOf(key)
      .find((node) => node.isUp && node.node.topology !== undefined)
      ?.act((node) =>
        node.router.mutate(this.bucket, write, (error) => {
          assert.notEqual(error?.code, 'VALUE_TOO_LARGE')
          this.#churn(key, writesLeft - 1)
        }),
      )
  }

  #lagSome(): void {
    const { random, network, nodes } = this
    const slowMs = random.pick(lagsMs)
    for (const from of nodes) {
      for (const to of nodes)
        network.lag(
          from.name,
          to.name,
          random.chance(1, this.options.lagOneIn ?? 3) ? slowMs * 4 ** (random.fraction() - 0.5) : 0,
        )
    }
  }

  #leap(): void {
    const byMs = this.random.between(leapMs.least, leapMs.most)
    this.leaps.push({ atMs: this.events.nowMs, byMs })
    for (const node of this.nodes) node.leap(byMs)
  }

  /** Kills or pauses a node, or cuts some of its links. Often does nothing, so that it recovers. */
  #disturb(node: SimNode): void {
    const { random, network } = this
    const how = random.below(16)
    if (how === 0) this.stop(node, () => node.kill())
    else if (how === 1 && node.isUp) node.pause(this.#drawAbsenceMs(4000))
    else if (how === 2) {
      const isIsolated = random.chance(1, 2)
      for (const { name } of this.nodes.filter((other) => other !== node)) {
        if (isIsolated || random.chance(1, 2)) network.cut(node.name, name)
        if (isIsolated || random.chance(1, 2)) network.cut(name, node.name)
      }
      this.events.after(this.#drawAbsenceMs(6000), () => network.mend())
    }
  }

  /** Leaves a node alone in its site: each other node there is killed or cut off from it. */
  #desert(survivor: SimNode): void {
    const { random, network, events } = this
    if (events.nowMs < this.#nextDesertionMs) return
    // A node that has just started waits ten seconds for a member that has not responded to it yet.
    if (events.nowMs < firstPingsMs && this.#isOnly('lastNode')) return
    const awayMs = random.between(2000, 6000)
    this.#nextDesertionMs = events.nowMs + awayMs + 2000
    for (const node of this.sites.nodesIn(this.sites.of(survivor.name)).filter((other) => other !== survivor)) {
      // Some nodes go a little later, when requests already do without the first.
      events.after(random.chance(1, 2) ? 0 : random.fraction() * 1000, () => {
        if (this.isHealed) return
        if (random.chance(1, 2)) return this.stop(node, () => node.kill(), awayMs)
        network.cut(node.name, survivor.name)
        network.cut(survivor.name, node.name)
      })
    }
    events.after(awayMs + 1000, () => this.#mendLinks())
  }

  /**
   * Ends all cuts. TCP never drops a message and goes on with the connection, so the last node of a
   * site learns that its requests are lost. With further faults it does not, and they must time
   * out.
   */
  #mendLinks(): void {
    const survivor = this.nodes[this.#victim]!
    const cut = this.nodes.filter(({ name }) => this.network.isCut(survivor.name, name))
    this.network.mend()
    if (this.#isOnly('lastNode')) for (const { name } of cut) survivor.act((member) => member.peers.lost(name))
  }

  /**
   * Lets a member join, leave, be replaced or change its weight, or two of these at once. Enough
   * members stay that no quorum depends on a node without a vote.
   */
  #changeSome(): void {
    const { random, memberNames } = this
    const others = random.shuffle(this.nodes.map(({ name }) => name).filter((name) => !memberNames.includes(name)))
    // Skip members that are joining or leaving.
    const settled = this.topology.members.filter(({ state }) => state === 'normal')
    const present = random.shuffle(settled.map(({ nodeId }) => nameOf(nodeId)))
    const changes: MemberChange[] = []
    let stay = present.length
    for (let left = random.pick([1, 1, 2]); left > 0; left--) {
      const kind = random.pick(['join', 'join', 'leave', 'leave', 'replace', 'weight'] as const)
      const other = others.at(-1)
      const member = present.at(-1)
      if (kind === 'join' && other !== undefined) {
        changes.push({ type: 'join', ...this.joiner(others.pop()!) })
      } else if (kind === 'leave' && member !== undefined && stay > this.topology.replicationFactor) {
        changes.push({ type: 'leave', nodeId: idOf(present.pop()!) })
        stay--
      } else if (kind === 'replace' && other !== undefined && member !== undefined) {
        const joiner = this.joiner(others.pop()!)
        changes.push({ type: 'replace', leaver: idOf(present.pop()!), joiner })
      } else if (member !== undefined) {
        changes.push({ type: 'adjust', nodeId: idOf(present.pop()!), weight: random.pick([1, 1, 2, 3]) })
      }
    }
    if (changes.length === 0 || this.#changesRequested >= (this.options.changesMax ?? Infinity)) return
    this.#changesRequested++
    this.changeMembers(changes)
  }

  /** Sets another replication factor, even while partitions still move for the previous one. */
  #changeFactor(): void {
    if (this.#changesRequested >= (this.options.changesMax ?? Infinity)) return
    this.#changesRequested++
    const factors = Array.from({ length: Limits.replicasMax }, (_, index) => index + 1)
    const factor = this.random.pick(factors.filter((each) => each !== this.topology.replicationFactor))
    this.anyServing()?.act((node) =>
      node.change(
        (before) => changeReplicationFactor(before, factor),
        () => {},
      ),
    )
  }

  /** Moves partitions that clients use to other replicas, unless some already move. */
  #moveSome(): void {
    const { random, topology } = this
    const members = topology.members.map(({ nodeId }) => nodeId)
    const bySite = [...Map.groupBy(topology.members, ({ site }) => site).values()]
    const lists = new Map(
      [...new Set(this.keys.map(partitionOf))].map((partition) => {
        const { old } = topology.partitions[partition]!
        // With several sites, the order of the sites changes too, and so does the home.
        const list = random.shuffle([...bySite]).flatMap((inSite) => {
          const nodeIds = inSite.map(({ nodeId }) => nodeId)
          return random.shuffle(nodeIds).slice(0, old.filter((nodeId) => nodeIds.includes(nodeId)).length)
        })
        return [partition, list]
      }),
    )
    const spans = canSpan(topology.members, topology.replicationFactor) && random.chance(1, 2)
    this.anyServing()?.act((node) =>
      node.change(
        (before) => {
          const isMember = (nodeId: string): boolean => before.members.some((member) => member.nodeId === nodeId)
          if (!isAtRest(before) || !members.every(isMember)) return refusal('NO_CHANGE', 'Partitions move already')
          const partitions = before.partitions.map((partition, index) => {
            const list = lists.get(index)
            return list?.length === partition.old.length
              ? withSpans({ ...partition, new: list }, partition.oldSpans, spans)
              : partition
          })
          return nextOf(before, { partitions })
        },
        () => {},
      ),
    )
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

  /** Stops a node for a long time. */
  #beginOutage(node: SimNode): void {
    if (!node.isUp) return
    node.kill()
    this.events.after(this.random.between(outageMs.least, outageMs.most), () => {
      if (!node.isUp) node.start()
      this.#readAllSoon(node)
    })
  }

  /** Reads all keys at a node as soon as it serves, before exchanges repair them. */
  #readAllSoon(node: SimNode): void {
    this.events.after(servesMs, () => {
      if (this.isHealed || !node.isUp) return
      if (node.node.topology === undefined) this.#readAllSoon(node)
      else this.#clients.readAll(node)
    })
  }

  /** Runs an action as soon as a node that is down has started and serves. */
  #whenServing(node: SimNode, action: () => void): void {
    this.events.after(pollMs, () => {
      if (this.isHealed) return
      if (node.isUp && node.node.topology !== undefined) action()
      else this.#whenServing(node, action)
    })
  }

  #startLater(node: SimNode, downMs?: number): void {
    // The node may have forgotten what it had seen of the victim in its last moments.
    const victim = this.nodes[this.#victim]!
    if (node !== victim && this.options.faults.includes('rollback')) victim.discardSnapshot()
    this.events.after(downMs ?? 50 + this.random.fraction() * 4000, () => {
      if (node.isUp) return
      if (this.options.faults.includes('oneNode') || this.#isOnly('lastNode')) this.#resetConnectionsTo(node)
      node.start()
    })
  }

  /**
   * TCP tells the peers of a restarted node that their requests are lost. Other faults leave that
   * out, so that the requests must time out.
   */
  #resetConnectionsTo({ name }: SimNode): void {
    for (const peer of this.nodes)
      if (peer.isUp && !this.network.isCut(name, peer.name)) peer.act((member) => member.peers.lost(name))
  }

  #drawAbsenceMs(usualMax: number): number {
    const { absenceMsMax } = this.options
    const share = this.random.fraction()
    return absenceMsMax === undefined ? share * usualMax : 1000 * (absenceMsMax / 1000) ** share
  }

  /** Clogs one link, or all links of a node, which become free one after the other. */
  #clogSome(name: string): void {
    const { random, network } = this
    const others = this.nodes.filter((other) => other.name !== name).map((other) => other.name)
    const clogged = random.chance(1, 2) ? others : [random.pick(others.length > 0 ? others : [name])]
    for (const other of clogged) {
      network.clog(name, other, this.#drawAbsenceMs(1500))
      if (random.chance(1, 2)) network.clog(other, name, this.#drawAbsenceMs(1500))
    }
  }

  /** Cuts some links, and mends them after a while. */
  #cutSome(): void {
    const { random, network } = this
    const shape = random.pick(partitionShapes)
    if (shape === 'mend') return network.mend()
    for (const [from, to] of cutsOf(shape, random.shuffle(this.nodes.map(({ name }) => name)))) network.cut(from, to)
    this.events.after(200 + random.fraction() * 4000, () => network.mend())
  }

  /** Takes a snapshot of a node's disk, or restores the earlier one, which loses all later writes. */
  #snapshot(node: SimNode, isUnnoticed: boolean): void {
    if (!node.isUp) return
    if (!node.hasSnapshot || this.random.chance(1, 3)) node.takeSnapshot()
    else this.stop(node, () => node.restoreSnapshot(isUnnoticed))
  }

  /** Kills a node, and starts it from its snapshot once all other nodes can be reached. */
  #rollBack(node: SimNode): void {
    const { network, events } = this
    const when = (isSo: () => boolean, action: () => void): void =>
      events.after(servesMs, () => {
        if (this.isHealed) return
        if (isSo()) action()
        else when(isSo, action)
      })
    this.#isRollingBack = true
    node.kill()
    this.#ambushes?.end()
    this.#wrongClocks?.end()
    network.endLags()
    network.mend()
    network.faults = { ...noFaults }
    for (const other of this.nodes) other.disk.heal()
    const isReachable = (other: SimNode): boolean => other === node || (other.isUp && !other.isPaused)
    when(
      () => !network.isClogged && this.nodes.every(isReachable),
      () => {
        if (node.hasSnapshot) node.restoreSnapshot(true)
        if (!node.isUp) node.start()
        this.#readAllSoon(node)
        when(
          () => node.isUp && node.node.topology !== undefined,
          () => {
            this.#isRollingBack = false
          },
        )
      },
    )
  }

  /**
   * Flips bits of a file. If the node detects the damage at a start, or still has some at the end,
   * it gets an empty disk.
   */
  #rot(node: SimNode): void {
    if (node.isUp && node.rot()) this.stop(node, () => node.kill())
  }

  // The end.

  #heal(): void {
    this.isHealed = true
    this.#ambushes?.end()
    this.#wrongClocks?.end()
    this.network.endLags()
    this.#mendLinks()
    this.network.faults = { ...noFaults }
    for (const node of this.nodes) {
      if (node.isRotten) node.loseDisk()
      node.disk.capacityBytes = Number.POSITIVE_INFINITY
      node.disk.heal()
      node.refusalOneIn = 0
      if (node.isUp) continue
      if (this.#isOnly('lastNode')) this.#resetConnectionsTo(node)
      node.start()
    }
    if (this.#slowDisks !== undefined || this.options.hasColdKeys) endSlowReads(this)
    if (this.options.faults.includes('churn')) this.#purgeTombstones()
    // Let moves, pending operations, retries and hints finish.
    this.#passUntilMoved()
    // A node that is still paused is soon considered dead, and returns after that. Messages from
    // nodes that died since also arrive.
    this.passUntil(() => !this.network.isClogged && this.nodes.every((node) => !node.isPaused), movesMs)
    this.pass(oldNewsMs)
    // A disk error just before the healing may still stop a node.
    assert.ok(
      this.passUntil(() => this.nodes.every((node) => node.isUp), movesMs),
      'A node does not restart',
    )
    // A paused node begins a change of members only when it wakes.
    this.#passUntilMoved()
    this.passUntilNoticed()
    this.#passUntilQuiet(20_000)
    for (const node of this.nodes) this.#repairFirst(node)
    if (this.options.faults.includes('damage')) this.#mend()
  }

  /** Deletes half of the keys and lets replicas purge the tombstones, while late messages are still under way. */
  #purgeTombstones(): void {
    this.#clients.deleteAll(this.random.shuffle([...this.keys]).slice(0, this.keys.length / 2))
    this.pass(quietStepMs)
    if (this.options.faults.includes('leap')) for (let leaps = 0; leaps < 2; leaps++) this.#leap()
    this.pass(oldNewsMs)
    for (const key of this.keys.slice(0, 2)) this.#churn(key, churn.writesPerLap)
  }

  #passUntilMoved(): void {
    const endMs = this.events.nowMs + movesMs
    const isChanging = (): boolean => this.nodes.some((each) => each.isUp && each.node.topologyLog.changesPending > 0)
    while (isChanging() || !this.isAtRest) {
      assert.ok(this.events.nowMs < endMs, `The moves under way do not end: ${this.explain()}`)
      this.pass(quietStepMs)
    }
  }

  /**
   * Reads partitions so that a replica repairs what it lost, including partitions without keys.
   * Partitions that the replica does not hold are not waited for.
   */
  #repairFirst(node: SimNode): void {
    const { replicaManager, exchanges } = node.node.repair
    const isHeld = (partition: number): boolean => replicaManager.othersOf(partition).length > 0
    const requested = node.resyncing.filter(isHeld).slice(0, requestedMax)
    for (const partition of requested) exchanges.repairFirst(partition)
    const isLeft = (partition: number): boolean => requested.includes(partition) || !isHeld(partition)
    const isDone = this.passUntil(() => !node.resyncing.some(isLeft), mendMs)
    const left = node.resyncing.filter(isLeft)
    assert.ok(isDone, `${node.name} does not finish the resync of ${left.join(', ')}: ${this.explain()}`)
  }

  /**
   * Restarts the node that may have damaged tables. It then reads all its data, finds all damage,
   * and replaces damaged tables.
   */
  #mend(): void {
    const node = this.nodes[this.#victim]!
    node.kill()
    node.start()
    node.scrub()
    this.pass(mendMsLeast)
    assert.ok(
      this.passUntil(() => node.isMended, mendMs),
      `${node.name} does not finish its resync`,
    )
    this.passUntilNoticed()
  }

  /** Advances time until operations and hints are done, up to a limit. */
  #passUntilQuiet(limitMs: number): void {
    const endMs = this.events.nowMs + limitMs
    const isQuiet = (): boolean =>
      this.#isNoticed &&
      this.nodes.every(
        ({ node: { pendingCount, coordinator, repair } }) =>
          // The calls of a failed run count only by their bytes, until their deadline.
          pendingCount + coordinator.parts.budget.bytes === 0 &&
          repair.hints.count === 0 &&
          !repair.hints.isLoading &&
          repair.tracker.dirtyCount === 0,
      )
    // By then each waiting request has a response or has failed, and all messages have arrived.
    do this.pass(quietStepMs)
    while (!isQuiet() && this.events.nowMs < endMs)
  }

  /**
   * Whether only hints, and dirty flags for hints that did not fit, could repair replicas. False if
   * partitions move: a hint names only a key, and its node may have dropped the value before the
   * target is reachable. The same holds for a site that leaves.
   */
  get #isLeftToHints(): boolean {
    if (this.options.faults.includes('lastSite')) return false
    if (this.hasMoves || this.nodes.some(({ refusedHints }) => refusedHints > 0)) return false
    return this.nodes.every(({ exchangePauseMs, shardStarts }) => exchangePauseMs > movesMs && shardStarts === 1)
  }

  /** Reads each key from a quorum, before replicas with infrequent exchanges compare data. */
  #earlyObservations(): readonly Observation[] {
    const observations: Observation[] = []
    const isAfterHints = this.nodes.every(({ node }) => node.repair.hints.count === 0)
    const locations = this.#locations()
    for (const { bucket, key } of locations) {
      const space = this.workload.spaceOf(bucket)
      const beganMs = this.events.nowMs
      const at = this.random.pick(this.nodes)
      at.act((node) =>
        node.router.get(node.bucket(bucket.id)!, toBytes(key), { r: 'quorum', timeoutMs: 5000 }, (error, response) => {
          if (error !== undefined) throw new Error(`A read of a quorum failed when all was healed: ${error.message}`)
          const shown = this.valuesOf(response!)
          const endedMs = this.events.nowMs
          const acks = acksAt('quorum', space)
          observations.push({
            space,
            key: space.prefix + key,
            shown,
            beganMs,
            endedMs,
            acks,
            site: this.sites.countedAt(at),
            isAfterHints,
            isRead: true,
          })
        }),
      )
    }
    this.#runUntil(() => observations.length === locations.length, 20_000)
    return observations
  }

  /** Restarts nodes with infrequent exchanges. From then on they exchange data all the time. */
  #compareOften(): void {
    const seldom = this.nodes.filter((node) => node.exchangePauseMs > exchangePauseMs)
    for (const node of seldom) {
      node.stop()
      node.exchangePauseMs = exchangePauseMs
      node.start()
    }
    if (seldom.length === 0) return
    // Only after this time do nodes know which partitions hold data.
    this.pass(oldNewsMs)
    this.passUntilNoticed()
  }

  /**
   * Waits until exchanges have repaired all replicas. After that, reads of all replicas must find
   * nothing to repair, and nothing may be pending.
   */
  #settle(): void {
    const endMs = this.events.nowMs + phaseTwoMs
    const pairsOf = ({ node }: SimNode): number =>
      node.repair.replicaManager.held.reduce(
        (pairs, { partition, others }) => pairs + (node.repair.replicaManager.isTouched(partition) ? others.length : 0),
        0,
      )
    const sum = (of: (node: SimNode['node']) => number): number =>
      this.nodes.reduce((total, { node }) => total + of(node), 0)
    for (let before = -1; this.topology.replicationFactor > 1; ) {
      const differing = sum(({ repair }) => repair.exchanges.differing)
      if (differing === before) break
      before = differing
      // Each node compares each of its partitions with every other replica, twice.
      const targets = this.nodes.map(
        (each) => each.node.repair.exchanges.ended - each.node.repair.exchanges.partial + 2 * pairsOf(each),
      )
      const isThrough = (): boolean =>
        this.nodes.every(
          ({ node: { repair } }, index) => repair.exchanges.ended - repair.exchanges.partial >= targets[index]!,
        )
      assert.ok(this.passUntil(isThrough, endMs - this.events.nowMs), 'Replicas do not converge by exchanges')
    }
    if (!this.hasMoves) {
      // Exchanges take partitions in turn. Comparing unwritten partitions would delay the written
      // ones.
      const written = new Set(this.keys.map(partitionOf))
      for (const { name, node } of this.nodes)
        assert.ok(
          node.repair.replicaManager.held.every(
            ({ partition }) => written.has(partition) || !node.repair.replicaManager.isTouched(partition),
          ),
          `${name} compares partitions that were never written`,
        )
    }
    // Nodes that were wrongly suspected must be seen as alive again.
    this.passUntilNoticed()
    let pending = 0
    for (const { bucket, key } of this.#locations()) {
      pending++
      const at = this.random.pick(this.nodes)
      at.act((node) =>
        node.router.get(node.bucket(bucket.id)!, toBytes(key), { r: 'all', timeoutMs: 5000 }, (error, response) => {
          pending--
          if (error !== undefined)
            throw new Error(`A read of all replicas failed when all was healed: ${error.message}`)
          // Replicas may drop tombstones and expired values at different times.
          if (response!.values.every(({ expiresAtMs }) => !this.#isLasting(expiresAtMs))) return
          assert.equal(response!.receipt.repaired ?? 0, 0, `A read found ${key} to repair after the exchanges ended`)
        }),
      )
    }
    this.#runUntil(() => pending === 0, 20_000)
    // A list with few keys per page takes long.
    this.#runUntil(() => this.listers.underWay === 0, 120_000)
    this.#checkQuiet()
  }

  /** Checks that the nodes agree, and have no work left. */
  #checkQuiet(): void {
    this.#passUntilQuiet(15_000)
    this.#passUntilAllVote()
    this.#checkAgreement()
    for (const node of this.nodes) node.checkTrees()
    for (const { name, node } of this.nodes) {
      assert.equal(node.pendingCount, 0, `${name} has operations left`)
      assert.equal(node.coordinator.parts.budget.bytes, 0, `${name} counts bytes of operations that ended`)
      assert.equal(node.repair.hints.count, 0, `${name} has hints left`)
      for (const { site, lagMs } of node.repair.siteLags.list())
        assert.equal(lagMs, 0, `${name} still reports a lag of ${site}`)
      const isIdle = (): boolean => node.repair.exchanges.isIdle && node.localShards.pendingCount === 0
      // After a lost disk, a node compares every partition with every other replica. Over a slow
      // link that takes more than a minute, so the node gets more time while it makes progress.
      for (
        let dirty = node.repair.tracker.dirtyCount;
        !this.passUntil(isIdle, 20_000);
        dirty = node.repair.tracker.dirtyCount
      )
        assert.ok(node.repair.tracker.dirtyCount < dirty, `${name} never becomes idle`)
      assert.equal(node.repair.hints.isLoading, false, `${name} has hints left that were not read back`)
    }
  }

  /** Checks that barred voters regain their votes without an operator. */
  #passUntilAllVote(): void {
    const doAllVote = (): boolean =>
      this.isAtRest && this.nodes.every(({ node }) => node.topologyLog.barred.length === 0)
    assert.ok(this.passUntil(doAllVote, phaseTwoMs), `Voters stay barred: ${this.explain()}`)
  }

  /** Checks that all members have the same topology, and nothing left to hand over. */
  #checkAgreement(): void {
    const members = this.nodes.filter(({ name }) => this.memberNames.includes(name))
    const { topology } = members[0]!.node
    const bytes = encodeTopology(topology!)
    for (const { name, node } of members) {
      const isSame = node.topology === topology || Buffer.compare(encodeTopology(node.topology!), bytes) === 0
      assert.ok(isSame, `${name} uses another topology of epoch ${node.topology?.epoch}`)
      assert.deepEqual(node.repair.replicaManager.leftOver, [], `${name} still has partitions to hand off`)
    }
    this.#checkZones(topology!)
  }

  /** Checks that each partition is in as many zones as possible after a change of members. */
  #checkZones({ members, partitions }: Topology): void {
    if (this.options.faults.includes('moves') || partitions.every(({ since }) => since === this.#founds.epoch)) return
    if (this.options.sites !== undefined) return
    const zoneOf = new Map(members.map(({ nodeId, zone }) => [nodeId, zone]))
    const count = new Set(zoneOf.values()).size
    for (const [partition, { old }] of partitions.entries()) {
      const spread = new Set(old.map((nodeId) => zoneOf.get(nodeId))).size
      assert.equal(spread, Math.min(count, old.length), `Partition ${partition} spans as many zones as possible`)
    }
  }

  /** Returns the keys of all available buckets that were not deleted. */
  #locations(): readonly { readonly bucket: TopologyBucket; readonly key: string }[] {
    const buckets = this.topology.buckets.filter(
      (bucket) => bucket.consistency === 'available' && this.workload.spaceOf(bucket).deletionMs === Infinity,
    )
    return buckets.flatMap((bucket) => this.keysOf(bucket).map((key) => ({ bucket, key })))
  }

  /** Returns the live values of each key. Fails if its replicas differ. */
  finalObservations(): readonly Observation[] {
    const observations = new Map<string, OwnObservation>()
    for (const own of this.#ownObservations()) {
      const first = observations.get(own.key)
      if (first !== undefined)
        assert.equal(own.text, first.text, `Replicas differ on ${own.key}, ${own.node} among them`)
      else {
        this.note('e', own.key, own.text, 0)
        observations.set(own.key, own)
      }
    }
    return [...observations.values()]
  }

  /** Returns the live values of each key on each replica. */
  #ownObservations(): readonly OwnObservation[] {
    const { nowMs } = this.events
    const actors = new ActorRegistry()
    return this.#locations().flatMap(({ bucket, key }) =>
      this.replicasOf(key).map((node) => {
        const space = this.workload.spaceOf(bucket)
        const bytes = this.held(node, key, bucket.id)
        this.#recordDots(bucket.id, key, bytes)
        const set = decodeSet(bytes, 0, bytes.length, actors.indexOf)
        assert.ok(typeof set !== 'string')
        const versions = set.versions.filter(({ expiresAtMs }) => this.#isLasting(expiresAtMs || undefined))
        const shown = shownOf({ ...set, versions }, space, 0, actors)
        const text = shown.length === 0 ? 'deleted' : versionsText(versions, actors)
        // Every replica must have every acknowledged write by now.
        const times = { beganMs: nowMs, endedMs: nowMs }
        return { space, key: space.prefix + key, shown, ...times, acks: Infinity, isRead: false, node: node.name, text }
      }),
    )
  }

  /**
   * Returns the encoded versions of a key on one node. With `isForRepair`, the node responds like
   * for a repair, even if it has lost data.
   */
  held(at: SimNode, key: string, ofBucket: number = bucketId, isForRepair = false): Uint8Array {
    let held: Uint8Array | undefined
    const done = (_: unknown, found: { readonly set: Uint8Array } | undefined): void => {
      held = found?.set
    }
    at.act((node) =>
      node.replicas.own.read(
        { bucketId: ofBucket, key: toBytes(key) },
        { purpose: isForRepair ? 'repair' : 'client', timeoutMs: 1000 },
        done,
      ),
    )
    this.#runUntil(() => held !== undefined, 5000)
    return held!
  }

  note(kind: string, first: string, second: string, number: number): void {
    this.#hash.note(kind, this.events.nowMs, first, second, number)
  }
}

/** Returns the versions of a set as text, without the vector, which may differ between equal replicas. */
function versionsText(versions: readonly Version[], actors: ActorRegistry): string {
  const texts = versions.map(
    ({ actor, counter, tombstone, value }) =>
      `${actors.highOf(actor)}.${actors.lowOf(actor)}.${counter} ${tombstone} ${Buffer.from(value).toString('hex')}`,
  )
  return texts.sort().join('\n')
}

/** Returns the ids of the writes that a read of a set shows. */
function shownOf(set: VersionSet, { lastWriteWins }: Space, nowMs: number, actors: ActorRegistry): readonly number[] {
  return returnedVersions(set, nowMs, actors, lastWriteWins).map(({ value }) => numberOf(value))
}

const decoder = new TextDecoder()

function numberOf(value: Uint8Array): number {
  return Number(decoder.decode(value))
}

function partitionOf(key: string): number {
  return partitionOfKey(toBytes(key))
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

/** Returns the topology with each partition where the placement of a new cluster puts it. */
function placed(topology: Topology): Topology {
  const empty = topology.partitions.map((partition) => ({ ...partition, old: [] }))
  const { partitions } = planned({ ...topology, partitions: empty })
  return { ...topology, partitions: partitions.map((partition) => ({ ...partition, old: partition.new })) }
}

/** Returns a stable topology of these nodes. In each site, a partition is on consecutive nodes. */
function topologyOf(
  names: readonly string[],
  buckets: readonly ResolvedBucket[],
  spans: boolean,
  locationOf: (name: string) => { readonly site: string; readonly zone: string },
): Topology {
  const members = names.map((name) => ({
    nodeId: idOf(name),
    address: name,
    weight: 1,
    ...locationOf(name),
    joinedAt: 1,
    state: 'normal' as const,
    replaces: undefined,
    acceptor: acceptorOf(name),
  }))
  const { replicationFactor } = buckets[0]!
  const bySite = [...Map.groupBy(members, ({ site }) => site).values()]
  const home = members[0]!.site
  return {
    clusterId: presetClusterId,
    epoch: 1,
    clusterVersion: supportedVersions.oldest,
    members,
    voters: votersOf(members, home),
    replicationFactor,
    home,
    spans,
    buckets: buckets.map(({ replicationFactor: _, ...bucket }) => ({ ...bucket, valueBytesMax: undefined })),
    nextBucketId: bucketId + buckets.length,
    users: [],
    tokens: [],
    waiting: [],
    // These runs have an operator. Those without one are in healing/.
    healAfterMs: 0,
    evicted: [],
    removed: [],
    wave: 0,
    isPlanDue: false,
    partitions: Array.from({ length: Limits.partitions }, (_, partition) => {
      const list = bySite.flatMap((nodes) =>
        Array.from(
          { length: Math.min(replicationFactor, nodes.length) },
          (_, location) => nodes[(partition + location) % nodes.length]!.nodeId,
        ),
      )
      return withSpans({ stage: 'stable', old: list, new: list, since: 1, minEpoch: 1 }, spans, spans)
    }),
    changes: [],
  }
}
