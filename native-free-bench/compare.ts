/**
 * Compares this checkout with another one, in interleaved rounds of the same rows.
 *
 *     node native-free-bench/compare.ts OTHER_CHECKOUT [ROW ...] [--rounds 15] [--starts 3]
 *       [--case TEXT]
 *
 * Prints the median ratio of this checkout to the other, for the row's result and for the processor
 * time per operation. Run `npm ci` in the other checkout first.
 *
 * The rounds are spread over several starts of the processes, because two processes with the same
 * code can differ by 10 % for as long as they run.
 */
import { mkdirSync, mkdtempSync, rmSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { parseArgs } from 'node:util'
import type { Case, Measurement, Row } from './case.ts'
import { quantityText, summarize } from './harness.ts'
import { chosenRows, sizes } from './rows.ts'

/** V8 needs some seconds to reach full speed. */
const warmUpRounds = 3

/** Returns the measurements of each case, by round. */
async function measure(cases: readonly Case[], rounds: number): Promise<Measurement[][]> {
  const contenders = await Promise.all(cases.map((each) => each.contenders.find(({ role }) => role === 'ours')!.open()))
  const measurements = cases.map((): Measurement[] => [])
  try {
    for (let round = cases[0]!.isFreshEachRound ? 0 : -warmUpRounds; round < rounds; round++) {
      for (const side of round % 2 === 0 ? [0, 1] : [1, 0]) {
        const measurement = await contenders[side]!.run()
        if (round >= 0) measurements[side]!.push(measurement)
      }
    }
  } finally {
    await Promise.all(contenders.map((contender) => contender.close()))
  }
  return measurements
}

function changeText([before, after]: Measurement[][], unit: string, figureOf: (of: Measurement) => number): string {
  const ratio = summarize(after!.map((each, round) => figureOf(each) / figureOf(before![round]!)))
  const [from, to] = [before!, after!].map((side) => quantityText(summarize(side.map(figureOf)).median))
  return `${from} -> ${to} ${unit}, ${ratio.median.toFixed(2)}x (spread ${Math.round(100 * ratio.spread)} %)`
}

const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: {
    rounds: { type: 'string', default: '15' },
    starts: { type: 'string', default: '3' },
    case: { type: 'string', default: '' },
  },
})
const [checkout, ...names] = positionals
if (checkout === undefined) throw new Error('Name the directory of the other checkout')
const other: { rows: readonly Row[] } = await import(resolve(checkout, 'native-free-bench', 'rows.ts'))
const results = join(import.meta.dirname, 'results', 'latest')
mkdirSync(results, { recursive: true })
for (const row of chosenRows(names)) {
  const scratch = mkdtempSync(join(results, 'scratch-'))
  const casesOf = (of: Row | undefined): readonly Case[] =>
    of?.cases({ mode: 'default', scratch: mkdtempSync(join(scratch, 'side-')), ...sizes.default }) ?? []
  const otherCases = casesOf(other.rows.find(({ name }) => name === row.name))
  try {
    for (const after of casesOf(row)) {
      const before = otherCases.find(({ label }) => label === after.label)
      if (before === undefined || !after.label.includes(values.case)) continue
      const sides: Measurement[][] = [[], []]
      const starts = Number(values.starts)
      for (let start = 0; start < starts; start++) {
        const measured = await measure([before, after], Math.ceil(Number(values.rounds) / starts))
        for (const [side, measurements] of measured.entries()) sides[side]!.push(...measurements)
      }
      const texts = [changeText(sides, after.unit, ({ value }) => value)]
      const cpu = ['nodes cpu us/op', 'cpu us/op'].find((name) => name in sides[0]![0]!.counts)
      if (cpu !== undefined) texts.push(changeText(sides, cpu, ({ counts }) => counts[cpu]!))
      console.log(`${row.name} ${after.label}: ${texts.join('; ')}`)
    }
  } finally {
    rmSync(scratch, { recursive: true, force: true })
  }
}
