/**
 * Runs the tests.
 *
 *   npm test                              all but the slow ones, with half as many random cases
 *   npm run test:slow [-- --minutes 8]    the slow ones, and random tests in full with another seed
 *
 * Two processes run at a time. V8 needs some seconds per process to reach full speed, so `npm test`
 * runs many files in each. Those that have no deadlines print their output at the end.
 *
 * Each slow file has its own process. A file that fails runs again alone, because a busy machine
 * can break its deadlines. With `--minutes`, no file starts after that time. Each run starts at a
 * random file, so that repeated runs cover all of them.
 */
import { spawn } from 'node:child_process'
import { randomInt } from 'node:crypto'
import { globSync, readFileSync } from 'node:fs'
import { setPriority } from 'node:os'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { parseArgs } from 'node:util'
import { twoAtATime } from './two-at-a-time.ts'

const root = join(import.meta.dirname, '..')

type Group = {
  /** Path prefixes of its files. A file belongs to the group with the longest matching prefix. */
  readonly starts: readonly string[]
  /** Its tests use threads, sockets or timers, and have deadlines. */
  readonly hasDeadlines: boolean
  /** `npm test` skips this group. */
  readonly isSlow?: true
}

/** Groups run two at a time, in this order, so that both lanes end at about the same time. */
const groups: readonly Group[] = [
  // Measures the memory of its process.
  { starts: ['test/server/http/young-requests.'], hasDeadlines: true },
  { starts: ['test/'], hasDeadlines: true },
  { starts: ['test/sim/ring/ring-sim.'], hasDeadlines: false },
  { starts: ['test/shard/', 'test/storage/'], hasDeadlines: false },
  { starts: ['test/sim/ring/regressions', 'test/sim/ring/late-writes.'], hasDeadlines: false },
  {
    starts: ['base', 'cluster', 'fuzz', 'replication', 'scenarios', 'versions'].map((name) => `test/${name}/`),
    hasDeadlines: false,
  },
  // Simulations of one topic each.
  { starts: ['test/sim/ring/'], hasDeadlines: false, isSlow: true },
]

function groupOf(file: string): Group {
  const fits = groups.flatMap((group) => group.starts.map((start) => ({ start, group })))
  return fits.filter(({ start }) => file.startsWith(start)).sort((a, b) => b.start.length - a.start.length)[0]!.group
}

type Run = {
  readonly files: readonly string[]
  readonly flags: readonly string[]
  readonly environment: Readonly<Record<string, string>>
  /** Runs at low priority, beside tests with deadlines. */
  readonly isNice?: boolean
  readonly isOutputHeld?: boolean
}

/** Returns whether all tests passed. */
async function run({ files, flags, environment, isNice = false, isOutputHeld = false }: Run): Promise<boolean> {
  const common = ['--test', '--test-isolation=none', '--test-reporter=spec', '--test-timeout=600000']
  const child = spawn(process.execPath, [...common, ...flags, ...files], {
    cwd: root,
    stdio: ['ignore', isOutputHeld ? 'pipe' : 'inherit', 'inherit'],
    // Makes malloc get large buffers from the system, already zeroed. Reused memory must be zeroed
    // first.
    env: { MALLOC_MMAP_THRESHOLD_: String(2 ** 20), ...environment, ...process.env },
  })
  if (isNice) setPriority(child.pid!, 10)
  const ended = new Promise<number | null>((resolve, reject) => child.on('error', reject).on('exit', resolve))
  if (child.stdout !== null) process.stdout.write(await text(child.stdout))
  return (await ended) === 0
}

async function runUsual(files: readonly string[]): Promise<boolean> {
  const filesOf = Map.groupBy(files, groupOf)
  let isPassed = true
  await twoAtATime(groups, async (group) => {
    const { hasDeadlines, isSlow } = group
    if (isSlow) return
    const own = {
      files: filesOf.get(group)!,
      flags: ['--test-skip-pattern=\\(slow\\)$'],
      environment: { SUNWISE_TEST_SCALE: '0.5' },
      isNice: !hasDeadlines,
      isOutputHeld: !hasDeadlines,
    }
    if (!(await run(own))) isPassed = false
  })
  return isPassed
}

async function runSlowFile(file: string): Promise<boolean> {
  const { hasDeadlines } = groupOf(file)
  const startMs = performance.now()
  const isPassed = await run({
    files: [file],
    flags: hasDeadlines ? ['--test-name-pattern=\\(slow\\)$'] : [],
    environment: hasDeadlines ? {} : { SUNWISE_TEST_SEED: '2' },
    isOutputHeld: true,
  })
  console.log(`${isPassed ? 'passed' : 'FAILED'}: ${file}, ${Math.round((performance.now() - startMs) / 1000)} s\n`)
  return isPassed
}

async function runSlow(files: readonly string[], minutes: number): Promise<boolean> {
  const hasSlow = (file: string): boolean => readFileSync(join(root, file), 'utf8').includes('(slow)')
  const chosen = files.filter((file) => !groupOf(file).hasDeadlines || hasSlow(file))
  const first = randomInt(chosen.length)
  const failedOnce: string[] = []
  let count = 0
  await twoAtATime([...chosen.slice(first), ...chosen.slice(0, first)], async (file) => {
    if (performance.now() >= minutes * 60_000) return
    count++
    if (!(await runSlowFile(file))) failedOnce.push(file)
  })
  const failed: string[] = []
  for (const file of failedOnce) if (!(await runSlowFile(file))) failed.push(file)
  const passedAlone = failedOnce.filter((file) => !failed.includes(file))
  const listOf = (names: readonly string[]): string => names.join(', ') || 'none'
  console.log(
    `${count} of ${chosen.length} slow files ran. Failed: ${listOf(failed)}. Passed only alone: ${listOf(passedAlone)}`,
  )
  return failed.length === 0
}

const { values } = parseArgs({ options: { slow: { type: 'boolean' }, minutes: { type: 'string' } } })
const files = globSync('test/**/*.test.ts', { cwd: root }).sort()
const isPassed = await (values.slow === true
  ? runSlow(files, Number(values.minutes ?? Number.POSITIVE_INFINITY))
  : runUsual(files))
process.exitCode = isPassed ? 0 : 1
