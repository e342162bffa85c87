/**
 * Compares Sunwise in this checkout with Sunwise in another one, in alternating rounds.
 *
 *     node native-free-bench/tools/compare.ts OTHER_CHECKOUT CASE ...
 *
 * Run `npm ci` in the other checkout first. Both sides run the cases of this checkout, so the other
 * one may be older than a case. Two processes with the same code can differ by 10 % for as long as
 * they run, so the rounds are spread over several starts.
 */
import { cpSync, readdirSync, symlinkSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { Command } from 'commander'
import { addCases, positiveInteger, settingsOf } from '../command-line.ts'
import { numberText } from '../format/text.ts'
import type { Case, Measurement, Settings, Start } from '../harness/case.ts'
import { withDataDirectory } from '../harness/data-directory.ts'
import { root } from '../harness/machine.ts'
import { closeAll, isInstalled, startAll } from '../harness/run-case.ts'
import { median, spread } from '../harness/statistics.ts'
import { serverCpu } from '../systems/server-under-load.ts'

/** One round of the other checkout, and one of this checkout. */
type Pair = [other: Measurement, own: Measurement]

type Options = { starts: number; smoke?: boolean }

const warmUpRounds = 3
const roundsPerStart = 5

/** Returns the setups of Sunwise in a case, such as with TLS, by their labels. */
function setupsOf({ name, sunwise, baselines }: Case): Map<string, Start> {
  const others = baselines.filter((baseline) => baseline.name === 'Sunwise' && isInstalled(baseline))
  return new Map([[name, sunwise], ...others.map(({ usage, start }) => [`${name} (${usage})`, start] as const)])
}

async function measure(starts: [other: Start, own: Start], own: Case, settings: Settings): Promise<Pair[]> {
  const systems = await startAll(starts, settings)
  const pairs: Pair[] = []
  try {
    for (let round = own.startsEmpty ? 0 : -warmUpRounds; round < roundsPerStart; round++) {
      const pair: Measurement[] = []
      for (const side of round % 2 === 0 ? [0, 1] : [1, 0]) pair[side] = await systems[side]!.run()
      if (round >= 0) pairs.push(pair as Pair)
    }
  } finally {
    await closeAll(systems)
  }
  return pairs
}

function changeText(pairs: readonly Pair[], unit: string, figureOf: (measurement: Measurement) => number): string {
  const ratios = pairs.map(([other, own]) => figureOf(own) / figureOf(other))
  const [from, to] = [0, 1].map((side) => numberText(median(pairs.map((pair) => figureOf(pair[side]!)))))
  return `${from} -> ${to} ${unit}, ${median(ratios).toFixed(2)}x (spread ${Math.round(100 * spread(ratios))} %)`
}

/** Copies this suite into `directory`, beside the sources of `checkout`. Returns the cases of the copy. */
async function casesFor(checkout: string, directory: string): Promise<Case[]> {
  const [suite, copy] = [join(root, 'native-free-bench'), join(directory, 'native-free-bench')]
  for (const name of readdirSync(suite))
    if (name !== 'results') cpSync(join(suite, name), join(copy, name), { recursive: true })
  for (const name of ['src', 'deploy']) symlinkSync(resolve(checkout, name), join(directory, name))
  symlinkSync(join(root, 'test'), join(directory, 'test'))
  return (await import(join(copy, 'cases', 'index.ts'))).allCases
}

async function compare(
  others: readonly Case[],
  cases: readonly Case[],
  { starts, smoke = false }: Options,
): Promise<void> {
  for (const own of cases) {
    const otherSetups = setupsOf(others.find(({ name }) => name === own.name)!)
    for (const [label, ownStart] of setupsOf(own)) {
      const otherStart = otherSetups.get(label)!
      const pairs: Pair[] = []
      for (let start = 1; start <= starts; start++) {
        console.error(`${label}: start ${start} of ${starts}`)
        pairs.push(
          ...(await withDataDirectory((directory) =>
            measure([otherStart, ownStart], own, settingsOf(directory, smoke)),
          )),
        )
      }
      console.log(`${label}: ${changeText(pairs, own.unit, ({ value }) => value)}`)
      if (pairs[0]!.every(({ metrics }) => metrics?.[serverCpu] !== undefined)) {
        console.log(`${label}: ${changeText(pairs, serverCpu, ({ metrics }) => metrics![serverCpu]!)}`)
      }
    }
  }
}

await new Command()
  .argument('<checkout>', 'directory of the other checkout')
  .argument('<cases...>', 'names of cases, as in npm run bench -- --help', addCases)
  .option('--starts <count>', `starts of the processes, with ${roundsPerStart} rounds each`, positiveInteger, 3)
  .option('--smoke', 'use tiny sizes, only to check that the comparison works')
  .action((checkout: string, cases: Case[], options: Options) =>
    withDataDirectory(async (directory) => compare(await casesFor(checkout, directory), cases, options)),
  )
  .parseAsync()
