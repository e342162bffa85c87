import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ErrorTitles, SunwiseError } from '../../../../src/base/errors.ts'
import {
  errorOf,
  internalDetail,
  problemOf,
  problemOfError,
  retryAfterSeconds,
} from '../../../../src/server/http/responses/problem.ts'

test('Extra members of an error are added to its problem document but replace nothing', () => {
  const problem = problemOf({
    code: 'PRECONDITION_FAILED',
    detail: 'no',
    requestId: 'r-1',
    target: '/v1/kv/default/k?w=1',
    extra: { etag: '00', context: new Uint8Array([255]), code: 'FAKE' },
  })
  assert.deepEqual(problem, {
    type: 'urn:sunwise:problem:precondition-failed',
    title: ErrorTitles.PRECONDITION_FAILED,
    status: 412,
    code: 'PRECONDITION_FAILED',
    detail: 'no',
    outcome: 'none',
    retryable: false,
    requestId: 'r-1',
    instance: '/v1/kv/default/k',
    etag: '00',
    context: '_w',
  })
})

test('A problem document truncates a long request target', () => {
  const problem = problemOf({ code: 'NOT_FOUND', detail: 'no', target: `/${'a'.repeat(5000)}` })
  assert.equal(String(problem['instance']).length, 512)
})

test('Errors without a code become INTERNAL and lose their message', () => {
  const coded = new SunwiseError('TIMEOUT', 'late', { outcome: 'partial' })
  assert.equal(errorOf(coded), coded)
  assert.equal(problemOfError(coded)['outcome'], 'partial')
  const internal = errorOf(new TypeError('secret'))
  assert.equal(internal.code, 'INTERNAL')
  assert.equal(internal.message, internalDetail)
})

test('Retry-After is set on 429 and 503 and is at least one second', () => {
  assert.equal(retryAfterSeconds(503, undefined), 1)
  assert.equal(retryAfterSeconds(429, { retryAfterMs: 2001 }), 3)
  assert.equal(retryAfterSeconds(503, { retryAfterMs: -5 }), 1)
  assert.equal(retryAfterSeconds(507, { retryAfterMs: 2001 }), 0)
})
