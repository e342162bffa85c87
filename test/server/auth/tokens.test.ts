import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createToken, matchesTokenHash, tokenIdOf } from '../../../src/server/auth/tokens.ts'

test('a token is random, has a prefix and its id, and matches only its own hash', () => {
  const [one, other] = [createToken(), createToken()]
  assert.match(one.secret, /^sunwise_[0-9a-f]{16}_[\w-]{43}$/)
  assert.equal(tokenIdOf(one.secret), one.id)
  assert.notEqual(one.id, other.id)
  assert.notEqual(one.secret.slice(-43), other.secret.slice(-43))
  assert.equal(matchesTokenHash(one.secret, one.hash), true)
  for (const hash of [other.hash, '', one.hash.slice(0, 32)]) assert.equal(matchesTokenHash(one.secret, hash), false)
})

test('the stored hash of a token is its SHA-256 in hex', () => {
  const hash = 'e9c9b77ab4770d25d067004fc98d0216584665aaa7e4b62bb812cab5ca2b0642'
  assert.equal(matchesTokenHash(`sunwise_0123456789abcdef_${'A'.repeat(43)}`, hash), true)
})
