/**
 * Disk space of tables, compared with live data. A shard with real flushes and compactions on a
 * simulated disk runs one kind of work, then rests until nothing is left to compact. Runs are
 * deterministic: the clock is simulated, and jobs run on request.
 *
 * The bound compares the size of files on disk with the records of live keys.
 */
import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { bucketIdOf } from '../../../../src/base/ids.ts'
import { SeededRandom } from '../../../../src/base/seeded-random.ts'
import { Limits } from '../../../../src/config.ts'
import { SimCatalog } from '../../../sim/sim-catalog.ts'
import { SimClock } from '../../../sim/sim-clock.ts'
import { SimDisk } from '../../../sim/sim-disk.ts'
import { SimJobs } from '../../../sim/sim-jobs.ts'
import { toBytes } from '../../../support/bytes.ts'
import { bucketOf, ShardFixture } from '../../../support/engine/shard-fixture.ts'
import { tableJobs } from '../../../support/engine/sim-store.ts'
import { scale } from '../../../tier.ts'

const KiB = 1024
const valueBytes = 900
/** Size of a record, including header, key and vector. */
const recordBytes = valueBytes + 60
/** Maximum bytes of tables per byte of live records. */
const spaceMax = 1.3
const segmentBytes = 128 * KiB
const segments = 24
const budgetBytes = 16 * segmentBytes

/** A shard whose memory holds only some of its keys. */
class SpaceRun {
  readonly random = new SeededRandom('space')
  readonly disk = new SimDisk()
  readonly clock = new SimClock()
  readonly catalog = new SimCatalog({ random: new SeededRandom('catalog') })
  readonly jobs: SimJobs
  readonly retiredBuckets = new Set<number>()
  readonly fixture: ShardFixture
  /** Record size of each live key, in bytes. */
  readonly live = new Map<string, number>()
  diskBytesMost = 0
  memoryBytesMost = 0

  constructor() {
    this.jobs = new SimJobs(this.disk, tableJobs)
    this.fixture = new ShardFixture({
      disk: this.disk,
      clock: this.clock,
      durability: 'os',
      preallocate: false,
      segmentBytes,
      segments,
      budgetBytes,
      retiredBuckets: this.retiredBuckets,
      tables: { catalog: this.catalog, jobs: this.jobs, random: this.random.fork('tables') },
    }).open()
  }

  get tableBytes(): number {
    let bytes = 0
    for (const path of this.disk.paths()) if (path.endsWith('.sst')) bytes += this.disk.contentsOf(path).length
    return bytes
  }

  get liveBytes(): number {
    let bytes = 0
    for (const count of this.live.values()) bytes += count
    return bytes
  }

  get figures(): string {
    const { tables } = this.fixture.store
    const flushes = tables!.flushes
    const kinds = `${flushes} flushes of ${mebi(tables!.bytesFlushed)}, ${tables!.compactions} compactions that wrote ${mebi(tables!.bytesCompacted)}`
    return `${kinds}; tables ${mebi(this.tableBytes)} for ${mebi(this.liveBytes)} live, at most ${mebi(this.diskBytesMost)}`
  }

  put(key: string, ttlMs?: number, bucket = bucketOf()): void {
    const value = new Uint8Array(valueBytes)
    this.random.fill(value)
    this.#until(() => this.fixture.put(toBytes(key), value, ttlMs === undefined ? {} : { ttlMs }, bucket))
    this.live.set(key, ttlMs === undefined ? recordBytes : 0)
  }

  delete(key: string): void {
    this.#until(() => this.fixture.delete(toBytes(key)))
    this.live.delete(key)
  }

  /** Retries a write while the shard has no space. Jobs run meanwhile and free some. */
  #until(write: () => { readonly error: { readonly code: string } | undefined }): void {
    for (let round = 0; ; round++) {
      const { error } = write()
      this.work(round === 0 ? 1 : 20)
      if (error === undefined) return
      assert.ok(
        round < 200 && /^(STORE_FULL|OVERLOADED)$/.test(error.code),
        `A refusal is only temporary: ${error.code}`,
      )
    }
  }

  /** Advances the clock, and runs at most one job. */
  work(ms: number): void {
    this.clock.advance(ms)
    this.fixture.tick()
    if (this.jobs.runNext(this.random)) this.measure()
  }

  measure(): void {
    this.diskBytesMost = Math.max(this.diskBytesMost, this.tableBytes)
    this.memoryBytesMost = Math.max(this.memoryBytesMost, this.fixture.store.tables.bytesUsed)
  }

  /** Runs compactions until there is nothing to do for a minute. */
  settle(): void {
    for (let quiet = 0, round = 0; quiet < 60; round++) {
      assert.ok(round < 20_000, 'A store without writes becomes idle')
      this.clock.advance(1000)
      this.fixture.tick()
      quiet = this.jobs.waitingCount === 0 ? quiet + 1 : 0
      while (this.jobs.runNext(this.random)) this.fixture.tick()
    }
  }
}

const mebi = (bytes: number): string => `${(bytes / (KiB * KiB)).toFixed(1)} MiB`

const keyCount = Math.ceil(4000 * Math.min(4, scale))
const keyOf = (index: number): string => `key ${index}`

function spaceTest(name: string, body: (run: SpaceRun, t: TestContext) => void): void {
  test(`Space: ${name}`, (t) => {
    const run = new SpaceRun()
    body(run, t)
    run.settle()
    t.diagnostic(run.figures)
    assert.deepEqual(run.fixture.reports, [])
    const { flushes, compactions } = run.fixture.store.tables
    assert.ok(
      flushes > 3 && compactions <= 4 * flushes,
      `A small shard does not run many tiny compactions: ${run.figures}`,
    )
  })
}

spaceTest('after overwrites, tables take at most 1.3 times the live data (nightly)', (run, t) => {
  for (let index = 0; index < keyCount; index++) run.put(keyOf(index))
  run.settle()
  t.diagnostic(`loaded: ${run.figures}`)
  for (let left = 3 * keyCount; left > 0; left--) run.put(keyOf(run.random.below(keyCount)))
  run.settle()
  assert.ok(run.tableBytes <= spaceMax * run.liveBytes, run.figures)
})

spaceTest('after deletions of nine keys in ten, tables take at most 1.3 times the live data (nightly)', (run) => {
  for (let index = 0; index < keyCount; index++) run.put(keyOf(index))
  for (let index = 0; index < keyCount; index++) if (index % 10 !== 0) run.delete(keyOf(index))
  // Deletions stay in memory until enough other data is written.
  for (let index = 0; index < keyCount; index++) run.put(`later ${index}`)
  run.settle()
  assert.ok(run.tableBytes <= spaceMax * run.liveBytes, run.figures)
})

spaceTest('what has expired leaves the disk (slow)', (run) => {
  for (let index = 0; index < keyCount; index++) {
    run.put(keyOf(index), index % 4 === 0 ? undefined : 600_000 + 10 * index)
  }
  run.settle()
  run.clock.advance(2_000_000 + Limits.expiryGraceMs)
  run.settle()
  assert.ok(run.tableBytes <= spaceMax * run.liveBytes, run.figures)
})

spaceTest('what was of a deleted bucket leaves the disk, without a write (slow)', (run) => {
  const other = bucketOf({ name: 'other', id: bucketIdOf(7) })
  for (let index = 0; index < keyCount; index++) {
    run.put(keyOf(index), undefined, index % 3 === 0 ? bucketOf() : other)
    if (index % 3 !== 0) run.live.delete(keyOf(index))
  }
  run.settle()
  assert.ok(run.tableBytes > 2 * run.liveBytes, run.figures)
  run.retiredBuckets.add(other.id)
  run.settle()
  assert.ok(run.tableBytes <= spaceMax * run.liveBytes, run.figures)
})

spaceTest('filled and emptied ten times, a shard takes no more disk and memory than before (nightly)', (run, t) => {
  const rounds: { disk: number; memory: number }[] = []
  for (let round = 0; round < 10; round++) {
    run.diskBytesMost = 0
    run.memoryBytesMost = 0
    for (let index = 0; index < keyCount / 2; index++) run.put(`${round} ${index}`)
    for (let index = 0; index < keyCount / 2; index++) run.delete(`${round} ${index}`)
    run.settle()
    rounds.push({ disk: run.diskBytesMost, memory: run.memoryBytesMost })
    const figures = `disk ${mebi(run.diskBytesMost)}, memory ${mebi(run.memoryBytesMost)}`
    t.diagnostic(`round ${round}: ${figures}; left ${mebi(run.tableBytes)}`)
    // Deletions that are only in memory may still hide data in tables.
    assert.ok(run.tableBytes <= budgetBytes, `Round ${round} leaves ${mebi(run.tableBytes)}`)
  }
  for (const what of ['disk', 'memory'] as const) {
    const bytes = rounds.map((round) => round[what])
    const [first, second] = [Math.max(...bytes.slice(0, 5)), Math.max(...bytes.slice(5))]
    assert.ok(second <= 1.25 * first, `The ${what} grew from ${mebi(first)} to ${mebi(second)}`)
  }
})
