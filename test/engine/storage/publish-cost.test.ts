import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { test } from 'node:test'
import { fileURLToPath } from 'node:url'

test('Store: staging, publishing and reading a record with one version allocate nothing (nightly)', () => {
  const script = fileURLToPath(new URL('./publish-cost.ts', import.meta.url))
  const output = execFileSync(process.execPath, ['--no-concurrent-recompilation', script], { encoding: 'utf8' })
  const { stage, publish, read } = JSON.parse(output)
  // A heap number takes 16 bytes, and each kind of record is a sixth of the batch.
  assert.ok(Math.max(stage, publish, read) < 1.5, `Bytes per record: ${output}`)
})
