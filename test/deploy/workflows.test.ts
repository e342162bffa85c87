import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { lacksProgram } from '../support/facilities.ts'
import { projectFiles } from '../support/sources.ts'
import { runProcess } from '../support/test-process.ts'

test('Workflows: actionlint finds no problem (slow)', { skip: lacksProgram('actionlint') }, async () => {
  const files = projectFiles('.github/workflows/*.yml')
  assert.ok(files.length > 0)
  const { code, stdout, stderr } = await runProcess(['actionlint', ...files], {
    cwd: join(import.meta.dirname, '../..'),
  })
  assert.equal(code, 0, stdout + stderr)
})
