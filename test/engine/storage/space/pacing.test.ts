/** The purger and the recycler of one shard, whose jobs and ticks run only when the test says so. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../../src/base/seeded-random.ts'
import { Limits } from '../../../../src/config.ts'
import { partitionOfKey } from '../../../../src/model/slots.ts'
import { SimCatalog } from '../../../sim/sim-catalog.ts'
import { SimClock } from '../../../sim/sim-clock.ts'
import { SimDisk } from '../../../sim/sim-disk.ts'
import { SimJobs } from '../../../sim/sim-jobs.ts'
import { toBytes } from '../../../support/bytes.ts'
import { writeEntry } from '../../../support/engine/request-frames.ts'
import { ShardFixture } from '../../../support/engine/shard-fixture.ts'
import { logDirectory, tableJobs } from '../../../support/engine/sim-store.ts'
import { StoreFixture } from '../../../support/engine/store-fixture.ts'

const value = new Uint8Array(1000)
const key = toBytes('key')

function openShard(segmentBytes = 64 * 1024, segments = 24) {
  const [disk, clock, random] = [new SimDisk(), new SimClock(), new SeededRandom('pacing')]
  const jobs = new SimJobs(disk, tableJobs)
  const tables = { catalog: new SimCatalog(), jobs, random }
  const sizes = { segmentBytes, segments, budgetBytes: segments * segmentBytes }
  const fixture = new ShardFixture({ disk, clock, tables, preallocate: false, ...sizes }).open()
  const pass = (ms: number, runsJobs = true): void => {
    for (let left = ms; left > 0; left -= 500) {
      clock.advance(500)
      fixture.tick()
      while (runsJobs && jobs.runNext(random));
    }
  }
  const beginFlush = (): void => {
    for (let index = 0; !fixture.store.isFlushing; index++) {
      fixture.put(toBytes(`{filler}${index}`), value)
      fixture.tick()
    }
  }
  return { disk, jobs, random, fixture, store: fixture.store, pass, beginFlush }
}

test('Recycler: keeps pace with overwrites between two ticks, so writers never wait (slow)', () => {
  const { fixture, store } = openShard(256 * 1024)
  fixture.tick()
  for (let index = 0; index < 8000; index++) {
    assert.equal(fixture.put(toBytes(`{hot}${index % 500}`), value).error, undefined)
    assert.ok(store.log.segmentsUsed < store.budget.segmentsAllowed() - 4, `Memory ran short at write ${index}`)
  }
  assert.ok(store.recycler.segments > 15)
  assert.equal(store.tables.flushes, 0)
})

test('Recycler: a quiet shard gives back the log files of expired keys, and recovers without them', () => {
  const { disk, random, fixture, store, pass } = openShard(64 * 1024, 64)
  const logFiles = (): number => disk.paths().filter((path) => path.endsWith('.wal')).length
  fixture.put(key, value)
  for (let index = 0; index < 1000; index++) fixture.put(toBytes(`{old}${index}`), value, { ttlMs: 1000 })
  assert.ok(logFiles() > 16 && store.tables.flushes === 0)
  pass(240_000)
  assert.ok(logFiles() <= 5, `${logFiles()} files are left`)
  assert.ok(store.maintenance.isAtRest)
  disk.crash(random)
  assert.equal(new ShardFixture(fixture.options).open().get(key).values.length, 1)
})

test('Purger: deleted and expired keys leave memory although it is not short', () => {
  const { fixture, store, pass } = openShard()
  for (const name of ['kept', 'deleted']) fixture.put(toBytes(name), value)
  fixture.put(toBytes('expired'), value, { ttlMs: 1000 })
  fixture.delete(toBytes('deleted'))
  pass(Limits.expiryGraceMs + 60_000)
  assert.deepEqual([store.index.entries, store.recycler.segments, store.maintenance.isAtRest], [1, 0, true])
})

test('Purger: keeps a tombstone while a flush or a table may have the value (slow)', () => {
  const { fixture, store, pass, beginFlush } = openShard()
  fixture.put(key, value)
  beginFlush()
  pass(2000)
  fixture.delete(key)
  pass(60_000, false)
  assert.deepEqual([store.live.tombstones, fixture.get(key).values], [1, []])

  const during = openShard()
  during.fixture.put(key, value)
  during.beginFlush()
  during.fixture.delete(key)
  during.pass(60_000, false)
  assert.equal(during.store.live.tombstones, 1)
})

test('Purger: keeps a tombstone until it is on stable storage', () => {
  const disk = new SimDisk()
  disk.makeDirectoryNow(logDirectory)
  const fixture = new StoreFixture(disk).open()
  const { store } = fixture
  fixture.put('key', value, { sync: true })
  store.commit()
  fixture.put('key', new Uint8Array(0), { tombstone: true })
  store.commit()
  for (const nowMs of [100_000, 150_000]) store.purger.tick(nowMs, nowMs)
  assert.equal(store.live.tombstones, 1)
  store.sync()
  for (const nowMs of [200_000, 250_000]) store.purger.tick(nowMs, nowMs)
  assert.equal(store.live.tombstones, 0)
})

test('A compaction keeps a tombstone while an older run has the value (slow)', () => {
  const { fixture, store, pass } = openShard()
  const keyOf = (round: number, index: number) => toBytes(`{all}${round}:${index}`)
  const fill = (round: number, flushes: number): void => {
    const goal = store.tables.flushes + flushes
    for (let index = 0; store.tables.flushes < goal; index++) {
      assert.ifError(fixture.put(keyOf(round, index), value).error)
      if (index % 50 === 0) pass(500)
    }
  }
  fill(0, 12)
  pass(120_000)
  const before = store.tables.compactions
  fixture.delete(keyOf(0, 0))
  pass(120_000)
  fill(1, 16)
  assert.ok(store.tables.compactions > before)
  assert.equal(fixture.get(keyOf(0, 0)).values.length, 0)
})

test('A compaction right after a flush keeps the tombstones that another replica lacks (slow)', () => {
  const { fixture, store, jobs, random, pass, beginFlush } = openShard()
  // The flush removes the keys of this partition from memory late.
  const names = Array.from({ length: 2000 }, (_, index) => `{root}${index}`)
  fixture.replica.track([partitionOfKey(toBytes(names[0]!))], true, 1000, (error) => assert.equal(error, undefined))
  fixture.settle()
  const { clock } = fixture.options
  for (const name of names) {
    const entry = writeEntry(toBytes(name.padEnd(100)), clock.epochMs(), { kind: 'delete', isBlind: false })
    fixture.submit(entry, assert.ifError)
    fixture.settle()
  }
  beginFlush()
  while (jobs.runNext(random));
  assert.equal(store.tables.flushes, 1)
  clock.advance(10_000)
  store.tick(clock.monotonicMs(), clock.epochMs())
  while (jobs.runNext(random));
  pass(10_000)
  assert.ok(store.tables.compactions > 0)
  const inTables = store.tables.snapshot.stats.reduce((sum, { tombstones }) => sum + tombstones, 0)
  assert.equal(inTables + store.live.tombstones, names.length)
})
