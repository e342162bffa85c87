/** A shard with real flushes and compactions on a simulated disk, for tests of its disk space. */
import assert from 'node:assert/strict'
import { SeededRandom } from '../../../../src/base/seeded-random.ts'
import { SimCatalog } from '../../../sim/sim-catalog.ts'
import { SimClock } from '../../../sim/sim-clock.ts'
import { SimDisk } from '../../../sim/sim-disk.ts'
import { SimJobs } from '../../../sim/sim-jobs.ts'
import { toBytes } from '../../../support/bytes.ts'
import { bucketOf, ShardFixture } from '../../../support/engine/shard-fixture.ts'
import { tableJobs } from '../../../support/engine/sim-store.ts'

const KiB = 1024
const valueBytes = 900
/** Size of a record's header, key and vector. */
const overheadBytes = 60
/** Maximum bytes of tables per byte of live records. */
export const spaceMax = 1.3
const segmentBytes = 128 * KiB
const workBytes = segmentBytes / 32
const segments = 24
export const budgetBytes = 16 * segmentBytes

type SpaceRunOptions = { readonly compresses?: boolean; readonly sliceBytesMin?: number }

/** A shard whose memory holds only some of its keys. */
export class SpaceRun {
  readonly random = new SeededRandom('space')
  readonly disk = new SimDisk()
  readonly clock = new SimClock()
  readonly catalog = new SimCatalog({ random: new SeededRandom('catalog') })
  readonly jobs: SimJobs
  readonly retiredBuckets = new Set<number>()
  readonly #options: SpaceRunOptions
  fixture: ShardFixture
  /** Record size of each live key, in bytes. */
  readonly live = new Map<string, number>()
  diskBytesMost = 0
  memoryBytesMost = 0

  constructor(options: SpaceRunOptions = {}) {
    this.#options = options
    this.jobs = new SimJobs(this.disk, tableJobs)
    this.fixture = this.#open()
  }

  restart(): void {
    this.fixture.close()
    this.fixture = this.#open()
  }

  #open(): ShardFixture {
    return new ShardFixture({
      disk: this.disk,
      clock: this.clock,
      durability: 'os',
      preallocate: false,
      segmentBytes,
      segments,
      budgetBytes,
      retiredBuckets: this.retiredBuckets,
      tables: { catalog: this.catalog, jobs: this.jobs, random: this.random.fork('tables'), ...this.#options },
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

  randomValue(bytes: number): Uint8Array {
    const value = new Uint8Array(bytes)
    this.random.fill(value)
    return value
  }

  put(key: string, ttlMs?: number, bucket = bucketOf(), value = this.randomValue(valueBytes)): void {
    this.#until(() => this.fixture.put(toBytes(key), value, ttlMs === undefined ? {} : { ttlMs }, bucket))
    this.workFor(value.length)
    this.live.set(key, ttlMs === undefined ? value.length + overheadBytes : 0)
  }

  delete(key: string, bucket = bucketOf()): void {
    this.#until(() => this.fixture.delete(toBytes(key), {}, bucket))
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

  /** Gives jobs the time to make up for a large value, because no write can wait for them here. */
  workFor(bytes: number): void {
    for (let left = bytes; left > workBytes; left -= workBytes) {
      do this.work(1)
      while (this.jobs.waitingCount > 0)
    }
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

export const mebi = (bytes: number): string => `${(bytes / (KiB * KiB)).toFixed(1)} MiB`
