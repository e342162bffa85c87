/** Tests a shard's part of `sunwise compact` by searching all files of a simulated disk. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { SunwiseError } from '../../../src/base/errors.ts'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { BucketLimits } from '../../../src/config.ts'
import { intentKeyOf } from '../../../src/engine/shard/reserved-keys.ts'
import { ResponseEraser } from '../../../src/engine/storage/tables/compaction/response-eraser.ts'
import type { ResolvedBucket, TransactionResponse, TransactRequestOptions } from '../../../src/model/requests.ts'
import { emptyKeyMetadata, encodeKeyMetadata } from '../../../src/model/versions/strong/key-metadata.ts'
import { decodeIntent, encodeIntent, encodeResponse } from '../../../src/model/versions/strong/request-codec.ts'
import { SimCatalog } from '../../sim/sim-catalog.ts'
import { SimClock } from '../../sim/sim-clock.ts'
import { SimCrash, SimDisk } from '../../sim/sim-disk.ts'
import { SimJobs } from '../../sim/sim-jobs.ts'
import { textOf, toBytes } from '../../support/bytes.ts'
import { bucketOf, type Result, ShardFixture, send, strongBucket } from '../../support/engine/shard-fixture.ts'
import { tableJobs } from '../../support/engine/sim-store.ts'
import { secret, secretsIn } from '../../support/secrets.ts'
import { scale } from '../../tier.ts'
import { recordOf, valueSet } from './tables/table-fixture.ts'

class Run {
  readonly random: SeededRandom
  readonly disk: SimDisk
  readonly clock = new SimClock()
  readonly catalog = new SimCatalog()
  readonly retiredBuckets = new Set<number>()
  /** The name of each key's present secret, in the default bucket. */
  readonly model = new Map<string, string | undefined>()
  jobs!: SimJobs
  node!: ShardFixture
  writes = 0
  #starts = 0
  readonly #segmentBytes: number

  constructor(seed = 0, segmentBytes = 8192) {
    this.#segmentBytes = segmentBytes
    this.random = new SeededRandom(`manual ${seed}`)
    this.disk = new SimDisk({ random: this.random.fork('disk') })
    this.start()
  }

  start(): void {
    const { disk, clock, catalog, retiredBuckets } = this
    this.jobs = new SimJobs(disk, tableJobs)
    const random = this.random.fork(`${++this.#starts}`)
    const slices = { sliceBytesMin: 2048, sliceBytesMax: 8192, compactionThreads: 2 }
    const tables = { catalog, jobs: this.jobs, random, compresses: true, ...slices }
    const actor = { low: this.#starts, high: 1 }
    const memory = { segments: 16, segmentBytes: this.#segmentBytes, budgetBytes: 2 ** 20 }
    this.node = new ShardFixture({ disk, clock, tables, retiredBuckets, actor, ...memory }).open()
  }

  get secrets(): Set<string> {
    return new Set(this.disk.paths().flatMap((path) => secretsIn(this.disk.contentsOf(path))))
  }

  tick(ms = 20): void {
    this.jobs.runNext(this.random)
    this.clock.advance(ms)
    this.node.tick()
  }

  wait<Response>(result: Result<Response>, meanwhile = (): void => this.tick()): Result<Response> {
    this.node.iterate()
    for (let round = 0; result.calls === 0; round++) {
      assert.ok(round < 20_000, 'The call must end')
      meanwhile()
    }
    return result
  }

  /** Stores a secret, or deletes the key. */
  write(key: string, name: string | undefined, bucket: ResolvedBucket = bucketOf(), options = {}): void {
    const common = { key: toBytes(key), options }
    const operation =
      name === undefined
        ? { op: 'delete' as const, ...common }
        : { op: 'put' as const, ...common, value: toBytes(secret(name)) }
    assert.ifError(this.wait(send((done) => this.node.router.mutate(bucket, operation, done))).error)
    if (bucket.id === bucketOf().id) this.model.set(key, name)
  }

  /** Replaces or deletes keys, half of the time one of a few. */
  writeSome(count: number): void {
    for (let left = count; left > 0; left--) {
      const key = `key${this.random.below(this.random.below(2) === 0 ? 8 : 400)}`
      this.write(key, this.random.below(5) === 0 ? undefined : `${this.writes++}`)
      if (left % 8 === 0) this.tick()
    }
  }

  begin(bucketId?: number): Result<true> {
    return send((done) =>
      this.node.store.manualCompaction.start(bucketId, (error) => done(error, error ? undefined : true)),
    )
  }

  compact(bucketId?: number, meanwhile?: () => void): SunwiseError | undefined {
    return this.wait(this.begin(bucketId), meanwhile).error
  }

  checkReads(): void {
    for (const [key, name] of this.model) {
      const values = this.node.get(toBytes(key)).values.map(({ value }) => textOf(value as Uint8Array))
      assert.deepEqual(values, name === undefined ? [] : [secret(name)], key)
    }
  }

  /** Returns a function that lists which of the values that are dead now are still in a file. */
  watchDead(): () => string[] {
    const { writes } = this
    const live = new Set(this.model.values())
    return () => [...this.secrets].filter((name) => Number(name) < writes && !live.has(name))
  }

  /** Reads and deletes a strong key in one transaction. */
  take(key: string, options: TransactRequestOptions): TransactionResponse {
    const operations = [
      { op: 'get', key: toBytes(key) },
      { op: 'delete', key: toBytes(key), options: {} },
    ] as const
    const result = send<TransactionResponse>((done) =>
      this.node.router.transact(strongBucket, operations, options, done),
    )
    assert.ifError(this.wait(result).error)
    return result.response!
  }
}

test('Manual compaction: an idle shard keeps exactly its live values, also in files of an earlier run (slow)', () => {
  const run = new Run()
  run.writeSome(700)
  run.node.close()
  run.start()
  assert.notDeepEqual(run.watchDead()(), [])
  assert.ifError(run.compact())
  assert.deepEqual(run.secrets, new Set([...run.model.values()].filter((name) => name !== undefined)))
  run.checkReads()
})

test('Manual compaction: succeeds on an empty shard, and twice in a row', () => {
  const run = new Run()
  assert.ifError(run.compact())
  run.write('key', 'kept')
  assert.ifError(run.compact() ?? run.compact())
  run.checkReads()
})

test('Manual compaction: a key that is written all the time loses its old value in a table', () => {
  const run = new Run()
  run.write('hot', 'old')
  assert.ifError(run.compact())
  run.write('hot', 'new')
  const overwrite = (): void => {
    run.write('hot', 'newer')
    run.tick()
  }
  assert.ifError(run.compact(undefined, overwrite))
  assert.equal(run.secrets.has('old'), false)
})

test('Manual compaction: under load no dead value stays, and a power cut then loses nothing (slow)', () => {
  for (let seed = 0; seed < 6 * scale; seed++) {
    const run = new Run(seed)
    run.writeSome(500 + run.random.below(1500))
    const dead = run.watchDead()
    assert.notDeepEqual(dead(), [])
    const load = (): void => {
      run.writeSome(run.random.below(8 * (1 + (seed % 6))))
      run.tick()
    }
    assert.ifError(run.compact(seed % 2 === 0 ? undefined : bucketOf().id, load))
    assert.deepEqual(dead(), [], `seed ${seed}`)
    run.disk.crash(run.random)
    run.catalog.crash(run.random)
    run.start()
    assert.deepEqual(dead(), [], `seed ${seed}, after the power cut`)
    run.checkReads()
  }
})

test('Manual compaction: gives way to urgent compactions, which never cross its cursor (slow)', (t) => {
  const run = new Run(3, 16_384)
  run.writeSome(1500)
  const dead = run.watchDead()
  const { tables, manualCompaction } = run.node.store
  const { schedule } = tables
  const begin = schedule.begin.bind(schedule)
  let others = 0
  t.mock.method(schedule, 'begin', (...given: Parameters<typeof begin>) => {
    const [{ reason, firstPartition, endPartition }] = given
    const { step, partitions: cursor } = manualCompaction.progress
    if (step === 'tables' && reason !== 'manual') {
      assert.ok(endPartition <= cursor || firstPartition >= cursor, `${firstPartition} < ${cursor} < ${endPartition}`)
      others++
    }
    begin(...given)
  })
  let writes = 0
  const load = (): void => {
    for (let left = 160; left > 0 && writes < 6000; left--) run.write(`fresh${writes++ % 1500}`, 'fresh')
    run.tick()
  }
  assert.ifError(run.compact(undefined, load))
  assert.ok(others > 10, `${others} other compactions`)
  assert.deepEqual(dead(), [])
})

test('Manual compaction: a power cut at any change of the disk loses nothing (slow)', () => {
  for (let change = 1, hasCrashed = true; hasCrashed; change++) {
    const run = new Run()
    run.writeSome(120)
    const dead = run.watchDead()
    run.disk.crashAtChange(change)
    try {
      for (const result = run.begin(); result.calls === 0 && !run.disk.hasCrashed; ) run.tick()
    } catch (error) {
      if (!(error instanceof SimCrash)) throw error
    }
    hasCrashed = run.disk.hasCrashed
    assert.ok(hasCrashed || change > 20)
    const random = new SeededRandom(change)
    run.disk.crash(random)
    run.catalog.crash(random)
    run.disk.heal()
    run.start()
    run.checkReads()
    assert.ifError(run.compact())
    assert.deepEqual(dead(), [], `change ${change}`)
  }
})

test('Manual compaction: a bucket leaves the tables of others alone, but not those of deleted buckets', () => {
  const run = new Run()
  const tables = (): string[] => run.disk.paths().filter((path) => path.endsWith('.sst'))
  run.write('key', 'other', strongBucket)
  assert.ifError(run.compact())
  const before = tables()
  assert.ifError(run.compact(bucketOf().id))
  assert.deepEqual(tables(), before)
  run.retiredBuckets.add(strongBucket.id)
  assert.ifError(run.compact(bucketOf().id))
  assert.deepEqual(run.secrets, new Set())
})

test('Manual compaction: a sole replica removes values that expired over a minute ago', () => {
  const run = new Run()
  run.write('key', 'expired', bucketOf(), { ttlMs: 1000 })
  assert.ifError(run.compact())
  assert.deepEqual(run.secrets, new Set(['expired']))
  run.clock.advance(62_000)
  assert.ifError(run.compact())
  assert.deepEqual(run.secrets, new Set())
})

test('Manual compaction: waits for the tables that a checkpoint has pinned', () => {
  const run = new Run()
  run.write('key', 'pinned')
  assert.ifError(run.compact())
  run.write('key', undefined)
  const { pin } = run.node.store
  assert.ifError(run.wait(send((done) => pin.begin(done))).error)
  pin.releaseLog()
  const result = run.begin()
  for (let tick = 0; tick < 200; tick++) run.tick(200)
  assert.deepEqual([result.calls, run.secrets], [0, new Set(['pinned'])])
  pin.end()
  assert.ifError(run.wait(result).error)
  assert.deepEqual(run.secrets, new Set())
})

test('Manual compaction: can be cancelled at any step (slow)', () => {
  const run = new Run()
  for (let ticks = 0, hasEnded = false; !hasEnded; ticks++) {
    run.writeSome(20)
    const dead = run.watchDead()
    const result = run.begin()
    for (let left = ticks; left > 0; left--) run.tick()
    run.node.store.manualCompaction.cancel()
    hasEnded = result.error === undefined
    assert.deepEqual([result.calls, result.error?.code], [1, hasEnded ? undefined : 'ABORTED'])
    if (hasEnded) assert.deepEqual(dead(), [])
  }
  run.checkReads()
})

test('Manual compaction: fails if a table is damaged, or cannot be removed', () => {
  const run = new Run()
  run.write('key', 'old')
  assert.ifError(run.compact())
  run.write('key', 'new')
  run.disk.fail({ kind: 'remove', error: 'EIO', path: 'tables' })
  assert.equal(run.compact()?.code, 'DISK_FAILED')

  const damaged = new Run()
  damaged.write('key', 'old')
  assert.ifError(damaged.compact())
  damaged.disk.flipBit(damaged.disk.paths().find((path) => path.endsWith('.sst'))!, 60, 0)
  assert.equal(damaged.compact()?.code, 'TABLE_CORRUPT')
})

for (const [kind, options, keptMs] of [
  ['a numbered write', { identity: { id: 5 } }, 60_000],
  ['an idempotency key', { idempotencyKey: 'once' }, BucketLimits.idempotencyMs],
] as const) {
  test(`Manual compaction: the stored response of ${kind} serves retries until it expires, and then goes`, () => {
    const run = new Run(0, 32_768)
    run.write('card', 'taken', strongBucket)
    const first = run.take('card', options)
    // A live key keeps its metadata until its next write.
    run.write('card', 'next', strongBucket)
    const result = run.begin(strongBucket.id)
    for (let tick = 0; tick < 100; tick++) run.tick(keptMs / 110)
    assert.deepEqual([result.calls, run.node.store.manualCompaction.progress.step], [0, 'responses'])
    assert.deepEqual(run.take('card', options).results, first.results)
    assert.ifError(run.wait(result, () => run.tick(1000)).error)
    assert.deepEqual(run.secrets, new Set(['next']))
  })
}

test('Manual compaction: responses without values cause no wait', () => {
  const run = new Run(0, 32_768)
  run.write('card', 'old', strongBucket, { idempotencyKey: 'once' })
  run.write('card', 'new', strongBucket, { identity: { id: 5 } })
  const beganMs = run.clock.monotonicMs()
  assert.ifError(run.compact())
  assert.ok(run.clock.monotonicMs() - beganMs < 5000)
  assert.deepEqual(run.secrets, new Set(['new']))
})

test('Manual compaction: a response that is copied and then dropped meanwhile does not stay in the log', () => {
  const run = new Run(0, 32_768)
  run.write('card', 'taken', strongBucket)
  run.take('card', { identity: { id: 5 } })
  const result = run.begin()
  const { log } = run.node.store
  for (const { sequence } = log.writtenEnd; log.writtenEnd.sequence === sequence; ) run.node.tick()
  run.write('card', 'copies', strongBucket, { identity: { id: 6 } })
  run.write('card', 'drops', strongBucket, { identity: { id: 5, sequence: 1, openFrom: 1 } })
  assert.ifError(run.wait(result).error)
  assert.equal(run.secrets.has('taken'), false)
})

test('Manual compaction: an intent that a failed leader has left loses its old responses, and keeps its writes', () => {
  const content = { expiresAtMs: 0, contentType: 'text/plain', value: toBytes(secret('written')) }
  const returned = { contentType: 'text/plain', value: toBytes(secret('taken')) }
  const response = encodeResponse([{ existed: true, etag: undefined, modifiedAtMs: 1, expiresAtMs: 0, returned }])
  const writer = { id: 1, isKeyed: false, openFrom: 0, timeMs: 1000, responses: [{ sequence: 0, response }] }
  const intent = encodeIntent([
    { key: toBytes('card'), content, metadata: { ...emptyKeyMetadata, replyCache: [writer] } },
  ])
  const set = { ...valueSet(intent), metadata: encodeKeyMetadata(emptyKeyMetadata) }
  const { u8, i32 } = recordOf({ partition: 0, bucketId: 7, key: intentKeyOf(0), set })

  const early = new ResponseEraser({ bucketId: 7, beganMs: 2000, expiredMs: 2000 })
  assert.deepEqual([early.erase(u8, i32, 0), early.keptUntilMs], [undefined, 61_000])
  const { value } = new ResponseEraser({ bucketId: 7, beganMs: 2000, expiredMs: 62_000 }).erase(u8, i32, 0)!
    .versions[0]!
  assert.deepEqual(secretsIn(value), ['written'])
  assert.equal(decodeIntent(value)![0]!.metadata.replyCache[0]!.id, writer.id)
})
