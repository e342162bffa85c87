/**
 * Disk space of tables, compared with live data. A shard with real flushes and compactions on a
 * simulated disk runs one kind of work, then rests until nothing is left to compact. Runs are
 * deterministic: the clock is simulated, and jobs run on request.
 *
 * The bound compares the size of files on disk with the records of live keys.
 */
import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { bucketIdOf } from '../../../../src/base/ids.ts'
import { Limits } from '../../../../src/config.ts'
import { bucketOf } from '../../../support/engine/shard-fixture.ts'
import { scale } from '../../../tier.ts'
import { budgetBytes, mebi, SpaceRun, spaceMax } from './space-run.ts'

const keyCount = Math.ceil(4000 * Math.min(4, scale))
const keyOf = (index: number): string => `key ${index}`

function spaceTest(name: string, body: (run: SpaceRun, t: TestContext) => void): void {
  test(`Space: ${name}`, (t) => {
    const run = new SpaceRun()
    body(run, t)
    run.settle()
    t.diagnostic(run.figures)
    assert.deepEqual(run.fixture.reports, [])
    const { flushes, compactions } = run.fixture.store.tables
    assert.ok(
      flushes > 3 && compactions <= 4 * flushes,
      `A small shard does not run many tiny compactions: ${run.figures}`,
    )
  })
}

spaceTest('after overwrites, tables take at most 1.3 times the live data (nightly)', (run, t) => {
  for (let index = 0; index < keyCount; index++) run.put(keyOf(index))
  run.settle()
  t.diagnostic(`loaded: ${run.figures}`)
  for (let left = 3 * keyCount; left > 0; left--) run.put(keyOf(run.random.below(keyCount)))
  run.settle()
  assert.ok(run.tableBytes <= spaceMax * run.liveBytes, run.figures)
})

spaceTest('after deletions of nine keys in ten, tables take at most 1.3 times the live data (nightly)', (run) => {
  for (let index = 0; index < keyCount; index++) run.put(keyOf(index))
  for (let index = 0; index < keyCount; index++) if (index % 10 !== 0) run.delete(keyOf(index))
  // Deletions stay in memory until enough other data is written.
  for (let index = 0; index < keyCount; index++) run.put(`later ${index}`)
  run.settle()
  assert.ok(run.tableBytes <= spaceMax * run.liveBytes, run.figures)
})

spaceTest('what has expired leaves the disk (slow)', (run) => {
  for (let index = 0; index < keyCount; index++) {
    run.put(keyOf(index), index % 4 === 0 ? undefined : 600_000 + 10 * index)
  }
  run.settle()
  run.clock.advance(2_000_000 + Limits.expiryGraceMs)
  run.settle()
  assert.ok(run.tableBytes <= spaceMax * run.liveBytes, run.figures)
})

spaceTest('what was of a deleted bucket leaves the disk, without a write (slow)', (run) => {
  const other = bucketOf({ name: 'other', id: bucketIdOf(7) })
  for (let index = 0; index < keyCount; index++) {
    run.put(keyOf(index), undefined, index % 3 === 0 ? bucketOf() : other)
    if (index % 3 !== 0) run.live.delete(keyOf(index))
  }
  run.settle()
  assert.ok(run.tableBytes > 2 * run.liveBytes, run.figures)
  run.retiredBuckets.add(other.id)
  run.settle()
  assert.ok(run.tableBytes <= spaceMax * run.liveBytes, run.figures)
})

spaceTest('filled and emptied ten times, a shard takes no more disk and memory than before (nightly)', (run, t) => {
  const rounds: { disk: number; memory: number }[] = []
  for (let round = 0; round < 10; round++) {
    run.diskBytesMost = 0
    run.memoryBytesMost = 0
    for (let index = 0; index < keyCount / 2; index++) run.put(`${round} ${index}`)
    for (let index = 0; index < keyCount / 2; index++) run.delete(`${round} ${index}`)
    run.settle()
    rounds.push({ disk: run.diskBytesMost, memory: run.memoryBytesMost })
    const figures = `disk ${mebi(run.diskBytesMost)}, memory ${mebi(run.memoryBytesMost)}`
    t.diagnostic(`round ${round}: ${figures}; left ${mebi(run.tableBytes)}`)
    // Deletions that are only in memory may still hide data in tables.
    assert.ok(run.tableBytes <= budgetBytes, `Round ${round} leaves ${mebi(run.tableBytes)}`)
  }
  for (const what of ['disk', 'memory'] as const) {
    const bytes = rounds.map((round) => round[what])
    const [first, second] = [Math.max(...bytes.slice(0, 5)), Math.max(...bytes.slice(5))]
    assert.ok(second <= 1.25 * first, `The ${what} grew from ${mebi(first)} to ${mebi(second)}`)
  }
})
