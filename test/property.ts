/** Exports fast-check, configured with the seed of the suite. */
import fc from 'fast-check'
import { seed } from './tier.ts'

// Nobody reads the counterexample for a deliberate bug, so it is not shrunk.
fc.configureGlobal({ seed, endOnFailure: process.env['SUNWISE_TEST_PLANT'] !== undefined })

export { fc }
