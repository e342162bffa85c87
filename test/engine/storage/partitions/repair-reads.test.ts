/** What a shard reads from its tables to build hash trees and to list leaves, and when it does. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ByteWriter } from '../../../../src/base/bytes.ts'
import type { SunwiseError } from '../../../../src/base/errors.ts'
import { SeededRandom } from '../../../../src/base/seeded-random.ts'
import { RepairLimits } from '../../../../src/config.ts'
import { CompareVerb } from '../../../../src/engine/shard/command.ts'
import { listLeaves } from '../../../../src/engine/shard/leaf-keys.ts'
import { encodeSet } from '../../../../src/engine/storage/portable-record.ts'
import { hasLeafIndex, LeafIndex } from '../../../../src/engine/storage/tables/format/leaf-index.ts'
import { partitionOfKey } from '../../../../src/model/slots.ts'
import { emptyVersionSet, type Version } from '../../../../src/model/versions/version-set.ts'
import { SimCatalog } from '../../../sim/sim-catalog.ts'
import { SimClock } from '../../../sim/sim-clock.ts'
import { SimDisk } from '../../../sim/sim-disk.ts'
import { SimJobs } from '../../../sim/sim-jobs.ts'
import { toBytes } from '../../../support/bytes.ts'
import { writeEntry } from '../../../support/engine/request-frames.ts'
import { bucketOf, ShardFixture, send, strongBucket } from '../../../support/engine/shard-fixture.ts'
import { crc32, hashSeed, tableJobs } from '../../../support/engine/sim-store.ts'
import { decodeListing, keysFromScratch, treeFromScratch } from './partition-scan.ts'

const partition = partitionOfKey(toBytes('{tag}'))
const keyOf = (index: number, bytes = 0): Uint8Array => toBytes(`{tag}${String(index).padStart(10, '0')}`.padEnd(bytes))
const range = (length: number, step = 1): number[] => Array.from({ length }, (_, index) => index * step)
/** The actor of another node, which has written the keys of transfers. */
const peer = { lowOf: () => 77, highOf: () => 5 }

type Outcome<Value> = { readonly error: SunwiseError | undefined; readonly value: Value; readonly bytesRead: number }

class Run {
  readonly random = new SeededRandom('repair reads')
  readonly clock = new SimClock()
  readonly disk = new SimDisk()
  readonly catalog = new SimCatalog()
  readonly retiredBuckets = new Set<number>()
  readonly #budgetBytes: number
  jobs!: SimJobs
  fixture!: ShardFixture
  /** What the shard has read from the files of tables without blocking, as counted by the disk. */
  readonly disks = { reads: 0, bytes: 0 }
  #starts = 0

  constructor({ isTracked = true, budgetBytes = 1 << 18 } = {}) {
    this.#budgetBytes = budgetBytes
    const openNow = this.disk.openNow.bind(this.disk)
    this.disk.openNow = (path) => {
      const file = openNow(path)
      const read = file.read.bind(file)
      file.read = (buffer, start, end, at, done) => {
        this.disks.reads++
        this.disks.bytes += end - start
        read(buffer, start, end, at, done)
      }
      return file
    }
    this.start()
    if (isTracked) this.track(partition)
  }

  get store() {
    return this.fixture.store
  }

  get trees() {
    return this.store.partitions.trees
  }

  start(): void {
    const { disk, clock, catalog, retiredBuckets } = this
    this.jobs = new SimJobs(disk, tableJobs)
    const tables = { catalog, jobs: this.jobs, random: this.random.fork(`${++this.#starts}`) }
    const memory = { segmentBytes: this.#budgetBytes / 8, segments: 24, budgetBytes: this.#budgetBytes }
    this.fixture = new ShardFixture({ disk, clock, tables, retiredBuckets, unsyncedRecorded: true, ...memory }).open()
  }

  track(...partitions: number[]): void {
    this.fixture.wait((done) => this.fixture.replica.track(partitions, false, 1000, (error) => done(error, true)))
  }

  /** Runs ticks and jobs until `isDone`. */
  until(isDone: () => boolean): void {
    for (let round = 0; !isDone(); round++) {
      assert.ok(round < 5000, 'The work ends')
      this.clock.advance(20)
      this.fixture.tick()
      this.jobs.runNext(this.random)
    }
  }

  write(key: Uint8Array, valueBytes: number): void {
    const entry = writeEntry(key, this.clock.epochMs(), { operand: new Uint8Array(valueBytes) }, { durability: 'os' })
    const result = send((done) => this.fixture.submit(entry, done, 60_000))
    this.until(() => result.calls > 0)
    assert.ifError(result.error)
  }

  command(verb: number, words: readonly number[] = [], bytes: Uint8Array = new Uint8Array(0)): Uint8Array {
    const payload = new ByteWriter()
    for (const word of words) payload.u32(word)
    payload.raw(bytes)
    const result = send<Uint8Array>((done) => this.fixture.replica.compare(verb, partition, payload.written, 1e9, done))
    this.until(() => result.calls > 0)
    assert.ifError(result.error)
    return result.response!
  }

  /** Stores keys as one table, like a transfer. Key `index` has the dot `index + 1` of the peer. */
  ingest(indices: readonly number[], keyBytes: number, versionOf: (index: number) => Partial<Version>): void {
    const chunk = new ByteWriter()
    const plain = { tombstone: false, expiresAtMs: 0, stamp: undefined, isBlind: false, contentType: 'text/plain' }
    for (const index of indices) {
      const dot = { actor: 0, counter: index + 1 }
      const versions = [{ ...dot, ...plain, value: new Uint8Array(0), ...versionOf(index) }]
      const [key, set] = [keyOf(index, keyBytes), encodeSet({ ...emptyVersionSet, versions, vector: [dot] }, peer)]
      chunk.u16(key.length)
      chunk.u32(set.length)
      chunk.raw(key)
      chunk.raw(set)
    }
    this.command(CompareVerb.addChunk, [7, 0, 1, crc32(chunk.written, 0, chunk.length)], chunk.written)
    this.command(CompareVerb.ingest, [7])
    this.command(CompareVerb.discard, [7])
    const { tables } = this.store
    // Many keys begin a growing table, which gets its leaf index with the seal.
    this.until(() => {
      const growing = tables.snapshot.stats.find(({ isGrowing }) => isGrowing)
      if (growing !== undefined) tables.growing.needsLeafIndex(growing.tableId)
      return growing === undefined
    })
  }

  makeStable(counter: number, horizonMs: number): void {
    const actor = this.store.actors.indexOf(peer.lowOf(), peer.highOf())
    this.trees.joinStable(partition, { vector: [{ actor, counter }], horizonMs })
  }

  /** Runs only the shard's iterations, so that the tables stay as they are. */
  #wait<Value>(start: (done: (outcome: Outcome<Value>) => void) => void): Outcome<Value> {
    const outcomes: Outcome<Value>[] = []
    const before = this.disks.bytes
    start((outcome) => outcomes.push(outcome))
    for (let round = 0; outcomes.length === 0; round++) {
      assert.ok(round < 5000, 'The reads end')
      this.fixture.iterate()
    }
    assert.equal(outcomes[0]!.bytesRead, this.disks.bytes - before, 'The bytes are reported as the disk counts them')
    return outcomes[0]!
  }

  step(of = partition): Outcome<undefined> {
    return this.#wait((done) =>
      this.trees.build(of, (error, bytesRead) => done({ error, value: undefined, bytesRead })),
    )
  }

  /** Completes the tree, and checks it. Returns the bytes that each step has read. */
  build(): number[] {
    const steps: number[] = []
    while (this.trees.treeOf(partition) === undefined) {
      const { error, bytesRead } = this.step()
      assert.ifError(error)
      assert.ok(steps.push(bytesRead) < 100, 'The build ends')
    }
    assert.ok(this.trees.treeOf(partition)!.equals(treeFromScratch(this.store, hashSeed, partition)))
    return steps
  }

  tryList(leaves: readonly number[]): Outcome<Uint8Array> {
    return this.#wait((done) =>
      listLeaves(this.store, partition, leaves, (error, value, bytesRead) => done({ error, value, bytesRead })),
    )
  }

  /** Lists leaves, and checks the keys. */
  list(leaves: readonly number[]): { covered: number; keys: number; responseBytes: number; bytesRead: number } {
    const { error, value, bytesRead } = this.tryList(leaves)
    assert.ifError(error)
    const { covered, lines } = decodeListing(value)
    const stored = keysFromScratch(this.store, partition, leaves.slice(0, covered))
    assert.deepEqual(lines, stored.map(({ line }) => line).sort())
    return { covered, keys: lines.length, responseBytes: value.length, bytesRead }
  }
}

const sum = (numbers: readonly number[]): number => numbers.reduce((a, b) => a + b, 0)

/** Returns a run with one table, whose leaf index takes several steps. */
function withLongKeys(count = 2000): Run {
  const run = new Run()
  run.ingest(range(count), 400, () => ({}))
  return run
}

test('Builds and listings: with values of 1 KB, a build reads less than 4 % of the tables (slow)', () => {
  const run = new Run()
  const value = new Uint8Array(1000)
  for (const first of range(3))
    run.ingest(
      range(1000, 3).map((index) => first + index),
      0,
      () => ({ value }),
    )
  const steps = run.build()
  assert.equal(steps.length, 1)
  assert.ok(sum(steps) < 0.04 * run.store.tables.fileBytes, `${sum(steps)} bytes`)
  assert.equal(run.step().bytesRead, 0)
})

test('Builds and listings: with values of 20 bytes, a leaf takes one small read per table (slow)', () => {
  const run = new Run()
  const value = new Uint8Array(20)
  for (const first of range(3))
    run.ingest(
      range(5000, 3).map((index) => first + index),
      0,
      () => ({ value }),
    )
  const before = run.disks.reads
  const { keys, bytesRead } = run.list([1234])
  assert.ok(keys > 0 && bytesRead < 3 * 10_000, `${keys} keys, ${bytesRead} bytes`)
  assert.equal(run.disks.reads - before, 3)
})

test('Builds and listings: a build reads in bounded steps, nothing between them, and each byte once', () => {
  const run = withLongKeys()
  const steps = [run.step().bytesRead]
  for (const index of range(20, 100)) run.write(keyOf(index, 400), 10)
  const before = run.disks.bytes
  const endMs = run.clock.monotonicMs() + 2000
  run.until(() => run.clock.monotonicMs() > endMs)
  assert.equal(run.disks.bytes, before)
  // Two callers share the build.
  for (const _ of range(2)) run.trees.build(partition, (_error, bytesRead) => steps.push(bytesRead))
  run.until(() => steps.length === 3)
  steps.push(...run.build())
  assert.ok(steps.length > 3 && steps.every((bytes) => bytes <= RepairLimits.repairStepBytes), `${steps}`)
  assert.ok(sum(steps) < 1.01 * 2000 * (16 + 400), `${steps}`)
})

test('Builds and listings: a listing of too many leaves covers the first of them (slow)', () => {
  const run = withLongKeys(5000)
  for (const leaves of [range(4096), range(1024, 4)]) {
    const { covered, responseBytes, bytesRead } = run.list(leaves)
    assert.ok(covered > leaves.length / 4 && covered < leaves.length, `${covered} leaves`)
    assert.ok(responseBytes <= (1 << 20) + 2 && bytesRead <= 4 * RepairLimits.repairStepBytes, `${bytesRead} bytes`)
  }
  for (const leaves of [[], [5, 4], [4, 4]]) assert.equal(run.tryList(leaves).error?.code, 'UNPROCESSABLE')
})

test('Builds and listings: a flush in the middle of a step loses no key', () => {
  const run = new Run()
  run.ingest(range(3000), 0, () => ({}))
  for (const index of range(30, 100)) run.write(keyOf(index), 1000)
  run.trees.build(partition, assert.ifError)
  const before = run.disks.reads
  while (run.disks.reads === before) run.fixture.iterate()
  assert.equal(run.trees.treeOf(partition), undefined)
  // The step pauses until a table has all these keys, and memory has none.
  run.store.passes.isReading = true
  for (let index = 0; run.store.index.entriesOf(partition) > 0; index++) run.write(toBytes(`{other}${index}`), 2000)
  run.store.passes.isReading = false
  run.until(() => !run.trees.isBuilding(partition))
  assert.deepEqual(run.build(), [])
})

test('Builds and listings: purge conditions name the right actors if table and shard number them differently', (t) => {
  const run = new Run()
  // While the job runs, another actor takes the index that the job gives to the peer.
  const start = run.jobs.run.bind(run.jobs)
  t.mock.method(run.jobs, 'run', (...job: Parameters<typeof start>) => {
    start(...job)
    run.store.actors.indexOf(9, 9)
  })
  run.ingest(range(200), 0, (index) => ({ tombstone: index < 10 }))
  assert.equal(run.store.tables.compactions, 0)
  run.makeStable(5, 0)
  run.build()
  run.makeStable(10, 0)
  assert.deepEqual(run.build(), [])
})

test('Builds and listings: a damaged leaf block fails them, and leads to a salvage and a resync', () => {
  const run = withLongKeys(200)
  const { tables, partitions } = run.store
  const [tableId, meta] = tables.reads.metas().next().value!
  const index = new LeafIndex(meta, partition)
  // This byte is in the first key of the block.
  run.disk.flipBit(`tables/${tableId}.sst`, index.offsetOf(index.blockOf(0)) + 100, 0)
  assert.equal(run.tryList([0]).error?.code, 'TABLE_CORRUPT')
  assert.equal(run.step().error?.code, 'TABLE_CORRUPT')
  run.until(() => partitions.resyncGeneration(partition) > 0)
  assert.equal(run.tryList([4000]).error?.code, 'TABLE_CORRUPT', 'Known damage fails all leaves')
  partitions.salvage(partition)
  run.until(() => tables.health.damagedTables === 0)
  assert.equal(run.list(range(4096)).keys, 200)
  run.build()
})

test('Builds and listings: tables get a leaf index when their store joins a cluster, and are not listed before (slow)', () => {
  const run = new Run({ isTracked: false })
  const indexed = (): boolean[] => [...run.store.tables.reads.metas()].map(([, meta]) => hasLeafIndex(meta))
  for (const index of range(300)) run.write(keyOf(index), 2000)
  assert.ok(indexed().length > 0 && !indexed().includes(true))
  run.track(partition)
  assert.equal(run.tryList(range(4096)).error?.code, 'NOT_READY')
  assert.equal(run.step().error?.code, 'NOT_READY')
  run.until(() => !indexed().includes(false))
  assert.equal(run.list(range(4096)).keys, 300)
  run.build()
})

test('Builds and listings: deleting a bucket drops only the trees that have its keys', () => {
  const run = withLongKeys(10)
  const other = partitionOfKey(toBytes('{other}'))
  run.track(other)
  run.build()
  run.step(other)
  const doomed = bucketOf({ id: strongBucket.id })
  assert.ifError(run.fixture.put(toBytes('{other}'), toBytes('value'), {}, doomed).error)
  run.retiredBuckets.add(doomed.id)
  run.store.reclaimRetired()
  assert.equal(run.trees.treeOf(other), undefined)
  assert.deepEqual(run.build(), [])
  run.step(other)
  assert.equal(run.trees.treeOf(other)!.bytes, 0)
})

test('Builds and listings: ingests drop the tree, and nothing is read until it is requested', () => {
  const run = withLongKeys(10)
  run.build()
  const before = run.disks.bytes
  for (const index of [20, 21, 22]) run.ingest([index], 0, () => ({}))
  assert.equal(run.disks.bytes, before)
  assert.equal(run.build().length, 1)
})

test('Builds and listings: a build holds attestations back until it ends or is abandoned', () => {
  const run = withLongKeys()
  const attests = (): boolean => run.command(CompareVerb.attest).length > 0
  run.step()
  assert.equal(attests(), false)
  run.clock.advance(61_000)
  assert.equal(attests(), true)
  run.step()
  assert.equal(attests(), false)
  run.build()
  assert.equal(attests(), true)
})

for (const kind of ['values expire', 'tombstones become stable']) {
  test(`Builds and listings: when more ${kind} than the purge list holds, rebuilds read a bounded amount for each (slow)`, () => {
    const count = 30_000
    const run = new Run({ budgetBytes: 2 << 20 })
    const isExpiry = kind === 'values expire'
    run.ingest(range(count), 0, (index) =>
      isExpiry ? { expiresAtMs: 1 + ((index * 7919) % count) } : { tombstone: true },
    )
    const builds: number[] = []
    for (let due = 0; due <= count; due += 100) {
      run.makeStable(isExpiry ? count : Math.max(1, due), due + 1)
      if (run.trees.treeOf(partition) === undefined || due % 5000 === 0) builds.push(sum(run.build()))
    }
    assert.equal(run.trees.treeOf(partition)!.low(0), 0)
    const rebuilds = builds.filter((bytes) => bytes > 0).length
    assert.ok(rebuilds > 1 && sum(builds) < 500 * count, `${rebuilds} builds, ${sum(builds) / count} bytes per key`)
  })
}
