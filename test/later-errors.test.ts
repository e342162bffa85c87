/**
 * A later release may add error codes (docs/reference/stability.md). This release must keep their
 * message and outcome.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ErrorCode } from '../src/base/errors.ts'
import { errorOfProblem } from '../src/client/http-response.ts'
import { errorOf } from '../src/threads/thread-errors.ts'

const code = 'OF_A_LATER_RELEASE' as ErrorCode

test('The client keeps the outcome of an error whose code it does not know', () => {
  for (const status of [409, 429, 503]) {
    for (const outcome of ['none', 'partial', 'unknown']) {
      const error = errorOfProblem({ code, detail: 'why', outcome }, status, false)
      assert.deepEqual([error.message, error.outcome], ['why', outcome], `status ${status}`)
    }
  }
})

test('An unknown code from a control socket becomes INTERNAL', () => {
  const error = errorOf({ code, message: 'why', outcome: 'none' })
  assert.deepEqual([error.code, error.message, error.outcome], ['INTERNAL', 'why', 'none'])
})
