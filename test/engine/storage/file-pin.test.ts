/**
 * A pin allows a checkpoint while the shards keep running. Files copied in any order form an image
 * that recovers. In it, each key has its last value acknowledged before the pin, or a later one.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { Limits } from '../../../src/config.ts'
import { type PinnedShard, pinnedRows } from '../../../src/engine/storage/file-pin.ts'
import { segmentFileName } from '../../../src/engine/storage/log/commit-log.ts'
import { tableFileName } from '../../../src/engine/storage/tables/table-catalog.ts'
import type { WriteResponse } from '../../../src/model/requests.ts'
import { firstPartitionOfShard } from '../../../src/model/slots.ts'
import { expectCoverage } from '../../runner/quotas.ts'
import { SimCatalog } from '../../sim/sim-catalog.ts'
import { SimClock } from '../../sim/sim-clock.ts'
import { SimDisk } from '../../sim/sim-disk.ts'
import { SimJobs } from '../../sim/sim-jobs.ts'
import { textOf, toBytes } from '../../support/bytes.ts'
import { bucketOf, directoryOf, type Result, ShardFixture, send } from '../../support/engine/shard-fixture.ts'
import { tableJobs } from '../../support/engine/sim-store.ts'
import { fc } from '../../support/property.ts'
import { scale } from '../../tier.ts'

type Key = {
  readonly name: Uint8Array
  /** Values after each acknowledged write. '' is a delete. */
  readonly states: string[]
  context: Uint8Array | undefined
  pending: { readonly result: Result<WriteResponse>; readonly next: string } | undefined
}

type Tally = {
  inRetirement: number
  checkpoints: number
  retirementsDeferred: number
  removalsDeferred: number
  tables: number
  segments: number
}

class PinRun {
  readonly random: SeededRandom
  readonly shards: number
  readonly isQueued: boolean
  readonly clock = new SimClock()
  readonly disk: SimDisk
  readonly catalog: SimCatalog
  readonly jobs: SimJobs
  readonly fixture: ShardFixture
  readonly keys: readonly Key[]
  readonly tally: Tally
  writes = 0

  constructor(seed: number, shards: number, completions: 'immediate' | 'queued', tally: Tally) {
    this.random = new SeededRandom(seed)
    this.shards = shards
    this.isQueued = completions === 'queued'
    this.tally = tally
    this.disk = new SimDisk({ random: this.random.fork('disk'), completions })
    this.catalog = new SimCatalog({ random: this.random.fork('catalog'), completions })
    this.jobs = new SimJobs(this.disk, tableJobs)
    this.keys = Array.from({ length: 400 }, (_, index) => ({
      name: toBytes(`{${index % 29}}key${index}`),
      states: [''],
      context: undefined,
      pending: undefined,
    }))
    this.fixture = this.open(this.disk, this.catalog, this.jobs, 1)
  }

  open(
    disk: SimDisk,
    catalog: SimCatalog,
    jobs: SimJobs,
    actor: number,
    pinned: readonly PinnedShard[] = [],
  ): ShardFixture {
    const fixture = new ShardFixture({
      disk,
      clock: this.clock,
      shards: this.shards,
      segmentBytes: 16384,
      segments: 24,
      budgetBytes: 8 * 16384,
      actor: { low: actor, high: 9 },
      unsyncedRecorded: true,
      syncedEnds: pinned.map(({ syncedEnd }) => syncedEnd),
      tables: { catalog, jobs, random: this.random.fork('tables') },
    })
    return fixture.open(() => disk.drain(this.random))
  }

  /** Runs some writes, shard iterations and table jobs. */
  live(steps: number): void {
    const { random } = this
    for (let step = 0; step < steps; step++) {
      if (random.chance(2, 3)) this.write()
      if (random.chance(1, 3)) this.fixture.iterate()
      if (random.chance(1, 20)) this.jobs.runNext(random)
      if (random.chance(1, 20)) {
        this.clock.advance(random.pick([1, 20, 1000]))
        this.fixture.tick()
      }
      if (random.chance(1, 4)) this.disk.step(random)
      if (random.chance(1, 4)) this.catalog.step()
      this.fixture.deliverResponses()
      this.collect()
    }
    assert.deepEqual([...this.fixture.failures, ...this.fixture.reports], [])
  }

  write(): void {
    const { random } = this
    const key = random.pick(this.keys)
    if (key.pending !== undefined) return
    const isDelete = key.states.at(-1) !== '' && random.chance(1, 5)
    const next = isDelete ? '' : `${++this.writes}:${'x'.repeat(random.below(500))}`
    const durability = random.pick(['sync', 'os'] as const)
    const options = { durability, timeoutMs: Limits.timeoutMsMax, context: key.context }
    const result = send<WriteResponse>((done) =>
      isDelete
        ? this.fixture.router.mutate(bucketOf(), { op: 'delete', key: key.name, options }, done)
        : this.fixture.router.mutate(bucketOf(), { op: 'put', key: key.name, value: toBytes(next), options }, done),
    )
    key.pending = { result, next }
    this.collect()
  }

  collect(): void {
    for (const key of this.keys) {
      if (key.pending === undefined || key.pending.result.calls === 0) continue
      const { result, next } = key.pending
      key.pending = undefined
      if (result.error !== undefined) {
        assert.equal(result.error.outcome, 'none', result.error.message)
        continue
      }
      key.states.push(next)
      key.context = result.response!.context
    }
  }

  holdAll(): PinnedShard[] {
    const responses = this.fixture.shards.map(({ store }) => {
      const response: { pinned: PinnedShard | undefined } = { pinned: undefined }
      store.pin.begin((error, pinned) => {
        assert.equal(error, undefined)
        response.pinned = pinned
      })
      return response
    })
    for (let round = 0; responses.some(({ pinned }) => pinned === undefined); round++) {
      assert.ok(round < 3000, 'The pin is granted')
      this.live(1)
      this.clock.advance(20)
      this.fixture.tick()
    }
    return responses.map(({ pinned }) => pinned!)
  }

  /** Holds all shards, then once more, as a node does. */
  pinTwice(): readonly PinnedShard[] {
    this.holdAll()
    return this.holdAll()
  }

  /** Tries to pin while a segment is being retired. */
  pinInRetirement(): readonly PinnedShard[] {
    const isRetiring = (): boolean =>
      this.fixture.shards.some(({ store }) => store.log.retiring && !store.log.isRetirementDeferred)
    for (let tries = 0; ; tries++) {
      for (let step = 0; step < 1000 && !isRetiring(); step++) this.live(1)
      const pinned = this.pinTwice()
      if (isRetiring()) this.tally.inRetirement++
      if (isRetiring() || tries === 20) return pinned
      for (const { store } of this.fixture.shards) store.pin.end()
    }
  }

  /** Makes a checkpoint in small steps while the shards run, then opens a node on the copy. */
  checkpoint(): void {
    const { random, tally, disk } = this
    const before = this.keys.map(({ states }) => states.length - 1)
    const pinned = this.isQueued && random.chance(1, 2) ? this.pinInRetirement() : this.pinTwice()
    const image = new SimDisk({ random: this.random.fork('image') })
    image.makeDirectoryNow('tables')
    for (const [shard, { segments }] of pinned.entries()) {
      image.makeDirectoryNow(directoryOf(shard))
      for (const { segment, bytes, head } of segments) {
        this.live(random.below(random.pick([20, 100])))
        const path = `${directoryOf(shard)}/${segmentFileName(segment)}`
        put(image, path, head ?? disk.contentsOf(path).subarray(0, bytes))
        if (head === undefined) tally.segments++
      }
    }
    if (this.fixture.shards.some(({ store }) => store.log.isRetirementDeferred)) tally.retirementsDeferred++
    for (const { store } of this.fixture.shards) store.pin.releaseLog()
    const ids = [...new Set(pinned.flatMap(({ stats }) => stats.map(({ tableId }) => tableId)))]
    this.live(300)
    for (const tableId of random.shuffle(ids)) {
      this.live(random.below(60))
      const path = `tables/${tableFileName(tableId)}`
      put(image, path, disk.contentsOf(path))
      tally.tables++
    }
    if (this.fixture.shards.some(({ store }) => store.tables.files.removalsDeferred > 0)) tally.removalsDeferred++
    for (const { store } of this.fixture.shards) store.pin.end()
    this.live(20)
    image.syncDirectoryNow('tables')
    const catalog = new SimCatalog({ random: this.random.fork('copied') })
    for (const [shard, each] of pinned.entries()) {
      const range = {
        firstPartition: firstPartitionOfShard(shard, this.shards),
        endPartition: firstPartitionOfShard(shard + 1, this.shards),
      }
      const edits = pinnedRows(each, shard, range).map(([key, value]) => ({ op: 'put', key, value }) as const)
      catalog.commit(edits, (error) => assert.equal(error, undefined))
    }
    this.compare(this.open(image, catalog, new SimJobs(image, tableJobs), 2, pinned), before)
    tally.checkpoints++
  }

  compare(restored: ShardFixture, before: readonly number[]): void {
    for (const [index, { name, states, pending }] of this.keys.entries()) {
      const seen = restored.get(name).values.map(({ value }) => textOf(value))
      // A pending write may have reached the log.
      const allowed = [...states.slice(before[index]), ...(pending === undefined ? [] : [pending.next])]
      assert.ok(seen.length <= 1, `${textOf(name)} has no siblings`)
      const short = (text: string): string => text.slice(0, 12)
      assert.ok(
        allowed.includes(seen[0] ?? ''),
        `${textOf(name)} holds "${short(seen[0] ?? '')}", not one of ${allowed.map(short)}`,
      )
    }
    restored.close()
  }

  run(): void {
    this.live(2500)
    for (let checkpoints = 0; checkpoints < 4; checkpoints++) {
      this.live(this.random.below(1200))
      this.checkpoint()
    }
  }
}

function put(disk: SimDisk, path: string, bytes: Uint8Array): void {
  const file = disk.createNow(path)
  file.writeNow(bytes, 0, bytes.length, 0)
  file.syncNow()
  file.close()
}

for (const [shards, completions] of [
  [1, 'immediate'],
  [2, 'queued'],
] as const) {
  test(`ShardStore.pin(): a copy made while ${shards} shards write recovers to a consistent state (${completions} disk) (slow)`, (t) => {
    const tally: Tally = {
      inRetirement: 0,
      checkpoints: 0,
      retirementsDeferred: 0,
      removalsDeferred: 0,
      tables: 0,
      segments: 0,
    }
    fc.assert(
      fc.property(fc.integer(), (seed) => new PinRun(seed, shards, completions, tally).run()),
      { numRuns: Math.ceil(4 * scale), endOnFailure: true },
    )
    t.diagnostic(JSON.stringify(tally))
    // Immediate operations are never in progress, so a pin cannot meet a retirement.
    if (completions !== 'queued') assert.equal(tally.inRetirement, 0)
    const expected = Object.keys(tally).filter((what) => what !== 'inRetirement' || completions === 'queued')
    expectCoverage(t, tally, expected)
  })
}

test('ShardStore.pin(): fails with NOT_READY before recovery, and releasing is harmless', () => {
  const fixture = new ShardFixture({ disk: new SimDisk(), clock: new SimClock() })
  const { store } = fixture
  let responded = 0
  store.pin.begin((error, pinned) => {
    responded++
    assert.equal(error?.code, 'NOT_READY')
    assert.equal(pinned, undefined)
  })
  store.pin.releaseLog()
  store.pin.end()
  assert.equal(responded, 1)
  fixture.open()
  fixture.close()
})
