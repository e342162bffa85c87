/** Shows the latest run of each long test in docs/evidence/runs.jsonl, for docs/contributing/test-reports.md. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { tableLines } from './scale.ts'

/** One line of docs/evidence/runs.jsonl. */
export type EvidenceRun = {
  readonly run: string
  readonly at: string
  readonly commit: string
  readonly isModified: boolean
  readonly failures: number
  readonly [field: string]: unknown
}

export function readEvidence(root: string): readonly EvidenceRun[] {
  const lines = readFileSync(join(root, 'docs', 'evidence', 'runs.jsonl'), 'utf8')
    .split('\n')
    .filter(Boolean)
  return lines.map((line) => JSON.parse(line) as EvidenceRun)
}

type Kind = {
  readonly run: string
  readonly command: string
  readonly what: string
  readonly size: (run: EvidenceRun) => string
}

const count = (value: unknown): string => Number(value).toLocaleString('en')

const faultsOf = (run: EvidenceRun): string =>
  count(Object.values(run['faults'] as Readonly<Record<string, number>>).reduce((total, each) => total + each, 0))

const kinds: readonly Kind[] = [
  {
    run: 'kill-loop',
    command: 'test/process/single-node/kill-loop.test.ts',
    what: 'kills a server under load',
    size: (run) => `${count(run['kills'])} kills, ${count(run['acknowledgedWrites'])} acknowledged writes`,
  },
  {
    run: 'ring-sweep',
    command: 'test/sim/sweep.ts',
    what: 'simulates clusters under faults',
    size: (run) => `${count(run['seeds'])} seeds, ${count(run['ops'])} operations, ${faultsOf(run)} faults`,
  },
  {
    run: 'table-sweep',
    command: 'test/engine/storage/tables/table-sweep.ts',
    what: 'crashes a simulated node at every disk call',
    size: (run) => `${count(run['crashes'])} crashes`,
  },
  {
    run: 'torture',
    command: 'test/torture/torture.ts',
    what: 'kills, pauses, isolates, wipes and replaces nodes under load',
    size: (run) =>
      `${faultsOf(run)} faults, ${count(run['acked'])} acknowledged writes, ${count(run['strongCalls'])} strong calls`,
  },
  {
    run: 'restarts',
    command: 'test/torture/torture.ts --nodes 1',
    what: 'kills and restarts a node with more data than memory',
    size: (run) => `${count(run['lives'])} starts, ${count(run['acknowledgedWrites'])} acknowledged writes`,
  },
]

/** Returns one row for each command that has a recorded run. */
export function evidenceTable(runs: readonly EvidenceRun[]): string {
  const rows = kinds.flatMap(({ run, command, what, size }) => {
    const latest = runs.findLast((each) => each.run === run)
    if (latest === undefined) return []
    const origin = `${latest.commit.slice(0, 7)}${latest.isModified ? ' with changes' : ''}, ${latest.at.slice(0, 10)}`
    return [[`\`node ${command}\` ${what}`, size(latest), String(latest.failures), origin]]
  })
  return tableLines(['Test', 'Latest run', 'Failures', 'Commit'], rows).join('\n')
}
