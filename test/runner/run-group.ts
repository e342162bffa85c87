/** Runs the files of a group in one process of `node --test`. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { closeSync, existsSync, openSync, readFileSync, rmSync } from 'node:fs'
import { constants, getPriority, setPriority } from 'node:os'
import { join, relative, resolve } from 'node:path'
import { scale } from '../tier.ts'
import type { Group } from './groups.ts'
import { isFailed, type TestResult } from './json-reporter.ts'
import { type Tier, tiers } from './tiers.ts'

export type GroupOptions = {
  readonly root: string
  readonly tier: Tier
  /** The folder for output and logs, relative to `root`. */
  readonly resultsFolder: string
}

export type GroupResult = {
  readonly tests: readonly TestResult[]
  readonly durationMs: number
  /** The file with the output of the process, relative to the root. */
  readonly output: string
  /** The file with the logs of the nodes. It is kept only if a test failed. */
  readonly nodeLog: string | undefined
}

const prelude = join(import.meta.dirname, './prelude.ts')

const testLimitMs = 450_000 * scale
/** Ends a process that hangs. A test's own time limit cannot stop a loop that never yields. */
const processLimitMs = 8 * testLimitMs

export async function runGroup({ root, tier, resultsFolder }: GroupOptions, group: Group): Promise<GroupResult> {
  const stem = join(root, resultsFolder, group.name.replace(/^test\/|\.\w+$/g, '').replaceAll('/', '-'))
  const [output, nodeLog, report] = [`${stem}.txt`, `${stem}.nodes.log`, `${stem}.json`]
  const flags = [
    ...['--test', '--test-isolation=none', `--test-timeout=${testLimitMs}`, ...tiers[tier].flags],
    ...['--test-reporter=spec', '--test-reporter-destination=stdout'],
    ...[`--test-reporter=${import.meta.resolve('./json-reporter.ts')}`, `--test-reporter-destination=${report}`],
  ]
  const startMs = performance.now()
  const descriptor = openSync(output, 'a')
  const child = spawn(process.execPath, [...flags, prelude, ...group.files], {
    cwd: root,
    stdio: ['ignore', descriptor, descriptor],
    timeout: processLimitMs,
    killSignal: 'SIGKILL',
    env: {
      // Makes malloc get large buffers from the system, already zeroed. Reused memory must be
      // zeroed first.
      MALLOC_MMAP_THRESHOLD_: String(2 ** 20),
      // V8 does not count the branches of cached code.
      NODE_COMPILE_CACHE: process.env['NODE_V8_COVERAGE']
        ? undefined
        : join(import.meta.dirname, '../../node_modules/.cache/compile'),
      ...process.env,
      NODE_TEST_CONTEXT: undefined,
      SUNWISE_TEST_NODE_LOG: nodeLog,
    },
  })
  closeSync(descriptor)
  // `npm test` runs beside a developer's other programs, where a low priority would starve it.
  if (group.isSimulated && tier !== 'fast')
    setPriority(child.pid!, Math.max(getPriority(), constants.priority.PRIORITY_BELOW_NORMAL))
  const [code, signal] = await once(child, 'exit')

  const json = existsSync(report) ? readFileSync(report, 'utf8') : ''
  rmSync(report, { force: true })
  const reported: readonly TestResult[] = json === '' ? [] : JSON.parse(json)
  const tests = reported
    .filter((test) => test.file !== prelude || isFailed(test))
    .map((test) => ({ ...test, file: relative(root, resolve(root, test.file)) }))
  if (json === '' || (code !== 0 && !tests.some(isFailed))) {
    const name = `the process ended with ${signal ?? `code ${code}`} ${json === '' ? 'before' : 'after'} its last test`
    tests.push({ file: group.name, name, outcome: 'fail', durationMs: 0 })
  }
  if (!tests.some(isFailed)) for (const path of [nodeLog, `${nodeLog}.old`]) rmSync(path, { force: true })
  return {
    tests,
    durationMs: performance.now() - startMs,
    output: relative(root, output),
    nodeLog: existsSync(nodeLog) ? relative(root, nodeLog) : undefined,
  }
}
