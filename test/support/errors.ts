/** Assertions on coded errors. */
import assert from 'node:assert/strict'
import { type ErrorCode, type Outcome, SunwiseError } from '../../src/base/errors.ts'

/** Returns a validator for `assert.throws` and `assert.rejects`. */
export function hasCode(code: ErrorCode, message?: RegExp): (error: unknown) => error is SunwiseError {
  return (error): error is SunwiseError => {
    assert.ok(error instanceof SunwiseError, `Expected ${code}, got ${String(error)}`)
    assert.equal(error.code, code, error.message)
    if (message !== undefined) assert.match(error.message, message)
    return true
  }
}

/** Checks that the promise rejects with this code, and returns the error. */
export async function rejectsWith(
  promise: Promise<unknown>,
  code: ErrorCode,
  outcome?: Outcome,
  message?: RegExp,
): Promise<SunwiseError> {
  const error = await promise.then(
    () => assert.fail(`Expected ${code}, but the promise was fulfilled`),
    (reason: unknown) => reason,
  )
  assert.ok(hasCode(code, message)(error))
  if (outcome !== undefined) assert.equal(error.outcome, outcome, error.message)
  return error
}
