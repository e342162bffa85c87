import assert from 'node:assert/strict'
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { test } from 'node:test'
import { testsOf } from '../nearest-tests.ts'
import { projectFiles } from '../support/sources.ts'
import { temporaryDirectory } from '../support/temporary-directory.ts'
import { closingLines, isPassed } from './closing-lines.ts'
import { runTier, type TierOptions } from './run-tier.ts'

/** Runs a tier of a project that consists of these files. */
async function run(tier: TierOptions['tier'], texts: Readonly<Record<string, string>>) {
  const root = temporaryDirectory()
  for (const [file, text] of Object.entries(texts)) {
    mkdirSync(dirname(join(root, file)), { recursive: true })
    writeFileSync(
      join(root, file),
      `import fs from 'node:fs'\nimport { after, before, suite, test } from 'node:test'\n${text}`,
    )
  }
  const files = Object.keys(texts).filter((file) => file.endsWith('.test.mjs'))
  const result = await runTier({ root, tier, files, print: () => {} })
  const names = result.tests.map(({ name }) => name).sort()
  return { names, isPassed: isPassed(result), lines: closingLines(result) }
}

const failsOnce = (title: string): string =>
  `test('${title}', () => { if (!fs.existsSync('${title}')) throw fs.writeFileSync('${title}', '') ?? new Error() })`

test('Runner: each test is in exactly one tier, also in a suite or with a title from another file', async () => {
  const project = {
    'test/a.test.mjs': `
      test('a', () => {})
      test('b (slow)', (t) => t.test('c', () => {}))
      suite('d (slow)', () => { test('e', () => {}) })
      suite('f', () => { test('g (slow)', () => {}) })`,
    'test/hooks/c.test.mjs': `
      let timer
      before(() => { timer = setTimeout(() => process.exit(1), 60_000) })
      after(() => clearTimeout(timer))
      test('j (slow)', () => {})`,
    'test/helper.mjs': `export const define = () => test('h (slow)', () => {})`,
    'test/other/b.test.mjs': `import { define } from '../helper.mjs'\ndefine()\ntest('i', (t) => t.skip('needs x'))`,
  }
  const [fast, slow] = [await run('fast', project), await run('slow', project)]
  assert.deepEqual(fast.names, ['a', 'i'])
  assert.deepEqual(slow.names, ['b (slow)', 'c', 'e', 'g (slow)', 'h (slow)', 'j (slow)'])
  assert.ok(fast.isPassed && slow.isPassed)
  assert.match(fast.lines.join('\n'), /Skipped 1: needs x\nℹ tests 2\nℹ pass 1\nℹ fail 0\nℹ skipped 1\nℹ flaky 0\n/)
})

test('Runner: only a slow test with real processes is repeated, once, and printed as flaky', async () => {
  const flaky = await run('slow', { 'test/process/a.test.mjs': failsOnce('a (slow)') })
  assert.ok(flaky.isPassed)
  assert.equal(flaky.lines.at(-1), 'FLAKY, passed when repeated: test/process/a.test.mjs: a (slow)')
  const failed = await run('slow', {
    'test/sim/a.test.mjs': failsOnce('a (slow)'),
    'test/process/b.test.mjs': `test('b (slow)', () => {
      fs.appendFileSync('runs', 'x')
      if (fs.statSync('runs').size < 3) throw new Error()
    })`,
  })
  assert.ok(failed.lines.includes('ℹ fail 2') && !failed.isPassed)
  const fast = await run('fast', { 'test/process/a.test.mjs': failsOnce('a') })
  assert.deepEqual([fast.isPassed, fast.lines.at(-1)], [false, 'FAILED: test/process/a.test.mjs: a'])
})

test('Runner: a run fails if nothing ran, or if a test was lost on the way', async () => {
  const passing = `test('a', () => {})\n`
  for (const [text, lastLine] of [
    [`test('a (slow)', () => {})`, /no test ran/],
    [`${passing}test('b', (t) => t.test('c (slow)', () => {}))`, /a\.test\.mjs: b$/],
    [`${passing}test('b', () => process.exit(0))`, /code 0 before its last test/],
    [`${passing}import './missing.mjs'`, /FAILED: test\/a\.test\.mjs/],
  ] as const) {
    const result = await run('fast', { 'test/a.test.mjs': text })
    assert.match(result.lines.at(-1)!, lastLine)
    assert.ok(!result.isPassed)
  }
})

test('Runner: it finds every file of this project that defines tests', () => {
  const root = join(import.meta.dirname, '../..')
  const lost = projectFiles('{src,test,docs,deploy,native-free-bench}/**/*.{ts,mts,js,mjs}').filter(
    (file) =>
      !/^test\/.*\.test\.ts$/.test(file) &&
      /^import (?!type )[^;\n]*\b(test|it|suite|describe)\b.* from 'node:test'/m.test(
        readFileSync(join(root, file), 'utf8'),
      ) &&
      file !== 'test/bugs/main.ts' &&
      testsOf([file]).length === 0,
  )
  assert.deepEqual(lost, [], 'Name the file test/**/*.test.ts, or import it from such a file')
})
