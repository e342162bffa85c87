import assert from 'node:assert/strict'
import { test } from 'node:test'
import { withinLimits } from '../../../src/node/embedded/call-limits.ts'

test('A call to a node that hangs ends at its time limit or signal, with an unknown outcome', async () => {
  const hang = () => new Promise(() => {})
  await assert.rejects(withinLimits({ timeoutMs: 1 }, hang), { code: 'TIMEOUT', outcome: 'unknown' })
  const controller = new AbortController()
  const call = withinLimits({ signal: controller.signal }, hang)
  controller.abort()
  await assert.rejects(call, { code: 'ABORTED', outcome: 'unknown' })
})
