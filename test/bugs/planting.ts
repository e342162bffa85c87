/** Runs the test that must catch a bug, in a process where that bug is planted. */
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import type { TestContext } from 'node:test'
import { type Bug, bugLists, bugsIn, type Catcher } from './bug.ts'
import { ringTest } from './catchers.ts'

export type ListedBug = Bug & { readonly list: string }

export const bugs: ListedBug[] = []
for (const list of bugLists) for (const bug of await bugsIn(list)) bugs.push({ ...bug, list })

const root = join(import.meta.dirname, '../..')
const outputCharactersMax = 100_000
const limitMs = 240_000
/** Few random cases may expose a bug, so tests draw this many times more. */
const scaleWithBug = 4

export const randomSweep = ringTest('seeds of the sweep break no promise')

type Outcome = { readonly result: 'passed' | 'failed' | 'hung' | 'not run'; readonly output: string }

/** Runs one test in its own process. `plant` is the argument of preload.ts. */
async function runTest(plant: string, { file, name }: Catcher, scale: number, seed = 1): Promise<Outcome> {
  const { NODE_TEST_CONTEXT: _, NODE_OPTIONS = '', ...inherited } = process.env
  // A test that fails may leave files behind.
  const scratch = mkdtempSync(join(tmpdir(), 'bug-'))
  const env = {
    ...inherited,
    SUNWISE_TEST_PLANT: plant,
    SUNWISE_TEST_SCALE: String(scale),
    SUNWISE_TEST_SEED: String(seed),
    NODE_OPTIONS: `${NODE_OPTIONS} --import=${import.meta.resolve('./preload.ts')}`,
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

/** Adds a subtest that passes if the bug's test fails. */
export function testWithBug(parent: TestContext, bug: ListedBug): Promise<void> {
  const plant = `${bug.list}:${bug.name}`
  return parent.test(plant, async (t) => {
    assertCaught(t, await runTest(plant, bug.test, scaleWithBug))
    if (bug.foundBySeed === undefined) return
    assertCaught(t, await runTest(plant, randomSweep, scaleWithBug, bug.foundBySeed))
  })
}

/** Adds a subtest that passes if the bug's test passes with the same hooks, but without the bug. */
export function testWithoutBug(parent: TestContext, bug: ListedBug): Promise<void> {
  return parent.test(`without a bug: ${bug.test.name}`, async () => {
    const { result, output } = await runTest(`${bug.list}:`, bug.test, 1)
    assert.equal(result, 'passed', output)
  })
}
