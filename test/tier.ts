/**
 * The marks that assign a test to a tier, and the size and seed of random tests.
 *
 * By default, every run draws the same cases, so that a commit always has the same result.
 * SUNWISE_TEST_SEED chooses other cases, and SUNWISE_TEST_SCALE multiplies their number. Neither
 * may decide whether a test runs.
 */

/** CI runs a test or suite with such a title, but `npm test` does not. */
export const slowTitle = / \(slow\)$/

/** Only `npm run test:all` runs a test or suite with such a title. */
export const nightlyTitle = / \(nightly\)$/

export const withoutTier = (title: string): string => title.replace(slowTitle, '').replace(nightlyTitle, '')

/** The scale and seed of `npm test`, of CI, and of a file that runs alone. The full size has scale 1. */
export const defaults = { scale: 0.2, seed: 1 } as const

const requestedScale = Number(process.env['SUNWISE_TEST_SCALE'] ?? defaults.scale)

export const seed = Number(process.env['SUNWISE_TEST_SEED'] ?? defaults.seed)

// With NaN or 0, most loops would end before their first case, and pass.
if (!(requestedScale > 0) || !Number.isSafeInteger(seed))
  throw new Error('SUNWISE_TEST_SCALE must be above 0, and SUNWISE_TEST_SEED must be an integer')

/** Multiplies time limits and the cases of short tests. It is at least 1, because only long tests shrink. */
export const scale = Math.max(1, requestedScale)

/** Whether long tests have all their cases. A quota that needs them is checked only then. */
export const isFullSize = requestedScale >= 1

/** Returns the number of cases of a long test that has `fullCount` at its full size: at least one. */
export const cases = (fullCount: number): number => Math.max(1, Math.round(fullCount * requestedScale))

/** Returns a seed for each of `cases(fullCount)`. They count up from the seed of the run. */
export const seeds = (fullCount: number): number[] => Array.from({ length: cases(fullCount) }, (_, at) => seed + at)
