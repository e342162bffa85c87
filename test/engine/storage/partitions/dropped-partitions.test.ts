/**
 * A partition that moved to other nodes is dropped. Its records leave memory, log and tables. Hints
 * and other partitions stay. Its data never returns, even after a power cut at any time.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../../src/base/seeded-random.ts'
import type { StoredHint } from '../../../../src/cluster/repair/local-hints.ts'
import { hintBucketId } from '../../../../src/config.ts'
import { bucketIdAt } from '../../../../src/engine/storage/record.ts'
import type { ShardStore } from '../../../../src/engine/storage/store.ts'
import { LeafIndex } from '../../../../src/engine/storage/tables/format/leaf-index.ts'
import { LeafGroup } from '../../../../src/engine/storage/tables/reads/leaf-reads.ts'
import type { WriteResponse } from '../../../../src/model/requests.ts'
import { partitionOfKey } from '../../../../src/model/slots.ts'
import { SimCatalog } from '../../../sim/sim-catalog.ts'
import { SimClock } from '../../../sim/sim-clock.ts'
import { SimCrash, SimDisk } from '../../../sim/sim-disk.ts'
import { SimJobs } from '../../../sim/sim-jobs.ts'
import { textOf, toBytes } from '../../../support/bytes.ts'
import { bucketOf, ShardFixture, send } from '../../../support/engine/shard-fixture.ts'
import { hashSeed, tableJobs } from '../../../support/engine/sim-store.ts'
import { scale } from '../../../tier.ts'
import { treeFromScratch, visitPartition } from './partition-scan.ts'

const moved = partitionOfKey(toBytes('{given}'))
const segmentBytes = 16384

/** A node that shares some partitions with other nodes. */
class DropRun {
  readonly random: SeededRandom
  readonly clock = new SimClock()
  readonly disk: SimDisk
  readonly catalog: SimCatalog
  readonly hasTables: boolean
  /** Acknowledged values of the dropped partition, and of the others. */
  readonly gone = new Map<string, string>()
  readonly kept = new Map<string, string>()
  fixture!: ShardFixture
  #jobs!: SimJobs
  #actor = 1
  #starts = 0

  /** Starts with the disk and catalog of `before`, if given. */
  constructor(seed: string, hasTables = true, before?: DropRun) {
    this.random = new SeededRandom(seed)
    this.disk = new SimDisk({ random: this.random.fork('disk') })
    this.catalog = new SimCatalog({ random: this.random.fork('catalog') })
    this.hasTables = hasTables
    if (before !== undefined) {
      this.disk.restore(before.disk.snapshot())
      this.catalog.restore(before.catalog.snapshot())
      for (const [name, value] of before.gone) this.gone.set(name, value)
      for (const [name, value] of before.kept) this.kept.set(name, value)
    }
    this.start()
  }

  get store(): ShardStore {
    return this.fixture.store
  }

  start(): void {
    this.#jobs = new SimJobs(this.disk, tableJobs)
    const random = this.random.fork(`tables ${++this.#starts}`)
    this.fixture = new ShardFixture({
      disk: this.disk,
      clock: this.clock,
      segmentBytes,
      segments: 24,
      budgetBytes: (this.hasTables ? 8 : 24) * segmentBytes,
      actor: { low: this.#actor, high: 9 },
      tables: this.hasTables ? { catalog: this.catalog, jobs: this.#jobs, random, sliceBytesMin: 1 } : undefined,
    }).open()
  }

  crash(): void {
    this.disk.crash(this.random)
    this.catalog.crash(this.random)
    this.start()
  }

  /** Advances the clock and runs all work that is due. */
  rest(seconds: number): void {
    for (let left = seconds * 10; left > 0; left--) {
      this.clock.advance(100)
      this.fixture.tick()
      this.#jobs.runNext(this.random)
      this.#checkPower()
      if (this.fixture.actorIsStale === 0) continue
      this.fixture.actorIsStale = 0
      this.store.changeActor({ low: ++this.#actor, high: 9 })
    }
  }

  /** A dead process does nothing more, even if its objects still work. */
  #checkPower(): void {
    if (this.disk.hasCrashed) throw new SimCrash('The power is cut')
  }

  /** Retries until `isDone`, as a node does. */
  until(what: string, isDone: () => boolean): void {
    for (let tries = 0; !isDone(); tries++) {
      assert.ok(tries < 300, what)
      this.rest(0.2)
    }
  }

  put(name: string, value: string, values: Map<string, string>): void {
    const result = send<WriteResponse>((done) =>
      this.fixture.router.mutate(bucketOf(), { op: 'put', key: toBytes(name), value: toBytes(value) }, done),
    )
    // If memory is full, the write waits for a flush.
    for (this.fixture.iterate(); result.calls === 0; this.fixture.iterate()) this.rest(0.1)
    this.#checkPower()
    assert.equal(result.error, undefined)
    values.set(name, value)
  }

  /** Writes to the dropped partition and to others, far more than memory holds. */
  fill(count: number): void {
    const others = Array.from({ length: 6 }, (_, tag) => partitionOfKey(toBytes(`{${tag}}`)))
    assert.ok(!others.includes(moved))
    assert.ok(this.store.partitions.track([moved, ...new Set(others)], true))
    for (let index = 0; index < count; index++) {
      this.put(`{given}${index % 200}`, `given ${index} ${'g'.repeat(this.random.below(300))}`, this.gone)
      this.put(`{${index % 6}}${index % 100}`, `kept ${index} ${'k'.repeat(this.random.below(300))}`, this.kept)
      if (index % 10 === 0) this.rest(0.1)
    }
  }

  keepHint(index: number): void {
    const { error } = this.fixture.wait((done) => this.fixture.hints.keep(hintOf(index), undefined, 'sync', 1000, done))
    assert.equal(error, undefined)
  }

  hasHint(index: number): boolean {
    const { response } = this.fixture.wait<{ readonly hint: StoredHint | undefined }>((done) =>
      this.fixture.hints.read(hintOf(index), 1000, done),
    )
    return response!.hint !== undefined
  }

  valueOf(name: string): string | undefined {
    const { values } = this.fixture.get(toBytes(name))
    assert.ok(values.length <= 1)
    return values[0] === undefined ? undefined : textOf(values[0].value)
  }

  check(values: ReadonlyMap<string, string>): void {
    for (const [name, value] of values) assert.equal(this.valueOf(name), value, name)
  }

  /** Counts the records of the dropped partition, without hints. */
  recordsLeft(): number {
    let records = 0
    visitPartition(this.store, hashSeed, moved, (_u8, i32, at) => {
      if (bucketIdAt(i32, at) !== hintBucketId) records++
    })
    return records
  }
}

function hintOf(index: number) {
  return { target: 'n1', bucketId: 1, key: toBytes(`{given}${index}`) }
}

for (const hasTables of [true, false]) {
  const where = hasTables ? 'memory and tables' : 'memory'
  test(`ShardStore.drop(): a partition leaves ${where} for good; hints of its keys and other partitions stay (slow)`, () => {
    const run = new DropRun(`leaves ${where}`, hasTables)
    run.fill(hasTables ? 700 : 200)
    for (let index = 0; index < 40; index++) run.keepHint(index)
    run.rest(10)
    if (hasTables) assert.ok(run.store.tables.flushes > 2)
    const before = run.store.live.bytes
    assert.ok(run.recordsLeft() >= 150)
    assert.equal(run.store.partitions.drop([moved]), false, 'The drop waits until its log entry is synced')
    run.until('It is on stable storage', () => run.store.partitions.drop([moved]))
    run.until('Nothing is left', () => run.recordsLeft() === 0)
    run.rest(20)
    if (!hasTables) assert.ok(run.store.live.bytes < 0.7 * before, `${run.store.live.bytes} of ${before} bytes`)
    for (const restart of [() => {}, () => run.crash(), () => run.crash()]) {
      restart()
      run.rest(2)
      assert.equal(run.store.dotSetOf(moved), undefined)
      assert.equal(run.recordsLeft(), 0)
      run.check(run.kept)
      for (let index = 0; index < 40; index++) assert.ok(run.hasHint(index), `hint ${index}`)
    }
  })
}

test('ShardStore.drop(): partitions without hints leave the tables in one commit, without a job (slow)', () => {
  const run = new DropRun('one commit')
  run.fill(400)
  run.rest(20)
  const { tables, partitions } = run.store
  const dropped = [moved, ...['{0}', '{1}'].map((tag) => partitionOfKey(toBytes(tag)))]
  const { version, compactions } = tables
  run.until('dropped', () => partitions.drop(dropped))
  run.until('gone', () => dropped.every((each) => partitions.dropped.isGone(each)))
  assert.deepEqual([tables.version - version, tables.compactions - compactions], [1, 0])
  run.crash()
  assert.equal(run.recordsLeft(), 0)
  run.check(new Map([...run.kept].filter(([name]) => !dropped.includes(partitionOfKey(toBytes(name))))))
})

test('PartitionTrees: the build of a small partition skips its empty leaves (slow)', (t) => {
  const run = new DropRun('empty leaves')
  run.fill(400)
  const { trees } = run.store.partitions
  const [visit, blockOf] = [t.mock.method(LeafGroup.prototype, 'visit'), t.mock.method(LeafIndex.prototype, 'blockOf')]
  trees.build(moved, assert.ifError)
  run.until('The tree is there', () => trees.treeOf(moved) !== undefined)
  const calls = visit.mock.callCount() + blockOf.mock.callCount()
  assert.ok(calls > 0 && calls < 2 * run.gone.size, `${calls} calls`)
  assert.ok(trees.treeOf(moved)!.equals(treeFromScratch(run.store, hashSeed, moved)))
})

test('ShardStore.track(): a dropped partition restarts empty with a new actor, once its data is gone (slow)', () => {
  const run = new DropRun('comes back')
  run.fill(400)
  const { actor } = run.store
  run.until('dropped', () => run.store.partitions.drop([moved]))
  assert.equal(run.store.partitions.track([moved], true), false)
  run.until('It may begin', () => run.store.partitions.track([moved], false))
  assert.equal(run.recordsLeft(), 0)
  assert.ok(run.store.dotSetOf(moved)!.isEmpty, 'A dropped partition records no dots')
  assert.notEqual(run.store.actor, actor)
  run.put('{given}new', 'new', new Map())
  assert.equal(run.store.dotSetOf(moved)!.base(actor), 0, 'What the node wrote before is not known here')
  assert.equal(run.store.dotSetOf(moved)!.base(run.store.actor), 1)
  for (const restart of [() => run.crash(), () => run.rest(20), () => run.crash()]) {
    restart()
    assert.equal(run.store.dotSetOf(moved)!.base(run.store.actor), 1)
    assert.equal(run.valueOf('{given}new'), 'new')
    assert.equal(run.recordsLeft(), 1)
  }
})

test('ShardStore.track(): a hash tree requested before drop() has no data of the dropped partition (slow)', () => {
  const run = new DropRun('tree')
  run.fill(400)
  run.store.partitions.trees.build(moved, () => {})
  run.until('dropped', () => run.store.partitions.drop([moved]))
  run.until('It may begin', () => run.store.partitions.track([moved], true))
  const { trees } = run.store.partitions
  trees.build(moved, assert.ifError)
  run.until('The tree is there', () => trees.treeOf(moved) !== undefined)
  assert.ok(trees.treeOf(moved)!.equals(treeFromScratch(run.store, hashSeed, moved)))
})

test('Store: a dropped partition accepts writes again once its old data is gone (slow)', () => {
  const run = new DropRun('alone')
  run.fill(400)
  run.until('dropped', () => run.store.partitions.drop([moved]))
  assert.equal(run.fixture.put(toBytes('{given}1'), toBytes('early')).error?.code, 'NOT_READY')
  run.until('taken', () => run.fixture.put(toBytes('{given}1'), toBytes('late')).error === undefined)
  assert.equal(run.recordsLeft(), 1)
  run.crash()
  assert.equal(run.valueOf('{given}1'), 'late')
  assert.equal(run.valueOf('{given}2'), undefined)
})

test('ShardStore.drop(): changes nothing if the disk is full', () => {
  const run = new DropRun('full', false)
  run.fill(100)
  const dotSet = run.store.dotSetOf(moved)
  run.disk.capacityBytes = 0
  run.disk.fail({ kind: 'write', error: 'ENOSPC' })
  run.store.partitions.drop([moved])
  run.fixture.iterate()
  assert.equal(run.store.dotSetOf(moved), dotSet)
  assert.equal(run.store.partitions.dropped.has(moved), false)
  run.disk.capacityBytes = Number.POSITIVE_INFINITY
  run.disk.heal()
  run.check(run.gone)
  run.until('dropped', () => run.store.partitions.drop([moved]))
  run.until('gone', () => run.recordsLeft() === 0)
})

test('ShardStore.drop(): after a power cut, an unsynced drop is complete or undone', () => {
  const run = new DropRun('undone', false)
  run.fill(100)
  run.rest(1)
  const records = run.recordsLeft()
  const { syncs } = run.store.log
  // The clock stands still, so the ticks do not sync.
  for (let tick = 0; tick < 20; tick++) {
    assert.equal(run.store.partitions.drop([moved]), false)
    run.fixture.tick()
  }
  assert.equal(run.store.log.syncs, syncs)
  assert.equal(run.recordsLeft(), records, 'The records stay until the drop is synced')
  run.crash()
  // The drop was written, so it may have survived.
  if (run.store.dotSetOf(moved) === undefined) assert.equal(run.recordsLeft(), 0)
  else run.check(run.gone)
})

/** How far a run had come when the power was cut. */
type Reached = { isDropped: boolean; isBack: boolean; changesBefore: number }

const nothingReached = (): Reached => ({ isDropped: false, isBack: false, changesBefore: 0 })

/** Drops a partition, takes it back and writes to it. */
function giveAndTake(run: DropRun, reached: Reached, fresh: Map<string, string>): void {
  run.until('dropped', () => run.store.partitions.drop([moved]))
  reached.isDropped = true
  run.until('back', () => run.store.partitions.track([moved], true))
  reached.isBack = true
  reached.changesBefore = run.disk.changesTotal
  for (let index = 0; index < 60; index++) {
    run.put(`{given}${3 * index}`, `fresh ${index} ${'f'.repeat(200)}`, fresh)
    run.put(`{1}later${index}`, `kept ${index}`, run.kept)
    if (index % 10 === 0) run.rest(0.1)
  }
  run.rest(3)
}

test('ShardStore.drop(): a power cut at any moment leaves the whole partition or none of it (slow)', (t) => {
  const filled = new DropRun('filled')
  filled.fill(500)
  for (let index = 0; index < 20; index++) filled.keepHint(index)
  // Writes more, so that some of the hints go to tables.
  filled.fill(300)
  filled.fixture.close()
  const whole = new DropRun('sweep', true, filled)
  const first = whole.disk.changesTotal
  const all = nothingReached()
  giveAndTake(whole, all, new Map())
  const changes = whole.disk.changesTotal - first
  // Tries every change until the partition is back, and a sample of the later ones.
  const back = all.changesBefore - first
  const step = Math.max(1, Math.floor((changes - back) / (12 * scale)))
  const ends = { before: 0, dropped: 0, back: 0 }
  for (let change = 1; change <= changes; change += change < back + 5 ? 1 : step) {
    const run = new DropRun('sweep', true, filled)
    const reached = nothingReached()
    const fresh = new Map<string, string>()
    run.disk.crashAtChange(change)
    try {
      giveAndTake(run, reached, fresh)
    } catch (error) {
      if (!(error instanceof SimCrash)) throw error
    }
    run.crash()
    const where = `change ${change} of ${changes}, ${JSON.stringify(reached)}`
    run.check(run.kept)
    for (let index = 0; index < 20; index++) assert.ok(run.hasHint(index), `${where}: hint ${index}`)
    const dotSet = run.store.dotSetOf(moved)
    if (reached.isDropped) {
      // A dropped partition is not served. The restart must go on removing its data from the tables.
      const { dropped } = run.store.partitions
      run.until(`${where}: removed`, () => !dropped.has(moved) || dropped.isGone(moved))
      for (const [name, value] of run.gone) assert.notEqual(run.valueOf(name), value, `${where}: ${name} came back`)
    } else if (dotSet !== undefined) {
      assert.ok(!dotSet.isEmpty, where)
      run.check(run.gone)
    }
    for (const [name, value] of fresh) assert.equal(run.valueOf(name), value, `${where}: ${name} is lost`)
    if (fresh.size > 0) ends.back++
    else if (reached.isDropped) ends.dropped++
    else ends.before++
    // The node continues from there.
    if (!reached.isBack) {
      const again = new Map<string, string>()
      giveAndTake(run, reached, again)
      run.crash()
      run.rest(3)
      run.check(again)
      assert.equal(run.recordsLeft(), again.size, where)
      run.check(run.kept)
    }
  }
  t.diagnostic(`${changes} changes of the disk, ${back} until it is back: ${JSON.stringify(ends)}`)
  assert.ok(ends.before > 1 && ends.dropped > 1 && ends.back > 5)
})
