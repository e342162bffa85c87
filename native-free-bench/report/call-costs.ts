/** The table of docs/reference/call-costs.md. */
import { markdownTable, numberText } from '../format/text.ts'
import type { CaseResult } from '../harness/run-case.ts'

/** Returns a row for each kind of call, the one that is furthest behind its peer first. */
export function callCostTable(results: readonly CaseResult[]): string {
  const result = results.find(({ name }) => name === 'every-call')
  if (result === undefined) return 'The benchmark `every-call` has no published result yet.'
  const { name: peers, medians } = result.baselines[0]!
  const [server, embedded] = peers.split(' and ')
  const rows = Object.entries(result.sunwise.metrics).map(([metric, own]) => {
    const [, through, call] = /^(.+?): (.+)$/.exec(metric)!
    const theirs = medians!.metrics[metric]!
    const ratio = own / theirs
    return {
      ratio,
      cells: [through!, call!, numberText(own), numberText(Number(ratio.toPrecision(2)))],
    }
  })
  const table = markdownTable(
    ['Interface', 'Call', 'Sunwise, µs', "Times the peer's"],
    rows.sort((left, right) => right.ratio - left.ratio).map(({ cells }) => cells),
  )
  return `The peer is ${embedded} for the library, and ${server} for the other interfaces.\n\n${table}`
}
