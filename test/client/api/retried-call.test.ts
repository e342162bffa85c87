import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SunwiseError } from '../../../src/base/errors.ts'
import { RetriedCall } from '../../../src/client/api/read-modify-write/retried-call.ts'

function abortableCall() {
  const controller = new AbortController()
  const limits = { calledAtMs: performance.now(), timeoutMs: 60_000, isUrgent: false, signal: controller.signal }
  return { call: new RetriedCall(limits, { advancedAtMs: 0, remove() {} }), abort: () => controller.abort() }
}

test('A call that is aborted after its write has the outcome none only if that write was refused', async () => {
  for (const [write, outcome] of [
    [() => Promise.resolve(), 'unknown'],
    [() => Promise.reject(new SunwiseError('TIMEOUT', 'No response')), 'unknown'],
    [() => Promise.reject(new SunwiseError('PRECONDITION_FAILED', 'Changed')), 'none'],
  ] as const) {
    const { call, abort } = abortableCall()
    call.recordWrite()
    await write().catch((error: unknown) => call.recordWriteError(error))
    abort()
    await assert.rejects(call.result, { code: 'ABORTED', outcome })
  }
})

test('The pause after a conflict ends with its call', { timeout: 10_000 }, async () => {
  const { call, abort } = abortableCall()
  const paused = call.sleep(50_000)
  abort()
  await paused
  await assert.rejects(call.result, { code: 'ABORTED' })
})

test('After a conflict, the timeout of a request also warns of separate writes, and keeps its outcome', () => {
  const limits = { calledAtMs: 0, timeoutMs: undefined, isUrgent: false, signal: undefined }
  const call = new RetriedCall(limits, { advancedAtMs: 0, remove: () => {} })
  call.resolve(undefined)
  const timeout = new SunwiseError('TIMEOUT', 'No response', { outcome: 'none' })
  assert.equal(call.errorOfRequest(timeout), timeout)
  call.conflicts++
  const { message, outcome } = call.errorOfRequest(timeout) as SunwiseError
  assert.match(message, /^No response\. .* with a separate call/)
  assert.equal(outcome, 'none')
})
