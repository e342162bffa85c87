/** Summarizes the long test runs of docs/evidence/runs.jsonl, for docs/contributing/test-reports.md. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'

/** One line of docs/evidence/runs.jsonl. */
export type EvidenceRun = {
  readonly run: string
  readonly commit: string
  readonly failures: number
  readonly [field: string]: unknown
}

export function readEvidence(root: string): readonly EvidenceRun[] {
  const lines = readFileSync(join(root, 'docs', 'evidence', 'runs.jsonl'), 'utf8')
    .split('\n')
    .filter(Boolean)
  return lines.map((line) => JSON.parse(line) as EvidenceRun)
}

type Kind = { readonly run: string; readonly what: string; readonly text: (runs: readonly EvidenceRun[]) => string }

const kinds: readonly Kind[] = [
  {
    run: 'kill-loop',
    what: 'A server under load is killed again and again (`test/process/single-node/kill-loop.test.ts`)',
    text: (runs) =>
      `${sum(runs, 'kills')} kills, ${sum(runs, 'killsDuringStart')} of them during a start; ${sum(runs, 'acknowledgedWrites')} acknowledged writes`,
  },
  {
    run: 'ring-sweep',
    what: 'Simulated clusters under faults (`node test/sim/sweep.ts`)',
    text: (runs) => `${sum(runs, 'seeds')} seeds, ${sum(runs, 'ops')} operations, ${faultsOf(runs)} faults`,
  },
  {
    run: 'table-sweep',
    what: 'A simulated node crashes at every disk call (`node test/engine/storage/tables/table-sweep.ts`)',
    text: (runs) => `${sum(runs, 'crashes')} crashes`,
  },
  {
    run: 'torture',
    what: 'Nodes are killed, paused, isolated, wiped and replaced under load (`node test/torture/torture.ts`)',
    text: (runs) =>
      `${sum(runs, 'rounds')} rounds, ${faultsOf(runs)} faults, ${sum(runs, 'acked')} acknowledged writes, ${sum(runs, 'strongCalls')} calls to a strong bucket`,
  },
  {
    run: 'restarts',
    what: 'Ten times as much data as memory, with kills and restarts (`node test/torture/torture.ts --nodes 1`)',
    text: (runs) =>
      `${sum(runs, 'lives')} starts, ${sum(runs, 'kills')} kills, ${sum(runs, 'acknowledgedWrites')} acknowledged writes`,
  },
  {
    run: 'large',
    what: 'A large store is loaded, backed up, restored and compared (by a test of that commit)',
    text: (runs) => {
      const last = latest(runs)
      return `latest run: ${thousands(last['records'])} records with ${mebibytes(last['memoryBytes'])} of memory, ${thousands(last['loadPerSecond'])} puts/s, ${thousands(last['readsPerSecond'])} gets/s, restart in ${thousands(last['restartMs'])} ms`
    },
  },
]

/** Returns one row for each kind of run that has been recorded. */
export function evidenceTable(runs: readonly EvidenceRun[]): string {
  const lines = kinds.flatMap(({ run, what, text }) => {
    const ofKind = runs.filter((each) => each.run === run)
    if (ofKind.length === 0) return []
    return [`| ${what} | ${text(ofKind)} | ${sum(ofKind, 'failures')} | ${latest(ofKind).commit.slice(0, 7)} |`]
  })
  return ['| Test | Total | Failures | Latest commit |', '| --- | --- | --- | --- |', ...lines].join('\n')
}

function latest(runs: readonly EvidenceRun[]): EvidenceRun {
  return runs.at(-1)!
}

function sum(runs: readonly EvidenceRun[], name: string): string {
  return runs.reduce((total, run) => total + Number(run[name] ?? 0), 0).toLocaleString('en')
}

function faultsOf(runs: readonly EvidenceRun[]): string {
  const counts = runs.flatMap((run) => Object.values(run['faults'] as Readonly<Record<string, number>>))
  return counts.reduce((total, count) => total + count, 0).toLocaleString('en')
}

function thousands(value: unknown): string {
  return Number(value).toLocaleString('en')
}

function mebibytes(value: unknown): string {
  return `${thousands(Math.round(Number(value) / 2 ** 20))} MiB`
}
