/**
 * Compares the CPU time per operation of this checkout with that of another one.
 *
 *     node native-free-bench/tools/compare.ts OTHER_CHECKOUT CASE ...
 *
 * Both builds run the cases of this checkout, so the other one may be older than a case. Two
 * processes with the same code can differ by 10 % for as long as they run, so the rounds are spread
 * over several starts.
 */
import { existsSync } from 'node:fs'
import { availableParallelism } from 'node:os'
import { join } from 'node:path'
import { Command } from 'commander'
import { addCases, positiveInteger, settingsOf } from '../command-line.ts'
import { refusalOf, setupsOf } from '../compare/setups.ts'
import { type Cost, measureSideBySide, roundsPerStart } from '../compare/side-by-side.ts'
import { numberText } from '../format/text.ts'
import { withBuildOf } from '../harness/build.ts'
import { type Case, debianPackages } from '../harness/case.ts'
import { withDataDirectory } from '../harness/data-directory.ts'
import { isOnPath, root } from '../harness/machine.ts'
import { isInstalled } from '../harness/run-case.ts'
import { median, spread } from '../harness/statistics.ts'

type Options = { starts: number; smoke?: boolean }

const needs = 'Linux, taskset (Debian: util-linux) and two cores'

/** Returns all reasons why the comparison cannot run. */
function problemsOf(checkout: string, cases: readonly Case[]): string[] {
  const problems: string[] = []
  if (process.platform !== 'linux' || !isOnPath('taskset') || availableParallelism() < 2) {
    problems.push(`Cannot compare on this machine: that needs ${needs}.`)
  }
  if (!existsSync(join(checkout, 'deploy', 'build.ts')) || !existsSync(join(checkout, 'node_modules'))) {
    problems.push(`Cannot build ${checkout}. Name a checkout of Sunwise, and run \`npm ci\` there first.`)
  }
  for (const each of cases) {
    const { name, program } = each
    const refusal = refusalOf(each)
    if (refusal !== undefined) {
      problems.push(`Cannot compare ${name}: ${refusal}. Run \`npm run bench -- ${name}\` in each checkout.`)
    } else if (!isInstalled(each)) {
      problems.push(`Cannot compare ${name} without ${program}. On Debian: apt install ${debianPackages[program!]}`)
    }
  }
  return problems
}

/** Each round has the cost of the other checkout, and then that of this one. */
function resultText(rounds: readonly Cost[][]): string {
  const change = (figure: keyof Cost): string =>
    [0, 1].map((side) => numberText(median(rounds.map((round) => round[side]![figure])))).join(' -> ')
  const ratios = rounds.map(([other, own]) => own!.micros / other!.micros)
  return (
    `${median(ratios).toFixed(2)}x the CPU time (spread ${Math.round(100 * spread(ratios))} %), ` +
    `${change('micros')} µs/op, V8's helpers ${change('helperMicros')}`
  )
}

async function compare(builds: readonly string[], cases: readonly Case[], options: Options): Promise<void> {
  const { starts, smoke = false } = options
  for (const label of cases.flatMap((each) => [...setupsOf(each).keys()])) {
    const rounds: Cost[][] = []
    for (let start = 1; start <= starts; start++) {
      console.error(`${label}: start ${start} of ${starts}`)
      rounds.push(...(await withDataDirectory((path) => measureSideBySide(builds, label, settingsOf(path, smoke)))))
    }
    console.log(`${label}: ${resultText(rounds)}`)
  }
  if (smoke) console.log('This was a smoke run. Its figures mean nothing.')
}

// An ordinary exit stops the servers and removes their data.
for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => process.exit(130))

await new Command()
  .description(`Compares the CPU time per operation of this checkout with another one. Needs ${needs}.`)
  .argument('<checkout>', 'directory of the other checkout')
  .argument('<cases...>', 'names of cases, as in npm run bench -- --help', addCases)
  .option('--starts <count>', `starts of the processes, with ${roundsPerStart} rounds each`, positiveInteger, 3)
  .option('--smoke', 'use tiny sizes, only to check that the comparison works')
  .action((checkout: string, cases: Case[], options: Options, command: Command) => {
    const problems = problemsOf(checkout, cases)
    if (problems.length > 0) command.error(problems.join('\n'))
    return withBuildOf(checkout, (other) => withBuildOf(root, (own) => compare([other, own], cases, options)))
  })
  .parseAsync()
