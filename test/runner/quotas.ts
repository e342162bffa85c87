/** Quotas of random tests: how often their rare cases must occur. */
import assert from 'node:assert/strict'
import type { TestContext } from 'node:test'
import type { Counts } from '../support/counts.ts'
import { defaults, seed } from '../tier.ts'

/**
 * Expects that each case of `minimums` occurred at least that often. A list of names expects each
 * of them once.
 *
 * Say a test needs three compactions to mean something, and the seed 7 draws only two. That is bad
 * luck, and no bug. Such a quota tests the generator, which one seed can do. So a shortfall fails
 * the test only with the default seed, and is only reported with any other.
 */
export function expectCoverage(
  t: Pick<TestContext, 'diagnostic'>,
  counts: Counts,
  minimums: Counts | readonly string[],
): void {
  const quotas = Array.isArray(minimums) ? minimums.map((name) => [name, 1] as const) : Object.entries(minimums)
  const shortfalls = quotas
    .filter(([name, minimum]) => !((counts[name] ?? 0) >= minimum))
    .map(([name, minimum]) => `${name}: ${counts[name] ?? 0} of ${Math.ceil(minimum)}`)
  if (shortfalls.length === 0) return
  const message = `The seed ${seed} drew too few cases (${shortfalls.join(', ')})`
  if (seed === defaults.seed) assert.fail(message)
  t.diagnostic(message)
}
