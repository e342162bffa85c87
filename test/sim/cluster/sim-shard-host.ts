/** Opens and restarts the shard of a simulated node, and runs its jobs and reads. */

import assert from 'node:assert/strict'
import type { SunwiseError } from '../../../src/base/errors.ts'
import { appliersOf } from '../../../src/buckets/appliers.ts'
import { readResyncList } from '../../../src/cluster/repair/resync-list-format.ts'
import { Limits } from '../../../src/config.ts'
import { FrameKind } from '../../../src/engine/frames/frame.ts'
import { Shard } from '../../../src/engine/shard/shard.ts'
import { isRetired, type KnownBuckets, retiresMore } from '../../../src/engine/storage/known-buckets.ts'
import { SharedSyncedEnd } from '../../../src/engine/storage/log/synced-ends.ts'
import { ControlWord, type ShardMemory, ShardState, showETagBase } from '../../../src/engine/storage/shard-memory.ts'
import { ShardReader } from '../../../src/engine/storage/shard-reader.ts'
import type { ShardStoreOptions } from '../../../src/engine/storage/store.ts'
import type { Chunk } from '../../../src/engine/storage/tables/ingest.ts'
import { TableFinder, type TableFinderOptions } from '../../../src/engine/storage/tables/reads/table-finder.ts'
import { commitTables, loadTables, strayFiles } from '../../../src/engine/storage/tables/table-catalog.ts'
import type { JobWorld } from '../../../src/env.ts'
import { partitionOfSlot } from '../../../src/model/slots.ts'
import { zstd } from '../../../src/os/native-codecs.ts'
import { matchesData } from '../../engine/storage/partitions/partition-scan.ts'
import { crc32, logSecret, tableJobs } from '../../support/engine/sim-store.ts'
import { SimJobs } from '../sim-jobs.ts'
import { acceptChunks } from './checkers/headroom.ts'
import { addFalsePositives } from './cold-keys.ts'
import { giveMemory, type MemoryPlan, takeMemory } from './shard-memories.ts'
import { tablesDirectory } from './sim-machine.ts'
import type { Run, SimNode } from './sim-node.ts'

/** Some dozens of writes fill this memory, so data is flushed to tables all the time. */
export const tinyMemory = {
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
export const iterationMsMax = 0.3
/** Maximum delays of a restarting shard, one drawn before it gets memory, and one before it reads its log. */
const shardStartsMs = [5, 50, 500] as const
const damageCodes = new Set<string>(['LOG_CORRUPT', 'TABLE_CORRUPT', 'CATALOG_CORRUPT'])
/** The hash seed of all stores in the cluster. */
export const hashSeed = { low: 5, high: 6 }
export const noBuckets: KnownBuckets = { live: new Set(), below: 0 }

/** State of the shard's thread. A restarted thread has new memory. */
export type ShardThread = {
  memory: ShardMemory
  reader: ShardReader
  /** Undefined while the shard is down. */
  shard: Shard | undefined
  /** What became due while the shard was busy with reads. Undefined: it has continued since. */
  postponed: Set<() => void> | undefined
}

/** How the node schedules its threads. */
type Threads = {
  /** Returns undefined while the node is down. */
  readonly run: () => Run | undefined
  readonly planIteration: () => void
  readonly whenAwake: (run: Run, action: () => void) => void
}

export class SimShardHost {
  readonly #node: SimNode
  readonly #threads: Threads
  readonly memoryPlan: typeof tinyMemory
  /** The buckets that the shard knows. */
  buckets: KnownBuckets = noBuckets
  /** Jobs of the running shard. */
  #jobs: SimJobs | undefined

  constructor(node: SimNode, threads: Threads) {
    this.#node = node
    this.#threads = threads
    this.memoryPlan = node.options.hasMoreMemory ? largerMemory : tinyMemory
  }

  readerOf(memory: ShardMemory): ShardReader {
    const { reads } = this.#node
    const disk: TableFinderOptions['disk'] = {
      readHandleNow: (...read) => reads.as('node', () => this.#node.disk.readHandleNow(...read)),
      readHandle: (...read) => reads.as('node', () => this.#node.disk.readHandle(...read)),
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
    this.#node.oracle?.watchReader(this.#node, reader, memory, options)
    if (this.#node.options.hasFalsePositives) addFalsePositives(reader.tables)
    return reader
  }

  /** Opens a shard from the disk. Returns the error if that fails. */
  open(run: Run): SunwiseError | undefined {
    this.#node.shardStarts++
    const { links, thread } = run
    const { memory } = thread
    new Int32Array(memory.control)[ControlWord.needsNewActor] = this.#node.needsNewActor ? 1 : 0
    showETagBase(memory, run.lifecycle.member?.topology?.etagBase ?? 0)
    const shard = new Shard(
      {
        disk: this.#node.disk,
        directory: 'log/0',
        memory,
        budgetBytes: this.memoryPlan.budgetBytes,
        crc32,
        logSecret,
        hashSeed,
        shard: 0,
        shards: 1,
        actor: this.#node.actor,
        preallocate: true,
        syncIntervalMs: this.#node.options.syncIntervalMs,
        syncedEnd: this.#node.syncedEnd,
        partitionOfSlot,
        appliersOf,
        isRetiredBucket: (bucketId) => isRetired(this.buckets, bucketId),
        resyncList: readResyncList(this.#node.catalog),
        tables: this.#tables(),
      },
      run.clock,
      links.responses(0),
      {
        unsyncedWanted: () => {
          this.#node.mayMissWrites = true
          shard.unsyncedRecorded = true
        },
        commandFailed: (thrown) => {
          throw thrown
        },
        actorIsStale: () => {
          this.#node.actor = this.#node.newActor()
          this.#node.needsNewActor = false
          shard.store.changeActor(this.#node.actor)
        },
        resumed: () => this.#threads.planIteration(),
        failed: () => {
          // The log after the error is unknown, so the shard needs a new actor. Defer that until
          // the current call has ended.
          this.#node.mayMissWrites = true
          this.#node.options.events.after(0, () => {
            if (this.#threads.run() !== run || thread.shard !== shard) return
            // Below `sync`, this would lose acknowledged writes.
            const isLosing = this.#node.options.durability === 'sync' && this.#node.random.chance(1, 2)
            if (this.#node.random.chance(1, 2)) return this.restart(isLosing, true)
            this.#node.kill()
            this.#node.options.died(this.#node)
          })
        },
      },
    )
    this.#node.diskLimit.publish(memory.control, this.#node.options.events.nowMs)
    this.#delaySyncs(run, shard)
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
    shard.unsyncedRecorded = this.#node.mayMissWrites
    thread.shard = shard
    Atomics.store(new Int32Array(memory.control), ControlWord.state, ShardState.up)
    links.serve(
      0,
      (from, u8, i32, start, bytes) => {
        const isWrite = u8[start] === FrameKind.write || u8[start] === FrameKind.edit
        if (isWrite) {
          const limit = (start >>> 2) + 4
          i32[limit] = Math.min(i32[limit]!, this.#node.versionSetBytesMax)
        }
        shard.receive(from, u8, i32, start, bytes)
      },
      () => shard.canAccept && !this.#node.reads.isShardBusy,
    )
    return undefined
  }

  /** Lets the syncs of a shard take their time, once it has recovered. */
  #delaySyncs(run: Run, shard: Shard): void {
    const { disk, speed } = this.#node
    const isRunning = (): boolean => this.#threads.run() === run && run.thread.shard === shard
    const afterSync = speed.newSyncQueue((action) =>
      this.#node.actOnLifecycle(() => {
        if (isRunning()) this.onThread(action)
      }),
    )
    disk.delaySync = (finish) => {
      if (!isRunning()) return finish()
      const beganMs = speed.syncBeginsMs
      afterSync(() => {
        speed.recordSync(beganMs)
        finish()
        if (isRunning()) this.#node.syncedEnd = new SharedSyncedEnd(run.thread.memory.control).load()
      })
    }
  }

  couldNotOpen(failure: SunwiseError): void {
    // The test flipped bits, and the node detected them: replace the disk.
    if (this.#node.isRotten && damageCodes.has(failure.code)) this.#node.loseDisk()
    // A full or failing disk may recover, so the node is started again.
    else if (failure.code !== 'DISK_FULL' && failure.code !== 'DISK_FAILED') throw failure
    else this.#node.mayMissWrites = true
    this.#node.options.died(this.#node)
  }

  /**
   * Restarts the shard's thread from the log, like the host does, while the node keeps running.
   * With `isLosing`, unsynced data is lost, as in some file systems after an error. With `isOther`,
   * the shard gets a new actor.
   */
  restart(isLosing: boolean, isOther: boolean): void {
    const run = this.#threads.run()
    const before = run?.thread.shard
    if (run === undefined || before === undefined || this.#node.isPaused) return
    const { events } = this.#node.options
    const { lifecycle, links, thread } = run
    this.checkTrees(before)
    thread.shard = undefined
    thread.postponed = undefined
    this.#node.reads.busyUntilMs = 0
    this.#node.shardStops++
    // Drop the callbacks of the old shard's jobs, like the host does. Their memory is reused here.
    this.#jobs = undefined
    Atomics.store(new Int32Array(thread.memory.control), ControlWord.state, ShardState.down)
    links.takeDown(0)
    this.#node.disk.kill(this.#node.random)
    lifecycle.member?.shardDown(0)
    const soon = (action: () => void): void =>
      events.after(this.#node.random.fraction() * this.#node.random.pick(shardStartsMs), () => {
        if (this.#threads.run() === run) this.#threads.whenAwake(run, action)
      })
    soon(() => {
      const { memory } = thread
      thread.memory = takeMemory(this.memoryPlan)
      thread.reader = this.readerOf(thread.memory)
      giveMemory(this.memoryPlan, memory, before.store.index.chunksTaken)
      lifecycle.member?.shardRestarted()
      soon(() => {
        if (isLosing) this.#node.disk.crash(this.#node.random)
        if (isOther) this.#node.actor = this.#node.newActor()
        const failure = this.#node.reads.as('background', () => this.open(run))
        if (failure !== undefined) {
          this.#node.kill()
          this.couldNotOpen(failure)
          return
        }
        links.bringUp(0)
        this.#threads.planIteration()
      })
    })
  }

  /** Passes new buckets to a running shard with a delay. A starting shard gets them from the node. */
  adoptBuckets(buckets: KnownBuckets): void {
    const run = this.#threads.run()
    if (run === undefined) {
      this.buckets = buckets
      return
    }
    this.#node.options.events.after(iterationMsMax, () => {
      if (this.#threads.run() !== run) return
      const before = this.buckets
      this.buckets = buckets
      if (retiresMore(before, buckets)) run.thread.shard?.store.reclaimRetired()
    })
  }

  #tables(): ShardStoreOptions['tables'] {
    const { disk, clock } = this.#node
    const catalog = this.#node.catalog
    const { events } = this.#node.options
    disk.makeDirectoryNow(tablesDirectory)
    for (const name of strayFiles(catalog, disk, tablesDirectory)) disk.removeNow(`${tablesDirectory}/${name}`)
    const starts = this.#node.starts
    const checks = new WeakMap<object, (tableBytes: number) => void>()
    const kinds = Object.entries(tableJobs).map(([kind, job]) => [
      kind,
      (input: never, world: JobWorld) => {
        const { usedBytes } = disk
        const output = this.#node.reads.as('background', () => job(input, world))
        checks.get(input)?.(disk.usedBytes - usedBytes)
        this.#node.diskLimit.publish(this.#threads.run()!.thread.memory.control, events.nowMs)
        return output
      },
    ])
    const jobs: SimJobs = new SimJobs(disk, Object.fromEntries(kinds), () =>
      events.after(this.#node.random.fraction() * jobMsMax, () => {
        if (this.#node.starts !== starts || !this.#node.isUp || this.#jobs !== jobs) return
        clock.advanceTo(events.nowMs)
        this.onThread(() => jobs.runNext(this.#node.random))
        this.#threads.planIteration()
      }),
    )
    this.#jobs = jobs
    return {
      directory: tablesDirectory,
      jobs: {
        run: (kind, input, done) => {
          const ingest = input as { readonly chunks: readonly Chunk[] }
          if (kind === 'ingest') checks.set(ingest, acceptChunks(this.#node, ingest.chunks))
          jobs.run(kind, input, done)
        },
      },
      random: this.#node.random.fork(`tables ${starts}`),
      codec: zstd,
      ...loadTables(catalog, 0, { firstPartition: 0, endPartition: Limits.partitions }),
      commit: (edits, unnamed, done) => commitTables(catalog, 1, 0, edits, unnamed, done),
      reader: 1,
      readPolicy: this.#node.reads.policyOf('shard'),
      compresses: false,
      scrubBytesPerSecond: 0,
      sliceBytesMin: this.#node.options.sliceBytesMin,
      buckets: () => this.buckets,
      report: () => {},
    }
  }

  /** Ends an asynchronous read after its price, unless its thread has ended by then. */
  delayRead(bytes: number, finish: () => void): void {
    const run = this.#threads.run()!
    const { shard } = run.thread
    const isOfShard = this.#node.reads.reader === 'shard'
    this.#node.options.events.after(this.#node.reads.charge(bytes), () => {
      if (this.#threads.run() !== run) return
      this.#node.act(() => {
        if (!isOfShard) finish()
        else if (run.thread.shard === shard) this.onThread(finish)
      })
    })
  }

  /** Runs an action on the shard's thread: now, or once that is no longer busy with reads. */
  onThread(action: () => void): void {
    if (this.isBusy(this.#threads.run()!)) this.#threads.run()!.thread.postponed!.add(action)
    else action()
  }

  /** Returns whether the shard is busy with reads. If so, plans its next iteration for the end of them. */
  isBusy(run: Run): boolean {
    const { thread, links } = run
    if (thread.postponed !== undefined) return true
    if (!this.#node.reads.isShardBusy) return false
    const postponed = new Set([this.commit])
    thread.postponed = postponed
    const resume = (): void => {
      if (thread.postponed !== postponed) return
      thread.postponed = undefined
      this.#node.reads.busyUntilMs = 0
      // Commands come first. Otherwise a long pass would starve them, which a real shard prevents.
      links.publish(1)
      links.drain()
      for (const action of postponed) action()
      this.#threads.planIteration()
    }
    const { events } = this.#node.options
    events.after(this.#node.reads.busyUntilMs - events.nowMs, () => {
      if (this.#threads.run() === run) this.#threads.whenAwake(run, resume)
    })
    return true
  }

  checkTrees({ store }: Shard): void {
    if (this.#node.isRotten) return
    for (let partition = 0; partition < Limits.partitions; partition++) {
      const tree = store.partitions.trees.treeOf(partition)
      if (tree === undefined || store.dotSetOf(partition) === undefined || store.ingests.isChanging(partition)) continue
      assert.ok(
        this.#node.reads.as('background', () => matchesData(store, partition, tree)),
        `The tree of partition ${partition} on ${this.#node.name} matches its data`,
      )
    }
  }

  readonly tick = (): void => this.#threads.run()?.thread.shard?.tick()

  readonly commit = (): void => this.#threads.run()?.thread.shard?.commit()
}
