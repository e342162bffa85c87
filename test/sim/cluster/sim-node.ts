/**
 * One node of the simulated cluster: the real `MemberLifecycle` and `Shard` over a simulated disk,
 * clock and thread links. Tests can kill it, cut its power, pause it, or wipe its disk. It restarts
 * from what its disk kept.
 */

import assert from 'node:assert/strict'
import type { SunwiseError } from '../../../src/base/errors.ts'
import type { EventName } from '../../../src/base/events.ts'
import { PauseMonitor } from '../../../src/base/pause-monitor.ts'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { appliersOf } from '../../../src/buckets/appliers.ts'
import { Router } from '../../../src/buckets/router.ts'
import {
  ClusterVersion,
  supportedVersions,
  type VersionRange,
  versionRowKey,
} from '../../../src/cluster/cluster-version.ts'
import { repairPauses } from '../../../src/cluster/repair/repair.ts'
import { resyncAllEdit } from '../../../src/cluster/repair/resync-list.ts'
import { readResyncList } from '../../../src/cluster/repair/resync-list-format.ts'
import { LocalShards } from '../../../src/cluster/replica/local-shards.ts'
import type { Peer, Respond } from '../../../src/cluster/replica/peer-network.ts'
import { SharedReplicaMap } from '../../../src/cluster/replica/shared-replica-map.ts'
import type { NodeDescription } from '../../../src/cluster/reports.ts'
import { StoreClock } from '../../../src/cluster/time/store-clock.ts'
import { TimeAgreement } from '../../../src/cluster/time/time-agreement.ts'
import type { Topology } from '../../../src/cluster/topology/topology.ts'
import { acceptorCodec } from '../../../src/cluster/topology/topology-log-store.ts'
import { type Durability, Limits } from '../../../src/config.ts'
import { FrameKind } from '../../../src/engine/frames/frame.ts'
import { Shard } from '../../../src/engine/shard/shard.ts'
import { DiskHealth } from '../../../src/engine/storage/disk-health.ts'
import { isRetired, type KnownBuckets, retiresMore } from '../../../src/engine/storage/known-buckets.ts'
import { sizeOfLargestRecord } from '../../../src/engine/storage/log/log-control.ts'
import { ControlWord, type ShardMemory, ShardState } from '../../../src/engine/storage/shard-memory.ts'
import { ShardReader } from '../../../src/engine/storage/shard-reader.ts'
import type { ShardStoreOptions } from '../../../src/engine/storage/store.ts'
import { TableFinder, type TableFinderOptions } from '../../../src/engine/storage/tables/reads/table-finder.ts'
import { commitTables, loadTables, strayFiles } from '../../../src/engine/storage/tables/table-catalog.ts'
import type { Catalog, Clock, JobWorld } from '../../../src/env.ts'
import type {
  LifecycleNetwork,
  LifecycleOptions,
  MemberResources,
  MemberSettings,
} from '../../../src/member/lifecycle/lifecycle-options.ts'
import { MemberLifecycle, topologyAtStart } from '../../../src/member/lifecycle/member-lifecycle.ts'
import type { ClusterMember } from '../../../src/member/member.ts'
import { partitionOfKey, partitionOfSlot } from '../../../src/model/slots.ts'
import type { ActorId } from '../../../src/model/versions/version-set.ts'
import { zstd } from '../../../src/os/native-codecs.ts'
import { matchesData } from '../../engine/storage/partitions/partition-scan.ts'
import { type Counts, sumOfCounts } from '../../support/counts.ts'
import { crc32, logSecret, tableJobs } from '../../support/engine/sim-store.ts'
import { plainLogger } from '../../support/event-log.ts'
import { SimCatalog, type SimCatalogImage } from '../sim-catalog.ts'
import { SimClock } from '../sim-clock.ts'
import { SimDisk, type SimDiskImage } from '../sim-disk.ts'
import { SimJobs } from '../sim-jobs.ts'
import { SimShards } from '../sim-shards.ts'
import type { BoundsOracle } from './checkers/bounds-oracle.ts'
import { addFalsePositives, forceFlush } from './cold-keys.ts'
import { DiskReads } from './disk-reads.ts'
import type { EventQueue } from './event-queue.ts'
import { simRecordOf } from './lifecycle/sim-record.ts'
import { giveMemory, type MemoryPlan, takeMemory } from './shard-memories.ts'
import { isOfLifecycle } from './sim-network.ts'

export const clusterKey = new Uint8Array(16).fill(7)

/** The id of the cluster in runs that do not found one. */
export const presetClusterId = '00000000000000c1'

/** What a node needs to found or join a cluster by itself (lifecycle/lifecycle-cluster.ts). */
export type SimHost = Pick<LifecycleOptions, 'findDuplicateAt' | 'failed'> &
  Omit<LifecycleNetwork, 'send'> & {
    readonly wanted: MemberSettings
    /** Called when a commit to the catalog begins, and when it is durable. */
    readonly commits: (key: string, isDurable: boolean) => void
  }

export type SimNodeOptions = {
  readonly nodeId: string
  /** The name in tests and transcripts, and the address for other nodes. */
  readonly name: string
  readonly events: EventQueue
  readonly random: SeededRandom
  readonly durability: Durability
  readonly sliceBytesMin: number | undefined
  /** See `ClusterSimOptions.hasFalsePositives`. */
  readonly hasFalsePositives?: boolean | undefined
  /** See `ClusterSimOptions.hasMoreMemory`. */
  readonly hasMoreMemory: boolean
  /**
   * The cluster that the node belongs to from its first start. If undefined, or after a lost disk,
   * the node learns of a cluster from its seeds.
   */
  readonly founds: Topology | undefined
  /** The id under which the node votes until it loses data. `founds` contains it. */
  readonly acceptor: string
  readonly seeds: readonly string[]
  /**
   * Without it, the node takes a shortcut. Its lifecycle begins at `opening`, in the cluster of
   * `founds` or `seeds`, and it waits to be added like a former member.
   */
  readonly host?: SimHost
  readonly send: (to: string, bytes: Uint8Array) => boolean
  readonly repairBytesPerSecond: number
  readonly hintBytesMax: number
  readonly leadershipWaitMs: number | undefined
  readonly syncIntervalMs: number
  /** Threads start each iteration after the full delay of `iterationMsMax`. Otherwise, the delay is random. */
  readonly isSteady: boolean
  readonly hasFaults: boolean
  /** See `ClusterSimOptions.usesStoreTime`. */
  readonly usesStoreTime: boolean
  /** Maximum time that the node's commits to its catalog take. Undefined: they end at once. */
  readonly commitMsMax?: number | undefined
  /** Called when the process exits by itself, for example after a disk error. */
  readonly died: (node: SimNode) => void
}

/** Some dozens of writes fill this memory, so data is flushed to tables all the time. */
const tinyMemory = {
  segmentBytes: 16384,
  segments: 24,
  chunksMax: 2560,
  budgetBytes: 6 * 16384,
  tableMetaBytes: 1024 * 1024,
  tableCacheBytes: 3 * 16384,
} satisfies MemoryPlan & { readonly budgetBytes: number }
/** Has space for keys in all partitions, and for their dot sets in the head of a segment. */
const largerMemory = { ...tinyMemory, segmentBytes: 256 * 1024, budgetBytes: 6 * 256 * 1024, chunksMax: 4096 }
const jobMsMax = 30
const diskSampleMs = 500
const inspectMs = 1000
const tablesDirectory = 'tables'
/** The longest tick interval that a node allows. It is short enough for readable transcripts. */
const tickMs = 100
const steadyTickMs = 50
const iterationMsMax = 0.3
/** Maximum delays of a restarting shard, one drawn before it gets memory, and one before it reads its log. */
const shardStartsMs = [5, 50, 500] as const
const damageCodes = new Set<string>(['LOG_CORRUPT', 'TABLE_CORRUPT', 'CATALOG_CORRUPT'])
/** The hash seed of all stores in the cluster. */
export const hashSeed = { low: 5, high: 6 }
const noDescription: Omit<NodeDescription, 'clusterVersions'> = {
  version: '',
  url: undefined,
  redis: undefined,
  figures: {},
  isStarting: false,
  findings: [],
  impaired: { offline: [], full: [], resyncing: [] },
  usage: [],
  samples: undefined,
  events: undefined,
}
const noBuckets: KnownBuckets = { live: new Set(), below: 0 }

/** State that lives as long as the process. */
type Run = {
  readonly lifecycle: MemberLifecycle
  readonly pauses: PauseMonitor
  readonly time: TimeAgreement
  readonly clock: Clock
  readonly links: SimShards
  readonly sharedReplicaMap: SharedReplicaMap
  /** Returns the coordinator of another thread. It drops what it cannot read by itself. */
  readonly ownReads: () => Router
  readonly thread: ShardThread
}

/** The files of a node, including the rows that a real host keeps in the catalog. */
type Snapshot = {
  readonly disk: SimDiskImage
  readonly catalog: SimCatalogImage
  readonly actor: ActorId
  readonly mayMissWrites: boolean
}

/** State of the shard's thread. A restarted thread has new memory. */
type ShardThread = {
  memory: ShardMemory
  reader: ShardReader
  /** Undefined while the shard is down. */
  shard: Shard | undefined
  /** What became due while the shard was busy with reads. Undefined: it has continued since. */
  postponed: Set<() => void> | undefined
}

/** Returns the catalog of a member's new directory. */
function newCatalog(random: SeededRandom): SimCatalog {
  const { oldest } = supportedVersions
  const value = new TextEncoder().encode(JSON.stringify({ active: oldest, prepared: oldest }))
  const catalog = new SimCatalog({ random })
  catalog.restore(new Map([[versionRowKey, value]]))
  return catalog
}

export class SimNode {
  readonly nodeId: string
  readonly name: string
  readonly disk: SimDisk
  readonly reads: DiskReads
  readonly clock: SimClock
  readonly #options: SimNodeOptions
  readonly #memoryPlan: typeof tinyMemory
  readonly #random: SeededRandom
  #actor: ActorId
  /** Whether the catalog says that writes below `sync` may be missing after a stop. */
  #mayMissWrites = false
  /** Whether other nodes may know later writes of this node's actor. */
  #needsNewActor = false
  /** Whether the node has started with its present disk before. */
  #hasStarted = false
  #settledBefore: Counts = {}
  #confirmedBefore: Counts = {}
  /** Changes apply at the next start. */
  oracle: BoundsOracle | undefined
  #run: Run | undefined
  #catalog: SimCatalog
  /** The location of the data directory. It changes when a copy is restored. */
  #directoryId = '0'
  /** The buckets that the shard knows. */
  #buckets: KnownBuckets = noBuckets
  #founds: Topology | undefined
  /** Jobs of the running shard. */
  #jobs: SimJobs | undefined
  #iterationPlanned = false
  /** The commits of the catalog that wait while the disk hangs. Undefined while it works. */
  #hungCommits: (() => void)[] | undefined
  #diskHealth = new DiskHealth()
  #diskSampleAtMs = 0
  pausedUntilMs = 0
  /** Length of the latest pause. */
  pauseMs = 0
  /** The reading of an exact clock at simulated time 0. */
  #exactMs: number
  /** How far the wall clock was ever behind and ahead. */
  readonly offsetsMs = { least: 0, most: 0 }
  #snapshot: Snapshot | undefined
  /** Number of times that the node learned that its files are old. */
  rollbacksNoticed = 0
  /** What the node has logged, in all its runs. */
  readonly events: { readonly event: EventName; readonly message: string }[] = []
  /** Whether bits of the disk were flipped. */
  isRotten = false
  readonly #whilePaused: (() => void)[] = []
  starts = 0
  /** Number of times that the shard was opened. */
  shardStarts = 0
  /** Hints that it could not store for keys of other nodes. Only an exchange makes up for those. */
  refusedHints = 0
  /** Number of times that the shard stopped, alone or with the node. */
  shardStops = 0
  /** One in this many frames between threads is refused, as if the ring buffer were full. 0: none. */
  refusalOneIn = 0
  /**
   * Maximum bytes of all versions of a key. Like in production, a record has space for the versions
   * of three separated replicas.
   */
  versionSetBytesMax = Math.floor(sizeOfLargestRecord(tinyMemory.segmentBytes) / 3)
  /** Milliseconds between two exchanges. Changes apply at the next start. */
  exchangePauseMs = 100
  /** Default: twice the pause between exchanges. */
  stabilityPauseMs: number | undefined
  /** Replaces both pauses with those of production, which are much longer on an idle node. */
  hasProductionPauses = false
  /** The cluster versions that the node's program supports. Changes apply at the next start. */
  build: VersionRange = supportedVersions

  constructor(options: SimNodeOptions) {
    this.#options = options
    this.nodeId = options.nodeId
    this.name = options.name
    this.#random = options.random
    this.#founds = options.founds
    this.#memoryPlan = options.hasMoreMemory ? largerMemory : tinyMemory
    this.reads = new DiskReads(options.events)
    this.disk = new SimDisk({
      random: options.random.fork('disk'),
      readTime: {
        block: (bytes) => this.reads.chargeBlocking(bytes),
        delay: (bytes, finish) => this.#delayRead(bytes, finish),
      },
    })
    this.#catalog = newCatalog(options.random.fork('catalog'))
    this.clock = new SimClock()
    this.#exactMs = this.clock.epochMs()
    const acceptor = acceptorCodec.encode({ id: options.acceptor, directoryId: this.#directoryId })
    this.#catalog.commit([{ op: 'put', key: 'topology/acceptor', value: acceptor }], () => {})
    this.#actor = this.#newActor()
  }

  /** Number of reads in all runs of the node that their first quorum could not settle, by what settled them. */
  get settledReads(): Counts {
    return sumOfCounts([this.#settledBefore, this.#run?.lifecycle.member?.coordinator.parts.settledReads ?? {}])
  }

  /** Number of keys in tables that were confirmed in all runs of the node: by `dots`, or by reading the `table`. */
  get confirmations(): Counts {
    const node = this.#run?.lifecycle.member
    if (node === undefined) return this.#confirmedBefore
    return sumOfCounts([
      this.#confirmedBefore,
      node.localShards.reads.confirmations,
      node.coordinator.parts.confirmations,
    ])
  }

  get isUp(): boolean {
    return this.#run !== undefined
  }

  /** Size of the node's table files. */
  get tableBytes(): number {
    const paths = this.disk.paths().filter((path) => path.startsWith(`${tablesDirectory}/`))
    return paths.reduce((sum, path) => sum + this.disk.sizeOf(path), 0)
  }

  get isPaused(): boolean {
    return this.pausedUntilMs > this.#options.events.nowMs
  }

  /** The lifecycle of the node, which must be up. */
  get lifecycle(): MemberLifecycle {
    assert.ok(this.#run !== undefined, `${this.name} is up`)
    return this.#run.lifecycle
  }

  /** The member. The node must be up, and know its cluster. */
  get node(): ClusterMember {
    return this.lifecycle.member ?? assert.fail(`${this.name} knows its cluster`)
  }

  /** The cluster version of the node's directory. */
  get storedVersion(): ClusterVersion {
    return new ClusterVersion(this.#catalog, this.build)
  }

  /** Number of catalog rows that record damaged tables. */
  get damageRecorded(): number {
    return this.#catalog.scan('damaged/').length
  }

  /** Partitions that the catalog lists for a resync. */
  get resyncList(): readonly number[] {
    return readResyncList(this.#catalog)
  }

  get shard(): Shard {
    const shard = this.#run?.thread.shard
    assert.ok(shard !== undefined, `The shard of ${this.name} is up`)
    return shard
  }

  get time(): TimeAgreement {
    assert.ok(this.#run !== undefined, `${this.name} is up`)
    this.clock.advanceTo(this.#options.events.nowMs)
    return this.#run.time
  }

  /** The clock that the running node uses. */
  get runClock(): Clock {
    assert.ok(this.#run !== undefined, `${this.name} is up`)
    return this.#run.clock
  }

  get sharedReplicaMap(): SharedReplicaMap {
    assert.ok(this.#run !== undefined, `${this.name} is up`)
    return this.#run.sharedReplicaMap
  }

  get ownReads(): Router {
    assert.ok(this.#run !== undefined, `${this.name} is up`)
    return this.#run.ownReads()
  }

  /** Starts the node from its disk. */
  start(): void {
    assert.ok(this.#run === undefined, `${this.name} is down`)
    this.starts++
    const mayLackWrites = this.#mayMissWrites
    this.#needsNewActor = this.#hasStarted && !mayLackWrites
    this.#hasStarted = true
    if (mayLackWrites) this.#actor = this.#newActor()
    this.#mayMissWrites = false
    const { events, host } = this.#options
    this.#buckets = noBuckets
    this.clock.advanceTo(events.nowMs)
    this.disk.makeDirectoryNow('log/0')
    const memory = takeMemory(this.#memoryPlan)
    const thread: ShardThread = { memory, reader: this.#readerOf(memory), shard: undefined, postponed: undefined }
    const links = new SimShards({
      shards: 1,
      random: this.#random.fork(`links ${this.starts}`),
      onQueued: () => this.#planIteration(),
      // Evaluated for each frame, since tests change it.
      refusalOneIn: () => this.refusalOneIn,
    })
    const sharedReplicaMap = new SharedReplicaMap(new SharedArrayBuffer(SharedReplicaMap.bytes))
    const catalog = this.#hangingWithDisk(this.#nodeCatalog())
    const logger = plainLogger((message, event) => {
      if (event === 'node.rolledBack') this.rollbacksNoticed++
      this.events.push({ event, message })
    })
    const version = new ClusterVersion(catalog, this.build)
    const time = new TimeAgreement(new StoreClock(this.clock), catalog, logger)
    const clock = this.#options.usesStoreTime ? time.clock : this.clock
    const common = {
      clock,
      shards: links.door(0),
      readerOf: () => thread.reader,
      hashSeed,
      durability: this.#options.durability,
    }
    const { stabilityPauseMs = 2 * this.exchangePauseMs } = this
    const pauses = new PauseMonitor(clock)
    const resources = (): MemberResources => ({
      ...common,
      crc32,
      random: this.#random.fork(`node ${this.starts}`),
      describe: () => ({ ...noDescription, clusterVersions: version.describe() }),
      isStalled: () => this.#diskHealth.isStalled,
      time,
      directoryId: this.#directoryId,
      actor: this.#actor,
      trustActor: () => {
        this.#needsNewActor = false
        Atomics.store(new Int32Array(thread.memory.control), ControlWord.needsNewActor, 0)
      },
      mayLackWrites,
      exchangePauseMs: this.exchangePauseMs,
      stabilityPauseMs: { busy: stabilityPauseMs, idle: stabilityPauseMs },
      ...(this.hasProductionPauses && repairPauses),
      repairBytesPerSecond: this.#options.repairBytesPerSecond,
      hintBytesMax: this.#options.hintBytesMax,
      leadershipWaitMs: this.#options.leadershipWaitMs,
      sharedReplicaMap,
      // As between a worker and the node thread, anything may happen before a group is sent. Some
      // groups are sent at once, as full ones are, so that faults can also strike between two keys.
      defer: (flush) => {
        const isAtOnce = this.#options.isSteady || (this.#options.hasFaults && this.#random.fraction() < 0.5)
        events.after(isAtOnce ? 0 : this.#random.fraction() * iterationMsMax, () => {
          if (this.#run?.lifecycle === lifecycle) this.act(flush)
        })
      },
    })
    const options: LifecycleOptions = {
      ...this.#surroundings(catalog),
      ...{ catalog, version, clock, pauses, logger, resources },
      nodeId: this.nodeId,
      initCommand: 'sunwise cluster init',
      random: new SeededRandom(`nonces ${this.nodeId} ${this.starts}`),
      appliedEpoch: () => lifecycle.member!.topology!.epoch,
      usersVersion: () => 0,
      opened: (member) => this.#watch(member),
      statusChanged: () => {},
      adopted: ({ buckets, nextBucketId }) =>
        this.#adoptBuckets({ live: new Set(buckets.map(({ id }) => id)), below: nextBucketId }),
    }
    const lifecycle: MemberLifecycle = new MemberLifecycle(options)
    if (host === undefined) lifecycle.open({ founds: this.#founds, seeds: this.#options.seeds })
    let worker: Router | undefined
    const ownReads = (): Router => {
      worker ??= new Router({
        ...common,
        random: { u32: () => 0, fill: () => {} },
        member: this.nodeId,
        sharedReplicaMap,
        localShards: new LocalShards(common),
        service: { submit: () => {} },
        lists: { list: () => {} },
      })
      return worker
    }
    const run: Run = { lifecycle, pauses, time, clock, links, sharedReplicaMap, ownReads, thread }
    const failure = this.reads.as('background', () => this.#openShard(run))
    if (failure !== undefined) {
      giveMemory(this.#memoryPlan, memory, Number.POSITIVE_INFINITY)
      this.disk.kill(this.#random)
      this.#couldNotOpen(failure)
      return
    }
    links.listen(0, (u8, i32, start) => lifecycle.member?.receiveResponse(u8, i32, start))
    this.#run = run
    this.#planIteration()
    this.#planTick(run)
    if (host !== undefined) lifecycle.start(topologyAtStart(options), (error) => error && host.failed(error))
  }

  /** Returns the settings, the record and the network of one run's lifecycle. */
  #surroundings(
    catalog: Catalog,
  ): Pick<LifecycleOptions, 'wanted' | 'record' | 'network' | 'findDuplicateAt' | 'failed'> {
    const { host, send } = this.#options
    const record = simRecordOf(catalog, { clusterId: host === undefined ? presetClusterId : this.nodeId, clusterKey })
    if (host !== undefined) {
      const { wanted, findDuplicateAt, failed, address, versionWith, setCluster } = host
      return { wanted, record, network: () => ({ address, versionWith, setCluster, send }), findDuplicateAt, failed }
    }
    const network = { address: this.name, versionWith: () => undefined, setCluster: () => {}, send }
    return {
      wanted: { join: [], zone: '' },
      record: { ...record, wasMember: () => true },
      network: () => network,
      findDuplicateAt: (_, done) => done(false),
      failed: assert.ifError,
    }
  }

  /** Lets the checkers see the reads and the refused hints of a member. */
  #watch(node: ClusterMember): void {
    this.oracle?.watchRequests(node.localShards.reads)
    const keep = node.repair.hints.keep.bind(node.repair.hints)
    node.repair.hints.keep = (target, bucketId, key, set, durability, done) =>
      keep(target, bucketId, key, set, durability, (error, isDurable) => {
        if (error !== undefined) this.refusedHints++
        done(error, isDurable)
      })
  }

  /** Returns the catalog for one run of the node. Commits that have not ended are lost with that run. */
  #nodeCatalog(): Catalog {
    const catalog = this.#catalog
    const { events, commitMsMax, host } = this.#options
    if (commitMsMax === undefined) return catalog
    const { starts } = this
    const commits: (() => void)[] = []
    return {
      get: (key) => catalog.get(key),
      scan: (prefix) => catalog.scan(prefix),
      commit: (edits, done) => {
        const copies = edits.map((edit) => (edit.op === 'put' ? { ...edit, value: edit.value.slice() } : edit))
        host?.commits(edits[0]!.key, false)
        commits.push(() => {
          host?.commits(edits[0]!.key, true)
          catalog.commit(copies, done)
        })
        events.after(this.#random.fraction() * commitMsMax, () => {
          if (this.starts === starts) this.actOnLifecycle(commits.shift()!)
        })
      },
    }
  }

  #hangingWithDisk(catalog: Catalog): Catalog {
    return {
      get: (key) => catalog.get(key),
      scan: (prefix) => catalog.scan(prefix),
      commit: (edits, done) => {
        if (this.#hungCommits === undefined) return catalog.commit(edits, done)
        const copies = structuredClone(edits)
        this.#hungCommits.push(() => catalog.commit(copies, done))
      },
    }
  }

  #readerOf(memory: ShardMemory): ShardReader {
    const { reads } = this
    const disk: TableFinderOptions['disk'] = {
      readHandleNow: (...read) => reads.as('node', () => this.disk.readHandleNow(...read)),
      readHandle: (...read) => reads.as('node', () => this.disk.readHandle(...read)),
    }
    const options = {
      disk,
      memory: memory.tables,
      crc32,
      codec: zstd,
      reader: 0,
      readPolicy: reads.policyOf('node'),
    }
    const reader = new ShardReader(memory, false, new TableFinder(options))
    this.oracle?.watchReader(this, reader, memory, options)
    if (this.#options.hasFalsePositives) addFalsePositives(reader.tables)
    return reader
  }

  /** Opens a shard from the disk. Returns the error if that fails. */
  #openShard(run: Run): SunwiseError | undefined {
    this.shardStarts++
    const { links, thread } = run
    const { memory } = thread
    new Int32Array(memory.control)[ControlWord.needsNewActor] = this.#needsNewActor ? 1 : 0
    const shard = new Shard(
      {
        disk: this.disk,
        directory: 'log/0',
        memory,
        budgetBytes: this.#memoryPlan.budgetBytes,
        crc32,
        logSecret,
        hashSeed,
        shard: 0,
        shards: 1,
        actor: this.#actor,
        preallocate: true,
        syncIntervalMs: this.#options.syncIntervalMs,
        partitionOfSlot,
        appliersOf,
        isRetiredBucket: (bucketId) => isRetired(this.#buckets, bucketId),
        resyncList: readResyncList(this.#catalog),
        tables: this.#tables(),
      },
      run.clock,
      links.responses(0),
      {
        unsyncedWanted: () => {
          this.#mayMissWrites = true
          shard.unsyncedRecorded = true
        },
        commandFailed: (thrown) => {
          throw thrown
        },
        actorIsStale: () => {
          this.#actor = this.#newActor()
          this.#needsNewActor = false
          shard.store.changeActor(this.#actor)
        },
        resumed: () => this.#planIteration(),
        failed: () => {
          // The log after the error is unknown, so the shard needs a new actor. Defer that until
          // the current call has ended.
          this.#mayMissWrites = true
          this.#options.events.after(0, () => {
            if (this.#run !== run || thread.shard !== shard) return
            // Below `sync`, this would lose acknowledged writes.
            const isLosing = this.#options.durability === 'sync' && this.#random.chance(1, 2)
            if (this.#random.chance(1, 2)) return this.#restartShard(isLosing, true)
            this.kill()
            this.#options.died(this)
          })
        },
      },
    )
    let failure: SunwiseError | undefined
    let isRecovered = false
    shard.store.recover(
      () => {},
      (error) => {
        failure = error
        isRecovered = true
      },
    )
    assert.ok(isRecovered, 'Recovery has ended')
    if (failure !== undefined) return failure
    shard.unsyncedRecorded = this.#mayMissWrites
    thread.shard = shard
    Atomics.store(new Int32Array(memory.control), ControlWord.state, ShardState.up)
    links.serve(
      0,
      (from, u8, i32, start, bytes) => {
        const isWrite = u8[start] === FrameKind.write || u8[start] === FrameKind.edit
        if (isWrite) {
          const limit = (start >>> 2) + 4
          i32[limit] = Math.min(i32[limit]!, this.versionSetBytesMax)
        }
        shard.receive(from, u8, i32, start, bytes)
      },
      () => shard.canAccept && !this.reads.isShardBusy,
    )
    return undefined
  }

  #couldNotOpen(failure: SunwiseError): void {
    // The test flipped bits, and the node detected them: replace the disk.
    if (this.isRotten && damageCodes.has(failure.code)) this.loseDisk()
    // A full or failing disk may recover, so the node is started again.
    else if (failure.code !== 'DISK_FULL' && failure.code !== 'DISK_FAILED') throw failure
    else this.#mayMissWrites = true
    this.#options.died(this)
  }

  /**
   * Restarts the shard's thread from the log, like the host does, while the node keeps running.
   * With `isLosing`, unsynced data is lost, as in some file systems after an error. The shard then
   * gets a new actor.
   */
  restartShard(isLosing: boolean): void {
    this.#restartShard(isLosing, isLosing)
  }

  #restartShard(isLosing: boolean, isOther: boolean): void {
    const run = this.#run
    const before = run?.thread.shard
    if (run === undefined || before === undefined || this.isPaused) return
    const { events } = this.#options
    const { lifecycle, links, thread } = run
    this.#checkTrees(before)
    thread.shard = undefined
    thread.postponed = undefined
    this.reads.busyUntilMs = 0
    this.shardStops++
    // Drop the callbacks of the old shard's jobs, like the host does. Their memory is reused here.
    this.#jobs = undefined
    Atomics.store(new Int32Array(thread.memory.control), ControlWord.state, ShardState.down)
    links.takeDown(0)
    this.disk.kill(this.#random)
    lifecycle.member?.shardDown(0)
    const soon = (action: () => void): void =>
      events.after(this.#random.fraction() * this.#random.pick(shardStartsMs), () => {
        if (this.#run === run) this.#whenAwake(run, action)
      })
    soon(() => {
      const { memory } = thread
      thread.memory = takeMemory(this.#memoryPlan)
      thread.reader = this.#readerOf(thread.memory)
      giveMemory(this.#memoryPlan, memory, before.store.index.chunksTaken)
      lifecycle.member?.shardRestarted()
      soon(() => {
        if (isLosing) this.disk.crash(this.#random)
        if (isOther) this.#actor = this.#newActor()
        const failure = this.reads.as('background', () => this.#openShard(run))
        if (failure !== undefined) {
          this.kill()
          this.#couldNotOpen(failure)
          return
        }
        links.bringUp(0)
        this.#planIteration()
      })
    })
  }

  /** Passes new buckets to a running shard with a delay. A starting shard gets them from the node. */
  #adoptBuckets(buckets: KnownBuckets): void {
    const run = this.#run
    if (run === undefined) {
      this.#buckets = buckets
      return
    }
    this.#options.events.after(iterationMsMax, () => {
      if (this.#run !== run) return
      const before = this.#buckets
      this.#buckets = buckets
      if (retiresMore(before, buckets)) run.thread.shard?.store.reclaimRetired()
    })
  }

  #tables(): ShardStoreOptions['tables'] {
    const { disk, clock } = this
    const catalog = this.#catalog
    const { events } = this.#options
    disk.makeDirectoryNow(tablesDirectory)
    for (const name of strayFiles(catalog, disk, tablesDirectory)) disk.removeNow(`${tablesDirectory}/${name}`)
    const starts = this.starts
    const kinds = Object.entries(tableJobs).map(([kind, job]) => [
      kind,
      (input: never, world: JobWorld) => this.reads.as('background', () => job(input, world)),
    ])
    const jobs: SimJobs = new SimJobs(disk, Object.fromEntries(kinds), () =>
      events.after(this.#random.fraction() * jobMsMax, () => {
        if (this.starts !== starts || !this.isUp || this.#jobs !== jobs) return
        clock.advanceTo(events.nowMs)
        this.#onShard(() => jobs.runNext(this.#random))
        this.#planIteration()
      }),
    )
    this.#jobs = jobs
    return {
      directory: tablesDirectory,
      jobs,
      random: this.#random.fork(`tables ${starts}`),
      codec: zstd,
      ...loadTables(catalog, 0, { firstPartition: 0, endPartition: Limits.partitions }),
      commit: (edits, unnamed, done) => commitTables(catalog, 1, 0, edits, unnamed, done),
      reader: 1,
      readPolicy: this.reads.policyOf('shard'),
      compresses: false,
      scrubBytesPerSecond: 0,
      sliceBytesMin: this.#options.sliceBytesMin,
      buckets: () => this.#buckets,
      report: () => {},
    }
  }

  /** Receives a message. A paused node reads it at the end of the pause. */
  receive(from: Peer, bytes: Uint8Array, respond?: Respond): void {
    const run = this.#run
    if (run === undefined) return
    this.#whenAwake(run, () => {
      run.lifecycle.receive(from, bytes, respond)
      if (!isOfLifecycle(bytes)) this.#planIteration()
    })
  }

  /** Runs an action on the node's thread, now or at the end of its pause. */
  act(action: (node: ClusterMember) => void): void {
    this.actOnLifecycle(() => action(this.node))
  }

  /** Like `act`, also for a node that knows no cluster yet. */
  actOnLifecycle(action: (lifecycle: MemberLifecycle) => void): void {
    const run = this.#run
    if (run === undefined) return
    this.#whenAwake(run, () => {
      action(run.lifecycle)
      this.#planIteration()
    })
  }

  /**
   * Passes a client's request to the node. The time that a request waits during a pause counts
   * towards its timeout. Requests that have timed out are dropped, like in the host.
   */
  request(timeoutMs: number, action: (node: ClusterMember, leftMs: number) => void): void {
    const { events } = this.#options
    const endMs = events.nowMs + timeoutMs
    this.act((node) => {
      if (events.nowMs < endMs) action(node, endMs - events.nowMs)
    })
  }

  #whenAwake(run: Run, action: () => void): void {
    if (this.isPaused) {
      this.#whilePaused.push(() => {
        if (this.#run === run) action()
      })
      return
    }
    this.clock.advanceTo(this.#options.events.nowMs)
    action()
  }

  /** Ends an asynchronous read after its price, unless its thread has ended by then. */
  #delayRead(bytes: number, finish: () => void): void {
    const run = this.#run!
    const { shard } = run.thread
    const isOfShard = this.reads.reader === 'shard'
    this.#options.events.after(this.reads.charge(bytes), () => {
      if (this.#run !== run) return
      this.act(() => {
        if (!isOfShard) finish()
        else if (run.thread.shard === shard) this.#onShard(finish)
      })
    })
  }

  /** Runs an action on the shard's thread: now, or once that is no longer busy with reads. */
  #onShard(action: () => void): void {
    if (this.#isShardBusy(this.#run!)) this.#run!.thread.postponed!.add(action)
    else action()
  }

  /** Returns whether the shard is busy with reads. If so, plans its next iteration for the end of them. */
  #isShardBusy(run: Run): boolean {
    const { thread, links } = run
    if (thread.postponed !== undefined) return true
    if (!this.reads.isShardBusy) return false
    const postponed = new Set([this.#commitShard])
    thread.postponed = postponed
    const resume = (): void => {
      if (thread.postponed !== postponed) return
      thread.postponed = undefined
      this.reads.busyUntilMs = 0
      // Commands come first. Otherwise a long pass would starve them, which a real shard prevents.
      links.publish(1)
      links.drain()
      for (const action of postponed) action()
      this.#planIteration()
    }
    const { events } = this.#options
    events.after(this.reads.busyUntilMs - events.nowMs, () => {
      if (this.#run === run) this.#whenAwake(run, resume)
    })
    return true
  }

  /** Pauses all threads of the node. Messages and requests wait. */
  pause(forMs: number): void {
    if (this.isPaused) return
    this.pauseMs = forMs
    this.pausedUntilMs = this.#options.events.nowMs + forMs
    this.#options.events.after(forMs, () => {
      this.clock.advanceTo(this.#options.events.nowMs)
      for (const action of this.#whilePaused.splice(0)) action()
      this.#planIteration()
    })
  }

  /** Milliseconds that the wall clock is ahead of an exact one. */
  get offsetMs(): number {
    const { nowMs } = this.#options.events
    this.clock.advanceTo(nowMs)
    return this.clock.epochMs() - nowMs - this.#exactMs
  }

  /** Tells the shard that its disk is full, as the disk monitor does. A reserve is still free. */
  reportFullDisk(): void {
    const words = new Int32Array(this.#run!.thread.memory.control)
    Atomics.store(words, ControlWord.diskFreeKiB, 1 << 20)
    Atomics.store(words, ControlWord.diskFull, 1)
    Atomics.add(words, ControlWord.diskVersion, 1)
  }

  /** Sets the wall clock forward or back, and changes its rate. */
  jumpClock(byMs: number, rate = 1): void {
    this.recordOffset()
    this.clock.jumpEpoch(byMs)
    this.clock.setRate(rate)
    this.recordOffset()
  }

  /** Sets the wall clock forward, as all other clocks are. Its offset stays the same. */
  leap(byMs: number): void {
    this.recordOffset()
    this.clock.jumpEpoch(byMs)
    this.#exactMs += byMs
  }

  /** Updates `offsetsMs`. */
  recordOffset(): void {
    const { offsetMs, offsetsMs } = this
    offsetsMs.least = Math.min(offsetsMs.least, offsetMs)
    offsetsMs.most = Math.max(offsetsMs.most, offsetMs)
  }

  /** Reads the encoded versions of a key, as for a client. Passes nothing if the node cannot serve it now. */
  inspect(bucketId: number, key: Uint8Array, done: (set: Uint8Array) => void): void {
    if (this.#run?.thread.shard === undefined || this.isPaused) return
    const { localShards, replicas } = this.node
    // A refused read would speed up the resync.
    if (localShards.isResyncing(partitionOfKey(key))) return
    this.clock.advanceTo(this.#options.events.nowMs)
    replicas.own.read({ bucketId, key }, { purpose: 'client', timeoutMs: inspectMs }, (_, found) => {
      if (found !== undefined) done(found.set)
    })
    if (localShards.pendingCount > 0) this.#planIteration()
  }

  /** Makes a running shard move its records into a table, within some ticks. */
  flush(): void {
    this.act(() => {
      const store = this.#run?.thread.shard?.store
      if (store !== undefined && !this.reads.isShardBusy) forceFlush(store)
    })
  }

  /** Makes syncs and commits of the catalog wait, until `resumeDisk` or the end of the process. */
  hangDisk(): void {
    this.#hungCommits ??= []
    this.disk.completions = 'queued'
  }

  resumeDisk(): void {
    this.act(() => {
      for (const commit of this.#hungCommits ?? []) commit()
      this.#hungCommits = undefined
      this.disk.drain(this.#random)
      this.disk.completions = 'immediate'
    })
  }

  #sampleDisk(): void {
    const { nowMs } = this.#options.events
    if (nowMs < this.#diskSampleAtMs) return
    this.#diskSampleAtMs = nowMs + diskSampleMs
    this.#diskHealth.sample(this.#hungCommits !== undefined)
  }

  /** Makes one of the next disk calls fail permanently. */
  failDisk(): void {
    this.disk.fail({
      kind: this.#random.pick(['write', 'sync'] as const),
      error: 'EIO',
      nth: 1 + this.#random.below(20),
    })
  }

  /** Kills the process. Written data stays, even if it is not synced. */
  kill(): void {
    this.#end()
    this.disk.kill(this.#random)
  }

  /** Stops the process cleanly: the next start knows that no write is missing. */
  stop(): void {
    this.node.stop()
    this.kill()
    this.#mayMissWrites = false
  }

  /** Cuts the power. Unsynced data may be lost. */
  cutPower(): void {
    this.#end()
    this.disk.crash(this.#random)
    this.#catalog.crash(this.#random)
  }

  get hasSnapshot(): boolean {
    return this.#snapshot !== undefined
  }

  /** Copies the disk and the catalog. */
  takeSnapshot(): void {
    this.#snapshot = {
      disk: this.disk.snapshot(),
      catalog: this.#catalog.snapshot(),
      actor: this.#actor,
      mayMissWrites: this.#mayMissWrites,
    }
  }

  discardSnapshot(): void {
    this.#snapshot = undefined
  }

  /**
   * Kills the process and restores the snapshot as a copy of the directory, which the node detects.
   * With `isInPlace`, the whole disk is restored, and the files look like those of the last run.
   */
  restoreSnapshot(isInPlace = false): void {
    assert.ok(this.#snapshot !== undefined, 'There is a copy')
    if (this.isUp) this.kill()
    this.disk.restore(this.#snapshot.disk)
    this.#catalog.restore(this.#snapshot.catalog)
    this.#actor = this.#snapshot.actor
    this.#mayMissWrites = this.#snapshot.mayMissWrites
    this.isRotten = false
    if (!isInPlace) this.moveDirectory()
  }

  /** Copies the files of the stopped node to another disk. The node cannot know they are current. */
  moveDirectory(): void {
    this.#actor = this.#newActor()
    this.#directoryId = `${this.starts}`
    this.#catalog.commit([resyncAllEdit()], () => {})
  }

  /** Flips some bits of a file. Returns false if all files are empty. */
  rot(): boolean {
    const isHit = this.#flipIn('log/0', tablesDirectory)
    if (isHit) this.isRotten = true
    return isHit
  }

  /** Flips some bits of a table, which the node must detect and repair. False if there is no table. */
  damageTable(): boolean {
    this.#options.events.after(this.#random.fraction() * 10_000, () => this.scrub())
    return this.#flipIn(tablesDirectory)
  }

  /** Makes a running shard check all its tables, as its daily scrub would. Repair reads no records. */
  scrub(): void {
    const tables = this.#run?.thread.shard?.store.tables
    for (const { tableId } of tables?.snapshot.stats ?? []) tables!.health.suspect(tableId)
  }

  #flipIn(...directories: readonly string[]): boolean {
    const paths = directories.flatMap((directory) => this.disk.listNow(directory).map((name) => `${directory}/${name}`))
    const files = paths.filter((path) => this.disk.sizeOf(path) > 0)
    if (files.length === 0) return false
    const path = this.#random.pick(files)
    for (let left = this.#random.between(1, 8); left > 0; left--)
      this.disk.flipBit(path, this.#random.below(this.disk.sizeOf(path)), this.#random.below(8))
    return true
  }

  /** Whether the node has recovered all lost data. */
  get isMended(): boolean {
    const { replicaManager } = this.node.repair
    return !this.resyncing.some((partition) => replicaManager.isTouched(partition)) && this.damageRecorded === 0
  }

  /**
   * Partitions that still have to recover lost data, including partitions that this node does not
   * hold. Partitions without keys may wait until they are read.
   */
  get resyncing(): readonly number[] {
    const { localShards } = this.node
    return Array.from({ length: Limits.partitions }, (_, partition) => partition).filter((partition) =>
      localShards.isResyncing(partition),
    )
  }

  /** Kills the node and replaces its disk with an empty one. */
  loseDisk(): void {
    if (this.isUp) this.kill()
    this.disk.wipe()
    this.isRotten = false
    this.#catalog = newCatalog(this.#random.fork(`catalog ${this.starts}`))
    this.#founds = undefined
    this.#hasStarted = false
    this.#actor = this.#newActor()
    this.#mayMissWrites = false
  }

  /** Releases the memory of the process. The node must not be used after that. */
  dispose(): void {
    if (this.isUp) this.#end()
  }

  /** Checks that the hash trees match the data. Otherwise, a change was not counted. */
  checkTrees(): void {
    this.#checkTrees(this.shard)
  }

  #checkTrees({ store }: Shard): void {
    if (this.isRotten) return
    for (let partition = 0; partition < Limits.partitions; partition++) {
      const tree = store.partitions.trees.treeOf(partition)
      if (tree === undefined || store.dotSetOf(partition) === undefined || store.ingests.isChanging(partition)) continue
      assert.ok(
        this.reads.as('background', () => matchesData(store, partition, tree)),
        `The tree of partition ${partition} on ${this.name} matches its data`,
      )
    }
  }

  #end(): void {
    assert.ok(this.#run !== undefined, `${this.name} is up`)
    const { thread } = this.#run
    const { shard, memory } = thread
    if (shard !== undefined) this.#checkTrees(shard)
    this.#settledBefore = this.settledReads
    this.#confirmedBefore = this.confirmations
    this.#run = undefined
    this.shardStops++
    giveMemory(this.#memoryPlan, memory, shard?.store.index.chunksTaken ?? Number.POSITIVE_INFINITY)
    this.#whilePaused.length = 0
    this.#hungCommits = undefined
    this.disk.completions = 'immediate'
    this.#diskHealth = new DiskHealth()
    this.pausedUntilMs = 0
    this.reads.busyUntilMs = 0
  }

  readonly #tickShard = (): void => this.#run?.thread.shard?.tick()

  #planTick(run: Run): void {
    const { events, isSteady } = this.#options
    events.after(isSteady ? steadyTickMs : tickMs, () => {
      if (this.#run !== run) return
      if (!this.isPaused) {
        this.clock.advanceTo(this.#options.events.nowMs)
        this.#onShard(this.#tickShard)
        this.#sampleDisk()
        run.lifecycle.tick(run.pauses.tick())
        this.#planIteration()
      }
      this.#planTick(run)
    })
  }

  readonly #commitShard = (): void => this.#run?.thread.shard?.commit()

  #planIteration(): void {
    const run = this.#run
    if (run === undefined || this.#iterationPlanned) return
    this.#iterationPlanned = true
    const share = this.#options.isSteady ? 1 : this.#random.fraction()
    this.#options.events.after(share * iterationMsMax, () => {
      this.#iterationPlanned = false
      if (this.#run === run && !this.isPaused) this.#iterate(run)
      else if (this.#run !== undefined && this.#run !== run) this.#planIteration()
    })
  }

  /** Runs all threads until no frames can move: commands are applied, made durable, and acknowledged. */
  #iterate(run: Run): void {
    this.clock.advanceTo(this.#options.events.nowMs)
    for (let round = 0; this.#run === run; round++) {
      assert.ok(round < 10_000, "The shard's loop ends")
      run.links.publish(0)
      const isMoved = run.links.step()
      this.#onShard(this.#commitShard)
      if (!this.#isShardBusy(run)) run.links.publish(1)
      if (!isMoved && run.links.pending === 0) return
      if (!isMoved) {
        // The shard accepts no commands now. Its next tick continues.
        return
      }
    }
  }

  #newActor(): ActorId {
    return { low: this.#random.u32(), high: this.#random.u32() }
  }
}
