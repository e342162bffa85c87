/**
 * Shows that the tests can fail. Each bug in bugs/*-bugs.ts names a test, which must fail in a
 * process where that bug is planted. This file plants them all at night, and bugs/main.ts plants
 * those that you name. CI checks only that it runs each named test, and that each bug still fits
 * the code.
 *
 * Keep one bug for each guarantee or rule, because every bug must follow the changes of the code.
 *
 * There are two ways to write a bug:
 * 1. Prefer `plant()`, which wraps methods, functions or options with bugs/inject.ts. The compiler
 *    reports it when they move or change.
 * 2. If the bug is out of reach from outside, give it a `patch` of the source (bugs/patch.ts). Keep
 *    the patch short. A test below reports it when the code that it refers to changes.
 *
 * Name a quick, deterministic test that states the broken rule. Do not name a sweep of the
 * simulator, because each change of the code shifts the seeds that find the bug.
 *
 * Broken readers and compactions have their own tests:
 * engine/storage/memory/memtable-reader-threads.test.ts and
 * model/versions/causal-histories.test.ts.
 */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { applyPatch, urlOf } from './bugs/patch.ts'
import { bugs, testWithBug, testWithoutBug } from './bugs/planting.ts'
import { brokenReaders } from './engine/storage/memory/hunted-reader.ts'
import { temporaryDirectory } from './support/temporary-directory.ts'

const root = join(import.meta.dirname, '..')

test('Deliberate bugs: each has a unique name, a test file, and an injection or a patch', () => {
  for (const bug of bugs) {
    assert.match(bug.name, /^[^:']+$/)
    assert.equal(bugs.filter(({ name }) => name === bug.name).length, 1, bug.name)
    assert.ok(existsSync(join(root, bug.test.file)), bug.test.file)
    assert.ok(bug.plant !== undefined || bug.patch !== undefined, bug.name)
  }
})

test('Deliberate bugs: each names a test that exists, and its injection finds its target (slow)', (t) => {
  const scratch = temporaryDirectory(t)
  const env = { ...process.env, TMPDIR: scratch, NODE_COMPILE_CACHE: join(root, 'node_modules/.cache/compile-bugs') }
  const stale = execFileSync(process.execPath, [join(root, 'test/bugs/stale-names.ts')], { env, encoding: 'utf8' })
  assert.equal(stale, '')
})

test('Deliberate bugs: each patch matches exactly once, and uses only names that its file has', () => {
  const builtIns = ['true', 'false', 'Math', 'min', 'size']
  const namesIn = (code: string): string[] => code.match(/#?[a-z]\w*/gi) ?? []
  const problems: string[] = []
  for (const { name, patch } of [...bugs, ...Object.values(brokenReaders).map(({ bug }) => bug)]) {
    if (patch === undefined) continue
    try {
      const source = readFileSync(urlOf(patch), 'utf8')
      applyPatch(source, patch)
      // The compiler does not check a patch, so it would not report a rename.
      const known = new Set([...builtIns, ...namesIn(source)])
      for (const used of namesIn(patch.replace)) assert.ok(known.has(used), `${patch.file} has no "${used}"`)
    } catch (error) {
      problems.push(`${name}: ${(error as Error).message}`)
    }
  }
  assert.deepEqual(problems, [])
})

for (const [list, own] of Map.groupBy(bugs, (bug) => bug.list)) {
  test(`Deliberate bugs: the named tests catch those of ${list} (nightly)`, async (t) => {
    for (const bug of own) await testWithBug(t, bug)
    // The hooks that plant a bug must not fail a test by themselves.
    await testWithoutBug(t, own[0]!)
  })
}
