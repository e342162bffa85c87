/**
 * Compactions whose result would exceed the maximum table size. All keys are in one partition, and
 * the limit is small. Disk and jobs are simulated.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SunwiseError } from '../../../../src/base/errors.ts'
import { SeededRandom } from '../../../../src/base/seeded-random.ts'
import type { CompactionInput } from '../../../../src/engine/storage/tables/compaction/compaction.ts'
import { SimCatalog } from '../../../sim/sim-catalog.ts'
import { SimClock } from '../../../sim/sim-clock.ts'
import { SimDisk } from '../../../sim/sim-disk.ts'
import { SimJobs } from '../../../sim/sim-jobs.ts'
import { textOf, toBytes } from '../../../support/bytes.ts'
import { ShardFixture } from '../../../support/engine/shard-fixture.ts'
import { tableJobs } from '../../../support/engine/sim-store.ts'

const dayMs = 24 * 3_600_000

class LimitRun {
  readonly clock = new SimClock()
  readonly random = new SeededRandom('table limit')
  readonly disk = new SimDisk()
  readonly values = new Map<string, string>()
  /** Inputs of the compactions that exceeded the limit, in order of their attempts. */
  readonly refused: string[] = []
  /** Between the output sizes of four and six flushes. */
  tableBytesMax = 140_000
  readonly jobs = new SimJobs(this.disk, {
    ...tableJobs,
    compact: (input: CompactionInput, world) => {
      try {
        return tableJobs.compact({ ...input, tableBytesMax: this.tableBytesMax }, world)
      } catch (error) {
        assert.ok(error instanceof SunwiseError && error.code === 'TABLE_TOO_LARGE', String(error))
        this.refused.push(input.runs.map(({ path }) => path).join(' '))
        throw error
      }
    },
  })
  readonly fixture = new ShardFixture({
    disk: this.disk,
    clock: this.clock,
    segmentBytes: 16_384,
    segments: 24,
    budgetBytes: 8 * 16_384,
    tables: { catalog: new SimCatalog(), jobs: this.jobs, random: this.random.fork('tables') },
  }).open()

  get tables() {
    return this.fixture.store.tables
  }

  /** Writes keys of one partition until `times` more flushes have completed. */
  flush(times: number): void {
    for (const { flushes } = this.tables; this.tables.flushes < flushes + times; ) {
      const name = `{one}key ${this.values.size}`
      const value = `${name} ${'v'.repeat(this.random.between(200, 600))}`
      const { error } = this.fixture.put(toBytes(name), toBytes(value), { durability: 'os' })
      if (error === undefined) this.values.set(name, value)
      else assert.match(error.code, /^(STORE_FULL|OVERLOADED)$/)
      this.pass(20)
    }
  }

  pass(ms: number): void {
    this.clock.advance(ms)
    this.fixture.tick()
    this.jobs.runNext(this.random)
  }

  /** Advances the clock until no compactions are left. */
  rest(): void {
    for (let step = 0; step < 600; step++) this.pass(1_000)
  }

  check(): void {
    for (const [name, value] of this.values) {
      assert.equal(textOf(this.fixture.get(toBytes(name)).values[0]!.value), value, name)
    }
    const files = this.disk.paths().filter((path) => path.endsWith('.sst'))
    assert.equal(files.length, this.tables.tableCount, 'The outputs of the refused compaction are deleted')
  }
}

test('Tables: a compaction over the table size limit is reported once and retried a day later (slow)', () => {
  const run = new LimitRun()
  run.flush(6)
  run.rest()
  assert.ok(run.refused.length >= 1, 'The limit was reached')
  assert.equal(new Set(run.refused).size, run.refused.length, 'No compaction was tried twice')
  assert.equal(run.tables.schedule.overLimit, run.refused.length)
  const reports = run.fixture.reports.splice(0)
  assert.deepEqual(
    reports.map(({ code }) => code),
    run.refused.map(() => 'TABLE_TOO_LARGE'),
  )
  run.check()

  const { compactions } = run.tables
  run.flush(6)
  run.rest()
  assert.ok(run.tables.compactions > compactions, 'Newer tables are still compacted')
  assert.equal(new Set(run.refused).size, run.refused.length)
  run.check()

  // After a day, expired values may have made the result smaller.
  const before = run.refused.length
  run.clock.advance(dayMs)
  run.rest()
  assert.ok(run.refused.length > before, 'The compaction is retried')
  assert.ok(run.refused.length <= 2 * before, 'Once')
  run.clock.advance(dayMs)
  run.tableBytesMax = 10_000_000
  run.rest()
  assert.equal(run.tables.schedule.overLimit, 0)
  assert.equal(run.tables.runs, 1)
  run.check()
})

test('Tables: the wait after a failed compaction begins when it fails, however long it ran (slow)', (t) => {
  const run = new LimitRun()
  const begin = t.mock.method(run.tables.schedule, 'begin')
  const failed = t.mock.method(run.tables.schedule, 'failed')
  const runNext = run.jobs.runNext.bind(run.jobs)
  let endedMs = 0
  run.jobs.runNext = (random) => {
    // Each compaction takes at least one tick.
    for (let begun = -1; begun !== begin.mock.callCount(); run.fixture.tick()) {
      begun = begin.mock.callCount()
      run.clock.advance(100)
    }
    if (run.refused.length === 0) endedMs = run.clock.monotonicMs()
    return runNext(random)
  }
  run.flush(6)
  run.rest()
  assert.equal(failed.mock.calls[0]!.arguments[2], endedMs)
})
