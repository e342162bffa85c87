/**
 * Shows that the tests can fail. Each bug in bugs/*-bugs.ts names a test, which must fail in a
 * process where that bug is planted. This file plants a fixed sample. bugs/main.ts plants them all,
 * as part of `npm run test:long`, or those that you name.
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
 * Broken readers and compactions have their own tests: storage/memory/memtable-reader-threads.test.ts
 * and versions/causal-histories.test.ts.
 */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { bugLists } from './bugs/bug.ts'
import { applyPatch, urlOf } from './bugs/patch.ts'
import { bugs, testWithBug, testWithoutBug } from './bugs/planting.ts'
import { brokenReaders } from './storage/memory/hunted-reader.ts'
import { temporaryDirectory } from './support/temporary-directory.ts'

const root = join(import.meta.dirname, '..')

/** The gravest bugs of each list. */
const sampleNames = [
  'accepts a token by its id alone',
  'runs pipelined requests of one key in any order',
  'runs pipelined Redis commands of one slot in any order',
  'responds to a vote before it is durable',
  'counts only acks of the old replicas during a move',
  'waits forever for a new member that died',
  'removes a down member that may hold the only copy',
  'flushes during an ingest',
  'skips read repair',
  'ignores differing responses',
  'counts a failure as an ack',
  'lists from the live replicas, however few',
  'ignores the checksum of a catalog row',
  'lets a key forget the response to a write that is still open',
  'keeps its actor after unsynced writes may have been lost',
  'acknowledges before the log write',
  'acknowledges a synced write before its sync',
  'ignores an error of fsync',
  'ignores the checksum of a group',
  'drops a partition without logging it',
  'drops a partition before the new replicas have it',
  'treats a lost partition as empty',
  'drops an unacknowledged hint',
  'keeps hints only in memory',
  'joins dot sets although a key failed',
  'ignores If-Match',
  'keeps no hint for a site',
  'counts each duplicate of an increment',
  'overlooks a lost notification',
  'commits a script without a condition',
  'reuses dots after a power cut',
  'does not read a key at its first use in a term',
  'loses a key when a leaf splits',
  'retires a segment before its table is committed',
  'ignores the checksum of a block',
  'keeps the oldest record of a key in a compaction',
  'leaves replaced records in the tree',
  'misses changes behind a running pass',
  'compares stamps by their time alone',
  'accepts a context without authenticating it',
  'forgets a delete that one replica still lacks',
  'forgets the vector of the losing side of a merge',
  'lets a stamp replace a write that had a context',
]
const sample = bugs.filter(({ name }) => sampleNames.includes(name))

test('Deliberate bugs: each has a unique name, a test file, and an injection or a patch', () => {
  for (const bug of bugs) {
    assert.match(bug.name, /^[^:']+$/)
    assert.equal(bugs.filter(({ name }) => name === bug.name).length, 1, bug.name)
    assert.ok(existsSync(join(root, bug.test.file)), bug.test.file)
    assert.ok(bug.plant !== undefined || bug.patch !== undefined, bug.name)
  }
})

test('Deliberate bugs: each names a test that exists, and its injection finds its target', (t) => {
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

test('Deliberate bugs: the sample names existing bugs, and some of each list', () => {
  assert.deepEqual(sample.map(({ name }) => name).sort(), sampleNames.toSorted())
  assert.deepEqual([...new Set(sample.map(({ list }) => list))], bugLists)
})

for (const [list, own] of Map.groupBy(sample, (bug) => bug.list)) {
  test(`Deliberate bugs: the named tests catch the sample of ${list} (slow)`, async (t) => {
    for (const bug of own) await testWithBug(t, bug)
  })
}

test('Deliberate bugs: the hooks that plant a bug do not fail a test by themselves (slow)', (t) =>
  testWithoutBug(t, sample[0]!))
