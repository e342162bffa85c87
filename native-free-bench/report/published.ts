/** The results in docs/evidence/bench.json. All tables and the chart are generated from them. */
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { allCases, readmeCases } from '../cases/index.ts'
import { root } from '../harness/machine.ts'
import type { BaselineResult, CaseResult } from '../harness/run-case.ts'
import { ratio } from '../harness/statistics.ts'

export type PublishedResult = CaseResult & {
  /** The commit, date, machine and versions of the run that measured the case. */
  readonly environment: string
}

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

/** Replaces the published results of the cases that were measured completely. */
export function withNewResults(
  published: readonly PublishedResult[],
  measured: readonly PublishedResult[],
): PublishedResult[] {
  const newestFirst = [...measured.filter(isComplete), ...published]
  return allCases.flatMap(({ name }) => newestFirst.find((result) => result.name === name) ?? [])
}

export type Comparison = { readonly baseline: BaselineResult; readonly value: number; readonly ratio: number }

/** Returns the comparisons of Sunwise with each baseline that was measured. */
export function comparisonsOf({ unit, sunwise, baselines }: CaseResult): Comparison[] {
  return baselines.flatMap((baseline) => {
    const value = baseline.medians?.value
    return value === undefined ? [] : [{ baseline, value, ratio: ratio(unit, sunwise.value, value) }]
  })
}

/** Returns the README's cases, each compared with the strongest other store. */
export function headlines(results: readonly CaseResult[]): (Comparison & { readonly result: CaseResult })[] {
  return readmeCases.flatMap(({ name }) => {
    const result = results.find((each) => each.name === name)
    if (result === undefined) return []
    const others = comparisonsOf(result).filter(({ baseline }) => baseline.name !== 'Sunwise')
    const [strongest] = others.sort((left, right) => left.ratio - right.ratio)
    return [{ result, ...strongest! }]
  })
}
