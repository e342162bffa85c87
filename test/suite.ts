/** Runs a tier of the tests, and ends with their totals. CONTRIBUTING.md describes the tiers. */
import { randomInt } from 'node:crypto'
import { availableParallelism } from 'node:os'
import { join, relative } from 'node:path'
import { parseArgs } from 'node:util'
import { closingLines, isPassed } from './runner/closing-lines.ts'
import { groupsOf, partOf } from './runner/groups.ts'
import { readTimes, saveTimes } from './runner/recorded-times.ts'
import { runTier } from './runner/run-tier.ts'
import { isTier } from './runner/tiers.ts'
import { buildOnce } from './support/built-program.ts'
import { projectFiles } from './support/sources.ts'
import { defaults } from './tier.ts'

const usage = `Usage: node test/suite.ts [fast|slow|all] [FILE or FOLDER ...] [--part 1/5] [--save-times]

  fast           the tests without a mark (the default)
  slow           the tests whose title ends in " (slow)"
  all            every test, also " (nightly)", at its full size and with a new seed
  --part K/N     runs one of N parts that take about the same time
  --save-times   updates test/runner/times.json, by which files are ordered and parts are chosen`

const root = join(import.meta.dirname, '..')

function testFilesAt(path: string): string[] {
  const files = projectFiles(
    path.endsWith('.test.ts') ? relative(root, path) : join(relative(root, path), '**/*.test.ts'),
  )
  if (files.length === 0) throw new Error(`There is no test file at ${path}. For a source file, use: npm run t -- FILE`)
  return files
}

function readArguments() {
  try {
    const { values, positionals } = parseArgs({
      allowPositionals: true,
      options: { part: { type: 'string', default: '1/1' }, 'save-times': { type: 'boolean' } },
    })
    const [part = 0, parts = 0] = /^(\d+)\/(\d+)$/.exec(values.part)?.slice(1).map(Number) ?? []
    if (part < 1 || part > parts) throw new Error(`There is no part ${values.part}`)
    const [first] = positionals
    const [tier, paths] = isTier(first) ? [first, positionals.slice(1)] : (['fast', positionals] as const)
    const files = [...new Set((paths.length > 0 ? paths : [import.meta.dirname]).flatMap(testFilesAt))]
    return { tier, files, part, parts, savesTimes: values['save-times'] === true }
  } catch (error) {
    console.error(`${(error as Error).message}\n\n${usage}`)
    return process.exit(2)
  }
}

const { tier, files, part, parts, savesTimes } = readArguments()
const { env } = process
env['SUNWISE_TEST_SEED'] ??= String(tier === 'all' ? randomInt(1000, 1_000_000) : defaults.seed)
env['SUNWISE_TEST_SCALE'] ??= String(tier === 'all' ? 1 : defaults.scale)
const settings = `SUNWISE_TEST_SEED=${env['SUNWISE_TEST_SEED']} SUNWISE_TEST_SCALE=${env['SUNWISE_TEST_SCALE']}`
const lanes = availableParallelism()
console.log(`Building, then running ${tier} tests, ${lanes} at a time, with ${settings}`)

// Unlike the default for Ctrl-C, this removes the build.
process.on('SIGINT', () => process.exit(130))
// Coverage counts only code that runs from the sources.
if (env['NODE_V8_COVERAGE'] === undefined) env['SUNWISE_TEST_BUILD'] = buildOnce()
const result = await runTier({
  root,
  tier,
  lanes,
  groups: partOf(groupsOf(root, tier, files, readTimes(tier)), part, parts),
  resultsFolder: join('test-results', parts === 1 ? tier : `${tier}-${part}`),
  print: console.log,
})
if (savesTimes) saveTimes(tier, result.fileSeconds)
console.log(['', ...closingLines(result)].join('\n'))
if (result.failedGroups.length > 0) {
  const command = tier === 'fast' ? 'npm test' : `npm run test:${tier}`
  console.log(`To repeat: ${settings} ${command} -- ${result.failedGroups.flatMap(({ paths }) => paths).join(' ')}`)
}
process.exitCode = isPassed(result) ? 0 : 1
