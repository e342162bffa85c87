/**
 * One node of the simulated cluster: the real `MemberLifecycle` and `Shard` over a simulated disk,
 * clock and thread links. Tests can kill it, cut its power, pause it, or wipe its disk. It restarts
 * from what its disk kept.
 */

import assert from 'node:assert/strict'
import type { EventName } from '../../../src/base/events.ts'
import { PauseMonitor } from '../../../src/base/pause-monitor.ts'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { Router } from '../../../src/buckets/router.ts'
import { ClusterVersion } from '../../../src/cluster/cluster-version.ts'
import type { DeclaredState } from '../../../src/cluster/membership/slow-nodes.ts'
import { repairPauses } from '../../../src/cluster/repair/repair.ts'
import { LocalShards } from '../../../src/cluster/replica/local-shards.ts'
import { Channel, type Peer, type Respond } from '../../../src/cluster/replica/peer-network.ts'
import { SharedReplicaMap } from '../../../src/cluster/replica/shared-replica-map.ts'
import type { NodeDescription } from '../../../src/cluster/reports.ts'
import { StoreClock } from '../../../src/cluster/time/store-clock.ts'
import { TimeAgreement } from '../../../src/cluster/time/time-agreement.ts'
import { Limits } from '../../../src/config.ts'
import type { Shard } from '../../../src/engine/shard/shard.ts'
import { sizeOfLargestRecord } from '../../../src/engine/storage/log/log-control.ts'
import { ControlWord, showETagBase } from '../../../src/engine/storage/shard-memory.ts'
import { spareSpaceOf } from '../../../src/engine/storage/space/headroom.ts'
import type { Catalog, Clock } from '../../../src/env.ts'
import type { LifecycleOptions, MemberResources } from '../../../src/member/lifecycle/lifecycle-options.ts'
import { MemberLifecycle, topologyAtStart } from '../../../src/member/lifecycle/member-lifecycle.ts'
import type { ClusterMember } from '../../../src/member/member.ts'
import { partitionOfKey } from '../../../src/model/slots.ts'
import { type Counts, sumOfCounts } from '../../support/counts.ts'
import { crc32 } from '../../support/engine/sim-store.ts'
import { plainLogger } from '../../support/event-log.ts'
import { SimShards } from '../sim-shards.ts'
import type { BoundsOracle } from './checkers/bounds-oracle.ts'
import { forceFlush } from './cold-keys.ts'
import { DiskLimit } from './disk-limit.ts'
import { simRecordOf } from './lifecycle/sim-record.ts'
import { ServingThread } from './serving-thread.ts'
import { giveMemory, takeMemory } from './shard-memories.ts'
import { SimMachine } from './sim-machine.ts'
import { isOfLifecycle } from './sim-network.ts'
import { hashSeed, iterationMsMax, noBuckets, type ShardThread, SimShardHost, tinyMemory } from './sim-shard-host.ts'

/** The key of the cluster in runs that do not found one. */
export const clusterKey = new Uint8Array(16).fill(7)

/** The id of the cluster in runs that do not found one. */
export const presetClusterId = '00000000000000c1'

const inspectMs = 1000
/** The longest tick interval that a node allows. It is short enough for readable transcripts. */
const tickMs = 100
const steadyTickMs = 50
const noDescription: Omit<NodeDescription, 'clusterVersions' | 'figures'> = {
  version: '',
  url: undefined,
  redis: undefined,
  isStarting: false,
  findings: [],
  impaired: { offline: [], full: [], resyncing: [] },
  usage: [],
  refusals: [],
  samples: undefined,
  events: undefined,
}

const dataBytesOf = ({ shard }: ShardThread): number =>
  shard === undefined ? 0 : shard.store.live.bytes + shard.store.tables.fileBytes

/** State that lives as long as the process. */
export type Run = {
  readonly lifecycle: MemberLifecycle
  readonly pauses: PauseMonitor
  readonly time: TimeAgreement
  readonly clock: Clock
  readonly links: SimShards
  readonly sharedReplicaMap: SharedReplicaMap
  /** Returns the coordinator of another thread. It drops what it cannot read by itself. */
  readonly ownReads: () => Router
  readonly servingThread: ServingThread
  readonly thread: ShardThread
}

export class SimNode extends SimMachine {
  readonly #shardHost = new SimShardHost(this, {
    run: () => this.#run,
    planIteration: () => this.#planIteration(),
    whenAwake: (run, action) => this.#whenAwake(run, action),
  })
  readonly diskLimit = new DiskLimit(this.disk, 8 * this.#shardHost.memoryPlan.segmentBytes, 128 * 1024)
  #settledBefore: Counts = {}
  #confirmedBefore: Counts = {}
  /** Changes apply at the next start. */
  oracle: BoundsOracle | undefined
  #run: Run | undefined
  #iterationPlanned = false
  pausedUntilMs = 0
  /** Length of the latest pause. */
  pauseMs = 0
  /** When the tick was due that a pause holds up. */
  #tickDueMs: number | undefined
  /** How often the node has declared itself slow, by cause, and how often it has `recovered` without a restart. */
  readonly declarations: Record<string, number> = {}
  /** Number of times that the node learned that its files are old. */
  rollbacksNoticed = 0
  /** What the node has logged, in all its runs. */
  readonly events: { readonly event: EventName; readonly message: string }[] = []
  readonly #whilePaused: (() => void)[] = []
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

  get isPaused(): boolean {
    return this.pausedUntilMs > this.options.events.nowMs
  }

  /** What the node has declared about itself, if anything. */
  get declared(): DeclaredState | undefined {
    return this.#run?.lifecycle.member?.peers.slowNodes.stateOf(this.nodeId)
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

  get shard(): Shard {
    const shard = this.#run?.thread.shard
    assert.ok(shard !== undefined, `The shard of ${this.name} is up`)
    return shard
  }

  get time(): TimeAgreement {
    assert.ok(this.#run !== undefined, `${this.name} is up`)
    this.clock.advanceTo(this.options.events.nowMs)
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

  get servingThread(): ServingThread {
    assert.ok(this.#run !== undefined, `${this.name} is up`)
    return this.#run.servingThread
  }

  /** Starts the node from its disk. */
  start(): void {
    assert.ok(this.#run === undefined, `${this.name} is down`)
    this.starts++
    const mayLackWrites = this.mayMissWrites
    this.needsNewActor = this.hasStarted && !mayLackWrites
    this.hasStarted = true
    if (mayLackWrites) this.actor = this.newActor()
    this.mayMissWrites = false
    const { events, host } = this.options
    this.#shardHost.buckets = noBuckets
    this.clock.advanceTo(events.nowMs)
    this.disk.makeDirectoryNow('log/0')
    const memory = takeMemory(this.#shardHost.memoryPlan)
    const thread: ShardThread = {
      memory,
      reader: this.#shardHost.readerOf(memory),
      shard: undefined,
      postponed: undefined,
    }
    const links = new SimShards({
      shards: 1,
      random: this.random.fork(`links ${this.starts}`),
      onQueued: () => this.#planIteration(),
      // Evaluated for each frame, since tests change it.
      refusalOneIn: () => this.refusalOneIn,
    })
    const sharedReplicaMap = new SharedReplicaMap(new SharedArrayBuffer(SharedReplicaMap.bytes))
    const catalog = this.openCatalog()
    const logger = plainLogger((message, event) => {
      if (event === 'node.rolledBack') this.rollbacksNoticed++
      this.events.push({ event, message })
    })
    const version = new ClusterVersion(catalog, this.build)
    const showVersion = () =>
      Atomics.store(new Int32Array(thread.memory.control), ControlWord.clusterVersion, version.active)
    showVersion()
    version.onActivated(showVersion)
    const time = new TimeAgreement(new StoreClock(this.clock), catalog, logger)
    const clock = this.options.usesStoreTime ? time.clock : this.clock
    const common = {
      clock,
      shards: links.door(0),
      readerOf: () => thread.reader,
      hashSeed,
      durability: this.options.durability,
    }
    const { stabilityPauseMs = 2 * this.exchangePauseMs } = this
    const pauses = new PauseMonitor(clock)
    const ofThread = { ...common, member: this.nodeId, sharedReplicaMap, localShards: new LocalShards(common) }
    const random = new SeededRandom(`serving ${this.nodeId} ${this.starts}`)
    const servingThread = new ServingThread(() => lifecycle, { ...ofThread, random })
    const resources = (): MemberResources => ({
      ...common,
      crc32,
      random: this.random.fork(`node ${this.starts}`),
      describe: () => {
        const ofHost = this.options.host?.describe()
        const figures = { ...ofHost?.figures, dataBytes: dataBytesOf(thread) }
        return { ...noDescription, ...ofHost, clusterVersions: version.describe(), figures }
      },
      spareSpace: () => ({ ...spareSpaceOf([new Int32Array(thread.memory.control)]), disk: this.diskLimit.report }),
      isStalled: () => this.diskStall.isRaised,
      measureSpeed: this.speed.measure,
      time,
      directoryId: this.directoryId,
      actor: this.actor,
      trustActor: () => {
        this.needsNewActor = false
        Atomics.store(new Int32Array(thread.memory.control), ControlWord.needsNewActor, 0)
      },
      mayLackWrites,
      exchangePauseMs: this.exchangePauseMs,
      stabilityPauseMs: { busy: stabilityPauseMs, idle: stabilityPauseMs },
      ...(this.hasProductionPauses && repairPauses),
      repairBytesPerSecond: this.options.repairBytesPerSecond,
      hintBytesMax: this.options.hintBytesMax,
      leadershipWaitMs: this.options.leadershipWaitMs,
      sharedReplicaMap,
      learned: (topology) => servingThread.learn(topology),
      // As between a worker and the node thread, anything may happen before a group is sent. Some
      // groups are sent at once, as full ones are, so that faults can also strike between two keys.
      defer: (flush) => {
        const isAtOnce = this.options.isSteady || (this.options.hasFaults && this.random.fraction() < 0.5)
        events.after(isAtOnce ? 0 : this.random.fraction() * iterationMsMax, () => {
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
      adopted: ({ buckets, nextBucketId, etagBase = 0 }) => {
        showETagBase(thread.memory, etagBase)
        this.#shardHost.adoptBuckets({ live: new Set(buckets.map(({ id }) => id)), below: nextBucketId })
      },
    }
    const lifecycle: MemberLifecycle = new MemberLifecycle(options)
    if (host === undefined) lifecycle.open({ founds: this.founds, seeds: this.options.seeds })
    let worker: Router | undefined
    const ownReads = (): Router => {
      worker ??= new Router({
        ...ofThread,
        random: { u32: () => 0, fill: () => {} },
        service: { submit: () => {} },
        lists: { list: () => {} },
      })
      return worker
    }
    const run: Run = { lifecycle, pauses, time, clock, links, sharedReplicaMap, ownReads, servingThread, thread }
    const failure = this.reads.as('background', () => this.#shardHost.open(run))
    if (failure !== undefined) {
      giveMemory(this.#shardHost.memoryPlan, memory, Number.POSITIVE_INFINITY)
      this.disk.kill(this.random)
      this.#shardHost.couldNotOpen(failure)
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
    const { host, send } = this.options
    const own = { clusterId: this.nodeId, clusterKey: new TextEncoder().encode(this.nodeId) }
    const record = simRecordOf(catalog, host === undefined ? { clusterId: presetClusterId, clusterKey } : own)
    if (host !== undefined) {
      const { wanted, findDuplicateAt, failed, address, versionWith, setCluster, probe } = host
      return {
        wanted,
        record,
        network: () => ({ address, versionWith, setCluster, probe, send }),
        findDuplicateAt,
        failed,
      }
    }
    const network = { address: this.name, versionWith: () => undefined, setCluster: () => {}, probe: () => {}, send }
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

  /** Restarts the shard's thread. With `isLosing`, it loses unsynced data, and gets a new actor. */
  restartShard(isLosing: boolean): void {
    this.#shardHost.restart(isLosing, isLosing)
  }

  /** Receives a message. A paused node reads it at the end of the pause. */
  receive(from: Peer, bytes: Uint8Array, respond?: Respond): void {
    const run = this.#run
    if (run === undefined) return
    this.#whenAwake(run, () => {
      if (bytes[0] === Channel.data) this.speed.recordMessage()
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
    const { events } = this.options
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
    this.clock.advanceTo(this.options.events.nowMs)
    action()
  }

  protected delayRead(bytes: number, finish: () => void): void {
    this.#shardHost.delayRead(bytes, finish)
  }

  /** Pauses all threads of the node. Messages and requests wait. */
  pause(forMs: number): void {
    if (this.isPaused) return
    this.pauseMs = forMs
    this.pausedUntilMs = this.options.events.nowMs + forMs
    this.options.events.after(forMs, () => {
      this.clock.advanceTo(this.options.events.nowMs)
      for (const action of this.#whilePaused.splice(0)) action()
      this.#planIteration()
    })
  }

  /**
   * Like `pause`, for short pauses that follow each other closely. The node catches up on its tick
   * and its frames at once, because the next pause could otherwise hold them up again.
   */
  block(forMs: number): void {
    if (this.isPaused) return
    const run = this.#run!
    this.pause(forMs)
    this.options.events.after(forMs, () => {
      if (this.#run !== run || this.isPaused) return
      if (this.#tickDueMs !== undefined) this.#tick(run)
      this.#iterate(run)
    })
  }

  /** Tells the shard that its disk is full, as the disk monitor does. A reserve is still free. */
  reportFullDisk(): void {
    const words = new Int32Array(this.#run!.thread.memory.control)
    Atomics.store(words, ControlWord.diskFreeKiB, 1 << 20)
    Atomics.store(words, ControlWord.diskFull, 1)
    Atomics.add(words, ControlWord.diskVersion, 1)
  }

  /** Reads the encoded versions of a key, as for a client. Passes nothing if the node cannot serve it now. */
  inspect(bucketId: number, key: Uint8Array, done: (set: Uint8Array) => void): void {
    if (this.#run?.thread.shard === undefined || this.isPaused) return
    const { localShards, replicas } = this.node
    // A refused read would speed up the resync.
    if (localShards.isResyncing(partitionOfKey(key))) return
    this.clock.advanceTo(this.options.events.nowMs)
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

  /** Kills the process. Written data stays, even if it is not synced. */
  kill(): void {
    this.#end()
    this.disk.kill(this.random)
  }

  /** Stops the process cleanly: the next start knows that no write is missing. */
  stop(): void {
    this.node.stop()
    this.kill()
    this.mayMissWrites = false
  }

  /** Cuts the power. Unsynced data may be lost. */
  cutPower(): void {
    this.#end()
    this.disk.crash(this.random)
    this.catalog.crash(this.random)
  }

  /** Makes a running shard check all its tables, as its daily scrub would. Repair reads no records. */
  scrub(): void {
    const tables = this.#run?.thread.shard?.store.tables
    for (const { tableId } of tables?.snapshot.stats ?? []) tables!.health.suspect(tableId)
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

  /** Releases the memory of the process. The node must not be used after that. */
  dispose(): void {
    if (this.isUp) this.#end()
  }

  /** Checks that the hash trees match the data. Otherwise, a change was not counted. */
  checkTrees(): void {
    this.#shardHost.checkTrees(this.shard)
  }

  #end(): void {
    assert.ok(this.#run !== undefined, `${this.name} is up`)
    const { thread } = this.#run
    const { shard, memory } = thread
    if (shard !== undefined) this.#shardHost.checkTrees(shard)
    this.#settledBefore = this.settledReads
    this.#confirmedBefore = this.confirmations
    this.#run = undefined
    this.shardStops++
    giveMemory(this.#shardHost.memoryPlan, memory, shard?.store.index.chunksTaken ?? Number.POSITIVE_INFINITY)
    this.#whilePaused.length = 0
    this.releaseDisk()
    this.pausedUntilMs = 0
    this.#tickDueMs = undefined
    this.reads.busyUntilMs = 0
  }

  #planTick(run: Run): void {
    const { events, isSteady } = this.options
    events.after(isSteady ? steadyTickMs : tickMs, () => {
      if (this.#run !== run) return
      this.#tickDueMs ??= events.nowMs
      if (!this.isPaused) this.#tick(run)
      this.#planTick(run)
    })
  }

  #tick(run: Run): void {
    const { events } = this.options
    const wasDeclared = this.declared !== undefined
    this.speed.recordTick(this.#tickDueMs!)
    this.#tickDueMs = undefined
    this.clock.advanceTo(events.nowMs)
    this.#shardHost.onThread(this.#shardHost.tick)
    this.sampleDisk()
    this.diskLimit.publish(run.thread.memory.control, events.nowMs)
    run.lifecycle.tick(run.pauses.tick())
    this.#planIteration()
    if (wasDeclared === (this.declared !== undefined)) return
    const change = this.declared ?? 'recovered'
    this.declarations[change] = (this.declarations[change] ?? 0) + 1
  }

  #planIteration(): void {
    const run = this.#run
    if (run === undefined || this.#iterationPlanned) return
    this.#iterationPlanned = true
    const share = this.options.isSteady ? 1 : this.random.fraction()
    this.options.events.after(share * iterationMsMax, () => {
      this.#iterationPlanned = false
      if (this.#run === run && !this.isPaused) this.#iterate(run)
      else if (this.#run !== undefined && this.#run !== run) this.#planIteration()
      const blockingMs = this.speed.takeBlockingMs()
      if (blockingMs > 0 && this.isUp) this.block(blockingMs)
    })
  }

  /** Runs all threads until no frames can move: commands are applied, made durable, and acknowledged. */
  #iterate(run: Run): void {
    this.clock.advanceTo(this.options.events.nowMs)
    for (let round = 0; this.#run === run; round++) {
      assert.ok(round < 10_000, "The shard's loop ends")
      run.links.publish(0)
      const isMoved = run.links.step()
      this.#shardHost.onThread(this.#shardHost.commit)
      if (!this.#shardHost.isBusy(run)) run.links.publish(1)
      if (!isMoved && run.links.pending === 0) return
      if (!isMoved) {
        // The shard accepts no commands now. Its next tick continues.
        return
      }
    }
  }
}
