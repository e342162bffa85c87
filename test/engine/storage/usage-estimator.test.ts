import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { readUsage } from '../../../src/engine/storage/bucket-usage.ts'
import { UsageEstimator } from '../../../src/engine/storage/usage-estimator.ts'
import { SimCatalog } from '../../sim/sim-catalog.ts'
import { SimDisk } from '../../sim/sim-disk.ts'
import { SimJobs } from '../../sim/sim-jobs.ts'
import { logDirectory, tableJobs, tablesDirectory, tablesOptions } from '../../support/engine/sim-store.ts'
import { StoreFixture } from '../../support/engine/store-fixture.ts'

const nowMs = 1_800_000_000_000
const value = new Uint8Array(1000)

/** Opens a store with the buckets 1 to 3, and memory for about 2,000 values. */
function opened(disk = new SimDisk(), catalog = new SimCatalog()) {
  for (const directory of [logDirectory, tablesDirectory]) disk.makeDirectoryNow(directory)
  const jobs = new SimJobs(disk, tableJobs)
  const random = new SeededRandom('usage')
  const tables = tablesOptions(catalog, { jobs, buckets: () => ({ live: new Set([1, 2, 3]), below: 4 }) })
  const fixture = new StoreFixture(disk, { tables, segmentBytes: 1 << 17, segments: 20, budgetBytes: 1 << 21 }).open()
  const { store } = fixture
  const estimator = new UsageEstimator(store)
  let monotonicMs = 0
  return {
    store,
    write(count: number, options: Parameters<StoreFixture['put']>[2] = {}, first = 0): void {
      for (let index = first; index < first + count; index++) {
        const bytes: Uint8Array = options.tombstone ? new Uint8Array(0) : value
        assert.equal(typeof fixture.put(`{${index % 16}}${index}`, bytes, options), 'number')
        store.commit()
        if (index % 8 === 0) store.tick(++monotonicMs, nowMs)
        jobs.runNext(random)
      }
    },
    estimate(atMs = nowMs) {
      monotonicMs += 60_000
      for (let bucket = 0; bucket < 3; bucket++) estimator.tick(monotonicMs, atMs)
      return readUsage(fixture.memory.usage)
    },
    restart() {
      fixture.close()
      return opened(disk, catalog)
    },
  }
}

function assertNear(estimate: number, actual: number): void {
  assert.ok(Math.abs(estimate - actual) <= 0.2 * actual, `${estimate} must be near ${actual}`)
}

test('The estimates of a few keys in memory are exact, with overwrites, deletes and expiry', () => {
  const { write, estimate } = opened()
  write(50)
  write(30, { expiresAtMs: nowMs + 1000 })
  write(10, { tombstone: true })
  write(3, { bucketId: 2 })
  const countsAt = (atMs: number) => estimate(atMs).map((each) => `${each.keys} ${each.expiring} ${each.ttlSumMs}`)
  assert.deepEqual(countsAt(nowMs), ['40 20 20000', '3 0 0', '0 0 0'])
  assert.deepEqual(countsAt(nowMs + 1000), ['20 0 0', '3 0 0', '0 0 0'])
})

test('A key in tables counts once, until it is deleted or expires, also after a restart (slow)', () => {
  const { store, write, estimate, restart } = opened()
  write(5, { bucketId: 2 })
  write(1000, { bucketId: 3, expiresAtMs: nowMs + 1000 })
  write(4000)
  assert.ok(store.index.entries < 2000, 'Most keys are in tables')
  const keysAt = (atMs: number): number[] => estimate(atMs).map(({ keys }) => keys)
  assert.deepEqual(keysAt(nowMs), [4000, 5, 1000])
  assert.deepEqual(keysAt(nowMs + 1000), [4000, 5, 0])
  write(4000)
  assertNear(estimate()[0]!.keys, 4000)
  write(2000, { tombstone: true })
  assertNear(estimate()[0]!.keys, 2000)
  assertNear(estimate()[0]!.bytes, 2000 * value.length)
  write(4000, { tombstone: true })
  assert.deepEqual(keysAt(nowMs), [0, 5, 1000])
  assert.deepEqual(estimate(), restart().estimate())
})

test('A key that a flush is moving from memory to a table counts once', () => {
  const { store, write, estimate } = opened()
  let [written, sweeps] = [0, 0]
  while (written < 3000) {
    write(1, {}, written++)
    if (!store.hasFlushedRecords) continue
    for (sweeps++; store.hasFlushedRecords; store.commit()) assert.ok((estimate()[0]?.keys ?? 0) <= written)
    assert.equal(estimate()[0]!.keys, written)
  }
  assert.ok(sweeps > 0)
})
