/**
 * The memory limit for filters and indexes of tables: refused writes, the advised memory size, and
 * the space that caches leave.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { SunwiseError } from '../../../../src/base/errors.ts'
import { SeededRandom } from '../../../../src/base/seeded-random.ts'
import {
  indexBytesMax,
  indexBytesOf,
  liveIndex,
  memoryMiBFor,
} from '../../../../src/engine/storage/tables/table-memory.ts'
import { SimCatalog } from '../../../sim/sim-catalog.ts'
import { SimClock } from '../../../sim/sim-clock.ts'
import { SimDisk } from '../../../sim/sim-disk.ts'
import { SimJobs } from '../../../sim/sim-jobs.ts'
import { textOf, toBytes } from '../../../support/bytes.ts'
import { ShardFixture } from '../../../support/engine/shard-fixture.ts'
import { tableJobs } from '../../../support/engine/sim-store.ts'
import { defaultStats } from './default-stats.ts'

class MemoryRun {
  readonly clock = new SimClock()
  readonly random = new SeededRandom('table memory')
  readonly disk = new SimDisk()
  readonly catalog = new SimCatalog()
  readonly values = new Map<string, string>()
  readonly segmentBytes: number
  readonly #budgetBytes: number
  jobs!: SimJobs
  fixture!: ShardFixture

  constructor({ segments, segmentBytes }: { segments: number; segmentBytes: number }, indexBytesMax?: number) {
    this.segmentBytes = segmentBytes
    this.#budgetBytes = segments * segmentBytes
    this.start({ indexBytesMax })
  }

  start(options: { budgetBytes?: number; indexBytesMax?: number | undefined }): void {
    const { budgetBytes = this.#budgetBytes, indexBytesMax } = options
    const { disk, clock, catalog, segmentBytes } = this
    this.jobs = new SimJobs(disk, tableJobs)
    this.fixture = new ShardFixture({
      disk,
      clock,
      segmentBytes,
      segments: Math.ceil((1.5 * this.#budgetBytes) / segmentBytes),
      budgetBytes,
      indexBytesMax,
      durability: 'os',
      unsyncedRecorded: true,
      tables: { catalog, jobs: this.jobs, random: this.random.fork('tables') },
    }).open()
  }

  get store() {
    return this.fixture.store
  }

  get tables() {
    return this.store.tables
  }

  pass(ms: number): void {
    this.clock.advance(ms)
    this.fixture.tick()
    this.jobs.runNext(this.random)
  }

  /** Advances the clock until no compactions are left. */
  rest(): void {
    for (let step = 0; step < 200; step++) this.pass(1_000)
  }

  /** Writes a value, retrying on OVERLOADED. Returns any other error. */
  put(name: string, value: string): SunwiseError | undefined {
    for (let attempt = 0; ; attempt++) {
      const { error } = this.fixture.put(toBytes(name), toBytes(value))
      this.pass(20)
      if (error === undefined) this.values.set(name, value)
      if (error?.code !== 'OVERLOADED') return error
      assert.ok(attempt < 500, 'An overloaded store recovers')
    }
  }

  /** Writes new keys until one is refused. Returns the error. */
  fill(name: (index: number) => string): SunwiseError {
    for (let index = 0; ; index++) {
      assert.ok(index < 20_000, 'Memory ends')
      const error = this.put(name(index), `${index} ${'v'.repeat(300)}`)
      if (error !== undefined) return error
    }
  }

  check(): void {
    for (const [name, value] of this.values) {
      assert.equal(textOf(this.fixture.get(toBytes(name)).values[0]!.value), value, name)
    }
  }
}

test('Store: writes fail with STORE_FULL when index memory is used up, until keys are deleted (slow)', () => {
  const run = new MemoryRun({ segments: 8, segmentBytes: 16_384 }, 4_000)
  const error = run.fill((index) => `{one}first ${index}`)
  assert.equal(error.code, 'STORE_FULL')
  assert.equal(error.retryable, false)
  assert.equal(error.outcome, 'none')
  assert.match(error.message, /: delete data, or start with --memory \d+mb$/)
  assert.ok(run.tables.flushes > 3)
  // Compactions replace many small filters with one. After them, waiting frees no more memory.
  run.rest()
  for (let round = 0; run.put(`{one}another ${round}`, 'v') === undefined; round++) {
    assert.ok(round < 10, 'The store stays full')
    run.fill((index) => `{one}more ${round} ${index}`)
    run.rest()
  }
  assert.equal(run.put('{one}one more', 'v')?.code, 'STORE_FULL')
  assert.equal(run.store.budget.writeRefusal, 'memory')
  const [report, ...others] = run.fixture.reports.splice(0)
  assert.match(report?.message ?? '', /table filters and indexes .* --memory \d+mb/)
  assert.ok(others.length < 10, 'Each episode is reported once')
  run.check()

  const names = [...run.values.keys()]
  for (const name of names.slice(0, names.length / 2)) {
    assert.equal(run.fixture.delete(toBytes(name)).error, undefined, 'A delete is always admitted')
    run.values.delete(name)
    run.pass(20)
  }
  assert.equal(run.store.budget.writeRefusal, undefined)
  assert.equal(run.fill((index) => `{one}second ${index}`).code, 'STORE_FULL')
  assert.ok(run.values.size > names.length * 0.7, `${run.values.size} keys after ${names.length}`)
  run.check()

  run.fixture.close()
  run.start({ indexBytesMax: 8_000 })
  assert.equal(run.put('{one}after', 'v'), undefined, 'With more memory, writes succeed again')
  run.check()
})

test('Store: table caches leave enough space for filters and indexes to double (slow)', () => {
  const run = new MemoryRun({ segments: 10, segmentBytes: 8192 })
  // A table with many partitions has a large index for few keys.
  const nameOf = (index: number): string => `{${index % 2}}key ${index}`
  for (let index = 0; index < 2_500; index++) assert.equal(run.put(nameOf(index), 'v'.repeat(60)), undefined)
  run.rest()
  run.fixture.close()
  for (let budgetBytes = 40_000; budgetBytes < 120_000; budgetBytes += 2_000) {
    run.start({ budgetBytes })
    for (let index = 0; index < 50; index++) run.fixture.get(toBytes(nameOf(index)))
    run.pass(600)
    const { bytesUsed } = run.tables
    const { cacheBytes } = run.tables.view
    const wanted = run.store.budget.bytesUsed + bytesUsed - cacheBytes
    if (cacheBytes > 0) assert.ok(wanted <= budgetBytes, `${wanted} bytes of ${budgetBytes}`)
    run.fixture.close()
  }
  assert.ok(run.tables.view.cacheBytes > 0, 'The caches grow when memory is free')
})

test('Store: after a start, the budget counts the retired segments that recovery has read, and the log reuses them', () => {
  const run = new MemoryRun({ segments: 16, segmentBytes: 8192 })
  const putMany = (count: number): void => {
    for (let index = 0; index < count; index++) assert.equal(run.put(`{one}${index}`, 'v'.repeat(1000)), undefined)
  }
  putMany(150)
  run.fixture.close()
  run.start({})
  const { log, arena, budget, options } = run.store
  const files = run.disk.listNow(options.directory).length
  assert.ok(files > log.segmentsUsed)
  run.pass(600)
  assert.equal(log.segmentsTouched, files)
  assert.ok(run.tables.view.metas.spareBytes <= (16 - files) * 8192 - run.tables.bytesUsed)
  putMany(150)
  const isTouched = (segment: number): boolean => {
    const start = arena.startOfSegment(segment)
    return arena.u8[arena.slabOfSegment(segment)]!.subarray(start, start + 8192).some((byte) => byte !== 0)
  }
  const touched = Array.from({ length: arena.segments }, (_, segment) => segment).filter(isTouched).length
  assert.ok(touched <= log.segmentsTouched && touched <= budget.segmentsAllowed())
})

test('Store: table caches leave space for the hash trees of all partitions once one is in use', () => {
  const run = new MemoryRun({ segments: 10, segmentBytes: 8192 })
  for (let index = 0; index < 1_500; index++) assert.equal(run.put(`{one}${index}`, 'v'.repeat(60)), undefined)
  run.rest()
  const hasCaches = (budgetMiB: number, hasTree: boolean): boolean => {
    run.fixture.close()
    run.start({ budgetBytes: budgetMiB * 2 ** 20 })
    if (hasTree) run.store.partitions.trees.build(0, () => {})
    for (let index = 0; index < 50; index++) run.fixture.get(toBytes(`{one}${index}`))
    run.pass(600)
    return run.tables.view.cacheBytes > 0
  }
  assert.deepEqual([hasCaches(30, false), hasCaches(30, true), hasCaches(50, true)], [true, false, true])
  assert.ok(hasCaches(44, true), 'The caches get a share even of a small rest')
})

test('memoryMiBFor() returns enough memory for the indexes of the tables to grow by 20%', () => {
  const memoryBytes = 256 * 2 ** 20
  const budgetBytes = 100 * 2 ** 20
  for (const indexBytes of [1, 37, 38, 60, 500].map((mebibytes) => mebibytes * 2 ** 20)) {
    const advised = memoryMiBFor(indexBytes, budgetBytes, memoryBytes) * 2 ** 20
    assert.ok(advised >= memoryBytes)
    const budget = (advised / memoryBytes) * budgetBytes
    assert.ok(indexBytes * 1.2 <= indexBytesMax(budget), `${indexBytes} in ${advised}`)
  }
})

test('liveIndex() excludes records that compactions will drop', () => {
  const stats = {
    ...defaultStats,
    tableId: '0'.repeat(16),
    firstPartition: 0,
    endPartition: 1,
    fileBytes: 10_064,
    records: 100,
    bandBytes: [9_000],
  }
  assert.equal(indexBytesOf(stats), 1_000)
  assert.equal(liveIndex([]).bytes, 0)
  assert.equal(liveIndex([stats, stats]).bytes, 2_000)
  assert.equal(liveIndex([{ ...stats, tombstones: 50 }]).bytes, 500)
  assert.equal(liveIndex([{ ...stats, tombstones: 50, retainedTombstones: 50 }]).bytes, 1_000)
  assert.equal(liveIndex([stats, { ...stats, deadBytes: 10_064 }]).bytes, 1_000)
  assert.equal(liveIndex([{ ...stats, tombstones: 100, deadBytes: 10_064 }]).bytes, 0)
})
