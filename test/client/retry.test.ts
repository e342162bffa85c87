import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SunwiseError } from '../../src/base/errors.ts'
import type { HttpResponse } from '../../src/client/response-parser.ts'
import { failsAuthentication } from '../../src/client/retry.ts'

test('failsAuthentication() holds for a 401, and for a certificate that was refused before sending', () => {
  for (const [cause, isSent, expected] of [
    [401, true, true],
    [403, true, false],
    ['BAD_CONFIG', false, true],
    ['BAD_CONFIG', true, false],
    ['TIMEOUT', false, false],
  ] as const) {
    const result = typeof cause === 'number' ? ({ status: cause } as HttpResponse) : new SunwiseError(cause, 'Failed')
    assert.equal(failsAuthentication(result, isSent), expected, `${cause} ${isSent}`)
  }
})
