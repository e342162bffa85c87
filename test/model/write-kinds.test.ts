import assert from 'node:assert/strict'
import { test } from 'node:test'
import { incrementOperand } from '../../src/model/write-kinds.ts'

test('An increment refuses a number that may have lost digits, and takes its text', () => {
  const digits = '1234567890123456789'
  const refusal = { code: 'BAD_REQUEST', message: /is a number beyond 2\^53\. Send it as a string/ }
  assert.throws(() => incrementOperand(JSON.parse(digits), {}), refusal)
  assert.throws(() => incrementOperand(1, { max: JSON.parse(digits) }), refusal)
  assert.ok(Buffer.from(incrementOperand(digits, {})).includes(digits))
})
