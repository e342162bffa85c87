/**
 * The published results of the bench, in docs/evidence/bench.json. `npm run bench -- --paste`
 * replaces the rows that it has measured. The tables of the pages are generated from this file.
 */
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'

export type PublishedRow = {
  readonly name: string
  /** Commit, date, machine and versions of the run that measured the row. */
  readonly run: string
  /** The cells of each line: work, Sunwise, against, ratio, gate, verdict. */
  readonly lines: readonly (readonly string[])[]
}

const pathOf = (root: string): string => join(root, 'docs', 'evidence', 'bench.json')

export function readBench(root: string): readonly PublishedRow[] {
  return JSON.parse(readFileSync(pathOf(root), 'utf8')) as PublishedRow[]
}

export function writeBench(root: string, rows: readonly PublishedRow[]): void {
  writeFileSync(pathOf(root), `${JSON.stringify(rows, undefined, 2)}\n`)
}

/** Returns the rows that `names` lists, in that order. A measured row replaces a published one. */
export function withMeasured(
  published: readonly PublishedRow[],
  measured: readonly PublishedRow[],
  names: readonly string[],
): PublishedRow[] {
  return names.flatMap((name) => [...measured, ...published].find((row) => row.name === name) ?? [])
}

/** Returns a list of the runs with their rows, and the table of all lines. */
export function benchTable(rows: readonly PublishedRow[]): string {
  const runs = [...Map.groupBy(rows, ({ run }) => run)].map(
    ([run, own]) => `- ${own.map(({ name }) => name).join(', ')}: ${run}`,
  )
  const lines = rows.flatMap(({ name, lines }) => lines.map((cells) => [name, ...cells]))
  const head = ['Row', 'Work', 'Sunwise', 'Against', 'Ratio', 'Gate (stretch)', 'Verdict']
  return `${runs.join('\n')}\n\n${table(head, lines)}`
}

/** The lines that the README shows, and its words for them. */
const summaryLines = [
  { row: 'E1b', work: '1M keys', against: 'lmdb', name: 'In the process: read from memory', peer: 'lmdb' },
  { row: 'E2', work: ', compacted', against: 'db_bench', name: 'In the process: read from files', peer: 'RocksDB' },
  { row: 'E9', work: '', against: 'db_bench', name: 'In the process: synced write, 64 writers', peer: 'RocksDB' },
  { row: 'R1', work: 'get,', against: 'Redis', name: 'One server, Node client: read', peer: 'Redis' },
  { row: 'R1', work: 'put,', against: 'Redis', name: 'One server, Node client: synced write', peer: 'Redis' },
  { row: 'Q1', work: '', against: 'etcd', name: 'Three nodes: synced write', peer: 'etcd' },
] as const

/**
 * Returns the table of the README. If a peer was measured in several ways, it shows the peer's best
 * result. It leaves out rows that are not published.
 */
export function benchSummary(rows: readonly PublishedRow[]): string {
  const lines = summaryLines.flatMap(({ row, work, against, name, peer }) => {
    const published = rows.find((each) => each.name === row)
    if (published === undefined) return []
    const [best] = published.lines
      .filter((cells) => cells[0]!.includes(work) && cells[2]!.includes(against) && cells[3] !== '')
      .sort((a, b) => Number.parseFloat(a[3]!) - Number.parseFloat(b[3]!))
    if (best === undefined) throw new Error(`Row ${row} of the benchmarks has no ratio against ${against}`)
    const [, ours, theirs, ratio] = best
    return [[name, ours!, `${peer}: ${theirs!.split(': ').at(-1)}`, ratio!]]
  })
  return table(['Work', 'Sunwise', 'Compared with', 'Ratio'], lines)
}

function table(head: readonly string[], lines: readonly (readonly string[])[]): string {
  return [head, head.map(() => '---'), ...lines].map((cells) => `| ${cells.join(' | ')} |`).join('\n')
}
