/**
 * `node test/torture/torture.ts --minutes N [--nodes 3|5] [--seed S] [--faults a,b]` tests a
 * cluster of real processes under faults and load (torture-run.ts).
 *
 * The seed determines the faults and the workload, but not their exact timing, so a seed does not
 * reproduce a run exactly. A summary is appended to docs/evidence/runs.jsonl.
 *
 * Exit codes: 1 if anything was wrong, 2 for invalid arguments. After a failure, the directory with
 * data, logs, faults and histories is kept.
 */
import { execFileSync } from 'node:child_process'
import { randomInt } from 'node:crypto'
import { appendFileSync, mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { parseArgs } from 'node:util'
import { SeededRandom } from '../../src/base/seeded-random.ts'
import { sourceUnderTest } from '../source-under-test.ts'
import { type TortureFault, TortureRun, tortureFaults } from './torture-run.ts'

const project = join(import.meta.dirname, '..', '..')
const clients = 12
const strikeMs = 40_000
const pauseMsMax = 4_000

type Plan = {
  readonly minutes: number
  readonly nodes: number
  readonly seed: number
  readonly faults: readonly TortureFault[]
}

/** Parses the arguments. Returns undefined if they are invalid. */
function planOf(): Plan | undefined {
  try {
    const { values } = parseArgs({
      options: {
        minutes: { type: 'string', default: '10' },
        nodes: { type: 'string', default: '3' },
        seed: { type: 'string', default: String(randomInt(2 ** 31)) },
        faults: { type: 'string', default: tortureFaults.join(',') },
      },
    })
    const [minutes, nodes, seed] = [Number(values.minutes), Number(values.nodes), Number(values.seed)]
    const words = values.faults.split(',').filter((word) => word !== '')
    const faults = tortureFaults.filter((fault) => words.includes(fault))
    const isRight = minutes > 0 && Number.isInteger(nodes) && nodes >= 3 && nodes <= 9 && Number.isSafeInteger(seed)
    return isRight && faults.length === words.length ? { minutes, nodes, seed, faults } : undefined
  } catch {
    return undefined
  }
}

const plan = planOf()
if (plan === undefined) {
  const usage = 'Usage: node test/torture/torture.ts [--minutes N] [--nodes 3 to 9] [--seed S] [--faults a,b]'
  process.stderr.write(`${usage}\nFaults: ${tortureFaults.join(', ')}\n`)
  process.exit(2)
}
// Read before the run because the working tree may change during it.
const source = sourceUnderTest()
execFileSync(process.execPath, [join(project, 'deploy', 'build.ts')], { stdio: 'inherit' })
const beganMs = performance.now()
const { minutes, nodes, seed, faults } = plan
await using run = new TortureRun({
  nodes,
  random: new SeededRandom(seed),
  faults,
  clients,
  strikeMs,
  pauseMsMax,
  program: join(project, 'dist', 'main.js'),
  say: (line) => void process.stdout.write(`${line}\n`),
})
run.say(`torture of ${minutes} minutes, ${nodes} nodes; seed ${seed}; ${faults.join(', ')}; ${run.cluster.directory}`)
// An interrupted run must not leave processes or files behind.
for (const signal of ['SIGINT', 'SIGTERM'] as const) {
  process.once(signal, () => run[Symbol.asyncDispose]().finally(() => process.exit(1)))
}
await run.run(minutes * 60_000)
const { ok, refused, failed, unknown } = run.strongStats
const line = {
  run: 'torture',
  at: new Date().toISOString(),
  ...source,
  minutes,
  nodes,
  seed,
  rounds: run.rounds,
  faults: run.faultCounts,
  ...run.stats,
  strongCalls: ok + refused + failed + unknown,
  strong: run.strongStats,
  refusals: Object.fromEntries(run.refusals),
  failures: run.violations.length,
  seconds: Math.round((performance.now() - beganMs) / 1000),
}
mkdirSync(join(project, 'docs', 'evidence'), { recursive: true })
appendFileSync(join(project, 'docs', 'evidence', 'runs.jsonl'), `${JSON.stringify(line)}\n`)
run.say(JSON.stringify(line))
if (run.violations.length > 0) run.say(`wrong; seed ${seed}; the directory ${run.cluster.directory} is kept`)
process.exitCode = run.violations.length === 0 ? 0 : 1
