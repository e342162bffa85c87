import assert from 'node:assert/strict'
import { test } from 'node:test'
import { quote, suggest } from '../../src/base/suggestion.ts'

test('suggest() returns the closest known name, or all names if none is close', () => {
  assert.equal(suggest('tll', ['ttl', 'timeout', 'w']), "; did you mean 'ttl'?")
  assert.equal(suggest('TIMEOUTS', ['ttl', 'timeout']), "; did you mean 'timeout'?")
  assert.equal(suggest('x', ['ttl', 'w']), '; valid names are ttl, w')
  assert.equal(suggest('x', []), '; none are accepted here')
  assert.equal(suggest('t'.repeat(10_000), ['ttl']), '; valid names are ttl')
})

test('quote() truncates long texts', () => {
  assert.equal(quote('a'), "'a'")
  assert.equal(quote('a'.repeat(100)).length, 64 + 5)
})
