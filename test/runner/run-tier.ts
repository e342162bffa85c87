/**
 * Runs groups in several lanes, each with one process at a time. Half of the lanes begin with the
 * tests in real time, and the others with simulated tests. So tests with deadlines rarely compete
 * with each other.
 *
 * No test runs twice, because a lost write that shows only now and then must fail the run.
 */
import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expectedSecondsOf, type Group } from './groups.ts'
import { isFailed, type TestResult } from './json-reporter.ts'
import type { FileSeconds } from './recorded-times.ts'
import { type GroupOptions, type GroupResult, runGroup } from './run-group.ts'
import { type Tier, tiers } from './tiers.ts'

export type TierOptions = GroupOptions & {
  readonly groups: readonly Group[]
  readonly lanes: number
  readonly print: (line: string) => void
}

type FailedGroup = {
  /** The files or the folder that repeat the failed tests. */
  readonly paths: readonly string[]
  /** The files with the output, and with the logs of the nodes. */
  readonly logs: readonly string[]
}

/** A run also writes this to `results.json` in its folder. */
export type TierResult = {
  readonly tier: Tier
  readonly seconds: number
  readonly fileSeconds: FileSeconds
  readonly tests: readonly TestResult[]
  readonly failedGroups: readonly FailedGroup[]
}

/** Gives each file the time of its own tests, and an equal share of the rest, such as loading and hooks. */
function fileSecondsOf({ files }: Group, { tests, durationMs }: GroupResult): [string, number][] {
  const ownMs = files.map((file) => tests.reduce((sum, test) => sum + (test.file === file ? test.durationMs : 0), 0))
  const shareMs = (durationMs - ownMs.reduce((sum, ms) => sum + ms)) / files.length
  return files.map((file, index) => [file, Math.round(ownMs[index]! + shareMs) / 1000])
}

function failedGroupOf({ name, files }: Group, { tests, output, nodeLog }: GroupResult): FailedGroup {
  // The tests of a shared suite report the file of that suite, which cannot run alone.
  const paths = new Set(tests.filter(isFailed).map(({ file }) => (files.includes(file) ? file : name)))
  return { paths: [...paths], logs: nodeLog === undefined ? [output] : [output, nodeLog] }
}

/** Returns the output of a process without its totals, and without the tests that passed. */
const failuresIn = (path: string): string => readFileSync(path, 'utf8').replaceAll(/^ *[✔▶ℹ] .*\n/gm, '')

export async function runTier(options: TierOptions): Promise<TierResult> {
  const { root, tier, groups, lanes, print } = options
  const folder = join(root, options.resultsFolder)
  rmSync(folder, { recursive: true, force: true })
  mkdirSync(folder, { recursive: true })
  const startMs = performance.now()
  const seconds = (): number => Math.round((performance.now() - startMs) / 1000)
  const ended = new Map<Group, GroupResult>()
  const tests: TestResult[] = []
  const failedGroups: FailedGroup[] = []
  /** The second at which each running group started. */
  const running = new Map<Group, number>()

  const printProgress = (): void => {
    let done = expectedSecondsOf([...ended.keys()])
    for (const [group, start] of running) done += Math.min(seconds() - start, 0.9 * group.expectedSeconds)
    const percent = Math.floor((100 * done) / expectedSecondsOf(groups))
    const names = [...running.keys()].map(({ name }) => name).join(', ')
    print(`${String(percent).padStart(3)} % ${String(seconds()).padStart(5)} s  ${names}`)
  }
  const run = async (group: Group): Promise<void> => {
    running.set(group, seconds())
    const result = await runGroup(options, group)
    running.delete(group)
    ended.set(group, result)
    tests.push(...result.tests)
    if (result.tests.some(isFailed)) {
      failedGroups.push(failedGroupOf(group, result))
      print(`\n▶ ${group.name}\n${failuresIn(join(root, result.output))}`)
    }
  }

  const queues = [false, true].map((isSimulated) => groups.filter((group) => group.isSimulated === isSimulated))
  const runLane = async (lane: number): Promise<void> => {
    for (const queue of lane % 2 === 0 ? queues : queues.toReversed())
      while (queue.length > 0) await run(queue.shift()!)
  }
  using _progress = setInterval(printProgress, 1000 * tiers[tier].progressSeconds)
  await Promise.all(Array.from({ length: lanes }, (_, lane) => runLane(lane)))

  const fileSeconds = Object.fromEntries([...ended].flatMap(([group, result]) => fileSecondsOf(group, result)))
  const result = { tier, seconds: seconds(), fileSeconds, tests, failedGroups }
  writeFileSync(join(folder, 'results.json'), JSON.stringify(result, undefined, 2))
  return result
}
