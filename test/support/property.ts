/** Exports fast-check, configured with the seed of the suite. */
import fc from 'fast-check'
import { seed } from '../tier.ts'

// For a deliberate bug, the reason of the failure matters, and a small counterexample does not.
const hasBug = process.env['SUNWISE_TEST_PLANT'] !== undefined
fc.configureGlobal({ seed, endOnFailure: hasBug, includeErrorInReport: hasBug })

export { fc }
