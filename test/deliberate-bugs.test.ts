/**
 * Shows that the tests can fail. Each bug in bugs/*-bugs.ts names a test, which must fail in a
 * process where that bug is planted.
 *
 * To run chosen bugs, one at a time, give a regular expression. It is matched against `list:name`,
 * as in `repair-bugs.ts:keeps hints only in memory`. The report shows why each test failed.
 *
 *   SUNWISE_TEST_BUGS='hints only|^partition-' node test/deliberate-bugs.test.ts
 *
 * Without it, a run has time for some bugs only, in a new random order. SUNWISE_TEST_SEED repeats
 * an order. Long tiers plant all bugs.
 *
 * There are two ways to write a bug:
 * 1. Prefer `plant()`, which wraps methods, functions or options with bugs/inject.ts. The compiler
 *    reports it when they move or change.
 * 2. If the bug is out of reach from outside, set `hasSwitch` and add one statement to the source:
 *    `BUG: if (plantedBug === 'its name') return`. Move that line along with the code around it.
 *
 * The random sweep must also find a bug that has `foundBySeed`. Changes of the code shift such
 * seeds. SUNWISE_TEST_FIRST_SEED starts the sweep elsewhere, and the report shows the failing seed.
 *
 * Broken readers and merges have their own tests: storage/memory/resident-reader-threads.test.ts
 * and versions/causal-histories.test.ts.
 */
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { randomInt } from 'node:crypto'
import { once } from 'node:events'
import { existsSync, globSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { type TestContext, test } from 'node:test'
import { SeededRandom } from '../src/base/seeded-random.ts'
import { type Bug, bugLists, bugsIn, type Catcher } from './bugs/bug.ts'
import { brokenReaders } from './storage/memory/hunted-reader.ts'
import { scale, seed } from './tier.ts'
import { twoAtATime } from './two-at-a-time.ts'

type ListedBug = Bug & { readonly list: string }

const bugs: ListedBug[] = []
for (const list of bugLists) for (const bug of await bugsIn(list)) bugs.push({ ...bug, list })

const root = join(import.meta.dirname, '..')
const outputCharactersMax = 100_000
const chosen = process.env['SUNWISE_TEST_BUGS']

const limitMs = 240_000
/** Few random cases may expose a bug, so tests draw this many times more. */
const scaleWithBug = 4

const randomSweep: Catcher = {
  file: 'test/sim/ring/ring-sim.test.ts',
  name: 'RingSim: seeds of the sweep break no promise (hundred 1 of 3)',
}

/** The order decides which bugs a run plants. Nothing else differs between runs. */
const order = process.env['SUNWISE_TEST_SEED'] === undefined ? randomInt(2 ** 31) : seed

/** In a normal run, no bug is started later than this after the first one. */
const beginMsMax = scale > 1 ? Number.POSITIVE_INFINITY : 25_000

/** Returns the items in a random order drawn from the seed. */
function shuffled<Item>(items: readonly Item[]): readonly Item[] {
  const random = new SeededRandom(order)
  const left = [...items]
  return items.map(() => left.splice(random.below(left.length), 1)[0]!)
}

type Outcome = { readonly result: 'passed' | 'failed' | 'hung' | 'not run'; readonly output: string }

/** Runs one test in its own process. `plant` is the argument of bugs/preload.ts. */
async function runTest(
  plant: string,
  { file, name }: Catcher,
  testScale: number,
  firstSeed?: number,
): Promise<Outcome> {
  const { NODE_TEST_CONTEXT: _, NODE_OPTIONS = '', ...inherited } = process.env
  // A test that fails may leave files behind.
  const scratch = mkdtempSync(join(tmpdir(), 'bug-'))
  const env = {
    SUNWISE_TEST_FIRST_SEED: firstSeed?.toString(),
    ...inherited,
    SUNWISE_TEST_PLANT: plant,
    SUNWISE_TEST_SCALE: String(testScale),
    NODE_OPTIONS: `${NODE_OPTIONS} --import=${import.meta.resolve('./bugs/preload.ts')}`,
    // Modules with setters would displace the plain ones from the usual cache.
    NODE_COMPILE_CACHE: join(root, 'node_modules/.cache/compile-bugs'),
    TMPDIR: scratch,
  }
  const pattern = `^${name.replace(/[^A-Za-z0-9 ]/g, '\\$&')}( \\(slow\\))?$`
  const child = spawn(
    process.execPath,
    // Without --test there is no grandchild process, which would survive a kill.
    ['--test-reporter=tap', '--test-force-exit', `--test-name-pattern=${pattern}`, file],
    { cwd: root, env, stdio: ['ignore', 'pipe', 'pipe'], timeout: limitMs, killSignal: 'SIGKILL' },
  )
  let output = ''
  let verdict: 'passed' | 'failed' | undefined
  for (const input of [child.stdout, child.stderr]) {
    createInterface({ input }).on('line', (line) => {
      if (output.length < outputCharactersMax) output += `${line}\n`
      // TAP escapes these two characters in names.
      if (!line.replace(/\\([\\#])/g, '$1').includes(` - ${name}`)) return
      if (line.startsWith('ok ')) verdict ??= 'passed'
      if (line.startsWith('not ok ')) verdict ??= 'failed'
    })
  }
  const [, signal] = await once(child, 'close')
  rmSync(scratch, { recursive: true, force: true })
  return { result: verdict ?? (signal === 'SIGKILL' ? 'hung' : 'not run'), output }
}

function assertCaught(t: TestContext, { result, output }: Outcome): void {
  assert.ok(result === 'failed', `${result}: ${output}`)
  assert.ok(!/\b(Type|Reference|Syntax)Error\b/.test(output), `The injection itself may be broken: ${output}`)
  // fast-check puts the reason after the counterexample.
  const reason = output.match(/^ +Got (.{0,300})/ms) ?? output.match(/^ +error: (?:\|-)?(.{0,300})/ms)
  t.diagnostic(reason?.[1]?.replace(/\s+/g, ' ') ?? result)
}

function testBug(parent: TestContext, bug: ListedBug): Promise<void> {
  const plant = `${bug.list}:${bug.name}`
  return parent.test(plant, async (t) => {
    assertCaught(t, await runTest(plant, bug.test, scaleWithBug))
    if (bug.foundBySeed === undefined) return
    assertCaught(t, await runTest(plant, randomSweep, scaleWithBug, bug.foundBySeed))
  })
}

test('Deliberate bugs: each has a unique name, a test file, and an injection or a switch', () => {
  for (const bug of bugs) {
    assert.match(bug.name, /^[^:']+$/)
    assert.equal(bugs.filter(({ name }) => name === bug.name).length, 1, bug.name)
    assert.ok(existsSync(join(root, bug.test.file)), bug.test.file)
    assert.ok(bug.plant !== undefined || bug.hasSwitch, bug.name)
  }
})

test('Deliberate bugs: each switch has a bug and the reverse, and the build can drop it', () => {
  const switches = new Set<string>()
  for (const file of globSync('{src,test/sim}/**/*.ts', { cwd: root })) {
    const text = readFileSync(join(root, file), 'utf8')
    for (const [, name] of text.matchAll(/plantedBug [!=]== '([^']+)'/g)) switches.add(name!)
    if (!file.startsWith('src') || file.endsWith('planted-bug.ts')) continue
    const rest = text.replace(/import \{ plantedBug \}|BUG: if \(\s*plantedBug === '/g, '')
    assert.ok(!/plantedBug|switchOnBug|\bBUG:/.test(rest), `${file}: write BUG: if (plantedBug === 'name') ...`)
  }
  const expected = bugs.filter(({ hasSwitch }) => hasSwitch).map(({ name }) => name)
  expected.push(...Object.values(brokenReaders).map(({ bug }) => bug))
  assert.deepEqual([...switches].sort(), expected.sort())
})

test('Deliberate bugs: the named test catches each bug, and passes without it (slow)', {
  concurrency: true,
}, async (t) => {
  if (chosen !== undefined) {
    const matching = bugs.filter(({ list, name }) => new RegExp(chosen).test(`${list}:${name}`))
    assert.ok(matching.length > 0, `No bug matches ${chosen}`)
    for (const bug of matching) await testBug(t, bug)
    return
  }
  const inOrder = shuffled(bugs)
  const onePerTest = [...new Map(inOrder.map((bug) => [bug.test.name, bug])).values()]
  const startMs = performance.now()
  let planted = 0
  const jobs = [
    ...(scale > 1 ? onePerTest : onePerTest.slice(0, 1)).map((bug) => async () => {
      await t.test(`without a bug: ${bug.test.name}`, async () => {
        const { result, output } = await runTest(`${bug.list}:`, bug.test, 1)
        assert.equal(result, 'passed', output)
      })
    }),
    ...inOrder.map((bug) => async () => {
      if (performance.now() - startMs > beginMsMax) return
      planted++
      await testBug(t, bug)
    }),
  ]
  await twoAtATime(jobs, (job) => job())
  t.diagnostic(`SUNWISE_TEST_SEED=${order}: ${planted} of ${bugs.length} bugs`)
  assert.ok(planted > 0)
})
