/**
 * A node on a simulated disk and catalog that can stop, crash and restart. Every response is
 * checked against the model (key-model.ts), and every start reads all keys. Any error that the
 * options do not name fails the test. A planned crash throws `SimCrash`: call `crash` to continue.
 */
import assert from 'node:assert/strict'
import type { ErrorCode } from '../../../../src/base/errors.ts'
import { SeededRandom } from '../../../../src/base/seeded-random.ts'
import type { Durability } from '../../../../src/config.ts'
import { reshardLogs } from '../../../../src/engine/storage/log/log-resharder.ts'
import { reshardTables } from '../../../../src/engine/storage/tables/table-catalog.ts'
import type {
  ListPage,
  ReadResponse,
  ResolvedBucket,
  WriteRequestOptions,
  WriteResponse,
} from '../../../../src/model/requests.ts'
import { firstPartitionOfShard, partitionOfSlot } from '../../../../src/model/slots.ts'
import type { SimCatalog } from '../../../sim/sim-catalog.ts'
import { SimClock } from '../../../sim/sim-clock.ts'
import { SimCrash, type SimDisk } from '../../../sim/sim-disk.ts'
import { SimJobs } from '../../../sim/sim-jobs.ts'
import { textOf, toBytes } from '../../../support/bytes.ts'
import {
  bucketOf,
  directoryOf,
  type Result,
  ShardFixture,
  type ShardFixtureOptions,
  send,
  shardOf,
} from '../../../support/engine/shard-fixture.ts'
import { closeStore, resultOf, seal, tableJobs } from '../../../support/engine/sim-store.ts'
import { type FaultPlan, FaultyDevices } from './faulty-devices.ts'
import { KeyModel, type KeyState, type ProcessEnd } from './key-model.ts'

export const tickMs = 20

export type CheckedNodeOptions = FaultPlan & {
  readonly seed: number
  readonly segmentBytes: number
  readonly segments: number
  /** Memory of one shard. */
  readonly budgetBytes: number
  readonly shards?: number
  readonly preallocate?: boolean
  /** The durabilities that writes use. */
  readonly durabilities: readonly Durability[]
  /** Whether data goes to tables. Otherwise reads must succeed at once. */
  readonly exceedsMemory?: boolean
  /** Returns the options of the tables for one start. */
  readonly tables?: (random: SeededRandom) => Partial<NonNullable<ShardFixtureOptions['tables']>>
  /** Maximum number of jobs that a tick runs. By default, jobs run at random between iterations. */
  readonly jobsPerTick?: number
  /** Errors that an injected fault may cause anywhere. */
  readonly codes?: readonly ErrorCode[]
  /** Further errors of writes. Their outcome must be `none`. */
  readonly refusalCodes?: readonly ErrorCode[]
  /** Further errors of background work. */
  readonly reportCodes?: readonly ErrorCode[]
}

type PendingWrite = {
  readonly key: KeyModel
  readonly state: KeyState
  readonly options: WriteRequestOptions
  readonly result: Result<WriteResponse>
}

const textsOf = ({ values }: ReadResponse): string[] => values.map(({ value }) => textOf(value)).sort()

export class CheckedNode {
  readonly random: SeededRandom
  readonly clock = new SimClock()
  readonly devices: FaultyDevices
  readonly disk: SimDisk
  readonly catalog: SimCatalog
  readonly keys = new Map<string, KeyModel>()
  /** Counts events, so that tests can check that each kind occurred. Missing: none occurred. */
  readonly tally: Record<string, number> = {}
  /** The shards and jobs of the current process. */
  fixture!: ShardFixture
  jobs!: SimJobs
  budgetBytes: number
  jobsPerTick: number | undefined
  readonly #options: CheckedNodeOptions
  readonly #hasUnsyncedWrites: boolean
  #shards: number
  #generation = 0
  #actor = 1
  #writes = 0
  #pending: PendingWrite[] = []
  #lastEnd: ProcessEnd = 'stop'

  constructor(options: CheckedNodeOptions) {
    this.#options = options
    this.#hasUnsyncedWrites = options.durabilities.some((durability) => durability !== 'sync')
    this.#shards = options.shards ?? 1
    this.budgetBytes = options.budgetBytes
    this.jobsPerTick = options.jobsPerTick
    this.random = new SeededRandom(options.seed)
    this.devices = new FaultyDevices(options, this.random)
    this.disk = this.devices.disk
    this.catalog = this.devices.catalog
  }

  count(event: string, times = 1): void {
    this.tally[event] = this.countOf(event) + times
  }

  countOf(event: string): number {
    return this.tally[event] ?? 0
  }

  /** Returns the model of a key, which is created at the first call. */
  key(name: string, bucket = bucketOf()): KeyModel {
    if (!this.keys.has(name)) this.keys.set(name, new KeyModel(name, bucket))
    return this.keys.get(name)!
  }

  get hasFailedShard(): boolean {
    return this.fixture.failures.length > 0
  }

  // Requests.

  /** Sends a put, or a delete without `text`. A context in the options must be `key.context`. */
  write(key: KeyModel, text: string | undefined, options: WriteRequestOptions): Result<WriteResponse> {
    const write = ++this.#writes
    const covered = options.context === undefined ? write : key.context!.write
    const versions = key.present.versions.filter((version) => version.write > covered)
    if (text !== undefined)
      versions.push({ write, text, expiresAtMs: this.clock.epochMs() + (options.ttlMs ?? Infinity) })
    const state: KeyState = { write, versions, status: 'pending' }
    key.states.push(state)
    const change = text === undefined ? ({ op: 'delete' } as const) : ({ op: 'put', value: toBytes(text) } as const)
    const result = send<WriteResponse>((done) =>
      this.fixture.router.mutate(key.bucket, { ...change, key: toBytes(key.name), options }, done),
    )
    this.#pending.push({ key, state, options, result })
    return result
  }

  /** Reads and checks a key. Returns its values, or undefined after an allowed error. */
  read(key: KeyModel, after?: ProcessEnd): string[] | undefined {
    const { exceedsMemory } = this.#options
    const { hasPendingWrite, bucket } = key
    const allowed = key.allowed(after)
    const startMs = this.clock.epochMs()
    const result = send<ReadResponse>((done) => this.fixture.router.get(bucket, toBytes(key.name), {}, done))
    const mayWait = exceedsMemory || bucket.consistency === 'strong'
    assert.ok(result.calls === 1 || mayWait, 'A read of memory gets a response at once')
    this.#runUntil('Every read completes eventually', () => result.calls > 0)
    if (result.error !== undefined) {
      if (!exceedsMemory) throw result.error
      return void this.#allow(result.error)
    }
    this.count('reads')
    const { receipt, context, etag } = result.response!
    const seen = textsOf(result.response!)
    // Values may expire while the read waits for a block.
    const matching = key.match(allowed, seen, [startMs, this.clock.epochMs()], after ? `After ${after}` : 'In a read')
    // If several states match, only the oldest is surely durable.
    if (receipt.durable) key.markDurable(matching[0]!)
    if (after !== undefined) key.restartFrom(matching.at(-1)!)
    else if (!hasPendingWrite) {
      if (context !== undefined) key.context = { token: context, write: key.present.write }
      if (etag !== undefined) key.etag = { text: etag, write: key.present.write }
    }
    return seen
  }

  readAll(): void {
    for (const key of this.keys.values()) this.read(key)
  }

  /** Lists a bucket in pages of random size, and checks all its keys. */
  list(bucket: ResolvedBucket, limitMax: number): void {
    this.settle()
    const startMs = this.clock.epochMs()
    const listed = new Map<string, string[]>()
    let cursor: Uint8Array | undefined
    do {
      const options = { limit: this.random.between(1, limitMax), values: true, cursor }
      const result = send<ListPage>((done) => this.fixture.router.list(bucket, options, done))
      this.settle()
      if (result.error !== undefined) return this.#allow(result.error)
      for (const { key, response } of result.response!.keys) {
        const name = textOf(key)
        assert.ok(!listed.has(name), 'A key is listed once')
        assert.ok(response!.values.length > 0, 'A listed key has a value')
        assert.equal(this.keys.get(name)?.bucket.id, bucket.id, `${name} belongs to the listed bucket`)
        listed.set(name, textsOf(response!))
      }
      cursor = result.response!.cursor
    } while (cursor !== undefined)
    this.count('lists')
    for (const key of this.keys.values()) {
      if (key.bucket.id !== bucket.id) continue
      key.match([key.present], listed.get(key.name) ?? [], [startMs, this.clock.epochMs()], 'In a list')
    }
  }

  // Scheduling.

  /** Runs one iteration of the shards, and completes some or all queued disk operations. */
  iterate(share: 'some' | 'all'): void {
    const { random, fixture } = this
    fixture.iterate()
    if (this.jobsPerTick === undefined && random.chance(1, share === 'all' ? 2 : 6)) this.#runJob()
    if (this.#options.completions === 'queued') {
      const drawSteps = (): number => (share === 'all' ? 1000 : random.below(4))
      for (let left = drawSteps(); left > 0 && this.disk.step(random); left--);
      for (let left = drawSteps(); left > 0 && this.catalog.step(); left--);
      fixture.deliverResponses()
    }
    this.checkResponses()
  }

  tick(durationMs = tickMs): void {
    this.clock.advance(durationMs)
    this.fixture.tick()
    for (let left = this.jobsPerTick ?? 0; left > 0 && this.#runJob(); left--) this.fixture.tick()
    this.checkResponses()
  }

  /** Runs until all requests have their responses. */
  settle(share: 'some' | 'all' = 'all'): void {
    this.#runUntil('Every request completes eventually', () => this.fixture.front.pendingCount === 0, share)
  }

  /** Runs until all shards are idle, or one has failed. */
  runUntilIdle(): void {
    this.settle()
    this.#runUntil(
      'The shard becomes idle',
      () => this.hasFailedShard || this.fixture.shards.every((shard) => shard.isIdle),
    )
  }

  #runUntil(what: string, isDone: () => boolean, share: 'some' | 'all' = 'all'): void {
    for (let round = 0; !isDone(); round++) {
      assert.ok(round < 3000, what)
      this.iterate(share)
      if (round % 8 === 7) this.tick()
    }
    this.checkResponses()
  }

  #runJob(): boolean {
    if (this.fixture.runningCompactions > this.#shards) this.count('compactionsAtOnce')
    return this.jobs.runNext(this.random)
  }

  // Checks.

  /** Checks the responses and the errors that have arrived. */
  checkResponses(): void {
    if (this.disk.hasCrashed) throw new SimCrash('The process has ended')
    for (const write of this.#pending) if (write.result.calls > 0) this.#checkWrite(write)
    this.#pending = this.#pending.filter(({ result }) => result.calls === 0)
    for (const error of this.fixture.reports.splice(0)) this.#allow(error, this.#options.reportCodes)
    for (const error of this.fixture.failures) this.#allow(error)
  }

  #checkWrite({ key, state, options, result: { error, response } }: PendingWrite): void {
    if (error !== undefined) {
      const codes = [...(this.#options.refusalCodes ?? [])]
      if (options.ifMatch ?? options.ifNoneMatch) codes.push('PRECONDITION_FAILED')
      assert.notEqual(error.outcome, 'partial')
      this.#allow(error, error.outcome === 'none' ? codes : [])
      state.status = error.outcome === 'none' ? 'refused' : 'unknown'
      return this.count(state.status)
    }
    const { receipt, siblings } = response!
    state.status = 'acknowledged'
    this.count('acknowledged')
    this.count('acknowledgedBytes', state.versions.find(({ write }) => write === state.write)?.text.length ?? 0)
    if (siblings > 1) this.count('siblings')
    if (receipt.durable) key.markDurable(state)
    else
      assert.notEqual(options.durability ?? 'sync', 'sync', 'A write in sync mode is durable when it is acknowledged')
    // Values may have expired since the shard counted them.
    if (state.versions.every(({ expiresAtMs }) => expiresAtMs === Infinity))
      assert.equal(siblings, state.versions.length, `Siblings of ${key.name}`)
  }

  /** Throws an error unless its code is expected. `SimCrash` has no code. */
  #allow(error: unknown, furtherCodes: readonly ErrorCode[] = []): void {
    const { code } = error as { code: ErrorCode }
    if (!this.#options.codes?.includes(code) && !furtherCodes.includes(code)) throw error
    this.count('errors')
  }

  // Starts and stops.

  /** Starts a process and checks all data. Retries a start that fails with an allowed error. */
  start(): void {
    for (let attempt = 0; ; attempt++) {
      assert.ok(attempt < 10, 'The node starts eventually')
      try {
        this.devices.during('start', () => {
          this.createProcess()
          this.fixture.open(() => this.disk.drain(this.random))
        })
        break
      } catch (error) {
        this.#allow(error)
        this.count('startsFailed')
        this.devices.endProcess('process')
        this.#actor++
        if (attempt > 2) this.disk.heal()
      }
    }
    const named = this.catalog.scan('table/').map(([key]) => `tables/${key.slice('table/'.length)}.sst`)
    const present = this.disk.paths().filter((path) => path.startsWith('tables/'))
    assert.deepEqual(present.sort(), named.sort(), 'After a start, the disk has the tables that the catalog names')
    for (const key of this.keys.values())
      assert.ok(this.read(key, this.#lastEnd) ?? this.read(key, this.#lastEnd), 'A second read succeeds')
  }

  /** Creates the shards and the jobs of a new process, which has not recovered yet. */
  protected createProcess(): void {
    const { disk, clock, catalog, random, devices, budgetBytes } = this
    const { segmentBytes, segments, preallocate = true, tables } = this.#options
    this.jobs = new SimJobs(disk, {
      flush: (input, world) => devices.during('flush', () => tableJobs.flush(input, world)),
      compact: (input, world) => devices.during('compact', () => tableJobs.compact(input, world)),
      sample: (input, world) => devices.during('check', () => tableJobs.sample(input, world)),
      check: (input, world) => devices.during('check', () => tableJobs.check(input, world)),
    })
    this.fixture = new ShardFixture({
      disk,
      clock,
      segmentBytes,
      segments,
      budgetBytes,
      preallocate,
      shards: this.#shards,
      generation: this.#generation,
      actor: { low: this.#actor, high: 9 },
      unsyncedRecorded: this.#hasUnsyncedWrites,
      tables: { ...tables?.(random), catalog, jobs: this.jobs, random: random.fork('tables') },
    })
  }

  /** Ends the process cleanly, if the disk allows it. */
  stop(): void {
    this.runUntilIdle()
    const settle = (): void => {
      // Jobs may end at any time, even during the last sync of the log.
      if (this.jobsPerTick === undefined && this.random.chance(1, 2)) this.#runJob()
      this.disk.drain(this.random)
    }
    for (const { store } of this.fixture.shards) {
      if (this.hasFailedShard) break
      const error = this.devices.during('stop', () => closeStore(store, settle))
      if (error !== undefined) this.fixture.failures.push(error)
    }
    this.checkResponses()
    if (this.hasFailedShard) return this.#end('process')
    for (const key of this.keys.values()) key.markDurable(key.present)
    this.#end('stop')
  }

  /** Cuts the power or kills the process, and starts a new process. */
  crash(end: 'power' | 'process'): void {
    this.#end(end)
    this.start()
  }

  #end(end: ProcessEnd): void {
    // Acknowledgements from before a crash count. Errors that the crash caused reach no client.
    for (const write of this.#pending.splice(0)) if (write.result.response !== undefined) this.#checkWrite(write)
    const hasFailed = !this.disk.hasCrashed && this.hasFailedShard
    if (hasFailed) this.count('shardsFailed')
    if (hasFailed && this.#options.dropsCaches) this.disk.dropCaches()
    // Writes that were not synced may be lost. A new actor prevents reuse of their dots.
    if (hasFailed || (end !== 'stop' && this.#hasUnsyncedWrites)) this.#actor++
    this.count({ stop: 'stops', process: 'kills', power: 'powerCuts' }[end])
    // A power cut in the first start can come before there is a fixture.
    for (const { store } of this.fixture?.shards ?? []) {
      this.count('recycled', store.recycler.segments)
      this.count('flushes', store.tables.flushes)
      this.count('compactions', store.tables.compactions)
      this.count('loads', store.tables.view.loads)
    }
    this.devices.endProcess(end)
    this.#lastEnd = end
  }

  /** Redistributes logs, tables and memory, as a start with another number of shards does. */
  protected reshard(shards: number): void {
    const { disk, catalog } = this
    const { segmentBytes, budgetBytes, shards: firstShards = 1 } = this.#options
    const newDirectories = Array.from({ length: shards }, (_, shard) => directoryOf(shard, this.#generation + 1))
    for (const directory of newDirectories) disk.makeDirectoryNow(directory)
    const options: Parameters<typeof reshardLogs>[0] = {
      disk,
      seal,
      oldDirectories: Array.from({ length: this.#shards }, (_, shard) => directoryOf(shard, this.#generation)),
      oldSegmentBytes: segmentBytes,
      newDirectories,
      newSegmentBytes: segmentBytes,
      salvage: false,
      actor: { low: this.#actor, high: 9 },
      skipped: (damage) => assert.fail(`Damage: ${JSON.stringify(damage)}`),
      shardOfSlot: (slot) => shardOf(slot, shards),
      partitionOfSlot,
    }
    const drain = (): void => {
      disk.drain(this.random)
      catalog.drain()
    }
    assert.ifError(resultOf((done) => reshardLogs(options, done), drain).error)
    const ranges = Array.from({ length: shards }, (_, shard) => ({
      firstPartition: firstPartitionOfShard(shard, shards),
      endPartition: firstPartitionOfShard(shard + 1, shards),
    }))
    assert.ifError(resultOf((done) => catalog.commit(reshardTables(catalog, this.#shards, ranges), done), drain).error)
    this.budgetBytes = Math.floor((budgetBytes * firstShards) / shards / segmentBytes) * segmentBytes
    this.#shards = shards
    this.#generation++
    this.count('reshards')
  }
}
