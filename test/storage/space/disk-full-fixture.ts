/**
 * A node on a disk of limited size, as a host runs it: shards with tables, jobs, and the disk
 * reserve. Acknowledged writes are durable, so the model is one map. A write that a crash
 * interrupted may have been applied or not.
 */
import assert from 'node:assert/strict'
import type { SunwiseError } from '../../../src/base/errors.ts'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import type { WriteOptions, WriteResponse } from '../../../src/replication/requests.ts'
import { ControlWord } from '../../../src/storage/shard-memory.ts'
import { DiskReserve, writeDiskState } from '../../../src/storage/space/disk-reserve.ts'
import { SimCatalog } from '../../sim/sim-catalog.ts'
import { SimClock } from '../../sim/sim-clock.ts'
import { SimCrash, SimDisk } from '../../sim/sim-disk.ts'
import { SimJobs } from '../../sim/sim-jobs.ts'
import { bytesOf, textOf } from '../../support/bytes.ts'
import { bucketOf, ShardFixture, send } from '../../support/shard-fixture.ts'
import { tableJobs } from '../../support/sim-store.ts'

const KiB = 1024
const segmentBytes = 16 * KiB
const tickMs = 20
const pollIntervalMs = 500

export type DiskFullOptions = {
  readonly seed: number
  readonly capacityBytes?: number
  readonly reserveBytes?: number
  readonly shards?: number
  readonly budgetBytes?: number
}

type WriteDone = (error: SunwiseError | undefined, response: WriteResponse | undefined) => void

class KeptJobs extends SimJobs {
  onFull: () => void = () => {}
  onDone: () => void = () => {}

  override run(kind: string, input: unknown, done: (error: SunwiseError | undefined, output: unknown) => void): void {
    super.run(kind, input, (error, output) => {
      if (error?.code === 'DISK_FULL') this.onFull()
      else this.onDone()
      done(error, output)
    })
  }
}

export class DiskFullFixture {
  readonly options: DiskFullOptions
  readonly random: SeededRandom
  readonly disk: SimDisk
  readonly clock = new SimClock()
  readonly catalog: SimCatalog
  readonly held = new Map<string, string>()
  fixture!: ShardFixture
  reserve!: DiskReserve
  #jobs!: KeptJobs
  #pollAtMs = 0
  #met: number[] = []
  /** Writes that were refused with DISK_FULL. */
  refused = 0
  /** Jobs that failed with DISK_FULL. */
  failedJobs = 0
  crashes = 0
  jobsPerTick = Number.POSITIVE_INFINITY

  constructor(options: DiskFullOptions) {
    this.options = options
    this.random = new SeededRandom(options.seed)
    this.disk = new SimDisk({
      random: this.random.fork('disk'),
      capacityBytes: options.capacityBytes ?? 2048 * KiB,
    })
    this.catalog = new SimCatalog({ random: this.random.fork('catalog') })
    this.open()
  }

  open(): void {
    const jobs = new KeptJobs(this.disk, tableJobs)
    const fixture = new ShardFixture({
      disk: this.disk,
      clock: this.clock,
      shards: this.options.shards ?? 1,
      segmentBytes,
      segments: 24,
      budgetBytes: this.options.budgetBytes ?? 8 * segmentBytes,
      tables: { catalog: this.catalog, jobs, random: this.random.fork('tables') },
    })
    this.#jobs = jobs
    this.fixture = fixture
    this.#met = fixture.shards.map(() => 0)
    const reserve = new DiskReserve(
      {
        disk: this.disk,
        reserveBytes: this.options.reserveBytes ?? 128 * KiB,
        dataBytes: () => Number.POSITIVE_INFINITY,
        changed: (changed) => {
          for (const { control } of fixture.memories) writeDiskState(new Int32Array(control), changed)
        },
        report: (error) => {
          if (!(error instanceof SimCrash)) assert.fail(error)
        },
      },
      this.clock.monotonicMs(),
    )
    this.reserve = reserve
    jobs.onFull = () => {
      this.failedJobs++
      reserve.noteDiskFull(this.clock.monotonicMs())
    }
    jobs.onDone = () => {
      reserve.tick(this.clock.monotonicMs())
    }
    this.#pollAtMs = this.clock.monotonicMs()
    fixture.open()
  }

  /** Free bytes of the disk. */
  get freeBytes(): number {
    return this.disk.capacityBytes - this.disk.usedBytes
  }

  get bytesOfTables(): number {
    return this.fixture.shards.reduce((sum, { store }) => sum + store.tables.fileBytes, 0)
  }

  /** Advances the clock, and runs ticks and jobs. Checks the disk twice a second. */
  pass(durationMs: number): void {
    for (let passedMs = 0; passedMs < durationMs; passedMs += tickMs) {
      this.clock.advance(tickMs)
      this.fixture.tick()
      for (let jobs = 0; jobs < this.jobsPerTick && this.#jobs.runNext(this.random); jobs++) this.fixture.tick()
      if (this.clock.monotonicMs() < this.#pollAtMs) continue
      this.#pollAtMs = this.clock.monotonicMs() + pollIntervalMs
      this.#poll()
    }
  }

  #poll(): void {
    let hasMet = false
    for (const [index, { control }] of this.fixture.memories.entries()) {
      const met = new Int32Array(control)[ControlWord.diskFullErrors]!
      if (met !== this.#met[index]) hasMet = true
      this.#met[index] = met
    }
    if (hasMet) this.reserve.noteDiskFull(this.clock.monotonicMs())
    else this.reserve.tick(this.clock.monotonicMs())
  }

  /** Writes, and retries while the node is overloaded. Returns the code of a final refusal. */
  put(key: string, value: string): string | undefined {
    return this.#write(key, value, (done) =>
      this.fixture.coordinator.mutate(bucketOf(), { op: 'put', key: bytesOf(key), value: bytesOf(value) }, done),
    )
  }

  delete(key: string, options: WriteOptions = {}): string | undefined {
    return this.#write(key, undefined, (done) =>
      this.fixture.coordinator.mutate(bucketOf(), { op: 'delete', key: bytesOf(key), options }, done),
    )
  }

  #write(key: string, value: string | undefined, start: (done: WriteDone) => void): string | undefined {
    for (let tries = 0; ; tries++) {
      const error = this.#attempt(key, value, start)
      if (error?.code === 'OVERLOADED' && tries < 100) {
        this.pass(100)
        continue
      }
      if (error === undefined) return undefined
      assert.equal(error.outcome, 'none', error.message)
      if (error.code === 'DISK_FULL') this.refused++
      return error.code
    }
  }

  #attempt(key: string, value: string | undefined, start: (done: WriteDone) => void): SunwiseError | undefined {
    try {
      const result = send(start)
      // Jobs continue, because the request may wait for them.
      for (let rounds = 0; result.calls === 0; rounds++) {
        assert.ok(rounds < 2000, 'Every request completes eventually')
        this.fixture.iterate()
        if (rounds % 4 === 3) this.pass(tickMs)
      }
      // Responses from before the crash count.
      if (result.error !== undefined && this.disk.hasCrashed) throw new SimCrash('The disk has crashed meanwhile')
      if (result.error === undefined) this.#note(key, value)
      return result.error
    } catch (error) {
      if (!(error instanceof SimCrash)) throw error
      this.crash()
      // The write was applied or not. Read the key to find out.
      const now = this.read(key)
      assert.ok(now === value || now === this.held.get(key), `${key} is what it was or what was written`)
      this.#note(key, now)
      return undefined
    }
  }

  #note(key: string, value: string | undefined): void {
    if (value === undefined) this.held.delete(key)
    else this.held.set(key, value)
  }

  read(key: string): string | undefined {
    const value = this.fixture.get(bytesOf(key)).values[0]?.value
    return value === undefined ? undefined : textOf(value)
  }

  /** Checks that each key has its acknowledged value, or none. */
  verify(keys: Iterable<string>): void {
    for (const key of keys) assert.equal(this.read(key), this.held.get(key), `${key} (seed ${this.options.seed})`)
  }

  /** Runs `work`. If a planned crash ends it, the node restarts. */
  surviving(work: () => void): void {
    try {
      work()
      if (this.disk.hasCrashed) this.crash()
    } catch (error) {
      if (!(error instanceof SimCrash)) throw error
      this.crash()
    }
  }

  crash(): void {
    this.crashes++
    this.disk.crash(this.random)
    this.catalog.crash(this.random)
    this.open()
  }
}
