import assert from 'node:assert/strict'
import { test } from 'node:test'
import { tryParseJson } from '../../src/base/json.ts'

test('tryParseJson returns undefined only for what is not JSON', () => {
  assert.deepEqual(tryParseJson('{"a":[1]}'), { a: [1] })
  assert.equal(tryParseJson('null'), null)
  for (const text of [undefined, '', '{', 'undefined']) assert.equal(tryParseJson(text), undefined)
})
