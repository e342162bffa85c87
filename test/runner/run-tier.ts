/**
 * Runs one of the two tiers with `node --test`, in two processes at a time. One runs tests in real time, and
 * the other simulated tests at a lower priority. So tests with deadlines rarely compete with each other.
 *
 * Only the title decides the tier of a test, and both tiers load every file. The rest of this file
 * decides which files share a process, never which tests run.
 */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { constants, getPriority, setPriority, tmpdir } from 'node:os'
import { join, relative, resolve } from 'node:path'
import { finished } from 'node:stream/promises'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { scale, slowTitle } from '../tier.ts'
import type { TestResult } from './json-reporter.ts'

export type TierOptions = {
  readonly root: string
  readonly tier: 'fast' | 'slow'
  /** Paths relative to `root`. */
  readonly files: readonly string[]
  readonly print: (text: string) => void
}

export type TierResult = {
  /** The last result of each test. */
  readonly tests: readonly TestResult[]
  /** The tests that failed and then passed. */
  readonly flaky: readonly TestResult[]
  readonly durationMs: number
}

/** These files start real processes, which a busy machine can delay. Their slow tests may repeat. */
const realProcesses =
  /^test\/(process\/|browser\/|compat\/(examples|next-app|redis|redis-app)\.|bench\/(smoke|soak)\.|package\.|readme\.)/

/** These files have no deadlines in real time, so they yield the processor to the others. */
const simulated = /^test\/(base|cluster|fuzz|replication|scenarios|shard|sim|storage|versions)\//

const isSimulated = (files: readonly string[]): boolean => files.every((file) => simulated.test(file))

/** A short file whose slow tests take longest. It starts first. */
const longest = 'test/bench/smoke.test.ts'

/** Measures the heap of its process, so it cannot share one. */
const measuresHeap = 'test/server/http/young-requests.test.ts'

const prelude = fileURLToPath(new URL('./prelude.ts', import.meta.url))

const slowFilesPerProcess = 8

const testLimitMs = 450_000 * scale
/** Ends a process that hangs. A test's own time limit cannot stop a loop that never yields. */
const processLimitMs = 4 * testLimitMs

/** Returns the files of each process, largest first, so that both lanes end close together. */
function batchesOf({ root, tier, files }: TierOptions): readonly (readonly string[])[] {
  const texts = new Map(files.map((file) => [file, readFileSync(join(root, file), 'utf8')]))
  const hasSlowTests = (file: string): boolean => texts.get(file)!.includes('(slow)')
  const slowSimulated = files.filter((file) => simulated.test(file) && hasSlowTests(file))
  // V8 needs some seconds to reach full speed, so neighbouring files share a process.
  const batchOf = (file: string): string | number => {
    if (tier === 'slow' && !hasSlowTests(file)) return 'others'
    if (tier === 'slow')
      return simulated.test(file) ? Math.floor(slowSimulated.indexOf(file) / slowFilesPerProcess) : file
    return file === measuresHeap ? file : file.split('/').slice(0, -1).slice(0, 2).join('/')
  }
  const sizeOf = (batch: readonly string[]): number => batch.reduce((sum, file) => sum + texts.get(file)!.length, 0)
  const rankOf = (batch: readonly string[]): number => Number(batch[0] === longest)
  return [...Map.groupBy(files, batchOf).values()].sort((a, b) => rankOf(b) - rankOf(a) || sizeOf(b) - sizeOf(a))
}

/** Runs the files in one process, and prints its output when it has ended. */
async function runBatch({ root, tier, print }: TierOptions, files: readonly string[]): Promise<readonly TestResult[]> {
  const scratch = mkdtempSync(join(tmpdir(), 'sunwise-suite-'))
  const report = join(scratch, 'report.json')
  const flags = [
    '--test',
    '--test-isolation=none',
    `--test-timeout=${testLimitMs}`,
    `--test-${tier === 'slow' ? 'name' : 'skip'}-pattern=${slowTitle.source}`,
    ...['--test-reporter=spec', '--test-reporter-destination=stdout'],
    ...[`--test-reporter=${import.meta.resolve('./json-reporter.ts')}`, `--test-reporter-destination=${report}`],
  ]
  const startMs = performance.now()
  const { NODE_TEST_CONTEXT: _, ...inherited } = process.env
  const child = spawn(process.execPath, [...flags, prelude, ...files], {
    cwd: root,
    stdio: ['ignore', 'pipe', 'pipe'],
    timeout: processLimitMs,
    killSignal: 'SIGKILL',
    env: {
      // Makes malloc get large buffers from the system, already zeroed. Reused memory must be
      // zeroed first.
      MALLOC_MMAP_THRESHOLD_: String(2 ** 20),
      NODE_COMPILE_CACHE: join(import.meta.dirname, '../../node_modules/.cache/compile'),
      ...inherited,
    },
  })
  if (isSimulated(files)) setPriority(child.pid!, Math.max(getPriority(), constants.priority.PRIORITY_BELOW_NORMAL))
  let output = ''
  const streams = [child.stdout, child.stderr]
  for (const stream of streams) stream.setEncoding('utf8').on('data', (text) => (output += text))
  const [code, signal] = await once(child, 'exit')
  // A process that a test left behind can keep the pipes open.
  await Promise.race([Promise.all(streams.map((stream) => finished(stream))), sleep(5000, undefined, { ref: false })])
  for (const stream of streams) stream.destroy()
  const label = files.length === 1 ? files[0]! : `${files[0]} and ${files.length - 1} more`
  print(`\n▶ ${label}, ${Math.round((performance.now() - startMs) / 1000)} s\n${output}`)

  const json = existsSync(report) ? readFileSync(report, 'utf8') : ''
  rmSync(scratch, { recursive: true })
  const reported: readonly TestResult[] = json === '' ? [] : JSON.parse(json)
  const tests = reported
    .filter((test) => test.file !== prelude || isFailed(test))
    .map((test) => ({ ...test, file: relative(root, resolve(root, test.file)) }))
  if (json !== '' && (code === 0 || tests.some(isFailed))) return tests
  const name = `the process ended with ${signal ?? `code ${code}`} ${json === '' ? 'before' : 'after'} its last test`
  return [...tests, { file: label, name, outcome: 'fail', durationMs: 0 }]
}

export const isFailed = ({ outcome }: TestResult): boolean => outcome === 'fail'

export async function runTier(options: TierOptions): Promise<TierResult> {
  const startMs = performance.now()
  const tests: TestResult[] = []
  const flaky: TestResult[] = []
  const toRepeat = new Map<readonly string[], readonly TestResult[]>()
  const batches = batchesOf(options)
  const [inRealTime, inSimulation] = [batches.filter((files) => !isSimulated(files)), batches.filter(isSimulated)]
  const runFirst = async (files: readonly string[]): Promise<void> => {
    const first = await runBatch(options, files)
    const mayRepeat = options.tier === 'slow' && files.every((file) => realProcesses.test(file))
    if (mayRepeat && first.some(isFailed)) toRepeat.set(files, first)
    else tests.push(...first)
  }
  const lane = async (...queues: (readonly string[])[][]): Promise<void> => {
    for (const queue of queues) while (queue.length > 0) await runFirst(queue.shift()!)
  }
  await Promise.all([lane(inRealTime, inSimulation), lane(inSimulation, inRealTime)])
  // A file repeats alone, because its neighbour may be what delayed it. It repeats as a whole, because
  // its tests may build on each other.
  for (const [files, first] of toRepeat) {
    const last = await runBatch(options, files)
    if (!last.some(isFailed)) flaky.push(...first.filter(isFailed))
    tests.push(...last)
  }
  return { tests, flaky, durationMs: performance.now() - startMs }
}
