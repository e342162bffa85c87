/** Runs the suites of other projects, which need vitest. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import type { TestContext } from 'node:test'
import { temporaryDirectory } from '../support/temporary-directory.ts'
import { runProcess } from '../support/test-process.ts'

/** Asserts that all tests of a file in this folder pass, and returns their number. */
export async function runVitest(t: TestContext, file: string, env: NodeJS.ProcessEnv = {}): Promise<number> {
  const report = join(temporaryDirectory(t), 'report.json')
  const vitest = [process.execPath, 'node_modules/vitest/vitest.mjs', 'run', file]
  const flags = ['--experimental.viteModuleRunner=false', '--experimental.nodeLoader=false', '--no-cache']
  const output = ['--testTimeout=60000', '--reporter=default', '--reporter=json', `--outputFile=${report}`]
  const { code, stdout, stderr } = await runProcess([...vitest, ...flags, ...output], { cwd: import.meta.dirname, env })
  assert.equal(code, 0, stdout + stderr)
  const { numPassedTests, numTotalTests } = JSON.parse(readFileSync(report, 'utf8'))
  t.diagnostic(`${numPassedTests} tests`)
  assert.equal(numPassedTests, numTotalTests)
  return numTotalTests
}
