/**
 * Tests commands that wait for slow reads of tables. Later commands on the same key wait, too.
 * Commands on other keys overtake them.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SunwiseError } from '../../../src/base/errors.ts'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import type { LoadedBlock } from '../../../src/engine/storage/tables/reads/loaded-blocks.ts'
import type { Tables } from '../../../src/engine/storage/tables/tables.ts'
import type { DataOperation, DataOperationResult } from '../../../src/model/requests.ts'
import { SimCatalog } from '../../sim/sim-catalog.ts'
import { SimClock } from '../../sim/sim-clock.ts'
import { SimDisk } from '../../sim/sim-disk.ts'
import { SimJobs } from '../../sim/sim-jobs.ts'
import { textOf, toBytes } from '../../support/bytes.ts'
import { bucketOf, type Result, ShardFixture, send, strongBucket } from '../../support/engine/shard-fixture.ts'
import { tableJobs } from '../../support/engine/sim-store.ts'
import { scale } from '../../tier.ts'

const segmentBytes = 16384

/** Keys that end with an odd digit are in the strong bucket. */
const isStrong = (key: string): boolean => /[13579]$/.test(key)

/** Checks the buffers of blocks that were read asynchronously: searches must get the bytes that were read. */
class BlockWatch {
  readonly buffers = new Set<ArrayBufferLike>()
  readonly #asRead = new WeakMap<LoadedBlock, Uint8Array>()
  loads = 0
  /** Searches that were given several blocks. */
  several = 0

  constructor(tables: Tables) {
    const { finder } = tables
    const load = finder.load.bind(finder)
    finder.load = (done) =>
      load((loaded) => {
        this.loads++
        this.buffers.add(loaded.u8.buffer)
        this.#asRead.set(loaded, loaded.u8.slice())
        done(loaded)
      })
    const seek = finder.seek.bind(finder)
    finder.seek = (partition, bucketId, key, keyStart, keyBytes, loaded = []) => {
      if (loaded.length > 1) this.several++
      for (const block of loaded) {
        assert.ok(Buffer.compare(block.u8, this.#asRead.get(block)!) === 0, 'A block was released while in use')
      }
      return seek(partition, bucketId, key, keyStart, keyBytes, loaded)
    }
  }
}

class Run {
  readonly random: SeededRandom
  readonly disk: SimDisk
  readonly fixture: ShardFixture
  readonly jobs: SimJobs
  /** Expected values by key. */
  readonly model = new Map<string, string>()
  readonly busy = new Map<string, { result: Result<readonly DataOperationResult[]>; operations: DataOperation[] }>()
  /** Percentage of reads that are slow. */
  slowPercent = 50
  /** One in `jobsEvery` steps runs a job. With a higher number, memory runs short. */
  jobsEvery = 4
  mayCompact = true
  writes = 0
  verified = 0
  refused = 0

  constructor(seed: number) {
    this.random = new SeededRandom(seed)
    this.disk = new SimDisk({ random: this.random.fork('disk'), completions: 'queued' })
    const catalog = new SimCatalog({ random: this.random.fork('catalog'), completions: 'immediate' })
    this.jobs = new SimJobs(this.disk, {
      ...tableJobs,
      compact: (input: never, world) => {
        if (!this.mayCompact) throw new SunwiseError('CLOSED', 'No compactions in this run')
        return tableJobs.compact(input, world)
      },
    })
    const readPolicy = { mayWait: () => !this.random.chance(this.slowPercent, 100), begin: () => 0, end: () => false }
    this.fixture = new ShardFixture({
      disk: this.disk,
      clock: new SimClock(),
      preallocate: true,
      segmentBytes,
      segments: 24,
      budgetBytes: 8 * segmentBytes,
      tables: { catalog, jobs: this.jobs, random: this.random.fork('tables'), readPolicy },
    }).open(() => this.disk.drain(this.random))
  }

  step(): void {
    this.fixture.iterate()
    if (this.random.chance(1, this.jobsEvery)) this.jobs.runNext(this.random)
    for (let left = this.random.below(4); left > 0 && this.disk.step(this.random); left--);
    this.fixture.deliverResponses()
    if (this.random.chance(1, 10)) {
      this.fixture.options.clock.advance(20)
      this.fixture.tick()
    }
    for (const [key, { result, operations }] of this.busy) {
      if (result.calls === 0) continue
      this.busy.delete(key)
      assert.equal(result.error, undefined)
      this.verify(key, operations, result.response!)
    }
  }

  verify(key: string, operations: readonly DataOperation[], results: readonly DataOperationResult[]): void {
    for (const [index, operation] of operations.entries()) {
      const result = results[index]!
      const before = this.model.get(key)
      const where = `operation ${index} of ${operations.map(({ op }) => op)} on ${key}`
      if ('error' in result) {
        if (result.error.code === 'PRECONDITION_FAILED') {
          const options = 'options' in operation ? operation.options : undefined
          assert.ok(options?.ifNoneMatch === '*' ? before !== undefined : before === undefined, where)
        } else {
          assert.equal(result.error.outcome, 'none', where)
          this.refused++
        }
      } else if (operation.op === 'get') {
        assert.equal(result.op, 'get')
        const seen = result.op === 'get' ? result.response.values.map(({ value }) => textOf(value)) : []
        assert.deepEqual(seen, before === undefined ? [] : [before], where)
        this.verified++
      } else if (operation.op === 'put') this.model.set(key, textOf(operation.value!))
      else this.model.delete(key)
    }
  }

  batch(key: string, operations: DataOperation[]): void {
    const result = send<readonly DataOperationResult[]>((done) =>
      this.fixture.router.batch(isStrong(key) ? strongBucket : bucketOf(), operations, { timeoutMs: 600_000 }, done),
    )
    this.busy.set(key, { result, operations })
  }

  operation(name: string): DataOperation {
    const key = toBytes(name)
    const kind = this.random.below(6)
    const value = toBytes(`${++this.writes} ${'v'.repeat(this.random.below(1500))}`)
    if (kind < 2) return { op: 'get', key }
    if (kind === 2) return { op: 'put', key, value, options: {} }
    if (!isStrong(name)) return kind === 5 ? { op: 'delete', key } : { op: 'put', key, value, options: {} }
    if (kind === 3) return { op: 'put', key, value, options: { ifNoneMatch: '*' } }
    if (kind === 4) return { op: 'put', key, value, options: { ifMatch: '*' } }
    return { op: 'delete', key, options: this.random.chance(1, 2) ? {} : { ifMatch: '*' } }
  }
}

test('Shard: commands on a cold key stay in their order, while those on other keys overtake them (slow)', () => {
  const tally = { verified: 0, refused: 0, loads: 0, flushes: 0 }
  for (let seed = 1; seed <= 6 * scale; seed++) {
    const run = new Run(seed)
    try {
      for (let round = 0; round < 3000; round++) {
        const key = `{${run.random.below(29)}}key${run.random.below(10)}`
        if (!run.busy.has(key)) {
          const operations = Array.from({ length: run.random.between(1, 6) }, () => run.operation(key))
          run.batch(key, operations)
        }
        if (round % 250 === 0) {
          run.slowPercent = run.random.below(101)
          run.jobsEvery = run.random.between(1, 60)
        }
        run.step()
      }
      for (let round = 0; run.busy.size > 0; round++) {
        assert.ok(round < 20_000, 'Every batch completes eventually')
        run.step()
      }
      run.fixture.settle()
      for (let round = 0; !run.fixture.shards.every((shard) => shard.isIdle); round++) {
        assert.ok(round < 20_000, 'The shard becomes idle')
        run.step()
      }
    } catch (error) {
      throw new Error(`Seed ${seed}: ${String(error)}`, { cause: error })
    }
    tally.verified += run.verified
    tally.refused += run.refused
    for (const { store } of run.fixture.shards) {
      tally.loads += store.tables.view.loads
      tally.flushes += store.tables.flushes
    }
  }
  assert.ok(tally.verified > 10_000 && tally.loads > 1000 && tally.flushes > 10, JSON.stringify(tally))
})

test('Shard: keeps a table block while a command needs it, then reuses its buffer (slow)', () => {
  const run = new Run(1)
  const watch = new BlockWatch(run.fixture.store.tables)
  run.slowPercent = 90
  for (let round = 0; round < 2000; round++) {
    const key = `{${run.random.below(29)}}key${run.random.below(10)}`
    if (!run.busy.has(key)) run.batch(key, [run.operation(key), run.operation(key)])
    if (round % 250 === 0) run.jobsEvery = run.random.between(1, 30)
    run.step()
  }
  for (let round = 0; run.busy.size > 0; round++) {
    assert.ok(round < 20_000, 'Every batch completes eventually')
    run.step()
  }
  assert.ok(watch.loads > 200 && watch.several > 20, `${watch.loads} blocks, ${watch.several} searches with several`)
  assert.ok(watch.buffers.size < watch.loads / 4, `${watch.buffers.size} buffers for ${watch.loads} blocks`)
})

test('Shard: damage found by the slow read of a write starts a check of the table (slow)', () => {
  const run = new Run(7)
  const { store } = run.fixture
  const tables = store.tables
  run.slowPercent = 100
  run.mayCompact = false
  const write = (index: number, options: { readonly ifNoneMatch?: '*' }): void => {
    const value = toBytes(`${index} ${'v'.repeat(400)}`)
    run.batch(`{${index % 29}}key${index}`, [{ op: 'put', key: toBytes(`{${index % 29}}key${index}`), value, options }])
    for (let round = 0; run.busy.size > 0; round++) {
      assert.ok(round < 20_000, 'Every batch completes eventually')
      run.step()
    }
  }
  for (let index = 0; index < 300; index++) write(index, {})
  const [path] = run.disk.paths().filter((name) => name.startsWith('tables/'))
  assert.ok(path !== undefined && tables.view.loads === 0)
  run.disk.flipBit(path, Math.floor(run.disk.contentsOf(path).length / 3), 2)
  for (let index = 1; index < 300; index += 2) write(index, { ifNoneMatch: '*' })
  assert.ok(run.refused > 0 && tables.view.loads > 0)
  for (let round = 0; tables.health.damagedTables === 0; round++) {
    assert.ok(round < 20_000, 'The check of the table ends')
    run.step()
  }
  assert.equal(tables.health.damagedTables, 1)
})
