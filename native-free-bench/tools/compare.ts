/**
 * Compares Sunwise in this checkout with Sunwise in another one, in alternating rounds.
 *
 *     node native-free-bench/tools/compare.ts OTHER_CHECKOUT CASE ...
 *
 * Run `npm ci` in the other checkout first. Two processes with the same code can differ by 10 % for
 * as long as they run, so the rounds are spread over several starts.
 */
import { resolve } from 'node:path'
import { Command } from 'commander'
import { addCases, positiveInteger, settingsOf } from '../command-line.ts'
import { numberText } from '../format/text.ts'
import type { Case, Measurement, Start } from '../harness/case.ts'
import { withDataDirectory } from '../harness/data-directory.ts'
import { closeAll, isInstalled, startAll } from '../harness/run-case.ts'
import { median, spread } from '../harness/statistics.ts'
import { serverCpu } from '../systems/server-under-load.ts'

/** One round of the other checkout, and one of this checkout. */
type Pair = [other: Measurement, own: Measurement]

const warmUpRounds = 3
const roundsPerStart = 5

/** Returns the setups of Sunwise in a case, such as with TLS, by their labels. */
function setupsOf({ name, sunwise, baselines }: Case): Map<string, Start> {
  const others = baselines.filter((baseline) => baseline.name === 'Sunwise' && isInstalled(baseline))
  return new Map([[name, sunwise], ...others.map(({ usage, start }) => [`${name} (${usage})`, start] as const)])
}

async function measure(starts: [other: Start, own: Start], own: Case, directory: string): Promise<Pair[]> {
  const systems = await startAll(starts, settingsOf(directory, false))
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

async function main(checkout: string, cases: readonly Case[], { starts }: { starts: number }): Promise<void> {
  const { allCases } = (await import(resolve(checkout, 'native-free-bench/cases/index.ts'))) as { allCases: Case[] }
  for (const own of cases) {
    const other = allCases.find(({ name }) => name === own.name)
    if (other === undefined) throw new Error(`${checkout} has no case ${own.name}`)
    for (const [label, ownStart] of setupsOf(own)) {
      const otherStart = setupsOf(other).get(label)
      if (otherStart === undefined) {
        console.log(`${label}: ${checkout} does not have this setup`)
        continue
      }
      const pairs: Pair[] = []
      for (let start = 1; start <= starts; start++) {
        console.error(`${label}: start ${start} of ${starts}`)
        pairs.push(...(await withDataDirectory((directory) => measure([otherStart, ownStart], own, directory))))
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
  .action(main)
  .parseAsync()
