/**
 * Decides which test files share a process. Loading the sources and reaching V8's full speed take
 * seconds, so the files of a folder run together.
 *
 * Every tier loads every file, and only its title decides whether a test runs.
 */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import type { FileSeconds } from './recorded-times.ts'
import type { Tier } from './tiers.ts'

/** The files of one process. */
export type Group = {
  /** The folder, or the file that runs alone. */
  readonly name: string
  readonly files: readonly string[]
  /** Whether the tests have no deadlines in real time, so that they can yield the processor to others. */
  readonly isSimulated: boolean
  readonly expectedSeconds: number
}

const simulated = /^test\/(base|buckets|cluster|engine|fuzz|linearizability|model\/versions|scenarios|sim)\b/

/** The later tests of these files start servers or programs, which may live until the process ends. */
const startsProcesses = /^test\/((bench|browser|compat|deploy|package|process)\/|[^/]+$)/

/** Each subfolder of these has a process of its own. */
const hasLargeParts = /^test\/(client|engine|model|node)\//

/** Measures the heap of its process, so it cannot share one. */
const measuresHeap = 'test/server/http/young-requests.test.ts'

/** A longer file runs alone, so that one folder does not keep a lane busy after the others have ended. */
const sharedFileSecondsMax = 30
const unrecordedFileSeconds = 0.5

export const expectedSecondsOf = (groups: readonly Group[]): number =>
  groups.reduce((sum, group) => sum + group.expectedSeconds, 0)

/** Returns the groups, longest first, so that all lanes end close together. `files` are relative to `root`. */
export function groupsOf(root: string, tier: Tier, files: readonly string[], times: FileSeconds): Group[] {
  const secondsOf = (file: string): number => times[file] ?? unrecordedFileSeconds
  const hasLaterTests = (file: string): boolean =>
    tier === 'all' || (tier === 'slow' && readFileSync(join(root, file), 'utf8').includes('(slow)'))
  const runsAlone = (file: string): boolean =>
    file === measuresHeap ||
    secondsOf(file) > sharedFileSecondsMax ||
    (startsProcesses.test(file) && hasLaterTests(file))
  const folderOf = (file: string): string =>
    file
      .split('/')
      .slice(0, -1)
      .slice(0, hasLargeParts.test(file) ? 3 : 2)
      .join('/')
  return [...Map.groupBy(files, (file) => (runsAlone(file) ? file : folderOf(file)))]
    .map(([name, own]) => ({
      name,
      files: own,
      isSimulated: simulated.test(name),
      expectedSeconds: own.reduce((sum, file) => sum + secondsOf(file), 0),
    }))
    .sort((a, b) => b.expectedSeconds - a.expectedSeconds)
}

/** Deals each group to the part with the least work so far, and returns one part. `part` counts from 1. */
export function partOf(groups: readonly Group[], part: number, partCount: number): Group[] {
  const parts = Array.from({ length: partCount }, (): Group[] => [])
  for (const group of groups) parts.toSorted((a, b) => expectedSecondsOf(a) - expectedSecondsOf(b))[0]!.push(group)
  return parts[part - 1]!
}
