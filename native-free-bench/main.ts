/** `npm run bench`. Progress goes to stderr, and the results to stdout. */
import { execFileSync } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { Command, Option } from 'commander'
import { formatDuration } from '../src/cli/quantity.ts'
import { textTable } from '../src/cli/text-table.ts'
import { allCases } from './cases/index.ts'
import { addCases, positiveInteger, settingsOf } from './command-line.ts'
import { withOwnBuild } from './harness/build.ts'
import { type Case, debianPackages } from './harness/case.ts'
import { resultsFolder, withDataDirectory } from './harness/data-directory.ts'
import { describeEnvironment, root } from './harness/machine.ts'
import { progressOf } from './harness/progress.ts'
import { isInstalled, runCase } from './harness/run-case.ts'
import {
  isComplete,
  type PublishedResult,
  publishedCases,
  readPublished,
  withNewResults,
  writePublished,
} from './report/published.ts'
import { metricRows, terminalTable } from './report/terminal.ts'

type Options = { all?: boolean; rounds: number; seconds?: number; keys?: number; smoke?: boolean; publish?: boolean }

const isPublished = (name: string): boolean => publishedCases.some((each) => each.name === name)

function caseList(): string {
  const rows = allCases.map((each) => [
    `  ${each.name}${isPublished(each.name) ? ' *' : ''}`,
    formatDuration(1000 * each.estimatedSeconds),
    each.title,
  ])
  return `\nCases (* is published, and runs by default):\n${textTable(['  NAME', 'TAKES', 'MEASURES'], rows)}`
}

function reportMissingPrograms(cases: readonly Case[]): void {
  const missing = cases.flatMap((each) => [each, ...each.baselines]).filter((each) => !isInstalled(each))
  for (const [program, users] of Map.groupBy(missing, ({ program }) => program!)) {
    const name = [...new Set(users.map(({ name }) => name))].join(', ')
    console.error(`Skipping ${name}: ${program} is not on the PATH. On Debian: apt install ${debianPackages[program]}`)
  }
}

/** Runs the cases one after another. A failed case sets the exit code, and the others still run. */
async function runCases(cases: readonly Case[], options: Options): Promise<PublishedResult[]> {
  const { smoke = false, seconds, keys } = options
  const durationMs = seconds && 1000 * seconds
  const machine = describeEnvironment()
  const results: PublishedResult[] = []
  for (const [index, benchmark] of cases.entries()) {
    const rounds = benchmark.runsOnce ? 1 : options.rounds
    const environment = `${machine}; ${rounds} ${rounds === 1 ? 'round' : 'rounds'}.`
    const onStep = progressOf(cases, index, rounds, console.error)
    try {
      const result = await withDataDirectory((path) =>
        runCase(benchmark, { ...settingsOf(path, smoke), durationMs, keys }, rounds, onStep),
      )
      results.push({ ...result, environment })
    } catch (error) {
      console.error(`${benchmark.name} failed:`, error)
      process.exitCode = 1
    }
  }
  return results
}

function publish(results: readonly PublishedResult[]): void {
  for (const result of results) {
    if (!isPublished(result.name)) console.error(`${result.name} is not published, because no page shows it.`)
    else if (!isComplete(result)) console.error(`${result.name} is not published, because a baseline is missing.`)
  }
  writePublished(withNewResults(readPublished(), results))
  execFileSync(process.execPath, [join(root, 'docs', 'scripts', 'readme.ts'), '--tables'], { stdio: 'inherit' })
}

async function main(named: readonly Case[], options: Options): Promise<void> {
  const chosen = options.all ? allCases : named.length > 0 ? named : publishedCases
  reportMissingPrograms(chosen)
  const cases = chosen.filter(isInstalled)
  const results = await withOwnBuild(() => runCases(cases, options))
  if (results.length === 0) return
  console.log(`\n${terminalTable(results)}`)
  for (const [name, system, metrics] of metricRows(results)) console.log(`${name}, ${system}: ${metrics}`)
  console.log('The spread says how much the ratio varied between the rounds. For times, lower is faster.')
  console.log(`Measured in ${formatDuration(performance.now())}: ${results[0]!.environment}`)
  if (results.length < cases.length) console.log(`${cases.length - results.length} of the cases failed: see above.`)
  if (options.smoke) return console.log('This was a smoke run. Its figures mean nothing.')
  writeFileSync(join(resultsFolder, 'latest.json'), `${JSON.stringify(results, undefined, 2)}\n`)
  console.log('Latencies and CPU times are in native-free-bench/results/latest.json.')
  if (options.publish) publish(results)
}

// An ordinary exit stops the servers and removes their data.
for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => process.exit(130))

await new Command('npm run bench --')
  .description('Measures Sunwise side by side with other stores on this machine.')
  .argument('[cases...]', 'names of cases, or of a group such as ycsb or cluster', addCases)
  .option('--all', 'run all cases')
  .option('--rounds <count>', 'measured rounds per case', positiveInteger, 5)
  .option('--seconds <count>', 'another duration for the cases with sustained load', positiveInteger)
  .option('--keys <count>', 'another number of keys for the cases with large data', positiveInteger)
  .option('--smoke', 'use tiny sizes, only to check that the cases work')
  .addOption(
    new Option('--publish', 'update the tables and the charts of the documentation').conflicts([
      'smoke',
      'seconds',
      'keys',
    ]),
  )
  .addHelpText('after', caseList)
  .action(main)
  .parseAsync()
