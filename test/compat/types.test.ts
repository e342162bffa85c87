/**
 * `npm run check` leaves out this folder, because its packages may be missing. For the same reason
 * its tests import them only when they run.
 */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { compatSkip as skip } from '../support/sources.ts'
import { runProcess } from '../support/test-process.ts'

test('The adapters and examples fit the types of the real packages (nightly)', { skip }, async () => {
  const compiler = join(import.meta.dirname, '..', '..', 'node_modules', 'typescript', 'bin', 'tsc')
  const { code, stdout } = await runProcess([process.execPath, compiler, '-p', import.meta.dirname])
  assert.deepEqual({ code, stdout }, { code: 0, stdout: '' })
})
