/**
 * Shows that the tests can fail. For each bug in sim/deliberate-bugs.ts, this test plants the bug
 * in a copy of the sources, and expects the named test to fail there. One named test also runs in a
 * copy without a bug, to show that a copy works like the sources. Long tiers run all of them.
 *
 * A normal run has time for some of the bugs only, in a new random order each time.
 * SUNWISE_TEST_SEED repeats an order. Long tiers plant all bugs.
 */
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { randomInt } from 'node:crypto'
import { cpSync, globSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { SeededRandom } from '../src/base/seeded-random.ts'
import { deliberateBugs as bugsOfOneNode, type DeliberateBug, type Patch } from './sim/deliberate-bugs.ts'
import { ringBugs } from './sim/ring/ring-bugs.ts'
import { scale, seed } from './tier.ts'
import { twoAtATime } from './two-at-a-time.ts'

const deliberateBugs: readonly DeliberateBug[] = [...bugsOfOneNode, ...ringBugs]
const root = join(import.meta.dirname, '..')
const outputCharactersMax = 100_000

/** Scale of a test, and its time limit. */
type Size = { readonly scale: number; readonly limitMs: number }

const usual: Size = { scale: 1, limitMs: 240_000 }
/**
 * Property tests draw random cases, and few of them may expose a bug. Here they draw four times as
 * many, and stop at the first failure. The time limit is needed because some bugs cause endless
 * loops.
 */
const againstBug: Size = { scale: 4, limitMs: 120_000 }

/** SUNWISE_TEST_FIRST_SEED sets its first seed. */
const randomSweep: DeliberateBug['test'] = {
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

/**
 * The files that declare each top-level class, function and const of the sources and the simulator.
 */
const filesByName = new Map<string, string[]>()
for (const file of globSync('{src,test/sim}/**/*.ts', { cwd: root }).sort()) {
  const declarations = readFileSync(join(root, file), 'utf8').matchAll(
    /^(?:export )?(?:async )?(?:class|function\*?|const) (\w+)/gm,
  )
  for (const name of new Set([...declarations].map(([, name]) => name!)))
    filesByName.set(name, [...(filesByName.get(name) ?? []), file])
}

/** Returns the path of the only file that declares `name`. */
function fileDeclaring(name: string): string {
  const files = filesByName.get(name) ?? []
  assert.equal(files.length, 1, `One file must declare ${name}. These do: ${files.join(', ') || 'none'}`)
  return files[0]!
}

/** Creates a copy of the sources and tests, with patches applied. Returns its directory. */
function sandbox(t: TestContext, patches: readonly Patch[]): string {
  const directory = mkdtempSync(join(tmpdir(), 'sunwise-bug-'))
  t.after(() => rmSync(directory, { recursive: true, force: true }))
  for (const name of ['src', 'test', 'package.json'])
    cpSync(join(root, name), join(directory, name), { recursive: true })
  symlinkSync(join(root, 'node_modules'), join(directory, 'node_modules'))
  for (const { of, from, to } of patches) {
    const path = join(directory, fileDeclaring(of))
    const text = readFileSync(path, 'utf8')
    assert.equal(text.split(from).length, 2, `The file of ${of} must have this exactly once:\n${from}`)
    writeFileSync(
      path,
      text.replace(from, () => to),
    )
  }
  return directory
}

type Outcome = {
  readonly result: 'passed' | 'failed' | 'hung' | 'not run'
  readonly output: string
  readonly durationMs: number
}

/** Runs one test by name in its own process. */
function runTest(
  directory: string,
  { file, name }: DeliberateBug['test'],
  { scale, limitMs }: Size,
  firstSeed?: number,
): Promise<Outcome> {
  const { NODE_TEST_CONTEXT: _, ...inherited } = process.env
  // A compile cache for a copy would never be used again.
  const env = {
    ...inherited,
    SUNWISE_TEST_SCALE: String(scale),
    NODE_DISABLE_COMPILE_CACHE: '1',
    ...(firstSeed === undefined ? {} : { SUNWISE_TEST_FIRST_SEED: String(firstSeed) }),
  }
  const pattern = `^${name.replace(/[^A-Za-z0-9 ]/g, '\\$&')}( \\(slow\\))?$`
  const startMs = performance.now()
  return new Promise((resolve, reject) => {
    const child = spawn(
      process.execPath,
      // Without --test there is no grandchild process, which would survive a kill.
      ['--test-reporter=tap', `--test-name-pattern=${pattern}`, join(directory, file)],
      { cwd: directory, env, stdio: ['ignore', 'pipe', 'pipe'], timeout: limitMs, killSignal: 'SIGKILL' },
    )
    let output = ''
    let line = ''
    let verdict: 'passed' | 'failed' | undefined
    const take = (text: string): void => {
      output = (output + text).slice(-outputCharactersMax)
    }
    // The result line comes before the failure details, which may be long.
    const readVerdict = (text: string): void => {
      const lines = (line + text).split('\n')
      line = lines.pop()!
      for (const whole of lines) {
        // TAP escapes these two characters in names.
        const said = whole.replace(/\\([\\#])/g, '$1')
        if (said.startsWith('ok ') && said.includes(` - ${name}`)) verdict ??= 'passed'
        if (said.startsWith('not ok ') && said.includes(` - ${name}`)) verdict ??= 'failed'
      }
    }
    child.stdout.setEncoding('utf8').on('data', (text: string) => {
      take(text)
      readVerdict(text)
    })
    child.stderr.setEncoding('utf8').on('data', take)
    child.on('error', reject)
    child.on('close', (_code, signal) => {
      const result = verdict ?? (signal === 'SIGKILL' ? 'hung' : 'not run')
      resolve({ result, output, durationMs: performance.now() - startMs })
    })
  })
}

test('Deliberate bugs: every patch matches the current source exactly once', () => {
  for (const { what, patches, test: catcher } of deliberateBugs) {
    assert.ok(patches.length > 0, what)
    for (const { of, from, to } of patches) {
      assert.notEqual(from, to)
      const file = fileDeclaring(of)
      assert.equal(
        readFileSync(join(root, file), 'utf8').split(from).length,
        2,
        `${what}: ${file} has this once:\n${from}`,
      )
    }
    assert.match(catcher.file, /\.test\.ts$/)
  }
})

test('Deliberate bugs: a patch must name a declaration that exists in exactly one file', () => {
  assert.throws(() => fileDeclaring('NoSuchClass'), /One file must declare NoSuchClass\. These do: none/)
  const [ambiguous, files] = [...filesByName].find(([, { length }]) => length > 1)!
  assert.throws(
    () => fileDeclaring(ambiguous),
    new RegExp(`must declare ${ambiguous}\\. These do: ${files.join(', ')}`),
  )
})

test('Deliberate bugs: the named test catches each bug, and passes without it (slow)', {
  concurrency: true,
}, async (t) => {
  const bugs = shuffled(deliberateBugs)
  const catchers = [...new Map(bugs.map(({ test: catcher }) => [catcher.name, catcher])).values()]
  const sound = sandbox(t, [])
  const startMs = performance.now()
  let made = 0
  const jobs = [
    ...(scale > 1 ? catchers : catchers.slice(0, 1)).map((catcher) => async () => {
      await t.test(`without a bug: ${catcher.name}`, async () => {
        const { result, output } = await runTest(sound, catcher, usual)
        assert.equal(result, 'passed', output)
      })
    }),
    ...bugs.map((bug) => async () => {
      if (performance.now() - startMs > beginMsMax) return
      made++
      await t.test(`a node that ${bug.what}`, async (t) => {
        const directory = sandbox(t, bug.patches)
        const { result, output, durationMs } = await runTest(directory, bug.test, againstBug)
        t.diagnostic(`${bug.test.name}: ${result} after ${Math.round(durationMs)} ms`)
        assert.ok(result === 'failed' || result === 'hung', `${result}: ${output}`)
        assert.doesNotMatch(output, /ERR_MODULE_NOT_FOUND|SyntaxError/, 'The copy with the bug runs')
        if (bug.foundBySeed === undefined) return
        // A sweep that times out has found nothing.
        const swept = await runTest(directory, randomSweep, againstBug, bug.foundBySeed)
        assert.equal(swept.result, 'failed', swept.output)
      })
    }),
  ]
  await twoAtATime(jobs, (job) => job())
  t.diagnostic(`SUNWISE_TEST_SEED=${order}: ${made} of ${deliberateBugs.length} bugs`)
  assert.ok(made > 0)
})
