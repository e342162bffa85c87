/**
 * The node thread. It owns the catalog, the data directory and the shard workers
 * (shard-supervisor.ts). It runs jobs (shard-jobs.ts) and catalog commits (table-commits.ts) for
 * the workers, and stops the node after a fatal error. This file serves no data.
 *
 * A node is a single node or a member of a cluster. Where the two act differently, the node calls
 * its `#role` (node-role.ts).
 *
 * Start: lock the directory and prepare it (prepare-directory.ts). Then reserve all shared memory,
 * start the workers, and wait until each has recovered.
 */

import { join } from 'node:path'
import type { Worker } from 'node:worker_threads'
import { assert } from '../base/assert.ts'
import { SunwiseError } from '../base/errors.ts'
import { SharedText } from '../base/memory/shared-text.ts'
import type { Upgrade } from '../cluster/cluster-upgrade.ts'
import { readResyncList } from '../cluster/repair/resync-list-format.ts'
import { SharedReplicaMap } from '../cluster/replica/shared-replica-map.ts'
import { StoreClock, wallClockOf } from '../cluster/time/store-clock.ts'
import { TimeAgreement } from '../cluster/time/time-agreement.ts'
import { anonymous } from '../cluster/topology/requester.ts'
import { type Config, shardHeapBytesMax } from '../config.ts'
import { segmentsOnDisk } from '../engine/storage/log/log-recovery.ts'
import { SyncedEnds } from '../engine/storage/log/synced-ends.ts'
import {
  ControlWord,
  createShardMemory,
  planShard,
  type ShardMemory,
  showETagBase,
} from '../engine/storage/shard-memory.ts'
import { reserveBytesOf } from '../engine/storage/space/disk-reserve.ts'
import { flushBytesOf } from '../engine/storage/space/flusher.ts'
import type { DiskHeadroom } from '../engine/storage/space/headroom.ts'
import { loadTables } from '../engine/storage/tables/table-catalog.ts'
import type { Done } from '../env.ts'
import type { Requester } from '../model/requests.ts'
import { shardOfPartition } from '../model/slots.ts'
import type { ActorId } from '../model/versions/version-set.ts'
import { HostCatalog } from '../os/catalog.ts'
import { HostClock } from '../os/clock.ts'
import { HostDisk } from '../os/disk/disk.ts'
import { DiskMonitor } from '../os/disk/disk-monitor.ts'
import { checkPinned, type PinnedDirectory } from '../os/disk/pinned-directory.ts'
import { settled } from '../os/settled.ts'
import { compactionThreads, residentBytesMax, shardBudgetOf, youngHeapMiB } from '../threads/memory-plan.ts'
import type {
  AdminRequest,
  FromThread,
  MemberInit,
  ServingInit,
  ShardInit,
  ThreadInit,
  WorkerData,
} from '../threads/messages.ts'
import {
  type BellPort,
  frontEndThread,
  type Mailbox,
  ShardSupervisor,
  type ShardWorker,
} from '../threads/shard-supervisor.ts'
import { createBroadcastMemory, droppedBroadcastsOf } from '../threads/thread-broadcasts.ts'
import { workerFailure } from '../threads/thread-errors.ts'
import { applicationThread, type Link, threadOfShard } from '../threads/thread-links.ts'
import { Compactions } from './compaction/compactions.ts'
import { makeDirectory, randomWords, refuseLostCatalog } from './data-directory/data-directory.ts'
import { acquireDirectoryLock, type DirectoryLock } from './data-directory/directory-lock.ts'
import { listedLogFiles } from './data-directory/log-files.ts'
import { type Identity, type LogRow, type NodeRecord, startEdit } from './data-directory/node-record.ts'
import { logDirectoryOf, partitionsOf } from './data-directory/reshard.ts'
import { RunActor } from './data-directory/run-actor.ts'
import { SharedStatus } from './member/shared-status.ts'
import { MetadataRegistry } from './metadata-registry.ts'
import { requesterName } from './monitoring/change-events.ts'
import type { EventLog } from './monitoring/event-log.ts'
import { LoadMonitor } from './monitoring/load/load-monitor.ts'
import { NodeMetrics } from './monitoring/metrics/node-metrics.ts'
import { type ServerView, StatusMonitor } from './monitoring/status/status-monitor.ts'
import { checkLogFiles, NodeControl, type NodeFiles } from './node-control.ts'
import { type NodeRole, singleNodeRole, startingMemberRole } from './node-role.ts'
import type { PeerSecurity } from './peer-security.ts'
import { type PreparedDirectory, prepareDirectory } from './prepare-directory.ts'
import { type Serving, servingOf } from './serving.ts'
import { ShardJobs } from './shard-jobs.ts'
import { ShardThreads } from './shard-starter.ts'
import { TableCommits } from './table-commits.ts'

export type NodeOptions = {
  readonly config: Config
  /** Left out if the node has no listeners. */
  readonly serving?: Serving
  /** The node thread listens (member-runner.ts) instead of the workers. Default: false. */
  readonly listensItself?: boolean
  /**
   * Whether a thread 0 joins the ring buffers: the application's thread of an embedded store, or
   * the node thread of a cluster member.
   */
  readonly frontEnd: boolean
  /**
   * Whether the node is or becomes a member of a cluster (member-runner.ts). Workers then send
   * requests to the member. Default: false, the node serves alone.
   */
  readonly isMember?: boolean
  /** Whether the member has addresses to join. Otherwise a new directory is a new store. */
  readonly joins?: boolean
  /** What protects the member's peer port. */
  readonly peerSecurity?: PeerSecurity | undefined
  readonly salvage: boolean
  readonly logger: EventLog
  /** Called at most once, when the node has to stop. */
  readonly onFatal: (error: SunwiseError) => void
}

type Attachment = { readonly init: ThreadInit; readonly transfer: readonly BellPort[] }

type AttachedServer = ServerView & {
  /** Returns when the certificate for clients expires. Undefined without TLS. */
  readonly certificateExpiryMs: () => number | undefined
}

const superviseMs = 500

export class Node {
  readonly #options: NodeOptions
  readonly #lock: DirectoryLock
  /** A member gets its final role from `attachMember`. A single node keeps its first role. */
  #role: NodeRole
  /** Set by `attachServer`. Undefined if the node has no listeners. */
  #server: AttachedServer | undefined
  readonly #files: NodeFiles
  /** The member keeps its own rows here too. Only this thread writes the catalog. */
  readonly catalog: HostCatalog
  readonly record: NodeRecord
  readonly directory: PinnedDirectory
  readonly logger: EventLog
  readonly shards: number
  #identity: Identity
  readonly #actor: RunActor
  readonly #logRow: LogRow
  readonly #budgetBytes: number
  readonly metadata: MetadataRegistry
  readonly metrics: NodeMetrics
  readonly status: StatusMonitor
  readonly load: LoadMonitor
  readonly time: TimeAgreement
  readonly compactions: Compactions
  readonly #jobs: ShardJobs
  readonly #tableCommits: TableCommits
  readonly #syncedEnds: SyncedEnds
  readonly #control: NodeControl
  readonly #broadcastMemory = createBroadcastMemory()
  readonly #diskMonitor: DiskMonitor
  /** Seed of the hash tables in memory. */
  readonly hashSeed = randomWords()
  readonly #threads: ShardThreads
  readonly workers: Readonly<ShardSupervisor> = new ShardSupervisor({
    createMemory: (shard) => this.#createMemory(shard),
    startThread: (shard, links) => this.#startThread(shard, links),
    handlersOf: (shard) => ({
      admin: (request) => this.admin(request),
      runJob: ({ kind, input }) => this.#jobs.run(kind, input),
      commitTables: ({ edits, unnamed }) => this.#tableCommits.commit(shard, edits, unnamed),
    }),
    receive: (message) => this.#receive(message),
    beforeRestart: (cause) => this.#beforeRestart(cause),
    logger: { emit: (name, fields) => this.logger.emit(name, fields) },
    onFatal: (cause) => this.#fatal(cause),
  })
  /** See `ServingInit.storeId`. */
  readonly #storeId = new SharedArrayBuffer(64)
  /** Shared memory of a cluster member, the same for all workers. */
  readonly #memberMemory: Omit<MemberInit, 'nodeId'> | undefined
  #isFatal = false
  /**
   * Whether acknowledged writes may have been lost since the last process run. This process run
   * then has a new actor.
   */
  readonly mayLackWrites: boolean
  #supervisor: NodeJS.Timeout | undefined

  private constructor(options: NodeOptions, lock: DirectoryLock, prepared: PreparedDirectory, threads: ShardThreads) {
    const { catalog, record, identity, actor, previousActor, logRow } = prepared
    const isMember = options.isMember === true
    this.#options = options
    this.#lock = lock
    this.directory = lock.directory
    this.logger = options.logger
    this.shards = logRow.shards
    this.#files = { directory: lock.directory, disk: new HostDisk(lock.directory), catalog, logRow }
    this.catalog = catalog
    this.record = record
    this.#identity = identity
    const isActorKept = previousActor?.low === actor.low && previousActor.high === actor.high
    this.mayLackWrites = previousActor !== undefined && !isActorKept
    // A member's files may have been restored from a snapshot, and other members may then have
    // later writes of this actor. That holds even for files without a topology, because the
    // snapshot may be older than the cluster.
    const mayBeStale = isMember && isActorKept
    this.#actor = new RunActor(record, actor, mayBeStale, (message) => this.workers.broadcast(message))
    this.#logRow = logRow
    this.#budgetBytes = shardBudgetOf(options.config, options)
    this.#threads = threads
    this.time = new TimeAgreement(new StoreClock(new HostClock()), catalog, options.logger)
    this.#role = isMember ? startingMemberRole : this.#newSingleNodeRole()
    this.#role.tickClock()
    // A member publishes the id later, because it may still join another cluster.
    if (!isMember) this.publishStoreId()
    this.#jobs = new ShardJobs(lock.directory, compactionThreads(options.config), (error) =>
      this.#diskMonitor.jobEnded(error),
    )
    this.#tableCommits = new TableCommits({
      catalog,
      shards: this.shards,
      onDiskFull: () => this.#diskMonitor.onDiskFull(),
      onFatal: (cause) => this.#fatal(cause),
    })
    this.#syncedEnds = new SyncedEnds({ catalog, generation: logRow.generation, memories: () => this.memories })
    this.#control = new NodeControl({
      files: this.#files,
      workers: this.workers,
      version: record.version,
      isMember,
      identity: () => this.identity,
      problem: () => this.problems[0],
      serveApi: async () => await this.#role.serveApi(this.serving ?? this.#servingInitOf(servingOf(options.config))),
    })
    this.#diskMonitor = this.#newDiskMonitor()
    this.metadata = new MetadataRegistry({
      record,
      isMember,
      valueBytesMax: options.config.valueBytesMax,
      decide: (change) => this.#role.decideMetadata(change),
      checkUsersAllowed: () => this.#role.checkUsersAllowed(),
      changed: (metadata) => this.workers.setMetadata(metadata),
      showETagBase: () => {
        for (const memory of this.memories) showETagBase(memory, this.metadata.etagBase)
      },
      logger: options.logger,
    })
    this.metrics = this.#newMetrics()
    this.status = this.#newStatusMonitor()
    record.version.onActivated(() => {
      for (const memory of this.memories) this.#showVersion(memory)
      options.logger.emit('node.upgraded', { clusterVersion: record.version.active })
    })
    this.load = this.#newLoadMonitor()
    this.compactions = this.#newCompactions()
    const status = SharedStatus.create()
    const replicas = new SharedArrayBuffer(SharedReplicaMap.bytes)
    this.#memberMemory = isMember ? { status, replicas } : undefined
  }

  /**
   * Opens the directory and starts all shards. Rejects with a coded error, and then nothing stays
   * running or locked.
   */
  static async start(options: NodeOptions): Promise<Node> {
    const { config } = options
    makeDirectory(config.directory)
    const lock = await acquireDirectoryLock(config.directory)
    const threads = new ShardThreads({
      maxYoungGenerationSizeMb: youngHeapMiB(config, options.serving !== undefined && options.listensItself !== true),
      maxOldGenerationSizeMb: shardHeapBytesMax(config) / 2 ** 20,
    })
    threads.prepare(config.shards)
    let catalog: HostCatalog | undefined
    let node: Node | undefined
    try {
      const disk = new HostDisk(lock.directory)
      if (!disk.listNow('').includes('catalog')) refuseLostCatalog(disk, config.directory, 'missing')
      catalog = await HostCatalog.open(join(config.directory, 'catalog'))
      const prepared = await prepareDirectory(options, catalog, disk)
      node = new Node(options, lock, prepared, threads)
      await node.metadata.ensureBuiltInBuckets()
      if (config.durability !== 'sync') await node.#actor.recordUnsynced()
      await node.#startWorkers()
      // The limit of a full disk depends on the data, whose size is only known now.
      node.refreshDiskSpace()
      if (prepared.wasInterrupted) options.logger.emit('node.recovered', { records: node.recoveredRecords })
      const syncedEnds = node.#syncedEnds
      await settled((done) => syncedEnds.record([startEdit], done))
      await node.#control.open()
      return node
    } catch (error) {
      if (node !== undefined) {
        await node.#control.close()
        await node.#terminateAll()
      }
      await threads.close()
      await catalog?.close()
      await lock.release()
      throw error instanceof SunwiseError
        ? error
        : new SunwiseError('INTERNAL', `Cannot start the node: ${String(error)}`, { cause: error })
    }
  }

  /** Stops cleanly: syncs all acknowledged writes, then records the clean stop in the catalog. */
  async close(): Promise<void> {
    this.compactions.close()
    this.workers.beginStop()
    await this.#control.close()
    // Supervision continues. Otherwise a worker that hangs now would block the stop forever.
    const ends = await this.workers.close()
    await this.#terminateAll()
    this.workers.failCalls(new SunwiseError('CLOSED', 'The node has stopped'))
    await new Promise<void>((resolve) => this.time.save(resolve))
    if (ends !== undefined) await this.record.recordCleanStop(this.#logRow.generation, ends)
    await this.catalog.close()
    await this.#lock.release()
    if (this.workers.stopFailure !== undefined) throw this.workers.stopFailure
  }

  /** Changes at most once, in `recordJoining`. */
  get identity(): Identity {
    return this.#identity
  }

  get recoveredRecords(): number {
    return this.workers.all.reduce((sum, shard) => sum + shard.recoveredRecords, 0)
  }

  /** Whether the node has no data: neither log records nor tables. */
  get isEmpty(): boolean {
    return this.recoveredRecords === 0 && this.catalog.scan('row/').length === 0
  }

  get memories(): readonly ShardMemory[] {
    return this.workers.memories
  }

  /** Whether the disk hangs or is very slow. */
  get isDiskStalled(): boolean {
    return this.#diskMonitor.stall.isRaised
  }

  get diskHeadroom(): DiskHeadroom {
    return this.#diskMonitor.reserve.headroom
  }

  /** Reads the free space of the disk now, which otherwise happens twice a second. */
  refreshDiskSpace(): void {
    this.#diskMonitor.reserve.tick(performance.now())
  }

  /** Settings for the threads that listen. */
  get serving(): ServingInit | undefined {
    const { serving } = this.#options
    return serving && this.#servingInitOf(serving)
  }

  #servingInitOf(serving: Serving): ServingInit {
    const { warnings, sizes } = this.status
    return { ...serving, nodeId: this.identity.nodeId, warnings, bucketSizes: sizes.memory, storeId: this.#storeId }
  }

  /** Reasons to send requests to another node. Empty when all shards serve. */
  get problems(): string[] {
    const down = this.workers.all.filter((shard) => !shard.isUp).map((shard) => `shard ${shard.shard} is recovering`)
    return this.workers.isStopping ? [...down, 'the node is stopping'] : down
  }

  /** Adds the server that runs this node (server.ts) to the status and the metrics. */
  attachServer(server: AttachedServer): void {
    assert(this.#server === undefined, 'A node must have at most one server')
    this.#server = server
  }

  /** Connects the front end and returns what its thread needs. `mailbox` gets all later messages. */
  attachFrontEnd(mailbox: Mailbox): Attachment {
    assert(this.#options.frontEnd, 'The node must have been started with a front end')
    const links = this.workers.attachFrontEnd(mailbox)
    return { init: this.#init(frontEndThread, links), transfer: links.map((link) => link.port!) }
  }

  /**
   * Connects an application whose store is a cluster member. Its requests go to the node thread,
   * which is the front end.
   */
  attachApplication(mailbox: Mailbox): Attachment {
    assert(this.#memberMemory !== undefined, 'The node must be a member')
    const application = this.workers.attachApplication(mailbox)
    return { init: this.#init(applicationThread, [application]), transfer: [application.port!] }
  }

  /** Changes buckets, users or the cluster version, or gathers the status, for another thread. */
  async admin(request: AdminRequest): Promise<unknown> {
    if (request.op === 'metrics') return this.metrics.render()
    if (request.op === 'load') return this.load.gather(request.requester)
    if (request.op === 'slowLog') return this.load.slowLog(request.requester)
    if (request.op === 'resetSlowLog') return this.load.resetSlowLog()
    if (request.op === 'setDevLink') return this.#server!.devLink!(request.isCut)
    const { requester, condition } = request
    if (request.op === 'status') return this.status.gather(request.sinceMs, requester)
    if (request.op === 'upgrade') return this.#upgrade(requester)
    if (request.op === 'compaction') return this.compactions.call(request.call, requester)
    if (request.op === 'putBucket')
      return this.metadata.putBucket(request.name, request.properties, requester, condition)
    if (request.op === 'deleteBucket') return this.metadata.deleteBucket(request.name, requester, condition)
    if (request.op === 'setRedisBucket') return this.metadata.setRedisBucket(request.name, requester)
    if (request.op === 'raiseETags')
      return this.metadata.raiseETags(request.backedUp, wallClockOf(this.time.clock).epochMs(), requester)
    if (requester?.name !== anonymous.name) return this.metadata.changeUsers(request.change, requester, condition)
    // Refuse anonymous changes of users, or any client of an open store could lock its owner out.
    const advice = 'Add the first admin on the host of a node: sunwise user add NAME --role admin --data-dir DIR'
    throw new SunwiseError('CONFLICT', `Cannot change users over the network while the store has none. ${advice}`)
  }

  async #upgrade(requester: Requester | undefined): Promise<Upgrade> {
    const upgrade = await this.#role.raiseVersion(requester)
    await this.workers.setMetadata(this.metadata.inForce)
    if (upgrade.clusterVersion > upgrade.previous)
      this.logger.emit('cluster.changed', { change: 'upgrade', by: requesterName(requester) })
    return upgrade
  }

  // For the cluster member (member-runner.ts).

  /** Gives a starting member its final role. */
  attachMember(role: NodeRole): void {
    assert(this.#role === startingMemberRole, 'The node must be a member that is still starting')
    this.#role = role
  }

  /** Stores the identity with which a cluster has admitted this node, and then uses it. */
  recordJoining(identity: Identity, done: Done): void {
    this.record.putJoining(identity).then(() => {
      this.#identity = identity
      done(undefined)
    }, done)
  }

  /** Tells the threads that serve clients the id of the store. Call this once, when it can no longer change. */
  publishStoreId(): void {
    new SharedText(this.#storeId, 0).write(this.identity.clusterId)
  }

  /**
   * Identifies the data directory: a copy has another value. The device number is left out because
   * it can change when the machine restarts. So is the birth time, which some file systems do not
   * really record.
   */
  get directoryId(): string {
    return `${this.#actor.row.inode} ${this.#actor.row.catalogInode}`
  }

  /** See `LogRow.positionOffset`. */
  get positionOffset(): number {
    return this.#logRow.positionOffset ?? 0
  }

  /** The actor under which new writes get their dots. It can change during a process run. */
  get actor(): ActorId {
    return this.#actor.row
  }

  /** Keeps the actor. Call this once it is certain that no other member has seen a higher counter for it. */
  trustActor(): void {
    this.#actor.trust()
    for (const { control } of this.memories) Atomics.store(new Int32Array(control), ControlWord.needsNewActor, 0)
  }

  /** Where the member publishes its state for the workers (shared-status.ts). */
  get statusMemory(): SharedArrayBuffer {
    return this.#memberMemory!.status
  }

  /** Where the member publishes which reads the workers may serve themselves. */
  get sharedReplicaMap(): SharedReplicaMap {
    return new SharedReplicaMap(this.#memberMemory!.replicas)
  }

  // The parts that the constructor creates.

  #newSingleNodeRole(): NodeRole {
    const { record, time, workers } = this
    const decideAlone: NodeRole['decideMetadata'] = (change) => this.metadata.decideAlone(change)
    return singleNodeRole({ version: record.version, time, workers, decideAlone })
  }

  #newDiskMonitor(): DiskMonitor {
    const { config, logger } = this.#options
    return new DiskMonitor({
      directory: this.directory,
      reserveBytes: reserveBytesOf(flushBytesOf(this.#budgetBytes, this.#logRow.segmentBytes), config.memoryBytes),
      memories: () => this.memories,
      logger,
      catalogTimer: this.catalog.timer,
      probe: () => this.workers.probeDisk(),
      becameFull: () => {
        this.#control.diskIsFull()
        // The disk may be full from the start, before there is a status.
        if (this.#supervisor !== undefined) this.status.tick()
      },
    })
  }

  #newMetrics(): NodeMetrics {
    const { config, isMember } = this.#options
    return new NodeMetrics({
      config,
      node: () => ({
        controls: this.memories.map(({ control }) => control),
        disk: this.#diskMonitor.reserve,
        isDiskStalled: this.isDiskStalled,
        memoryBytesMax: residentBytesMax(config.memoryBytes, { ...config, isMember }),
        crashes: this.workers.crashes,
        impacts: () => this.status.impacts(),
        problems: () => [...new Set(this.status.findings.map(({ kind }) => kind))],
        buckets: () => this.load.bucketSeries(),
        bucketShares: () => this.status.bucketShares(),
        refusals: () => this.load.refusalTotals(),
        droppedBroadcasts: droppedBroadcastsOf(this.#broadcastMemory),
      }),
      member: () => this.#role.metricSources(),
      clientCertificateExpiryMs: () => this.#server?.certificateExpiryMs(),
    })
  }

  #newStatusMonitor(): StatusMonitor {
    return new StatusMonitor({
      nodeId: this.identity.nodeId,
      member: () => this.#role.observer,
      server: () => this.#server,
      version: this.record.version,
      memories: () => this.memories,
      buckets: () => this.metadata.inForce.buckets,
      metrics: this.metrics,
      refusals: () => this.load.refusals(),
      isDiskStalled: () => this.isDiskStalled,
      compaction: (nowMs) => this.compactions.task(nowMs),
      time: this.time,
      logger: this.logger,
    })
  }

  #newCompactions(): Compactions {
    return new Compactions({
      nodeId: this.identity.nodeId,
      name: () => this.status.name,
      files: this.#files,
      workers: this.workers,
      buckets: () => this.metadata.inForce.buckets,
      cluster: () => this.#role.compactedCluster(),
      isDiskFull: () => this.#diskMonitor.reserve.isFull,
      isPinned: () => this.#control.isPinned,
      logger: this.logger,
    })
  }

  #newLoadMonitor(): LoadMonitor {
    return new LoadMonitor({
      nodeId: this.identity.nodeId,
      name: () => this.status.name,
      member: () => this.#role.observer,
      clock: wallClockOf(this.time.clock),
      counterMemory: this.metrics.counterMemory,
      diskTimeline: () => this.#diskMonitor.currentTimeline(this.time.clock.monotonicMs()),
      threadTimes: () => this.workers.threadTimes(),
      buckets: () => this.metadata.current.buckets,
      logger: this.logger,
    })
  }

  // Starting the shard workers, and handling their messages.

  async #startWorkers(): Promise<void> {
    await this.workers.start(this.shards)
    this.status.tick()
    this.#supervisor = setInterval(() => this.#supervise(), superviseMs)
  }

  #createMemory(shard: number): ShardMemory {
    const { generation, segmentBytes } = this.#logRow
    const onDisk = segmentsOnDisk(this.#files.disk, logDirectoryOf(generation, shard), segmentBytes)
    const memory = createShardMemory(planShard(this.#budgetBytes, segmentBytes, onDisk))
    this.#diskMonitor.show(memory)
    this.#showVersion(memory)
    showETagBase(memory, this.metadata.etagBase)
    if (this.#actor.mayBeStale) new Int32Array(memory.control)[ControlWord.needsNewActor] = 1
    return memory
  }

  #showVersion({ control }: ShardMemory): void {
    Atomics.store(new Int32Array(control), ControlWord.clusterVersion, this.record.version.active)
  }

  #init(thread: number, links: readonly Link[]): ThreadInit {
    return {
      thread,
      shards: this.shards,
      memories: this.memories,
      counterMemory: this.metrics.counterMemory,
      diskTimeline: this.#diskMonitor.timeline.memory,
      broadcastMemory: this.#broadcastMemory,
      clockMemory: this.time.clock.memory,
      links,
      hashSeed: this.hashSeed,
      clusterKey: Buffer.from(this.identity.clusterKey, 'base64'),
      durability: this.#options.config.durability,
      unsyncedRecorded: this.#actor.isUnsyncedRecorded,
      member: this.#memberMemory && { ...this.#memberMemory, nodeId: this.identity.nodeId },
      ...this.metadata.inForce,
    }
  }

  #startThread(shard: ShardWorker, links: readonly Link[]): Worker {
    const { config } = this.#options
    const data: WorkerData = {
      init: this.#init(threadOfShard(shard.shard), links),
      shard: {
        shard: shard.shard,
        directory: this.directory,
        logDirectory: logDirectoryOf(this.#logRow.generation, shard.shard),
        logFiles: listedLogFiles(this.catalog),
        logSecret: this.#logRow.secret,
        budgetBytes: this.#budgetBytes,
        memoryBytes: config.memoryBytes,
        compactionThreads: compactionThreads(config),
        actor: { low: this.#actor.row.low, high: this.#actor.row.high },
        syncIntervalMs: config.syncIntervalMs,
        compression: config.compression,
        scrubBytesPerSecond: config.scrubBytesPerSecond / this.shards,
        syncedEnd: this.record.syncedEnds(this.#logRow.generation)?.[shard.shard],
        tables: this.#tablesOf(shard.shard),
        resyncList: readResyncList(this.catalog).filter((each) => shardOfPartition(each, this.shards) === shard.shard),
        serving: this.#options.listensItself === true ? undefined : this.serving,
      },
    }
    return this.#threads.start(data, links)
  }

  #tablesOf(shard: number): ShardInit['tables'] {
    const { manifest, stats, ...others } = loadTables(this.catalog, shard, partitionsOf(shard, this.shards))
    return { rows: manifest.entries, stats: [...stats.values()], ...others }
  }

  #receive(message: FromThread): void {
    const fatal = (error: unknown): void => this.#fatal(error)
    if (message.type === 'event') this.logger.emit(message.name, message.fields)
    else if (message.type === 'unsyncedWanted') void this.#actor.recordUnsynced().catch(fatal)
    else if (message.type === 'actorIsStale') void this.#actor.replace(message).catch(fatal)
  }

  // Supervision.

  #supervise(): void {
    // Without its lock, a second process could open the directory, and the two would destroy it.
    const moved = checkPinned(this.directory)
    if (moved !== undefined) return this.#fatal(moved)
    const nowMs = performance.now()
    this.#role.tickClock()
    this.#jobs.adjustRate(this.workers.all)
    this.#diskMonitor.tick()
    this.#syncedEnds.tick(nowMs, (error) => {
      if (error?.code === 'DISK_FAILED') this.#fatal(error)
    })
    this.metrics.tick(nowMs)
    this.load.tick()
    this.status.tick()
    this.workers.checkHangs(nowMs)
  }

  async #beforeRestart(cause: Error): Promise<void> {
    // After a failed fsync it is unknown which pages are on disk. Writes of this actor may be lost.
    if (cause instanceof SunwiseError && cause.code === 'DISK_FAILED') await this.#actor.change()
    // Let the commits of the crashed worker end before its successor reads the catalog.
    await this.#tableCommits.ended
    checkLogFiles(this.#files)
  }

  #fatal(cause: unknown): void {
    if (this.#isFatal || this.workers.isStopping) return
    this.#isFatal = true
    clearInterval(this.#supervisor)
    const error = checkPinned(this.directory) ?? workerFailure(cause)
    void this.#terminateAll().finally(() => {
      this.#options.onFatal(error)
      this.workers.failCalls(error)
    })
  }

  async #terminateAll(): Promise<void> {
    clearInterval(this.#supervisor)
    this.compactions.close()
    await Promise.all([this.workers.terminate(), this.#jobs.close(), this.#diskMonitor.close()])
    await this.#tableCommits.ended
  }
}
