import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ConnectionLimits } from '../../../src/config.ts'
import { decoyHash } from '../../../src/server/auth/passwords.ts'
import { signSession } from '../../../src/server/auth/sessions.ts'
import { authenticatorOf, FakeUsers } from './fake-users.ts'

function setUp() {
  const users = new FakeUsers()
  const token = users.add('root', 'admin').secret
  const clock = { nowMs: 1_000_000, monotonicMs: () => 0, epochMs: () => clock.nowMs }
  const [issuer, otherNode] = [authenticatorOf(users, { clock }), authenticatorOf(users, { clock })]
  const { session, expiresAtMs } = issuer.createSession(issuer.known({ type: 'token', token }, undefined)!)!
  const userOf = (token: string, type: 'session' | 'token' = 'session') =>
    otherNode.known({ type, token }, undefined)?.name
  return { clock, session, expiresAtMs, userOf }
}

test('a session is valid on every node until it expires', () => {
  const { clock, session, expiresAtMs, userOf } = setUp()
  assert.equal(expiresAtMs, clock.nowMs + ConnectionLimits.sessionMs)
  clock.nowMs = expiresAtMs - 1
  assert.equal(userOf(session), 'root')
  assert.equal(userOf(session, 'token'), undefined, 'A Redis client cannot log in with it')
  clock.nowMs = expiresAtMs
  assert.equal(userOf(session), undefined)
})

test('a session that is changed, cut short or of an unknown user is refused', () => {
  const { session, expiresAtMs, userOf } = setUp()
  for (const [at, character] of [...session].entries()) {
    const start = session.slice(0, at)
    assert.equal(userOf(start), undefined)
    assert.equal(userOf(start + (character === '9' ? '8' : '9') + session.slice(at + 1)), undefined)
  }
  assert.equal(userOf(signSession({ name: 'nobody', tokenId: undefined, expiresAtMs }, decoyHash)), undefined)
})
