/**
 * Runs the tests, and ends with their totals.
 *
 *   node test/suite.ts fast [FILE ...]    the tests of `npm test`
 *   node test/suite.ts slow [FILE ...]    the tests with a title that ends in ` (slow)`
 */
import { existsSync } from 'node:fs'
import { join, relative } from 'node:path'
import { closingLines, isPassed } from './runner/closing-lines.ts'
import { runTier } from './runner/run-tier.ts'
import { buildOnce } from './support/built-program.ts'
import { projectFiles } from './support/sources.ts'
import { scale, seed } from './tier.ts'

const root = join(import.meta.dirname, '..')
const [tier, ...named] = process.argv.slice(2)
const missing = named.find((file) => !existsSync(file))
if ((tier !== 'fast' && tier !== 'slow') || missing !== undefined) {
  console.error(missing === undefined ? 'Usage: node test/suite.ts fast|slow [FILE ...]' : `There is no ${missing}`)
  process.exit(2)
}

const files = named.length > 0 ? named.map((file) => relative(root, file)) : projectFiles('test/**/*.test.ts')
process.env['SUNWISE_TEST_BUILD'] = buildOnce()
const result = await runTier({ root, tier, files, print: (text) => process.stdout.write(text) })
console.log(`\nThe ${tier} tests, with SUNWISE_TEST_SEED=${seed} SUNWISE_TEST_SCALE=${scale}`)
console.log(closingLines(result).join('\n'))
process.exitCode = isPassed(result) ? 0 : 1
