/**
 * Runs `tableWorkload` and injects one fault per run, at one disk call or catalog
 * commit: a power cut, a process crash, an I/O error or a full disk. After a restart, all
 * acknowledged data must be there.
 *
 * The workload first runs without faults, to count its calls. It must cover each kind of call in
 * flushes, compactions, starts, and the removal of log segments and tables.
 *
 * By default, each test tries an evenly spread sample of the calls. SUNWISE_TEST_SEED selects the
 * sample and SUNWISE_TEST_SCALE its size. `node test/engine/storage/tables/table-sweep.ts` crashes
 * at every call and every commit.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../../src/base/seeded-random.ts'
import { scale, seed } from '../../../tier.ts'
import { crashAt, type StorageWorkload, tableWorkload } from '../workload/storage-workload.ts'

/** Position of each sample within its interval, in [0, 1). */
const offset = new SeededRandom(seed).below(1000) / 1000

let countedRun: StorageWorkload | undefined

/** Runs the workload once without faults. */
function counted(): StorageWorkload {
  if (countedRun === undefined) {
    const run = tableWorkload()
    explain('nothing wrong', () => run.run())
    countedRun = run
  }
  return countedRun
}

/** Adds seed and place of the fault to errors. */
function explain(point: string, body: () => void): void {
  try {
    body()
  } catch (error) {
    throw new Error(`SUNWISE_TEST_SEED=${seed}, ${point}: ${error instanceof Error ? error.message : String(error)}`, {
      cause: error,
    })
  }
}

/** Returns about `most * scale` of the numbers from 1 to `count`, evenly spread. */
function pointsOf(count: number, most: number): number[] {
  assert.ok(count > 0, 'The run makes such a call')
  const wanted = Math.min(count, Math.max(2, Math.ceil(most * scale)))
  return Array.from({ length: wanted }, (_, index) => 1 + Math.floor(((index + offset) * count) / wanted))
}

test('Tables: the fault-injection workload covers every kind of disk call in every phase (slow)', (t) => {
  t.diagnostic(`SUNWISE_TEST_SEED=${seed}`)
  t.diagnostic(JSON.stringify([...counted().devices.callsSeen].sort()))
  t.diagnostic(
    JSON.stringify({ ...counted().tally, commits: counted().catalog.commits, calls: counted().disk.callsTotal }),
  )
  const wanted = [
    ...['create', 'write', 'sync', 'syncDirectory'].map((kind) => `flush: ${kind} tables`),
    ...['open', 'size', 'read', 'create', 'write', 'sync', 'syncDirectory'].map((kind) => `compact: ${kind} tables`),
    ...['list', 'open', 'size', 'read'].map((kind) => `start: ${kind} tables`),
    ...['list', 'open', 'read'].map((kind) => `start: ${kind} log`),
    ...['open', 'read', 'remove'].map((kind) => `serve: ${kind} tables`),
    ...['create', 'write', 'sync'].map((kind) => `serve: ${kind} log`),
  ]
  for (const what of wanted) assert.ok(counted().devices.callsSeen.has(what), `The run has no "${what}"`)
  assert.ok(
    counted().countOf('acknowledgedBytes') > counted().budgetBytes,
    'More was written than memory holds, so segments were retired',
  )
  assert.ok(counted().countOf('flushes') >= 4 && counted().countOf('compactions') >= 1)
  assert.ok(counted().countOf('compactionsAtOnce') > 0, 'Two compactions were under way at a time')
  assert.ok(counted().catalog.commits >= counted().countOf('flushes') + counted().countOf('compactions'))
})

for (const end of ['power', 'process'] as const) {
  test(`Tables: ${end === 'power' ? 'a power cut' : 'the end of the process'} at any call of the disk loses nothing (slow)`, () => {
    for (const nth of pointsOf(counted().disk.callsTotal, 16)) {
      explain(`${end} at call ${nth}`, () => crashAt({ end, nth }))
    }
  })

  test(`Tables: ${end === 'power' ? 'a power cut' : 'the end of the process'} at any commit of the catalog loses nothing (slow)`, () => {
    for (const nth of pointsOf(counted().catalog.commits, 5)) {
      for (const holds of [false, true]) {
        const point = `${end} at commit ${nth}, which ${holds ? 'holds' : 'does not hold'}`
        explain(point, () => crashAt({ end, nth, holds }))
      }
    }
  })
}

for (const kind of ['open', 'create', 'size', 'read', 'write', 'sync', 'remove', 'syncDirectory', 'list'] as const) {
  test(`Tables: an i/o error of any ${kind} loses nothing (slow)`, () => {
    for (const nth of pointsOf(counted().disk.calls[kind], 4)) {
      explain(`EIO at ${kind} ${nth}`, () => {
        const run = tableWorkload({ codes: ['DISK_FAILED', 'STORE_FULL', 'OVERLOADED'] })
        run.disk.fail({ kind, error: 'EIO', nth })
        run.run()
        run.checkRecovery()
      })
    }
  })
}

for (const kind of ['write', 'create'] as const) {
  test(`Tables: want of space at any ${kind} loses nothing (nightly)`, () => {
    for (const nth of pointsOf(counted().disk.calls[kind], 4)) {
      for (const times of [1, 6]) {
        explain(`ENOSPC at ${kind} ${nth}, ${times} times`, () => {
          const run = tableWorkload({ codes: ['DISK_FULL', 'STORE_FULL', 'OVERLOADED'] })
          run.disk.fail({ kind, error: 'ENOSPC', nth, times })
          run.run()
          run.checkRecovery()
        })
      }
    }
  })
}

for (const error of ['EIO', 'ENOSPC'] as const) {
  test(`Tables: ${error} of any commit of the catalog loses nothing (slow)`, () => {
    for (const nth of pointsOf(counted().catalog.commits, 6)) {
      explain(`${error} at commit ${nth}`, () => {
        const run = tableWorkload({
          codes: ['DISK_FAILED', 'DISK_FULL', 'STORE_FULL', 'OVERLOADED'],
          failAtCommit: { nth, error },
        })
        run.run()
        assert.ok(run.countOf('errors') > 0, 'The error is reported')
        run.checkRecovery()
      })
    }
  })
}
