/** The results in docs/evidence/bench.json. All tables and charts are generated from them. */

import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { allCases } from '../cases/index.ts'
import { microCases } from '../cases/micro.ts'
import type { Case } from '../harness/case.ts'
import { root } from '../harness/machine.ts'
import type { CaseResult } from '../harness/run-case.ts'
import { questions } from './questions.ts'
import { readmeRows } from './readme-rows.ts'
import { sizingInputs } from './sizing.ts'

export type PublishedResult = CaseResult & {
  /** The commit, date, machine and versions of the run that measured the case. */
  readonly environment: string
}

const shown = [
  ...questions.flatMap(({ rows }) => rows),
  ...readmeRows,
  { caseName: 'every-call', against: /lmdb/ },
  ...sizingInputs,
  ...microCases.map(({ name }) => ({ caseName: name, against: undefined })),
]

/** The cases that the pages show, with only the baselines that they show. They run by default. */
export const publishedCases: readonly Case[] = [...Map.groupBy(shown, ({ caseName }) => caseName)].map(
  ([caseName, uses]) => {
    const benchmark = allCases.find(({ name }) => name === caseName)
    if (benchmark === undefined) throw new Error(`A page shows the case ${caseName}, which cases/index.ts lacks`)
    const baselines = benchmark.baselines.filter(({ name }) => uses.some(({ against }) => against?.test(name)))
    return { ...benchmark, baselines }
  },
)

const path = join(root, 'docs', 'evidence', 'bench.json')

export function readPublished(): PublishedResult[] {
  return JSON.parse(readFileSync(path, 'utf8'))
}

export function writePublished(results: readonly PublishedResult[]): void {
  writeFileSync(path, `${JSON.stringify(results, undefined, 2)}\n`)
}

/** Only a result with all its baselines may be published. */
export function isComplete({ baselines }: CaseResult): boolean {
  return baselines.every(({ medians }) => medians !== undefined)
}

/** Replaces the published results of the cases that were measured completely. Drops those that no page shows. */
export function withNewResults(
  published: readonly PublishedResult[],
  measured: readonly PublishedResult[],
): PublishedResult[] {
  const newestFirst = [...measured.filter(isComplete), ...published]
  return publishedCases.flatMap(({ name }) => newestFirst.find((result) => result.name === name) ?? [])
}
