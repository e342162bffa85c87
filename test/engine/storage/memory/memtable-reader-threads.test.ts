/**
 * Lock-free reads beside a writer, on real threads, while segments are recycled and chunks split. A
 * read must never return a torn value or the value of another key, miss an existing key, or go back
 * in time.
 *
 * The same hunt must catch readers that are broken on purpose. Two of them get delays at the race,
 * which is only a few instructions wide. The correct reader must pass with the same delays.
 */
import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { scale } from '../../../tier.ts'
import { type HuntResult, hunt } from './hunt-writer.ts'
import { brokenReaders, slowerThanSplits, widenedRaces } from './hunted-reader.ts'
import { huntShrinks } from './shrink-hunt.ts'

const seed = Date.now() % 1_000_000

function diagnose(t: TestContext, result: HuntResult): void {
  t.diagnostic(`seed ${seed}: ${JSON.stringify(result)}`)
}

function assertHunted(result: HuntResult): void {
  assert.deepEqual(result.wrong, [], `seed ${seed}`)
  const seconds = result.durationMs / 1000
  assert.ok(result.recycledSegments > 20 * seconds, 'Segments were recycled all the time')
  assert.ok(result.splits > seconds, 'Chunks split all the time')
  assert.ok(result.reads > 5000 * seconds && result.hits > result.reads / 4 && result.misses > 0, 'Many reads ran')
  assert.ok(result.retries > 0, 'Some reads raced with a write')
}

test('MemtableReader reads current values while a writer changes them (slow)', async (t) => {
  const result = await hunt({ seed, durationMs: 1000 * scale, faults: {} })
  diagnose(t, result)
  assertHunted(result)
})

test('MemtableReader stays correct with delays at its race windows (slow)', async (t) => {
  const result = await hunt({ seed, durationMs: 750 * scale, faults: widenedRaces })
  diagnose(t, result)
  assertHunted(result)
})

for (const faults of Object.values(brokenReaders)) {
  test(`The hunt catches a reader that ${faults.bug.name} (slow)`, async (t) => {
    const result = await hunt({ seed, durationMs: 30_000, faults })
    diagnose(t, result)
    assert.notDeepEqual(result.wrong, [], 'A reader returned a wrong value')
  })
}

test('MemtableReader finds exactly the existing keys while partitions are rebuilt (nightly)', async (t) => {
  const result = await huntShrinks(750 * scale, {})
  t.diagnostic(JSON.stringify(result))
  assert.deepEqual(result.wrong, [])
  assert.ok(result.shrinks > 20, 'The partition was rebuilt many times')
  assert.ok(result.reads > 10_000 && result.retries > 0, 'Many reads ran, and some raced with a write')
})

test('MemtableReader finds existing keys while partitions are rebuilt, even with long delays (slow)', async (t) => {
  const result = await huntShrinks(750 * scale, slowerThanSplits)
  t.diagnostic(JSON.stringify(result))
  assert.deepEqual(result.wrong, [])
  assert.ok(result.shrinks > 20 && result.retries > 0, 'Reads raced with the shrink')
})

test('The hunt during rebuilds catches a reader that does not check the structure version (slow)', async (t) => {
  const result = await huntShrinks(30_000, brokenReaders.structure)
  t.diagnostic(JSON.stringify(result))
  assert.notDeepEqual(result.wrong, [], 'A reader returned a wrong value')
})
