import assert from 'node:assert/strict'
import { test } from 'node:test'
import { checkIdempotencyKey } from '../../src/model/idempotency-key.ts'

test('checkIdempotencyKey() quotes a bad string, and names the type of any other value', () => {
  assert.equal(checkIdempotencyKey('42'), '42')
  assert.throws(() => checkIdempotencyKey('order 42'), { code: 'BAD_REQUEST', message: /key 'order 42'/ })
  assert.throws(() => checkIdempotencyKey(42), { code: 'BAD_REQUEST', message: /key of type number/ })
})
