/**
 * The two tiers of tests, and the size and seed of the random ones.
 *
 * By default, every run draws the same cases, so that a commit always has the same result. Longer
 * runs by hand draw more and different cases: SUNWISE_TEST_SCALE multiplies their number, and
 * SUNWISE_TEST_SEED sets the seed. Neither may decide whether a test runs.
 */

/** A test or suite with such a title is slow. All other tests are part of `npm test`. */
export const slowTitle = / \(slow\)$/

export const scale = Number(process.env['SUNWISE_TEST_SCALE'] ?? 1)

export const seed = Number(process.env['SUNWISE_TEST_SEED'] ?? 1)

// With NaN or 0, most loops would end before their first case, and pass.
if (!(scale >= 1) || !Number.isSafeInteger(seed))
  throw new Error('SUNWISE_TEST_SCALE must be at least 1, and SUNWISE_TEST_SEED must be an integer')
