import assert from 'node:assert/strict'
import { test } from 'node:test'
import { runProcess } from '../support/test-process.ts'
import { defaults } from '../tier.ts'

/** Checks two quotas in a process with this seed. Diagnostics go to its standard output. */
function checkWith(seed: number, flushes: number) {
  const script = `
    import { expectCoverage } from '${import.meta.resolve('./quotas.ts')}'
    const t = { diagnostic: console.log }
    expectCoverage(t, { flushes: ${flushes}, checks: 1 }, { flushes: 3, checks: 1 })
    expectCoverage(t, ${flushes} < 3 ? {} : { passes: 1 }, ['passes'])`
  const env = { SUNWISE_TEST_SEED: String(seed) }
  return runProcess([process.execPath, '--input-type=module', '--eval', script], { env })
}

test('expectCoverage() fails for a shortfall with the default seed, and reports it with another (slow)', async () => {
  const met = await checkWith(defaults.seed, 3)
  assert.deepEqual([met.code, met.stdout], [0, ''])
  const failed = await checkWith(defaults.seed, 2)
  assert.equal(failed.code, 1)
  assert.match(failed.stderr, /drew too few cases \(flushes: 2 of 3\)/)
  const reported = await checkWith(defaults.seed + 1, 2)
  assert.equal(reported.code, 0)
  assert.match(reported.stdout, /\(flushes: 2 of 3\)\n.*\(passes: 0 of 1\)/)
})
