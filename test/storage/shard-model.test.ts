/**
 * Compares a node with a simple model of a key-value store with contexts. Some keys are in a strong
 * bucket, and have conditions instead. Small segments and a small budget keep recycling active. Runs
 * include clean stops, kills and power cuts.
 *
 * The model keeps the states of each key in order, and knows which are on stable storage. After a
 * power cut, a key may have any state since the last durable one. After a kill, it must have its
 * last state. A request without a response may have been applied or not.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { SunwiseError } from '../../src/base/errors.ts'
import { SeededRandom } from '../../src/base/seeded-random.ts'
import { firstPartitionOfShard, partitionOfSlot, shardOfPartition } from '../../src/cluster/slots.ts'
import { type Durability, Limits } from '../../src/config.ts'
import type { Bucket, ReadResponse, WriteOptions, WriteResponse } from '../../src/replication/requests.ts'
import { reshardLogs } from '../../src/storage/log/log-resharder.ts'
import { ControlWord } from '../../src/storage/shard-memory.ts'
import { reshardTables } from '../../src/storage/tables/table-catalog.ts'
import { SimCatalog } from '../sim/sim-catalog.ts'
import { SimClock } from '../sim/sim-clock.ts'
import { SimCrash, SimDisk } from '../sim/sim-disk.ts'
import { SimJobs } from '../sim/sim-jobs.ts'
import { bytesOf, textOf } from '../support/bytes.ts'
import { fc } from '../support/property.ts'
import { bucketOf, directoryOf, type Result, ShardFixture, send, strongBucket } from '../support/shard-fixture.ts'
import { closeStore, seal, tableJobs } from '../support/sim-store.ts'
import { scale } from '../tier.ts'

const segmentBytes = 16384

/** One version in the model. `write` numbers the writes of the whole run. */
type ModelVersion = { readonly write: number; readonly text: string; readonly expiresAtMs: number }
/** Live and expired versions of a key after one of its writes. */
type State = {
  readonly write: number
  readonly versions: readonly ModelVersion[]
}

const absent: State = { write: 0, versions: [] }

class ModelKey {
  readonly bucket: Bucket
  /** States since the last one that is surely durable, which comes first. */
  states: State[] = [absent]
  /** Context of the last read, and the last write of this key that it covers. */
  context: { readonly token: Uint8Array; readonly write: number } | undefined
  etag: { readonly text: string; readonly write: number } | undefined
  /** The pending request. */
  pending: { readonly result: Result<WriteResponse>; readonly next: State; readonly durability: Durability } | undefined

  constructor(bucket: Bucket) {
    this.bucket = bucket
  }

  get present(): State {
    return this.states.at(-1)!
  }
}

const live = (state: State, nowMs: number): readonly ModelVersion[] =>
  state.versions.filter(({ expiresAtMs }) => expiresAtMs === 0 || expiresAtMs > nowMs)

const textsOf = (versions: readonly ModelVersion[]): string[] => versions.map(({ text }) => text).sort()

type ListResponse = {
  readonly keys: readonly { readonly key: Uint8Array; readonly response: ReadResponse | undefined }[]
  readonly cursor: Uint8Array | undefined
}

type RunOptions = {
  readonly seed: number
  readonly steps: number
  readonly durabilities: readonly Durability[]
  readonly shards: number
  readonly preallocate: boolean
  readonly completions: 'immediate' | 'queued'
  readonly keys: number
  /** Maximum length of most values. */
  readonly valueBytes?: number
  /** Whether the data is larger than memory, so that it goes to tables. */
  readonly exceedsMemory?: boolean
  /** Whether some starts redistribute the log to another number of shards, at most `shards`. */
  readonly changesShards?: boolean
}

/** Counts what a run did. Tests check that each kind of event occurred. */
type Tally = Record<
  | 'acknowledged'
  | 'refused'
  | 'reads'
  | 'powerCuts'
  | 'kills'
  | 'stops'
  | 'recycled'
  | 'siblings'
  | 'lists'
  | 'preconditions'
  | 'flushes'
  | 'compactions'
  | 'loads'
  | 'compactionsAtOnce'
  | 'crashesInJobs'
  | 'faultsInJobs'
  | 'fullDisks'
  | 'deals',
  number
>

class ModelRun {
  readonly options: RunOptions
  readonly random: SeededRandom
  readonly disk: SimDisk
  readonly clock = new SimClock()
  readonly keys: { readonly name: Uint8Array; readonly model: ModelKey }[]
  readonly catalog: SimCatalog
  jobs: SimJobs
  fixture: ShardFixture
  actor = 1
  shards: number
  generation = 0
  writes = 0
  isDiskFull = false
  readonly tally: Tally = {
    acknowledged: 0,
    refused: 0,
    reads: 0,
    powerCuts: 0,
    kills: 0,
    stops: 0,
    recycled: 0,
    siblings: 0,
    lists: 0,
    preconditions: 0,
    flushes: 0,
    compactions: 0,
    loads: 0,
    compactionsAtOnce: 0,
    crashesInJobs: 0,
    faultsInJobs: 0,
    fullDisks: 0,
    deals: 0,
  }

  constructor(options: RunOptions) {
    this.options = options
    this.random = new SeededRandom(options.seed)
    this.shards = options.shards
    this.disk = new SimDisk({ random: this.random.fork('disk'), completions: options.completions })
    this.catalog = new SimCatalog({ random: this.random.fork('catalog'), completions: options.completions })
    this.jobs = new SimJobs(this.disk, tableJobs)
    this.keys = Array.from({ length: options.keys }, (_, index) => ({
      // Beyond memory, keys use many partitions, which compactions split and join. Otherwise they
      // use a few, which fill up.
      name: bytesOf(options.exceedsMemory === true ? `{${index % 29}}key${index}` : `{${'abc'[index % 3]}}key${index}`),
      model: new ModelKey(index % 4 === 3 ? strongBucket : bucketOf()),
    }))
    this.fixture = this.start()
  }

  start(): ShardFixture {
    const { changesShards, preallocate } = this.options
    if (changesShards === true && this.random.chance(1, 2)) this.deal(this.random.between(1, this.options.shards))
    // Jobs end with their process.
    this.jobs = new SimJobs(this.disk, tableJobs)
    const policyRandom = this.random.fork('pace')
    const readPolicy = { mayWait: () => policyRandom.chance(1, 2), begin: () => 0, end: () => false }
    const tables = {
      catalog: this.catalog,
      compactionThreads: this.random.between(1, 3),
      jobs: this.jobs,
      random: this.random.fork('tables'),
      readPolicy,
      compresses: this.options.shards > 1,
      // Many small compactions of parts of tables, as in a large store.
      sliceBytesMin: this.options.completions === 'immediate' ? 0 : 8192,
    }
    const fixture = new ShardFixture({
      disk: this.disk,
      clock: this.clock,
      shards: this.shards,
      generation: this.generation,
      preallocate,
      segmentBytes,
      segments: changesShards === true ? 48 : 24,
      budgetBytes: this.budgetBytes(),
      actor: { low: this.actor, high: 9 },
      unsyncedNoted: this.options.durabilities.some((durability) => durability !== 'sync'),
      tables,
    })
    this.isDiskFull = false
    return fixture.open(() => this.disk.drain(this.random))
  }

  /** Returns the memory budget of one shard. All shards share the memory of the node. */
  budgetBytes(): number {
    const { changesShards, exceedsMemory, shards } = this.options
    const segments = exceedsMemory === true ? 8 : 16
    return (changesShards === true ? Math.floor((segments * shards) / this.shards) : segments) * segmentBytes
  }

  /** Redistributes logs and tables, as a start with another number of shards does. */
  deal(shards: number): void {
    const { disk, catalog, generation } = this
    const newDirectories = Array.from({ length: shards }, (_, shard) => directoryOf(shard, generation + 1))
    for (const directory of newDirectories) disk.makeDirectoryNow(directory)
    let outcome: { readonly error: SunwiseError | undefined } | undefined
    reshardLogs(
      {
        disk,
        seal,
        oldDirectories: Array.from({ length: this.shards }, (_, shard) => directoryOf(shard, generation)),
        oldSegmentBytes: segmentBytes,
        newDirectories,
        newSegmentBytes: segmentBytes,
        salvage: false,
        actor: { low: this.actor, high: 9 },
        skipped: (damage) => assert.fail(`Damage: ${JSON.stringify(damage)}`),
        shardOfSlot: (slot) => shardOfPartition(partitionOfSlot(slot), shards),
        partitionOfSlot,
      },
      (error) => {
        outcome = { error }
      },
    )
    disk.drain(this.random)
    assert.ok(outcome !== undefined, 'Resharding has ended')
    if (outcome.error !== undefined) throw outcome.error
    const ranges = Array.from({ length: shards }, (_, shard) => ({
      firstPartition: firstPartitionOfShard(shard, shards),
      endPartition: firstPartitionOfShard(shard + 1, shards),
    }))
    let isCommitted = false
    catalog.commit(reshardTables(catalog, this.shards, ranges), (error) => {
      assert.ifError(error)
      isCommitted = true
    })
    while (catalog.step());
    assert.ok(isCommitted)
    this.shards = shards
    this.generation++
    this.tally.deals++
  }

  /** Runs messages and some disk operations. With `whole`, runs all of them. */
  iterate(whole: boolean): void {
    this.fixture.iterate()
    if (this.fixture.runningCompactions > this.shards) this.tally.compactionsAtOnce++
    if (this.random.chance(1, whole ? 2 : 6)) this.jobs.runNext(this.random)
    if (this.options.completions === 'immediate') return
    for (let left = whole ? 1000 : this.random.below(3); left > 0 && this.disk.step(this.random); left--);
    for (let left = whole ? 1000 : this.random.below(3); left > 0 && this.catalog.step(); left--);
    this.fixture.deliverResponses()
  }

  settle(): void {
    for (let round = 0; this.fixture.front.pendingCount > 0; round++) {
      assert.ok(round < 3000, 'Every request completes eventually')
      this.iterate(true)
      if (round % 8 === 7) this.tick(20)
    }
    this.collect()
  }

  tick(durationMs: number): void {
    this.clock.advance(durationMs)
    this.fixture.tick()
    this.collect()
  }

  countRecycled(): void {
    for (const { store } of this.fixture.shards) {
      this.tally.recycled += store.recycler.segments
      this.tally.flushes += store.tables.flushes
      this.tally.compactions += store.tables.compactions
      this.tally.loads += store.tables.reads.loads
    }
  }

  /** Processes the responses that have arrived. */
  collect(): void {
    for (const { name, model } of this.keys) {
      const { pending } = model
      if (pending === undefined || pending.result.calls === 0) continue
      model.pending = undefined
      this.verifyResult(name, model, pending.result, pending.next, pending.durability)
    }
  }

  verifyResult(
    name: Uint8Array,
    model: ModelKey,
    { error, response }: Result<WriteResponse>,
    next: State,
    durability: Durability,
  ): void {
    if (error !== undefined) {
      this.tally.refused++
      assert.equal(error.outcome, 'none', `A write that was refused is not applied: ${error.message}`)
      // A write that depends on a table must read it, which may fail.
      const codes = [
        'STORE_FULL',
        'OVERLOADED',
        'DISK_FULL',
        ...(this.options.exceedsMemory === true ? ['DISK_FAILED'] : []),
      ]
      assert.ok(codes.includes(error.code), `${error.code}: ${error.message}`)
      return
    }
    this.tally.acknowledged++
    if (next !== model.present) model.states.push(next)
    const isSynced = response!.receipt.durable
    assert.ok(isSynced || durability !== 'sync', 'A write in sync mode is on stable storage when it is acknowledged')
    if (isSynced && next.write > 0) model.states.splice(0, model.states.length - 1)
    // Values may have expired since the shard counted them.
    if (next.versions.every(({ expiresAtMs }) => expiresAtMs === 0)) {
      assert.equal(response!.siblings, next.versions.length, textOf(name))
    }
  }

  // Requests.

  /**
   * Picks a key. Half of the picks are among the first 40 keys, so that some keys have a history.
   */
  pickKey(): { readonly name: Uint8Array; readonly model: ModelKey } {
    const hot = Math.min(this.keys.length, 40)
    return this.keys[this.random.chance(1, 2) ? this.random.below(hot) : this.random.below(this.keys.length)]!
  }

  write(): void {
    const { random } = this
    const { name, model } = this.pickKey()
    if (model.pending !== undefined) return
    const state = model.present
    const isDelete = random.chance(1, 4)
    const write = ++this.writes
    const durability = random.pick(this.options.durabilities)
    let covered = Number.POSITIVE_INFINITY
    let options: WriteOptions = { durability, timeoutMs: Limits.timeoutMsMax }
    if (model.context !== undefined && random.chance(1, 3) && state.versions.length < 12) {
      covered = model.context.write
      options = { ...options, context: model.context.token }
    }
    const nowMs = this.clock.epochMs()
    const ttlMs = !isDelete && random.chance(1, 4) ? random.between(1, 100_000) : undefined
    if (ttlMs !== undefined) options = { ...options, ttlMs }
    const { valueBytes = 60 } = this.options
    const text = `${write}:${'x'.repeat(random.chance(1, 8) ? random.below(700) : random.below(valueBytes))}`
    const isBlind = options.context === undefined
    let next: State
    if (isDelete && live(state, nowMs).length === 0 && (isBlind || state === absent)) next = state
    else {
      const kept = state.versions.filter((version) => version.write > covered)
      const added = isDelete ? [] : [{ write, text, expiresAtMs: ttlMs === undefined ? 0 : nowMs + ttlMs }]
      next = { write, versions: [...kept, ...added] }
    }
    if (live(next, nowMs).length > 1) this.tally.siblings++
    const result = send<WriteResponse>((done) =>
      isDelete
        ? this.fixture.coordinator.mutate(model.bucket, { op: 'delete', key: name, options }, done)
        : this.fixture.coordinator.mutate(model.bucket, { op: 'put', key: name, value: bytesOf(text), options }, done),
    )
    model.pending = { result, next, durability }
    if (random.chance(1, 3)) this.iterate(false)
    this.collect()
  }

  precondition(): void {
    const { random } = this
    const { name, model } = this.pickKey()
    if (model.pending !== undefined || model.bucket !== strongBucket) return
    const state = model.present
    const count = live(state, this.clock.epochMs()).length
    const kinds = model.etag === undefined ? ['none', 'any'] : ['none', 'any', 'etag', 'stale']
    const kind = random.pick(kinds)
    const text = `${++this.writes}:conditional`
    const etags = ['0123456789abcdef', kind === 'stale' ? '0'.repeat(32) : (model.etag?.text ?? '')]
    const holds =
      kind === 'none'
        ? count === 0
        : kind === 'any'
          ? count > 0
          : kind === 'etag' && model.etag!.write === state.write && count > 0
    const options: WriteOptions = kind === 'none' ? { ifNoneMatch: '*' } : { ifMatch: kind === 'any' ? '*' : etags }
    const result = send<WriteResponse>((done) =>
      this.fixture.coordinator.mutate(
        model.bucket,
        { op: 'put', key: name, value: bytesOf(text), options: { ...options, durability: 'sync' } },
        done,
      ),
    )
    this.settle()
    this.tally.preconditions++
    // Without space, or if a table cannot be read, the precondition was not checked.
    if (holds || (result.error !== undefined && result.error.code !== 'PRECONDITION_FAILED')) {
      const next = { write: this.writes, versions: [{ write: this.writes, text, expiresAtMs: 0 }] }
      this.verifyResult(name, model, result, next, 'sync')
      return
    }
    assert.equal(result.error?.code, 'PRECONDITION_FAILED', `${kind} on ${textOf(name)}`)
    assert.equal(result.error.outcome, 'none')
  }

  read(): void {
    const { name, model } = this.pickKey()
    const { pending, present } = model
    const startMs = this.clock.epochMs()
    const response = this.readNow(name, model.bucket)
    const endMs = this.clock.epochMs()
    this.collect()
    const seen = response.values.map(({ value }) => textOf(value)).sort()
    // While the read waited for a block, a write may have completed, and time has passed.
    const candidates = [present, model.present, ...(pending === undefined ? [] : [pending.next])]
    const matching = candidates.find((state) =>
      [startMs, endMs].some((nowMs) => equal(textsOf(live(state, nowMs)), seen)),
    )
    assert.ok(
      matching !== undefined,
      `${textOf(name)} reads ${seen}, not ${candidates.map((c) => textsOf(live(c, endMs)))}`,
    )
    if (pending !== undefined) return
    if (response.context !== undefined) model.context = { token: response.context, write: model.present.write }
    if (response.etag !== undefined) model.etag = { text: response.etag, write: model.present.write }
  }

  readNow(name: Uint8Array, bucket: Bucket): ReadResponse {
    this.tally.reads++
    const result = send<ReadResponse>((done) => this.fixture.coordinator.get(bucket, name, {}, done))
    const mayWait = this.options.exceedsMemory === true || bucket === strongBucket
    assert.ok(result.calls === 1 || mayWait, 'A read of memory gets a response at once')
    for (let round = 0; result.calls === 0; round++) {
      assert.ok(round < 3000, 'Every read completes eventually')
      this.iterate(true)
      if (round % 8 === 7) this.tick(20)
    }
    if (result.error !== undefined) throw result.error
    return result.response!
  }

  /** Lists a whole bucket page by page, and compares it with all its keys. */
  list(bucket: Bucket): void {
    this.settle()
    this.tally.lists++
    const nowMs = this.clock.epochMs()
    const found = new Map<string, string[]>()
    let cursor: Uint8Array | undefined
    do {
      const result = send<ListResponse>((done) =>
        this.fixture.coordinator.list(bucket, { limit: this.random.between(1, 9), values: true, cursor }, done),
      )
      this.settle()
      const { error, response } = result
      if (error !== undefined) throw error
      for (const { key, response: read } of response!.keys) {
        assert.equal(found.has(textOf(key)), false, 'A key is listed once')
        found.set(textOf(key), read!.values.map(({ value }) => textOf(value)).sort())
      }
      cursor = response!.cursor
    } while (cursor !== undefined)
    // Values may expire while pages are read.
    const endMs = this.clock.epochMs()
    const wanted = new Map<string, string[]>()
    for (const { name, model } of this.keys) {
      if (model.bucket.id !== bucket.id) continue
      const seen = found.get(textOf(name)) ?? []
      const texts = [nowMs, endMs].map((ms) => textsOf(live(model.present, ms)))
      const allowed = texts.find((each) => equal(each, seen)) ?? texts[0]!
      if (allowed.length > 0) wanted.set(textOf(name), allowed)
    }
    assert.deepEqual(new Map([...found].sort()), new Map([...wanted].sort()))
  }

  // Stops, crashes and faults.

  stop(): void {
    this.settle()
    for (let round = 0; !this.fixture.shards.every((shard) => shard.isIdle); round++) {
      assert.ok(round < 3000, 'The shard becomes idle')
      this.iterate(true)
    }
    for (const shard of this.fixture.shards) {
      const error = closeStore(shard.store, () => {
        // Jobs may end at any time, even during the last sync of the log.
        if (this.random.chance(1, 2)) this.jobs.runNext(this.random)
        this.disk.drain(this.random)
      })
      assert.ifError(error)
    }
    this.tally.stops++
    this.countRecycled()
    // A clean stop syncs everything.
    for (const { model } of this.keys) model.states.splice(0, model.states.length - 1)
    this.fixture = this.start()
    this.verify('exact')
  }

  /** Makes table files fail during a job or the work that follows it, then heals the disk. */
  faultInJob(): void {
    const kind = this.random.pick([
      'open',
      'create',
      'size',
      'read',
      'write',
      'sync',
      'remove',
      'syncDirectory',
    ] as const)
    const error = kind === 'write' && this.random.chance(1, 2) ? 'ENOSPC' : 'EIO'
    const before = this.fixture.reports.length
    this.disk.fail({ kind, error, path: 'tables', nth: this.random.between(1, 6), times: this.random.pick([1, 3]) })
    this.jobs.runNext(this.random)
    for (let iterations = 0; iterations < 4; iterations++) {
      this.fixture.iterate()
      this.disk.drain(this.random)
      while (this.catalog.step());
      this.fixture.deliverResponses()
    }
    this.disk.heal()
    this.tally.faultsInJobs++
    // A table that could not be read twice counts as damaged.
    for (const { code } of this.fixture.reports.splice(before))
      assert.match(code, /^(DISK_FAILED|DISK_FULL|TABLE_CORRUPT)$/)
    this.collect()
  }

  /** Ends the process while a job changes the disk. */
  crashInJob(): void {
    if (this.jobs.waitingCount === 0) return
    this.disk.crashAtChange(this.random.between(1, 12))
    try {
      this.jobs.runNext(this.random)
      this.disk.crashAtChange(Number.MAX_SAFE_INTEGER)
      return
    } catch (error) {
      if (!(error instanceof SimCrash)) throw error
    }
    this.tally.crashesInJobs++
    this.crash(this.random.pick(['power', 'process']))
  }

  /**
   * Reports the disk as full, or as having space again. While it is full, growth is refused and
   * compactions look into memory.
   */
  changeDisk(): void {
    const isFull = !this.isDiskFull
    this.isDiskFull = isFull
    if (isFull) this.tally.fullDisks++
    for (const { control } of this.fixture.memories) {
      const words = new Int32Array(control)
      Atomics.store(words, ControlWord.diskFreeKiB, 1 << 20)
      Atomics.store(words, ControlWord.diskFull, isFull ? 1 : 0)
      Atomics.add(words, ControlWord.diskVersion, 1)
    }
  }

  crash(kind: 'power' | 'process'): void {
    this.countRecycled()
    if (kind === 'power') this.disk.crash(this.random)
    else this.disk.kill(this.random)
    // A kill may interrupt a commit, too.
    this.catalog.crash(this.random)
    if (kind === 'power') this.tally.powerCuts++
    else this.tally.kills++
    if (this.options.durabilities.some((durability) => durability !== 'sync')) this.actor++
    this.fixture = this.start()
    this.verify(kind)
  }

  /** Checks that every key has an allowed state, and continues from that state. */
  verify(after: 'exact' | 'power' | 'process'): void {
    for (const { name, model } of this.keys) {
      const startMs = this.clock.epochMs()
      const seen = this.readNow(name, model.bucket)
        .values.map(({ value }) => textOf(value))
        .sort()
      const allowed = after === 'power' ? [...model.states] : [model.present]
      if (model.pending !== undefined) allowed.push(model.pending.next)
      model.pending = undefined
      // Time may have passed while the read waited for a block.
      const momentsMs = [startMs, this.clock.epochMs()]
      const matching = allowed.findLast((state) => momentsMs.some((ms) => equal(textsOf(live(state, ms)), seen)))
      assert.ok(
        matching !== undefined,
        `After ${after}, ${textOf(name)} holds [${seen}], which is none of ${JSON.stringify(allowed.map((state) => textsOf(live(state, startMs))))}`,
      )
      model.states = [matching]
      // Dots that a crash took back may be reused. Old contexts and etags then belong to another
      // history.
      model.context = undefined
      model.etag = undefined
    }
  }

  run(): void {
    const { random } = this
    // Memory must fill up before data goes to tables.
    const endsPerThousand = this.options.exceedsMemory === true ? 2 : 8
    for (let step = 0; step < this.options.steps; step++) {
      const draw = random.below(1000)
      if (this.jobs.waitingCount > 0 && random.chance(1, 30)) this.crashInJob()
      if (this.jobs.waitingCount > 0 && random.chance(1, 15)) this.faultInJob()
      if (this.options.exceedsMemory === true && random.chance(1, this.isDiskFull ? 60 : 400)) this.changeDisk()
      if (draw < 540) this.write()
      else if (draw < 720) this.read()
      else if (draw < 800) this.precondition()
      else if (draw < 900) this.iterate(false)
      else if (draw < 960) this.tick(random.pick([1, 20, 100, 500, 30_000]))
      else if (draw < 970) this.list(random.pick([bucketOf(), strongBucket]))
      else if (draw < 970 + endsPerThousand) this.stop()
      else if (draw < 970 + 2 * endsPerThousand) this.crash('process')
      else if (draw < 970 + 3 * endsPerThousand) this.crash('power')
      else this.settle()
      this.collect()
      assert.deepEqual(
        [...this.fixture.failures, ...this.fixture.reports].map(({ message }) => message),
        [],
      )
    }
    this.stop()
  }
}

function equal(a: readonly string[], b: readonly string[]): boolean {
  return a.length === b.length && a.every((text, index) => text === b[index])
}

function runModel(name: string, runs: number, steps: number, options: Omit<RunOptions, 'seed' | 'steps'>): void {
  test(`Shard and store: ${name}`, (t) => {
    const sum: Record<string, number> = {}
    fc.assert(
      fc.property(
        fc.integer(),
        fc.integer({ min: options.exceedsMemory === true ? steps / 2 : 1, max: steps }),
        (seed, drawn) => {
          const run = new ModelRun({ seed, steps: drawn, ...options })
          try {
            run.run()
          } catch (error) {
            if (error instanceof SimCrash) throw new Error('The disk was used after it had crashed', { cause: error })
            throw error
          }
          for (const [key, count] of Object.entries(run.tally)) sum[key] = (sum[key] ?? 0) + count
        },
      ),
      // Runs beyond memory are long. Shrinking them would take minutes, and the seed is enough.
      { numRuns: Math.ceil(runs * scale), ...(options.exceedsMemory ? { endOnFailure: true } : {}) },
    )
    t.diagnostic(JSON.stringify(sum))
    for (const [key, count] of Object.entries(sum)) {
      const isOfTables = [
        'flushes',
        'compactions',
        'loads',
        'compactionsAtOnce',
        'crashesInJobs',
        'faultsInJobs',
        'fullDisks',
      ].includes(key)
      if (isOfTables && options.exceedsMemory !== true) assert.equal(count, 0, `No ${key}`)
      else if (key === 'deals') assert.equal(count > 0, options.changesShards === true, `${count} deals`)
      else if (key !== 'refused') assert.ok(count > 0, `Some ${key}`)
    }
  })
}

const common = { preallocate: true, completions: 'immediate', shards: 1, keys: 40 } as const

runModel('synced writes equal the model through stops, kills and power cuts', 20, 1500, {
  ...common,
  durabilities: ['sync'],
})
runModel('writes of all durabilities lose no more than they may (slow)', 20, 1500, {
  ...common,
  durabilities: ['sync', 'interval', 'os'],
})
runModel('writes below sync alone lose no more than they may (slow)', 10, 1500, {
  ...common,
  preallocate: false,
  durabilities: ['os'],
})
runModel('syncs that end later change nothing (slow)', 20, 1500, {
  ...common,
  completions: 'queued',
  durabilities: ['sync', 'os'],
})
const beyondMemory = { ...common, exceedsMemory: true, keys: 400, valueBytes: 400 } as const

runModel('data beyond memory, synced, equals the model (slow)', 6, 6000, { ...beyondMemory, durabilities: ['sync'] })
runModel('data beyond memory, of all durabilities, loses no more than it may (slow)', 6, 6000, {
  ...beyondMemory,
  durabilities: ['sync', 'interval', 'os'],
})
runModel('data beyond memory, with a slow disk and catalog (slow)', 6, 6000, {
  ...beyondMemory,
  completions: 'queued',
  durabilities: ['sync', 'os'],
})
runModel('data beyond memory in two shards (slow)', 4, 8000, {
  ...beyondMemory,
  shards: 2,
  keys: 800,
  durabilities: ['sync', 'os'],
})
runModel('data beyond memory, dealt to one to three shards at starts, loses no more than it may (slow)', 4, 8000, {
  ...beyondMemory,
  shards: 3,
  keys: 800,
  changesShards: true,
  durabilities: ['sync', 'os'],
})
runModel('two shards equal the model (slow)', 10, 1500, {
  ...common,
  shards: 2,
  durabilities: ['sync', 'os'],
})
