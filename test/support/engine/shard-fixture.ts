/**
 * A whole node without threads: shards and one router over a simulated disk and clock. Frames
 * are queued until the next iteration, so a test decides which writes share a group. After a crash
 * of the disk, open a new fixture over it.
 */

import assert from 'node:assert/strict'
import type { SunwiseError } from '../../../src/base/errors.ts'
import { bucketIdOf } from '../../../src/base/ids.ts'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { appliersOf } from '../../../src/buckets/appliers.ts'
import type { Router } from '../../../src/buckets/router.ts'
import { LocalHints } from '../../../src/cluster/repair/local-hints.ts'
import { LocalShards } from '../../../src/cluster/replica/local-shards.ts'
import type { Durability } from '../../../src/config.ts'
import type { RequestFrame } from '../../../src/engine/frames/request-frame.ts'
import type { ResponseFrame } from '../../../src/engine/frames/response-frame.ts'
import { Shard } from '../../../src/engine/shard/shard.ts'
import type { LogPosition } from '../../../src/engine/storage/log/log-group.ts'
import { ControlWord, type ShardMemory, ShardState } from '../../../src/engine/storage/shard-memory.ts'
import { ShardReader } from '../../../src/engine/storage/shard-reader.ts'
import type { ShardStore } from '../../../src/engine/storage/store.ts'
import type { ReadPolicy } from '../../../src/engine/storage/tables/reads/inline-read-policy.ts'
import { TableFinder } from '../../../src/engine/storage/tables/reads/table-finder.ts'
import { strayFiles } from '../../../src/engine/storage/tables/table-catalog.ts'
import type { TablesOptions } from '../../../src/engine/storage/tables/tables.ts'
import type { FrameTarget, Shards } from '../../../src/env.ts'
import type {
  Callback,
  ReadResponse,
  ResolvedBucket,
  WriteRequestOptions,
  WriteResponse,
} from '../../../src/model/requests.ts'
import { partitionOfSlot, shardOfPartition } from '../../../src/model/slots.ts'
import type { ActorId } from '../../../src/model/versions/version-set.ts'
import { zstd } from '../../../src/os/native-codecs.ts'
import { SimCatalog } from '../../sim/sim-catalog.ts'
import type { SimClock } from '../../sim/sim-clock.ts'
import type { SimDisk } from '../../sim/sim-disk.ts'
import { SimJobs } from '../../sim/sim-jobs.ts'
import { bucketOf as anyBucketOf } from '../bucket.ts'
import { SingleNode } from '../single-node.ts'
import { submit } from './request-frames.ts'
import {
  closeStore,
  crc32,
  hashSeed,
  recoverStore,
  storeOptions,
  tableJobs,
  tablesDirectory,
  tablesOptions,
} from './sim-store.ts'

/** A bucket with one replica. */
export const bucketOf = (parts: Partial<ResolvedBucket> = {}): ResolvedBucket =>
  anyBucketOf({ replicationFactor: 1, ...parts })

export const clusterKey = new Uint8Array(16).fill(3)

/** The second bucket that the tables of a fixture know. */
export const strongBucket = bucketOf({ id: bucketIdOf(7), name: 'strong', consistency: 'strong' })

export type ShardFixtureOptions = {
  readonly disk: SimDisk
  readonly clock: SimClock
  readonly actor?: ActorId
  readonly shards?: number
  /** Generation of the log. It changes with the number of shards. */
  readonly generation?: number
  /** Log directory of each shard. By default each shard has its own. */
  readonly logDirectory?: (shard: number) => string
  readonly segmentBytes?: number
  readonly segments?: number
  readonly budgetBytes?: number
  readonly indexBytesMax?: number | undefined
  readonly preallocate?: boolean
  readonly durability?: Durability
  readonly retiredBuckets?: ReadonlySet<number>
  /** For each shard, the position that its log must reach. */
  readonly syncedEnds?: readonly LogPosition[]
  /** Maximum number of bytes queued for one shard. More are refused, as by a full ring buffer. */
  readonly queueBytesMax?: number
  /** The catalog has already noted that there are unsynced writes. Otherwise the first one is synced. */
  readonly unsyncedRecorded?: boolean
  /** Default: a catalog for each disk, and waiting jobs run before each iteration. */
  readonly tables?:
    | {
        readonly catalog: SimCatalog
        readonly jobs: SimJobs
        readonly random: SeededRandom
        readonly readPolicy?: ReadPolicy | undefined
        readonly compresses?: boolean
        readonly scrubBytesPerSecond?: number
        readonly sliceBytesMin?: number
        readonly sliceBytesMax?: number
        /** Compaction threads for all shards. Default: 1. */
        readonly compactionThreads?: number
      }
    | undefined
}

const knownBucketIds = [1, ...Array.from({ length: 50 }, (_, index) => 7 + index)]

type Frame = { readonly thread: number; readonly u8: Uint8Array; readonly i32: Int32Array }

/** The result of a request. Empty until it gets a response. */
export type Result<Response> = { error: SunwiseError | undefined; response: Response | undefined; calls: number }

/** The links between threads use the same burst size. */
const framesPerPortion = 64
const replicaThread = 1

export const directoryOf = (shard: number, generation = 0): string =>
  `log${generation === 0 ? '' : generation}/${shard}`

const catalogs = new WeakMap<SimDisk, SimCatalog>()

/** A later run on the same disk gets the same catalog. */
function defaultTables(disk: SimDisk): NonNullable<ShardFixtureOptions['tables']> {
  const catalog = catalogs.get(disk) ?? new SimCatalog()
  catalogs.set(disk, catalog)
  return { catalog, jobs: new SimJobs(disk, tableJobs), random: new SeededRandom(`tables ${catalog.commits}`) }
}

/** One run of a node. */
export class ShardFixture {
  /** How often a shard has asked for another iteration. */
  iterationsWanted = 0
  readonly options: ShardFixtureOptions
  readonly shards: Shard[] = []
  readonly memories: ShardMemory[] = []
  readonly front: SingleNode
  readonly router: Router
  /** The node thread's access to the shards. The router belongs to the front end. */
  readonly replica: LocalShards
  readonly hints: LocalHints
  readonly failures: SunwiseError[] = []
  /** Errors that tables reported outside of requests. */
  readonly reports: SunwiseError[] = []
  actorIsStale = 0
  readonly #tableParts: NonNullable<ShardFixtureOptions['tables']>
  readonly #inboxes: Frame[][] = []
  readonly #queuedBytes: number[] = []
  #responses: Frame[] = []
  #reserved: Frame | undefined
  #responseReserved: Frame | undefined
  #isDown = new Set<number>()

  constructor(options: ShardFixtureOptions) {
    this.options = options
    const { disk, clock } = options
    const count = options.shards ?? 1
    const segmentBytes = options.segmentBytes ?? 8192
    const segments = options.segments ?? 48
    const budgetBytes = options.budgetBytes ?? segments * segmentBytes
    this.#tableParts = options.tables ?? defaultTables(disk)
    disk.makeDirectoryNow(tablesDirectory)
    const logDirectory = options.logDirectory ?? ((shard: number) => directoryOf(shard, options.generation))
    for (let shard = 0; shard < count; shard++) {
      disk.makeDirectoryNow(logDirectory(shard))
      const all = storeOptions(disk, {
        directory: logDirectory(shard),
        segmentBytes,
        segments,
        budgetBytes,
        indexBytesMax: options.indexBytesMax,
        shard,
        shards: count,
        actor: options.actor ?? { low: 1, high: 1 },
        preallocate: options.preallocate ?? true,
        isRetiredBucket: (bucketId) => options.retiredBuckets?.has(bucketId) ?? false,
        tables: this.#tables(shard, count),
      })
      this.memories.push(all.memory)
      this.#inboxes.push([])
      this.#queuedBytes.push(0)
      this.shards.push(
        new Shard(
          { ...all, appliersOf, syncedEnd: options.syncedEnds?.[shard] },
          clock,
          {
            beginResponse: (thread, bytes) => {
              assert.equal(this.#responseReserved, undefined, 'One response is begun at a time')
              const frame = frameOf(thread, bytes)
              this.#responseReserved = frame
              return { u8: frame.u8, i32: frame.i32, start: 0 }
            },
            queueBytesOf: () => this.undeliveredBytes,
            lagMsOf: () => 0,
            commitResponse: (thread) => {
              assert.equal(this.#responseReserved?.thread, thread)
              this.#responses.push(this.#responseReserved!)
              this.#responseReserved = undefined
            },
          },
          {
            unsyncedWanted: () => {
              for (const each of this.shards) each.unsyncedRecorded = true
            },
            commandFailed: (thrown) => {
              throw thrown
            },
            actorIsStale: () => {
              this.actorIsStale++
            },
            resumed: () => this.iterationsWanted++,
            failed: (error) => {
              this.failures.push(error)
            },
          },
        ),
      )
      this.shards[shard]!.unsyncedRecorded = options.unsyncedRecorded ?? false
    }
    const readers = this.memories.map((memory) => {
      const finder = new TableFinder({
        disk,
        memory: memory.tables,
        crc32,
        codec: zstd,
        reader: 0,
        readPolicy: options.tables?.readPolicy,
      })
      return new ShardReader(memory, false, finder)
    })
    this.front = new SingleNode({
      clock,
      shards: this.#door(count, 0),
      readerOf: (shard) => readers[shard]!,
      hashSeed,
      clusterKey,
      durability: options.durability ?? 'sync',
    })
    this.router = this.front.router
    this.replica = new LocalShards({
      clock,
      shards: this.#door(count, replicaThread),
      readerOf: (shard) => readers[shard]!,
      hashSeed,
    })
    this.hints = new LocalHints(this.replica, clock)
  }

  #tables(shard: number, shards: number): TablesOptions {
    const { disk } = this.options
    const { catalog, compactionThreads = 1, ...parts } = this.#tableParts
    // Tests that fail every call of the disk in turn expect the faults to hit the store, not the fixture.
    if (this.options.tables !== undefined) {
      for (const name of strayFiles(catalog, disk, tablesDirectory)) disk.removeNow(`${tablesDirectory}/${name}`)
    }
    const overrides: Partial<TablesOptions> = {
      ...parts,
      idleThreads: () => compactionThreads - this.runningCompactions,
      buckets: () => ({
        live: new Set(knownBucketIds.filter((bucket) => !this.options.retiredBuckets?.has(bucket))),
        below: knownBucketIds.at(-1)! + 1,
      }),
      report: (error) => this.reports.push(error),
    }
    return tablesOptions(catalog, overrides, shard, shards)
  }

  /** The store of the first shard. */
  get store(): ShardStore {
    return this.shards[0]!.store
  }

  /** Number of running compactions in all shards. */
  get runningCompactions(): number {
    return this.memories.reduce((sum, { control }) => sum + new Int32Array(control)[ControlWord.runningCompactions]!, 0)
  }

  /**
   * Recovers all shards. Throws the first error. With a `queued` disk, `settle` must complete the
   * pending operations.
   */
  open(settle?: () => void): this {
    for (const [index, shard] of this.shards.entries()) {
      recoverStore(shard.store, settle)
      this.#setState(index, ShardState.up)
    }
    return this
  }

  #setState(shard: number, state: number): void {
    Atomics.store(new Int32Array(this.memories[shard]!.control), ControlWord.state, state)
  }

  /** Takes a shard down. Commands that were sent to it never get a response. */
  takeDown(shard: number): void {
    this.#isDown.add(shard)
    this.#setState(shard, ShardState.down)
    this.#inboxes[shard] = []
    this.#queuedBytes[shard] = 0
    this.front.shardDown(shard)
  }

  #door(count: number, thread: number): Shards {
    return {
      count,
      begin: (shard, bytes): FrameTarget | undefined => {
        assert.equal(this.#reserved, undefined, 'One frame is begun at a time')
        if (this.#queuedBytes[shard]! + bytes > (this.options.queueBytesMax ?? Number.POSITIVE_INFINITY))
          return undefined
        this.#reserved = frameOf(thread, bytes)
        return { u8: this.#reserved.u8, i32: this.#reserved.i32, start: 0 }
      },
      commit: (shard) => {
        this.#inboxes[shard]!.push(this.#reserved!)
        this.#queuedBytes[shard]! += this.#reserved!.u8.length
        this.#reserved = undefined
      },
      publish: () => {},
      isUp: (shard) => !this.#isDown.has(shard),
    }
  }

  /**
   * Runs one iteration of every shard, like the loop of its thread: takes bursts of frames while
   * the shard accepts them, then commits. A burst is taken whole, even if the shard stops accepting
   * in its middle. Returns the number of frames taken.
   */
  iterateShards(): number {
    if (this.options.tables === undefined) while (this.#tableParts.jobs.runNext(this.#tableParts.random));
    let taken = 0
    for (const [index, shard] of this.shards.entries()) {
      const inbox = this.#inboxes[index]!
      taken += shard.receiveBursts((beginBurst) => {
        let frames = 0
        while (inbox.length > 0 && beginBurst()) {
          for (const frame of inbox.splice(0, framesPerPortion)) {
            this.#queuedBytes[index]! -= frame.u8.length
            shard.receive(frame.thread, frame.u8, frame.i32, 0, frame.u8.length)
            // Ring buffer memory is reused at once.
            frame.u8.fill(0xdb)
            frames++
          }
        }
        return frames
      })
      shard.commit()
      if (!shard.canAccept) shard.tick()
    }
    return taken
  }

  /** Delivers responses to the router, or drops them. */
  deliverResponses(drop = false): void {
    const responses = this.#responses
    this.#responses = []
    if (drop) return
    for (const response of responses) {
      if (response.thread === replicaThread) this.replica.receive(response.u8, response.i32, 0)
      else this.front.receive(response.u8, response.i32, 0)
      response.u8.fill(0xbd)
    }
  }

  iterate(): void {
    this.iterateShards()
    this.deliverResponses()
  }

  /** Size of the responses that `deliverResponses` has not taken yet. */
  get undeliveredBytes(): number {
    return this.#responses.reduce((sum, { u8 }) => sum + u8.length, 0)
  }

  tick(): void {
    for (const shard of this.shards) shard.tick()
    this.front.tick()
    this.iterate()
  }

  /** Runs iterations until no request is pending. Fails if that takes too long. */
  settle(): void {
    for (let round = 0; this.front.pendingCount + this.replica.pendingCount > 0; round++) {
      assert.ok(round < 2000, 'Every request completes eventually')
      this.iterate()
      if (round % 8 === 7) {
        this.options.clock.advance(100)
        this.tick()
      }
    }
  }

  /** Closes all shards cleanly. */
  close(): void {
    this.settle()
    for (let round = 0; !this.shards.every((shard) => shard.isIdle); round++) {
      assert.ok(round < 2000, 'The shard becomes idle')
      this.iterate()
    }
    for (const shard of this.shards) {
      const error = closeStore(shard.store)
      if (error !== undefined) throw error
    }
  }

  /** Sends an entry to the shards, as the node thread does. */
  submit(entry: RequestFrame, done: Callback<ResponseFrame>, timeoutMs?: number): void {
    submit(this.replica, this.options.clock, entry, done, timeoutMs)
  }

  // Requests that run iterations until they get responses.

  run(entry: RequestFrame): Result<ResponseFrame> {
    return this.wait((done) => this.submit(entry, done))
  }

  put(
    key: Uint8Array,
    value: Uint8Array,
    options: WriteRequestOptions = {},
    bucket = bucketOf(),
  ): Result<WriteResponse> {
    return this.wait((done) => this.router.mutate(bucket, { op: 'put', key, value, options }, done))
  }

  delete(key: Uint8Array, options: WriteRequestOptions = {}, bucket = bucketOf()): Result<WriteResponse> {
    return this.wait((done) => this.router.mutate(bucket, { op: 'delete', key, options }, done))
  }

  get(key: Uint8Array, bucket = bucketOf()): ReadResponse {
    const { error, response } = this.wait<ReadResponse>((done) => this.router.get(bucket, key, {}, done))
    if (error !== undefined) throw error
    return response!
  }

  /** Starts a request and runs iterations until it gets a response. */
  wait<Response>(
    start: (done: (error: SunwiseError | undefined, response: Response | undefined) => void) => void,
  ): Result<Response> {
    const result = send(start)
    this.settle()
    assert.equal(result.calls, 1, 'The callback runs once')
    return result
  }
}

/** Starts a request. The result is filled in when the response arrives. */
export function send<Response>(
  start: (done: (error: SunwiseError | undefined, response: Response | undefined) => void) => void,
): Result<Response> {
  const result: Result<Response> = { error: undefined, response: undefined, calls: 0 }
  start((error, response) => {
    result.calls++
    assert.equal(result.calls, 1, 'The callback runs once')
    assert.ok((error === undefined) !== (response === undefined), 'Either an error or a response')
    result.error = error
    result.response = response
  })
  return result
}

function frameOf(thread: number, bytes: number): Frame {
  const buffer = new ArrayBuffer((bytes + 3) & ~3)
  // Ring buffer memory is not zeroed.
  const u8 = new Uint8Array(buffer).fill(0xa5)
  return { thread, u8, i32: new Int32Array(buffer) }
}

export const shardOf = (slot: number, shards: number): number => shardOfPartition(partitionOfSlot(slot), shards)
