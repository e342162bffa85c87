/** Tables give their space back by the stored size of what is dead, whatever the sizes of the other values. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { bucketIdOf } from '../../../../../src/base/ids.ts'
import { Limits } from '../../../../../src/config.ts'
import { toBytes } from '../../../../support/bytes.ts'
import { bucketOf, strongBucket } from '../../../../support/engine/shard-fixture.ts'
import { SmallDiskNode } from '../../workload/small-disk-node.ts'
import { budgetBytes, SpaceRun } from '../space-run.ts'

const largeBytes = 50_000
const fillerBytes = 8000
const smallBytes = 40
const smallPerLarge = 25
const larges = Array.from({ length: 40 }, (_, index) => index)
const smallKeys = Array.from({ length: smallPerLarge * larges.length }, (_, index) => `small ${index}`)
const allLargeBytes = larges.length * largeBytes
const spread = (index: number): string => `large ${index}`
const clustered = (index: number): string => `{one} large ${index}`
const hourMs = 3_600_000

/** Writes the small values among the large ones, and moves all to tables. */
function load(run: SpaceRun, putLarge: (index: number, value: Uint8Array) => void): void {
  for (const index of larges) {
    putLarge(index, run.randomValue(largeBytes))
    for (const key of smallKeys.slice(smallPerLarge * index, smallPerLarge * (index + 1)))
      run.put(key, undefined, bucketOf(), run.randomValue(smallBytes))
  }
  flushAll(run)
  run.settle()
}

/** Fills memory with other values, so that all earlier records go to tables. By default those values expire. */
function flushAll(run: SpaceRun, { isKept = false } = {}): void {
  for (let left = budgetBytes; left > 0; left -= fillerBytes)
    run.put(`filler ${left}`, isKept ? undefined : 1000, bucketOf(), run.randomValue(fillerBytes))
}

function assertFreed(run: SpaceRun, beforeBytes: number): void {
  run.settle()
  assert.ok(beforeBytes > allLargeBytes, `The large values were in tables: ${beforeBytes} bytes`)
  assert.ok(beforeBytes - run.tableBytes > 0.85 * allLargeBytes, `${run.tableBytes} of ${beforeBytes} bytes are left`)
  assert.deepEqual(run.fixture.reports, [])
  for (const key of smallKeys.filter((_, index) => index % 100 === 0))
    assert.equal(run.fixture.get(toBytes(key)).values.length, 1, key)
}

const small = toBytes('small')
const removals = {
  deleted: (run: SpaceRun, key: string, bucket = bucketOf()) => run.delete(key, bucket),
  'replaced by small ones': (run: SpaceRun, key: string, bucket = bucketOf()) => run.put(key, undefined, bucket, small),
}
const sequels = {
  'in memory': () => {},
  'and flushed': flushAll,
  'before a restart': (run: SpaceRun) => run.restart(),
}

for (const [removal, remove] of Object.entries(removals)) {
  for (const [sequel, follow] of Object.entries(sequels)) {
    for (const [place, keyOf] of Object.entries({ 'many partitions': spread, 'one partition': clustered })) {
      const tier = (keyOf === spread) === (removal === 'deleted') ? 'slow' : 'nightly'
      test(`Dead space: large values in ${place} leave the disk when ${removal} ${sequel} (${tier})`, () => {
        const run = new SpaceRun()
        load(run, (index, value) => run.put(keyOf(index), undefined, bucketOf(), value))
        const before = run.tableBytes
        for (const index of larges) remove(run, keyOf(index))
        follow(run)
        assertFreed(run, before)
        run.restart()
        for (const index of larges) {
          const values = run.fixture.get(toBytes(keyOf(index))).values.map(({ value }) => value.length)
          assert.deepEqual(values, removal === 'deleted' ? [] : [small.length])
        }
      })
    }
  }

  test(`Dead space: large values of a strong bucket leave the disk when ${removal} (slow)`, () => {
    const run = new SpaceRun()
    load(run, (index, value) => run.put(spread(index), undefined, strongBucket, value))
    const before = run.tableBytes
    for (const index of larges) remove(run, spread(index), strongBucket)
    assertFreed(run, before)
  })
}

test('Dead space: the large values of a deleted bucket leave the disk, also among 40 other buckets (slow)', () => {
  const run = new SpaceRun()
  const buckets = Array.from({ length: 41 }, (_, at) => bucketOf({ name: `b${at}`, id: bucketIdOf(10 + at) }))
  const last = buckets.pop()!
  load(run, (index, value) => {
    run.put(spread(index), undefined, last, value)
    // Tables list these buckets first.
    for (const bucket of buckets) run.put(`{${index % 4}} other ${index}`, undefined, bucket, small)
  })
  const before = run.tableBytes
  run.retiredBuckets.add(last.id)
  assertFreed(run, before)
})

test('Dead space: expired values leave the disk, also beside values that compress well (slow)', () => {
  const run = new SpaceRun({ compresses: true })
  for (let index = 0; index < 120; index++) {
    run.put(`{one} ${index} zeros`, undefined, bucketOf(), new Uint8Array(largeBytes))
    run.put(`{one} ${index}`, hourMs, bucketOf(), run.randomValue(largeBytes / 20))
  }
  run.settle()
  const before = run.tableBytes
  run.clock.advance(2 * hourMs + Limits.expiryGraceMs)
  run.settle()
  assert.ok(run.tableBytes < before / 2, `${run.tableBytes} of ${before} bytes are left`)
})

test('Dead space: a large sibling that has expired leaves the disk (slow)', () => {
  const run = new SpaceRun()
  load(run, (index, value) => {
    const key = toBytes(spread(index))
    const { context } = run.fixture.get(key)
    run.put(spread(index), hourMs, bucketOf(), value)
    assert.equal(run.fixture.put(key, small, { context }).error, undefined)
    assert.equal(run.fixture.get(key).values.length, 2)
    run.workFor(value.length)
  })
  const before = run.tableBytes
  run.clock.advance(2 * hourMs + Limits.expiryGraceMs)
  assertFreed(run, before)
})

for (const sequel of ['stay in memory', 'are flushed']) {
  test(`Dead space: many small deletes that ${sequel} do not rewrite the large values (slow)`, () => {
    const run = new SpaceRun({ sliceBytesMin: 256 << 10 })
    for (let index = 0; index < 600; index++)
      run.put(`kept ${index}`, undefined, bucketOf(), run.randomValue(fillerBytes))
    load(run, (index, value) => run.put(spread(index), undefined, bucketOf(), value))
    const { tables } = run.fixture.store
    const [stored, compacted] = [run.tableBytes, tables.bytesCompacted]
    for (const key of smallKeys) run.delete(key)
    if (sequel === 'stay in memory') run.settle()
    else {
      flushAll(run, { isKept: true })
      // An idle shard would merge the filler with the older runs, whatever is dead.
      for (let step = 0; step < 100; step++) run.work(30)
    }
    assert.ok(tables.bytesCompacted - compacted < stored / 2, `${tables.bytesCompacted - compacted} of ${stored} bytes`)
  })
}

test('Dead space: deleted values that compress well do not rewrite the others (slow)', () => {
  const run = new SpaceRun({ compresses: true })
  load(run, (index, value) => {
    run.put(spread(index), undefined, bucketOf(), value)
    run.put(`zeros ${index}`, undefined, bucketOf(), new Uint8Array(largeBytes))
  })
  const { tables } = run.fixture.store
  const compacted = tables.bytesCompacted
  assert.ok(run.tableBytes < 1.2 * allLargeBytes, `The tables are compressed: ${run.figures}`)
  for (const index of larges) run.delete(`zeros ${index}`)
  run.settle()
  assert.equal(tables.bytesCompacted, compacted)
})

test('Dead space: a full disk accepts writes again once its large values are deleted (slow)', () => {
  const sizes = { capacityBytes: 6 << 20, reserveBytes: 512 << 10, budgetBytes: 1 << 20, segmentBytes: 64 << 10 }
  const node = new SmallDiskNode({ seed: 1, ...sizes })
  node.pass(1000)
  const large: string[] = []
  for (let index = 0; !node.reserve.isFull; index++) {
    assert.ok(index < 30_000, 'The disk fills up')
    const [key, isLarge] = [`{${index % 7}}key${index}`, index % 100 === 0]
    const code = node.put(key, isLarge ? 'x'.repeat(20_000) : 'x')
    if (isLarge && code === undefined) large.push(key)
    if (index % 8 === 0) node.pass(20)
    if (code !== undefined) node.pass(6_000)
  }
  node.pass(10_000)
  assert.equal(node.put('more', 'value'), 'DISK_FULL')
  for (const key of large) assert.equal(node.delete(key), undefined)
  node.pass(20_000)
  assert.equal(node.put('more', 'value'), undefined, `${node.bytesOfTables} bytes are in tables`)
  node.crash('power')
  node.readAll()
})
