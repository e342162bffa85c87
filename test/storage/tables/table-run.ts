/**
 * A workload for fault injection in tables (table-faults.test.ts, table-sweep.ts). It runs a node
 * with one shard on a simulated disk and catalog: it writes, flushes, compacts, stops and restarts.
 *
 * After a fault, the run checks that acknowledged values and deletes are kept, refused writes never
 * show, the disk has no files that the catalog does not name, and the store still works.
 */
import assert from 'node:assert/strict'
import type { ErrorCode } from '../../../src/base/errors.ts'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import type { CatalogEdit, Done } from '../../../src/env.ts'
import type { ReadResponse, WriteResponse } from '../../../src/replication/requests.ts'
import { SimCatalog } from '../../sim/sim-catalog.ts'
import { SimClock } from '../../sim/sim-clock.ts'
import { type DiskCallKind, SimCrash, SimDisk } from '../../sim/sim-disk.ts'
import { SimJobs } from '../../sim/sim-jobs.ts'
import { bytesOf, textOf } from '../../support/bytes.ts'
import { bucketOf, type Result, ShardFixture, send } from '../../support/shard-fixture.ts'
import { closeStore, tableJobs } from '../../support/sim-store.ts'
import { Witness } from '../../support/witness.ts'

/** Seed of the workload. The callers choose the faults. */
const seed = 20_260
const keyCount = 260
const segmentBytes = 16_384
export const budgetBytes = 8 * segmentBytes

export type Phase = 'start' | 'serve' | 'flush' | 'compact' | 'check' | 'stop'
type ListResponse = {
  readonly keys: readonly { readonly key: Uint8Array; readonly response: ReadResponse | undefined }[]
  readonly cursor: Uint8Array | undefined
}

/**
 * A catalog that can fail or crash in its nth commit. `holds`: the crashed commit is durable, but
 * not acknowledged.
 */
class CrashingCatalog extends SimCatalog {
  crashAtCommit: { readonly nth: number; readonly holds: boolean } | undefined
  onCrash: () => void = () => {}

  failAtCommit: { readonly nth: number; readonly error: 'EIO' | 'ENOSPC' } | undefined

  override commit(edits: readonly CatalogEdit[], done: Done): void {
    const { failAtCommit } = this
    if (failAtCommit !== undefined && this.commits + 1 === failAtCommit.nth) {
      this.failAtCommit = undefined
      this.fail({ error: failAtCommit.error })
    }
    const plan = this.crashAtCommit
    if (plan === undefined || this.commits + 1 !== plan.nth) return super.commit(edits, done)
    this.crashAtCommit = undefined
    if (plan.holds) super.commit(edits, () => {})
    this.onCrash()
  }
}

/** One run of the workload on its own disk and catalog. */
export class TableRun {
  readonly codes: readonly ErrorCode[]
  readonly random = new SeededRandom(seed)
  readonly disk: SimDisk
  readonly catalog = new CrashingCatalog({ random: this.random.fork('catalog') })
  readonly clock = new SimClock()
  readonly witness = new Witness()
  /** Number of disk calls by phase, kind and top-level directory, such as `flush: write tables`. */
  readonly met = new Map<string, number>()
  /** The phase of each disk call. */
  readonly phases: Phase[] = []
  bytesAcknowledged = 0
  /** The process crashes at this disk call. */
  crashAtCall = 0
  readonly tally = { flushes: 0, compactions: 0, compactionsAtOnce: 0, errors: 0, starts: 0 }
  #phase: Phase = 'start'
  #jobs: SimJobs | undefined
  #fixture: ShardFixture | undefined
  #sent: { readonly key: string; readonly text: string | undefined; readonly result: Result<WriteResponse> }[] = []
  #writes = 0

  constructor(codes: readonly ErrorCode[] = []) {
    this.codes = codes
    this.disk = new SimDisk({ random: this.random.fork('disk'), onCall: (kind, path) => this.#count(kind, path) })
    // Makes the disk refuse all further calls, as for a dead process.
    this.catalog.onCrash = () => {
      this.disk.crashAtCall(1)
      this.disk.listNow('tables')
    }
  }

  get fixture(): ShardFixture {
    assert.ok(this.#fixture !== undefined, 'The node has started')
    return this.#fixture
  }

  /** Runs the whole workload. Throws SimCrash at a planned crash. */
  run(): void {
    this.start()
    this.work(45)
    this.rest()
    this.work(20)
    this.stop()
    this.start()
    this.work(8)
    this.rest()
    this.stop()
    this.start()
  }

  /** Cuts the power or kills the process, then restarts the node. */
  crash(end: 'power' | 'process'): void {
    const isDead = this.disk.hasCrashed
    if (end === 'power') this.disk.crash(this.random)
    else this.disk.kill(this.random)
    this.catalog.crash(this.random)
    // The outcome of pending requests is unknown: a dead process reports no disk errors.
    for (const { key, text, result } of this.#sent) {
      if (result.error !== undefined && isDead) this.witness.unknown(key, text)
      else this.#verify(key, text, result)
    }
    this.#sent = []
    this.start()
  }

  /**
   * Ends all faults. Checks that the store accepts writes, flushes, and keeps its data through a
   * restart.
   */
  goOn(): void {
    this.disk.heal()
    // A failed catalog only recovers with a restart.
    this.catalog.crash(this.random)
    this.disk.kill(this.random)
    this.start()
    const { errors } = this.tally
    this.work(12)
    this.rest()
    assert.equal(this.tally.errors, errors, 'A healthy disk accepts every write')
    this.stop()
    this.start()
  }

  /** Starts the node and verifies its data. Retries if an allowed error prevents the start. */
  start(): void {
    this.#phase = 'start'
    for (let attempt = 0; ; attempt++) {
      assert.ok(attempt < 10, 'The node starts eventually')
      try {
        this.#open()
        break
      } catch (error) {
        this.#allow(error)
        this.disk.kill(this.random)
        this.catalog.crash(this.random)
      }
    }
    this.tally.starts++
    this.#phase = 'serve'
    this.#expectNoStrays()
    this.verify()
  }

  /** Verifies every key with single reads and with a list. */
  verify(): void {
    const present = new Map<string, string>()
    for (let index = 0; index < keyCount; index++) {
      const key = nameOf(index)
      const result = send<ReadResponse>((done) => this.fixture.coordinator.get(bucketOf(), bytesOf(key), {}, done))
      this.#settle()
      if (result.error !== undefined) {
        this.#allow(result.error)
        continue
      }
      const { values } = result.response!
      assert.ok(values.length <= 1, 'Blind writes make no siblings')
      const text = values[0] === undefined ? undefined : textOf(values[0].value)
      assert.equal(this.witness.verify(key, text), undefined)
      if (text !== undefined) present.set(key, text)
    }
    const listed = this.#list()
    if (listed !== undefined) {
      for (const [key, text] of present) assert.equal(listed.get(key), text, `The list has ${key}`)
      for (const [key, text] of listed) assert.equal(this.witness.verify(key, text), undefined)
    }
  }

  work(groups: number): void {
    for (let group = 0; group < groups; group++) {
      for (let left = 8; left > 0; left--) this.#send()
      this.#settle()
      this.#tick(20)
      if (this.fixture.failures.length > 0) this.#replace()
    }
  }

  /** Sends no requests, so that pending flushes and compactions complete. */
  rest(): void {
    for (let round = 0; round < 14; round++) {
      this.#tick(600)
      this.#carry()
    }
    if (this.fixture.failures.length > 0) this.#replace()
  }

  stop(): void {
    this.#settle()
    for (
      let round = 0;
      !this.fixture.shards.every((shard) => shard.isIdle) && this.fixture.failures.length === 0;
      round++
    ) {
      assert.ok(round < 3000, 'The shard becomes idle')
      this.#tick(20)
    }
    if (this.fixture.failures.length > 0) return this.#replace()
    this.#phase = 'stop'
    for (const { store } of this.fixture.shards) {
      this.#countTables()
      const error = closeStore(store)
      if (error !== undefined) this.#allow(error)
    }
    this.disk.kill(this.random)
    this.catalog.crash(this.random)
  }

  #open(): void {
    // A process crash clears the crash plan of the disk.
    if (this.crashAtCall > this.disk.callsTotal) this.disk.crashAtCall(this.crashAtCall - this.disk.callsTotal)
    const during = <Output>(phase: Phase, job: () => Output): Output => {
      const before = this.#phase
      this.#phase = phase
      try {
        return job()
      } finally {
        this.#phase = before
      }
    }
    this.#jobs = new SimJobs(this.disk, {
      flush: (input: never, world) => during('flush', () => tableJobs.flush(input, world)),
      compact: (input: never, world) => during('compact', () => tableJobs.compact(input, world)),
      check: (input: never, world) => during('check', () => tableJobs.check(input, world)),
    })
    this.#fixture = new ShardFixture({
      disk: this.disk,
      clock: this.clock,
      segmentBytes,
      segments: 24,
      budgetBytes,
      actor: { low: 1, high: 9 },
      tables: {
        catalog: this.catalog,
        jobs: this.#jobs,
        random: this.random.fork(`tables${this.tally.starts}`),
        sliceBytesMin: segmentBytes,
        compactionThreads: 2,
      },
    })
    this.#fixture.open()
  }

  #send(): void {
    const { random } = this
    const key = nameOf(random.below(keyCount))
    const number = ++this.#writes
    const text = random.chance(1, 4) ? undefined : `${number} ${'v'.repeat(random.between(150, 900))}`
    const result = send<WriteResponse>((done) =>
      text === undefined
        ? this.fixture.coordinator.mutate(bucketOf(), { op: 'delete', key: bytesOf(key) }, done)
        : this.fixture.coordinator.mutate(bucketOf(), { op: 'put', key: bytesOf(key), value: bytesOf(text) }, done),
    )
    this.#sent.push({ key, text, result })
  }

  #settle(): void {
    for (let round = 0; this.fixture.front.pendingCount > 0; round++) {
      assert.ok(round < 3000, 'Every request completes eventually')
      this.#carry()
      if (round % 8 === 7) this.#tick(20)
    }
    for (const { key, text, result } of this.#sent) this.#verify(key, text, result)
    this.#sent = []
  }

  #verify(key: string, text: string | undefined, { calls, error }: Result<WriteResponse>): void {
    if (calls === 0) return this.witness.unknown(key, text)
    if (error === undefined) {
      this.bytesAcknowledged += text?.length ?? 0
      return this.witness.acknowledged(key, text)
    }
    this.#allow(error)
    assert.notEqual(error.outcome, 'partial')
    if (error.outcome === 'unknown') this.witness.unknown(key, text)
  }

  #carry(): void {
    this.fixture.iterate()
    if (this.fixture.runningCompactions > 1) this.tally.compactionsAtOnce++
    this.#jobs!.runNext(this.random)
    for (const error of this.fixture.reports.splice(0)) this.#allow(error)
    // A dead process sends no responses.
    if (this.disk.hasCrashed) throw new SimCrash('The process has ended')
  }

  #tick(durationMs: number): void {
    this.clock.advance(durationMs)
    this.fixture.tick()
    this.#carry()
  }

  /** Replaces a shard that failed permanently. */
  #replace(): void {
    for (const error of this.fixture.failures) this.#allow(error)
    this.#countTables()
    this.crash('process')
  }

  #list(): Map<string, string> | undefined {
    const listed = new Map<string, string>()
    let cursor: Uint8Array | undefined
    do {
      const result = send<ListResponse>((done) =>
        this.fixture.coordinator.list(bucketOf(), { limit: 100, values: true, cursor }, done),
      )
      this.#settle()
      if (result.error !== undefined) {
        this.#allow(result.error)
        return undefined
      }
      for (const { key, response } of result.response!.keys) listed.set(textOf(key), textOf(response!.values[0]!.value))
      cursor = result.response!.cursor
    } while (cursor !== undefined)
    return listed
  }

  #expectNoStrays(): void {
    const named = this.catalog.scan('table/').map(([key]) => `tables/${key.slice('table/'.length)}.sst`)
    const present = this.disk.paths().filter((path) => path.startsWith('tables/'))
    assert.deepEqual(present.sort(), named.sort(), 'After a start there are the files that the catalog names')
  }

  #allow(error: unknown): void {
    const { code } = error as { code?: ErrorCode }
    if (code === undefined || !this.codes.includes(code)) throw error
    this.tally.errors++
  }

  #countTables(): void {
    for (const { store } of this.fixture.shards) {
      this.tally.flushes += store.tables.flushes
      this.tally.compactions += store.tables.compactions
    }
  }

  #count(kind: DiskCallKind, path: string): void {
    this.phases.push(this.#phase)
    const what = `${this.#phase}: ${kind} ${path.split('/')[0]}`
    this.met.set(what, (this.met.get(what) ?? 0) + 1)
  }
}

/** The tags spread the keys over several partitions. */
const nameOf = (index: number): string => `{${index % 29}}key${index}`

/**
 * Where a node crashes: at the nth disk call, or at the nth catalog commit if `holds` is given.
 * `holds` says whether that commit is durable.
 */
export type CrashPoint = { readonly end: 'power' | 'process'; readonly nth: number; readonly holds?: boolean }

/** Crashes the node, restarts it and checks that it works. */
export function crashAt({ end, nth, holds }: CrashPoint): void {
  const run = new TableRun()
  if (holds === undefined) run.crashAtCall = nth
  else run.catalog.crashAtCommit = { nth, holds }
  assert.throws(() => run.run(), SimCrash)
  run.crash(end)
  run.goOn()
}
