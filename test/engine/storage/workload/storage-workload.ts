/**
 * Random requests to a checked node. Small segments and a small budget keep recycling active. A
 * test chooses the faults in one of two ways:
 *
 * - `runWithRandomFaults` draws stops, kills, power cuts, errors of jobs and a full disk.
 * - `run` follows a short script, which makes the same disk calls for the same seed. So a test can
 *   plan a fault at each call in turn (faulty-devices.ts).
 */
import assert from 'node:assert/strict'
import type { SeededRandom } from '../../../../src/base/seeded-random.ts'
import { Limits } from '../../../../src/config.ts'
import { ControlWord } from '../../../../src/engine/storage/shard-memory.ts'
import type { WriteRequestOptions } from '../../../../src/model/requests.ts'
import { SimCrash } from '../../../sim/sim-disk.ts'
import { bucketOf, strongBucket } from '../../../support/engine/shard-fixture.ts'
import { CheckedNode, type CheckedNodeOptions } from './checked-node.ts'
import { type KeyModel, liveTexts } from './key-model.ts'

/** A number stands for that many groups of writes. During a rest, flushes and compactions finish. */
type ScriptStep = number | 'rest' | 'restart' | 'kill'

export type StorageWorkloadOptions = CheckedNodeOptions & {
  readonly keys: number
  readonly drawValueBytes: (random: SeededRandom) => number
  /** Whether every fourth key is in a strong bucket. */
  readonly hasStrongKeys?: boolean
  /** Whether some starts change the number of shards, to at most `shards`. */
  readonly changesShards?: boolean
  /** Whether each start also checks a list of all keys. */
  readonly listsAtStart?: boolean
  readonly script?: readonly ScriptStep[]
}

/** Returns a scripted workload whose few keys stay in memory and in the log. */
export function logWorkload(
  options: Partial<CheckedNodeOptions> & Pick<CheckedNodeOptions, 'seed' | 'durabilities'>,
): StorageWorkload {
  const { segmentBytes = 8192 } = options
  return new StorageWorkload({
    segmentBytes,
    segments: 20,
    budgetBytes: 12 * segmentBytes,
    jobsPerTick: Infinity,
    keys: 12,
    drawValueBytes: (random) => (random.chance(1, 4) ? random.between(400, 900) : random.below(300)),
    script: [36, 'restart', 24, 'kill', 16],
    ...options,
  })
}

/** Returns a scripted workload that flushes and compacts tables. */
export function tableWorkload(options: Partial<CheckedNodeOptions> = {}): StorageWorkload {
  const segmentBytes = 16_384
  return new StorageWorkload({
    seed: 20_260,
    segmentBytes,
    segments: 24,
    budgetBytes: 8 * segmentBytes,
    durabilities: ['sync'],
    exceedsMemory: true,
    tables: () => ({ sliceBytesMin: segmentBytes / 2, sliceBytesMax: segmentBytes, compactionThreads: 2 }),
    jobsPerTick: 2,
    keys: 260,
    drawValueBytes: (random) => random.between(150, 900),
    listsAtStart: true,
    script: [45, 'rest', 20, 'restart', 8, 'rest', 'restart'],
    ...options,
  })
}

/**
 * Where a node crashes: at the nth disk call, or at the nth catalog commit if `holds` is given.
 * `holds` says whether that commit is durable.
 */
export type CrashPoint = { readonly end: 'power' | 'process'; readonly nth: number; readonly holds?: boolean }

/** Crashes the node of the table workload, restarts it and checks that it works. */
export function crashAt({ end, nth, holds }: CrashPoint): void {
  const workload = tableWorkload(holds === undefined ? { crashAtCall: nth } : { crashAtCommit: { nth, holds } })
  assert.throws(() => workload.run(), SimCrash)
  workload.crash(end)
  workload.checkRecovery()
}

export class StorageWorkload extends CheckedNode {
  readonly #options: StorageWorkloadOptions
  readonly #keys: readonly KeyModel[]
  #values = 0
  #isDiskFull = false

  constructor(options: StorageWorkloadOptions) {
    super(options)
    this.#options = options
    this.#keys = Array.from({ length: options.keys }, (_, index) => {
      // Beyond memory, keys use many partitions, which compactions split and join. Otherwise they
      // use a few, which fill up.
      const tag = options.exceedsMemory ? index % 29 : 'abc'[index % 3]
      return this.key(`{${tag}}key${index}`, options.hasStrongKeys && index % 4 === 3 ? strongBucket : bucketOf())
    })
  }

  override start(): void {
    const { changesShards, listsAtStart, shards = 1 } = this.#options
    if (changesShards && this.random.chance(1, 2)) this.reshard(this.random.between(1, shards))
    this.#isDiskFull = false
    super.start()
    if (listsAtStart) this.list(bucketOf(), 200)
  }

  /** Starts the node and runs the script. Throws `SimCrash` at a planned crash. */
  run(): void {
    this.start()
    this.#follow(this.#options.script!)
  }

  /** Ends all faults. Checks that the node accepts writes, and keeps its data through a restart. */
  checkRecovery(): void {
    const { exceedsMemory } = this.#options
    this.disk.heal()
    // A failed catalog recovers only with a restart. The log must recover without one, but an
    // operation that began before may still fail.
    if (exceedsMemory) this.crash('process')
    else {
      for (let round = 0; round < 2; round++) {
        this.disk.drain(this.random)
        this.tick(220)
      }
      this.#follow([4])
    }
    const errors = this.countOf('errors')
    if (exceedsMemory) this.#follow([12, 'rest'])
    else {
      for (const key of this.#keys) {
        this.write(key, this.#newValue(this.random.below(100)), { durability: 'sync' })
        this.settle()
      }
    }
    assert.equal(this.countOf('errors'), errors, 'A healthy disk accepts every write')
    this.#restart()
  }

  runWithRandomFaults(steps: number): void {
    const { random } = this
    const { exceedsMemory } = this.#options
    // Memory must fill up before data goes to tables.
    const endsPerThousand = exceedsMemory ? 2 : 8
    this.start()
    for (let step = 0; step < steps; step++) {
      const draw = random.below(1000)
      if (this.jobs.waitingCount > 0 && random.chance(1, 30)) this.#crashInJob()
      if (this.jobs.waitingCount > 0 && random.chance(1, 15)) this.#faultInJob()
      if (exceedsMemory && random.chance(1, this.#isDiskFull ? 60 : 400)) this.#toggleDiskFull()
      // Half of the picks are among the first 40 keys, so that some keys have a history.
      const key = random.pick(random.chance(1, 2) ? this.#keys.slice(0, 40) : this.#keys)
      if (draw < 540) this.#writeWithContextOrTtl(key)
      else if (draw < 720) this.read(key)
      else if (draw < 800) this.#writeWithCondition(key)
      else if (draw < 900) this.iterate('some')
      else if (draw < 960) this.tick(random.pick([1, 20, 100, 500, 30_000]))
      else if (draw < 970) this.list(random.pick([bucketOf(), strongBucket]), 9)
      else if (draw < 970 + endsPerThousand) this.#restart()
      else if (draw < 970 + 2 * endsPerThousand) this.crash('process')
      else if (draw < 970 + 3 * endsPerThousand) this.crash('power')
      else this.settle()
      this.checkResponses()
    }
    this.#restart()
  }

  #follow(script: readonly ScriptStep[]): void {
    for (const step of script) {
      if (step === 'restart') this.#restart()
      else if (step === 'kill') this.crash('process')
      else if (step === 'rest') for (let round = 0; round < 14; round++) this.tick(600)
      else for (let group = 0; group < step; group++) this.#writeGroup()
      this.#replaceFailedShard()
    }
  }

  // Requests.

  /** Returns a value that no other write has. Zeros look like a file that was never written. */
  #newValue(bytes: number): string {
    return `${++this.#values} ${(this.random.chance(1, 4) ? '\0' : 'v').repeat(bytes)}`
  }

  #putOrDelete(key: KeyModel, context?: Uint8Array, ttlMs?: number): void {
    const { random } = this
    const options = { context, durability: random.pick(this.#options.durabilities), timeoutMs: Limits.timeoutMsMax }
    if (random.chance(1, 4)) this.write(key, undefined, options)
    else this.write(key, this.#newValue(this.#options.drawValueBytes(random)), { ...options, ttlMs })
  }

  /** Sends blind writes that share a group of the log, and reads before and after their responses. */
  #writeGroup(): void {
    const { random } = this
    const writes = this.#options.exceedsMemory ? 8 : random.between(1, 4)
    for (let left = writes; left > 0; left--) this.#putOrDelete(random.pick(this.#keys))
    if (random.chance(1, 2)) this.read(random.pick(this.#keys))
    this.settle('some')
    this.read(random.pick(this.#keys))
    this.tick()
    this.#replaceFailedShard()
  }

  #writeWithContextOrTtl(key: KeyModel): void {
    const { random } = this
    // The model needs the outcome of the previous write to know which siblings stay.
    if (key.hasPendingWrite) return
    const context = random.chance(1, 3) && key.present.versions.length < 12 ? key.context?.token : undefined
    this.#putOrDelete(key, context, random.chance(1, 4) ? random.between(1, 100_000) : undefined)
    if (random.chance(1, 3)) this.iterate('some')
  }

  #writeWithCondition(key: KeyModel): void {
    if (key.hasPendingWrite || key.bucket !== strongBucket) return
    const { etag, present } = key
    const exists = liveTexts(present, this.clock.epochMs()).length > 0
    const otherEtag = '0123456789abcdef'
    const cases: [condition: WriteRequestOptions, holds: boolean][] = [
      [{ ifNoneMatch: '*' }, !exists],
      [{ ifMatch: '*' }, exists],
    ]
    if (etag !== undefined) {
      cases.push([{ ifMatch: [otherEtag, etag.text] }, exists && etag.write === present.write])
      cases.push([{ ifMatch: [otherEtag, '0'.repeat(32)] }, false])
    }
    const [condition, holds] = this.random.pick(cases)
    const result = this.write(key, this.#newValue(10), { ...condition, durability: 'sync' })
    this.settle()
    this.count('preconditions')
    // Other errors are possible in both cases: the node had no space, or could not read a table.
    const wrongCode = holds ? 'PRECONDITION_FAILED' : undefined
    assert.notEqual(result.error?.code, wrongCode, `${JSON.stringify(condition)} on ${key.name} must be ${holds}`)
  }

  // Restarts and faults.

  #restart(): void {
    this.runUntilIdle()
    this.#replaceFailedShard()
    this.stop()
    this.start()
  }

  /** A failed shard must still respond to writes and serve reads, until a new one replaces it. */
  #replaceFailedShard(): void {
    if (!this.hasFailedShard) return
    this.#putOrDelete(this.random.pick(this.#keys))
    this.settle()
    this.readAll()
    this.crash('process')
  }

  /** Makes table files fail during a job or the work that follows it, then heals the disk. */
  #faultInJob(): void {
    const { random, disk, fixture } = this
    const kind = random.pick(['open', 'create', 'size', 'read', 'write', 'sync', 'remove', 'syncDirectory'] as const)
    const error = kind === 'write' && random.chance(1, 2) ? 'ENOSPC' : 'EIO'
    disk.fail({ kind, error, path: 'tables', nth: random.between(1, 6), times: random.pick([1, 3]) })
    this.jobs.runNext(random)
    for (let iterations = 0; iterations < 4; iterations++) {
      fixture.iterate()
      disk.drain(random)
      this.catalog.drain()
      fixture.deliverResponses()
    }
    disk.heal()
    this.count('faultsInJobs')
    // A table that could not be read twice counts as damaged.
    for (const { code } of fixture.reports.splice(0)) assert.match(code, /^(DISK_FAILED|DISK_FULL|TABLE_CORRUPT)$/)
    this.checkResponses()
  }

  /** Ends the process while a job changes the disk. */
  #crashInJob(): void {
    this.disk.crashAtChange(this.random.between(1, 12))
    try {
      this.jobs.runNext(this.random)
      this.checkResponses()
      this.disk.heal()
    } catch (error) {
      if (!(error instanceof SimCrash)) throw error
      this.count('crashesInJobs')
      this.crash(this.random.pick(['power', 'process']))
    }
  }

  /** While the disk is reported as full, growth is refused and compactions look into memory. */
  #toggleDiskFull(): void {
    this.#isDiskFull = !this.#isDiskFull
    if (this.#isDiskFull) this.count('fullDisks')
    for (const { control } of this.fixture.memories) {
      const words = new Int32Array(control)
      Atomics.store(words, ControlWord.diskFreeKiB, 1 << 20)
      Atomics.store(words, ControlWord.diskFull, this.#isDiskFull ? 1 : 0)
      Atomics.add(words, ControlWord.diskVersion, 1)
    }
  }
}
